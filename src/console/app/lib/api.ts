import type { components } from './schema';

type Schemas = components['schemas'];
export type { Schemas };

/** Where the page keeps its half of the session; the cookie has the other. */
export const HALF = 'orch-session';

export function half(): string | null {
  return localStorage.getItem(HALF);
}

export function keepHalf(session: string | undefined): void {
  if (session) localStorage.setItem(HALF, session);
  else localStorage.removeItem(HALF);
}

/** An error that the server explains. */
export class Refused extends Error {
  constructor(
    readonly status: number,
    readonly code: string,
    detail: string,
    readonly problems: Schemas['FieldProblem'][] = [],
    readonly reason?: string | null,
  ) {
    super(detail);
  }
}

export interface Sent {
  query?: Record<string, string | number | boolean | undefined>;
  json?: unknown;
  body?: string;
  headers?: Record<string, string>;
  signal?: AbortSignal;
}

/** The address of a route with its parameters. */
export function address(path: string, query: Sent['query'] = {}): string {
  const pairs = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined && value !== '') pairs.set(name, String(value));
  }
  const text = pairs.toString();
  return text ? `${path}?${text}` : path;
}

/** Sends a request; throws `Refused` if it is. */
export async function send(method: string, path: string, sent: Sent = {}): Promise<Response> {
  const headers: Record<string, string> = { ...sent.headers };
  const session = half();
  if (session) headers['orch-session'] = session;
  if (sent.json !== undefined) headers['content-type'] = 'application/json';
  const body = sent.json === undefined ? sent.body : JSON.stringify(sent.json);
  let response: Response;
  try {
    response = await fetch(address(path, sent.query), {
      method,
      headers,
      body,
      signal: sent.signal,
    });
  } catch (error) {
    if (sent.signal?.aborted) throw error;
    throw new Refused(0, 'unreachable', `${location.host} does not respond; try again`);
  }
  if (response.ok) return response;
  const text = await response.text();
  try {
    const problem = JSON.parse(text) as Schemas['ProblemDetails'] & { error?: string };
    // The Prometheus API has `error`.
    const detail = problem.error ?? problem.detail;
    throw new Refused(response.status, problem.code, detail, problem.problems, problem.reason_code);
  } catch (error) {
    if (error instanceof Refused) throw error;
    throw new Refused(response.status, 'unknown', text || response.statusText);
  }
}

export async function get<T>(path: string, query?: Sent['query'], signal?: AbortSignal) {
  return (await (await send('GET', path, { query, signal })).json()) as T;
}

/** Lines of JSON as they arrive. */
export async function* lines<T>(
  path: string,
  query: Sent['query'],
  signal: AbortSignal,
): AsyncGenerator<T[]> {
  const response = await send('GET', path, { query, signal });
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  while (reader) {
    const { done, value } = await reader.read();
    if (done) break;
    const texts = (rest + value).split('\n');
    rest = texts.pop() ?? '';
    if (texts.length) yield texts.filter(Boolean).map((text) => JSON.parse(text) as T);
  }
  if (rest) yield [JSON.parse(rest) as T];
}

/** A WebSocket, with the session if there is one. */
export function socket(path: string, query?: Sent['query']): WebSocket {
  const url = new URL(address(path, query), location.href);
  url.protocol = url.protocol.replace('http', 'ws');
  const session = half();
  return new WebSocket(url, session ? ['orch', session] : []);
}

/** The message of an error, for people. */
export function message(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
