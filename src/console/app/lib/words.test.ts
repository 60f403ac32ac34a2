import { expect, test, vi } from 'vitest';
import {
  age,
  axisTime,
  bytes,
  cores,
  count,
  flags,
  jobName,
  jobPath,
  localTimes,
  portLabel,
  quoted,
  replicaName,
  runPath,
  sentence,
  span,
  until,
} from './words';

vi.stubEnv('TZ', 'Europe/Berlin');

test('a date on a time axis does not look like a time', () => {
  const midnight = Date.parse('2026-12-29T23:00:00Z') / 1000;
  expect([midnight - 3600, midnight].map((at) => axisTime(at, 3600))).toEqual(['23:00', 'Dec 30']);
});

test('numbers are written as by the command line', () => {
  const now = Date.parse('2026-12-01T12:00:00Z');
  expect(age(now, '2026-12-01T11:59:58Z')).toBe('2s');
  expect(age(now, '2026-12-01T09:10:00Z')).toBe('2h');
  expect(age(now, '2026-12-01T13:00:00Z')).toBe('0s');
  expect([0, 900, 1536, 64 * 1024 ** 2, 1.5 * 1024 ** 3].map(bytes)).toEqual([
    '0 B',
    '900 B',
    '1.5 KiB',
    '64 MiB',
    '1.5 GiB',
  ]);
  expect(count(1, 'job')).toBe('1 job');
  expect(count(12_000, 'replica')).toBe('12,000 replicas');
});

test('durations have two units', () => {
  const ms = [850, 42_000, 65_000, 12_000_000, 200_000_000];
  expect(ms.map((ms) => span(0, ms))).toEqual(['850ms', '42s', '1m 05s', '3h 20m', '2d 07h']);
  expect(until(0, '1970-01-01T00:05:00Z')).toBe('in 5m');
  expect(until(1_000, '1970-01-01T00:00:00Z')).toBe('now');
});

test('commands are read by a shell as they are meant', () => {
  expect(quoted('tag=1.4-rc/2')).toBe('tag=1.4-rc/2');
  expect(quoted("why=it's $late")).toBe(`'why=it'\\''s $late'`);
});

test('what has a button needs no command', () => {
  const waits = 'waits for approval';
  const message = `${waits}; orch runs approve shop/release.1 ship`;
  expect(sentence({ message, summary: waits })).toBe(waits);
  expect(sentence({ message: 'approved' })).toBe('approved');
});

test('names have a project unless it is the default one', () => {
  expect(jobName({ project: 'default', job: 'web' })).toBe('web');
  expect(replicaName({ project: 'shop', job: 'web', index: 2 })).toBe('shop/web.2');
  expect(jobPath({ project: 'shop', job: 'web' }, 'logs')).toBe('/ui/jobs/shop/web/logs');
  expect(runPath({ project: 'shop', id: 'web.2' }, 'ledger')).toBe('/ui/runs/shop/web.2/ledger');
});

test('small amounts of CPU are millicores', () => {
  expect([0, 0.0002, 0.004, 0.25, 0.9999, 1.5].map(cores).join(' ')).toBe('0m <1m 4m 250m 1 1.5');
});

test('times in sentences are local', () => {
  const local = (text: string) => localTimes(text, Date.parse('2026-07-01T12:00:00Z'));
  expect(local('until 13:58:11 UTC, next at 2026-07-01T14:08:00.000Z')).toBe(
    'until 15:58:11, next at 16:08:00',
  );
  expect(local('at 23:30:00 UTC on 2026-12-01')).toBe('at 2026-12-02 00:30:00');
  for (const same of ['@daily (UTC)', '99:00:00 UTC', 'orch logs --since 2026-07-01T14:08:00Z']) {
    expect(local(same)).toBe(same);
  }
});

test('empty options are left out', () => {
  expect(flags({ project: '', node: undefined, allow: 'a b' })).toBe(" --allow 'a b'");
});

test('an unnamed port is called by its number', () => {
  expect(['port-8000', 'http', 'port-a'].map(portLabel)).toEqual(['8000', 'http', 'port-a']);
});
