<!-- Offers the cluster's issuers, and asks for a token. -->
<script lang="ts">
  import { type Schemas, get, message } from '../lib/api';
  import { begin } from '../lib/login';
  import { session } from '../lib/session.svelte';

  let token = $state('');
  let issuers = $state<string[]>([]);
  get<Schemas['LoginChoices']>('/v1/login').then(
    (choices) => (issuers = choices.issuers),
    (error) => (session.refusal = message(error)),
  );

  function attempt(login: Promise<void>): void {
    session.refusal = undefined;
    login.catch((error) => (session.refusal = message(error)));
  }

  function open(event: SubmitEvent): void {
    event.preventDefault();
    attempt(session.open(token));
  }
</script>

<main>
  <form class="card stack" onsubmit={open}>
    <h1>orch</h1>
    {#if session.refusal}<p class="bad" role="alert">{session.refusal}</p>{/if}
    {#each issuers as issuer (issuer)}
      <button type="button" class="first" onclick={() => attempt(begin(issuer))}>
        Log in with {issuer}
      </button>
    {/each}
    <label class="stack tight">
      API token
      <input type="password" autocomplete="current-password" required bind:value={token} />
    </label>
    <button class={{ first: issuers.length === 0 }}>Log in</button>
    <p class="quiet">
      An administrator makes one with <code>orch token create NAME --role operator</code>. The first
      is in <code>DATA-DIR/admin.token</code> on the first server.
    </p>
  </form>
</main>

<style>
  main {
    min-height: 100vh;
    display: grid;
    place-items: center;
    padding: 16px;
  }
  form {
    width: min(420px, 100%);
    padding: 28px;
  }
</style>
