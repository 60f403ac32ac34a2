//! Chooses the replicas of a service that a deployment replaces next.

use std::collections::BTreeMap;

use super::ServicePass;
use crate::deployments::DeploymentMode;
use crate::model::jobs::allocation::{Allocation, StopReason};
use crate::model::jobs::job::UpdateOrder;
use crate::replacements::ReplacementReadiness;
use crate::slots::ReplicaSlot;

impl<'s> ServicePass<'_, 's> {
    /// Takes the next steps of the deployment, as far as enough replicas stay ready.
    pub(super) fn advance_deployment(&mut self, slots: &mut BTreeMap<u32, ReplicaSlot<'s>>) {
        let rolling = match self.mode {
            DeploymentMode::Keep => return,
            DeploymentMode::Beside(_) => false,
            DeploymentMode::Roll | DeploymentMode::Switched { .. } => true,
        };
        let mut turns: Vec<u32> = slots
            .iter()
            .filter(|(_, slot)| slot.new.is_empty() && !slot.old.is_empty())
            .map(|(index, _)| *index)
            .collect();
        if let DeploymentMode::Beside(count) = self.mode {
            turns.retain(|index| *index < count);
        }
        // Replicas that have to leave their node first, those last whose images can't be had.
        turns.sort_by_key(|index| {
            let leaves = |alloc: &Allocation| self.move_reason(alloc).is_some();
            let slot = &slots[index];
            let waits = self.pass.waits_for_images(self.id, *index, self.job.current().version);
            (waits, !slot.old.iter().any(|alloc| leaves(alloc)), *index)
        });
        let limits = self.job.unavailable_and_surge(self.desired);
        if let (DeploymentMode::Roll, (1.., 1..)) = (self.mode, limits) {
            return self.roll_mixed(slots, turns, limits);
        }
        // For other replicas of the job: no node can take them.
        let mut no_capacity = false;
        // So many have their images fetched while others are being replaced.
        let mut ahead = self.max_parallel().saturating_mul(2);
        for index in turns {
            let Some(slot) = slots.get_mut(&index) else { continue };
            if self.is_delayed(index, slot, true) {
                continue;
            }
            let Some(old) = slot.old.iter().copied().max_by_key(|a| (a.available(), a.id)) else {
                continue;
            };
            let version = self.job.current().version;
            if !rolling {
                self.request_placement(index, slot, version, Some(old));
                continue;
            }
            let order = match self.mode {
                // The old set is kept.
                DeploymentMode::Switched { old_until: None } => UpdateOrder::StartFirst,
                _ => self.job.order(),
            };
            let can_proceed = self.can_update_more();
            if ahead == 0 || (!can_proceed && order == UpdateOrder::StartFirst) {
                break;
            }
            match order {
                UpdateOrder::StartFirst => {
                    self.in_flight += 1;
                    self.request_placement(index, slot, version, Some(old));
                }
                UpdateOrder::StopFirst => {
                    if !self.can_place_replacement(index) || no_capacity {
                        continue;
                    }
                    let request = self.placement_request(index, slot, version, Some(old));
                    let readiness = self.pass.prepare_replacement(&request);
                    no_capacity = readiness == ReplacementReadiness::NoCapacity
                        && request.is_interchangeable(self.pass.state);
                    ahead = ahead.saturating_sub(u32::from(
                        !can_proceed || readiness != ReplacementReadiness::Ready,
                    ));
                    if can_proceed
                        && readiness == ReplacementReadiness::Ready
                        && self.may_stop(slot, old)
                    {
                        self.in_flight += 1;
                        self.stop(slot, old, StopReason::Updated);
                    }
                }
            }
        }
    }

    /// Replaces some replicas stop-first, and others start-first. Stops come first: on a full
    /// cluster only they make progress, also for the last replica.
    fn roll_mixed(
        &mut self,
        slots: &mut BTreeMap<u32, ReplicaSlot<'s>>,
        turns: Vec<u32>,
        (unavailable, surge): (u32, u32),
    ) {
        let mut stops =
            unavailable.saturating_sub(self.in_flight.saturating_sub(self.replacements));
        let mut starts = surge.saturating_sub(self.replacements);
        let version = self.job.current().version;
        for index in turns {
            if stops + starts == 0 {
                break;
            }
            let Some(slot) = slots.get_mut(&index) else { break };
            let old = slot.old.iter().copied().max_by_key(|alloc| (alloc.available(), alloc.id));
            let Some(old) = old else { continue };
            if self.is_delayed(index, slot, true) {
                continue;
            }
            if stops > 0 && self.can_place_replacement(index) {
                stops -= 1;
                let request = self.placement_request(index, slot, version, Some(old));
                if self.pass.prepare_replacement(&request) != ReplacementReadiness::Ready {
                    continue;
                }
                if self.may_stop(slot, old) {
                    self.stop(slot, old, StopReason::Updated);
                    continue;
                }
            }
            if starts > 0 {
                starts -= 1;
                self.request_placement(index, slot, version, Some(old));
            }
        }
    }
}
