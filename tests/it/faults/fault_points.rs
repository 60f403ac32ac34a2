//! A server dies at each place in the life of its log and its snapshots: before and after each
//! write, sync, rename and removal, while it serves and while it recovers from the last time; by
//! `SIGKILL`, or with a disk that loses what was not synced.
//! Then it must come back with all that it had acknowledged, nothing half, and go on.
//!
//! The places are `orch::fault::Point`; [`life_of`] says of each where it is passed, and a place
//! that is not passed there is a failure.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};

use orch::fault::Point;
use rustix::process::Signal;

use super::preload::Preload;
use crate::support::writer::{stored, try_stored};
use crate::support::{Cluster, LONG, Output, orch, orch_with, wait_until};

const VARIABLE: &str = "ORCH_FAULT_POINT";
const POWER: &str = "ORCH_TEST_POWER";
/// Everything happens often: a snapshot, a purge, a journal that begins anew.
const BUSY: [(&str, &str); 5] = [
    ("ORCH_TEST_JOURNAL_BYTES", "60000"),
    ("ORCH_TEST_SNAPSHOT_ENTRIES", "40"),
    ("ORCH_TEST_KEEP_ENTRIES", "5"),
    ("ORCH_TEST_LARGE_BYTES", "65450"),
    ("ORCH_TEST_LARGE_FILE_BYTES", "100000"),
];

/// Where a place is passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Life {
    /// A server's first moments, from an empty directory.
    First,
    /// Each start behind a crash.
    Recovery,
    /// Writes.
    Log,
    /// Writes, when old ones are put away.
    Upkeep,
    /// Writes, when snapshots are made.
    Snapshots,
    /// Nothing more is written.
    Rest,
    /// A leader comes back that had written what nobody else has.
    Deposed,
    /// A new server gets a snapshot from the leader.
    Received,
    /// A saved state comes back.
    Restore,
    /// A state is saved to a file.
    Save,
}

fn life_of(point: Point) -> Life {
    match point {
        Point::LogMade
        | Point::JournalMade
        | Point::JournalNamed
        | Point::IdentityMake
        | Point::IdentityWritten
        | Point::IdentitySynced
        | Point::IdentityMade
        | Point::IdentitySave
        | Point::IdentitySaved => Life::First,
        Point::LogOpened
        | Point::HandOver
        | Point::HandedOver
        | Point::HandOverFlushed
        | Point::HandOverSynced
        | Point::VoteSave
        | Point::VoteSaved => Life::Recovery,
        Point::JournalGrow
        | Point::JournalGrown
        | Point::JournalWrite
        | Point::JournalTorn
        | Point::JournalWritten
        | Point::JournalSynced
        | Point::MarkWrite
        | Point::MarkWritten
        | Point::SledWrite
        | Point::SledWritten
        | Point::LargeMake
        | Point::LargeMade
        | Point::LargeWrite
        | Point::LargeTorn
        | Point::LargeWritten
        | Point::LargeSynced
        | Point::SpacerWrite
        | Point::SpacerWritten => Life::Log,
        Point::CheckpointBegin
        | Point::CheckpointFlush
        | Point::CheckpointSync
        | Point::CheckpointSynced
        | Point::JournalCut
        | Point::JournalShort
        | Point::PurgeNote
        | Point::Purge
        | Point::Purged
        | Point::LargeRemove
        | Point::LargeRemoved => Life::Upkeep,
        Point::SnapshotCreate
        | Point::SnapshotCreated
        | Point::SnapshotWrite
        | Point::SnapshotWritten
        | Point::SnapshotFlush
        | Point::SnapshotSync
        | Point::SnapshotSynced
        | Point::SnapshotRename
        | Point::SnapshotRenamed
        | Point::SnapshotNamed
        | Point::SnapshotRemove
        | Point::SnapshotRemoved => Life::Snapshots,
        Point::CommittedWrite | Point::CommittedWritten => Life::Rest,
        Point::Truncate | Point::Truncated => Life::Deposed,
        Point::ReceiveBegin
        | Point::ReceivePiece
        | Point::ReceiveEnd
        | Point::Install
        | Point::Installed => Life::Received,
        Point::RestoreStaged | Point::Restored => Life::Restore,
        Point::SaveCreated | Point::SaveWritten | Point::SaveSynced | Point::SaveRenamed => {
            Life::Save
        }
    }
}

