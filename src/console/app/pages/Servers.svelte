<!-- The members of the Raft cluster, their failing controllers, and snapshots. -->
<script lang="ts">
  import { join } from '../lib/access';
  import { type Schemas, send } from '../lib/api';
  import type { Action } from '../lib/ask.svelte';
  import { now } from '../lib/now.svelte';
  import { Resource, download, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { age, count, flags, localTimes, quoted } from '../lib/words';
  import ActionButton from '../parts/ActionButton.svelte';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import Loaded from '../parts/Loaded.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Row = Schemas['ServerRow'];
  const POLL_MS = 5_000;
  const servers = new Resource((signal) => list<Row>('/v1/servers', {}, signal), POLL_MS);
  const errors = new Resource(
    (signal) => list<Schemas['ControllerErrorRow']>('/v1/controllers/errors', {}, signal),
    POLL_MS,
  );
  const voters = $derived(servers.data?.filter((row) => row.role !== 'learner') ?? []);
  const about = $derived(
    voters.length > 0
      ? `${voters.filter((row) => row.reachable).length} of ${count(voters.length, 'voter')} reachable; a majority is ${Math.floor(voters.length / 2) + 1}.`
      : "Servers keep the cluster's state.",
  );
  const word = (row: Row) => (row.fault ? 'failing' : row.reachable ? row.role : 'unreachable');

  const transfer = (to: string): Action => ({
    title: `Transfer leadership to ${to}`,
    confirm: 'Transfer',
    text: 'Changes wait for a moment; tasks keep running.',
    needs: 'write:server',
    command: () => `orch server transfer ${to}`,
    run: async () => {
      const reply = await send('POST', '/v1/servers/transfer', { json: { to } });
      return `${((await reply.json()) as Schemas['TransferReply']).leader} is the leader`;
    },
  });
  const remove = (name: string): Action => ({
    title: `Remove ${name}`,
    confirm: 'Remove',
    text: "The server leaves the cluster, and can't rejoin with its data directory.",
    needs: 'write:server',
    danger: true,
    command: () => `orch server remove ${name}`,
    run: async () => {
      await send('DELETE', `/v1/servers/${encodeURIComponent(name)}`);
      return `${name} removed`;
    },
  });
  const file = (project?: string) =>
    `${project || 'orch'}-${new Date(now.ms).toLocaleDateString('sv')}.snap`;
  const snapshot: Action = {
    title: 'Download a snapshot',
    confirm: 'Download',
    needs: 'read:snapshot',
    fields: [{ name: 'project', label: 'Project', value: '', hint: 'empty: the whole cluster' }],
    command: ({ project }) => `orch snapshot save ${quoted(file(project))}${flags({ project })}`,
    run: async ({ project }) => {
      await download('/v1/snapshot', { project }, file(project));
      return `downloaded; verify it with: orch snapshot inspect ${file(project)}`;
    },
  };
</script>

<div class="stack">
  <Heading title="Servers" {about}>
    {#if session.who?.secure}<ActionButton action={join('server')} />{/if}
  </Heading>
  <Loaded of={servers}>
    {#snippet content(rows)}
      <Table
        label="Servers"
        {rows}
        id={(row: Row) => row.id}
        empty="This server has not joined a cluster yet."
        columns={[
          { title: 'Server', value: (row) => row.name },
          { title: 'State', value: word },
          { title: 'Address', wide: true },
          { title: 'Version', value: (row) => row.version ?? '', wide: true },
          { title: 'Applied index', number: true, wide: true },
          { title: 'Clock offset', number: true, wide: true },
          ...(rows.length > 1 ? [{ title: 'Actions', number: true }] : []),
        ]}
      >
        {#snippet cells(row: Row)}
          <td>{row.name}</td>
          <td>
            <State word={word(row)} />
            {#if row.fault_message}<span class="quiet">{row.fault_message}</span>{/if}
          </td>
          <td class="wide">{row.api_addr}</td>
          <td class="wide">{row.version ?? '–'}</td>
          <td class="number wide">{row.applied_index?.toLocaleString('en') ?? '–'}</td>
          <td class="number wide">
            {typeof row.clock_ahead_ms === 'number' ? `${row.clock_ahead_ms} ms` : '–'}
          </td>
          {#if rows.length > 1}
            <td class="number">
              {#if word(row) === 'follower'}<ActionButton
                  action={transfer(row.name)}
                  text="Transfer leadership"
                />{/if}
              {#if voters.some((other) => other !== row)}<ActionButton
                  action={remove(row.name)}
                  text="Remove"
                />{/if}
            </td>
          {/if}
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
  <div class="halves">
    <section class="card stack tight" aria-labelledby="controllers">
      <h2 id="controllers">Controllers</h2>
      <p class="quiet">
        The background work of the reachable servers. An error shows for 10 minutes, or until its
        controller recovers.
      </p>
      <Loaded of={errors}>
        {#snippet content(rows)}
          {#each rows as row, at (at)}
            <p class="callout bad">
              <strong>{row.controller}</strong> on {row.server} failed {age(now.ms, row.at)} ago: {localTimes(
                row.message,
              )}
            </p>
          {:else}
            {#if !errors.problem}<State word="healthy" text="No controller is failing" />{/if}
          {/each}
        {/snippet}
      </Loaded>
    </section>
    <section class="card stack tight">
      <h2>Snapshots</h2>
      <p class="quiet">
        The cluster's state in one file, without the data of volumes. Restoring it into another
        cluster also needs the keyring.
      </p>
      <p>
        <ActionButton action={snapshot} />
        {#if !session.may(snapshot.needs)}Saving one needs <code>{snapshot.needs}</code>.{/if}
      </p>
    </section>
  </div>
  <Commands
    manual="backup"
    commands={{
      'List servers': 'orch server ls',
      'Verify a snapshot': 'orch snapshot inspect FILE',
      'Restore a snapshot': 'orch snapshot restore FILE',
    }}
  />
</div>

<style>
  .halves {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(340px, 100%), 1fr));
    gap: 16px;
  }
</style>
