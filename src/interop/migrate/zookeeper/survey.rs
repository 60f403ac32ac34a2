//! Discovers the settings of a running ensemble, and how clients use it, at its client ports: from
//! four-letter commands where they are allowed, and from probes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::servers::{STATUS_TIMEOUT, ServerStatus, is_not_allowed, is_not_serving, query_status};
use crate::jute::path::CONFIG;
use crate::limits::{ZK_LISTED_WATCHES_MAX, ZK_SERVED_REQUEST_BYTES_MAX};
use crate::net::{OsNet, SharedNet};
use orch_zookeeper::client::{SaslMechanism, SettingsProbe, WireError, four_letter};
use orch_zookeeper::zoo_cfg::{self, Settings, key};

/// The commands that applications send to check a server; the survey also sends `conf`.
const HEALTH_COMMANDS: [&str; 3] = ["isro", "mntr", "ruok"];

/// The settings and usage that an ensemble's servers reported.
#[derive(Debug, Clone, Default)]
pub struct EnsembleSurvey {
    /// The status of each server.
    pub servers: Vec<ServerStatus>,
    /// The settings of each server that has answered. `jute.maxbuffer` is an upper bound.
    pub settings: Vec<Settings>,
    /// For each address that reported no settings, a sentence with the reason.
    pub failures: Vec<String>,
    /// The connections to the servers that list them; none if no server does.
    pub connections: Option<Vec<Connection>>,
    /// The sessions that watch the server list; none unless all servers list their watches.
    pub list_watchers: Option<u64>,
    /// The timeout of the probes' sessions that could not be closed.
    pub left_open: Duration,
}

/// A client's connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connection {
    /// The client's IP address.
    pub from: String,
    /// The timeout of its session in milliseconds.
    pub timeout_ms: i32,
}

impl EnsembleSurvey {
    /// The address with the most connections, and their number.
    pub fn busiest_address(&self) -> Option<(u64, &str)> {
        let mut counts = BTreeMap::<&str, u64>::new();
        for connection in self.connections.iter().flatten() {
            *counts.entry(&connection.from).or_default() += 1;
        }
        counts.into_iter().map(|(from, count)| (count, from)).max()
    }
}

/// The connections with a session in the output of `cons`.
pub fn connections_in(text: &str) -> Vec<Connection> {
    let connection = |line: &str| {
        let (peer, figures) = line.split_once('(')?;
        let (peer, _) = peer.rsplit_once('[')?;
        let (host, _) = peer.rsplit_once(':')?;
        let timeout = figures.split([',', ')']).find_map(|figure| figure.strip_prefix("to="))?;
        let from = host.rsplit('/').next()?.trim_matches(['[', ']', ' ']).to_owned();
        Some(Connection { from, timeout_ms: timeout.parse().ok()? })
    };
    text.lines().filter_map(connection).collect()
}

/// The number of sessions that watch the server list, in the output of `wchp`.
pub fn list_watchers_in(text: &str) -> u64 {
    let below = text.lines().skip_while(|line| *line != CONFIG).skip(1);
    below.take_while(|line| line.starts_with('\t')).count() as u64
}

/// Queries the servers at these client ports. `max_request` is the size above which their limit on
/// requests is of interest; `with_watchers` also counts the watches of the server list.
pub async fn survey(
    addresses: &[String],
    max_request: usize,
    with_watchers: bool,
) -> EnsembleSurvey {
    let asked = addresses.iter().map(|address| of_server(address, max_request, with_watchers));
    let mut all = EnsembleSurvey {
        list_watchers: (!addresses.is_empty()).then_some(0),
        ..EnsembleSurvey::default()
    };
    for one in futures::future::join_all(asked).await {
        all.servers.extend(one.servers);
        all.settings.extend(one.settings);
        all.failures.extend(one.failures);
        if let Some(connections) = one.connections {
            all.connections.get_or_insert_default().extend(connections);
        }
        all.list_watchers = match (all.list_watchers, one.list_watchers) {
            (Some(before), Some(more)) => Some(before + more),
            (before, more) => before.max(more).filter(|count| *count > 0),
        };
        all.left_open = all.left_open.max(one.left_open);
    }
    all
}

