/** Numbers and names as the command line writes them. */

const UNITS: [number, string][] = [
  [86_400, 'd'],
  [3_600, 'h'],
  [60, 'm'],
  [1, 's'],
];

/** The time between two moments: `5m`, `3h`, `12d`. */
export function age(now: number, then: string | number): string {
  const seconds = Math.max(0, Math.floor((now - new Date(then).getTime()) / 1000));
  const [size, unit] = UNITS.find(([size]) => seconds >= size) ?? [1, 's'];
  return `${Math.floor(seconds / size)}${unit}`;
}

export const backupAge = (now: number, at?: string | null) =>
  at ? `${age(now, at)} ago` : 'never';

/** How long something took, to two units: `850ms`, `42s`, `1m 05s`, `3h 20m`. */
export function span(from: string | number, to: string | number): string {
  const ms = Math.max(0, new Date(to).getTime() - new Date(from).getTime());
  if (ms < 1_000) return `${ms}ms`;
  const seconds = Math.floor(ms / 1_000);
  const at = UNITS.findIndex(([size]) => seconds >= size);
  const [[size, unit] = [1, 's'], smaller] = [UNITS[at], UNITS[at + 1]];
  const whole = `${Math.floor(seconds / size)}${unit}`;
  if (!smaller) return whole;
  const rest = String(Math.floor((seconds % size) / smaller[0])).padStart(2, '0');
  return `${whole} ${rest}${smaller[1]}`;
}

/** The time until a moment: `in 5m`; `now` if it has come. */
export function until(now: number, then: string): string {
  return new Date(then).getTime() > now ? `in ${age(new Date(then).getTime(), now)}` : 'now';
}

/** A word as a shell reads it. */
export function quoted(text: string): string {
  return /^[\w./:@%+,=-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
}

/** The options that have a value, each after a space: ` --project shop`. */
export function flags(options: Record<string, string | null | undefined>): string {
  return Object.entries(options)
    .map(([name, value]) => (value ? ` --${name} ${quoted(value)}` : ''))
    .join('');
}

/** What the server says of a run, without the command for what the page has a button for. */
export function sentence(row: { message: string; summary?: string | null }): string {
  return localTimes(row.summary ?? row.message);
}

/** A value of a run: a text as it is, all else as JSON. */
export function valueText(value: unknown): string {
  return typeof value === 'string' ? value : JSON.stringify(value);
}

/** An amount of memory: `1.5 GiB`. */
export function bytes(count: number): string {
  const names = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  let [size, at] = [count, 0];
  while (size >= 1024 && at < names.length - 1) [size, at] = [size / 1024, at + 1];
  return `${size < 10 && at > 0 ? round(size, 1) : Math.round(size)} ${names[at]}`;
}

/** An amount of CPU, in millicores below one core: `4m`, `250m`, `1.5`. */
export function cores(count: number): string {
  const milli = Math.round(count * 1000);
  if (milli === 0) return count > 0 ? '<1m' : '0m';
  return milli < 1000 ? `${milli}m` : round(count, 2).toLocaleString('en');
}

export function round(number: number, digits: number): number {
  return Number(number.toFixed(digits));
}

export function count(number: number, one: string, many = `${one}s`): string {
  return `${number.toLocaleString('en')} ${number === 1 ? one : many}`;
}

/** `web` in the default project, `shop/web` in others. */
export function jobName(of: { project: string; job: string }): string {
  return of.project === 'default' ? of.job : `${of.project}/${of.job}`;
}

/** A job's state. One that runs between its crashes must not look healthy. */
export function jobWord({ state, incident }: { state: string; incident?: string | null }): string {
  return incident && state === 'running' ? 'unstable' : state;
}

/** What follows the word "port": `8000` for `port-8000`, the name of an unnamed port. */
export function portLabel(name: string): string {
  return name.replace(/^port-(?=\d)/, '');
}

export function replicaName(of: { project: string; job: string; index: number }): string {
  return `${jobName(of)}.${of.index}`;
}

export function jobPath(of: { project?: string; job: string }, tab = ''): string {
  const names = [of.project ?? 'default', of.job].map(encodeURIComponent).join('/');
  return `/ui/jobs/${names}${tab && `/${tab}`}`;
}

/** `release.12` in the default project, `shop/release.12` in others. */
export function runName(of: { project: string; id: string }): string {
  return jobName({ project: of.project, job: of.id });
}

export function runPath(of: { project: string; id: string }, tab = ''): string {
  const names = [of.project, of.id].map(encodeURIComponent).join('/');
  return `/ui/runs/${names}${tab && `/${tab}`}`;
}

export function sourcePath(of: { project: string; name: string }): string {
  return `/ui/sources/${[of.project, of.name].map(encodeURIComponent).join('/')}`;
}

export function shortCommit(id: string): string {
  return id.slice(0, 8);
}

export function projectPath(name: string): string {
  return `/ui/projects/${encodeURIComponent(name)}`;
}

export function nodePath(name: string): string {
  return `/ui/nodes/${encodeURIComponent(name)}`;
}

/** The local time: with the date if it is not today. */
export function clock(at: string | number, now: number): string {
  const time = new Date(at);
  const today = time.toDateString() === new Date(now).toDateString();
  const date = today ? '' : `${time.toLocaleDateString('sv')} `;
  return date + time.toLocaleTimeString('sv');
}

/** A tick of a time axis: the time of day; at midnight the date, `Dec 30`. */
export function axisTime(seconds: number, step: number): string {
  const at = new Date(seconds * 1000);
  const time = at.toLocaleTimeString('sv').slice(0, step < 60 ? 8 : 5);
  return time === '00:00' ? at.toLocaleDateString('en', { month: 'short', day: 'numeric' }) : time;
}

const DAY_MS = 86_400_000;
/** RFC 3339, or a time of day in UTC with or without a date; not as the value of a command's flag. */
const TIMES =
  /(?<!--[\w-]+[ =])\b(?:(\d{4}-\d\d-\d\d)[T ])?(\d\d:\d\d:\d\d)(?:\.\d+)?(?:Z| UTC)\b(?: on (\d{4}-\d\d-\d\d))?/g;

/** A sentence of the API with its times as local ones. */
export function localTimes(sentence: string | null | undefined, now = Date.now()): string {
  return (sentence ?? '').replace(TIMES, (text, before?: string, time?: string, after?: string) => {
    const date = before ?? after;
    const at = Date.parse(`${date ?? '1970-01-01'}T${time}Z`);
    if (Number.isNaN(at)) return text;
    if (date) return clock(at, now);
    // The day is unknown, and stays so; the nearest one gives the offset from UTC.
    return new Date(at + Math.round((now - at) / DAY_MS) * DAY_MS).toLocaleTimeString('sv');
  });
}
