//! Loopback addresses that no other test uses.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self, UnixDatagram};
use std::sync::Mutex;

/// The blocks are 127.64.0.0/24 to 127.191.255.0/24.
const BLOCKS: u32 = 128 * 256;

/// The blocks of this process; addresses come from the last one.
static RESERVED: Mutex<Vec<Block>> = Mutex::new(Vec::new());

/// 254 addresses that belong to this process until it ends.
struct Block {
    number: u32,
    used: u8,
    /// An abstract socket named after the block: only one process can bind it.
    _lock: UnixDatagram,
}

impl Block {
    /// The search starts at the process ID, so that a block is not used again at once.
    fn reserve() -> Self {
        let mut numbers = (0..BLOCKS).map(|offset| (std::process::id() + offset) % BLOCKS);
        let free = numbers.find_map(|number| {
            let name = net::SocketAddr::from_abstract_name(format!("orch-it-block-{number}"));
            Some(Self { number, used: 0, _lock: UnixDatagram::bind_addr(&name.ok()?).ok()? })
        });
        free.expect("a free block of loopback addresses")
    }
}

/// An address of 127.0.0.0/8 for one process of one test: all of its ports are free, the standard
/// ones too, and stay free while the process is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoopbackAddress(Ipv4Addr);

impl LoopbackAddress {
    /// An address that no running test has, in this process or another.
    pub fn next() -> Self {
        let mut reserved = RESERVED.lock().unwrap();
        if reserved.last().is_none_or(|block| block.used == 254) {
            reserved.push(Block::reserve());
        }
        let block = reserved.last_mut().unwrap();
        block.used += 1;
        Self(Ipv4Addr::new(127, 64 + (block.number >> 8) as u8, block.number as u8, block.used))
    }

    /// One that an earlier run of the tests had, or that the test's own network namespace has on its
    /// loopback device.
    pub fn of(address: Ipv4Addr) -> Self {
        assert!(address.is_loopback() || address.is_documentation());
        Self(address)
    }

    pub fn ip(self) -> IpAddr {
        IpAddr::V4(self.0)
    }

    /// The address with a port.
    pub fn port(self, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip(), port)
    }
}

impl std::fmt::Display for LoopbackAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}
