<!-- A table of any length: of long ones only the rows that are seen are drawn. -->
<script lang="ts" generics="Row">
  import type { Snippet } from 'svelte';
  import { choose, place } from '../lib/place.svelte';

  interface Column {
    title: string;
    /** By which it is sorted; without it, it can't be. */
    value?: (row: Row) => string | number;
    /** Numbers are on the right. */
    number?: boolean;
    /** Left out in narrow windows. */
    wide?: boolean;
  }
  interface Props {
    label: string;
    columns: Column[];
    rows: Row[];
    id: (row: Row) => string;
    cells: Snippet<[Row]>;
    /** The parameter of the address that has the order. */
    order?: string;
    /** What is shown instead of no rows. */
    empty: string;
  }
  let { label, columns, rows, id, cells, order = 'sort', empty }: Props = $props();

  const HEIGHT = 38;
  const ALL = 300;
  const MORE = 15;

  const chosen = $derived(place.query.get(order) ?? '');
  const sorted = $derived.by(() => {
    const down = chosen.startsWith('-');
    const column = columns.find(({ title }) => title === chosen.replace(/^-/, ''));
    const value = column?.value;
    if (!value) return rows;
    return [...rows].sort((a, b) => {
      const [left, right] = [value(a), value(b)];
      const order = left < right ? -1 : left > right ? 1 : 0;
      return down ? -order : order;
    });
  });

  let body: HTMLElement | undefined = $state();
  let scrolled = $state(0);
  let height = $state(800);
  const range = $derived.by(() => {
    if (sorted.length <= ALL || !body) return [0, Math.min(sorted.length, ALL)] as const;
    const above = scrolled - (body.getBoundingClientRect().top + scrollY);
    const first = Math.max(0, Math.floor(above / HEIGHT) - MORE);
    return [first, Math.min(sorted.length, first + Math.ceil(height / HEIGHT) + 2 * MORE)] as const;
  });

  function sort(column: Column): void {
    const first = column.number ? `-${column.title}` : column.title;
    const second = column.number ? column.title : `-${column.title}`;
    choose({ [order]: chosen === first ? second : chosen === second ? undefined : first });
  }
  /** Gives a cell that is cut short its whole text as a tooltip. */
  function reveal(event: Event): void {
    const cell = (event.target as Element).closest('td');
    if (!cell || cell.title || cell.scrollWidth <= cell.clientWidth) return;
    cell.title = cell.innerText;
    cell.addEventListener('pointerleave', () => cell.removeAttribute('title'), { once: true });
  }
  function direction(title: string): 'ascending' | 'descending' | undefined {
    if (chosen === title) return 'ascending';
    return chosen === `-${title}` ? 'descending' : undefined;
  }
</script>

<svelte:window bind:scrollY={scrolled} bind:innerHeight={height} />

{#if rows.length === 0}
  <p class="quiet nothing">{empty}</p>
{:else}
  <div class="frame">
    <table aria-label={label} aria-rowcount={sorted.length + 1}>
      <thead>
        <tr>
          {#each columns as column (column.title)}
            <th
              class={{ number: column.number, wide: column.wide }}
              aria-sort={direction(column.title)}
            >
              {#if column.value}
                <button class="plain" onclick={() => sort(column)}>
                  {column.title}<span aria-hidden="true">
                    {{ ascending: ' ↑', descending: ' ↓', none: '' }[
                      direction(column.title) ?? 'none'
                    ]}
                  </span>
                </button>
              {:else}{column.title}{/if}
            </th>
          {/each}
        </tr>
      </thead>
      <tbody bind:this={body} onpointerover={reveal}>
        {#if range[0] > 0}<tr class="space" style:height="{range[0] * HEIGHT}px"></tr>{/if}
        {#each sorted.slice(...range) as row (id(row))}
          <tr>{@render cells(row)}</tr>
        {/each}
        {#if range[1] < sorted.length}
          <tr class="space" style:height="{(sorted.length - range[1]) * HEIGHT}px"></tr>
        {/if}
      </tbody>
    </table>
  </div>
{/if}

<style>
  .frame {
    overflow-x: auto;
    background: var(--card);
    border: 1px solid var(--line);
    border-radius: var(--round);
  }
  .nothing {
    padding: 18px 16px;
    text-align: center;
    border: 1px dashed var(--line);
    border-radius: var(--round);
  }
  table {
    border-collapse: collapse;
    width: 100%;
  }
  table :global(th),
  table :global(td) {
    text-align: left;
    padding: 0 var(--gap, 12px);
    height: 38px;
    white-space: nowrap;
    max-width: 420px;
    overflow: hidden;
    text-overflow: ellipsis;
    border-top: 1px solid var(--line);
  }
  thead th {
    height: 34px;
    font-size: 12.5px;
    background: color-mix(in srgb, var(--raised) 50%, var(--card));
    font-weight: 500;
    color: var(--quiet);
    border: 0;
  }
  th button {
    color: inherit;
    font-weight: inherit;
    margin: 0 -8px;
    padding: 4px 8px;
  }
  table :global(.number) {
    text-align: right;
    font-variant-numeric: tabular-nums;
  }
  /* A long text is cut, so that it doesn't push columns out of the window. */
  table :global(td.rest) {
    width: 35%;
    min-width: 140px;
    max-width: 0;
  }
  tbody tr:hover {
    background: var(--raised);
  }
  @media (max-width: 760px) {
    table :global(.wide) {
      display: none;
    }
    /* A long name leaves room for what is beside it. */
    table :global(td) {
      max-width: 50vw;
    }
  }
</style>
