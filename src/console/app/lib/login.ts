import { type Schemas, send } from './api';

/** The page to which an issuer sends the browser back. */
const BACK = '/ui/login';
/** Where this tab keeps a login until then. */
const BEGUN = 'orch-login';

interface Begun extends Omit<Schemas['LoginAnswer'], 'answer'> {
  /** The page at which it began. */
  from: string;
}

/** Leaves for the issuer's page. */
export async function begin(issuer: string): Promise<void> {
  const json = { issuer, redirect_uri: location.origin + BACK };
  const reply = await send('POST', '/v1/login', { json });
  const { url, ticket } = (await reply.json()) as Schemas['LoginBegun'];
  const begun: Begun = { ...json, ticket, from: location.pathname + location.search };
  sessionStorage.setItem(BEGUN, JSON.stringify(begun));
  location.assign(url);
}

/**
 * The token of a login, if the browser has just come back from an issuer; throws if it is refused.
 * The address becomes that of the page at which it began.
 */
export async function finish(): Promise<string | undefined> {
  if (location.pathname !== BACK) return undefined;
  const [answer, kept] = [location.search.slice(1), sessionStorage.getItem(BEGUN)];
  sessionStorage.removeItem(BEGUN);
  const { from, ...begun } = kept ? (JSON.parse(kept) as Begun) : { from: '/' };
  history.replaceState(null, '', location.origin + from);
  if (!kept) return undefined;
  const reply = await send('POST', '/v1/login/finish', { json: { ...begun, answer } });
  return ((await reply.json()) as Schemas['TokenCreated']).secret ?? undefined;
}
