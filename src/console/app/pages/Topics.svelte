<!-- Own and granted topics, each with the backlog of its subscriptions. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { Resource, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { age, bytes, count, flags } from '../lib/words';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import Loaded from '../parts/Loaded.svelte';
  import Table from '../parts/Table.svelte';

  type Topic = Schemas['TopicRow'];
  type Subscription = Schemas['SubscriptionRow'];

  const POLL_MS = 3_000;

  const scope = { project: session.project };
  const topics = new Resource((signal) => list<Topic>('/v1/topics', scope, signal), POLL_MS);
  const name = (row: Topic | Subscription) => `${row.project}/${row.name}`;
  const summary = (topic: Topic) =>
    [
      count(topic.messages, 'message'),
      ...(topic.refused ? [`${topic.refused} refused`] : []),
      `${bytes(topic.bytes)} of ${bytes(topic.limit?.bytes ?? topic.size)}`,
      ...(topic.limit ? [`limited by ${topic.limit.set_by}`] : []),
      `kept ${topic.keep ?? 'forever'}`,
      ...Object.entries(topic.grants).map(([to, can]) => `${to} can ${can.join(' and ')}`),
    ].join(' · ');
</script>

<div class="stack">
  <Heading title="Topics" about="Messages between jobs and projects." />
  <Loaded of={topics}>
    {#snippet content(rows)}
      {#each rows as topic (name(topic))}
        <h2>{name(topic)}</h2>
        <p class="quiet">{summary(topic)}</p>
        {#each topic.warnings as warning (warning)}<p class="callout bad">{warning}</p>{/each}
        <Table
          label="Subscriptions of {name(topic)}"
          rows={topic.subscriptions}
          id={(row: Subscription) => name(row)}
          empty="No subscriptions."
          columns={[
            { title: 'Subscription', value: (row) => name(row) },
            { title: 'Backlog', value: (row) => row.backlog, number: true },
            { title: 'Oldest', value: (row) => row.oldest_seconds, number: true, wide: true },
            { title: 'In flight', value: (row) => row.in_flight, number: true, wide: true },
            { title: 'Acknowledged', value: (row) => row.acked, number: true, wide: true },
            { title: 'Dead', value: (row) => row.dead, number: true },
          ]}
        >
          {#snippet cells(row: Subscription)}
            <td>{name(row)}</td>
            <td class="number">{row.backlog}</td>
            <td class="number wide">{row.backlog ? age(row.oldest_seconds * 1000, 0) : '–'}</td>
            <td class="number wide">{row.in_flight}</td>
            <td class="number wide">{row.acked}</td>
            <td class={['number', { bad: row.dead > 0 }]}>{row.dead}</td>
          {/snippet}
        </Table>
      {:else}
        <p class="quiet">No topics.</p>
      {/each}
    {/snippet}
  </Loaded>
  <Commands
    manual="topics"
    commands={{
      'Create a topic': `orch topic create NAME${flags(scope)}`,
      'Show dead letters': `orch topic tail TOPIC --dead SUBSCRIPTION${flags(scope)}`,
      'Deliver them again': `orch topic redrive TOPIC --as SUBSCRIPTION${flags(scope)}`,
    }}
  />
</div>
