<!-- What restores have paused, above every page for as long as that lasts. -->
<script lang="ts">
  import { type Schemas, get, send } from '../lib/api';
  import type { Action } from '../lib/ask.svelte';
  import { Resource } from '../lib/rest.svelte';
  import ActionButton from './ActionButton.svelte';

  type Status = Schemas['RestorePauseStatus'];
  const pause = new Resource<Status>(
    (signal) => get<Status>('/v1/snapshot/pause', undefined, signal),
    15_000,
  );

  const resume: Action = {
    title: 'Resume what the restore has paused',
    confirm: 'Resume',
    text: 'This cluster then acts as the original. Resume only when no other cluster does this work.',
    needs: 'write:snapshot',
    danger: true,
    command: () => 'orch snapshot resume',
    run: async () => {
      await send('POST', '/v1/snapshot/resume');
      return 'Resumed.';
    },
  };
</script>

{#if pause.data?.items.length}
  <section class="callout row apart" aria-label="Paused by a restore">
    <div>
      <p>{pause.data.message}:</p>
      <ul>
        {#each pause.data.items as item (item.kind)}
          <li>{item.message}</li>
        {/each}
      </ul>
    </div>
    <ActionButton action={resume} text="Resume" />
  </section>
{/if}

<style>
  section {
    margin-bottom: 12px;
  }
  p::first-letter {
    text-transform: uppercase;
  }
</style>
