//! `/v1/logs`: the output of several jobs, including ended replicas and deleted jobs.
//!
//! A merge needs a session with every allocation at once. So if there are many, or only the first or
//! last lines are asked for, they are read a few at a time into a window, which is sent at the end.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{FromRequestParts, State};
use axum::http::Uri;
use axum::http::request::Parts;
use axum::response::Response;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::sync::{Mutex, mpsc};

use super::routes::{FollowTarget, FollowedJobs, LogFeed, LogOptions, encode, ndjson_response};
use crate::api::view::jobs::allocation::LogLine;
use crate::api::view::monitoring::logs::{AllocationLogs, SearchLogs};
use crate::control::{Caller, Context, Problem};
use crate::http::extract::{Params, pairs};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::limits::{
    API_LOG_SOURCES_MAX, LOG_PAGE_LINES_MAX, LOG_SEARCH_ALLOCATIONS_MAX, LOG_TAIL_LINES_MAX,
};
use crate::model::jobs::allocation::Allocation;
use crate::model::name::AllocId;
use crate::model::time::Timestamp;
use crate::query::monitoring::logs::expired::ExpiredAllocation;
use crate::query::monitoring::logs::merge::{LogMerger, ReplicaLogSource};
use crate::query::monitoring::logs::scope::LogScope;
use crate::query::monitoring::logs::window::{LineLimit, LogWindow};
use crate::state::State as ClusterState;

pub(crate) const ROUTES: &[Route] = &[route!(search_logs, Logs, Job, Body).audited()];

/// Allocations that are read into a window at the same time.
const CONCURRENT_READS: usize = 32;
/// How far the times of lines may be outside of their allocation's known lifetime, in milliseconds.
const LIFETIME_MARGIN_MS: u64 = 60_000;
/// Lines of an allocation that are read beyond the first ones: its two streams are not quite in order.
const DISORDER_LINES: usize = 1000;
const LINES_PER_CHUNK: usize = 512;

/// Like [`Params`], but `job` may be repeated.
pub(crate) struct LogSearchParams(SearchLogs);

impl<S: Send + Sync> FromRequestParts<S> for LogSearchParams {
    type Rejection = ProblemResponse;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ProblemResponse> {
        let job: Vec<String> =
            pairs(parts)?.into_iter().filter(|(key, _)| key == "job").map(|(_, job)| job).collect();
        let query = parts.uri.query().unwrap_or_default();
        let others: Vec<&str> = query.split('&').filter(|pair| !pair.starts_with("job=")).collect();
        let uri = format!("/?{}", others.join("&")).parse::<Uri>();
        let mut rest = parts.clone();
        rest.uri = uri.map_err(|error| Problem::bad_request(format!("invalid query: {error}")))?;
        let Params(query) = Params::<SearchLogs>::from_request_parts(&mut rest, state).await?;
        Ok(Self(SearchLogs { job, ..query }))
    }
}

fn line_limit(query: &SearchLogs) -> Result<Option<LineLimit>, Problem> {
    if query.first.max(query.last) > Some(LOG_PAGE_LINES_MAX) {
        return Err(Problem::bad_request(format!(
            "?first= and ?last= must be at most {LOG_PAGE_LINES_MAX}; leave them out for all lines"
        )));
    }
    if query.first.is_some() && (query.last.is_some() || query.follow) {
        return Err(Problem::bad_request("?first= can't be used with ?last= or ?follow=true"));
    }
    Ok(query.first.map(LineLimit::First).or(query.last.map(LineLimit::Last)))
}

/// A time in nanoseconds; never 0, which means none to agents. [`LogOptions`] refuses invalid ones.
fn nanoseconds(text: Option<&str>) -> Option<u64> {
    let at: jiff::Timestamp = text?.parse().ok()?;
    Some(u64::try_from(at.as_nanosecond().max(1)).unwrap_or(u64::MAX))
}

fn error_line(error: String) -> LogLine {
    LogLine { error: Some(error), ..LogLine::default() }
}

