<!-- The pools of nodes, with the reasons for their sizes; nothing if there are none. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { Resource, list } from '../lib/rest.svelte';
  import State from './State.svelte';

  const POLL_MS = 5000;
  const pools = new Resource(
    (signal) => list<Schemas['PoolRow']>('/v1/pools', {}, signal),
    POLL_MS,
  );
</script>

{#each pools.data ?? [] as pool (pool.name)}
  <section class="card" aria-label="Pool {pool.name}">
    <div class="row">
      <strong>Pool {pool.name}</strong>
      <State word={pool.state} />
      <span>{pool.nodes.length} of {pool.wanted} nodes</span>
      <span class="quiet">class {pool.class}, min {pool.min}, max {pool.max}</span>
    </div>
    <p class="quiet">Growth: {pool.growth || '–'}<br />Shrinking: {pool.shrinking || '–'}</p>
    {#each pool.warnings as warning (warning)}<p class="callout bad">{warning}</p>{/each}
  </section>
{/each}
