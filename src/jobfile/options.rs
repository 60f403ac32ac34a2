//! Reads the options of a task that few tasks need, with Compose's names and forms.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::keys;
use crate::limits::{CPU_SHARES, CPUSET_CPUS_MAX, TASK_OPTION_ITEMS_MAX, TASK_PIDS_MAX};
use crate::model::job::{Device, TaskOptions, Ulimit};
use crate::reader::{Diagnostics, Fields, Item};
use crate::task::{MapKind, text_map};
use crate::tree::Value;
use crate::validate::{is_user, path_problem};

/// The names of resource limits; see setrlimit(2).
const ULIMITS: [&str; 15] = [
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

/// Reads all options but those that belong to other keys: addresses, checks, metrics,
/// logs, networks, and `tmpfs`.
pub(super) fn read(
    fields: &Fields<'_>,
    pids: Option<u64>,
    report: &mut Diagnostics,
) -> TaskOptions {
    let mut truth =
        |key: &str| fields.get(key).and_then(|item| item.boolean(report)).unwrap_or(false);
    let (init, privileged) = (truth("init"), truth("privileged"));
    TaskOptions {
        cpu_shares: fields.get("cpu_shares").and_then(|item| item.number(report, CPU_SHARES)),
        cpuset: fields.get("cpuset").and_then(|item| cpuset(&item, report)),
        pids_limit: fields.get("pids_limit").map_or(pids, |item| pids_limit(&item, report)),
        ulimits: fields.get("ulimits").map(|item| ulimits(&item, report)).unwrap_or_default(),
        group_add: texts(fields, "group_add", "a list of groups", report, |group| {
            let good = is_user(group) && !group.contains(':');
            (!good).then(|| format!("{group:?} is not a valid group; use a name or a number"))
        }),
        init,
        privileged,
        devices: devices(fields, report),
        shm_size: fields.get("shm_size").and_then(|item| item.compose_bytes(report, 1)),
        sysctls: fields
            .get("sysctls")
            .map(|item| text_map(&item, MapKind::Sysctls, report))
            .unwrap_or_default(),
        dns: name_servers(fields, report),
        dns_search: texts(fields, "dns_search", "a list of domains", report, not_a_word),
        dns_opt: texts(fields, "dns_opt", "a list of options", report, not_a_word),
        extra_hosts: fields.get("extra_hosts").map(|i| hosts(&i, report)).unwrap_or_default(),
        ..TaskOptions::default()
    }
}

/// The problem of a text that must have no spaces.
pub(super) fn not_a_word(text: &str) -> Option<String> {
    let good = !text.is_empty() && text.len() <= 255 && text.chars().all(|c| c.is_ascii_graphic());
    (!good).then(|| format!("{text:?} is not valid here; use a text without spaces"))
}

/// Reads a text, or a list of them; `problem` checks each.
fn texts(
    fields: &Fields<'_>,
    key: &str,
    wanted: &str,
    report: &mut Diagnostics,
    problem: impl Fn(&str) -> Option<String>,
) -> Vec<String> {
    let items = fields.get(key);
    let items = items.and_then(|item| item.list_or_one(report, TASK_OPTION_ITEMS_MAX, wanted));
    let mut texts = Vec::new();
    for item in items.unwrap_or_default() {
        if item.text(report, "a string").is_none() {
            continue;
        }
        let text = item.scalar_text();
        match problem(&text) {
            Some(problem) => item.invalid(report, problem),
            None => texts.push(text.into_owned()),
        }
    }
    texts
}

fn name_servers(fields: &Fields<'_>, report: &mut Diagnostics) -> Vec<IpAddr> {
    let not_an_address = |text: &str| {
        let message = || format!("{text:?} is not an IP address, for example 10.0.0.53");
        text.parse::<IpAddr>().is_err().then(message)
    };
    let texts = texts(fields, "dns", "a list of IP addresses", report, not_an_address);
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

/// Reads a list of CPUs such as `0-2,5`.
fn cpuset(item: &Item<'_>, report: &mut Diagnostics) -> Option<String> {
    item.text(report, "a list of CPUs, for example 0-2,5")?;
    let text = item.scalar_text().replace(' ', "");
    let cpu = |text: &str| text.parse::<u32>().ok().filter(|cpu| *cpu < CPUSET_CPUS_MAX);
    let good = text.split(',').all(|part| match part.split_once('-') {
        Some((first, last)) => cpu(first).zip(cpu(last)).is_some_and(|(first, last)| first <= last),
        None => cpu(part).is_some(),
    });
    if !good {
        let message = format!("{text:?} is not a list of CPUs; use numbers, for example 0-2,5");
        item.invalid(report, message);
    }
    good.then_some(text)
}

/// Reads the maximum number of processes; none for Compose's -1 and 0, which are no limit.
fn pids_limit(item: &Item<'_>, report: &mut Diagnostics) -> Option<u64> {
    if matches!(&*item.scalar_text(), "-1" | "0") {
        None
    } else {
        item.number(report, 1..=TASK_PIDS_MAX)
    }
}

fn ulimits(item: &Item<'_>, report: &mut Diagnostics) -> BTreeMap<String, Ulimit> {
    let wanted = "a map, for example { nofile: 65536 }";
    let mut ulimits = BTreeMap::new();
    let Some(fields) = item.fields(report, wanted) else { return ulimits };
    for (name, at, item) in fields.each() {
        if !ULIMITS.contains(&name) {
            let known = ULIMITS.join(", ");
            report.add(at, &item.path, format!("unknown limit {name:?}; valid limits: {known}"));
            continue;
        }
        let ulimit = match &item.node.value {
            Value::Map(_) => {
                let Some(both) = item.fields(report, "a number, or { soft, hard }") else {
                    continue;
                };
                both.check_keys(report, keys::ULIMIT, &[]);
                let mut part = |key: &str| match both.get(key) {
                    Some(item) => ulimit(&item, report),
                    None => {
                        both.missing(report, key, "set both soft and hard");
                        None
                    }
                };
                let (soft, hard) = (part("soft"), part("hard"));
                soft.zip(hard).map(|(soft, hard)| Ulimit { soft, hard })
            }
            _ => ulimit(&item, report).map(|both| Ulimit { soft: both, hard: both }),
        };
        let Some(ulimit) = ulimit else { continue };
        let Ulimit { soft, hard } = ulimit;
        if hard >= 0 && (soft < 0 || soft > hard) {
            item.invalid(report, "has a soft limit above the hard one; lower it");
        }
        ulimits.insert(name.to_owned(), ulimit);
    }
    ulimits
}

/// Reads a limit; -1 is unlimited.
fn ulimit(item: &Item<'_>, report: &mut Diagnostics) -> Option<i64> {
    item.text(report, "a number, or -1 for no limit")?;
    let text = item.scalar_text();
    if matches!(&*text, "-1" | "unlimited") {
        return Some(-1);
    }
    let value = text.parse::<i64>().ok().filter(|value| *value >= 0);
    if value.is_none() {
        item.invalid(
            report,
            format!("{text:?} is not a valid limit; use a number, or -1 for none"),
        );
    }
    value
}

fn devices(fields: &Fields<'_>, report: &mut Diagnostics) -> Vec<Device> {
    let wanted = "a list, for example [ \"/dev/ttyUSB0:/dev/ttyUSB0\" ]";
    let items = fields.get("devices");
    let items = items.and_then(|item| item.list_or_one(report, TASK_OPTION_ITEMS_MAX, wanted));
    let mut devices = Vec::new();
    for item in items.unwrap_or_default() {
        let parts = match &item.node.value {
            Value::Map(_) => {
                let Some(map) = item.fields(report, wanted) else { continue };
                map.check_keys(report, keys::DEVICE, &[]);
                ["source", "target", "permissions"]
                    .map(|key| map.get(key).and_then(|item| item.text(report, "a string")))
            }
            _ => {
                let Some(text) = item.text(report, wanted) else { continue };
                let mut parts = text.splitn(3, ':').map(str::to_owned);
                [parts.next(), parts.next(), parts.next()]
            }
        };
        devices.extend(device(&item, parts, report));
    }
    devices
}

fn device(item: &Item<'_>, parts: [Option<String>; 3], report: &mut Diagnostics) -> Option<Device> {
    let [source, target, permissions] = parts;
    let source = source.unwrap_or_default();
    // `/dev/fuse:rwm` has only permissions.
    let is_permissions =
        |text: &String| !text.is_empty() && text.chars().all(|c| "rwm".contains(c));
    let (target, permissions) = match (target, permissions) {
        (Some(target), None) if is_permissions(&target) => (None, Some(target)),
        other => other,
    };
    let target = target.unwrap_or_else(|| source.clone());
    let permissions = permissions.unwrap_or_else(|| "rwm".to_owned());
    let problem = path_problem(&source).or_else(|| path_problem(&target));
    let problem = problem.or_else(|| {
        let colon = source.contains(':') || target.contains(':');
        colon
            .then(|| "has a colon in a path, which the container engine does not accept".to_owned())
    });
    let problem = problem.or_else(|| {
        (!is_permissions(&permissions))
            .then(|| format!("{permissions:?} are not valid permissions; use r, w and m"))
    });
    if let Some(problem) = problem {
        item.invalid(report, problem);
        return None;
    }
    Some(Device { source, target, permissions })
}

/// Reads a map from name to address, or a list of `NAME:ADDRESS` and `NAME=ADDRESS`.
fn hosts(item: &Item<'_>, report: &mut Diagnostics) -> Vec<String> {
    let wanted = "a map, for example { db: 10.0.0.5 }";
    let mut hosts = Vec::new();
    if let Value::Map(_) = &item.node.value {
        let Some(fields) = item.fields(report, wanted) else { return hosts };
        for (name, _, item) in fields.each() {
            let addresses = item.list_or_one(report, TASK_OPTION_ITEMS_MAX, "an IP address");
            for item in addresses.unwrap_or_default() {
                let Some(address) = item.text(report, "an IP address") else { continue };
                hosts.extend(host(&item, name, &address, report));
            }
        }
        return hosts;
    }
    let items = item.list(report, TASK_OPTION_ITEMS_MAX, wanted);
    for item in items.unwrap_or_default() {
        let Some(text) = item.text(report, "NAME:ADDRESS") else { continue };
        match text.split_once('=').or_else(|| text.split_once(':')) {
            Some((name, address)) => hosts.extend(host(&item, name, address, report)),
            None => item.invalid(report, format!("{text:?} has no address; use {text}:ADDRESS")),
        }
    }
    hosts
}

pub(super) fn is_host_name(name: &str) -> bool {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    !name.is_empty() && name.len() <= 255 && name.chars().all(is_valid)
}

fn host(item: &Item<'_>, name: &str, address: &str, report: &mut Diagnostics) -> Option<String> {
    let bare = address.trim().trim_start_matches('[').trim_end_matches(']');
    if !is_host_name(name) {
        item.invalid(report, format!("{name:?} is not a valid host name"));
        return None;
    }
    // Docker's word for the node itself.
    if bare != "host-gateway" && bare.parse::<IpAddr>().is_err() {
        let message = format!("{address:?} is not an IP address or host-gateway");
        item.invalid(report, message);
        return None;
    }
    Some(format!("{name}:{bare}"))
}

/// Options that don't apply to a process.
pub(super) const CONTAINER_ONLY: [&str; 17] = [
    "network_mode",
    "networks",
    "init",
    "privileged",
    "devices",
    "shm_size",
    "sysctls",
    "dns",
    "dns_search",
    "dns_opt",
    "extra_hosts",
    "hostname",
    "runtime",
    "pid",
    "ipc",
    "security_opt",
    "logging",
];
