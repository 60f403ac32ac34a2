<!-- What a run and its steps have spent, and the action that raises their budgets. -->
<script lang="ts">
  import { type Schemas, send } from '../lib/api';
  import { type Action, type Field, talk } from '../lib/ask.svelte';
  import { session } from '../lib/session.svelte';
  import { runName } from '../lib/words';

  let { run, rows }: { run: Schemas['RunRow']; rows: Schemas['Spending'][] } = $props();

  function raise({ step, limits }: Schemas['Spending']): Action {
    const [target, names] = [`${runName(run)} ${step}`.trim(), Object.keys(limits)];
    return {
      title: `Raise the budget of ${target}`,
      confirm: 'Raise',
      needs: 'control:job',
      fields: names.map((name): Field => ({
        name,
        label: name,
        kind: 'value',
        required: true,
        value: String(limits[name]),
      })),
      command: (values) =>
        `orch runs approve ${target} --budget ${names.map((name) => `${name}=${values[name]}`).join()}`,
      run: async (values) => {
        const raised = Object.fromEntries(names.map((name) => [name, Number(values[name])]));
        await send('POST', `/v1/runs/${encodeURIComponent(run.id)}/budget`, {
          query: { project: run.project },
          json: { step: step || null, limits: raised },
        });
        return `Budget of ${target} raised`;
      },
    };
  }
</script>

{#snippet line(row: Schemas['Spending'])}
  <p>
    <span class="quiet">{row.step || 'Spent'}:</span>
    {row.message}
    {#if Object.keys(row.limits).length > 0 && run.state !== 'succeeded' && session.may('control:job')}
      <button onclick={() => talk.ask(raise(row))}>Raise budget</button>
    {/if}
  </p>
{/snippet}

{#each rows.filter((row) => !row.step) as row (row.step)}{@render line(row)}{/each}
{#if rows.some((row) => row.step)}
  <details>
    <summary>Spending by step</summary>
    {#each rows.filter((row) => row.step) as row (row.step)}{@render line(row)}{/each}
  </details>
{/if}
