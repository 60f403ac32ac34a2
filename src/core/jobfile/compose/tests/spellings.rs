//! Values as Compose reads, splits and merges them; `tests/slow/compose-config` asks Compose itself.

use super::*;

const FILES: [(&str, &str); 2] = [("a.env", "A=a\nB=a\n"), ("b.env", "B=${A}b\n")];

#[test]
fn commands_are_split_without_comments_and_end_at_operators() {
    for (text, words) in [
        ("store --channel #ops --save yes", &["store", "--channel", "#ops", "--save", "yes"][..]),
        ("a '&&' b && c", &["a", "&&", "b"]),
        ("a 2>b", &["a"]),
        (r#"a\ b "c\n\q" 'd\n' """#, &["a b", "c\nq", r"d\n", ""]),
        ("a $$(b c) `d e`", &["a", "$(b c)", "`d e`"]),
    ] {
        assert_eq!(service(&format!("command: {text:?}")).tasks[0].command, words, "{text}");
    }
}

#[test]
fn files_of_variables_have_the_comments_and_escapes_of_compose() {
    let text = with_keys("env_file: .env, environment: { B: $A }");
    for (line, value) in [
        ("A=#x1", "#x1"),
        ("A= #x #y", "#x"),
        ("A=x\t#y", "x\t#y"),
        (r#"A="\a\0101\q""#, "\x07A\\q"),
        ("A=${TAG:-{}}${NONE:-{a}}${NONE:-{}", "7{a}{"),
    ] {
        let found = read_files(&["c"], &[("c", &text), (".env", line)]).unwrap();
        assert_eq!(
            Vec::from_iter(found.jobs[0].tasks[0].environment.values()),
            [value, value],
            "{line}"
        );
    }
}

#[test]
fn spellings_mean_the_same() {
    for (one, other) in [
        ("read_only: 'True', init: yes, privileged: 'OFF'", "read_only: true, init: true"),
        ("mem_limit: 0, cpus: '0.0', cpu_shares: 0, shm_size: 0m, network_mode: ''", ""),
        ("deploy: { resources: { limits: { cpus: '0', memory: '0', pids: -1 } } }", ""),
        ("mem_limit: 1024 MiB, deploy: { resources: { limits: { memory: 1G } } }", "mem_limit: 1g"),
        (
            "healthcheck: { test: a, interval: 0s, retries: 0 }",
            "healthcheck: { test: a, interval: 30s }",
        ),
        ("ports: ['53:53/UDP', '0:80', 80]", "ports: ['53:53/udp', 80]"),
        ("ports: ['0.0.0.0:80:80', '[::]:80:80']", "ports: ['80:80']"),
        ("ports: [{ target: 80, name: Web UI }]", "ports: [{ target: 80, name: web-ui }]"),
        ("volumes: ['/a:/x', '/b:/y/../x/:ro,rw']", "volumes: ['/b:/x']"),
    ] {
        assert_eq!(service(one), service(other), "{one}");
    }
}

#[test]
fn differences_have_a_note() {
    let rule = |rule: &str| format!("deploy: {{ placement: {{ constraints: [{rule}] }} }}");
    for (keys, meaning, note) in [
        ("pull_policy: daily", "pull_policy: always", "taken as always"),
        ("pull_policy: every_1w2d", "pull_policy: always", "taken as always"),
        ("ports: ['8000-8002:80']", "ports: ['8000:80']", "the first is published"),
        ("environment: { A: 022 }", "environment: [A=022]", "passed as written"),
        (
            "healthcheck: { test: [CMD-SHELL, a, -U] }",
            "healthcheck: { test: [CMD, /bin/sh, -c, a, -U] }",
            "first string",
        ),
        (&rule("node.role == manager"), &rule("node.labels.role != worker"), "role=worker"),
    ] {
        let found = good(&with_keys(keys));
        assert_eq!(found.jobs[0], service(meaning), "{keys}");
        assert!(found.notes.iter().any(|line| line.contains(note)), "{:?}", found.notes);
    }
}

#[test]
fn a_later_file_adds_or_replaces_by_key() {
    for (earlier, later, both) in [
        ("env_file: a.env", "env_file: b.env", "environment: [A=a, B=ab]"),
        ("env_file: a.env", "environment: [A]", "environment: [B=a]"),
        ("env_file: b.env", "environment: [A=c]", "environment: [A=c, B=cb]"),
        ("environment: [A=1]", "environment: { A: }", ""),
        ("command: a", "command: null", ""),
        (
            "dns: 1.1.1.1, tmpfs: /a",
            "dns: 9.9.9.9, tmpfs: /b",
            "dns: [1.1.1.1, 9.9.9.9], tmpfs: [/a, /b]",
        ),
        ("volumes: ['./a:/data/']", "volumes: ['./b:/data']", "volumes: ['./b:/data']"),
        ("extra_hosts: ['a=::1']", "extra_hosts: { b: '::2' }", "extra_hosts: ['a=::1', 'b=::2']"),
        (
            "logging: { driver: a, options: { b: c } }",
            "logging: { driver: d }",
            "logging: { driver: d }",
        ),
        ("depends_on: { b: { condition: service_healthy } }", "depends_on: [b]", "depends_on: [b]"),
        ("mem_limit: 1g", "mem_limit: 0", ""),
    ] {
        let texts = [earlier, later].map(with_keys);
        let found =
            read_files(&["1", "2"], &[[("1", &*texts[0]), ("2", &*texts[1])], FILES].concat());
        assert_eq!(found.unwrap().jobs[0], service(both), "{earlier} and {later}");
    }
    // Names of services are no keys of Compose.
    let files =
        [("1", "services: { test: { image: x } }"), ("2", "services: { test: { user: u } }")];
    assert!(read_files(&["1", "2"], &files).is_ok());
    assert!(is_compose("volumes: { data: }") && !is_compose("image: x\nvolumes: [/a]"));
}

#[test]
fn external_is_a_boolean_or_a_mistake() {
    let text = |word: &str| {
        with_keys("volumes: ['data:/d']") + &format!("volumes: {{ data: {{ external: {word} }} }}")
    };
    for (word, name) in [("'${NONE:-True}'", "data"), ("yes", "data"), ("'No'", "shop_data")] {
        assert_eq!(good(&text(word)).jobs[0].named_volumes().next(), Some(name));
    }
    assert!(problems(&text("1"))[0].contains("volumes.data.external"));
}

#[test]
fn ports_have_ranges_addresses_and_replicas() {
    assert_eq!(service("ports: ['10000-10100:10000-10100/udp']").ports().count(), 101);
    let both = service("ports: ['127.0.0.1:8080:80', '[::1]:8080:80']");
    let [port] = &both.tasks[0].ports[..] else { panic!("{both:?}") };
    assert_eq!(both.tasks[0].options.addresses_of(&port.name).count(), 2);
    let replicated = service("ports: ['8080:80'], deploy: { replicas: 2 }");
    assert_eq!((replicated.tasks[0].ports[0].host, replicated.expose.len()), (None, 1));
    for (keys, message) in [
        ("ports: ['10000-20000']", "network_mode: host"),
        ("ports: ['1-2000', '3001-5000']", "exceed the maximum"),
        ("ports: ['80:80', '80:81']", "already used"),
        (
            "volumes: [{ type: volume, target: /a, volume: { subpath: ../b } }]",
            "not a path in the volume",
        ),
    ] {
        let found = problems(&with_keys(keys));
        assert!(found[0].contains(message), "{found:?}");
    }
}
