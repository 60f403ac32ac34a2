<!-- All sources, each with its commit, state and the health of its jobs. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { Resource, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { sourceName } from '../lib/sources';
  import { flags, localTimes, shortCommit, sourcePath } from '../lib/words';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import Loaded from '../parts/Loaded.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Row = Schemas['SourceRow'];

  const POLL_MS = 3_000;

  const scope = { project: session.project };
  const sources = new Resource((signal) => list<Row>('/v1/sources', scope, signal), POLL_MS);
</script>

<div class="stack">
  <Heading title="Sources" about="Git repositories whose files say what runs." />
  <Loaded of={sources}>
    {#snippet content(rows)}
      <Table
        label="Sources"
        {rows}
        id={(row: Row) => sourceName(row)}
        empty="No sources."
        columns={[
          { title: 'Source', value: (row) => sourceName(row) },
          { title: 'State', value: (row) => row.state },
          { title: 'Health', value: (row) => row.health },
          { title: 'Jobs', value: (row) => row.jobs, number: true, wide: true },
          { title: 'Commit', wide: true },
          { title: 'Message', wide: true },
        ]}
      >
        {#snippet cells(row: Row)}
          {const message = $derived(
            localTimes(row.state === 'synced' ? row.commit?.subject : row.message),
          )}
          <td><a href={sourcePath(row)}>{sourceName(row)}</a></td>
          <td><State word={row.state} /></td>
          <td><State word={row.health} /></td>
          <td class="number wide">{row.jobs}</td>
          <td class="wide">{row.ref} <code>{shortCommit(row.commit?.id ?? '–')}</code></td>
          <td class="rest wide" title={message}>{message}</td>
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
  <Commands
    manual="sources"
    commands={{
      'List sources': `orch source ls${flags(scope)}`,
      'Add a source': `orch source put NAME --git URL --path DIRECTORY${flags(scope)}`,
    }}
  />
</div>
