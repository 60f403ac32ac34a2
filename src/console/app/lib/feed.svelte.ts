import { Refused, type Schemas, type Sent, get, message, socket } from './api';
import type { EventRow } from './events';
import { type Span, iso } from './range';

const RETRY_MS = 2_000;

/** The newest events of a span, newest first; follows a live span. */
export class EventFeed {
  events = $state.raw<EventRow[]>([]);
  /** The number of matches before the oldest one here. */
  earlier = $state(0);
  /** Set if a part of the span has expired. */
  keptSince = $state<string>();
  loading = $state(true);
  problem = $state('');
  #stop = new AbortController();
  #socket?: WebSocket;
  #pages = 1;

  constructor(
    readonly query: Sent['query'],
    readonly span: Span,
    readonly limit: number,
  ) {}

  /** Returns the function that stops it. */
  start(): () => void {
    void this.#open();
    return () => {
      this.#stop.abort();
      this.#socket?.close();
    };
  }

  async loadEarlier(): Promise<void> {
    this.loading = true;
    this.#pages += 1;
    await this.#read(this.events.at(-1)?.index).catch((error) => (this.problem = message(error)));
    this.loading = false;
  }

  async #read(before?: number): Promise<number> {
    const { from, to, live } = this.span;
    const times = { since_time: from ? iso(from) : '', until_time: live ? '' : iso(to) };
    const query = { ...this.query, ...times, follow: false, last: true, limit: this.limit, before };
    const page = await get<Schemas['EventPage']>('/v1/events', query, this.#stop.signal);
    this.events = [...(before ? this.events : []), ...page.items.reverse()];
    this.earlier = page.earlier ?? 0;
    if (page.kept_since && Date.parse(page.kept_since) > from) this.keptSince = page.kept_since;
    this.problem = '';
    return page.next_since;
  }

  async #open(): Promise<void> {
    const { signal } = this.#stop;
    const retry = () => setTimeout(() => signal.aborted || this.#open(), RETRY_MS);
    try {
      const since = await this.#read();
      if (!this.span.live || signal.aborted) return;
      this.#socket = socket('/v1/events', { ...this.query, since });
      this.#socket.onclose = retry;
      this.#socket.onmessage = ({ data }: MessageEvent<string>) => {
        const event = JSON.parse(data) as EventRow;
        // The last message may be the reason for closing.
        if (!event.kind) return;
        const events = [event, ...this.events];
        this.earlier += events.splice(this.limit * this.#pages).length;
        this.events = events;
      };
    } catch (error) {
      this.problem = message(error);
      if (!(error instanceof Refused && error.status >= 400 && error.status < 500)) retry();
    } finally {
      this.loading = false;
    }
  }
}
