//! One agent stream: receives heartbeats, and proposes reports in batches.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures::future::{BoxFuture, OptionFuture};
use futures::{FutureExt as _, Stream};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::hub::{HubEvent, ImageFetchResult, LastHeartbeat, RegisteredAgent};
use super::reports::NodeReports;
use super::service::from_propose;
use super::validate;
use crate::consensus::ProposeError;
use crate::handle::Inner;
use crate::limits::{
    HEARTBEAT_ALLOCS_MAX, HEARTBEAT_STARTS_MAX, MESSAGE_BYTES_MAX, REPORTS_PER_MESSAGE_MAX,
    REPORTS_PER_PROPOSAL_BYTES, REPORTS_PER_PROPOSAL_MAX, REPORTS_WAITING_BYTES_MAX,
};
use crate::model::jobs::allocation::AllocReport;
use crate::model::name::{AllocId, NodeName};
use crate::model::nodes::node::{NodeSpec, NodeState};
use crate::model::reason::Reason;
use crate::model::time::Timestamp;
use crate::planner::NodeImages;
use crate::rpc::v1::from_agent;
use crate::rpc::v1::to_agent::Message;
use crate::rpc::{digest, v1};
use crate::state::Command;
use crate::state::machine::query::prefetch;

/// The messages for the agent, until the stream is ended with a status.
pub(crate) fn outbound_stream(
    queue: mpsc::Receiver<Box<Message>>,
    ended: oneshot::Receiver<Status>,
) -> impl Stream<Item = Result<v1::ToAgent, Status>> + Send {
    futures::stream::unfold(Some((queue, ended)), |open| async {
        let (mut queue, mut ended) = open?;
        tokio::select! {
            biased;
            status = &mut ended => {
                let status = status.unwrap_or_else(|_| Status::unavailable("stream closed"));
                Some((Err(status), None))
            }
            message = queue.recv() => {
                Some((Ok(v1::ToAgent { message: Some(*message?) }), Some((queue, ended))))
            }
        }
    })
}

/// A queued report.
#[derive(Debug)]
struct QueuedReport {
    report: AllocReport,
    bytes: usize,
    /// Set on the last report of a message, to acknowledge everything up to it.
    ack: Option<u64>,
}

/// Queued reports in order, to be split into proposals.
#[derive(Debug, Default)]
struct ReportQueue {
    waiting: VecDeque<QueuedReport>,
    bytes: usize,
    /// Messages behind those. Decoded, they would take ten times the memory.
    encoded: VecDeque<v1::Reports>,
}

/// Reports to propose together, and the sequence number to acknowledge afterwards.
#[derive(Debug, PartialEq, Eq)]
struct ReportBatch {
    reports: Vec<AllocReport>,
    ack: Option<u64>,
}

fn encoded_bytes(message: &v1::Reports) -> usize {
    message.reports.iter().map(|report| size_of_val(report) + report.len()).sum()
}

impl ReportQueue {
    fn push_encoded(&mut self, message: v1::Reports) {
        self.bytes += encoded_bytes(&message);
        self.encoded.push_back(message);
    }

    /// The number of encoded reports, up to those of one proposal.
    fn encoded_count(&self) -> usize {
        let first = self.encoded.iter().take(REPORTS_PER_PROPOSAL_MAX);
        first.map(|message| message.reports.len()).sum::<usize>().min(REPORTS_PER_PROPOSAL_MAX)
    }

    /// Decodes whole messages until at least `count` reports wait.
    fn decode(&mut self, count: usize) -> Result<(), Status> {
        while self.waiting.len() < count
            && let Some(message) = self.encoded.pop_front()
        {
            self.bytes -= encoded_bytes(&message);
            self.push(message.sequence, validate::reports(&message)?);
        }
        Ok(())
    }

    fn push(&mut self, sequence: u64, reports: Vec<(AllocReport, usize)>) {
        let count = reports.len();
        for (number, (report, bytes)) in reports.into_iter().enumerate() {
            let ack = (number + 1 == count).then_some(sequence);
            self.bytes += bytes;
            self.waiting.push_back(QueuedReport { report, bytes, ack });
        }
    }

    fn is_full(&self) -> bool {
        self.bytes >= REPORTS_WAITING_BYTES_MAX
    }