async fn of_server(address: &str, max_request: usize, with_watchers: bool) -> EnsembleSurvey {
    let net = OsNet::shared();
    let failed = |why: &str| EnsembleSurvey {
        failures: vec![format!("{address} {why}")],
        ..EnsembleSurvey::default()
    };
    let status = query_status(address).await;
    if status.is_orch {
        return failed("is an endpoint of orch, not of the ensemble");
    }
    let mut found = EnsembleSurvey { servers: vec![status], ..EnsembleSurvey::default() };
    // Only a server that answers at all is worth the time for the other questions.
    let conf = match four_letter(&net, address, "conf", STATUS_TIMEOUT).await {
        Ok(conf) => conf,
        Err(error) => return failed(&format!("does not answer ({error})")),
    };
    let word = async |word| query_if_allowed(&net, address, word).await;
    let mut settings = zoo_cfg::parse(&conf).unwrap_or_default();
    let mut words: Vec<&str> = (!settings.is_empty()).then_some("conf").into_iter().collect();
    for one in HEALTH_COMMANDS {
        words.extend(word(one).await.map(|_| one));
    }
    found.connections = word("cons").await.map(|text| connections_in(&text));
    if with_watchers && word("wchs").await.is_some_and(|text| has_few_watches(&text)) {
        found.list_watchers = word("wchp").await.map(|text| list_watchers_in(&text));
    }
    let mut probe = SettingsProbe::new(&net, address, STATUS_TIMEOUT);
    // What was learned before a failure still holds, and the rest is reported as unchecked.
    let _ = add_probed(&mut settings, &mut probe, max_request).await;
    found.left_open = probe.left_open;
    if settings.is_empty() {
        found.failures = failed("does not answer as a client port without TLS").failures;
    } else {
        settings.insert(key::FOUR_LETTER.to_owned(), words.join(","));
        found.settings.push(settings);
    }
    found
}

/// The output of a four-letter command, if the server allows it.
pub(crate) async fn query_if_allowed(net: &SharedNet, address: &str, word: &str) -> Option<String> {
    let text = four_letter(net, address, word, STATUS_TIMEOUT).await.ok()?;
    let is_refused = is_not_allowed(&text) || is_not_serving(&text);
    (!text.is_empty() && !is_refused).then_some(text)
}

/// Whether listing the watches does not stall a server, by the output of `wchs`.
fn has_few_watches(text: &str) -> bool {
    let total = text.lines().find_map(|line| line.strip_prefix("Total watches:"));
    total
        .and_then(|total| total.trim().parse().ok())
        .is_some_and(|total: u64| total <= ZK_LISTED_WATCHES_MAX)
}

async fn add_probed(
    settings: &mut Settings,
    probe: &mut SettingsProbe<'_>,
    max_request: usize,
) -> Result<(), WireError> {
    let mut set = |key: &str, value: String| drop(settings.insert(key.to_owned(), value));
    let sasl = probe.sasl_mechanism().await?;
    let mechanism = match sasl {
        Some(SaslMechanism::DigestMd5) => "DIGEST-MD5",
        Some(SaslMechanism::Kerberos) => "Kerberos",
        None => "none",
    };
    set(key::SASL, mechanism.to_owned());
    let anonymous = probe.access(false).await?;
    let access = if anonymous.is_served { anonymous } else { probe.access(true).await? };
    let schemes = match (anonymous.is_served, access.is_served, sasl.is_some()) {
        (true, ..) => "",
        (_, true, true) => "digest,sasl",
        (_, true, false) => "digest",
        (_, false, true) => "sasl",
        (_, false, false) => "x509",
    };
    set(key::REQUIRED_SCHEMES, schemes.to_owned());
    for (key, value) in
        [(key::SKIP_ACL, access.skips_acls), (key::EXTENDED_TYPES, access.has_extended_types)]
    {
        value.into_iter().for_each(|value| set(key, value.to_string()));
    }
    // The server logs a warning for each request that is too large, so that only one is.
    let mut bound = max_request;
    while bound <= ZK_SERVED_REQUEST_BYTES_MAX && probe.accepts(bound + 1).await? {
        bound = match bound {
            ZK_SERVED_REQUEST_BYTES_MAX => bound + 1,
            _ => (bound + 1).next_power_of_two().min(ZK_SERVED_REQUEST_BYTES_MAX),
        };
        set(key::REQUEST_LIMIT, bound.to_string());
    }
    set(key::REQUEST_LIMIT, bound.to_string());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_counted_by_address() {
        let cons = " /10.0.0.1:57556[0](queued=0,recved=1,sent=0)\n \
                    /10.0.0.1:57548[1](queued=0,sid=0x1,lop=NA,to=10000,lcxid=0x2)\n \
                    /0:0:0:0:0:0:0:1:4711[1](queued=0,sid=0x2,to=30000)\n \
                    /[0:0:0:0:0:0:0:1]:4712[1](queued=0,sid=0x3,to=4000,llat=1)\n\n";
        let connections = connections_in(cons);
        assert!(connections.iter().map(|one| one.timeout_ms).eq([10_000, 30_000, 4000]));
        let survey = EnsembleSurvey { connections: Some(connections), ..EnsembleSurvey::default() };
        assert_eq!(survey.busiest_address(), Some((2, "0:0:0:0:0:0:0:1")));
    }

    #[test]
    fn only_the_watches_of_the_server_list_are_counted() {
        assert_eq!(list_watchers_in("/a\n\t0x1\n/zookeeper/config\n\t0x2\n\t0x3\n/b\n\t0x4\n"), 2);
        assert_eq!(list_watchers_in("/zookeeper/config2\n\t0x2\n"), 0);
    }
}
