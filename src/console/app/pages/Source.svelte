<!-- One source: its commit, diff, what it owns, and its history. -->
<script lang="ts">
  import { type Schemas, get } from '../lib/api';
  import { talk } from '../lib/ask.svelte';
  import { now } from '../lib/now.svelte';
  import { choose, place } from '../lib/place.svelte';
  import { Resource } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { resume, rollback, suspend, sync } from '../lib/sources';
  import { age, count, jobPath, localTimes, shortCommit, sourcePath } from '../lib/words';
  import ActionButton from '../parts/ActionButton.svelte';
  import Commands from '../parts/Commands.svelte';
  import Commit from '../parts/Commit.svelte';
  import Loaded from '../parts/Loaded.svelte';
  import SourceDiff from '../parts/SourceDiff.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Item = Schemas['SourceItemRow'];
  type Preview = Schemas['PreviewRow'];

  const POLL_MS = 2_000;

  let { project, name }: { project: string; name: string } = $props();
  const source = new Resource(
    (signal) =>
      get<Schemas['SourceStatus']>(`/v1/sources/${encodeURIComponent(name)}`, { project }, signal),
    POLL_MS,
  );
  const showsDiff = $derived(place.query.has('diff'));
  /** The diff is read again when this changes. */
  const revision = $derived(
    [source.data?.target, source.data?.synced_at, source.data?.in_sync].join(),
  );
  const isFine = (item: Item) =>
    item.state === 'synced' && (item.health ?? 'healthy') === 'healthy';
</script>

