//! The host's own resource usage, from `/proc`, under node_exporter's names.
//!
//! Read line by line, not with `procfs`, which refuses a whole file if the kernel omits one field.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::series::SampleGroup;
use crate::limits::{MEASURED_DEVICES_MAX, MEASURED_FILE_SYSTEMS_MAX};

/// File system types on disks. Others are virtual, or may hang.
const ON_DISK: [&str; 8] = ["ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "overlay"];
/// The unit in which the kernel reports CPU time.
const TICKS_PER_SECOND: f64 = 100.0;
const SECTOR_BYTES: f64 = 512.0;

/// Reads the host's metrics.
#[derive(Debug, Clone)]
pub(super) struct HostReader {
    proc: PathBuf,
}

impl HostReader {
    pub(super) fn new() -> Self {
        Self { proc: "/proc".into() }
    }

    fn text(&self, file: &str) -> String {
        fs::read_to_string(self.proc.join(file)).unwrap_or_default()
    }

    pub(super) fn measure(&self) -> SampleGroup {
        let mut group = SampleGroup::default();
        self.cpu(&mut group);
        self.memory(&mut group);
        self.pressure(&mut group);
        self.disks(&mut group);
        self.network(&mut group);
        self.file_systems(&mut group);
        let name = rustix::system::uname();
        let text = |text: &std::ffi::CStr| text.to_string_lossy().into_owned();
        let (host, release) = (text(name.nodename()), text(name.release()));
        let labels =
            [("nodename", host.as_str()), ("release", release.as_str()), ("sysname", "Linux")];
        group.add_with("node_uname_info", labels, 1.0);
        group
    }

    fn cpu(&self, group: &mut SampleGroup) {
        let text = self.text("stat");
        let cores =
            text.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu "));
        let cores = cores.count().max(1) as f64;
        group.add("machine_cpu_cores", cores);
        let all = text.lines().find_map(|line| line.strip_prefix("cpu ")).unwrap_or_default();
        let modes = ["user", "nice", "system", "idle", "iowait", "irq", "softirq", "steal"];
        for (mode, ticks) in modes.iter().zip(all.split_whitespace()) {
            let Ok(ticks) = ticks.parse::<f64>() else { continue };
            // The average of all CPUs: dashboards show shares, and hosts may have hundreds.
            let seconds = (ticks / cores).round() / TICKS_PER_SECOND;
            group.add_with("node_cpu_seconds_total", [("cpu", "0"), ("mode", mode)], seconds);
        }
        let booted = text.lines().find_map(|line| line.strip_prefix("btime ")?.parse().ok());
        if let Some(booted) = booted {
            group.add("node_boot_time_seconds", booted);
        }
        let load = self.text("loadavg");
        for (name, value) in ["node_load1", "node_load5", "node_load15"].iter().zip(load.split(' '))
        {
            if let Ok(value) = value.parse() {
                group.add(name, value);
            }
        }
    }

    fn memory(&self, group: &mut SampleGroup) {
        let text = self.text("meminfo");
        for (key, name) in [
            ("MemTotal:", "node_memory_MemTotal_bytes"),
            ("MemAvailable:", "node_memory_MemAvailable_bytes"),
            ("MemFree:", "node_memory_MemFree_bytes"),
            ("Buffers:", "node_memory_Buffers_bytes"),
            ("Cached:", "node_memory_Cached_bytes"),
            ("SwapTotal:", "node_memory_SwapTotal_bytes"),
            ("SwapFree:", "node_memory_SwapFree_bytes"),
        ] {
            let line = text.lines().find_map(|line| line.strip_prefix(key));
            let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
            if let Some(kib) = kib {
                group.add(name, kib * 1024.0);
            }
        }
    }

    fn pressure(&self, group: &mut SampleGroup) {
        for (file, kind, name) in [
            ("cpu", "some ", "node_pressure_cpu_waiting_seconds_total"),
            ("io", "some ", "node_pressure_io_waiting_seconds_total"),
            ("io", "full ", "node_pressure_io_stalled_seconds_total"),
            ("memory", "some ", "node_pressure_memory_waiting_seconds_total"),
            ("memory", "full ", "node_pressure_memory_stalled_seconds_total"),
        ] {
            let text = self.text(&format!("pressure/{file}"));
            let line = text.lines().find(|line| line.starts_with(kind));
            let micros =
                line.and_then(|line| line.split_once("total=")?.1.trim().parse::<f64>().ok());
            if let Some(micros) = micros {
                group.add(name, micros / 1e6);
            }
        }
    }

    fn disks(&self, group: &mut SampleGroup) {
        let text = self.text("diskstats");
        let whole = |name: &str| {
            // Partitions end with a number behind their disk's name.
            let is_virtual =
                ["loop", "ram", "zram", "sr", "fd"].iter().any(|kind| name.starts_with(kind));
            !is_virtual && Path::new("/sys/block").join(name).exists()
        };
        let lines = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let disks = lines.filter(|fields| fields.get(2).is_some_and(|name| whole(name)));
        for fields in disks.take(MEASURED_DEVICES_MAX) {
            let name = fields.get(2).copied().unwrap_or_default();
            for (at, metric, unit) in [
                (3, "node_disk_reads_completed_total", 1.0),
                (5, "node_disk_read_bytes_total", SECTOR_BYTES),
                (7, "node_disk_writes_completed_total", 1.0),
                (9, "node_disk_written_bytes_total", SECTOR_BYTES),
                (12, "node_disk_io_time_seconds_total", 1e-3),
            ] {
                let value = fields.get(at).and_then(|value| value.parse::<f64>().ok());
                // Divided, since a thousandth is no exact number.
                let value =
                    value.map(|value| if unit < 1.0 { value / 1000.0 } else { value * unit });
                if let Some(value) = value {
                    group.add_with(metric, [("device", name)], value);
                }
            }
        }
    }

    fn network(&self, group: &mut SampleGroup) {
        let text = self.text("net/dev");
        let is_real = |(name, _): &(&str, Vec<f64>)| {
            // Containers have theirs measured on their own.
            *name != "lo"
                && !["veth", "br-", "docker", "virbr", "cni"]
                    .iter()
                    .any(|kind| name.starts_with(kind))
        };
        for (name, fields) in devices(&text).filter(is_real).take(MEASURED_DEVICES_MAX) {
            for (at, metric) in [
                (0, "node_network_receive_bytes_total"),
                (2, "node_network_receive_errs_total"),
                (3, "node_network_receive_drop_total"),
                (8, "node_network_transmit_bytes_total"),
                (10, "node_network_transmit_errs_total"),
                (11, "node_network_transmit_drop_total"),
            ] {
                if let Some(value) = fields.get(at) {
                    group.add_with(metric, [("device", name)], *value);
                }
            }
        }
    }

    fn file_systems(&self, group: &mut SampleGroup) {
        let text = self.text("self/mounts");
        let mut seen = BTreeSet::new();
        for line in text.lines() {
            let mut words = line.split(' ');
            let (Some(device), Some(mount), Some(kind)) =
                (words.next(), words.next(), words.next())
            else {
                continue;
            };
            // Those of containers are on the same disk; one that is mounted twice counts once.
            let is_inner = kind == "overlay" && mount != "/";
            if !ON_DISK.contains(&kind) || is_inner || !seen.insert(device.to_owned()) {
                continue;
            }
            if seen.len() > MEASURED_FILE_SYSTEMS_MAX {
                break;
            }
            let mount = &*unescaped(mount);
            let Ok(stat) = rustix::fs::statvfs(mount) else { continue };
            let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize) as f64;
            for (metric, blocks) in [
                ("node_filesystem_size_bytes", stat.f_blocks),
                ("node_filesystem_free_bytes", stat.f_bfree),
                ("node_filesystem_avail_bytes", stat.f_bavail),
            ] {
                let labels = [("device", device), ("fstype", kind), ("mountpoint", mount)];
                group.add_with(metric, labels, bytes(blocks));
            }
        }
    }
}

