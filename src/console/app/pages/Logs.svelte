<script lang="ts">
  import { session } from '../lib/session.svelte';
  import Logs from '../parts/Logs.svelte';
  import TimeRange from '../parts/TimeRange.svelte';
</script>

<div class="stack">
  <div class="row">
    <h1 tabindex="-1">Logs</h1>
    <TimeRange />
  </div>
  <Logs project={session.project} />
</div>
