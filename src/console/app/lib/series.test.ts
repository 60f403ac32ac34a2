import { expect, test } from 'vitest';
import { aligned, gridOf, namesOf } from './series';

test('an hour has every measurement that is still kept', () => {
  const grid = (days: number) =>
    gridOf({ from: 0, to: 3_600_000, live: false }, days * 86_400_000, 480);
  expect([1, 3, 40].map(grid)).toMatchObject([
    { step: 15, window: 45 },
    { step: 300, window: 900 },
    { step: 3600 },
  ]);
});

test('gaps stay gaps', () => {
  expect(
    aligned(
      {
        metric: {},
        values: [
          [0, '0'],
          [30, 'NaN'],
          [45, '2'],
        ],
      },
      { start: 0, end: 45, step: 15, window: 45 },
    ),
  ).toEqual([0, null, null, 2]);
});

test('curves are named by what differs', () => {
  expect(
    namesOf([
      { a: 'x', b: '1' },
      { a: 'x', b: '2' },
    ]),
  ).toEqual(['1', '2']);
});
