<!-- Charts of a job or node, with marks for its events. -->
<script lang="ts">
  import { MARKED, markOf, oncePerRestart } from '../lib/events';
  import { EventFeed } from '../lib/feed.svelte';
  import type { Panel } from '../lib/panels';
  import { advancing, range } from '../lib/range.svelte';
  import type { Mark } from '../lib/series';
  import { clock, count } from '../lib/words';
  import Chart from './Chart.svelte';

  let {
    panels,
    job,
    node,
    anomalies = [],
  }: { panels: Panel[]; job?: string; node?: string; anomalies?: Mark[] } = $props();
  const time = advancing('1h');
  const feed = $derived(new EventFeed({ ...MARKED, job, node }, range.span('1h'), 1000));
  $effect(() => feed.start());
  const marks = $derived(oncePerRestart(feed.events).map(markOf));
</script>

<div>
  {#each panels as panel (panel.title)}<Chart
      {panel}
      span={time.span}
      marks={[...anomalies.filter(({ signal }) => signal === panel.signal), ...marks]}
    />{/each}
</div>
{#if feed.problem}
  <p class="bad" role="alert">Events are not marked: {feed.problem}</p>
{:else if feed.earlier > 0}
  <p class="quiet">
    {count(feed.earlier, 'earlier event is', 'earlier events are')} not marked; shorten the time range.
  </p>
{:else if feed.keptSince}
  <p class="quiet">
    Events before {clock(feed.keptSince, Date.now())} have expired and are not marked.
  </p>
{/if}

<style>
  div {
    display: flex;
    flex-wrap: wrap;
    gap: 16px;
  }
  div > :global(figure) {
    flex: 1 1 420px;
  }
</style>
