<!-- Steps that wait for a person. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { now } from '../lib/now.svelte';
  import { answer } from '../lib/runs';
  import { session } from '../lib/session.svelte';
  import { age, runName, runPath, sentence } from '../lib/words';
  import State from './State.svelte';

  let { gates }: { gates: Schemas['GateLine'][] } = $props();
  // Who waits longest comes first.
  const sorted = $derived(
    [...gates].sort(
      (a, b) => Date.parse(a.step.started_at ?? '') - Date.parse(b.step.started_at ?? '') || 0,
    ),
  );
</script>

<ul class="card" aria-label="Waits for you">
  {#each sorted as gate (runName(gate) + gate.step.step)}
    <li>
      <State run word="waiting" text="waits for you" />
      <div>
        <p>
          <a href="{runPath(gate)}?step={encodeURIComponent(gate.step.step)}">
            {runName(gate)}, {gate.step.step}
          </a>
          {#if gate.step.started_at}
            <span class="quiet">for {age(now.ms, gate.step.started_at)}</span>
          {/if}
        </p>
        <p class="quiet">{sentence(gate.step)}</p>
      </div>
      {#if session.may('control:job')}
        <div class="row">
          {#each ['approve', 'reject'] as const as verb (verb)}
            <button
              class={{ first: verb === 'approve', danger: verb === 'reject' }}
              aria-label="{verb === 'approve' ? 'Approve' : 'Reject'} {gate.step.step} of {runName(
                gate,
              )}"
              onclick={() => talk.ask(answer(gate, gate.step, verb))}
            >
              {verb === 'approve' ? 'Approve' : 'Reject'}
            </button>
          {/each}
        </div>
      {/if}
    </li>
  {/each}
</ul>

<style>
  ul {
    list-style: none;
    margin: 0;
    padding: 0;
    max-height: 400px;
    overflow: auto;
  }
  li {
    display: grid;
    grid-template-columns: 110px minmax(0, 1fr) auto;
    gap: 6px 12px;
    align-items: center;
    padding: 10px 16px;
    border-top: 1px solid var(--line);
  }
  li:first-child {
    border: 0;
  }
  p {
    overflow-wrap: anywhere;
  }
  @media (max-width: 760px) {
    li {
      grid-template-columns: 1fr;
    }
  }
</style>
