/** Events as rows of a list and as marks in charts and logs. */
import type { Schemas } from './api';
import type { Mark } from './series';

export type EventRow = Schemas['EventRow'];

/** Repeats that are further apart are separate rows. */
const REPEAT_MS = 600_000;

/** Groups equal events. Input, groups and their members are newest first. */
export function fold(events: EventRow[]): [EventRow, ...EventRow[]][] {
  const groups: [EventRow, ...EventRow[]][] = [];
  const open = new Map<string, EventRow[]>();
  for (const event of events) {
    const key = JSON.stringify({ ...event, index: 0, at: '', allocation: '' });
    const group = open.get(key);
    if (group && Date.parse(group.at(-1)?.at ?? '') - Date.parse(event.at) <= REPEAT_MS) {
      group.push(event);
    } else {
      const first: [EventRow] = [event];
      groups.push(first);
      open.set(key, first);
    }
  }
  return groups;
}

/** What has changed. A row also has the state and health that have not. */
export function outcome(event: EventRow): string {
  if (event.change === 'health') {
    // A healthy replica with a message is no longer ready, for example since it is being stopped.
    if (event.health === 'healthy') return event.message ? 'readiness' : 'healthy';
    return event.health === 'unhealthy' ? 'unhealthy' : `health ${event.health}`;
  }
  if (['status', 'state', 'message'].includes(event.change)) return event.state ?? event.change;
  return event.change;
}

/** Oldest first, without restarts whose exit is among the events, which are newest first. */
export function oncePerRestart(events: EventRow[]): EventRow[] {
  const exited = new Set<unknown>();
  return events.toReversed().filter((event) => {
    if (event.change === 'exited') exited.add(event.allocation);
    return event.change !== 'restarted' || !exited.delete(event.allocation);
  });
}

/** An event's message. That of an alert is its labels, which are put into words. */
export function detailOf({ kind, message, version }: EventRow): string {
  // The subject of a release has its number.
  if (kind === 'release') return message ?? '';
  if (kind !== 'alert' || !message?.startsWith('{'))
    return message || (version ? `version ${version}` : '');
  const labels = new Map(
    [...message.matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)].map(([, name, value]) => [name, value]),
  );
  return Object.entries({ orch_job: 'job', instance: 'on', severity: 'severity' })
    .flatMap(([name, word]) => (labels.has(name) ? `${word} ${labels.get(name)}` : []))
    .join(', ');
}

export function describe(event: EventRow): string {
  const detail = event.version ? `version ${event.version}` : event.message;
  return `${event.subject} ${outcome(event)}${detail ? `: ${detail}` : ''}`;
}

/** The query for the events that charts mark. */
export const MARKED = {
  kind: 'allocation,job,node',
  change:
    'exited,oom,restarted,created,updated,scaled,reverted,rolled back,configured,state,draining',
};

export function markOf(event: EventRow): Mark {
  const exit = event.failure ? 'failure' : event.change === 'exited' ? 'exit' : 'restart';
  return {
    at: Date.parse(event.at),
    kind: { job: 'deployment', node: 'node event' }[event.kind as string] ?? exit,
    tone: event.failure ? 'bad' : event.kind === 'job' ? 'link' : 'quiet',
    text: describe(event),
  };
}
