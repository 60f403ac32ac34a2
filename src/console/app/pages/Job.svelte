<script lang="ts">
  import { jobFile, restart, rollback, scale, stop } from '../lib/actions';
  import { message } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { look } from '../lib/live.svelte';
  import { now } from '../lib/now.svelte';
  import { controlAll, inputs, start } from '../lib/runs';
  import { session } from '../lib/session.svelte';
  import { age, jobName, jobPath } from '../lib/words';
  import Command from '../parts/Command.svelte';
  import Deployment from '../parts/Deployment.svelte';
  import EventList from '../parts/EventList.svelte';
  import Failure from '../parts/Failure.svelte';
  import JobFile from '../parts/JobFile.svelte';
  import Logs from '../parts/Logs.svelte';
  import Replicas from '../parts/Replicas.svelte';
  import Runs from '../parts/Runs.svelte';
  import Schedules from '../parts/Schedules.svelte';
  import State from '../parts/State.svelte';
  import Usage from '../parts/Usage.svelte';
  import Versions from '../parts/Versions.svelte';

  let { project, job, tab = '' }: { project: string; job: string; tab?: string } = $props();
  // Another job has another page.
  // svelte-ignore state_referenced_locally
  const view = look('job', { project, name: job });
  const status = $derived(view.data?.status);
  const workflow = $derived(status?.type === 'workflow');
  /** Beside the schedules there is a button already. */
  const pauses = $derived.by(() => {
    const active = (status?.runs ?? []).filter((run) => !run.ended_at);
    if (status?.schedules?.length || active.length === 0) return [];
    return [active.some((run) => run.paused) ? ('resume' as const) : ('pause' as const)];
  });
  const name = $derived(jobName({ project, job }));
  const tabs = $derived(
    [
      ['', workflow ? 'Runs' : 'Replicas'],
      session.may('logs:job') ? ['logs', 'Logs'] : [],
      ['usage', 'Usage'],
      ['versions', 'Versions'],
      ['file', 'Job file'],
      ['events', 'Events'],
    ].filter((pair) => pair.length === 2),
  );
  const news = $derived(
    (status?.deployments ?? []).filter(
      (row, at) =>
        ['running', 'paused'].includes(row.status) || (at < 2 && row.status === 'failed'),
    ),
  );
  const failures = $derived([
    ...(status?.failures ?? []),
    ...news
      .flatMap((row) => row.failures ?? [])
      .filter((failure) => !status?.failures.some(({ id }) => id === failure.id)),
  ]);
</script>

<div class="stack">
  <div class="row apart">
    <h1 tabindex="-1">
      {name}
      {#if status}<State word={status.state} />{/if}
    </h1>
    {#if status && session.may('control:job')}
      <div class="row">
        {#if status.type === 'service'}
          <button onclick={() => talk.ask(scale({ project, job }, status.desired))}>Scale</button>
        {/if}
        {#if workflow}
          <button
            class="first"
            onclick={() => talk.ask(start({ project, job }, inputs(status.spec)))}
          >
            Start a run
          </button>
          {#each pauses as verb (verb)}
            <button onclick={() => talk.ask(controlAll({ project, job }, verb))}>
              {verb === 'pause' ? 'Pause all' : 'Resume all'}
            </button>
          {/each}
        {:else}
          <button onclick={() => talk.ask(restart({ project, job }))}>Restart</button>
        {/if}
        <button onclick={() => talk.ask(rollback({ project, job }))}>Roll back</button>
        {#if session.may('write:job')}
          <button class="danger" onclick={() => talk.ask(stop({ project, job }))}>Stop</button>
        {/if}
      </div>
    {/if}
  </div>

  {#if view.problem}
    <p>{view.problem}. <a href="/ui/jobs">All jobs</a></p>
  {:else if status}
    <div class="card stack tight">
      <p class="sentence">{status.sentence}</p>
      <p class="quiet">
        {status.type} job, version {status.version}, changed {age(now.ms, status.changed_at)} ago
      </p>
      {#each status.warnings ?? [] as warning, index (index)}
        <p>Warning: {warning}</p>
      {/each}
      {#each view.data?.next_steps ?? [] as step (step.command)}
        <p class="row"><Command text={step.command} /> <span class="quiet">{step.why}</span></p>
      {/each}
    </div>
    <nav aria-label="About {name}">
      {#each tabs as [path = '', title] (path)}
        <a href={jobPath({ project, job }, path)} aria-current={path === tab ? 'page' : undefined}>
          {title}
        </a>
      {/each}
    </nav>
    {#if tab === 'logs'}
      <Logs {project} {job} />
    {:else if tab === 'usage'}
      <Usage
        {project}
        {job}
        deployments={status.deployments ?? []}
        replicas={Object.values(view.data?.replicas ?? {})}
      />
    {:else if tab === 'versions'}
      <Versions {project} {job} version={status.version} />
    {:else if tab === 'file'}
      {#await jobFile({ project, job }) then text}
        <JobFile {project} {text} />
      {:catch error}
        <p class="bad">{message(error)}</p>
      {/await}
    {:else if tab === 'events'}
      <div class="card"><EventList query={{ job: `${project}/${job}` }} most={500} /></div>
    {:else}
      {#each news as row (row.id)}<div class="card"><Deployment {row} /></div>{/each}
      {#if failures.length > 0}
        <section class="card stack">
          <h2>What failed</h2>
          {#each failures.slice(0, 5) as failure (failure.id + failure.task)}
            <Failure job={{ project, job }} {failure} />
          {/each}
        </section>
      {/if}
      {#if workflow}
        {#if status.schedules?.length}<Schedules rows={status.schedules} />{/if}
        <Runs runs={status.runs ?? []} empty="No runs yet." />
      {:else}
        <Replicas on="job" replicas={view.data?.replicas ?? {}} used={view.data?.used ?? {}} />
      {/if}
      {#if view.data?.endpoints.length}
        <section class="card stack tight">
          <h2>Endpoints</h2>
          <ul>
            {#each view.data.endpoints as endpoint (endpoint.allocation + endpoint.port)}
              <li>
                <code>{endpoint.address}</code>
                <span class="quiet">
                  {endpoint.port}, replica {endpoint.replica} on {endpoint.node}
                </span>
              </li>
            {/each}
          </ul>
        </section>
      {/if}
    {/if}
  {/if}
</div>

<style>
  .sentence {
    font-size: 15px;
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
  ul {
    list-style: none;
    margin: 0;
    padding: 0;
  }
</style>
