<!-- What a sync would change. It is not polled: each read fetches from the Git server. -->
<script lang="ts">
  import { type Schemas, get } from '../lib/api';
  import { Resource } from '../lib/rest.svelte';
  import { prune, sync } from '../lib/sources';
  import ActionButton from './ActionButton.svelte';
  import Commit from './Commit.svelte';
  import Loaded from './Loaded.svelte';

  let { project, name }: { project: string; name: string } = $props();
  const diff = new Resource((signal) =>
    get<Schemas['SourceDiff']>(`/v1/sources/${encodeURIComponent(name)}/diff`, { project }, signal),
  );
  const text = (value: unknown) => (value === undefined ? '–' : JSON.stringify(value));
</script>

<section class="card stack tight" aria-label="Diff">
  <Loaded of={diff}>
    {#snippet content({ commit, items, blocked, problems, warnings })}
      <p><Commit {commit} /></p>
      {#each problems as problem, index (index)}<p class="callout bad">{problem.text}</p>{/each}
      {#each warnings as warning, index (index)}<p class="callout">{warning}</p>{/each}
      {#each items as item, index (index)}
        <p>
          <strong>{item.action} {item.kind} {item.name}</strong>
          <span class="quiet">{item.file}</span>
          {#if item.changed_by}(changed by {item.changed_by}){/if}
        </p>
        {#each item.changes as change, index (index)}
          <p class="change">
            {change.field} <code>{text(change.before)}</code> → <code>{text(change.after)}</code>
          </p>
        {/each}
      {/each}
      {#if problems.length === 0}
        <div class="row">
          {#if items.length === 0}
            No changes.
          {:else}
            <ActionButton action={sync({ project, name }, commit.id)} />
          {/if}
          {#if blocked || items.some((item) => item.action === 'orphan')}
            <ActionButton action={prune({ project, name }, commit.id)} text="Apply and prune" />
          {/if}
        </div>
      {/if}
    {/snippet}
  </Loaded>
</section>

<style>
  section {
    overflow-wrap: anywhere;
  }
  .change {
    padding-left: 18px;
  }
</style>
