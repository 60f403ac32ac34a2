//! The network between simulated hosts: ordered byte streams, as with TCP. A link that is cut holds
//! what is sent until it is restored; lost packets are retransmitted; a process that ends closes
//! its connections, a host without power sends nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use orch::net::{self, Connection, Listen, Listener, Net};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::deliveries;
use super::random::below;

/// The only name in DNS.
pub const SERVERS_NAME: &str = "servers:7401";
/// Bytes in flight in one direction of a connection; further writes block.
const WINDOW: usize = 256 << 10;
const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);
/// Interval at which abandoned connections are removed.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// Delay before an unanswered connection attempt is repeated.
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The properties of a link, in one direction.
#[derive(Debug, Clone, Copy)]
pub struct LinkProfile {
    /// The shortest time of a message, and the usual longest.
    pub latency: (Duration, Duration),
    /// Of 1000 messages, so many are lost and sent again.
    pub loss: u64,
    /// Bytes that go through in a millisecond.
    pub bytes_per_milli: u64,
}

impl Default for LinkProfile {
    fn default() -> Self {
        let latency = (Duration::ZERO, Duration::from_millis(2));
        Self { latency, loss: 0, bytes_per_milli: 100_000 }
    }
}

/// What a firewall in front of a port drops. The host's own connections are not affected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Firewall {
    /// Established connections are silent too.
    DropsAll,
    DropsNew,
}

/// All connections; clones share them.
#[derive(Clone, Default)]
pub struct SimNetwork(Arc<Mutex<NetworkState>>);

#[derive(Default)]
struct NetworkState {
    now: Duration,
    next: u64,
    /// Links that are cut.
    cuts: BTreeSet<(IpAddr, IpAddr)>,
    firewalls: BTreeMap<SocketAddr, Firewall>,
    /// Links that differ from the default.
    overrides: BTreeMap<(IpAddr, IpAddr), LinkProfile>,
    /// The profile of all other links.
    default_link: LinkProfile,
    /// Hosts without power: they don't even refuse connections.
    powered_off: BTreeSet<IpAddr>,
    listeners: BTreeMap<SocketAddr, AcceptQueue>,
    /// The addresses of [`SERVERS_NAME`].
    listed: Vec<String>,
    pipes: BTreeMap<u64, Pipe>,
    /// When something arrives, and on which of them.
    arrivals: BinaryHeap<Reverse<(Duration, u64)>>,
    /// When abandoned connections were last removed.
    swept: Duration,
    attempts: Vec<ConnectAttempt>,
}

#[derive(Default)]
struct AcceptQueue {
    arrived: VecDeque<(SimStream, SocketAddr)>,
    waker: Option<Waker>,
}

/// One direction of a connection.
struct Pipe {
    from: IpAddr,
    to: IpAddr,
    /// The address that accepted the connection.
    listener: SocketAddr,
    /// The other direction.
    pair: u64,
    /// Data in flight, with its arrival time; none: end of stream.
    sent: VecDeque<(Duration, Option<Bytes>)>,
    /// When the last of it arrives.
    last: Duration,
    /// Bytes that were sent and not read.
    unread: usize,
    arrived: VecDeque<Bytes>,
    ended: bool,
    reset: bool,
    /// The reading end is closed.
    read_closed: bool,
    /// The writing end is closed.
    write_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// A pending connection attempt.
struct ConnectAttempt {
    from: IpAddr,
    to: SocketAddr,
    at: Duration,
    answer: Arc<Mutex<ConnectResult>>,
}

#[derive(Default)]
struct ConnectResult {
    result: Option<io::Result<SimStream>>,
    waker: Option<Waker>,
}

impl NetworkState {
    fn link(&self, from: IpAddr, to: IpAddr) -> LinkProfile {
        if from == to {
            return LinkProfile {
                latency: (Duration::ZERO, Duration::ZERO),
                ..LinkProfile::default()
            };
        }
        self.overrides.get(&(from, to)).copied().unwrap_or(self.default_link)
    }

    /// When something that is sent now arrives.
    fn arrival(&self, from: IpAddr, to: IpAddr, bytes: usize) -> Duration {
        let way = self.link(from, to);
        let (least, usual) = way.latency;
        let spread = usual.saturating_sub(least).as_micros() as u64;
        let mut takes = least + Duration::from_micros(below(spread + 1));
        takes += Duration::from_millis(bytes as u64 / way.bytes_per_milli.max(1));
        if from != to && below(1000) < way.loss {
            takes += RETRANSMIT_DELAY;
        }
        self.now + takes
    }

