<!-- Alerts, silences, receivers and rules. -->
<script lang="ts">
  import type { Alert } from '../lib/alerts';
  import type { Schemas } from '../lib/api';
  import { endSilence, pairs, silence, switchRule, testReceiver } from '../lib/notifications';
  import { now } from '../lib/now.svelte';
  import { place } from '../lib/place.svelte';
  import { range } from '../lib/range.svelte';
  import { Resource, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { age, clock, count, flags, until } from '../lib/words';
  import ActionButton from '../parts/ActionButton.svelte';
  import AlertList from '../parts/AlertList.svelte';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import Loaded from '../parts/Loaded.svelte';
  import SearchBox from '../parts/SearchBox.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Silence = Schemas['SilenceRow'];
  type Receiver = Schemas['ReceiverRow'];
  /** The rules of a group may have the same name. */
  type Rule = Schemas['AlertRuleRow'] & { id: string };
  const POLL_MS = 5_000;
  const ERRORS_MAX = 5;
  const scope = { project: session.project };
  const all = new Resource(async (signal) => {
    const [alerts, silences, receivers, rules] = await Promise.all([
      list<Alert>('/v1/alerts', scope, signal),
      list<Silence>('/v1/silences', scope, signal),
      list<Receiver>('/v1/receivers', scope, signal),
      list<Schemas['AlertRuleRow']>('/v1/alert-rules', scope, signal),
    ]);
    return {
      alerts,
      silences,
      receivers,
      rules: rules.map((rule, at) => ({ ...rule, id: String(at) })),
    };
  }, POLL_MS);

  const find = $derived(place.query.get('find')?.toLowerCase() ?? '');
  const fits = (row: Alert | Rule) =>
    [row.name, row.project, row.file, row.state, ...pairs(row.labels)]
      .join(' ')
      .toLowerCase()
      .includes(find);
  const owner = (row: Silence | Receiver) => row.project ?? '(cluster)';
  const matched = (row: Silence | Receiver) =>
    [...pairs(row.matchers), ...(row.filters ?? [])].join(', ') || 'any';
  const source = (row: Rule) => [row.project, row.file].filter(Boolean).join('/') || 'built-in';
  const health = (row: Rule) => ({ ok: 'healthy', err: 'failing' })[row.health] ?? row.health;
</script>

<div class="stack">
  <Heading title="Alerts" about="What is firing, what to do, and where it is sent.">
    <div>
      <SearchBox name="find" label="Find alerts and rules" placeholder="Find a name or a label" />
    </div>
    <ActionButton action={silence(scope.project)} />
  </Heading>
  <Loaded of={all}>
    {#snippet content({ alerts, silences, receivers, rules })}
      {const failing = $derived(rules.filter((row) => row.last_error && fits(row)))}
      {#if alerts.some(fits)}
        <AlertList alerts={alerts.filter(fits)} />
      {:else}
        <p class="card">{alerts.length ? 'No alert fits.' : 'No alerts are firing or pending.'}</p>
      {/if}
      {#each failing.slice(0, ERRORS_MAX) as row (row.id)}
        <p class="callout bad">Rule {row.name} ({source(row)}) is failing: {row.last_error}</p>
      {/each}
      {#if failing.length > ERRORS_MAX}
        <p class="bad">
          {count(failing.length - ERRORS_MAX, 'more rule is', 'more rules are')} failing.
        </p>
      {/if}

      <section class="stack tight">
        <h2>Silences</h2>
        <Table
          label="Silences"
          order="silences"
          rows={silences}
          id={(row: Silence) => String(row.id)}
          empty="No silences."
          columns={[
            { title: 'Alert', value: (row) => row.alert },
            { title: 'Project', value: owner, wide: true },
            { title: 'Labels', wide: true },
            { title: 'Comment', wide: true },
            { title: 'By', value: (row) => row.created_by, wide: true },
            { title: 'Firing', value: (row) => row.firing, number: true, wide: true },
            { title: 'Ends', value: (row) => row.until, number: true },
            { title: 'Actions', number: true },
          ]}
        >
          {#snippet cells(row: Silence)}
            <td>{row.alert || 'any'}{row.starts_at ? `, from ${row.starts_at}` : ''}</td>
            <td class="wide">{owner(row)}</td>
            <td class="wide">{matched(row)}</td>
            <td class="wide rest">{row.comment}</td>
            <td class="wide">{row.created_by}</td>
            <td class="number wide">{row.firing}</td>
            <td class="number" title={until(now.ms, row.until)}>{clock(row.until, now.ms)}</td>
            <td class="number"><ActionButton action={endSilence(row)} text="End" /></td>
          {/snippet}
        </Table>
      </section>

      <section class="stack tight">
        <h2>Receivers</h2>
        {#each receivers as row (`${owner(row)}/${row.name}`)}
          {#if row.error && row.failed_at}
            <p class="callout bad">
              Delivery to {row.name} failed {age(now.ms, row.failed_at)} ago: {row.error}
            </p>
          {/if}
        {/each}
        <Table
          label="Receivers"
          order="receivers"
          rows={receivers}
          id={(row: Receiver) => `${owner(row)}/${row.name}`}
          empty={scope.project
            ? 'No receivers in this project. Those of the cluster also get its alerts.'
            : 'No receivers: alerts are not sent anywhere. Add one with: orch alert receiver put NAME --webhook URL'}
          columns={[
            { title: 'Receiver', value: (row) => row.name },
            { title: 'State', value: (row) => row.state },
            { title: 'Type', value: (row) => row.type, wide: true },
            { title: 'Project', value: owner, wide: true },
            { title: 'Labels', wide: true },
            { title: 'Queued', value: (row) => row.queued, number: true, wide: true },
            {
              title: 'Last delivery',
              value: (row) => row.delivered_at ?? '',
              number: true,
              wide: true,
            },
            { title: 'Actions', number: true },
          ]}
        >
          {#snippet cells(row: Receiver)}
            <td>{row.name}</td>
            <td><State word={row.state} /></td>
            <td class="wide">{row.type}</td>
            <td class="wide">{owner(row)}</td>
            <td class="wide rest">{matched(row)}</td>
            <td class="number wide">
              {row.queued}
              {#if row.dropped}<span class="bad">({row.dropped} dropped)</span>{/if}
            </td>
            <td class="number wide">
              {row.delivered_at ? `${age(now.ms, row.delivered_at)} ago` : 'never'}
            </td>
            <td class="number"><ActionButton action={testReceiver(row)} text="Test" /></td>
          {/snippet}
        </Table>
      </section>

      <section class="stack tight">
        <h2>Rules</h2>
        <Table
          label="Rules"
          rows={rules.filter(fits)}
          id={(row: Rule) => row.id}
          empty="No rule fits."
          columns={[
            { title: 'Rule', value: (row) => row.name },
            { title: 'State', value: (row) => row.state },
            { title: 'Health', value: health, wide: true },
            { title: 'File', value: source, wide: true },
            { title: 'Condition', wide: true },
            { title: 'For', number: true, wide: true },
            { title: 'Actions', number: true },
          ]}
        >
          {#snippet cells(row: Rule)}
            <td>{row.name}</td>
            <td><State word={row.state} />{row.alerts > 1 ? ` (${row.alerts})` : ''}</td>
            <td class="wide" title={row.last_error}>
              {#if row.state !== 'disabled'}<State word={health(row)} />{/if}
            </td>
            <td class="wide">{source(row)}</td>
            <td class={['wide rest', { mono: row.file }]}>{row.expr}</td>
            <td class="number wide">{row.for.match(/[1-9]/) ? row.for : '–'}</td>
            <td class="number">
              {#if row.type === 'builtin'}
                {const action = $derived(switchRule(row, scope.project))}
                <ActionButton {action} text={action.confirm} />
              {:else if session.may('read:metrics')}
                <a
                  href={range.link('/ui/metrics', { query: row.expr })}
                  aria-label="Query of {row.name}"
                >
                  Query
                </a>
              {/if}
            </td>
          {/snippet}
        </Table>
      </section>
    {/snippet}
  </Loaded>
  <Commands
    manual="alerts"
    commands={{
      'List alerts': `orch alert ls${flags(scope)}`,
      'Add rules': `orch alert put rules.yaml${flags(scope)}`,
      'Add a receiver': `orch alert receiver put NAME --webhook URL${flags(scope)}`,
    }}
  />
</div>
