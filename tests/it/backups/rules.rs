//! Targets, expiry, and the choice of a snapshot; without a cluster.

use orch::model::backups::{
    BackupItem, BackupItemKind, BackupRetention, BackupSnapshot, BackupTarget,
};
use orch::model::time::{Millis, Timestamp};
use orch::model::volumes::stamp::{DataStamp, StampRecord};
use orch::model::volumes::volume::{VolumeId, VolumeIdentity};
use orch::query::backups::choose_restore;
use orch::state::backups::BackupSource;
use orch::state::volumes::{CopyId, VolumeCopy};
use orch::view::backups::RestoreBackup;

/// Each letter is a series of `shop_db`. The ID of a snapshot is its age.
fn snapshots(newest_first: &str) -> Vec<BackupSnapshot> {
    let item = |series| BackupItem::from_tag(&format!("orch-volume=shop/shop_db/{series}"));
    let each = newest_first.split(' ').zip(0..).map(|(series, age)| BackupSnapshot {
        id: age.to_string().repeat(8),
        at: Timestamp(100 - age),
        items: series.chars().filter_map(item).collect(),
        ..BackupSnapshot::default()
    });
    each.collect()
}

#[test]
fn a_snapshot_stays_while_any_of_its_volumes_needs_it() {
    let all = snapshots("a a a ab ab c c");
    for (keep, keep_last, now, expected) in
        [(1, 1, 100, "246"), (4, 1, 100, "6"), (4, 3, 999, "46")]
    {
        let retention = BackupRetention::new(Millis(keep), keep_last);
        let expired = retention.expired(&all, &["a".to_owned()].into(), Timestamp(now));
        assert_eq!(String::from_iter(expired.iter().map(|one| &one.id[..1])), expected);
    }
    let mut all = snapshots("a a");
    all[0].at = Timestamp(1 << 40);
    let retention = BackupRetention::new(Millis(0), 1);
    assert!(retention.expired(&all, &Default::default(), Timestamp(999)).is_empty());
}

/// A copy on the node that has the name of its series.
fn copy(series: char) -> BackupSource {
    let mut record = VolumeCopy::default();
    record.identity = VolumeIdentity::assigned(&series.to_string());
    BackupSource {
        volume: VolumeId { name: "shop_db".into(), is_process: false },
        copy: CopyId { node: series.to_string().parse().unwrap(), number: 0 },
        record,
        project: "shop".parse().unwrap(),
        writers: Default::default(),
    }
}

#[test]
fn a_restore_takes_the_snapshot_of_an_unused_copy_only_by_its_id() {
    // The second repository is from before 0.5.0.
    for (saved, is_unused) in [("b a", true), ("a a", false)] {
        let mut all = snapshots(saved);
        all[0].host = "b".into();
        all[0].is_unused = is_unused;
        let mut used = copy('a');
        used.writers.insert(("db".parse().unwrap(), 0));
        for (snapshot, expected) in [(None, "11111111"), (Some("00000000"), "00000000")] {
            let snapshot = snapshot.map(str::to_owned);
            let request =
                RestoreBackup { volume: "db".into(), snapshot, ..RestoreBackup::default() };
            let choice = choose_restore(vec![copy('b'), used.clone()], &all, &request).unwrap();
            assert_eq!(choice.snapshot.id, expected);
        }
    }
}

#[test]
fn a_restore_takes_no_fork_of_its_copy_without_its_id() {
    let root = DataStamp::begin(None, 1, Timestamp(1));
    let fork = |branch, at| DataStamp::begin(Some(&root), branch, Timestamp(at));
    let mut own = copy('a');
    let mut record = serde_json::json!(own.record);
    record["stamp"] = serde_json::json!(StampRecord::written(fork(2, 50)));
    own.record = serde_json::from_value(record).unwrap();
    for (forked_at, saved, snapshot, expected) in [
        (40, "a a", None, "took 11111111"),
        (40, "a", None, "given up, like all others; to take it, add --snapshot 00000000"),
        (60, "a a", None, "the cluster knows; to take it, add --snapshot 00000000"),
        (60, "a a", Some("00000000".to_owned()), "took 00000000"),
    ] {
        let mut all = snapshots(saved);
        for (one, stamp) in all.iter_mut().zip([fork(3, forked_at), root.clone()]) {
            one.items[0].stamp = Some(stamp.into());
        }
        let request = RestoreBackup { volume: "db".into(), snapshot, ..RestoreBackup::default() };
        let found = match choose_restore(vec![own.clone()], &all, &request) {
            Ok(one) => format!("took {}", one.snapshot.id),
            Err(why) => why,
        };
        assert!(found.ends_with(expected), "{found}");
    }
}

#[test]
fn a_cluster_follows_an_earlier_one_unless_both_write() {
    for (saved, expected) in [("a a", None), ("c b a a", Some(1)), ("b a b", None)] {
        let mut all = snapshots(saved);
        all.iter_mut().for_each(|one| one.items[0].kind = BackupItemKind::Cluster);
        assert_eq!(BackupSnapshot::earlier_cluster(&all), expected, "{saved}");
        all[0].is_guest = true;
        assert_eq!(BackupSnapshot::earlier_cluster(&all), None, "it may be a rehearsal");
    }
}

#[test]
fn a_restore_does_not_guess_between_copies() {
    for (saved, copies, snapshot, expected) in [
        ("a a", "", None, "00000000 for None"),
        ("a a", "z", None, "00000000 for Some(z)"),
        ("b a", "b", None, "00000000 for Some(b)"),
        ("b a", "a", None, "2 different copies"),
        ("b a", "", None, "2 different copies"),
        ("b a", "ab", None, "2 different copies"),
        ("b a", "ba", Some("11111111"), "11111111 for Some(a)"),
        ("a", "a", Some(""), "ambiguous"),
        ("", "a", None, "has no snapshot"),
    ] {
        let all = snapshots(saved);
        let snapshot = snapshot.map(str::to_owned);
        let request = RestoreBackup { volume: "db".into(), snapshot, ..RestoreBackup::default() };
        let found = match choose_restore(copies.chars().map(copy).collect(), &all, &request) {
            Ok(one) => format!("{} for {:?}", one.snapshot.id, one.copy.map(|it| it.copy.node)),
            Err(why) => why,
        };
        assert!(found.replace('"', "").contains(expected), "{saved}, {copies}: {found}");
    }
}

#[test]
fn targets_are_read_as_restic_writes_them() {
    let target: BackupTarget = "s3:s3.eu-west-1.amazonaws.com/b//p/".parse().unwrap();
    assert_eq!(target.to_string(), "s3:https://s3.eu-west-1.amazonaws.com/b/p");
    assert!(matches!(target, BackupTarget::S3(location) if location.region == "eu-west-1"));
    assert!(matches!("s3:/srv".parse(), Ok(BackupTarget::Directory { .. })));
    for text in ["/srv", "n1:/", "n1:/a/../b", "s3://b/p", "s3:https://h", "s3:https://a:hush@h/b"]
    {
        assert!(!text.parse::<BackupTarget>().unwrap_err().contains("hush"));
    }
}
