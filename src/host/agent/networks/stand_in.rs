//! The stand-in: a process that a stopping agent leaves behind. It answers DNS, and runs WireGuard in
//! user space, like an agent that is cut off from the servers.
//!
//! A second name server in `resolv.conf` would not do: musl asks all at once and takes the first
//! answer, which for a name of orch may be the other server's NXDOMAIN. Docker's own resolver tries
//! servers in order, but the default bridge has none, and existing containers would be left out.
//!
//! Its standard input is a locked file in the data directory. It runs until that file is deleted,
//! and the lock shows when it has ended.

#![expect(clippy::disallowed_methods, reason = "an agent uses this only on a real host")]

use std::fs::{self, File};
use std::future::pending;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::overlay::open_saved_tunnel;
use crate::clock::SystemClock;
use crate::network::dns::{Dns, DnsSnapshot};
use crate::rpc;
use crate::store::LOCK;

/// The hidden subcommand that runs a stand-in. Its argument is the agent's data directory.
pub const COMMAND: &str = "stand-in";
/// Has a [`Handover`].
const FILE: &str = "stand-in";
/// How long an agent waits for a stand-in to start or to end.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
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

/// Starts a stand-in, which takes the agent's sockets as soon as they are closed.
pub(crate) async fn start(dns: Option<&Dns>, tunnel_port: Option<u16>, dir: &Path) {
    let dns = dns.and_then(Dns::snapshot);
    if dns.is_none() && tunnel_port.is_none() {
        return;
    }
    let handover = Handover { agent: std::process::id(), dns, tunnel_port };
    let started = timeout(HANDOVER_TIMEOUT, spawn(&handover, dir)).await;
    if let Err(error) = started.unwrap_or_else(|late| Err(late.into())) {
        tracing::warn!(%error, "can't start the process that serves tasks until the next agent starts");
    }
}

async fn spawn(handover: &Handover, dir: &Path) -> io::Result<()> {
    let bytes = rpc::pack(handover).map_err(io::Error::other)?;
    let mut file =
        File::options().read(true).write(true).create_new(true).mode(0o600).open(dir.join(FILE))?;
    file.lock()?;
    file.write_all(&bytes)?;
    file.rewind()?;
    let mut command = Command::new("/proc/self/exe");
    command.arg0("orch").arg(COMMAND).arg(std::path::absolute(dir)?).current_dir("/");
    // Signals from the agent's terminal are not meant for it.
    command.process_group(0).stdin(file).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut output = command.spawn()?.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    output.read_u8().await.map(drop)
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
/// If its standard input is not the file that an agent has written.
pub fn run(dir: &Path) -> io::Result<()> {
    let mut file = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let Handover { agent, dns, tunnel_port } = {
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        rpc::unpack(&bytes).map_err(io::Error::other)?
    };
    let lock = fs::metadata(dir.join(LOCK))?.ino();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        if let Some(snapshot) = dns {
            snapshot.serve(SystemClock::shared(), CancellationToken::new());
        }
        let _ = io::stdout().write_all(b"\n");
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
