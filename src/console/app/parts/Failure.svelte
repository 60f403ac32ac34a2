<!-- Why a replica failed, with its last output. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { pieces } from '../lib/ansi';
  import { now } from '../lib/now.svelte';
  import { age, count, localTimes, replicaName } from '../lib/words';

  interface Props {
    job: { project: string; job: string };
    failure: Schemas['Failure'];
  }
  let { job, failure }: Props = $props();
  const ended = $derived(
    [
      failure.finished_at && `ended ${age(now.ms, failure.finished_at)} ago`,
      failure.restarts > 0 && `after ${count(failure.restarts, 'restart')}`,
    ]
      .filter(Boolean)
      .join(' '),
  );
</script>

<div class="stack tight">
  <p>
    <strong>{replicaName({ ...job, index: failure.index })}</strong> on {failure.node}
    {#if failure.version}<span class="quiet">version {failure.version}</span>{/if}
    <span class="quiet">{ended}</span>
  </p>
  {#if failure.error}<p class="bad">{localTimes(failure.error)}</p>{/if}
  {#if failure.output_tail}
    <pre>{pieces(failure.output_tail)
        .map((piece) => piece.text)
        .join('')}</pre>
  {/if}
</div>

<style>
  pre {
    background: var(--raised);
    border-radius: 6px;
    padding: 9px 12px;
    max-height: 240px;
    overflow: auto;
  }
</style>
