<!-- The top of a page: its title, what it shows, and its actions. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  let { title, about, children }: { title: string; about: string; children?: Snippet } = $props();
</script>

<div class="row apart">
  <div class="title">
    <h1 tabindex="-1">{title}</h1>
    <p class="quiet">{about}</p>
  </div>
  {#if children}<div class="row">{@render children()}</div>{/if}
</div>

<style>
  .title {
    flex: 1 1 220px;
  }
</style>
