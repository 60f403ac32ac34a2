<!-- Answers the open question of a running step. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { answer } from '../lib/runs';
  import { session } from '../lib/session.svelte';

  interface Props {
    run: Schemas['RunRow'];
    step: Schemas['StepRow'];
    question: Schemas['QuestionRow'];
  }
  let { run, step, question }: Props = $props();

  function open(verb: 'signal' | 'reject', confirm: string) {
    const asking = { ...step, step: question.step, answers: { [question.name]: question.type } };
    const title = `${confirm} the question of ${question.step}`;
    talk.ask({ ...answer(run, asking, verb), title, confirm, text: question.text });
  }
</script>

{#if session.may('control:job')}
  <dt>Question</dt>
  <dd class="row">
    <button class="first" onclick={() => open('signal', 'Answer')}>Answer</button>
    <button class="danger" onclick={() => open('reject', 'Reject')}>Reject</button>
  </dd>
{/if}
