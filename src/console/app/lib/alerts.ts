/** What alerts are about, and how they relate to the rest of the Overview. */
import type { Schemas } from './api';
import { count, jobPath } from './words';

export type Alert = Schemas['AlertRow'];
type Attention = Schemas['Attention'];

/** The Overview's live view has no more alerts than this. */
const OVERVIEW_MAX = 50;
/** The built-in rules that report why a job is failing. */
const JOB_FAILURES = ['CrashLoop', 'OutOfMemory', 'JobDown', 'ReplicasUnplaced', 'DeploymentStuck'];

export const alertId = (alert: Alert) => `${alert.project}/${alert.fingerprint}`;

/** The page of an alert's job, if it has one. */
export function jobOf({ labels: { orch_project: project, orch_job: job } }: Alert) {
  return project && job ? jobPath({ project, job }) : undefined;
}

/** Whether an alert reports the same failure. */
export function covers(alert: Alert, { kind, project, name, urgency }: Attention): boolean {
  const { labels } = alert;
  if (alert.file || urgency !== 'failing') return false;
  if (kind === 'node') return alert.name === 'NodeLost' && labels.instance === name;
  if (kind === 'server') {
    return ['ServerDown', 'ServerFailing'].includes(alert.name) && labels.server === name;
  }
  return (
    kind === 'job' &&
    JOB_FAILURES.includes(alert.name) &&
    alert.project === project &&
    labels.orch_job === name
  );
}

/** Keeps the order, but moves silenced and inhibited alerts to the end. */
export function suppressedLast(alerts: Alert[]): Alert[] {
  return alerts.toSorted((a, b) => Number(a.suppressed !== '') - Number(b.suppressed !== ''));
}

/** One group for each job, and one for each other alert. */
export function byJob(alerts: Alert[]): [Alert, ...Alert[]][] {
  const groups = new Map<string, [Alert, ...Alert[]]>();
  for (const alert of alerts) {
    const key = jobOf(alert) ?? alertId(alert);
    const group = groups.get(key);
    if (group) group.push(alert);
    else groups.set(key, [alert]);
  }
  return [...groups.values()];
}

/** `others`: the number of things that need attention and have no alert. */
export function headline(firing: Alert[], others: number): string {
  const silenced = firing.filter((alert) => typeof alert.silence === 'number').length;
  return [
    firing.length >= OVERVIEW_MAX ? 'At least ' : '',
    `${count(firing.length, 'alert is', 'alerts are')} firing`,
    silenced ? ` (${silenced} silenced)` : '',
    others ? `; ${count(others, 'other thing needs', 'other things need')} attention` : '',
  ].join('');
}
