<script lang="ts">
  import { tick } from 'svelte';
  import { FUNCTIONS, candidates, completionAt } from '../lib/completion';
  import { changed, go, place } from '../lib/place.svelte';
  import { advancing } from '../lib/range.svelte';
  import { labelValues } from '../lib/series';
  import Chart from '../parts/Chart.svelte';
  import TimeRange from '../parts/TimeRange.svelte';

  const OPTIONS_MAX = 12;
  const EXAMPLES = {
    'CPU by job': 'sum by (orch_project, orch_job) (rate(container_cpu_usage_seconds_total[5m]))',
    'Memory as a share of the limit':
      'max by (name) (container_memory_working_set_bytes / container_spec_memory_limit_bytes)',
    'Restarts per hour': 'increase(orch_job_restarts_total[1h]) > 0',
    'Server errors by job':
      'sum by (orch_project, orch_job) (rate(orch_proxy_requests_total{code="5xx"}[5m]))',
    'Free disk space': 'min by (instance, mountpoint) (node_filesystem_avail_bytes)',
    'Load by node': 'max by (instance) (node_load5)',
  };
  const time = advancing('1h');
  const query = $derived(place.query.get('query') ?? '');
  let text = $derived(query);
  let runs = $state(0);
  let field: HTMLTextAreaElement;
  let options = $state.raw<string[]>([]);
  let selected = $state(-1);
  /** Names that arrive after the list was closed are dropped. */
  let turn = 0;
  const cache = new Map<string, Promise<string[]>>();
  const atCursor = () => completionAt(field.value.slice(0, field.selectionStart));

  function close(): void {
    [options, selected] = [[], -1];
    turn += 1;
  }
  async function suggest(): Promise<void> {
    close();
    const [at, asked] = [atCursor(), turn];
    if (!at) return;
    const key = [at.label, at.metric, time.span.from, time.span.to].join();
    // Running the query reports what is wrong.
    const names = cache.get(key) ?? labelValues(at.label, at.metric, time.span).catch(() => []);
    cache.set(key, names);
    const all = [...(at.operand ? FUNCTIONS : []), ...(await names)];
    if (asked === turn) options = candidates(all, at.prefix);
  }
  async function accept(name: string): Promise<void> {
    const [at, cursor] = [atCursor(), field.selectionStart];
    close();
    if (!at) return;
    const value = at.label && !at.operand;
    const before =
      text.slice(0, cursor - at.prefix.length) + (value ? JSON.stringify(name).slice(1) : name);
    text = before + text.slice(cursor).replace(value ? /^[^",}]*"/ : /^\w*/, '');
    await tick();
    field.setSelectionRange(before.length, before.length);
  }
  function run(): void {
    close();
    runs += 1;
    go(changed({ query: text.trim() }), text.trim() === query);
  }
  function key(event: KeyboardEvent): void {
    const shown = Math.min(options.length, OPTIONS_MAX);
    const option = options[event.key === 'Tab' ? Math.max(selected, 0) : selected];
    if (event.shiftKey) return;
    if (shown && event.key === 'ArrowDown') selected = (selected + 1) % shown;
    else if (shown && event.key === 'ArrowUp') selected = (selected > 0 ? selected : shown) - 1;
    else if (option && ['Tab', 'Enter'].includes(event.key)) void accept(option);
    else if (event.key === 'Enter') run();
    else return close();
    event.preventDefault();
  }
</script>

<div class="stack">
  <div class="row">
    <h1 tabindex="-1">Metrics</h1>
    <TimeRange length="1h" />
  </div>
  <div class="editor">
    <textarea
      rows="1"
      aria-label="PromQL query"
      aria-autocomplete="list"
      aria-controls="names"
      aria-activedescendant={selected < 0 ? undefined : `name-${selected}`}
      placeholder="PromQL: Tab completes, Enter runs"
      spellcheck="false"
      bind:this={field}
      bind:value={text}
      oninput={suggest}
      onkeydown={key}
      onblur={close}
      onclick={close}></textarea>
    <button class="first" onclick={run}>Run query</button>
    <div class="card names" hidden={options.length === 0}>
      <div id="names" role="listbox" aria-label="Names">
        {#each options.slice(0, OPTIONS_MAX) as name, at (name)}
          <div
            class="mono"
            id="name-{at}"
            role="option"
            tabindex="-1"
            aria-selected={at === selected}
            onmousedown={(event) => {
              event.preventDefault();
              void accept(name);
            }}
          >
            {name}
          </div>
        {/each}
      </div>
      {#if options.length > OPTIONS_MAX}<small class="quiet">
          and {options.length - OPTIONS_MAX} more
        </small>{/if}
    </div>
  </div>
  {#if query}
    {#key runs}<Chart
        panel={{ title: 'Result', unit: 'number', queries: { '': query } }}
        span={time.span}
        size="large"
      />{/key}
  {:else}
    <h2>Examples</h2>
    <div class="examples">
      {#each Object.entries(EXAMPLES) as [title, query] (title)}
        <a class="card stack tight" href={changed({ query })}>
          {title}<code class="quiet">{query}</code>
        </a>
      {/each}
    </div>
  {/if}
  <p class="quiet">
    The manual lists <a href="/ui/manual/metrics#what-is-measured">what is measured</a>.
  </p>
</div>

<style>
  .editor {
    position: relative;
    display: flex;
    gap: 8px;
  }
  textarea {
    flex: 1;
    min-width: 0;
    padding: 9px 12px;
    field-sizing: content;
  }
  .names {
    position: absolute;
    top: calc(100% + 4px);
    z-index: 2;
    padding: 4px;
    box-shadow: 0 10px 30px #0003;
    overflow-wrap: anywhere;
  }
  [role='option'],
  small {
    padding: 4px 9px;
    border-radius: 4px;
  }
  [role='option']:hover,
  [aria-selected='true'] {
    background: var(--raised);
    color: var(--link);
    cursor: pointer;
  }
  .examples {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(min(340px, 100%), 1fr));
    gap: 16px;
    overflow-wrap: anywhere;
  }
  .examples a:hover {
    border-color: var(--link);
    text-decoration: none;
  }
</style>
