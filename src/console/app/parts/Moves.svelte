<!-- Moves of volumes, those in progress first. -->
<script lang="ts">
  import { type Move, cancelMove } from '../lib/moves';
  import { now } from '../lib/now.svelte';
  import { Resource, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { age, localTimes } from '../lib/words';
  import ActionButton from './ActionButton.svelte';
  import Loaded from './Loaded.svelte';
  import State from './State.svelte';

  /** `changed` is called when a move has begun, or has a new status. */
  let { changed }: { changed: () => void } = $props();

  const ENDED_MAX = 5;
  let lastStatuses: string | undefined;
  const moves = new Resource<Move[]>(
    async (signal) => {
      const rows = await list<Move>('/v1/volume-moves', { project: session.project }, signal);
      const statuses = rows.map(({ id, status }) => `${id} ${status}`).join();
      if (statuses !== (lastStatuses ?? statuses)) changed();
      lastStatuses = statuses;
      const ended = rows.filter((row) => row.ended).slice(0, ENDED_MAX);
      return [...rows.filter((row) => !row.ended), ...ended];
    },
    (rows) => (rows?.some((row) => !row.ended) ? 1_000 : 10_000),
  );
</script>

{#if moves.data?.length || moves.problem}
  <section class="card stack tight" aria-label="Moves">
    <h2>Moves</h2>
    <Loaded of={moves}>
      {#snippet content(rows)}
        {#each rows as move (move.id)}
          <div class="row">
            <State word={move.status} />
            <p>{localTimes(move.message)}</p>
            {#if move.status === 'copying' && move.size > 0}
              <progress aria-label="Pass {move.pass}" value={move.compared} max={move.size}
              ></progress>
            {/if}
            <span class="quiet">{move.project}, started {age(now.ms, move.started_at)} ago</span>
            {#if move.cancellable}<ActionButton action={cancelMove(move)} text="Cancel" />{/if}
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
