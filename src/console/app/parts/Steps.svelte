<!-- The steps of a run, each below those that it needs, with lines between them. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { type Piece, rails } from '../lib/rails';
  import { count, sentence, span, valueText } from '../lib/words';
  import State, { lookOf } from './State.svelte';

  type Step = Schemas['StepRow'];
  interface Props {
    steps: Step[];
    /** The first cell of each step, which is the only one without a matrix. */
    cells: Record<string, Schemas['CellRow'] | undefined>;
    chosen?: string;
  }
  let { steps, cells, chosen }: Props = $props();

  const rows = $derived(rails(steps.map((of) => ({ name: of.step, needs: of.needs, of }))));
  const lanes = $derived(
    1 +
      Math.max(
        0,
        ...rows.flatMap((row) => [row.lane, ...row.pieces.map(({ to }) => Number(to) || 0)]),
      ),
  );
  const WIDEST = 160;
  const apart = $derived(Math.min(18, WIDEST / lanes));
  const x = (lane: number) => 10 + lane * apart;
  /** Where the step is in its row. */
  const MIDDLE = 19;
  const height = (text: string) => (text ? 56 : 38);

  function path({ from, to }: Piece, lane: number, height: number): string {
    const [top, bottom] = [from === 'step' ? MIDDLE : 0, to === 'step' ? MIDDLE : height];
    const [start, end] = [x(from === 'step' ? lane : from), x(to === 'step' ? lane : to)];
    if (start === end) return `M${start} ${top}V${bottom}`;
    const turn = Math.min(bottom, top + MIDDLE);
    const half = (top + turn) / 2;
    return `M${start} ${top}C${start} ${half} ${end} ${half} ${end} ${turn}V${bottom}`;
  }

  /** Once it has ended, its message says it. */
  const failing = (step: Step) =>
    !step.message && step.cells_failed > 0 && `${step.cells_failed.toLocaleString('en')} failed`;

  /** What is known of a step beside its state. */
  function about(step: Step): string {
    const cell = step.cells > 1 ? undefined : cells[step.step];
    const outputs = Object.entries(cell?.outputs ?? {}).map(
      ([name, value]) => `${name}=${valueText(value)}`,
    );
    const namesAttempt = step.state === 'retrying' || step.reason_code === 'attempts_exhausted';
    const parts = [
      step.cells > 1 && `${step.cells_ended.toLocaleString('en')} of ${count(step.cells, 'cell')}`,
      step.cells > 1 && failing(step),
      sentence(step) || outputs.join(' '),
      (cell?.attempt ?? 0) > 1 && !namesAttempt && `attempt ${cell?.attempt}`,
    ];
    return parts.filter(Boolean).join(' · ');
  }

  // Where each step is in the time of the whole run.
  const begin = $derived(
    Math.min(...steps.flatMap((step) => (step.started_at ? [Date.parse(step.started_at)] : []))),
  );
  const end = (step: Step) => (step.ended_at ? Date.parse(step.ended_at) : now.ms);
  const whole = $derived(
    Math.max(1, ...steps.map((step) => (step.started_at ? end(step) - begin : 0))),
  );
  const share = (ms: number) => `${Math.max(0, (ms / whole) * 100)}%`;
</script>

<ol aria-label="Steps">
  {#each rows as { step: { of }, lane, pieces } (of.step)}
    {const text = $derived(about(of))}
    {const tall = $derived(height(text))}
    {const { tone } = $derived(lookOf(of.state, true))}
    <li class={tone}>
      <a
        href="?step={encodeURIComponent(of.step)}"
        aria-current={of.step === chosen ? 'true' : undefined}
        style:height="{tall}px"
      >
        <svg width={x(lanes - 1) + 12} height={tall} aria-hidden="true">
          {#each pieces as piece, at (at)}<path d={path(piece, lane, tall)} />{/each}
          <circle
            class={{ open: ['pending', 'running', 'queued'].includes(of.state) }}
            cx={x(lane)}
            cy={MIDDLE}
            r="5.5"
          />
        </svg>
        <span class="text">
          <span class="line">
            <span class="name">
              {of.step}
              {#if of.cells <= 1 && cells[of.step]?.node}
                <span class="node quiet">on {cells[of.step]?.node}</span>
              {/if}
            </span>
            <span class="state"><State run word={of.state} /></span>
            <span class="took quiet">
              {of.started_at && of.state !== 'pending' ? span(of.started_at, end(of)) : ''}
            </span>
            <span class="track" aria-hidden="true">
              {#if of.started_at && of.state !== 'pending'}
                <span
                  style:left={share(Date.parse(of.started_at) - begin)}
                  style:width={share(end(of) - Date.parse(of.started_at))}
                ></span>
              {/if}
            </span>
          </span>
          {#if text}<span class="about" title={text}>{text}</span>{/if}
        </span>
      </a>
    </li>
  {/each}
</ol>

<style>
  ol {
    list-style: none;
    margin: 0;
    padding: 6px;
    background: var(--card);
    border: 1px solid var(--line);
    border-radius: var(--round);
    min-width: 0;
  }
  li {
    --tone: var(--quiet);
  }
  .good {
    --tone: var(--good);
  }
  .busy {
    --tone: var(--busy);
  }
  .warn {
    --tone: var(--warn);
  }
  .bad {
    --tone: var(--bad);
  }
  ol li a {
    display: flex;
    gap: 4px;
    color: var(--text);
    border-radius: 6px;
    padding-right: 8px;
    text-decoration: none;
  }
  ol li a:hover {
    background: var(--raised);
  }
  ol li a[aria-current] {
    background: var(--raised);
    box-shadow: inset 3px 0 var(--button);
  }
  svg {
    flex: none;
  }
  path {
    fill: none;
    stroke: color-mix(in srgb, var(--quiet) 60%, transparent);
    stroke-width: 1.5;
  }
  circle {
    fill: var(--tone);
    stroke: var(--tone);
    stroke-width: 2;
  }
  circle.open {
    fill: var(--card);
  }
  .text {
    flex: 1;
    min-width: 0;
    padding-top: 8px;
  }
  .line {
    display: flex;
    gap: 12px;
    align-items: center;
  }
  .name {
    flex: 1;
    min-width: 0;
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
    font-weight: 600;
  }
  .state {
    width: 88px;
  }
  .node {
    font-weight: 400;
  }
  .took {
    width: 64px;
    text-align: right;
    white-space: nowrap;
    font-variant-numeric: tabular-nums;
  }
  .track {
    position: relative;
    flex: none;
    width: 90px;
    height: 6px;
  }
  .track span {
    position: absolute;
    height: 6px;
    min-width: 3px;
    max-width: 100%;
    border-radius: 3px;
    background: var(--tone);
    opacity: 0.7;
  }
  .about {
    display: block;
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
    color: var(--quiet);
  }
  .warn .about,
  .bad .about {
    color: var(--tone);
  }
  @media (max-width: 760px) {
    .track {
      display: none;
    }
    .node {
      display: none;
    }
    .took {
      width: 54px;
    }
  }
</style>
