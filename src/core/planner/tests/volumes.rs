//! Replicas follow their volumes, on nodes with disks that can be lost.

mod backups;
mod dead_engines;
mod degraded;
mod first_copies;
mod handovers;
mod history;
mod homes;
mod lost_writes;
mod marks;
mod moves;
mod mounts;
mod writers;

use std::collections::BTreeMap;

use super::scheduler::explain_replica;
use super::*;
use crate::model::volumes::stamp::{FileSystemType, FoundStamp, StampAction, is_whole};
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::state::mesos::marathon::MarathonChange;
use crate::state::volumes::{CopyId, FoundVolume, HandoverTarget, VolumeChange, VolumeListing};

/// A cluster whose agents keep volumes, and check them as real ones do.
struct Site {
    cluster: Cluster,
    /// The identity of each copy of the volume `data`.
    disks: BTreeMap<CopyId, VolumeIdentity>,
    /// The copies that an unknown move has sent.
    sent: BTreeMap<CopyId, HandoverTarget>,
    made: u32,
    /// What each directory has. Without it, the agents know no stamps, as those of 0.5.0.
    stamps: Option<BTreeMap<CopyId, FoundStamp>>,
}

const NO_STAMP: FoundStamp =
    FoundStamp::Absent { file_system: FileSystemType(1), is_other_disk: false };

fn data() -> VolumeId {
    VolumeId { name: "data".into(), is_process: false }
}

fn on(node: &str) -> CopyId {
    CopyId { node: node.parse().unwrap(), number: 0 }
}

/// `keys` are those of the mount, and `more` those of the job.
fn with_data(name: &str, keys: &str, more: &str) -> JobSpec {
    let file = format!(
        "{{ job: {name}, image: 'a:1', volumes: [{{ source: data, target: /d, {keys} }}], {more} }}"
    );
    orch_jobfile::read(&file, orch_jobfile::Format::Yaml).unwrap().remove(0)
}

/// A job that would rather run on that node.
fn near(node: &str, name: &str, keys: &str, more: &str) -> JobSpec {
    with_data(
        name,
        keys,
        &format!("placement: {{ prefer: [{{ 'node.name == {node}': 100 }}] }}, {more}"),
    )
}

fn db(node: &str) -> JobSpec {
    near(node, "db", "", "replicas: 1")
}

impl Site {
    fn new() -> Self {
        Self::on(Cluster::new(0))
    }

    /// One that stores what an earlier release has stored, until [`Cluster::upgrade`].
    fn of_format(format: u32) -> Self {
        Self::on(Cluster::of_format(format, 0))
    }

    fn on(cluster: Cluster) -> Self {
        let mut site =
            Self { cluster, disks: BTreeMap::new(), sent: BTreeMap::new(), made: 0, stamps: None };
        ["n0", "n1", "n2"].into_iter().for_each(|node| site.register(node, 1));
        site
    }

    /// With `db` running on n0.
    fn with_db() -> Self {
        Self::new().running_db()
    }

    fn running_db(mut self) -> Self {
        assert_eq!(self.run(db("n0")), ["n0"]);
        self
    }

    fn register(&mut self, node: &str, agent_id: u64) {
        let mut spec = Node::example(node).spec;
        spec.agent_id = agent_id;
        self.cluster.silent.remove(&spec.name);
        self.cluster.apply(Command::RegisterNode { spec });
    }

    fn found(&self, copy: &CopyId) -> FoundVolume {
        let identity = self.disks[copy].clone();
        FoundVolume {
            id: data(),
            number: copy.number,
            project: Default::default(),
            identity,
            size: Some(1 << 20),
            has_driver: false,
            sent_to: self.sent.get(copy).cloned(),
            mark: None,
            stamp: None,
        }
    }

    /// Returns what the directory has afterwards.
    fn stamp(&mut self, copy: &CopyId, action: &StampAction) -> Option<FoundStamp> {
        let found = self.stamps.as_mut()?.entry(copy.clone()).or_insert(NO_STAMP);
        if let Some(next) = action.next(found) {
            *found = FoundStamp::Stamp(next);
        }
        Some(found.clone())
    }

