<script lang="ts">
  import { type Schemas, lines, message } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { clock } from '../lib/words';
  import Table from '../parts/Table.svelte';

  type Row = Schemas['AuditRow'] & { key: string };
  const [who, what] = $derived([place.query.get('who') ?? '', place.query.get('what') ?? '']);
  let rows = $state.raw<Row[]>();
  let problem = $state('');

  const details = (row: Row): string =>
    Object.entries(row.details ?? {})
      .map(
        ([name, value]) => `${name}=${typeof value === 'string' ? value : JSON.stringify(value)}`,
      )
      .join(' ');

  $effect(() => {
    const stop = new AbortController();
    const query = { who, what, limit: 1000 };
    const read = async (): Promise<void> => {
      const all: Row[] = [];
      try {
        for await (const some of lines<Schemas['AuditRow']>('/v1/audit', query, stop.signal)) {
          all.push(...some.map((row, at) => ({ ...row, key: `${row.number}.${all.length + at}` })));
        }
        [rows, problem] = [all.reverse(), ''];
      } catch (error) {
        if (!stop.signal.aborted) problem = message(error);
      }
    };
    const wait = setTimeout(() => void read(), 200);
    return () => {
      clearTimeout(wait);
      stop.abort();
    };
  });
</script>

<div class="stack">
  <h1 tabindex="-1">Audit</h1>
  <p class="quiet">
    Changes and refused requests that this server has answered. Each server has its own log.
  </p>
  <div class="row">
    <input
      type="search"
      placeholder="Who"
      aria-label="Who"
      value={who}
      oninput={(event) => choose({ who: event.currentTarget.value })}
    />
    <input
      type="search"
      placeholder="What"
      aria-label="What"
      value={what}
      oninput={(event) => choose({ what: event.currentTarget.value })}
    />
  </div>
  {#if problem}<p class="bad" role="alert">{problem}</p>{/if}
  {#if rows}
    <Table
      label="Audit log"
      {rows}
      id={(row: Row) => row.key}
      empty="No rows."
      columns={[
        { title: 'When', value: (row) => row.at },
        { title: 'Who', value: (row) => row.who ?? '' },
        { title: 'What', value: (row) => row.what ?? row.kind },
        { title: 'Answer', value: (row) => row.status ?? 0, number: true },
        { title: 'From', value: (row) => row.from ?? '', wide: true },
        { title: 'Details', wide: true },
        { title: 'Message', wide: true },
      ]}
    >
      {#snippet cells(row: Row)}
        <td>{clock(row.at, now.ms)}</td>
        <td>{row.who ?? ''}</td>
        <td title={row.what}>{row.what ?? row.kind}</td>
        <td class="number" class:bad={(row.status ?? 0) >= 400}>{row.status ?? ''}</td>
        <td class="wide">{row.from ?? ''}</td>
        <td class="wide" title={details(row)}>{details(row)}</td>
        <td class="wide quiet" title={row.message}>{row.message ?? ''}</td>
      {/snippet}
    </Table>
  {/if}
</div>
