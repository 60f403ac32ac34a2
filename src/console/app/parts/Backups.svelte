<!-- Scheduled backups, if there are any. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { Resource, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { backupAge, localTimes, until } from '../lib/words';
  import Loaded from './Loaded.svelte';
  import State from './State.svelte';
  import Table from './Table.svelte';

  /** `changed` is called when a run has begun or ended. */
  let { changed }: { changed: () => void } = $props();

  type Row = Schemas['BackupRow'];
  let lastEnds: string | undefined;
  const backups = new Resource(async (signal) => {
    const rows = await list<Row>('/v1/backups', { project: session.project }, signal);
    const ends = rows.map(({ runs }) => runs[0]?.ended_at).join();
    if (ends !== (lastEnds ?? ends)) changed();
    lastEnds = ends;
    return rows;
  }, 10_000);
</script>

{#if backups.data?.length || backups.problem}
  <h2>Backups</h2>
  <Loaded of={backups}>
    {#snippet content(rows)}
      <Table
        label="Backups"
        {rows}
        id={(row: Row) => `${row.project}/${row.name}`}
        empty="No backups."
        columns={[
          { title: 'Backup' },
          { title: 'Saves', wide: true },
          { title: 'Status' },
          { title: 'Last success' },
          { title: 'Next run', wide: true },
          { title: 'Target', wide: true },
        ]}
      >
        {#snippet cells(row: Row)}
          <td>
            {row.name}
            {#each [row.message, ...row.warnings].filter(Boolean) as text, index (index)}
              <p class="quiet">{localTimes(text)}</p>
            {/each}
          </td>
          <td class="wide">{row.saves}</td>
          <td><State word={row.status} run /></td>
          <td>{backupAge(now.ms, row.last_success_at)}</td>
          <td class="wide">{row.next_run_at ? until(now.ms, row.next_run_at) : '–'}</td>
          <td class="wide rest">{row.settings.to}</td>
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
{/if}

<style>
  p {
    white-space: normal;
  }
</style>
