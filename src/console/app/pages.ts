import type { Component } from 'svelte';
import { address } from './lib/api';
import { place } from './lib/place.svelte';
import { session } from './lib/session.svelte';
import Jobs from './pages/Jobs.svelte';
import Map from './pages/Map.svelte';
import Overview from './pages/Overview.svelte';
import type { IconName } from './parts/Icon.svelte';

type View = Component<Record<string, string>>;

export interface Page {
  /** For the menu and Ctrl-K; others have none. */
  title?: string;
  icon?: IconName;
  /** Names that begin with a colon stand for a part of the path. */
  path: string;
  /** Any one of these permissions. */
  needs?: string[];
  /** Whether it shows the chosen project alone: it is opened again for another one. */
  scoped?: boolean;
  view: () => View | Promise<View>;
}

/** A page that is not part of the first load. Once loaded, it shows without a blank frame. */
function lazy(load: () => Promise<{ default: unknown }>): Page['view'] {
  let view: View | undefined;
  return () => view ?? load().then((module) => (view = module.default as View));
}

const job = lazy(() => import('./pages/Job.svelte'));
const manual = lazy(() => import('./pages/Manual.svelte'));
const runStatus = lazy(() => import('./pages/RunStatus.svelte'));

const MENU = {
  Monitor: [
    { title: 'Overview', icon: 'overview', path: '/', scoped: true, view: () => Overview },
    {
      title: 'Alerts',
      icon: 'alerts',
      path: '/ui/alerts',
      needs: ['read:alert'],
      scoped: true,
      view: lazy(() => import('./pages/Alerts.svelte')),
    },
    { title: 'Map', icon: 'map', path: '/ui/map', scoped: true, view: () => Map },
    {
      title: 'Logs',
      icon: 'logs',
      path: '/ui/logs',
      needs: ['logs:job'],
      scoped: true,
      view: lazy(() => import('./pages/Logs.svelte')),
    },
    {
      title: 'Metrics',
      icon: 'metrics',
      path: '/ui/metrics',
      needs: ['read:metrics'],
      view: lazy(() => import('./pages/Query.svelte')),
    },
    {
      title: 'Events',
      icon: 'events',
      path: '/ui/events',
      scoped: true,
      view: lazy(() => import('./pages/Events.svelte')),
    },
  ],
  Workloads: [
    { title: 'Jobs', icon: 'jobs', path: '/ui/jobs', scoped: true, view: () => Jobs },
    {
      title: 'Runs',
      icon: 'runs',
      path: '/ui/runs',
      scoped: true,
      view: lazy(() => import('./pages/Runs.svelte')),
    },
    {
      title: 'Sources',
      icon: 'sources',
      path: '/ui/sources',
      needs: ['read:job'],
      scoped: true,
      view: lazy(() => import('./pages/Sources.svelte')),
    },
    {
      title: 'Projects',
      icon: 'projects',
      path: '/ui/projects',
      needs: ['read:project'],
      scoped: true,
      view: lazy(() => import('./pages/Projects.svelte')),
    },
    {
      title: 'Advice',
      icon: 'advice',
      path: '/ui/advice',
      needs: ['read:job'],
      scoped: true,
      view: lazy(() => import('./pages/Advice.svelte')),
    },
  ],
  Data: [
    {
      title: 'Variables',
      icon: 'variables',
      path: '/ui/variables',
      needs: ['read:variable'],
      scoped: true,
      view: lazy(() => import('./pages/Variables.svelte')),
    },
    {
      title: 'Secrets',
      icon: 'secrets',
      path: '/ui/secrets',
      needs: ['read:secret'],
      scoped: true,
      view: lazy(() => import('./pages/Secrets.svelte')),
    },
    {
      title: 'Volumes',
      icon: 'volumes',
      path: '/ui/volumes',
      needs: ['read:job'],
      scoped: true,
      view: lazy(() => import('./pages/Volumes.svelte')),
    },
    {
      title: 'Images',
      icon: 'images',
      path: '/ui/images',
      needs: ['read:images'],
      scoped: true,
      view: lazy(() => import('./pages/Images.svelte')),
    },
    {
      title: 'Topics',
      icon: 'topics',
      path: '/ui/topics',
      needs: ['read:topic'],
      scoped: true,
      view: lazy(() => import('./pages/Topics.svelte')),
    },
    {
      title: 'ZooKeeper',
      icon: 'tree',
      path: '/ui/zookeeper',
      needs: ['read:znode'],
      view: lazy(() => import('./pages/ZooKeeper.svelte')),
    },
  ],
  Cluster: [
    {
      title: 'Nodes',
      icon: 'nodes',
      path: '/ui/nodes',
      needs: ['read:node'],
      view: lazy(() => import('./pages/Nodes.svelte')),
    },
    {
      title: 'Pools',
      icon: 'pools',
      path: '/ui/pools',
      needs: ['read:node'],
      view: lazy(() => import('./pages/Pools.svelte')),
    },
    {
      title: 'Servers',
      icon: 'servers',
      path: '/ui/servers',
      needs: ['read:server'],
      view: lazy(() => import('./pages/Servers.svelte')),
    },
    {
      title: 'Networks',
      icon: 'networks',
      path: '/ui/networks',
      needs: ['read:job'],
      scoped: true,
      view: lazy(() => import('./pages/Networks.svelte')),
    },
    {
      title: 'Proxies',
      icon: 'proxies',
      path: '/ui/proxies',
      scoped: true,
      view: lazy(() => import('./pages/Proxies.svelte')),
    },
    {
      title: 'Tokens and roles',
      icon: 'key',
      path: '/ui/access',
      needs: ['read:token', 'read:role'],
      scoped: true,
      view: lazy(() => import('./pages/Access.svelte')),
    },
    {
      title: 'Policies',
      icon: 'policies',
      path: '/ui/policies',
      needs: ['read:policy'],
      scoped: true,
      view: lazy(() => import('./pages/Policies.svelte')),
    },
    {
      title: 'Audit',
      icon: 'audit',
      path: '/ui/audit',
      needs: ['read:audit'],
      view: lazy(() => import('./pages/Audit.svelte')),
    },
  ],
} as Record<string, Page[]>;

