<script lang="ts">
  // The last decision about an autoscaled service.
  let { status }: { status?: { min: number; max: number; sentence: string } | null } = $props();
</script>

{#if status}
  <p>Autoscaling from {status.min} to {status.max}: {status.sentence}</p>
{/if}
