//! Moves, with the leader's steps taken by hand.

mod choices;
mod members;
mod operations;
mod outdated;
mod recovery;
mod staging;
mod stamps;
mod turns;
mod undo;

use super::*;
use crate::model::volumes::moves::{MoveOrder, MovePhase, MoveSource, VolumeMove};
use crate::state::volumes::{MoveChange, MoveStep};
use crate::volume_moves::{
    check_fit, check_still_free, copying_moves, drained_volumes, expired_copies, is_caught_up,
    plan_moves,
};

const DAY: Millis = Millis::from_secs(24 * 3600);

fn order(from: &str, to: &str) -> MoveOrder {
    let from = on(from).node;
    let to = on(to).node;
    let project = Default::default();
    MoveOrder {
        project,
        volume: data(),
        from,
        to,
        bandwidth: None,
        is_for_drain: false,
        overwrite: false,
        replica: None,
    }
}

fn plain(name: &str, more: &str) -> JobSpec {
    let file = format!("{{ job: {name}, image: 'a:1', replicas: 1, {more} }}");
    orch_jobfile::read(&file, orch_jobfile::Format::Yaml).unwrap().remove(0)
}

fn switch() -> MoveStep {
    MoveStep::Switch(Default::default())
}

impl Site {
    fn last_move(&self) -> VolumeMove {
        self.cluster.state.volumes().moves().next_back().unwrap().clone()
    }

    fn take(&mut self, step: MoveStep) -> bool {
        self.cluster.ask(step.of(&self.last_move()).into())
    }

    /// Lets the leader and the agents do what follows from the state.
    fn lead(&mut self) {
        for _ in 0..2 {
            let state = self.cluster.state.clone();
            let now = self.cluster.now;
            let expired = expired_copies(&state, now)
                .map(|(node, volume)| MoveChange::Expire { node, volume });
            for change in expired.chain(plan_moves(&state, now, true)) {
                self.cluster.apply(change.into());
            }
            self.settle();
        }
    }

    fn prepare(&mut self) {
        let VolumeMove { order, members, .. } = self.last_move();
        let source = |id: &VolumeId| MoveSource {
            volume: id.clone(),
            identity: self.disks[&CopyId::parse(id, &order.from).1].clone(),
            replica: None,
        };
        assert!(self.take(MoveStep::Prepare(members.volumes.iter().map(source).collect())));
        for copy in self.last_move().copies {
            self.disks.insert(CopyId::parse(&copy.target, &order.to).1, copy.target_identity);
        }
        self.settle();
    }

    fn begin(&mut self, from: &str, to: &str) {
        self.cluster.apply(MoveChange::Start(order(from, to)).into());
        self.prepare();
    }

    fn pause(&mut self) {
        assert!(self.take(MoveStep::Stop));
        self.settle();
        assert!(self.take(MoveStep::Verify));
    }

    fn finish(&mut self) {
        self.pause();
        assert!(self.take(switch()));
        self.lead();
    }

    fn inactive(&self, node: &str) -> Option<&'static str> {
        let copy = self.cluster.state.volumes().inactive_copy(&on(node).node, &data());
        copy.map(|copy| copy.status.as_str())
    }

    fn drain(&mut self, node: &str) {
        self.cluster.apply(MoveChange::Drain { node: on(node).node, deadline: None }.into());
        self.lead();
    }
}

#[test]
fn a_switch_needs_the_stop_of_its_own_attempt() {
    let mut site = Site::with_db();
    site.begin("n0", "n1");
    assert!(!site.take(switch()) && site.take(MoveStep::Stop));
    assert!(!site.take(MoveStep::Verify), "the replica still runs");
    site.settle();
    site.assert_waits("db", &["waiting for the move of volume data to n1"]);
    assert!(site.run(near("n0", "backup", "", "")).is_empty());
    assert!(site.take(MoveStep::Verify));
    let late = switch().of(&site.last_move());

    assert!(site.take(MoveStep::Interrupt("the leader has changed".into())));
    site.lead();
    assert_eq!(site.nodes("db"), ["n0"]);
    site.prepare();
    site.pause();
    assert!(!site.cluster.ask(late.into()) && site.take(switch()));
    site.lead();
    assert_eq!(site.nodes("db"), ["n1"]);
    assert!(
        !site.last_move().is_active() && !site.cluster.ask(MoveChange::Cancel { id: 1 }.into())
    );
}

#[test]
fn what_may_have_written_during_the_pause_prevents_the_switch() {
    let disturbances: [fn(&mut Site); 3] = [
        |site| drop(site.run(with_data("each", "", "per: node"))),
        |site| {
            site.lose("n0");
            site.register("n0", 1);
        },
        |site| site.restore_copy("n0"),
    ];
    for disturb in disturbances {
        let mut site = Site::with_db();
        site.begin("n0", "n1");
        site.pause();
        disturb(&mut site);
        assert!(!site.take(switch()));
    }
}

