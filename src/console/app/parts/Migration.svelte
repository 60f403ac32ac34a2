<!-- A migration from ZooKeeper: how far it is, and what comes next. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { bytes, count, localTimes } from '../lib/words';
  import State from './State.svelte';

  let { row }: { row: Schemas['ImportLine'] } = $props();
  const over = $derived(['finished', 'rolled_back', 'aborted'].includes(row.phase));
</script>

<section class="card stack tight" aria-label="Migration {row.name}">
  <div class="row apart">
    <h2>{row.live ? 'Migration' : 'Import'} {row.name}</h2>
    <State word={row.phase} />
  </div>
  <p class="quiet">{row.source}</p>
  {#if !over}
    <div class="figures">
      <p><strong>{row.nodes.toLocaleString('en')}</strong> znodes, {bytes(row.bytes)}</p>
      <p><strong>{row.transactions.toLocaleString('en')}</strong> transactions applied</p>
      <p><strong>{row.proven.toLocaleString('en')}</strong> verified by digest</p>
      <p class={{ bad: row.mismatches > 0 }}>
        <strong>{row.mismatches.toLocaleString('en')}</strong> mismatches
      </p>
      <p>
        <strong>{row.lag_transactions ?? '–'}</strong> behind{#if row.lag_ms}, {row.lag_ms} ms{/if}
      </p>
      <p><strong>{row.sessions}</strong> {count(row.sessions, 'session').replace(/^\S+ /, '')}</p>
    </div>
  {/if}
  {#if row.reason}<p class="bad">{localTimes(row.reason)}</p>{/if}
  <p>Next: {row.next_step}</p>
</section>

<style>
  .figures {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(170px, 1fr));
    gap: 4px 16px;
  }
  strong {
    font-size: 17px;
    font-variant-numeric: tabular-nums;
  }
  p {
    overflow-wrap: anywhere;
  }
</style>
