<!-- What runs have spent in the last 30 days, and the budgets of projects. -->
<script lang="ts">
  import { type Schemas, get } from '../lib/api';
  import { Resource } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { jobName, runPath } from '../lib/words';
  import Command from './Command.svelte';
  import Table from './Table.svelte';

  type Row = Schemas['Spending'];
  const POLL_MS = 30_000;
  const report = new Resource(
    (signal) =>
      get<Schemas['CostReport']>('/v1/costs', { project: session.project || undefined }, signal),
    POLL_MS,
  );
  let by = $state<'workflows' | 'steps' | 'runs'>('workflows');
  const name = (row: Row) => `${jobName(row)}${row.run ? `.${row.run}` : ''} ${row.step}`.trim();
</script>

{#if report.problem}
  <p class="quiet">Costs: {report.problem}</p>
{:else if report.data && report.data.workflows.length + report.data.budgets.length > 0}
  <section class="stack tight">
    <div class="row apart">
      <h2>Costs</h2>
      <Command text="orch runs --costs" />
    </div>
    <p>{report.data.message}</p>
    {#each report.data.budgets as { project, period, message } (project)}
      <p><span class="quiet">{project}, this {period}:</span> {message}</p>
    {/each}
    <p>
      <select aria-label="Costs by" bind:value={by}>
        <option value="workflows">By workflow</option>
        <option value="steps">By step</option>
        <option value="runs">Most expensive runs</option>
      </select>
    </p>
    <Table
      label="Costs"
      order="costs"
      rows={report.data[by]}
      id={(row: Row) => `${row.project} ${name(row)}`}
      empty="Nothing was spent."
      columns={[
        { title: 'Name', value: name },
        { title: 'Spent', value: (row: Row) => row.spent.cost ?? 0 },
      ]}
    >
      {#snippet cells(row: Row)}
        <td>
          {#if row.run}
            <a href={runPath({ project: row.project, id: `${row.job}.${row.run}` })}>{name(row)}</a>
          {:else}{name(row)}{/if}
        </td>
        <td>{row.message}</td>
      {/snippet}
    </Table>
  </section>
{/if}
