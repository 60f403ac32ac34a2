//! Live migration: while this server is the leader, it follows the ensemble as an observer and
//! proposes what it receives. All progress is in the replicated state, so that the next leader can
//! resume.

use std::time::Duration;

use futures::FutureExt;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::chunks::{TransactionLots, lot_of};
use super::link::LiveSource;
use super::pipe::Pipe;
use super::verify::{Compared, compare};
use crate::consensus::{Consensus, Consistency, ProposeError};
use crate::jute::txn::begins_epoch;
use crate::limits::ZK_UNVERIFIED_MS;
use crate::model::time::Millis;
use crate::state::znodes::{Comparison, ZkImportPhase, ZkImportStatus, ZkImportStep};
use crate::state::{Command, Rejected, RejectedCode, Request, State};
use orch_zookeeper::observer::{Event, Observer, ObserverError, ids};

/// Delay before reconnecting to the source; it doubles from the first to the last value.
const BACKOFF_FIRST: Duration = Duration::from_millis(100);
const BACKOFF_LAST: Duration = Duration::from_secs(2);
/// Most events of the source processed in one batch. Internal.
const EVENTS_TOGETHER_MAX: usize = 4096;
/// How long the source must lack transactions that the copy has before it counts as truncated. A
/// leader sends transactions to observers before applying them, so an observer that reconnects in
/// between seems to be ahead.
const LOST_FOR: Duration = Duration::from_secs(2);
/// Minimum time between two records of the source's position.
const HEARD_EVERY: Duration = Duration::from_millis(200);
/// Minimum time between two comparisons.
const COMPARE_EVERY: Duration = Duration::from_secs(5);
/// How often the time from a digest mismatch to its comparison may double. It does after each
/// comparison that finds the copies equal while digests still never match: those of a server with an
/// unusual character set say nothing, and each comparison transfers the whole tree. Internal.
const DOUBLED_MAX: u32 = 5;

/// Runs the active live migration while this server is the leader, until `stop`.
pub async fn run(consensus: Consensus, stop: CancellationToken) {
    let mut leadership = consensus.leadership();
    loop {
        let term = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            now = leadership.wait_for(|now| now.ready) => match now {
                Ok(now) => now.term,
                Err(_) => return,
            },
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            over = leadership.wait_for(|now| !now.ready || now.term != term) => {
                if over.is_err() {
                    return;
                }
            }
            () = lead(&consensus, term) => return,
        }
    }
}

/// Name and source of the import to follow.
fn followed(state: &State) -> Option<(String, String)> {
    use ZkImportPhase::{CatchingUp, Copying, Following};
    state.zk_imports().find_map(|(name, import)| {
        let status = &import.status;
        let going = matches!(status.phase, Copying | CatchingUp | Following);
        (status.live && going).then(|| (name.to_owned(), status.source.clone()))
    })
}

async fn lead(consensus: &Consensus, term: u64) {
    let mut views = consensus.news();
    loop {
        let found = match views.wait_for(|view| followed(&view.state).is_some()).await {
            Ok(view) => followed(&view.state),
            Err(_) => return,
        };
        let Some((name, source)) = found else { continue };
        tracing::info!(name, source, "following a ZooKeeper ensemble");
        let same = Some((name.clone(), source.clone()));
        tokio::select! {
            over = views.wait_for(|view| followed(&view.state) != same) => {
                if over.is_err() {
                    return;
                }
                tracing::info!(name, "stopped following the ensemble");
            }
            () = follow(consensus, term, &name, &source) => {}
        }
    }
}

