<!-- The Overview's last hours: load, errors and incidents. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { overviewPanels } from '../lib/panels';
  import { advancing } from '../lib/range.svelte';
  import { session } from '../lib/session.svelte';
  import { jobName } from '../lib/words';
  import Chart from './Chart.svelte';
  import Incidents from './Incidents.svelte';

  let { incidents }: { incidents: Schemas['IncidentRow'][] } = $props();
  const time = advancing('3h');
  const marks = $derived(
    incidents.map((row) => ({
      at: Date.parse(row.first_at),
      until: Date.parse(row.last_at),
      kind: 'incident',
      tone: 'bad',
      text: `${jobName(row)} ${row.summary}`,
    })),
  );
</script>

{#if session.may('read:metrics')}
  <div>
    {#each overviewPanels(session.project) as panel (panel.title)}<Chart
        {panel}
        span={time.span}
        {marks}
        size="small"
      />{/each}
  </div>
{/if}
<Incidents title="Failed in the last 24 hours" {incidents} named />

<style>
  div {
    display: flex;
    flex-wrap: wrap;
    gap: 16px;
  }
  div > :global(figure) {
    flex: 1 1 280px;
  }
</style>
