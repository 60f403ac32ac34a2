//! Chooses the data of missing volumes: the newest on the line of each record, but one moment for
//! those that were saved together.

use std::collections::{BTreeMap, BTreeSet};

use super::missing::{MissingVolume, connected, replicas_of, volume_of};
use super::{RecoveryObstacle, RepositoryContents, VolumeRecoveryInputs};
use crate::model::backups::{
    BackupId, BackupItem, BackupScope, BackupSnapshot, CopyBackup, SnapshotPlace,
};
use crate::model::name::NodeName;
use crate::model::time::Timestamp;
use crate::model::volumes::moves::InactiveStatus;
use crate::model::volumes::stamp::DataStamp;
use crate::model::volumes::volume::VolumeId;
use crate::state::State;
use crate::state::volumes::{CopyId, OperationSnapshot, OperationSource, VolumeCopy};

/// Data that a missing volume can get.
#[derive(Debug, Clone)]
pub(super) enum RecoverySource<'i> {
    Snapshot { backup: &'i BackupId, snapshot: &'i BackupSnapshot, item: &'i BackupItem },
    Copy { node: NodeName, volume: VolumeId, at: Timestamp },
}

impl RecoverySource<'_> {
    pub(super) fn at(&self) -> Timestamp {
        match self {
            Self::Snapshot { snapshot, .. } => snapshot.at,
            Self::Copy { at, .. } => *at,
        }
    }

    /// The node of a copy.
    pub(super) fn node(&self) -> Option<&NodeName> {
        match self {
            Self::Snapshot { .. } => None,
            Self::Copy { node, .. } => Some(node),
        }
    }

    fn is_unused(&self) -> bool {
        matches!(self, Self::Snapshot { snapshot, .. } if snapshot.is_unused)
    }

    /// Whether its copy has taken the place of that of `other`. The copies of several replicas are
    /// saved in the same runs, which takes two snapshots to rule out, and a much smaller copy may
    /// have begun empty. `all` has the snapshots of both.
    fn succeeds(&self, other: &Self, all: &[Self]) -> bool {
        let Self::Snapshot { snapshot: own, .. } = self else { return false };
        let Self::Snapshot { snapshot: earlier, .. } = other else { return false };
        let series = all.iter().filter(|it| it.series() == self.series() && !it.is_unused());
        let times = BTreeSet::from_iter(series.map(Self::at));
        times.len() > 1 && times.iter().all(|at| *at > earlier.at) && own.bytes >= earlier.bytes / 2
    }

    fn series(&self) -> Option<&str> {
        match self {
            Self::Snapshot { item, .. } => Some(item.series.as_str()),
            Self::Copy { .. } => None,
        }
    }

    /// What the sources of one snapshot, or of one move, have in common.
    fn moment(&self) -> (Timestamp, &str) {
        match self {
            Self::Snapshot { snapshot, .. } => (snapshot.at, snapshot.id.as_str()),
            Self::Copy { node, at, .. } => (*at, node.as_str()),
        }
    }

    pub(super) fn to_operation(&self, allow_damaged: bool) -> OperationSource {
        match self {
            Self::Snapshot { backup, snapshot, item } => {
                OperationSource::Snapshot(Box::new(OperationSnapshot {
                    backup: (*backup).clone(),
                    snapshot: snapshot.id.clone(),
                    at: snapshot.at,
                    item: (*item).clone(),
                    allow_damaged,
                }))
            }
            Self::Copy { node, volume, .. } => {
                OperationSource::Copy { node: node.clone(), volume: volume.clone() }
            }
        }
    }
}

/// The search for sources, and the warnings about those that it has chosen.
pub(super) struct SourceSearch<'i> {
    pub(super) state: &'i State,
    pub(super) inputs: &'i VolumeRecoveryInputs,
    pub(super) warnings: Vec<String>,
}

