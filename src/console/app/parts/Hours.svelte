<!-- What the jobs of a project have reserved and used in the last 30 days. -->
<script lang="ts">
  import { type Schemas, get, message } from '../lib/api';
  import Command from './Command.svelte';
  import Table from './Table.svelte';

  let { project }: { project: string } = $props();
  type Row = Schemas['Hours'] & { job: string };
  const reply = $derived(
    get<Schemas['ProjectUsage']>(`/v1/projects/${encodeURIComponent(project)}/usage`),
  );
  /** Small numbers are no zeros. */
  const figure = (number: number) => {
    const digits = number === 0 || number >= 0.1 ? 2 : 4;
    return number.toLocaleString('en', {
      minimumFractionDigits: digits,
      maximumFractionDigits: digits,
    });
  };
</script>

<section class="stack tight">
  <div class="row apart">
    <h2>Last 30 days</h2>
    <Command text="orch project usage {project}" />
  </div>
  {#await reply then { jobs, total, prices, gaps }}
    {const rows = $derived(Object.entries(jobs).map(([job, hours]) => ({ job, ...hours })))}
    {const columns = $derived([
      { title: 'Core hours', value: (row: Row) => row.core_hours },
      { title: 'Core hours used', value: (row: Row) => row.core_hours_used, wide: true },
      { title: 'GiB hours', value: (row: Row) => row.memory_gib_hours, wide: Boolean(prices) },
      { title: 'GiB hours used', value: (row: Row) => row.memory_gib_hours_used, wide: true },
      ...(total.gpu_hours
        ? [{ title: 'GPU hours', value: (row: Row) => row.gpu_hours, wide: true }]
        : []),
      ...(prices
        ? [{ title: `Cost ${prices.currency ?? ''}`.trim(), value: (row: Row) => row.cost ?? 0 }]
        : []),
    ])}
    {#if gaps.length > 0}<p class="quiet">{gaps.join('; ')}</p>{/if}
    <Table
      label="Usage"
      order="usage"
      rows={rows.length > 1 ? [{ job: '(total)', ...total }, ...rows] : rows}
      id={(row: Row) => row.job}
      empty="Nothing was measured."
      columns={[{ title: 'Job' }, ...columns.map((column) => ({ ...column, number: true }))]}
    >
      {#snippet cells(row: Row)}
        <td>{row.job}</td>
        {#each columns as { title, value, wide } (title)}
          <td class={['number', { wide }]}>{figure(value(row))}</td>
        {/each}
      {/snippet}
    </Table>
  {:catch error}
    <p class="bad">{message(error)}</p>
  {/await}
</section>
