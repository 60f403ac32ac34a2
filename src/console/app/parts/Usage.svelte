<!-- What a job has used, its traffic, and the metrics of its tasks. -->
<script lang="ts">
  import { message } from '../lib/api';
  import { ownPanel, ownSelector } from '../lib/panels';
  import { place } from '../lib/place.svelte';
  import { range } from '../lib/range.svelte';
  import { labelValues } from '../lib/series';
  import Charts from './Charts.svelte';
  import JobCharts from './JobCharts.svelte';
  import SearchBox from './SearchBox.svelte';

  let { project, job }: { project: string; job: string } = $props();
  const OWN_MAX = 6;
  const selector = $derived(ownSelector(project, job));
  const find = $derived(place.query.get('metric')?.toLowerCase() ?? '');
  /** Those of client libraries and of scraping come last. */
  const rank = (name: string) => Number(/^(up$|(go|process|python|jvm|nodejs|scrape)_)/.test(name));
</script>

<JobCharts {project} {job} />
{#await labelValues('__name__', selector, range.span('1h')) then names}
  {const found = $derived(
    names.filter((name) => name.toLowerCase().includes(find)).sort((a, b) => rank(a) - rank(b)),
  )}
  {#if names.length > 0}
    <div class="row">
      <h2>The job's own metrics</h2>
      <span class="quiet">{Math.min(found.length, OWN_MAX)} of {names.length}</span>
      <SearchBox name="metric" label="Find a metric" placeholder="Find a metric" />
    </div>
    <Charts
      panels={found.slice(0, OWN_MAX).map((name) => ownPanel(name, selector))}
      job="{project}/{job}"
    />
  {/if}
{:catch error}
  <p class="bad" role="alert">{message(error)}</p>
{/await}
