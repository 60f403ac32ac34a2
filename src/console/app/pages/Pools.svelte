<!-- The pools of nodes, with the reasons for their sizes. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { Resource, list } from '../lib/rest.svelte';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import Loaded from '../parts/Loaded.svelte';
  import State from '../parts/State.svelte';

  const POLL_MS = 5000;
  const pools = new Resource(
    (signal) => list<Schemas['PoolRow']>('/v1/pools', {}, signal),
    POLL_MS,
  );
</script>

<div class="stack">
  <Heading title="Pools" about="Groups of nodes that grow and shrink with demand." />
  <Loaded of={pools}>
    {#snippet content(rows)}
      {#each rows as pool (pool.name)}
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
      {:else}
        <p class="quiet">No pools.</p>
      {/each}
    {/snippet}
  </Loaded>
  <Commands
    manual="operations#pools-of-nodes"
    commands={{
      'Add a pool': 'orch pool put POOL --class CLASS --min 1 --max 10 --webhook URL',
      'Show its nodes': 'orch pool status POOL',
    }}
  />
</div>
