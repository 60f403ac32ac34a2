<!-- A job's use and traffic, with its anomalies. -->
<script lang="ts">
  import { Refused, type Schemas } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { anomalyMark, jobPanels } from '../lib/panels';
  import { pinned } from '../lib/range';
  import { range } from '../lib/range.svelte';
  import { Resource, list } from '../lib/rest.svelte';
  import { clock } from '../lib/words';
  import Charts from './Charts.svelte';

  let { project, job }: { project: string; job: string } = $props();
  const POLL_MS = 60_000;
  const MARGIN_MS = 3_600_000;
  const found = new Resource(
    (signal) =>
      list<Schemas['AnomalyRow']>('/v1/anomalies', { project, job }, signal).catch(
        (error: unknown) => {
          // A deleted job still has charts.
          if (error instanceof Refused && error.status === 404) return [];
          throw error;
        },
      ),
    POLL_MS,
  );
  const anomalies = $derived((found.data ?? []).map(anomalyMark));
</script>

<Charts panels={jobPanels(project, job)} job="{project}/{job}" {anomalies} />
{#if found.problem}<p class="quiet">Anomalies are not marked: {found.problem}</p>{/if}
{#if anomalies.length > 0}
  <section class="card stack tight" aria-label="Anomalies">
    <h2>Anomalies</h2>
    {#each anomalies as { at, until = at, text }, index (index)}
      <div class="row apart">
        <p>
          <span class="quiet">
            {clock(at, now.ms)} – {until === Infinity ? 'now' : clock(until, now.ms)}
          </span>
          {text}
        </p>
        <button
          class="small"
          onclick={() => range.set(pinned(at - MARGIN_MS, Math.min(until + MARGIN_MS, Date.now())))}
        >
          Show in charts
        </button>
      </div>
    {/each}
  </section>
{/if}