    fn obey_stamp_orders(&mut self, node: &NodeName) -> BTreeMap<CopyId, FoundStamp> {
        let orders = self.cluster.state.stamp_orders(node, self.cluster.now);
        let each = orders.into_iter().filter_map(|order| {
            let copy = CopyId { node: node.clone(), number: order.number };
            Some((copy.clone(), self.stamp(&copy, &order.action)?))
        });
        each.collect()
    }

    fn list(&mut self, node: &NodeName) {
        let mut stamps = self.obey_stamp_orders(node);
        let state = &self.cluster.state;
        let copies = self.disks.keys().filter(|copy| copy.node == *node);
        let volumes =
            copies.map(|copy| FoundVolume { stamp: stamps.remove(copy), ..self.found(copy) });
        let listing = VolumeListing {
            node: node.clone(),
            agent_id: state.node(node).unwrap().agent_id,
            since: state.stamp().index,
            has_containers: true,
            has_processes: true,
            mounts: Vec::new(),
            volumes: volumes.collect(),
        };
        self.cluster.apply(VolumeChange::Listed(listing).into());
    }

    fn make(&mut self, copy: &CopyId) {
        self.made += 1;
        self.disks.entry(copy.clone()).or_insert(VolumeIdentity::assigned(&self.made.to_string()));
    }

    /// Lets the planners and agents work, without listings.
    fn work(&mut self) {
        for _ in 0..100 {
            let disks = std::cell::RefCell::new((&mut self.disks, &mut self.made));
            let state = self.cluster.state.clone();
            let is_busy = self.cluster.step(|alloc| {
                let (disks, made) = &mut *disks.borrow_mut();
                let grant = alloc.grant_of(&data());
                let copy = CopyId {
                    node: alloc.node.clone(),
                    number: grant.map_or(0, |grant| grant.number),
                };
                let expected = grant.and_then(|grant| grant.expected.as_ref());
                if expected.is_some_and(|expected| {
                    disks.get(&copy).is_none_or(|found| expected.differs_from(found))
                }) {
                    return AllocStatus::Pending;
                }
                let known = state.volumes().get(&data()).and_then(|it| it.copies.get(&copy));
                let record = known.and_then(|known| known.stamp_record());
                let found = self.stamps.as_ref().and_then(|all| all.get(&copy));
                if alloc.status != AllocStatus::Running
                    && found.is_some_and(|found| !is_whole(record, found))
                {
                    return AllocStatus::Pending;
                }
                **made += 1;
                if state.spec_of(alloc).is_some_and(|spec| spec.has_local_data()) {
                    disks.entry(copy).or_insert(VolumeIdentity::assigned(&made.to_string()));
                }
                let is_batch = state.job(&alloc.job).is_some_and(|job| {
                    !matches!(job.spec().kind, JobKind::Service { .. } | JobKind::System)
                });
                if is_batch { AllocStatus::Complete } else { AllocStatus::Running }
            });
            self.cluster.now = self.cluster.now + Millis(2000);
            if !is_busy && self.cluster.plan().replan_at.is_none() {
                break;
            }
        }
    }

    fn settle(&mut self) {
        for _ in 0..2 {
            self.work();
            let state = self.cluster.state.clone();
            let ready =
                state.nodes().filter(|node| node.state == NodeState::Ready && state.format() >= 4);
            ready.for_each(|node| self.list(&node.name));
        }
        self.work();
    }

    /// The nodes on which the replicas of a job run or have completed, by their numbers.
    fn nodes(&self, job: &str) -> Vec<String> {
        let id = job.parse().unwrap();
        let ran = self
            .cluster
            .state
            .allocs_of(&id)
            .filter(|one| matches!(one.status, AllocStatus::Running | AllocStatus::Complete));
        let by_index: BTreeMap<_, _> =
            ran.map(|alloc| (alloc.index, alloc.node.to_string())).collect();
        by_index.into_values().collect()
    }

    fn run(&mut self, spec: JobSpec) -> Vec<String> {
        let name = spec.name.to_string();
        self.cluster.submit(spec);
        self.settle();
        self.nodes(&name)
    }

    fn purge(&mut self, job: &str) {
        self.cluster.ask(Command::StopJob { job: job.parse().unwrap(), purge: true });
        self.settle();
    }

