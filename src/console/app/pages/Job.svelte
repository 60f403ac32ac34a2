<script lang="ts">
  import { jobFile, restart, rollback, scale, stop } from '../lib/actions';
  import { message } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { look } from '../lib/live.svelte';
  import { now } from '../lib/now.svelte';
  import { controlAll, inputs, start } from '../lib/runs';
  import { range } from '../lib/range.svelte';
  import { session } from '../lib/session.svelte';
  import {
    age,
    backupAge,
    count,
    jobName,
    jobPath,
    jobWord,
    localTimes,
    portLabel,
    sourcePath,
  } from '../lib/words';
  import Command from '../parts/Command.svelte';
  import Deployment from '../parts/Deployment.svelte';
  import EventSearch from '../parts/EventSearch.svelte';
  import Failure from '../parts/Failure.svelte';
  import Autoscale from '../parts/Autoscale.svelte';
  import Incidents from '../parts/Incidents.svelte';
  import JobAlerts from '../parts/JobAlerts.svelte';
  import JobFile from '../parts/JobFile.svelte';
  import Logs from '../parts/Logs.svelte';
  import Places from '../parts/Places.svelte';
  import Replicas from '../parts/Replicas.svelte';
  import Runs from '../parts/Runs.svelte';
  import Schedules from '../parts/Schedules.svelte';
  import State from '../parts/State.svelte';
  import TimeRange from '../parts/TimeRange.svelte';
  import Usage from '../parts/Usage.svelte';
  import Versions from '../parts/Versions.svelte';

  let { project, job, tab = '' }: { project: string; job: string; tab?: string } = $props();
  // Another job has another page.
  // svelte-ignore state_referenced_locally
  const view = look('job', { project, name: job });
  const status = $derived(view.problem ? undefined : view.data?.status);
  /** Tabs with a time range. What they show outlives the job. */
  const HISTORY = ['logs', 'usage', 'events'];
  const workflow = $derived(status?.type === 'workflow');
  const framework = $derived(status?.type === 'framework');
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
      framework ? [] : ['file', 'Job file'],
      ['events', 'Events'],
    ].filter(([path]) => path !== undefined && (status || HISTORY.includes(path))),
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
      {#if status}<State word={jobWord(status)} />{/if}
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
        {:else if !framework}
          <button onclick={() => talk.ask(restart({ project, job }))}>Restart</button>
        {/if}
        {#if status.can_roll_back}<button onclick={() => talk.ask(rollback({ project, job }))}>
            Roll back
          </button>{/if}
        {#if session.may('write:job')}
          <button class="danger" onclick={() => talk.ask(stop({ project, job }, framework))}>
            Stop
          </button>
        {/if}
      </div>
    {/if}
  </div>

  {#if view.problem}
    <p class="card">
      {view.problem}. The logs, usage and events of a deleted job remain until they expire.
      <a href="/ui/jobs">All jobs</a>
    </p>
  {:else if status}
    {#if session.may('read:alert')}<JobAlerts {project} {job} />{/if}
    <div class="card stack tight">
      <p class="sentence">{localTimes(status.sentence)}</p>
      <Autoscale status={status.autoscale} />
      {#if status.incident && !status.sentence?.includes(status.incident)}<p class="bad">
          {localTimes(status.incident)}
        </p>{/if}
      <p class="quiet">
        {status.type} job, version {status.version}, changed {age(now.ms, status.changed_at)} ago
        {#if status.restarts}· {count(status.restarts, 'restart')}{/if}
        {#if status.oom_kills}· {count(status.oom_kills, 'kill')} for memory{/if}
      </p>
      {#if status.source}
        <p class="quiet">
          <a href={sourcePath({ project, name: status.source.name })}>From Git</a>:
          {status.source.warning}
        </p>
      {/if}
      {#each status.warnings ?? [] as warning, index (index)}
        <p class="callout">Warning: {localTimes(warning)}</p>
      {/each}
      {#each status.anomalies ?? [] as { started_at, sentence }, index (index)}
        <p class="callout">
          <a href={range.link(jobPath({ project, job }, 'usage'))}>Anomaly</a>, {age(
            now.ms,
            started_at,
          )} ago: {sentence}
        </p>
      {/each}
      {#each view.data?.next_steps ?? [] as step (step.command)}
        <p class="row"><Command text={step.command} /> <span class="quiet">{step.why}</span></p>
      {/each}
    </div>
  {/if}
  {#if status || view.problem}<div class="row tabs">
      <nav aria-label="About {name}">
        {#each tabs as [path = '', title] (path)}
          <a
            href={range.link(jobPath({ project, job }, path))}
            aria-current={path === tab ? 'page' : undefined}
          >
            {title}
          </a>
        {/each}
      </nav>
      {#if HISTORY.includes(tab)}<TimeRange length={tab === 'usage' ? '1h' : ''} />{/if}
    </div>
    {#if tab === 'logs'}
      <Logs {project} {job} />
    {:else if tab === 'usage'}
      {#if session.may('read:metrics')}<Usage {project} {job} />{:else}<p class="quiet">
          Charts need the permission <code>read:metrics</code>.
        </p>{/if}
    {:else if status && tab === 'versions'}
      <Versions {project} {job} version={status.version} />
    {:else if status && tab === 'file'}
      {#await jobFile({ project, job }) then text}
        <JobFile {project} {text} />
      {:catch error}
        <p class="bad">{message(error)}</p>
      {/await}
    {:else if tab === 'events'}
      <EventSearch job="{project}/{job}" />
    {:else if status}
      {const { images = [], mounts = [], dns_name } = $derived({ ...view.data })}
      {#if images.length || mounts.length || dns_name || status.exposed}
        <dl class="card facts">
          {#if images.length > 0}<dt>Image</dt>
            <dd><code>{images.join(', ')}</code></dd>{/if}
          {#if mounts.length > 0}
            <dt>Volumes</dt>
            <dd>
              <code>{mounts.join(', ')}</code>
              {#each status.volumes ?? [] as { name, node, status: state, last_backup_at }, index (index)}
                <p>
                  <a href="/ui/volumes?find={encodeURIComponent(name)}">{name}</a>
                  <span class="quiet">
                    on {node}, {state.replace('_', ' ')}, last backup: {backupAge(
                      now.ms,
                      last_backup_at,
                    )}
                  </span>
                </p>
              {/each}
            </dd>
          {/if}
          {#if dns_name || status.exposed}
            <dt>Addresses</dt>
            <dd>
              {#each status.exposed ?? [] as { port, places, urls, rules, problems }, index (index)}
                <p>
                  <code><Places {places} {urls} /></code>
                  <span class="quiet">at the proxies, for port {portLabel(port)}</span>
                  {#if rules?.length}<span class="quiet">with {rules.join(', ')}</span>{/if}
                </p>
                {#each problems ?? [] as problem, index (index)}<p class="callout">
                    {problem}
                  </p>{/each}
              {/each}
              {#if dns_name}<p>
                  <code>{dns_name}</code> <span class="quiet">in the cluster's DNS</span>
                </p>{/if}
            </dd>
          {/if}
        </dl>
      {/if}
      {#each news as row (row.id)}<div class="card"><Deployment {row} /></div>{/each}
      {#if failures.length > 0}
        <section class="card stack">
          <h2>What failed</h2>
          {#each failures.slice(0, 5) as failure (failure.id + failure.task)}
            <Failure job={{ project, job }} {failure} />
          {/each}
        </section>
      {/if}
      <Incidents title="Incidents" incidents={status.incidents ?? []} />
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
  .tabs {
    border-bottom: 1px solid var(--line);
  }
  nav {
    display: flex;
    gap: 4px;
    overflow-x: auto;
  }
  nav a {
    padding: 12px;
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
