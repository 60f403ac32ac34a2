//! Reads `expose`: how ports are reached through proxies.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::keys;
use super::reader::{Fields, Item, Report, word};
use super::tree::Value;
use crate::limits::{EXPOSED_NAMES_MAX, EXPOSED_NUMBER_MAX, JOB_DELAY_MS_MAX};
use crate::model::expose::{Balance, Exposed, Mode, NAMED_PORTS, Place, ServicePort};
use crate::model::job::{JobKind, Protocol, TaskSpec};
use crate::model::name::PortName;
use crate::model::time::Millis;

const WANTED: &str = "a map from a port's name to how it is reached, for example \
                      { http: { host: shop.example.org } }";
/// Keys that only mean something for HTTP.
const HTTP_ONLY: [&str; 6] = ["host", "path", "sticky", "redirect_to_https", "priority", "timeout"];

/// Reads the exposed ports of a job with these tasks.
pub(super) fn read(
    item: &Item<'_>,
    kind: Option<JobKind>,
    tasks: &[TaskSpec],
    report: &mut Report,
) -> BTreeMap<PortName, Exposed> {
    let mut found = BTreeMap::new();
    let Some(fields) = item.fields(report, WANTED) else { return found };
    if matches!(kind, Some(JobKind::Batch { .. })) {
        item.wrong(report, "does not apply to batch jobs; remove it, or add replicas");
    }
    let ports: Vec<_> = tasks.iter().flat_map(|task| &task.ports).collect();
    let mut taken: BTreeMap<Place, String> = BTreeMap::new();
    for (name, at, item) in fields.each() {
        let port = ports.iter().find(|port| port.name.as_str() == name);
        let problem = match port {
            Some(port) if port.protocol == Protocol::Udp => {
                Some("is a UDP port, and proxies pass on TCP; clients find it by DNS".to_owned())
            }
            Some(_) => None,
            None => {
                let known: Vec<_> = ports.iter().map(|port| port.name.as_str()).collect();
                let known = match known.is_empty() {
                    true => "add it under ports".to_owned(),
                    false => format!("ports has {}", known.join(", ")),
                };
                Some(format!("the job has no port {name}; {known}"))
            }
        };
        if let Some(problem) = &problem {
            report.add(at, &item.path, problem);
        }
        let exposed = one(&item, report);
        for place in exposed.iter().flat_map(Exposed::places) {
            if let Some(other) = taken.insert(place.clone(), item.path.clone()) {
                let message =
                    format!("{other} has {place} already; use another host, path or port");
                item.wrong(report, message);
            }
        }
        if let (Some(port), Some(exposed)) = (port, exposed) {
            found.insert(port.name.clone(), exposed);
        }
    }
    found
}

fn one(item: &Item<'_>, report: &mut Report) -> Option<Exposed> {
    let wanted = "a map of host and path for HTTP, or of port for TCP";
    let fields = item.fields(report, wanted)?;
    fields.check_keys(report, keys::EXPOSE, &[]);
    let by_name = fields.get("host").is_some() || fields.get("path").is_some();
    let said = fields.get("mode").and_then(|item| chosen(&item, Mode::WORDS, report));
    let mode = said.unwrap_or(if by_name { Mode::Http } else { Mode::Tcp });
    if mode == Mode::Tcp {
        for item in HTTP_ONLY.iter().filter_map(|key| fields.get(key)) {
            item.wrong(report, "applies to HTTP only; set mode: http, or remove it");
        }
    }
    let mut exposed = Exposed::new(mode);
    exposed.hosts = texts(&fields, "host", "a host name, for example shop.example.org", report);
    exposed.paths = texts(&fields, "path", "a path, for example /cart", report);
    exposed.groups = texts(&fields, "group", "the name of a group of proxies", report);
    exposed.port = match fields.get("port") {
        Some(item) => port(&item, report),
        None => Some(ServicePort::Chosen(0)).filter(|_| mode == Mode::Tcp),
    };
    if let Some(balance) = fields.get("balance") {
        exposed.balance = chosen(&balance, Balance::WORDS, report).unwrap_or_default();
    }
    let mut truth = |key| fields.get(key).and_then(|item| item.truth(report)) == Some(true);
    exposed.sticky = truth("sticky");
    exposed.redirect_to_https = truth("redirect_to_https");
    if exposed.redirect_to_https
        && mode == Mode::Http
        && !exposed.is_named()
        && let Some(item) = fields.get("redirect_to_https")
    {
        item.wrong(report, "needs a host: https has a certificate for its name; add host");
    }
    let priority =
        fields.get("priority").and_then(|item| item.number_u32(report, 0..=EXPOSED_NUMBER_MAX));
    exposed.priority = priority.unwrap_or_default();
    if let Some(item) = fields.get("timeout")
        && let Some(timeout) = item.duration(report, Millis(1)..=Millis(JOB_DELAY_MS_MAX))
    {
        exposed.timeout = timeout;
    }
    if let Some(item) = fields.get("max_requests")
        && let Some(most) = item.number_u32(report, 1..=EXPOSED_NUMBER_MAX)
    {
        exposed.max_requests = most;
    }
    Some(exposed)
}

/// One of several known words.
fn chosen<T: Copy>(item: &Item<'_>, words: &[(&str, T)], report: &mut Report) -> Option<T> {
    let known: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
    let text = item.text(report, &known.join(" or "))?;
    let found = words.iter().find(|(word, _)| *word == text).map(|(_, value)| *value);
    if found.is_none() {
        word(item, report, &text, &known);
    }
    found
}

/// The texts of a key: one, or a list.
fn texts<T: FromStr<Err: std::fmt::Display>>(
    fields: &Fields<'_>,
    key: &str,
    wanted: &str,
    report: &mut Report,
) -> Vec<T> {
    let Some(item) = fields.get(key) else { return Vec::new() };
    let items = item.list_or_one(report, EXPOSED_NAMES_MAX, wanted).unwrap_or_default();
    items.iter().filter_map(|item| item.parsed(report, wanted)).collect()
}

fn port(item: &Item<'_>, report: &mut Report) -> Option<ServicePort> {
    if matches!(&item.node.value, Value::Text(text) if text == "auto") {
        return Some(ServicePort::Chosen(0));
    }
    if let Value::Text(text) = &item.node.value
        && text.parse::<u16>().is_err()
    {
        let message = format!("{text:?} is not valid here; use a number from 1 to 65535, or auto");
        item.wrong(report, message);
        return None;
    }
    let number = item.number(report, 1..=65_535).and_then(|port| u16::try_from(port).ok())?;
    if NAMED_PORTS.contains(&number) {
        let message = format!(
            "port {number} of the proxies is for all services that have a host name; set host instead"
        );
        item.wrong(report, message);
        return None;
    }
    Some(ServicePort::Fixed(number))
}
