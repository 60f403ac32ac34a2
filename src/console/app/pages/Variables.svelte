<script lang="ts">
  import { type Schemas, type Sent, message, send } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { now } from '../lib/now.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { list } from '../lib/rest.svelte';
  import { restarts } from '../lib/restarts';
  import { session } from '../lib/session.svelte';
  import { age, bytes } from '../lib/words';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import Table from '../parts/Table.svelte';

  type Row = Schemas['VariableRow'];
  let rows = $state.raw<Row[]>();
  let problem = $state('');
  let opened = $state<{
    project: string;
    path: string;
    value: string;
    tag: string;
    old: boolean;
    json: boolean;
    locked: boolean;
    wasLocked: boolean;
  }>();
  const text = $derived(place.query.get('find') ?? '');
  const shown = $derived((rows ?? []).filter((row) => `${row.project}/${row.path}`.includes(text)));
  const route = (path: string) =>
    `/v1/variables/${path.split('/').map(encodeURIComponent).join('/')}`;
  /** Variables of the cluster have no project; the chosen one is named for the permission. */
  const layer = (project: string) =>
    project ? { project } : { project: session.project, cluster: true };
  const flag = (project: string) =>
    project === 'default' ? '' : project ? ` --project ${project}` : ' --cluster';
  const writes = (project: string) =>
    session.may('write:variable') && (project !== '' || session.may('write:project'));

  const variables = (of: Sent['query']) => list<Row>('/v1/variables', { ...of, limit: 1000 });

  async function read(): Promise<void> {
    try {
      rows = (
        await Promise.all([variables(layer('')), variables({ project: session.project })])
      ).flat();
    } catch (error) {
      problem = message(error);
    }
  }
  void read();

  const open = (row: Row) =>
    talk.try(async () => {
      const reply = await send('GET', route(row.path), { query: layer(row.project) });
      const tag = reply.headers.get('etag') ?? '';
      // The list may be older than the value.
      const near = await variables({ ...layer(row.project), prefix: row.path });
      const fresh = near.find(({ path }) => path === row.path) ?? row;
      const { project, path, json = false, locked = false } = fresh;
      opened = {
        project,
        path,
        value: await reply.text(),
        tag,
        old: true,
        json,
        locked,
        wasLocked: locked,
      };
      return '';
    });

  async function save(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    const one = opened;
    if (!one) return;
    await talk.try(async () => {
      // What somebody else has written meanwhile is not overwritten.
      const headers = one.old ? { 'if-match': one.tag } : undefined;
      const query = {
        ...layer(one.project),
        json: one.json || undefined,
        lock: one.locked === one.wasLocked ? undefined : one.locked,
        if_index: one.old ? undefined : 0,
      };
      const reply = await send('PUT', route(one.path), { query, body: one.value, headers });
      const done = (await reply.json()) as Schemas['VariableWritten'];
      opened = undefined;
      await read();
      return `${one.path} written${restarts(done.deployments)}`;
    });
  }
  const remove = (row: Row) =>
    talk.ask({
      title: `Delete ${row.path}`,
      confirm: 'Delete',
      needs: 'write:variable',
      danger: true,
      command: () => `orch var rm ${row.path}${flag(row.project)}`,
      run: async () => {
        const query = { ...layer(row.project), deployments: true };
        const reply = await send('DELETE', route(row.path), { query });
        const deployments = (await reply.json()) as Schemas['ValueDeployments'];
        await read();
        return `${row.path} deleted${restarts(deployments)}`;
      },
    });
</script>

<div class="stack">
  <Heading title="Variables" about="Configuration of the cluster and of projects.">
    {#if session.may('write:variable')}
      <button
        class="first"
        onclick={() =>
          (opened = {
            project: session.project ?? 'default',
            path: '',
            value: '',
            tag: '',
            old: false,
            json: false,
            locked: false,
            wasLocked: false,
          })}
      >
        New variable
      </button>
    {/if}
  </Heading>
  {#if problem}<p class="callout bad" role="alert">{problem}</p>{/if}
  {#if opened}
    <form class="card stack" onsubmit={save}>
      {#if opened.old}
        <h2>{opened.path}</h2>
      {:else}
        <label class="stack tight">Path <input required bind:value={opened.path} /></label>
        <label class="stack tight">
          Project <input
            required={!writes('')}
            placeholder={writes('') ? 'empty: the cluster, for all projects' : ''}
            bind:value={opened.project}
          />
        </label>
      {/if}
      <label class="stack tight">
        Value
        <textarea rows="8" bind:value={opened.value} readonly={!writes(opened.project)}></textarea>
      </label>
      <label class="row">
        <input type="checkbox" bind:checked={opened.json} disabled={!writes(opened.project)} />
        JSON: a map is merged with what it inherits
      </label>
      <label class="row">
        <input type="checkbox" bind:checked={opened.locked} disabled={!writes(opened.project)} />
        Locked: lower layers can't change it
      </label>
      <div class="row">
        {#if writes(opened.project)}<button class="first">Save</button>{/if}
        <button type="button" onclick={() => (opened = undefined)}>Close</button>
      </div>
    </form>
  {/if}
  {#if rows}
    <input
      type="search"
      placeholder="Find by path"
      aria-label="Find variables by path"
      value={text}
      oninput={(event) => choose({ find: event.currentTarget.value })}
    />
    <Table
      label="Variables"
      rows={shown}
      id={(row: Row) => `${row.project}/${row.path}`}
      empty={rows.length ? 'No variable fits.' : 'No variables yet.'}
      columns={[
        { title: 'Path', value: (row) => row.path },
        { title: 'Project', value: (row) => row.project },
        { title: 'Size', value: (row) => row.size, number: true, wide: true },
        { title: 'Revision', value: (row) => row.revision ?? 0, number: true, wide: true },
        { title: 'Changed', value: (row) => row.modified_at, number: true, wide: true },
        { title: 'Actions', number: true },
      ]}
    >
      {#snippet cells(row: Row)}
        <td>
          <button class="plain link" onclick={() => open(row)}>{row.path}</button>
          <span class="quiet">
            {[row.json && 'JSON', row.locked && 'locked'].filter(Boolean).join(', ')}
          </span>
        </td>
        <td class={{ quiet: !row.project }}>{row.project || '(cluster)'}</td>
        <td class="number wide">{bytes(row.size)}</td>
        <td class="number wide">{row.revision}</td>
        <td class="number wide">{age(now.ms, row.modified_at)} ago</td>
        <td class="number">
          {#if writes(row.project)}
            <button class="small danger" aria-label="Delete {row.path}" onclick={() => remove(row)}>
              Delete
            </button>
          {/if}
        </td>
      {/snippet}
    </Table>
    <Commands
      manual="configuration"
      commands={{ 'List variables': 'orch var ls', 'List those of a job': 'orch var ls --job JOB' }}
    />
  {/if}
</div>

<style>
  input[type='search'] {
    max-width: 320px;
  }
  input[type='checkbox'] {
    min-height: 0;
  }
  .link {
    color: var(--link);
    padding: 0;
  }
</style>
