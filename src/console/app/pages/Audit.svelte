<script lang="ts">
  import { type Schemas, lines, message } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { clock, count, localTimes } from '../lib/words';
  import Heading from '../parts/Heading.svelte';
  import Table from '../parts/Table.svelte';

  type Row = Schemas['AuditRow'] & { key: string };
  const [who, what] = $derived([place.query.get('who') ?? '', place.query.get('what') ?? '']);
  let rows = $state.raw<Row[]>();
  let problem = $state('');
  const LIMIT = 5_000;
  const show = $derived(place.query.get('show') === 'all' ? 'all' : '');
  /** A GET that opens a terminal or forwards a port is answered with 101, and is no mere read. */
  const isRead = ({ what, status }: Row) =>
    what?.startsWith('GET ') && status && status >= 200 && status < 400;
  const shown = $derived((rows ?? []).filter((row) => show || !isRead(row)));

  const details = (row: Row): string =>
    Object.entries(row.details ?? {})
      .map(
        ([name, value]) => `${name}=${typeof value === 'string' ? value : JSON.stringify(value)}`,
      )
      .join(' ');

  $effect(() => {
    const stop = new AbortController();
    const query = { who, what, limit: LIMIT };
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
  <Heading
    title="Audit"
    about="Requests that this server has answered. Each server has its own log."
  />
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
    <select
      aria-label="Show"
      value={show}
      onchange={(event) => choose({ show: event.currentTarget.value })}
    >
      <option value="">Changes and refused requests</option><option value="all">
        Successful reads too
      </option>
    </select>
    {#if rows && rows.length > shown.length}<span class="quiet">
        {count(rows.length - shown.length, 'read')} hidden
      </span>{/if}
    {#if rows?.length === LIMIT}<span class="quiet">
        Only the newest {count(LIMIT, 'row')}; filter to find older ones.
      </span>{/if}
  </div>
  {#if problem}<p class="callout bad" role="alert">{problem}</p>{/if}
  {#if rows}
    <Table
      label="Audit log"
      rows={shown}
      id={(row: Row) => row.key}
      empty="No rows."
      columns={[
        { title: 'When', value: (row) => row.at },
        { title: 'Who', value: (row) => row.who ?? '' },
        { title: 'What', value: (row) => row.what ?? row.kind },
        { title: 'Answer', value: (row) => row.status ?? 0, number: true },
        { title: 'From', value: (row) => row.from ?? '', wide: true },
        { title: 'Details', wide: true },
      ]}
    >
      {#snippet cells(row: Row)}
        <td>{clock(row.at, now.ms)}</td>
        <td>{row.who ?? ''}</td>
        <td title={row.what}>{row.what ?? row.kind}</td>
        <td class={['number', { bad: (row.status ?? 0) >= 400 }]}>{row.status ?? ''}</td>
        <td class="wide">{row.from ?? ''}</td>
        <td class="wide rest">
          {localTimes(row.message)} <span class="quiet">{localTimes(details(row))}</span>
        </td>
      {/snippet}
    </Table>
  {/if}
</div>
