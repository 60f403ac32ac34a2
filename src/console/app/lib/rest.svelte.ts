/** Data of pages that have no live view: read once, after each action, or at an interval. */
import { untrack } from 'svelte';
import { type Sent, get, message, send } from './api';
import { talk } from './ask.svelte';

/** The browser reads a download from its URL within this time. */
const URL_LIFETIME_MS = 60_000;

/** All pages of a list. */
export async function listPages<Page extends { next_cursor?: string | null }>(
  path: string,
  query?: Sent['query'],
  signal?: AbortSignal,
): Promise<Page[]> {
  const pages: Page[] = [];
  let cursor: string | undefined;
  do {
    const page = await get<Page>(path, { ...query, cursor }, signal);
    pages.push(page);
    cursor = page.next_cursor ?? undefined;
  } while (cursor);
  return pages;
}

/** All rows of a list. */
export async function list<Row>(path: string, query?: Sent['query'], signal?: AbortSignal) {
  const pages = await listPages<{ items: Row[]; next_cursor?: string }>(path, query, signal);
  return pages.flatMap((page) => page.items);
}

/** Saves a reply as a file. A plain link would lack the session's header. */
export async function download(path: string, query: Sent['query'], file: string): Promise<void> {
  const response = await send('GET', path, { query });
  const link = document.createElement('a');
  link.href = URL.createObjectURL(await response.blob());
  link.download = file;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), URL_LIFETIME_MS);
}

/** Lives as long as its component. Never poll a route that is audited: each read is a row. */
export class Resource<T> {
  data = $state.raw<T>();
  problem = $state('');
  loading = $state(true);
  #reloads = $state(0);

  constructor(read: (signal: AbortSignal) => Promise<T>, pollMs?: number | ((data?: T) => number)) {
    $effect(() => {
      void [this.#reloads, talk.completed];
      const stop = new AbortController();
      let timer: ReturnType<typeof setTimeout> | undefined;
      const finish = (data: T | undefined, problem: string): void => {
        if (stop.signal.aborted) return;
        [this.data, this.problem, this.loading] = [data, problem, false];
        const delay = typeof pollMs === 'function' ? pollMs(data) : pollMs;
        if (delay) timer = setTimeout(() => this.reload(), delay);
      };
      this.loading = true;
      untrack(() => read(stop.signal)).then(
        (data) => finish(data, ''),
        (error: unknown) => finish(this.data, message(error)),
      );
      return () => {
        clearTimeout(timer);
        stop.abort();
      };
    });
  }

  reload(): void {
    this.#reloads += 1;
  }
}
