<!-- The curves of a panel's queries. Dragging sets the time range. -->
<script lang="ts">
  import { MediaQuery } from 'svelte/reactivity';
  import { message } from '../lib/api';
  import { type Panel, UNITS } from '../lib/panels';
  import { type Span, pinned } from '../lib/range';
  import { range } from '../lib/range.svelte';
  import {
    CURVES_MAX,
    type Curve,
    type Mark,
    aligned,
    colorOf,
    expand,
    gridOf,
    highestReplicas,
    namesOf,
    peak,
    queryRange,
    selectorOf,
    timesOf,
  } from '../lib/series';
  import { theme } from '../lib/theme.svelte';
  import { clock, count } from '../lib/words';

  interface Props {
    panel: Panel;
    span: Span;
    marks?: Mark[];
    /** A small one has no legend; a large one lists its series with all labels. */
    size?: 'small' | 'medium' | 'large';
  }
  let { panel, span, marks = [], size = 'medium' }: Props = $props();
  const ROWS_MAX = 200;
  type Labelled = Curve & { selector: string };

  const dark = new MediaQuery('(prefers-color-scheme: dark)');
  const format = $derived(UNITS[panel.unit]);
  const grid = $derived(gridOf(span, Date.now(), size === 'small' ? 180 : 480));
  let data = $state.raw<{
    span: Span;
    times: number[];
    curves: Labelled[];
    warnings: string[];
    partial: boolean;
  }>();
  let problem = $state('');
  let box = $state<HTMLElement>();
  let hover = $state.raw<{ point: number; marks: Mark[] }>();

  $effect(() => {
    const stop = new AbortController();
    const [asked, points] = [span, grid];
    const warnings = new Set<string>();
    let partial = false;
    const replies = Object.entries(panel.queries).map(async ([name, query]) => {
      const highest =
        panel.perReplica && !name && (await highestReplicas(query, points, stop.signal));
      if (highest) partial = true;
      const reply = await queryRange(highest || query, points, stop.signal);
      reply.warnings.forEach((warning) => warnings.add(warning));
      const names = namesOf(reply.series.map(({ metric }) => metric));
      return reply.series.map((series, at) => ({
        name: `${names[at]} ${name}`.trim() || 'value',
        selector: selectorOf(series.metric),
        values: aligned(series, points),
        limit: name === 'limit',
      }));
    });
    Promise.all(replies).then(
      (all) => {
        const curves = all.flat().filter((curve) => peak(curve) > -Infinity);
        [data, problem] = [
          { span: asked, times: timesOf(points), curves, warnings: [...warnings], partial },
          '',
        ];
      },
      (error) => stop.signal.aborted || ([data, problem] = [undefined, message(error)]),
    );
    return () => stop.abort();
  });

  const measured = $derived.by(() => {
    const all = (data?.curves ?? []).filter((curve) => !curve.limit);
    if (all.length <= CURVES_MAX) return all;
    return all
      .map((curve) => ({ curve, peak: peak(curve) }))
      .sort((a, b) => b.peak - a.peak)
      .map(({ curve }) => curve);
  });
  const curves = $derived([
    ...measured.slice(0, CURVES_MAX),
    ...(data?.curves ?? []).filter((curve) => curve.limit),
  ]);
  const visible = $derived(
    marks.filter(({ at, until = at }) => data && at <= data.span.to && until >= data.span.from),
  );
  const kinds = $derived(new Map(visible.map(({ kind, tone }) => [kind, tone])));
  const ranges = $derived(
    visible.flatMap(({ expected }) => expected?.map(format).join(' to ') ?? []),
  );
  const last = (curve: Curve) => curve.values.findLast((value) => value !== null) ?? 0;

  /** Redrawing would end a drag, so it waits for that. */
  let dragging = $state(false);
  let drawn = $state.raw<typeof picture>();
  const picture = $derived(data && { ...data, curves, marks: visible, unit: panel.unit });
  $effect(() => {
    if (!dragging) drawn = picture;
  });
  $effect(() => {
    void [theme.theme, dark.current];
    const [parent, options] = [box, drawn];
    if (!parent || !options) return;
    let end: (() => void) | undefined;
    let ended = false;
    void import('../heavy/chart').then(({ chart }) => {
      if (ended) return;
      end = chart(parent, {
        ...options,
        onhover: (at) => (hover = at),
        onselect: (from, to) => range.set(pinned(from, to)),
      });
    });
    return () => {
      ended = true;
      hover = undefined;
      end?.();
    };
  });
</script>

<svelte:window
  onmousedown={(event) =>
    (dragging = event.button === 0 && Boolean(box?.contains(event.target as Node)))}
  onmouseup={() => (dragging = false)}
/>

