/** What can be done to jobs, projects and nodes, each with its command. */
import { type Schemas, get, send } from './api';
import type { Action, Field } from './ask.svelte';
import { count, jobName } from './words';

type Job = { project: string; job: string };

function path(of: Job, verb = ''): string {
  return `/v1/jobs/${encodeURIComponent(of.job)}${verb && `/${verb}`}`;
}

async function change(method: string, of: Job, verb: string, json?: unknown) {
  const reply = await send(method, path(of, verb), { query: { project: of.project }, json });
  return (await reply.json()) as Schemas['JobChanged'];
}

export function scale(of: Job, replicas: number): Action {
  const name = jobName(of);
  return {
    title: `Scale ${name}`,
    confirm: 'Scale',
    text: 'Removed replicas keep their named volumes. Data is not copied to new replicas.',
    needs: 'control:job',
    fields: [{ name: 'replicas', label: 'Replicas', value: String(replicas), kind: 'number' }],
    command: ({ replicas }) => `orch scale ${name}=${replicas}`,
    run: async ({ replicas }) => {
      const { warnings = [] } = await change('PUT', of, 'scale', { replicas: Number(replicas) });
      return [`${name} scaled to ${replicas}`, ...warnings].join('. Warning: ');
    },
  };
}

export function restart(of: Job): Action {
  const name = jobName(of);
  return {
    title: `Restart ${name}`,
    confirm: 'Restart',
    text: 'Replaces all replicas, a few at a time. Named volumes keep their data; files outside of volumes are lost. A stopped job is started again.',
    needs: 'control:job',
    command: () => `orch restart ${name}`,
    run: async () => `${name} restarts as version ${(await change('POST', of, 'restart')).version}`,
  };
}

/** The consent that the server asks for if a job would get an empty volume. */
export const ACCEPT_EMPTY: Field = {
  name: 'empty',
  label: 'Start even with an empty volume in place of one with data',
  value: '',
  kind: 'check',
};

export function rollback(of: Job, version?: number): Action {
  const name = jobName(of);
  const to = version === undefined ? 'the last healthy version' : `version ${version}`;
  return {
    title: `Roll back ${name}`,
    confirm: 'Roll back',
    text: `Replaces all replicas with ${to}. Data in volumes is not rolled back.`,
    needs: 'control:job',
    fields: [ACCEPT_EMPTY],
    command: ({ empty }) =>
      `orch rollback ${name}${version === undefined ? '' : ` --to ${version}`}${empty ? ' --accept-empty' : ''}`,
    dryRunsAtOnce: true,
    dryRun: async () => {
      const target = (await versions(of)).find((row) =>
        version === undefined ? row.is_rollback_target : row.version === version,
      );
      return [
        `${name} returns to ${target ? `version ${target.version}` : to}`,
        ...(target?.rollback_warnings ?? []).map((warning) => `Warning: ${warning}`),
      ];
    },
    run: async ({ empty }) => {
      const done = await change('POST', of, 'rollback', {
        version,
        accept_empty: empty ? true : undefined,
      });
      return `${name} rolls back as version ${done.version}`;
    },
  };
}

export function stop(of: Job, framework = false): Action {
  const name = jobName(of);
  return {
    title: `Stop ${name}`,
    confirm: 'Stop',
    text: framework
      ? 'Stops all tasks and removes the framework. It cannot subscribe with its ID again.'
      : 'Stops all replicas. A stopped job can be started again, unless it is deleted. Named volumes keep their data either way.',
    needs: 'write:job',
    danger: true,
    fields: [
      {
        name: 'purge',
        label: 'Delete the job, its history and its anonymous volumes',
        value: '',
        kind: 'check',
      },
    ],
    command: ({ purge }) => `orch stop ${name}${purge ? ' --purge' : ''}`,
    run: async ({ purge }) => {
      const query = { project: of.project, purge: purge ? true : undefined };
      await send('DELETE', path(of), { query });
      return purge ? `${name} stops and is deleted` : `${name} stops`;
    },
  };
}

type Verb = 'promote' | 'pause' | 'resume' | 'abort';

const DEPLOYMENT: Record<Verb, [string, string, string]> = {
  promote: [
    'Promote',
    'Completes the deployment: the new version replaces the old one.',
    'promoted',
  ],
  pause: ['Pause', 'No more replicas are replaced until it is resumed.', 'paused'],
  resume: ['Resume', 'Continues the deployment.', 'resumed'],
  abort: [
    'Abort',
    'Ends the deployment and reverts to the last healthy version. Data in volumes is not reverted.',
    'aborted',
  ],
};

export function deploy(deployment: Schemas['DeploymentRow'], verb: Verb): Action {
  const [title, text, done] = DEPLOYMENT[verb];
  const name = jobName(deployment);
  return {
    title: `${title} version ${deployment.version} of ${name}`,
    confirm: title,
    text,
    needs: 'control:job',
    danger: verb === 'abort',
    command: () => `orch deploy ${verb} ${name}`,
    run: async () => {
      await send('POST', `/v1/deployments/${deployment.id}/${verb}`);
      return `version ${deployment.version} of ${name} ${done}`;
    },
  };
}

