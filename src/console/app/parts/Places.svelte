<!-- Where a port is exposed; a place with a URL is a link. -->
<script lang="ts">
  let { places, urls = {} }: { places: string[]; urls?: Record<string, string> } = $props();
</script>

{#each places as place, at (at)}
  {const url = $derived(urls[place])}
  {at > 0 ? ', ' : ''}{#if url}<a href={url} target="_blank" rel="noreferrer">
      {url}
    </a>{:else}{place}{/if}
{/each}
