<!-- A project's last releases; absent while it has none. -->
<script lang="ts">
  import { get } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { type Release, changes, commitLine, offersUndo, undo, undoNote } from '../lib/releases';
  import { Resource } from '../lib/rest.svelte';
  import { age, localTimes } from '../lib/words';
  import ActionButton from './ActionButton.svelte';
  import Loaded from './Loaded.svelte';
  import State from './State.svelte';
  import Table from './Table.svelte';

  const ROWS_MAX = 5;
  const POLL_MS = 5_000;
  const POLL_MS_OPEN = 1_000;

  let { project }: { project: string } = $props();
  const releases = new Resource(
    async (signal) =>
      (await get<{ items: Release[] }>('/v1/releases', { project, limit: ROWS_MAX }, signal)).items,
    (rows) => (rows?.some(({ state }) => state === 'deploying') ? POLL_MS_OPEN : POLL_MS),
  );
</script>

{#if releases.problem || releases.data?.length}
  <section class="stack tight">
    <h2>Releases</h2>
    <Loaded of={releases}>
      {#snippet content(rows: Release[])}
        <Table
          label="Releases"
          {rows}
          id={(row: Release) => String(row.number)}
          empty="No releases yet."
          columns={[
            { title: 'Release' },
            { title: 'State' },
            { title: 'Jobs', wide: true },
            { title: 'Submitted', wide: true },
            { title: 'Message', wide: true },
            { title: 'Actions', number: true },
          ]}
        >
          {#snippet cells(row: Release)}
            <td>
              {row.number}
              {#if row.live}<strong>live</strong>{/if}
              {#if row.returns_to}
                <span class="quiet">returns to {row.returns_to}</span>
              {:else if row.undoes}
                <span class="quiet">undoes {row.undoes}</span>
              {/if}
              {#if row.undone_by}<span class="quiet">{undoNote(row)}</span>{/if}
            </td>
            <td><State word={row.state} /></td>
            <td class="wide jobs">{changes(row)}</td>
            <td class="wide">{age(now.ms, row.at)} ago{row.by && ` by ${row.by}`}</td>
            <td class="wide rest quiet">{localTimes(row.message) || commitLine(row)}</td>
            <td class="number">
              {#if offersUndo(row)}<ActionButton action={undo(row)} text="Undo" />{/if}
            </td>
          {/snippet}
        </Table>
        {#each rows as row (row.number)}
          {#each row.removals.filter(({ state }) => state === 'left_undone') as one (one.job)}
            <p class="callout">Release {row.number}, job {one.job}: {one.message}</p>
          {/each}
        {/each}
      {/snippet}
    </Loaded>
  </section>
{/if}

<style>
  /* A long list is cut, so that it doesn't push Undo out of the window. */
  section td.jobs {
    width: 25%;
    max-width: 0;
  }
</style>
