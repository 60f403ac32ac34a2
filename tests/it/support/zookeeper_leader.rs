//! A fake ZooKeeper leader that speaks the quorum protocol to learners. A test sets its data, and
//! can make it send what a real leader can't be made to send.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use orch::jute::file::{AclRow, NODES_END, NodeRow, OPEN_ACL_KEY, SessionRow};
use orch::jute::op::PERM_READ;
use orch::jute::quorum::{
    ACKEPOCH, AuthInfo, DIFF, INFORM, LEADERINFO, LearnerInfo, NEWLEADER, OBSERVERINFO, PING,
    PROTOCOL_VERSION, QuorumPacket, SNAP, SNAP_END, TRUNC, UPTODATE, packet_bytes,
};
use orch::jute::rows::write_tables;
use orch::jute::txn::{SetDataTxn, Transaction, Txn, TxnDigest, TxnHeader};
use orch::jute::{Acl, Field, Op, StatPersisted};

const PING_INTERVAL: Duration = Duration::from_millis(50);
/// A learner that sends nothing for this long is disconnected.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The highest number that ZooKeeper's manual gives to servers.
const MYID_MAX: i64 = 255;

/// How it synchronizes a learner that already has data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncMode {
    /// Sends only the missing transactions.
    Diff,
    /// Sends a snapshot.
    Snapshot,
    /// Sends `TRUNC`: the learner is ahead of the leader.
    Truncate,
    /// Like `Diff`. Empty learners get the snapshot of this transaction once `snapshots` is 0: the
    /// leader was just elected, and has not begun its epoch.
    Elected(i64),
}

/// The leader's data and behavior.
#[derive(Debug)]
pub struct LeaderState {
    /// Its last transaction.
    pub zxid: i64,
    /// The last transaction that its snapshots include; later ones are sent after them.
    base: i64,
    /// The znodes of its snapshots apart from the root, parents first, with their data.
    pub nodes: Vec<(String, Vec<u8>)>,
    /// How it synchronizes learners that reconnect.
    pub sync_mode: SyncMode,
    /// How many more snapshots it sends; further learners wait.
    pub snapshots: usize,
    /// When these znodes last gained or lost a child, in its snapshots.
    pub pzxids: Vec<(&'static str, i64)>,
    /// Sends `NEWLEADER` before the transactions that follow its snapshot, as leaders up to 3.5.4
    /// do.
    pub is_early: bool,
    transactions: Vec<(i64, Vec<u8>)>,
    /// Incrementing this closes all existing connections.
    generation: u64,
    stop: bool,
}

/// A leader, until it is dropped.
#[derive(Debug)]
pub struct FakeLeader {
    address: SocketAddr,
    source: Arc<Mutex<LeaderState>>,
    accepting: Option<JoinHandle<()>>,
}

impl FakeLeader {
    /// A leader that has these znodes as of `zxid`.
    pub fn start(zxid: i64, nodes: &[(&str, &str)]) -> Self {
        let nodes = nodes.iter().map(|(path, data)| ((*path).to_owned(), data.as_bytes().to_vec()));
        let source = Arc::new(Mutex::new(LeaderState {
            zxid,
            base: zxid,
            nodes: nodes.collect(),
            sync_mode: SyncMode::Diff,
            snapshots: usize::MAX,
            pzxids: Vec::new(),
            is_early: false,
            transactions: Vec::new(),
            generation: 0,
            stop: false,
        }));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let shared = source.clone();
        let accepting = std::thread::spawn(move || {
            for stream in listener.incoming() {
                if lock(&shared).stop {
                    return;
                }
                let (Ok(stream), shared) = (stream, shared.clone()) else { continue };
                std::thread::spawn(move || {
                    // A learner may go whenever it likes.
                    let _ = Connection(stream).serve(&shared);
                });
            }
        });
        Self { address, source, accepting: Some(accepting) }
    }

    /// Its address, as the source of a migration.
    pub fn name(&self) -> String {
        format!("observer://{}", self.address)
    }

    /// Its state, for the test to change.
    pub fn source(&self) -> MutexGuard<'_, LeaderState> {
        lock(&self.source)
    }

    /// Replaces a znode's data, in a transaction with this tree digest, or with none.
    pub fn set(&self, path: &str, data: &[u8], digest: Option<i64>) {
        let mut source = self.source();
        let zxid = source.zxid + 1;
        let set = SetDataTxn { path, data: Some(data), version: 1 };
        let header = TxnHeader { client_id: 1, cxid: 1, zxid, time: 1, op: Op::SetData.number() };
        let digest = digest.map(|digest| TxnDigest { version: 2, digest });
        let transaction = Transaction { header, txn: Txn::SetData(set), digest };
        source.transactions.push((zxid, transaction.to_bytes()));
        source.zxid = zxid;
    }

    /// Adds a `SetData` transaction that is cut off before its data.
    pub fn set_truncated(&self, path: &str) {
        let mut source = self.source();
        let zxid = source.zxid + 1;
        let header = TxnHeader { client_id: 1, cxid: 1, zxid, time: 1, op: Op::SetData.number() };
        let bytes = [header.to_bytes(), path.to_bytes()].concat();
        source.transactions.push((zxid, bytes));
        source.zxid = zxid;
    }

    /// Closes all connections; `change` is applied before a learner can reconnect.
    pub fn restart(&self, change: impl FnOnce(&mut LeaderState)) {
        let mut source = self.source();
        source.generation += 1;
        source.transactions.clear();
        change(&mut source);
        source.base = source.zxid;
    }
}

