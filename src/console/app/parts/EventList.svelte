<!-- The events of the time range, newest first. -->
<script lang="ts">
  import { type Sent, address } from '../lib/api';
  import { type EventRow, detailOf, fold, outcome } from '../lib/events';
  import { EventFeed } from '../lib/feed.svelte';
  import { now } from '../lib/now.svelte';
  import { pinned } from '../lib/range';
  import { range } from '../lib/range.svelte';
  import { session } from '../lib/session.svelte';
  import { clock, count, jobPath, localTimes, nodePath, projectPath } from '../lib/words';
  import State from './State.svelte';

  interface Props {
    query: Sent['query'];
    /** Events per page. */
    most: number;
    /** Whether repeats are one row. */
    folded?: boolean;
  }
  let { query, most, folded = true }: Props = $props();
  const HOUR_MS = 3_600_000;
  const feed = $derived(new EventFeed(query, range.span(), most));
  $effect(() => feed.start());
  const rows = $derived(folded ? fold(feed.events) : feed.events.map((event) => [event] as const));

  function link({ kind, project, job, node, path, at }: EventRow): string | undefined {
    if (kind === 'alert' && session.may('read:alert'))
      return address('/ui/alerts', { find: path ?? '' });
    if (kind === 'anomaly' && project && job) {
      const time = Date.parse(at);
      return address(
        jobPath({ project, job }, 'usage'),
        pinned(time - 3 * HOUR_MS, time + HOUR_MS),
      );
    }
    if (kind === 'backup') return '/ui/volumes';
    if (['project', 'release'].includes(kind) && project) return projectPath(project);
    if (project && job && !path) return range.link(jobPath({ project, job }));
    return node ? range.link(nodePath(node)) : undefined;
  }
  function logs({ project, job, replica, at }: EventRow): string {
    return address(jobPath({ project: project ?? undefined, job: job ?? '' }, 'logs'), {
      replica: replica ?? undefined,
      ...pinned(Date.parse(at) - 300_000, Date.parse(at) + 1_000),
    });
  }
</script>

<div class="stack tight">
  {#if feed.problem}<p class="bad" role="alert">{feed.problem}</p>{/if}
  {#if rows.length > 0}
    <ol aria-label="Events">
      {#each rows as group (group[0].index)}
        {const event = $derived(group[0])}
        {const word = $derived(outcome(event))}
        <li>
          <time class="quiet" datetime={event.at}>{clock(event.at, now.ms)}</time>
          <span class="subject">
            {#if link(event)}<a href={link(event)}>{event.subject}</a>{:else}{event.subject}{/if}
            {#if event.node && event.kind !== 'node'}<span class="quiet">on {event.node}</span>{/if}
          </span>
          <State
            word={event.failure
              ? 'failed'
              : event.kind === 'anomaly' && word === 'started'
                ? 'notice'
                : word}
            text={['allocation', 'alert', 'release'].includes(event.kind)
              ? word
              : `${event.kind} ${word}`}
          />
          <span>
            <span class={{ quiet: !event.failure }}>
              {localTimes(detailOf(event))}
            </span>
            {#if group.length > 1}<small>
                {group.length} times since {clock(group.at(-1)?.at ?? 0, now.ms)}
              </small>{/if}
            {#if event.failure && event.job && session.may('logs:job')}<a href={logs(event)}>
                Output
              </a>{/if}
          </span>
        </li>
      {/each}
    </ol>
  {:else if !feed.problem}
    <p class="quiet">{feed.loading ? 'Loading…' : 'No events.'}</p>
  {/if}
  {#if feed.earlier > 0}
    <p class="row quiet">
      {count(feed.earlier, 'earlier event is', 'earlier events are')} not shown.
      <button class="small" disabled={feed.loading} onclick={() => feed.loadEarlier()}>
        Load more
      </button>
    </p>
  {:else if feed.keptSince}
    <p class="quiet">Events before {clock(feed.keptSince, now.ms)} have expired.</p>
  {/if}
</div>

<style>
  ol {
    display: grid;
    grid-template-columns: max-content fit-content(30%) max-content minmax(0, 1fr);
    column-gap: 20px;
    list-style: none;
    margin: 0;
    padding: 0;
  }
  li {
    display: grid;
    grid-column: 1 / -1;
    grid-template-columns: subgrid;
    padding: 5px 0;
    overflow-wrap: anywhere;
  }
  li + li {
    border-top: 1px solid var(--line);
  }
  time {
    font-variant-numeric: tabular-nums;
  }
  .subject a {
    color: inherit;
  }
  small {
    padding: 1px 8px;
    border-radius: 10px;
    background: var(--raised);
    white-space: nowrap;
  }
  @media (max-width: 900px) {
    ol {
      display: block;
    }
    li {
      display: flex;
      flex-wrap: wrap;
      gap: 4px 12px;
    }
  }
</style>