    /// The next proposal. Of several reports on one allocation only the last is used, since each is
    /// complete.
    fn next(&mut self) -> Option<ReportBatch> {
        let mut latest: BTreeMap<AllocId, AllocReport> = BTreeMap::new();
        let mut bytes = 0;
        let mut ack = None;
        // A task with exits is as much work to apply as a whole report.
        let mut exited = 0;
        while let Some(first) = self.waiting.front() {
            let is_full = latest.len().max(exited) >= REPORTS_PER_PROPOSAL_MAX;
            if is_full || (bytes > 0 && bytes + first.bytes > REPORTS_PER_PROPOSAL_BYTES) {
                break;
            }
            bytes += first.bytes;
            exited += first.report.tasks.values().filter(|task| task.exits.is_some()).count();
            ack = first.ack.or(ack);
            if let Some(first) = self.waiting.pop_front() {
                latest.insert(first.report.id, first.report);
            }
        }
        self.bytes -= bytes;
        if self.waiting.is_empty() {
            // Or each stream would keep the memory of its largest message.
            self.waiting.shrink_to_fit();
        }
        (bytes > 0).then(|| ReportBatch { reports: latest.into_values().collect(), ack })
    }
}

type InFlight = BoxFuture<'static, (Option<u64>, Result<(), ProposeError>)>;

/// Reads the messages of one agent.
pub(crate) struct AgentReader {
    inner: Arc<Inner>,
    /// The last proposal that followed from a heartbeat.
    heartbeat_proposal: Option<tokio::task::JoinHandle<()>>,
    node: NodeName,
    agent_id: u64,
    /// The term in which the agent connected. A report must never be applied after those that the
    /// agent sends to a later leader, since it would override them.
    term: u64,
    last_heartbeat: watch::Sender<LastHeartbeat>,
    out: mpsc::Sender<Box<Message>>,
    closed: CancellationToken,
    backlog: ReportQueue,
    leaving: bool,
}

impl AgentReader {
    pub(crate) fn new(
        inner: Arc<Inner>,
        spec: NodeSpec,
        term: u64,
        last_heartbeat: watch::Sender<LastHeartbeat>,
        out: mpsc::Sender<Box<Message>>,
        over: CancellationToken,
    ) -> Self {
        let backlog = ReportQueue::default();
        Self {
            inner,
            heartbeat_proposal: None,
            node: spec.name,
            agent_id: spec.agent_id,
            term,
            last_heartbeat,
            out,
            closed: over,
            backlog,
            leaving: false,
        }
    }

    /// Connects the agent, reports the result to `attached`, and reads until either side ends the
    /// stream.
    pub(crate) async fn run(
        mut self,
        attach: RegisteredAgent,
        attached: oneshot::Sender<Result<(), Status>>,
        inbound: Streaming<v1::FromAgent>,
    ) {
        let over = self.closed.clone();
        let out = self.out.clone();
        let answer = self.inner.call_hub(|reply| HubEvent::Connect(Box::new(attach), reply)).await;
        let line = match answer {
            Some(Ok(line)) => line,
            Some(Err(status)) => {
                let _ = attached.send(Err(status));
                return;
            }
            None => return,
        };
        // If the receiver is gone, so is the other end of the queue.
        let _ = attached.send(Ok(()));
        let status = tokio::select! {
            biased;
            () = over.cancelled() => return,
            () = out.closed() => Status::cancelled("the agent disconnected"),
            status = self.read(inbound) => status,
        };
        let event = HubEvent::Disconnect { node: self.node, stream_id: line, status };
        // Without the hub there are no streams.
        let _ = self.inner.hub.send(event).await;
    }

