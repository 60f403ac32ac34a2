//! `x-orch` of a service.

use super::*;

#[test]
fn a_port_is_exposed_by_its_number_whether_it_is_published_or_not() {
    let expose = "x-orch: { expose: { 80: { host: 'v$TAG.example.org' } } }";
    for (ports, name, host) in [
        ("", "port-80", None),
        ("ports: ['8080:80'],", "port-80", Some(8080)),
        ("ports: [{ name: web, target: 80 }],", "web", None),
        ("network_mode: host,", "port-80", Some(80)),
    ] {
        let job = service(&format!("{ports} {expose}"));
        let [port] = &job.tasks[0].ports[..] else { panic!("{ports}") };
        assert_eq!((port.name.as_str(), port.host), (name, host), "{ports}");
        assert_eq!(job.expose[&port.name].hosts[0].to_string(), "v7.example.org");
    }
}

#[test]
fn an_autoscaled_service_publishes_its_port_through_proxies() {
    let job = service(
        "mem_reservation: 64m, ports: ['8080:80'], x-orch: { autoscale: { min: 2, max: 5, memory: 60% } }",
    );
    assert_eq!(job.kind, JobKind::Service { replicas: 2 });
    assert_eq!((job.tasks[0].ports[0].host, job.expose.len()), (None, 1));
    assert_eq!(job.shutdown_delay, JobSpec::shutdown_delay_default());
}

#[test]
fn keys_are_merged_with_those_of_compose() {
    let job = service(
        "deploy: { placement: { constraints: [node.labels.a == b] } }, x-orch: { \
         placement: { require: attr.c == d }, update: { strategy: blue-green } }",
    );
    assert_eq!((job.placement.require.len(), job.update.order), (2, None));
    assert!(job.placement.together.is_some());
    let split = service("environment: [A=1], x-orch: { environment: [B=2] }");
    assert_eq!(split, service("environment: [A=1, B=2]"));
}

#[test]
fn only_the_extension_gives_a_secret_to_a_variable() {
    let secret = "environment: { X: { secret: s } }";
    for own in ["[A=1, X=2]", "{ A: 1 }"] {
        let job = service(&format!("environment: {own}, x-orch: {{ {secret} }}"));
        assert_eq!(Vec::from_iter(job.tasks[0].environment.keys()), ["A"]);
        assert!(job.tasks[0].options.secrets.environment.contains_key("X"));
    }
    assert!(problems(&with_keys(secret))[0].contains("environment.X: is a map"));
}

#[test]
fn a_template_takes_a_secret_also_with_the_escape_that_compose_needs() {
    for dollar in ["$", "$$"] {
        let value = format!("{{ template: 'v$TAG:{dollar}{{{{ secret.pw }}}}' }}");
        let job =
            service(&format!("environment: [X=2], x-orch: {{ environment: {{ X: {value} }} }}"));
        assert_eq!(job.tasks[0].options.secrets.inserts["X"][0].secret.name.as_str(), "pw");
        assert!(job.tasks[0].environment.is_empty());
    }
}

#[test]
fn a_wrong_extension_of_a_service_is_refused() {
    for (keys, remedy) in [
        ("5", "use a map"),
        ("{ exposed: 1 }", "x-orch.exposed: is not a key of x-orch; did you mean \"expose\"?"),
        ("{ image: y }", "use Compose's own key"),
        ("{ priority: high }", "priority"),
    ] {
        let found = problems(&with_keys(&format!("x-orch: {keys}")));
        assert!(found[0].contains(remedy), "{found:?}");
    }
}

#[test]
fn a_wrong_extension_of_the_file_is_refused() {
    for (keys, remedy) in [("5", "use a map"), ("{ atomc: true }", "use spread, atomic or files")] {
        let found = problems(&format!("x-orch: {keys}\n{}", with_keys("init: true")));
        assert!(found[0].contains(remedy), "{found:?}");
    }
}

