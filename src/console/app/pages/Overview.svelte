<script lang="ts">
  import { covers, headline } from '../lib/alerts';
  import type { Schemas } from '../lib/api';
  import { look } from '../lib/live.svelte';
  import { range } from '../lib/range.svelte';
  import { session } from '../lib/session.svelte';
  import { bytes, cores, count, jobPath, localTimes, nodePath, round, runPath } from '../lib/words';
  import Bar from '../parts/Bar.svelte';
  import Command from '../parts/Command.svelte';
  import Deployment from '../parts/Deployment.svelte';
  import State from '../parts/State.svelte';
  import TimeRange from '../parts/TimeRange.svelte';

  const view = look('overview', { project: session.project });
  const data = $derived(view.data);
  // A live view has what was added last at its end.
  const alerts = $derived(
    Object.entries(data?.alerts ?? {})
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([, alert]) => alert),
  );
  const attention = $derived(
    Object.entries(data?.attention ?? {}).filter(
      ([, one]) => !alerts.some((alert) => covers(alert, one)),
    ),
  );
  const isFailing = $derived(attention.some(([, one]) => one.urgency === 'failing'));
  const deployments = $derived(Object.values(data?.deployments ?? {}));
  const failed = $derived(data?.incidents);
  const incidents = $derived(
    Object.values(failed ?? {}).sort((a, b) => b.last_at.localeCompare(a.last_at)),
  );
  const failedJobs = $derived(new Set(incidents.map((row) => jobPath(row))).size);
  const sum = (counts: Record<string, number> = {}) =>
    Object.values(counts).reduce((sum, count) => sum + count, 0);
  const [jobs, nodes] = $derived([sum(data?.jobs), sum(data?.nodes)]);
  const capacity = $derived(data?.capacity);

  const link = (one: Schemas['Attention']) =>
    one.kind === 'job'
      ? jobPath({ project: one.project ?? undefined, job: one.name })
      : one.kind === 'run'
        ? runPath({ project: one.project ?? 'default', id: one.name })
        : one.kind === 'node'
          ? nodePath(one.name)
          : undefined;
</script>