    fn push(&mut self, id: u64, bytes: Option<Bytes>) {
        let Some(pipe) = self.pipes.get(&id) else { return };
        let length = bytes.as_ref().map_or(0, Bytes::len);
        let at = self.arrival(pipe.from, pipe.to, length).max(pipe.last);
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        pipe.last = at;
        pipe.unread += length;
        pipe.sent.push_back((at, bytes));
        self.arrivals.push(Reverse((at, id)));
    }

    fn connect(
        &mut self,
        from: SocketAddr,
        to: SocketAddr,
        network: &SimNetwork,
    ) -> (SimStream, SimStream) {
        let there = self.next + 1;
        let back = self.next + 2;
        self.next += 2;
        let listener = to;
        for (id, pair, from, to) in [(there, back, from, to), (back, there, to, from)] {
            let pipe = Pipe {
                from: from.ip(),
                to: to.ip(),
                listener,
                pair,
                sent: VecDeque::new(),
                last: self.now,
                unread: 0,
                arrived: VecDeque::new(),
                ended: false,
                reset: false,
                read_closed: false,
                write_closed: false,
                reader: None,
                writer: None,
            };
            self.pipes.insert(id, pipe);
        }
        let stream = |out, into| SimStream { network: network.clone(), out, into };
        (stream(there, back), stream(back, there))
    }

    /// Both ends see that it is broken.
    fn reset(&mut self, id: u64, wake: &mut Vec<Waker>) {
        let Some(pair) = self.pipes.get(&id).map(|pipe| pipe.pair) else { return };
        for id in [id, pair] {
            if let Some(pipe) = self.pipes.get_mut(&id) {
                pipe.reset = true;
                pipe.sent.clear();
                wake.extend(pipe.reader.take());
                wake.extend(pipe.writer.take());
            }
        }
    }

    fn deliver(&mut self, network: &SimNetwork, wake: &mut Vec<Waker>) {
        let now = self.now;
        while self.arrivals.peek().is_some_and(|Reverse((at, _))| *at <= now) {
            let Some(Reverse((_, id))) = self.arrivals.pop() else { break };
            let Some(pipe) = self.pipes.get(&id) else { continue };
            if pipe.sent.front().is_none_or(|(at, _)| *at > now) {
                // It has come with an earlier one, or waits behind one that is sent again.
                continue;
            }
            let from = pipe.from;
            let to = pipe.to;
            let held = self.cuts.contains(&(from, to))
                || self.powered_off.contains(&to)
                || self.firewalls.get(&pipe.listener) == Some(&Firewall::DropsAll);
            let Some(pipe) = self.pipes.get_mut(&id) else { continue };
            if held {
                // It is sent again and again.
                if let Some(next) = pipe.sent.front_mut() {
                    next.0 = now + RETRANSMIT_DELAY;
                    pipe.last = pipe.last.max(next.0);
                    self.arrivals.push(Reverse((next.0, id)));
                }
                continue;
            }
            if pipe.read_closed {
                self.reset(id, wake);
                continue;
            }
            while let Some((_, bytes)) = pipe.sent.pop_front_if(|(at, _)| *at <= now) {
                deliveries::record(now, from, to, bytes.as_deref());
                match bytes {
                    Some(bytes) => pipe.arrived.push_back(bytes),
                    None => pipe.ended = true,
                }
            }
            wake.extend(pipe.reader.take());
        }
        if now >= self.swept + SWEEP_INTERVAL {
            self.swept = now;
            self.pipes
                .retain(|_, pipe| !(pipe.read_closed && pipe.write_closed && pipe.sent.is_empty()));
        }
        for mut attempt in std::mem::take(&mut self.attempts) {
            if Arc::strong_count(&attempt.answer) == 1 {
                continue;
            }
            if attempt.at > now {
                self.attempts.push(attempt);
                continue;
            }
            let from = attempt.from;
            let to = attempt.to.ip();
            let silent = self.cuts.contains(&(from, to)) || self.cuts.contains(&(to, from));
            if silent || self.powered_off.contains(&to) || self.firewalls.contains_key(&attempt.to)
            {
                attempt.at = now + CONNECT_RETRY_DELAY;
                self.attempts.push(attempt);
                continue;
            }
            let result = if self.listeners.contains_key(&attempt.to) {
                let peer = SocketAddr::new(from, 40_000 + (self.next % 20_000) as u16);
                let (near, far) = self.connect(peer, attempt.to, network);
                if let Some(queue) = self.listeners.get_mut(&attempt.to) {
                    queue.arrived.push_back((far, peer));
                    wake.extend(queue.waker.take());
                }
                Ok(near)
            } else {
                Err(ErrorKind::ConnectionRefused.into())
            };
            let mut answer = attempt.answer.lock().unwrap();
            answer.result = Some(result);
            wake.extend(answer.waker.take());
        }
    }
}

impl SimNetwork {
    fn lock(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap()
    }

