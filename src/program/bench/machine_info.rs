//! The machine and build that a benchmark ran on; a figure means nothing without them.

use procfs::{CpuInfo, Current as _, LoadAverage, Meminfo};
use serde::Serialize;

/// The machine and program that were measured.
#[derive(Debug, Clone, Serialize)]
pub struct MachineInfo {
    /// Name of the CPU.
    pub cpu: String,
    /// Number of CPU threads.
    pub cores: usize,
    /// Memory in bytes.
    pub memory: u64,
    /// Kernel version.
    pub kernel: String,
    /// Engine version; empty if not used.
    pub engine: String,
    /// Load average of the last minute before the benchmark. Other work distorts the results.
    pub load: f32,
    /// Version of this program.
    pub orch: &'static str,
    /// Its commit, if set in `ORCH_COMMIT` at build time.
    pub commit: Option<&'static str>,
    /// Whether it was built with optimizations.
    pub optimised: bool,
    /// Cargo profile; releases use `dist`.
    pub profile: &'static str,
}

impl MachineInfo {
    /// Collects the information about this machine.
    pub fn read(engine: String) -> Self {
        let file = |path| std::fs::read_to_string(path).unwrap_or_default();
        let cpus = CpuInfo::current().ok();
        Self {
            cpu: cpus.as_ref().and_then(|cpus| cpus.model_name(0)).unwrap_or("unknown").to_owned(),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory: Meminfo::current().map_or(0, |memory| memory.mem_total),
            kernel: file("/proc/sys/kernel/osrelease").trim().to_owned(),
            engine,
            load: LoadAverage::current().map_or(0.0, |load| load.one),
            orch: env!("CARGO_PKG_VERSION"),
            commit: option_env!("ORCH_COMMIT"),
            optimised: !cfg!(debug_assertions),
            profile: env!("ORCH_PROFILE"),
        }
    }

    /// All fields in one line.
    pub fn line(&self) -> String {
        let commit = self.commit.map(|commit| format!(" ({commit})")).unwrap_or_default();
        let engine = match self.engine.as_str() {
            "" => String::new(),
            engine => format!(", Docker {engine}"),
        };
        let memory = self.memory as f64 / f64::from(1 << 30);
        format!(
            "orch {}{commit}, {} build{engine}; {} x {}, {memory:.1} GiB, Linux {}, load {:.1}",
            self.orch, self.profile, self.cores, self.cpu, self.kernel, self.load
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_are_read_from_the_kernels_files() {
        let facts = MachineInfo::read(String::new());
        assert!(facts.memory > 1 << 28 && facts.kernel.contains('.'), "{facts:?}");
    }

    #[test]
    fn the_line_says_what_must_be_known_of_a_figure() {
        let facts = MachineInfo {
            cpu: "A Chip".into(),
            cores: 2,
            memory: 3 << 29,
            kernel: "6.1".into(),
            engine: "20.10.24".into(),
            load: 0.25,
            orch: "1.2.3",
            commit: Some("abc1234"),
            optimised: false,
            profile: "debug",
        };
        assert_eq!(
            facts.line(),
            "orch 1.2.3 (abc1234), debug build, Docker 20.10.24; 2 x A Chip, 1.5 GiB, Linux 6.1, \
             load 0.2"
        );
    }
}