{#if data}
  <div class="stack">
    <div class="row apart">
      <h1 tabindex="-1">
        {#if !data.led}
          No leader: nothing can be changed
        {:else if alerts.length > 0}
          {headline(alerts, isFailing ? attention.length : 0)}
        {:else if isFailing}
          {count(attention.length, 'thing needs', 'things need')} attention
        {:else if failedJobs > 0}{count(failedJobs, 'job')} failed in the last 24 hours{:else if jobs === 0}
          Nothing runs here yet
        {:else}
          All is well
        {/if}
      </h1>
      <TimeRange length="3h" />
      {#if session.may('write:job')}<a class="button first" href="/ui/run">Run a job</a>{/if}
    </div>

    {#if !data.led}
      <p class="card">
        {data.server} hears no leader. The cluster needs a majority of its servers: look at those that
        do not respond.
      </p>
    {/if}

    {#if alerts.length > 0}
      {#await import('../parts/AlertList.svelte') then { default: AlertList }}
        <AlertList {alerts} brief />
      {/await}
    {/if}

    {#if attention.length > 0}
      <ul class="card attention" aria-label="Needs attention">
        {#each attention as [key, one] (key)}
          <li>
            <State
              word={one.urgency === 'waiting' ? 'notice' : one.urgency}
              text={one.urgency === 'waiting' ? 'waits for you' : one.urgency}
            />
            <div class="stack tight">
              <p>
                {#if link(one)}<a href={link(one)}>{localTimes(one.sentence)}</a>{:else}{localTimes(
                    one.sentence,
                  )}{/if}
              </p>
              {#if one.next_step}
                <p class="row">
                  <Command text={one.next_step.command} />
                  <span class="quiet">{one.next_step.why}</span>
                </p>
              {/if}
            </div>
          </li>
        {/each}
      </ul>
    {:else if jobs === 0}
      <div class="card stack tight">
        <p>
          Write a job file in the browser with “Run a job”, or send one from a shell. It can be as
          short as two lines.
        </p>
        <p><Command text="orch run web.yaml" /></p>
        {#if nodes === 0 && capacity}
          <p>No node has joined yet. This prints the command for one:</p>
          <p><Command text="orch token join --role agent" /></p>
        {/if}
        <p><a href="/ui/manual/tutorial">Tutorial: your first application</a></p>
      </div>
    {/if}

    {#if jobs > 0 || failedJobs > 0}{#await import('../parts/Recent.svelte') then { default: Recent }}<Recent
          {incidents}
        />{/await}{/if}

    <div class="grid">
      <section class="card stack tight">
        <h2><a href="/ui/jobs">{count(jobs, 'job')}</a></h2>
        {#each Object.entries(data.jobs) as [state, number] (state)}
          <a class="row apart" href="/ui/jobs?state={state}"><State word={state} /> {number}</a>
        {/each}
      </section>
      {#if capacity}
        <section class="card stack tight">
          <h2><a href="/ui/nodes">{count(nodes, 'node')}</a></h2>
          {#each Object.entries(data.nodes) as [state, number] (state)}
            <a class="row apart" href="/ui/nodes?state={state}"><State word={state} /> {number}</a>
          {/each}
          {#if Object.keys(data.servers).length > 0}
            <h2>{count(Object.keys(data.servers).length, 'server')}</h2>
            {#each Object.values(data.servers) as server (server.name)}
              <p class="row apart">
                <span>{server.name}</span><State
                  word={server.reachable ? server.role : 'unreachable'}
                />
              </p>
            {/each}
          {/if}
        </section>
        <section class="card stack tight">
          <h2>Capacity</h2>
          <Bar
            label="CPU"
            text="{cores(capacity.used.cpu)} used, {cores(
              capacity.reserved.cpu_milli / 1000,
            )} reserved of {round(capacity.total.cpu_milli / 1000, 1)} cores"
            reserved={capacity.reserved.cpu_milli / (capacity.total.cpu_milli || 1)}
            used={(capacity.used.cpu * 1000) / (capacity.total.cpu_milli || 1)}
          />
          <Bar
            label="Memory"
            text="{bytes(capacity.used.memory)} used, {bytes(
              capacity.reserved.memory,
            )} reserved of {bytes(capacity.total.memory)}"
            reserved={capacity.reserved.memory / (capacity.total.memory || 1)}
            used={capacity.used.memory / (capacity.total.memory || 1)}
          />
        </section>
      {/if}
    </div>

    {#if data.imports > 0}
      <p class="card">
        <a href="/ui/zookeeper">{count(data.imports, 'migration')} from ZooKeeper under way</a>
      </p>
    {/if}

    {#if deployments.length > 0}
      <section class="card stack">
        <h2>Deployments under way</h2>
        {#each deployments as row (row.id)}<Deployment {row} named />{/each}
      </section>
    {/if}

    <section class="card stack tight">
      <h2><a href={range.link('/ui/events')}>Latest events</a></h2>
      {#await import('../parts/EventList.svelte') then { default: EventList }}<EventList
          query={{ project: session.project }}
          most={10}
        />{/await}
    </section>
  </div>
{/if}

<style>
  .grid {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(260px, 100%), 1fr));
    gap: 16px;
  }
  .grid a.row {
    color: inherit;
  }
  .attention {
    list-style: none;
    margin: 0;
    padding: 0;
  }
  .attention li {
    display: grid;
    grid-template-columns: 110px minmax(0, 1fr);
    gap: 12px;
    padding: 12px 16px;
    border-top: 1px solid var(--line);
  }
  .attention li:first-child {
    border: 0;
  }
  .attention a {
    color: var(--text);
    overflow-wrap: anywhere;
  }
  @media (max-width: 760px) {
    .attention li {
      grid-template-columns: 1fr;
      gap: 4px;
    }
  }
</style>
