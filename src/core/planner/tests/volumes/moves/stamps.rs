//! Sequences of writes, moves, restores, choices and reverts on n0 and n1, against the true writes.

use super::*;
use crate::model::volumes::stamp::DataStamp;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// With the rise that follows it.
    Write,
    RiseWithLostReply,
    Move,
    Restore,
    Choose,
    Reset,
    /// Takes a snapshot of all disks and of the servers, as for a clone.
    Save,
    /// Exchanges the disk of the job's copy with that in the snapshot, while the job runs.
    RevertDisk,
    /// The same with an empty directory, before a start.
    Unmount,
    RevertServers,
}

const STEPS: [Step; 10] = [
    Step::Write,
    Step::RiseWithLostReply,
    Step::Move,
    Step::Restore,
    Step::Choose,
    Step::Reset,
    Step::Save,
    Step::RevertDisk,
    Step::Unmount,
    Step::RevertServers,
];

/// A set of writes, with a bit for each.
type Writes = u32;

#[derive(Clone, Default)]
struct Truth {
    files: BTreeMap<CopyId, Writes>,
    /// What the job has to have; only a consent gives any of it up.
    owed: Writes,
}

#[derive(Clone)]
struct Snapshot {
    state: State,
    stamps: BTreeMap<CopyId, FoundStamp>,
    truth: Truth,
}

struct History {
    site: Site,
    truth: Truth,
    saved: Snapshot,
    steps: Vec<Step>,
}

impl Cluster {
    fn with_state(&self, state: &State) -> Self {
        Self { now: self.now, plans_once: true, ..Self::on(state.clone(), 0) }
    }
}

/// It causes few passes of the planner.
fn quick_db() -> JobSpec {
    near("n0", "db", "", "replicas: 1, shutdown_delay: 0s, update: { min_healthy: 0s }")
}

impl Site {
    /// Its agents write stamps, and the one of `db` has had the first rise.
    fn with_stamps() -> Self {
        let mut site = Self { stamps: Some(BTreeMap::new()), ..Self::new() };
        site.run(quick_db());
        site.settle();
        site
    }

    fn stamps(&mut self) -> &mut BTreeMap<CopyId, FoundStamp> {
        self.stamps.get_or_insert_default()
    }

    /// What an agent does after a move or a restore has written a new directory.
    fn renew(&mut self, copy: &CopyId) -> DataStamp {
        self.stamps().insert(copy.clone(), NO_STAMP);
        let first = DataStamp::begin(None, self.cluster.now.0, self.cluster.now);
        self.stamp(copy, &StampAction::Renew(first.clone()));
        first
    }

    /// No listing follows the stop.
    fn stop_unlisted(&mut self) {
        self.cluster.apply(Command::StopJob { job: db("n0").id(), purge: false });
        self.work();
    }
}

impl History {
    fn new() -> Self {
        let mut site = Site::with_stamps();
        let truth = Truth { files: [(on("n0"), 1)].into(), owed: 1 };
        let state = site.cluster.state.clone();
        let saved = Snapshot { state, stamps: site.stamps().clone(), truth: truth.clone() };
        Self { site, truth, saved, steps: Vec::new() }
    }

    fn duplicate(&self) -> Self {
        let Site { cluster, disks, sent, made, stamps } = &self.site;
        let cluster = cluster.with_state(&cluster.state);
        let site = Site {
            cluster,
            disks: disks.clone(),
            sent: sent.clone(),
            made: *made,
            stamps: stamps.clone(),
        };
        Self {
            site,
            truth: self.truth.clone(),
            saved: self.saved.clone(),
            steps: self.steps.clone(),
        }
    }

    fn running(&self) -> Option<CopyId> {
        self.site.nodes("db").first().map(|node| on(node))
    }

    /// Returns none if the step is refused, or would change nothing.
    fn take(&mut self, step: Step) -> Option<()> {
        let running = self.running();
        let is_repeated = self.steps.last().unwrap_or(&Step::Save) == &step;
        self.steps.push(step);
        let Self { site, truth, saved, steps } = self;
        let volume = site.cluster.state.volumes().get(&data())?;
        let own = volume.copies.keys().find(|copy| volume.is_assigned(copy))?.clone();
        let other = on(if own == on("n0") { "n1" } else { "n0" });
        match step {
            Step::Write => {
                *truth.files.get_mut(&running?)? |= 1 << steps.len();
                truth.owed |= 1 << steps.len();
            }
            Step::RiseWithLostReply => {
                site.obey_stamp_orders(&running?.node);
                return Some(());
            }
            Step::Move => {
                running?;
                let start = MoveChange::Start(order(own.node.as_str(), other.node.as_str()));
                site.cluster.ask(start.into()).then_some(())?;
                site.prepare();
                site.pause();
                let stamps = vec![(data(), site.renew(&other))];
                truth.files.insert(other, truth.files[&own]);
                assert!(site.take(MoveStep::StampedSwitch(Default::default(), stamps)));
                site.lead();
            }
            Step::Restore => {
                site.stop_unlisted();
                let stamp = Some(FoundStamp::Stamp(site.renew(&own)));
                let volume = FoundVolume { stamp, ..site.found(&own) };
                site.cluster
                    .apply(VolumeChange::Restored { node: own.node.clone(), volume }.into());
                site.cluster.submit(quick_db());
                truth.owed = saved.truth.owed;
                truth.files.insert(own, truth.owed);
            }
            Step::Choose => {
                let choice =
                    site.cluster.state.plan_choice(&data(), &other.node, &Default::default());
                site.cluster.apply(VolumeChange::Chosen(choice.ok()?).into());
                truth.owed = truth.files[&other];
            }
            Step::Reset => {
                let reset = VolumeChange::Reset { id: data(), copies: vec![own.clone()] };
                site.cluster.ask(reset.into()).then_some(())?;
                truth.owed = truth.files[&own];
            }
            _ if is_repeated && step != Step::RevertDisk => return None,
            Step::Save => {
                let state = site.cluster.state.clone();
                *saved = Snapshot { state, stamps: site.stamps().clone(), truth: truth.clone() };
                return Some(());
            }
            Step::RevertDisk => {
                // A task that runs would keep its directory in place of an empty one.
                saved.stamps.get(&own)?.stamp()?;
                std::mem::swap(site.stamps().get_mut(&own)?, saved.stamps.get_mut(&own)?);
                std::mem::swap(truth.files.get_mut(&own)?, saved.truth.files.get_mut(&own)?);
            }
            Step::Unmount => {
                site.stop_unlisted();
                site.stamps().insert(own.clone(), NO_STAMP);
                truth.files.insert(own, 0);
                site.cluster.submit(quick_db());
            }
            Step::RevertServers => {
                site.cluster = site.cluster.with_state(&saved.state);
                // Nothing can show a write that neither the servers nor a disk know of.
                truth.owed &= truth.files.values().fold(saved.truth.owed, |all, own| all | own);
                // The agents have other allocations than these servers know, and start those anew.
                site.stop_unlisted();
                site.cluster.submit(quick_db());
            }
        }
        site.settle();
        Some(())
    }