export function startProject(name: string): Action {
  return {
    title: `Start ${name}`,
    confirm: 'Start',
    text: 'Makes the project active: its replicas are placed.',
    needs: 'write:project',
    command: () => `orch project start ${name}`,
    run: async () => {
      await send('POST', `/v1/projects/${encodeURIComponent(name)}/start`);
      return `project ${name} is active`;
    },
  };
}

export function pauseProject(name: string): Action {
  return {
    title: `Pause ${name}`,
    confirm: 'Pause',
    text: 'Nothing new is placed until the project is started again.',
    needs: 'write:project',
    fields: [{ name: 'stop', label: 'Also stop what runs', value: '', kind: 'check' }],
    command: ({ stop }) => `orch project pause ${name}${stop ? ' --stop' : ''}`,
    run: async ({ stop }) => {
      const query = { stop: stop ? true : undefined };
      await send('POST', `/v1/projects/${encodeURIComponent(name)}/pause`, { query });
      return `paused project ${name}, ${stop ? 'stopping' : 'keeping'} its replicas`;
    },
  };
}

export function drain(node: string): Action {
  return {
    title: `Drain ${node}`,
    confirm: 'Drain',
    text: 'Moves its replicas to other nodes with their volumes, a few at a time, and places no new work on it. A replica whose data does not move stays, and stops at the deadline.',
    needs: 'write:node',
    fields: [
      { name: 'deadline', label: 'Deadline', value: '', hint: 'for example 10m; empty: none' },
      { name: 'keep', label: 'Leave volumes without move: auto here', value: '', kind: 'check' },
    ],
    command: ({ deadline, keep }) =>
      `orch node drain ${node}${deadline ? ` --deadline ${deadline}` : ''}${keep ? ' --no-move-volumes' : ''}`,
    run: async ({ deadline, keep }) => {
      const json = { deadline: deadline || undefined, move_volumes: !keep };
      await send('POST', `/v1/nodes/${encodeURIComponent(node)}/drain`, { json });
      return `${node} drains`;
    },
  };
}

export function eligible(node: string, on: boolean): Action {
  return {
    title: on ? `Use ${node}` : `Keep new work from ${node}`,
    confirm: on ? 'Use again' : 'Stop new work',
    text: on
      ? 'Ends a drain; new replicas can be placed on the node.'
      : 'What runs there stays; nothing new is placed on the node.',
    needs: 'write:node',
    command: () => `orch node eligible ${node} ${on ? 'on' : 'off'}`,
    run: async () => {
      const json = { eligible: on };
      await send('POST', `/v1/nodes/${encodeURIComponent(node)}/eligibility`, { json });
      return on ? `${node} takes new work` : `${node} takes no new work`;
    },
  };
}

export function removeNode(node: string): Action {
  return {
    title: `Remove ${node}`,
    confirm: 'Remove',
    text: 'For a node that will not come back. Its replicas are placed elsewhere, but its data is not: those with a named volume wait until you restore or reset it.',
    needs: 'write:node',
    danger: true,
    fields: [{ name: 'off', label: 'Its host is switched off', value: '', kind: 'check' }],
    command: ({ off }) => `orch node remove ${node}${off ? ' --switched-off' : ''}`,
    run: async ({ off }) => {
      const query = { switched_off: off ? true : undefined };
      await send('DELETE', `/v1/nodes/${encodeURIComponent(node)}`, { query });
      return `${node} removed`;
    },
  };
}

export function revokeNode(node: string): Action {
  return {
    title: `Revoke ${node}`,
    confirm: 'Revoke',
    text: "Refuses the node's certificate at once. Its replicas count as lost and are replaced; those with a named volume wait for their data.",
    needs: 'write:token',
    danger: true,
    command: () => `orch node revoke ${node}`,
    run: async () => {
      await send('POST', `/v1/nodes/${encodeURIComponent(node)}/revoke`);
      return `the certificate of ${node} is revoked`;
    },
  };
}

export function rebalance(): Action {
  return {
    title: 'Rebalance',
    confirm: 'Rebalance',
    text: 'Moves replicas for better packing or spread.',
    needs: 'write:node',
    command: () => 'orch rebalance',
    run: async () => {
      const reply = await send('POST', '/v1/rebalance', { json: {} });
      const { moves } = (await reply.json()) as Schemas['RebalanceReply'];
      return moves.length === 0 ? 'nothing to move' : `moving ${count(moves.length, 'replica')}`;
    },
  };
}

/** Whether a job exists and can be read. */
export function exists(of: Job): Promise<boolean> {
  return send('GET', path(of), { query: { project: of.project } }).then(
    () => true,
    () => false,
  );
}

/** A version of a job as people wrote it. */
export async function jobFile(of: Job, version?: number): Promise<string> {
  const query = { project: of.project, version };
  const headers = { accept: 'application/yaml' };
  return (await send('GET', path(of, 'spec'), { query, headers })).text();
}

export async function versions(of: Job) {
  const query = { project: of.project, limit: 100 };
  type Versions = { items: Schemas['JobVersionRow'][] };
  return (await get<Versions>(path(of, 'versions'), query)).items;
}
