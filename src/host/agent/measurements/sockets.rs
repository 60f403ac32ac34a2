//! Lists the TCP sockets of a network namespace over netlink. Reading `/proc/PID/net/tcp` instead
//! takes 45 times as long.
//!
//! Connections that last less than a round are in no list, and TIME_WAIT shows them only at the end
//! that closed first. So the kernel's notifications of destroyed sockets are read too, as by `ss -E`.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd as _, OwnedFd};

use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, sockopt};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// TCPDIAG_GETSOCK, which lists the sockets of IPv4 and IPv6 at once. `sock_diag(7)` only describes
/// its successor, which scans all sockets once per family.
const BOTH_FAMILIES: u16 = 18;
/// A request for a list.
const LIST: u16 = 0x301;
const ERROR: u16 = 2;
const DONE: u16 = 3;
const IPV4: u8 = 2;
const HEAD_BYTES: usize = 16;
/// Maximum number of sockets read per namespace, to bound a round. Internal.
const SOCKETS_MAX: usize = 200_000;
/// The multicast groups SKNLGRP_INET_TCP_DESTROY and SKNLGRP_INET6_TCP_DESTROY.
const DESTROY_GROUPS: u32 = 0b101;
/// Holds about 400 notifications; the kernel drops further ones until they are read.
const NOTIFICATION_BYTES: usize = 256 << 10;

/// The state of a TCP socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TcpState {
    Open,
    /// SYN_SENT: the peer has not answered yet.
    Connecting,
    /// It waits for connections.
    Listening,
    /// It has ended since the last round.
    Closed,
}

/// A TCP socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TcpSocketInfo {
    pub(super) phase: TcpState,
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
    pub(super) inode: u32,
}

/// A netlink socket for listing the sockets of one network namespace.
#[derive(Debug)]
pub(super) struct DiagSocket(OwnedFd);

impl DiagSocket {
    /// For the namespace of the calling thread.
    pub(super) fn own() -> io::Result<Self> {
        let family = AddressFamily::NETLINK;
        let kind = SocketType::DGRAM;
        let protocol = Some(netlink::SOCK_DIAG);
        Ok(Self(rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, protocol)?))
    }

    /// Receives the sockets that are destroyed in the namespace of the calling thread.
    fn subscribed() -> io::Result<Self> {
        let this = Self::own()?;
        // Without the capability, the default size will do.
        let _ = sockopt::set_socket_recv_buffer_size_force(&this.0, NOTIFICATION_BYTES);
        rustix::net::bind(&this.0, &netlink::SocketAddrNetlink::new(0, DESTROY_GROUPS))?;
        Ok(this)
    }

    /// Up to `max` sockets that were destroyed since the last call.
    pub(super) fn closed(&self, max: usize) -> Vec<TcpSocketInfo> {
        let mut sockets = Vec::new();
        let mut buffer = [0_u8; 2048];
        for _ in 0..max {
            match rustix::net::recv(&self.0, &mut buffer[..], RecvFlags::DONTWAIT) {
                Ok((length, _)) => {
                    let received = buffer.get(..length).and_then(message);
                    sockets.extend(received.and_then(|(_, body, _)| socket(body)));
                }
                // NOBUFS reports the dropped ones.
                Err(Errno::INTR | Errno::NOBUFS) => {}
                Err(_) => break,
            }
        }
        sockets
    }

    /// For the namespace of a process: one for lists, and one for [`closed`](Self::closed) if the
    /// kernel offers that. They stay in it, so that it is entered only once.
    pub(super) fn of(process: u32) -> io::Result<(Self, Option<Self>)> {
        let file = File::open(format!("/proc/{process}/ns/net"))?;
        // A thread of its own, since it can't be sure to come back.
        let entered = std::thread::Builder::new().name("netns".to_owned()).spawn(move || {
            move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?;
            io::Result::Ok((Self::own()?, Self::subscribed().ok()))
        })?;
        entered.join().unwrap_or_else(|_| Err(io::Error::other("the thread ended")))
    }

    /// All connections and listening sockets.
    pub(super) fn sockets(&self) -> io::Result<Vec<TcpSocketInfo>> {
        let mut sockets = Vec::new();
        rustix::net::send(&self.0, &request(), SendFlags::empty())?;
        self.receive(&mut sockets)?;
        Ok(sockets)
    }

    fn receive(&self, sockets: &mut Vec<TcpSocketInfo>) -> io::Result<()> {
        let mut buffer = vec![0; 32 << 10];
        loop {
            let (length, _) = match rustix::net::recv(&self.0, &mut buffer[..], RecvFlags::empty())
            {
                Err(Errno::INTR) => continue,
                received => received?,
            };
            let mut rest = buffer.get(..length).unwrap_or_default();
            while let Some((kind, body, next)) = message(rest) {
                match kind {
                    DONE => return Ok(()),
                    ERROR => return Err(io::Error::other("the kernel refused to list sockets")),
                    _ if sockets.len() < SOCKETS_MAX => sockets.extend(socket(body)),
                    _ => {}
                }
                rest = next;
            }
        }
    }
}

