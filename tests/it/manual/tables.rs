//! Tables of the manual that are made from the code, between `<!-- table: NAME -->` and `<!-- end -->`.
//!
//! `ORCH_WRITE_TABLES=1 scripts/test manual::tables` writes them anew where the code has changed.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use clap::{Arg, Command};
use orch::jobfile::{CLASSES, KeyClass, compose};
use orch::manual::PAGES;
use orch::model::access::{Kind, Permission, Role, Verb};
use orch::observe::metrics::Metrics;
use orch::series::names::{MEASURED, kind};

use super::pages;

const BEGIN: &str = "<!-- table: ";
const END: &str = "<!-- end -->";

fn make(name: &str) -> String {
    let root = orch::cli::command();
    match name {
        "commands" => {
            let mut rows = Vec::new();
            commands(&root, "orch", &mut rows);
            table(["command", "what it does"], &rows)
        }
        "server" | "agent" | "proxy" | "dev" => settings(&root, name),
        "metrics" => metrics(),
        "roles" => roles(),
        "keys" => keys(),
        "limits" => super::limits::tables(),
        "compose" => compose(&compose::keys::SERVICE),
        "compose-deploy" => compose(compose::keys::DEPLOY),
        "compose-top" => compose(compose::keys::TOP),
        "measured" => {
            let rows = MEASURED.iter().map(|(name, what)| {
                [format!("`{name}`"), kind(name).to_owned(), (*what).to_owned()]
            });
            table(["name", "type", "is"], &rows.collect::<Vec<_>>())
        }
        "errors" => {
            let kinds = orch::control::PROBLEMS.iter().map(|(code, status, title)| {
                [format!("`{code}`"), status.to_string(), (*title).to_owned()]
            });
            table(["code", "status", "meaning"], &kinds.collect::<Vec<_>>())
        }
        other => panic!("no table {other:?} is made here"),
    }
}

fn compose(keys: &[compose::keys::ComposeKey]) -> String {
    let row = |key: &compose::keys::ComposeKey| {
        let effect = match key.effect {
            compose::keys::KeySupport::Same => "",
            compose::keys::KeySupport::None => "no effect",
            compose::keys::KeySupport::Refused => "refused",
        };
        [format!("`{}`", key.name), effect.to_owned(), key.text.to_owned()]
    };
    table(["key", "", "how, or what to do"], &keys.iter().map(row).collect::<Vec<_>>())
}

pub(super) fn table<const N: usize>(headers: [&str; N], rows: &[[String; N]]) -> String {
    let mut text = format!("| {} |\n|{}\n", headers.join(" | "), "---|".repeat(N));
    for row in rows {
        let row = row.each_ref().map(|field| field.replace('|', "\\|").replace('\n', " "));
        let _ = writeln!(text, "| {} |", row.join(" | "));
    }
    text
}

fn commands(command: &Command, path: &str, rows: &mut Vec<[String; 2]>) {
    for verb in command.get_subcommands() {
        let path = format!("{path} {}", verb.get_name());
        let mut usage = path.clone();
        for argument in verb.get_positionals().filter(|argument| !argument.is_hide_set()) {
            let names = argument.get_value_names().unwrap_or_default();
            let name = names.first().map_or(argument.get_id().as_str(), |name| name.as_str());
            let _ = if argument.is_required_set() {
                write!(usage, " {name}")
            } else {
                write!(usage, " [{name}]")
            };
        }
        let about = verb.get_about().unwrap().to_string();
        if !verb.is_subcommand_required_set() {
            rows.push([format!("`{usage}`"), about]);
        }
        commands(verb, &path, rows);
    }
}

