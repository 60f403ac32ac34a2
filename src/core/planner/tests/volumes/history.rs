//! Copies that return with their hosts, and copies with equal identities.

use super::*;
use crate::state::volumes::{CopyEnd, CopyOriginKind, VolumeCopy};

fn with_db() -> Site {
    let mut site = Site::new();
    assert_eq!(site.run(db("n0")), ["n0"]);
    site
}

fn remove_node(site: &mut Site, node: &str) {
    site.lose(node);
    site.cluster.apply(Command::RemoveNode { node: on(node).node });
    site.settle();
}

fn remove_copy(site: &mut Site, node: &str) {
    site.disks.remove(&on(node));
    site.cluster.apply(VolumeChange::Removed { id: data(), copy: on(node) }.into());
    site.settle();
}

fn record(site: &Site, node: &str) -> Option<VolumeCopy> {
    site.cluster.state.volumes().get(&data())?.copies.get(&on(node)).cloned()
}

fn origin(site: &Site, node: &str) -> CopyOriginKind {
    record(site, node).unwrap().origin.unwrap().kind
}

fn warning(site: &Site, node: &str) -> Option<String> {
    site.cluster.state.return_warning(&data(), &on(node), &Default::default())
}

#[test]
fn a_copy_that_returns_after_its_job_has_continued_awaits_a_choice() {
    let ways: [fn(&mut Site); 3] = [
        |site| {
            remove_node(site, "n0");
            site.restore_copy("n1");
        },
        |site| {
            remove_node(site, "n0");
            assert!(site.reset("n0"));
        },
        |site| {
            site.lose("n0");
            site.restore_copy("n1");
            // A constraint does not take the job from a host that may only be cut off.
            let pinned = "replicas: 1, placement: { require: ['node.name == n1'] }";
            assert!(site.run(with_data("db", "", pinned)).is_empty());
            site.choose("n1");
            site.settle();
        },
    ];
    for continue_without in ways {
        let mut site = with_db();
        continue_without(&mut site);
        let nodes = site.nodes("db");
        site.register("n0", 1);
        site.settle();
        let text = warning(&site, "n0").unwrap();
        let other = format!("on {} (1Mi, last written by db from", nodes[0]);
        assert!(text.contains("on n0 (1Mi, last written by db from"), "{text}");
        assert!(text.contains(&other) && text.contains("orch volume use data --node n0"), "{text}");
        assert_eq!((site.nodes("db"), origin(&site, "n0")), (nodes, CopyOriginKind::Returned));

        site.purge("db");
        let pinned = "replicas: 1, placement: { require: ['node.name == n0'] }";
        site.run(with_data("renamed", "", pinned));
        site.assert_waits("renamed", &["returned at", "orch volume use data --node n0"]);
        remove_copy(&mut site, "n0");
        assert_eq!(warning(&site, "n0"), None);
    }
}

#[test]
fn a_job_that_has_waited_for_its_disk_continues_with_its_history() {
    for node in ["n0", "n7"] {
        let mut site = with_db();
        assert_eq!(origin(&site, "n0"), CopyOriginKind::Created);
        remove_node(&mut site, "n0");
        let disk = site.disks.remove(&on("n0")).unwrap();
        site.disks.insert(on(node), disk);
        site.register(node, 1);
        site.list(&on(node).node);
        assert!(record(&site, node).unwrap().last_write.is_some());
        site.settle();
        assert_eq!((site.nodes("db"), warning(&site, node)), (vec![node.to_owned()], None));
    }
}

#[test]
fn a_replica_that_waits_for_a_node_does_not_get_the_copy_that_returns_with_it() {
    for (keys, node) in [("", "n0"), ("per_replica: true", "n0"), ("", "n7")] {
        let mut site = Site::new();
        site.run(with_data("queue", keys, "replicas: 3, placement: { max_per_node: 1 }"));
        remove_node(&mut site, "n0");
        assert!(site.reset("n0"));
        let disk = site.disks.remove(&on("n0")).unwrap();
        site.disks.insert(on(node), disk);
        site.register(node, 1);
        site.work();
        assert_eq!(site.nodes("queue").len(), 2, "{node} has not listed its volumes");
        site.settle();
        let allocs = site.cluster.running("queue");
        let there = allocs.iter().find(|alloc| alloc.node.as_str() == node).unwrap();
        assert_eq!(there.grant.volumes[0].number, 1);
        assert!(warning(&site, node).is_some());
    }
}

#[test]
fn the_former_copies_of_a_volume_are_bounded() {
    let mut site = with_db();
    site.purge("db");
    for _ in 0..crate::limits::FORMER_COPIES_KEPT + 3 {
        site.disks.clear();
        site.list(&on("n0").node);
        site.restore_copy("n0");
    }
    let former = site.cluster.state.volumes().former_copies(&data());
    assert_eq!(former.len(), crate::limits::FORMER_COPIES_KEPT + 1);
    assert_eq!(former[0].end, CopyEnd::Replaced { by: on("n0").node });
    assert_eq!(origin(&site, "n0"), CopyOriginKind::File);
}

fn with_twin() -> Site {
    let mut site = with_db();
    let identity = site.disks[&on("n0")].clone();
    site.disks.insert(on("n1"), identity);
    site.settle();
    site
}

#[test]
fn a_duplicate_has_its_own_backups_and_is_removed_alone() {
    let mut site = with_twin();
    let [own, duplicate] = ["n0", "n1"].map(|node| record(&site, node).unwrap());
    assert_ne!(own.series(), duplicate.series());
    let before = site.cluster.running("db")[0].id;
    remove_copy(&mut site, "n1");
    assert_eq!(site.cluster.running("db")[0].id, before);

    site.disks.clear();
    site.settle();
    assert!(record(&site, "n0").unwrap().is_gone(), "a later loss is no removal");
}

#[test]
fn a_removal_through_one_agent_of_a_shared_engine_reaches_the_other() {
    let mut site = with_twin();
    site.purge("db");
    site.disks.clear();
    remove_copy(&mut site, "n1");
    assert!(site.cluster.state.volumes().is_empty());
}

#[test]
fn a_disk_that_may_be_the_original_or_its_duplicate_replaces_neither() {
    let mut site = with_twin();
    ["n0", "n1"].into_iter().for_each(|node| remove_node(&mut site, node));
    let disk = site.disks.remove(&on("n1")).unwrap();
    site.disks.insert(on("n2"), disk);
    site.settle();
    site.assert_waits("db", &["was on n0, which was removed"]);
}

#[test]
fn a_system_job_leaves_a_returned_copy_alone_until_the_choice() {
    let mut site = with_db();
    assert_eq!(site.run(with_data("each", "", "per: node")).len(), 3);
    let runs_on_n0 =
        |site: &Site| site.cluster.running("each").iter().any(|it| it.node.as_str() == "n0");
    remove_node(&mut site, "n0");
    site.restore_copy("n1");
    site.register("n0", 1);
    site.work();
    assert!(!runs_on_n0(&site), "n0 has not listed its volumes");
    site.settle();
    assert!(warning(&site, "n0").is_some() && !runs_on_n0(&site));
    site.choose("n1");
    site.settle();
    assert!(runs_on_n0(&site));
}

#[test]
fn the_wait_for_a_missing_copy_names_its_disk() {
    let mut site = with_db();
    site.reinstall("n0");
    site.settle();
    let spec = db("n0");
    let wait = site.cluster.state.data_node(&spec.id(), &spec, 0).unwrap_err();
    assert!(wait.to_string().contains("is missing on n0; its disk may not be mounted"), "{wait}");
}
