//! What the simulated ensemble sends to learners, as ZooKeeper's leaders do: a fuzzy snapshot or
//! the missed transactions, then each new transaction, until the learner disconnects or the leader
//! changes.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use orch::jute::Field;
use orch::jute::file::{AclRow, NODES_END, SessionRow};
use orch::jute::quorum::{self, AuthInfo, QuorumPacket, SNAP_END, packet_bytes};
use orch::jute::rows::write_tables;
use orch::jute::txn::{begins_epoch, epoch_start};
use orch::net::{Connection, SharedNet};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::ensemble::{Ensemble, EnsembleState};
use super::random::{below, between};

/// Ports of a server.
pub const QUORUM_PORT: u16 = 2888;
pub const CLIENT_PORT: u16 = 2181;
/// Interval of checks which server leads.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Znodes that are read together.
const BLOCK: usize = 40;
/// The largest packet of a learner.
const PACKET_BYTES_MAX: usize = 1 << 10;

fn any_address(port: u16) -> SocketAddr {
    SocketAddr::from(([0, 0, 0, 0], port))
}

/// Serves a server's quorum port, on which it listens while it leads.
pub async fn serve_quorum_port(ensemble: Ensemble, number: usize, net: SharedNet) {
    loop {
        let Some(epoch) = ensemble.with(|state| state.leads(number)) else {
            sleep(POLL_INTERVAL).await;
            continue;
        };
        let mut listener = net.listen(any_address(QUORUM_PORT)).await.unwrap();
        // All of them are left when it no longer leads.
        let mut lessons = JoinSet::new();
        let over = async {
            while ensemble.with(|state| state.leads(number)) == Some(epoch) {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::pin!(over);
        loop {
            tokio::select! {
                biased;
                () = &mut over => break,
                Ok((learner, _)) = listener.accept() => {
                    let ensemble = ensemble.clone();
                    lessons.spawn(async move {
                        // It ends with the connection.
                        let _ = serve_learner(&ensemble, learner, epoch).await;
                    });
                }
            }
        }
    }
}

/// Serves a server's client port, which only reports whether it leads.
pub async fn serve_client_port(ensemble: Ensemble, number: usize, net: SharedNet) {
    let mut listener = net.listen(any_address(CLIENT_PORT)).await.unwrap();
    loop {
        let Ok((mut client, _)) = listener.accept().await else { continue };
        let mode = ensemble.with(|state| match state.leads(number) {
            _ if state.is_closed() => None,
            Some(_) => Some("leader"),
            None => Some("follower"),
        });
        let mut word = [0; 4];
        if client.read_exact(&mut word).await.is_ok()
            && word == *b"srvr"
            && let Some(mode) = mode
        {
            let answer = format!("Zookeeper version: 3.8.0\nMode: {mode}\n");
            // Whoever asked may have gone.
            let _ = client.write_all(answer.as_bytes()).await;
        }
    }
}

async fn send_packet(
    to: &mut (impl AsyncWrite + Unpin),
    kind: i32,
    zxid: i64,
    data: Option<&[u8]>,
) -> io::Result<()> {
    to.write_all(&QuorumPacket { kind, zxid, data, auth: AuthInfo(None) }.to_bytes()).await
}

/// The type and zxid of the learner's next packet.
async fn read_packet(from: &mut (impl AsyncRead + Unpin)) -> io::Result<(i32, i64)> {
    let mut bytes = Vec::new();
    loop {
        match packet_bytes(&bytes).unwrap() {
            size if size <= bytes.len() => break,
            size if size <= PACKET_BYTES_MAX => bytes.push(from.read_u8().await?),
            size => panic!("a learner says {size} bytes"),
        }
    }
    let packet = QuorumPacket::from_bytes(&bytes).map_err(|_| ErrorKind::InvalidData)?;
    Ok((packet.kind, packet.zxid))
}

async fn serve_learner(ensemble: &Ensemble, learner: Connection, epoch: i64) -> io::Result<()> {
    let (mut from, mut to) = tokio::io::split(learner);
    assert_eq!(read_packet(&mut from).await?.0, quorum::OBSERVERINFO);
    let version = quorum::PROTOCOL_VERSION.to_be_bytes();
    send_packet(&mut to, quorum::LEADERINFO, epoch << 32, Some(&version)).await?;
    let (kind, has) = read_packet(&mut from).await?;
    assert_eq!(kind, quorum::ACKEPOCH);
    let is_beginner = has == -1;
    let (was_there, is_there, last) =
        ensemble.with(|state| (state.digest_after(has).is_some(), state.has(has), state.last()));
    assert!(was_there || is_beginner, "a learner has transaction {has:#x}, which never was");
    // Where an epoch began, leaders of 3.4 say it although nothing is lost.
    let has_more = has > last && (begins_epoch(has) || !is_there);
    // What is far behind is no longer in a leader's memory.
    let mut last_sent = if has_more && below(2) == 0 {
        send_packet(&mut to, quorum::TRUNC, last, None).await?;
        last
    } else if is_beginner || !is_there || below(4) == 0 {
        ensemble.count("ensemble: trees sent");
        send_snapshot(ensemble, &mut to, epoch).await?
    } else {
        ensemble.count("ensemble: differences sent");
        send_packet(&mut to, quorum::DIFF, ensemble.with(|state| state.last()), None).await?;
        has
    };
    // Up to 3.5.4, leaders say that they lead before what was written while they sent the tree.
    let is_early = below(2) == 0;
    if is_early {
        send_packet(&mut to, quorum::NEWLEADER, epoch << 32, None).await?;
    }
    for (zxid, transaction) in ensemble.with(|state| state.transactions_after(last_sent)) {
        if below(2) == 0 {
            send_packet(&mut to, quorum::PROPOSAL, zxid, Some(&transaction)).await?;
            send_packet(&mut to, quorum::COMMIT, zxid, None).await?;
        } else {
            send_packet(&mut to, quorum::INFORM, zxid, Some(&transaction)).await?;
        }
        last_sent = zxid;
    }
    if !is_early {
        send_packet(&mut to, quorum::NEWLEADER, epoch << 32, None).await?;
    }
    assert_eq!(read_packet(&mut from).await?, (quorum::ACK, epoch << 32));
    send_packet(&mut to, quorum::UPTODATE, -1, None).await?;
    let mut nowhere = tokio::io::sink();
    tokio::select! {
        answers = tokio::io::copy(&mut from, &mut nowhere) => answers.map(drop),
        last_sent = stream_transactions(ensemble, &mut to, epoch, last_sent) => last_sent,
    }
}

/// Sends a fuzzy snapshot: all znodes, read block by block from a tree that changes meanwhile.
/// Returns the zxid after which transactions have to follow; the snapshot may include some of them
/// already.
async fn send_snapshot(
    ensemble: &Ensemble,
    to: &mut (impl AsyncWrite + Unpin),
    epoch: i64,
) -> io::Result<i64> {
    let mut bytes = Vec::new();
    let again = below(3) as i64;
    let zxid = ensemble.with(|state| {
        // Up to 3.5.10, the newest session may be missing in the tree that is named after it.
        let comes_again = again > 0 && state.last() > epoch << 32;
        let missing = if comes_again { state.last_if_session() } else { None };
        let sessions = state.tree().sessions().filter(|(id, _)| Some(*id) != missing);
        let sessions = sessions.map(|(id, session)| SessionRow { id, timeout: session.timeout });
        let sessions: Vec<SessionRow> = sessions.collect();
        let acls: Vec<AclRow> = state.tree().snapshot_acls().collect();
        write_tables(sessions.iter(), acls.iter(), &mut bytes);
        state.last()
    });
    // Until the first write of its time, a leader is where its epoch began; but not while it is
    // elected.
    let named = if below(4) == 0 { zxid } else { zxid.max(epoch << 32) };
    send_packet(to, quorum::SNAP, named, None).await?;
    let pause = below(80);
    let mut left = vec!["/".to_owned()];
    while !left.is_empty() {
        ensemble.with(|state| read_block(state, &mut left, &mut bytes));
        to.write_all(&bytes).await?;
        bytes.clear();
        sleep(Duration::from_millis(below(pause + 1))).await;
    }
    NODES_END.write(&mut bytes);
    SNAP_END.write(&mut bytes);
    to.write_all(&bytes).await?;
    if zxid < epoch << 32 { Ok(zxid) } else { Ok((zxid - again).max(epoch_start(zxid))) }
}

/// As ZooKeeper does it: each znode as it is when its turn comes, with the children that it has
/// then.
fn read_block(state: &EnsembleState, left: &mut Vec<String>, bytes: &mut Vec<u8>) {
    for _ in 0..BLOCK {
        let Some(path) = left.pop() else { return };
        let Some(node) = state.tree().get(&path) else { continue };
        state.tree().snapshot_row(&path, node).write(bytes);
        left.extend(state.tree().children(&path).map(|(_, path, _)| path.to_string()));
    }
}

/// Sends each new transaction, and pings, until the learner disconnects.
async fn stream_transactions(
    ensemble: &Ensemble,
    to: &mut (impl AsyncWrite + Unpin),
    epoch: i64,
    mut last_sent: i64,
) -> io::Result<()> {
    loop {
        let (last, behind) =
            ensemble.with(|state| (state.last(), state.transactions_after(last_sent)));
        let pings = below(8) == 0;
        // It names the last one, which may still be on its way.
        if pings {
            send_packet(to, quorum::PING, last.max(epoch << 32), None).await?;
        }
        for (zxid, transaction) in behind {
            send_packet(to, quorum::INFORM, zxid, Some(&transaction)).await?;
            last_sent = zxid;
        }
        match below(1500) {
            0 => {
                ensemble.count("ensemble: learners dropped");
                return Ok(());
            }
            1 => sleep(between(200, 4000)).await,
            _ => sleep(between(5, 45)).await,
        }
    }
}
