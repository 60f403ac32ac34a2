<!-- A state: its word, with a sign and a colour, of which neither is needed to understand it. -->
<script lang="ts" module>
  const SIGNS: Record<string, [string, string]> = {
    good: [
      '✓',
      'running complete successful succeeded ready healthy leader follower voter following finished active resolved synced applied done',
    ],
    busy: [
      '◔',
      'starting updating stopping draining probation catching_up copying cut_over deleting syncing deploying progressing verifying incomplete',
    ],
    warn: [
      '▲',
      'pending degraded unstable paused suspect retrying notice learner rolled_back out_of_sync drifted held suspended orphaned late',
    ],
    bad: ['✕', 'failed failing lost unhealthy unreachable aborted firing reverted blocked undone'],
    quiet: [
      '■',
      'stopped exited superseded left cancelled waiting inactive completed outdated discarded',
    ],
  };
  const KNOWN = new Map(
    Object.entries(SIGNS).flatMap(([tone, [sign, words]]) =>
      words.split(' ').map((word) => [word, { tone, sign }] as const),
    ),
  );
  /** What runs is not done yet, and what has not begun is no problem. */
  const OF_RUNS: Record<string, { tone: string; sign: string }> = {
    running: { tone: 'busy', sign: '◔' },
    waiting: { tone: 'warn', sign: '▲' },
    queued: { tone: 'busy', sign: '◌' },
    pending: { tone: 'quiet', sign: '○' },
    skipped: { tone: 'quiet', sign: '»' },
  };

  /** The tone and sign of a state; `run`: of a run or one of its steps. */
  export function lookOf(word: string, run: boolean): { tone: string; sign: string } {
    return (run ? OF_RUNS[word] : undefined) ?? KNOWN.get(word) ?? { tone: 'quiet', sign: '•' };
  }
</script>

<script lang="ts">
  interface Props {
    word: string;
    text?: string;
    /** Whether it is the state of a run or of one of its steps. */
    run?: boolean;
  }
  let { word, text = word, run = false }: Props = $props();
  const look = $derived(lookOf(word, run));
</script>

<span class="state {look.tone}">
  <span aria-hidden="true">{look.sign}</span>
  {text.replaceAll('_', ' ')}
</span>

<style>
  .state {
    white-space: nowrap;
    font-weight: 500;
  }
  .good {
    color: var(--good);
  }
  .busy {
    color: var(--busy);
  }
  .warn {
    color: var(--warn);
  }
  .bad {
    color: var(--bad);
  }
  .quiet {
    color: var(--quiet);
  }
</style>
