import { expect, test } from 'vitest';
import { pieces } from './ansi';

test('colours are kept and nothing else', () => {
  expect(pieces('a \x1b[1;31mred\x1b[0m b')).toEqual([
    { text: 'a ', style: '' },
    { text: 'red', style: 'red bold' },
    { text: ' b', style: '' },
  ]);
  const text = (line: string) =>
    pieces(line)
      .map((piece) => piece.text)
      .join('');
  expect(text('\x1b]0;title\x07x\x1b[2Jy\x07z\r')).toBe('xyz');
  expect(text('a\x1b(Bb\x1b=c\x1b)0d\x1b]8;;u\x1b\\e\x1b7')).toBe('abcde');
  expect(pieces('')).toEqual([]);
});