{#snippet swatch(curve: Curve, at: number)}<i
    class={{ limit: curve.limit }}
    style:color={colorOf(curve, at)}
  ></i>{/snippet}

{#if !panel.optional || measured.length > 0 || problem}
  <figure class="card {size}" aria-label={panel.title}>
    <figcaption class="row apart">
      <strong>{panel.title}</strong>
      {#if size === 'medium'}
        <a
          class="quiet"
          aria-label="Query of {panel.title}"
          href={range.link('/ui/metrics', {
            query: expand(Object.values(panel.queries)[0] ?? '', grid),
          })}
        >
          Query
        </a>
      {:else if size === 'large'}
        <span class="quiet">
          {count(measured.length, 'series', 'series')}, a point every {grid.step} s
        </span>
      {:else if measured[0]}
        <span class="quiet">peak <b>{format(peak(measured[0]))}</b></span>
      {/if}
    </figcaption>
    <div class="area">
      <div class="plot" bind:this={box}></div>
      {#if problem}<p class="empty bad" role="alert">{problem}</p>
      {:else if measured.length === 0}<p class="empty quiet">
          {data ? 'No data in this time range.' : 'Loading…'}
        </p>{/if}
      {#if hover && data}
        <div class={['card tip', { left: hover.point > data.times.length / 2 }]}>
          <p class="quiet">{clock((data.times[hover.point] ?? 0) * 1000, Date.now())}</p>
          {#each curves as curve, at (at)}
            {const value = $derived(curve.values[hover.point])}
            {#if typeof value === 'number'}<p>
                {@render swatch(curve, at)}{curve.name} <b>{format(value)}</b>
              </p>{/if}
          {/each}
          {#each hover.marks.slice(0, 4) as mark, at (at)}<p style:color="var(--{mark.tone})">
              {clock(mark.at, Date.now())}
              {mark.text}
            </p>{/each}
          {#if hover.marks.length > 4}<p class="quiet">and {hover.marks.length - 4} more</p>{/if}
        </div>
      {/if}
    </div>
    {#if size === 'medium'}
      <p class="row legend quiet">
        {#each curves as curve, at (at)}<span>
            {@render swatch(curve, at)}{curve.name} <b>{format(last(curve))}</b>
          </span>{/each}
        {#each kinds as [kind, tone] (kind)}
          <span>
            <span aria-hidden="true" style:color="var(--{tone})">▼</span>
            {count(
              visible.filter((mark) => mark.kind === kind).length,
              kind,
              `${kind.replace(/y$/, 'ie')}s`,
            )}
          </span>
        {/each}
        {#if ranges.length > 0}
          <span>
            <i class="expected"></i>expected {#if ranges.length === 1}<b>{ranges[0]}</b>{/if}
          </span>
        {/if}
      </p>
    {/if}
    {#if data?.partial}
      <p class="quiet">Only the {CURVES_MAX} series with the highest peaks are drawn.</p>
    {:else if measured.length > CURVES_MAX}
      <p class="quiet">
        The {CURVES_MAX} highest of {count(measured.length, 'series', 'series')} are drawn{size ===
          'large' && measured.length > ROWS_MAX
          ? `, ${ROWS_MAX} are listed`
          : ''}.
      </p>
    {/if}
    {#each data?.warnings ?? [] as warning (warning)}<p class="callout">{warning}</p>{/each}
    {#if size === 'large' && measured.length > 0}
      <table>
        <thead class="quiet"><tr><th>Series</th><th>Last</th><th>Peak</th></tr></thead>
        <tbody>
          {#each measured.slice(0, ROWS_MAX) as curve, at (at)}
            <tr>
              <td class="mono">
                {#if at < CURVES_MAX}{@render swatch(curve, at)}{/if}{curve.selector}
              </td>
              {#each [last(curve), peak(curve)] as value, column (column)}<td>
                  {Math.abs(value) < 1e6 ? Number(value.toPrecision(6)) : Math.round(value)}
                </td>{/each}
            </tr>
          {/each}
        </tbody>
      </table>
    {/if}
  </figure>
{/if}

<style>
  figure {
    display: flex;
    flex-direction: column;
    gap: 6px;
    margin: 0;
    font-size: 12px;
    font-variant-numeric: tabular-nums;
    overflow-wrap: anywhere;
  }
  strong {
    font-size: 14px;
  }
  strong,
  b {
    color: var(--text);
    font-weight: 600;
  }
  .area {
    position: relative;
    height: 180px;
  }
  .small .area {
    height: 104px;
  }
  .large .area {
    height: 320px;
  }
  .plot {
    position: absolute;
    inset: 0;
    overflow: hidden;
    cursor: crosshair;
  }
  .plot :global(.u-select) {
    background: color-mix(in srgb, var(--link) 20%, transparent);
  }
  .empty {
    position: absolute;
    inset: 0 0 24px;
    display: grid;
    place-content: center;
    font-size: 13px;
    pointer-events: none;
  }
  .tip {
    position: absolute;
    top: 8px;
    right: 0;
    z-index: 1;
    width: max-content;
    max-width: max(45%, 160px);
    padding: 6px 10px;
    box-shadow: 0 4px 16px #0003;
    pointer-events: none;
  }
  .tip.left {
    left: 0;
  }
  .small .tip {
    top: 100%;
    max-width: 100%;
  }
  .legend {
    gap: 2px 14px;
  }
  i {
    display: inline-block;
    width: 12px;
    margin-right: 6px;
    border-top: 3px solid;
    vertical-align: middle;
  }
  i.limit {
    border-top: 2px dashed;
  }
  i.expected {
    height: 9px;
    border: 1px solid var(--good);
    background: color-mix(in srgb, var(--good) 20%, transparent);
  }
  table {
    border-collapse: collapse;
  }
  th,
  td {
    padding: 5px 0;
    text-align: left;
  }
  td {
    border-top: 1px solid var(--line);
  }
  th + th,
  td + td {
    padding-left: 16px;
    text-align: right;
    white-space: nowrap;
  }
</style>
