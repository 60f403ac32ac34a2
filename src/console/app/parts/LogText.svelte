<!-- The text of a log line: colours, matches, and JSON folded to one row. -->
<script lang="ts">
  import { highlighted, structured } from '../lib/logs';

  let { line, search }: { line: string; search?: RegExp } = $props();
  const json = $derived(structured(line));
  let open = $state(false);
</script>

{#snippet text(line: string)}
  {#each highlighted(line, search) as { text, style, match }, at (at)}
    {#if match}<mark>{text}</mark>{:else}<span class={style}>{text}</span>{/if}
  {/each}
{/snippet}

{#if json}
  <details bind:open>
    <summary class={{ clipped: !search }}>
      {@render text(json.message)} <span class="quiet">{@render text(json.rest)}</span>
    </summary>
    {#if open}
      <dl class="facts">
        {#each json.fields as [name, value] (name)}<dt>{name}</dt>
          <dd>{@render text(value)}</dd>{/each}
      </dl>
    {/if}
  </details>
{:else}
  <p>{@render text(line)}</p>
{/if}

<style>
  p,
  details {
    flex: 1 1 260px;
    min-width: 0;
    overflow-wrap: anywhere;
  }
  p,
  dd {
    white-space: pre-wrap;
  }
  summary {
    cursor: pointer;
  }
  .clipped {
    overflow: hidden;
    white-space: nowrap;
    text-overflow: ellipsis;
  }
  dl.facts {
    row-gap: 0;
    margin: 0 0 6px 3px;
    padding-left: 12px;
    border-left: 1px solid var(--line);
  }
  mark {
    border-radius: 2px;
    background: light-dark(#ffe07a, #6b5200);
    color: var(--text);
  }
  .red {
    color: var(--bad);
  }
  .green {
    color: var(--good);
  }
  .yellow {
    color: var(--warn);
  }
  .blue,
  .cyan,
  .magenta {
    color: var(--link);
  }
  .bold {
    font-weight: 700;
  }
</style>
