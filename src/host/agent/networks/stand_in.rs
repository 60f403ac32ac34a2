//! The stand-in: a process that waits beside an agent with tasks, and takes over when that ends. It
//! answers DNS, and runs WireGuard in user space, like an agent that is cut off from the servers.
//!
//! A second name server in `resolv.conf` would not do: musl asks all at once and takes the first
//! answer, which for a name of orch may be the other server's NXDOMAIN. Docker's own resolver tries
//! servers in order, but the default bridge has none, and existing containers would be left out.
//!
//! The agent writes each new [`Handover`] to its standard input, whose end shows that the agent has
//! stopped or was killed. It runs until its file in the data directory is deleted, and the lock on
//! that file shows when it has ended.

#![expect(clippy::disallowed_methods, reason = "an agent uses this only on a real host")]

use std::fs::{self, File};
use std::future::pending;
use std::io::{self, Read, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::overlay::{ClusterNetwork, open_saved_tunnel};
use crate::clock::SystemClock;
use crate::network::dns::{Dns, DnsRevision, DnsSnapshot};
use crate::rpc;
use crate::store::LOCK;

/// The hidden subcommand that runs a stand-in. Its argument is the agent's data directory.
pub const COMMAND: &str = "stand-in";
/// An empty file, which the stand-in locks.
const FILE: &str = "stand-in";
/// How long an agent waits for a stand-in to start or to end.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// How old the names may be that the stand-in of a killed agent has.
const UPDATE_INTERVAL: Duration = Duration::from_secs(2);
const FILE_POLL_INTERVAL: Duration = Duration::from_millis(100);
const LOCK_POLL_INTERVAL: Duration = Duration::from_secs(1);
const END_POLL_INTERVAL: Duration = Duration::from_millis(2);
const TUNNEL_RETRY_DELAY: Duration = Duration::from_millis(100);

/// What a stand-in takes over.
#[derive(Serialize, Deserialize)]
struct Handover {
    /// The agent's process ID.
    agent: u32,
    dns: Option<DnsSnapshot>,
    /// The UDP port of a tunnel in user space. The kernel's needs no process.
    tunnel_port: Option<u16>,
}

/// What a [`Handover`] was made from.
type Revision = (Option<DnsRevision>, Option<u16>);

/// The agent's side of its stand-in.
pub(crate) struct StandIn {
    dns: Option<Dns>,
    network: ClusterNetwork,
    dir: PathBuf,
    /// The process, and what it knows.
    process: Option<(Child, Revision)>,
}

impl StandIn {
    pub(crate) fn new(dns: Option<Dns>, network: ClusterNetwork, dir: PathBuf) -> Self {
        Self { dns, network, dir, process: None }
    }

    /// Keeps a stand-in ready while there are tasks. When the sender is dropped, it takes the
    /// agent's sockets as soon as they are closed.
    pub(crate) async fn keep(mut self, mut has_tasks: watch::Receiver<bool>) {
        let mut has_failed = false;
        loop {
            let is_last = has_tasks.has_changed().is_err();
            let is_needed = *has_tasks.borrow_and_update();
            let result = timeout(HANDOVER_TIMEOUT, self.update(is_needed)).await;
            let result = result.unwrap_or_else(|late| Err(late.into()));
            if let (Err(error), false) = (&result, has_failed) {
                tracing::warn!(%error, "can't start the process that serves tasks after this agent's end");
            }
            has_failed = result.is_err();
            if has_failed && let Some((mut process, _)) = self.process.take() {
                let _ = process.kill().await;
            }
            if is_last {
                return;
            } else if is_needed {
                let _ = timeout(UPDATE_INTERVAL, has_tasks.changed()).await;
            } else {
                let _ = has_tasks.changed().await;
            }
        }
    }

    async fn update(&mut self, is_needed: bool) -> io::Result<()> {
        let dns = if is_needed { self.dns.as_ref() } else { None };
        let tunnel_port = if is_needed { self.network.userspace_port() } else { None };
        let revision = (dns.and_then(Dns::revision), tunnel_port);
        self.process.take_if(|(process, _)| !matches!(process.try_wait(), Ok(None)));
        let (process, known) = match &mut self.process {
            Some(running) => running,
            None if revision == (None, None) => return Ok(()),
            None => self.process.insert((spawn(&self.dir).await?, (None, None))),
        };
        if *known != revision {
            *known = revision;
            let dns = dns.and_then(Dns::snapshot);
            let handover = Handover { agent: std::process::id(), dns, tunnel_port };
            let bytes = rpc::pack(&handover).map_err(io::Error::other)?;
            let input = process.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
            input.write_all(&bytes.len().to_ne_bytes()).await?;
            input.write_all(&bytes).await?;
        }
        Ok(())
    }
}

async fn spawn(dir: &Path) -> io::Result<Child> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("orch").arg(COMMAND).arg(std::path::absolute(dir)?).current_dir("/");
    // Signals from the agent's terminal are not meant for it.
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut process = command.spawn()?;
    process.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?.read_u8().await?;
    Ok(process)
}