    /// Returns how many sequences end with a job that waits.
    fn explore(&self, left: usize) -> usize {
        let steps = &self.steps;
        let running = self.running();
        match &running {
            Some(copy) => {
                let lacking = self.truth.owed & !self.truth.files[copy];
                assert_eq!(lacking, 0, "a job without its writes after {steps:?}");
            }
            None => {
                let faults = [Step::RevertDisk, Step::Unmount, Step::RevertServers];
                let has_cause = steps.iter().any(|step| faults.contains(step));
                assert!(has_cause, "a needless wait after {steps:?}");
            }
        }
        if left == 0 {
            return usize::from(running.is_none());
        }
        let each = STEPS.map(|step| {
            let mut next = self.duplicate();
            next.take(step).map_or(0, |()| next.explore(left - 1))
        });
        each.iter().sum()
    }
}

#[test]
fn no_four_events_leave_a_job_on_a_copy_that_lacks_its_writes() {
    assert!(History::new().explore(4) > 0);
}

#[test]
#[ignore = "takes minutes; the slow suite volume-events runs it"]
fn no_six_events_leave_a_job_on_a_copy_that_lacks_its_writes() {
    assert!(History::new().explore(6) > 0);
}

fn after(steps: &[Step]) -> Site {
    let mut history = History::new();
    steps.iter().for_each(|step| history.take(*step).unwrap());
    history.site
}

#[test]
fn each_wait_names_the_command_that_ends_it() {
    let site = after(&[Step::Write, Step::RevertDisk]);
    site.assert_waits("db", &["last had that of", "orch volume reset data --node n0"]);
    after(&[Step::Unmount]).assert_waits("db", &["may not be mounted", "orch volume recover"]);
    let site = after(&[Step::Move, Step::RevertServers]);
    site.assert_waits("db", &["on n0 (1Mi", "on n1 (1Mi", "orch volume use data"]);
    site.assert_waits("db", &["gone to another node); on n1"]);
    let site = after(&[Step::Move, Step::Save, Step::Choose, Step::RevertServers]);
    site.assert_waits("db", &["on n0 (1Mi", "on n1 (1Mi", "orch volume use data"]);
}

#[test]
fn a_stop_is_open_until_a_later_listing_also_if_that_finds_no_rise() {
    let mut site = Site::with_stamps();
    let id = db("n0").id();
    assert_eq!(site.cluster.state.node_of_unlisted_end(&id), None);
    site.stop_unlisted();
    let mut bytes = Vec::new();
    crate::state::snapshots::snapshot::write(&site.cluster.state, &mut bytes).unwrap();
    let state = crate::state::snapshots::snapshot::read(&mut &bytes[..]).unwrap();
    assert_eq!(state.node_of_unlisted_end(&id), Some(&on("n0").node));
    site.stamps = None;
    site.settle();
    assert!(!site.cluster.state.volumes().has_unlisted_ends());
}

#[test]
fn a_copy_of_format_5_gets_its_stamp_without_a_restart_and_not_on_another_disk() {
    for is_other_disk in [false, true] {
        let mut site = Site::of_format(5).running_db();
        let ids = |site: &Site| Vec::from_iter(site.cluster.state.allocs().map(|alloc| alloc.id));
        let before = ids(&site);
        let found = FoundStamp::Absent { file_system: FileSystemType(1), is_other_disk };
        site.stamps().insert(on("n0"), found);
        site.cluster.upgrade();
        site.settle();
        let known = site.cluster.state.volumes().get(&data()).unwrap().copies[&on("n0")].clone();
        assert_eq!([known.is_gone(), known.stamped_at().is_none()], [is_other_disk; 2]);
        assert_eq!(site.stamps()[&on("n0")].stamp().is_none(), is_other_disk);
        assert_eq!(ids(&site), before);
    }
}

#[test]
fn the_files_that_a_reset_accepts_without_a_stamp_begin_another_series_of_backups() {
    let series = |steps| {
        let site = after(steps);
        let known = &site.cluster.state.volumes().get(&data()).unwrap().copies[&on("n0")];
        known.series().map(str::to_owned)
    };
    assert_eq!(series(&[Step::Write, Step::RevertDisk, Step::Reset]), series(&[]));
    assert_ne!(series(&[Step::Unmount, Step::Reset]), series(&[]));
}
