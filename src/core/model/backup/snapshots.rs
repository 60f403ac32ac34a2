//! The snapshots in a repository: what each has, which have expired, and which one is restored.
//! All of that is in their tags, so that it needs no cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::model::name::ProjectName;
use crate::model::time::{Millis, Timestamp};
use crate::model::validate::is_volume_name;

/// The number of digits of an ID that are shown; the same as in restic.
const SHORT_ID: usize = 8;
/// The largest difference between clocks that does not count as a wrong clock.
const CLOCK_SKEW: Millis = Millis::from_secs(600);
/// The maximum number of alternatives that an error lists.
const CHOICES_SHOWN: usize = 5;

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
    pub name: String,
    /// The ID that all snapshots of one cluster, or of one copy of a volume, have in common, also
    /// after a move.
    pub series: String,
}

impl BackupItem {
    pub fn to_tag(&self) -> String {
        format!("orch-{}={}/{}/{}", self.kind, self.project, self.name, self.series)
    }

    pub fn from_tag(tag: &str) -> Option<Self> {
        let (kind, rest) = tag.strip_prefix("orch-")?.split_once('=')?;
        let (project, rest) = rest.split_once('/')?;
        let (name, series) = rest.split_once('/').filter(|(name, _)| is_volume_name(name))?;
        let kind = kind.parse().ok()?;
        let project = project.parse().ok()?;
        Some(Self { kind, project, name: name.to_owned(), series: series.to_owned() })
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
    pub items: Vec<BackupItem>,
    /// It is of a copy that no replica had, while another copy was in use. Agents before 0.5.0
    /// don't record that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unused: bool,
}

impl BackupSnapshot {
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
        let newest = all.first().filter(|one| one.is_of_cluster())?;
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
                    format!("{id} ({} on {host}, {at})", item.name)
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

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRetention {
    pub keep: Millis,
    /// The number of last snapshots that are kept at any age, so that one run after a long outage,
    /// or with a wrong clock, does not remove all others.
    pub keep_last: u32,
}

impl BackupRetention {
    /// The snapshots that have expired. A series that is not `current` keeps its last snapshot
    /// forever. `all` is newest first.
    pub fn expired<'s>(
        self,
        all: &'s [BackupSnapshot],
        current: &BTreeSet<String>,
        now: Timestamp,
    ) -> Vec<&'s BackupSnapshot> {
        let mut counts = BTreeMap::<_, u32>::new();
        let expired = all.iter().filter(|one| !one.is_ahead_of(now)).filter(|one| {
            let mut is_kept = now.since(one.at) <= self.keep;
            for BackupItem { series, .. } in &one.items {
                let count = counts.entry(series).or_default();
                *count += 1;
                is_kept |= *count == 1 || (current.contains(series) && *count <= self.keep_last);
            }
            !is_kept
        });
        expired.collect()
    }
}
