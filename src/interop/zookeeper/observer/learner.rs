//! The task behind an observer: joins the ensemble, acknowledges the leader's messages, and emits
//! events.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::sync::{Semaphore, mpsc};

use super::error::{ObserverError, ObserverStage};
use super::stream::PacketReader;
use super::{BufferedEvent, Event, Options};
use crate::jute::quorum::{self, AuthInfo, LearnerInfo, PROTOCOL_VERSION, QuorumPacket, SNAP_END};
use crate::jute::rows::{DecodeStep, RowBuffer, RowDecoder};
use crate::jute::txn::{TxnHeader, follows};
use crate::jute::{Field, Reader};
use crate::limits::{
    ZK_CHUNK_BYTES, ZK_LEADER_TIMEOUT_MS, ZK_OBSERVED_BYTES_MAX, ZK_PROPOSED_BYTES_MAX,
};
use crate::net::Connection;

/// The number of bytes per permit.
const PERMIT_BYTES: usize = 1 << 10;
/// The number of permits for buffered events.
pub(super) const BUFFER_PERMITS: usize = ZK_OBSERVED_BYTES_MAX / PERMIT_BYTES;
/// The type and version of a TLS alert, in place of a message type.
const TLS_ALERT: i32 = 0x1503;
/// The length of the new leader's ID, which precedes the transaction in a message that changes the
/// servers.
const ACTIVATE_BYTES: usize = 8;

/// A learner that the leader has accepted.
pub(super) struct Learner {
    stream: PacketReader<ReadHalf<Connection>>,
    output: WriteHalf<Connection>,
    events: mpsc::Sender<Result<BufferedEvent, ObserverError>>,
    buffer_permits: Arc<Semaphore>,
    epoch: i64,
    /// Whether it has no tree yet.
    is_new: bool,
    /// The last transaction that was passed on, or is in the snapshot.
    last: i64,
    /// The transaction that the snapshot is named after, until its end was passed on.
    ended: Option<i64>,
    proposed: VecDeque<(i64, Vec<u8>)>,
    proposed_bytes: usize,
}

/// Why the learner stops: the receiver of the events was dropped, or an error occurred.
enum StopCause {
    ReceiverDropped,
    Error(ObserverError),
}

impl From<ObserverError> for StopCause {
    fn from(error: ObserverError) -> Self {
        Self::Error(error)
    }
}

fn packet<'a>(kind: i32, zxid: i64, data: Option<&'a [u8]>) -> QuorumPacket<'a> {
    QuorumPacket { kind, zxid, data, auth: AuthInfo(None) }
}

impl Learner {
    /// Introduces the observer and learns the leader's epoch.
    ///
    /// The answer of -1 keeps it out of the vote on the leader's data. Up to 3.4.12 and 3.5.3,
    /// leaders also count observers when they choose an epoch (ZOOKEEPER-2959): at worst, the
    /// ensemble repeats an election.
    pub(super) async fn join(
        stream: Connection,
        address: &str,
        options: &Options,
        events: mpsc::Sender<Result<BufferedEvent, ObserverError>>,
        buffer_permits: Arc<Semaphore>,
    ) -> Result<(Self, i64), ObserverError> {
        let (input, output) = tokio::io::split(stream);
        let stream = PacketReader::new(input, address, options.wait);
        let mut learner = Self {
            stream,
            output,
            events,
            buffer_permits,
            epoch: 0,
            is_new: options.last_zxid.is_none(),
            last: options.last_zxid.unwrap_or_default(),
            ended: None,
            proposed: VecDeque::new(),
            proposed_bytes: 0,
        };
        let info = LearnerInfo {
            server_id: options.server_id,
            protocol_version: PROTOCOL_VERSION,
            config_version: 0,
        };
        learner.send(packet(quorum::OBSERVERINFO, 0, Some(&info.to_bytes()))).await?;
        learner.check_for_tls().await?;
        let answer = learner.stream.packet().await?;
        let kind = answer.kind;
        let epoch = answer.zxid >> 32;
        if kind != quorum::LEADERINFO {
            return Err(learner.unexpected_message(format!("a message of kind {kind}")));
        }
        learner.epoch = epoch;
        let acknowledged = (-1_i32).to_be_bytes();
        // Leaders never have -1, so that they send the tree. For 0, some send only the transactions
        // in memory, as if nothing had been before them (ZOOKEEPER-4352).
        let last = options.last_zxid.unwrap_or(-1);
        learner.send(packet(quorum::ACKEPOCH, last, Some(&acknowledged))).await?;
        learner.stream.during = ObserverStage::Syncing;
        learner.stream.wait = Duration::from_millis(ZK_LEADER_TIMEOUT_MS);
        Ok((learner, epoch))
    }

