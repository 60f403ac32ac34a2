//! Interprets the results of operations: a task runs, is gone, or has failed and is restarted after
//! a delay, until its restart attempts are used up and its allocation fails.

use super::Event;
use super::machine::AllocReconciler;
use super::task::{ObservedState, Op, Task};
use crate::agent::tasks::launch_spec::TaskKey;
use crate::agent::tasks::runtime::{RuntimeError, TaskCondition, TaskExit};
use crate::agent::volumes::check::has_unread_stamp;
use crate::model::jobs::allocation::{Health, ReportKind, TaskPhase};
use crate::model::jobs::incident::ExitRecord;
use crate::model::jobs::job::{JobKind, RestartPolicy};
use crate::model::time::{Millis, Timestamp};
use crate::model::values::resources::ByteSize;

/// Maximum number of restarts that are remembered per task. Internal.
const RESTARTS_COUNTED_MAX: usize = 1000;

/// Delay before the volumes of a task that waits for one are checked again.
const VOLUME_RETRY_DELAY: Millis = Millis::from_secs(2);
/// The delay if its stamp can't be read: each attempt gets the task's image and secrets, and runs
/// a container.
const PROBE_RETRY_DELAY: Millis = Millis::from_secs(10);

impl AllocReconciler {
    pub(super) fn task_event(&mut self, now: Timestamp, event: Event) {
        match event {
            Event::Pulling { key } => {
                self.update_task(&key, |task, _| {
                    if task.op == Some(Op::Start) {
                        task.state.phase = TaskPhase::Pulling;
                    }
                });
            }
            Event::Fetching { key, text } => {
                self.update_task(&key, |task, _| task.progress = text);
            }
            Event::Resolved { key, image } => {
                self.update_task(&key, |task, _| {
                    task.state.image = Some(image);
                    if task.state.phase == TaskPhase::Pulling {
                        task.state.phase = TaskPhase::Starting;
                        task.progress.clear();
                    }
                });
            }
            Event::Unchecked { key, run } => {
                self.update_task(&key, |task, _| {
                    if task.run == run && task.seen == ObservedState::Running {
                        task.health = Health::Healthy;
                    }
                });
            }
            Event::Started { key, result } => self.on_started(now, &key, result),
            Event::Stopped { key, result } => self.on_stopped(now, &key, result),
            Event::Inspected { key, result } => self.on_inspected(now, &key, result),
            Event::Removed { key, result } => self.on_removed(now, &key, result),
            Event::Changed { key } => {
                self.update_task(&key, |task, _| {
                    // For a task that is known to have ended, only a start changes anything.
                    task.recheck |= task.op.is_some() || task.seen != ObservedState::Absent;
                });
            }
            Event::Exited { key } => {
                self.update_task(&key, |task, _| {
                    task.is_exiting = task.live || task.op == Some(Op::Start);
                    task.recheck |= task.is_exiting;
                });
            }
            Event::ContainerChanged { handle } => {
                let mut tasks = self.allocs.iter().flat_map(|(id, alloc)| {
                    alloc.tasks.iter().map(|(name, task)| (*id, name, task))
                });
                let key = tasks
                    .find(|(.., task)| task.adopted.as_ref() == Some(&handle))
                    .map(|(alloc, name, _)| TaskKey { alloc, task: name.clone() });
                if let Some(key) = key {
                    self.update_task(&key, |task, _| task.recheck = true);
                }
            }
            Event::Checked { key, run, kind, finding } => {
                self.on_check_result(now, &key, run, kind, finding);
            }
            Event::OverDisk { key, used, limit } => {
                let used = ByteSize(used);
                let limit = ByteSize(limit);
                self.update_task(&key, |task, _| {
                    if task.seen == ObservedState::Running && task.kill.is_none() {
                        task.kill = Some(format!(
                            "wrote {used} to its own file system, over its limit of {limit}"
                        ));
                        task.fresh = true;
                    }
                });
            }
            Event::Stalled { key, silent } => {
                self.update_task(&key, |task, _| {
                    if task.seen == ObservedState::Running && task.kill.is_none() {
                        task.kill = Some(format!("gave no sign of life for {silent}"));
                        task.state.stalled = true;
                    }
                });
            }
            Event::Warning { key, text } => {
                self.update_task(&key, |task, _| task.warning = text);
            }
            Event::Asked { key, question } => {
                self.update_task(&key, |task, _| task.state.question = Some(Box::new(question)));
            }
            Event::Scraped { key, error } => {
                self.update_task(&key, |task, _| task.state.scrape_error = error.into());
            }
            Event::DataFound { key, found } => {
                self.update_task(&key, |task, _| task.state.data = Some(found).into());
            }
            Event::UsageRead { key, usage, problem } => {
                self.update_task(&key, |task, _| {
                    task.state.usage.raise_to(&usage);
                    if task.seen == ObservedState::Running && task.kill.is_none() {
                        task.kill = problem;
                    }
                });
            }
            Event::KillsRead { key, started_at, kills } => {
                self.on_kills_read(now, &key, started_at, kills);
            }
            Event::Sync(_)
            | Event::Orders { .. }
            | Event::Listed { .. }
            | Event::Scanned { .. }
            | Event::Down { .. }
            | Event::Unreachable { .. }
            | Event::Disconnected { .. }
            | Event::Tick
            | Event::RefusedAsClone
            | Event::StopAll => {}
        }
    }