/// A path as `/proc/self/mounts` has it; see getmntent(3).
fn unescaped(path: &str) -> String {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.iter().fold(path.to_owned(), |path, (escape, plain)| path.replace(escape, plain))
}

/// The devices in `/proc/net/dev` with their counters.
pub(super) fn devices(text: &str) -> impl Iterator<Item = (&str, Vec<f64>)> {
    text.lines().filter_map(|line| {
        let (name, counters) = line.split_once(':')?;
        let counters = counters.split_whitespace().filter_map(|counter| counter.parse().ok());
        Some((name.trim(), counters.collect()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::measurements::series::names::MEASURED;

    #[test]
    fn this_host_is_measured_under_known_names() {
        let group = HostReader::new().measure();
        let value = |name: &str| {
            let sample = group.samples.iter().find(|sample| sample.name == name);
            sample.unwrap_or_else(|| panic!("no {name}")).value
        };
        assert!(value("node_memory_MemTotal_bytes") > 1e6);
        assert!(value("node_cpu_seconds_total") > 0.0 && value("machine_cpu_cores") >= 1.0);
        assert!(value("node_filesystem_size_bytes") > 0.0 && value("node_load5") >= 0.0);
        for sample in &group.samples {
            let is_known = MEASURED.iter().any(|(name, _)| *name == sample.name);
            assert!(is_known, "{} is missing in series/names.rs", sample.name);
        }
    }

    #[test]
    fn mount_points_may_have_blanks() {
        assert_eq!(unescaped(r"/mnt/my\040disk\134040"), r"/mnt/my disk\040");
    }

    #[test]
    fn network_devices_are_read() {
        let text = "Inter-|   Receive  |  Transmit\n face |bytes packets\n  eth0: 10 1 2 3 0 0 0 0 20 2 4 5 0 0 0 0\n";
        let all: Vec<_> = devices(text).collect();
        assert_eq!((all.len(), all[0].0, all[0].1[8]), (1, "eth0", 20.0));
    }
}
