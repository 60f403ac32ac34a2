//! Turns the files of `/proc` that describe the whole host into node_exporter's series.
//!
//! Read line by line, not with `procfs`, which refuses a whole file if the kernel omits one field.

use super::series::names::NODE_CPU_USED;
use super::series::{SampleGroup, job_label};
use crate::limits::MEASURED_CPU_DETAILS_MAX;

/// The unit in which the kernel reports CPU time.
pub(super) const TICKS_PER_SECOND: f64 = 100.0;
const MODES: [&str; 8] = ["user", "nice", "system", "idle", "iowait", "irq", "softirq", "steal"];

/// Files with a single line, and the series of its words.
const WORDS: &[(&str, &[&str])] = &[
    ("loadavg", &["node_load1", "node_load5", "node_load15"]),
    ("sys/fs/file-nr", &["node_filefd_allocated", "", "node_filefd_maximum"]),
    ("sys/kernel/random/entropy_avail", &["node_entropy_available_bits"]),
    ("sys/kernel/random/poolsize", &["node_entropy_pool_size_bits"]),
    ("sys/net/netfilter/nf_conntrack_count", &["node_nf_conntrack_entries"]),
    ("sys/net/netfilter/nf_conntrack_max", &["node_nf_conntrack_entries_limit"]),
];
const STAT: [(&str, &str); 6] = [
    ("btime", "node_boot_time_seconds"),
    ("ctxt", "node_context_switches_total"),
    ("intr", "node_intr_total"),
    ("processes", "node_forks_total"),
    ("procs_blocked", "node_procs_blocked"),
    ("procs_running", "node_procs_running"),
];
const VMSTAT: &str = "oom_kill pgfault pgmajfault pgpgin pgpgout pswpin pswpout";
/// The counters of each protocol that node_exporter has by default.
const NETSTAT: [(&str, &str); 7] = [
    ("Icmp", "InErrors InMsgs OutMsgs"),
    ("Ip", "Forwarding"),
    ("IpExt", "InOctets OutOctets"),
    ("Tcp", "ActiveOpens CurrEstab InErrs InSegs OutRsts OutSegs PassiveOpens RetransSegs"),
    (
        "TcpExt",
        "ListenDrops ListenOverflows SyncookiesFailed SyncookiesRecv SyncookiesSent \
         TCPSynRetrans TCPTimeouts",
    ),
    ("Udp", "InDatagrams InErrors NoPorts OutDatagrams RcvbufErrors SndbufErrors"),
    ("UdpLite", "InErrors"),
];

/// The series of a host. `read` returns a file below `/proc`, or nothing if it is missing.
pub fn parse_proc(read: &dyn Fn(&str) -> String) -> SampleGroup {
    let mut all = SampleGroup::default();
    let group = &mut all;
    for (file, names) in WORDS {
        for (name, word) in names.iter().zip(read(file).split_whitespace()) {
            if !name.is_empty() {
                add(group, name, &[], number(word));
            }
        }
    }
    let stat = read("stat");
    let vmstat = read("vmstat");
    for (key, name) in STAT {
        add(group, name, &[], field(&stat, key));
    }
    for key in VMSTAT.split(' ') {
        add(group, &format!("node_vmstat_{key}"), &[], field(&vmstat, key));
    }
    if cpu_times(group, &stat) <= MEASURED_CPU_DETAILS_MAX {
        cpu_details(group, &stat, read);
    }
    memory(group, &read("meminfo"));
    pressure(group, read);
    protocols(group, &read("net/snmp"));
    protocols(group, &read("net/netstat"));
    sockets(group, &read("net/sockstat"));
    raid(group, &read("mdstat"));
    all
}

/// Adds a sample, if the kernel has reported it.
pub(super) fn add(
    group: &mut SampleGroup,
    name: &str,
    labels: &[(&str, &str)],
    value: Option<f64>,
) {
    if let Some(value) = value {
        group.add_with(name, labels.iter().copied(), value);
    }
}

pub(super) fn number(text: &str) -> Option<f64> {
    text.trim().parse().ok()
}

/// The first value of a key in a file with one `KEY VALUE…` per line.
pub(super) fn field(text: &str, key: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '))?;
    number(line.split_whitespace().next()?)
}

