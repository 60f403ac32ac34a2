import { Refused, type Sent, address, lines, message } from './api';
import { type LogLine, joined, unseen } from './logs';
import { type Span, iso } from './range';

const PAGE = 500;
/** Beyond it, lines at the other end are unloaded. */
const LINES_MAX = 3_000;
const DOWNLOAD_MAX = 200e6;
const RETRY_MS = 3_000;

/** A window on the log lines of a span, which knows on which side lines are left out. */
export class LogPager {
  lines = $state.raw<LogLine[]>([]);
  earlier = $state(false);
  later = $state(false);
  loading = $state(true);
  /** What could not be read, for example an unreachable node. */
  notes = $state.raw<string[]>([]);
  /** Output that no longer exists, for example that of a reinstalled host. */
  gone = $state.raw<string[]>([]);
  problem = $state('');
  /** Whether the view stays at the newest line. Otherwise new lines never displace old ones. */
  atEnd = $state(true);
  #requests = new AbortController();
  #stream = new AbortController();

  constructor(
    readonly jobs: string[],
    readonly filter: Sent['query'],
    readonly span: Span,
  ) {}

  stop(): void {
    this.#requests.abort();
    this.#stream.abort();
  }

  /** Shows the `start` or `end` of the span, or the lines around a time. */
  async open(at: string): Promise<void> {
    this.stop();
    this.#requests = new AbortController();
    this.lines = [];
    this.notes = [];
    this.gone = [];
    this.earlier = this.later = false;
    this.atEnd = at === 'end';
    await this.#load(async () => {
      if (at === 'end' && this.span.live) return new Promise((shown) => this.#follow(shown));
      if (at !== 'start') await this.#prepend(at === 'end' ? {} : { until: at, last: 100 });
      if (at !== 'end') await this.#append(at === 'start' ? {} : { since: at });
    });
  }

  loadEarlier(): Promise<void> {
    this.atEnd = false;
    return this.#load(() => this.#prepend({ until: this.lines[0]?.at }));
  }

  loadLater(): Promise<void> {
    this.atEnd = false;
    return this.#load(() => this.#append({ since: this.lines.at(-1)?.at }));
  }

  /** All lines of the span as text. */
  async download(): Promise<Blob> {
    const parts: string[] = [];
    let size = 0;
    const stop = new AbortController();
    const until = iso(this.span.live ? Date.now() : this.span.to);
    for await (const chunk of this.#read({ until }, stop.signal)) {
      const text = chunk
        .map(({ at, project, job, index = 0, line = '', note, error }) =>
          note || error ? `# ${note ?? error}\n` : `${at} ${project}/${job}.${index} ${line}\n`,
        )
        .join('');
      parts.push(text);
      size += text.length;
      if (size <= DOWNLOAD_MAX) continue;
      stop.abort();
      throw new Error('The download exceeds 200 MB; shorten the time range or use orch logs');
    }
    return new Blob(parts, { type: 'text/plain' });
  }

  async #load(work: () => Promise<void>): Promise<void> {
    const { signal } = this.#requests;
    this.loading = true;
    this.problem = '';
    await work().catch((error) => signal.aborted || (this.problem = message(error)));
    if (!signal.aborted) this.loading = false;
  }

  async *#read(query: Sent['query'], signal: AbortSignal): AsyncGenerator<LogLine[]> {
    const { from, to, live } = this.span;
    const times = { since: from ? iso(from) : '', until: live ? '' : iso(to) };
    const path = address('/v1/logs', { follow: false, ...this.filter, ...times, ...query });
    const jobs = this.jobs.map((job) => `&job=${encodeURIComponent(job)}`).join('');
    const partial = new Map<string, LogLine>();
    for await (const chunk of lines<LogLine>(path + jobs, {}, signal)) yield joined(chunk, partial);
    yield [...partial.values()];
  }

  /** Records the notices of a chunk, and returns its output. */
  #output(chunk: LogLine[]): LogLine[] {
    return chunk.filter(({ note, error, omitted, gone }) => {
      if (gone) this.gone = [...new Set([...this.gone, error ?? note ?? ''])];
      else if (error) this.problem = error;
      else if (note && !omitted && !this.notes.includes(note)) this.notes = [...this.notes, note];
      return !note && !error;
    });
  }

  async #page(query: Sent['query']): Promise<[LogLine[], boolean]> {
    const all: LogLine[] = [];
    for await (const chunk of this.#read(query, this.#requests.signal)) all.push(...chunk);
    return [this.#output(all).filter(unseen(this.lines)), all.some((line) => line.omitted)];
  }

  async #prepend(query: Sent['query']): Promise<void> {
    const [page, omitted] = await this.#page({ last: PAGE, ...query });
    this.earlier = omitted;
    this.#keepOldest([...page, ...this.lines]);
  }

  async #append(query: Sent['query']): Promise<void> {
    const [page, omitted] = await this.#page({ first: PAGE, ...query });
    this.later = omitted;
    this.#keepNewest([...this.lines, ...page]);
    if (!omitted && this.span.live) void this.#follow();
  }

  #keepOldest(lines: LogLine[]): void {
    this.lines = lines.slice(0, LINES_MAX);
    if (lines.length <= LINES_MAX) return;
    this.later = true;
    this.#stream.abort();
  }

  #keepNewest(lines: LogLine[]): void {
    this.lines = lines.slice(-LINES_MAX);
    this.earlier ||= lines.length > LINES_MAX;
  }

  /** Resumes after a disconnect. Calls `shown` at the first response, or if the stream is silent. */
  async #follow(shown = () => {}): Promise<void> {
    this.#stream.abort();
    const { signal } = (this.#stream = new AbortController());
    setTimeout(shown, RETRY_MS);
    while (!signal.aborted) {
      const [since, isNew] = [this.lines.at(-1)?.at, unseen(this.lines)];
      try {
        this.problem = '';
        const begin = since ? { since } : { last: PAGE };
        for await (const chunk of this.#read({ follow: true, ...begin }, signal)) {
          if (signal.aborted) return;
          this.earlier ||= chunk.some((line) => line.omitted === 'earlier');
          const lines = [...this.lines, ...this.#output(chunk).filter(isNew)];
          if (this.atEnd) this.#keepNewest(lines);
          else this.#keepOldest(lines);
          shown();
        }
      } catch (error) {
        if (signal.aborted) return;
        this.problem = message(error);
        shown();
        if (error instanceof Refused && error.status >= 400 && error.status < 500) return;
      }
      await new Promise((done) => setTimeout(done, RETRY_MS));
    }
  }
}
