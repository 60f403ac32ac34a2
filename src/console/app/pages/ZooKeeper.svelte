<script lang="ts">
  import { type Schemas, get, message } from '../lib/api';
  import { look } from '../lib/live.svelte';
  import { now } from '../lib/now.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { age, bytes, count } from '../lib/words';
  import Heading from '../parts/Heading.svelte';
  import Migration from '../parts/Migration.svelte';
  import Table from '../parts/Table.svelte';

  type Child = Schemas['ZkChild'];
  const imports = look('imports');
  const path = $derived(place.query.get('path') ?? '/');
  const parts = $derived(path.split('/').filter(Boolean));
  let node = $state.raw<Schemas['ZkNode']>();
  let children = $state.raw<Child[]>([]);
  let more = $state(false);
  let problem = $state('');

  $effect(() => {
    const stop = new AbortController();
    const read = async (): Promise<void> => {
      try {
        const [one, page] = await Promise.all([
          get<Schemas['ZkNode']>('/v1/zk/node', { path }, stop.signal),
          get<{ items: Child[]; next_cursor?: string }>(
            '/v1/zk/children',
            { path, limit: 1000 },
            stop.signal,
          ),
        ]);
        [node, children, more, problem] = [one, page.items, page.next_cursor !== undefined, ''];
      } catch (error) {
        if (!stop.signal.aborted) problem = message(error);
      }
    };
    void read();
    return () => stop.abort();
  });

  /** The first znodes have no time. */
  const since = (at: string) => (Date.parse(at) > 0 ? `${age(now.ms, at)} ago` : '–');

  /** The data as text, if it is one. */
  const data = $derived.by(() => {
    if (!node?.data) return '';
    const raw = Uint8Array.from(atob(node.data), (letter) => letter.charCodeAt(0));
    try {
      return new TextDecoder('utf-8', { fatal: true }).decode(raw);
    } catch {
      return `${count(raw.length, 'byte')} that are no text`;
    }
  });
</script>

<div class="stack">
  <Heading title="ZooKeeper" about="Znodes, and migrations from an ensemble." />
  {#each Object.values(imports.data?.imports ?? {}) as row (row.name)}<Migration {row} />{/each}
  <nav class="row" aria-label="Path">
    <a href="?">/</a>
    {#each parts as part, at (at)}
      <a href="?path={encodeURIComponent(`/${parts.slice(0, at + 1).join('/')}`)}">{part}</a>
      {#if at < parts.length - 1}<span class="quiet">/</span>{/if}
    {/each}
  </nav>
  {#if problem}
    <p class="callout bad" role="alert">
      {problem}
      <button onclick={() => choose({ path: undefined })}>To the root</button>
    </p>
  {:else if node}
    <section class="card stack tight">
      <dl class="facts">
        <dt>Kind</dt>
        <dd>{node.stat.kind}</dd>
        <dt>Version</dt>
        <dd>{node.stat.version}</dd>
        <dt>Changed</dt>
        <dd>{since(node.stat.modified_at)}, zxid {node.stat.mzxid}</dd>
        <dt>ACL</dt>
        <dd>{node.acl.map(({ scheme, id, perms }) => `${scheme}:${id}:${perms}`).join(', ')}</dd>
      </dl>
      {#if data}<pre>{data}</pre>{/if}
    </section>
    <Table
      label="Children"
      rows={children}
      id={(row: Child) => row.path}
      empty="No children."
      columns={[
        { title: 'Name', value: (row) => row.name },
        { title: 'Children', value: (row) => row.stat.children, number: true },
        { title: 'Data', value: (row) => row.stat.bytes, number: true },
        { title: 'Kind', value: (row) => row.stat.kind, wide: true },
        { title: 'Changed', value: (row) => row.stat.modified_at, number: true, wide: true },
      ]}
    >
      {#snippet cells(row: Child)}
        <td><a href="?path={encodeURIComponent(row.path)}">{row.name}</a></td>
        <td class="number">{row.stat.children}</td>
        <td class="number">{bytes(row.stat.bytes)}</td>
        <td class="wide">{row.stat.kind}</td>
        <td class="number wide">{since(row.stat.modified_at)}</td>
      {/snippet}
    </Table>
    {#if more}<p class="quiet">The first 1,000 are shown; all: orch zk ls {path}</p>{/if}
  {/if}
</div>

<style>
  pre {
    background: var(--raised);
    border-radius: 6px;
    padding: 9px 12px;
    max-height: 320px;
    overflow: auto;
  }
</style>
