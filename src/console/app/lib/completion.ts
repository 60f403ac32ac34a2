/** Completion of names in PromQL. */

/** What is typed at the cursor: a value of `label`, or without one the name of a label. */
export interface Completion {
  label: string;
  /** The metric that narrows the choice; may be empty. */
  metric: string;
  prefix: string;
  /** Whether a function may stand here. */
  operand?: boolean;
}

export const FUNCTIONS =
  `abs absent avg avg_over_time bottomk ceil changes clamp_max clamp_min count
  count_over_time delta deriv floor histogram_quantile increase irate label_replace last_over_time max
  max_over_time min min_over_time predict_linear quantile quantile_over_time rate resets round sum
  sum_over_time time topk vector`
    .split(/\s+/)
    .map((name) => `${name}(`);

/** `before`: the text up to the cursor. */
export function completionAt(before: string): Completion | undefined {
  // Finished strings may contain braces.
  const text = before.replace(/"(?:[^"\\]|\\.)*"/g, '§');
  const [, metric = '', matchers] = /([\w:]*)\s*\{([^}]*)$/.exec(text) ?? [];
  const [, label, value = ''] = /(\w+)\s*(?:=~?|![=~])\s*"(.*)$/.exec(matchers ?? '') ?? [];
  if (label) return { label, metric, prefix: value };
  if (/"|\[[^\]]*$/.test(text)) return undefined;
  const prefix = /[\w:]*$/.exec(text)?.[0] ?? '';
  const list = matchers ?? /\b(?:by|without|on|ignoring)\s*\(([^)]*)$/.exec(text)?.[1];
  if (list !== undefined)
    return /(^|,)\s*\w*$/.test(list) ? { label: '', metric, prefix } : undefined;
  return /^\D/.test(prefix) ? { label: '__name__', metric, prefix, operand: true } : undefined;
}

/** Names that contain the prefix; first those that begin with it. */
export function candidates(names: string[], prefix: string): string[] {
  const place = (name: string) => Math.sign(name.toLowerCase().indexOf(prefix.toLowerCase()));
  return names
    .filter((name) => place(name) >= 0 && name !== prefix && name !== '__name__')
    .sort((a, b) => place(a) - place(b));
}
