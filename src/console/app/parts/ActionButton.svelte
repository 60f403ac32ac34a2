<!-- Opens the dialog of an action; absent without its permission. -->
<script lang="ts">
  import { type Action, talk } from '../lib/ask.svelte';
  import { session } from '../lib/session.svelte';

  interface Props {
    action: Action;
    /** The short text of a button in a row; the action's title begins with it. */
    text?: string;
  }
  let { action, text }: Props = $props();
</script>

{#if session.may(action.needs)}
  <button
    class={text ? ['small', { danger: action.danger }] : 'first'}
    aria-label={text && action.title}
    onclick={() => talk.ask(action)}
  >
    {text ?? action.title}
  </button>
{/if}
