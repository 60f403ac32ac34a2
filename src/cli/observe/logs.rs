//! `orch logs`: prints the output of a job's replicas, merged by time, or that of one allocation.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;

use super::log_text::{LinePrefix, LogFormatter};
use super::{access_log, status};
use crate::client::ApiCall;
use crate::client::lines::ResponseLines;
use crate::context::Context;
use crate::failure::{Exit, Failure, Outcome};
use crate::limits::LOG_TAIL_LINES_MAX;
use crate::model::name::{AllocId, JobId, TaskName};
use crate::model::pattern::Pattern;
use crate::output::format::printable;
use crate::output::note;
use crate::since::Since;
use crate::target::{ProjectFlag, ReplicaRef};
use crate::view::access_log::ReadAccessLog;
use crate::view::allocation::{AllocationStatus, LogLine};
use crate::view::query::{AllocationLogs, JobLogs, Read};
use crate::view::time::Time;

/// Flags of `orch logs`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch logs web                    output of all replicas, ordered by time
  orch logs web.2 -f --tail 20     last 20 lines of one replica, then new ones
  orch logs web --since 10m        last 10 minutes
  orch logs web --since 02:30 --until 02:50 --where level=error
                                   errors of last night, also of replicas that are gone
  orch logs web --version 2        what version 2 printed, even if it has failed and was reverted
  orch logs report --all           all runs of a batch job that are kept, not only the last one
  orch logs a17                    one allocation, running or not; for IDs: orch ps web --all
  orch logs web -f --grep 'err|warn' -i
                                   only matching lines, then new ones
  orch logs --proxy web --where status=502
                                   failed requests, from the access logs of all proxies
If the job has several replicas, each line starts with the replica's name. --follow continues
across restarts, moves to other nodes, and new versions.")]
pub(crate) struct LogsArgs {
    /// The job, or one of its replicas, for example web.2; or the ID of an allocation
    #[arg(value_name = "JOB[.N]|aN")]
    target: ReplicaRef,
    #[command(flatten)]
    project: ProjectFlag,
    /// Only replicas that run this version of the job, including ended ones
    #[arg(long, value_name = "VERSION")]
    version: Option<u64>,
    /// Include stopped and failed allocations that were replaced
    #[arg(long, short)]
    all: bool,
    /// Print new lines as they are written
    #[arg(long, short)]
    follow: bool,
    /// Start with this number of lines from the end of each replica's output
    #[arg(long, short = 'n', value_name = "LINES", value_parser = clap::value_parser!(u32).range(0..=i64::from(LOG_TAIL_LINES_MAX)))]
    tail: Option<u32>,
    /// Only lines since this time: 10m (ago), 14:20, or a date with a time, for example
    /// 2026-11-20T08:00
    #[arg(long, value_name = "TIME")]
    since: Option<Since>,
    /// Only lines up to this time
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    until: Option<Since>,
    /// Only this task
    #[arg(long, value_name = "TASK")]
    task: Option<TaskName>,
    /// Only lines that match this regular expression; --tail counts matching lines
    #[arg(long, value_name = "REGEX")]
    grep: Option<Pattern>,
    /// Make --grep case-insensitive
    #[arg(long, short, requires = "grep")]
    ignore_case: bool,
    /// Only lines in JSON or logfmt whose field has this value; repeat for more
    #[arg(long = "where", value_name = "FIELD=VALUE")]
    fields: Vec<String>,
    /// Print the time before each line
    #[arg(long, short)]
    timestamps: bool,
    /// Print the job's requests from the access logs of all proxies; --tail counts for each proxy
    #[arg(long, conflicts_with_all = ["version", "all", "task"])]
    proxy: bool,
}

/// Timeout for reading the last lines of a failed version.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(3);

/// The job or allocation whose output is read.
#[derive(Debug)]
enum LogsTarget {
    Job(JobId),
    Allocation(AllocId),
}

