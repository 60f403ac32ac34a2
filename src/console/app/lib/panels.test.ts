import { expect, test, vi } from 'vitest';
import type { Schemas } from './api';
import { anomalyMark, jobPanels, ownPanel, ownSelector } from './panels';
import { highestReplicas } from './series';

const { get } = vi.hoisted(() => ({ get: vi.fn() }));
vi.mock('./api', () => ({ get }));

test('only ten replicas of a large job are fetched', async () => {
  const own = ['a', 'a_total'].map((name) => ownPanel(name, ownSelector('shop', 'web')));
  const queries = [...jobPanels('shop', 'web'), ...own]
    .filter((panel) => panel.perReplica)
    .map((panel) => panel.queries[''] ?? '');
  const narrow = (query: string, length: number) => {
    const result = Array.from({ length }, (_, at) => ({
      metric: { name: `w.${at}` },
      value: [0, at ? String(at) : 'NaN'],
    }));
    get.mockResolvedValue({ data: { result } });
    return highestReplicas(
      query,
      { start: 0, end: 60, step: 15, window: 45 },
      new AbortController().signal,
    );
  };
  expect(queries).toHaveLength(6);
  const names = [10, 9, 8, 7, 6, 5, 4, 3, 2, 1].map((at) => `w\\\\.${at}`).join('|');
  for (const query of queries) {
    expect(await narrow(query, 10)).toBeUndefined();
    expect(await narrow(query, 11)).toBe(query.replaceAll('{', `{name=~"${names}", `));
  }
});

test("a replica's range is not drawn on the traffic of the whole service", () => {
  const expected = (signal: string, replica?: number) =>
    anomalyMark({ signal, replica, expected_low: 1, expected_high: 2 } as Schemas['AnomalyRow'])
      .expected;
  expect([expected('cpu'), expected('memory', 0), expected('requests')]).toEqual(
    Array(3).fill([1, 2]),
  );
  expect(expected('requests', 0)).toBeUndefined();
});
