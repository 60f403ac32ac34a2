import { expect, test } from 'vitest';
import { candidates, completionAt } from './completion';

test('the cursor is at a metric, a label or a value', () => {
  expect(completionAt('up{a="{"} + rate(no')).toMatchObject({ label: '__name__', prefix: 'no' });
  expect(completionAt('up{a="}", in')).toEqual({ label: '', metric: 'up', prefix: 'in' });
  expect(completionAt('up{name=~"shop/')).toEqual({ label: 'name', metric: 'up', prefix: 'shop/' });
  expect(completionAt('sum by (a, ')).toMatchObject({ label: '', prefix: '' });
  for (const text of ['up[5m', 'up > 1', 'up{a="b"', ''])
    expect(completionAt(text)).toBeUndefined();
});

test('names that begin with the prefix come first', () => {
  expect(candidates(['node_Mem', 'up', 'memory'], 'mem')).toEqual(['memory', 'node_Mem']);
});
