//! `orch logs`: prints the output of the replicas of jobs, merged by time, or that of one allocation.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;

use super::log_text::{LinePrefix, LogFormatter};
use super::{access_log, log_stream};
use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::output::format::printable;
use crate::common::output::note;
use crate::common::since::Since;
use crate::common::target::{ProjectFlag, ReplicaRef};
use crate::limits::{LOG_CONTEXT_LINES_MAX, LOG_PAGE_LINES_MAX, LOG_TAIL_LINES_MAX};
use crate::model::name::{AllocId, JobId, TaskName};
use crate::model::values::pattern::Pattern;
use crate::view::encoding::time::Time;
use crate::view::jobs::allocation::{AllocationStatus, LogLine};
use crate::view::monitoring::logs::{AllocationLogs, JobLogs, SearchLogs};
use crate::view::proxies::access_log::ReadAccessLog;
use crate::view::query::Read;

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
  orch logs -p shop --grep r-4f2a  one request in all jobs of a project
  orch logs web api --grep Exception -A 20
                                   matches in two jobs, each with the next 20 lines
  orch logs --proxy web --where 'status>=500'
                                   failed requests, from the access logs of all proxies
If the job has several replicas, each line starts with the replica's name. --follow continues
across restarts, moves to other nodes, and new versions.")]
pub(crate) struct LogsArgs {
    /// Jobs; or one replica, for example web.2; or the ID of an allocation [default: all jobs of
    /// --project]
    #[arg(value_name = "JOB[.N]|aN")]
    targets: Vec<ReplicaRef>,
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
    /// Start with this number of lines from the end of each replica's output; with several jobs, of
    /// all output together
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
    /// Only lines whose field in JSON or logfmt has this value; also != < <= > >=, for example
    /// 'level>=warn'; repeat for more
    #[arg(long = "where", value_name = "FIELD=VALUE")]
    fields: Vec<String>,
    /// Also print this number of lines after each match
    #[arg(long, short = 'A', value_name = "LINES", conflicts_with = "proxy")]
    after_context: Option<u32>,
    /// Also print this number of lines before each match
    #[arg(long, short = 'B', value_name = "LINES", conflicts_with = "proxy")]
    before_context: Option<u32>,
    /// Also print this number of lines before and after each match
    #[arg(long, short = 'C', value_name = "LINES", conflicts_with = "proxy")]
    around: Option<u32>,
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
    /// These jobs; all of the project if there are none.
    Several(Vec<JobId>),
}

impl LogsTarget {
    fn call(&self, query: &JobLogs) -> ApiCall {
        let JobLogs {
            project,
            follow,
            tail,
            since,
            until,
            task,
            grep,
            ignore_case,
            r#where,
            before,
            after,
            hide_values,
            ..
        } = query.clone();
        match self {
            Self::Job(id) => ApiCall::get(["jobs", id.name.as_str(), "logs"])
                .query(query)
                .hint(format!("orch ps {id} --all")),
            Self::Allocation(id) => {
                let query = AllocationLogs {
                    follow,
                    tail,
                    since,
                    until,
                    task,
                    grep,
                    ignore_case,
                    r#where,
                    before,
                    after,
                    hide_values,
                };
                ApiCall::get(["allocations", id.to_string().as_str(), "logs"])
                    .query(&query)
                    .hint("orch ps --all")
            }
            Self::Several(jobs) => {
                let job = jobs.iter().map(ToString::to_string).collect();
                let query = SearchLogs {
                    project,
                    job,
                    follow,
                    last: tail,
                    since,
                    until,
                    task,
                    grep,
                    ignore_case,
                    r#where,
                    before,
                    after,
                    ..SearchLogs::default()
                };
                ApiCall::get(["logs"]).query(&query)
            }
        }
    }
}

