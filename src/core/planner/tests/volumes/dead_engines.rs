//! A node that is ready, but can't list its volumes.

use super::lost_writes::{founded, recovered};
use super::*;

const WAITS: [&str; 2] = ["waiting for n0 to list its volumes", "with --runtime process"];

impl Site {
    /// Lets the engine of n0 die, a second after the last step and before the next.
    fn kill_engine(&mut self) {
        let mut spec = self.cluster.state.node(&on("n0").node).unwrap().spec.clone();
        spec.attributes.insert("docker.version".into(), "28".into());
        spec.runtimes.remove("docker");
        self.cluster.now = self.cluster.now + Millis(1000);
        self.cluster.apply(Command::RegisterNode { spec });
        self.cluster.now = self.cluster.now + Millis(1000);
    }

    fn settle_without_n0(&mut self) {
        ["n1", "n2"].into_iter().for_each(|node| self.list(&on(node).node));
        self.work();
    }
}

fn recovered_later() -> Site {
    let mut site = founded();
    site.cluster.now = site.cluster.now + Millis(1000);
    recovered(site)
}

#[test]
fn after_an_upgrade_a_dead_engine_holds_up_only_the_volumes_of_older_jobs() {
    for (is_older, runs) in [(false, true), (true, false)] {
        let mut site = Site::of_format(3);
        site.cluster.upgrade();
        if is_older {
            site.cluster.submit(db("n1"));
        }
        site.kill_engine();
        site.cluster.submit(db("n1"));
        site.settle_without_n0();
        if runs {
            assert_eq!(site.nodes("db"), ["n1"]);
        } else {
            site.assert_waits("db", &WAITS);
        }
    }
}

#[test]
fn a_listing_since_the_recovery_stays_valid_when_the_engine_dies() {
    let mut site = recovered_later();
    site.settle();
    site.kill_engine();
    site.confirm();
    site.cluster.submit(db("n1"));
    site.settle_without_n0();
    assert_eq!(site.nodes("db"), ["n1"]);
}

#[test]
fn after_a_recovery_an_engine_that_has_never_answered_may_have_any_volume() {
    let mut site = recovered_later();
    site.kill_engine();
    site.confirm();
    site.cluster.submit(db("n1"));
    site.settle_without_n0();
    site.assert_waits("db", &WAITS);

    // What an agent without an engine lists.
    let listing = VolumeListing {
        node: on("n0").node,
        agent_id: 1,
        since: site.cluster.state.stamp().index,
        has_containers: false,
        has_processes: true,
        mounts: Vec::new(),
        volumes: Vec::new(),
    };
    site.cluster.apply(VolumeChange::Listed(listing).into());
    site.work();
    assert_eq!(site.nodes("db"), ["n1"]);
}

#[test]
fn an_engine_stays_down_across_a_restart_of_its_agent_unless_that_wants_none() {
    for wants_engine in [true, false] {
        let mut site = recovered_later();
        site.kill_engine();
        let node = |site: &Site| site.cluster.state.node(&on("n0").node).unwrap().clone();
        let mut spec = node(&site).spec.clone();
        spec.attributes.remove("docker.version");
        if wants_engine {
            spec.attributes
                .insert(crate::model::nodes::node::NodeSpec::ENGINE_CONNECTED.into(), "no".into());
        }
        site.cluster.apply(Command::RegisterNode { spec });
        assert_eq!(node(&site).engine_down_since().is_some(), wants_engine);
    }
}
