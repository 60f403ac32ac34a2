import { expect, test } from 'vitest';
import { type EventRow, detailOf, fold, oncePerRestart, outcome } from './events';
import { iso } from './range';

const event = (minute: number, change: string): EventRow => ({
  index: minute,
  at: iso(minute * 60_000),
  kind: 'allocation',
  subject: 'web.0',
  allocation: 'a1',
  state: 'running',
  health: 'unhealthy',
  change,
});
const minutes = (events: EventRow[]) => events.map(({ index }) => index);
const events = [
  event(60, 'exited'),
  event(3, 'restarted'),
  event(2, 'exited'),
  event(1, 'restarted'),
];

test('repeats are folded unless they are far apart', () => {
  expect(fold(events).map(minutes)).toEqual([[60], [3, 1], [2]]);
});

test('each restart has one mark', () => {
  expect(minutes(oncePerRestart(events))).toEqual([1, 2, 60]);
});

test('the number of a release is not shown as a version', () => {
  expect(detailOf({ ...event(1, 'started'), kind: 'release', version: 3 })).toBe('');
});

test('a row shows what has changed', () => {
  expect(outcome({ ...event(1, 'health'), health: 'healthy', message: 'stopping' })).toBe(
    'readiness',
  );
  expect(['health', 'stopping', 'status'].map((change) => outcome(event(1, change)))).toEqual([
    'unhealthy',
    'stopping',
    'running',
  ]);
});