fn settings(root: &Command, name: &str) -> String {
    let flags = |name: &str| root.find_subcommand(name).unwrap().get_arguments();
    let same = |one: &Arg, other: &Arg| {
        (one.get_long(), one.get_help(), one.get_default_values())
            == (other.get_long(), other.get_help(), other.get_default_values())
    };
    // A flag that several commands have is explained for the first one, and named for the others.
    let order = ["agent", "server", "proxy", "dev"];
    let first =
        |flag: &Arg| order.into_iter().find(|one| flags(one).any(|other| same(flag, other)));
    let all = flags(name).filter(|argument| {
        argument.get_long().is_some() && !argument.is_global_set() && !argument.is_hide_set()
    });
    let all: Vec<_> = all.collect();
    let rows = all.iter().filter(|flag| first(flag) == Some(name)).map(|argument| {
        let long = argument.get_long().unwrap();
        // Said once above the tables: the variable and the key follow from the flag.
        if let Some(variable) = argument.get_env() {
            // The API's token is ORCH_TOKEN.
            let name =
                if long.starts_with("token") { format!("join-{long}") } else { long.to_owned() };
            let expected = format!("ORCH_{}", name.to_uppercase().replace('-', "_"));
            assert_eq!(variable.to_str(), Some(expected.as_str()), "--{long}");
        }
        let value = if argument.get_action().takes_values() {
            argument.get_value_names().map(|names| format!(" {}", names[0]))
        } else {
            None
        };
        let defaults = argument.get_default_values().iter().map(|value| value.to_string_lossy());
        let default = defaults.collect::<Vec<_>>().join(",");
        let default = if default.is_empty() { String::new() } else { format!("`{default}`") };
        let help = argument.get_help().unwrap().to_string();
        [format!("`--{long}{}`", value.unwrap_or_default()), default, help]
    });
    let mut rows: Vec<_> = rows.collect();
    for other in order.into_iter().take_while(|one| *one != name) {
        let shared = all.iter().filter(|flag| first(flag) == Some(other));
        let shared: Vec<_> =
            shared.map(|flag| format!("`--{}`", flag.get_long().unwrap())).collect();
        if !shared.is_empty() {
            rows.push([format!("as for `orch {other}`"), String::new(), shared.join(", ")]);
        }
    }
    table(["flag", "default", "meaning"], &rows)
}

/// The keys of a job file that are not harmless.
fn keys() -> String {
    let mut rows = Vec::new();
    for (section, keys, class) in CLASSES.iter() {
        let (permission, text) = match class {
            KeyClass::Harmless => continue,
            KeyClass::Bounded(by) => (String::new(), by),
            KeyClass::Needs(verb, when) => (format!("`{verb}:job`"), when),
        };
        let above =
            if ["job", "task"].contains(section) { String::new() } else { format!("{section}.") };
        let keys: Vec<_> = keys.split_whitespace().map(|key| format!("`{above}{key}`")).collect();
        rows.push([keys.join(", "), permission, (*text).to_owned()]);
    }
    // One row for the keys with the same class.
    rows.sort_by(|one, other| one[1..].cmp(&other[1..]));
    rows.dedup_by(|row, kept| {
        let is_same = row[1..] == kept[1..];
        if is_same {
            kept[0] = format!("{}, {}", kept[0], row[0]);
        }
        is_same
    });
    table(["keys", "permission", "bound, or when it is needed"], &rows)
}

/// Which roles have a permission; `admin` has all.
fn roles() -> String {
    let each = |verb: &'static Verb| Kind::ALL.iter().map(move |kind| format!("{verb}:{kind}"));
    let all = Verb::ALL.iter().flat_map(each).filter_map(|text| text.parse::<Permission>().ok());
    let rows = all.map(|permission| {
        let has = |role: Role| if role.allows(permission) { "yes" } else { "" }.to_owned();
        let [viewer, operator, developer] =
            [Role::Viewer, Role::Operator, Role::Developer].map(has);
        [format!("`{permission}`"), viewer, operator, developer]
    });
    table(["permission", "viewer", "operator", "developer"], &rows.collect::<Vec<_>>())
}

