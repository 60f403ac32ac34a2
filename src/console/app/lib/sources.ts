/** What can be done to sources, each with its command. */
import { type Schemas, send } from './api';
import type { Action } from './ask.svelte';
import { flags } from './words';

type Source = { project: string; name: string };

export const sourceName = (of: Source) => `${of.project}/${of.name}`;

async function post(of: Source, verb: string, json?: unknown): Promise<string> {
  const path = `/v1/sources/${encodeURIComponent(of.name)}/${verb}`;
  const reply = await send('POST', path, { query: { project: of.project }, json });
  return `${sourceName(of)}: ${((await reply.json()) as Schemas['SourceRow']).message}`;
}

/** With a commit, it applies no other. */
export function sync(of: Source, commit?: string): Action {
  return {
    title: commit ? 'Apply this diff' : 'Sync',
    confirm: 'Sync',
    text: 'Applies the newest commit, also to reverted jobs, and undoes changes by hand.',
    needs: 'control:job',
    command: () => `orch source sync ${sourceName(of)}${flags({ commit })}`,
    run: () => post(of, 'sync', { commit }),
  };
}

export function prune(of: Source, commit: string): Action {
  return {
    title: 'Apply and prune',
    confirm: 'Prune',
    text: 'Stops the jobs, and removes all else, that this commit no longer has. Volumes stay.',
    needs: 'write:job',
    danger: true,
    command: () => `orch source sync ${sourceName(of)} --prune${flags({ commit })}`,
    run: () => post(of, 'sync', { commit, prune: true }),
  };
}

export function suspend(of: Source): Action {
  return {
    title: 'Suspend',
    confirm: 'Suspend',
    text: 'New commits are not applied, and changes by hand stay.',
    needs: 'control:job',
    fields: [{ name: 'time', label: 'For', value: '30m', hint: 'Empty: until it is resumed' }],
    command: ({ time }) => `orch source suspend ${sourceName(of)}${flags({ for: time })}`,
    run: ({ time }) => post(of, 'suspend', { for: time || undefined }),
  };
}

export function resume(of: Source): Action {
  return {
    title: 'Resume',
    confirm: 'Resume',
    text: 'Unless the source is manual, it applies new commits and undoes changes by hand.',
    needs: 'control:job',
    command: () => `orch source resume ${sourceName(of)}`,
    run: () => post(of, 'resume'),
  };
}

export function rollback(of: Source, to: string): Action {
  return {
    title: `Roll back to ${to}`,
    confirm: 'Roll back',
    text: 'Applies this commit, and holds it until a newer one has an effect. Data in volumes is not rolled back.',
    needs: 'control:job',
    command: () => `orch source rollback ${sourceName(of)} --to ${to}`,
    run: () => post(of, 'rollback', { to }),
  };
}
