<!-- The files that the steps of a run have kept, to download. -->
<script lang="ts">
  import { type Schemas, message } from '../lib/api';
  import { download, list } from '../lib/rest.svelte';
  import { bytes, runName } from '../lib/words';
  import Command from './Command.svelte';
  import Table from './Table.svelte';

  let { run, hash }: { run: Schemas['RunRow']; hash: string } = $props();
  type ArtifactSet = Schemas['ArtifactSet'];
  type Row = Schemas['ArtifactFile'] & { set: ArtifactSet };
  /** While the run changes, the list is read again after this time. */
  const REFRESH_MS = 2_000;
  let sets = $state.raw<ArtifactSet[]>();
  let problem = $state('');
  let isReading = $state(false);
  let readHash = $state('');
  let readAt = 0;

  const route = $derived(`/v1/runs/${encodeURIComponent(run.id)}/artifacts`);
  const rows = $derived((sets ?? []).flatMap((set) => set.files.map((file) => ({ ...file, set }))));
  const label = (set: ArtifactSet) => [set.step, set.cell ?? []].flat().join('.');

  async function read(): Promise<void> {
    [isReading, readHash] = [true, hash];
    try {
      [sets, problem] = [await list<ArtifactSet>(route, { project: run.project }), ''];
    } catch (error) {
      problem = message(error);
    }
    [isReading, readAt] = [false, Date.now()];
  }

  $effect(() => {
    if (isReading || readHash === hash) return;
    const timer = setTimeout(() => void read(), Math.max(0, readAt + REFRESH_MS - Date.now()));
    return () => clearTimeout(timer);
  });

  /** One file, or without a path all of a step. */
  async function save(set: ArtifactSet, path?: string): Promise<void> {
    try {
      const query = { project: run.project, step: set.step, cell: set.cell ?? undefined, path };
      const file = path?.split('/').pop() ?? `${run.id}-${label(set)}.tar`;
      await download(`${route}/download`, query, file);
      problem = '';
    } catch (error) {
      problem = message(error);
    }
  }
</script>

<div class="stack tight">
  <p class="row">
    <Command text="orch runs status {runName(run)} --artifacts --to artifacts" />
    <span class="quiet">downloads all of them</span>
  </p>
  {#if problem}<p class="bad" role="alert">{problem}</p>{/if}
  {#each (sets ?? []).filter((set) => set.error || set.truncated) as set (label(set))}
    {#if set.error}
      <p class="bad" role="alert">{set.error}</p>
    {:else}
      <p class="quiet">Only {set.files.length} files of {label(set)} are listed.</p>
    {/if}
  {/each}
  {#if sets && (rows.length > 0 || !sets.some((set) => set.error))}
    <Table
      label="Artifacts"
      {rows}
      id={(row: Row) => `${label(row.set)}/${row.path}`}
      empty="No artifacts; a step keeps them when it ends."
      columns={[
        { title: 'Step', value: (row) => row.set.step },
        { title: 'Cell', value: (row) => row.set.cell ?? -1 },
        { title: 'Path', value: (row) => row.path },
        { title: 'Size', value: (row) => row.size, number: true },
        { title: 'Download' },
      ]}
    >
      {#snippet cells(row: Row)}
        <td>{row.set.step}</td>
        <td>{row.set.cell ?? ''}</td>
        <td title={row.path}>{row.path}{row.link_target ? ` → ${row.link_target}` : ''}</td>
        <td class="number">{bytes(row.size)}</td>
        <td>
          {#if !row.link_target}
            <button
              class="plain"
              aria-label="File {row.path} of {label(row.set)}"
              onclick={() => save(row.set, row.path)}
            >
              File
            </button>
          {/if}
          <button class="plain" onclick={() => save(row.set)}>All of {label(row.set)}</button>
        </td>
      {/snippet}
    </Table>
  {/if}
</div>
