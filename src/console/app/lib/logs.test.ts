import { expect, test } from 'vitest';
import { highlighted, joined, pattern, structured, unseen } from './logs';

test('a match is highlighted across colours', () => {
  const marked = (grep: string) =>
    highlighted('\x1b[31mERROR\x1b[0m payment', pattern(grep))
      .map(({ text, match }) => (match ? `[${text}]` : text))
      .join('');
  expect(['or pay', 'r', 'x*', '('].map(marked)).toEqual([
    'ERR[OR][ pay]ment',
    'E[R][R]O[R] payment',
    'ERROR payment',
    'ERROR payment',
  ]);
});

test('a long line is joined across chunks and other replicas', () => {
  const partial = new Map();
  expect(
    joined(
      [
        { id: 'a1', line: 'be', more: true },
        { id: 'a2', line: 'x' },
      ],
      partial,
    ),
  ).toMatchObject([{ line: 'x' }]);
  expect(joined([{ id: 'a1', line: 'gin' }], partial)).toMatchObject([{ line: 'begin' }]);
});

test('the overlap of pages keeps a simultaneous line of another replica', () => {
  const [known, other] = [
    { id: 'a1', at: '1' },
    { id: 'a2', at: '1' },
  ];
  expect([known, other].filter(unseen([known]))).toEqual([other]);
});

test('JSON is folded without rounding IDs', () => {
  expect(structured('{"id":9007199254740993,"msg":"paid"}')).toMatchObject({
    message: 'paid',
    rest: 'id=9007199254740993',
  });
  expect(structured('{no json')).toBeUndefined();
});