/// The lines `cpuN VALUE…`.
fn cpu_lines(text: &str) -> impl Iterator<Item = (&str, Vec<f64>)> {
    text.lines().filter_map(|line| {
        let (cpu, values) = line.strip_prefix("cpu")?.split_once(' ')?;
        (!cpu.is_empty()).then(|| (cpu, values.split(' ').filter_map(number).collect()))
    })
}

/// Returns the number of CPUs.
fn cpu_times(group: &mut SampleGroup, stat: &str) -> usize {
    let mut cores = 0;
    for (cpu, values) in cpu_lines(stat) {
        cores += 1;
        for (mode, ticks) in MODES.into_iter().zip(values) {
            // Without `job`, servers take it for the average in series of release 0.2.0.
            let labels = [("cpu", cpu), ("mode", mode), (job_label::LABEL, job_label::HOST)];
            group.add_with("node_cpu_seconds_total", labels, ticks / TICKS_PER_SECOND);
        }
    }
    // This line does not decrease when a CPU goes offline.
    if let Some(total) = stat.lines().find_map(|line| line.strip_prefix("cpu ")) {
        let modes = MODES.into_iter().zip(total.split(' ').filter_map(number));
        let busy = modes.filter(|(mode, _)| !matches!(*mode, "idle" | "iowait"));
        group.add(NODE_CPU_USED, busy.map(|(_, ticks)| ticks).sum::<f64>() / TICKS_PER_SECOND);
        group.add("machine_cpu_cores", cores as f64);
    }
    cores
}

fn cpu_details(group: &mut SampleGroup, stat: &str, read: &dyn Fn(&str) -> String) {
    let schedstat = read("schedstat");
    let softnet = read("net/softnet_stat");
    for (cpu, values) in cpu_lines(stat) {
        for (mode, ticks) in ["user", "nice"].into_iter().zip(values.iter().skip(MODES.len())) {
            let labels = [("cpu", cpu), ("mode", mode)];
            group.add_with("node_cpu_guest_seconds_total", labels, ticks / TICKS_PER_SECOND);
        }
    }
    for (cpu, values) in cpu_lines(&schedstat) {
        for (at, name, divisor) in [
            (6_usize, "node_schedstat_running_seconds_total", 1e9),
            (7, "node_schedstat_waiting_seconds_total", 1e9),
            (8, "node_schedstat_timeslices_total", 1.0),
        ] {
            add(group, name, &[("cpu", cpu)], values.get(at).map(|value| value / divisor));
        }
    }
    for ((cpu, _), line) in cpu_lines(stat).zip(softnet.lines()) {
        for (name, word) in ["processed", "dropped", "times_squeezed"].iter().zip(line.split(' ')) {
            let value = u32::from_str_radix(word, 16).ok().map(f64::from);
            add(group, &format!("node_softnet_{name}_total"), &[("cpu", cpu)], value);
        }
    }
}

fn memory(group: &mut SampleGroup, text: &str) {
    for (key, value) in text.lines().filter_map(|line| line.split_once(':')) {
        let key = key.replace('(', "_").replace(')', "");
        let (unit, value) = match value.strip_suffix(" kB") {
            Some(kib) => ("_bytes", number(kib).map(|kib| kib * 1024.0)),
            None => ("", number(value)),
        };
        add(group, &format!("node_memory_{key}{unit}"), &[], value);
        if key == "MemTotal" {
            add(group, "machine_memory_bytes", &[], value);
        }
    }
}

fn pressure(group: &mut SampleGroup, read: &dyn Fn(&str) -> String) {
    for resource in ["cpu", "io", "memory"] {
        for line in read(&format!("pressure/{resource}")).lines() {
            let kind = match line.split(' ').next() {
                Some("some") => "waiting",
                Some("full") if resource != "cpu" => "stalled",
                _ => continue,
            };
            let micros = line.split_once("total=").and_then(|(_, total)| number(total));
            let name = format!("node_pressure_{resource}_{kind}_seconds_total");
            add(group, &name, &[], micros.map(|micros| micros / 1e6));
        }
    }
}

