<!-- A command for a shell, to copy. -->
<script lang="ts">
  import { talk } from '../lib/ask.svelte';
  let { text, label }: { text: string; label?: string } = $props();

  async function copy(): Promise<void> {
    try {
      await navigator.clipboard.writeText(text);
      talk.say('copied');
    } catch {
      // Browsers allow it on secure pages alone.
      getSelection()?.selectAllChildren(code);
      talk.say('selected; copy it with Ctrl-C');
    }
  }
  let code: HTMLElement;
</script>

<span class="command">
  <code bind:this={code}>{text}</code>
  <button
    type="button"
    class="plain"
    onclick={copy}
    aria-label={label ?? `Copy the command ${text}`}
  >
    Copy
  </button>
</span>

<style>
  .command {
    display: inline-flex;
    align-items: center;
    justify-content: space-between;
    max-width: 100%;
    background: var(--raised);
    border-radius: 6px;
    padding-left: 9px;
  }
  code {
    overflow-wrap: anywhere;
    padding: 3px 0;
  }
  button {
    padding: 2px 9px;
    min-height: 28px;
    color: var(--quiet);
  }
</style>