    /// Runs `change` on a task and marks its allocation; the second argument is a fresh number.
    pub(super) fn update_task<T>(
        &mut self,
        key: &TaskKey,
        change: impl FnOnce(&mut Task, u64) -> T,
    ) -> Option<T> {
        let sequence = self.sequence + 1;
        let alloc = self.allocs.get_mut(&key.alloc)?;
        let task = alloc.tasks.get_mut(&key.task)?;
        self.sequence = sequence;
        self.touched.insert(key.alloc);
        Some(change(task, sequence))
    }

    /// Ends an operation in flight; whether there was one.
    fn op_ended(&mut self, key: &TaskKey, op: Op) -> bool {
        let ended = self.update_task(key, |task, sequence| {
            let was = task.op == Some(op);
            if was {
                task.op = None;
                task.sequence = sequence;
                task.retry_at = Timestamp(0);
            }
            was
        });
        ended.unwrap_or(false)
    }

    fn on_started(&mut self, now: Timestamp, key: &TaskKey, result: Result<String, RuntimeError>) {
        if !self.op_ended(key, Op::Start) {
            return;
        }
        self.dirty.insert(key.alloc);
        match result {
            Ok(handle) => {
                self.update_task(key, |task, _| {
                    task.left = task.adopted.take().filter(|before| *before != handle);
                    task.handle = Some(handle);
                    task.new_run();
                    task.fresh = false;
                    task.kill = None;
                    task.mark_running(now);
                });
            }
            Err(RuntimeError::Unavailable(message)) => self.on_unavailable(now, key, message),
            Err(RuntimeError::Cancelled) => {
                self.update_task(key, |task, _| {
                    task.state.phase = TaskPhase::Pending;
                    if task.seen == ObservedState::Unknown {
                        task.seen = ObservedState::Absent;
                    }
                });
            }
            Err(RuntimeError::VolumeNotReady(kind, text)) => {
                let delay =
                    if has_unread_stamp(&text) { PROBE_RETRY_DELAY } else { VOLUME_RETRY_DELAY };
                self.update_task(key, |task, _| {
                    task.state.phase = TaskPhase::Waiting;
                    task.state.set_error(kind, text);
                    task.next_start = now + delay;
                });
            }
            Err(error @ RuntimeError::PortInUse(_)) => self.on_port_in_use(now, key, &error),
            Err(error) => {
                self.update_task(key, |task, _| {
                    task.handle = None;
                    task.live = false;
                    task.seen = ObservedState::Absent;
                    task.state.container_id = None;
                    task.state.finished_at = Some(now);
                });
                self.on_start_failure(now, key, &error);
            }
        }
    }

    fn on_stopped(&mut self, now: Timestamp, key: &TaskKey, result: Result<(), RuntimeError>) {
        if !self.op_ended(key, Op::Stop) {
            return;
        }
        match result {
            Ok(()) | Err(RuntimeError::NotFound(_)) => {
                self.update_task(key, |task, _| task.seen = ObservedState::Unknown);
            }
            Err(RuntimeError::Unavailable(message)) => self.on_unavailable(now, key, message),
            Err(error) => {
                self.update_task(key, |task, _| {
                    task.delay_retry(now);
                    task.trouble = format!("could not be stopped: {error}");
                });
            }
        }
    }

