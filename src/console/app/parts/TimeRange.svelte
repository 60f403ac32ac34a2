<!-- Chooses the time range of the address. -->
<script lang="ts">
  import { talk } from '../lib/ask.svelte';
  import { changed, go } from '../lib/place.svelte';
  import { canonical, parseTime, pinned, resolve } from '../lib/range';
  import { range } from '../lib/range.svelte';
  import { clock } from '../lib/words';

  /** `length`: the page's default; none for everything that is kept. */
  let { length = '' }: { length?: string } = $props();
  const PRESETS: Record<string, string> = {
    '5m': '5 minutes',
    '15m': '15 minutes',
    '1h': 'hour',
    '3h': '3 hours',
    '24h': '24 hours',
    '7d': '7 days',
    '30d': '30 days',
  };
  let open = $state(false);
  let [from, to, refusal] = $state(['', '', '']);
  let box: HTMLElement;
  let opener: HTMLElement;

  const span = $derived(range.span(length));
  const resolved = $derived(resolve(range.from, range.to, Date.now()));
  const title = $derived.by(() => {
    const given = typeof resolved === 'string' ? '' : range.from;
    const last = given ? /^now-(.+)/.exec(given)?.[1] : length;
    if (span.live && last) return `Last ${PRESETS[last] ?? last}`;
    if (!span.from) return span.live ? 'Any time' : `Until ${clock(span.to, Date.now())}`;
    return `${clock(span.from, Date.now())} – ${span.live ? 'now' : clock(span.to, span.from)}`;
  });

  function toggle(): void {
    const local = (text: string) => {
      const at = parseTime(text, Date.now());
      return at && !text.startsWith('now') ? clock(at, 0) : text;
    };
    [from, to, refusal, open] = [local(range.from), local(range.to), '', !open];
  }
  function close(): void {
    open = false;
    opener.focus();
  }
  function apply(from: string, to: string): void {
    const now = Date.now();
    const span = resolve(from, to, now);
    refusal = typeof span === 'string' ? span : '';
    if (refusal) return;
    range.set({ from: canonical(from, now), to: canonical(to, now) });
    close();
  }
  /** Moves both ends, by shares of the length, but not into the future. */
  function move(begin: number, end: number): void {
    const { from, to } = range.span(length);
    const excess = Math.max(0, to + end * (to - from) - Date.now());
    const moved = pinned(from + begin * (to - from) - excess, to + end * (to - from));
    range.set(excess ? { ...moved, to: '' } : moved);
  }
  async function copy(): Promise<void> {
    const { from, to } = range.span(length);
    const link = changed(pinned(from, to));
    try {
      await navigator.clipboard.writeText(location.origin + link);
      talk.say('copied a link to this time range');
    } catch {
      // Browsers allow it on secure pages alone.
      go(link);
      talk.say('the address now has this time range; copy it from the address bar');
    }
  }
</script>

<svelte:window
  onpointerdown={(event) => (open &&= box.contains(event.target as Node))}
  onkeydown={(event) => open && event.key === 'Escape' && close()}
/>

{#snippet icon(d: string)}<svg viewBox="0 0 16 16" aria-hidden="true"><path {d} /></svg>{/snippet}
{#snippet tool(name: string, d: string, onclick: () => void, disabled = false)}
  <button aria-label={name} title={name} {disabled} {onclick}>{@render icon(d)}</button>
{/snippet}

<div class="range" bind:this={box}>
  <div class="buttons">
    {@render tool('Earlier', 'M10 3 5 8l5 5', () => move(-0.5, -0.5), !span.from)}
    <button
      class={['title', { past: !span.live }]}
      aria-label="Time range: {title}"
      aria-expanded={open}
      bind:this={opener}
      onclick={toggle}
    >
      {@render icon('M8 2a6 6 0 1 0 .01 0M8 5v3l2 2')}{title}
    </button>
    {@render tool('Later', 'm6 3 5 5-5 5', () => move(0.5, 0.5), !span.from || span.live)}
    {@render tool(
      'Zoom out',
      'M7 2a5 5 0 1 0 .01 0M5 7h4m2 4 3 3',
      () => move(-0.5, 0.5),
      !span.from,
    )}
    {@render tool('Copy link', 'M6 5H4a3 3 0 0 0 0 6h2m4-6h2a3 3 0 0 1 0 6h-2M5 8h6', copy)}
  </div>
  {#if typeof resolved === 'string'}<p class="bad" role="alert">{resolved}</p>{/if}
  {#if open}
    <div class="card menu">
      <form
        class="stack tight"
        onsubmit={(event) => {
          event.preventDefault();
          apply(from.trim(), to.trim());
        }}
      >
        <label>From <input bind:value={from} placeholder="02:30" /></label>
        <label>To <input bind:value={to} placeholder="now" /></label>
        {#if refusal}<small class="bad" role="alert">{refusal}</small>
        {:else}<small class="quiet">
            02:40, 15m or a date and time, in {Intl.DateTimeFormat().resolvedOptions().timeZone}
          </small>{/if}
        <button class="first">Apply</button>
      </form>
      <div class="presets">
        {#each Object.entries(PRESETS) as [value, text] (value)}
          <button class="plain" onclick={() => apply(value, '')}>Last {text}</button>
        {/each}
        {#if !length}<button class="plain" onclick={() => apply('', '')}>Any time</button>{/if}
      </div>
    </div>
  {/if}
</div>

<style>
  .range {
    position: relative;
    margin-left: auto;
  }
  .buttons {
    display: flex;
    justify-content: end;
  }
  .buttons button {
    display: flex;
    align-items: center;
    gap: 7px;
    padding: 4px 8px;
    margin-left: -1px;
    border-radius: 0;
  }
  .buttons button:first-child {
    border-radius: 6px 0 0 6px;
  }
  .buttons button:last-child {
    border-radius: 0 6px 6px 0;
  }
  .title {
    font-weight: 500;
    white-space: normal;
  }
  .past {
    color: var(--link);
  }
  svg {
    flex: none;
    width: 15px;
    fill: none;
    stroke: currentcolor;
    stroke-width: 1.5;
    stroke-linecap: round;
  }
  :disabled svg {
    opacity: 0.4;
  }
  .menu {
    position: absolute;
    right: 0;
    top: calc(100% + 6px);
    z-index: 3;
    display: flex;
    gap: 14px;
    width: min(390px, 100vw - 32px);
    box-shadow: 0 10px 30px #0003;
  }
  input {
    width: 100%;
  }
  .presets {
    display: grid;
    align-content: start;
    padding-left: 8px;
    border-left: 1px solid var(--line);
  }
  .presets button {
    text-align: left;
  }
</style>
