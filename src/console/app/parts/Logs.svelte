<!-- Output of several jobs, of one, of a workflow's run or of an allocation, followed and searched. -->
<script lang="ts">
  import { tick, untrack } from 'svelte';
  import { message } from '../lib/api';
  import { type EventRow, describe, oncePerRestart } from '../lib/events';
  import { EventFeed } from '../lib/feed.svelte';
  import { type LogLine, pattern } from '../lib/logs';
  import { LogPager } from '../lib/pager.svelte';
  import { changed, choose, place } from '../lib/place.svelte';
  import { iso } from '../lib/range';
  import { range } from '../lib/range.svelte';
  import { clock, count, flags, jobName, quoted, replicaName } from '../lib/words';
  import Command from './Command.svelte';
  import LogText from './LogText.svelte';
  import SearchBox from './SearchBox.svelte';

  interface Props {
    project?: string;
    job?: string;
    run?: number;
    allocation?: string;
  }
  let { project, job, run, allocation }: Props = $props();

  const parameter = (name: string) => place.query.get(name) ?? '';
  const [grep, where, names, around, replica, scope, only] = $derived([
    parameter('grep'),
    parameter('where'),
    job ?? parameter('jobs'),
    parameter('around'),
    allocation ? '' : String(run ?? parameter('replica')),
    project,
    allocation,
  ]);
  /** The line whose surroundings are shown. */
  const [focusJob = '', focusId, focusAt] = $derived(around.split(','));
  const jobs = $derived(
    focusAt
      ? [focusJob]
      : (names.match(/[^\s,]+/g) ?? []).map((name) =>
          name.includes('/') ? name : `${scope ?? 'default'}/${name}`,
        ),
  );
  const search = $derived(pattern(grep));
  const filtered = $derived(!focusAt && Boolean(grep || where));
  const pager = $derived(
    focusAt
      ? new LogPager(
          jobs,
          { project: scope, allocation: focusId },
          { from: 0, to: Date.now(), live: true },
        )
      : new LogPager(
          jobs,
          {
            project: scope,
            allocation: only,
            index: replica,
            grep,
            ignore_case: Boolean(grep),
            where,
          },
          range.span(),
        ),
  );
  let box = $state<HTMLElement>();

  $effect(() => {
    const [current, at] = [pager, focusAt];
    untrack(async () => {
      await current.open(at || 'end');
      await tick();
      const row = box?.querySelector<HTMLElement>('.focus');
      if (box && row) box.scrollTop = row.offsetTop - box.clientHeight / 3;
    });
    return () => current.stop();
  });

  const exits = $derived(
    new EventFeed(
      {
        ...(jobs.length === 1 ? { job: jobs[0] } : { project: scope }),
        kind: 'allocation',
        change: 'exited,oom,restarted',
      },
      pager.span,
      1000,
    ),
  );
  $effect(() => (filtered || only ? undefined : exits.start()));
  /** The lines, with the exits of their allocations between them. */
  const rows = $derived.by(() => {
    const ids = new Set<unknown>(pager.lines.map((line) => line.id));
    const time = (row?: { at?: string }) => Date.parse(row?.at ?? '');
    const marks = oncePerRestart(exits.events).filter(
      (event) => ids.has(event.allocation) && time(event) >= time(pager.lines[0]),
    );
    const rows: (LogLine | EventRow)[] = [];
    for (const line of pager.lines) {
      while (marks[0] && time(marks[0]) < time(line)) rows.push(...marks.splice(0, 1));
      rows.push(line);
    }
    return pager.later ? rows : [...rows, ...marks];
  });
  $effect(() => {
    if (box && rows.length && pager.atEnd) box.scrollTop = box.scrollHeight;
  });

  /** Loads a page, and keeps the visible lines in place. */
  async function load(earlier: boolean): Promise<void> {
    if (pager.loading || !box) return;
    const anchor = [...box.querySelectorAll<HTMLElement>('.line')].at(earlier ? 0 : -1);
    const top = anchor?.offsetTop ?? 0;
    await (earlier ? pager.loadEarlier() : pager.loadLater());
    await tick();
    if (anchor?.isConnected) box.scrollTop += anchor.offsetTop - top;
  }
  let lastTop = 0;
  function scrolled(): void {
    if (!box) return;
    const up = box.scrollTop < lastTop;
    lastTop = box.scrollTop;
    if (pager.loading) return;
    const bottom = box.scrollHeight - box.scrollTop - box.clientHeight < 8;
    if (up || bottom) pager.atEnd = bottom && !pager.later && !focusAt;
    if (up && box.scrollTop < 100 && pager.earlier) void load(true);
    else if (bottom && pager.later) void load(false);
  }

  let downloading = $state(false);
  async function download(): Promise<void> {
    downloading = true;
    try {
      const href = URL.createObjectURL(await pager.download());
      Object.assign(document.createElement('a'), {
        href,
        download: `${job ?? scope ?? 'orch'}.log`,
      }).click();
      setTimeout(() => URL.revokeObjectURL(href), 60_000);
    } catch (error) {
      pager.problem = message(error);
    }
    downloading = false;
  }

  function source({ project = '', job = '', index = 0, task = '' }: LogLine): string {
    if (run !== undefined) return task;
    return replicaName({ project: scope === project ? 'default' : project, job, index });
  }
  const width = $derived(
    Math.min(28, Math.max(0, ...pager.lines.map((line) => source(line).length))),
  );
  const levels = $derived(pager.lines.some((line) => line.level));
  const command = $derived.by(() => {
    const { from, to, live } = pager.span;
    const own = job && jobName({ project: scope ?? 'default', job }) + (replica && `.${replica}`);
    const target =
      only ?? (own ? quoted(own) : jobs.map(quoted).join(' ') || (scope && `-p ${quoted(scope)}`));
    const options = flags({
      since: from ? iso(from) : '',
      until: live ? '' : iso(to),
      grep: grep && `(?i)${grep}`,
      where,
    });
    return target && `orch logs ${target}${live && !from ? ' -f' : ''}${options}`;
  });
