//! What a shell gets for Tab. `tests/package` runs the installed script in bash.

use crate::support::{Cluster, LoopbackAddress, orch_with};

/// The candidates for the last word of a line, as fish asks for them.
fn tab(environment: &[(&str, &str)], line: &str) -> Vec<String> {
    let environment = [environment, &[("ORCH_COMPLETE", "fish")]].concat();
    let words: Vec<&str> = ["--"].into_iter().chain(line.split(' ')).collect();
    let output = orch_with(&environment, &words, b"").ok();
    assert_eq!(output.stderr, "");
    let names = output.stdout.lines().filter_map(|line| line.split('\t').next());
    names.filter(|name| !name.starts_with('-')).map(str::to_owned).collect()
}

#[test]
fn names_of_jobs_replicas_nodes_and_contexts_are_completed() {
    let cluster = Cluster::single("process");
    cluster.run("job: web\nreplicas: 2\ncommand: [sleep, '1000']\n");
    cluster.run("job: till\nproject: shop\nreplicas: 1\ncommand: [sleep, '1000']\n");
    let addr = format!("http://{}", cluster.api_address("s1"));
    let home = cluster.path().display().to_string();
    let nobody = format!("http://{}", LoopbackAddress::next().port(7400));
    let user = [("ORCH_CONFIG_DIR", home.as_str())];
    for name in ["prod", "stage"] {
        orch_with(&user, &["context", "add", name, "--addr", &addr], b"").ok();
    }
    for (line, names) in [
        ("orch stat", &["status"][..]),
        ("orch status ", &["shop/till", "web"]),
        ("orch --context prod stop web sh", &["shop/till"]),
        ("orch logs -p shop ", &["till", "till.0"]),
        ("orch exec web.", &["web.0", "web.1"]),
        ("orch node drain ", &["n1"]),
        ("orch server remove ", &["s1"]),
        ("orch ps -p s", &["shop"]),
        ("orch context use ", &["prod", "stage"]),
        ("orch ps --context s", &["stage"]),
        ("orch help inst", &["install"]),
        (&format!("orch --addr {nobody} status "), &[]),
    ] {
        assert_eq!(tab(&user, line), names, "{line}");
    }
}
