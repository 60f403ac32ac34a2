<!-- The commands that belong to a page, by what they do, and its page of the manual. -->
<script lang="ts">
  import Command from './Command.svelte';
  let { commands, manual }: { commands: Record<string, string>; manual: string } = $props();
</script>

<section class="stack tight">
  <div class="row apart">
    <h2>From a shell</h2>
    <a href="/ui/manual/{manual}">Manual: {manual.split('#')[0]}</a>
  </div>
  <dl>
    {#each Object.entries(commands) as [what, text] (what)}
      <div>
        <dt class="quiet">{what}</dt>
        <dd><Command {text} /></dd>
      </div>
    {/each}
  </dl>
</section>

<style>
  section {
    margin-top: 8px;
    padding-top: 16px;
    border-top: 1px solid var(--line);
  }
  dl {
    display: flex;
    flex-wrap: wrap;
    gap: 12px 24px;
    margin: 0;
  }
  dd {
    margin: 4px 0 0;
  }
</style>