pub(crate) async fn run(args: LogsArgs, context: &Context) -> Outcome {
    let time = |flag: &str, time: Option<Since>| {
        let time = time.map(|time| time.at(context.output.now)).transpose();
        time.map_err(|error| Failure::usage(format!("--{flag}: {error}")))
    };
    let since = time("since", args.since)?;
    let until = time("until", args.until)?;
    let (before, after) = lines_around(&args)?;
    let single = if args.targets.len() == 1 { args.targets.first() } else { None };
    if args.proxy {
        let target =
            single.ok_or_else(|| Failure::usage("--proxy reads one job; name exactly one"))?;
        let id = target.job.id(&args.project)?;
        let query = ReadAccessLog {
            project: Some(id.project.to_string()),
            index: target.index,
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
    let (source, prefix) = match single {
        Some(target) => find(target, &args, context).await?,
        None => several(&args)?,
    };
    let mut text = LogFormatter::new(prefix, context.output.is_terminal());
    let mut query = JobLogs {
        project: match &source {
            LogsTarget::Job(id) => Some(id.project.to_string()),
            LogsTarget::Several(jobs) if jobs.is_empty() => args.project.name(),
            LogsTarget::Allocation(_) | LogsTarget::Several(_) => None,
        },
        index: single.and_then(|target| target.index),
        before,
        after,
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
        hide_values: false,
    };
    let mut seen = LineDeduplicator::default();
    let began = Time(context.output.now).to_string();
    loop {
        let lines = log_stream::open(source.call(&query), context).await?;
        let printed =
            log_stream::for_each(lines, |line| print(line, &mut text, &mut seen, context)).await;
        context.output.bytes(text.end_line().as_bytes())?;
        if !log_stream::should_resume(&printed, args.follow).await {
            return printed;
        }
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
    }
}

/// The numbers of lines before and after each match.
fn lines_around(args: &LogsArgs) -> Result<(Option<u32>, Option<u32>), Failure> {
    let before = args.before_context.or(args.around);
    let after = args.after_context.or(args.around);
    match before.max(after) {
        Some(_) if args.grep.is_none() && args.fields.is_empty() => {
            Err(Failure::usage("-A, -B and -C print lines around matches; add --grep or --where"))
        }
        Some(lines) if lines > LOG_CONTEXT_LINES_MAX => {
            Err(Failure::usage(format!("-A, -B and -C must be at most {LOG_CONTEXT_LINES_MAX}")))
        }
        _ => Ok((before, after)),
    }
}

/// Several jobs or a whole project, and the prefix of their lines.
fn several(args: &LogsArgs) -> Result<(LogsTarget, LinePrefix), Failure> {
    if args.targets.is_empty() && args.project.explicit().is_none() {
        let what = "JOB missing; name one or more jobs, or a whole project with --project";
        return Err(Failure::usage(what).hint("orch logs -p default"));
    }
    if args.version.is_some() || args.targets.iter().any(|target| target.index.is_some()) {
        return Err(Failure::usage("--version and JOB.N apply to one job; name exactly one"));
    }
    if args.tail > Some(LOG_PAGE_LINES_MAX) {
        let what = format!("--tail must be at most {LOG_PAGE_LINES_MAX} with several jobs");
        return Err(Failure::usage(what));
    }
    let jobs = args.targets.iter().map(|target| target.job.id(&args.project));
    let prefix = LinePrefix {
        job: None,
        replica: true,
        allocation: args.all,
        task: args.task.is_none(),
        time: args.timestamps,
        one: false,
        first: None,
    };
    Ok((LogsTarget::Several(jobs.collect::<Result<_, _>>()?), prefix))
}

/// The job, or the allocation if there is no job of that name; and the prefix of its lines.
async fn find(
    target: &ReplicaRef,
    args: &LogsArgs,
    context: &Context,
) -> Result<(LogsTarget, LinePrefix), Failure> {
    let id = target.job.id(&args.project)?;
    let one_task = args.task.is_some();
    let alloc =
        if target.index.is_none() { id.name.as_str().parse::<AllocId>().ok() } else { None };
    let missing = match (crate::common::job_status::fetch(&id, context).await, alloc) {
        (Ok(status), _) => {
            let tasks = status.spec.get("tasks").and_then(|tasks| tasks.as_object());
            let several = status.row.r#type != "workflow"
                && (status.row.desired > 1
                    || status.row.r#type == "system"
                    || status.framework.is_some()
                    || status.allocations.iter().any(|copy| copy.index > 0));
            let prefix = LinePrefix {
                job: Some(id.clone()),
                replica: target.index.is_none() && several,
                allocation: args.all,
                // The steps of a run print one after the other.
                task: !one_task
                    && (tasks.is_some_and(|tasks| tasks.len() > 1)
                        || status.row.r#type == "workflow"),
                time: args.timestamps,
                one: target.index.is_some(),
                first: None,
            };
            return Ok((LogsTarget::Job(id), prefix));
        }
        (Err(failure), Some(alloc)) if failure.exit == Exit::NOT_FOUND => alloc,
        (Err(failure), None) if failure.exit == Exit::NOT_FOUND && !args.follow => {
            // Nodes may still have the output of a job that was deleted.
            let copy = target.index.is_none();
            let allocation = args.all;
            let task = false;
            let time = args.timestamps;
            let prefix = LinePrefix {
                job: Some(id.clone()),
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
        job: Some(id),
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
        hide_values: true,
        ..JobLogs::default()
    };
    read_last(&LogsTarget::Job(id.clone()), &query, tail, context).await
}

/// Passes on all lines that a version of a job has printed, and with `follow` also new ones.
pub(crate) async fn for_each_line(
    id: &JobId,
    version: u64,
    follow: bool,
    mut each: impl FnMut(String),
    context: &Context,
) -> Result<(), Failure> {
    let project = Some(id.project.to_string());
    let query = JobLogs {
        project,
        version: Some(version),
        follow,
        hide_values: true,
        ..JobLogs::default()
    };
    let mut lines = log_stream::open(LogsTarget::Job(id.clone()).call(&query), context).await?;
    while let Some(text) = lines.next().await? {
        match serde_json::from_str::<LogLine>(&text) {
            Ok(line) if line.error.is_none() && line.note.is_none() => each(line.line),
            _ => {}
        }
    }
    Ok(())
}

/// The last lines that an allocation printed; empty if they can't be read.
pub(crate) async fn last_lines_of(alloc: AllocId, tail: u32, context: &Context) -> Vec<String> {
    let query = JobLogs { tail: Some(tail), hide_values: true, ..JobLogs::default() };
    read_last(&LogsTarget::Allocation(alloc), &query, tail, context).await
}

async fn read_last(
    source: &LogsTarget,
    query: &JobLogs,
    tail: u32,
    context: &Context,
) -> Vec<String> {
    let read = async {
        let mut lines = log_stream::open(source.call(query), context).await?;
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

/// Prints a line or a note; an error is returned instead.
fn print(
    line: LogLine,
    shown: &mut LogFormatter,
    seen: &mut LineDeduplicator,
    context: &Context,
) -> Result<Option<String>, Failure> {
    if line.error.is_some() || line.note.is_some() {
        context.output.bytes(shown.end_line().as_bytes())?;
        if let Some(text) = &line.note {
            note(&printable(&format!("{}{text}", shown.name(&line))));
        }
    } else if seen.is_new(&line) {
        if context.output.is_text() {
            context.output.bytes(shown.line(&line).as_bytes())?;
        } else {
            context.output.item(&line, String::new)?;
        }
    }
    Ok(line.error)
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
