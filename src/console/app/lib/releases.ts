/** Releases in words, and their undo. */
import { ACCEPT_EMPTY } from './actions';
import { type Schemas, send } from './api';
import type { Action, Values } from './ask.svelte';
import { flags, jobName } from './words';

export type Release = Schemas['ReleaseRow'];

/** `3` in the default project, `shop/3` in others. */
function releaseName({ project, number }: { project: string; number: number }): string {
  return jobName({ project, job: String(number) });
}

/** What a job file has changed. `known` are the warnings that its plan has shown. */
export function submitted(reply: Schemas['SubmitReply'], known: string[]): string {
  const changed = reply.jobs.filter((job) => job.changed);
  const releases = (reply.releases ?? []).map(
    (one) => `release ${releaseName(one)} ${one.created ? 'started' : 'continues'}`,
  );
  const versions = changed.map((job) => `${jobName(job)} version ${job.version}`).join(', ');
  const result = [...releases, versions ? `submitted ${versions}` : 'no job has changed'];
  const warnings = new Set(reply.jobs.flatMap((job) => job.warnings));
  const news = [...warnings].filter((warning) => !known.includes(warning));
  return [result.join('; '), ...news].join('. Warning: ');
}

/** The jobs of a release, with those that leave. */
export function changes({ jobs, removals, hidden }: Release): string {
  const leaving = removals.filter(({ state }) => state !== 'cancelled').map(({ job }) => job);
  const names = [...jobs.map(({ job }) => job), ...(hidden ? [`${hidden} more`] : [])];
  return [names.join(', '), leaving.length > 0 && `removes ${leaving.join(', ')}`]
    .filter(Boolean)
    .join('; ');
}

/** The short ID and the subject of its commit; empty if it has none. */
export function commitLine({ commit }: Release): string {
  return commit
    ? `${commit.id.slice(0, 8)}${commit.modified ? '+changes' : ''} ${commit.subject}`
    : '';
}

/** Whether something may be left to undo; the dry run decides. An undo can have left out jobs. */
export function offersUndo({ undoing, undone_by, jobs }: Release): boolean {
  const isInUse = jobs.some(({ state }) => ['up', 'deploying', 'failed'].includes(state));
  return !undoing && (!undone_by || isInUse);
}

/** What has become of the undo of a release. */
export function undoNote({ undone_by, undo_state }: Release): string {
  const isUndone = !undo_state || undo_state === 'succeeded';
  return isUndone ? `undone by ${undone_by}` : `undo ${undone_by} ${undo_state}`;
}

function undoLines(plan: Schemas['UndoReply']): string[] {
  return [
    ...plan.returns.map(
      ({ job, type, to }) =>
        `${job} returns to version ${to}${type === 'batch' ? ', without a run' : ''}`,
    ),
    ...plan.stops.map((job) => `${job} stops when the others are up`),
    ...plan.unchanged.map((job) => `${job} has its earlier definition already`),
    ...plan.warnings.map((warning) => `Warning: ${warning}`),
  ];
}

export function undo({ project, number }: Release): Action {
  const excepted = ({ except = '' }: Values) => except.split(/[\s,]+/).filter(Boolean);
  const post = async (values: Values, dry_run: boolean) => {
    const sent = {
      query: { project },
      json: { except: excepted(values), dry_run, accept_empty: values.empty ? true : undefined },
    };
    const reply = await send('POST', `/v1/releases/${number}/undo`, sent);
    return (await reply.json()) as Schemas['UndoReply'];
  };
  return {
    title: `Undo release ${number}`,
    confirm: 'Undo',
    text: 'Returns the jobs that this release has changed, as a new release. Data and secrets stay as they are, and no migration runs.',
    needs: 'control:job',
    danger: true,
    fields: [
      { name: 'except', label: 'Jobs to leave as they are', value: '', hint: 'none' },
      ACCEPT_EMPTY,
    ],
    command: (values) =>
      `orch release undo ${number}${flags({ project })}` +
      excepted(values)
        .map((except) => flags({ except }))
        .join('') +
      (values.empty ? ' --accept-empty' : ''),
    dryRunsAtOnce: true,
    dryRun: async (values) => undoLines(await post(values, true)),
    run: async (values) => {
      const { release } = await post(values, false);
      return `release ${release} started; it undoes release ${number}`;
    },
  };
}
