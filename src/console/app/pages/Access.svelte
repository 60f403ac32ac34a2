<!-- API tokens, and roles with their bindings. -->
<script lang="ts">
  import { bind, createToken, putRole, removeRole, revokeToken, unbind } from '../lib/access';
  import type { Schemas } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { Resource, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { age, count, until } from '../lib/words';
  import ActionButton from '../parts/ActionButton.svelte';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import Loaded from '../parts/Loaded.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Token = Schemas['TokenRow'];
  function allowed<Row>(permission: string, path: string): Resource<Row[]> | undefined {
    if (!session.who?.secure || !session.may(permission)) return undefined;
    return new Resource((signal) => list<Row>(path, {}, signal));
  }
  const tokens = allowed<Token>('read:token', '/v1/tokens');
  const roles = allowed<Schemas['RoleRow']>('read:role', '/v1/roles');
  /** Roles themselves belong to the cluster: a project's administrator only binds them. */
  const editsRoles = session.own.length === 0 && session.who?.permissions.includes('write:role');

  const scoped = (what: string, project?: string | null) =>
    project ? `${what} in ${project}` : what;
  const grants = (row: Token) =>
    [
      row.role,
      ...(row.allow ?? []),
      ...(row.bindings ?? []).map(({ role, project }) => scoped(role, project)),
      ...Object.entries(row.member_of ?? {}).map(([project, role]) => scoped(role, project)),
    ]
      .filter((grant, at, all) => grant && all.indexOf(grant) === at)
      .join(', ');
</script>

<div class="stack">
  <Heading title="Tokens and roles" about="Who can use the API, and what each may do." />
  {#if !session.who?.secure}
    <p class="callout">
      This cluster checks no tokens: it runs with <code>--insecure</code> or as
      <code>orch dev</code>. Anyone who reaches its ports controls it. See
      <a href="/ui/manual/security#make-a-running-cluster-secure">how to secure a cluster</a>.
    </p>
  {/if}
  {#if tokens}
    <section class="stack tight">
      <div class="row apart">
        <h2>Tokens</h2>
        <ActionButton action={createToken()} />
      </div>
      <Loaded of={tokens}>
        {#snippet content(rows)}
          <Table
            label="Tokens"
            {rows}
            id={(row: Token) => row.name}
            empty="No tokens."
            columns={[
              { title: 'Token', value: (row) => row.name },
              { title: 'Allows', value: grants },
              { title: 'Project', value: (row) => row.project ?? '', wide: true },
              { title: 'Expires', value: (row) => row.expires_at ?? 'never', wide: true },
              { title: 'Created', value: (row) => row.created_at, wide: true },
              { title: 'Actions', number: true },
            ]}
          >
            {#snippet cells(row: Token)}
              {const own = $derived(row.name === session.who?.name)}
              <td>{row.name} <span class="quiet">{own ? '(you)' : row.user}</span></td>
              <td>{grants(row) || '–'}</td>
              <td class={['wide', { quiet: !row.project }]}>{row.project ?? '(all)'}</td>
              <td class="wide">
                {#if row.expired}<State word="failed" text="expired" />{:else}{row.expires_at
                    ? until(now.ms, row.expires_at)
                    : 'never'}{/if}
              </td>
              <td class="wide">
                {age(now.ms, row.created_at)} ago <span class="quiet">by {row.created_by}</span>
              </td>
              <td class="number">
                <ActionButton action={revokeToken(row.name, own)} text="Revoke" />
              </td>
            {/snippet}
          </Table>
        {/snippet}
      </Loaded>
    </section>
  {/if}
  {#if roles}
    <section class="stack tight">
      <div class="row apart">
        <h2>Roles</h2>
        {#if editsRoles}<ActionButton action={putRole()} />{/if}
      </div>
      <Loaded of={roles}>
        {#snippet content(rows)}
          <ul class="card" aria-label="Roles">
            {#each rows as role (role.name)}
              <li>
                <h3>{role.name}</h3>
                <details open={!role.built_in}>
                  <summary class="quiet">
                    {count(role.rules.length, 'rule')}{role.built_in ? ', built in' : ''}
                  </summary>
                  <code>{role.rules.join(', ')}</code>
                </details>
                <div class="stack tight">
                  {#each role.bindings as binding (scoped(binding.subject, binding.project))}
                    <p class="row">
                      {scoped(binding.subject, binding.project)}
                      <ActionButton action={unbind(role.name, binding)} text="Unbind" />
                    </p>
                  {:else}<p class="quiet">no bindings</p>{/each}
                </div>
                <div class="row actions">
                  <ActionButton action={bind(role.name, session.project)} text="Bind" />
                  {#if editsRoles && !role.built_in}
                    <ActionButton action={putRole(role)} text="Edit" />
                    {#if role.bindings.length === 0}<ActionButton
                        action={removeRole(role.name)}
                        text="Remove"
                      />{/if}
                  {/if}
                </div>
              </li>
            {/each}
          </ul>
        {/snippet}
      </Loaded>
    </section>
  {/if}
  <Commands
    manual="access"
    commands={{
      'List tokens': 'orch token ls',
      'List roles': 'orch role ls',
      'Show your permissions': 'orch whoami',
    }}
  />
</div>

<style>
  ul.card {
    margin: 0;
    padding: 0;
  }
  li {
    display: grid;
    grid-template-columns: 130px 1fr 1.4fr 190px;
    gap: 4px 16px;
    align-items: baseline;
    padding: 6px 12px;
    overflow-wrap: anywhere;
  }
  li + li {
    border-top: 1px solid var(--line);
  }
  summary {
    padding: 2px 0;
    cursor: pointer;
  }
  .actions {
    justify-content: flex-end;
    gap: 4px;
  }
  @media (max-width: 1000px) {
    li {
      grid-template-columns: 1fr auto;
    }
    .actions {
      grid-area: 1 / 2;
    }
    details,
    li .stack {
      grid-column: 1 / -1;
    }
  }
</style>
