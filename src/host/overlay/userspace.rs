//! WireGuard in user space: a thread for each direction between a TUN device and a UDP socket.
//!
//! Both use segmentation offload, which saves most system calls. The device is persistent: while
//! the agent restarts, its routes stay and packets are dropped, so that connections only pause.

use std::io::{self, IoSliceMut};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::io::Errno;
use rustix::net::sockopt::{self, Ipv4PathMtuDiscovery};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use tun_rs::{DeviceBuilder, GROTable, SyncDevice, VIRTIO_NET_HDR_LEN};

use crate::host::{Peers, Tunnel};
use crate::sessions::{PACKET_BUFFER, SessionTable};
use crate::types::{Config, PeerStatus, PrivateKey, TUNNEL};

const TICK: Duration = Duration::from_millis(250);
/// Segments of one read.
const BATCH: usize = 128;
const OFFLOAD_BUFFER: usize = VIRTIO_NET_HDR_LEN + (1 << 16);
/// Bytes of one send.
const UDP_PAYLOAD: usize = 65_000;
/// WireGuard's header and tag.
const OVERHEAD: usize = 32;
const SOCKET_BUFFER: usize = 4 << 20;

pub(crate) struct UserspaceTunnel {
    path: Arc<DataPath>,
    threads: Vec<JoinHandle<()>>,
}

struct DataPath {
    device: SyncDevice,
    socket: UdpSocket,
    offload: UdpSocketState,
    sessions: RwLock<SessionTable>,
    is_stopped: AtomicBool,
    stop_event: OwnedFd,
}

/// For IPv4 and, if the host has it, IPv6.
fn bind(port: u16) -> io::Result<UdpSocket> {
    let Ok(socket) =
        net::socket_with(AddressFamily::INET6, SocketType::DGRAM, SocketFlags::CLOEXEC, None)
    else {
        return UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port));
    };
    sockopt::set_ipv6_v6only(&socket, false)?;
    net::bind(&socket, &SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)))?;
    Ok(socket.into())
}

impl UserspaceTunnel {
    pub(crate) fn open(config: &Config) -> io::Result<Self> {
        let socket = bind(config.port)?;
        let offload = UdpSocketState::new((&socket).into())?;
        // Routers may fragment, as with the kernel's WireGuard.
        sockopt::set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::DONT)?;
        // In a user namespace, the default sizes remain.
        let _ = sockopt::set_socket_recv_buffer_size_force(&socket, SOCKET_BUFFER);
        let _ = sockopt::set_socket_send_buffer_size_force(&socket, SOCKET_BUFFER);
        let device = DeviceBuilder::new().name(TUNNEL).offload(true).build_sync()?;
        device.persist()?;
        device.set_nonblocking(true)?;
        let path = Arc::new(DataPath {
            device,
            socket,
            offload,
            sessions: RwLock::new(SessionTable::new(config.range, &config.key)),
            is_stopped: AtomicBool::new(false),
            stop_event: eventfd(0, EventfdFlags::CLOEXEC)?,
        });
        let mut this = Self { path, threads: Vec::new() };
        for run in [DataPath::encrypt, DataPath::decrypt] {
            let path = this.path.clone();
            this.threads
                .push(thread::Builder::new().name("wireguard".into()).spawn(move || run(&path))?);
        }
        Ok(this)
    }
}