impl LogsTarget {
    fn call(&self, query: &JobLogs) -> ApiCall {
        let call = match self {
            Self::Job(id) => ApiCall::get(["jobs", id.name.as_str(), "logs"])
                .query(query)
                .hint(format!("orch ps {id} --all")),
            Self::Allocation(id) => {
                let JobLogs {
                    follow, tail, since, until, task, grep, ignore_case, r#where, ..
                } = query.clone();
                let query =
                    AllocationLogs { follow, tail, since, until, task, grep, ignore_case, r#where };
                ApiCall::get(["allocations", id.to_string().as_str(), "logs"])
                    .query(&query)
                    .hint("orch ps --all")
            }
        };
        call.streaming("application/x-ndjson")
    }
}

pub(crate) async fn run(args: LogsArgs, context: &Context) -> Outcome {
    let time = |flag: &str, time: Option<Since>| {
        let time = time.map(|time| time.at(context.output.now)).transpose();
        time.map_err(|error| Failure::usage(format!("--{flag}: {error}")))
    };
    let (since, until) = (time("since", args.since)?, time("until", args.until)?);
    if args.proxy {
        let id = args.target.job.id(&args.project)?;
        let query = ReadAccessLog {
            project: Some(id.project.to_string()),
            index: args.target.index,
            follow: args.follow,
            tail: args.tail,
            since: since.map(|since| since.to_string()),
            until: until.map(|until| until.to_string()),
            grep: args.grep.as_ref().map(ToString::to_string),
            ignore_case: args.ignore_case,
            r#where: Some(args.fields.join(",")).filter(|fields| !fields.is_empty()),
            after: None,
        };
        return access_log::run(&id, query, args.timestamps, context).await;
    }
    let (source, prefix) = find(&args, context).await?;
    let mut text = LogFormatter::new(prefix, context.output.is_terminal());
    let mut query = JobLogs {
        project: match &source {
            LogsTarget::Job(id) => Some(id.project.to_string()),
            LogsTarget::Allocation(_) => None,
        },
        index: args.target.index,
        version: args.version,
        all: args.all,
        follow: args.follow,
        tail: args.tail,
        since: since.map(|since| since.to_string()),
        until: until.map(|until| until.to_string()),
        task: args.task.as_ref().map(ToString::to_string),
        grep: args.grep.as_ref().map(ToString::to_string),
        ignore_case: args.ignore_case,
        r#where: Some(args.fields.join(",")).filter(|fields| !fields.is_empty()),
        ended_since: None,
    };
    let mut seen = LineDeduplicator::default();
    let began = Time(context.output.now).to_string();
    loop {
        let mut lines = ResponseLines::of(context.client.send(source.call(&query)).await?);
        let printed = print(&mut lines, &mut text, &mut seen, context).await;
        context.output.bytes(text.end_line().as_bytes())?;
        match printed {
            Err(failure) if failure.retryable && args.follow => {
                note("connection lost; resuming");
                // If no line of the tail has arrived yet, the whole tail is still to be printed.
                let only_new = seen.not_before.is_some()
                    || (query.tail.is_some() && (query.tail == Some(0) || !seen.last.is_empty()));
                seen.on_reconnect(only_new.then(|| began.clone()));
                let nothing_before = query.tail == Some(0);
                if let Some(since) = seen.since().or(nothing_before.then(|| began.clone())) {
                    // Allocations replaced before the start were not printed before either.
                    query.ended_since = Some(since.clone().max(began.clone()));
                    query.since = Some(since);
                    query.tail = None;
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            outcome => return outcome,
        }
    }
}

/// The job, or the allocation if there is no job of that name; and the prefix of its lines.
async fn find(args: &LogsArgs, context: &Context) -> Result<(LogsTarget, LinePrefix), Failure> {
    let id = args.target.job.id(&args.project)?;
    let one_task = args.task.is_some();
    let alloc = id.name.as_str().parse::<AllocId>().ok().filter(|_| args.target.index.is_none());
    let missing = match (status::fetch(&id, context).await, alloc) {
        (Ok(status), _) => {
            let tasks = status.spec.get("tasks").and_then(|tasks| tasks.as_object());
            let several = status.row.r#type != "workflow"
                && (status.row.desired > 1
                    || status.row.r#type == "system"
                    || status.allocations.iter().any(|copy| copy.index > 0));
            let prefix = LinePrefix {
                job: id.clone(),
                replica: args.target.index.is_none() && several,
                allocation: args.all,
                // The steps of a run print one after the other.
                task: !one_task
                    && (tasks.is_some_and(|tasks| tasks.len() > 1)
                        || status.row.r#type == "workflow"),
                time: args.timestamps,
                one: args.target.index.is_some(),
                first: None,
            };
            return Ok((LogsTarget::Job(id), prefix));
        }
        (Err(failure), Some(alloc)) if failure.exit == Exit::NOT_FOUND => alloc,
        (Err(failure), None) if failure.exit == Exit::NOT_FOUND && !args.follow => {
            // Nodes may still have the output of a job that was deleted.
            let copy = args.target.index.is_none();
            let (allocation, task, time) = (args.all, false, args.timestamps);
            let prefix = LinePrefix {
                job: id.clone(),
                replica: copy,
                allocation,
                task,
                time,
                one: !copy,
                first: None,
            };
            return Ok((LogsTarget::Job(id), prefix));
        }
        (Err(failure), _) => return Err(failure),
    };
    if args.version.is_some() || args.all {
        let what = format!("{missing} is a single allocation; leave out --version and --all");
        return Err(Failure::usage(what));
    }
    let query = Read { consistency: context.consistency };
    let call = ApiCall::get(["allocations", missing.to_string().as_str()]).query(&query);
    let tasks = match context.client.json::<AllocationStatus>(call).await {
        Ok(status) => status.tasks.len(),
        // The reply to the request for its logs says what became of it.
        Err(failure) if failure.exit == Exit::NOT_FOUND => 1,
        Err(failure) => return Err(failure),
    };
    let prefix = LinePrefix {
        job: id,
        replica: false,
        allocation: false,
        task: !one_task && tasks > 1,
        time: args.timestamps,
        one: true,
        first: None,
    };
    Ok((LogsTarget::Allocation(missing), prefix))
}

/// The last lines that a version of a job printed; empty if they can't be read.
pub(crate) async fn last_lines(
    id: &JobId,
    version: u64,
    tail: u32,
    context: &Context,
) -> Vec<String> {
    let query = JobLogs {
        project: Some(id.project.to_string()),
        version: Some(version),
        tail: Some(tail),
        ..JobLogs::default()
    };
    read_last(&LogsTarget::Job(id.clone()), &query, tail, context).await
}

/// The last lines that an allocation printed; empty if they can't be read.
pub(crate) async fn last_lines_of(alloc: AllocId, tail: u32, context: &Context) -> Vec<String> {
    let query = JobLogs { tail: Some(tail), ..JobLogs::default() };
    read_last(&LogsTarget::Allocation(alloc), &query, tail, context).await
}

async fn read_last(
    source: &LogsTarget,
    query: &JobLogs,
    tail: u32,
    context: &Context,
) -> Vec<String> {
    let read = async {
        let call = source.call(query);
        let mut lines = ResponseLines::of(context.client.send(call).await?);
        let mut last = Vec::new();
        while let Some(text) = lines.next().await? {
            match serde_json::from_str::<LogLine>(&text) {
                Ok(line) if line.error.is_none() && line.note.is_none() => last.push(line.line),
                _ => {}
            }
        }
        Ok::<_, Failure>(last)
    };
    let read = tokio::time::timeout(LAST_LINES_TIMEOUT, read).await;
    let mut last = read.ok().and_then(Result::ok).unwrap_or_default();
    let surplus = last.len().saturating_sub(tail as usize);
    last.drain(..surplus);
    last
}

async fn print(
    lines: &mut ResponseLines,
    shown: &mut LogFormatter,
    seen: &mut LineDeduplicator,
    context: &Context,
) -> Outcome {
    let mut exit = Exit::DONE;
    while let Some(text) = lines.next().await? {
        if text.is_empty() {
            continue;
        }
        let line: LogLine = serde_json::from_str(&text)
            .map_err(|error| Failure::failed(format!("invalid log line: {error}")))?;
        if let Some(error) = &line.error {
            context.output.bytes(shown.end_line().as_bytes())?;
            note(&format!("error: {}", printable(error)));
            exit = Exit::FAILED;
        } else if let Some(text) = &line.note {
            context.output.bytes(shown.end_line().as_bytes())?;
            note(&format!("{}{}", shown.name(&line), printable(text)));
        } else if !seen.is_new(&line) {
            continue;
        } else if context.output.is_text() {
            context.output.bytes(shown.line(&line).as_bytes())?;
        } else {
            context.output.item(&line, String::new)?;
        }
    }
    Ok(exit)
}

type Stream = (String, String, String);

/// The time of the last line of each stream, so that no line is printed twice after a reconnect.
#[derive(Debug, Default)]
struct LineDeduplicator {
    last: BTreeMap<Stream, String>,
    /// `last` at the last reconnect: lines up to these times were printed before.
    before: BTreeMap<Stream, String>,
    /// The limit for streams without a line before the reconnect: older lines are not wanted.
    not_before: Option<String>,
}

impl LineDeduplicator {
    fn on_reconnect(&mut self, not_before: Option<String>) {
        self.before.clone_from(&self.last);
        self.not_before = not_before;
    }

    fn is_new(&mut self, line: &LogLine) -> bool {
        let key = (line.id.clone(), line.task.clone(), line.stream.clone());
        // RFC 3339 timestamps in UTC with nanoseconds sort as text.
        let known = self.before.get(&key);
        if known.or(self.not_before.as_ref()).is_some_and(|before| line.at <= *before) {
            return false;
        }
        self.last.insert(key, line.at.clone());
        true
    }

    fn since(&self) -> Option<String> {
        self.last.values().filter(|at| !at.is_empty()).min().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_shown_twice_after_a_break() {
        let line =
            |at: &str, id: &str| LogLine { at: at.into(), id: id.into(), ..LogLine::default() };
        let mut seen = LineDeduplicator::default();
        // Two lines of the same moment are two lines.
        assert!(seen.is_new(&line("2", "a1")) && seen.is_new(&line("2", "a1")));
        assert!(seen.is_new(&line("5", "a2")) && seen.is_new(&line("3", "a1")));
        assert_eq!(seen.since().as_deref(), Some("3"));
        seen.on_reconnect(None);
        assert!(!seen.is_new(&line("3", "a1")) && !seen.is_new(&line("4", "a2")));
        assert!(!seen.is_new(&line("5", "a2")));
        assert!(seen.is_new(&line("4", "a1")) && seen.is_new(&line("6", "a2")));
        assert!(seen.is_new(&line("1", "a3")));
    }
}
