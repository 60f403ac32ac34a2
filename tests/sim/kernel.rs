//! Hosts in one thread: each has its own runtime with paused time, which is advanced a few
//! milliseconds at a time. So a host can be killed (its runtime is dropped), paused, or have a
//! clock that drifts or jumps, and one seed decides everything.

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use orch::clock::{self, Clock};
use orch::env::{Env, Offload};
use orch::model::time::Timestamp;
use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;

use super::disk::Disk;
use super::network::SimNetwork;
use super::outside::Outside;
use super::repository::SimWorkers;
use super::{process, watchdog};

/// A runtime with paused time.
fn runtime() -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    // Without it a seed does not decide everything; `scripts/simulate` sets it.
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&clock::random().to_le_bytes()));
    builder.build().unwrap()
}

/// What runs on a host.
struct Process {
    /// Its first task, which as in the program need not be `Send`.
    main: LocalSet,
    runtime: Runtime,
}

impl Process {
    /// Runs all tasks until `work` is done.
    fn run_until(&self, work: impl Future<Output = ()>) {
        self.main.block_on(&self.runtime, work);
    }
}

/// The step of virtual time.
pub const TICK: Duration = Duration::from_millis(1);
/// The time slice of servers during the storm, in nanoseconds.
const STORM_SLICE_NS: i64 = 2_000_000;
/// Their time slice after the storm.
const CALM_SLICE_NS: i64 = 4_000_000;
/// The time slice of all other hosts: there are many, and the faults target the servers.
const DEFAULT_SLICE_NS: i64 = 8_000_000;
/// Where virtual time begins in the calendar, in milliseconds.
pub const EPOCH: u64 = 1_700_000_000_000;

thread_local! {
    static CONTEXT: RefCell<SimContext> = RefCell::default();
}

/// The current host and time, for the trace.
#[derive(Debug, Clone, Default)]
pub struct SimContext {
    /// Since the beginning.
    pub now: Duration,
    /// The host whose turn it is; empty: none.
    pub host: String,
    /// A task of a host panicked.
    pub panicked: Option<String>,
}

/// Reads or changes this thread's context.
pub fn with_context<T>(f: impl FnOnce(&mut SimContext) -> T) -> T {
    CONTEXT.with_borrow_mut(f)
}

/// The index of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(usize);

/// A host's wall clock.
#[derive(Debug, Default)]
pub struct HostClock {
    /// Milliseconds that have passed on the host.
    elapsed_ms: AtomicU64,
    /// Its offset from the true time, in milliseconds.
    skew_ms: AtomicI64,
}

impl Clock for HostClock {
    fn now(&self) -> Timestamp {
        let right = EPOCH + self.elapsed_ms.load(Ordering::Relaxed);
        Timestamp(right.saturating_add_signed(self.skew_ms.load(Ordering::Relaxed)))
    }

    fn uptime(&self) -> Duration {
        Duration::from_millis(self.elapsed_ms.load(Ordering::Relaxed))
    }

    fn random(&self) -> u64 {
        clock::random().max(1)
    }
}

struct Host {
    name: String,
    ip: IpAddr,
    clock: Arc<HostClock>,
    process: Option<Process>,
    paused: Duration,
    is_paused: bool,
    /// Millionths by which its clock is too fast.
    drift: i64,
    /// Nanoseconds it has not been given yet, and how many it is given at a time.
    owed: i64,
    step: i64,
}

/// All hosts and their network.
#[derive(Default)]
pub struct Kernel {
    /// Since the beginning.
    pub now: Duration,
    pub network: SimNetwork,
    pub outside: Arc<Outside>,
    hosts: Vec<Host>,
}

impl Kernel {
    /// A host that is not running yet.
    pub fn host(&mut self, name: &str, ip: [u8; 4]) -> HostId {
        let clock = Arc::<HostClock>::default();
        clock.elapsed_ms.store(self.now.as_millis() as u64, Ordering::Relaxed);
        self.hosts.push(Host {
            name: name.to_owned(),
            ip: Ipv4Addr::from(ip).into(),
            clock,
            process: None,
            paused: Duration::ZERO,
            is_paused: false,
            drift: 0,
            owed: 0,
            step: DEFAULT_SLICE_NS,
        });
        HostId(self.hosts.len() - 1)
    }

    /// Gives a host smaller time slices: events within one slice are not ordered in time.
    pub fn use_storm_slices(&mut self, id: HostId) {
        self.hosts[id.0].step = STORM_SLICE_NS;
    }

    /// Gives those hosts larger time slices again, which simulate faster.
    pub fn use_calm_slices(&mut self) {
        self.hosts.iter_mut().for_each(|host| host.step = host.step.max(CALM_SLICE_NS));
    }

    pub fn name(&self, id: HostId) -> &str {
        &self.hosts[id.0].name
    }