    /// Delivers what has arrived by `now`.
    pub fn deliver(&self, now: Duration) {
        let mut wake = Vec::new();
        {
            let mut state = self.lock();
            state.now = now;
            state.deliver(self, &mut wake);
        }
        wake.into_iter().for_each(Waker::wake);
    }

    /// One host's interface to the network.
    pub fn of(&self, host: IpAddr) -> Arc<dyn Net> {
        Arc::new(HostNet { network: self.clone(), host })
    }

    /// Sets the addresses of [`SERVERS_NAME`].
    pub fn list_servers(&self, addresses: Vec<String>) {
        self.lock().listed = addresses;
    }

    /// Cuts the link from one host to another.
    pub fn cut(&self, from: IpAddr, to: IpAddr) {
        self.lock().cuts.insert((from, to));
    }

    /// Restores the link from one host to another.
    pub fn restore(&self, from: IpAddr, to: IpAddr) {
        self.lock().cuts.remove(&(from, to));
    }

    /// Puts a firewall in front of a port.
    pub fn set_firewall(&self, addr: SocketAddr, firewall: Firewall) {
        self.lock().firewalls.insert(addr, firewall);
    }

    /// Sets the profile of the link between two hosts; none: the default.
    pub fn set_link(&self, a: IpAddr, b: IpAddr, way: Option<LinkProfile>) {
        let mut state = self.lock();
        for pair in [(a, b), (b, a)] {
            match way {
                Some(way) => state.overrides.insert(pair, way),
                None => state.overrides.remove(&pair),
            };
        }
    }

    /// Changes the default profile of links.
    pub fn change_default_link(&self, change: impl FnOnce(&mut LinkProfile)) {
        change(&mut self.lock().default_link);
    }

    /// Restores all links, and removes all firewalls.
    pub fn restore_all(&self) {
        let mut state = self.lock();
        state.cuts.clear();
        state.firewalls.clear();
        state.overrides.clear();
        state.default_link = LinkProfile::default();
    }

    /// Sets whether a host has no power: it then neither answers nor closes anything.
    pub fn set_powered_off(&self, host: IpAddr, dark: bool) {
        let mut state = self.lock();
        if dark {
            state.powered_off.insert(host);
        } else {
            state.powered_off.remove(&host);
        }
    }

    /// Resets all connections between two hosts, like a router that drops its connection table.
    pub fn reset_connections(&self, a: IpAddr, b: IpAddr) {
        self.reset_if(|pipe| (pipe.from, pipe.to) == (a, b));
    }

    /// Resets all connections that a port has accepted.
    pub fn reset_connections_to(&self, addr: SocketAddr) {
        self.reset_if(|pipe| pipe.listener == addr);
    }

    fn reset_if(&self, is_hit: impl Fn(&Pipe) -> bool) {
        let mut wake = Vec::new();
        {
            let mut state = self.lock();
            let ids: Vec<u64> =
                state.pipes.iter().filter(|(_, pipe)| is_hit(pipe)).map(|(id, _)| *id).collect();
            ids.into_iter().for_each(|id| state.reset(id, &mut wake));
        }
        wake.into_iter().for_each(Waker::wake);
    }
}

impl fmt::Debug for SimNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Wires")
    }
}

#[derive(Debug)]
struct HostNet {
    network: SimNetwork,
    host: IpAddr,
}