    /// Checks whether the first bytes are TLS, or something that no leader sends.
    async fn check_for_tls(&mut self) -> Result<(), ObserverError> {
        self.stream.fill(4).await?;
        let head = self.stream.unused().first_chunk().map_or(0, |kind| i32::from_be_bytes(*kind));
        if head >> 16 == TLS_ALERT {
            return Err(ObserverError::Tls { address: self.stream.address.clone() });
        }
        if !(0..=0xff).contains(&head) {
            return Err(self.unexpected_message(format!("bytes {head:#010x}")));
        }
        Ok(())
    }

    fn unexpected_message(&self, what: String) -> ObserverError {
        let address = self.stream.address.clone();
        let during = self.stream.during;
        ObserverError::UnexpectedMessage { address, during, what }
    }

    async fn send(&mut self, packet: QuorumPacket<'_>) -> Result<(), ObserverError> {
        self.output.write_all(&packet.to_bytes()).await.map_err(|source| {
            let address = self.stream.address.clone();
            let during = self.stream.during;
            ObserverError::Broken { address, during, source }
        })
    }

    /// Reads and acknowledges messages until an error occurs or the receiver is gone.
    pub(super) async fn run(mut self) {
        loop {
            match self.step().await {
                Ok(()) => {}
                Err(StopCause::ReceiverDropped) => return,
                Err(StopCause::Error(error)) => {
                    // The receiver may be gone.
                    let _ = self.events.send(Err(error)).await;
                    return;
                }
            }
        }
    }

    async fn step(&mut self) -> Result<(), StopCause> {
        let QuorumPacket { kind, zxid, data, .. } = self.stream.packet().await?;
        match kind {
            quorum::PROPOSAL | quorum::INFORM | quorum::INFORMANDACTIVATE => {
                let skip = if kind == quorum::INFORMANDACTIVATE { ACTIVATE_BYTES } else { 0 };
                let bytes = data.and_then(|data| data.get(skip..)).unwrap_or_default().to_vec();
                self.check_number(zxid, &bytes)?;
                if kind == quorum::PROPOSAL {
                    self.propose(zxid, bytes)?;
                } else {
                    self.transaction(zxid, bytes).await?;
                }
            }
            quorum::COMMIT | quorum::COMMITANDACTIVATE => self.commit(zxid).await?,
            quorum::PING => {
                self.send(packet(quorum::PING, zxid, Some(&[]))).await?;
                self.emit(Event::Heartbeat { zxid }, 0).await?;
            }
            quorum::DIFF | quorum::TRUNC if self.is_new => {
                return Err(self
                    .unexpected_message("transactions without the tree".to_owned())
                    .into());
            }
            quorum::DIFF => {
                self.stream.during = ObserverStage::Following;
                self.emit(Event::Diff, 0).await?;
            }
            quorum::TRUNC => {
                self.stream.during = ObserverStage::Following;
                self.last = zxid;
                self.emit(Event::Truncate { zxid }, 0).await?;
            }
            quorum::SNAP => {
                self.stream.during = ObserverStage::Snapshot;
                self.snapshot(zxid).await?;
                self.stream.during = ObserverStage::Following;
            }
            quorum::NEWLEADER => {
                // Sent at once, since the leader waits for it only briefly. The tree is not exact
                // yet: before 3.5.5, this message may overtake what was written during the snapshot
                // (ZOOKEEPER-3104).
                self.send(packet(quorum::ACK, zxid, None)).await?;
            }
            quorum::UPTODATE => {
                self.send(packet(quorum::ACK, self.epoch << 32, None)).await?;
                self.end_snapshot(false).await?;
                self.emit(Event::UpToDate { epoch: self.epoch }, 0).await?;
            }
            // Responses to requests that only servers with clients send.
            other => tracing::debug!(kind = other, "ignored a message"),
        }
        Ok(())
    }

    /// Checks that the zxid in the transaction is that of the message.
    fn check_number(&self, zxid: i64, bytes: &[u8]) -> Result<(), ObserverError> {
        let header = TxnHeader::read(&mut Reader::new(bytes));
        match header.map_err(|error| self.stream.unreadable(error))?.zxid {
            own if own == zxid => Ok(()),
            own => Err(self
                .unexpected_message(format!("transaction {own:#x} in a message about {zxid:#x}"))),
        }
    }

