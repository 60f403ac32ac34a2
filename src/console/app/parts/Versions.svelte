<!-- The versions of a job, and what differs between two. -->
<script lang="ts">
  import { jobFile, rollback, versions } from '../lib/actions';
  import { type Schemas, message } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { now } from '../lib/now.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { session } from '../lib/session.svelte';
  import { age } from '../lib/words';
  import Commit from './Commit.svelte';
  import State from './State.svelte';

  let { project, job, version }: { project: string; job: string; version: number } = $props();
  let rows = $state.raw<Schemas['JobVersionRow'][]>([]);
  let problem = $state('');
  let box: HTMLElement | undefined = $state();

  $effect(() => {
    void version;
    versions({ project, job }).then(
      (read) => (rows = read),
      (error: unknown) => (problem = message(error)),
    );
  });
  const after = $derived(Number(place.query.get('version') ?? version));
  const others = $derived(rows.map((row) => row.version).filter((one) => one !== after));
  const before = $derived(
    others.find((one) => String(one) === place.query.get('with')) ??
      others.find((one) => one < after) ??
      after,
  );

  $effect(() => {
    if (!box || before === after) return;
    const [parent, one, other] = [box, before, after];
    let [ended, end]: [boolean, (() => void) | undefined] = [false, undefined];
    const files = Promise.all([one, other].map((number) => jobFile({ project, job }, number)));
    Promise.all([files, import('../heavy/editor')]).then(
      ([[left = '', right = ''], { compare }]) => {
        if (!ended) end = compare(parent, left, right);
      },
      (error: unknown) => (problem = message(error)),
    );
    return () => {
      ended = true;
      end?.();
    };
  });
</script>

<div class="stack">
  {#if problem}<p class="bad" role="alert">{problem}</p>{/if}
  <ul class="card">
    {#each rows as row (row.version)}
      <li class="row apart">
        <span class="row">
          <a
            href="?version={row.version}"
            aria-current={row.version === after ? 'true' : undefined}
          >
            Version {row.version}
          </a>
          <span>{row.change} <span class="quiet">{age(now.ms, row.at)} ago</span></span>
          {#if row.deployment}<State word={row.deployment.status} />{/if}
          {#if row.commit}<Commit commit={row.commit} />{/if}
          <span class="quiet fields">
            {row.changes
              .slice(0, 4)
              .map(({ field }) => field)
              .join(', ')}
          </span>
        </span>
        {#if !row.current && session.may('control:job')}
          <button onclick={() => talk.ask(rollback({ project, job }, row.version))}>
            Roll back to it
          </button>
        {/if}
      </li>
    {/each}
  </ul>
  {#if before !== after}
    <div class="row">
      <label class="row">
        Compare version
        <select value={before} onchange={(event) => choose({ with: event.currentTarget.value })}>
          {#each others as one (one)}<option value={one}>{one}</option>{/each}
        </select>
      </label>
      with version {after}
    </div>
    <div class="compare" bind:this={box}></div>
  {/if}
</div>

<style>
  ul {
    list-style: none;
    margin: 0;
    padding: 0;
  }
  li {
    padding: 8px 14px;
    border-top: 1px solid var(--line);
  }
  li:first-child {
    border: 0;
  }
  a[aria-current] {
    font-weight: 700;
    color: var(--text);
  }
  .fields {
    overflow-wrap: anywhere;
  }
  .compare {
    border: 1px solid var(--line);
    border-radius: var(--round);
    overflow: auto;
  }
</style>