    fn on_removed(&mut self, now: Timestamp, key: &TaskKey, result: Result<(), RuntimeError>) {
        if !self.op_ended(key, Op::Remove) {
            return;
        }
        match result {
            Ok(()) | Err(RuntimeError::NotFound(_)) => {
                self.update_task(key, |task, _| {
                    task.handle = None;
                    task.live = false;
                    task.seen = ObservedState::Absent;
                });
            }
            Err(RuntimeError::Unavailable(message)) => self.on_unavailable(now, key, message),
            Err(_) => {
                self.update_task(key, |task, _| task.delay_retry(now));
            }
        }
    }

    fn on_inspected(
        &mut self,
        now: Timestamp,
        key: &TaskKey,
        result: Result<TaskCondition, RuntimeError>,
    ) {
        if !self.op_ended(key, Op::Inspect) {
            return;
        }
        self.dirty.insert(key.alloc);
        match result {
            Ok(TaskCondition::Running { started_at }) => {
                self.update_task(key, |task, _| {
                    let known = task.state.started_at;
                    let at = started_at.or(known).unwrap_or(now);
                    // Another program has restarted it since: a separate run.
                    let anew = known.is_none_or(|known| at.since(known) > Millis(1000));
                    if !task.live || (anew && task.state.phase == TaskPhase::Running) {
                        task.new_run();
                    }
                    task.asked = false;
                    // The notice of an exit may be newer than this result.
                    task.is_exiting &= task.recheck;
                    task.trouble.clear();
                    task.mark_running(if anew { at } else { known.unwrap_or(at) });
                });
            }
            Ok(TaskCondition::Ended(exit)) => {
                self.update_task(key, |task, _| {
                    task.seen = ObservedState::Ended;
                    // It ran, although its start was never reported, for example because the agent
                    // exited meanwhile.
                    task.live |= !task.is_adopted() && exit.finished_at > task.state.finished_at;
                });
                self.on_exit(now, key, exit);
            }
            Ok(TaskCondition::Absent) | Err(RuntimeError::NotFound(_)) => {
                self.update_task(key, |task, _| {
                    task.seen = ObservedState::Absent;
                    task.handle = None;
                });
                let error = "the container was removed by another program".to_owned();
                self.on_exit(now, key, TaskExit { code: 137, error, ..TaskExit::default() });
            }
            Err(RuntimeError::Unavailable(message)) => self.on_unavailable(now, key, message),
            Err(error) => {
                self.update_task(key, |task, _| {
                    task.delay_retry(now);
                    task.trouble = format!("could not be inspected: {error}");
                });
            }
        }
    }

