<!-- Asks before something is done, and shows the command that does the same. -->
<script lang="ts">
  import { onMount } from 'svelte';
  import { message } from '../lib/api';
  import { type Action, type Credential, type Values, talk } from '../lib/ask.svelte';
  import { localTimes } from '../lib/words';
  import Command from './Command.svelte';

  let { action }: { action: Action } = $props();
  // svelte-ignore state_referenced_locally
  const fields = action.fields ?? [];
  const values: Values = $state(Object.fromEntries(fields.map(({ name, value }) => [name, value])));
  let problem = $state('');
  let credential = $state<Credential>();
  let works = $state(false);
  let lastPlan = $state.raw<{ command: string; lines: string[] }>();
  const command = $derived(action.command(values));
  /** The result of the dry run with the current values. */
  const plan = $derived(lastPlan?.command === command ? lastPlan.lines : undefined);
  let dialog: HTMLDialogElement;

  $effect(() => dialog.showModal());

  onMount(() => {
    if (action.dryRunsAtOnce) void run();
  });

  async function run(event?: SubmitEvent): Promise<void> {
    event?.preventDefault();
    works = true;
    problem = '';
    try {
      if (action.dryRun && !plan) {
        lastPlan = { command, lines: await action.dryRun(values) };
        return;
      }
      const result = await action.run(values);
      talk.completed += 1;
      if (typeof result === 'string') {
        talk.say(result);
        dialog?.close();
      } else credential = result;
    } catch (error) {
      problem = localTimes(message(error));
    } finally {
      works = false;
    }
  }
</script>

<dialog bind:this={dialog} onclose={() => (talk.asked = undefined)} aria-labelledby="asked">
  {#if credential}
    <div class="stack">
      <h2 id="asked">{action.title}</h2>
      <p role="status">{credential.text} Copy it now: it is not shown again.</p>
      <Command text={credential.secret} label="Copy" />
      <div class="row end"><button class="first" onclick={() => dialog.close()}>Done</button></div>
    </div>
  {:else}
    <form autocomplete="off" class="stack" onsubmit={run}>
      <h2 id="asked">{action.title}</h2>
      {#if action.text}<p>{action.text}</p>{/if}
      {#each fields as field (field.name)}
        {#if field.kind === 'check'}
          <label class="row">
            <input
              type="checkbox"
              checked={values[field.name] !== ''}
              onchange={(event) => (values[field.name] = event.currentTarget.checked ? 'yes' : '')}
            />
            {field.label}
          </label>
        {:else if field.kind === 'lines'}
          <label class="stack tight">
            {field.label}
            <textarea
              rows="4"
              spellcheck="false"
              placeholder={field.hint}
              required={field.required}
              bind:value={values[field.name]}></textarea>
          </label>
        {:else if field.kind === 'choice'}
          <label class="stack tight">
            {field.label}
            <select bind:value={values[field.name]}>
              {#each field.choices ?? [] as choice (choice)}<option>{choice}</option>{/each}
            </select>
          </label>
        {:else}
          <label class="stack tight">
            {field.label}
            <input
              type={field.kind === 'value' ? 'number' : (field.kind ?? 'text')}
              min={field.kind === 'number' ? 0 : undefined}
              step={field.kind === 'value' ? 'any' : undefined}
              bind:value={
                () => values[field.name] ?? '',
                (value) => (values[field.name] = String(value ?? ''))
              }
              placeholder={field.hint}
              required={field.required}
            />
          </label>
        {/if}
      {/each}
      <div class="stack tight">
        <span class="quiet">From a shell:</span>
        <Command text={command} />
      </div>
      {#if plan}
        <div class="card" role="status">
          {#each plan as line, at (at)}<p>{line}</p>{/each}
        </div>
      {/if}
      {#if problem}<p class="bad" role="alert">{problem}</p>{/if}
      <div class="row end">
        <button type="button" onclick={() => dialog.close()}>Cancel</button>
        <button class={['first', { danger: action.danger }]} disabled={works}>
          {action.dryRun && !plan ? 'Dry run' : action.confirm}
        </button>
      </div>
    </form>{/if}
</dialog>

<style>
  dialog {
    width: min(480px, calc(100vw - 24px));
    background: var(--card);
    color: var(--text);
    border: 1px solid var(--line);
    border-radius: 12px;
    padding: 20px;
  }
  dialog::backdrop {
    background: rgb(0 0 0 / 45%);
  }
  label.stack.tight {
    gap: 3px;
  }
  .card {
    overflow-wrap: anywhere;
  }
  .end {
    justify-content: flex-end;
  }
  input[type='checkbox'] {
    min-height: 0;
  }
</style>