#[test]
fn an_outdated_copy_is_never_mounted_and_only_expires_beside_the_current_one() {
    let mut site = Site::with_db();
    site.begin("n0", "n1");
    site.finish();
    site.purge("db");
    assert_eq!(site.run(db("n0")), ["n1"]);
    site.begin("n1", "n2");
    site.finish();

    site.lose("n2");
    site.cluster.now = site.cluster.now + DAY;
    site.lead();
    assert_eq!([site.inactive("n0"), site.inactive("n1")], [Some("outdated"); 2]);
    let with_data = site.cluster.state.clone();
    let disks = site.disks.clone();

    site.reinstall("n2");
    site.lead();
    assert!(site.reset("n2"));
    site.lead();
    let state = &site.cluster.state;
    let alloc = state.live_of(&"db".parse().unwrap()).next().unwrap();
    assert_eq!((alloc.node.as_str(), alloc.grant_of(&data()).unwrap().number), ("n0", 1));
    assert_eq!(site.inactive("n0"), Some("outdated"));

    (site.cluster.state, site.disks) = (with_data, disks);
    site.register("n2", 1);
    site.cluster.now = site.cluster.now + DAY;
    site.lead();
    assert_eq!([site.inactive("n0"), site.inactive("n1")], [Some("discarded"); 2]);
    // Its agent may be removing it.
    site.cluster.apply(MoveChange::Start(order("n2", "n0")).into());
    let source =
        MoveSource { volume: data(), identity: site.disks[&on("n2")].clone(), replica: None };
    assert!(!site.take(MoveStep::Prepare(vec![source])));
}

#[test]
fn a_group_returns_to_its_draining_node_if_the_move_fails_and_the_drain_tries_another() {
    let mut site = Site::new();
    let group = "placement: { together: shop, prefer: [{ 'node.name == n0': 100 }] }";
    site.run(with_data("db", "", &format!("replicas: 1, {group}")));
    site.run(plain("app", group));
    site.drain("n0");
    site.prepare();
    site.pause();
    assert!(site.nodes("app").is_empty() && site.run(plain("new", group)).is_empty());
    assert!(site.take(MoveStep::Fail("not enough free disk space".into())));
    site.lead();
    assert_eq!([site.nodes("db"), site.nodes("app")], [["n0"]; 2]);
    assert_eq!(site.inactive("n1"), Some("discarded"));

    site.lead();
    site.prepare();
    site.finish();
    assert_eq!([site.nodes("db"), site.nodes("app")], [["n2"]; 2]);
}

#[test]
fn a_drain_takes_volumes_with_auto_until_it_ends_or_its_move_is_cancelled() {
    let mut site = Site::with_db();
    let drain = Command::DrainNode { node: on("n0").node, deadline: None };
    site.cluster.apply(drain.clone());
    site.lead();
    assert_eq!(site.cluster.state.volumes().moves().count(), 0);
    site.run(near("n0", "db", "move: auto", "replicas: 1"));
    site.lead();
    site.cluster.apply(Command::SetEligibility { node: on("n0").node, eligible: true });
    site.lead();
    assert_eq!(site.last_move().phase, MovePhase::Cancelled);

    site.cluster.apply(drain);
    site.lead();
    site.cluster.apply(MoveChange::Cancel { id: 2 }.into());
    site.lead();
    let state = &site.cluster.state;
    let left = drained_volumes(state, state.node(&on("n0").node).unwrap(), false).next().unwrap();
    assert_eq!(left.order, Err("its move to n1 was cancelled".to_owned()));
}

#[test]
fn both_nodes_keep_capacity_for_stopped_replicas() {
    let mut site = Site::new();
    let large = "resources: { memory: 5Gi }";
    site.run(near("n0", "db", "", &format!("replicas: 1, {large}")));
    site.run(plain("other", &format!("{large}, placement: {{ require: ['node.name == n2'] }}")));
    let state = &site.cluster.state;
    let members = state.check_move(&order("n0", "n2"), None).unwrap();
    let error = check_fit(state, &order("n0", "n2"), &members).unwrap_err();
    assert!(error.to_string().contains("memory"));

    site.begin("n0", "n1");
    site.pause();
    assert!(site.run(plain("late", large)).is_empty());
    assert!(site.take(switch()));
    site.lead();
    assert_eq!([site.nodes("db"), site.nodes("late")], [["n1"], ["n0"]]);
}

#[test]
fn replicas_with_their_own_copies_move_one_at_a_time_and_never_onto_another() {
    let mut site = Site::new();
    let spread = "replicas: 3, placement: { max_per_node: 1 }";
    site.run(with_data("queue", "", spread));
    let refusal = site.cluster.state.check_move(&order("n0", "n1"), None).unwrap_err();
    assert!(refusal.contains("n1 has another copy"), "{refusal}");

    site.run(with_data("queue", "per_replica: true", "replicas: 3"));
    site.begin("n0", "n1");
    site.pause();
    let first = switch().of(&site.last_move());
    site.begin("n2", "n1");
    assert_eq!(copying_moves(&site.cluster.state).len(), 1);
    assert!(!site.take(MoveStep::Stop));
    site.cluster.apply(first.into());
    site.lead();
    site.finish();
    assert_eq!(site.nodes("queue"), ["n1"; 3]);
    assert_eq!(site.cluster.state.volumes().get(&data()).unwrap().on(&on("n1").node).count(), 3);

    // Each outdated copy is only overwritten with its own data.
    let back = |number| {
        site.cluster.state.move_target(&data().copy(number), &order("n1", "n0"), None, &[])
    };
    assert_eq!([back(1), back(2)], [Ok(data()), Ok(data().copy(1))]);
}

