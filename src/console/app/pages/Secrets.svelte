<!-- Secrets by name. Never reads a value. -->
<script lang="ts">
  import { type Schemas, send } from '../lib/api';
  import type { Action } from '../lib/ask.svelte';
  import { now } from '../lib/now.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { Resource, list } from '../lib/rest.svelte';
  import { restarts } from '../lib/restarts';
  import { session } from '../lib/session.svelte';
  import { age, clock, flags, jobName, quoted } from '../lib/words';
  import ActionButton from '../parts/ActionButton.svelte';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import JobLinks from '../parts/JobLinks.svelte';
  import Loaded from '../parts/Loaded.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Row = Schemas['SecretRow'];
  const scope = { project: session.project };
  const secrets = new Resource((signal) => list<Row>('/v1/secrets', scope, signal));
  const text = $derived(place.query.get('find') ?? '');
  const fullName = (row: Row) => jobName({ project: row.project, job: row.name });
  const route = (name: string) => `/v1/secrets/${encodeURIComponent(name)}`;

  const put = (old?: Row): Action => ({
    title: old ? `Update ${fullName(old)}` : 'New secret',
    confirm: 'Save',
    text: `${old ? '' : 'A secret with this name gets a new version. '}Jobs that use it are restarted or signalled, by their on_change.`,
    needs: 'write:secret',
    fields: [
      ...(old
        ? []
        : [
            { name: 'name', label: 'Name', value: '', required: true },
            {
              name: 'project',
              label: 'Project',
              value: scope.project ?? 'default',
              required: true,
            },
          ]),
      { name: 'value', label: 'Value', value: '', kind: 'lines', required: true },
    ],
    command: ({ name = old?.name, project = old?.project }) =>
      `orch secret put ${quoted(name || 'NAME')} FILE${flags({ project })}`,
    run: async ({ name = old?.name ?? '', project = old?.project, value }) => {
      const headers = { 'content-type': 'application/octet-stream' };
      const reply = await send('PUT', route(name), { query: { project }, headers, body: value });
      const done = (await reply.json()) as Schemas['SecretWritten'];
      return [
        done.changed ? `${name} written as version ${done.version}` : `${name} is unchanged`,
        restarts(done.deployments),
        done.signalled.length ? `; signalling ${done.signalled.join(', ')}` : '',
      ].join('');
    },
  });
  const remove = (row: Row): Action => ({
    title: `Remove ${fullName(row)}`,
    confirm: 'Remove',
    text: 'Removes the secret with all its versions.',
    needs: 'write:secret',
    danger: true,
    command: () => `orch secret rm ${quoted(row.name)}${flags({ project: row.project })}`,
    run: async () => {
      await send('DELETE', route(row.name), { query: { project: row.project } });
      return `${row.name} removed`;
    },
  });
</script>

<div class="stack">
  <Heading
    title="Secrets"
    about="Names, and the jobs that use them. The console never reads a value."
  >
    <ActionButton action={put()} />
  </Heading>
  <Loaded of={secrets}>
    {#snippet content(all)}
      {#if all.length > 0}
        <div class="row">
          <input
            type="search"
            placeholder="Find by name"
            aria-label="Find secrets by name"
            value={text}
            oninput={(event) => choose({ find: event.currentTarget.value })}
          />
        </div>
      {/if}
      <Table
        label="Secrets"
        rows={all.filter((row) => fullName(row).toLowerCase().includes(text.toLowerCase()))}
        id={(row: Row) => `${row.project}/${row.name}`}
        empty={all.length
          ? 'No secret fits.'
          : 'No secrets yet. A secret is a password or key that only the tasks which use it can read.'}
        columns={[
          { title: 'Secret', value: fullName },
          { title: 'Used by', value: (row) => row.jobs?.length ?? 0, wide: true },
          { title: 'Version', value: (row) => row.version, number: true, wide: true },
          { title: 'Changed', value: (row) => row.written_at, number: true, wide: true },
          { title: 'By', value: (row) => row.written_by, wide: true },
          { title: 'Actions', number: true },
        ]}
      >
        {#snippet cells(row: Row)}
          <td>
            {fullName(row)}
            {#if row.lost}<State word="lost" text="key lost" />{/if}
          </td>
          <td class="wide"><JobLinks project={row.project} jobs={row.jobs ?? []} /></td>
          <td class="number wide">{row.version}</td>
          <td class="number wide" title={clock(row.written_at, now.ms)}>
            {age(now.ms, row.written_at)} ago
          </td>
          <td class="wide">{row.written_by}</td>
          <td class="number">
            <ActionButton action={put(row)} text="Update" />
            {#if !row.jobs?.length}<ActionButton action={remove(row)} text="Remove" />{/if}
          </td>
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
  <Commands
    manual="secrets"
    commands={{
      'List secrets': `orch secret ls${flags(scope)}`,
      'List the versions of one': `orch secret history NAME${flags(scope)}`,
      'Seal all with a new key': 'orch secret rekey',
    }}
  />
</div>
