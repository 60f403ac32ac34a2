<script lang="ts">
  import { type Schemas, get, message } from '../lib/api';
  import { look } from '../lib/live.svelte';
  import { now } from '../lib/now.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { iso, parseTime } from '../lib/range';
  import { advancing, range } from '../lib/range.svelte';
  import { session } from '../lib/session.svelte';
  import { bytes, clock, cores, count, jobPath, nodePath, replicaName } from '../lib/words';
  import Picture from '../map/Picture.svelte';
  import { type Colour, type Eye, matches } from '../map/draw';
  import { type Box, type Dot, PROXY, at, byJob, byNode } from '../map/scene';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';
  import TimeRange from '../parts/TimeRange.svelte';

  const view = look('map', { project: session.project });
  const query = (name: string, usual: string) => place.query.get(name) ?? usual;
  const by = $derived(query('by', 'job'));
  const colour = $derived(query('colour', 'health') as Colour);
  const text = $derived(query('find', ''));
  const asTable = $derived(query('show', '') === 'table');
  const time = advancing('1h');
  /** The moment within the range, by default its end; none for now. */
  const moment = $derived(
    parseTime(query('at', ''), Date.now()) ?? (time.span.live ? undefined : time.span.to),
  );
  /** The slider counts measurements back from the end of the range. */
  const STEP_MS = 15_000;

  function live(jobs: Schemas['MapView']['jobs']): Dot[] {
    const crashing = new Set(view.data?.unstable);
    return Object.entries(jobs).flatMap(([key, replicas]) => {
      const [project = '', job = ''] = key.split('/');
      const unstable = crashing.has(key);
      return Object.entries(replicas).map(([id, dot]) => ({ id, project, job, unstable, ...dot }));
    });
  }

  let past = $state.raw<Schemas['MapReply']>();
  let problem = $state('');
  $effect(() => {
    if (moment === undefined) {
      past = undefined;
      problem = '';
      return;
    }
    const stop = new AbortController();
    const at = iso(Math.min(moment, Date.now()));
    const wait = setTimeout(() => {
      get<Schemas['MapReply']>('/v1/map', { at, project: session.project }, stop.signal).then(
        (reply) => ([past, problem] = [reply, reply.gaps?.join('; ') ?? '']),
        (error: unknown) => stop.signal.aborted || (problem = message(error)),
      );
    }, 150);
    return () => {
      clearTimeout(wait);
      stop.abort();
    };
  });

  const dots: Dot[] = $derived(past ? past.replicas : live(view.data?.jobs ?? {}));
  const nodes = $derived(
    past ? past.nodes.map(({ name }) => name) : Object.keys(view.data?.nodes ?? {}),
  );
  const connections = $derived(past?.connections ?? view.data?.connections ?? []);

  const scene = $derived(by === 'node' ? byNode(nodes, dots, 1.8) : byJob(dots, connections, 1.8));
  let eye = $state.raw<Eye>();
  let chosen = $state.raw<{ box: Box; dot?: Dot }>();
  const found = $derived(
    text
      ? scene.boxes.reduce(
          (sum, box) => sum + box.dots.filter((dot) => matches(box, dot, text)).length,
          0,
        )
      : dots.length,
  );
  type Line = Schemas['MapConnection'];
</script>

