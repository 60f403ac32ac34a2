//! The snapshots in a repository: what each has, which have expired, and which one is restored.
//! All of that is in their tags, so that it needs no cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::is_mount_name;
use crate::model::name::ProjectName;
use crate::model::time::{Millis, Timestamp};
use crate::model::values::validate::is_volume_name;
use crate::model::volumes::stamp::DataStamp;

/// The number of digits of an ID that are shown; the same as in restic.
const SHORT_ID: usize = 8;
/// The largest difference between clocks that does not count as a wrong clock.
const CLOCK_SKEW: Millis = Millis::from_secs(600);
/// The maximum number of alternatives that an error lists.
const CHOICES_SHOWN: usize = 5;
/// Precedes the name of an item, and its stamp.
const STAMP_TAG: &str = "orch-stamp=";
/// What the name of a mount can't have in a tag, and what stands for that.
const TAG_ESCAPES: [(&str, &str); 3] = [("%", "%25"), ("/", "%2F"), (",", "%2C")];

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::Display, strum::EnumString,
)]
#[strum(serialize_all = "kebab-case")]
pub enum BackupItemKind {
    Volume,
    ProcessVolume,
    Cluster,
}

/// A top directory of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupItem {
    pub kind: BackupItemKind,
    pub project: ProjectName,
    /// That of a volume's copy, or a `MountName`.
    pub name: String,
    /// The ID that all snapshots of one cluster, or of one copy of a volume, have in common, also
    /// after a move.
    pub series: String,
    /// The record of the copy's stamp when it was saved. Agents before 0.6.0 don't record that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Box<DataStamp>>,
}

/// Where a snapshot is in the history of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotPlace {
    OnLine,
    /// It has writes that a restore or a choice has given up.
    Undone,
    /// It is of a later fork, which the cluster's records lack.
    Ahead,
}

impl BackupItem {
    pub fn to_tags(&self) -> Vec<String> {
        let Self { kind, project, name, series, stamp } = self;
        let name = TAG_ESCAPES.iter().fold(name.clone(), |it, (from, to)| it.replace(from, to));
        let mut tags = vec![format!("orch-{kind}={project}/{name}/{series}")];
        tags.extend(stamp.as_ref().map(|stamp| format!("{STAMP_TAG}{name}/{}", stamp.to_tag())));
        tags
    }

    /// The items of a snapshot with these tags.
    pub fn from_tags(tags: &[&str]) -> Vec<Self> {
        let stamps = tags.iter().filter_map(|tag| tag.strip_prefix(STAMP_TAG)?.split_once('/'));
        let stamps = BTreeMap::from_iter(stamps);
        let each = tags.iter().filter_map(|tag| Self::from_tag(tag)).map(|item| {
            let stamp = stamps.get(item.name.as_str()).and_then(|text| DataStamp::from_tag(text));
            Self { stamp: stamp.map(Box::new), ..item }
        });
        each.collect()
    }

    pub fn from_tag(tag: &str) -> Option<Self> {
        let (kind, rest) = tag.strip_prefix("orch-")?.split_once('=')?;
        let (project, rest) = rest.split_once('/')?;
        let (name, series) = rest.split_once('/')?;
        let name = TAG_ESCAPES.iter().rfold(name.to_owned(), |it, (to, from)| it.replace(from, to));
        let name = Some(name).filter(|it| is_volume_name(it) || is_mount_name(it))?;
        let kind = kind.parse().ok()?;
        let project = project.parse().ok()?;
        Some(Self { kind, project, name, series: series.to_owned(), stamp: None })
    }
}

/// A snapshot of restic's: the cluster, or volumes of one node at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSnapshot {
    pub id: String,
    /// The backup that has made it, with its project.
    pub backup: String,
    /// The snapshot's time; it contains everything that was written before then.
    pub at: Timestamp,
    pub host: String,
    pub bytes: u64,
    /// Its files changed while they were read. In a task, it asks the worker to check that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_torn: bool,
    pub items: Vec<BackupItem>,
    /// It is of a copy that no replica had, while another copy was in use. Agents before 0.5.0
    /// don't record that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unused: bool,
    /// The ID of the cluster that has made it. Agents before 0.5.0 don't record that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<u64>,
    /// That cluster had found the snapshots of another, and had not taken the repository over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_guest: bool,
}