impl Net for HostNet {
    fn addresses(&self, addr: String, _: Duration) -> BoxFuture<'static, Vec<String>> {
        let found =
            if addr == SERVERS_NAME { self.network.lock().listed.clone() } else { vec![addr] };
        Box::pin(async move { found })
    }

    fn listen(&self, addr: SocketAddr) -> BoxFuture<'static, io::Result<Listener>> {
        let network = self.network.clone();
        let addr = SocketAddr::new(self.host, addr.port());
        Box::pin(async move {
            let mut state = network.lock();
            if state.listeners.contains_key(&addr) {
                return Err(ErrorKind::AddrInUse.into());
            }
            state.listeners.insert(addr, AcceptQueue::default());
            drop(state);
            let listening: Listener = Box::new(SimListener { network, addr });
            Ok(listening)
        })
    }

    fn connect(
        &self,
        addr: String,
        within: Duration,
    ) -> BoxFuture<'static, io::Result<Connection>> {
        let network = self.network.clone();
        let from = self.host;
        Box::pin(async move {
            let to: SocketAddr = addr.parse().map_err(|_| io::Error::from(ErrorKind::NotFound))?;
            let answer = Arc::new(Mutex::new(ConnectResult::default()));
            {
                let mut state = network.lock();
                let at = state.arrival(from, to.ip(), 0).max(state.arrival(to.ip(), from, 0));
                state.attempts.push(ConnectAttempt { from, to, at, answer: answer.clone() });
            }
            let stream = std::future::poll_fn(|cx| {
                let mut answer = answer.lock().unwrap();
                match answer.result.take() {
                    Some(result) => Poll::Ready(result),
                    None => {
                        answer.waker = Some(cx.waker().clone());
                        Poll::Pending
                    }
                }
            });
            let stream = tokio::time::timeout(within, stream).await;
            let stream: Connection = Box::new(stream.map_err(|_| net::timeout_error(within))??);
            Ok(stream)
        })
    }
}

#[derive(Debug)]
struct SimListener {
    network: SimNetwork,
    addr: SocketAddr,
}

impl Listen for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Connection, SocketAddr)>> {
        Box::pin(std::future::poll_fn(|cx| {
            let mut state = self.network.lock();
            let Some(queue) = state.listeners.get_mut(&self.addr) else { return Poll::Pending };
            match queue.arrived.pop_front() {
                Some((stream, peer)) => {
                    let stream: Connection = Box::new(stream);
                    Poll::Ready(Ok((stream, peer)))
                }
                None => {
                    queue.waker = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        }))
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let queue = self.network.lock().listeners.remove(&self.addr);
        // Connections that nobody took end here, which looks at the wires again.
        drop(queue);
    }
}

/// One end of a connection.
#[derive(Debug)]
struct SimStream {
    network: SimNetwork,
    out: u64,
    into: u64,
}

fn broken() -> io::Error {
    ErrorKind::ConnectionReset.into()
}

impl AsyncRead for SimStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.network.lock();
        let Some(pipe) = state.pipes.get_mut(&self.into) else {
            return Poll::Ready(Err(broken()));
        };
        let writer = if let Some(first) = pipe.arrived.front_mut() {
            let length = first.len().min(buffer.remaining());
            buffer.put_slice(&first[..length]);
            first.advance(length);
            if first.is_empty() {
                pipe.arrived.pop_front();
            }
            pipe.unread -= length;
            pipe.writer.take()
        } else if pipe.reset {
            return Poll::Ready(Err(broken()));
        } else if pipe.ended {
            None
        } else {
            pipe.reader = Some(cx.waker().clone());
            return Poll::Pending;
        };
        drop(state);
        if let Some(writer) = writer {
            writer.wake();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.network.lock();
        let Some(pipe) = state.pipes.get_mut(&self.out) else {
            return Poll::Ready(Err(broken()));
        };
        if pipe.reset || pipe.write_closed {
            return Poll::Ready(Err(broken()));
        }
        let available = WINDOW.saturating_sub(pipe.unread);
        if available == 0 {
            pipe.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let length = bytes.len().min(available);
        state.push(self.out, Some(Bytes::copy_from_slice(&bytes[..length])));
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.network.lock().end(self.out);
        Poll::Ready(Ok(()))
    }
}

impl NetworkState {
    /// Sends the end of the stream.
    fn end(&mut self, id: u64) {
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        if !pipe.write_closed {
            pipe.write_closed = true;
            if !self.powered_off.contains(&self.pipes[&id].from) {
                self.push(id, None);
            }
        }
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        let mut state = self.network.lock();
        state.end(self.out);
        if let Some(pipe) = state.pipes.get_mut(&self.into) {
            pipe.read_closed = true;
            pipe.arrived.clear();
        }
    }
}
