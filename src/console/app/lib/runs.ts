/** What can be done to runs of workflows, each with its command. */
import { type Schemas, send } from './api';
import type { Action, Field, Values } from './ask.svelte';
import { go } from './place.svelte';
import { jobName, quoted, runName, runPath, valueText } from './words';

type Run = { project: string; id: string };

/** A value that is asked for: an input of a workflow, or a part of an answer. */
interface Wanted {
  type: string;
  default?: unknown;
  choices?: unknown[];
}

function field(name: string, { type, default: usual, choices }: Wanted): Field {
  const value = usual === undefined ? '' : valueText(usual);
  if (choices?.length) {
    const texts = choices.map(valueText);
    return { name, label: name, kind: 'choice', choices: texts, value: value || (texts[0] ?? '') };
  }
  if (type === 'boolean') {
    return { name, label: name, kind: 'check', value: value === 'true' ? 'yes' : '' };
  }
  const hint = usual === undefined ? 'required' : undefined;
  return {
    name,
    label: type === 'json' ? `${name} (JSON)` : name,
    kind: type === 'number' ? 'value' : 'text',
    value,
    hint,
  };
}

/** What was filled in, without what is the same as the default. The server reads texts as the wanted type. */
function filled(wanted: Record<string, Wanted>, values: Values): [string, string][] {
  return Object.entries(wanted).flatMap(([name, one]): [string, string][] => {
    const typed = values[name] ?? '';
    const text = one.type === 'boolean' && !one.choices?.length ? String(typed !== '') : typed;
    const usual = one.default === undefined ? undefined : valueText(one.default);
    return text === (usual ?? '') ? [] : [[name, text]];
  });
}

function flags(flag: string, pairs: [string, string][]): string {
  return pairs.map(([name, text]) => ` ${flag} ${quoted(`${name}=${text}`)}`).join('');
}

/** The inputs of a workflow, from its job file. */
export function inputs(spec: unknown): Record<string, Wanted> {
  const { inputs = {} } = spec as { inputs?: Record<string, string | Wanted> };
  const wanted = (one: string | Wanted) => (typeof one === 'string' ? { type: one } : one);
  return Object.fromEntries(Object.entries(inputs).map(([name, one]) => [name, wanted(one)]));
}

export function start(
  of: { project: string; job: string },
  wanted: Record<string, Wanted>,
): Action {
  const name = jobName(of);
  return {
    title: `Start ${name}`,
    confirm: 'Start',
    needs: 'control:job',
    fields: Object.entries(wanted).map(([name, one]) => field(name, one)),
    command: (values) => `orch runs start ${name}${flags('-i', filled(wanted, values))}`,
    run: async (values) => {
      const json = { job: of.job, inputs: Object.fromEntries(filled(wanted, values)) };
      const reply = await send('POST', '/v1/runs', { query: { project: of.project }, json });
      const started = (await reply.json()) as Schemas['RunRow'];
      go(runPath(started));
      return `${runName(started)} started`;
    },
  };
}

const ANSWERS = {
  approve: ['Approve', 'approved'],
  reject: ['Reject', 'rejected'],
  signal: ['Signal', 'signalled'],
} as const;

export function answer(of: Run, step: Schemas['StepRow'], verb: keyof typeof ANSWERS): Action {
  const [title, done] = ANSWERS[verb];
  const name = runName(of);
  const asked = verb === 'reject' ? {} : (step.answers ?? {});
  const wanted = Object.fromEntries(Object.entries(asked).map(([name, type]) => [name, { type }]));
  return {
    title: `${title} ${step.step} of ${name}`,
    confirm: title,
    needs: 'control:job',
    danger: verb === 'reject',
    fields: Object.entries(wanted).map(([name, one]) => field(name, one)),
    command: (values) =>
      `orch runs ${verb} ${name} ${step.step}${flags('--answer', filled(wanted, values))}`,
    run: async (values) => {
      const answers = Object.fromEntries(filled(wanted, values));
      const json = { step: step.step, yes: verb !== 'reject', answers };
      const path = `/v1/runs/${encodeURIComponent(of.id)}/answer`;
      await send('POST', path, { query: { project: of.project }, json });
      return `${step.step} of ${name} ${done}`;
    },
  };
}

const CONTROLS = {
  pause: ['Pause', 'No more steps start until it is resumed. Those that run go on.', 'paused'],
  resume: ['Resume', 'Steps start again.', 'resumed'],
  cancel: ['Cancel', 'Ends it for good, and stops its tasks.', 'cancelled'],
} as const;

async function change(project: string, json: Schemas['ControlRuns']): Promise<void> {
  await send('POST', '/v1/runs/control', { query: { project }, json });
}

export function control(of: Schemas['RunRow'], verb: keyof typeof CONTROLS): Action {
  const [title, text, done] = CONTROLS[verb];
  const name = runName(of);
  return {
    title: `${title} ${name}`,
    confirm: title,
    text,
    needs: 'control:job',
    danger: verb === 'cancel',
    command: () => `orch runs ${verb} ${name}`,
    run: async () => {
      await change(of.project, { action: verb, job: of.job, run: of.run });
      return `${name} ${done}`;
    },
  };
}

/** All runs of a workflow, and its schedules. */
export function controlAll(of: { project: string; job: string }, verb: 'pause' | 'resume'): Action {
  const [title, , done] = CONTROLS[verb];
  const name = jobName(of);
  return {
    title: `${title} all runs of ${name}`,
    confirm: title,
    text:
      verb === 'pause'
        ? 'Its schedules start no runs, and no more steps start, until it is resumed.'
        : 'Its schedules start runs again, and steps of paused runs go on.',
    needs: 'control:job',
    command: () => `orch runs ${verb} ${name}`,
    run: async () => {
      await change(of.project, { action: verb, job: of.job });
      return `${name} ${done}`;
    },
  };
}

/** Runs steps again: those that have failed, or from one on. */
export function retry(of: Run, from?: string): Action {
  const name = runName(of);
  return {
    title: from ? `Retry ${name} from ${from}` : `Retry ${name}`,
    confirm: 'Retry',
    text: from
      ? `Runs ${from} again, and all steps that need it.`
      : 'Runs the steps again that have failed, and all that need them.',
    needs: 'control:job',
    command: () => `orch runs retry ${name}${from ? ` --from ${from}` : ''}`,
    run: async () => {
      const path = `/v1/runs/${encodeURIComponent(of.id)}/retry`;
      await send('POST', path, { query: { project: of.project }, json: { from } });
      return from ? `${name} runs again from ${from}` : `${name} runs again`;
    },
  };
}
