<!-- The pages by group; those of unused features under More. Links keep the project and the time range. -->
<script lang="ts">
  import { type Schemas, get } from '../lib/api';
  import { kept, place } from '../lib/place.svelte';
  import { Resource } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { projectPath } from '../lib/words';
  import { type Page, menu, withRange } from '../pages';
  import Icon from './Icon.svelte';

  const POLL_MS = 15_000;

  /** `open` counts in narrow windows only. */
  let { open = $bindable() }: { open: boolean } = $props();
  const groups = $derived(menu());
  const project = $derived(session.project && projectPath(session.project));
  const current = $derived(
    [project, ...groups.flatMap(([, pages]) => pages.map(({ path }) => path))].find(
      (path) => path && `${place.path}/`.startsWith(`${path}/`),
    ) ??
      (/^\/ui\/(run|terminal)\b/.test(place.path)
        ? '/ui/jobs'
        : place.path.replace(/^\/ui\/?$/, '/')),
  );
  const features = new Resource(async (signal) => {
    if (session.may('read:job')) return get<Schemas['Features']>('/v1/features', {}, signal);
  }, POLL_MS);
  /** A feature has the name of its page. */
  const isUnused = ({ path }: Page) =>
    path !== current &&
    !project?.startsWith(path) &&
    features.data?.unused.some((name) => path === `/ui/${name}`);
  const more = $derived(groups.flatMap(([, pages]) => pages.filter(isUnused)));
  const link = (path: string) => ({
    href: kept(withRange(path)),
    'aria-current': path === current ? ('page' as const) : undefined,
    onclick: () => (open = false),
  });
</script>

{#snippet links(pages: Page[])}
  {#each pages as { title, path, icon } (path)}
    <a {...link(path)}>
      {#if icon}<Icon name={icon} />{/if}{title}
    </a>
    {#if path === '/ui/projects' && project}
      <a class="below" {...link(project)}>{session.project}</a>
    {/if}
  {/each}
{/snippet}

<nav class={{ open }} aria-label="Pages">
  {#each groups as [group, pages] (group)}
    {const shown = $derived(pages.filter((page) => !isUnused(page)))}
    {#if shown.length > 0}
      <div role="group" aria-label={group}>
        <p aria-hidden="true">{group}</p>
        {@render links(shown)}
      </div>
    {/if}
  {/each}
  {#if more.length > 0}
    <details>
      <summary>More</summary>
      {@render links(more)}
    </details>
  {/if}
</nav>

<style>
  nav {
    position: sticky;
    top: 49px;
    height: calc(100dvh - 49px);
    overflow-y: auto;
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    align-content: start;
    gap: 12px;
    padding: 14px 8px;
    background: var(--card);
    border-right: 1px solid var(--line);
  }
  p {
    padding: 0 10px 3px;
    font-size: 11px;
    font-weight: 600;
    letter-spacing: 0.05em;
    text-transform: uppercase;
    color: var(--quiet);
  }
  a {
    --icon: var(--quiet);
    display: flex;
    align-items: center;
    gap: 10px;
    padding: 4px 10px;
    border-radius: 6px;
    color: var(--text);
    white-space: nowrap;
  }
  a.below {
    display: block;
    padding-left: 36px;
    overflow: hidden;
    text-overflow: ellipsis;
  }
  a:hover {
    background: var(--raised);
    text-decoration: none;
  }
  a[aria-current] {
    --icon: var(--link);
    background: color-mix(in srgb, var(--link) 12%, var(--card));
    color: var(--link);
    font-weight: 500;
  }
  summary {
    padding: 4px 14px;
    color: var(--quiet);
    cursor: pointer;
  }
  @media (max-height: 860px) {
    nav {
      gap: 2px;
      padding-block: 4px;
    }
    a {
      padding-block: 1.5px;
    }
  }
  @media (max-width: 760px) {
    nav {
      display: none;
      z-index: 2;
      height: auto;
      max-height: calc(100dvh - 49px);
      grid-template-columns: repeat(2, minmax(0, 1fr));
      border-right: 0;
      border-bottom: 1px solid var(--line);
    }
    nav.open {
      display: grid;
    }
    a {
      padding: 9px 10px;
    }
  }
</style>
