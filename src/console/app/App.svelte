<!-- The frame of all pages: menu, connection, log-in, dialogs. -->
<script lang="ts">
  import { tick } from 'svelte';
  import { talk } from './lib/ask.svelte';
  import { connection } from './lib/live.svelte';
  import { follow, kept, place } from './lib/place.svelte';
  import { session } from './lib/session.svelte';
  import { theme } from './lib/theme.svelte';
  import { localTimes } from './lib/words';
  import { find, pages } from './pages';
  import Dialog from './parts/Dialog.svelte';
  import Icon from './parts/Icon.svelte';
  import Login from './parts/Login.svelte';
  import Menu from './parts/Menu.svelte';
  import Palette from './parts/Palette.svelte';
  import RestorePause from './parts/RestorePause.svelte';
  import Switcher from './parts/Switcher.svelte';

  let searching = $state(false);
  let switching = $state(false);
  let open = $state(false);
  theme.apply();
  void session.start();

  const found = $derived(find(place.path, pages()));
  const page = $derived(found?.[0]);
  const view = $derived(page?.view());
  const title = $derived(
    place.path.split('/').slice(2).map(decodeURI).reverse().join(' · ') || 'Overview',
  );

  // A page that had to be loaded has missed the focus that navigation gives to its heading.
  $effect(() => {
    const heading = () => document.querySelector<HTMLElement>('main h1');
    if (view instanceof Promise) {
      view.then(tick).then(
        () => heading()?.focus({ preventScroll: true }),
        () => undefined,
      );
    }
  });

  function key(event: KeyboardEvent): void {
    if (event.key.toLowerCase() === 'k' && (event.ctrlKey || event.metaKey)) {
      event.preventDefault();
      searching = session.who !== undefined && !switching;
    }
  }
</script>

<svelte:head><title>{title} – orch</title></svelte:head>
<svelte:window onkeydown={key} />
<svelte:document onclick={follow} />

{#if session.closed}
  <Login />
{:else if session.who}
  <a class="skip" href="#page">To the page</a>
  <header>
    <button class="plain menu" aria-expanded={open} onclick={() => (open = !open)}>
      <Icon name="menu" /><span class="hidden">Menu</span>
    </button>
    <a class="name" href={kept('/')}>
      <img src="/ui/icon.svg" alt="" width="22" height="22" />orch
    </a>
    {#if session.may('read:project')}
      <button class="project" aria-haspopup="dialog" onclick={() => (switching = true)}>
        <span class={['quiet', { hidden: !session.project }]}>Project:</span>
        <strong>{session.project ?? 'All projects'}</strong>
        <span class="quiet" aria-hidden="true">▾</span>
      </button>
    {/if}
    <button class="search" onclick={() => (searching = true)}>
      <Icon name="search" /><span class="label">Go to…</span><kbd>Ctrl K</kbd>
    </button>
    <span class="space"></span>
    <a
      class="button manual"
      href={kept('/ui/manual')}
      aria-current={place.path.startsWith('/ui/manual') ? 'page' : undefined}
    >
      <Icon name="manual" /> <span class="label">Manual</span>
    </a>
    <button
      class="plain"
      onclick={() => theme.next()}
      title="Colours: {theme.theme}"
      aria-label="Colours: {theme.theme}"
    >
      <Icon name={theme.theme} />
    </button>
    {#if session.who.secure}
      {#if session.who.name === 'everybody'}
        <button onclick={() => (session.closed = true)}>Log in</button>
      {:else}
        <span class="who" title="Role: {session.who.role ?? 'none'}">{session.who.name}</span>
        <button onclick={() => session.close()}>Log out</button>
      {/if}
    {/if}
  </header>
  <div class="frame">
    <Menu bind:open />
    <main id="page" tabindex="-1">
      {#if connection.lost}
        <p class="lost" role="status">
          ▲ The connection to {location.host} is lost; trying again. What you see is from before.
        </p>
      {/if}
      <RestorePause />
      {#if found}
        {#key `${place.path} ${found[0].scoped && session.project}`}
          {#await view then Found}
            <Found {...found[1]} />
          {:catch}
            <div class="callout bad row apart" role="alert">
              <p>This page could not be loaded: the server is unreachable, or was upgraded.</p>
              <button onclick={() => location.reload()}>Reload</button>
            </div>
          {/await}
        {/key}
      {:else}
        <h1 tabindex="-1">There is no such page</h1>
        <p>Or your token may not see it. <a href="/">Go to the overview</a></p>
      {/if}
    </main>
  </div>
  {#if searching}<Palette close={() => (searching = false)} />{/if}
  {#if switching}<Switcher close={() => (switching = false)} />{/if}
  {#if talk.asked}<Dialog action={talk.asked} />{/if}
{:else if session.problem}
  <p class="lost" role="status">▲ {session.problem}</p>
{/if}
<p class={['said', { seen: talk.said }]} role="status" aria-live="polite">
  {localTimes(talk.said)}
</p>

<style>
  header {
    position: sticky;
    top: 0;
    z-index: 2;
    display: flex;
    align-items: center;
    gap: 10px;
    height: 49px;
    padding: 0 16px;
    background: var(--card);
    border-bottom: 1px solid var(--line);
  }
  .name {
    font-weight: 700;
    font-size: 17px;
    color: var(--text);
    display: flex;
    flex: none;
    align-items: center;
    gap: 8px;
    width: 186px;
  }
  .project {
    display: flex;
    gap: 6px;
    align-items: center;
    min-width: 0;
    max-width: 280px;
  }
  .project strong {
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  .search {
    display: flex;
    gap: 8px;
    background: var(--page);
    align-items: center;
    color: var(--quiet);
  }
  kbd {
    margin-left: min(8vw, 120px);
    font: 11px var(--mono);
  }
  .manual {
    border-color: transparent;
  }
  .manual[aria-current] {
    background: var(--raised);
    color: var(--link);
  }
  .space {
    flex: 1;
  }
  .who {
    color: var(--quiet);
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  .menu {
    display: none;
  }
  .skip {
    position: absolute;
    left: -999px;
    z-index: 3;
    background: var(--card);
    padding: 8px;
  }
  .skip:focus {
    left: 8px;
    top: 8px;
  }
  .frame {
    display: grid;
    grid-template-columns: 188px minmax(0, 1fr);
  }
  main {
    padding: 20px 24px 40px;
    min-width: 0;
  }
  main:focus,
  main :global(h1:focus) {
    outline: none;
  }
  .lost {
    margin-bottom: 14px;
    padding: 9px 12px;
    border: 1px solid var(--warn);
    border-radius: var(--round);
    color: var(--warn);
    background: var(--card);
  }
  .said {
    position: fixed;
    right: 20px;
    bottom: 20px;
    z-index: 5;
    max-width: min(480px, calc(100vw - 40px));
    overflow-wrap: anywhere;
  }
  .said.seen {
    padding: 10px 16px;
    background: var(--text);
    color: var(--page);
    border-radius: var(--round);
  }
  @media (max-width: 760px) {
    header {
      gap: 4px;
      padding: 0 8px;
    }
    header button,
    .manual {
      padding-inline: 8px;
    }
    .menu {
      display: block;
    }
    .name,
    .who,
    kbd {
      display: none;
    }
    .label,
    .project span:first-child {
      position: absolute;
      clip-path: inset(50%);
    }
    .frame {
      display: block;
    }
    main {
      padding: 14px 12px 60px;
    }
  }
</style>
