//! The steps of an attempt for one volume of a record, and its calls to the record's agent, which
//! all carry the fence.

use futures::future::BoxFuture;

use crate::model::name::NodeName;
use crate::model::volumes::volume::VolumeIdentity;
use crate::operation::OperationAttempt;
use crate::rpc::AgentErrorCode;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{
    EngineVolume, OperationFence, SessionRequest, TransferAction, VolumeAction, VolumeEffect,
    VolumeRequest,
};
use crate::state::volumes::{
    FoundVolume, ListedMark, OperationFault, OperationKind, OperationRecord, OperationResult,
    OperationSource, OperationStep, OperationVolume, OperationVolumeStatus,
};
use crate::volumes::inspection::id_of;
use crate::volumes::listings::{found_volume, newest_mark, request_listing, stamp_of};
use crate::volumes::transfer::{TransferSession, request};
use crate::{
    AgentCall, AgentCallError, OperationError, SessionChannels, SessionError, SessionOpener,
};

pub(super) struct VolumeSteps<'a> {
    pub(super) agents: &'a dyn SessionOpener,
    pub(super) attempt: &'a OperationAttempt,
    /// The record when the attempt began.
    pub(super) one: &'a OperationRecord,
    pub(super) place: usize,
}

/// A volume on which no earlier attempt works.
pub(super) struct VolumeFinding {
    pub(super) listed: Option<EngineVolume>,
    pub(super) effect: VolumeEffect,
}

/// The step that stops a record after a call, and keeps the kind of the agent's answer.
pub(super) fn stop_step(error: &AgentCallError) -> OperationStep {
    let fault = match error {
        AgentCallError::Reported { code: AgentErrorCode::NotFound, .. } => OperationFault::NotFound,
        AgentCallError::Reported { code: AgentErrorCode::Refused, .. } => OperationFault::Refused,
        _ if error.is_passing() => return OperationStep::Stop(error.to_string()),
        _ => OperationFault::Failed,
    };
    OperationStep::Fail(fault, error.to_string())
}

impl SessionOpener for VolumeSteps<'_> {
    fn open(
        &self,
        mut request: SessionRequest,
    ) -> BoxFuture<'_, Result<SessionChannels, SessionError>> {
        if request.node == self.node().as_str() {
            request.fence = Some(OperationFence {
                cluster_id: self.attempt.state().cluster_id(),
                operation: self.one.id,
                attempt: self.one.attempt,
                place: self.place as u32,
                is_waiting: self.is_waiting(),
            });
        }
        self.agents.open(request)
    }
}

