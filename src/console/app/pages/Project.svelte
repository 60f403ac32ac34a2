<script lang="ts">
  import { pauseProject, startProject } from '../lib/actions';
  import type { Schemas } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { look } from '../lib/live.svelte';
  import { now } from '../lib/now.svelte';
  import { RESOURCES, type Resource, amount, isOver, percent, quotaOf } from '../lib/projects';
  import { session } from '../lib/session.svelte';
  import { age, count, jobPath, localTimes } from '../lib/words';
  import Hours from '../parts/Hours.svelte';
  import Meter from '../parts/Meter.svelte';
  import Releases from '../parts/Releases.svelte';
  import Services from '../parts/Services.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  let { name }: { name: string } = $props();
  // Another project has another page.
  // svelte-ignore state_referenced_locally
  const view = look('project', { project: name });
  const status = $derived(view.problem ? undefined : view.data?.status);
  const used: Partial<Record<Resource, number>> = $derived(view.data?.used ?? {});
  const isLimited = (quota?: Schemas['QuotaRow']) =>
    typeof (quota?.guaranteed ?? quota?.max) === 'number';
  const hasQuota = $derived(Object.values(status?.quota ?? {}).some(isLimited));
  /** CPU and memory, and others that are reserved or limited. */
  const resources = $derived(
    (Object.keys(RESOURCES) as Resource[]).filter((one) => {
      const quota = status && quotaOf(status, one);
      return one in used || quota?.reserved || isLimited(quota);
    }),
  );
  const listed = $derived(status?.waiting_jobs.reduce((sum, one) => sum + one.replicas, 0) ?? 0);

  const pairs = <T,>(of: Record<string, T>, text: (key: string, value: T) => string) =>
    Object.entries(of)
      .map(([key, value]) => text(key, value))
      .join(', ');
  const facts = $derived.by(() => {
    if (!status) return [];
    const by = status.created_by && ` by ${status.created_by}`;
    return Object.entries({
      Created: `${age(now.ms, status.created_at)} ago${by}`,
      Usage: !hasQuota && `${amount('cpu', used.cpu)} CPU, ${amount('memory', used.memory)} memory`,
      Share:
        (hasQuota || status.weight !== 1) && `${percent(status.share)} at weight ${status.weight}`,
      Labels: pairs(status.labels, (key, value) => `${key}=${value}`),
      Members: pairs(status.members, (token, role) => `${token} (${role})`),
      Priority: status.max_priority < 100 && `at most ${status.max_priority}`,
      Defaults: pairs(status.defaults, (key, value) => `${key} ${amount(key, value)}`),
      Nodes: status.nodes.join(' and ') + (status.exclusive ? ' (exclusive)' : ''),
      Isolated: status.isolate && 'yes',
      'Own IDs': status.own_ids && 'yes',
      Policies: status.policies.join(', '),
    }).filter(([, text]) => text);
  });
</script>

