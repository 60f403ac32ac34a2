<!-- One step of a run: what it waits for, what can be done, and its output. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { now } from '../lib/now.svelte';
  import { choose } from '../lib/place.svelte';
  import { answer, retry } from '../lib/runs';
  import { session } from '../lib/session.svelte';
  import {
    clock,
    count,
    jobPath,
    localTimes,
    nodePath,
    sentence,
    span,
    valueText,
  } from '../lib/words';
  import Logs from './Logs.svelte';
  import Question from './Question.svelte';
  import State from './State.svelte';
  import Table from './Table.svelte';

  type Cell = Schemas['CellRow'];
  interface Props {
    run: Schemas['RunRow'];
    step: Schemas['StepRow'];
    /** Its cells; the only one without a matrix. */
    matrix: Cell[];
    /** The number of the cell that is looked at. */
    chosen?: string;
  }
  let { run, step, matrix, chosen }: Props = $props();

  const several = $derived(step.cells > 1);
  const cell = $derived(matrix.find(({ cell }) => String(cell) === chosen) ?? matrix[0]);
  const values = (of: Cell) =>
    Object.entries(of.matrix ?? {})
      .map(([name, value]) => `${name}=${valueText(value)}`)
      .join(' ') || String(of.cell);
  const verbs = $derived(
    step.state !== 'waiting'
      ? []
      : step.kind === 'approve'
        ? (['approve', 'reject'] as const)
        : step.kind === 'signal'
          ? (['signal'] as const)
          : [],
  );
  const ended = $derived(['succeeded', 'failed', 'cancelled', 'skipped'].includes(step.state));
  const begun = $derived(step.started_at && step.state !== 'pending');
  const started = $derived(cell?.job?.split(', ')[0]);
  const upper = (word: string) => word.charAt(0).toUpperCase() + word.slice(1);
</script>

{#snippet ofCell()}
  {#if cell?.question}<Question {run} {step} question={cell.question} />{/if}
  {#if cell?.attempt}
    <dt>Attempt</dt>
    <dd>
      {cell.attempt}
    </dd>
  {/if}
  {#if cell?.cache}
    <dt>Cache</dt>
    <dd>{cell.cache.message}</dd>
  {/if}
  {#if cell?.node}
    <dt>Node</dt>
    <dd>
      {#if session.may('read:node')}
        <a href={nodePath(cell.node)}>{cell.node}</a>
      {:else}{cell.node}{/if}
    </dd>
  {/if}
  {#if started}
    <dt>Started job</dt>
    <dd>
      <a href={jobPath({ project: run.project, job: started.split('/').at(-1) ?? started })}>
        {started}
      </a>
    </dd>
  {/if}
  {#each Object.entries(cell?.outputs ?? {}) as [name, value] (name)}
    <dt>{name}</dt>
    <dd class="mono">{valueText(value)}</dd>
  {/each}
{/snippet}

<section class="stack" aria-label="Step {step.step}">
  <div class="card stack tight">
    <div class="row apart">
      <h2>{step.step} <State run word={step.state} /></h2>
      {#if session.may('control:job')}
        <div class="row">
          {#each verbs as verb (verb)}
            <button
              class={{ first: verb !== 'reject', danger: verb === 'reject' }}
              onclick={() => talk.ask(answer(run, step, verb))}
            >
              {upper(verb)}
            </button>
          {/each}
          {#if ended}
            <button onclick={() => talk.ask(retry(run, step.step))}>Retry from here</button>
          {/if}
        </div>
      {/if}
    </div>
    {#if step.message}<p class="sentence">{sentence(step)}</p>{/if}
    <dl class="facts">
      {#if step.needs.length > 0}
        <dt>Needs</dt>
        <dd>
          {#each step.needs as name, at (name)}{at ? ', ' : ''}<a
              href="?step={encodeURIComponent(name)}"
            >
              {name}
            </a>{/each}
        </dd>
      {/if}
      {#if begun && step.started_at}
        <dt>Started</dt>
        <dd>
          {clock(step.started_at, now.ms)}, {step.ended_at ? 'took' : 'for'}
          {span(step.started_at, step.ended_at ?? now.ms)}
        </dd>
      {/if}
      {#if several}
        <dt>Cells</dt>
        <dd>
          {step.cells_ended.toLocaleString('en')} of {step.cells.toLocaleString('en')} ended{step.cells_failed
            ? `, ${step.cells_failed.toLocaleString('en')} failed`
            : ''}
        </dd>
      {/if}
      {#if !several}{@render ofCell()}{/if}
    </dl>
  </div>
  {#if several}
    {#if matrix.length < step.cells}
      <p class="quiet">
        {matrix.length} of {count(step.cells, 'cell')} shown, first those that have not succeeded
      </p>
    {/if}
    <div class="cells">
      <Table
        label="Cells"
        rows={matrix}
        id={(row: Cell) => String(row.cell)}
        empty="No cell has started."
        order="cells"
        columns={[
          { title: 'Cell', value: values },
          { title: 'State', value: (row) => row.state },
          { title: 'Attempt', value: (row) => row.attempt, number: true },
          { title: 'Node', value: (row) => row.node ?? '', wide: true },
          { title: 'Message', wide: true },
        ]}
      >
        {#snippet cells(row: Cell)}
          <td title={values(row)}>
            <button
              class="plain"
              aria-pressed={row.cell === cell?.cell}
              onclick={() => choose({ step: step.step, cell: String(row.cell) })}
            >
              {values(row)}
            </button>
          </td>
          <td><State run word={row.state} /></td>
          <td class="number">{row.attempt || '–'}</td>
          <td class="wide">{row.node ?? '–'}</td>
          <td class="wide quiet" title={localTimes(row.message)}>{sentence(row)}</td>
        {/snippet}
      </Table>
    </div>
  {/if}
  {#if several && cell}
    <div class="card stack tight">
      <h3>{values(cell)} <State run word={cell.state} /></h3>
      {#if cell.message}<p class="sentence">{sentence(cell)}</p>{/if}
      <dl class="facts">{@render ofCell()}</dl>
    </div>
  {/if}
  {#if cell?.allocation && session.may('logs:job')}
    {#key cell.allocation}
      <Logs project={run.project} job={run.job} allocation={cell.allocation} />
    {/key}
  {/if}
</section>

<style>
  .sentence {
    font-size: 15px;
    overflow-wrap: anywhere;
  }
  .cells {
    max-height: 340px;
    overflow: auto;
    border-bottom: 1px solid var(--line);
    border-radius: var(--round);
  }
  .cells button {
    color: var(--link);
    padding: 0 8px;
    margin-left: -8px;
  }
  .cells button[aria-pressed='true'] {
    font-weight: 700;
    color: var(--text);
  }
</style>
