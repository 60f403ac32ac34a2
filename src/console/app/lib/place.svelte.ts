import { within } from './projects';

/** Where the user is: the address has the whole state of a page, so that it can be sent to others. */
class Place {
  path = $state(location.pathname);
  query = $state.raw(new URLSearchParams(location.search));
  /** The project that was chosen; empty for all. */
  project = $derived(this.query.get('project') ?? '');

  /** Reads the address again. */
  read(): void {
    this.path = location.pathname;
    this.query = new URLSearchParams(location.search);
  }
}

export const place = new Place();

/** An address of the console with the project that was chosen. */
export function kept(address: string): string {
  return within(new URL(address, location.href), place.project);
}

/** Shows another page, or another state of this one. */
export function go(address: string, replace = false): void {
  const [from, to] = [location.pathname, kept(address)];
  if (replace) history.replaceState(null, '', to);
  else history.pushState(null, '', to);
  place.read();
  if (location.pathname !== from) {
    scrollTo(0, 0);
    // Where a page begins, for those who hear it.
    requestAnimationFrame(() => document.querySelector<HTMLElement>('main h1')?.focus());
  }
}

/** The address with other parameters; an empty one is removed. */
export function changed(changes: Record<string, string | undefined>): string {
  const query = new URLSearchParams(place.query);
  for (const [name, value] of Object.entries(changes)) {
    if (value) query.set(name, value);
    else query.delete(name);
  }
  const text = query.toString();
  return place.path + (text ? `?${text}` : '');
}

/** Changes parameters of the address, without a new entry in the history. */
export function choose(changes: Record<string, string | undefined>): void {
  go(changed(changes), true);
}

/** Follows links within the console without loading it again. */
export function follow(event: MouseEvent): void {
  const link = (event.target as Element).closest?.('a');
  const special = event.button !== 0 || event.metaKey || event.ctrlKey || event.shiftKey;
  if (!link || special || link.target || event.defaultPrevented) return;
  const to = new URL(link.href);
  const inside = to.pathname === '/' || to.pathname.startsWith('/ui/');
  if (to.origin !== location.origin || !inside || link.hasAttribute('download')) return;
  if (to.hash && to.pathname === location.pathname) return;
  event.preventDefault();
  go(to.pathname + to.search + to.hash);
}

addEventListener('popstate', () => place.read());