    #[track_caller]
    fn assert_waits(&self, job: &str, words: &[&str]) {
        let state = &self.cluster.state;
        let why = explain_replica(state, state.job(&job.parse().unwrap()).unwrap().spec(), 0, None)
            .refusals
            .to_string();
        assert!(self.nodes(job).is_empty() && words.iter().all(|word| why.contains(word)), "{why}");
    }

    fn lose(&mut self, node: &str) {
        self.cluster.silent.insert(node.parse().unwrap());
        self.settle();
    }

    fn reinstall(&mut self, node: &str) {
        self.lose(node);
        self.disks.retain(|copy, _| copy.node.as_str() != node);
        self.register(node, self.cluster.state.stamp().index);
    }

    fn restore_copy(&mut self, node: &str) {
        let copy = on(node);
        self.make(&copy);
        let volume = self.found(&copy);
        self.cluster.apply(VolumeChange::Restored { node: copy.node, volume }.into());
        self.settle();
    }

    fn reset(&mut self, node: &str) -> bool {
        let is_done =
            self.cluster.ask(VolumeChange::Reset { id: data(), copies: vec![on(node)] }.into());
        self.settle();
        is_done
    }

    fn choose(&mut self, node: &str) {
        let choice = self.cluster.state.plan_choice(&data(), &on(node).node, &Default::default());
        self.cluster.apply(VolumeChange::Chosen(choice.unwrap()).into());
    }

    fn confirm(&mut self) {
        self.cluster.apply(VolumeChange::NodesConfirmed.into());
    }

    /// As the manual says.
    fn move_db(&mut self, to: &str) {
        self.cluster.apply(Command::StopJob { job: "db".parse().unwrap(), purge: false });
        self.settle();
        self.restore_copy(to);
        let more = format!("replicas: 1, placement: {{ require: ['node.name == {to}'] }}");
        assert_eq!(self.run(with_data("db", "", &more)), [to]);
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        crate::state::snapshots::snapshot::write_for_backup(&self.cluster.state, &mut bytes)
            .unwrap();
        bytes
    }

    fn restore(&mut self, bytes: &[u8]) {
        let checksum = xxhash_rust::xxh3::xxh3_64(bytes);
        self.cluster.apply(Command::RestoreChunk { offset: 0, bytes: bytes.to_vec() });
        self.cluster.apply(Command::RestoreCommit {
            length: bytes.len() as u64,
            checksum,
            keep_zk: false,
        });
    }
}

#[test]
fn a_job_finds_its_volume_after_a_purge_and_under_another_name() {
    let mut site = Site::with_db();
    assert_eq!(site.run(near("n1", "backup", "read_only: true", "")), ["n0"]);
    site.purge("db");
    assert_eq!(site.run(db("n1")), ["n0"]);
    site.purge("db");
    assert_eq!(site.run(near("n1", "renamed", "", "replicas: 1")), ["n0"]);
    site.purge("renamed");
    site.lose("n0");
    site.run(db("n1"));
    site.assert_waits("db", &["its data is on n0, which is lost"]);
    assert_eq!(site.disks.len(), 1);
}

#[test]
fn a_job_starts_after_the_one_whose_volume_it_takes_over() {
    let mut site = Site::with_db();
    site.cluster.apply(Command::StopJob { job: "db".parse().unwrap(), purge: false });
    site.cluster.submit(near("n1", "next", "", "replicas: 1"));
    site.assert_waits("next", &["waiting for db to end"]);
    site.settle();
    assert_eq!(site.nodes("next"), ["n0"]);
}

#[test]
fn a_lost_disk_is_only_replaced_by_a_restore_or_a_reset() {
    let mut site = Site::with_db();
    assert!(!site.reset("n0"), "it is not missing");
    site.reinstall("n0");
    site.settle();
    site.assert_waits("db", &["volume data is missing on n0", "orch volume recover -p default"]);
    site.make(&on("n0"));
    site.settle();
    site.assert_waits("db", &["is not the one with its data"]);
    site.restore_copy("n0");
    assert_eq!(site.nodes("db"), ["n0"]);

    site.lose("n0");
    assert!(!site.reset("n0"), "it may still be there");
    site.cluster.apply(Command::RemoveNode { node: on("n0").node });
    site.settle();
    site.assert_waits("db", &["was on n0, which was removed"]);
    site.restore_copy("n1");
    assert_eq!(site.nodes("db"), ["n1"]);

    site.reinstall("n1");
    site.settle();
    assert!(site.reset("n1"));
    assert_eq!(site.nodes("db").len(), 1);
}

