//! A netlink client for routes, WireGuard and nftables. Constants have the kernel's names.

use std::fmt::Display;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::{Errno, retry_on_intr};
use rustix::net::{
    self, AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt,
};

const NLM_F_REQUEST: u16 = 1;
const NLM_F_ACK: u16 = 4;
const NLM_F_DUMP_INTR: u16 = 0x10;
pub(crate) const NLM_F_REPLACE: u16 = 0x100;
pub(crate) const NLM_F_EXCL: u16 = 0x200;
pub(crate) const NLM_F_DUMP: u16 = 0x300;
pub(crate) const NLM_F_CREATE: u16 = 0x400;
pub(crate) const NLM_F_APPEND: u16 = 0x800;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NLA_F_NESTED: u16 = 0x8000;
const NLA_TYPE_MASK: u16 = 0x3fff;
pub(crate) const AF_INET: u8 = 2;
const HEADER_LEN: usize = 16;
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The payload of a message or of a nested attribute.
#[derive(Clone, Default)]
pub(crate) struct Payload(pub(crate) Vec<u8>);

/// A payload without a header.
pub(crate) fn attrs() -> Payload {
    Payload::default()
}

impl Payload {
    /// Callers divide their lists, so that a value is below 64 KiB.
    pub(crate) fn bytes(mut self, kind: u16, value: &[u8]) -> Self {
        debug_assert!(value.len() < 65_532);
        self.0.extend(((value.len() + 4) as u16).to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    pub(crate) fn text(self, kind: u16, value: &str) -> Self {
        self.bytes(kind, &[value.as_bytes(), &[0]].concat())
    }

    pub(crate) fn u32(self, kind: u16, value: u32) -> Self {
        self.bytes(kind, &value.to_ne_bytes())
    }

    pub(crate) fn be32(self, kind: u16, value: u32) -> Self {
        self.bytes(kind, &value.to_be_bytes())
    }

    pub(crate) fn nest(self, kind: u16, inner: Self) -> Self {
        self.bytes(kind | NLA_F_NESTED, &inner.0)
    }

    pub(crate) fn message(&self, kind: u16, flags: u16) -> Vec<u8> {
        let len = ((HEADER_LEN + self.0.len()) as u32).to_ne_bytes();
        let flags = (flags | NLM_F_REQUEST).to_ne_bytes();
        [&len[..], &kind.to_ne_bytes(), &flags, &[0; 8], &self.0].concat()
    }
}

pub(crate) fn array_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// The attributes of a reply.
#[derive(Debug, Clone, Copy)]
pub struct Attributes<'a>(pub &'a [u8]);

impl<'a> Iterator for Attributes<'a> {
    type Item = (u16, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let len = usize::from(u16::from_ne_bytes(array_at(self.0, 0)?));
        let kind = u16::from_ne_bytes(array_at(self.0, 2)?) & NLA_TYPE_MASK;
        let value = self.0.get(4..len)?;
        self.0 = self.0.get(len.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    }
}

impl<'a> Attributes<'a> {
    pub(crate) fn after(header: usize, reply: &'a [u8]) -> Self {
        Self(reply.get(header..).unwrap_or_default())
    }

    /// Empty if it is missing.
    pub(crate) fn get(mut self, kind: u16) -> &'a [u8] {
        self.find(|(found, _)| *found == kind).map_or(&[], |(_, value)| value)
    }

    pub(crate) fn array<const N: usize>(self, kind: u16) -> Option<[u8; N]> {
        array_at(self.get(kind), 0)
    }

    pub(crate) fn u32(self, kind: u16) -> Option<u32> {
        self.array(kind).map(u32::from_ne_bytes)
    }

    pub(crate) fn text(self, kind: u16) -> String {
        String::from_utf8_lossy(self.get(kind)).trim_end_matches('\0').to_owned()
    }
}

/// Sends a request of rtnetlink.
pub(crate) fn route(kind: u16, flags: u16, payload: &Payload) -> io::Result<Vec<Vec<u8>>> {
    request(None, kind, flags, payload)
}

/// Returns the payloads of the replies. Repeats a dump that a change has interrupted.
pub(crate) fn request(
    protocol: Option<Protocol>,
    kind: u16,
    flags: u16,
    payload: &Payload,
) -> io::Result<Vec<Vec<u8>>> {
    let message = payload.message(kind, flags | NLM_F_ACK);
    for _ in 0..20 {
        match receive(&send(protocol, &message)?, RecvFlags::empty()) {
            Err(Errno::INTR) => {}
            result => return Ok(result?),
        }
    }
    Err(Errno::INTR.into())
}

/// Sends a batch of nftables. The kernel handles it within `send`, and replies only with errors.
pub(crate) fn transaction(messages: &[u8]) -> io::Result<()> {
    match receive(&send(Some(net::netlink::NETFILTER), messages)?, RecvFlags::DONTWAIT) {
        Ok(_) | Err(Errno::AGAIN) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn send(protocol: Option<Protocol>, bytes: &[u8]) -> io::Result<OwnedFd> {
    let socket =
        net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?;
    sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, Some(REPLY_TIMEOUT))?;
    if bytes.len() > sockopt::socket_send_buffer_size(&socket)? / 2 {
        sockopt::set_socket_send_buffer_size_force(&socket, bytes.len())?;
    }
    retry_on_intr(|| net::send(&socket, bytes, SendFlags::empty()))?;
    Ok(socket)
}

fn receive(socket: &OwnedFd, flags: RecvFlags) -> Result<Vec<Vec<u8>>, Errno> {
    let mut buffer = vec![0; 1 << 16];
    let mut replies = Vec::new();
    loop {
        let (len, _) = retry_on_intr(|| net::recv(socket, &mut buffer[..], flags))?;
        if read_replies(&buffer[..len], &mut replies)? {
            return Ok(replies);
        }
    }
}

/// Adds the payloads of a netlink datagram to `replies`. True if it is the last one.
pub fn read_replies(mut rest: &[u8], replies: &mut Vec<Vec<u8>>) -> Result<bool, Errno> {
    while let Some([a, b, c, d, e, f, g, h]) = array_at(rest, 0) {
        let len = u32::from_ne_bytes([a, b, c, d]) as usize;
        // An error repeats the request, and may be truncated.
        let payload = rest.get(HEADER_LEN..len.min(rest.len())).ok_or(Errno::BADMSG)?;
        if u16::from_ne_bytes([g, h]) & NLM_F_DUMP_INTR != 0 {
            return Err(Errno::INTR);
        }
        if matches!(u16::from_ne_bytes([e, f]), NLMSG_ERROR | NLMSG_DONE) {
            return match array_at(payload, 0).map(i32::from_ne_bytes) {
                Some(code @ -4095..0) => Err(Errno::from_raw_os_error(-code)),
                _ => Ok(true),
            };
        }
        replies.push(payload.to_vec());
        rest = rest.get(len.next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(false)
}

/// Treats one error as an empty reply.
pub(crate) fn ignore<T: Default>(errno: Errno, result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if Errno::from_io_error(&error) == Some(errno) => Ok(T::default()),
        other => other,
    }
}

pub(crate) fn context(what: impl Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{what}: {error}"))
}
