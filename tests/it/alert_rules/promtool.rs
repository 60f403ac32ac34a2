//! `promtool test rules` judges what orch has fired at each minute, live and in `orch alert test`.

use std::collections::BTreeSet;
use std::process::Command;

use futures::FutureExt as _;
use orch::server::alerts::replay;
use serde_json::json;

use super::harness::{RuleHarness, at};

const RULES: &str = include_str!("rules.yaml");

#[test]
fn rules_fire_as_in_prometheus() {
    let mut rules = RuleHarness::new(None, RULES);
    let mut input = Vec::new();
    let mut add = |name: &str, labels: &[(&str, &str)], values: &str| {
        let series = rules.series(name, labels, values).to_string();
        input.push(json!({ "series": series, "values": values }));
    };
    add("load", &[("instance", "a.example:80"), ("zone", "a")], "1 7 7 1 7 7 7 7 1 1 7 7 7 1");
    add("load", &[("instance", "10.0.0.1:80"), ("zone", "b")], "9 9 9 9 1 9 1 1 1 1 9 1 1 1");
    for number in ["0", "0.00001234", "0.5", "-61.26", "1000", "1234567", "98765432109"] {
        add("number", &[("is", number)], &[number; 14].join(" "));
    }
    let mut cases = Vec::new();
    let mut fired = BTreeSet::new();
    for minute in 0..14 {
        assert_eq!(rules.evaluate(minute).1, "");
        for name in ["Chained", "Repeated", "Load", "Absent", "Number"] {
            let mut alerts = Vec::new();
            for alert in rules.state.alerts().firing().filter(|alert| alert.name() == name) {
                fired.insert((alert.labels.clone(), alert.firing_since));
                alerts.push(
                    json!({ "exp_labels": alert.labels, "exp_annotations": alert.annotations }),
                );
            }
            let time = format!("{minute}m");
            cases.push(json!({ "eval_time": time, "alertname": name, "exp_alerts": alerts }));
        }
    }
    let test = json!({ "interval": "1m", "input_series": input, "alert_rule_test": cases });
    let tests = json!({ "rule_files": ["rules.yaml"], "tests": [test] });
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("rules.yaml"), RULES).unwrap();
    std::fs::write(dir.path().join("tests.yaml"), tests.to_string()).unwrap();
    let judged =
        Command::new("promtool").args(["test", "rules", "tests.yaml"]).current_dir(&dir).output();
    let judged = judged.expect("promtool, of Debian's package prometheus");
    let said = [judged.stdout, judged.stderr].concat();
    assert!(judged.status.success(), "{}", String::from_utf8_lossy(&said));

    let replayed = replay(&mut rules.source, &rules.file, at(0), at(13)).now_or_never().unwrap();
    let replayed =
        replayed.alerts.iter().map(|(alert, _)| (alert.labels.clone(), alert.firing_since));
    assert_eq!(replayed.collect::<BTreeSet<_>>(), fired);
}
