/** Log lines: joining, paging, highlighting and folding. */
import { type Piece, pieces } from './ansi';
import type { Schemas } from './api';
import { parseExact } from './json';

export type LogLine = Schemas['LogLine'];

const source = (line: LogLine) => `${line.id} ${line.task} ${line.stream}`;

/** Puts long lines together. `partial` keeps unfinished ones for the next chunk. */
export function joined(chunk: LogLine[], partial: Map<string, LogLine>): LogLine[] {
  return chunk.flatMap((piece) => {
    const begin = partial.get(source(piece));
    const line = begin ? { ...begin, line: (begin.line ?? '') + (piece.line ?? '') } : piece;
    if (piece.more) partial.set(source(piece), line);
    else partial.delete(source(piece));
    return piece.more ? [] : [line];
  });
}

/** A filter for lines that are not yet known: pages overlap, since their bounds are inclusive. */
export function unseen(known: LogLine[]): (line: LogLine) => boolean {
  const keys = new Set(known.map((line) => `${line.at} ${source(line)}`));
  return (line) => !keys.has(`${line.at} ${source(line)}`);
}

/** The search for highlighting; none if the browser's dialect lacks a part of it. */
export function pattern(grep: string): RegExp | undefined {
  try {
    return grep ? new RegExp(grep.replace(/^\(\?i\)/, ''), 'gi') : undefined;
  } catch {
    return undefined;
  }
}

/** Coloured pieces, split where matches begin and end. A match may span colours. */
export function highlighted(line: string, search?: RegExp): (Piece & { match?: boolean })[] {
  const all = pieces(line);
  if (!search) return all;
  const matches = [
    ...all
      .map(({ text }) => text)
      .join('')
      .matchAll(search),
  ];
  const edges = matches.flatMap(({ 0: text, index }) => (text ? [index, index + text.length] : []));
  const found = [];
  let [offset, edge] = [0, 0];
  for (const { text, style } of all) {
    for (let from = 0; from < text.length;) {
      while ((edges[edge] ?? Infinity) <= offset + from) edge += 1;
      const to = (edges[edge] ?? Infinity) - offset;
      found.push({ text: text.slice(from, to), style, match: edge % 2 === 1 });
      from = to;
    }
    offset += text.length;
  }
  return found;
}

/** The message and fields of a line that is a JSON object. */
export function structured(
  line: string,
): { message: string; rest: string; fields: [string, string][] } | undefined {
  if (!line.startsWith('{')) return undefined;
  try {
    const fields = Object.entries(parseExact(line) as object).map(
      ([name, value]): [string, string] => [
        name,
        typeof value === 'string' ? value : JSON.stringify(value),
      ],
    );
    const main = fields.find(([name]) => /^@?(msg|message|mt?|event|body)$/i.test(name));
    const rest = fields.filter((field) => field !== main).map((field) => field.join('='));
    return fields.length ? { message: main?.[1] ?? '', rest: rest.join(' '), fields } : undefined;
  } catch {
    return undefined;
  }
}
