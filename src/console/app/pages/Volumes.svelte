<!-- Volumes, as the nodes report them on request, with their records. -->
<script lang="ts">
  import { type Schemas, send } from '../lib/api';
  import type { Action } from '../lib/ask.svelte';
  import { startMove } from '../lib/moves';
  import { now } from '../lib/now.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { Resource, download, list, listPages } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { backupAge, bytes, flags, localTimes, nodePath, quoted } from '../lib/words';
  import ActionButton from '../parts/ActionButton.svelte';
  import Backups from '../parts/Backups.svelte';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import InProgress from '../parts/InProgress.svelte';
  import Loaded from '../parts/Loaded.svelte';
  import Moves from '../parts/Moves.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Row = Schemas['VolumeRow'];
  const scope = { project: session.project };
  const volumes = new Resource((signal) =>
    listPages<Schemas['VolumePage']>(
      '/v1/volumes',
      { ...scope, sizes: place.query.has('sizes') },
      signal,
    ),
  );
  const nodes = new Resource(async (signal) => {
    if (!session.may('read:node') || !session.may('write:job')) return [];
    return (await list<Schemas['NodeRow']>('/v1/nodes', {}, signal)).map((node) => node.name);
  });
  const text = $derived(place.query.get('find') ?? '');
  const fits = (row: Row) =>
    [row.name, row.node, ...row.used_by].join(' ').toLowerCase().includes(text.toLowerCase());
  /** A job of any project can use a volume: `web`, or `shop/web`. */
  const userPath = (job: string) => `/ui/jobs/${job.includes('/') ? job : `default/${job}`}`;
  const route = (name: string) => `/v1/volumes/${encodeURIComponent(name)}`;

  function measure(): void {
    choose({ sizes: 'true' });
    volumes.reload();
  }
  function save({ name, node, project, process }: Row): Action {
    const file = `${name}@${node}.tar.gz`;
    return {
      title: `Download ${name} on ${node}`,
      confirm: 'Download',
      text: 'Its tasks are paused meanwhile. For a large volume, use the command.',
      needs: 'exec:job',
      fields: [
        { name: 'live', label: "Don't pause; files may be inconsistent", value: '', kind: 'check' },
      ],
      command: ({ live }) =>
        `orch volume save ${quoted(name)} ${quoted(file)}${flags({ project, node })}${live ? ' --live' : ''}`,
      run: async ({ live }) => {
        await download(
          `${route(name)}/archive`,
          { project, node, process, live: Boolean(live) },
          file,
        );
        return `${file} downloaded`;
      },
    };
  }
  const isGone = (row: Row) =>
    ['missing', 'replaced', 'node_removed'].includes(row.record?.status ?? '');
  /** A move writes this copy, or has left it behind. */
  const isInactive = (row: Row) =>
    ['incomplete', 'outdated', 'discarded'].includes(row.record?.status ?? '');
  const reset = ({ name, node, project }: Row): Action => ({
    title: `Reset ${name} on ${node}`,
    confirm: 'Reset',
    text: 'Its jobs start without the data that it had. If you have a backup, restore that instead.',
    needs: 'write:job',
    danger: true,
    command: () => `orch volume reset ${quoted(name)}${flags({ project, node })}`,
    run: async () => {
      const reply = await send('POST', `${route(name)}/reset`, { query: { project, node } });
      const { warning } = (await reply.json()) as Schemas['VolumeReset'];
      return warning ?? `${name} reset on ${node}`;
    },
  });
  const remove = ({ name, node, project, process, used_by, removal_warning }: Row): Action => ({
    title: `Remove ${name} on ${node}`,
    confirm: 'Remove',
    text: `Removes the volume with its data${used_by.length ? `, which belongs to ${used_by.join(', ')}` : ''}. This can't be undone.${removal_warning ? ` Warning: ${removal_warning}.` : ''}`,
    needs: 'write:job',
    danger: true,
    command: () => `orch volume rm ${quoted(name)}${flags({ project, node })}`,
    run: async () => {
      await send('DELETE', route(name), { query: { project, node, process } });
      return `${name} removed from ${node}`;
    },
  });
</script>

