<script lang="ts">
  import { session } from '../lib/session.svelte';
  import JobFile from '../parts/JobFile.svelte';

  const TEXT = `job: web
image: nginx:1.29
replicas: 2
ports: { http: 80 }
`;
</script>

<div class="stack">
  <h1 tabindex="-1">Run a job</h1>
  <p class="quiet">
    All keys are in <a href="/ui/manual/job-file">the manual</a>. Several jobs are separated by
    <code>---</code>. A <a href="/ui/manual/compose">Compose file</a> works too.
    {#if session.project}A job that names no project runs in {session.project}.{/if}
  </p>
  <JobFile project={session.project} text={TEXT} hasVariables />
</div>
