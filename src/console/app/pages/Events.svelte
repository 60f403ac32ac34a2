<script lang="ts">
  import { session } from '../lib/session.svelte';
  import EventSearch from '../parts/EventSearch.svelte';
  import TimeRange from '../parts/TimeRange.svelte';
</script>

<div class="stack">
  <div class="row">
    <h1 tabindex="-1">Events</h1>
    <TimeRange />
  </div>
  <EventSearch project={session.project} />
</div>