</script>

{#snippet omitted(earlier: boolean)}
  <p class="omitted quiet">
    <button class="small" disabled={pager.loading} onclick={() => load(earlier)}>
      Load {earlier ? 'earlier' : 'later'} lines
    </button>
  </p>
{/snippet}

<div class="stack tight">
  <div class="row">
    <SearchBox name="grep" label="Find in logs" placeholder="Find (regular expression)" />
    {#if !allocation}<SearchBox
        name="where"
        label="Fields"
        placeholder="Fields: level=error,status>=500"
      />{/if}
    {#if !job}<SearchBox name="jobs" label="Jobs" placeholder="All jobs, or: web, shop/api" />{/if}
    {#if replica && run === undefined}
      <button onclick={() => choose({ replica: undefined })}>Replica {replica} ✕</button>
    {/if}
  </div>
  {#if pager.problem}<p class="callout bad" role="alert">{pager.problem}</p>{/if}
  {#if pager.notes.length > 0}
    <div class="callout">
      {#each pager.notes as note (note)}<p>{note}</p>{/each}
    </div>
  {/if}
  {#if pager.gone.length > 0}
    <details class="quiet">
      <summary>Some earlier output no longer exists</summary>
      {#each pager.gone as why (why)}<p>{why}</p>{/each}
    </details>
  {/if}
  <div class="card">
    <div class="row bar">
      {#if focusAt}<a href={changed({ around: '' })}>
          ← Back to the {grep || where ? 'matches' : 'list'}
        </a>{/if}
      <p class="quiet">
        <strong>
          {count(pager.lines.length, filtered ? 'matching line' : 'line')}{focusAt
            ? ` of ${focusId}`
            : ''}.
        </strong>
        {#if pager.earlier}Earlier lines are not shown.{/if}
        {#if pager.later}Later lines are not shown.{/if}
        {#if exits.earlier}Only the last 1,000 exits and restarts are marked.{/if}
        {#if filtered && rows.length > 0}Click a time for the surrounding lines.{/if}
      </p>
      {#if pager.span.live && pager.atEnd && !pager.problem}<span class="live">
          ● Following
        </span>{/if}
      <button class="small" onclick={() => pager.open('start')}>Oldest</button>
      <button class="small" onclick={() => pager.open('end')}>Newest</button>
      <button class="small" disabled={downloading} onclick={download}>Download</button>
    </div>
    <!-- svelte-ignore a11y_no_noninteractive_tabindex -->
    <div
      class="log"
      style:--above="{job ? 440 : 280}px"
      style:--source="{width}ch"
      bind:this={box}
      onscroll={scrolled}
      role="log"
      aria-label="Output"
      aria-live="off"
      tabindex="0"
    >
      {#if pager.earlier}{@render omitted(true)}{/if}
      {#each rows as row (row)}
        {const time = $derived(clock(row.at ?? 0, pager.span.live ? pager.span.to : Date.now()))}
        {#if 'change' in row}
          <p class="exit {row.failure ? 'bad' : 'quiet'}">{time} {describe(row)}</p>
        {:else}
          <div
            class={[
              `line ${row.level}`,
              { stderr: row.stream === 'stderr', focus: row.at === focusAt },
            ]}
          >
            {#if allocation}<span class="quiet">{time}</span>{:else}
              <a
                class={{ quiet: !filtered }}
                href={changed({ around: `${row.project}/${row.job},${row.id},${row.at}` })}
                title="Show the surrounding lines"
              >
                {time}
              </a>
              <span
                class="source quiet"
                title="{source(row)}: task {row.task} of {row.id} on {row.node}, {row.stream}"
              >
                {source(row)}
              </span>
            {/if}
            {#if levels}<span class="level">{row.level}</span>{/if}
            <LogText line={row.line ?? ''} {search} />
          </div>
        {/if}
      {:else}
        {#if !pager.problem}
          <p class="omitted quiet">
            {pager.loading
              ? 'Loading…'
              : `No ${filtered ? 'matches' : 'output'} ${pager.span.live ? 'yet' : 'in this time range'}.`}
          </p>
        {/if}
      {/each}
      {#if pager.later}{@render omitted(false)}{/if}
    </div>
  </div>
  {#if command && !focusAt}<p><Command text={command} /></p>{/if}
</div>

<style>
  .card {
    padding: 0;
    overflow: hidden;
  }
  .bar {
    padding: 7px 12px;
    border-bottom: 1px solid var(--line);
    font-size: 13px;
  }
  .bar p {
    margin-right: auto;
  }
  strong {
    color: var(--text);
    font-weight: 600;
  }
  .live {
    color: var(--good);
  }
  .log {
    position: relative;
    min-height: 60px;
    max-height: max(320px, 100vh - var(--above));
    overflow: auto;
    overflow-anchor: none;
    padding: 4px 0;
    font: 12.5px/24px var(--mono);
    outline-offset: -2px;
  }
  .line {
    display: flex;
    flex-wrap: wrap;
    align-items: start;
    column-gap: 14px;
    padding: 0 12px 0 10px;
    border-left: 2px solid transparent;
  }
  .line:hover {
    background: var(--raised);
  }
  .stderr {
    border-color: var(--quiet);
  }
  .source {
    width: var(--source);
    overflow: hidden;
    white-space: nowrap;
    text-overflow: ellipsis;
  }
  .level {
    width: 5ch;
    color: var(--level, var(--quiet));
    font-size: 11px;
    font-weight: 600;
    text-transform: uppercase;
  }
  .info {
    --level: var(--link);
  }
  .warn {
    --level: var(--warn);
  }
  .error,
  .fatal {
    --level: var(--bad);
  }
  .warn,
  .error,
  .fatal {
    border-color: var(--level);
    background: color-mix(in srgb, var(--level) 6%, var(--card));
  }
  .focus {
    border-color: var(--link);
    background: color-mix(in srgb, var(--link) 12%, var(--card));
  }
  .exit {
    display: flex;
    align-items: center;
    gap: 12px;
    padding: 2px 12px;
    font-weight: 600;
  }
  .exit::after {
    content: '';
    flex: 1;
    border-top: 1px dashed;
    opacity: 0.5;
  }
  .omitted {
    padding: 12px;
    text-align: center;
    font-family: system-ui, sans-serif;
  }
</style>
