<!-- A job file or a Compose file: its mistakes are marked, and it is planned before it runs. -->
<script lang="ts">
  import { onMount } from 'svelte';
  import type { Editor } from '../heavy/editor';
  import { Refused, type Schemas, message, send } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { go } from '../lib/place.svelte';
  import { submitted } from '../lib/releases';
  import { session } from '../lib/session.svelte';
  import { count, jobPath, projectPath } from '../lib/words';
  import Plan from './Plan.svelte';

  type Props = { project?: string; text: string; hasVariables?: boolean };
  let { project, text, hasVariables = false }: Props = $props();
  let variables = $state('');
  let box: HTMLElement;
  let editor: Editor | undefined;
  let problems = $state.raw<Schemas['FieldProblem'][]>([]);
  let refusal = $state('');
  let plan = $state.raw<Schemas['PlanReply']>();
  let works = $state(false);
  /** Undefined until the server has asked for that consent. */
  let acceptsEmpty = $state<boolean>();

  // A plan holds for one project, and its variables.
  $effect(() => {
    void [project, variables];
    forgetPlan();
  });

  onMount(() => {
    let ended = false;
    void import('../heavy/editor').then((heavy) => {
      if (ended) return;
      editor = heavy.editor(box, text, forgetPlan, () => void (plan ? run() : look()));
      editor.focus();
    });
    return () => {
      ended = true;
      editor?.end();
    };
  });

  function forgetPlan(): void {
    [plan, acceptsEmpty] = [undefined, undefined];
  }
  async function ask<T>(path: string): Promise<T | undefined> {
    works = true;
    try {
      const file = {
        name: 'the file',
        text: editor?.text() ?? text,
        variables: variables.trim() ? variables : undefined,
      };
      const sent = {
        json: { files: [file], accept_empty: acceptsEmpty || undefined },
        query: { project },
      };
      const reply = (await (await send('POST', path, sent)).json()) as T;
      [refusal, problems] = ['', []];
      return reply;
    } catch (error) {
      refusal = message(error);
      problems = error instanceof Refused ? error.problems : [];
      if (error instanceof Refused && error.reason === 'empty_volume') acceptsEmpty = false;
      return undefined;
    } finally {
      editor?.mark(problems);
      works = false;
    }
  }
  async function look(): Promise<void> {
    plan = await ask<Schemas['PlanReply']>('/v1/plan/release');
  }
  async function run(): Promise<void> {
    const done = await ask<Schemas['SubmitReply']>('/v1/releases');
    const job = done?.jobs[0];
    if (!done || !job) return;
    talk.say(submitted(done, plan?.jobs.flatMap((one) => one.warnings) ?? []));
    const [release, other] = done.releases ?? [];
    if (release && !other && session.may('read:project')) go(projectPath(release.project));
    else go(done.jobs.length > 1 ? '/ui/jobs' : jobPath(job));
  }
</script>

<div class="stack">
  <div class="editor" bind:this={box}></div>
  {#if hasVariables}
    <label class="stack tight">
      Variables of a Compose file, as in .env
      <textarea rows="3" spellcheck="false" autocomplete="off" bind:value={variables}></textarea>
    </label>
  {/if}
  {#if refusal}
    <div class="card stack tight" role="alert">
      <p class="bad">
        {problems.length ? `${count(problems.length, 'mistake')} in the job file` : refusal}
      </p>
      {#if problems.length > 0}
        <ul>
          {#each problems as problem, at (at)}
            <li>
              {#if problem.line}line {problem.line}:{/if}
              {problem.field}
              {problem.message}
            </li>
          {/each}
        </ul>
      {/if}
      {#if acceptsEmpty !== undefined}
        <label><input type="checkbox" bind:checked={acceptsEmpty} /> Start without the data</label>
      {/if}
    </div>
  {/if}
  {#if plan}<Plan {plan} />{/if}
  <div class="row">
    {#if plan}
      <button class="first" disabled={works} onclick={run}>
        Run {count(plan.jobs.length, 'job')}
      </button>
    {:else}
      <button class="first" disabled={works} onclick={look}>Plan</button>
    {/if}
    <span class="quiet">
      Ctrl-Enter; from a shell: <code>orch {plan ? 'run' : 'plan'} FILE</code>
    </span>
  </div>
</div>

<style>
  .editor {
    min-height: 260px;
    border: 1px solid var(--line);
    border-radius: var(--round);
    overflow: hidden;
    background: var(--card);
  }
  .editor :global(.cm-editor) {
    min-height: 260px;
    max-height: 65vh;
  }
  ul {
    margin: 0;
    padding-left: 18px;
  }
</style>