/// The logs of several jobs or projects, merged by timestamp.
#[utoipa::path(
    get, path = "/v1/logs", tag = "jobs", params(SearchLogs),
    responses((status = 200, body = LogLine, content_type = "application/x-ndjson")),
)]
pub(super) async fn search_logs(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    LogSearchParams(query): LogSearchParams,
) -> Result<Response, ProblemResponse> {
    let scope = Arc::new(LogScope::new(caller.clone(), &query)?);
    let limit = line_limit(&query)?;
    let SearchLogs {
        follow,
        since,
        until,
        task,
        grep,
        ignore_case,
        r#where: fields,
        before,
        after,
        ..
    } = query;
    let nanos = (nanoseconds(since.as_deref()).unwrap_or(0), nanoseconds(until.as_deref()));
    if nanos.1.is_some_and(|until| until < nanos.0) {
        return Err(Problem::bad_request("since is later than until; swap them").into());
    }
    let raw = AllocationLogs {
        follow,
        tail: None,
        since,
        until,
        task,
        grep,
        ignore_case,
        r#where: fields,
        before,
        after,
        hide_values: false,
    };
    let mut options = LogOptions::parse(&context, raw).await?;
    (options.since_nanos, options.until_nanos) = nanos;
    let slot = context.stream_slot(&caller)?;
    let state = context.newest().await?.state.clone();
    let stop = context.stop.clone();
    let search = JobsSearch { context, state, scope, options };
    let (allocs, errors) = search.allocations().await?;
    Ok(ndjson_response(stop, slot, move |chunks| async move {
        if let Some(mut feed) = search.start(allocs, errors, limit, &chunks).await {
            feed.run(&chunks).await;
        }
    }))
}

/// An allocation that may have lines in the time range.
enum LogCandidate {
    InState(Arc<Allocation>),
    Expired(ExpiredAllocation),
}

impl LogCandidate {
    fn id(&self) -> AllocId {
        match self {
            Self::InState(alloc) => alloc.id,
            Self::Expired(alloc) => alloc.id,
        }
    }

    fn live(&self) -> Option<&Arc<Allocation>> {
        match self {
            Self::InState(alloc) if !alloc.ended() => Some(alloc),
            _ => None,
        }
    }
}

struct JobsSearch {
    context: Context,
    state: Arc<ClusterState>,
    scope: Arc<LogScope>,
    options: LogOptions,
}

impl JobsSearch {
    /// The allocations in the time range, live and new ones first; and errors for what is left out.
    async fn allocations(&self) -> Result<(Vec<LogCandidate>, Vec<LogLine>), Problem> {
        let since = Timestamp(self.options.since.saturating_sub(LIFETIME_MARGIN_MS));
        let until =
            self.options.until_nanos.map(|_| Timestamp(self.options.until + LIFETIME_MARGIN_MS));
        let times = (since, until.unwrap_or(self.context.clock.now()).max(since));
        let mut errors = Vec::new();
        let expired = match self.scope.expired(&self.context, &self.state, times).await {
            Ok(expired) => {
                self.scope.check_names(&self.state, &expired)?;
                expired
            }
            Err(problem) => {
                let why = problem.detail;
                errors.push(error_line(format!("expired allocations are left out: {why}")));
                Vec::new()
            }
        };
        let mut known = self.scope.allocations(&self.state);
        known.retain(|alloc| !alloc.ended() || alloc.changed_at >= since);
        // Only where it matters: an adopted container is older than its allocation.
        if known.len() + expired.len() > LOG_SEARCH_ALLOCATIONS_MAX {
            known.retain(|alloc| until.is_none_or(|until| alloc.created_at <= until));
        }
        let mut all: Vec<_> = known.into_iter().cloned().map(LogCandidate::InState).collect();
        all.extend(expired.into_iter().map(LogCandidate::Expired));
        all.sort_unstable_by_key(|one| (one.live().is_none(), Reverse(one.id())));
        if all.len() > LOG_SEARCH_ALLOCATIONS_MAX {
            errors.push(error_line(format!(
                "the output of {} older allocations is left out: a search reads at most \
                 {LOG_SEARCH_ALLOCATIONS_MAX}; name fewer jobs, or a shorter time",
                all.len() - LOG_SEARCH_ALLOCATIONS_MAX
            )));
        }
        Ok((all, errors))
    }

