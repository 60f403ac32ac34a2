//! A state that lacks the move of `data` from n0 to another node.

use super::*;
use crate::state::volumes::{AsideCause, CopyLoss, CopyState};

const OUTDATED: &str = "volume data on n0 may be outdated, since a move has sent it to n3";

fn requiring(rule: &str) -> JobSpec {
    with_data("db", "", &format!("replicas: 1, placement: {{ require: ['{rule}'] }}"))
}

fn original(spec: JobSpec) -> Site {
    let mut site = Site::new();
    assert_eq!(site.run(spec), ["n0"]);
    site.cluster.apply(Command::FoundCluster { cluster_id: 1 });
    site
}

/// A new cluster with a snapshot from before a move to `to`. No node has listed its volumes yet.
fn restored(old: &Site, to: &str) -> Site {
    let mut site = Site { disks: old.disks.clone(), ..Site::new() };
    site.cluster.apply(Command::FoundCluster { cluster_id: 2 });
    site.restore(&old.snapshot());
    site.cluster.silent.clone_from(&old.cluster.silent);
    let identity = VolumeIdentity::moved(7);
    site.disks.insert(on(to), identity.clone());
    site.sent.insert(on("n0"), HandoverTarget { later_move: None, node: on(to).node, identity });
    site
}

#[test]
fn a_copy_that_was_sent_to_an_unknown_node_waits_for_a_choice() {
    let choices: [fn(&mut Site); 6] = [
        |site| site.choose("n0"),
        |site| {
            site.register("n3", 1);
            site.settle();
            site.choose("n3");
        },
        |site| site.cluster.submit(requiring("node.name == n0")),
        |site| site.restore_copy("n0"),
        |site| remove_after_return(site, "n3"),
        |site| remove_after_return(site, "n0"),
    ];
    for (choose, node) in choices.into_iter().zip(["n0", "n3", "n0", "n0", "n0", "n3"]) {
        let mut site = restored(&original(db("n0")), "n3");
        site.settle();
        site.assert_waits("db", &[OUTDATED, "orch volume use data --node n0 -p default"]);
        choose(&mut site);
        site.settle();
        assert_eq!(site.nodes("db"), [node]);
    }
}

fn remove_after_return(site: &mut Site, removed: &str) {
    site.register("n3", 1);
    site.settle();
    site.assert_waits("db", &["several copies"]);
    site.disks.remove(&on(removed));
    site.cluster.apply(VolumeChange::Removed { id: data(), copy: on(removed) }.into());
}

#[test]
fn a_constraint_from_before_the_move_is_no_choice() {
    let mut site = restored(&original(requiring("node.name == n0")), "n3");
    site.register("n3", 1);
    site.settle();
    site.assert_waits("db", &[OUTDATED, "orch volume use data --node n0"]);
    assert_eq!(site.run(requiring("node.name == n3")), ["n3"]);
}

#[test]
fn a_known_node_that_was_lost_may_be_the_target_or_the_source() {
    let mut old = original(db("n0"));
    old.lose("n1");
    let mut site = restored(&old, "n1");
    site.settle();
    site.assert_waits("db", &["a move has sent it to n1"]);

    old.lose("n0");
    let mut site = restored(&old, "n3");
    site.settle();
    site.register("n0", 1);
    site.work();
    site.assert_waits("db", &["waiting for n0 to list its volumes", "if that takes more than"]);
    site.settle();
    site.assert_waits("db", &[OUTDATED]);
}

#[test]
fn both_ends_of_a_move_have_a_warning_until_a_choice() {
    for chosen in ["n0", "n3"] {
        let mut site = restored(&original(db("n0")), "n3");
        site.register("n3", 1);
        site.settle();
        let state = &site.cluster.state;
        let warning = state.handover_warning(&data(), &on("n0")).unwrap();
        assert!(warning.contains(OUTDATED) && !warning.contains("start the agent"), "{warning}");
        assert_eq!(state.volumes().get(&data()).unwrap().sender_of(&on("n3")), Some(&on("n0")));
        site.choose(chosen);
        let state = &site.cluster.state;
        assert_eq!(state.handover_warning(&data(), &on("n0")), None);
        assert_eq!(state.volumes().get(&data()).unwrap().sender_of(&on("n3")), None);
    }
}

#[test]
fn a_copy_has_one_state_and_does_not_move_while_it_awaits_a_choice() {
    let states = |site: &Site| {
        ["n0", "n3"].map(|node| site.cluster.state.state_of_copy(&on(node).node, &data()).unwrap())
    };
    let mut site = restored(&original(db("n0")), "n3");
    site.register("n3", 1);
    site.settle();
    assert_eq!(states(&site)[0], CopyState::Aside(AsideCause::Sent));
    let moved = site.cluster.state.move_members(&data(), None, &on("n0").node, &Default::default());
    assert!(moved.unwrap_err().contains("awaits a choice"));

    site.choose("n0");
    site.settle();
    assert_eq!(states(&site), [CopyState::Current, CopyState::Aside(AsideCause::Unused)]);
    site.disks.remove(&on("n0"));
    site.list(&on("n0").node);
    assert_eq!(states(&site)[0], CopyState::Gone(CopyLoss::Missing));
}
