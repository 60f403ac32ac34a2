<script lang="ts">
  import { drain, eligible, removeNode, revokeNode } from '../lib/actions';
  import { talk } from '../lib/ask.svelte';
  import { look } from '../lib/live.svelte';
  import { now } from '../lib/now.svelte';
  import { nodePanels } from '../lib/panels';
  import { session } from '../lib/session.svelte';
  import { age, bytes, cores, localTimes, round } from '../lib/words';
  import Bar from '../parts/Bar.svelte';
  import Charts from '../parts/Charts.svelte';
  import EventList from '../parts/EventList.svelte';
  import Replicas from '../parts/Replicas.svelte';
  import State from '../parts/State.svelte';
  import TimeRange from '../parts/TimeRange.svelte';

  let { name }: { name: string } = $props();
  // Another node has another page.
  // svelte-ignore state_referenced_locally
  const view = look('node', { name });
  const status = $derived(view.data?.status);
  const attributes = $derived(
    Object.entries(status?.attributes ?? {}).map(([name, value]) => `${name}=${value}`),
  );
</script>

<div class="stack">
  <div class="row apart">
    <h1 tabindex="-1">
      {name}
      {#if status}<State word={status.state} />{/if}
    </h1>
    {#if status && session.may('write:node')}
      <div class="row">
        {#if status.eligible && !status.drain}
          <button onclick={() => talk.ask(drain(name))}>Drain</button>
          <button onclick={() => talk.ask(eligible(name, false))}>No new work</button>
        {:else}
          <button onclick={() => talk.ask(eligible(name, true))}>Use again</button>
        {/if}
        <button class="danger" onclick={() => talk.ask(removeNode(name))}>Remove</button>
        {#if session.who?.secure && session.may('write:token')}
          <button class="danger" onclick={() => talk.ask(revokeNode(name))}>Revoke</button>
        {/if}
      </div>
    {/if}
  </div>
  {#if view.problem}
    <p>{view.problem}. <a href="/ui/nodes">All nodes</a></p>
  {:else if status}
    {#if status.reason}<p class="card">{localTimes(status.reason)}</p>{/if}
    {#if status.drain}
      <section class="card stack tight">
        <h2>Drains for {age(now.ms, status.drain.since)}</h2>
        {#each status.drain.left ?? [] as left (left.allocation)}
          <p>{left.allocation}: {localTimes(left.message)}</p>
        {/each}
        {#each status.drain.volumes ?? [] as volume, at (at)}
          <p class={{ bad: !volume.to }}>{localTimes(volume.message)}</p>
        {/each}
        {#if !status.drain.left?.length && !status.drain.volumes?.length}
          <p>Everything has moved; the host can be switched off.</p>
        {/if}
      </section>
    {/if}
    <div class="grid">
      <section class="card stack tight">
        <Bar
          label="CPU"
          text="{status.usage ? cores(status.usage.cpu_used) : '–'} used, {cores(
            status.allocated.cpu_milli / 1000,
          )} reserved of {round(status.resources.cpu_milli / 1000, 1)} cores"
          reserved={status.allocated.cpu_milli / (status.resources.cpu_milli || 1)}
          used={((status.usage?.cpu_used ?? 0) * 1000) / (status.resources.cpu_milli || 1)}
        />
        <Bar
          label="Memory"
          text="{status.usage ? bytes(status.usage.memory_used) : '–'} used, {bytes(
            status.allocated.memory,
          )} reserved of {bytes(status.resources.memory)}"
          reserved={status.allocated.memory / (status.resources.memory || 1)}
          used={(status.usage?.memory_used ?? 0) / (status.resources.memory || 1)}
        />
      </section>
      <dl class="card facts">
        <dt>Address</dt>
        <dd>{status.address}</dd>
        <dt>Class</dt>
        <dd>{status.class || '–'}</dd>
        <dt>Runtimes</dt>
        <dd>{status.runtimes.join(', ') || '–'}</dd>
        <dt>Attributes</dt>
        <dd>{attributes.join(', ') || '–'}</dd>
        <dt>Version</dt>
        <dd>{status.version}</dd>
        <dt>Joined</dt>
        <dd>{age(now.ms, status.registered_at)} ago</dd>
      </dl>
    </div>
    <Replicas on="node" replicas={view.data?.replicas ?? {}} used={view.data?.used ?? {}} />
    <div class="row">
      <h2>History</h2>
      <TimeRange length="1h" />
    </div>
    {#if session.may('read:metrics')}<Charts panels={nodePanels(name)} node={name} />{/if}
    <section class="card stack tight">
      <h2>Events</h2>
      <EventList query={{ node: name }} most={20} />
    </section>
  {/if}
</div>

<style>
  .grid {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(340px, 100%), 1fr));
    gap: 16px;
  }
</style>
