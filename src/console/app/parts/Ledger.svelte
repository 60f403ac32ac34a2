<!-- Everything that has happened to a run, the newest first. -->
<script lang="ts">
  import { type Schemas, get, message } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { clock, localTimes, runName } from '../lib/words';
  import Command from './Command.svelte';
  import Table from './Table.svelte';

  let { run, hash }: { run: Schemas['RunRow']; hash: string } = $props();
  type Entry = Schemas['LedgerRow'] & { number: number };
  /** It can be long: while it grows, it is read again after this time. */
  const PAUSE_MS = 2_000;
  let entries = $state.raw<Entry[]>([]);
  let problem = $state('');
  let read = 0;

  $effect(() => {
    void hash;
    const timer = setTimeout(
      () => {
        read = Date.now();
        get<Schemas['Ledger']>(`/v1/runs/${encodeURIComponent(run.id)}/ledger`, {
          project: run.project,
        }).then(
          (ledger) => {
            entries = ledger.entries.map((entry, number) => ({ ...entry, number })).reverse();
            problem = '';
          },
          (error: unknown) => (problem = message(error)),
        );
      },
      Math.max(0, read + PAUSE_MS - Date.now()),
    );
    return () => clearTimeout(timer);
  });
</script>

<div class="stack tight">
  <p class="row">
    <Command text="orch runs ledger {runName(run)} --verify" />
    <span class="quiet">compares it on all servers</span>
  </p>
  {#if problem}<p class="bad" role="alert">{problem}</p>{/if}
  <Table
    label="Ledger"
    rows={entries}
    id={(row: Entry) => String(row.number)}
    empty="Nothing has happened yet."
    columns={[
      { title: 'Time' },
      { title: 'Step', value: (row) => row.step ?? '' },
      { title: 'What', value: (row) => row.what },
      { title: 'By', value: (row) => row.by ?? '', wide: true },
      { title: 'Details', wide: true },
      { title: 'Hash', wide: true },
    ]}
  >
    {#snippet cells(row: Entry)}
      <td><time datetime={row.at}>{clock(row.at, now.ms)}</time></td>
      <td>{row.step || 'the run'}</td>
      <td>{row.what}</td>
      <td class="wide">{row.by}</td>
      <td class="wide quiet" title={localTimes(row.text)}>{localTimes(row.text)}</td>
      <td class="wide">
        <code title={row.hash}>{row.hash.replace(/^sha256:/, '').slice(0, 12)}</code>
      </td>
    {/snippet}
  </Table>
</div>
