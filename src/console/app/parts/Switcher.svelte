<!-- Chooses the project that pages show, and stays on the view. -->
<script lang="ts">
  import { exists } from '../lib/actions';
  import { look } from '../lib/live.svelte';
  import { go, place } from '../lib/place.svelte';
  import { switched } from '../lib/projects';
  import { session } from '../lib/session.svelte';
  import Picker from './Picker.svelte';
  import State from './State.svelte';

  let { close }: { close: () => void } = $props();
  const view = session.own.length > 0 ? undefined : look('projects');

  interface Choice {
    name: string;
    /** Empty for all. */
    project: string;
  }
  const rows = $derived(view?.data?.projects ?? {});
  const all: Choice[] = $derived([
    ...(view ? [{ name: 'All projects', project: '' }] : []),
    ...(view ? Object.keys(rows).sort() : session.own).map((name) => ({ name, project: name })),
  ]);

  async function pick({ project }: Choice): Promise<void> {
    go(await switched(place, project, (job) => exists({ project, job })));
  }
</script>

<Picker
  label="Switch project"
  hint="Find a project"
  {all}
  loading={view !== undefined && !view.data}
  {pick}
  {close}
>
  {#snippet line({ name, project }: Choice)}
    {const row = $derived(rows[project])}
    <span>{name}</span>
    <span class="quiet about">{row?.description}</span>
    {#if row && row.state !== 'active'}<State word={row.state} />{/if}
    {#if project === (session.project ?? '')}<strong>current</strong>{/if}
  {/snippet}
</Picker>

<style>
  .about {
    flex: 1;
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  strong {
    flex: none;
    font-weight: 500;
  }
</style>
