import type { Component } from 'svelte';
import { session } from './lib/session.svelte';
import Audit from './pages/Audit.svelte';
import Events from './pages/Events.svelte';
import Job from './pages/Job.svelte';
import Jobs from './pages/Jobs.svelte';
import Manual from './pages/Manual.svelte';
import Map from './pages/Map.svelte';
import Node from './pages/Node.svelte';
import Nodes from './pages/Nodes.svelte';
import Overview from './pages/Overview.svelte';
import Project from './pages/Project.svelte';
import Projects from './pages/Projects.svelte';
import Proxies from './pages/Proxies.svelte';
import Run from './pages/Run.svelte';
import RunStatus from './pages/RunStatus.svelte';
import Runs from './pages/Runs.svelte';
import Terminal from './pages/Terminal.svelte';
import Variables from './pages/Variables.svelte';
import ZooKeeper from './pages/ZooKeeper.svelte';

export interface Page {
  /** In the menu; others have none. */
  title?: string;
  /** Names that begin with a colon stand for a part of the path. */
  path: string;
  needs?: string;
  /** Whether it shows the chosen project alone: it is opened again for another one. */
  scoped?: boolean;
  component: Component<Record<string, string>>;
}

const PAGES = [
  { title: 'Overview', path: '/', scoped: true, component: Overview },
  { title: 'Jobs', path: '/ui/jobs', scoped: true, component: Jobs },
  { title: 'Runs', path: '/ui/runs', scoped: true, component: Runs },
  { title: 'Map', path: '/ui/map', scoped: true, component: Map },
  {
    title: 'Projects',
    path: '/ui/projects',
    needs: 'read:project',
    scoped: true,
    component: Projects,
  },
  { title: 'Nodes', path: '/ui/nodes', needs: 'read:node', component: Nodes },
  { title: 'Proxies', path: '/ui/proxies', scoped: true, component: Proxies },
  { title: 'Events', path: '/ui/events', scoped: true, component: Events },
  {
    title: 'Variables',
    path: '/ui/variables',
    needs: 'read:variable',
    scoped: true,
    component: Variables,
  },
  { title: 'ZooKeeper', path: '/ui/zookeeper', needs: 'read:znode', component: ZooKeeper },
  { title: 'Audit', path: '/ui/audit', needs: 'read:audit', component: Audit },
  { title: 'Manual', path: '/ui/manual', component: Manual },
  { path: '/ui', scoped: true, component: Overview },
  { path: '/ui/manual/:page', component: Manual },
  { path: '/ui/run', needs: 'write:job', component: Run },
  { path: '/ui/jobs/:project/:job', component: Job },
  { path: '/ui/jobs/:project/:job/:tab', component: Job },
  { path: '/ui/runs/:project/:run', component: RunStatus },
  { path: '/ui/runs/:project/:run/:tab', component: RunStatus },
  { path: '/ui/projects/:name', needs: 'read:project', component: Project },
  { path: '/ui/nodes/:name', component: Node },
  { path: '/ui/terminal/:id', needs: 'exec:job', component: Terminal },
] as Page[];

/** Those that the user may see. */
export function pages(): Page[] {
  return PAGES.filter(({ needs }) => {
    const unchecked = needs === 'read:audit' && !session.who?.secure;
    return !unchecked && (!needs || session.may(needs));
  });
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
