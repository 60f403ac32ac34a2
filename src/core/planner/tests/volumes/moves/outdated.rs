//! What a restored or recovered state knows of the copy that a move from n0 to n1 has left.

use super::*;
use crate::model::servers::Server;
use crate::model::volumes::moves::StagedOutcome;
use crate::state::snapshots::recovery::RecoveryRequest;
use crate::state::volumes::CopyOriginKind;

fn before_move() -> Site {
    let mut site = Site::new();
    assert_eq!(site.run(db("n0")), ["n0"]);
    site.cluster.apply(Command::FoundCluster { cluster_id: 1 });
    site
}

fn moved(mut site: Site) -> Site {
    site.begin("n0", "n1");
    site.finish();
    report_move(&mut site, "n0", "n1");
    site
}

fn restored(old: Site) -> Site {
    let mut site = Site { disks: old.disks.clone(), sent: old.sent.clone(), ..Site::new() };
    site.cluster.apply(Command::FoundCluster { cluster_id: 2 });
    site.restore(&old.snapshot());
    site
}

pub(super) fn recovered(mut site: Site) -> Site {
    let name = "s1".parse().unwrap();
    let survivor = Server { id: 1, name, rpc_addr: String::new(), api_addr: String::new() };
    let request =
        RecoveryRequest { at: site.cluster.now, term: 3, survivor, switched_off: Vec::new() };
    site.cluster.state = site.cluster.state.recovered(&request).unwrap();
    site.cluster.view = Default::default();
    site.confirm();
    site
}

const DISASTERS: [fn(Site) -> Site; 2] = [restored, recovered];

/// The node on which `db` may start once all nodes have listed their volumes, or why it waits.
fn destination(site: &mut Site) -> String {
    ["n0", "n1", "n2"].into_iter().for_each(|node| site.list(&on(node).node));
    let spec = db("n0");
    let found = site.cluster.state.data_node(&spec.id(), &spec, 0);
    found.map_or_else(|wait| wait.to_string(), |node| node.unwrap().to_string())
}

fn report_move(site: &mut Site, from: &str, to: &str) {
    let target = HandoverTarget {
        later_move: None,
        node: on(to).node,
        identity: site.disks[&on(to)].clone(),
    };
    site.sent.insert(on(from), target);
}

#[test]
fn an_outdated_copy_neither_makes_its_job_wait_nor_expires() {
    for disaster in DISASTERS {
        let mut site = disaster(moved(before_move()));
        assert_eq!(destination(&mut site), "n1");
        site.cluster.now = site.cluster.now + DAY + DAY;
        let state = &site.cluster.state;
        assert_eq!(expired_copies(state, site.cluster.now).count(), 0);
        let volume = state.volumes().get(&data()).unwrap();
        assert!(volume.outdated_since(&on("n0")).is_some());
        let origin = |node| volume.copies[&on(node)].origin.clone().unwrap().kind;
        assert_eq!(origin("n0"), CopyOriginKind::Created);
        assert_eq!(origin("n1"), CopyOriginKind::Moved { from: on("n0").node });
        assert!(volume.copies[&on("n0")].last_write.is_some());
    }
}

#[test]
fn a_later_move_back_makes_the_job_wait_for_a_choice() {
    for disaster in DISASTERS {
        let mut site = disaster(moved(before_move()));
        report_move(&mut site, "n1", "n0");
        let why = destination(&mut site);
        assert!(why.contains("written by a move after the snapshot"), "{why}");

        // The snapshot has only the beginning of that move, and no agent remembers its end.
        let mut old = moved(before_move());
        old.begin("n1", "n0");
        let why = destination(&mut disaster(old));
        assert!(why.contains("several copies"), "{why}");
    }
}

#[test]
fn a_copy_whose_agent_has_started_a_task_on_it_is_no_longer_outdated() {
    for (is_unused, expected) in [(true, "n1"), (false, "volume data has several copies")] {
        let mut site = recovered(moved(before_move()));
        if !is_unused {
            site.sent.clear();
        }
        let found = destination(&mut site);
        assert!(found.starts_with(expected), "{found}");
    }
}

#[test]
fn a_choice_does_not_stand_for_the_switch_of_a_move_without_an_outcome() {
    for disaster in DISASTERS {
        let mut old = moved(before_move());
        old.begin("n1", "n0");
        let cluster_id = old.cluster.state.cluster_id();
        let outcome =
            |site: &Site| site.cluster.state.staged_outcome(&on("n0").node, &data(), cluster_id, 2);
        let mut site = disaster(old);
        assert!(destination(&mut site).contains("orch volume use"));
        assert_eq!(outcome(&site), StagedOutcome::Unknown);
        site.choose("n0");
        assert_eq!(outcome(&site), StagedOutcome::Unknown);
    }
}

#[test]
fn a_move_back_that_a_choice_has_cancelled_stays_so_after_a_recovery() {
    let mut site = moved(before_move());
    site.begin("n1", "n0");
    site.pause();
    site.choose("n0");
    let state = recovered(site).cluster.state;
    let outcome = state.staged_outcome(&on("n0").node, &data(), state.cluster_id(), 2);
    assert_eq!(outcome, StagedOutcome::Abandoned);
}

#[test]
fn the_duplicate_of_an_outdated_copy_awaits_a_choice() {
    let mut site = moved(before_move());
    let identity = site.disks[&on("n0")].clone();
    site.disks.insert(on("n2"), identity);
    site.settle();
    let warning = site.cluster.state.return_warning(&data(), &on("n2"), &Default::default());
    assert!(warning.unwrap().contains("orch volume use data --node n2"));
    assert_eq!([site.inactive("n0"), site.inactive("n2")], [Some("outdated"), None]);
    assert_eq!(site.nodes("db"), ["n1"]);
}

#[test]
fn a_system_job_gets_its_own_copy_beside_an_outdated_one() {
    for disaster in DISASTERS {
        let mut site = disaster(moved(before_move()));
        assert_eq!(destination(&mut site), "n1");
        let spec = with_data("each", "", "per: node");
        let grants = site.cluster.state.volume_grants(&spec.id(), &spec, 0, &on("n0").node);
        assert_eq!(grants.unwrap()[0].number, 1);
    }
}