    /// Handles the end of a run: a failure, a success, or the stop that was requested.
    fn on_exit(&mut self, now: Timestamp, key: &TaskKey, mut exit: TaskExit) {
        let Some(alloc) = self.allocs.get(&key.alloc) else { return };
        let wanted = alloc.should_run();
        let batch = alloc.is_batch();
        let may_end = (batch && !alloc.is_step_service(&key.task))
            || alloc.assignment.spec.restart.until_success;
        // Otherwise nothing would show why it was never ready, or what a run did until its timeout.
        let keep_tail = batch || alloc.never_ready();
        let limit = alloc
            .assignment
            .spec
            .tasks
            .iter()
            .find(|spec| spec.name == key.task)
            .and_then(|spec| spec.memory_limit());
        let verdict = self.update_task(key, |task, _| {
            if !std::mem::take(&mut task.live) {
                return None;
            }
            let is_new_kill = task.attribute_kill(now, &mut exit);
            let asked = std::mem::take(&mut task.asked);
            // A task that handles the stop signal may exit with 0 before its work is done.
            let is_complete = may_end && exit.code == 0 && task.kill.is_none();
            let kind = match std::mem::take(&mut task.killed_by_check) {
                true => ReportKind::KilledByCheck,
                false if exit.code == 0 && !exit.oom_killed && !may_end && task.kill.is_none() => {
                    ReportKind::CleanExit
                }
                false => ReportKind::Exited,
            };
            let reason = match task.kill.take() {
                Some(reason) if exit.oom_killed => {
                    format!("{reason}; {}", out_of_memory(&exit, limit))
                }
                Some(reason) => reason,
                None => describe(&exit, limit),
            };
            task.reset_checks();
            task.state.phase = TaskPhase::Ended;
            task.state.exit_code = Some(exit.code);
            task.state.question = None;
            task.state.usage.raise_to(&exit.usage);
            task.state.oom_killed = exit.oom_killed;
            task.state.finished_at = Some(exit.finished_at.unwrap_or(now));
            let (failed, how) = match (wanted && !asked, is_complete) {
                (false, _) => (false, describe_stop(&exit, limit)),
                (true, true) if exit.unkept.is_empty() => (false, "exit code 0".to_owned()),
                (true, true) => (true, exit.unkept.clone()),
                (true, false) => (true, reason),
            };
            let record =
                ExitRecord { at: exit.finished_at.unwrap_or(now), failed, reason: how.clone() };
            task.state.exits.get_or_insert_default().record(record, is_new_kill);
            if !wanted {
                if keep_tail {
                    task.state.output_tail = exit.tail.into();
                }
                return None;
            }
            if asked {
                // It was assigned again while it was being stopped.
                task.state.phase = TaskPhase::Pending;
                task.next_start = Timestamp(0);
                return None;
            }
            if !failed {
                task.done = true;
                task.state.outputs = exit.outputs.into();
                task.state.clear_error();
                return None;
            }
            task.state.output_tail = exit.tail.into();
            Some((kind, how))
        });
        if let Some((kind, reason)) = verdict.flatten() {
            self.on_failure(now, key, kind, reason);
        }
    }

    fn on_start_failure(&mut self, now: Timestamp, key: &TaskKey, error: &RuntimeError) {
        let reason = format!("could not be started: {error}");
        let is_hosts = crate::host::faults::is_host_error(&reason);
        let kind = if is_hosts { ReportKind::NodeFault } else { ReportKind::NotStarted };
        if let Some(alloc) = self.allocs.get_mut(&key.alloc)
            && is_hosts
            && alloc.should_run()
            && matches!(alloc.assignment.spec.kind, JobKind::Service { .. } | JobKind::System)
        {
            // Like a port in use: the leader places it again, and no failure is counted.
            (alloc.failing, alloc.misplaced) = (Some(reason.clone()), true);
            self.update_task(key, |task, _| task.state.set_error(kind, reason));
            return;
        }
        let record = ExitRecord { at: now, failed: true, reason: reason.clone() };
        self.update_task(key, |task, _| {
            task.state.exits.get_or_insert_default().record(record, false)
        });
        self.on_failure(now, key, kind, reason);
    }

    /// Counts a failure: restarts the task, or fails its allocation.
    fn on_failure(&mut self, now: Timestamp, key: &TaskKey, kind: ReportKind, reason: String) {
        let jitter = self.random();
        let Some(alloc) = self.allocs.get_mut(&key.alloc) else { return };
        let policy = alloc.assignment.spec.restart.clone();
        let alone = alloc.tasks.len() == 1;
        let Some(task) = alloc.tasks.get_mut(&key.task) else { return };
        task.state.set_error(kind, reason.clone());
        task.state.phase = TaskPhase::Waiting;
        while task.recent.front().is_some_and(|at| now.since(*at) >= policy.within) {
            task.recent.pop_front();
        }
        if task.recent.len() >= policy.attempts as usize && task.recent.len() < RESTARTS_COUNTED_MAX
        {
            task.state.phase = TaskPhase::Ended;
            if alloc.failing.is_none() && !alloc.stop && !alloc.gone {
                let who = if alone { String::new() } else { format!("{}: ", key.task) };
                let after = match policy.attempts {
                    0 => String::new(),
                    n => {
                        format!("gave up after {n} restart{} within {}: ", plural(n), policy.within)
                    }
                };
                alloc.failing = Some(format!("{who}{after}{reason}"));
            }
            return;
        }
        if task.recent.len() >= RESTARTS_COUNTED_MAX {
            task.recent.pop_front();
        }
        task.recent.push_back(now);
        task.state.restarts = task.state.restarts.saturating_add(1);
        task.next_start = now + restart_delay(&policy, task.recent.len(), jitter);
    }

