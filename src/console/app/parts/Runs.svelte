<!-- Runs of workflows, the newest first. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { age, localTimes, runName, runPath, sentence, span } from '../lib/words';
  import State from './State.svelte';
  import Table from './Table.svelte';

  type Row = Schemas['RunRow'];
  let { runs, empty }: { runs: Row[]; empty: string } = $props();
  const rows = $derived(
    [...runs].sort(
      (a, b) => Date.parse(b.created_at) - Date.parse(a.created_at) || b.run - a.run || 0,
    ),
  );
  const end = (row: Row) => row.ended_at ?? now.ms;
  const took = (row: Row) =>
    row.started_at ? new Date(end(row)).getTime() - Date.parse(row.started_at) : 0;
</script>

<Table
  label="Runs"
  {rows}
  id={(row: Row) => runName(row)}
  {empty}
  order="runs"
  columns={[
    { title: 'Run', value: runName },
    { title: 'State', value: (row) => (row.paused ? 'paused' : row.state) },
    { title: 'Steps', value: (row) => row.steps_ended / (row.steps || 1), number: true },
    { title: 'Started by', value: (row) => row.trigger, wide: true },
    { title: 'Created', value: (row) => row.created_at, number: true, wide: true },
    { title: 'Took', value: took, number: true, wide: true },
    { title: 'Message', wide: true },
  ]}
>
  {#snippet cells(row: Row)}
    <td><a href={runPath(row)}>{runName(row)}</a></td>
    <td><State run word={row.paused ? 'paused' : row.state} /></td>
    <td class="number">{row.steps_ended} of {row.steps}</td>
    <td class="wide">{row.trigger}{row.time ? ` for ${row.time}` : ''}</td>
    <td class="number wide">{age(now.ms, row.created_at)} ago</td>
    <td class="number wide">{row.started_at ? span(row.started_at, end(row)) : '–'}</td>
    <td class="wide quiet" title={localTimes(row.message)}>{sentence(row)}</td>
  {/snippet}
</Table>
