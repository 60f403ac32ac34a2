<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { look } from '../lib/live.svelte';
  import { changed, choose, place } from '../lib/place.svelte';
  import { amount, isOver, percent, quotaOf } from '../lib/projects';
  import { session } from '../lib/session.svelte';
  import { bytes, count, localTimes, projectPath, round } from '../lib/words';
  import Commands from '../parts/Commands.svelte';
  import Comparison from '../parts/Comparison.svelte';
  import Heading from '../parts/Heading.svelte';
  import Meter from '../parts/Meter.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Row = Schemas['ProjectRow'];
  type Measured = 'cpu' | 'memory';
  const view = look('projects', session.widest());
  // A live view has what was added last at its end.
  const all = $derived(
    Object.values(view.data?.projects ?? {}).sort((a, b) => (a.name < b.name ? -1 : 1)),
  );
  const [text, state] = $derived([place.query.get('find') ?? '', place.query.get('state') ?? '']);
  const rows = $derived(
    all.filter((row) => row.name.includes(text.toLowerCase()) && (!state || row.state === state)),
  );
  const states = $derived(
    [...new Set([state, ...all.map((row) => row.state)])].filter(Boolean).sort(),
  );
  const days = $derived(place.query.get('days') ?? '');
  const PERIODS = [
    ['', 'Now'],
    ['7', 'Last 7 days'],
    ['30', 'Last 30 days'],
  ];
  // The comparison has all projects of a token, the live view only one of them.
  const shows = (name: string) =>
    name.includes(text.toLowerCase()) && (!state || view.data?.projects[name]?.state === state);
  const capacity = $derived(view.data?.capacity);

  const used = (row: Row, resource: Measured) => view.data?.used[row.name]?.[resource] ?? 0;
  const columns = (title: string, resource: Measured) =>
    [
      { title, value: (row: Row) => quotaOf(row, resource).reserved },
      { title: `${title} used`, value: (row: Row) => used(row, resource) },
      { title: `${title} quota`, value: (row: Row) => quotaOf(row, resource).guaranteed_now ?? 0 },
    ].map((column) => ({ ...column, number: true, wide: true }));
</script>

{#snippet measured(row: Row, resource: Measured)}
  {const quota = $derived(quotaOf(row, resource))}
  <td class={['number wide', { bad: isOver(quota) }]}>
    <Meter {quota} used={used(row, resource)} />
    <span class="figure">{amount(resource, quota.reserved)}</span>
  </td>
  <td class="number wide">{amount(resource, used(row, resource))}</td>
  <td class="number wide quiet">
    {amount(resource, quota.guaranteed_now)} / {amount(resource, quota.max)}
  </td>
{/snippet}

<div class="stack">
  <Heading title="Projects" about="Quotas, use, waste and cost, side by side.">
    {#if capacity}
      <span class="quiet">
        {count(all.length, 'project')} on {count(round(capacity.cpu_milli / 1000, 1), 'core')} and
        {bytes(capacity.memory)}
      </span>
    {/if}
  </Heading>
  {#if view.problem}<p class="callout bad" role="alert">{view.problem}</p>{/if}
  {#if view.data}
    <div class="row">
      <input
        type="search"
        placeholder="Find by name"
        aria-label="Find projects by name"
        value={text}
        oninput={(event) => choose({ find: event.currentTarget.value })}
      />
      <select
        aria-label="State"
        value={state}
        onchange={(event) => choose({ state: event.currentTarget.value })}
      >
        <option value="">All states</option>
        {#each states as word (word)}<option>{word}</option>{/each}
      </select>
      {#each PERIODS as [value, title] (value)}
        <a class="button" aria-current={value === days} href={changed({ days: value, sort: '' })}>
          {title}
        </a>
      {/each}
    </div>
    <div class="dense stack tight">
      {#if days}
        {#key days}<Comparison {days} {shows} />{/key}
      {:else}
        <Table
          label="Projects"
          {rows}
          id={(row: Row) => row.name}
          empty={all.length
            ? 'No project fits.'
            : 'No projects yet. Create one with: orch project create NAME'}
          columns={[
            { title: 'Project', value: (row) => row.name },
            { title: 'State', value: (row) => row.state },
            { title: 'Share', value: (row) => row.share, number: true },
            ...columns('CPU', 'cpu'),
            ...columns('Memory', 'memory'),
            {
              title: 'Replicas',
              value: (row) => quotaOf(row, 'replicas').reserved,
              number: true,
              wide: true,
            },
            { title: 'Waiting', value: (row) => row.waiting, number: true },
          ]}
        >
          {#snippet cells(row: Row)}
            <td class={{ chosen: row.name === session.project }} title={row.description}>
              <a href={projectPath(row.name)}>{row.name}</a>
              {#if row.message}
                <span
                  class="warn"
                  role="img"
                  aria-label={localTimes(row.message)}
                  title={localTimes(row.message)}
                >
                  ▲
                </span>
              {/if}
            </td>
            <td><State word={row.state} /></td>
            <td class="number">{percent(row.share)}</td>
            {@render measured(row, 'cpu')}
            {@render measured(row, 'memory')}
            <td class="number wide">{amount('replicas', quotaOf(row, 'replicas').reserved)}</td>
            <td class={['number', { warn: row.waiting > 0 }]}>{amount('replicas', row.waiting)}</td>
          {/snippet}
        </Table>
        <p class="quiet legend">CPU and memory as reserved; a quota is guaranteed / max.</p>
      {/if}
    </div>
    <Commands
      manual="projects"
      commands={{
        'List projects': 'orch project ls',
        'Create one': 'orch project create NAME',
        'Limit one': 'orch project set NAME --max cpu=4',
      }}
    />
  {/if}
</div>

<style>
  /* Eleven columns fit on a laptop. */
  .dense {
    --gap: 8px;
    --width: 36px;
  }
  [aria-current='true'] {
    border-color: var(--link);
    color: var(--link);
  }
  .figure {
    display: inline-block;
    min-width: 6ch;
  }
  .chosen {
    font-weight: 600;
    box-shadow: inset 3px 0 var(--button);
  }
  .warn {
    color: var(--warn);
  }
  @media (max-width: 760px) {
    .legend {
      display: none;
    }
    .dense {
      --gap: 6px;
    }
  }
</style>
