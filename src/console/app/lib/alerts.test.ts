import { expect, test } from 'vitest';
import { type Alert, byJob, covers, headline, suppressedLast } from './alerts';
import { parseMatchers } from './notifications';

const alert = (name: string, more: Partial<Alert> = {}) =>
  ({
    name,
    fingerprint: name,
    project: 'shop',
    file: '',
    suppressed: '',
    labels: { orch_project: 'shop', orch_job: 'web' },
    ...more,
  }) as Alert;
const lost = alert('NodeLost', { project: null, labels: { instance: 'n1' } });
const silenced = alert('JobDown', { silence: 1, suppressed: 'silenced' });

test('an alert replaces only the notice of the same failure', () => {
  const web = {
    kind: 'job',
    project: 'shop',
    name: 'web',
    urgency: 'failing',
    sentence: '',
  } as const;
  expect(covers(alert('CrashLoop'), web)).toBe(true);
  expect(covers(lost, { ...web, kind: 'node', name: 'n1' })).toBe(true);
  expect(covers(lost, { ...web, kind: 'node', name: 'n2' })).toBe(false);
  expect(covers(alert('Anomaly'), web)).toBe(false);
  expect(covers(alert('CrashLoop', { file: 'own' }), web)).toBe(false);
  expect(covers(alert('CrashLoop'), { ...web, project: 'lab' })).toBe(false);
  expect(covers(alert('CrashLoop'), { ...web, urgency: 'waiting' })).toBe(false);
});

test('the alerts of a job are one entry, led by one that is not silenced', () => {
  const all = [silenced, lost, alert('CrashLoop')];
  expect(byJob(suppressedLast(all))).toEqual([[lost], [all[2], silenced]]);
  expect(headline(all, 1)).toBe('3 alerts are firing (1 silenced); 1 other thing needs attention');
});

test('a silence takes equal labels, and leaves other matchers to the server', () => {
  const matchers = { a: 'x y', b: 'c=d' };
  expect(parseMatchers(' a="x y"\n\nb = c=d\na=~b')).toEqual({ matchers, filters: ['a=~b'] });
  expect(() => parseMatchers('a=1\na=2')).toThrow();
});
