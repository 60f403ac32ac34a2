/** Range queries, and their results as curves. */
import { get } from './api';
import type { Span } from './range';

export interface Curve {
  name: string;
  values: (number | null)[];
  /** Drawn as a dashed line. */
  limit?: boolean;
}

/** A moment on a chart, or with `until` a band; in milliseconds. */
export interface Mark {
  at: number;
  until?: number;
  /** The noun by which the legend counts it. */
  kind: string;
  /** A colour of the theme. */
  tone: string;
  text: string;
  /** Of an anomaly: what was measured. */
  signal?: string;
  /** Of an anomaly: the lowest and highest value that were expected. */
  expected?: [number, number];
}

export interface Series {
  metric: Record<string, string>;
  values: [number, string][];
}

/** The points of a query and the window of its rates, in seconds. */
export interface Grid {
  start: number;
  end: number;
  step: number;
  window: number;
}

/** The interval of a span's points is a multiple of that in which its oldest data is kept. */
export function gridOf({ from, to }: Span, now: number, points: number): Grid {
  const days = (now - from) / 86_400_000;
  const kept = days > 30 ? 3_600 : days > 2 ? 300 : 15;
  const step = Math.ceil((to - from) / 1000 / points / kept) * kept;
  const [start, end] = [Math.floor(from / 1000 / step) * step, Math.ceil(to / 1000 / step) * step];
  return { start, end, step, window: step + 2 * kept };
}

export function timesOf({ start, end, step }: Grid): number[] {
  return Array.from({ length: (end - start) / step + 1 }, (_, at) => start + at * step);
}

/** A value for each point; null where there is none, so that gaps stay gaps. */
export function aligned(series: Series, grid: Grid): Curve['values'] {
  const values = new Map(series.values.map(([at, text]) => [at, Number(text)]));
  return timesOf(grid).map((at) =>
    Number.isFinite(values.get(at)) ? Number(values.get(at)) : null,
  );
}

export function peak(curve: Curve): number {
  return Math.max(...curve.values.map((value) => value ?? -Infinity));
}

/** Names series by the labels that tell them apart; a replica is always named. */
export function namesOf(all: Series['metric'][]): string[] {
  const labels = [...new Set(all.flatMap(Object.keys))].filter(
    (label) => label === 'name' || all.some((metric) => metric[label] !== all[0]?.[label]),
  );
  return all.map((metric) =>
    labels.flatMap((label) => metric[label]?.replace(/^default\//, '') ?? []).join(' '),
  );
}

export function selectorOf({ __name__: name = '', ...labels }: Series['metric']): string {
  return `${name}{${Object.entries(labels)
    .map(([label, value]) => `${label}=${JSON.stringify(value)}`)
    .join(', ')}}`;
}

/** `$step` and `$window` in a panel's query stand for those of the grid. */
export function expand(query: string, { step, window }: Grid): string {
  return query.replaceAll('[$step]', `[${step}s]`).replaceAll('[$window]', `[${window}s]`);
}

export async function queryRange(query: string, grid: Grid, signal: AbortSignal) {
  const { start, end, step } = grid;
  const { data, warnings = [] } = await get<{ data: { result: Series[] }; warnings?: string[] }>(
    '/prometheus/api/v1/query_range',
    { query: expand(query, grid), start, end, step },
    signal,
  );
  return { series: data.result, warnings };
}

/**
 * A job's query, limited to the replicas with the highest peaks; nothing if all can be drawn.
 * `topk` in a range query chooses anew at each point, so it would not bound the series.
 */
export async function highestReplicas(query: string, grid: Grid, signal: AbortSignal) {
  const { start, end, step } = grid;
  const peaks = `max_over_time((${expand(query, grid)})[${end - start + step}s:${step}s])`;
  const { data } = await get<{
    data: { result: { metric: Series['metric']; value: [number, string] }[] };
  }>(
    '/prometheus/api/v1/query',
    { query: `topk(${CURVES_MAX + 1}, max by (name) (${peaks}))`, time: end },
    signal,
  );
  if (data.result.length <= CURVES_MAX) return undefined;
  const names = data.result
    .sort((a, b) => (Number(b.value[1]) || 0) - (Number(a.value[1]) || 0))
    .slice(0, CURVES_MAX)
    .map(({ metric }) => (metric.name ?? '').replace(/[.*+?^${}()|[\]\\]/g, '\\$&'));
  return query.replaceAll(
    '{orch_project=',
    () => `{name=~${JSON.stringify(names.join('|'))}, orch_project=`,
  );
}

/** The values of a label, or without one the names of labels. */
export async function labelValues(
  label: string,
  match: string,
  { from, to }: Span,
): Promise<string[]> {
  const path = `/prometheus/api/v1/${label ? `label/${label}/values` : 'labels'}`;
  return (
    await get<{ data: string[] }>(path, { 'match[]': match, start: from / 1000, end: to / 1000 })
  ).data;
}

const COLORS = [
  '#3b82f6',
  '#e0862b',
  '#22a06b',
  '#a864e0',
  '#17a5b8',
  '#d95c9e',
  '#8c9a22',
  '#7c8aa0',
  '#a9714b',
  '#6360e8',
];
/** More curves can't be told apart. */
export const CURVES_MAX = COLORS.length;

export function colorOf(curve: Curve, at: number): string {
  return curve.limit ? 'var(--warn)' : (COLORS[at] ?? 'gray');
}