impl Drop for UserspaceTunnel {
    fn drop(&mut self) {
        self.path.is_stopped.store(true, Ordering::Relaxed);
        let _ = rustix::io::write(&self.path.stop_event, &1_u64.to_ne_bytes());
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Tunnel for UserspaceTunnel {
    fn set_peers(&mut self, peers: &Peers) -> io::Result<()> {
        self.path.sessions.write().set_peers(peers);
        self.path.tick();
        Ok(())
    }

    fn set_key(&mut self, key: &PrivateKey) -> io::Result<()> {
        self.path.sessions.write().set_key(key);
        Ok(())
    }

    fn status(&self) -> io::Result<Vec<PeerStatus>> {
        Ok(self.path.sessions.read().status())
    }

    fn is_running(&self) -> bool {
        !self.threads.iter().any(JoinHandle::is_finished)
    }
}

impl DataPath {
    fn tick(&self) {
        self.sessions.read().tick(&|to, datagram| self.send(to, datagram));
    }

    fn wait(&self, source: &impl AsFd) {
        let mut sources =
            [PollFd::new(source, PollFlags::IN), PollFd::new(&self.stop_event, PollFlags::IN)];
        let _ = poll(&mut sources, Timespec::try_from(TICK).ok().as_ref());
    }

    /// A failure is a lost packet.
    fn send(&self, to: SocketAddr, datagram: &[u8]) {
        let _ = self.socket.send_to(datagram, to);
    }

    /// Sends datagrams of `size` bytes; the last may be shorter.
    fn send_segments(&self, destination: SocketAddr, datagrams: &[u8], size: usize) {
        let count = self.offload.max_gso_segments().min(UDP_PAYLOAD / size);
        for contents in datagrams.chunks(count * size) {
            let batch = Transmit {
                destination,
                ecn: None,
                contents,
                segment_size: Some(size),
                src_ip: None,
            };
            // Offload fails on some devices, and if segments need fragmenting.
            if contents.len() <= size
                || self.offload.try_send((&self.socket).into(), &batch).is_err()
            {
                contents.chunks(size).for_each(|datagram| self.send(destination, datagram));
            }
        }
    }

    fn encrypt(&self) {
        let mut whole = vec![0; OFFLOAD_BUFFER];
        let mut out = vec![0; BATCH * PACKET_BUFFER];
        let mut packets = vec![[0; PACKET_BUFFER - OVERHEAD]; BATCH];
        let mut sizes = [0; BATCH];
        while !self.is_stopped.load(Ordering::Relaxed) {
            let count = match self.device.recv_multiple(&mut whole, &mut packets, &mut sizes, 0) {
                Ok(count) => count,
                Err(error) => {
                    match Errno::from_io_error(&error) {
                        Some(Errno::AGAIN) => self.wait(&self.device),
                        // The device was deleted.
                        Some(Errno::BADFD) => return,
                        _ => {}
                    }
                    continue;
                }
            };
            // The packets of one read are segments of one flow.
            let sessions = self.sessions.read();
            let Some(session) = sessions.route(&packets[0][..sizes[0]]) else { continue };
            let mut session = session.lock();
            let mut len = 0;
            let mut segment = 0;
            for (packet, size) in packets.iter().zip(&sizes[..count]) {
                let added = session.encrypt(&packet[..*size], &mut out[len..]);
                (len, segment) = (len + added, segment.max(added));
            }
            let endpoint = session.endpoint;
            drop(session);
            if len > 0 {
                self.send_segments(endpoint, &out[..len], segment);
            }
        }
    }

    fn decrypt(&self) {
        let mut buffer = vec![0; OFFLOAD_BUFFER];
        let mut out = [0; PACKET_BUFFER];
        let mut packets = Vec::<Vec<u8>>::new();
        let mut flows = GROTable::default();
        let mut meta = [RecvMeta::default()];
        let mut ticked_at = Instant::now();
        while !self.is_stopped.load(Ordering::Relaxed) {
            if ticked_at.elapsed() >= TICK {
                self.tick();
                ticked_at = Instant::now();
            }
            let buffers = &mut [IoSliceMut::new(&mut buffer)];
            if self.offload.recv((&self.socket).into(), buffers, &mut meta).is_err() {
                self.wait(&self.socket);
                continue;
            }
            let [RecvMeta { addr, len, stride, .. }] = meta;
            let sessions = self.sessions.read();
            let mut count = 0;
            for datagram in buffer[..len].chunks(stride.max(1)) {
                let send = |to, reply: &[u8]| self.send(to, reply);
                let Some(len) = sessions.receive((addr, datagram), &mut out, &send) else {
                    continue;
                };
                if packets.len() == count {
                    // Segments are merged within a buffer's capacity.
                    packets.push(Vec::with_capacity(OFFLOAD_BUFFER + VIRTIO_NET_HDR_LEN));
                }
                packets[count].clear();
                packets[count].extend_from_slice(&[0; VIRTIO_NET_HDR_LEN]);
                packets[count].extend_from_slice(&out[..len]);
                count += 1;
            }
            drop(sessions);
            let _ =
                self.device.send_multiple(&mut flows, &mut packets[..count], VIRTIO_NET_HDR_LEN);
        }
    }
}
