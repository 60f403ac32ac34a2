const STRING_OR_LONG_NUMBER = /"(?:[^"\\]|\\.)*"|(?<![\d.])-?\d{16,}(?![\d.eE])/g;

/** Parses JSON with long whole numbers as strings: IDs of 64 bits would be rounded. */
export function parseExact(json: string): unknown {
  return JSON.parse(
    json.replace(STRING_OR_LONG_NUMBER, (text) => (text[0] === '"' ? text : `"${text}"`)),
  );
}
