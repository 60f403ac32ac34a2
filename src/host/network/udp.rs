//! A UDP socket that replies from the address to which a datagram was sent. On a wildcard address
//! the kernel would choose one by its routes, and the client would discard the reply.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;

use nix::libc::{in_pktinfo, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Both ends of a received datagram.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UdpPeer {
    pub(crate) address: SocketAddr,
    local: Option<PacketInfo>,
}

#[derive(Debug, Clone, Copy)]
enum PacketInfo {
    V4(in_pktinfo),
    V6(in6_pktinfo),
}

#[derive(Debug)]
pub(crate) struct UdpListener(UdpSocket);

impl UdpListener {
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Self> {
        match socket.local_addr()? {
            address if !address.ip().is_unspecified() => {}
            SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
            SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
        }
        Ok(Self(socket))
    }

    pub(crate) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, UdpPeer)> {
        self.0.async_io(Interest::READABLE, || self.try_receive(buffer)).await
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, UdpPeer)> {
        let mut parts = [IoSliceMut::new(buffer)];
        let mut control = nix::cmsg_space!(in6_pktinfo);
        let socket = self.0.as_raw_fd();
        let flags = MsgFlags::empty();
        let message = recvmsg::<SockaddrStorage>(socket, &mut parts, Some(&mut control), flags)?;
        let address = message.address.and_then(|from| match from.as_sockaddr_in() {
            Some(from) => Some(SocketAddr::from(*from)),
            None => from.as_sockaddr_in6().map(|from| SocketAddr::from(*from)),
        });
        // The routes choose the interface of the reply.
        let local = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                Some(PacketInfo::V4(in_pktinfo { ipi_ifindex: 0, ..info }))
            }
            ControlMessageOwned::Ipv6PacketInfo(info) => {
                Some(PacketInfo::V6(in6_pktinfo { ipi6_ifindex: 0, ..info }))
            }
            _ => None,
        });
        Ok((message.bytes, UdpPeer { address: address.ok_or(io::ErrorKind::InvalidData)?, local }))
    }

    /// Sends a reply, or drops it if the socket's buffer is full.
    pub(crate) fn reply(&self, bytes: &[u8], peer: &UdpPeer) {
        let control = peer.local.as_ref().map(|local| match local {
            PacketInfo::V4(info) => ControlMessage::Ipv4PacketInfo(info),
            PacketInfo::V6(info) => ControlMessage::Ipv6PacketInfo(info),
        });
        let parts = [IoSlice::new(bytes)];
        let to = SockaddrStorage::from(peer.address);
        let sent =
            sendmsg(self.0.as_raw_fd(), &parts, control.as_slice(), MsgFlags::empty(), Some(&to));
        if let Err(error) = sent {
            tracing::debug!(to = %peer.address, %error, "can't send a datagram");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reply_comes_from_the_address_that_was_asked() {
        for wildcard in ["0.0.0.0:0", "[::]:0"] {
            let socket = UdpSocket::bind(wildcard).await.unwrap();
            let asked = SocketAddr::from(([127, 1, 2, 3], socket.local_addr().unwrap().port()));
            let listener = UdpListener::new(socket).unwrap();
            let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            client.send_to(b"?", asked).await.unwrap();
            let (_, peer) = listener.receive(&mut [0; 8]).await.unwrap();
            listener.reply(b"!", &peer);
            assert_eq!(client.recv_from(&mut [0; 8]).await.unwrap(), (1, asked));
        }
    }
}