const OTHERS = [
  { title: 'Manual', path: '/ui/manual', view: manual },
  { path: '/ui', scoped: true, view: () => Overview },
  { path: '/ui/manual/:page', view: manual },
  { path: '/ui/run', needs: ['write:job'], view: lazy(() => import('./pages/Run.svelte')) },
  { path: '/ui/jobs/:project/:job', view: job },
  { path: '/ui/jobs/:project/:job/:tab', view: job },
  { path: '/ui/runs/:project/:run', view: runStatus },
  { path: '/ui/runs/:project/:run/:tab', view: runStatus },
  {
    path: '/ui/projects/:name',
    needs: ['read:project'],
    view: lazy(() => import('./pages/Project.svelte')),
  },
  { path: '/ui/sources/:project/:name', view: lazy(() => import('./pages/Source.svelte')) },
  { path: '/ui/nodes/:name', view: lazy(() => import('./pages/Node.svelte')) },
  {
    path: '/ui/terminal/:id',
    needs: ['exec:job'],
    view: lazy(() => import('./pages/Terminal.svelte')),
  },
] as Page[];

function isAllowed({ needs }: Page): boolean {
  if (needs?.includes('read:audit') && !session.who?.secure) return false;
  return needs?.some((permission) => session.may(permission)) ?? true;
}

/** Those that the user may see. */
export function pages(): Page[] {
  return [...Object.values(MENU).flat(), ...OTHERS].filter(isAllowed);
}

/** The groups of the menu with the pages that the user may see. */
export function menu(): [string, Page[]][] {
  return Object.entries(MENU).map(([group, pages]): [string, Page[]] => [
    group,
    pages.filter(isAllowed),
  ]);
}

/** A path with the time range of the current page. */
export function withRange(path: string): string {
  return address(path, { from: place.query.get('from') ?? '', to: place.query.get('to') ?? '' });
}

/** The page of a path, with the parts of it that have names. */
export function find(path: string, of: Page[]): [Page, Record<string, string>] | undefined {
  const parts = path.split('/').filter(Boolean);
  for (const page of of) {
    const names = page.path.split('/').filter(Boolean);
    if (names.length !== parts.length) continue;
    const found: Record<string, string> = {};
    const fits = names.every((name, at) => {
      const part = parts[at] ?? '';
      if (!name.startsWith(':')) return name === part;
      found[name.slice(1)] = decode(part);
      return true;
    });
    if (fits) return [page, found];
  }
  return undefined;
}

function decode(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
