//! Pauses all processes of a task while its volume is saved. A file in the task's directory lets
//! the next agent resume them if this one is killed.

use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};

use super::files::{self, RunningRecord, TaskDir};
use super::pid::descendants;
use super::runtime::ProcessRuntime;
use crate::agent::launch_spec::TaskKey;

/// Signals are sent again this often, for processes that were started meanwhile.
const STOP_INTERVAL: Duration = Duration::from_millis(20);
const STOP_ATTEMPTS: u32 = 500;
/// After `vfork`, a parent can't stop while its child is stopped. So all run again this often.
const ATTEMPTS_PER_RESUME: u32 = 10;

/// Resumes its task when it is dropped.
pub(crate) struct PausedTask(TaskDir);

/// Resumes the tasks in a directory that an earlier agent has left paused.
pub(super) fn resume_all(tasks: &Path) -> io::Result<()> {
    let dirs = fs::read_dir(tasks)?.flatten().map(|task| task.path());
    dirs.filter(|dir| dir.join("paused").exists()).for_each(|dir| drop(PausedTask(TaskDir(dir))));
    Ok(())
}

impl ProcessRuntime {
    /// Returns when all processes of a task have stopped. Blocks.
    pub(crate) fn pause(&self, key: &TaskKey, deadline: Option<Instant>) -> io::Result<PausedTask> {
        let dir = self.task_dir(key);
        fs::write(dir.0.join("paused"), "")?;
        let task = PausedTask(dir);
        for attempt in 1..=STOP_ATTEMPTS {
            if task.signal(Signal::STOP)? {
                return Ok(task);
            }
            if deadline.is_some_and(|at| at < Instant::now()) {
                break;
            }
            if attempt.is_multiple_of(ATTEMPTS_PER_RESUME) {
                task.signal(Signal::CONT)?;
            }
            std::thread::sleep(STOP_INTERVAL);
        }
        Err(io::Error::other("a process does not stop in time"))
    }
}

impl PausedTask {
    /// Returns whether all processes were stopped before. Their shim inherits those that detach.
    fn signal(&self, signal: Signal) -> io::Result<bool> {
        let running = files::read::<RunningRecord>(&self.0.running())?;
        let shim = running.and_then(|running| running.shim.alive());
        let all = shim.map(descendants).unwrap_or_default();
        for (pid, _) in &all {
            let _ = kill_process(*pid, signal);
        }
        Ok(all.iter().all(|(_, state)| matches!(state, 'T' | 't' | 'Z')))
    }
}

impl Drop for PausedTask {
    fn drop(&mut self) {
        if self.signal(Signal::CONT).is_ok() {
            let _ = fs::remove_file(self.0.0.join("paused"));
        }
    }
}
