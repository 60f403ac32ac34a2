import type { Schemas } from './api';
import { count, jobName } from './words';

/** The clauses that follow the result of a write of a secret or variable. */
export function restarts(deployments?: Schemas['ValueDeployments']): string {
  const { jobs = [], hidden = 0 } = deployments ?? {};
  const names = (restarted: boolean) =>
    jobs
      .filter((one) => one.restarted === restarted)
      .map(jobName)
      .join(', ');
  return [
    names(true) && `; restarting ${names(true)}`,
    names(false) && `; not yet up with an earlier change: ${names(false)}`,
    hidden && `; affects ${count(hidden, 'job')} that you may not read`,
  ]
    .filter(Boolean)
    .join('');
}
