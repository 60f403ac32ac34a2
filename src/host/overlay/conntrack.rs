//! Reads and deletes the entries of the kernel's connection tracking.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use rustix::io::Errno;
use rustix::net::netlink::NETFILTER;

use crate::netlink::{self, AF_INET, Attributes, NLM_F_DUMP, Payload};

const IPCTNL_MSG_CT_GET: u16 = 0x101;
const IPCTNL_MSG_CT_DELETE: u16 = 0x102;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_PROTOINFO: u16 = 4;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V4_DST: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_PROTOINFO_TCP_FLAGS_ORIGINAL: u16 = 4;
const CTA_PROTOINFO_TCP_FLAGS_REPLY: u16 = 5;
const TCP_CONNTRACK_ESTABLISHED: u8 = 3;
const TCP_CONNTRACK_CLOSE_WAIT: u8 = 5;
const IP_CT_TCP_FLAG_CLOSE_INIT: u8 = 4;

/// One entry.
pub(crate) struct Flow {
    pub(crate) protocol: u8,
    /// The client, and the address that it has called. Protocols without ports have port 0.
    pub(crate) ends: [SocketAddrV4; 2],
    /// The address that answers, which NAT may have chosen.
    pub(crate) responder: Ipv4Addr,
    /// Whether it is a TCP connection that is established, and that at most one end has closed.
    pub(crate) is_open: bool,
    /// Which of the `ends` has closed first.
    pub(crate) has_closed: [bool; 2],
    tuple: Payload,
}

fn header() -> Payload {
    Payload(vec![AF_INET, 0, 0, 0])
}

/// The IPv4 entries of the thread's namespace.
pub(crate) fn flows() -> io::Result<Vec<Flow>> {
    let replies = netlink::request(Some(NETFILTER), IPCTNL_MSG_CT_GET, NLM_F_DUMP, &header())?;
    Ok(replies.iter().filter_map(|reply| Flow::parse(Attributes::after(4, reply))).collect())
}

impl Flow {
    fn parse(entry: Attributes<'_>) -> Option<Self> {
        let address = |direction, end| {
            let addresses = Attributes(Attributes(entry.get(direction)).get(CTA_TUPLE_IP));
            addresses.array::<4>(end).map(Ipv4Addr::from)
        };
        let tuple = entry.get(CTA_TUPLE_ORIG);
        let transport = Attributes(Attributes(tuple).get(CTA_TUPLE_PROTO));
        let end = |address_kind, port_kind| {
            let port = transport.array(port_kind).map_or(0, u16::from_be_bytes);
            address(CTA_TUPLE_ORIG, address_kind).map(|ip| SocketAddrV4::new(ip, port))
        };
        let tcp = Attributes(Attributes(entry.get(CTA_PROTOINFO)).get(CTA_PROTOINFO_TCP));
        let byte = |kind| tcp.get(kind).first().copied().unwrap_or_default();
        Some(Self {
            protocol: *transport.get(CTA_PROTO_NUM).first()?,
            ends: [
                end(CTA_IP_V4_SRC, CTA_PROTO_SRC_PORT)?,
                end(CTA_IP_V4_DST, CTA_PROTO_DST_PORT)?,
            ],
            responder: address(CTA_TUPLE_REPLY, CTA_IP_V4_SRC)?,
            is_open: (TCP_CONNTRACK_ESTABLISHED..=TCP_CONNTRACK_CLOSE_WAIT)
                .contains(&byte(CTA_PROTOINFO_TCP_STATE)),
            has_closed: [CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, CTA_PROTOINFO_TCP_FLAGS_REPLY]
                .map(|kind| byte(kind) & IP_CT_TCP_FLAG_CLOSE_INIT != 0),
            tuple: Payload(tuple.to_vec()),
        })
    }

    /// Makes the flow's next packet count as a new connection.
    pub(crate) fn delete(&self) -> io::Result<()> {
        let request = header().nest(CTA_TUPLE_ORIG, self.tuple.clone());
        let deleted = netlink::request(Some(NETFILTER), IPCTNL_MSG_CT_DELETE, 0, &request);
        netlink::ignore(Errno::NOENT, deleted).map(drop)
    }
}