    async fn read(&mut self, mut inbound: Streaming<v1::FromAgent>) -> Status {
        let mut in_flight: OptionFuture<InFlight> = None.into();
        let mut acquiring: OptionFuture<BoxFuture<'static, _>> = None.into();
        let mut permit: Option<OwnedSemaphorePermit> = None;
        let mut busy = false;
        loop {
            if !busy && let Some(proposal) = self.backlog.next() {
                in_flight = Some(self.propose(proposal)).into();
                busy = true;
            }
            if !busy {
                drop(permit.take());
                if let count @ 1.. = self.backlog.encoded_count() {
                    let permits = self.inner.report_permits.clone();
                    acquiring = Some(permits.acquire_many_owned(count as u32).boxed()).into();
                    busy = true;
                }
            }
            if self.leaving && !busy {
                return self.leave().await;
            }
            tokio::select! {
                biased;
                Some((ack, outcome)) = &mut in_flight, if busy => {
                    busy = false;
                    in_flight = None.into();
                    if let Err(error) = outcome {
                        return from_propose(error);
                    }
                    if let Some(sequence) = ack {
                        let ack = v1::ReportsAck { sequence, differing: Vec::new() };
                        if let Err(status) = self.send(Message::ReportsAck(ack)) {
                            return status;
                        }
                    }
                }
                Some(acquired) = &mut acquiring, if busy => {
                    busy = false;
                    acquiring = None.into();
                    // The semaphore is never closed.
                    permit = Result::ok(acquired);
                    let count = permit.as_ref().map_or(1, OwnedSemaphorePermit::num_permits);
                    if let Err(status) = self.backlog.decode(count) {
                        return status;
                    }
                }
                // Its heartbeats wait behind the reports that this server can't take yet.
                () = tokio::time::sleep(self.inner.config.heartbeat.as_duration()), if self.backlog.is_full() => {
                    self.last_heartbeat.send_modify(|last| last.at = Instant::now());
                }
                message = inbound.message(), if !self.leaving && !self.backlog.is_full() => {
                    let message = match message {
                        Ok(Some(v1::FromAgent { message: Some(message) })) => message,
                        Ok(Some(_)) => {
                            return Status::invalid_argument("unknown message type");
                        }
                        Ok(None) => return Status::cancelled("the agent closed its stream"),
                        Err(status) => return status,
                    };
                    if let Err(status) = self.handle(message) {
                        return status;
                    }
                }
            }
        }
    }

    fn handle(&mut self, message: from_agent::Message) -> Result<(), Status> {
        match message {
            from_agent::Message::Hello(_) => {
                Err(Status::invalid_argument("unexpected hello: only the first message can be one"))
            }
            from_agent::Message::Heartbeat(heartbeat) => {
                let mut stats = heartbeat.stats;
                if let Some(stats) = &mut stats {
                    self.record_fault(std::mem::take(&mut stats.fault));
                }
                let clock = stats.as_ref().map(|stats| stats.clock_ms).filter(|clock| *clock > 0);
                self.inner.consensus.record_agent_clock(&self.node, clock.map(Timestamp));
                for millis in stats.iter().flat_map(|s| &s.start_millis).take(HEARTBEAT_STARTS_MAX)
                {
                    let seconds = f64::from(*millis) / 1000.0;
                    self.inner.metrics.agent_start_seconds.observe(seconds);
                }
                self.last_heartbeat.send_modify(|last_heartbeat| {
                    last_heartbeat.at = Instant::now();
                    last_heartbeat.sequence = heartbeat.sequence;
                    if let Some(mut stats) = stats {
                        stats.allocs.truncate(HEARTBEAT_ALLOCS_MAX);
                        stats.allocs.shrink_to_fit();
                        last_heartbeat.stats =
                            Some(v1::NodeStats { start_millis: Vec::new(), ..stats });
                    }
                });
                let sequence = heartbeat.sequence;
                self.send(Message::Heartbeat(v1::HeartbeatReply { sequence }))
            }
            from_agent::Message::Reports(message) => {
                self.last_heartbeat
                    .send_modify(|last_heartbeat| last_heartbeat.at = Instant::now());
                if message.reports.is_empty() {
                    return Err(Status::invalid_argument("a reports message must contain reports"));
                }
                self.backlog.push_encoded(message);
                Ok(())
            }
            // Needs no place in the queue: the agent's last reports on these were acknowledged.
            from_agent::Message::ReportDigests(v1::ReportDigests { sequence, digests }) => {
                if digests.len() > REPORTS_PER_MESSAGE_MAX {
                    return Err(Status::invalid_argument(format!(
                        "a message can have at most {REPORTS_PER_MESSAGE_MAX} digests"
                    )));
                }
                let state = self.inner.consensus.views().borrow().state.clone();
                prefetch(digests.iter().filter_map(|one| state.alloc(AllocId(one.alloc))));
                let differing = digests.iter().filter(|one| {
                    let own = state.alloc(AllocId(one.alloc)).filter(|own| own.node == self.node);
                    own.and_then(|own| digest::of_alloc(own)) != Some(one.digest)
                });
                let differing = differing.map(|one| one.alloc).collect();
                self.send(Message::ReportsAck(v1::ReportsAck { sequence, differing }))
            }
            from_agent::Message::ImagesFetched(answer) => {
                let invalid = |error| Status::invalid_argument(format!("job: {error}"));
                let job = answer.job.parse().map_err(invalid)?;
                let on = NodeImages { job, version: answer.version, node: self.node.clone() };
                let mut why = answer.error;
                why.truncate(why.floor_char_boundary(MESSAGE_BYTES_MAX));
                let outcome = if why.is_empty() { Ok(()) } else { Err(why) };
                let result = ImageFetchResult { on, outcome };
                let _ = self.inner.fetch_results.send(result.clone());
                // If the queue is full, the fetch is requested again.
                let _ = self.inner.fetched.try_send(result);
                Ok(())
            }
            from_agent::Message::Goodbye(_) => {
                self.leaving = true;
                Ok(())
            }
        }
    }