#[test]
fn a_disk_is_recognized_on_another_node() {
    let mut site = Site::with_db();
    site.lose("n0");
    site.cluster.apply(Command::RemoveNode { node: on("n0").node });
    let disk = site.disks.remove(&on("n0")).unwrap();
    site.disks.insert(on("n2"), disk);
    site.settle();
    assert_eq!(site.nodes("db"), ["n2"]);
}

#[test]
fn a_cache_that_becomes_data_is_kept_from_then_on() {
    let mut site = Site::new();
    site.run(near("n0", "db", "disposable: true", "replicas: 1"));
    let before = site.cluster.running("db")[0].id;
    site.run(db("n1"));
    assert_eq!(site.cluster.running("db")[0].id, before);
    site.reinstall("n0");
    site.settle();
    site.assert_waits("db", &["is missing on n0"]);
}

#[test]
fn a_node_with_a_copy_does_not_expire() {
    let mut site = Site::with_db();
    site.purge("db");
    ["n0", "n1"].into_iter().for_each(|node| site.lose(node));
    site.cluster.now = site.cluster.now + Millis(2 * crate::limits::GONE_KEPT_MS);
    site.settle();
    assert_eq!(
        Vec::from_iter(site.cluster.state.nodes().map(|node| node.name.as_str())),
        ["n0", "n2"]
    );
}

#[test]
fn a_job_without_a_copy_of_its_own_waits_for_a_choice() {
    let mut site = Site::with_db();
    assert_eq!(site.run(near("n2", "backup", "read_only: true", "")), ["n0"]);
    site.move_db("n1");
    site.purge("backup");
    assert_eq!(
        site.run(near("n0", "backup", "read_only: true", "")),
        ["n1"],
        "it follows the writer"
    );
    site.purge("db");
    site.run(near("n2", "other", "", "replicas: 1"));
    site.assert_waits(
        "other",
        &["on n0 (1Mi, last written by db from", "on n1 (1Mi, last written by db from"],
    );
    site.disks.remove(&on("n0"));
    site.cluster.apply(VolumeChange::Removed { id: data(), copy: on("n0") }.into());
    site.settle();
    assert_eq!(site.nodes("other"), ["n1"]);
}

#[test]
fn a_snapshot_does_not_send_a_job_back_to_an_older_copy() {
    let mut site = Site::with_db();
    site.cluster.apply(Command::FoundCluster { cluster_id: 1 });
    let snapshot = site.snapshot();
    site.move_db("n1");
    site.restore(&snapshot);
    assert_eq!(site.cluster.running("db").len(), 0, "not even for a moment");
    site.settle();
    assert_eq!(site.nodes("db"), ["n1"]);

    // A new cluster only has the listings of the nodes.
    let mut new = Site { disks: site.disks.clone(), ..Site::new() };
    new.cluster.apply(Command::FoundCluster { cluster_id: 2 });
    new.restore(&snapshot);
    new.list(&on("n0").node);
    new.lose("n1");
    new.assert_waits("db", &["waiting for n1 to list its volumes"]);
    new.register("n1", 2);
    new.settle();
    new.assert_waits("db", &["several copies"]);
}

#[test]
fn each_replica_stays_with_its_copy_and_unused_ones_are_taken_first() {
    let mut site = Site::new();
    let replicas = |name: &str, count: u32, node: &str| {
        near(node, name, "per_replica: true", &format!("replicas: {count}"))
    };
    let copies = |site: &Site, job: &str| -> Vec<_> {
        let mut allocs = site.cluster.running(job);
        allocs.sort_by_key(|alloc| alloc.index);
        allocs.iter().map(|one| (one.node.clone(), one.grant.volumes[0].number)).collect()
    };
    site.run(replicas("kafka", 5, "n0"));
    let first = copies(&site, "kafka");
    assert_eq!((first.len(), site.disks.len()), (5, 5), "{first:?}");
    for name in ["kafka", "renamed"] {
        site.purge("kafka");
        site.run(replicas(name, 5, "n2"));
        assert_eq!(copies(&site, name), first);
    }
    site.purge("renamed");
    site.restore_copy("n2");
    let known = site.disks.len() as u32;
    site.run(replicas("kafka", known, "n1"));
    assert_eq!(site.disks.len() as u32, known);

    let wiped = site.cluster.running("kafka")[0].id;
    site.cluster.apply(MarathonChange::Kill { allocs: vec![wiped], wipe: true }.into());
    site.settle();
    assert_eq!(site.disks.len() as u32, known + 1);
}