    pub fn ip(&self, id: HostId) -> IpAddr {
        self.hosts[id.0].ip
    }

    /// Whether something runs on it.
    pub fn is_up(&self, id: HostId) -> bool {
        self.hosts[id.0].process.is_some()
    }

    /// The environment of a process on it.
    pub fn env(&self, id: HostId) -> Env {
        let host = &self.hosts[id.0];
        let net = self.network.of(host.ip);
        let clock = host.clock.clone();
        Env {
            clock,
            members: net.clone(),
            net,
            egress: self.outside.clone(),
            file_systems: Disk::default().file_systems(),
            offload: Offload::Inline,
            workers: Arc::new(SimWorkers),
        }
    }

    /// Starts a process on a host that is down.
    pub fn start(&mut self, id: HostId, main: impl Future<Output = ()> + 'static) {
        let host = &mut self.hosts[id.0];
        assert!(host.process.is_none(), "{} runs already", host.name);
        self.network.set_powered_off(host.ip, false);
        let process = Process { main: LocalSet::new(), runtime: runtime() };
        process.main.spawn_local(main);
        (host.owed, host.is_paused, host.paused) = (0, false, Duration::ZERO);
        host.process = Some(process);
    }

    /// Starts one more task on a host that is up.
    pub fn run_on(&self, id: HostId, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.hosts[id.0].process {
            drop(process.runtime.spawn(task));
        }
    }

    /// Ends a host's process: by `kill -9`, which closes its connections, or by a power failure,
    /// after which it sends nothing.
    pub fn end(&mut self, id: HostId, power: bool) {
        let host = &mut self.hosts[id.0];
        if power {
            self.network.set_powered_off(host.ip, true);
        }
        with_context(|scene| scene.host.clone_from(&host.name));
        if let Some(Process { main, runtime }) = host.process.take() {
            let _inside = runtime.enter();
            drop(main);
        }
        with_context(|scene| scene.host.clear());
    }

    /// Ends the processes of all hosts.
    pub fn end_all(&mut self) {
        (0..self.hosts.len()).for_each(|host| self.end(HostId(host), false));
    }

    /// Pauses or resumes a host. On resuming, its clock catches up at once.
    pub fn pause(&mut self, id: HostId, is_paused: bool) {
        let host = &mut self.hosts[id.0];
        host.is_paused = is_paused;
        if is_paused {
            return;
        }
        let missed = std::mem::take(&mut host.paused);
        if let Some(process) = &host.process {
            host.clock.elapsed_ms.fetch_add(missed.as_millis() as u64, Ordering::Relaxed);
            with_context(|scene| scene.host.clone_from(&host.name));
            process.run_until(async { tokio::time::advance(missed).await });
            with_context(|scene| scene.host.clear());
        }
    }

    /// Whether it is paused.
    pub fn is_paused(&self, id: HostId) -> bool {
        self.hosts[id.0].is_paused
    }

    /// Makes a host's clock too fast by so many millionths (too slow, if negative).
    pub fn drift(&mut self, id: HostId, millionths: i64) {
        self.hosts[id.0].drift = millionths;
    }

    /// Offsets a host's wall clock by so many milliseconds.
    pub fn set_skew(&mut self, id: HostId, millis: i64) {
        self.hosts[id.0].clock.skew_ms.store(millis, Ordering::Relaxed);
    }

    /// Advances all hosts by one tick.
    pub fn tick(&mut self) {
        self.now += TICK;
        with_context(|scene| scene.now = self.now);
        watchdog::record_progress(self.now);
        process::advance_clocks(TICK);
        self.network.deliver(self.now);
        let count = self.hosts.len();
        // Nobody is always first.
        let first = clock::random() as usize % count.max(1);
        for turn in 0..count {
            let host = &mut self.hosts[(first + turn) % count];
            let Some(process) = &host.process else {
                // A host's time of day goes on without it.
                host.clock.elapsed_ms.fetch_add(TICK.as_millis() as u64, Ordering::Relaxed);
                continue;
            };
            if host.is_paused {
                host.paused += TICK;
                continue;
            }
            let nanos = TICK.as_nanos() as i64;
            host.owed += nanos + nanos / 1_000_000 * host.drift;
            if host.owed < host.step {
                continue;
            }
            let millis = host.owed / 1_000_000;
            host.owed -= millis * 1_000_000;
            host.clock.elapsed_ms.fetch_add(millis as u64, Ordering::Relaxed);
            with_context(|scene| scene.host.clone_from(&host.name));
            let length = Duration::from_millis(millis as u64);
            process.run_until(async { tokio::time::sleep(length).await });
        }
        with_context(|scene| scene.host.clear());
        if let Some(panicked) = with_context(|scene| scene.panicked.take()) {
            panic!("a task panicked: {panicked}");
        }
    }
}
