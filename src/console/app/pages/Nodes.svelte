<script lang="ts">
  import { join } from '../lib/access';
  import { rebalance } from '../lib/actions';
  import type { Schemas } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { look } from '../lib/live.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { session } from '../lib/session.svelte';
  import { bytes, cores, localTimes, nodePath } from '../lib/words';
  import ActionButton from '../parts/ActionButton.svelte';
  import Bar from '../parts/Bar.svelte';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Line = Schemas['NodeLine'];
  const view = look('nodes');
  const all = $derived(Object.values(view.data?.nodes ?? {}));
  const text = $derived(place.query.get('find') ?? '');
  const state = $derived(place.query.get('state') ?? '');
  const rows = $derived(
    all.filter((row) => row.name.includes(text) && (!state || row.state === state)),
  );
  const total = (of: (row: Line) => number | undefined) =>
    rows.reduce((sum, row) => sum + (row.state === 'lost' ? 0 : (of(row) ?? 0)), 0);
  const capacity = $derived(
    [
      {
        label: 'CPU',
        format: cores,
        used: total((row) => row.used?.cpu),
        reserved: total((row) => row.allocated.cpu_milli) / 1000,
        whole: total((row) => row.resources.cpu_milli) / 1000,
      },
      {
        label: 'Memory',
        format: bytes,
        used: total((row) => row.used?.memory),
        reserved: total((row) => row.allocated.memory),
        whole: total((row) => row.resources.memory),
      },
    ].filter(({ whole }) => whole > 0),
  );
</script>

<div class="stack">
  <Heading title="Nodes" about="The hosts that run tasks, and how much of each is used.">
    {#if session.may('write:node')}
      <button onclick={() => talk.ask(rebalance())}>Rebalance</button>
    {/if}
    {#if session.who?.secure}<ActionButton action={join('agent')} />{/if}
  </Heading>
  {#if view.problem}<p class="callout bad" role="alert">{view.problem}</p>{/if}
  {#if view.data}
    <div class="row">
      <input
        type="search"
        placeholder="Find by name"
        aria-label="Find nodes by name"
        value={text}
        oninput={(event) => choose({ find: event.currentTarget.value })}
      />
      {#if state}<button onclick={() => choose({ state: undefined })}>{state} ✕</button>{/if}
    </div>
    <div class="row">
      {#each capacity as { label, format, used, reserved, whole } (label)}
        <div class="card">
          <Bar
            {label}
            text="{format(used)} used, {format(reserved)} reserved of {format(whole)}{label ===
              'CPU' && whole >= 1
              ? ' cores'
              : ''}"
            used={used / whole}
            reserved={reserved / whole}
          />
        </div>{/each}
    </div>
    <Table
      label="Nodes"
      {rows}
      id={(row: Line) => row.name}
      empty={all.length
        ? 'No node fits.'
        : 'No nodes yet. Print the command for one with: orch token join --role agent'}
      columns={[
        { title: 'Node', value: (row) => row.name },
        { title: 'State', value: (row) => row.state },
        { title: 'Replicas', value: (row) => row.allocations, number: true },
        { title: 'CPU', value: (row) => row.used?.cpu ?? 0, number: true, wide: true },
        { title: 'Memory', value: (row) => row.used?.memory ?? 0, number: true, wide: true },
        { title: 'Address', value: (row) => row.address, wide: true },
        { title: 'Class', value: (row) => row.class, wide: true },
        { title: 'Reason', wide: true },
      ]}
    >
      {#snippet cells(row: Line)}
        <td><a href={nodePath(row.name)}>{row.name}</a></td>
        <td>
          <State word={row.state} />
          {#if !row.eligible && row.state === 'ready'}<span class="quiet">no new work</span>{/if}
        </td>
        <td class="number">{row.allocations}</td>
        <td class="number wide">
          {row.used ? cores(row.used.cpu) : '–'} of {cores(row.resources.cpu_milli / 1000)}
        </td>
        <td class="number wide">
          {row.used ? bytes(row.used.memory) : '–'} of {bytes(row.resources.memory)}
        </td>
        <td class="wide">{row.address}</td>
        <td class="wide">{row.class}</td>
        <td class="wide quiet" title={localTimes(row.reason)}>{localTimes(row.reason)}</td>
      {/snippet}
    </Table>
    <Commands
      manual="operations"
      commands={{
        'List nodes': 'orch node ls',
        'Watch their usage': 'orch top',
        'Move all work off one': 'orch node drain NODE',
      }}
    />
  {/if}
</div>

<style>
  .card {
    flex: 1 1 340px;
  }
</style>
