<!-- Events with their filters. -->
<script lang="ts">
  import { choose, place } from '../lib/place.svelte';
  import EventList from './EventList.svelte';
  import SearchBox from './SearchBox.svelte';

  let { project, job }: { project?: string; job?: string } = $props();
  const find = $derived(place.query.get('find') ?? '');
  const failures = $derived(place.query.has('failures'));
  const folded = $derived(!place.query.has('repeats'));
</script>

<div class="row filters">
  <SearchBox name="find" label="Find events" placeholder="Find a job, a replica, a node, a word" />
  <label class="row">
    <input
      type="checkbox"
      checked={failures}
      onchange={() => choose({ failures: failures ? '' : 'only' })}
    /> Only failures
  </label>
  <label class="row">
    <input
      type="checkbox"
      checked={folded}
      onchange={() => choose({ repeats: folded ? 'all' : '' })}
    /> Fold repeats
  </label>
</div>
<div class="card">
  <EventList query={{ project, job, find, failures: failures || undefined }} most={300} {folded} />
</div>

<style>
  .filters {
    column-gap: 18px;
  }
</style>
