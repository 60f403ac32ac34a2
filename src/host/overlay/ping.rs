//! Tests a path with ICMP echo requests, which the peer's kernel answers.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::net::sockopt::{self, Timeout};
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, ipproto};

use crate::types::PathCheck;

const IP_HEADER: usize = 20;
const SMALL: u32 = 64;
const ATTEMPTS: u32 = 3;
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

fn connect(to: Ipv4Addr) -> io::Result<OwnedFd> {
    let icmp = Some(ipproto::ICMP);
    let socket =
        net::socket_with(AddressFamily::INET, SocketType::RAW, SocketFlags::CLOEXEC, icmp)?;
    net::connect(&socket, &SocketAddrV4::new(to, 0))?;
    sockopt::set_socket_timeout(&socket, Timeout::Recv, Some(REPLY_TIMEOUT / 10))?;
    Ok(socket)
}

/// Sends a packet of that size. A failure shows as a missing reply.
fn send(socket: &OwnedFd, size: u32) {
    // Type 8 and the checksum, which the zeros don't change.
    let mut request = vec![8, 0, 0xf7, 0xff];
    request.resize(size as usize - IP_HEADER, 0);
    let _ = net::send(socket, &request, SendFlags::DONTWAIT);
}

pub(crate) fn send_one(to: Ipv4Addr) -> io::Result<()> {
    connect(to).map(|socket| send(&socket, SMALL))
}

/// Sends packets of ascending sizes. Returns the largest with a reply, and its round trip.
fn probe(socket: &OwnedFd, sizes: &[u32]) -> Option<(u32, Duration)> {
    let mut best = None;
    let mut buffer = [0; 2048];
    for _ in 0..ATTEMPTS {
        let begin = Instant::now();
        sizes.iter().for_each(|size| send(socket, *size));
        while begin.elapsed() < REPLY_TIMEOUT {
            let Ok((len, _)) = net::recv(socket, &mut buffer, RecvFlags::empty()) else { continue };
            let size = len as u32;
            if buffer[IP_HEADER] == 0 && sizes.contains(&size) {
                best = best.max(Some((size, begin.elapsed())));
                if sizes.last() == Some(&size) {
                    return best;
                }
            }
        }
    }
    best
}

pub(crate) fn check(to: Ipv4Addr, mtu: u32) -> io::Result<PathCheck> {
    let socket = connect(to)?;
    // The first reply may include a handshake.
    let Some((_, round_trip)) = probe(&socket, &[SMALL]).and_then(|_| probe(&socket, &[SMALL + 1]))
    else {
        return Ok(PathCheck::NoReply);
    };
    let sizes: Vec<_> = (576..mtu).step_by(32).chain([mtu]).collect();
    Ok(match probe(&socket, &sizes).map_or(SMALL, |(size, _)| size) {
        largest if largest < mtu => PathCheck::LargePacketsLost { largest, mtu },
        _ => PathCheck::Ok { round_trip, mtu },
    })
}
