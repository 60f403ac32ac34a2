/** The charts of jobs, nodes and the Overview. */
import type { Schemas } from './api';
import { type Mark, selectorOf } from './series';
import { bytes } from './words';

const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const number = (value: number) => compact.format(value);

export const UNITS = {
  number,
  bytes,
  bytesPerSecond: (value: number) => `${bytes(value)}/s`,
  cores: (value: number) => (value < 1 ? `${number(value * 1000)}m` : number(value)),
  perSecond: (value: number) => `${number(value)}/s`,
  seconds: (value: number) => (value < 1 ? `${number(value * 1000)} ms` : `${number(value)} s`),
  share: (value: number) => `${number(value * 100)}%`,
};

export interface Panel {
  title: string;
  unit: keyof typeof UNITS;
  /** PromQL by the name of its curves. The one named `limit` is drawn as such. */
  queries: Record<string, string>;
  /** Shown only if it has data. */
  optional?: boolean;
  /** Its query without a name has series for each replica of a job. */
  perReplica?: boolean;
  /** The anomalies that it marks. */
  signal?: string;
}

const rate = (series: string, by = '') => `sum${by && ` by (${by}) `}(rate(${series}[$window]))`;
const panel = (
  title: string,
  unit: Panel['unit'],
  queries: Panel['queries'],
  signal?: string,
): Panel => ({
  title,
  unit,
  queries,
  signal,
});
const perReplica = (panel: Panel): Panel => ({ ...panel, perReplica: '' in panel.queries });
const optional = (panel: Panel): Panel => ({ ...panel, optional: true });

function proxyPanels(labels: Record<string, string>): Panel[] {
  const all = rate(`orch_proxy_requests_total${selectorOf(labels)}`);
  const failed = rate(`orch_proxy_requests_total${selectorOf({ ...labels, code: '5xx' })}`);
  return [
    panel('Requests', 'perSecond', { requests: all }, 'requests'),
    panel('Errors', 'perSecond', { '5xx': `${failed} or 0 * ${all}` }, 'errors'),
  ].map(optional);
}

export function jobPanels(project: string, job: string): Panel[] {
  const labels = { orch_project: project, orch_job: job };
  const [of, task] = [selectorOf(labels), 'name, orch_task'];
  const mean = `${rate(`orch_proxy_response_seconds_sum${of}`)} / ${rate(`orch_proxy_response_seconds_count${of}`)}`;
  const quantile = (share: number) =>
    `histogram_quantile(${share}, ${rate(`orch_proxy_response_seconds_bucket${of}`, 'le')})`;
  return [
    panel(
      'CPU',
      'cores',
      {
        '': rate(`container_cpu_usage_seconds_total${of}`, task),
        limit: `max by (orch_task) (container_spec_cpu_quota${of} / container_spec_cpu_period${of} > 0)`,
      },
      'cpu',
    ),
    panel(
      'Memory',
      'bytes',
      {
        '': `max by (${task}) (max_over_time(container_memory_working_set_bytes${of}[$step]))`,
        limit: `max by (orch_task) (container_spec_memory_limit_bytes${of} > 0)`,
      },
      'memory',
    ),
    ...[
      ...proxyPanels(labels),
      panel(
        'Latency',
        'seconds',
        { p50: quantile(0.5), p90: quantile(0.9), p99: quantile(0.99), mean },
        'latency',
      ),
      panel('CPU throttling', 'share', {
        '': `${rate(`container_cpu_cfs_throttled_periods_total${of}`, task)} / ${rate(`container_cpu_cfs_periods_total${of}`, task)}`,
      }),
      panel('Network', 'bytesPerSecond', {
        received: rate(`container_network_receive_bytes_total${of}`),
        sent: rate(`container_network_transmit_bytes_total${of}`),
      }),
      panel('Disk I/O', 'bytesPerSecond', {
        read: rate(`container_fs_reads_bytes_total${of}`),
        written: rate(`container_fs_writes_bytes_total${of}`),
      }),
      panel('Disk space', 'bytes', { '': `sum by (name) (container_fs_usage_bytes${of})` }),
    ].map(optional),
  ].map(perReplica);
}

