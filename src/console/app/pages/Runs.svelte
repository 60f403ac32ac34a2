<script lang="ts">
  import { look } from '../lib/live.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { session } from '../lib/session.svelte';
  import { count, runName } from '../lib/words';
  import Command from '../parts/Command.svelte';
  import Costs from '../parts/Costs.svelte';
  import Gates from '../parts/Gates.svelte';
  import Heading from '../parts/Heading.svelte';
  import Runs from '../parts/Runs.svelte';
  import Schedules from '../parts/Schedules.svelte';

  const view = look('runs', { project: session.project });
  const all = $derived(Object.values(view.data?.runs ?? {}));
  const gates = $derived(Object.values(view.data?.gates ?? {}));
  const schedules = $derived(Object.values(view.data?.schedules ?? {}));
  const [text, state] = $derived([place.query.get('find') ?? '', place.query.get('state') ?? '']);
  const word = (row: { paused: boolean; state: string }) => (row.paused ? 'paused' : row.state);
  const rows = $derived(
    all.filter(
      (row) => runName(row).includes(text.toLowerCase()) && (!state || word(row) === state),
    ),
  );
  const states = $derived([...new Set([state, ...all.map(word)])].filter(Boolean).sort());
</script>

<div class="stack">
  <Heading title="Runs" about="Runs of workflows, their gates and schedules." />
  {#if view.problem}<p class="callout bad" role="alert">{view.problem}</p>{/if}
  {#if view.data}
    {#if gates.length > 0}<Gates {gates} />{/if}
    {#if schedules.length > 0}<Schedules rows={schedules} named />{/if}
    {#if all.length === 0}
      <div class="card stack tight">
        <p>
          No workflow has run yet. A workflow is a job with <code>steps:</code> in its file; each time
          that it is started is a run.
        </p>
        <p><Command text="orch runs start JOB" /></p>
      </div>
    {:else}
      <div class="row">
        <input
          type="search"
          placeholder="Find by workflow"
          aria-label="Find runs by workflow"
          value={text}
          oninput={(event) => choose({ find: event.currentTarget.value })}
        />
        <select
          aria-label="State"
          value={state}
          onchange={(event) => choose({ state: event.currentTarget.value })}
        >
          <option value="">All states</option>
          {#each states as word (word)}<option>{word}</option>{/each}
        </select>
        {#if view.data.total > all.length}
          <span class="quiet">the latest {all.length} of {count(view.data.total, 'run')}</span>
        {/if}
      </div>
      <Runs runs={rows} empty="No run fits." />
    {/if}
    <Costs />
  {/if}
</div>
