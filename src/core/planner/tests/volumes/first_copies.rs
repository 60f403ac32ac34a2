//! Which copy a replica gets that has had none.

use super::*;

fn pinned(name: &str, node: &str, keys: &str, more: &str) -> JobSpec {
    with_data(name, keys, &format!("placement: {{ require: ['node.name == {node}'] }}, {more}"))
}

#[test]
fn jobs_that_are_pinned_to_different_nodes_each_get_a_copy() {
    for (kind, is_one_file) in
        [("replicas: 1", false), ("replicas: 1", true), ("", false), ("", true)]
    {
        let mut site = Site::new();
        site.cluster.submit(pinned("primary", "n0", "", kind));
        if !is_one_file {
            site.settle();
        }
        assert_eq!(site.run(pinned("standby", "n1", "", kind)), ["n1"]);
        assert_eq!(site.nodes("primary"), ["n0"]);
        assert_eq!(site.run(pinned("third", "n2", "", kind)), ["n2"]);
    }
}

#[test]
fn a_job_that_may_be_the_new_name_of_another_gets_no_second_copy() {
    let firsts: [fn(&mut Site); 4] = [
        |site| drop(site.run(db("n0"))),
        |site| {
            site.run(pinned("db", "n0", "", "replicas: 1"));
            site.cluster.apply(Command::StopJob { job: "db".parse().unwrap(), purge: false });
        },
        |site| {
            site.run(pinned("db", "n0", "", "replicas: 1"));
            site.run(pinned("backup", "n0", "", ""));
            site.purge("db");
        },
        |site| {
            site.run(pinned("db", "n0", "", "replicas: 1"));
            site.run(pinned("next", "n0", "", "replicas: 1"));
            site.purge("next");
        },
    ];
    for first in firsts {
        let mut site = Site::new();
        first(&mut site);
        site.run(pinned("next", "n1", "", "replicas: 1"));
        site.assert_waits("next", &["its data is on n0"]);
    }
}

#[test]
fn a_reader_gets_no_second_copy() {
    let mut site = Site::new();
    site.run(pinned("db", "n0", "", "replicas: 1"));
    site.run(pinned("other", "n1", "read_only: true", "replicas: 1"));
    site.assert_waits("other", &["its data is on n0"]);
}

fn upgrade_without_n0(site: &mut Site) {
    site.lose("n0");
    for format in [4, FORMAT] {
        site.cluster.apply(Command::RaiseFormat { format });
        site.settle();
    }
}

#[test]
fn a_node_that_is_down_since_the_upgrade_holds_up_no_new_volume() {
    let mut site = Site::of_format(3);
    upgrade_without_n0(&mut site);
    assert!(site.cluster.state.volumes().awaited().contains(&on("n0").node));
    assert_eq!(site.run(db("n1")), ["n1"]);
}

#[test]
fn a_node_that_is_down_since_the_upgrade_may_have_a_newer_copy_of_an_older_volume() {
    let mut site = Site::of_format(3);
    ["n0", "n1"].into_iter().for_each(|node| site.make(&on(node)));
    upgrade_without_n0(&mut site);
    site.run(db("n1"));
    site.assert_waits("db", &["waiting for n0 to list its volumes"]);
    site.register("n0", 1);
    site.settle();
    site.assert_waits("db", &["several copies"]);
}

#[test]
fn a_node_that_is_down_since_the_upgrade_may_have_the_data_of_an_older_job() {
    let mut site = Site::of_format(3);
    site.run(pinned("db", "n3", "", "replicas: 1"));
    upgrade_without_n0(&mut site);
    site.register("n3", 1);
    site.settle();
    site.assert_waits("db", &["waiting for n0 to list its volumes"]);
    site.run(pinned("db", "n3", "", "replicas: 1, environment: { A: b }"));
    site.assert_waits("db", &["waiting for n0 to list its volumes"]);
    site.cluster.apply(Command::RemoveNode { node: on("n0").node });
    site.settle();
    assert_eq!(site.nodes("db"), ["n3"]);
}

#[test]
fn a_further_reader_gets_no_empty_copy() {
    let mut site = Site::new();
    site.run(db("n0"));
    let reader = |more| near("n1", "reader", "read_only: true, per_replica: true", more);
    assert_eq!(site.run(reader("replicas: 1")), ["n0"]);
    assert_eq!(site.run(reader("replicas: 2")), ["n0", "n0"]);
    assert_eq!(site.disks.len(), 1);
}

#[test]
fn a_service_that_may_continue_either_of_two_waits_for_a_choice() {
    let mut site = Site::new();
    site.run(pinned("one", "n0", "", "replicas: 2"));
    site.run(pinned("two", "n1", "", "replicas: 2"));
    ["one", "two"].into_iter().for_each(|job| site.purge(job));
    site.run(near("n2", "next", "", "replicas: 2"));
    site.assert_waits("next", &["several copies"]);
}

#[test]
fn a_further_replica_takes_no_copy_that_an_unknown_move_has_sent() {
    for keys in ["", "per_replica: true"] {
        let mut site = Site::new();
        site.make(&on("n0"));
        let target = HandoverTarget {
            later_move: None,
            node: on("n3").node,
            identity: VolumeIdentity::moved(7),
        };
        site.sent.insert(on("n0"), target);
        site.settle();
        assert_eq!(site.run(near("n0", "queue", keys, "replicas: 3")).len(), 3);
        let sent = on("n0");
        assert_eq!(site.cluster.state.holders(&data(), &sent).count(), 0);
    }
}
