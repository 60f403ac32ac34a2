<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { look } from '../lib/live.svelte';
  import { now } from '../lib/now.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { session } from '../lib/session.svelte';
  import { age, bytes, cores, count, jobName, jobPath, jobWord, localTimes } from '../lib/words';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Line = Schemas['JobLine'];
  const view = look('jobs', { project: session.project });
  const all = $derived(Object.values(view.data?.jobs ?? {}));
  const [text, state] = $derived([place.query.get('find') ?? '', place.query.get('state') ?? '']);
  const rows = $derived(
    all.filter(
      (row) =>
        jobName(row).includes(text.toLowerCase()) &&
        (!state || [row.state, jobWord(row)].includes(state)),
    ),
  );
  const states = $derived([...new Set([state, ...all.map(jobWord)])].filter(Boolean).sort());
  const about = $derived(
    states.map((one) => `${all.filter((row) => jobWord(row) === one).length} ${one}`).join(' · ') ||
      'Services, system jobs, batch jobs and workflows.',
  );
</script>

<div class="stack">
  <Heading title="Jobs" {about}>
    {#if session.may('write:job')}<a class="button first" href="/ui/run">Run a job</a>{/if}
  </Heading>
  {#if view.problem}<p class="callout bad" role="alert">{view.problem}</p>{/if}
  {#if view.data}
    <div class="row">
      <input
        type="search"
        placeholder="Find by name"
        aria-label="Find jobs by name"
        value={text}
        oninput={(event) => choose({ find: event.currentTarget.value })}
      />
      <select
        aria-label="State"
        value={state}
        onchange={(event) => choose({ state: event.currentTarget.value })}
      >
        <option value="">All states</option>
        {#each states as one (one)}<option>{one}</option>{/each}
      </select>
    </div>
    <Table
      label="Jobs"
      {rows}
      id={(row: Line) => `${row.project}/${row.job}`}
      empty={all.length ? 'No job fits.' : 'No jobs yet.'}
      columns={[
        { title: 'Job', value: jobName },
        { title: 'State', value: jobWord },
        { title: 'Ready', value: (row) => row.healthy / (row.desired || 1), number: true },
        { title: 'Restarts', value: (row) => row.restarts ?? 0, number: true, wide: true },
        { title: 'CPU', value: (row) => row.used.cpu, number: true, wide: true },
        { title: 'Memory', value: (row) => row.used.memory, number: true, wide: true },
        { title: 'Version', value: (row) => row.version, number: true, wide: true },
        { title: 'Changed', value: (row) => row.changed_at, number: true, wide: true },
        { title: 'Message', wide: true },
      ]}
    >
      {#snippet cells(row: Line)}
        <td><a href={jobPath(row)}>{jobName(row)}</a></td>
        <td><State word={jobWord(row)} /></td>
        <td class="number">
          {row.type === 'workflow' ? '–' : `${row.healthy} of ${row.desired}`}
        </td>
        <td class={['number wide', { bad: row.incident, quiet: !row.restarts }]}>
          {#if row.oom_kills}<small title="{count(row.oom_kills, 'kill')} for memory">
              ({row.oom_kills} OOM)
            </small>{/if}
          {row.restarts ?? 0}
        </td>
        <td class="number wide">{cores(row.used.cpu)}</td>
        <td class="number wide">{bytes(row.used.memory)}</td>
        <td class="number wide">{row.version}</td>
        <td class="number wide">{age(now.ms, row.changed_at)} ago</td>
        <td class="wide rest {row.incident ? 'bad' : 'quiet'}">
          <span
            class="message"
            title={localTimes([row.incident, row.message].filter(Boolean).join('\n'))}
          >
            {localTimes(row.incident ?? row.message)}
          </span>
        </td>
      {/snippet}
    </Table>
    <Commands
      manual="jobs"
      commands={{
        'List jobs': 'orch status',
        'Preview a change': 'orch plan FILE',
        'Start or update jobs': 'orch run FILE',
      }}
    />
  {/if}
</div>

<style>
  /* Two lines fit into the fixed height of a row. */
  .message {
    display: -webkit-box;
    -webkit-box-orient: vertical;
    -webkit-line-clamp: 2;
    line-clamp: 2;
    overflow: hidden;
    font-size: 12.5px;
    line-height: 16px;
    white-space: normal;
  }
</style>
