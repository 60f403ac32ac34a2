/** What can be done to silences, built-in rules and receivers, each with its command. */
import type { Alert } from './alerts';
import { type Schemas, send } from './api';
import type { Action } from './ask.svelte';
import { count, flags, quoted } from './words';

const needs = 'write:alert';
const linesOf = (text = '') =>
  text
    .split('\n')
    .map((line) => line.trim())
    .filter(Boolean);
const where = (project?: string) =>
  project ? `in the project ${project}` : 'in the whole cluster';

export function pairs(labels: Record<string, string>): string[] {
  return Object.entries(labels).map(([name, value]) => `${name}=${value}`);
}

/** The labels that tell an alert from others of its rule and project. */
export function ownLabels({ labels, project }: Alert): string[] {
  const common = ['alertname', 'severity', project && 'orch_project'];
  return pairs(labels).filter((pair) => !common.includes(pair.split('=')[0]));
}

/** One matcher a line, as `--match` takes them. The server reads those that are not equalities. */
export function parseMatchers(text?: string): {
  matchers: Record<string, string>;
  filters: string[];
} {
  const [all, filters] = [new Map<string, string>(), [] as string[]];
  for (const line of linesOf(text)) {
    const [, name, value = ''] = /^([^=!\s]+)\s*=(?!~)\s*"?(.*?)"?$/.exec(line) ?? [];
    if (!name) filters.push(line);
    else if (all.has(name))
      throw new Error(`Labels: ${name} is given twice, and all must match; remove one`);
    else all.set(name, value);
  }
  return { matchers: Object.fromEntries(all), filters };
}

export function silence(project?: string, of?: Alert): Action {
  return {
    title: of ? `Silence ${of.name}` : 'New silence',
    confirm: 'Silence',
    text: `Matching alerts ${where(project)} keep firing, but are not sent to receivers.`,
    needs,
    fields: [
      ...(of
        ? []
        : [{ name: 'alert', label: 'Alert', value: '', hint: 'CrashLoop; empty for any' }]),
      { name: 'duration', label: 'Duration', value: '2h', required: true },
      {
        name: 'labels',
        label: 'Labels',
        kind: 'lines',
        value: of ? ownLabels(of).join('\n') : '',
        hint: 'One LABEL=VALUE a line, also with !=, =~ or !~; empty for all alerts of this name',
      },
      { name: 'comment', label: 'Comment', value: '' },
    ],
    command: ({ alert = of?.name, duration, labels, comment }) =>
      [
        `orch alert silence${alert ? ` ${quoted(alert)}` : ''}`,
        flags({ for: duration }),
        ...linesOf(labels).map((match) => flags({ match })),
        flags({ comment, project }),
      ].join(''),
    run: async ({ alert = of?.name, duration, labels, comment }) => {
      const json = { alert, duration, comment, ...parseMatchers(labels) };
      const reply = await send('POST', '/v1/silences', { query: { project }, json });
      const { firing } = (await reply.json()) as Schemas['SilenceRow'];
      return `${alert || 'matching alerts'} silenced for ${duration} (${count(firing, 'firing alert')})`;
    },
  };
}

export function endSilence({ id, alert }: Schemas['SilenceRow']): Action {
  return {
    title: `End silence ${id}${alert ? ` of ${alert}` : ''}`,
    confirm: 'End',
    text: 'Receivers get the alerts that it has held back and that still fire.',
    needs,
    command: () => `orch alert unsilence ${id}`,
    run: async () => {
      await send('DELETE', `/v1/silences/${id}`);
      return `silence ${id} ended`;
    },
  };
}

export function switchRule({ name, state }: Schemas['AlertRuleRow'], project?: string): Action {
  const confirm = state === 'disabled' ? 'Enable' : 'Disable';
  const verb = confirm.toLowerCase();
  return {
    title: `${confirm} ${name}`,
    confirm,
    text: `${confirm}s the rule ${where(project)}. A project's setting takes precedence over the cluster's.`,
    needs,
    command: () => `orch alert ${verb} ${name}${flags({ project })}`,
    run: async () => {
      await send('POST', `/v1/alert-rules/${name}/${verb}`, { query: { project } });
      return `${name} ${verb}d ${where(project)}`;
    },
  };
}

export function testReceiver({ name, project }: Schemas['ReceiverRow']): Action {
  return {
    title: `Test ${name}`,
    confirm: 'Send',
    text: 'Sends the alert TestAlert to this receiver, once.',
    needs,
    command: () => `orch alert receiver test ${name}${flags({ project })}`,
    run: async () => {
      const reply = await send('POST', `/v1/receivers/${name}/test`, {
        query: { project: project ?? undefined },
      });
      const { error } = (await reply.json()) as Schemas['ReceiverRow'];
      if (error) throw new Error(`TestAlert was not delivered: ${error}`);
      return `TestAlert delivered to ${name}`;
    },
  };
}