impl<'i> SourceSearch<'i> {
    /// The source of each volume of a set, in its order.
    pub(super) fn choose(
        &mut self,
        set: &[MissingVolume],
    ) -> Vec<Result<RecoverySource<'i>, RecoveryObstacle>> {
        let offers = Vec::from_iter(set.iter().map(|one| self.offers(one)));
        let mut chosen = BTreeMap::new();
        // Otherwise an old snapshot with both would be preferred to the newer ones of each.
        let is_apart = set.iter().map(|one| self.state.is_saved_apart(&one.id, &one.project));
        let is_apart = Vec::from_iter(is_apart);
        let is_together = |a: &usize, b: &usize| {
            !is_apart[*a] && !is_apart[*b] && set[*a].is_saved_with(&set[*b])
        };
        for places in connected(0..set.len(), is_together) {
            let own = choose_together(&places, &offers);
            if BTreeSet::from_iter(own.values().map(RecoverySource::at)).len() > 1 {
                let names = Vec::from_iter(own.keys().map(|place| set[*place].name())).join(", ");
                self.warnings.push(format!(
                    "volumes {names} come from different times, since no source has them all"
                ));
            }
            chosen.extend(own);
        }
        let mut all = Vec::new();
        for (place, one) in set.iter().enumerate() {
            let source = self.check(one, chosen.remove(&place));
            if let Ok(source) = &source {
                self.warn(one, source, &offers[place]);
            }
            all.push(source);
        }
        all
    }

    fn record(&self, one: &MissingVolume) -> Option<&'i VolumeCopy> {
        self.state.volumes().get(&one.id)?.copies.get(one.lost()?)
    }

    /// The snapshots of the volume's name with the given series, or with one that no copy has.
    fn snapshots(&self, one: &MissingVolume, series: Option<&str>) -> Vec<RecoverySource<'i>> {
        let volume = self.state.volumes().get(&one.id);
        let copies = volume.into_iter().flat_map(|volume| volume.copies.values());
        let known = BTreeSet::from_iter(copies.filter_map(VolumeCopy::series));
        let is_wanted = |item: &BackupItem| {
            // While names have no owners, each project that mounts a volume may save it.
            let is_shared = !self.state.ownership().is_active()
                && volume.is_some_and(|it| it.users.keys().any(|job| job.project == item.project));
            volume_of(item) == one.id
                && (item.project == one.project || is_shared)
                && series.map_or(!known.contains(item.series.as_str()), |own| own == item.series)
        };
        let mut all = Vec::new();
        for (backup, contents) in &self.inputs.repositories {
            let RepositoryContents::Listed { snapshots, .. } = contents else { continue };
            for snapshot in snapshots {
                let items = snapshot.items.iter().filter(|item| is_wanted(item));
                all.extend(items.map(|item| RecoverySource::Snapshot { backup, snapshot, item }));
            }
        }
        all
    }

    /// Before 0.5.0, a copy that had returned was saved in the series of the one in use.
    fn is_of_other_copy(&self, one: &MissingVolume, source: &RecoverySource<'_>) -> bool {
        let RecoverySource::Snapshot { snapshot, item, .. } = source else { return false };
        let Some(known) = self.record(one) else { return false };
        let mut copies = self.state.volumes().get(&one.id).into_iter().flat_map(|it| &it.copies);
        item.stamp.is_none()
            && known.backup.as_ref().is_none_or(|last| last.is_followed_by(snapshot))
            && copies.any(|(copy, _)| {
                *copy != one.copy
                    && copy.node.as_str() == snapshot.host
                    && one.id.copy_name(copy.number) == item.name
            })
    }

    fn place(&self, one: &MissingVolume, source: &RecoverySource<'_>) -> SnapshotPlace {
        match (self.record(one), source) {
            (Some(known), RecoverySource::Snapshot { snapshot, item, .. }) => {
                known.place_of(snapshot.at, item)
            }
            _ => SnapshotPlace::OnLine,
        }
    }

    /// The last snapshot of its series that has writes which were given up.
    fn last_undone(&self, one: &MissingVolume) -> Option<RecoverySource<'i>> {
        let all = self.snapshots(one, self.record(one)?.series()).into_iter();
        all.filter(|it| self.place(one, it) == SnapshotPlace::Undone).max_by_key(RecoverySource::at)
    }

    /// The command that restores a snapshot in its place. It overwrites nothing if a node is free.
    fn restore_command(
        &self,
        one: &MissingVolume,
        backup: &BackupId,
        item: &BackupItem,
        snapshot: &str,
    ) -> String {
        let named = one.id.copy(one.copy.number);
        let nodes = std::iter::once(&one.copy.node).chain(self.inputs.nodes.keys());
        let is_free = |node: &&NodeName| self.inputs.listed(node, &named).is_none();
        let ready = Vec::from_iter(nodes.filter(|node| self.inputs.nodes.contains_key(*node)));
        let place = match (ready.iter().copied().find(is_free), ready.first()) {
            (Some(node), _) => format!(" --node {node}"),
            (None, Some(node)) => format!(" --node {node} --replace"),
            (None, None) => String::new(),
        };
        format!("{} {}{place} --snapshot {snapshot}", backup.command("restore"), item.name)
    }

    /// The last snapshot of a copy that has taken its place in writes which the cluster has lost.
    fn later_copy(
        &self,
        one: &MissingVolume,
        chosen: Option<&RecoverySource<'_>>,
    ) -> Option<RecoveryObstacle> {
        let known = self.record(one)?;
        let since = known.recorded_stamp()?.at;
        let volume = self.state.volumes().get(&one.id)?;
        let mut spares = Vec::from_iter(volume.kept_copies());
        spares.retain(|(copy, _)| **copy != one.copy && !volume.is_assigned(copy));
        let present = |source: &RecoverySource<'_>| {
            let RecoverySource::Snapshot { snapshot, item, .. } = source else { return None };
            spares.iter().map(|(copy, _)| *copy).find(|copy| {
                copy.node.as_str() == snapshot.host
                    && one.id.copy_name(copy.number) == item.name
                    && !self.state.is_gone(volume, copy)
            })
        };
        let mut all = self.snapshots(one, known.series());
        // A later one on the line is taken, unless its copy is still there, with further writes.
        all.retain(|it| {
            self.place(one, it) == SnapshotPlace::Ahead
                || (!self.is_of_other_copy(one, it) && present(it).is_some())
        });
        for series in spares.iter().filter_map(|(_, spare)| spare.series()) {
            if Some(series) != known.series() {
                all.extend(self.snapshots(one, Some(series)));
            }
        }
        all.retain(|it| !it.is_unused() && since < it.at());
        let last = all.into_iter().max_by_key(RecoverySource::at)?;
        let RecoverySource::Snapshot { backup, snapshot, item } = &last else { return None };
        if chosen.is_some_and(|own| snapshot.at < own.at()) {
            return None;
        }
        let id = snapshot.short_id().to_owned();
        let command = match present(&last) {
            Some(copy) => self.state.use_command(&one.id.copy(copy.number), copy.node.as_str()),
            None => self.restore_command(one, backup, item, &id),
        };
        Some(RecoveryObstacle::LaterCopy { id, at: snapshot.at, command })
    }

    /// Whether files with a stamp have no writes that the missing copy has given up.
    fn is_on_line(&self, one: &MissingVolume, stamp: &DataStamp) -> bool {
        let record = self.record(one).and_then(VolumeCopy::recorded_stamp);
        record.is_none_or(|record| !record.has_parted_from(stamp))
    }

    fn offers(&self, one: &MissingVolume) -> Vec<RecoverySource<'i>> {
        let series = self.record(one).and_then(VolumeCopy::series);
        let mut all = self.snapshots(one, series);
        all.retain(|it| (series.is_some() || !it.is_unused()) && !self.is_of_other_copy(one, it));
        all.retain(|it| self.place(one, it) == SnapshotPlace::OnLine);
        let table = self.state.volumes();
        let Some(volume) = table.get(&one.id) else { return all };
        // With the copies of several replicas, only a move shows which one an old copy belongs to.
        let is_only = volume.kept_copies().filter(|(copy, _)| volume.is_assigned(copy)).count() < 2;
        let mut copies = Vec::new();
        for (node, named, old) in table.inactive_copies() {
            if let InactiveStatus::Outdated { since, node: to, volume: moved, is_partial, .. } =
                &old.status
                && !*is_partial
                && old.replica.is_none()
                && CopyId::parse(named, node).0 == one.id
            {
                let stamp = old.stamp.as_ref().and_then(|record| record.written_stamp());
                // The move of a copy that no replica had says nothing of the age of its files.
                let at = match stamp {
                    _ if CopyId::parse(moved, to).1 == one.copy => *since,
                    _ if !is_only => continue,
                    Some(stamp) if !self.is_on_line(one, stamp) => continue,
                    Some(stamp) => stamp.at.min(*since),
                    None => *since,
                };
                copies.push((node.clone(), named.clone(), at, &old.identity));
            }
        }
        for (copy, known) in volume.kept_copies() {
            if let Some(since) = volume.outdated_since(copy)
                && is_only
                && !self.state.is_gone(volume, copy)
            {
                copies.push((copy.node.clone(), one.id.copy(copy.number), since, &known.identity));
            }
        }
        for (node, volume, at, identity) in copies {
            let listed = self.inputs.listed(&node, &volume);
            let is_there = listed.is_some_and(|it| !identity.differs_from(&it.identity));
            let is_silent =
                self.state.node(&node).is_some() && !self.inputs.nodes.contains_key(&node);
            if is_there || is_silent {
                all.push(RecoverySource::Copy { node, volume, at });
            }
        }
        all
    }

    /// A copy that no replica has, and whose age is not known.
    fn spare_copy(&self, one: &MissingVolume) -> Option<RecoveryObstacle> {
        let volume = self.state.volumes().get(&one.id)?;
        let (copy, _) = volume.kept_copies().find(|(copy, _)| {
            **copy != one.copy
                && !volume.is_assigned(copy)
                && volume.outdated_since(copy).is_none()
                && !self.state.is_gone(volume, copy)
        })?;
        let command = self.state.use_command(&one.id.copy(copy.number), copy.node.as_str());
        Some(RecoveryObstacle::SpareCopy { node: copy.node.clone(), command })
    }

    /// A snapshot of an unknown writer that is later than the `chosen` source.
    fn unattributed(
        &self,
        one: &MissingVolume,
        chosen: Option<&RecoverySource<'_>>,
    ) -> Option<RecoveryObstacle> {
        let series = self.record(one).and_then(VolumeCopy::series);
        let is_wanted = |item: &&BackupItem| {
            volume_of(item) == one.id
                && series.map_or(item.project == one.project, |own| own == item.series)
        };
        for (backup, all) in &self.inputs.unattributed {
            for snapshot in all.iter().filter(|it| chosen.is_none_or(|own| own.at() < it.at)) {
                if let Some(item) = snapshot.items.iter().find(is_wanted) {
                    let id = snapshot.short_id().to_owned();
                    let restore = self.restore_command(one, backup, item, &id);
                    return Some(RecoveryObstacle::UnknownWriter { id, restore });
                }
            }
        }
        None
    }

    /// The record of the copy's last snapshot, if no source is as new as that.
    fn unlisted_last(
        &self,
        one: &MissingVolume,
        chosen: &RecoverySource<'_>,
    ) -> Option<&'i CopyBackup> {
        let last = self.record(one)?.backup.as_deref().filter(|last| chosen.at() < last.at)?;
        let all = self.snapshots(one, Some(last.series.as_str()));
        all.iter().all(|it| it.at() < last.at).then_some(last)
    }

    /// Refuses a choice that something unread or ambiguous puts in doubt.
    fn check(
        &self,
        one: &MissingVolume,
        chosen: Option<RecoverySource<'i>>,
    ) -> Result<RecoverySource<'i>, RecoveryObstacle> {
        let last = self.record(one).and_then(|known| known.backup.as_ref());
        // A copy's record has its last snapshot of any backup, unless writes were lost since.
        let lost_at = self.state.volumes().writes_lost_at();
        let is_newest = last.zip(chosen.as_ref()).is_some_and(|(last, chosen)| {
            !last.is_restored && last.at <= chosen.at() && lost_at.is_none_or(|at| at < last.at)
        });
        let mut is_withheld = false;
        for plan in self.state.backup_plans().all() {
            let named = &plan.spec.volumes;
            let is_in_scope = match plan.spec.scope {
                BackupScope::Project => plan.id.project == one.project,
                BackupScope::AllProjects => true,
                BackupScope::Cluster => false,
            };
            let may_have = (is_in_scope && (named.is_empty() || named.contains(&one.id.name)))
                || last.is_some_and(|last| last.backup == plan.id);
            match self.inputs.repositories.get(&plan.id) {
                Some(RepositoryContents::Unreadable(why))
                    if may_have && (plan.is_paused || !is_newest) =>
                {
                    let backup = Box::new(plan.id.clone());
                    return Err(RecoveryObstacle::UnreadRepository { backup, why: why.clone() });
                }
                Some(_) => {}
                None => is_withheld |= may_have,
            }
        }
        let unattributed = self.unattributed(one, chosen.as_ref());
        if let Some(obstacle) = unattributed.or_else(|| self.later_copy(one, chosen.as_ref())) {
            return Err(obstacle);
        }
        let has_series = self.record(one).and_then(VolumeCopy::series).is_some();
        let others = self.snapshots(one, None);
        // The records are older than the repository, and its jobs have changed to another copy since.
        let left =
            chosen.iter().filter(|it| it.is_unused() && last.is_none_or(|last| last.at < it.at()));
        let used = others.iter().filter(|it| chosen.is_none() || !it.is_unused());
        for other in left.chain(used) {
            let RecoverySource::Snapshot { backup, snapshot, item } = other else { continue };
            let is_in_doubt = match &chosen {
                None => true,
                Some(_) if other.is_unused() => true,
                // Without a record of the series, the newest one may be that of an empty copy.
                Some(own @ RecoverySource::Snapshot { .. }) if !has_series => {
                    own.series() != other.series() && !own.succeeds(other, &others)
                }
                Some(own) => own.at() < other.at(),
            };
            if is_in_doubt {
                let restore = self.restore_command(one, backup, item, snapshot.short_id());
                return Err(RecoveryObstacle::OtherSeries { restore });
            }
        }
        let may_be_better = chosen.as_ref().is_none_or(|own| {
            last.is_some_and(|last| {
                last.at > own.at() && !self.inputs.repositories.contains_key(&last.backup)
            })
        });
        if is_withheld && may_be_better {
            return Err(RecoveryObstacle::WithheldRepository);
        }
        let node = &one.copy.node;
        let reset = format!("orch volume reset {} --node {node} -p {}", one.name(), one.project);
        if let Some((at, _)) = self.record(one).and_then(VolumeCopy::stamp_gap)
            && self.inputs.listed(node, &one.id.copy(one.copy.number)).is_some()
            && chosen.as_ref().is_none_or(|own| own.at() <= at)
        {
            return Err(RecoveryObstacle::NewerFiles { node: node.clone(), at, reset });
        }
        let Some(chosen) = chosen else {
            return Err(self.spare_copy(one).unwrap_or_else(|| match self.last_undone(one) {
                Some(RecoverySource::Snapshot { backup, snapshot, item }) => {
                    let restore = self.restore_command(one, backup, item, snapshot.short_id());
                    RecoveryObstacle::OnlyUndone { restore }
                }
                _ => RecoveryObstacle::NoSource { reset },
            }));
        };
        if let Some(node) = chosen.node().filter(|node| !self.inputs.nodes.contains_key(*node)) {
            return Err(RecoveryObstacle::SilentNode(node.clone()));
        }
        if let RecoverySource::Snapshot { backup, snapshot, item } = &chosen {
            if let Some(last) = self.unlisted_last(one, &chosen)
                && last.is_kept(self.state.stamp().at)
                && self.inputs.repositories.contains_key(&last.backup)
            {
                let restore = self.restore_command(one, backup, item, snapshot.short_id());
                let why = last.describe_unlisted();
                return Err(RecoveryObstacle::UnlistedSnapshot { why, restore });
            }
            if let Some(RepositoryContents::Listed { losses, .. }) =
                self.inputs.repositories.get(*backup)
                && let Some(loss) = losses.iter().find(|loss| loss.series == item.series)
                && loss.at < snapshot.at
            {
                let restore = self.restore_command(one, backup, item, &loss.snapshot);
                return Err(RecoveryObstacle::OpenLoss { loss: loss.to_string(), restore });
            }
            let is_in_snapshot = |known: &VolumeCopy| {
                snapshot.items.iter().any(|item| known.series() == Some(item.series.as_str()))
            };
            let mut newer = self.newer_companions(one, snapshot.at).into_iter();
            if let Some((other, _)) = newer.find(|(_, known)| is_in_snapshot(known)) {
                let id = snapshot.short_id();
                let restore =
                    format!("{} NAME --snapshot {id} --replace", backup.command("restore"));
                return Err(RecoveryObstacle::NewerCompanion { other, restore });
            }
        }
        Ok(chosen)
    }

    /// The other volumes of its writers that are still there, unless they were restored to `at`.
    fn newer_companions(
        &self,
        one: &MissingVolume,
        at: Timestamp,
    ) -> Vec<(String, &'i VolumeCopy)> {
        let state = self.state;
        let mut all = Vec::new();
        for (id, volume) in state.volumes().all() {
            for (copy, known) in volume.kept_copies() {
                if !state.is_gone(volume, copy)
                    && !known.backup.as_ref().is_some_and(|it| it.is_restored && it.at == at)
                    && !replicas_of(volume, copy, true).is_disjoint(&one.writers)
                {
                    all.push((id.copy_name(copy.number), known));
                }
            }
        }
        all
    }

    fn warn(
        &mut self,
        one: &MissingVolume,
        chosen: &RecoverySource<'_>,
        all: &[RecoverySource<'_>],
    ) {
        let mut texts = Vec::new();
        texts.extend(self.unlisted_last(one, chosen).map(CopyBackup::describe_unlisted));
        if let Some(newest) =
            all.iter().map(RecoverySource::at).max().filter(|at| *at > chosen.at())
        {
            let at = newest.to_rfc3339();
            texts.push(format!("a source of {at} is newer, but lacks other volumes of its jobs"));
        }
        if let Some((other, _)) = self.newer_companions(one, chosen.at()).first() {
            texts.push(format!("its jobs also have volume {other}, which is of another time"));
        }
        if let Some(own) = chosen.series()
            && let Some(RecoverySource::Snapshot { backup, snapshot, item }) =
                all.iter().find(|other| other.series().is_some_and(|series| series != own))
        {
            texts.push(format!(
                "an earlier copy was last saved at {}; for that: {} {} --snapshot {}",
                snapshot.at.to_rfc3339(),
                backup.command("restore"),
                item.name,
                snapshot.short_id()
            ));
        }
        if matches!(chosen, RecoverySource::Snapshot { snapshot, .. } if snapshot.may_be_torn) {
            texts
                .push("its snapshot may be torn, since files changed while it was read".to_owned());
        }
        if self.state.is_saved_apart(&one.id, &one.project) {
            texts.push("it is live or excluded, so other volumes are of another time".to_owned());
        }
        texts.extend(self.spare_copy(one).map(|spare| spare.to_string()));
        if self.record(one).is_some_and(|known| known.stamp_gap().is_none())
            && one.saved_at.is_none()
            && self.state.node(&one.copy.node).is_some()
        {
            let node = &one.copy.node;
            texts.push(format!("if its disk is only not mounted on {node}, mount that instead"));
        }
        if let Some(RecoverySource::Snapshot { snapshot, .. }) = self.last_undone(one)
            && chosen.at() < snapshot.at
        {
            let id = snapshot.short_id();
            texts.push(format!("snapshot {id} is later, but its writes were given up"));
        }
        let name = one.name();
        self.warnings.extend(texts.into_iter().map(|text| format!("volume {name}: {text}")));
    }
}

