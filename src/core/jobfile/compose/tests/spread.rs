//! Applications that are spread over nodes.

use super::*;

const SPREAD: &str = "x-orch: { spread: true }\n";

#[test]
fn the_extension_asks_for_an_atomic_release() {
    let text = with_keys("init: true");
    let found = good(&format!("x-orch: {{ atomic: true, spread: true }}\n{text}"));
    assert_eq!((found.atomic, good(&text).atomic), (Some(true), None));
    assert!(problems(&format!("x-orch: {{ atomic: maybe }}\n{text}"))[0].contains("x-orch.atomic"));
}

#[test]
fn the_flag_and_the_extension_make_cluster_networks() {
    let text = with_keys("networks: { default: { aliases: [sql] } }")
        + "networks: { default: { driver: overlay, name: n, driver_opts: { encrypted: 'true' } } }";
    let suggests = |found: &Application| found.notes.iter().any(|note| note.contains("--spread"));
    let plain = good(&text);
    assert!(suggests(&plain) && plain.jobs.iter().all(|job| job.cluster_task().is_none()));
    assert!(!suggests(&good(&text.replace("overlay", "bridge"))));

    let choice = ComposeOptions { spread: Some(true), ..ComposeOptions::default() };
    let found = read_chosen(&["c.yaml"], &[("c.yaml", text.as_str())], &choice).unwrap();
    assert!(!suggests(&found));
    assert_eq!(found.jobs, good(&format!("{SPREAD}{text}")).jobs);
    assert!(
        found
            .jobs
            .iter()
            .all(|job| job.cluster_task().is_some() && job.placement.together.is_none())
    );
    let (name, network) = found.jobs[0].tasks[0].cluster_networks().next().unwrap();
    assert_eq!(name.as_str(), "default");
    assert_eq!(network.aliases, ["sql"]);
    assert!(problems(&format!("x-orch: {{ spread: maybe }}\n{text}"))[0].contains("x-orch.spread"));
}

#[test]
fn only_data_and_external_networks_keep_services_together() {
    let long = format!("volumes: ['/{}:/d']", "x".repeat(100));
    for (a, b, together) in [
        ("volumes: ['v:/d']", "volumes: ['v:/d:ro']", true),
        ("volumes: ['v:/d']", "volumes: ['w:/d']", false),
        ("volumes: ['./up/new:/d']", "volumes: ['/srv/shop/up/:/d:ro']", true),
        ("volumes: ['./up:/d']", "volumes: [{ type: bind, source: up, target: /d }]", true),
        ("volumes: ['./up:/d']", "volumes: ['./upper:/d']", false),
        ("volumes: ['./conf:/d:ro']", "volumes: ['./conf:/d:z,ro']", false),
        ("volumes: ['/etc/localtime:/t']", "volumes: ['/etc/localtime:/t']", false),
        (long.as_str(), long.as_str(), true),
        ("networks: [edge]", "networks: [edge, default]", true),
        ("networks: [edge, default]", "networks: [default]", false),
    ] {
        let found = good(&format!(
            "{SPREAD}services: {{ a: {{ image: x, {a} }}, b: {{ image: x, {b} }} }}\n\
             volumes: {{ v: {{}}, w: {{}} }}\nnetworks: {{ edge: {{ external: true }} }}\n"
        ));
        let [one, other] = ["a", "b"].map(|name| job(&found, name).placement.together.clone());
        assert_eq!(one.is_some() && one == other, together, "{a} and {b}");
    }
}

#[test]
fn what_a_cluster_network_lacks_is_refused() {
    for (keys, network, field) in [
        ("hostname: first", "", "services.a.hostname"),
        ("dns: 192.0.2.1", "internal: false", "services.a.dns"),
        ("networks: { default: { ipv4_address: 10.5.0.2 } }", "", "ipv4_address"),
        ("init: true", "internal: true", "networks.default.internal"),
        ("init: true", "enable_ipv6: true", "enable_ipv6"),
        ("init: true", "ipam: { config: [{ subnet: 10.5.0.0/16 }] }", "ipam"),
        ("init: true", "driver_opts: { mtu: 1200 }", "driver_opts"),
    ] {
        let found = problems(&format!(
            "{SPREAD}{}networks: {{ default: {{ {network} }} }}",
            with_keys(keys)
        ));
        assert!(
            found.iter().all(|one| one.contains(field) && one.contains("with spread")),
            "{found:?}"
        );
    }
}

#[test]
fn proxies_publish_the_ports_that_they_can() {
    let found =
        good(&format!("{SPREAD}{}", with_keys("scale: 3, ports: ['8080:80', '53:53/udp', '90']")));
    let spec = job(&found, "a");
    assert_eq!(spec.ports().filter_map(|port| port.host).collect::<Vec<_>>(), [53]);
    assert_eq!(spec.expose.len(), 1);
    assert!(found.notes.iter().any(|note| note.contains("is not published")), "{:?}", found.notes);
}

#[test]
fn each_replica_has_a_service_address_unless_endpoint_mode_is_set() {
    for (deploy, number, is_stored) in [
        ("{}", Some(1), false),
        ("{ replicas: 2 }", Some(1), false),
        ("{ mode: global }", Some(1), false),
        ("{ replicas: 2, endpoint_mode: vip }", Some(0), true),
        ("{ endpoint_mode: dnsrr }", None, true),
    ] {
        let text = with_keys(&format!("deploy: {deploy}"));
        let job = good(&format!("{SPREAD}{text}")).jobs.remove(0);
        assert_eq!(
            (job.service_address_number(1), job.endpoint_mode.is_some()),
            (number, is_stored),
            "{deploy}"
        );
        assert_eq!(good(&text).jobs[0].endpoint_mode, None);
    }
    let found = problems(&with_keys("deploy: { endpoint_mode: dns }"));
    assert!(found[0].contains("use vip or dnsrr"), "{found:?}");
}

#[test]
fn a_new_application_is_spread_if_it_can_be_and_a_stored_one_stays_as_it_is() {
    let is_spread = |text: &str, is_spread, can_spread| {
        let cluster = Some(ClusterFacts { is_spread, can_spread, ..ClusterFacts::default() });
        let choice = ComposeOptions { cluster, ..ComposeOptions::default() };
        let found = read_chosen(&["c"], &[("c", text)], &choice).unwrap();
        job(&found, "b").cluster_task().is_some()
    };
    let plain = with_keys("ports: []");
    assert!(is_spread(&plain, None, true));
    assert!(is_spread(&plain, Some(true), false));
    assert!(!is_spread(&plain, None, false));
    assert!(!is_spread(&plain, Some(false), true));
    assert!(!is_spread(&format!("x-orch: {{ spread: false }}\n{plain}"), None, true));
    for keys in
        ["ports: ['80:80']", "ports: [80]", "hostname: a", "dns: 192.0.2.1", "network_mode: host"]
    {
        assert!(!is_spread(&with_keys(keys), None, true), "{keys}");
    }
    for keys in ["internal: true", "enable_ipv6: true", "name: shared", "driver_opts: { a: b }"] {
        let text = format!("{plain}networks: {{ default: {{ {keys} }} }}");
        assert!(!is_spread(&text, None, true), "{keys}");
    }
}