/// Follows the source until a permanent error, or until dropped.
async fn follow(consensus: &Consensus, term: u64, name: &str, source: &str) {
    let driver = match source.parse() {
        Ok(source) => Driver { consensus, term, name, source },
        Err(error) => {
            let unfit = Driver { consensus, term, name, source: LiveSource::default() };
            if let Err(why) = unfit.stop(format!("can't follow the source: {error}")).await {
                tracing::warn!(name, why, "can't record that the migration has stopped");
                tokio::time::sleep(BACKOFF_LAST).await;
            }
            return;
        }
    };
    let mut backoff = BACKOFF_FIRST;
    let mut lost_since: Option<Instant> = None;
    loop {
        let began = Instant::now();
        let (why, is_final) = match driver.follow_once().await {
            End::Passing(why) => {
                lost_since = None;
                (why, false)
            }
            End::Lost(why) => {
                let since = lost_since.get_or_insert_with(Instant::now);
                (why, since.elapsed() >= LOST_FOR)
            }
            End::Fatal(why) => (why, true),
        };
        if is_final {
            tracing::error!(name, why, "the migration has stopped");
            match driver.stop(why).await {
                Ok(()) => return,
                Err(why) => {
                    tracing::warn!(name, why, "can't record that the migration has stopped");
                }
            }
        } else {
            tracing::warn!(name, why, "lost the connection to the ensemble; reconnecting");
        }
        if began.elapsed() > BACKOFF_LAST {
            backoff = BACKOFF_FIRST;
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF_LAST);
    }
}

async fn take_step(
    consensus: &Consensus,
    term: u64,
    name: &str,
    step: ZkImportStep,
) -> Result<(), ProposeError> {
    let command = Command::ImportZk { name: name.to_owned(), step: Box::new(step) };
    consensus.propose_one_in_term(term, Request::from(command)).await.map(drop)
}

/// Why following ended.
enum End {
    /// Temporary error; retry.
    Passing(String),
    /// The source has fewer transactions than the copy. Retry for a while, then stop for the
    /// operator.
    Lost(String),
    /// Permanent error; stop for the operator.
    Fatal(String),
}

fn passing(error: impl std::fmt::Display) -> End {
    End::Passing(error.to_string())
}

/// Classifies a failed or rejected proposal. A missing leader and a changed copy are temporary;
/// invalid or oversized data is permanent.
fn refused(error: ProposeError) -> End {
    let why = error.to_string();
    match error {
        ProposeError::Rejected(Rejected {
            code: RejectedCode::Conflict | RejectedCode::NotFound,
            ..
        })
        | ProposeError::NoLeader(_)
        | ProposeError::Unknown(_)
        | ProposeError::Stopping(_) => End::Passing(why),
        ProposeError::Rejected(_) | ProposeError::TooLarge(_) => End::Fatal(format!(
            "orch can't store data of the source: {why}; change it in the ensemble, then start the \
             migration again with --again"
        )),
    }
}

fn lost(source: i64, copy: i64) -> End {
    End::Lost(format!(
        "the source's last transaction is {source:#x}, but the copy has {copy:#x}: the source lost \
         committed transactions, or is a different ensemble; check it, then abort this migration \
         and start another one"
    ))
}

struct Driver<'d> {
    consensus: &'d Consensus,
    term: u64,
    name: &'d str,
    source: LiveSource,
}

/// Data received over one connection that is not in the state yet.
struct Flow {
    /// Generation of the copy; see `ZkImportStatus::generation`.
    generation: u64,
    /// Newest transaction in the state.
    after: i64,
    /// Newest transaction received.
    last: i64,
    lots: TransactionLots,
    heard: Option<i64>,
    heard_at: Option<Instant>,
    verifying: Option<AbortOnDropHandle<Result<Compared, String>>>,
    compare_at: Instant,
    /// The last comparison found a difference, which another one has to confirm.
    differed: bool,
    /// Comparisons in a row that found no difference although digests did not match, and the number
    /// of matching digests then.
    in_vain: (u32, u64),
}

