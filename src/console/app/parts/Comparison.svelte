<!-- Projects by use, waste, cost and trend over some days. -->
<script lang="ts">
  import { type Schemas, address, get } from '../lib/api';
  import { percent } from '../lib/projects';
  import { Resource } from '../lib/rest.svelte';
  import { projectPath, round } from '../lib/words';
  import Loaded from './Loaded.svelte';
  import Table from './Table.svelte';

  type Row = Schemas['ComparedProject'];
  let { days, shows }: { days: string; shows: (project: string) => boolean } = $props();
  const comparison = new Resource((signal) =>
    get<Schemas['ProjectComparison']>('/v1/project-comparison', { days }, signal),
  );

  const MEASURES = [
    { title: 'CPU', unit: 'Core hours', hours: 'core_hours', trend: 'cpu_trend_percent' },
    {
      title: 'Memory',
      unit: 'GiB hours',
      hours: 'memory_gib_hours',
      trend: 'memory_trend_percent',
    },
  ] as const;
  const figure = (number: number, digits = number < 100 ? 2 : 0) =>
    number.toLocaleString('en', { minimumFractionDigits: digits, maximumFractionDigits: digits });
  const signed = new Intl.NumberFormat('en', {
    signDisplay: 'exceptZero',
    maximumFractionDigits: 0,
  });
</script>

{#snippet bars(values: number[])}
  {const top = $derived(Math.max(...values) || 1)}
  <svg viewBox="0 0 {values.length} 1" preserveAspectRatio="none" aria-hidden="true">
    {#each values as value, day (day)}<rect
        x={day}
        y={1 - value / top}
        width="0.8"
        height={value / top}
      />{/each}
  </svg>
{/snippet}

<Loaded of={comparison}>
  {#snippet content({ projects, currency, gaps })}
    {const priced = $derived(projects.some((row) => typeof row.total.cost === 'number'))}
    {#if gaps.length > 0}<p class="callout">{gaps.join('; ')}</p>{/if}
    <Table
      label="Use of projects"
      rows={projects.filter((row) => shows(row.project))}
      id={(row: Row) => row.project}
      empty="No project fits."
      columns={[
        { title: 'Project', value: (row) => row.project },
        ...[
          { title: 'Days', value: (row: Row) => row.days, wide: true },
          ...MEASURES.flatMap(({ title, unit, hours, trend }) => [
            { title: unit, value: (row: Row) => row.total[`${hours}_used`], wide: true },
            { title: `${title} waste`, value: (row: Row) => row[`${hours}_wasted`], wide: priced },
            { title: `${title} trend`, value: (row: Row) => row[trend] ?? 0, wide: true },
          ]),
          ...(priced
            ? [
                { title: `Cost ${currency}`.trim(), value: (row: Row) => row.total.cost ?? 0 },
                { title: `Waste ${currency}`.trim(), value: (row: Row) => row.cost_wasted ?? 0 },
              ]
            : []),
        ].map((column) => ({ ...column, number: true })),
      ]}
    >
      {#snippet cells(row: Row)}
        <td><a href={projectPath(row.project)}>{row.project}</a></td>
        <td class="number wide quiet">{round(row.days, 1)}</td>
        {#each MEASURES as { hours, trend } (hours)}
          {const [wasted, change] = $derived([row[`${hours}_wasted`], row[trend]])}
          <td class="number wide">{figure(row.total[`${hours}_used`])}</td>
          <td class={['number', { wide: priced }]}>
            <a
              href={address('/ui/advice', { project: row.project })}
              title="Advice for {row.project}"
            >
              {figure(wasted)}
            </a>
            <span class="quiet">{row.total[hours] ? percent(wasted / row.total[hours]) : '–'}</span>
          </td>
          <td class="number wide">
            {@render bars(row.daily.map((day) => day[`${hours}_used`]))}
            <span>{typeof change === 'number' ? `${signed.format(change)}%` : '–'}</span>
          </td>
        {/each}
        {#if priced}
          <td class="number">{figure(row.total.cost ?? 0, 2)}</td>
          <td class="number">{figure(row.cost_wasted ?? 0, 2)}</td>
        {/if}
      {/snippet}
    </Table>
    <p class="quiet">
      Hours are as used; waste is reserved and not used. A trend is the change of use per week, and
      needs 4 days of measurements.
      {#if !priced}Set <a href="/ui/manual/projects#usage-and-costs">prices</a> to see costs.{/if}
    </p>
  {/snippet}
</Loaded>

<style>
  svg {
    width: 44px;
    height: 16px;
    vertical-align: -2px;
    fill: var(--link);
    opacity: 0.6;
  }
  span {
    display: inline-block;
    min-width: 4.6ch;
  }
</style>
