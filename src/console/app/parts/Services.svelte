<!-- A project's services with their health and addresses, and its other jobs that have failed. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { look } from '../lib/live.svelte';
  import { Resource, list } from '../lib/rest.svelte';
  import { count, jobPath, jobWord, localTimes } from '../lib/words';
  import Places from './Places.svelte';
  import State from './State.svelte';
  import Table from './Table.svelte';

  type Line = Schemas['JobLine'];
  /** More would push the releases out of the window. */
  const ROWS_MAX = 8;
  const POLL_MS = 5_000;

  let { project }: { project: string } = $props();
  // Another project has another page.
  // svelte-ignore state_referenced_locally
  const view = look('jobs', { project });
  const routes = new Resource(
    (signal) => list<Schemas['RouteRow']>('/v1/routes', { project }, signal),
    POLL_MS,
  );
  const exposed = $derived(new Set(routes.data?.map((route) => route.job)));
  const services = $derived(
    Object.values(view.data?.jobs ?? {}).filter(({ type, state }) =>
      ['service', 'system'].includes(type) ? state !== 'stopped' : state === 'failed',
    ),
  );
  /** Of too many, those that are not healthy are shown first, then those with an address. */
  const rank = (row: Line) => (jobWord(row) !== 'running' ? 0 : exposed.has(row.job) ? 1 : 2);
  const rows = $derived(
    services
      .toSorted((a, b) => rank(a) - rank(b))
      .slice(0, ROWS_MAX)
      .sort((a, b) => a.job.localeCompare(b.job)),
  );
  const problem = $derived(view.problem || routes.problem);
</script>

<section class="stack tight">
  <h2>Services</h2>
  {#if problem}<p class="callout bad" role="alert">{localTimes(problem)}</p>{/if}
  {#if view.data}
    <Table
      label="Services"
      {rows}
      id={(row: Line) => row.job}
      empty="No service runs in this project."
      columns={[
        { title: 'Job' },
        { title: 'State' },
        { title: 'Ready', number: true },
        { title: 'Address' },
        { title: 'Message', wide: true },
      ]}
    >
      {#snippet cells(row: Line)}
        {const own = $derived(routes.data?.filter((route) => route.job === row.job) ?? [])}
        {const trouble = $derived(row.incident ?? own.flatMap((route) => route.problems)[0])}
        <td><a href={jobPath(row)}>{row.job}</a></td>
        <td><State word={jobWord(row)} /></td>
        <td class="number">
          {['service', 'system'].includes(row.type) ? `${row.healthy} of ${row.desired}` : '–'}
        </td>
        <td>
          <Places
            places={own.flatMap((route) => route.places)}
            urls={Object.assign({}, ...own.map((route) => route.urls))}
          />
        </td>
        <td class="wide rest {trouble ? 'bad' : 'quiet'}">{localTimes(row.message || trouble)}</td>
      {/snippet}
    </Table>
    {#if services.length > rows.length}
      <p>
        <a href="/ui/jobs?project={project}">
          and {count(services.length - rows.length, 'more job')}
        </a>
      </p>
    {/if}
  {/if}
</section>