#[test]
fn a_mount_sets_its_writers_and_the_rest_is_refused() {
    use crate::model::volumes::writers::WriterPolicy::{Exclusive, Many};
    let volumes = "volumes: { a: {}, b: { x-orch: { writers: many } }, nfs: { driver: other } }";
    let file = |source: &str, keys: &str| {
        let kind = if source.starts_with('/') { "bind" } else { "volume" };
        let mount = format!("{{ type: {kind}, source: {source}, target: /d, x-orch: {keys} }}");
        with_keys(&format!("volumes: [{mount}]")) + volumes
    };
    for (source, keys, policy) in
        [("a", "{ writers: many }", Many), ("b", "{ writers: exclusive }", Exclusive)]
    {
        let found = good(&file(source, keys));
        assert_eq!(job(&found, "a").tasks[0].options.mounts["/d"].writers(), policy);
    }
    for (source, keys, remedy) in [
        ("b", "{ writers: exclusiv }", "use one, many or exclusive"),
        ("a", "{ writer: exclusive }", "use writers or disposable"),
        ("a", "{ disposable: true }", "set it for the volume"),
        ("a", "5", "use a map"),
        ("nfs", "{ writers: many }", "without a driver only"),
        ("/mnt", "{ writers: many }", "without a driver only"),
    ] {
        let found = problems(&file(source, keys));
        assert!(found[0].contains("x-orch") && found[0].contains(remedy), "{found:?}");
    }
}

#[test]
fn a_wrong_extension_of_a_volume_is_refused() {
    for keys in ["5", "{ writer: exclusive }"] {
        let volumes = format!("volumes: {{ v: {{ x-orch: {keys} }} }}");
        let found = problems(&(with_keys("volumes: ['v:/d']") + &volumes));
        assert!(found[0].contains("volumes.v.x-orch"), "{found:?}");
    }
}

#[test]
fn the_extension_is_refused_where_nothing_reads_it() {
    let top = "networks: { n: { x-orch: {} } }\nx-a: { x-orch: {} }";
    let keys = "deploy: { x-orch: { priority: 80 } }, labels: { x-orch: a }";
    let found = problems(&(with_keys(keys) + top));
    assert_eq!(found.len(), 2, "{found:?}");
    for (problem, place) in found.iter().zip(["services.a.deploy", "networks.n"]) {
        assert!(problem.contains(&format!("{place}.x-orch: has no effect here")), "{found:?}");
    }
}

#[test]
fn another_spelling_of_the_extension_is_refused() {
    for key in ["x-orch.writers: exclusive", "x-Orch: { writers: exclusive }"] {
        let volumes = format!("volumes: {{ v: {{ {key} }} }}");
        let found = problems(&(with_keys("volumes: ['v:/d'], labels: { x-orch.a: b }") + &volumes));
        assert!(matches!(&found[..], [one] if one.contains("write x-orch: {")), "{found:?}");
    }
}

#[test]
fn a_service_with_a_trigger_is_a_scheduled_job() {
    let trigger = "x-orch: { trigger: { cron: '30 2 * * *' }, retries: 2 }";
    let nightly = service(&format!("restart: always, depends_on: [b], {trigger}"));
    assert!(
        nightly.workflow.as_ref().is_some_and(|flow| flow.plain && flow.schedules().count() == 1)
    );
    assert_eq!(nightly.depends_on[0].job.name.as_str(), "b");
    let written = crate::writer::with_secrets(&nightly).to_string();
    assert_eq!(crate::read(&written, crate::Format::Json).unwrap(), [nightly]);

    let several = problems(&with_keys(&format!("scale: 2, {trigger}")));
    assert!(several[0].contains("not possible with a trigger"), "{several:?}");
    let awaited =
        format!("services: {{ a: {{ image: x, {trigger} }}, b: {{ image: x, depends_on: [a] }} }}");
    assert!(problems(&awaited)[0].contains("is never up"));
}

#[test]
fn only_a_file_without_a_number_leaves_the_replicas_to_scaling() {
    let owner = |keys| service(keys).replicas_owner;
    assert_eq!(owner("restart: always").as_deref(), Some("scale"));
    assert_eq!(owner("x-orch: { replicas_owner: keda }").as_deref(), Some("keda"));
    assert_eq!(owner("deploy: { replicas: 1 }"), None);
}
