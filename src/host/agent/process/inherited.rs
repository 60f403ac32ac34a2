//! Resets what a process inherits, so that a task starts the same however its agent was started.

use std::fs;
use std::sync::Arc;

use nix::sys::signal::SigSet;
use rustix::fs::Mode;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{sched_getaffinity, sched_setaffinity};

pub(super) const OOM_SCORE_ADJ: &str = "/proc/self/oom_score_adj";
const UNLIMITED: u64 = u64::MAX;
/// The lowest limits that a task starts with. Higher ones stay: they may have been set for tasks.
const LIMITS: [(Resource, u64); 12] = [
    (Resource::As, UNLIMITED),
    (Resource::Cpu, UNLIMITED),
    (Resource::Data, UNLIMITED),
    (Resource::Fsize, UNLIMITED),
    (Resource::Locks, UNLIMITED),
    (Resource::Memlock, 8 << 20),
    (Resource::Msgqueue, 819_200),
    (Resource::Nofile, 1 << 20),
    (Resource::Nproc, UNLIMITED),
    (Resource::Rss, UNLIMITED),
    (Resource::Rttime, UNLIMITED),
    (Resource::Stack, 8 << 20),
];

/// Resets this process, as far as it is allowed to. It must have neither threads nor own files yet.
pub(super) fn reset() {
    close_files();
    reset_signals();
    rustix::process::umask(Mode::from_raw_mode(0o022));
    let _ = rustix::process::setpriority_process(None, 0);
    // Those of the first process, which leave out isolated CPUs.
    if let Ok(cpus) = sched_getaffinity(Some(Pid::INIT)) {
        let _ = sched_setaffinity(None, &cpus);
    }
    for (resource, least) in LIMITS {
        raise(resource, least);
    }
}

/// Lets other users pass through the directories that this process creates, whatever its umask: those
/// of tasks are below them.
pub(super) fn allow_search() {
    let mask = rustix::process::umask(Mode::from_raw_mode(0o077));
    rustix::process::umask(mask - Mode::XGRP - Mode::XOTH);
}

fn close_files() {
    let entries = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let open: Vec<i32> =
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    for descriptor in open.into_iter().filter(|descriptor| *descriptor > 2) {
        let _ = nix::unistd::close(descriptor);
    }
}

/// An ignored signal stays ignored across `exec`, while one with a handler gets its default action.
fn reset_signals() {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default();
    let ignored = (1..=64).filter(|signal| (mask >> (signal - 1)) & 1 == 1);
    for signal in ignored.filter(|signal| !signal_hook::consts::FORBIDDEN.contains(signal)) {
        let _ = signal_hook::flag::register(signal, Arc::default());
    }
    let _ = SigSet::empty().thread_set_mask();
}

fn raise(resource: Resource, least: u64) {
    let Rlimit { current, maximum } = getrlimit(resource);
    let soft = current.unwrap_or(UNLIMITED);
    let hard = maximum.unwrap_or(UNLIMITED);
    let set = |soft: u64, hard: u64| {
        let limit = |value: u64| (value != UNLIMITED).then_some(value);
        setrlimit(resource, Rlimit { current: limit(soft), maximum: limit(hard) })
    };
    // Only root can raise the hard limit.
    if soft < least && set(least, hard.max(least)).is_err() {
        let _ = set(hard, hard);
    }
}