fn points_of(life: Life) -> Vec<Point> {
    if cfg!(not(debug_assertions)) {
        panic!("a release has no fault points: run scripts/test, or cargo test without --release");
    }
    let points: Vec<Point> =
        Point::ALL.iter().copied().filter(|point| life_of(*point) == life).collect();
    assert!(!points.is_empty(), "no point is passed in {life:?}");
    points
}

/// A server that dies again and again, and what it has acknowledged.
struct Victim {
    cluster: Cluster,
    name: String,
    /// Writes so far, acknowledged or not; each has its own path.
    written: usize,
    /// Of those, the acknowledged ones.
    acknowledged: Vec<usize>,
    /// Where its disk is told to lose what was not synced, if it can.
    disk: Option<PathBuf>,
    deaths: Vec<String>,
}

fn path(number: usize) -> String {
    format!("v/{number}")
}

/// Some are large enough for spacers, some for a journal that has to grow, and some for a file of
/// their own.
fn value(number: usize) -> Vec<u8> {
    let length = match number {
        _ if number % 20 == 19 => 65_500,
        _ if number % 10 == 9 => 65_000,
        _ if number.is_multiple_of(3) => 12_000,
        _ => 50,
    };
    let name = path(number);
    let mut bytes = name.repeat(length / name.len() + 1).into_bytes();
    bytes.truncate(length);
    bytes
}

impl Victim {
    /// One server alone, which does not run yet.
    fn alone() -> Self {
        let mut cluster = Cluster::empty();
        cluster.add_server("s1", &[]);
        let mut victim = Self::of(cluster, "s1");
        let preload = Preload::build(victim.cluster.path());
        let control = victim.cluster.path().join("control");
        let data = victim.cluster.member("s1").data_dir.clone();
        for (key, value) in preload.environment("orch", &data, &control) {
            victim.cluster.set_environment("s1", key, Some(&value));
        }
        victim.disk = Some(control);
        victim
    }

    /// A server of a cluster, which does not run.
    fn of(mut cluster: Cluster, name: &str) -> Self {
        for (key, value) in BUSY {
            cluster.set_environment(name, key, Some(value));
        }
        let acknowledged = Vec::new();
        let deaths = Vec::new();
        Self { cluster, name: name.to_owned(), written: 0, acknowledged, disk: None, deaths }
    }

    fn arm(&mut self, point: Point, count: usize) {
        let value = format!("{}:{count}", point.name());
        self.cluster.set_environment(&self.name, VARIABLE, Some(&value));
        // Every other time, what was not synced is lost with it.
        let disk = self.disk.as_ref().filter(|_| !self.deaths.len().is_multiple_of(2));
        let disk = disk.map(|control| control.display().to_string());
        self.cluster.set_environment(&self.name, POWER, disk.as_deref());
        self.deaths.push(if disk.is_some() { format!("{value}, power lost") } else { value });
    }

    fn disarm(&mut self) {
        self.cluster.set_environment(&self.name, VARIABLE, None);
    }

    fn runs(&mut self) -> bool {
        let name = self.name.clone();
        self.cluster.process(&name).is_running()
    }

    /// Starts it, and waits until it is ready (true) or has died.
    fn comes_up(&mut self) -> bool {
        let name = self.name.clone();
        self.cluster.spawn(&name);
        let http = self.cluster.http(&name);
        wait_until(&format!("{name} to be ready or to die: {:?}", self.deaths), LONG, || {
            if !self.runs() {
                return Ok(false);
            }
            let reply = http.try_get("/readyz")?;
            if reply.status == 200 { Ok(true) } else { Err(reply.text()) }
        })
    }

    /// Writes through a server, the victim or another.
    fn write(&mut self, through: &str) {
        let number = self.written;
        let http = self.cluster.http(through);
        self.written += 1;
        let reply =
            http.send("PUT", &format!("/v1/variables/{}", path(number)), &[], value(number));
        if reply.is_ok_and(|reply| (200..300).contains(&reply.status)) {
            self.acknowledged.push(number);
        }
    }

    /// Writes until it dies.
    fn write_until_it_dies(&mut self) {
        let name = self.name.clone();
        let max = self.written + 2000;
        while self.runs() {
            assert!(self.written < max, "it never passes the last of {:?}", self.deaths);
            self.write(&name);
        }
    }

