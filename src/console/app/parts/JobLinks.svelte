<!-- The jobs of a project that use something, as links. -->
<script lang="ts">
  import { jobPath } from '../lib/words';
  let { project, jobs }: { project: string; jobs: string[] } = $props();
</script>

{#each jobs as job, at (job)}{at ? ', ' : ''}<a href={jobPath({ project, job })}>
    {job}
  </a>{:else}<span class="quiet">unused</span>{/each}
