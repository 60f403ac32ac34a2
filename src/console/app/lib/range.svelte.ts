import { address } from './api';
import { changed, go, place } from './place.svelte';
import { type Span, resolve } from './range';

/** The interval of measurements. */
const REFRESH_MS = 15_000;

/** The time range that logs, events, charts and the map share. */
class Range {
  from = $derived(place.query.get('from') ?? '');
  to = $derived(place.query.get('to') ?? '');

  /** `length`: the page's default. That replaces an invalid range too, which the picker reports. */
  span(length = ''): Span {
    const span = resolve(this.from, this.to, Date.now(), length);
    return typeof span === 'string' ? (resolve('', '', Date.now(), length) as Span) : span;
  }

  /** Drops positions within the old range. The browser's Back undoes it. */
  set(range: { from: string; to: string }): void {
    go(changed({ ...range, at: '', around: '' }));
  }

  /** The address of another page at the same time. */
  link(path: string, query: Record<string, string | number | undefined> = {}): string {
    return address(path, { ...query, from: this.from, to: this.to });
  }
}

export const range = new Range();

/** The span for a component's charts; a live one advances while the page is visible. */
export function advancing(length: string): { readonly span: Span } {
  let ticks = $state(0);
  const span = $derived.by(() => {
    void ticks;
    return range.span(length);
  });
  $effect(() => {
    const timer = setInterval(() => {
      if (span.live && !document.hidden) ticks += 1;
    }, REFRESH_MS);
    return () => clearInterval(timer);
  });
  return {
    get span() {
      return span;
    },
  };
}
