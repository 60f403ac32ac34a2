import { HALF, Refused, type Schemas, get, half, keepHalf, message, send } from './api';
import { forget } from './live.svelte';
import { finish } from './login';
import { place } from './place.svelte';

/** Who uses the console. */
class Session {
  who = $state.raw<Schemas['Whoami']>();
  /** Nobody is logged in, and the cluster asks for a token. */
  closed = $state(false);
  /** Why that is not known. */
  problem = $state<string>();
  /** Why the last login has failed. */
  refusal = $state<string>();

  /** The only projects that the token may see; none if it sees all. */
  own: string[] = $derived.by(() => {
    const { project, member_of, permissions } = this.who ?? {};
    if (!project && permissions?.includes('read:job')) return [];
    return [...new Set([...(project ? [project] : []), ...Object.keys(member_of ?? {})])];
  });
  /** The project that pages show; none for all. A token of some projects sees one at a time. */
  project: string | undefined = $derived(
    this.own.length > 0 && !this.own.includes(place.project)
      ? this.own[0]
      : place.project || undefined,
  );

  /** The query for a view of as many projects as the token can see at once. */
  widest(): { project?: string } {
    return this.own.length > 0 ? { project: this.project } : {};
  }

  /** Whether a request would be allowed, for example `control:job`. */
  may(permission: string): boolean {
    // Each role of a member allows that.
    if (permission === 'read:project' && this.who?.member_of) return true;
    const allowed = this.who?.permissions_in?.[this.project ?? ''] ?? this.who?.permissions;
    return allowed?.includes(permission) ?? false;
  }

  /** Finishes a login from which the browser has come back, and finds out who is there. */
  async start(): Promise<void> {
    try {
      const token = await finish();
      place.read();
      if (token) await this.open(token);
    } catch (error) {
      this.refusal = message(error);
      place.read();
    }
    if (!this.who) await this.read();
  }

  async read(): Promise<void> {
    try {
      this.who = await get<Schemas['Whoami']>('/v1/whoami');
      this.closed = false;
      this.problem = undefined;
    } catch (error) {
      // Without a leader, a server can't confirm that a token is needed, but accepts a known one.
      const mayNeedToken = error instanceof Refused && error.code === 'no_leader';
      if (mayNeedToken || (error instanceof Refused && error.status === 401)) {
        this.who = undefined;
        this.closed = true;
        this.problem = undefined;
        // The session may be newer than this server's state.
        if (mayNeedToken && half()) setTimeout(() => void this.read(), 2_000);
      } else {
        this.problem = message(error);
        setTimeout(() => void this.read(), 2_000);
      }
    }
  }

  /** Throws if the token is refused. */
  async open(token: string): Promise<void> {
    const headers = { authorization: `Bearer ${token.trim()}` };
    const reply = await send('POST', '/v1/session', { headers });
    keepHalf(((await reply.json()) as Schemas['SessionOpened']).session);
    forget();
    await this.read();
  }

  async close(): Promise<void> {
    await send('DELETE', '/v1/login').catch(() => undefined);
    this.refusal = await send('DELETE', '/v1/session').then(
      () => undefined,
      (error) =>
        `Logged out in this browser only; to end the session, revoke its token: ${message(error)}`,
    );
    keepHalf(undefined);
    forget();
    await this.read();
  }
}

export const session = new Session();

// Another tab has logged in or out.
addEventListener('storage', (event) => {
  if (event.key !== HALF) return;
  forget();
  void session.read();
});
