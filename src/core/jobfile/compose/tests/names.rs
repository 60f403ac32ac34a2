//! What Compose keeps apart stays apart, and `links` orders services.

use super::*;

fn networks(application: &Application, service: &str) -> Vec<String> {
    job(application, service).tasks[0].options.networks.keys().map(ToString::to_string).collect()
}

fn needs(application: &Application, service: &str) -> Vec<String> {
    job(application, service).depends_on.iter().map(|one| one.job.name.to_string()).collect()
}

#[test]
fn networks_whose_names_differ_stay_apart_and_the_first_keeps_its_name() {
    let long = "n".repeat(61);
    let long_first = format!("{long}_a");
    let long_second = format!("{long}-a");
    for (first, second) in [
        ("front_tier", "front-tier"),
        ("front-tier", "Front.tier"),
        ("default", "Default"),
        (long_first.as_str(), long_second.as_str()),
    ] {
        for top in ["", "x-orch: { spread: true }"] {
            let found = good(&format!(
                "{top}\nnetworks: {{ front__tier: , FRONT_TIER: , {first}: , {second}: }}\nservices:\n  \
                 a: {{ image: x, networks: [{second}] }}\n  b: {{ image: x, networks: [{first}] }}\n  \
                 both: {{ image: x, networks: [{first}, {second}] }}\n"
            ));
            let a = networks(&found, "a");
            let b = networks(&found, "b");
            assert_eq!(b, [normalize_name(first)]);
            assert_ne!(a, b);
            assert_eq!(networks(&found, "both").len(), 2);
            assert!(found.notes.iter().any(|note| note.contains(&a[0])), "{:?}", found.notes);
        }
    }
}

#[test]
fn a_network_with_a_name_of_its_own_takes_none_from_another() {
    let found = good(
        "networks: { a_b: { external: true }, a-b: }\nservices:\n  \
         a: { image: x, networks: [a_b] }\n  b: { image: x, networks: [a-b] }\n",
    );
    assert_eq!(networks(&found, "b"), ["a-b"]);
}

#[test]
fn a_secret_does_not_overwrite_an_external_one() {
    let found = problems(
        "secrets: { kept: { external: true, name: key }, key: { environment: TAG } }\n\
         services: { a: { image: x, secrets: [kept, key] } }",
    );
    assert!(matches!(&found[..], [one] if one.contains("external secret kept")), "{found:?}");
}

#[test]
fn a_link_is_a_dependency() {
    let found = good(
        "services:\n  web: { image: x, links: ['My_db:sql', cache], \
         depends_on: { cache: { condition: service_healthy } } }\n  \
         My_db: { image: x }\n  cache: { image: x, healthcheck: { test: ls } }\n",
    );
    let mut needed = job(&found, "web").depends_on.clone();
    needed.sort_by_key(|one| one.job.clone());
    let how: Vec<_> = needed.iter().map(|one| (one.until, one.restart)).collect();
    assert_eq!(how, [(DependencyCondition::Healthy, false), (DependencyCondition::Started, true)]);
    assert_eq!(
        job(&found, "my-db").tasks[0].options.networks.values().next().unwrap().aliases,
        ["My_db", "sql"]
    );
}

#[test]
fn one_alias_for_two_services_gets_a_note() {
    for (target, is_noted) in [("a", false), ("b", true)] {
        let found = good(&format!(
            "services:\n  a: {{ image: x }}\n  b: {{ image: x }}\n  \
             c: {{ image: x, links: ['a:db'] }}\n  d: {{ image: x, links: ['{target}:db'] }}\n"
        ));
        assert_eq!(found.notes.iter().any(|note| note.contains("alias db")), is_noted);
    }
}

#[test]
fn links_that_compose_refuses_are_refused() {
    let file = |target: &str| {
        format!(
            "services:\n  a: {{ image: x, links: [{target}] }}\n  b: {{ image: x, depends_on: [a] }}\n  \
             off: {{ image: x, profiles: [p] }}\n  idle: {{ image: x, scale: 0 }}\n"
        )
    };
    for (target, why) in
        [("a", "cycle"), ("b", "cycle"), ("gone", "not an active"), ("off", "not an active")]
    {
        let found = problems(&file(target));
        assert!(found[0].contains("services.a.links") && found[0].contains(why), "{found:?}");
    }
    let found = good(&file("idle"));
    assert!(needs(&found, "a").is_empty());
    assert!(found.notes.iter().any(|one| one.contains("link to idle gives no order")));
}

#[test]
fn keys_that_change_nothing_that_runs_get_a_note() {
    for key in ["attach: false", "develop: { watch: [{ action: rebuild, path: . }] }"] {
        let found = good(&with_keys(key));
        assert_eq!(found.jobs[0], service(""));
        let name = key.split(':').next().unwrap();
        assert!(found.notes.iter().any(|note| note.contains(name)), "{:?}", found.notes);
    }
}
