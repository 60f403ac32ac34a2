//! The modules that `--log` names, as the targets of log lines.

/// Modules of `env` that are also named without it.
const SHORT_NAMES: [&str; 5] = ["archive", "clock", "fault", "net", "observe"];

/// Modules that log, by their names in earlier releases and today.
const FORMER_NAMES: &[(&str, &str)] = &[
    ("agent::addresses", "agent::facts::addresses"),
    ("agent::cgroup", "agent::host::cgroup"),
    ("agent::cleanup", "agent::event_loop::cleanup"),
    ("agent::config_files", "agent::tasks::config_files"),
    ("agent::docker::anonymous", "agent::docker::volumes::anonymous"),
    ("agent::docker::cgroups", "agent::docker::containers::cgroups"),
    ("agent::docker::cluster_network", "agent::docker::networks::cluster_network"),
    ("agent::docker::config_files", "agent::docker::containers::config_files"),
    ("agent::docker::create", "agent::docker::containers::create"),
    ("agent::docker::directories", "agent::docker::volumes::directories"),
    ("agent::docker::files", "agent::docker::containers::files"),
    ("agent::docker::loaded", "agent::docker::images::loaded"),
    ("agent::docker::one_off", "agent::docker::containers::one_off"),
    ("agent::docker::pulled", "agent::docker::images::pulled"),
    ("agent::docker::search_domain", "agent::docker::networks::search_domain"),
    ("agent::docker::temporary", "agent::docker::containers::temporary"),
    ("agent::docker::usage", "agent::docker::containers::usage"),
    ("agent::drain", "agent::link::drain"),
    ("agent::earlier", "agent::event_loop::recovery"),
    ("agent::keeper", "agent::event_loop"),
    ("agent::keeper::looks", "agent::event_loop::poll"),
    ("agent::keeper::steps", "agent::event_loop::runs"),
    ("agent::kept", "agent::logs::store"),
    ("agent::kept::find", "agent::logs::store::reader"),
    ("agent::kept::output", "agent::logs::store::handle"),
    ("agent::kept::tidy", "agent::logs::store::retention"),
    ("agent::log_store", "agent::logs::store"),
    ("agent::measure", "agent::measurements"),
    ("agent::measure::spaces", "agent::measurements::netns"),
    ("agent::overlay", "agent::networks::overlay"),
    ("agent::pause_guard", "agent::volumes::pause_guard"),
    ("agent::recovery", "agent::event_loop::recovery"),
    ("agent::runtimes", "agent::event_loop::runtimes"),
    ("agent::secrets::attend", "agent::secrets::renew"),
    ("agent::secrets::begin", "agent::secrets::inject"),
    ("agent::session_process_volume", "agent::volume_sessions::processes"),
    ("agent::session_volume", "agent::volume_sessions::requests"),
    ("agent::steps", "agent::runs"),
    ("agent::steps::attend", "agent::runs::watchdog"),
    ("agent::volume_check", "agent::volumes::check"),
    ("agent::volume_handovers", "agent::volumes::handovers"),
    ("agent::volume_unchanged", "agent::volumes::unchanged"),
    ("api::authorize", "api::transport::authorize"),
    ("api::blocks", "api::transport::streamed_body"),
    ("api::guard::access", "api::transport::authorize"),
    ("api::guard::measure", "http::request_metrics"),
    ("api::guard::request_metrics", "http::request_metrics"),
    ("api::history", "api::monitoring::measurements"),
    ("api::logs::past", "query::monitoring::logs::expired"),
    ("api::mesos", "mesos_api"),
    ("api::program", "api::servers::program"),
    ("api::serve", "http::listener"),
    ("api::snapshot", "api::servers::snapshot"),
    ("api::sources", "sources"),
    ("api::streamed_body", "api::transport::streamed_body"),
    ("api::time", "api::servers::time"),
    ("api::variables::schema", "control::admission::schema"),
    ("cli::cluster::dev", "cli::host::dev"),
    ("cli::cluster::log_targets", "cli::host::log_targets"),
    ("cli::cluster::logging", "cli::host::logging"),
    ("cli::cluster::settings", "cli::host::settings"),
    ("cli::cluster::start", "cli::host::start"),
    ("cli::cluster::welcome", "cli::host::welcome"),
    ("cli::dev", "cli::host::dev"),
    ("cli::output", "cli::common::output"),
    ("cli::settings", "cli::host::settings"),
    ("cli::start", "cli::host::start"),
    ("cli::welcome", "cli::host::welcome"),
    ("consensus::busy_leader", "consensus::transport::busy_leader"),
    ("consensus::clock_watch", "consensus::time::clock_watch"),
    ("consensus::declared", "consensus::membership::declared"),
    ("consensus::discovery", "consensus::membership::discovery"),
    ("consensus::fast_failover", "consensus::health::fast_failover"),
    ("consensus::formats", "consensus::membership::formats"),
    ("consensus::log_store", "consensus::storage::log_store"),
    ("consensus::old_servers", "consensus::recovery::old_servers"),
    ("consensus::services", "consensus::transport::services"),
    ("consensus::snapshot_store", "consensus::storage::snapshot_store"),
    ("consensus::succession", "consensus::health::fast_failover"),
    ("ground", "env"),
    ("ground::awake", "env::suspend"),
    ("migrate::zookeeper::driver", "zkserver::import::driver"),
    ("network::dns::door", "network::dns::listener"),
    ("network::proxy::cert_cache", "network::proxy::tls::cert_cache"),
    ("network::proxy::certificates", "network::proxy::tls::certificates"),
    ("network::proxy::doors", "network::proxy::listening::listeners"),
    ("network::proxy::forward", "network::proxy::forwarding::forward"),
    ("network::proxy::kept", "network::proxy::tls::cert_cache"),
    ("network::proxy::listeners", "network::proxy::listening::listeners"),
    ("network::proxy::pool", "network::proxy::replicas::pool"),
    ("network::proxy::web", "network::proxy::clients"),
    ("network::proxy::workers", "network::proxy::listening::workers"),
    ("node::history", "node::measurements"),
    ("server::acme", "server::proxy::acme"),
    ("server::admission", "server::access::admission"),
    ("server::files", "server::artifacts"),
    ("server::history", "server::measurements"),
    ("server::host_certificates", "server::proxy::certificates"),
    ("server::hub", "server::agents::hub"),
    ("server::leader_log", "server::leader::log"),
    ("server::majority", "server::leader::majority"),
    ("server::notices", "server::runs::webhooks"),
    ("server::planners", "server::leader::planners"),
    ("server::rebalance", "server::leader::rebalance"),
    ("server::trust", "server::access::trust"),
    ("server::vault", "server::secrets::vault"),
    ("zookeeper::connection", "zkserver::connection"),
    ("zookeeper::endpoint", "zkserver::endpoint"),
    ("zookeeper::expiry", "zkserver::expiry"),
    ("zookeeper::hub", "zkserver::hub"),
    ("zookeeper::members", "zkserver::members"),
];

