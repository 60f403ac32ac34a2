<!-- Cluster networks with their members, and each node's part in them. -->
<script lang="ts">
  import { type Schemas, get } from '../lib/api';
  import { Resource, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { flags, jobPath, nodePath } from '../lib/words';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import Loaded from '../parts/Loaded.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Network = Schemas['NetworkRow'];
  type Member = Schemas['NetworkMemberRow'];
  type Tunnel = Schemas['TunnelRow'];

  const POLL_MS = 5_000;

  const scope = { project: session.project };
  const networks = new Resource((signal) => list<Network>('/v1/networks', scope, signal), POLL_MS);
  const tunnels = session.may('read:node')
    ? new Resource((signal) => get<Schemas['TunnelList']>('/v1/tunnels', {}, signal), POLL_MS)
    : undefined;
  const name = (network: Network) => `${network.project}/${network.name}`;
  const failingFirst = (rows: Tunnel[]) =>
    [...rows].sort((a, b) => Number(!a.problem) - Number(!b.problem));
</script>

<div class="stack">
  <Heading title="Networks" about="Encrypted networks between containers on any nodes." />
  <Loaded of={networks}>
    {#snippet content(rows)}
      {#each rows as network (name(network))}
        <h2>{name(network)}</h2>
        {#if network.allow.length > 0}<p class="quiet">Admits {network.allow.join(', ')}</p>{/if}
        {#each network.warnings as warning (warning)}<p class="callout bad">{warning}</p>{/each}
        <Table
          label="Members of {name(network)}"
          rows={network.members}
          id={(row: Member) => row.allocation}
          empty="No members."
          columns={[
            { title: 'Replica', value: (row) => row.job },
            { title: 'Address' },
            { title: 'Node', value: (row) => row.node, wide: true },
            { title: 'State', value: (row) => Number(row.ready) },
            { title: 'Aliases', wide: true },
          ]}
        >
          {#snippet cells(row: Member)}
            <td>
              <a href={jobPath({ project: network.project, job: row.job })}>
                {row.job}.{row.replica}
              </a>
            </td>
            <td>{row.address}</td>
            <td class="wide">{row.node}</td>
            <td>
              <State
                word={row.ready ? 'ready' : 'pending'}
                text={row.ready ? 'ready' : 'not ready'}
              />
            </td>
            <td class="wide" title={row.aliases.join(', ')}>{row.aliases.join(', ')}</td>
          {/snippet}
        </Table>
      {:else}
        <p class="quiet">
          No cluster networks. A job joins one with scope: cluster under networks.
        </p>
      {/each}
    {/snippet}
  </Loaded>
  {#if tunnels}
    <h2>Nodes</h2>
    <Loaded of={tunnels}>
      {#snippet content({ range, items })}
        <p class="quiet">Range {range}</p>
        <Table
          label="Nodes"
          rows={failingFirst(items)}
          id={(row: Tunnel) => row.node}
          order="nodes"
          empty="No nodes."
          columns={[
            { title: 'Node', value: (row) => row.node },
            { title: 'WireGuard', value: (row) => row.backend ?? '', wide: true },
            { title: 'Block', wide: true },
            { title: 'Addresses', value: (row) => row.addresses, number: true, wide: true },
            { title: 'Held', value: (row) => row.held, number: true, wide: true },
            { title: 'Problem', value: (row) => row.problem ?? '' },
          ]}
        >
          {#snippet cells(row: Tunnel)}
            <td><a href={nodePath(row.node)}>{row.node}</a></td>
            <td class="wide">{row.backend ?? '–'}</td>
            <td class="wide">{row.block ?? '–'}</td>
            <td class="number wide">{row.addresses}</td>
            <td class="number wide">{row.held}</td>
            <td class={['rest', { bad: row.problem }]} title={row.problem}>{row.problem ?? '–'}</td>
          {/snippet}
        </Table>
      {/snippet}
    </Loaded>
  {/if}
  <Commands
    manual="cluster-networks"
    commands={{
      'List networks': `orch network ls${flags(scope)}`,
      'Test the paths between nodes': 'orch network check',
    }}
  />
</div>