<div class="stack">
  <div class="row apart">
    <h1 tabindex="-1">
      {name}
      {#if status}<State word={status.state} />{/if}
    </h1>
    {#if status && session.may('write:project')}
      {#if status.state === 'active'}
        <button onclick={() => talk.ask(pauseProject(name))}>Pause</button>
      {:else if ['inactive', 'paused'].includes(status.state)}
        <button class="first" onclick={() => talk.ask(startProject(name))}>Start</button>
      {/if}
    {/if}
  </div>
  {#if view.problem}
    <p>{view.problem}. <a href="/ui/projects?project=">All projects</a></p>
  {:else if status}
    {#if status.message}<p class="card warn">▲ {localTimes(status.message)}</p>{/if}
    {#if status.description}<p class="about">{status.description}</p>{/if}
    <Services project={name} />
    <Releases project={name} />

    <div class="card">
      <dl class="facts">
        <dt>State</dt>
        <dd>{status.state} for {age(now.ms, status.state_since)}</dd>
        {#each facts as [title, text] (title)}
          <dt>{title}</dt>
          <dd>{text}</dd>
        {/each}
        <dt>Jobs</dt>
        <dd>
          <a href="/ui/jobs?project={name}">{count(quotaOf(status, 'jobs').reserved, 'job')}</a>
        </dd>
      </dl>
    </div>

    {#if hasQuota}
      <section class="stack tight">
        <h2>Quota</h2>
        <Table
          label="Quota"
          rows={resources}
          id={(one: Resource) => one}
          empty=""
          columns={[
            { title: 'Resource' },
            { title: 'Used', number: true, wide: true },
            { title: 'Reserved', number: true },
            { title: 'Borrowed', number: true, wide: true },
            { title: 'Guaranteed', number: true },
            { title: 'Max', number: true },
            { title: 'Reserved of quota', wide: true },
          ]}
        >
          {#snippet cells(one: Resource)}
            {const quota = $derived(quotaOf(status, one))}
            <td>{RESOURCES[one]}</td>
            <td class="number wide">{amount(one, used[one])}</td>
            <td class={['number', { bad: isOver(quota) }]}>{amount(one, quota.reserved)}</td>
            <td class="number wide">{amount(one, quota.borrowed)}</td>
            <td class="number">
              {amount(one, quota.guaranteed_now)}
              {#if quota.guaranteed_now !== quota.guaranteed}
                <span class="quiet">of {amount(one, quota.guaranteed)}</span>
              {/if}
            </td>
            <td class="number">{amount(one, quota.max)}</td>
            <td class="wide meter">
              <Meter {quota} used={used[one]} />
              {#if isOver(quota)}<span class="bad">over the max</span>{/if}
            </td>
          {/snippet}
        </Table>
        {#if resources.some((one) => quotaOf(status, one).borrowed)}
          <p class="quiet">
            A replica that does not fit into the guarantee is borrowed as a whole, and can be
            preempted for the guarantee of another project.
          </p>
        {/if}
      </section>
    {/if}

    {#if status.waiting > 0 || status.waiting_jobs.length > 0}
      <section class="card stack tight" aria-labelledby="waiting">
        <h2 id="waiting">Waiting</h2>
        {#each status.waiting_jobs as one (one.job)}
          <div class="waits">
            <p>
              <a href={jobPath({ project: name, job: one.job })}>{one.job}</a>
              <span class="quiet">
                {count(one.replicas, 'replica')}, priority {one.priority}, submitted
                {age(now.ms, one.since)} ago
              </span>
            </p>
            <p>{localTimes(one.reason)}</p>
          </div>
        {/each}
        {#if status.waiting > listed}
          <p class="quiet">and {count(status.waiting - listed, 'replica')} of other jobs</p>
        {/if}
      </section>
    {/if}

    {#if status.names?.length}
      <section class="stack tight">
        <h2>Names</h2>
        <Table
          label="Names"
          rows={status.names}
          id={(one: Schemas['NameRow']) => `${one.kind} ${one.name}`}
          empty=""
          columns={[
            { title: 'Kind' },
            { title: 'Name' },
            { title: 'Owner' },
            { title: 'Shared with' },
          ]}
        >
          {#snippet cells(one: Schemas['NameRow'])}
            <td>{one.kind}</td>
            <td>{one.name}</td>
            <td>{one.owner}</td>
            <td>{one.owner === name ? one.shared_with.join(', ') : name}</td>
          {/snippet}
        </Table>
        {#if status.more_names}<p class="quiet">and {count(status.more_names, 'more name')}</p>{/if}
      </section>
    {/if}

    {#if status.exceptions?.length}
      <section class="card stack tight" aria-labelledby="exceptions">
        <h2 id="exceptions">Kept from before projects were separated</h2>
        {#each status.exceptions as one, number (number)}
          <p class="waits">
            <a href={jobPath(one)}>{one.job}</a>
            {one.keeps}{one.permission && `, without ${one.permission}`}
          </p>
        {/each}
      </section>
    {/if}

    <Hours project={name} />
  {/if}
</div>

<style>
  .warn {
    border-color: var(--warn);
    color: var(--warn);
  }
  .about {
    font-size: 15px;
  }
  .about,
  .waits {
    overflow-wrap: anywhere;
  }
  @media (min-width: 1000px) {
    dl.facts {
      grid-template-columns: repeat(2, max-content minmax(0, 1fr));
    }
  }
  .waits + .waits {
    padding-top: 8px;
    border-top: 1px solid var(--line);
  }
  .meter {
    --width: 180px;
    width: 310px;
  }
  .meter span {
    margin-left: 6px;
  }
</style>