    /// It has died, where it was to.
    #[track_caller]
    fn has_died(&mut self) {
        let name = self.name.clone();
        let deaths = &self.deaths;
        let what = format!("{name} to die: {deaths:?}");
        let status = wait_until(&what, LONG, || {
            if self.cluster.process(&name).is_running() {
                Err("it runs".to_owned())
            } else {
                Ok(self.cluster.process(&name).wait(LONG))
            }
        });
        let signal = status.signal();
        let point = self.deaths.last().and_then(|death| death.split(':').next()).unwrap();
        let log = self.cluster.log(&name);
        // Other threads may log until the signal arrives.
        let last = log.lines().rfind(|line| line.contains("ending at the fault point"));
        let said = last.is_some_and(|line| line.contains(&format!("point {point}")));
        assert!(
            signal == Some(Signal::KILL.as_raw()) && said,
            "{status}, {:?}:\n{log}",
            self.deaths
        );
        self.cluster.kill(&name);
    }

    /// Every acknowledged write is there, and every write that is there is whole.
    #[track_caller]
    fn assert_kept_by(&self, server: &str) {
        self.assert_kept(server, &stored(&self.cluster.http(server)));
    }

    #[track_caller]
    fn assert_kept(&self, server: &str, found: &BTreeMap<String, u64>) {
        let lost: Vec<usize> = self
            .acknowledged
            .iter()
            .copied()
            .filter(|number| !found.contains_key(&path(*number)))
            .collect();
        assert!(lost.is_empty(), "{server} has lost {lost:?} behind {:?}", self.deaths);
        let whole: BTreeMap<String, u64> =
            (0..self.written).map(|number| (path(number), value(number).len() as u64)).collect();
        for (path, size) in found {
            assert_eq!(whole.get(path), Some(size), "{server}: {path} behind {:?}", self.deaths);
        }
    }

    /// It is up and whole, down to the last byte; it goes on to serve, also after an orderly stop.
    #[track_caller]
    fn assert_well(&mut self) {
        let name = self.name.clone();
        let before = self.acknowledged.len();
        (0..50).for_each(|_| self.write(&name));
        assert_eq!(self.acknowledged.len(), before + 50, "it serves behind {:?}", self.deaths);
        self.cluster.stop(&name);
        assert!(self.comes_up());
        self.assert_kept_by(&name);
        let http = self.cluster.http(&name);
        for number in self.acknowledged.iter().copied() {
            let kept = http.get(&format!("/v1/variables/{}", path(number))).ok().body;
            assert!(kept == value(number), "{} behind {:?}", path(number), self.deaths);
        }
    }

    /// Lets it die at each of these, one start after another; what one crash leaves is what the
    /// next start finds.
    fn dies_at(&mut self, deaths: impl IntoIterator<Item = (Point, usize)>) {
        for (point, count) in deaths {
            self.arm(point, count);
            while self.comes_up() {
                let name = self.name.clone();
                if life_of(point) == Life::Recovery {
                    // It had nothing to recover: its journal had just begun anew.
                    (0..5).for_each(|_| self.write(&name));
                    self.cluster.kill(&name);
                    continue;
                }
                // It may die before it has answered.
                if let Ok(found) = try_stored(&self.cluster.http(&name)) {
                    self.assert_kept(&name, &found);
                }
                self.write_until_it_dies();
                break;
            }
            self.has_died();
        }
        self.disarm();
        assert!(self.comes_up(), "behind {:?}", self.deaths);
        let name = self.name.clone();
        self.assert_kept_by(&name);
    }
}

/// Two deaths at each point: with the second, or the first, what was not synced is lost.
fn serve_behind_each_of(life: Life, counts: &[usize; 2]) {
    let mut victim = Victim::alone();
    assert!(victim.comes_up());
    (0..20).for_each(|_| victim.write("s1"));
    victim.cluster.kill("s1");
    let mut deaths = Vec::new();
    // Every few crashes, another one while it recovers from the last.
    let mut recoveries = points_of(Life::Recovery).into_iter().cycle();
    for points in points_of(life).chunks(3) {
        deaths.extend(points.iter().flat_map(|point| counts.iter().map(|count| (*point, *count))));
        deaths.extend(recoveries.next().map(|point| (point, 1)));
    }
    victim.dies_at(deaths);
    victim.assert_well();
}

#[test]
fn while_it_writes_its_log() {
    serve_behind_each_of(Life::Log, &[1, 11]);
}

#[test]
fn while_it_puts_its_old_log_away() {
    serve_behind_each_of(Life::Upkeep, &[2, 2]);
}

#[test]
fn while_it_makes_snapshots() {
    serve_behind_each_of(Life::Snapshots, &[1, 1]);
}

