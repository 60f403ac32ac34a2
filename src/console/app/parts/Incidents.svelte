<!-- Series of failures, each with links to the logs, charts and events of its time. -->
<script lang="ts">
  import { pieces } from '../lib/ansi';
  import { type Schemas, address } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { pinned } from '../lib/range';
  import { session } from '../lib/session.svelte';
  import { age, clock, count, jobName, jobPath, localTimes, replicaName } from '../lib/words';
  import State from './State.svelte';

  type Incident = Schemas['IncidentRow'];
  /** `named`: they are of several jobs. */
  let {
    title,
    incidents,
    named = false,
  }: { title: string; incidents: Incident[]; named?: boolean } = $props();
  const MARGIN_MS = 300_000;
  let shown = $state(5);

  /** Logs end with the last failure and are of its replica, so that its output is in view. */
  function link(row: Incident, tab: string): string {
    const logs = tab === 'logs';
    return address(jobPath(row, tab), {
      replica: logs ? row.index : undefined,
      ...pinned(
        Date.parse(row.first_at) - MARGIN_MS,
        Date.parse(row.last_at) + (logs ? 1_000 : MARGIN_MS),
      ),
    });
  }
</script>

{#if incidents.length > 0}
  <section class="card stack tight" aria-label={title}>
    <h2>{title}</h2>
    {#each incidents.slice(0, shown) as row, at (at)}
      <div class="row incident">
        <span class="when">
          <State word={row.ongoing ? 'failing' : 'notice'} text="{age(now.ms, row.last_at)} ago" />
        </span>
        <div class="what">
          <p>
            {#if named}<a href={jobPath(row)}>{jobName(row)}</a>{/if}
            {localTimes(row.summary)}
          </p>
          <small class="quiet">
            {clock(row.first_at, now.ms)}{row.failures > 1
              ? ` – ${clock(row.last_at, now.ms)}`
              : ''}
            · {replicaName(row)} on {row.node} · version {row.version}
            {#if row.oom_kills}· {count(row.oom_kills, 'kill')} for memory{/if}
            · {row.ongoing ? 'ongoing' : 'ended'}
          </small>
        </div>
        {#each [['logs', 'Logs', 'logs:job'], ['usage', 'Charts', 'read:metrics'], ['events', 'Events', 'read:job']] as const as [tab, text, needs] (tab)}
          {#if session.may(needs)}<a
              class="button"
              href={link(row, tab)}
              aria-label="{text} of the incident of {jobName(row)}"
            >
              {text}
            </a>{/if}
        {/each}
      </div>
      {#if row.output_tail}
        <details open={at === 0}>
          <summary class="quiet">Last output</summary>
          <pre>{pieces(row.output_tail)
              .map((piece) => piece.text)
              .join('')}</pre>
        </details>
      {/if}
    {/each}
    {#if incidents.length > shown}
      <p>
        <button class="small" onclick={() => (shown = Infinity)}>
          Show all {incidents.length}
        </button>
      </p>
    {/if}
  </section>
{/if}

<style>
  .incident {
    padding-top: 10px;
    border-top: 1px solid var(--line);
  }
  .when {
    align-self: start;
    min-width: 96px;
  }
  .what {
    flex: 1 1 320px;
    overflow-wrap: anywhere;
  }
  .what a {
    color: inherit;
    font-weight: 600;
  }
  summary {
    padding: 2px 0;
    cursor: pointer;
  }
  pre {
    padding: 9px 12px;
    border-radius: 6px;
    background: var(--raised);
  }
</style>
