<!-- The steps of a deployment, and both versions' figures in its current or last check. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';

  let { row }: { row: Schemas['DeploymentRow'] } = $props();
</script>

{#if row.steps}
  {const { all, done, check } = $derived(row.steps)}
  <ol aria-label="Steps">
    {#each all as step, index (index)}
      <li class={{ quiet: index > done }} aria-current={index === done ? 'step' : undefined}>
        {step}{index < done ? ' ✓' : ''}
      </li>
    {/each}
  </ol>
  {#if check}
    <table>
      <thead>
        <tr>
          <th>Step {check.step}, {check.seconds} s</th>
          <th>Version {row.from}</th>
          <th>Version {row.version}</th>
          <th>Result</th>
          <th>Limit</th>
        </tr>
      </thead>
      <tbody>
        {#each check.criteria as criterion (criterion.name)}
          <tr>
            <td>{criterion.name}</td>
            <td>{criterion.old}</td>
            <td>{criterion.new}</td>
            <td>{criterion.result}</td>
            <td>{criterion.limit}</td>
          </tr>
        {/each}
      </tbody>
    </table>
  {/if}
{/if}

<style>
  ol {
    display: flex;
    flex-wrap: wrap;
    gap: 4px 16px;
    margin: 0;
    padding: 0;
    list-style-position: inside;
  }
  [aria-current] {
    font-weight: 600;
  }
</style>
