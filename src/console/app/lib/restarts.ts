import type { Schemas } from './api';
import { count, jobName } from './words';

/** The clauses that follow the result of a write of a secret or variable. */
export function restarts(deployments?: Schemas['ValueDeployments']): string {
  const { jobs = [], hidden = 0 } = deployments ?? {};
  const clause = (label: string, has: (one: Schemas['ValueDeployment']) => unknown) =>
    jobs.some(has) && `; ${label} ${jobs.filter(has).map(jobName).join(', ')}`;
  return [
    clause('restarting', (one) => !one.blocked && one.restarted),
    clause('not yet up with an earlier change:', (one) => !one.blocked && !one.restarted),
    clause('not restarted until a job that it depends on is fixed:', (one) => one.blocked),
    hidden && `; affects ${count(hidden, 'job')} that you may not read`,
  ]
    .filter(Boolean)
    .join('');
}