impl Driver<'_> {
    async fn step(&self, step: ZkImportStep) -> Result<(), End> {
        take_step(self.consensus, self.term, self.name, step).await.map_err(refused)
    }

    /// Records that the migration has stopped.
    async fn stop(&self, reason: String) -> Result<(), String> {
        let Some(ZkImportStatus { generation, .. }) = self.status() else {
            return Err("the import was removed".to_owned());
        };
        let step = ZkImportStep::Stop { generation, reason };
        let taken = take_step(self.consensus, self.term, self.name, step).await;
        taken.map_err(|error| error.to_string())
    }

    fn status(&self) -> Option<ZkImportStatus> {
        let views = self.consensus.views();
        let view = views.borrow();
        view.state.zk_import(self.name).map(|import| import.status.clone())
    }

    /// Follows the source over one connection, starting at the state's last transaction.
    async fn follow_once(&self) -> End {
        match self.try_follow().await {
            Ok(never) => match never {},
            Err(end) => end,
        }
    }

    async fn try_follow(&self) -> Result<std::convert::Infallible, End> {
        let view = self.consensus.read(Consistency::Linearizable).await.map_err(passing)?;
        let import = view.state.zk_import(self.name);
        let import = import.ok_or_else(|| passing("the import was removed"))?;
        let copying = import.status.phase == ZkImportPhase::Copying;
        let last = (!copying).then(|| import.tree.zxid());
        let (generation, proven) = (import.status.generation, import.status.proven);
        // Chunks of an earlier attempt may still arrive, even if none has yet.
        let why = match import.status.next_chunk {
            0 => import.status.reason.clone(),
            _ => "the copy was interrupted before it was complete".to_owned(),
        };
        drop(view);
        let ground = self.consensus.ground();
        let joined = self.source.join(&ground.net, ids::FOLLOWING, last).await;
        let mut observer = joined.map_err(passing)?;
        tracing::info!(name = self.name, from = observer.address(), last, "joined as an observer");
        let last = last.unwrap_or_default();
        let mut flow = Flow {
            generation,
            after: last,
            last,
            lots: TransactionLots::default(),
            heard: None,
            heard_at: None,
            verifying: None,
            compare_at: Instant::now(),
            differed: false,
            in_vain: (0, proven),
        };
        if copying {
            self.begin_anew(&mut flow, why).await?;
        }
        let mut fresh = copying;
        loop {
            let mut event = tokio::select! {
                event = observer.next() => Some(event),
                done = finished(&mut flow.verifying) => {
                    self.compared(&mut flow, done).await?;
                    None
                }
            };
            // Processes all events that are ready as one batch. The batch is limited, so that
            // progress is recorded and comparisons start even if the source never pauses.
            let mut left = EVENTS_TOGETHER_MAX;
            while let Some(now) = event {
                let now = match now {
                    Ok(now) => now,
                    Err(error) => return Err(self.broken(error, &mut flow).await),
                };
                self.take(now, &mut observer, &mut flow, &mut fresh).await?;
                left -= 1;
                event = if left > 0 { observer.next().now_or_never() } else { None };
            }
            self.flush(&mut flow).await?;
            self.tell_heard(&mut flow).await?;
            self.look_at_proof(&mut flow);
        }
    }

    async fn begin_anew(&self, flow: &mut Flow, why: String) -> Result<(), End> {
        self.step(ZkImportStep::Anew { generation: flow.generation, why }).await?;
        let view = self.consensus.read(Consistency::Linearizable).await.map_err(passing)?;
        let import = view.state.zk_import(self.name);
        flow.generation =
            import.ok_or_else(|| passing("the import was removed"))?.status.generation;
        // The running comparison belongs to the previous copy.
        flow.verifying = None;
        Ok(())
    }

    /// Ends a connection. If the source left out transactions, it would do so again: its logs or its
    /// memory have a gap, and the copy has to start over from its tree.
    async fn broken(&self, error: ObserverError, flow: &mut Flow) -> End {
        let ObserverError::Gap { after, found, .. } = error else { return passing(error) };
        let why = format!(
            "the source left out the transactions between {after:#x} and {found:#x}: copying \
             everything again"
        );
        self.start_over(why, flow).await
    }

    /// Discards the copy. The next connection asks for the whole tree.
    async fn start_over(&self, why: String, flow: &mut Flow) -> End {
        match self.begin_anew(flow, why.clone()).await {
            Ok(()) => End::Passing(why),
            Err(end) => end,
        }
    }

    fn pipe(&self, flow: &Flow) -> Pipe {
        Pipe::new(self.consensus.clone(), self.name, flow.generation, 0)
    }

    async fn take(
        &self,
        event: Event,
        observer: &mut Observer,
        flow: &mut Flow,
        fresh: &mut bool,
    ) -> Result<(), End> {
        match event {
            Event::Snapshot { zxid } => {
                if zxid < flow.after && !begins_epoch(flow.after) {
                    return Err(lost(zxid, flow.after));
                }
                if !*fresh {
                    let why = format!(
                        "the source no longer has the transactions after {:#x}: copying everything \
                         again",
                        flow.after
                    );
                    tracing::warn!(name = self.name, why, "restarting the copy");
                    self.begin_anew(flow, why).await?;
                }
                let zxid = self.copy(observer, flow).await?;
                (flow.after, flow.last, *fresh) = (zxid, zxid, false);
            }
            // An epoch's first zxid belongs to no transaction. Leaders of 3.4 say this although
            // nothing was lost.
            Event::Truncate { .. } if begins_epoch(flow.after) => {
                let why = format!(
                    "the source can't continue after {:#x}, where an epoch began: copying \
                     everything again",
                    flow.after
                );
                return Err(self.start_over(why, flow).await);
            }
            Event::Truncate { zxid } => {
                return Err(lost(zxid, flow.after));
            }
            Event::Transaction { zxid, bytes } => {
                let full = flow.lots.add(zxid, &bytes).map_err(|error| {
                    End::Fatal(format!("{error}; make such znodes smaller in the ensemble"))
                })?;
                if let Some(lot) = full {
                    self.apply(flow, lot).await?;
                }
                flow.last = zxid;
            }
            Event::UpToDate { epoch } => {
                self.flush(flow).await?;
                self.step(ZkImportStep::Exact { generation: flow.generation }).await?;
                tracing::info!(
                    name = self.name,
                    epoch,
                    zxid = flow.after,
                    "the copy has caught up"
                );
            }
            Event::Heard { zxid } => flow.heard = Some(zxid),
            Event::Rows(_) | Event::SnapshotEnd { .. } | Event::Diff => {}
        }
        Ok(())
    }

    /// Writes all rows of a snapshot to the log. Returns the last transaction in the copy.
    async fn copy(&self, observer: &mut Observer, flow: &Flow) -> Result<i64, End> {
        let mut pipe = self.pipe(flow);
        let zxid = loop {
            match observer.next().await.map_err(passing)? {
                Event::Rows(rows) => {
                    let lot = lot_of(rows).map_err(|error| {
                        End::Fatal(format!("{error}; make it smaller in the ensemble"))
                    })?;
                    pipe.send(lot).await.map_err(refused)?;
                }
                Event::SnapshotEnd { zxid } => break zxid,
                _ => {}
            }
        };
        pipe.finish().await.map_err(refused)?;
        let generation = flow.generation;
        self.step(ZkImportStep::Copied { generation, zxid, fuzzy: true }).await?;
        Ok(zxid)
    }

    async fn flush(&self, flow: &mut Flow) -> Result<(), End> {
        match flow.lots.take() {
            Some(lot) => self.apply(flow, lot).await,
            None => Ok(()),
        }
    }

    /// Writes a chunk with all transactions up to `flow.last`.
    async fn apply(&self, flow: &mut Flow, bytes: Vec<u8>) -> Result<(), End> {
        let (generation, after) = (flow.generation, flow.after);
        self.step(ZkImportStep::Transactions { generation, after, bytes }).await?;
        flow.after = flow.last;
        Ok(())
    }

    async fn tell_heard(&self, flow: &mut Flow) -> Result<(), End> {
        let lately = flow.heard_at.is_some_and(|at| at.elapsed() < HEARD_EVERY);
        let Some(zxid) = flow.heard.filter(|_| !lately) else { return Ok(()) };
        if flow.after == 0 {
            return Ok(());
        }
        self.step(ZkImportStep::Heard { generation: flow.generation, zxid }).await?;
        flow.heard = None;
        flow.heard_at = Some(Instant::now());
        Ok(())
    }

    /// Starts a comparison if one was requested, or if a digest mismatch has lasted too long. A
    /// short mismatch proves nothing: ZooKeeper writes some wrong digests itself.
    fn look_at_proof(&self, flow: &mut Flow) {
        if flow.verifying.is_some() || Instant::now() < flow.compare_at {
            return;
        }
        let Some(status) = self.status() else { return };
        if status.phase != ZkImportPhase::Following {
            return;
        }
        if status.proven > flow.in_vain.1 {
            flow.in_vain = (0, status.proven);
        }
        let patience = Millis(ZK_UNVERIFIED_MS << flow.in_vain.0.min(DOUBLED_MAX));
        let unverified = status
            .unverified_at
            .is_some_and(|since| self.consensus.state_time().since(since) >= patience);
        if !unverified && !flow.differed && status.compare_since.is_none() {
            return;
        }
        tracing::info!(name = self.name, unverified, "comparing the copy with a second one");
        let (ground, views) = (self.consensus.ground().clone(), self.consensus.views());
        let task: JoinHandle<_> =
            tokio::spawn(compare(ground, self.source.clone(), self.name.to_owned(), views));
        flow.verifying = Some(AbortOnDropHandle::new(task));
        flow.compare_at = Instant::now() + COMPARE_EVERY;
    }

    async fn compared(
        &self,
        flow: &mut Flow,
        outcome: Result<Compared, String>,
    ) -> Result<(), End> {
        let Compared { zxid, outcome: Comparison { difference, pzxids } } = match outcome {
            Ok(compared) => compared,
            Err(why) => {
                tracing::warn!(name = self.name, why, "can't compare the copy; trying again soon");
                return Ok(());
            }
        };
        tracing::info!(name = self.name, zxid, ?difference, "comparison finished");
        // The fresh copy may be the wrong one, and stopping would cost another copy at least.
        if difference.is_some() && !std::mem::replace(&mut flow.differed, true) {
            flow.compare_at = Instant::now();
            return Ok(());
        }
        flow.differed = false;
        let unverified = self.status().is_some_and(|status| status.unverified_at.is_some());
        flow.in_vain.0 += u32::from(unverified);
        let generation = flow.generation;
        self.step(ZkImportStep::Compared { generation, zxid, difference, pzxids }).await
    }
}

/// Waits for the running comparison, if any.
async fn finished(
    verifying: &mut Option<AbortOnDropHandle<Result<Compared, String>>>,
) -> Result<Compared, String> {
    let Some(task) = verifying else { return std::future::pending().await };
    let outcome = task.await;
    *verifying = None;
    outcome.unwrap_or_else(|error| Err(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_may_work_the_next_time_is_tried_again() {
        let rejected =
            |code| refused(ProposeError::Rejected(Rejected::new(code, "0x5 (node \"/a\")")));
        for end in [
            refused(ProposeError::NoLeader(String::new())),
            refused(ProposeError::Unknown(String::new())),
            refused(ProposeError::Stopping(String::new())),
            rejected(RejectedCode::Conflict),
            rejected(RejectedCode::NotFound),
        ] {
            assert!(matches!(end, End::Passing(_)));
        }
        for end in [
            rejected(RejectedCode::Invalid),
            rejected(RejectedCode::TooLarge),
            refused(ProposeError::TooLarge("0x5 (node \"/a\")".to_owned())),
        ] {
            assert!(matches!(end, End::Fatal(why) if why.contains("0x5 (node \"/a\")")));
        }
    }
}