impl Drop for FakeLeader {
    fn drop(&mut self) {
        lock(&self.source).stop = true;
        // Wakes whoever accepts.
        let _ = TcpStream::connect(self.address);
        if let Some(accepting) = self.accepting.take() {
            let _ = accepting.join();
        }
    }
}

fn lock(source: &Mutex<LeaderState>) -> MutexGuard<'_, LeaderState> {
    source.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A learner's connection.
struct Connection(TcpStream);

impl Connection {
    fn send(&mut self, kind: i32, zxid: i64, data: Option<&[u8]>) -> std::io::Result<()> {
        let packet = QuorumPacket { kind, zxid, data, auth: AuthInfo(None) };
        self.0.write_all(&packet.to_bytes())
    }

    /// The type and zxid of the learner's next packet.
    fn receive(&mut self) -> std::io::Result<(i32, i64)> {
        self.receive_with_data().map(|(kind, zxid, _)| (kind, zxid))
    }

    fn receive_with_data(&mut self) -> std::io::Result<(i32, i64, Vec<u8>)> {
        let odd = |error: orch::jute::Error| std::io::Error::other(error.to_string());
        let mut bytes = Vec::new();
        while bytes.len() < packet_bytes(&bytes).map_err(odd)? {
            let mut byte = [0];
            self.0.read_exact(&mut byte)?;
            bytes.extend(byte);
        }
        let packet = QuorumPacket::from_bytes(&bytes).map_err(odd)?;
        Ok((packet.kind, packet.zxid, packet.data.unwrap_or_default().to_vec()))
    }

    fn send_snapshot(&mut self, source: &Mutex<LeaderState>, zxid: i64) -> std::io::Result<i64> {
        self.send(SNAP, zxid, None)?;
        let tree = tree(&lock(source));
        self.0.write_all(&tree)?;
        Ok(zxid)
    }

    fn serve(&mut self, source: &Mutex<LeaderState>) -> std::io::Result<()> {
        self.0.set_read_timeout(Some(READ_TIMEOUT))?;
        self.0.set_nodelay(true)?;
        let (kind, _, info) = self.receive_with_data()?;
        let number = LearnerInfo::from_bytes(&info).map(|info| info.server_id);
        assert!(
            kind == OBSERVERINFO && number.is_ok_and(|number| number > MYID_MAX),
            "a learner may be taken for a server: {number:?}"
        );
        let epoch = lock(source).zxid >> 32;
        let generation = lock(source).generation;
        self.send(LEADERINFO, epoch << 32, Some(&PROTOCOL_VERSION.to_be_bytes()))?;
        let (kind, has) = self.receive()?;
        assert_eq!(kind, ACKEPOCH);
        let (answer, zxid, snapshots, is_early) = {
            let source = lock(source);
            (source.sync_mode, source.base, source.snapshots, source.is_early)
        };
        let mut last_sent = match (has, answer) {
            (-1, SyncMode::Elected(before)) if snapshots == 0 => {
                self.send_snapshot(source, before)?
            }
            (-1, _) | (_, SyncMode::Snapshot) => {
                if !wait_for_snapshot(source, generation) {
                    return Ok(());
                }
                self.send_snapshot(source, zxid)?
            }
            (_, SyncMode::Truncate) => {
                self.send(TRUNC, zxid, None)?;
                zxid
            }
            _ => {
                self.send(DIFF, zxid, None)?;
                has
            }
        };
        let mut is_new = true;
        if is_early {
            self.send(NEWLEADER, epoch << 32, None)?;
        }
        loop {
            let (unsent, last) = {
                let source = lock(source);
                if source.generation != generation || source.stop {
                    return Ok(());
                }
                let unsent = source.transactions.iter().filter(|(zxid, _)| *zxid > last_sent);
                (unsent.cloned().collect::<Vec<_>>(), source.zxid)
            };
            for (zxid, bytes) in unsent {
                self.send(INFORM, zxid, Some(&bytes))?;
                last_sent = zxid;
            }
            if is_new {
                is_new = false;
                if !is_early {
                    self.send(NEWLEADER, epoch << 32, None)?;
                }
                self.receive()?;
                self.send(UPTODATE, -1, None)?;
                self.receive()?;
            }
            self.send(PING, last, None)?;
            self.receive()?;
            std::thread::sleep(PING_INTERVAL);
        }
    }
}

/// Waits until a snapshot may be sent; false if the connection is closed before that.
fn wait_for_snapshot(source: &Mutex<LeaderState>, generation: u64) -> bool {
    loop {
        let mut source = lock(source);
        if source.generation != generation || source.stop {
            return false;
        }
        if let Some(left) = source.snapshots.checked_sub(1) {
            source.snapshots = left;
            return true;
        }
        drop(source);
        std::thread::sleep(PING_INTERVAL);
    }
}

fn tree(source: &LeaderState) -> Vec<u8> {
    let sessions: [SessionRow; 0] = [];
    let mut out = Vec::new();
    let readable = AclRow { key: 1, acl: vec![Acl { perms: PERM_READ, ..Acl::open() }] };
    write_tables(sessions.iter(), std::iter::once(&readable), &mut out);
    let rows = source.nodes.iter().map(|(path, data)| (path.as_str(), data.as_slice()));
    for (path, data) in std::iter::once(("", &b""[..])).chain(rows) {
        let acl = if path == "/zookeeper/config" { readable.key } else { OPEN_ACL_KEY };
        let pzxid = source.pzxids.iter().find(|(at, _)| *at == path).map_or(0, |(_, pzxid)| *pzxid);
        let stat = StatPersisted { pzxid, ..StatPersisted::default() };
        NodeRow { path, data: Some(data), acl, stat }.write(&mut out);
    }
    NODES_END.write(&mut out);
    SNAP_END.write(&mut out);
    out
}
