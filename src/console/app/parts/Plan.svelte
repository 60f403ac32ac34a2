<!-- What a job file would change. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { count, jobName, localTimes } from '../lib/words';

  let { plan }: { plan: Schemas['PlanReply'] } = $props();
  const text = (value: unknown) => (value === undefined ? '–' : JSON.stringify(value));
  function nodes(placements: Schemas['PlannedPlacement'][]): string {
    const counts = new Map<string, number>();
    for (const { node } of placements) counts.set(node, (counts.get(node) ?? 0) + 1);
    return [...counts].map(([node, number]) => `${number} on ${node}`).join(', ');
  }
</script>

<div class="card stack" role="status">
  {#each plan.jobs as job (job.project + job.job)}
    <div class="stack tight">
      <h2>{jobName(job)}: {job.action}</h2>
      {#if job.placements.length > 0}
        <p>Starts {count(job.placements.length, 'replica')}: {nodes(job.placements)}</p>
      {/if}
      {#if job.stops.length > 0}<p>Stops {count(job.stops.length, 'replica')}</p>{/if}
      {#if job.unplaced}<p class="bad">{localTimes(job.unplaced.message)}</p>{/if}
      {#each job.warnings as warning (warning)}<p>▲ {localTimes(warning)}</p>{/each}
      {#if job.changes.length > 0 && job.version_now > 0}
        <ul>
          {#each job.changes as change (change.field)}
            <li>
              <strong>{change.field}</strong>
              <code>{text(change.before)}</code> → <code>{text(change.after)}</code>
            </li>
          {/each}
        </ul>
      {/if}
    </div>
  {/each}
</div>

<style>
  ul {
    margin: 0;
    padding-left: 18px;
    overflow-wrap: anywhere;
  }
</style>
