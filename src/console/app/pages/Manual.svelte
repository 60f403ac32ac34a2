<script lang="ts">
  import { tick } from 'svelte';
  import { type Schemas, get, message, send } from '../lib/api';
  import { choose, place } from '../lib/place.svelte';

  let { page = '' }: { page?: string } = $props();
  let list = $state.raw<Schemas['ManualRow'][]>([]);
  let body = $state('');
  let problem = $state('');
  const search = $derived(place.query.get('search') ?? '');

  $effect(() => {
    if (page) return;
    const stop = new AbortController();
    get<Schemas['ManualRow'][]>('/v1/manual', { search }, stop.signal).then(
      (rows) => (list = rows),
      (error: unknown) => stop.signal.aborted || (problem = message(error)),
    );
    return () => stop.abort();
  });
  $effect(() => {
    if (!page) return;
    const read = async (): Promise<void> => {
      try {
        const [{ html }, reply] = await Promise.all([
          import('../heavy/markdown'),
          send('GET', `/v1/manual/${encodeURIComponent(page)}`),
        ]);
        body = html(await reply.text());
        await tick();
        document.getElementById(location.hash.slice(1))?.scrollIntoView();
      } catch (error) {
        problem = message(error);
      }
    };
    void read();
  });
</script>

{#if problem}<p class="bad" role="alert">{problem}</p>{/if}
{#if page}
  <p><a href="/ui/manual">Manual</a></p>
  <!-- eslint-disable-next-line svelte/no-at-html-tags -- the page is in the server's binary -->
  <article>{@html body}</article>
{:else}
  <div class="stack">
    <h1 tabindex="-1">Manual</h1>
    <input
      type="search"
      placeholder="Find words"
      aria-label="Find in the manual"
      value={search}
      oninput={(event) => choose({ search: event.currentTarget.value })}
    />
    {#each new Set(list.map((row) => row.part)) as part (part)}
      <section class="card stack tight" aria-label={part}>
        <h2>{part}</h2>
        <ul>
          {#each list.filter((row) => row.part === part) as row, at (at)}
            <li>
              <a href="/ui/manual/{row.page}">{row.title}</a>
              <span class="quiet">{row.section ?? row.summary}</span>
            </li>
          {/each}
        </ul>
      </section>
    {:else}
      <p class="quiet">{search ? 'Nothing has these words.' : ''}</p>
    {/each}
  </div>
{/if}

<style>
  input {
    max-width: 320px;
  }
  ul {
    list-style: none;
    margin: 0;
    padding: 0;
  }
  li {
    display: grid;
    grid-template-columns: minmax(140px, 320px) minmax(0, 1fr);
    gap: 14px;
    padding: 3px 0;
  }
  article {
    max-width: 820px;
    line-height: 1.6;
  }
  article :global(h1),
  article :global(h2),
  article :global(h3) {
    margin: 28px 0 8px;
    scroll-margin-top: 64px;
  }
  article :global(h2) {
    font-size: 18px;
  }
  article :global(p),
  article :global(pre),
  article :global(.scrolls) {
    margin: 12px 0;
  }
  article :global(a) {
    text-decoration: underline;
    text-underline-offset: 3px;
  }
  article :global(pre) {
    background: var(--raised);
    padding: 10px 14px;
    border-radius: 6px;
    overflow-x: auto;
    white-space: pre;
  }
  article :global(.scrolls) {
    overflow-x: auto;
  }
  article :global(table) {
    border-collapse: collapse;
  }
  article :global(td),
  article :global(th) {
    text-align: left;
    vertical-align: top;
    padding: 5px 12px 5px 0;
    border-bottom: 1px solid var(--line);
  }
  @media (max-width: 760px) {
    li {
      grid-template-columns: 1fr;
      gap: 0;
    }
  }
</style>