/// Translates the modules in a filter: `orch::agent=debug` becomes `orch_agent=debug`.
pub(super) fn by_package(filter: &str) -> String {
    // Of two directives for one target the later one holds, so the more specific ones come last.
    let mut parents: Vec<_> = filter.split(',').filter_map(own_path).map(split_module).collect();
    parents.sort_by_key(|(module, _)| module.len());
    let inherited = parents.into_iter().flat_map(|(module, rest)| {
        moved_out_of(module).map(move |now| format!("orch_{now}{rest}"))
    });
    inherited.chain(filter.split(',').map(translate)).collect::<Vec<_>>().join(",")
}

/// A directive for one of orch's modules, without the prefix.
fn own_path(directive: &str) -> Option<&str> {
    ["orch::", "orch_"].iter().find_map(|prefix| directive.trim_start().strip_prefix(prefix))
}

/// Splits a directive into its module, and its span and level.
fn split_module(path: &str) -> (&str, &str) {
    path.split_at(path.find(['=', '[']).unwrap_or(path.len()))
}

/// The present names of the modules that were below `module`, and no longer are.
fn moved_out_of(module: &str) -> impl Iterator<Item = &'static str> {
    let before = format!("{module}::");
    let today = translate(&format!("orch_{module}::"));
    FORMER_NAMES
        .iter()
        .filter(move |(former, now)| {
            former.starts_with(&before) && !format!("orch_{now}").starts_with(&today)
        })
        .map(|(_, now)| *now)
}

