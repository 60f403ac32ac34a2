/** What can be done to tokens and roles, each with its command. */
import { type Schemas, send } from './api';
import type { Action } from './ask.svelte';
import { flags, localTimes, quoted } from './words';

const words = (text = '') => text.split(/[\s,]+/).filter(Boolean);
const rolePath = (name: string) => `/v1/roles/${encodeURIComponent(name)}`;
const PROJECT = { name: 'project', label: 'Project', value: '', hint: 'empty: the whole cluster' };

export function createToken(): Action {
  const choices = ['viewer', 'operator', 'developer', 'admin', 'none'];
  const given = (role?: string) => (role === 'none' ? undefined : role);
  return {
    title: 'New token',
    confirm: 'Create',
    needs: 'write:token',
    fields: [
      { name: 'name', label: 'Name', value: '', required: true },
      { name: 'role', label: 'Role', value: 'viewer', kind: 'choice', choices },
      PROJECT,
      { name: 'allow', label: 'Further permissions', value: '', hint: 'for example exec:job' },
      { name: 'ttl', label: 'Valid for', value: '90d', hint: 'empty: it never expires' },
    ],
    command: ({ name, role, project, allow, ttl }) =>
      `orch token create ${quoted(name || 'NAME')}` +
      flags({ role: given(role), project, allow: words(allow).join(), ttl }),
    run: async ({ name, role, project, allow, ttl }) => {
      const json = {
        name,
        role: given(role),
        project: project || undefined,
        allow: words(allow),
        ttl: ttl || undefined,
      };
      const reply = await send('POST', '/v1/tokens', { json });
      const { secret } = (await reply.json()) as Schemas['TokenCreated'];
      return secret ? { text: `Token ${name} was created.`, secret } : `token ${name} created`;
    },
  };
}

export function revokeToken(name: string, own: boolean): Action {
  return {
    title: `Revoke ${name}`,
    confirm: 'Revoke',
    text: `Requests with this token are refused at once.${own ? ' You are logged in with it.' : ''}`,
    needs: 'write:token',
    danger: true,
    command: () => `orch token revoke ${quoted(name)}`,
    run: async () => {
      await send('DELETE', `/v1/tokens/${encodeURIComponent(name)}`);
      if (own) location.reload();
      return `token ${name} revoked`;
    },
  };
}

export function join(role: 'agent' | 'server' | 'proxy'): Action {
  return {
    title: `Add a ${role === 'agent' ? 'node' : role}`,
    confirm: 'Create join token',
    text: 'Creates a join token, and shows the command to run on the new host.',
    needs: 'write:token',
    fields: [
      { name: 'ttl', label: 'Valid for', value: '24h', required: true },
      { name: 'uses', label: 'Hosts', value: '1', kind: 'number', hint: 'empty: any number' },
    ],
    command: ({ ttl, uses }) => `orch token join${flags({ role, ttl, uses })}`,
    run: async ({ ttl, uses }) => {
      const json = { role, ttl, uses: uses ? Number(uses) : undefined };
      const reply = await send('POST', '/v1/join-tokens', { json });
      const { servers, token, expires_at } = (await reply.json()) as Schemas['JoinTokenCreated'];
      return {
        text: localTimes(`Run this on the new host before ${expires_at}.`),
        secret: `orch ${role} --join ${servers.join()} --token ${token}`,
      };
    },
  };
}

export function putRole(old?: Schemas['RoleRow']): Action {
  return {
    title: old ? `Edit role ${old.name}` : 'New role',
    confirm: 'Save',
    text: 'A rule is VERB:KIND or VERB:KIND:PATTERN. The rules replace those of a role with this name, at once.',
    needs: 'write:role',
    fields: [
      ...(old ? [] : [{ name: 'name', label: 'Name', value: '', required: true }]),
      {
        name: 'rules',
        label: 'Rules',
        value: old?.rules.join('\n') ?? '',
        kind: 'lines',
        hint: 'read:job\nwrite:job:web-*',
        required: true,
      },
    ],
    command: ({ name = old?.name, rules }) =>
      `orch role put ${[name || 'NAME', ...words(rules)].map(quoted).join(' ')}`,
    run: async ({ name = old?.name ?? '', rules }) => {
      await send('PUT', rolePath(name), { json: { rules: words(rules) } });
      return `role ${name} saved`;
    },
  };
}

export function removeRole(name: string): Action {
  return {
    title: `Remove role ${name}`,
    confirm: 'Remove',
    needs: 'write:role',
    danger: true,
    command: () => `orch role rm ${name}`,
    run: async () => {
      await send('DELETE', rolePath(name));
      return `role ${name} removed`;
    },
  };
}

export function bind(role: string, chosen = ''): Action {
  return {
    title: `Bind role ${role}`,
    confirm: 'Bind',
    text: 'Gives the role to user:ISSUER/NAME, group:ISSUER/NAME, token:NAME or job:NAME.',
    needs: 'write:role',
    fields: [
      { name: 'subject', label: 'Subject', value: '', required: true },
      { ...PROJECT, value: chosen },
    ],
    command: ({ subject, project }) =>
      `orch role bind ${role} ${quoted(subject || 'SUBJECT')}${flags({ project })}`,
    run: async ({ subject, project }) => {
      await send('POST', `${rolePath(role)}/bind`, {
        json: { subject, project: project || undefined },
      });
      return `role ${role} bound to ${subject}`;
    },
  };
}

export function unbind(role: string, { subject, project }: Schemas['BindingRow']): Action {
  return {
    title: `Unbind role ${role} from ${subject}`,
    confirm: 'Unbind',
    needs: 'write:role',
    danger: true,
    command: () => `orch role unbind ${role} ${quoted(subject)}${flags({ project })}`,
    run: async () => {
      await send('POST', `${rolePath(role)}/unbind`, { json: { subject, project } });
      return `role ${role} unbound from ${subject}`;
    },
  };
}
