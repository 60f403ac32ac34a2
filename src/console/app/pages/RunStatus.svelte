<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { look } from '../lib/live.svelte';
  import { now } from '../lib/now.svelte';
  import { place } from '../lib/place.svelte';
  import { control, retry } from '../lib/runs';
  import { session } from '../lib/session.svelte';
  import { age, jobName, jobPath, runName, runPath, sentence, span, valueText } from '../lib/words';
  import Artifacts from '../parts/Artifacts.svelte';
  import Ledger from '../parts/Ledger.svelte';
  import Logs from '../parts/Logs.svelte';
  import Spending from '../parts/Spending.svelte';
  import State from '../parts/State.svelte';
  import Step from '../parts/Step.svelte';
  import Steps from '../parts/Steps.svelte';

  let { project, run: id, tab = '' }: { project: string; run: string; tab?: string } = $props();
  // Another run has another page.
  // svelte-ignore state_referenced_locally
  const view = look('run', { project, name: id });
  const run = $derived(view.data?.status);
  const name = $derived(runName({ project, id }));
  const steps = $derived(
    Object.entries(view.data?.steps ?? {})
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([key, step]) => ({ step, cells: cellsOf(key) })),
  );
  /** Those that have not succeeded come first. */
  function cellsOf(key: string): Schemas['CellRow'][] {
    const done = (cell: Schemas['CellRow']) => Number(cell.state === 'succeeded');
    return Object.values(view.data?.cells[key] ?? {}).sort(
      (a, b) => done(a) - done(b) || a.cell - b.cell,
    );
  }
  const first = $derived(Object.fromEntries(steps.map(({ step, cells }) => [step.step, cells[0]])));

  const AGAIN = ['failed', 'cancelled'];
  /** What somebody opens the page for, unless they have chosen a step. */
  const LOOKED_FOR = ['failed', 'retrying', 'waiting', 'running', 'queued', 'cancelled'];
  const shown = $derived.by(() => {
    const all = steps.map(({ step }) => step);
    const found =
      all.find(({ step }) => step === place.query.get('step')) ??
      all.find(({ kind, state }) => kind === 'approve' && state === 'waiting') ??
      LOOKED_FOR.map((word) => all.find(({ state }) => state === word)).find(Boolean) ??
      all.findLast(({ state }) => state === 'succeeded') ??
      all[0];
    return steps.find(({ step }) => step === found);
  });

  /** In a narrow window, a step is above the list. */
  let beside: HTMLElement | undefined = $state();
  let before = place.query.get('step');
  $effect(() => {
    const now = place.query.get('step');
    if (now !== before && beside && beside.getBoundingClientRect().top < 0) beside.scrollIntoView();
    before = now;
  });
  const active = $derived(run?.state === 'running' || run?.state === 'queued');
  const tabs = $derived([
    ['', 'Steps'],
    ...(session.may('logs:job')
      ? [
          ['logs', 'Logs'],
          ['artifacts', 'Artifacts'],
        ]
      : []),
    ['ledger', 'Ledger'],
  ]);
</script>

<div class="stack">
  <div class="row apart">
    <h1 tabindex="-1">
      {name}
      {#if run}<State run word={run.paused ? 'paused' : run.state} />{/if}
    </h1>
    {#if run && session.may('control:job')}
      <div class="row">
        {#if active}
          {#if run.paused}
            <button class="first" onclick={() => talk.ask(control(run, 'resume'))}>Resume</button>
          {:else}
            <button onclick={() => talk.ask(control(run, 'pause'))}>Pause</button>
          {/if}
          <button class="danger" onclick={() => talk.ask(control(run, 'cancel'))}>Cancel</button>
        {/if}
        {#if run.state !== 'succeeded' && steps.some(({ step }) => AGAIN.includes(step.state))}
          <button class={{ first: !active }} onclick={() => talk.ask(retry(run))}>Retry</button>
        {/if}
      </div>
    {/if}
  </div>
  {#if view.problem}
    <p>{view.problem}. <a href="/ui/runs">All runs</a></p>
  {:else if run}
    <div class="card stack tight">
      {#if run.message}<p class="sentence">{sentence(run)}</p>{/if}
      <p class="quiet">
        {run.steps_ended} of {run.steps} steps ended;
        <a href={jobPath(run)}>{jobName(run)}</a> version {run.version}, started by {run.trigger}
        {age(now.ms, run.created_at)} ago{#if run.started_at}, {run.ended_at
            ? 'took'
            : 'running for'}
          {span(run.started_at, run.ended_at ?? now.ms)}{/if}
      </p>
      <Spending {run} rows={run.spending ?? []} />
      {#if Object.keys(run.inputs).length > 0}
        <ul class="row" aria-label="Inputs">
          {#each Object.entries(run.inputs) as [name, value] (name)}
            <li><span class="quiet">{name}</span> <code>{valueText(value)}</code></li>
          {/each}
        </ul>
      {/if}
    </div>
    <nav aria-label="About {name}">
      {#each tabs as [path = '', title] (path)}
        <a href={runPath({ project, id }, path)} aria-current={path === tab ? 'page' : undefined}>
          {title}
        </a>
      {/each}
    </nav>
    {#if tab === 'ledger'}
      <Ledger {run} hash={run.ledger} />
    {:else if tab === 'artifacts'}
      <Artifacts {run} hash={run.ledger} />
    {:else if tab === 'logs'}
      <Logs {project} job={run.job} run={run.run} />
    {:else}
      <div class="split">
        <Steps steps={steps.map(({ step }) => step)} cells={first} chosen={shown?.step.step} />
        <div class="beside" bind:this={beside}>
          {#if shown}
            <Step
              {run}
              step={shown.step}
              matrix={shown.cells}
              chosen={place.query.get('cell') ?? undefined}
            />
          {/if}
        </div>
      </div>
    {/if}
  {/if}
</div>

<style>
  .sentence {
    font-size: 15px;
    overflow-wrap: anywhere;
  }
  ul {
    list-style: none;
    margin: 0;
    padding: 0;
    gap: 4px 18px;
  }
  li {
    overflow-wrap: anywhere;
  }
  nav {
    display: flex;
    gap: 4px;
    overflow-x: auto;
    border-bottom: 1px solid var(--line);
  }
  nav a {
    padding: 7px 12px;
    color: var(--quiet);
    white-space: nowrap;
  }
  nav a[aria-current] {
    color: var(--text);
    font-weight: 600;
    box-shadow: inset 0 -2px var(--button);
  }
  .split {
    display: grid;
    grid-template-columns: minmax(0, 1fr) minmax(0, 1fr);
    gap: 16px;
    align-items: start;
  }
  .beside {
    position: sticky;
    top: 65px;
    max-height: calc(100vh - 80px);
    overflow: auto;
    scroll-margin-top: 60px;
    min-width: 0;
  }
  @media (max-width: 1100px) {
    /* What somebody has to do comes first. */
    .beside {
      order: -1;
      position: static;
      max-height: none;
    }
    .split {
      grid-template-columns: minmax(0, 1fr);
    }
  }
</style>
