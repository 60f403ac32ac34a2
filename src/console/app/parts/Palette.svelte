<!-- Ctrl-K: goes anywhere. -->
<script lang="ts">
  import { go } from '../lib/place.svelte';
  import { look } from '../lib/live.svelte';
  import { session } from '../lib/session.svelte';
  import { jobName, jobPath, nodePath, projectPath } from '../lib/words';
  import { pages, withRange } from '../pages';
  import Picker from './Picker.svelte';

  let { close }: { close: () => void } = $props();
  const jobs = look('jobs', session.widest());
  const nodes = session.may('read:node') ? look('nodes') : undefined;
  const projects = session.may('read:project') ? look('projects', session.widest()) : undefined;

  interface Place {
    kind: string;
    name: string;
    to: string;
  }
  const named = (kind: string, of: object | undefined, path: (name: string) => string) =>
    Object.keys(of ?? {}).map((name) => ({ kind, name, to: path(name) }));
  const all: Place[] = $derived([
    ...pages().flatMap(({ title, path }) =>
      title ? [{ kind: 'page', name: title, to: path }] : [],
    ),
    ...named('project', projects?.data?.projects, projectPath),
    ...Object.values(jobs.data?.jobs ?? {}).flatMap((job) => [
      { kind: 'job', name: jobName(job), to: jobPath(job) },
      { kind: 'logs', name: jobName(job), to: jobPath(job, 'logs') },
    ]),
    ...named('node', nodes?.data?.nodes, nodePath),
  ]);
</script>

<Picker
  label="Go to"
  hint="Go to a job, project, node or page"
  {all}
  loading={[jobs, nodes, projects].some((view) => view && !view.data)}
  pick={({ to }) => go(withRange(to))}
  {close}
>
  {#snippet line(place: Place)}
    <span class="quiet">{place.kind}</span>
    {place.name}
  {/snippet}
</Picker>

<style>
  span {
    width: 52px;
    flex: none;
  }
</style>