#[test]
fn caches_and_system_jobs_bind_nothing_unless_another_job_disagrees() {
    let mut site = Site::new();
    assert_eq!(site.run(with_data("logs", "", "per: node")).len(), 3);
    let cache = |node| near(node, "cache", "disposable: true", "replicas: 1");
    assert_eq!(site.run(cache("n0")), ["n0"]);
    site.purge("logs");
    assert!(!site.cluster.state.has_data_on(&on("n0").node));
    site.cluster.apply(Command::DrainNode { node: on("n0").node, deadline: None });
    site.settle();
    assert!(matches!(&site.nodes("cache")[..], [node] if node != "n0"));
    site.purge("cache");
    assert_eq!(site.run(db("n1")), ["n1"]);
    assert_eq!(site.run(cache("n2")), ["n1"]);
}

#[test]
fn the_upgrade_moves_nothing_and_finds_the_volumes_of_purged_jobs() {
    let mut site = Site::of_format(3);
    site.run(db("n0"));
    let before = site.cluster.running("db")[0].id;
    site.cluster.upgrade();
    site.settle();
    assert_eq!(site.cluster.running("db")[0].id, before);
    site.reinstall("n0");
    site.settle();
    site.assert_waits("db", &["is missing on n0"]);

    for (nodes, spec, ran) in [
        (&["n0"][..], db("n1"), Some("n0")),
        (&["n0", "n2"], db("n1"), None),
        (&["n0", "n2"], near("n1", "db", "", ""), Some("n1")),
    ] {
        let mut site = Site::of_format(3);
        nodes.iter().for_each(|node| site.make(&on(node)));
        site.cluster.upgrade();
        site.cluster.submit(spec);
        site.work();
        site.assert_waits("db", &["to list its volumes"]);
        site.settle();
        assert_eq!(site.nodes("db"), Vec::from_iter(ran));
    }
}

#[test]
fn a_backup_does_not_stay_on_a_copy_that_its_database_does_not_write() {
    let backup = |node| near(node, "backup", "", "");
    let mut site = Site::of_format(3);
    site.run(db("n0"));
    assert_eq!(site.run(backup("n2")), ["n2"]);
    site.cluster.upgrade();
    site.settle();
    site.purge("backup");
    site.run(backup("n2"));
    site.assert_waits("backup", &["several copies"]);

    let mut site = Site::with_db();
    assert_eq!(site.run(backup("n2")), ["n0"]);
    site.move_db("n1");
    site.purge("backup");
    assert_eq!(site.run(backup("n0")), ["n1"]);
}

#[test]
fn a_job_does_not_return_to_its_copy_after_a_move_under_another_name() {
    let mut site = Site::with_db();
    let snapshot = site.snapshot();
    site.purge("db");
    site.restore_copy("n1");
    let pinned = "replicas: 1, placement: { require: ['node.name == n1'] }";
    assert_eq!(site.run(with_data("renamed", "", pinned)), ["n1"]);
    site.restore(&snapshot);
    assert!(site.cluster.running("db").is_empty());
    site.settle();
    site.assert_waits("db", &["several copies"]);
}

#[test]
fn what_the_upgrade_has_found_stays_bound() {
    // A second copy is restored.
    let mut site = Site::of_format(3);
    site.run(near("n0", "nightly", "", ""));
    site.cluster.upgrade();
    site.settle();
    site.restore_copy("n1");
    site.purge("nightly");
    assert_eq!(site.run(near("n2", "nightly", "", "")), ["n0"]);

    // Its node is down meanwhile, and is then removed and installed again.
    let mut site = Site::of_format(3);
    site.run(db("n0"));
    site.lose("n0");
    site.cluster.upgrade();
    site.cluster.apply(Command::RemoveNode { node: on("n0").node });
    site.reinstall("n0");
    site.settle();
    site.assert_waits("db", &["is missing on n0"]);
}