#[test]
fn in_its_first_moments() {
    let mut victim = Victim::alone();
    for point in points_of(Life::First) {
        // Nobody was told of anything: it may begin anew.
        if victim.cluster.member("s1").data_dir.exists() {
            victim.cluster.wipe("s1");
        }
        (victim.written, victim.acknowledged) = (0, Vec::new());
        victim.arm(point, 1);
        victim.comes_up();
        victim.has_died();
        // What founds a cluster is written a step at a time: it dies at the next ones too.
        victim.dies_at([(Point::JournalTorn, 2), (Point::JournalSynced, 2)]);
        (0..10).for_each(|_| victim.write("s1"));
        assert_eq!(victim.acknowledged.len(), victim.written, "behind {:?}", victim.deaths);
        victim.cluster.kill("s1");
    }
    assert!(victim.comes_up());
    victim.assert_well();
}

#[test]
fn while_it_recovers() {
    let mut victim = Victim::alone();
    assert!(victim.comes_up());
    for point in points_of(Life::Recovery) {
        (0..20).for_each(|_| victim.write("s1"));
        victim.cluster.kill("s1");
        victim.dies_at([(point, 1)]);
    }
    victim.assert_well();
}

#[test]
fn while_it_rests() {
    let mut victim = Victim::alone();
    for point in points_of(Life::Rest) {
        victim.arm(point, 1);
        if victim.comes_up() {
            // How far its log is committed is written when nothing else is to be.
            victim.write("s1");
        }
        victim.has_died();
    }
    victim.dies_at([]);
    victim.cluster.kill("s1");
    // Without a loss of power, half of the write stays in the journal.
    victim.disk = None;
    victim.dies_at([(Point::JournalTorn, 2)]);
    let warning = ["an incomplete last write of the log was discarded", "/discarded-"];
    victim.cluster.orch(&["status"]).ok().says(&warning);
    victim.assert_well();
}

#[test]
fn while_it_gives_up_what_no_majority_has() {
    let points = points_of(Life::Deposed);
    let mut victim = Victim::of(Cluster::start(3), "s1");
    for (round, point) in points.into_iter().enumerate() {
        (0..10).for_each(|_| victim.write("s1"));
        // On a busy machine others may have taken over meanwhile.
        wait_until("s1 to lead", LONG, || {
            victim.cluster.orch(&["server", "transfer", "--to", "s1"]).ok();
            let leader = victim.cluster.leader();
            if leader == "s1" { Ok(()) } else { Err(format!("{leader} leads")) }
        });
        // It writes what the others never get to see ...
        for other in ["s2", "s3"] {
            victim.cluster.kill(other);
        }
        let alone = format!("/v1/variables/alone/{round}");
        let http = victim.cluster.http("s1").timeout(std::time::Duration::from_secs(5));
        http.send("PUT", &alone, &[], b"seen by nobody".to_vec()).expect_err("no majority");
        victim.cluster.kill("s1");
        // ... they go on without it ...
        for other in ["s2", "s3"] {
            victim.cluster.spawn(other);
        }
        wait_until("the others to write", LONG, || {
            let before = victim.acknowledged.len();
            victim.write("s2");
            if victim.acknowledged.len() > before { Ok(()) } else { Err("not yet".to_owned()) }
        });
        // ... and it dies as it takes that back.
        victim.arm(point, 1);
        victim.comes_up();
        victim.has_died();
        victim.dies_at([]);
        victim.cluster.wait_for_voters(3);
        assert_same_everywhere(&victim);
        let seen = victim.cluster.http("s1").get(&alone).status;
        assert_eq!(seen, 404, "nobody was told that it is written, and nobody else had it");
    }
    victim.assert_well();
}