impl VolumeSteps<'_> {
    pub(super) fn node(&self) -> &NodeName {
        &self.one.order.node
    }

    pub(super) fn part(&self) -> &OperationVolume {
        &self.one.order.volumes[self.place]
    }

    pub(super) fn is_removal(&self) -> bool {
        self.one.order.kind == OperationKind::Removal
    }

    /// Reads the current state, since an agent that has restarted takes it as proof.
    pub(super) fn is_waiting(&self) -> bool {
        let state = self.attempt.state();
        let known = state.volumes().operation(self.one.id);
        let part = known.and_then(|one| one.order.volumes.get(self.place));
        part.is_some_and(|part| part.status == OperationVolumeStatus::Waiting)
    }

    pub(super) async fn step(&self, step: OperationStep) -> Result<(), OperationError> {
        self.attempt.propose(step.of(self.one).into()).await
    }

    pub(super) fn request(&self, action: VolumeAction) -> VolumeRequest {
        VolumeRequest {
            action: action.into(),
            name: self.part().volume.name.clone(),
            project: self.one.order.project.to_string(),
            process: self.part().volume.is_process,
            ..VolumeRequest::default()
        }
    }

    /// Ends the agent's work for earlier attempts, and asks what that has done.
    pub(super) async fn inspect(&self) -> Result<VolumeFinding, OperationError> {
        let is_waiting = self.is_waiting();
        let mut finding = self.list().await?;
        // The volume of a process is removed in one step, so one that is listed is whole.
        let is_kept = self.is_removal() && finding.listed.as_ref().is_some_and(|it| it.process);
        if is_waiting || is_kept || self.part().is_in_place(self.node()) {
            finding.effect = VolumeEffect::Unchanged;
        }
        Ok(finding)
    }

    pub(super) async fn list(&self) -> Result<VolumeFinding, OperationError> {
        let node = self.node();
        let volume = &self.part().volume;
        let mut asked = self.request(VolumeAction::List);
        // Any listing may be the one that is recorded, so each has a stamp of the current contents.
        if !self.is_removal() && self.part().anonymous.is_none() {
            asked.changed.push(volume.name.clone());
        }
        let listing = request_listing(self, node, asked).await;
        let listing = listing.map_err(|why| {
            OperationError::Interrupted(format!(
                "can't list volume {} on {node}: {why}",
                volume.name
            ))
        })?;
        let effect = listing.effect();
        let listed = listing.volumes.into_iter().find(|one| id_of(one) == *volume);
        Ok(VolumeFinding { listed, effect })
    }

    /// Whether only the record is lacking. The agent does not keep the paths that a damaged
    /// snapshot has lost, so such a restore is repeated.
    pub(super) fn is_complete(&self, finding: &VolumeFinding) -> bool {
        if self.is_removal() {
            return finding.listed.is_none();
        }
        let source = &self.part().source;
        let may_lack =
            matches!(source, Some(OperationSource::Snapshot(from)) if from.allow_damaged);
        finding.effect == VolumeEffect::Written && finding.listed.is_some() && !may_lack
    }

    /// Records that the volume may change from now on, unless somebody else has created it.
    pub(super) async fn begin(&self, finding: &VolumeFinding) -> Result<(), OperationError> {
        let part = self.part();
        let is_foreign = finding.listed.is_some() && finding.effect == VolumeEffect::Unchanged;
        if is_foreign && !part.exists && !part.is_in_place(self.node()) {
            return Err(OperationError::Failed(format!(
                "volume {} was created on {} meanwhile; nothing was changed",
                part.volume.name,
                self.node()
            )));
        }
        self.step(OperationStep::Begin(self.place)).await
    }

    /// Records the volume as it is listed. A refusal is final.
    pub(super) async fn record(
        &self,
        finding: VolumeFinding,
        mut result: OperationResult,
    ) -> Result<(), OperationError> {
        result.found = finding.listed.map(|one| {
            let mark = newest_mark(&one).map(ListedMark::Newest);
            let stamp = stamp_of(&self.attempt.state(), &one);
            FoundVolume { mark, stamp, ..found_volume(one, self.one.order.project.clone()) }
        });
        let step = OperationStep::Written(self.place, Box::new(result));
        self.attempt.conclude(step.of(self.one).into()).await
    }

    /// Has the agent remove the volume.
    pub(super) async fn remove(&self) -> Result<(), AgentCallError> {
        let kind = Kind::Volume(self.request(VolumeAction::Remove));
        match AgentCall::on_node(self, self.node(), kind).await?.next_frame().await? {
            Frame::Exit(_) => Ok(()),
            _ => Err(AgentCallError::NoResponse),
        }
    }

    /// The identity of a copy from another node. It is the same in each attempt, so that the next
    /// one continues with what the node has.
    pub(super) fn copy_identity(&self) -> VolumeIdentity {
        let cluster = self.attempt.state().cluster_id();
        VolumeIdentity::assigned(&format!("recovered-{cluster:x}-{}-{}", self.one.id, self.place))
    }

    /// Removes an unfinished copy, which could have the name of a lost one. Returns whether it has.
    async fn discard_copy(&self, finding: &VolumeFinding) -> bool {
        let identity = self.copy_identity();
        let is_own = finding.listed.as_ref().is_some_and(|found| found.identity == identity.0);
        if !is_own || self.part().exists {
            return false;
        }
        let discard = request(TransferAction::Discard, &self.part().volume, &identity);
        TransferSession::open(self, self.node(), discard).await.is_ok()
    }

    /// Records what has become of the volume of a record that is stopping.
    pub(super) async fn settle(&self) -> Result<(), OperationError> {
        let finding = self.inspect().await?;
        if self.is_waiting() {
            return Ok(());
        }
        if self.is_complete(&finding) {
            return match self.record(finding, OperationResult::default()).await {
                // The volume counts as changed.
                Err(OperationError::Failed(_)) => Ok(()),
                recorded => recorded,
            };
        }
        if finding.effect == VolumeEffect::Unchanged || self.discard_copy(&finding).await {
            self.step(OperationStep::Unchanged(self.place)).await?;
        }
        Ok(())
    }
}
