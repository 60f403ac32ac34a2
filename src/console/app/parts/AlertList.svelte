<!-- Alerts, each with what to do. -->
<script lang="ts">
  import { type Alert, alertId, byJob, jobOf, suppressedLast } from '../lib/alerts';
  import { ownLabels, silence } from '../lib/notifications';
  import { now } from '../lib/now.svelte';
  import { kept } from '../lib/place.svelte';
  import { age, clock, localTimes, nodePath, projectPath } from '../lib/words';
  import ActionButton from './ActionButton.svelte';
  import Command from './Command.svelte';
  import State from './State.svelte';

  interface Props {
    alerts: Alert[];
    /** For the top of another page: few entries, one for each job. */
    brief?: boolean;
  }
  let { alerts, brief = false }: Props = $props();
  const OTHERS_MAX = 3;
  let pages = $state(1);
  const shown = $derived(brief ? 5 : 20 * pages);
  const groups = $derived(
    brief ? byJob(suppressedLast(alerts)) : suppressedLast(alerts).map((alert): [Alert] => [alert]),
  );
  const hidden = $derived(
    groups.flatMap((group, at) => group.slice(at < shown ? 1 + OTHERS_MAX : 0)).length,
  );

  function link(alert: Alert): string | undefined {
    const { instance, server } = alert.labels;
    // In a rule file, other labels can mean anything.
    if (alert.file || jobOf(alert)) return jobOf(alert);
    if (alert.project) return projectPath(alert.project);
    return instance ? nodePath(instance) : server && '/ui/servers';
  }
  function tone({ state, suppressed, severity }: Alert): string {
    if (suppressed || state !== 'firing') return 'inactive';
    return ['page', 'critical'].includes(severity) ? 'firing' : 'notice';
  }
  const notes = ({ annotations, summary }: Alert) =>
    Object.entries(annotations).filter(
      ([name, text]) => !['action', 'command'].includes(name) && text.trim() !== summary,
    );
</script>

{#if alerts.length > 0}
  <ul class="card" aria-label="Alerts">
    {#each groups.slice(0, shown) as [alert, ...others] (alertId(alert))}
      {const { action, command } = $derived(alert.annotations)}
      {const since = $derived(alert.firing_since ?? alert.active_since)}
      <li>
        <div class="when">
          <State word={tone(alert)} text={alert.state} />
          <small class="quiet" title={clock(since, now.ms)}>for {age(now.ms, since)}</small>
        </div>
        <div class="stack tight what">
          <p>
            <strong>{alert.name}</strong>
            {#if link(alert)}<a href={link(alert)}>
                {localTimes(alert.summary)}
              </a>{:else}{localTimes(alert.summary)}{/if}
            {#if alert.suppressed}<span class="quiet">({localTimes(alert.suppressed)})</span>{/if}
          </p>
          {#if action || command}
            <p class="row">
              {#if command}<Command text={command} />{/if}
              <span class="quiet">{action}</span>
            </p>
          {/if}
          {#each others.slice(0, OTHERS_MAX) as other (alertId(other))}
            <p class="quiet">
              Also <strong>{other.name}</strong>
              {localTimes(other.summary)}
              {#if other.suppressed}({localTimes(other.suppressed)}){/if}
            </p>
          {/each}
          {#if !brief}
            {#each notes(alert) as [name, text] (name)}
              <p>
                <span class="quiet">{name}:</span>
                {#if /^https?:\/\/\S+$/.test(text)}<a href={text} target="_blank" rel="noreferrer">
                    {text}
                  </a>{:else}{text}{/if}
              </p>
            {/each}
            <small class="quiet">
              {[
                alert.severity && `severity ${alert.severity}`,
                alert.project && `project ${alert.project}`,
                alert.file && `file ${alert.file}`,
                ...ownLabels(alert),
              ]
                .filter(Boolean)
                .join(' · ')}
            </small>
          {/if}
        </div>
        {#if typeof alert.silence !== 'number'}
          <ActionButton action={silence(alert.project ?? undefined, alert)} text="Silence" />
        {/if}
      </li>
    {/each}
    {#if hidden > 0}
      <li>
        {#if brief}<a href={kept('/ui/alerts')}>More alerts</a>
        {:else}<button class="small" onclick={() => (pages *= 2)}>
            Show more ({hidden} left)
          </button>{/if}
      </li>
    {/if}
  </ul>
{/if}

<style>
  ul {
    list-style: none;
    margin: 0;
    padding: 0;
  }
  li {
    display: flex;
    flex-wrap: wrap;
    align-items: start;
    gap: 8px 12px;
    padding: 12px 16px;
  }
  li + li {
    border-top: 1px solid var(--line);
  }
  .when {
    display: grid;
    width: 110px;
  }
  .what {
    flex: 1 1 260px;
    overflow-wrap: anywhere;
  }
  .what a {
    color: inherit;
  }
  strong {
    margin-right: 4px;
    font-weight: 600;
  }
</style>
