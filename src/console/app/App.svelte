<!-- The frame of all pages: menu, connection, log-in, dialogs. -->
<script lang="ts">
  import { talk } from './lib/ask.svelte';
  import { connection } from './lib/live.svelte';
  import { follow, kept, place } from './lib/place.svelte';
  import { session } from './lib/session.svelte';
  import { theme } from './lib/theme.svelte';
  import { projectPath } from './lib/words';
  import { find, pages } from './pages';
  import Dialog from './parts/Dialog.svelte';
  import Login from './parts/Login.svelte';
  import Palette from './parts/Palette.svelte';
  import Switcher from './parts/Switcher.svelte';

  let searching = $state(false);
  let switching = $state(false);
  let open = $state(false);
  theme.apply();
  void session.start();

  const menu = $derived(pages());
  const found = $derived(find(place.path, menu));
  /** The page of the chosen project is below the list of projects. */
  const links = $derived(
    menu.flatMap(({ title, path }) => {
      const link = title ? [{ title, path, below: false }] : [];
      if (path !== '/ui/projects' || !session.project) return link;
      return [...link, { title: session.project, path: projectPath(session.project), below: true }];
    }),
  );
  const chosen = $derived(
    links.findLast(({ path }) => (place.path + '/').startsWith(path + '/'))?.path ?? '/',
  );
  const title = $derived(
    place.path.split('/').slice(2).map(decodeURI).reverse().join(' · ') || 'Overview',
  );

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
    <button class="plain menu" aria-expanded={open} onclick={() => (open = !open)}>☰ Menu</button>
    <a class="name" href={kept('/')}>orch</a>
    {#if session.may('read:project')}
      <button class="project" aria-haspopup="dialog" onclick={() => (switching = true)}>
        <span class="quiet" class:hidden={!session.project}>Project:</span>
        <strong>{session.project ?? 'All projects'}</strong>
        <span class="quiet" aria-hidden="true">▾</span>
      </button>
    {/if}
    <button class="search" onclick={() => (searching = true)}>
      <span>Go to…</span><kbd>Ctrl K</kbd>
    </button>
    <span class="space"></span>
    <button
      class="plain"
      onclick={() => theme.next()}
      title="Colours: {theme.theme}"
      aria-label="Colours: {theme.theme}"
    >
      {{ system: '◐', light: '☀', dark: '☾' }[theme.theme]}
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
    <nav class:open aria-label="Pages">
      {#each links as page (page.path)}
        <a
          href={kept(page.path)}
          class:below={page.below}
          aria-current={page.path === chosen ? 'page' : undefined}
          onclick={() => (open = false)}
        >
          {page.title}
        </a>
      {/each}
    </nav>
    <main id="page" tabindex="-1">
      {#if connection.lost}
        <p class="lost" role="status">
          ▲ The connection to {location.host} is lost; trying again. What you see is from before.
        </p>
      {/if}
      {#if found}
        {@const Found = found[0].component}
        {#key `${place.path} ${found[0].scoped && session.project}`}
          <Found {...found[1]} />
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
<p class="said" class:seen={talk.said} role="status" aria-live="polite">{talk.said}</p>

<style>
  header {
    position: sticky;
    top: 0;
    z-index: 2;
    display: flex;
    align-items: center;
    gap: 10px;
    padding: 8px 16px;
    background: var(--card);
    border-bottom: 1px solid var(--line);
  }
  .name {
    font-weight: 700;
    font-size: 17px;
    color: var(--text);
    width: 150px;
  }
  .project {
    display: flex;
    gap: 6px;
    align-items: center;
    min-width: 0;
    max-width: 280px;
  }
  .project strong,
  .below {
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  .search {
    display: flex;
    gap: 40px;
    align-items: center;
    color: var(--quiet);
  }
  kbd {
    font: 11px var(--mono);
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
    grid-template-columns: 166px minmax(0, 1fr);
    max-width: 1600px;
  }
  nav {
    position: sticky;
    top: 49px;
    align-self: start;
    display: flex;
    flex-direction: column;
    gap: 2px;
    padding: 16px 8px;
  }
  nav a {
    color: var(--text);
    padding: 6px 10px;
    border-radius: 6px;
  }
  nav a.below {
    padding-left: 24px;
  }
  nav a:hover {
    background: var(--raised);
    text-decoration: none;
  }
  nav a[aria-current] {
    background: var(--raised);
    font-weight: 600;
    box-shadow: inset 3px 0 var(--button);
  }
  main {
    padding: 20px 24px 60px 12px;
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
      gap: 6px;
      padding: 8px;
    }
    .menu {
      display: block;
    }
    .name,
    .who,
    kbd {
      display: none;
    }
    .project span:first-child {
      position: absolute;
      clip-path: inset(50%);
    }
    .frame {
      display: block;
    }
    nav {
      display: none;
      position: static;
      border-bottom: 1px solid var(--line);
      background: var(--card);
      padding: 8px;
    }
    nav.open {
      display: flex;
    }
    nav a {
      padding: 10px;
    }
    main {
      padding: 14px 12px 60px;
    }
  }
</style>