    /// Sends what goes through a window, and returns the feed of all other lines; none if the client
    /// is gone.
    async fn start(
        self,
        allocs: Vec<LogCandidate>,
        mut lines: Vec<LogLine>,
        limit: Option<LineLimit>,
        chunks: &mpsc::Sender<Bytes>,
    ) -> Option<LogFeed> {
        let began = self.context.clock.now();
        let follow = self.options.follow;
        let sources = if limit.is_none() && allocs.len() <= API_LOG_SOURCES_MAX {
            let mut opening = Vec::new();
            for alloc in &allocs {
                opening.push(self.open(alloc, self.options.clone()));
            }
            join_all(opening).await
        } else {
            let widest = LineLimit::Last(LOG_TAIL_LINES_MAX - 1);
            let (window, sources) = self.fill_window(&allocs, limit.unwrap_or(widest)).await;
            let is_cut = limit.is_none() && window.boundary().is_some();
            lines.extend(window.into_lines());
            if is_cut {
                lines.push(error_line(format!(
                    "the output of {} allocations is too large to sort, and only its end is shown; \
                     add a filter, or name fewer jobs or a shorter time",
                    allocs.len()
                )));
            }
            sources
        };
        for chunk in lines.chunks(LINES_PER_CHUNK) {
            chunks.send(encode(chunk)).await.ok()?;
        }
        let Self { context, state, scope, options } = self;
        let merge = LogMerger::new(sources);
        let live = allocs.iter().filter_map(LogCandidate::live);
        let waiting = live.filter(|alloc| follow && !merge.has(alloc.id));
        let waiting = waiting.map(|alloc| (alloc.clone(), began)).collect();
        let followed = follow.then(|| FollowedJobs::new(&state, FollowTarget::Scope(scope)));
        let mut feed = LogFeed::new(context, options, merge, followed);
        feed.waiting = waiting;
        Some(feed)
    }

    async fn open(&self, alloc: &LogCandidate, mut options: LogOptions) -> ReplicaLogSource {
        match alloc {
            LogCandidate::Expired(alloc) => {
                options.since =
                    options.since.max(self.scope.readable_since(&self.state, &alloc.job));
                alloc.source(&self.context, options.request_for_expired()).await.optional()
            }
            LogCandidate::InState(alloc) => {
                let request = options.request(alloc, Vec::new());
                let opened = self.context.agents.open_session(request).await;
                match options.source(&self.state, alloc, opened) {
                    Ok(source) => source,
                    Err(error) if options.follow => ReplicaLogSource::lost(alloc, &error),
                    Err(error) => {
                        let job = &alloc.job;
                        let index = alloc.index;
                        let why = format!("the output of {job}.{index} can't be read: {error}");
                        ReplicaLogSource::broken(alloc, why)
                    }
                }
            }
        }
    }

    /// Also returns the sources that are followed from where the window ends.
    async fn fill_window(
        &self,
        allocs: &[LogCandidate],
        limit: LineLimit,
    ) -> (LogWindow, Vec<ReplicaLogSource>) {
        let window = Mutex::new(LogWindow::new(limit));
        let mut reads = FuturesUnordered::new();
        let mut followed = Vec::new();
        for (number, alloc) in allocs.iter().take(LOG_SEARCH_ALLOCATIONS_MAX).enumerate() {
            let follow =
                self.options.follow && number < API_LOG_SOURCES_MAX && alloc.live().is_some();
            reads.push(self.read(alloc, &window, limit, follow));
            if reads.len() == CONCURRENT_READS {
                followed.extend(reads.next().await.flatten());
            }
        }
        while let Some(source) = reads.next().await {
            followed.extend(source);
        }
        drop(reads);
        (window.into_inner(), followed)
    }

    /// Reads an allocation into the window. With `follow`, returns its source unless it has failed.
    async fn read(
        &self,
        alloc: &LogCandidate,
        window: &Mutex<LogWindow>,
        limit: LineLimit,
        mut follow: bool,
    ) -> Option<ReplicaLogSource> {
        let mut options = self.options.clone();
        options.follow = false;
        // Lines beyond the window are only needed as matches with context, and to resume after them.
        let boundary = window.lock().await.boundary();
        let boundary = if follow || options.has_context() { None } else { boundary };
        match limit {
            LineLimit::First(_) => options.until_nanos = boundary.or(options.until_nanos),
            LineLimit::Last(lines) => {
                // One more shows whether any are left out.
                options.tail = Some(lines + 1);
                options.since_nanos = options.since_nanos.max(boundary.unwrap_or(0));
            }
        }
        let mut source = self.open(alloc, options).await;
        let mut unfinished = BTreeMap::new();
        let mut number = 0;
        let mut beyond = 0;
        while let Some(lines) = source.next_lines().await {
            let mut window = window.lock().await;
            for (at, line) in lines {
                follow &= line.error.is_none();
                number += 1;
                let stream = (line.task.clone(), line.stream.clone());
                let key = unfinished.remove(&stream).unwrap_or((at, alloc.id(), number));
                if line.more {
                    unfinished.insert(stream, key);
                }
                beyond += usize::from(!window.push(key, line));
            }
            if matches!(limit, LineLimit::First(_)) && beyond > DISORDER_LINES {
                break;
            }
        }
        follow.then(|| source.resumed())
    }
}