<div class="stack source">
  <div class="row apart">
    <h1 tabindex="-1">
      {project}/{name}
      {#if source.data}<State word={source.data.state} />{/if}
    </h1>
    {#if source.data}
      {const toggle = $derived((source.data.suspended ? resume : suspend)({ project, name }))}
      <div class="row">
        <button onclick={() => choose({ diff: showsDiff ? undefined : 'true' })}>
          {showsDiff ? 'Hide diff' : 'Show diff'}
        </button>
        {#if session.may(toggle.needs)}
          <button onclick={() => talk.ask(toggle)}>{toggle.title}</button>
        {/if}
        <ActionButton action={sync({ project, name })} />
      </div>
    {/if}
  </div>
  <Loaded of={source}>
    {#snippet content(status)}
      {const { every, manual, prune, signed_by, after, soak } = $derived(status.settings)}
      <div class="card stack tight">
        {#if status.state === 'failed'}
          <p>Commit <code>{shortCommit(status.target ?? '')}</code> can't be applied:</p>
        {:else}
          <p>{localTimes(status.message)}</p>
        {/if}
        {#each status.problems as { text }, index (index)}<p class="callout bad">{text}</p>{/each}
        {#if status.declined}
          <p class="callout">The last request was declined: {status.declined}</p>
        {/if}
        {#if status.notify_error}
          <p class="callout">A result was not delivered: {status.notify_error}</p>
        {/if}
        <dl class="facts">
          <dt>Applied</dt>
          <dd>
            {#if status.commit}<Commit commit={status.commit} />{:else}–{/if}
          </dd>
          <dt>In sync</dt>
          <dd>{status.in_sync ? 'yes' : 'no'}</dd>
          <dt>Health</dt>
          <dd><State word={status.health} /> {count(status.jobs, 'job')}</dd>
          <dt>Repository</dt>
          <dd><code>{status.git}</code>, ref {status.ref}, path {status.path || '/'}</dd>
          <dt>Settings</dt>
          <dd>
            {[
              `polls every ${every}`,
              status.hook && 'webhook',
              manual && 'manual',
              prune && 'prunes',
              signed_by && 'signed commits only',
              after && `after ${soak} in ${after}`,
              status.preview_of && `preview of ${status.preview_of}`,
            ]
              .filter(Boolean)
              .join(', ')}
          </dd>
          <dt>Roles</dt>
          <dd>{status.roles.join(', ') || '–'}, within the permissions of {status.put_by}</dd>
        </dl>
      </div>
      {#if showsDiff}
        <h2>Diff</h2>
        {#key revision}<SourceDiff {project} {name} />{/key}
      {/if}
      <h2>What it owns</h2>
      <Table
        label="What it owns"
        rows={[...status.items].sort((a, b) => Number(isFine(a)) - Number(isFine(b)))}
        id={(row: Item) => `${row.kind} ${row.name}`}
        empty="Nothing."
        columns={[
          { title: 'Name', value: (row) => row.name },
          { title: 'Kind', value: (row) => row.kind, wide: true },
          { title: 'State', value: (row) => row.state },
          { title: 'Health', value: (row) => row.health ?? '' },
          { title: 'Changed by', wide: true },
        ]}
      >
        {#snippet cells(row: Item)}
          <td>
            {#if row.kind === 'job'}
              <a href={jobPath({ project, job: row.name })}>{row.name}</a>
            {:else}{row.name}{/if}
          </td>
          <td class="wide">{row.kind}</td>
          <td><State word={row.state} /></td>
          <td>
            {#if row.health}<State word={row.health} />{:else}–{/if}
          </td>
          <td class="rest wide">
            {row.changed_at ? `${row.changed_by}, ${age(now.ms, row.changed_at)} ago` : '–'}
          </td>
        {/snippet}
      </Table>
      {#if status.settings.previews}
        <h2>Previews</h2>
        {#if status.previews_error}<p class="callout">{status.previews_error}</p>{/if}
        <Table
          label="Previews"
          rows={status.previews}
          id={(row: Preview) => row.branch}
          empty="No branch matches {status.settings.previews.branches}."
          columns={[
            { title: 'Branch', value: (row) => row.branch },
            { title: 'State', value: (row) => row.state },
            { title: 'Host names', wide: true },
            { title: 'Expires', wide: true },
            { title: 'Message', wide: true },
          ]}
        >
          {#snippet cells(row: Preview)}
            <td>
              {#if row.expires_at}
                <a href={sourcePath({ project: row.project, name })}>{row.branch}</a>
              {:else}{row.branch}{/if}
            </td>
            <td><State word={row.state} /></td>
            <td class="wide">{row.hosts.join(', ') || '–'}</td>
            <td class="wide">{localTimes(row.expires_at ?? '–')}</td>
            <td class="rest wide">{localTimes(row.message)}</td>
          {/snippet}
        </Table>
      {/if}
      <h2>History</h2>
      {#each status.history as row (row.number)}
        {const more = $derived(row.changed - row.changes.length)}
        <section class="card stack tight" aria-label="Sync {row.number}">
          <div class="row apart">
            <p><State word={row.state} /> <Commit commit={row.commit} /></p>
            {#if ['applied', 'blocked'].includes(row.state) && row.commit.id !== status.commit?.id}
              <ActionButton
                action={rollback(status, shortCommit(row.commit.id))}
                text="Roll back"
              />
            {/if}
          </div>
          <p class="quiet">
            {age(now.ms, row.at)} ago, {row.cause}{row.by ? ` by ${row.by}` : ''}:
            {row.changes.join(', ') || 'no changes'}{more > 0 ? `, and ${more} more` : ''}
          </p>
          {#each row.problems as { text }, index (index)}<p class="bad">{text}</p>{/each}
          {#each row.warnings as warning, index (index)}<p>Warning: {warning}</p>{/each}
        </section>
      {:else}
        <p class="quiet">No syncs.</p>
      {/each}
    {/snippet}
  </Loaded>
  <Commands
    manual="sources"
    commands={{
      'Show this source': `orch source status ${project}/${name}`,
      'Create a webhook': `orch source hook ${project}/${name}`,
    }}
  />
</div>

<style>
  .source .card {
    overflow-wrap: anywhere;
  }
</style>