#[test]
fn replicas_that_share_a_copy_get_their_own_with_per_replica() {
    let mut site = Site::new();
    let on_one = "replicas: 2, placement: { require: ['node.name == n0'] }";
    site.run(with_data("queue", "", on_one));
    assert_eq!(site.disks.len(), 1);
    site.purge("queue");
    site.run(with_data("queue", "per_replica: true", on_one));
    let allocs = site.cluster.running("queue");
    assert!(allocs.iter().all(|one| one.grant.volumes[0].number == one.index));
    assert_eq!([allocs.len(), site.disks.len()], [2, 2]);
}

#[test]
fn a_wipe_gives_an_app_from_before_the_upgrade_a_new_copy() {
    let mut site = Site::of_format(3);
    let app =
        "replicas: 1, legacy_environment: marathon, placement: { require: ['node.name == n0'] }";
    site.run(with_data("app", "", app));
    site.cluster.upgrade();
    site.settle();
    let allocs = vec![site.cluster.running("app")[0].id];
    site.cluster.apply(MarathonChange::Kill { allocs, wipe: true }.into());
    site.settle();
    assert_eq!([site.nodes("app").len(), site.disks.len()], [1, 2]);
}

#[test]
fn a_cache_that_is_placed_beside_a_database_does_not_make_its_copy_disposable() {
    let mut site = Site::new();
    site.cluster.submit(db("n0"));
    site.cluster.step(|_| AllocStatus::Pending);
    assert_eq!(site.run(near("n0", "cache", "disposable: true", "replicas: 1")), ["n0"]);
    site.reinstall("n0");
    site.settle();
    site.assert_waits("db", &["is missing on n0"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Whatever happens, a database runs on the copy that it last had, or not at all.
    #[test]
    fn only_an_operator_gives_a_database_another_copy(steps in prop::collection::vec((0..9_u8, 0..3_usize), 1..14)) {
        let mut site = Site::with_db();
        let mut own = Some(site.disks[&on("n0")].clone());
        let mut name = "db".to_owned();
        let mut snapshot = (site.snapshot(), name.clone());
        for (action, number) in steps {
            let node = ["n0", "n1", "n2"][number];
            match action {
                0 => site.lose(node),
                1 => site.reinstall(node),
                2 => {
                    let known = site.cluster.state.node(&on(node).node).map(|one| one.agent_id);
                    site.register(node, known.unwrap_or(1));
                }
                3 => drop(site.cluster.ask(Command::RemoveNode { node: on(node).node })),
                4 => drop(site.cluster.ask(Command::DrainNode { node: on(node).node, deadline: Some(Millis(1)) })),
                5 => {
                    site.purge(&name);
                    name = format!("db{number}");
                    site.cluster.submit(near(node, &name, "", "replicas: 1"));
                }
                6 => snapshot = (site.snapshot(), name.clone()),
                7 => {
                    site.restore(&snapshot.0);
                    name.clone_from(&snapshot.1);
                    // Nothing has run since.
                    let state = site.cluster.state.clone();
                    for node in state.nodes() {
                        let lost = Command::SetNodeState { node: node.name.clone(), agent_id: node.agent_id, state: NodeState::Lost, reason: Default::default() };
                        site.cluster.ask(lost);
                        if !site.cluster.silent.contains(&node.name) {
                            site.register(node.name.as_str(), state.stamp().index);
                        }
                    }
                }
                _ => {
                    if own.is_some() && site.reset(node) {
                        own = None;
                    }
                }
            }
            site.settle();
            for node in site.nodes(&name).iter().filter(|node| !site.cluster.silent.contains(&on(node).node)) {
                let found = &site.disks[&on(node)];
                prop_assert_eq!(&*own.get_or_insert(found.clone()), found);
            }
        }
    }
}

#[test]
fn a_lost_allocation_does_not_return_after_its_copy_was_restored_elsewhere() {
    let mut site = Site::with_db();
    site.disks.clear();
    site.settle();
    site.lose("n0");
    site.restore_copy("n1");
    site.register("n0", 1);
    let live = site.cluster.state.live_of(&"db".parse().unwrap()).map(|one| one.node.as_str());
    assert_eq!(Vec::from_iter(live), ["n1"]);
}