fn metrics() -> String {
    let metrics = Metrics::new().unwrap();
    // These are not there before something was counted.
    metrics.commands_applied.with_label_values(&["x"]).inc();
    metrics.api_requests.with_label_values(&["x", "x", "x"]).inc();
    metrics.project_quota.with_label_values(&["x", "x", "x"]).set(1.0);
    metrics.certificate_expiry.with_label_values(&["x", "x"]).set(1);
    metrics.audit_lost.with_label_values(&["x"]).inc();
    metrics.audit_undelivered.with_label_values(&["x"]).set(1);
    metrics.trace_spans.with_label_values(&["x"]).inc();
    metrics.count_caller("x", "x");
    for gauges in [
        &metrics.acme_failed_attempts,
        &metrics.scheduler_pending,
        &metrics.allocations,
        &metrics.nodes,
        &metrics.pool_wanted_nodes,
        &metrics.pool_failing,
        &metrics.proxy_up,
        &metrics.zk_sessions,
        &metrics.zk_znodes,
        &metrics.zk_migration_lag,
        &metrics.zk_migration_last_contact,
        &metrics.zk_migration_mismatches,
    ] {
        gauges.with_label_values(&["x"]).set(1);
    }
    for gauges in [
        &metrics.zk_migration_phase,
        &metrics.zk_migration_sessions,
        &metrics.receiver_failures,
        &metrics.rules_failing,
    ] {
        gauges.with_label_values(&["x", "x"]).set(1);
    }
    metrics.controller_errors.with_label_values(&["x"]).inc();
    metrics.controller_last_error.with_label_values(&["x"]).set(1);
    let text = String::from_utf8(metrics.render().unwrap()).unwrap();
    let mut kinds = BTreeMap::new();
    let mut rows = Vec::new();
    for line in text.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|l| l.split_once(' ')) {
            kinds.insert(name.to_owned(), kind.to_owned());
        }
    }
    for line in text.lines() {
        let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|l| l.split_once(' '))
        else {
            continue;
        };
        let with_labels = text.lines().find_map(|line| line.strip_prefix(&format!("{name}{{")));
        let labels = with_labels.map(|labels| {
            let names = labels.split('}').next().unwrap().split(',');
            names.filter_map(|label| label.split('=').next()).collect::<Vec<_>>().join(", ")
        });
        rows.push([
            format!("`{name}`"),
            kinds[name].clone(),
            labels.unwrap_or_default(),
            help.to_owned(),
        ]);
    }
    let named =
        include_str!("../../../src/runtime/env/observe/metrics.rs").matches("\"orch_").count();
    assert_eq!(rows.iter().filter(|row| row[0].starts_with("`orch_")).count(), named);
    table(["metric", "type", "labels", "meaning"], &rows)
}

#[test]
fn tables_are_those_of_the_code() {
    let write = std::env::var_os("ORCH_WRITE_TABLES").is_some();
    let mut faults = Vec::new();
    let mut made = Vec::new();
    let pages = pages();
    for page in &pages {
        let mut text = String::new();
        let mut rest = page.text.as_str();
        while let Some(at) = rest.find(BEGIN) {
            let name = rest[at + BEGIN.len()..].split(' ').next().unwrap();
            let begin = at + rest[at..].find('\n').unwrap() + 1;
            let end = begin + rest[begin..].find(END).expect("a table has an end");
            text.push_str(&rest[..begin]);
            let _ = write!(text, "\n{}\n", make(name));
            rest = &rest[end..];
            assert!(
                PAGES.iter().any(|one| one.part == "Reference"
                    && page.path.ends_with(format!("{}.md", one.name))),
                "{name} is in a guide"
            );
            made.push(name);
        }
        text.push_str(rest);
        if text != page.text {
            faults.push(page.name());
            if write {
                std::fs::write(&page.path, text).unwrap();
            }
        }
    }
    made.sort_unstable();
    assert_eq!(
        made,
        [
            "agent",
            "commands",
            "compose",
            "compose-deploy",
            "compose-top",
            "dev",
            "errors",
            "keys",
            "limits",
            "measured",
            "metrics",
            "proxy",
            "roles",
            "server",
        ]
    );
    assert!(
        faults.is_empty() || write,
        "tables differ from the code in {faults:?}; write them with: \
         ORCH_WRITE_TABLES=1 scripts/test manual::tables"
    );
}
