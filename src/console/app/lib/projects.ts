/** Projects in addresses, and their quotas in words. */
import type { Schemas } from './api';
import { bytes, cores, round } from './words';

/** The project that a path names: that of a project's page, a job, a run or a source. */
export function projectOf(path: string): string | undefined {
  return /^\/ui\/(?:projects|jobs|runs|sources)\/([^/]+)/.exec(path)?.[1];
}

/**
 * An address with the chosen project, unless it has its own `project`; an empty one stands for all.
 * The choice follows a link into another project.
 */
export function within(to: URL, chosen: string): string {
  const query = new URLSearchParams(to.search);
  const project = query.get('project') ?? (chosen && (projectOf(to.pathname) ?? chosen));
  if (project) query.set('project', project);
  else query.delete('project');
  const text = query.toString();
  return to.pathname + (text && `?${text}`) + to.hash;
}

/** The address of the same view in another project, or in all. `has`: whether a job is there. */
export async function switched(
  from: { path: string; query: URLSearchParams },
  project: string,
  has: (job: string) => Promise<boolean>,
): Promise<string> {
  const [, , list, old, ...rest] = from.path.split('/');
  if (!projectOf(from.path) || old === project || (!project && list !== 'projects')) {
    const query = new URLSearchParams(from.query);
    query.set('project', project);
    return `${from.path}?${query}`;
  }
  // Runs are numbered in each project: the same ID is an unrelated run.
  const same = list === 'projects' ? project : list === 'jobs' && rest[0] && (await has(rest[0]));
  return `${['/ui', list, ...(same ? [project, ...rest] : [])].join('/')}?project=${project}`;
}

/** What has a quota, in the order of `orch project status`. */
export const RESOURCES = {
  cpu: 'CPU',
  memory: 'Memory',
  disk: 'Disk',
  gpu: 'GPUs',
  replicas: 'Replicas',
  jobs: 'Jobs',
  volumes: 'Volumes',
  messages: 'Messages',
  images: 'Images',
};
export type Resource = keyof typeof RESOURCES;

export function quotaOf(row: Schemas['ProjectRow'], resource: Resource): Schemas['QuotaRow'] {
  return row.quota[resource] ?? { reserved: 0 };
}

/** Whether more is reserved than the maximum, which was cut below the use. */
export function isOver(quota: Schemas['QuotaRow']): boolean {
  return quota.reserved > (quota.max ?? Infinity);
}

/** Cores, bytes or a count; a dash for none. */
export function amount(resource: string, number: number | null | undefined): string {
  if (number === undefined || number === null) return '–';
  if (['memory', 'disk', 'messages', 'images'].includes(resource)) return bytes(number);
  if (resource === 'cpu') return cores(number);
  return round(number, 3).toLocaleString('en');
}

export function percent(share: number): string {
  return share > 0 && share < 0.01 ? '<1%' : `${Math.round(share * 100)}%`;
}