<div class="stack">
  <Heading title="Volumes" about="Data that stays on its node when a container is replaced." />
  <InProgress changed={() => volumes.reload()} />
  <Moves changed={() => volumes.reload()} />
  <Loaded of={volumes}>
    {#snippet content(pages)}
      {const all = $derived(pages.flatMap((page) => page.items))}
      {const unanswered = $derived(pages.flatMap((page) => page.unanswered))}
      {#if unanswered.length > 0}
        <div class="callout" role="status">
          {#each unanswered as { node, reason, has_data } (node)}
            <p>
              Volumes on {node}
              {has_data ? 'are out of reach' : 'may be missing'}: {localTimes(reason)}
            </p>
          {/each}
        </div>
      {/if}
      {#if all.length > 0}
        <div class="row">
          <input
            type="search"
            placeholder="Name, node or job"
            aria-label="Find volumes"
            value={text}
            oninput={(event) => choose({ find: event.currentTarget.value })}
          />
          <button disabled={volumes.loading} onclick={measure}>
            {volumes.loading ? 'Loading…' : 'Measure sizes'}
          </button>
        </div>
      {/if}
      <Table
        label="Volumes"
        rows={all.filter(fits)}
        id={(row: Row) => `${row.node}/${row.name}/${row.process}`}
        empty={all.length
          ? 'No volume fits.'
          : 'No volumes found. A task gets one with volumes: in its job file.'}
        columns={[
          { title: 'Volume', value: (row) => row.name },
          { title: 'Project', value: (row) => row.project, wide: true },
          { title: 'Node', value: (row) => row.node },
          { title: 'State', value: (row) => Number(row.used_by_runs ?? row.in_use), wide: true },
          { title: 'Jobs', wide: true },
          { title: 'Last backup', value: (row) => row.record?.last_backup_at ?? '', wide: true },
          { title: 'Size', value: (row) => row.size ?? -1, number: true, wide: true },
          { title: 'Actions', number: true },
        ]}
      >
        {#snippet cells(row: Row)}
          <!-- The list of moves has its progress, and cancels it. -->
          {const isIncomplete = $derived(row.record?.status === 'incomplete')}
          {const savedAt = $derived(row.record?.last_backup_at)}
          {const needsBackup = $derived(row.record && !row.record.disposable && !isInactive(row))}
          <td>
            {row.name} <span class="quiet">{row.target}</span>
            {#if row.record?.origin}
              <p class="quiet">{localTimes(row.record.origin.message)}</p>
            {/if}
            {#if row.record?.last_writer}
              <p class="quiet">
                last written by {row.record.last_writer} from {localTimes(
                  row.record.last_mounted_at,
                )}
              </p>
            {/if}
            {#each row.record?.former_copies ?? [] as former, at (at)}
              <p class="quiet">former copy: {localTimes(former.message)}</p>
            {/each}
            {#if row.record?.warning && !isIncomplete}
              <p class="quiet">{localTimes(row.record.warning)}</p>
            {/if}
          </td>
          <td class="wide">{row.project}</td>
          <td>
            {#if session.may('read:node')}<a href={nodePath(row.node)}>
                {row.node}
              </a>{:else}{row.node}{/if}
          </td>
          <td class="wide">
            {#if row.record && (isGone(row) || row.record.status === 'unreachable')}
              <State word="lost" text={row.record.status.replace('_', ' ')} />
            {:else if row.record?.returned}
              <State word="lost" text="returned" />
            {:else if row.record && isInactive(row)}
              <State word={row.record.status} />
            {:else if row.used_by_runs}
              <State word="active" text="used by runs" />
            {:else}
              <State
                word={row.in_use ? 'active' : 'inactive'}
                text={row.in_use ? 'in use' : 'unused'}
              />
            {/if}
          </td>
          <td class="wide">
            {#each row.used_by as job, at (job)}{at ? ', ' : ''}<a href={userPath(job)}>
                {job}
              </a>{:else}–{/each}
          </td>
          <td class="wide">{savedAt || needsBackup ? backupAge(now.ms, savedAt) : '–'}</td>
          <td class="number wide">{typeof row.size === 'number' ? bytes(row.size) : '–'}</td>
          <td class="number">
            {#if row.record?.status === 'present' && !row.record.disposable && (nodes.data || nodes.problem)}
              <ActionButton action={startMove(row, nodes.data)} text="Move" />
            {/if}
            {#if isGone(row)}
              <ActionButton action={reset(row)} text="Reset" />
            {:else if !isInactive(row) || row.record?.status === 'outdated'}
              <ActionButton action={save(row)} text="Download" />
            {/if}
            {#if !row.in_use && !row.used_by_runs && !isIncomplete}
              <ActionButton action={remove(row)} text="Remove" />
            {/if}
          </td>
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
  <Backups changed={() => volumes.reload()} />
  <Commands
    manual="volumes"
    commands={{
      'List volumes': `orch volume ls${flags(scope)}`,
      'List moves': `orch volume moves${flags(scope)}`,
      'List restores and removals': `orch volume operations${flags(scope)}`,
      'Save all': `orch volume save --all DIR${flags(scope)}`,
      'Restore one': `orch volume restore NAME FILE${flags(scope)}`,
    }}
  />
</div>

<style>
  td p {
    white-space: normal;
  }
</style>