/// The sources of volumes that are saved together, by their places among the `offers`.
fn choose_together<'i>(
    places: &[usize],
    offers: &[Vec<RecoverySource<'i>>],
) -> BTreeMap<usize, RecoverySource<'i>> {
    let mut by_moment = BTreeMap::<_, BTreeMap<usize, &RecoverySource<'i>>>::new();
    for place in places {
        for source in &offers[*place] {
            by_moment.entry(source.moment()).or_default().insert(*place, source);
        }
    }
    // Oldest first.
    let moments = Vec::from_iter(by_moment.into_values());
    let mut chosen = BTreeMap::<usize, &RecoverySource<'i>>::new();
    let is_move = |moment: &&BTreeMap<usize, &RecoverySource<'i>>| {
        moment.values().all(|it| it.node().is_some())
    };
    // Each round takes the newest of the snapshots that have the most of the remaining volumes.
    for _ in places {
        let snapshots = moments.iter().filter(|moment| !is_move(moment));
        let best = snapshots.max_by_key(|moment| {
            moment.keys().filter(|place| !chosen.contains_key(*place)).count()
        });
        for (place, source) in best.into_iter().flatten() {
            chosen.entry(*place).or_insert(*source);
        }
    }
    // The copies of a move replace what is older, unless that would divide a snapshot.
    for moment in moments.iter().filter(is_move) {
        let is_better = moment.iter().all(|(place, copy)| {
            chosen.get(place).is_none_or(|old| {
                let mut same = chosen.iter().filter(|(_, other)| other.moment() == old.moment());
                old.at() < copy.at() && same.all(|(other, _)| moment.contains_key(other))
            })
        });
        if is_better {
            chosen.extend(moment.clone());
        }
    }
    for (place, source) in moments.iter().rev().flatten() {
        chosen.entry(*place).or_insert(*source);
    }
    chosen.into_iter().map(|(place, source)| (place, source.clone())).collect()
}
