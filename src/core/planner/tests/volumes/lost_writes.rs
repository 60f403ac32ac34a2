//! A state that lacks the node n3, and the copy of `data` that was created there.

use super::*;
use crate::model::server::Server;
use crate::state::recovery::RecoveryRequest;

const UNREPORTED: [&str; 2] = ["no node has reported", "orch volume reset data -p default"];
const DISASTERS: [fn(Site) -> Site; 2] = [restored, recovered];

fn restored(old: Site) -> Site {
    let mut site = Site { disks: old.disks.clone(), made: old.made, ..Site::new(5) };
    site.cluster.apply(Command::FoundCluster { cluster_id: 2 });
    site.restore(&old.snapshot());
    site
}

fn recovered(mut site: Site) -> Site {
    let name = "s1".parse().unwrap();
    let survivor = Server { id: 1, name, rpc_addr: String::new(), api_addr: String::new() };
    let request =
        RecoveryRequest { at: site.cluster.now, term: 3, survivor, switched_off: Vec::new() };
    site.cluster.state = site.cluster.state.recovered(&request).unwrap();
    site.cluster.view = Default::default();
    site
}

fn founded() -> Site {
    let mut site = Site::new(5);
    site.cluster.apply(Command::FoundCluster { cluster_id: 1 });
    site
}

fn without_placement(disaster: fn(Site) -> Site) -> Site {
    let mut old = founded();
    old.cluster.submit(db("n0"));
    old.make(&on("n3"));
    let mut site = disaster(old);
    site.settle();
    site
}

fn return_of_node(site: &mut Site) -> Option<String> {
    site.register("n3", 1);
    site.settle();
    site.cluster.state.return_warning(&data(), &on("n3"), &Default::default())
}

#[test]
fn a_job_without_a_copy_waits_for_the_node_that_reports_one() {
    for disaster in DISASTERS {
        let mut site = without_placement(disaster);
        site.assert_waits("db", &UNREPORTED);
        assert_eq!(return_of_node(&mut site), None);
        assert_eq!(site.nodes("db"), ["n3"]);

        site.purge("db");
        site.disks.clear();
        site.cluster.apply(VolumeChange::Removed { id: data(), copy: on("n3") }.into());
        assert_eq!(site.run(db("n1")), ["n1"], "nothing is unreported any more");
    }
}

#[test]
fn after_a_reset_the_job_starts_empty_and_the_copy_counts_as_returned() {
    for disaster in DISASTERS {
        let mut site = without_placement(disaster);
        site.cluster.apply(VolumeChange::Reset { id: data(), copies: Vec::new() }.into());
        site.work();
        assert_eq!(site.nodes("db"), ["n0"]);
        assert!(return_of_node(&mut site).unwrap().contains("orch volume use data --node n3"));
        site.choose("n3");
        site.settle();
        assert_eq!(site.nodes("db"), ["n3"]);
    }
}

#[test]
fn a_job_that_is_submitted_again_gets_a_warning_and_its_copy_counts_as_returned() {
    assert!(founded().cluster.state.lost_write_warnings(&db("n0")).is_empty());
    for disaster in DISASTERS {
        let mut site = disaster(founded());
        site.make(&on("n3"));
        site.settle();
        let warnings = |site: &Site| site.cluster.state.lost_write_warnings(&db("n0")).concat();
        assert!(warnings(&site).contains("a node that the cluster has forgotten"));
        assert_eq!(site.run(db("n0")), ["n0"]);
        assert_eq!(warnings(&site), "");
        assert!(return_of_node(&mut site).is_some());
        assert_eq!(site.nodes("db"), ["n0"]);
    }
}

#[test]
fn a_replica_that_was_unplaced_gets_no_empty_copy_on_another_new_node() {
    let mut old = founded();
    let queue = with_data("queue", "", "replicas: 4, placement: { max_per_node: 1 }");
    assert_eq!(old.run(queue).len(), 3);
    old.make(&on("n3"));
    let mut site = recovered(old);
    site.register("n4", 1);
    site.settle();
    assert_eq!(site.nodes("queue").len(), 3);
    assert_eq!(return_of_node(&mut site), None);
    assert!(site.nodes("queue").contains(&"n3".to_owned()));
}
