<!-- Findings by job. A change is planned before it can be applied. -->
<script lang="ts">
  import { type Schemas, get, message, send } from '../lib/api';
  import type { Action } from '../lib/ask.svelte';
  import { Resource } from '../lib/rest.svelte';
  import { count, flags, jobName, jobPath, projectPath, round } from '../lib/words';
  import ActionButton from './ActionButton.svelte';
  import Loaded from './Loaded.svelte';
  import Plan from './Plan.svelte';
  import State from './State.svelte';

  type Row = Schemas['AdviceRow'];
  type Change = Schemas['AdvisedChange'];
  let { query }: { query: { project?: string; history: string } } = $props();
  const report = new Resource((signal) =>
    get<Schemas['AdviceReport']>('/v1/advice', query, signal),
  );
  let planned = $state.raw<Change>();
  let shown = $state(50);

  /** Risks, then savings, then what could not be judged. */
  const rank = ({ kind }: Row) =>
    ({ too_large: 1, idle: 1, too_little_history: 2 })[kind as string] ?? 0;
  function subject({ project, job }: Row): { name: string; href: string } {
    if (!project) return { name: 'Cluster', href: '/ui/nodes' };
    if (!job) return { name: `Project ${project}`, href: projectPath(project) };
    return {
      name: jobName({ project, job }),
      href: `${jobPath({ project, job }, 'usage')}?from=${query.history || '8d'}`,
    };
  }
  const groups = $derived.by(() => {
    const all = new Map<string, { href: string; rows: Row[] }>();
    const sorted = (report.data?.advice ?? []).toSorted(
      (a, b) => rank(a) - rank(b) || (b.monthly_saving ?? 0) - (a.monthly_saving ?? 0),
    );
    for (const row of sorted) {
      const { name, href } = subject(row);
      all.set(name, { href, rows: [...(all.get(name)?.rows ?? []), row] });
    }
    return [...all];
  });

  async function resize<T>(method: string, path: string, { project, job, request }: Change) {
    const reply = await send(method, `/v1/jobs/${job}/${path}`, {
      query: { project },
      json: request,
    });
    return (await reply.json()) as T;
  }
  const plan = (change: Change) => resize<Schemas['JobPlan']>('POST', 'resources/plan', change);
  const apply = (change: Change): Action => ({
    title: `Resize ${jobName(change)}`,
    confirm: 'Resize',
    text: 'Deploys a new version with these values. Copy them to your job file: the next orch run deploys what that has.',
    needs: 'write:job',
    command: () =>
      `orch advise ${change.job}${flags({ ...query, project: change.project })} --apply`,
    run: async () => {
      const { version } = await resize<Schemas['JobChanged']>('PUT', 'resources', change);
      planned = undefined;
      return `${jobName(change)} is updating to version ${version}`;
    },
  });
</script>

<Loaded of={report}>
  {#snippet content({ summary, gaps, changes })}
    <p class="summary">{summary}</p>
    {#if gaps.length > 0}<p class="callout">{gaps.join('; ')}</p>{/if}
    {#each groups.slice(0, shown) as [name, { href, rows }] (name)}
      {const change = $derived(changes.find((change) => jobName(change) === name))}
      <section class="card stack tight" aria-label={name}>
        <div class="row apart">
          <h2><a {href}>{name}</a></h2>
          {#if change}
            <button
              class="small"
              aria-expanded={planned === change}
              onclick={() => (planned = planned === change ? undefined : change)}
            >
              Plan
            </button>
          {/if}
        </div>
        {#each rows as row, at (at)}
          <div class="row finding">
            <span class="kind">
              <State word={rank(row) === 0 ? 'notice' : ''} text={row.kind} />
            </span>
            <p>
              {#if row.task && row.task !== row.job}<span class="quiet">task {row.task}:</span>{/if}
              {row.message}
            </p>
            <span class="quiet">
              {count(round(row.days, row.days < 1 ? 2 : 1), 'day')} measured
            </span>
          </div>
        {/each}
        {#if change && planned === change}
          {#await plan(change)}
            <p class="quiet">Loading…</p>
          {:then job}
            <Plan plan={{ jobs: [job] }} />
            <p><ActionButton action={apply(change)} /></p>
          {:catch error}
            <p class="bad" role="alert">{message(error)}</p>
          {/await}
        {/if}
      </section>
    {/each}
    {#if groups.length > shown}
      <p><button onclick={() => (shown *= 2)}>Show more ({groups.length - shown} left)</button></p>
    {/if}
  {/snippet}
</Loaded>

<style>
  .summary {
    font-size: 15px;
  }
  .summary::first-letter {
    text-transform: uppercase;
  }
  .finding {
    align-items: start;
    gap: 2px 16px;
  }
  .finding p {
    flex: 1 1 320px;
    overflow-wrap: anywhere;
  }
  .kind {
    min-width: 140px;
  }
</style>
