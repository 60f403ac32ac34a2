//! Scenarios of a job that follows another one with `placement.with`.

use super::*;

fn sized(name: &str, gibibytes: u64, priority: u8) -> JobSpec {
    let mut spec = JobSpec { priority, ..service(name, 1) };
    spec.tasks[0].resources.memory = Some(gibibytes << 30);
    spec
}

fn pinned(mut spec: JobSpec, node: &str) -> JobSpec {
    spec.placement.require = vec![format!("node.name == {node}").parse().unwrap()];
    spec
}

fn nodes(cluster: &Cluster, job: &str) -> Vec<String> {
    cluster.running(job).iter().map(|alloc| alloc.node.to_string()).collect()
}

/// `db` and `web` on n0, and so much memory taken on n1.
fn beside_db(mut web: JobSpec, taken: u64) -> Cluster {
    let mut cluster = Cluster::new(1);
    web.placement.with = vec!["db".parse().unwrap()];
    cluster.submit(sized("db", 4, 10));
    cluster.submit(web);
    cluster.settle();
    cluster.apply(Command::RegisterNode { spec: Node::example("n1").spec });
    cluster.submit(pinned(sized("other", taken, 50), "n1"));
    cluster.live_through(Millis::from_secs(5));
    cluster
}

fn preempt_db(cluster: &mut Cluster) {
    cluster.submit(pinned(sized("urgent", 5, 90), "n0"));
    cluster.live_through(Millis::from_secs(5));
    assert_eq!(nodes(cluster, "urgent"), ["n0"]);
}

#[test]
fn a_follower_leaves_the_node_from_which_its_companion_is_preempted() {
    let cases = [(1, vec!["n1"], vec!["n1"]), (3, vec!["n1"], vec![]), (7, vec![], vec![])];
    for (taken, db, web) in cases {
        let mut cluster = beside_db(sized("web", 2, 50), taken);
        preempt_db(&mut cluster);
        assert_eq!(cluster.running("web").len(), 1, "it has time to follow");
        assert!(!web.is_empty() || cluster.plan().replan_at.is_some());
        cluster.live_through(Millis::from_secs(60));
        assert_eq!(nodes(&cluster, "db"), db);
        assert_eq!(nodes(&cluster, "web"), web);

        cluster.apply(Command::StopJob { job: "other".parse().unwrap(), purge: false });
        cluster.live_through(Millis::from_secs(60));
        assert_eq!([nodes(&cluster, "db"), nodes(&cluster, "web")], [["n1"], ["n1"]]);
    }
}

#[test]
fn a_follower_preempts_no_job_that_it_has_to_run_with() {
    for with in ["db", "web"] {
        let mut cluster = beside_db(sized("web", 2, 50), 1);
        let mut large = sized("large", 5, 90);
        large.placement.with = vec![with.parse().unwrap()];
        cluster.submit(large);
        cluster.live_through(Millis::from_secs(60));
        assert_eq!(nodes(&cluster, "db"), ["n0"]);
        assert_eq!(cluster.state.allocs_of(&"db".parse().unwrap()).count(), 1);
    }
}

#[test]
fn a_follower_with_data_stays_when_its_companion_is_preempted() {
    let mut web = sized("web", 2, 50);
    web.tasks[0].volumes = super::maintenance::database().tasks[0].volumes.clone();
    let mut cluster = beside_db(web, 1);
    preempt_db(&mut cluster);
    cluster.live_through(Millis::from_secs(600));
    assert_eq!([nodes(&cluster, "db"), nodes(&cluster, "web")], [["n1"], ["n0"]]);
}

#[test]
fn a_planned_change_of_its_companion_leaves_a_follower_ready() {
    let changes: [fn(&mut Cluster); 3] = [
        |cluster| cluster.submit(pinned(sized("db", 4, 10), "n1")),
        |cluster| {
            cluster.apply(Command::DrainNode { node: "n0".parse().unwrap(), deadline: None });
        },
        |cluster| {
            cluster.apply(Command::StopJob { job: "db".parse().unwrap(), purge: false });
        },
    ];
    for change in changes {
        let mut cluster = beside_db(sized("web", 2, 50), 3);
        change(&mut cluster);
        cluster.live_through(Millis::from_secs(600));
        assert_ne!(nodes(&cluster, "db"), ["n0"]);
        assert_eq!(nodes(&cluster, "web"), ["n0"]);
    }
}
