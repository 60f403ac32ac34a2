<!-- Backups, restores, removals and recoveries that are in progress. Moves have their own list. -->
<script lang="ts">
  import { type Schemas, send } from '../lib/api';
  import type { Action } from '../lib/ask.svelte';
  import { now } from '../lib/now.svelte';
  import { Resource, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { age, flags, localTimes } from '../lib/words';
  import ActionButton from './ActionButton.svelte';
  import Loaded from './Loaded.svelte';
  import State from './State.svelte';

  /** `changed` is called when one has begun or ended. */
  let { changed }: { changed: () => void } = $props();

  type Row = Schemas['Page_InProgressRow']['items'][number];
  const key = ({ kind, project, what, id }: Row) => `${kind} ${project} ${what} ${id}`;
  let lastKeys: string | undefined;
  const work = new Resource<Row[]>(
    async (signal) => {
      const query = { project: session.project };
      const all = await list<Row>('/v1/operations', query, signal);
      const rows = all.filter((row) => row.kind !== 'move');
      const keys = rows.map(key).join();
      if (keys !== (lastKeys ?? keys)) changed();
      lastKeys = keys;
      return rows;
    },
    (rows) => (rows?.length ? 1_000 : 10_000),
  );

  const cancel = ({ id, kind, project, what }: Row): Action => ({
    title: `Cancel the ${kind} of ${what}`,
    confirm: `Cancel ${kind}`,
    text: 'Stops the work on the node. What it has already replaced or removed does not return.',
    needs: 'write:job',
    command: () => `orch volume operations ${id}${flags({ project })} --cancel`,
    run: async () => {
      const path = `/v1/volume-operations/${id}/cancel`;
      const reply = await send('POST', path, { query: { project } });
      return ((await reply.json()) as Schemas['OperationRow']).message;
    },
  });
</script>

{#if work.data?.length || work.problem}
  <section class="card stack tight" aria-label="In progress">
    <h2>In progress</h2>
    <Loaded of={work}>
      {#snippet content(rows)}
        {#each rows as row (key(row))}
          <div class="row">
            <State word={row.phase} />
            <p>{localTimes(row.message)}</p>
            {#if typeof row.percent === 'number'}
              <progress aria-label="Share done" value={row.percent} max="100"></progress>
              <span>{row.percent}%</span>
            {/if}
            <span class="quiet">{row.project}, started {age(now.ms, row.started_at)} ago</span>
            {#if row.kind !== 'backup' && row.phase === 'running'}
              <ActionButton action={cancel(row)} text="Cancel" />
            {/if}
          </div>
        {/each}
      {/snippet}
    </Loaded>
  </section>
{/if}

<style>
  p {
    flex: 1 1 240px;
    overflow-wrap: anywhere;
  }
  progress {
    accent-color: var(--busy);
  }
</style>
