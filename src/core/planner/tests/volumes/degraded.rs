//! A node that has the data, but takes no replicas that have a choice.

use super::*;
use crate::limits::PROBATION_LOSSES;

impl Site {
    fn degrade(&mut self) {
        let fault = Some("its disk is slow".into());
        self.cluster.apply(Command::SetNodeFault { node: on("n0").node, fault });
    }

    fn put_on_probation(&mut self) {
        for _ in 0..PROBATION_LOSSES {
            let (node, state) = (on("n0").node, NodeState::Lost);
            self.cluster.now = self.cluster.now + Millis(1000);
            self.cluster.apply(Command::SetNodeState {
                node,
                agent_id: 1,
                state,
                reason: "".into(),
            });
            self.register("n0", 1);
        }
        self.list(&on("n0").node);
    }

    /// The versions of `db` that run on n0, before a probation can end.
    fn versions_on_n0(&mut self) -> Vec<u64> {
        self.cluster.live_through(Millis::from_secs(15));
        let node = self.cluster.state.node(&on("n0").node).unwrap();
        assert!(!node.is_schedulable());
        let running = self.cluster.running("db");
        assert!(running.iter().all(|alloc| alloc.node == node.name));
        running.iter().map(|alloc| alloc.version).collect()
    }

    fn stop_database(&mut self) {
        self.cluster.apply(Command::StopJob { job: "db".parse().unwrap(), purge: false });
        self.settle();
    }
}

#[test]
fn a_job_starts_and_restarts_with_its_data_on_a_node_that_is_degraded_or_on_probation() {
    for impair in [Site::degrade, Site::put_on_probation] {
        let mut site = Site::of_format(5).running_db();
        site.stop_database();
        impair(&mut site);
        site.cluster.submit(db("n0"));
        assert!(site.versions_on_n0().is_empty());
        site.cluster.upgrade();
        let [started] = site.versions_on_n0()[..] else { panic!("it does not start") };
        site.cluster.apply(Command::RestartJob { job: "db".parse().unwrap() });
        assert_eq!(site.versions_on_n0(), [started + 1]);
    }
}

#[test]
fn a_job_does_not_start_with_its_data_on_a_cordoned_node() {
    let mut site = Site::with_db();
    site.stop_database();
    site.degrade();
    site.cluster.apply(Command::SetEligibility { node: on("n0").node, eligible: false });
    site.cluster.submit(db("n0"));
    assert!(site.versions_on_n0().is_empty());
}
