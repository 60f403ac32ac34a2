//! An upload, whose steps are taken by the server that has its client.

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::steps::{VolumeSteps, stop_step};
use crate::consensus::Consensus;
use crate::limits::SESSION_CHUNK_BYTES;
use crate::operation::OperationAttempt;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{StdinEnd, VolumeAction};
use crate::state::Command;
use crate::state::volumes::{
    OperationChange, OperationPhase, OperationProgress, OperationResult, OperationStep,
};
use crate::{AgentCall, AgentCallError, OperationError, SessionOpener};

/// The attempt in which an upload starts. Any later one stops it.
const ATTEMPT: u64 = 1;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Why an upload was stopped.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    #[error(transparent)]
    Agent(#[from] AgentCallError),
    /// The client's file has ended early.
    #[error("incomplete tar stream: {0}")]
    Archive(String),
    #[error(transparent)]
    Operation(#[from] OperationError),
}

/// Stops the record with its step, if it has one when it is dropped.
struct UploadGuard {
    consensus: Consensus,
    id: u64,
    stop: Option<OperationStep>,
}

impl Drop for UploadGuard {
    fn drop(&mut self) {
        let Some(step) = self.stop.take() else { return };
        let Ok(runtime) = Handle::try_current() else { return };
        let stop = Command::from(OperationChange::Step { id: self.id, attempt: ATTEMPT, step });
        let consensus = self.consensus.clone();
        runtime.spawn(async move {
            // If this fails, the leader stops the record at its deadline.
            let _ = consensus.propose(stop.into()).await;
        });
    }
}

/// Sends an archive of `total` bytes, or 0 if that is unknown, to the agent of the upload `id`, and
/// takes the steps of that record. Dropping the future stops the record.
///
/// # Errors
/// Why the record is being stopped. It still ends as done if the agent has replaced the volume.
pub async fn relay_upload<E: Display>(
    agents: &dyn SessionOpener,
    consensus: &Consensus,
    id: u64,
    total: u64,
    archive: &mut (impl Stream<Item = Result<Bytes, E>> + Unpin + Send),
) -> Result<(), UploadError> {
    let stop = Some(OperationStep::Stop("its client has disconnected".to_owned()));
    let mut guard = UploadGuard { consensus: consensus.clone(), id, stop };
    let attempt = OperationAttempt::new(consensus.clone(), ATTEMPT);
    attempt.wait_for(|state| state.volumes().operation(id).is_some()).await;
    let one = attempt.state().volumes().operation(id).cloned();
    let one = one.filter(|one| one.attempt == ATTEMPT && one.phase == OperationPhase::Running);
    let one = one.ok_or_else(|| OperationError::Failed(format!("upload {id} was stopped")))?;
    let steps = VolumeSteps { agents, attempt: &attempt, one: &one, place: 0 };
    let sent = AtomicU64::new(0);
    let ended = tokio::select! {
        biased;
        ended = relay(&steps, archive, &sent) => ended,
        ended = report(&steps, &sent, total) => ended.map_err(UploadError::from),
    };
    guard.stop = ended.as_ref().err().map(|error| match error {
        UploadError::Agent(error) => stop_step(error),
        other => OperationStep::Stop(other.to_string()),
    });
    drop(guard);
    ended
}

async fn relay<E: Display>(
    steps: &VolumeSteps<'_>,
    archive: &mut (impl Stream<Item = Result<Bytes, E>> + Unpin + Send),
    sent: &AtomicU64,
) -> Result<(), UploadError> {
    steps.attempt.wait_for(|state| state.operation_holder(steps.one).is_none()).await;
    let finding = steps.inspect().await?;
    let kind = Kind::Volume(steps.request(VolumeAction::Restore));
    let mut call = AgentCall::on_node(steps, steps.node(), kind).await?;
    let Frame::Opened(_) = call.next_frame().await? else {
        return Err(AgentCallError::NoResponse.into());
    };
    let input = call.input();
    let send = async {
        while let Some(bytes) = archive.next().await {
            let mut bytes = bytes.map_err(|error| UploadError::Archive(error.to_string()))?;
            while !bytes.is_empty() {
                let piece = bytes.split_to(bytes.len().min(SESSION_CHUNK_BYTES));
                sent.fetch_add(piece.len() as u64, Relaxed);
                input.send(Frame::Stdin(piece)).await;
            }
        }
        Ok::<_, UploadError>(())
    };
    tokio::select! {
        biased;
        early = call.next_frame() => {
            return Err(early.err().unwrap_or(AgentCallError::NoResponse).into());
        }
        done = send => done?,
    }
    // The agent changes nothing without the end of the archive.
    steps.begin(&finding).await?;
    input.send(Frame::StdinEnd(StdinEnd {})).await;
    match call.next_frame().await {
        Ok(Frame::Exit(_)) => {}
        Ok(_) => return Err(AgentCallError::NoResponse.into()),
        Err(error) => return Err(error.into()),
    }
    drop(call);
    Ok(steps.record(steps.list().await?, OperationResult::default()).await?)
}

/// Shows the leader that the client is still there, until the record no longer runs.
async fn report(
    steps: &VolumeSteps<'_>,
    sent: &AtomicU64,
    total: u64,
) -> Result<(), OperationError> {
    let id = steps.one.id;
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let progress = OperationProgress { done: sent.load(Relaxed), total };
        // A change of the leader does not end it, and the state shows what a refusal means.
        let _ = steps.step(OperationStep::Progress(progress)).await;
        let phase = steps.attempt.state().volumes().operation(id).map(|one| one.phase);
        match phase {
            Some(OperationPhase::Running) => {}
            Some(OperationPhase::Done) => return Ok(()),
            _ => return Err(OperationError::Failed(format!("upload {id} was stopped"))),
        }
    }
}