/// `struct inet_diag_req` after its header: all sockets in these states.
fn request() -> [u8; 76] {
    let mut request = [0; 76];
    request[0..4].copy_from_slice(&76_u32.to_ne_bytes());
    request[4..6].copy_from_slice(&BOTH_FAMILIES.to_ne_bytes());
    request[6..8].copy_from_slice(&LIST.to_ne_bytes());
    // ESTABLISHED, SYN_SENT, CLOSE_WAIT, LISTEN
    let states: u32 = 1 << 1 | 1 << 2 | 1 << 8 | 1 << 10;
    request[68..72].copy_from_slice(&states.to_ne_bytes());
    request
}

/// The first message: its kind, its body, and what follows it.
fn message(bytes: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let length = u32::from_ne_bytes(*bytes.first_chunk()?) as usize;
    let kind = u16::from_ne_bytes(*bytes.get(4..)?.first_chunk()?);
    let body = bytes.get(HEAD_BYTES..length)?;
    Some((kind, body, bytes.get(length.next_multiple_of(4)..).unwrap_or_default()))
}

/// `struct inet_diag_msg`.
fn socket(body: &[u8]) -> Option<TcpSocketInfo> {
    let phase = match body.get(1)? {
        1 | 8 => TcpState::Open,
        2 => TcpState::Connecting,
        7 => TcpState::Closed,
        10 => TcpState::Listening,
        _ => return None,
    };
    let family = *body.first()?;
    let port = |at: usize| Some(u16::from_be_bytes(*body.get(at..)?.first_chunk()?));
    let address = |at: usize| {
        let bytes = body.get(at..)?;
        Some(match family {
            IPV4 => IpAddr::from(Ipv4Addr::from(*bytes.first_chunk::<4>()?)),
            // Programs that listen for both see IPv4 as a part of IPv6.
            _ => IpAddr::from(Ipv6Addr::from(*bytes.first_chunk::<16>()?)).to_canonical(),
        })
    };
    let local = SocketAddr::new(address(8)?, port(4)?);
    let remote = SocketAddr::new(address(24)?, port(6)?);
    let inode = u32::from_ne_bytes(*body.get(68..)?.first_chunk()?);
    Some(TcpSocketInfo { phase, local, remote, inode })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn connections_of_this_process_are_found() {
        for address in ["127.0.0.1:0", "[::]:0"] {
            let listener = TcpListener::bind(address).unwrap();
            let port = listener.local_addr().unwrap().port();
            let client = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let from = client.local_addr().unwrap();
            let to = client.peer_addr().unwrap();
            let sockets = DiagSocket::own().unwrap().sockets().unwrap();
            let find = |phase, local: SocketAddr, remote: SocketAddr| {
                let is = |socket: &&TcpSocketInfo| {
                    socket.phase == phase && socket.local == local && socket.remote == remote
                };
                sockets.iter().filter(is).count()
            };
            assert_eq!(find(TcpState::Open, from, to), 1, "{sockets:?}");
            assert_eq!(find(TcpState::Open, to, from), 1, "{sockets:?}");
            let listens = |socket: &&TcpSocketInfo| {
                socket.phase == TcpState::Listening
                    && socket.local.port() == port
                    && socket.inode > 0
            };
            assert_eq!(sockets.iter().filter(listens).count(), 1);
        }
    }

    #[test]
    fn what_is_cut_is_no_socket() {
        let mut body = vec![0_u8; 72];
        (body[0], body[1]) = (IPV4, 1);
        assert!(socket(&body).is_some());
        assert!((0..72).all(|end| socket(&body[..end]).is_none()));
        assert!(message(&[200, 0, 0, 0, 1, 0]).is_none() && message(&[]).is_none());
    }

    #[test]
    fn closed_connections_are_reported_whichever_end_closes_first() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let notifications = DiagSocket::subscribed().unwrap();
        for client_first in [true, false] {
            let mut callers = Vec::new();
            // Notifications come a moment later, and those of other tests may displace them.
            let is_reported = (0..1000).any(|_| {
                let client = TcpStream::connect(to).unwrap();
                let server = listener.accept().unwrap().0;
                callers.push(client.local_addr().unwrap());
                drop(if client_first { [client, server] } else { [server, client] });
                std::thread::sleep(std::time::Duration::from_millis(10));
                notifications.closed(1000).iter().any(|socket| {
                    socket.phase == TcpState::Closed
                        && socket.remote == to
                        && callers.contains(&socket.local)
                })
            });
            assert!(is_reported, "{client_first}");
        }
    }
}