#[test]
fn while_it_gets_a_snapshot() {
    let received = points_of(Life::Received);
    let snapshots = points_of(Life::Snapshots);
    let mut cluster = Cluster::empty();
    for name in ["s1", "s2", "s3"] {
        cluster.add_server(name, &[]);
        for (key, value) in BUSY {
            cluster.set_environment(name, key, Some(value));
        }
    }
    cluster.start_member("s1");
    cluster.start_member("s2");
    let mut victim = Victim::of(cluster, "s3");
    // Longer than the log that is kept.
    (0..200).for_each(|_| victim.write("s1"));
    // With its name it is there: the next start does not ask for it again.
    let is_there = |point: &Point| {
        [Point::SnapshotRenamed, Point::SnapshotNamed, Point::Installed].contains(point)
    };
    // There is one to remove once a crash has left one.
    let is_removed =
        |point: &Point| [Point::SnapshotRemove, Point::SnapshotRemoved].contains(point);
    let all: Vec<Point> = received.into_iter().chain(snapshots).collect();
    let unfinished = all.iter().copied().filter(|point| !is_there(point) && !is_removed(point));
    let removed = all.iter().copied().filter(is_removed);
    for point in unfinished.chain(removed).chain(all.iter().copied().filter(is_there)) {
        victim.arm(point, 1);
        victim.comes_up();
        victim.has_died();
        (0..20).for_each(|_| victim.write("s1"));
        if !is_there(&point) {
            continue;
        }
        victim.dies_at([]);
        victim.cluster.wait_for_voters(3);
        assert_same_everywhere(&victim);
        victim.cluster.remove_server("s1", "s3");
        victim.cluster.wipe("s3");
    }
    victim.dies_at([]);
    victim.cluster.wait_for_voters(3);
    assert_same_everywhere(&victim);
    victim.assert_well();
}

/// Waits until all servers have applied the same, and compares their states and what they keep.
#[track_caller]
fn assert_same_everywhere(victim: &Victim) {
    let servers = victim.cluster.servers();
    wait_until("equal checksums at an equal index", LONG, || {
        let mut seen = Vec::new();
        for server in &servers {
            let reply = victim.cluster.http(server).try_get("/v1/servers/self/checksum")?.value();
            seen.push((reply["applied_index"].clone(), reply["checksum"].clone()));
        }
        if seen.windows(2).any(|pair| pair[0].0 != pair[1].0) {
            return Err(format!("{seen:?}"));
        }
        assert!(seen.windows(2).all(|pair| pair[0] == pair[1]), "{seen:?} {:?}", victim.deaths);
        Ok(())
    });
    servers.iter().for_each(|server| victim.assert_kept_by(server));
}

#[test]
fn while_a_saved_state_comes_back() {
    let mut victim = Victim::alone();
    assert!(victim.comes_up());
    let file = victim.cluster.path().join("saved");
    let file = file.to_str().unwrap();
    (0..100).for_each(|_| victim.write("s1"));
    victim.cluster.orch(&["snapshot", "save", file]).ok();
    let written = victim.written;
    let acknowledged = victim.acknowledged.clone();
    for point in points_of(Life::Restore) {
        (0..10).for_each(|_| victim.write("s1"));
        victim.cluster.kill("s1");
        victim.arm(point, 1);
        assert!(victim.comes_up());
        let restore = victim.cluster.orch(&["snapshot", "restore", file, "--yes"]);
        assert_ne!(restore.code, 0, "{restore}");
        victim.has_died();
        if point == Point::Restored {
            // All or nothing: what came later is gone.
            (victim.written, victim.acknowledged) = (written, acknowledged.clone());
        }
        victim.dies_at([]);
        // Nothing is left in the way of another try.
        victim.cluster.orch(&["snapshot", "restore", file, "--yes"]).ok();
        (victim.written, victim.acknowledged) = (written, acknowledged.clone());
        victim.assert_kept_by("s1");
    }
    victim.assert_well();
}

#[test]
fn while_a_state_is_saved() {
    let cluster = Cluster::start(1);
    let address = format!("http://{}", cluster.api_address("s1"));
    let file = cluster.path().join("saved");
    cluster.orch(&["snapshot", "save", file.to_str().unwrap()]).ok();
    for (round, point) in points_of(Life::Save).into_iter().enumerate() {
        let variable = format!("/v1/variables/{round}");
        cluster.http("s1").send("PUT", &variable, &[], value(round)).unwrap().ok();
        let before = variables_in(&file);
        let save = ["snapshot", "save", file.to_str().unwrap()];
        let death = [("ORCH_ADDR", address.as_str()), (VARIABLE, point.name())];
        orch_with(&death, &save, b"").code(128 + Signal::KILL.as_raw());
        // The file is the old one or the new one, and whole.
        let expected = if point == Point::SaveRenamed { round as u64 + 1 } else { before };
        assert_eq!(variables_in(&file), expected, "behind {}", point.name());
        cluster.orch(&save).ok();
        assert_eq!(variables_in(&file), round as u64 + 1);
    }
}

fn variables_in(file: &Path) -> u64 {
    let summary: Output = orch(&["snapshot", "inspect", file.to_str().unwrap(), "-o", "json"]);
    summary.ok().json()["variables"].as_u64().unwrap()
}