<div class="stack">
  <div class="row apart">
    <h1 tabindex="-1">Map</h1>
    <span class="quiet" role="status">
      {count(found, 'replica')}{#if past}, as of {clock(past.at, now.ms)}{/if}
    </span><TimeRange length="1h" />
  </div>
  <div class="row">
    <select
      aria-label="Group by"
      value={by}
      onchange={(event) => {
        eye = chosen = undefined;
        choose({ by: event.currentTarget.value });
      }}
    >
      <option value="job">By job</option>
      <option value="node">By node</option>
    </select>
    <select
      aria-label="Colour by"
      value={colour}
      onchange={(event) => choose({ colour: event.currentTarget.value })}
    >
      <option value="health">Health</option>
      <option value="cpu">CPU</option>
      <option value="memory">Memory</option>
    </select>
    <input
      type="search"
      placeholder="Find"
      aria-label="Find on the map"
      value={text}
      oninput={(event) => choose({ find: event.currentTarget.value })}
    />
    <button onclick={() => choose({ show: asTable ? undefined : 'table' })}>
      {asTable ? 'As a map' : 'As a table'}
    </button>
    {#if eye && !asTable}<button onclick={() => (eye = undefined)}>Whole map</button>{/if}
  </div>
  <div class="row time">
    <span class="quiet">{clock(time.span.from, now.ms)}</span>
    <input
      type="range"
      min={Math.ceil((time.span.from - time.span.to) / STEP_MS)}
      max="0"
      value={moment ? Math.round((moment - time.span.to) / STEP_MS) : 0}
      aria-label="Moment"
      aria-valuetext={moment ? clock(moment, now.ms) : 'now'}
      oninput={({ currentTarget: { valueAsNumber: steps } }) =>
        choose({ at: steps ? iso(time.span.to + steps * STEP_MS) : '' })}
    />
    <span class="quiet">{time.span.live ? 'now' : clock(time.span.to, now.ms)}</span>
  </div>
  {#if problem}<p class="quiet" role="alert">{problem}</p>{/if}
  {#if !past && view.data?.truncated}
    <p class="quiet">Too many replicas: those of the largest jobs are left out.</p>
  {/if}
  {#if asTable}
    <Table
      label="Connections"
      rows={connections}
      id={(row: Line) => `${row.project}/${row.job}>${row.to} ${row.via_proxy}`}
      empty="No job talks to another one."
      columns={[
        { title: 'Job', value: (row) => row.job },
        { title: 'Talks to', value: (row) => row.to },
        { title: 'Open', value: (row) => row.open, number: true },
        { title: 'Closed in the last minute', value: (row) => row.recent ?? 0, number: true },
        { title: 'Unanswered', value: (row) => row.unanswered, number: true },
      ]}
    >
      {#snippet cells(row: Line)}
        <td>
          {#if row.job === PROXY}{PROXY}{:else}<a href={range.link(jobPath(row))}>{row.job}</a>{/if}
        </td>
        <td>
          {row.to.replace(/^default\//, '')}
          {#if row.via_proxy}<span class="quiet">through the proxy</span>{/if}
        </td>
        <td class="number">{row.open}</td>
        <td class="number">{row.recent ?? 0}</td>
        <td class="number">{row.unanswered}</td>
      {/snippet}
    </Table>
  {:else}
    <div class="frame">
      <Picture
        {scene}
        look={{ colour, text, chosen: chosen?.box.key }}
        label="Map of {count(
          dots.length,
          'replica',
        )}. Arrows move it, plus and minus zoom, 0 shows all; “As a table” lists who talks to whom."
        bind:eye
        onchoose={(x, y) => (chosen = at(scene, x, y))}
      />
      {#if chosen}
        {const { box, dot } = $derived(chosen)}
        <aside class="card stack tight" aria-live="polite">
          {#if dot}
            <p>
              <strong>{replicaName(dot)}</strong>
              <State word={dot.unstable && dot.state === 'running' ? 'unstable' : dot.state} />
            </p>
            <p class="quiet">version {dot.version}, {dot.id}</p>
            {#if dot.used}
              <p>CPU {cores(dot.used.cpu)}, {bytes(dot.used.memory)}</p>
            {/if}
            <p class="row">
              <a href={range.link(jobPath(dot))}>Job</a>
              {#if session.may('read:node')}<a href={range.link(nodePath(dot.node))}>
                  {dot.node}
                </a>{/if}
              {#if session.may('logs:job')}
                <a href={range.link(jobPath(dot, 'logs'), { replica: dot.index })}>Logs</a>
              {/if}
            </p>
          {:else}
            <p><strong>{box.title}</strong></p>
            <p>{count(box.dots.length, 'replica')}</p>
            {#if by === 'node'}
              <a href={range.link(nodePath(box.key))}>Node</a>
            {:else if box.dots[0]}
              <a href={range.link(jobPath(box.dots[0]))}>Job</a>
            {/if}
          {/if}
        </aside>
      {/if}
      {#if dots.length === 0 && view.data}<p class="quiet nothing">Nothing runs.</p>{/if}
    </div>
    <p class="row quiet legend">
      {#if colour === 'health'}
        <State word="ready" />
        <State word="starting" />
        <State word="pending" text="not ready or unstable" />
        <State word="failed" />
      {:else}
        <span class="heat"></span> little to much, compared with the others
      {/if}
      {#if scene.lines.some((line) => line.via_proxy)}<span>┈ through the proxy</span>{/if}
    </p>
  {/if}
</div>

<style>
  .time {
    margin: -8px 0;
    font-size: 12px;
  }
  .time input {
    flex: 1;
    padding: 0;
    accent-color: var(--button);
  }
  .frame {
    position: relative;
    height: max(340px, calc(100vh - 285px));
    border: 1px solid var(--line);
    border-radius: var(--round);
    overflow: hidden;
  }
  aside {
    position: absolute;
    right: 12px;
    top: 12px;
    width: min(280px, calc(100% - 24px));
    overflow-wrap: anywhere;
  }
  .nothing {
    position: absolute;
    inset: 45% 0 auto;
    text-align: center;
  }
  .legend {
    gap: 18px;
  }
  .heat {
    width: 120px;
    height: 10px;
    border-radius: 5px;
    background: linear-gradient(to right, hsl(215 70% 62%), hsl(119 70% 56%), hsl(23 70% 50%));
  }
</style>
