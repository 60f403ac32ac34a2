//! Network namespaces other than the host's.

use std::fs::File;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::{io, thread};

use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space};

use crate::links::{self, IFLA_ADDRESS, IFLA_IFNAME};
use crate::netlink::attrs;

const IFLA_NET_NS_FD: u16 = 28;
const IFLA_INFO_DATA: u16 = 2;
const VETH_INFO_PEER: u16 = 1;

/// A network namespace, which ends with its last user.
pub struct Namespace(pub(crate) File);

fn on_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    thread::scope(|scope| scope.spawn(work).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

impl Namespace {
    pub(crate) fn new() -> io::Result<Self> {
        on_thread(|| {
            #[expect(deprecated, reason = "only unsharing the file table is unsound")]
            rustix::thread::unshare(UnshareFlags::NEWNET)?;
            links::change(&links::up(links::index("lo")?))?;
            File::open("/proc/thread-self/ns/net").map(Self)
        })
    }

    pub(crate) fn of_process(pid: u32) -> io::Result<Self> {
        File::open(format!("/proc/{pid}/ns/net")).map(Self)
    }

    /// Runs `work` inside. Its sockets, threads and processes stay there.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        on_thread(|| {
            move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network))?;
            work()
        })
    }

    /// Creates a veth from the thread's namespace to the device `inner` of this one.
    pub(crate) fn connect(&self, name: &str, inner: &str, mac: [u8; 6]) -> io::Result<()> {
        let peer = links::header(0).text(IFLA_IFNAME, inner).bytes(IFLA_ADDRESS, &mac);
        let peer = peer.u32(IFLA_NET_NS_FD, self.0.as_raw_fd().cast_unsigned());
        links::create(
            name,
            "veth",
            attrs().nest(IFLA_INFO_DATA, attrs().nest(VETH_INFO_PEER, peer)),
        )
    }
}
