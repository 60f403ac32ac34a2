<!-- A deployment that is under way, with what can be done about it. -->
<script lang="ts">
  import { deploy } from '../lib/actions';
  import type { Schemas } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { now } from '../lib/now.svelte';
  import { session } from '../lib/session.svelte';
  import { age, jobName, jobPath, localTimes } from '../lib/words';
  import DeploymentSteps from './DeploymentSteps.svelte';
  import State from './State.svelte';

  let { row, named = false }: { row: Schemas['DeploymentRow']; named?: boolean } = $props();
  const active = $derived(row.status === 'running' || row.status === 'paused');
  const verbs = $derived(
    (['promote', 'pause', 'resume', 'abort'] as const).filter((verb) => {
      if (verb === 'promote')
        return row.needs_promotion || row.reason_code === 'canary_inconclusive';
      if (verb === 'pause') return row.status === 'running';
      if (verb === 'resume') return row.status === 'paused' || row.steps?.needs_resume;
      return row.from !== undefined && row.from !== null && !row.reverts;
    }),
  );
</script>

<div class="stack tight">
  <div class="row apart">
    <span>
      {#if named}<a href={jobPath(row)}><strong>{jobName(row)}</strong></a>{/if}
      {row.from ? `version ${row.from} to ${row.version}` : `version ${row.version}`},
      {row.strategy}
      <State word={row.status} />
      <span class="quiet">for {age(now.ms, row.started_at)}</span>
    </span>
    {#if active && session.may('control:job')}
      <span class="row">
        {#each verbs as verb (verb)}
          <button
            class={{ first: verb === 'promote', danger: verb === 'abort' }}
            onclick={() => talk.ask(deploy(row, verb))}
          >
            {verb.charAt(0).toUpperCase() + verb.slice(1)}
          </button>
        {/each}
      </span>
    {/if}
  </div>
  {#if row.progress}
    <progress max={Math.max(1, row.progress.wanted)} value={row.progress.ready}>
      {row.progress.ready} of {row.progress.wanted}
    </progress>
    <span class="quiet">
      {row.progress.ready} of {row.progress.wanted} ready{#if row.waits}; waiting for {row.waits
          .what}{/if}
    </span>
  {/if}
  <DeploymentSteps {row} />
  {#if row.reason}<p>{localTimes(row.reason)}</p>{/if}
</div>

<style>
  progress {
    appearance: none;
    width: 100%;
    height: 8px;
    border: 0;
    border-radius: 4px;
    overflow: hidden;
    background: var(--raised);
  }
  progress::-webkit-progress-bar {
    background: var(--raised);
  }
  progress::-webkit-progress-value {
    background: var(--busy);
  }
  progress::-moz-progress-bar {
    background: var(--busy);
  }
</style>
