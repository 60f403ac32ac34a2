<!-- Replicas of a job, or on a node. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { session } from '../lib/session.svelte';
  import { age, bytes, cores, jobPath, localTimes, nodePath, replicaName } from '../lib/words';
  import State from './State.svelte';
  import Table from './Table.svelte';

  type Row = Schemas['AllocationRow'];
  interface Props {
    replicas: Record<string, Row>;
    used: Record<string, Schemas['Used']>;
    /** The page that shows them: it needs no link to itself. */
    on: 'job' | 'node';
  }
  let { replicas, used, on }: Props = $props();
  const rows = $derived(
    Object.values(replicas).sort(
      (a, b) => replicaName(a).localeCompare(replicaName(b), 'en', { numeric: true }) || 0,
    ),
  );
  const of = (row: Row) => used[row.id ?? ''];
  const state = (row: Row) =>
    row.state === 'running' ? (row.ready ? 'ready' : row.health) : row.state;
</script>

<Table
  label="Replicas"
  {rows}
  id={(row: Row) => row.id ?? `${replicaName(row)} unplaced`}
  empty="No replicas."
  order="replicas"
  columns={[
    { title: 'Replica', value: replicaName },
    { title: 'State', value: state },
    ...(on === 'job' ? [{ title: 'Node', value: (row: Row) => row.node ?? '' }] : []),
    { title: 'Version', value: (row) => row.version, number: true, wide: true },
    { title: 'CPU', value: (row) => of(row)?.cpu ?? 0, number: true, wide: true },
    { title: 'Memory', value: (row) => of(row)?.memory ?? 0, number: true, wide: true },
    {
      title: 'Restarts',
      value: (row) => row.replica_restarts ?? row.restarts,
      number: true,
      wide: true,
    },
    { title: 'Started', value: (row) => row.started_at ?? '', number: true, wide: true },
    { title: 'Message', wide: true },
    { title: 'Look inside' },
  ]}
>
  {#snippet cells(row: Row)}
    <td>
      {#if on === 'node'}<a href={jobPath(row)}>{replicaName(row)}</a>{:else}{replicaName(row)}{/if}
    </td>
    <td><State word={state(row)} /></td>
    {#if on === 'job'}
      <td>
        {#if row.node}<a href={nodePath(row.node)}>{row.node}</a>{:else}–{/if}
      </td>
    {/if}
    <td class="number wide">{row.version}</td>
    <td class="number wide">{of(row) ? cores(of(row)?.cpu ?? 0) : '–'}</td>
    <td class="number wide">{of(row) ? bytes(of(row)?.memory ?? 0) : '–'}</td>
    <td class="number wide">{row.replica_restarts ?? row.restarts}</td>
    <td class="number wide">{row.started_at ? `${age(now.ms, row.started_at)} ago` : '–'}</td>
    <td class="wide quiet rest" title={localTimes(row.message)}>{localTimes(row.message)}</td>
    <td>
      {#if row.id}
        {#if session.may('logs:job')}
          <a
            href="{jobPath(row, 'logs')}?replica={row.index}"
            aria-label="Logs of {replicaName(row)}"
          >
            Logs
          </a>
        {/if}
        {#if session.may('exec:job') && row.state === 'running'}
          <a
            class="second"
            href="/ui/terminal/{row.id}"
            aria-label="Terminal in {replicaName(row)}"
          >
            Terminal
          </a>
        {/if}
      {/if}
    </td>
  {/snippet}
</Table>

<style>
  .second {
    margin-left: 10px;
  }
</style>
