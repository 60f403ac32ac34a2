/** Colours in the output of programs. All other control sequences are left out. */
export interface Piece {
  text: string;
  /** Names of classes. */
  style: string;
}

const SEQUENCE =
  /\x1b\[([0-9;]*)m|\x1b[\]PX^_][^\x07\x1b]*\x07?|\x1b\[[0-?]*[ -/]*[@-~]|\x1b[ -/]*[0-~]|[\x00-\x08\x0b-\x1f\x7f]/g;
const COLORS = ['black', 'red', 'green', 'yellow', 'blue', 'magenta', 'cyan', 'white'];

export function pieces(line: string): Piece[] {
  const found: Piece[] = [];
  let [from, color, bold] = [0, '', false];
  const add = (text: string) => {
    if (text) found.push({ text, style: [color, bold ? 'bold' : ''].join(' ').trim() });
  };
  for (const match of line.matchAll(SEQUENCE)) {
    add(line.slice(from, match.index));
    from = match.index + match[0].length;
    if (match[1] === undefined) continue;
    for (const code of match[1].split(';').map(Number)) {
      if (code === 0) [color, bold] = ['', false];
      else if (code === 1) bold = true;
      else if (code === 39) color = '';
      else if (code >= 30 && code <= 37) color = COLORS[code - 30] ?? '';
      else if (code >= 90 && code <= 97) color = COLORS[code - 90] ?? '';
    }
  }
  add(line.slice(from));
  return found;
}