#[test]
fn a_move_gives_up_after_three_pauses() {
    let mut site = Site::with_db();
    site.begin("n0", "n1");
    for phase in [MovePhase::Copying, MovePhase::Copying, MovePhase::Failed] {
        site.pause();
        site.lose("n1");
        site.lead();
        assert_eq!((site.last_move().phase, site.nodes("db")), (phase, vec!["n0".to_owned()]));
        site.register("n1", 1);
    }
}

#[test]
fn a_restored_snapshot_ends_a_move_and_undoes_none() {
    let mut site = Site::with_db();
    let before = site.snapshot();
    site.begin("n0", "n1");
    site.finish();
    site.begin("n1", "n2");
    site.pause();
    site.restore(&before);
    site.lead();
    assert_eq!(site.last_move().phase, MovePhase::Failed);
    assert_eq!((site.nodes("db"), site.inactive("n0")), (vec!["n1".to_owned()], Some("outdated")));
}

#[test]
fn passes_repeat_while_they_get_shorter() {
    for (passes, is_done) in
        [(&[][..], false), (&[300], true), (&[9000, 2000], false), (&[2000, 1900], true)]
    {
        assert_eq!(is_caught_up(&Vec::from_iter(passes.iter().copied().map(Millis))), is_done);
    }
}

#[test]
fn a_port_that_is_taken_during_the_pause_prevents_the_switch() {
    let mut site = Site::new();
    let port = "ports: ['5432:5432']";
    site.run(near("n0", "db", "", &format!("replicas: 1, {port}")));
    site.begin("n0", "n1");
    site.pause();
    site.run(plain("other", &format!("{port}, placement: {{ require: ['node.name == n1'] }}")));
    let VolumeMove { order, members, .. } = site.last_move();
    let error = check_still_free(&site.cluster.state, &order, &members).unwrap_err();
    assert!(error.to_string().contains("5432"));
}

#[test]
fn an_incomplete_copy_stays_if_its_source_is_gone() {
    let mut site = Site::with_db();
    site.begin("n0", "n1");
    site.lose("n0");
    site.cluster.apply(Command::RemoveNode { node: on("n0").node });
    site.lead();
    assert_eq!(
        (site.last_move().phase, site.inactive("n1")),
        (MovePhase::Failed, Some("incomplete"))
    );
    site.assert_waits("db", &["n0, which was removed"]);
}

#[test]
fn a_drain_takes_the_volume_of_a_purged_job_to_a_node_with_its_runtime() {
    let mut site = Site::with_db();
    site.purge("db");
    let mut spec = site.cluster.state.node(&on("n1").node).unwrap().spec.clone();
    spec.runtimes.remove("docker");
    site.cluster.apply(Command::RegisterNode { spec });
    site.drain("n0");
    assert_eq!(site.last_move().order.to.as_str(), "n2");
}

#[test]
fn a_move_is_not_done_while_its_job_has_only_just_started() {
    let mut site = Site::with_db();
    site.begin("n0", "n1");
    site.pause();
    assert!(site.take(switch()));
    site.settle();
    let (since, _) = site.cluster.state.ready_members(&site.last_move())[0];
    let steps = [since, since + Millis(60_000)]
        .map(|now| plan_moves(&site.cluster.state, now, false).len());
    assert_eq!(steps, [0, 1]);
}

#[test]
fn an_outdated_copy_stays_while_the_new_node_lacks_the_mark_of_the_move() {
    let mut site = Site::new();
    assert_eq!(site.run(db("n0")), ["n0"]);
    site.cluster.apply(Command::StopJob { job: "db".parse().unwrap(), purge: false });
    site.settle();
    site.begin("n0", "n1");
    site.pause();
    assert!(site.take(MoveStep::MarkedSwitch(Default::default(), vec![(data(), 7)])));
    site.lead();
    let state = &site.cluster.state;
    let mark = state.compare_marks(&data(), &on("n1"), &[3]);
    let listing = VolumeListing {
        node: on("n1").node,
        agent_id: state.node(&on("n1").node).unwrap().agent_id,
        since: state.stamp().index,
        has_containers: true,
        has_processes: true,
        mounts: Vec::new(),
        volumes: vec![FoundVolume { mark, ..site.found(&on("n1")) }],
    };
    let expires = |site: &Site| {
        let state = &site.cluster.state;
        let old = state.volumes().inactive_copy(&on("n0").node, &data()).unwrap();
        state.outdated_until(old).is_some()
    };
    assert!(expires(&site));
    site.cluster.apply(VolumeChange::Listed(listing).into());
    assert!(!expires(&site));
}
