//! Compares an agent's series of its host with those of Debian's node_exporter.

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::Value;

use super::measured::{ask, wait_for};
use crate::support::{Http, LONG, LoopbackAddress, Process, wait_until};

const COLLECTORS: &str = "arp bonding conntrack cpu diskstats entropy filefd filesystem loadavg \
    mdadm meminfo netclass netdev netstat pressure schedstat sockstat softnet stat time uname vmstat";
/// The agent has all series that begin like these.
const COMPLETE: &str = "node_boot_ node_context_ node_cpu_seconds_ node_entropy_ node_filefd_ \
    node_forks_ node_intr_ node_load node_memory_ node_netstat_Tcp_ node_netstat_Udp_ \
    node_pressure_io_ node_procs_ node_sockstat_TCP_ node_time_seconds node_uname_ node_vmstat_";
/// Series with one of these in their names are constant or only grow.
const MONOTONIC: &str = "_total _vmstat_ Segs Opens Octets Datagrams _time_seconds MemTotal \
    Hugepagesize _size_ _maximum _limit _mtu_ _speed_ _readonly _device_error _info";

/// Values by `name{label="value",…}`.
type Page = BTreeMap<String, f64>;

pub(super) struct NodeExporter {
    _process: Process,
    _directory: tempfile::TempDir,
    http: Http,
    /// From before the agent's start.
    before: Page,
}

fn scrape(http: &Http) -> Page {
    let text = wait_until("node_exporter", LONG, || http.try_get("/metrics")).text();
    let samples = text.lines().filter(|line| line.starts_with("node_")).map(|line| {
        let (key, value) = line.rsplit_once(' ').unwrap();
        (key.replace("device_error=\"\",", ""), value.parse().unwrap())
    });
    samples.collect()
}

fn key(labels: &Value) -> String {
    let mut own: BTreeMap<_, _> = labels.as_object().unwrap().iter().collect();
    own.retain(|label, _| !matches!(label.as_str(), "__name__" | "instance" | "job"));
    let own: Vec<_> = own.iter().map(|(label, value)| format!("{label}={value}")).collect();
    format!("{}{{{}}}", labels["__name__"].as_str().unwrap(), own.join(",")).replace("{}", "")
}

impl NodeExporter {
    pub(super) fn start() -> Self {
        let address = LoopbackAddress::next().port(19100);
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new("prometheus-node-exporter");
        command
            .arg(format!("--web.listen-address={address}"))
            .arg("--collector.disable-defaults")
            .args(COLLECTORS.split(' ').map(|name| format!("--collector.{name}")))
            // It fails for all devices if one disappears while it is read.
            .arg("--collector.netclass.ignored-devices=^(veth|br-)")
            // The root of a container is an overlay.
            .arg("--collector.filesystem.fs-types-exclude=^$")
            .arg("--collector.filesystem.mount-points-exclude=^/.");
        let process = Process::start("node_exporter", &mut command, &directory.path().join("log"));
        let http = Http::new(address);
        Self { before: scrape(&http), http, _process: process, _directory: directory }
    }

    /// Compares the series of the node `n1`, and evaluates what dashboards and rules ask of them.
    pub(super) fn compare(self, server: &Http) {
        let rows = wait_for(server, "{__name__=~'node_.+',job='node',instance='n1'}");
        let before = &self.before;
        let after = scrape(&self.http);
        let mut compared = 0;
        for (labels, value) in &rows {
            let key = key(labels);
            let name = labels["__name__"].as_str().unwrap();
            let (Some(first), Some(last)) = (before.get(&key), after.get(&key)) else {
                // Other tests add and remove devices and mounts, and load kernel modules.
                let is_lasting = labels["device"].is_null() && !name.contains("conntrack");
                assert!(!is_lasting && labels["mountpoint"] != "/", "node_exporter has no {key}");
                let is_known = before.keys().chain(after.keys()).any(|key| key.starts_with(name));
                assert!(is_known || name == "node_arp_entries", "node_exporter has no {name}");
                continue;
            };
            if MONOTONIC.split(' ').any(|part| name.contains(part)) && first <= last {
                // Times are rounded, and the kernel moves some between idle and iowait.
                let slack: f64 = if name.contains("_seconds") { 2.0 } else { 0.0 };
                let range = first - slack..=last + slack;
                assert!(range.contains(value), "{key} is {value}, not in {range:?}");
                compared += 1;
            }
        }
        assert!(compared > 40, "only {compared} values were compared");
        let ours: Vec<_> = rows.iter().map(|(labels, _)| key(labels)).collect();
        for key in after.keys() {
            let is_wanted = COMPLETE.split(' ').any(|prefix| key.starts_with(prefix));
            assert!(!is_wanted || ours.contains(key), "the agent has no {key}");
        }
        for query in [
            // The usual rule for a full disk, with a threshold that every disk is past.
            "node_filesystem_avail_bytes{job='node'} * 100 / node_filesystem_size_bytes < 100 \
             and node_filesystem_readonly == 0",
            "node_filesystem_files_free <= node_filesystem_files \
             and on (instance, device, mountpoint) node_filesystem_readonly == 0",
            "count without (cpu, mode) (node_cpu_seconds_total{mode='idle'}) == machine_cpu_cores",
            "node_time_seconds - node_boot_time_seconds > 0",
            "node_load1 * on (instance) group_left (nodename) node_uname_info{nodename=~'.+'}",
        ] {
            assert!(!ask(server, query).is_empty(), "{query}");
        }
    }
}