impl BackupSnapshot {
    /// The cluster that has made it, if that is known. The series of a cluster is its ID.
    pub fn writer(&self) -> Option<u64> {
        let saved = self.items.iter().find(|item| item.kind == BackupItemKind::Cluster);
        self.cluster.or_else(|| u64::from_str_radix(&saved?.series, 16).ok())
    }

    pub fn short_id(&self) -> &str {
        self.id.get(..SHORT_ID).unwrap_or(&self.id)
    }

    /// Whether it was made with a wrong clock, so that its place among the others is not known.
    pub fn is_ahead_of(&self, now: Timestamp) -> bool {
        self.at.since(now) > CLOCK_SKEW
    }

    pub fn is_of_cluster(&self) -> bool {
        self.items.iter().any(|item| item.kind == BackupItemKind::Cluster)
    }

    /// Finds the only snapshot whose ID begins with `id`.
    pub fn find<'s>(all: &'s [Self], id: &str) -> Result<&'s Self, String> {
        match Vec::from_iter(all.iter().filter(|one| one.id.starts_with(id)))[..] {
            [] => Err(format!("snapshot {id} not found")),
            [only] if id.len() >= SHORT_ID => Ok(only),
            _ => Err(format!("snapshot {id:?} is ambiguous; give {SHORT_ID} or more digits")),
        }
    }

    /// The place of the first snapshot of an earlier cluster, if the newest cluster has taken over
    /// the backup, and no other has written since. `all` is newest first.
    pub fn earlier_cluster(all: &[Self]) -> Option<usize> {
        let newest = all.first().filter(|one| one.is_of_cluster() && !one.is_guest)?;
        let place = all.iter().position(|one| one.items != newest.items)?;
        let is_earlier = |one: &Self| one.items != newest.items && one.backup == newest.backup;
        all[place..].iter().all(is_earlier).then_some(place)
    }

    /// The newest `wanted` item with its snapshot, if all wanted items are of one series. Several
    /// series are an error, since the newer one may be empty. `all` is newest first.
    pub fn newest<'s>(
        all: impl IntoIterator<Item = &'s Self>,
        wanted: &dyn Fn(&BackupItem) -> bool,
    ) -> Result<(&'s Self, &'s BackupItem), String> {
        let mut seen = BTreeSet::new();
        let items = all.into_iter().flat_map(|one| one.items.iter().map(move |item| (one, item)));
        match Vec::from_iter(items.filter(|(_, it)| wanted(it) && seen.insert(&it.series)))[..] {
            [] => Err("has no snapshot".to_owned()),
            [only] => Ok(only),
            ref several => {
                let each = several.iter().take(CHOICES_SHOWN).map(|(one, item)| {
                    let id = one.short_id();
                    let at = one.at.to_rfc3339();
                    let host = &one.host;
                    let cluster = one.writer().map(|id| format!(", cluster {id:016x}"));
                    let guest = if one.is_guest { ", which has not taken over" } else { "" };
                    format!(
                        "{id} ({} on {host}, {at}{}{guest})",
                        item.name,
                        cluster.unwrap_or_default()
                    )
                });
                Err(format!(
                    "has snapshots of {} different copies; choose with --snapshot among their last \
                     ones: {}",
                    several.len(),
                    Vec::from_iter(each).join(", ")
                ))
            }
        }
    }
}

/// How many weeks, months and years with snapshots keep their last one, as in restic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptPeriods {
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
}

impl KeptPeriods {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn counts(self) -> [u32; 3] {
        [self.weekly, self.monthly, self.yearly]
    }

