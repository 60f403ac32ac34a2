import { type Schemas, socket } from './api';
import { parseExact } from './json';
import { merge } from './patch';

/** The views of the server, by name. */
interface Views {
  overview: Schemas['Overview'];
  jobs: Schemas['JobsView'];
  job: Schemas['JobView'];
  nodes: Schemas['NodesView'];
  node: Schemas['NodeView'];
  map: Schemas['MapView'];
  imports: Schemas['ImportsView'];
  runs: Schemas['RunsView'];
  run: Schemas['RunView'];
  projects: Schemas['ProjectsView'];
  project: Schemas['ProjectView'];
}

const RETRY_MS = 500;
const RETRY_MS_MAX = 5_000;
/** A page that is left is up to date for this long: people go back. */
const KEPT_MS = 30_000;

/** What is known of the connection to the server. */
export const connection = $state({ lost: false });

/** A view that keeps itself up to date. What was there stays while the connection is mended. */
export class Live<T> {
  data = $state.raw<T>();
  /** Why there is no view, for example since a job was deleted. */
  problem = $state<string>();
  /** What the server has last: changes are relative to it, also while there is a problem. */
  #value: unknown;
  #socket?: WebSocket;
  #retry = RETRY_MS;
  #ended = false;

  constructor(readonly query: Record<string, string | undefined>) {
    this.#open();
  }

  #open(): void {
    const opened = socket('/v1/live', this.query);
    this.#socket = opened;
    opened.onmessage = (event: MessageEvent<string>) => {
      this.#retry = RETRY_MS;
      connection.lost = false;
      // A run has the inputs and outputs of its users.
      const parse = this.query.view === 'run' ? parseExact : JSON.parse;
      const said = parse(event.data) as { whole?: unknown; change?: unknown };
      this.#value = 'whole' in said ? said.whole : merge(this.#value, said.change);
      const { problem } = this.#value as { problem?: { detail: string } };
      this.problem = problem?.detail;
      if (!problem) this.data = this.#value as T;
    };
    opened.onclose = () => {
      if (this.#ended) return;
      if (this.#retry > RETRY_MS) connection.lost = true;
      setTimeout(() => this.#ended || this.#open(), this.#retry);
      this.#retry = Math.min(this.#retry * 2, RETRY_MS_MAX);
    };
  }

  end(): void {
    this.#ended = true;
    this.#socket?.close();
  }
}

interface Known {
  live: Live<unknown>;
  users: number;
  ends?: ReturnType<typeof setTimeout>;
}

const known = new Map<string, Known>();

/** A view for as long as the component is there that asks for it. */
export function look<Name extends keyof Views>(
  view: Name,
  query: Record<string, string | undefined> = {},
): Live<Views[Name]> {
  const key = JSON.stringify([view, query]);
  let entry = known.get(key);
  if (!entry) {
    entry = { live: new Live({ view, ...query }), users: 0 };
    known.set(key, entry);
  }
  const used = entry;
  $effect(() => {
    used.users += 1;
    clearTimeout(used.ends);
    return () => {
      used.users -= 1;
      if (used.users > 0) return;
      used.ends = setTimeout(() => {
        used.live.end();
        // Another user may have a new one.
        if (known.get(key) === used) known.delete(key);
      }, KEPT_MS);
    };
  });
  return used.live as Live<Views[Name]>;
}

/** Ends all views, since another user sees others. */
export function forget(): void {
  for (const { live, ends } of known.values()) {
    clearTimeout(ends);
    live.end();
  }
  known.clear();
}