    /// Proposes the fault of the host if the state has another. The next heartbeat repeats that.
    fn record_fault(&mut self, mut fault: String) {
        fault.truncate(fault.floor_char_boundary(MESSAGE_BYTES_MAX));
        let state = self.inner.consensus.views().borrow().state.clone();
        let Some(node) = state.node(&self.node) else { return };
        if node.fault.as_ref().map_or("", |known| &known.message) == fault {
            return;
        }
        let fault = Some(fault).filter(|fault| !fault.is_empty());
        self.propose_unless_busy(Command::SetNodeFault { node: self.node.clone(), fault });
    }

    /// Proposes a command in the background, unless that of an earlier heartbeat is in flight.
    fn propose_unless_busy(&mut self, command: Command) {
        if self.heartbeat_proposal.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let consensus = self.inner.consensus.clone();
        let term = self.term;
        self.heartbeat_proposal = Some(tokio::spawn(async move {
            drop(consensus.propose_one_in_term(term, command.into()).await);
        }));
    }

    fn propose(&self, proposal: ReportBatch) -> InFlight {
        let ReportBatch { reports, ack } = proposal;
        let (reply, answer) = oneshot::channel();
        let node = self.node.clone();
        let queue = self.inner.reports.clone();
        let reports =
            NodeReports { node, agent_id: self.agent_id, term: self.term, reports, reply };
        Box::pin(async move {
            // A closed queue drops the reply too.
            let _ = queue.send(reports).await;
            let stopping = |_| Err(ProposeError::Stopping("the agent streams were reset".into()));
            (ack, answer.await.unwrap_or_else(stopping))
        })
    }

    async fn leave(&self) -> Status {
        let command = Command::SetNodeState {
            node: self.node.clone(),
            agent_id: self.agent_id,
            state: NodeState::Left,
            reason: Reason::AgentStopped,
        };
        match self.inner.consensus.propose_one_in_term(self.term, command.into()).await {
            Ok(_) => Status::ok("goodbye"),
            Err(error) => from_propose(error),
        }
    }

    fn send(&self, message: Message) -> Result<(), Status> {
        self.out.try_send(message.into()).map_err(|_| {
            Status::resource_exhausted("the agent is not reading its stream; reconnect")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::jobs::allocation::{AllocStatus, Health};

    fn report(id: u64, message: &str) -> AllocReport {
        AllocReport {
            id: AllocId(id),
            generation: 1,
            status: AllocStatus::Running,
            health: Health::Unknown,
            ready: false,
            tasks: BTreeMap::new(),
            message: message.to_owned(),
            kind: None,
        }
    }

    #[test]
    fn what_waited_goes_out_together_and_the_last_word_counts() {
        let mut backlog = ReportQueue::default();
        assert_eq!(backlog.next(), None);
        backlog.push(1, vec![(report(1, "first"), 10), (report(2, "first"), 10)]);
        backlog.push(2, vec![(report(1, "second"), 10)]);
        let reports = vec![report(1, "second"), report(2, "first")];
        assert_eq!(backlog.next(), Some(ReportBatch { reports, ack: Some(2) }));
        assert_eq!((backlog.next(), backlog.bytes), (None, 0));
    }

    #[test]
    fn a_message_is_acknowledged_with_the_last_of_its_reports() {
        let half = REPORTS_PER_PROPOSAL_BYTES / 2;
        let mut backlog = ReportQueue::default();
        backlog.push(1, vec![(report(1, ""), 1)]);
        backlog.push(2, vec![(report(2, ""), half), (report(3, ""), half), (report(4, ""), half)]);
        let acks: Vec<_> = std::iter::from_fn(|| backlog.next())
            .map(|proposal| (proposal.reports.len(), proposal.ack))
            .collect();
        assert_eq!(acks, [(2, Some(1)), (2, Some(2))]);
    }

    #[test]
    fn too_much_that_waits_stops_the_reading() {
        let mut backlog = ReportQueue::default();
        backlog.push(1, vec![(report(1, ""), REPORTS_WAITING_BYTES_MAX)]);
        assert!(backlog.is_full());
        assert!(backlog.next().is_some());
        assert!(!backlog.is_full());
    }
}