    /// The ISO week, the month and the year of a time, in UTC like the times of snapshots.
    fn numbers(at: Timestamp) -> [i32; 3] {
        let at = jiff::Timestamp::from_millisecond(at.0.cast_signed()).unwrap_or_default();
        let date = at.to_zoned(jiff::tz::TimeZone::UTC).date();
        let week = date.iso_week_date();
        let year = i32::from(date.year());
        [
            i32::from(week.year()) * 100 + i32::from(week.week()),
            year * 100 + i32::from(date.month()),
            year,
        ]
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRetention {
    pub keep: Millis,
    /// The number of last snapshots that are kept at any age, so that one run after a long outage,
    /// or with a wrong clock, does not remove all others.
    pub keep_last: u32,
    /// Empty below format 5.
    #[serde(default, skip_serializing_if = "KeptPeriods::is_empty")]
    pub periods: KeptPeriods,
}

/// The snapshots of a series that are newer than the one being judged.
#[derive(Default)]
struct NewerSnapshots {
    count: u32,
    /// Their weeks, months and years.
    periods: [BTreeSet<i32>; 3],
}

impl BackupRetention {
    /// The longest that a backup can have.
    pub const FOREVER: Self = Self::new(Millis::from_secs(36_500 * 24 * 3600), 1);

    pub const fn new(keep: Millis, keep_last: u32) -> Self {
        Self { keep, keep_last, periods: KeptPeriods { weekly: 0, monthly: 0, yearly: 0 } }
    }

    /// Whether it keeps at least what `other` keeps, of any snapshots.
    pub fn covers(self, other: Self) -> bool {
        let mut counts = self.periods.counts().into_iter().zip(other.periods.counts());
        self.keep >= other.keep
            && self.keep_last >= other.keep_last
            && counts.all(|(own, others)| own >= others)
    }

    /// The retention that keeps what either of the two keeps.
    pub fn union(self, other: Self) -> Self {
        let periods = KeptPeriods {
            weekly: self.periods.weekly.max(other.periods.weekly),
            monthly: self.periods.monthly.max(other.periods.monthly),
            yearly: self.periods.yearly.max(other.periods.yearly),
        };
        Self {
            periods,
            ..Self::new(self.keep.max(other.keep), self.keep_last.max(other.keep_last))
        }
    }

    /// The snapshots that have expired. A series that is not `current` keeps its last snapshot
    /// forever. `all` is newest first.
    pub fn expired<'s>(
        self,
        all: &'s [BackupSnapshot],
        current: &BTreeSet<String>,
        now: Timestamp,
    ) -> Vec<&'s BackupSnapshot> {
        let mut by_series = BTreeMap::<&str, NewerSnapshots>::new();
        let mut expired = Vec::new();
        for one in all.iter().filter(|one| !one.is_ahead_of(now)) {
            let mut is_kept = now.since(one.at) <= self.keep;
            let numbers = KeptPeriods::numbers(one.at);
            for BackupItem { series, .. } in &one.items {
                let newer = by_series.entry(series.as_str()).or_default();
                is_kept |= newer.count == 0;
                is_kept |= current.contains(series) && newer.count < self.keep_last;
                newer.count += 1;
                let limits = numbers.into_iter().zip(self.periods.counts());
                for (seen, (number, max)) in newer.periods.iter_mut().zip(limits) {
                    is_kept |= seen.len() < max as usize && seen.insert(number);
                }
            }
            if !is_kept {
                expired.push(one);
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_gets_its_own_stamp_back_from_the_tags() {
        let mut items = BackupItem::from_tags(&["orch-volume=p/a/1", "orch-volume=p/a.b/2"]);
        let first = DataStamp::begin(None, u64::MAX, Timestamp(1));
        items[1].stamp = Some(DataStamp::begin(Some(&first), 7, Timestamp(2)).into());
        items.push(BackupItem { name: "/srv/a,%2F".into(), ..items[0].clone() });
        let tags = Vec::from_iter(items.iter().flat_map(BackupItem::to_tags));
        let mut tags = Vec::from_iter(tags.iter().map(String::as_str));
        tags.push("orch-stamp=a/3/damaged");
        assert_eq!(BackupItem::from_tags(&tags), items);
    }
}
