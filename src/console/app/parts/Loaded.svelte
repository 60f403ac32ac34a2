<!-- The data of a resource, or why there is none. -->
<script lang="ts" generics="T">
  import type { Snippet } from 'svelte';
  import type { Resource } from '../lib/rest.svelte';
  import { localTimes } from '../lib/words';
  let { of, content }: { of: Resource<T>; content: Snippet<[T]> } = $props();
</script>

{#if of.problem}
  <div class="callout bad row apart" role="alert">
    <p>{localTimes(of.problem)}{of.data ? '. The rows below may be out of date.' : ''}</p>
    <button onclick={() => of.reload()}>Try again</button>
  </div>
{/if}
{#if of.data}
  {@render content(of.data)}
{:else if !of.problem}
  <p class="quiet" role="status">Loading…</p>
{/if}