export function anomalyMark(row: Schemas['AnomalyRow']): Mark {
  // CPU and memory are per replica, in anomalies and charts. Traffic is drawn for the whole service.
  const hasScale = typeof row.replica !== 'number' || ['cpu', 'memory'].includes(row.signal);
  return {
    at: Date.parse(row.started_at),
    until: row.ended_at ? Date.parse(row.ended_at) : Infinity,
    kind: 'anomaly',
    tone: 'warn',
    text: row.sentence,
    signal: row.signal,
    expected: hasScale ? [row.expected_low, row.expected_high] : undefined,
  };
}

/** Selects the metrics that a job's tasks offer: only their label `job` has a slash. */
export function ownSelector(project: string, job: string): string {
  return selectorOf({ orch_project: project, orch_job: job }).replace(/}$/, ', job=~".+/.+"}');
}

/** A chart for a task's metric, whose type and unit follow from its name. */
export function ownPanel(name: string, of: string): Panel {
  const unit = /_bytes(_bucket)?$/.test(name)
    ? 'bytes'
    : /_seconds(_bucket)?$/.test(name)
      ? 'seconds'
      : 'number';
  if (name.endsWith('_bucket'))
    return panel(name, unit, { p99: `histogram_quantile(0.99, ${rate(name + of, 'le')})` });
  if (/_(total|count|sum)$/.test(name))
    return perReplica(panel(name, 'perSecond', { '': rate(name + of, 'name') }));
  return perReplica(
    panel(name, unit, {
      '': `max without (job, instance, image, orch_replica) (${name}${of})`,
    }),
  );
}

export function nodePanels(node: string): Panel[] {
  // A task may offer series of the same names.
  const labels = `instance=${JSON.stringify(node)}, orch_job=""`;
  const of = `{${labels}}`;
  const cpus = `max(machine_cpu_cores${of})`;
  return [
    panel('CPU', 'cores', {
      used: `(1 - avg(rate(node_cpu_seconds_total{${labels}, mode="idle"}[$window])) / avg(${rate(`node_cpu_seconds_total${of}`, 'cpu')})) * ${cpus}`,
      limit: cpus,
    }),
    panel('Memory', 'bytes', {
      used: `max(node_memory_MemTotal_bytes${of} - min_over_time(node_memory_MemAvailable_bytes${of}[$step]))`,
      limit: `max(node_memory_MemTotal_bytes${of})`,
    }),
    panel('Load', 'number', {
      '1 minute': `max(node_load1${of})`,
      '15 minutes': `max(node_load15${of})`,
    }),
    panel('Disk space', 'share', {
      used: `max by (mountpoint) (1 - node_filesystem_avail_bytes${of} / node_filesystem_size_bytes${of})`,
      limit: 'vector(1)',
    }),
    panel('Disk I/O', 'bytesPerSecond', {
      read: rate(`node_disk_read_bytes_total${of}`, 'device'),
      written: rate(`node_disk_written_bytes_total${of}`, 'device'),
    }),
    panel('Network', 'bytesPerSecond', {
      received: rate(`node_network_receive_bytes_total${of}`, 'device'),
      sent: rate(`node_network_transmit_bytes_total${of}`, 'device'),
    }),
  ];
}

export function overviewPanels(project?: string): Panel[] {
  const labels: Record<string, string> = project ? { orch_project: project } : {};
  const of = selectorOf(labels);
  // Hosts have far fewer series than their tasks.
  const cpu = project
    ? `container_cpu_usage_seconds_total${of}`
    : 'node_cpu_seconds_total{orch_job="", mode!~"idle|iowait"}';
  const memory = project
    ? `container_memory_working_set_bytes${of}`
    : 'node_memory_MemTotal_bytes{orch_job=""} - node_memory_MemAvailable_bytes';
  const restarts = `orch_job_restarts_total${of}`;
  return [
    panel('CPU', 'cores', { used: rate(cpu) }),
    panel('Memory', 'bytes', { used: `sum(${memory})` }),
    optional(
      panel('Restarts', 'number', { restarts: `round(sum(increase(${restarts}[$window])))` }),
    ),
    ...proxyPanels(labels),
  ];
}