fn translate(directive: &str) -> String {
    let Some(path) = own_path(directive) else { return directive.to_owned() };
    let starts_with = |module: &str| {
        path.strip_prefix(module)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '=', '[']))
    };
    if SHORT_NAMES.into_iter().any(starts_with) {
        return translate(&format!("orch_ground::{path}"));
    }
    // Sorted, so that the last match is the longest.
    match FORMER_NAMES.iter().rfind(|(former, _)| starts_with(former)) {
        Some((former, now)) => format!("orch_{now}{}", &path[former.len()..]),
        None => format!("orch_{path}"),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    #[test]
    fn modules_are_found_by_their_present_and_former_names() {
        for (filter, translated) in [
            ("warn,orch::agent::docker=debug,orch=info", "warn,orch_agent::docker=debug,orch=info"),
            ("orch::net=trace,orch::network=off", "orch_env::net=trace,orch_network=off"),
            ("orch_ground::net=trace", "orch_env::net=trace"),
            ("orch::agent::keeper=debug", "orch_agent::event_loop=debug"),
            ("orch::agent::keeper::saves", "orch_agent::event_loop::saves"),
            ("orch::consensus::log_store=trace", "orch_consensus::storage::log_store=trace"),
            ("orch_server::hub=debug", "orch_server::agents::hub=debug"),
            ("orch::server::leader::log=debug", "orch_server::leader::log=debug"),
        ] {
            assert_eq!(by_package(filter), translated);
        }
        // The names above depend on it.
        assert!(module_path!().starts_with("orch_cli::host::log_targets"));
    }

    #[test]
    fn a_module_in_another_package_has_the_level_of_its_closest_former_parent() {
        let driver = "orch_zkserver::import::driver";
        for (filter, target, is_enabled) in [
            ("orch::zookeeper=debug", "orch_zkserver::hub::login", true),
            ("orch::zookeeper=debug", "orch_zookeeper::observer", true),
            ("orch::zookeeper=debug", driver, false),
            ("orch::zookeeper::hub=off,orch::zookeeper=debug", "orch_zkserver::hub", false),
            ("orch::api=debug", "orch_http::request_metrics", true),
            ("orch::api=debug", "orch_mesos_api::discovery", true),
            ("orch::migrate", driver, true),
            ("orch::migrate::zookeeper=debug,orch::migrate=off", driver, true),
        ] {
            let targets: Targets = by_package(filter).parse().unwrap();
            assert_eq!(
                targets.would_enable(target, &Level::DEBUG),
                is_enabled,
                "{filter}: {target}"
            );
        }
    }

    #[test]
    fn each_former_name_leads_to_a_module() {
        assert!(FORMER_NAMES.is_sorted());
        for (_, now) in FORMER_NAMES {
            let module = now.replace("_api", "-api").replace("::", "/");
            let folders = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").read_dir().unwrap();
            let mut paths = folders.map(|folder| folder.unwrap().path().join(&module));
            assert!(
                paths.any(|path| path.is_dir() || path.with_extension("rs").is_file()),
                "{now}"
            );
        }
    }
}