    fn propose(&mut self, zxid: i64, bytes: Vec<u8>) -> Result<(), ObserverError> {
        self.proposed_bytes += bytes.len();
        if self.proposed_bytes > ZK_PROPOSED_BYTES_MAX {
            let address = self.stream.address.clone();
            let max = ZK_PROPOSED_BYTES_MAX;
            return Err(ObserverError::TooMuchProposed { address, max });
        }
        self.proposed.push_back((zxid, bytes));
        Ok(())
    }

    async fn commit(&mut self, committed: i64) -> Result<(), StopCause> {
        match self.proposed.pop_front() {
            Some((zxid, bytes)) if zxid == committed => {
                self.proposed_bytes -= bytes.len();
                self.transaction(zxid, bytes).await
            }
            other => {
                let address = self.stream.address.clone();
                let proposed = other.map(|(zxid, _)| zxid);
                Err(ObserverError::Commit { address, committed, proposed }.into())
            }
        }
    }

    async fn transaction(&mut self, zxid: i64, bytes: Vec<u8>) -> Result<(), StopCause> {
        let is_snapshots = self.ended == Some(zxid);
        // After a snapshot, the leader may send transactions again that are already included.
        if zxid <= self.last && !is_snapshots {
            return Ok(());
        }
        if !is_snapshots && !follows(self.last, zxid) {
            let address = self.stream.address.clone();
            let after = self.last;
            return Err(ObserverError::Gap { address, after, found: zxid }.into());
        }
        self.end_snapshot(is_snapshots).await?;
        self.last = zxid;
        let size = bytes.len();
        self.emit(Event::Transaction { zxid, bytes }, size).await
    }

    async fn snapshot(&mut self, zxid: i64) -> Result<(), StopCause> {
        self.emit(Event::Snapshot { zxid }, 0).await?;
        let none = || RowBuffer::with_capacity(ZK_CHUNK_BYTES);
        let mut decoder = RowDecoder::default();
        let mut rows = none();
        loop {
            let next = decoder.next(self.stream.unused()).map_err(|error| {
                let address = self.stream.address.clone();
                ObserverError::Row { address, place: decoder.section(), error }
            })?;
            match next {
                DecodeStep::Need(size) => self.stream.fill(size).await?,
                DecodeStep::Skip(size) => {
                    self.stream.take(size);
                }
                DecodeStep::Row(size) => {
                    if !rows.is_empty() && rows.len_bytes() + 1 + size > ZK_CHUNK_BYTES {
                        let bytes = rows.len_bytes();
                        let full = std::mem::replace(&mut rows, none());
                        self.emit(Event::Rows(full), bytes).await?;
                    }
                    rows.push(decoder.skip_row(), self.stream.take(size));
                }
                DecodeStep::End(size) => {
                    self.stream.take(size);
                    break;
                }
            }
        }
        let mut end = Vec::new();
        SNAP_END.write(&mut end);
        self.stream.fill(end.len()).await?;
        if self.stream.take(end.len()) != end {
            return Err(ObserverError::SnapshotEnd { address: self.stream.address.clone() }.into());
        }
        if !rows.is_empty() {
            let size = rows.len_bytes();
            self.emit(Event::Rows(rows), size).await?;
        }
        (self.last, self.ended, self.is_new) = (zxid, Some(zxid), false);
        Ok(())
    }

    /// Passes on the end of the snapshot, if that was not done yet.
    ///
    /// Before 3.5.5, a leader may name the snapshot after a transaction that it is still applying
    /// (ZOOKEEPER-3127), and before 3.6 without that transaction's session (ZOOKEEPER-3144). It then
    /// sends the transaction again, and applying it twice does no harm.
    async fn end_snapshot(&mut self, is_repeated: bool) -> Result<(), StopCause> {
        let Some(zxid) = self.ended.take() else { return Ok(()) };
        let zxid = if is_repeated { zxid - 1 } else { zxid };
        self.emit(Event::SnapshotEnd { zxid }, 0).await
    }

    /// Emits an event, after waiting until it fits into the buffer.
    async fn emit(&mut self, event: Event, size: usize) -> Result<(), StopCause> {
        let permits = u32::try_from((size / PERMIT_BYTES).clamp(1, BUFFER_PERMITS)).unwrap_or(1);
        let buffer_permits = self
            .buffer_permits
            .clone()
            .acquire_many_owned(permits)
            .await
            .map_err(|_| StopCause::ReceiverDropped)?;
        self.events.send(Ok((event, buffer_permits))).await.map_err(|_| StopCause::ReceiverDropped)
    }
}
