//! Resource usage of this process, under the names that Prometheus' own client libraries use.

use std::fs;

use procfs::process::Process;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Counter, Error, IntGauge};
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// Reads the process's statistics when metrics are collected.
pub(super) struct ProcessCollector {
    cpu: Counter,
    open_files: IntGauge,
    open_files_max: IntGauge,
    virtual_memory: IntGauge,
    resident_memory: IntGauge,
    started: IntGauge,
    threads: IntGauge,
}

impl ProcessCollector {
    pub(super) fn new() -> Result<Self, Error> {
        Ok(Self {
            cpu: Counter::new("process_cpu_seconds_total", "CPU time used, in seconds.")?,
            open_files: IntGauge::new("process_open_fds", "Open file descriptors.")?,
            open_files_max: IntGauge::new(
                "process_max_fds",
                "Maximum number of open file descriptors.",
            )?,
            virtual_memory: IntGauge::new(
                "process_virtual_memory_bytes",
                "Virtual memory, in bytes.",
            )?,
            resident_memory: IntGauge::new(
                "process_resident_memory_bytes",
                "Resident memory, in bytes.",
            )?,
            started: IntGauge::new(
                "process_start_time_seconds",
                "Start time, in seconds since 1970.",
            )?,
            threads: IntGauge::new("process_threads", "Threads.")?,
        })
    }

    fn all(&self) -> [&dyn Collector; 7] {
        [
            &self.cpu,
            &self.open_files,
            &self.open_files_max,
            &self.virtual_memory,
            &self.resident_memory,
            &self.started,
            &self.threads,
        ]
    }

    #[expect(clippy::disallowed_methods, reason = "the simulation reads no process metrics")]
    fn refresh(&self) {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let cpu = cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9;
        self.cpu.inc_by((cpu - self.cpu.get()).max(0.0));
        if let Some((open, max)) = open_files() {
            self.open_files.set(open);
            self.open_files_max.set(max);
        }
        if let Ok(stat) = Process::myself().and_then(|process| process.stat()) {
            self.virtual_memory.set(stat.vsize as i64);
            self.resident_memory.set(stat.rss as i64 * page_size() as i64);
            self.threads.set(stat.num_threads);
            if let Ok(boot) = procfs::boot_time_secs() {
                self.started.set((boot + stat.starttime / clock_ticks_per_second()) as i64);
            }
        }
    }
}

/// The number of open file descriptors, and its maximum.
#[expect(clippy::disallowed_methods, reason = "the simulation reads no process metrics")]
pub fn open_files() -> Option<(i64, i64)> {
    let open = fs::read_dir("/proc/self/fd").ok()?.count();
    let max = getrlimit(Resource::Nofile).current.unwrap_or(i64::MAX as u64);
    Some((open as i64, i64::try_from(max).unwrap_or(i64::MAX)))
}

impl Collector for ProcessCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.all().into_iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.refresh();
        self.all().into_iter().flat_map(Collector::collect).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_memory_threads_files_and_an_age() {
        let collector = ProcessCollector::new().unwrap();
        let families = collector.collect();
        assert_eq!(families.len(), 7);
        assert_eq!(collector.desc().len(), 7);
        for family in families {
            let metric = &family.get_metric()[0];
            let value = metric.get_gauge().get_value() + metric.get_counter().get_value();
            assert!(value > 0.0, "{} is {value}", family.name());
        }
        let boot = procfs::boot_time_secs().unwrap() as i64;
        assert!(collector.started.get() >= boot);
        assert!(collector.resident_memory.get() < collector.virtual_memory.get());
    }
}
