/** The time range of the address: `from` and `to` are `now`, `now-15m` or RFC 3339. */

/** Milliseconds since 1970. A `from` of 0 is everything that is kept; a live span ends now. */
export interface Span {
  from: number;
  to: number;
  live: boolean;
}

const UNITS: Record<string, number> = { s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

export function iso(ms: number): string {
  return new Date(ms).toISOString().replace('.000', '');
}

/** Also takes what people type: `10m`, `02:40` for the last such moment, a local date and time. */
export function parseTime(text: string, now: number): number | undefined {
  if (text === 'now') return now;
  const [, amount, unit = ''] = /^(?:now-)?(\d{1,4})([smhd])$/.exec(text) ?? [];
  if (amount) return now - Number(amount) * (UNITS[unit] ?? 0);
  const time = /^([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/.exec(text);
  if (time) {
    const at = new Date(now);
    at.setHours(Number(time[1]), Number(time[2]), Number(time[3] ?? 0), 0);
    if (at.getTime() > now) at.setDate(at.getDate() - 1);
    return at.getTime();
  }
  if (!/^\d{4}-\d\d-\d\d/.test(text)) return undefined;
  const at = Date.parse(text.length === 10 ? `${text}T00:00` : text.replace(' ', 'T'));
  return at > 0 ? at : undefined;
}

/** The span, or why there is none. Without `from` it is as long as `length`, if that is given. */
export function resolve(from: string, to: string, now: number, length = ''): Span | string {
  const end = parseTime(to || 'now', now);
  const begin = from ? parseTime(from, now) : (parseTime(length, end ?? now) ?? 0);
  if (begin === undefined || end === undefined)
    return `"${begin === undefined ? from : to}" is not a valid time; use for example 02:40, 15m or 2026-11-20 02:40`;
  if (begin >= end) return 'From is not before To; choose an earlier start';
  return { from: begin, to: end, live: !to || to === 'now' };
}

/** A typed time for the address: a relative one stays so, others mean the same in every time zone. */
export function canonical(text: string, now: number): string {
  if (!text || text === 'now') return '';
  if (/\d[smhd]$/.test(text)) return `now-${text.replace('now-', '')}`;
  return iso(parseTime(text, now) ?? now);
}

/** The parameters of an absolute range, widened to whole seconds. */
export function pinned(from: number, to: number): { from: string; to: string } {
  return {
    from: from > 0 ? iso(Math.floor(from / 1000) * 1000) : '',
    to: iso(Math.ceil(to / 1000) * 1000),
  };
}
