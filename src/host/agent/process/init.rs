//! PID 1 of an agent's container: runs the agent as its child, forwards signals and reaps orphans.
//!
//! The agent can't reap them itself: it would take away the exit codes of its own children.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;
use rustix::process::{WaitOptions, wait};

/// Runs this program with `words`, and returns its exit code; none if it can't be started.
pub fn init(words: &[OsString]) -> Option<i32> {
    let (name, arguments) = words.split_first()?;
    let mut command = Command::new(std::env::current_exe().ok()?);
    // In the same group, the agent would get a terminal's Ctrl-C twice.
    command.arg0(name).args(arguments).process_group(0);
    let agent = command.spawn().ok()?.id().cast_signed();
    // Blocked only now, since a child inherits the mask.
    let signals: SigSet =
        [Signal::SIGCHLD, Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP].into_iter().collect();
    let _ = signals.thread_block();
    loop {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid.as_raw_nonzero().get() == agent {
                return Some(super::shim::code(Some(status)));
            }
        }
        if let Ok(signal) = signals.wait()
            && signal != Signal::SIGCHLD
        {
            let _ = kill(Pid::from_raw(agent), signal);
        }
    }
}