    /// Another program uses its host port. Not a failure of the task, and a retry here is
    /// pointless.
    fn on_port_in_use(&mut self, now: Timestamp, key: &TaskKey, error: &RuntimeError) {
        let is_first = self.update_task(key, |task, _| {
            // A container of an earlier run may still exist.
            task.seen =
                if task.handle.is_some() { ObservedState::Unknown } else { ObservedState::Absent };
            task.recent.is_empty()
        });
        if is_first == Some(false) {
            // A repeated failure has to be reported, whatever delays the next attempt.
            return self.on_start_failure(now, key, error);
        }
        let Some(alloc) = self.allocs.get_mut(&key.alloc) else { return };
        if alloc.should_run() {
            alloc.failing = Some(format!("{error}; choosing another port"));
            alloc.misplaced = true;
        }
    }

    /// The task's state is known again when the runtime answers.
    fn on_unavailable(&mut self, now: Timestamp, key: &TaskKey, message: String) {
        let runtime = self.update_task(key, |task, _| {
            task.delay_retry(now);
            task.seen = ObservedState::Unknown;
            task.state.set_error(ReportKind::RuntimeDown, message);
            task.runtime
        });
        if let Some(runtime) = runtime {
            self.up.remove(runtime);
        }
    }
}

/// The delay before a restart: none for the first, then from `delay_min`, doubling to `delay_max`.
/// Up to a fifth is added, so that tasks that failed together don't restart together.
pub(super) fn restart_delay(policy: &RestartPolicy, restart: usize, jitter: u64) -> Millis {
    if restart <= 1 {
        return Millis(0);
    }
    let doublings = u32::try_from(restart - 2).unwrap_or(u32::MAX).min(40);
    let base = policy.delay_min.0.saturating_mul(1 << doublings).min(policy.delay_max.0);
    Millis(base.saturating_add(jitter % (base / 5 + 1)))
}

/// An upper bound for [`restart_delay`] with that policy.
pub(super) fn max_restart_delay(policy: &RestartPolicy) -> Millis {
    Millis(policy.delay_max.0.saturating_add(policy.delay_max.0 / 5))
}

fn plural(n: u32) -> &'static str {
    if n == 1 { "" } else { "s" }
}

fn describe(exit: &TaskExit, memory: Option<u64>) -> String {
    let text = match exit.code {
        137 if exit.oom_killed => out_of_memory(exit, memory),
        // Another of its processes was killed, possibly long ago.
        code if exit.oom_killed => format!("exit code {code}; {}", out_of_memory(exit, memory)),
        code @ 129..=192 => format!("killed by signal {}{}", code - 128, signal_name(code - 128)),
        0 => "exited with code 0, but the job has to keep running".to_owned(),
        code => format!("exit code {code}"),
    };
    if exit.error.is_empty() { text } else { format!("{text}: {}", exit.error) }
}

fn describe_stop(exit: &TaskExit, memory: Option<u64>) -> String {
    let how = if exit.code == 0 { "exit code 0".to_owned() } else { describe(exit, memory) };
    format!("stopped as requested; {how}")
}

fn out_of_memory(exit: &TaskExit, limit: Option<u64>) -> String {
    match (exit.code, limit) {
        (137, Some(limit)) => format!("out of memory: killed at its limit of {}", ByteSize(limit)),
        (137, None) => "out of memory: killed by the kernel".to_owned(),
        (_, Some(limit)) => {
            format!(
                "one of its processes was killed earlier at the memory limit of {}",
                ByteSize(limit)
            )
        }
        (_, None) => "one of its processes was killed earlier, out of memory".to_owned(),
    }
}

fn signal_name(number: i32) -> &'static str {
    match number {
        1 => " (SIGHUP)",
        2 => " (SIGINT)",
        3 => " (SIGQUIT)",
        6 => " (SIGABRT)",
        9 => " (SIGKILL)",
        11 => " (SIGSEGV)",
        13 => " (SIGPIPE)",
        15 => " (SIGTERM)",
        _ => "",
    }
}
