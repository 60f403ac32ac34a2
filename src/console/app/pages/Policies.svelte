<!-- The policies that apply, with their rules as their files have them. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { Resource, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { valueText } from '../lib/words';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import Loaded from '../parts/Loaded.svelte';

  const policies = new Resource((signal) =>
    list<Schemas['PolicyRow']>('/v1/policies', { project: session.project }, signal),
  );
</script>

<div class="stack">
  <Heading title="Policies" about="Rules that a job has to meet when it is submitted." />
  <Loaded of={policies}>
    {#snippet content(rows)}
      {#each rows as { policy, project, rules, scanner }, at (at)}
        <section class="card stack tight">
          <h2>{policy} <span class="quiet">for {project ?? 'all projects'}</span></h2>
          <dl class="facts">
            {#each scanner ? [...rules, { scanner }] : rules as rule, at (at)}
              {const { message, ...check } = $derived(rule as Record<string, unknown>)}
              {#each Object.entries(check) as [key, value] (key)}
                <dt>{key}</dt>
                <dd><code>{valueText(value)}</code> <span class="quiet">{message}</span></dd>
              {/each}
            {/each}
          </dl>
        </section>
      {:else}
        <p class="quiet">No policies.</p>
      {/each}
    {/snippet}
  </Loaded>
  <Commands
    manual="policies"
    commands={{
      'Show what a file would refuse': 'orch policy test FILE',
      'Add or replace policies': 'orch policy put FILE',
    }}
  />
</div>
