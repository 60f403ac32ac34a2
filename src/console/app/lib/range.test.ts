import { expect, test } from 'vitest';
import { canonical, iso, parseTime, resolve } from './range';

const now = new Date(2026, 10, 20, 9).getTime();

test('a time of day is the last such moment, and absolute in the address', () => {
  expect(parseTime('23:00', now)).toBe(new Date(2026, 10, 19, 23).getTime());
  for (const text of ['2:40', '2026-11-20 02:40'])
    expect(canonical(text, now)).toBe(iso(new Date(2026, 10, 20, 2, 40).getTime()));
  expect(canonical('15m', now)).toBe('now-15m');
});

test('a range has defaults, and an invalid one is refused', () => {
  expect(resolve('', '', now)).toEqual({ from: 0, to: now, live: true });
  expect(resolve('', 'now-1m', now, '1m')).toEqual({
    from: now - 120_000,
    to: now - 60_000,
    live: false,
  });
  for (const text of ['25:00', '7', '2026-13-01'])
    expect(resolve(text, '', now)).toMatch('not a valid time');
  expect(resolve('1m', '2m', now)).toMatch('not before');
});