/// Ends the stand-in of an earlier agent, if there is one, and waits until its addresses are free.
pub(crate) async fn end(dir: &Path) {
    let path = dir.join(FILE);
    let Ok(file) = File::open(&path) else { return };
    if fs::remove_file(&path).is_err() {
        return;
    }
    let ended = async {
        while file.try_lock().is_err() {
            sleep(END_POLL_INTERVAL).await;
        }
    };
    let _ = timeout(HANDOVER_TIMEOUT, ended).await;
}

/// Runs as the stand-in.
///
/// # Errors
/// If it can't create its file, or its standard input does not come from an agent.
pub fn run(dir: &Path) -> io::Result<()> {
    let lock = fs::metadata(dir.join(LOCK))?.ino();
    let file = File::create(dir.join(FILE))?;
    file.try_lock()?;
    io::stdout().write_all(b"\n")?;
    let Some(last) = last_message(io::stdin().lock()) else { return Ok(()) };
    let Handover { agent, dns, tunnel_port } = rpc::unpack(&last).map_err(io::Error::other)?;
    drop(last);
    if dns.is_none() && tunnel_port.is_none() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        if let Some(snapshot) = dns {
            snapshot.serve(SystemClock::shared(), CancellationToken::new());
        }
        let deleted = async {
            while file.metadata().is_ok_and(|file| file.nlink() > 0) {
                sleep(FILE_POLL_INTERVAL).await;
            }
        };
        // An agent of release 0.5.0 does not delete the file. Trying its lock could keep it out.
        let replaced = async {
            while !has_other_holder(
                &fs::read_to_string("/proc/locks").unwrap_or_default(),
                lock,
                agent,
            ) {
                sleep(LOCK_POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            () = deleted => {}
            () = replaced => {}
            () = run_tunnel(dir, tunnel_port) => {}
        }
    });
    Ok(())
}

/// Reads to the end. An agent may be killed in the middle of a message.
fn last_message(mut input: impl Read) -> Option<Vec<u8>> {
    let read = || {
        let mut length = [0; size_of::<usize>()];
        input.read_exact(&mut length).ok()?;
        let mut message = vec![0; usize::from_ne_bytes(length)];
        input.read_exact(&mut message).ok().map(|()| message)
    };
    std::iter::from_fn(read).last()
}

/// Runs until it is dropped.
async fn run_tunnel(dir: &Path, port: Option<u16>) {
    let Some(port) = port else { return pending().await };
    // This fails while the agent still has the device or the port.
    let _tunnel = loop {
        match open_saved_tunnel(dir, port) {
            Ok(tunnel) => break tunnel,
            Err(_) => sleep(TUNNEL_RETRY_DELAY).await,
        }
    };
    pending().await
}

/// Whether `/proc/locks` shows that another process than `agent` has locked this inode.
fn has_other_holder(locks: &str, inode: u64, agent: u32) -> bool {
    locks.lines().any(|line| match Vec::from_iter(line.split_whitespace())[..] {
        [_, "FLOCK", _, _, pid, file, ..] => {
            pid != agent.to_string() && file.ends_with(&format!(":{inode}"))
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_message_leaves_the_one_before() {
        let message = |text: &[u8]| [&text.len().to_ne_bytes(), text].concat();
        let input = [message(b"first"), message(b"second")].concat();
        assert_eq!(last_message(&input[..]).unwrap(), b"second");
        assert_eq!(last_message(&input[..input.len() - 1]).unwrap(), b"first");
    }

    #[test]
    fn the_lock_shows_the_next_agent() {
        let file = tempfile::tempfile().unwrap();
        let inode = file.metadata().unwrap().ino();
        let is_held = |earlier_agent| {
            has_other_holder(&fs::read_to_string("/proc/locks").unwrap(), inode, earlier_agent)
        };
        assert!(!is_held(0));
        file.lock().unwrap();
        assert!(is_held(0) && !is_held(std::process::id()));
    }
}