/// A line has the names of a protocol's counters, the next one their values.
fn protocols(group: &mut SampleGroup, text: &str) {
    for (protocol, wanted) in NETSTAT {
        let mut lines =
            text.lines().filter_map(|line| line.strip_prefix(protocol)?.strip_prefix(": "));
        let (Some(keys), Some(values)) = (lines.next(), lines.next()) else { continue };
        for (key, value) in keys.split(' ').zip(values.split(' ')) {
            if wanted.split(' ').any(|wanted| wanted == key) {
                add(group, &format!("node_netstat_{protocol}_{key}"), &[], number(value));
            }
        }
    }
}

/// Lines such as `TCP: inuse 4 mem 184`.
fn sockets(group: &mut SampleGroup, text: &str) {
    for (protocol, pairs) in text.lines().filter_map(|line| line.split_once(": ")) {
        let mut words = pairs.split(' ');
        while let (Some(key), Some(value)) = (words.next(), words.next().and_then(number)) {
            let name = format!("node_sockstat_{protocol}_{key}");
            group.add(&name, value);
            if key == "mem" {
                group.add(&format!("{name}_bytes"), value * rustix::param::page_size() as f64);
            }
        }
    }
}

/// An array's line lists its disks; the next one has `[REQUIRED/ACTIVE]` if it is redundant.
fn raid(group: &mut SampleGroup, text: &str) {
    let pairs = text.lines().zip(text.lines().skip(1));
    for (line, next) in pairs.filter(|(line, _)| line.starts_with("md")) {
        let Some((device, disks)) = line.split_once(" : ") else { continue };
        let count = |mark: &str| disks.matches(mark).count() as f64;
        let is_inactive = disks.starts_with("inactive");
        let counts = next.split(['[', ']']).find_map(|part| {
            let (required, active) = part.split_once('/')?;
            number(required).zip(number(active))
        });
        let listed = if is_inactive { 0.0 } else { count("[") };
        let (required, active) = counts.unwrap_or((listed, listed));
        group.add_with("node_md_disks_required", [("device", device)], required);
        for (name, state, value) in [
            ("node_md_disks", "active", active),
            ("node_md_disks", "failed", count("(F)")),
            ("node_md_disks", "spare", count("(S)")),
            ("node_md_state", "inactive", f64::from(is_inactive)),
        ] {
            group.add_with(name, [("device", device), ("state", state)], value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(file: &str, text: &str, name: &str) -> Vec<f64> {
        let read = |wanted: &str| if wanted == file { text.to_owned() } else { String::new() };
        let samples = parse_proc(&read).samples.into_iter();
        samples.filter(|sample| sample.name == name).map(|sample| sample.value).collect()
    }

    #[test]
    fn a_large_host_has_eight_series_for_each_cpu() {
        let lines: Vec<_> = (0..256).map(|cpu| format!("cpu{cpu} 1 2 3 4 5 6 7 8 9 10")).collect();
        let stat = format!("cpu  100 0 50 900 70 0 0 0 30 0\n{}", lines.join("\n"));
        assert_eq!(values("stat", &stat, "node_cpu_seconds_total").len(), 8 * 256);
        assert_eq!(values("stat", &stat, "machine_cpu_cores"), [256.0]);
        assert_eq!(values("stat", &stat, NODE_CPU_USED), [1.5]);
        assert!(values("stat", &stat, "node_cpu_guest_seconds_total").is_empty());
        assert_eq!(values("stat", &lines[0], "node_cpu_guest_seconds_total"), [0.09, 0.1]);
    }

    #[test]
    fn a_degraded_array_has_fewer_disks_than_it_requires() {
        let text = "Personalities : [raid1]\nmd0 : active raid1 sdb1[1](F) sda1[0]\n  \
                    1024 blocks super 1.2 [2/1] [U_]\n\n\
                    md1 : active raid0 sdc[0] sdd[1] sde[2]\n  4096 blocks 512k chunks\n";
        assert_eq!(values("mdstat", text, "node_md_disks_required"), [2.0, 3.0]);
        assert_eq!(values("mdstat", text, "node_md_disks"), [1.0, 1.0, 0.0, 3.0, 0.0, 0.0]);
    }
}
