//! The notes on what changes results, and the keys that they name.

use super::*;

/// The notes of a single service that contain `text`.
#[track_caller]
fn notes(keys: &str, text: &str) -> Vec<String> {
    let file = format!("services: {{ a: {{ image: x, {keys} }} }}\nvolumes: {{ v: }}\n");
    good(&file).notes.into_iter().filter(|note| note.contains(text)).collect()
}

#[test]
fn the_key_in_a_note_avoids_it() {
    for (keys, text) in [
        ("user: me", "is started again if it fails"),
        ("x-orch: { expose: { 80: { host: a.example.org } } }", "is down during its update"),
    ] {
        let found = notes(keys, text);
        let [note] = found.as_slice() else { panic!("{keys}: {found:?}") };
        let key = note.split_once("avoid with ").unwrap().1.strip_suffix(" (a)").unwrap();
        let left = notes(&format!("{keys}, {key}"), text);
        assert!(left.is_empty(), "{left:?}");
    }
}

#[test]
fn a_check_that_never_kills_keeps_its_test() {
    let job = service(
        "healthcheck: { test: check, retries: 5 }, \
         x-orch: { healthcheck: { retries: unlimited, unhealthy_after: 5 } }",
    );
    let check = job.tasks[0].healthcheck.as_ref().unwrap();
    assert_eq!((check.retries, check.unhealthy_after), (u32::MAX, Some(5)));
}

#[test]
fn an_outage_is_noted_only_if_no_replica_stays_and_with_what_else_it_needs() {
    let exposed = |keys: &str| {
        let expose = "x-orch: { expose: { 80: { host: a.example.org } } }";
        notes(&format!("{keys}, {expose}"), "is down")
    };
    assert!(notes("ports: ['80:80']", "is down").is_empty());
    assert!(exposed("scale: 2").is_empty());
    assert_eq!(exposed("deploy: { replicas: 2, update_config: { parallelism: 0 } }").len(), 1);
    assert!(exposed("ports: ['80:80']")[0].contains("and no host port"));
    assert!(exposed("volumes: ['v:/v']")[0].contains("may write to its volumes"));
}
