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
    let text = "is started again if it fails";
    let found = notes("user: me", text);
    let [note] = found.as_slice() else { panic!("{found:?}") };
    let key = note.split_once("avoid with ").unwrap().1.strip_suffix(" (a)").unwrap();
    let left = notes(key, text);
    assert!(left.is_empty(), "{left:?}");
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
fn an_exposed_service_that_can_have_no_data_is_start_first() {
    use crate::model::jobs::job::UpdateOrder::{StartFirst, StopFirst};
    for (keys, order) in [
        ("user: me", StartFirst),
        ("volumes: ['/srv/site:/site:ro', /tmp/cache]", StartFirst),
        ("deploy: { update_config: { order: stop-first } }", StopFirst),
        ("ports: ['80:80']", StopFirst),
        ("volumes: ['v:/v']", StopFirst),
        ("volumes: [/uploads]", StopFirst),
    ] {
        let expose = "x-orch: { expose: { 80: { host: a.example.org } } }";
        let file =
            format!("services: {{ a: {{ image: x, {keys}, {expose} }} }}\nvolumes: {{ v: }}");
        let found = good(&file);
        let job = job(&found, "a");
        assert_eq!((job.order(), job.shutdown_delay.0 > 0), (order, order == StartFirst), "{keys}");
    }
    assert_eq!(service("user: worker").order(), StopFirst);
}
