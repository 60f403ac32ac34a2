<!-- The firing alerts of a job. -->
<script lang="ts">
  import { type Alert, jobOf } from '../lib/alerts';
  import { Resource, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { jobPath } from '../lib/words';
  import AlertList from './AlertList.svelte';

  let { project, job }: { project: string; job: string } = $props();
  const POLL_MS = 10_000;
  // The alerts of the cluster's rule files can be about a job, but belong to no project.
  const all = new Resource(
    (signal) => list<Alert>('/v1/alerts', session.own.length > 0 ? { project } : {}, signal),
    POLL_MS,
  );
  const alerts = $derived(
    (all.data ?? []).filter(
      (one) => one.state === 'firing' && jobOf(one) === jobPath({ project, job }),
    ),
  );
</script>

{#if all.problem}<p class="quiet">Alerts may be out of date: {all.problem}</p>{/if}
<AlertList {alerts} brief />
