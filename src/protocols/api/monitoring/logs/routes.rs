//! Logs of allocations and jobs, as newline-delimited JSON.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::api::transport::streamed_body::abort_unless_complete;
use crate::api::view::encoding::time::Time;
use crate::api::view::jobs::allocation::LogLine;
use crate::api::view::monitoring::logs::{AllocationLogs, COMPARISONS_HEADER, JobLogs};
use crate::control::{Caller, Context, Problem, StreamSlot, project};
use crate::http::extract::{Params, PathParam};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::jobfile::values::KnownValues;
use crate::limits::{
    API_LOG_SOURCES_MAX, ENDED_ALLOCATION_KEPT_MS, LOG_CONTEXT_LINES_MAX, LOG_TAIL_LINES_MAX,
};
use crate::model::jobs::allocation::{AllocStatus, Allocation};
use crate::model::jobs::job::JobSpec;
use crate::model::logs::matching::FieldCondition;
use crate::model::name::{AllocId, JobId, JobName, TaskName};
use crate::model::nodes::node::NodeState;
use crate::model::time::{Millis, Timestamp};
use crate::model::values::pattern::Pattern;
use crate::query::monitoring::logs::expired::ExpiredAllocation;
use crate::query::monitoring::logs::fallback::{
    FallbackFilter as Kept, LogFallback, LogsUnavailable, describe_deleted,
};
use crate::query::monitoring::logs::merge::{LogMerger, ReplicaLogSource};
use crate::query::monitoring::logs::scope::{LogScope, is_readable, readable_since, task_names};
use crate::query::monitoring::logs::selector::LogSelector;
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{LogCursor, LogField, LogsRequest, SessionRequest};
use crate::server::{SessionChannels, SessionError, values_of, values_of_alloc};
use crate::state::State as ClusterState;

pub(crate) const ROUTES: &[Route] = &[
    route!(allocation_logs, Logs, Job, Allocation).audited(),
    route!(job_logs, Logs, Job, Project).audited(),
];

/// How often a followed job is checked for new replicas.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Chunks of lines buffered for a slow client; when they are full, its agents wait.
const BUFFERED_CHUNKS: usize = 4;

/// Which lines are requested.
#[derive(Debug, Clone)]
pub(super) struct LogOptions {
    pub(super) follow: bool,
    pub(super) tail: Option<u32>,
    pub(super) since: u64,
    pub(super) until: u64,
    /// Narrow `since` and `until`, which are milliseconds.
    pub(super) since_nanos: u64,
    pub(super) until_nanos: Option<u64>,
    pub(super) task: Option<TaskName>,
    fields: Vec<FieldCondition>,
    /// Lines before and after each match.
    around: (u32, u32),
    /// The regular expression as given, and compiled; none if it is empty.
    grep: String,
    pattern: Option<Pattern>,
    ignore_case: bool,
}

/// Parses a timestamp parameter.
fn time(text: Option<String>, name: &str) -> Result<Option<Timestamp>, Problem> {
    let time = text.map(|text| text.parse::<Time>()).transpose();
    let time = time.map_err(|error| Problem::bad_request(format!("?{name}=: {error}")))?;
    Ok(time.map(|time| time.0))
}

impl LogOptions {
    /// Like [`LogOptions::new`]; a regular expression is compiled on a thread of its own.
    pub(super) async fn parse(context: &Context, raw: AllocationLogs) -> Result<Self, Problem> {
        match raw.grep.as_ref().map(String::len) {
            Some(bytes) => context.work.parse(bytes, move || Self::new(raw)).await?,
            None => Self::new(raw),
        }
    }

    fn new(raw: AllocationLogs) -> Result<Self, Problem> {
        let AllocationLogs {
            follow,
            tail,
            since,
            until,
            task,
            grep,
            ignore_case,
            r#where: fields,
            before,
            after,
            ..
        } = raw;
        if tail.is_some_and(|tail| tail > LOG_TAIL_LINES_MAX) {
            return Err(Problem::bad_request(format!(
                "?tail= must be at most {LOG_TAIL_LINES_MAX}; leave it out for all lines"
            )));
        }
        let since = time(since, "since")?;
        let until = time(until, "until")?;
        if follow && until.is_some() {
            return Err(Problem::bad_request("?until= can't be used with ?follow=true"));
        }
        let fields = FieldCondition::parse_list(fields.as_deref().unwrap_or_default())
            .map_err(|error| Problem::bad_request(format!("?where={error}")))?;
        let task = task
            .map(|task| task.parse())
            .transpose()
            .map_err(|error| Problem::invalid(format!("?task=: {error}")))?;
        let grep = grep.unwrap_or_default();
        let pattern = Pattern::new(&grep, ignore_case)
            .map_err(|error| Problem::bad_request(format!("?grep=: {error}")))?;
        let pattern = if grep.is_empty() { None } else { Some(pattern) };
        let since = since.map_or(0, |at| at.0);
        let until = until.map_or(0, |at| at.0);
        let around = (before.unwrap_or(0), after.unwrap_or(0));
        if around.0.max(around.1) > LOG_CONTEXT_LINES_MAX {
            let why = format!("?before= and ?after= must be at most {LOG_CONTEXT_LINES_MAX}");
            return Err(Problem::bad_request(why));
        }
        if around != (0, 0) && pattern.is_none() && fields.is_empty() {
            let why = "?before= and ?after= select lines around matches; add grep or where";
            return Err(Problem::bad_request(why));
        }
        Ok(Self {
            follow,
            tail,
            since,
            until,
            since_nanos: 0,
            until_nanos: None,
            task,
            fields,
            around,
            grep,
            pattern,
            ignore_case,
        })
    }

    pub(super) fn has_context(&self) -> bool {
        self.around != (0, 0)
    }

    /// What the servers know of an allocation's output without its agent.
    fn fallback(&self, alloc: &Allocation) -> LogFallback {
        let task = self.task.as_ref();
        let grep = self.pattern.as_ref();
        let since = Timestamp(self.since);
        let until = (self.until > 0).then_some(Timestamp(self.until));
        LogFallback::of(
            alloc,
            &Kept { task, since, until, fields: &self.fields, tail: self.tail, grep },
        )
    }

    /// The output of an allocation after its session was opened, or could not be.
    pub(super) fn source(
        &self,
        state: &ClusterState,
        alloc: &Allocation,
        opened: Result<SessionChannels, SessionError>,
    ) -> Result<ReplicaLogSource, SessionError> {
        let remains = self.fallback(alloc);
        match opened {
            Ok(session) => Ok(ReplicaLogSource::new(alloc, session, remains)),
            Err(error) => match LogsUnavailable::of(state, alloc, &error) {
                // The node may reconnect while the client follows.
                Some(LogsUnavailable::Temporary(_)) if self.follow => Err(error),
                Some(why) => Ok(ReplicaLogSource::gone(alloc, remains, &why)),
                None => Err(error),
            },
        }
    }

    fn check_task(&self, id: &JobId, spec: &JobSpec) -> Result<(), Problem> {
        let Some(options) = &self.task else { return Ok(()) };
        let names = task_names(spec);
        if names.contains(&options.as_str()) {
            return Ok(());
        }
        let names = names.join(", ");
        let detail = format!("job {id} has no task {options}; it has {names}");
        Err(Problem::new(StatusCode::NOT_FOUND, "not_found", detail))
    }

    /// The request for the logs of an allocation that has expired from the state.
    pub(super) fn request_for_expired(&self) -> SessionRequest {
        let request = self.logs(Vec::new());
        let kind = Some(Kind::Logs(LogsRequest { forgotten: true, follow: false, ..request }));
        let task = self.task.as_ref().map(ToString::to_string).unwrap_or_default();
        SessionRequest { task, kind, ..SessionRequest::default() }
    }

    /// The session to open; `after` is where to resume.
    pub(super) fn request(&self, alloc: &Allocation, after: Vec<LogCursor>) -> SessionRequest {
        SessionRequest {
            node: alloc.node.to_string(),
            alloc: alloc.id.0,
            task: self.task.as_ref().map(ToString::to_string).unwrap_or_default(),
            kind: Some(Kind::Logs(self.logs(after))),
            fence: None,
        }
    }

    pub(super) fn logs(&self, after: Vec<LogCursor>) -> LogsRequest {
        let mut fields = Vec::new();
        let mut comparisons = Vec::new();
        for condition in &self.fields {
            match condition.as_equality() {
                Some((name, value)) => {
                    fields.push(LogField { name: name.into(), value: value.into() })
                }
                None => comparisons.push(condition.to_string()),
            }
        }
        LogsRequest {
            follow: self.follow,
            tail: self.tail,
            since: self.since,
            grep: self.grep.clone(),
            ignore_case: self.ignore_case,
            after,
            until: self.until,
            fields,
            comparisons,
            confirm: false,
            lines_before: self.around.0,
            lines_after: self.around.1,
            since_nanos: self.since_nanos,
            until_nanos: self.until_nanos.unwrap_or(0),
            forgotten: false,
        }
    }
}

/// The logs of one allocation.
#[utoipa::path(
    get, path = "/v1/allocations/{id}/logs", tag = "allocations",
    params(("id" = String, Path, description = "Allocation ID, for example a17"), AllocationLogs),
    responses((status = 200, body = LogLine, content_type = "application/x-ndjson")),
)]
pub(super) async fn allocation_logs(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(id): PathParam<AllocId>,
    Params(query): Params<AllocationLogs>,
) -> Result<Response, ProblemResponse> {
    let hide_values = query.hide_values;
    let options = LogOptions::parse(&context, query).await?;
    let slot = context.stream_slot(&caller)?;
    let view = context.newest().await?;
    let Some(alloc) = view.state.alloc(id) else {
        if let Some(forgotten) = ExpiredAllocation::by_id(&context, id).await? {
            let source = forgotten.source(&context, options.request_for_expired()).await;
            return Ok(stream(
                LogFeed::new(context, options, LogMerger::new(vec![source]), None),
                slot,
            ));
        }
        return Err(match describe_deleted(&view.state, id) {
            Some(why) => Problem::new(StatusCode::NOT_FOUND, "not_found", why).into(),
            None => Problem::not_found("allocation", id).into(),
        });
    };
    if let Some(spec) = view.state.spec_of(alloc) {
        options.check_task(&alloc.job, spec)?;
    }
    let request = options.request(alloc, Vec::new());
    let opened = context.agents.open_session(request).await;
    let source = options.source(&view.state, alloc, opened)?;
    let hidden = hide_values.then(|| values_of_alloc(Some(&context.vault), &view.state, alloc));
    let feed = LogFeed::new(context, options, LogMerger::new(vec![source]), None);
    Ok(stream(LogFeed { hidden, ..feed }, slot))
}

/// The logs of a job's replicas, merged by timestamp.
#[utoipa::path(
    get, path = "/v1/jobs/{name}/logs", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), JobLogs),
    responses((status = 200, body = LogLine, content_type = "application/x-ndjson")),
)]
pub(super) async fn job_logs(
    State(context): State<Context>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<JobLogs>,
    Extension(caller): Extension<Caller>,
) -> Result<Response, ProblemResponse> {
    let JobLogs {
        follow,
        tail,
        since,
        until,
        task,
        grep,
        ignore_case,
        r#where: fields,
        before,
        after,
        hide_values,
        ..
    } = query;
    let selector =
        LogSelector { index: query.index, version: query.version, all: query.all, since: None };
    let ended_since = time(query.ended_since, "ended_since")?;
    let id = JobId { project: project(query.project.as_deref())?, name };
    let raw = AllocationLogs {
        follow,
        tail,
        since,
        until,
        task,
        grep,
        ignore_case,
        r#where: fields,
        before,
        after,
        hide_values,
    };
    let options = LogOptions::parse(&context, raw).await?;
    let since = Some(Timestamp(options.since)).filter(|since| since.0 > 0 && !follow);
    let selector = selector.since(since);
    let slot = context.stream_slot(&caller)?;
    let view = context.newest().await?;
    let job = view.state.job(&id);
    // What has ended longer ago: nodes keep its output when the state has forgotten it.
    let mut forgotten = Vec::new();
    if since.is_some() || selector.all || (job.is_none() && !follow) {
        let until = match options.until {
            0 => context.clock.now(),
            until => Timestamp(until),
        };
        let time = (Timestamp(options.since), until);
        forgotten = ExpiredAllocation::of_job(&context, &id, time, &selector).await?;
        forgotten.retain(|one| {
            view.state.alloc(one.id).is_none() && is_readable(&caller, &view.state, one)
        });
    }
    // The newest, if there are too many.
    let surplus = forgotten.len().saturating_sub(API_LOG_SOURCES_MAX / 2);
    let left_out = forgotten.drain(..surplus).next_back();
    let readable = LogOptions {
        since: options.since.max(readable_since(&caller, &view.state, &id)),
        ..options.clone()
    };
    let request = readable.request_for_expired();
    let past = forgotten.iter().map(|one| one.source(&context, request.clone()));
    let mut past = join_all(past).await;
    if let Some(newest) = left_out {
        let why = format!(
            "the output of {surplus} earlier allocations is left out; set a later --since, or an \
             earlier --until"
        );
        past.push(ReplicaLogSource::failed(newest.origin(), why));
    }
    let Some(job) = job else {
        if past.is_empty() {
            return Err(Problem::not_found("job", &id).into());
        }
        return Ok(stream(LogFeed::new(context, options, LogMerger::new(past), None), slot));
    };
    let selector = selector.of_run(&view.state, &id, job);
    selector.check(&id, job)?;
    options.check_task(&id, selector.version.map_or(job.spec(), |version| job.spec_of(version)))?;
    let allocs = match selector.allocations(&view.state, &id, job) {
        Err(_) if follow || !past.is_empty() => Vec::new(),
        allocs => allocs?,
    };
    if allocs.len() > API_LOG_SOURCES_MAX {
        return Err(Problem::invalid(format!(
            "job {id} has the output of {} allocations, but at most {API_LOG_SOURCES_MAX} can be \
             read at once; name one with ?index=",
            allocs.len()
        ))
        .into());
    }
    let requests = allocs.iter().map(|alloc| options.request(alloc, Vec::new()));
    let opened = join_all(requests.map(|request| context.agents.open_session(request))).await;
    let opened = allocs.iter().zip(opened);
    let opened: Vec<_> =
        opened.map(|(alloc, opened)| (alloc, options.source(&view.state, alloc, opened))).collect();
    let failed = past.is_empty() && opened.iter().all(|(_, source)| source.is_err());
    let mut sources = past;
    for (alloc, source) in opened {
        match source {
            Ok(source) => sources.push(source),
            Err(error) if failed && !follow => return Err(error.into()),
            Err(error) if !follow => {
                sources.push(ReplicaLogSource::broken(alloc, error.to_string()))
            }
            Err(error) => sources.push(ReplicaLogSource::lost(alloc, &error)),
        }
    }
    let followed = follow
        .then(|| FollowedJobs::new(&view.state, FollowTarget::Job(id.clone(), selector.clone())));
    let spec = selector.version.map_or(job.spec(), |version| job.spec_of(version));
    let hidden = hide_values.then(|| values_of(Some(&context.vault), &view.state, spec));
    let mut feed =
        LogFeed { hidden, ..LogFeed::new(context, options, LogMerger::new(sources), followed) };
    if let Some(since) = ended_since {
        // A client that resumes has not seen the last lines of replicas replaced in between. Agents
        // keep them for a while.
        let kept = view.state.stamp().at - Millis(ENDED_ALLOCATION_KEPT_MS / 2);
        let ended = view.state.allocs_of(&id).filter(|alloc| alloc.ended());
        let ended = ended.filter(|alloc| alloc.changed_at >= since.max(kept));
        let unread = ended.filter(|alloc| allocs.iter().all(|other| other.id != alloc.id));
        let unread = unread.filter(|alloc| selector.matches(job, alloc));
        feed.waiting.extend(unread.map(|alloc| (alloc.clone(), since)));
    }
    Ok(stream(feed, slot))
}

/// The jobs whose new replicas are followed.
pub(super) enum FollowTarget {
    Job(JobId, LogSelector),
    Scope(Arc<LogScope>),
}

impl FollowTarget {
    fn allocations<'s>(&self, state: &'s ClusterState) -> Vec<&'s Arc<Allocation>> {
        match self {
            Self::Job(id, _) => state.allocs_of(id).collect(),
            Self::Scope(scope) => scope.allocations(state),
        }
    }

    fn readable(&self, state: &ClusterState) -> BTreeSet<AllocId> {
        let all = self.allocations(state).into_iter();
        all.filter(|alloc| alloc.status != AllocStatus::Lost).map(|alloc| alloc.id).collect()
    }

    /// Whether one of its allocations is read.
    fn selects(&self, state: &ClusterState, alloc: &Allocation) -> bool {
        let Self::Job(id, selector) = self else { return true };
        state.job(id).is_some_and(|job| selector.matches(job, alloc))
    }

    fn expects_more(&self, state: &ClusterState) -> bool {
        match self {
            Self::Job(id, selector) => state.job(id).is_some_and(|job| selector.expects_more(job)),
            Self::Scope(scope) => scope.expects_more(state),
        }
    }
}

/// Tracks the replicas of followed jobs.
pub(super) struct FollowedJobs {
    target: FollowTarget,
    /// Allocations that are being read, or need not be. Excludes those on lost nodes: they may come
    /// back.
    known: BTreeSet<AllocId>,
    /// The newest allocation seen so far.
    newest: AllocId,
}

impl FollowedJobs {
    /// Allocations that have already ended are not new to a client that follows.
    pub(super) fn new(state: &ClusterState, target: FollowTarget) -> Self {
        let newest = target.allocations(state).iter().map(|alloc| alloc.id).max();
        Self { known: target.readable(state), newest: newest.unwrap_or_default(), target }
    }

    /// Allocations that are new since the last check, even if they have already ended, and since
    /// when their lines are new.
    fn new_allocations(&mut self, state: &ClusterState) -> Vec<(Arc<Allocation>, Timestamp)> {
        let there = self.target.readable(state);
        let come = there.difference(&self.known).filter_map(|id| state.alloc(*id).cloned());
        let come = come.filter(|alloc| self.target.selects(state, alloc));
        let come = come.map(|alloc| {
            let is_back = alloc.id <= self.newest;
            let since = if is_back { alloc.changed_at } else { Timestamp(0) };
            (alloc, since)
        });
        let come = come.collect();
        self.newest = there.last().copied().unwrap_or(self.newest).max(self.newest);
        // Removed allocations never reappear.
        self.known = there;
        come
    }
}

type OpenFuture = BoxFuture<'static, (Arc<Allocation>, Result<SessionChannels, SessionError>)>;

/// The stream of lines to one client.
pub(super) struct LogFeed {
    context: Context,
    options: LogOptions,
    merge: LogMerger,
    followed: Option<FollowedJobs>,
    /// Sessions being opened, again or for the first time, without blocking the others.
    opening: FuturesUnordered<OpenFuture>,
    /// Allocations waiting for a free session, and since when they are read.
    pub(super) waiting: VecDeque<(Arc<Allocation>, Timestamp)>,
    /// When the client connected.
    connected_at: u64,
    /// What is replaced in the lines.
    hidden: Option<KnownValues>,
}

fn stream(mut feed: LogFeed, slot: StreamSlot) -> Response {
    let stop = feed.context.stop.clone();
    ndjson_response(stop, slot, |chunks| async move { feed.run(&chunks).await })
}

/// A response with the chunks that `write` sends, until the client is gone, or until `stop`.
pub(super) fn ndjson_response<F: Future<Output = ()> + Send + 'static>(
    stop: CancellationToken,
    slot: StreamSlot,
    write: impl FnOnce(mpsc::Sender<Bytes>) -> F,
) -> Response {
    let (chunks, body) = mpsc::channel(BUFFERED_CHUNKS);
    let (whole, ended) = oneshot::channel();
    let reader_gone = chunks.clone();
    let writing = write(chunks);
    tokio::spawn(async move {
        tokio::select! {
            () = writing => {
                let _ = whole.send(());
            }
            () = reader_gone.closed() => {}
            // The response ends incomplete, and the client continues with another server.
            () = stop.cancelled() => {}
        }
        drop(slot);
    });
    let body = abort_unless_complete(body, ended);
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson")),
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (HeaderName::from_static(COMPARISONS_HEADER), HeaderValue::from_static("true")),
    ];
    (headers, body).into_response()
}

pub(super) fn encode<T: serde::Serialize>(lines: &[T]) -> Bytes {
    let mut bytes = Vec::new();
    for line in lines {
        // Lines contain only strings and numbers, which always encode.
        if serde_json::to_writer(&mut bytes, line).is_ok() {
            bytes.push(b'\n');
        }
    }
    bytes.into()
}

impl LogFeed {
    pub(super) fn new(
        context: Context,
        options: LogOptions,
        merge: LogMerger,
        followed: Option<FollowedJobs>,
    ) -> Self {
        let began = context.clock.now().0;
        let opening = FuturesUnordered::new();
        let waiting = VecDeque::new();
        Self {
            context,
            options,
            merge,
            followed,
            opening,
            waiting,
            connected_at: began,
            hidden: None,
        }
    }

    pub(super) async fn run(&mut self, chunks: &mpsc::Sender<Bytes>) {
        let mut poll_timer = tokio::time::interval(POLL_INTERVAL);
        poll_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut was_full = false;
        loop {
            let lines = tokio::select! {
                lines = self.merge.next(self.options.follow), if !self.merge.is_empty() => lines,
                Some((alloc, opened)) = self.opening.next() => {
                    self.handle_opened(&alloc, opened);
                    continue;
                }
                _ = poll_timer.tick(), if self.options.follow => {
                    if self.is_finished() {
                        return;
                    }
                    self.poll_replicas();
                    let is_full = !self.waiting.is_empty();
                    let is_reported = std::mem::replace(&mut was_full, is_full);
                    (is_full && !is_reported).then(|| vec![self.waiting_note()])
                }
                // All lines were sent, and no more will come.
                else => return,
            };
            let Some(mut lines) = lines else { continue };
            if let Some(values) = &self.hidden {
                lines.iter_mut().for_each(|one| values.replace_whole(&mut one.line));
            }
            if chunks.send(encode::<LogLine>(&lines)).await.is_err() {
                return;
            }
        }
    }

    fn waiting_note(&self) -> LogLine {
        let note = format!(
            "new lines of {} replicas are left out: at most {API_LOG_SOURCES_MAX} are followed at \
             once; name fewer jobs, or one replica",
            self.waiting.len()
        );
        LogLine { note: Some(note), ..LogLine::default() }
    }

    fn state(&self) -> Arc<ClusterState> {
        self.context.consensus.views().borrow().state.clone()
    }

    fn is_finished(&self) -> bool {
        if !self.merge.is_empty() || !self.opening.is_empty() || !self.waiting.is_empty() {
            return false;
        }
        let Some(followed) = &self.followed else { return true };
        let state = self.state();
        let expects = followed.target.expects_more(&state);
        let known = |id: &AllocId| followed.known.contains(id);
        !expects && followed.target.readable(&state).iter().all(known)
    }

    /// Opens sessions for new replicas and for lost connections.
    fn poll_replicas(&mut self) {
        let state = self.state();
        if let Some(followed) = &mut self.followed {
            let added = followed.new_allocations(&state).into_iter();
            // Allocations that were already read before the loss are continued below.
            self.waiting.extend(added.filter(|(alloc, _)| !self.merge.has(alloc.id)));
        }
        while self.merge.active_count() + self.opening.len() < API_LOG_SOURCES_MAX {
            let Some((alloc, since)) = self.waiting.pop_front() else { break };
            // All lines of a new replica are new to the client.
            let since = self.options.since.max(since.0);
            let options = LogOptions { tail: None, since, ..self.options.clone() };
            let request = options.request(&alloc, Vec::new());
            self.open(alloc, request);
        }
        self.waiting.retain(|(alloc, _)| state.alloc(alloc.id).is_some());
        for (id, seen) in self.merge.take_lost() {
            let Some(alloc) = state.alloc(id).cloned() else {
                self.merge.end(id, "the allocation has expired".to_owned());
                continue;
            };
            let active = state.job(&alloc.job).is_some_and(|job| job.active());
            let away = state.node(&alloc.node).is_none_or(|node| node.state != NodeState::Ready);
            if alloc.status == AllocStatus::Lost || (away && alloc.ended()) {
                let why = format!("node {} is lost; its logs are unavailable", alloc.node);
                if active {
                    self.merge.wait_for(id, format!("{why} until it reconnects"))
                } else {
                    self.merge.end(id, why)
                }
                continue;
            }
            let request = match seen {
                // A stream without any lines can only resume from a timestamp.
                Some(after) if self.options.tail.is_some() => {
                    let since = self.options.since.max(self.connected_at);
                    LogOptions { tail: None, since, ..self.options.clone() }.request(&alloc, after)
                }
                Some(after) => {
                    LogOptions { tail: None, ..self.options.clone() }.request(&alloc, after)
                }
                // No session was opened yet.
                None => self.options.request(&alloc, Vec::new()),
            };
            self.open(alloc, request);
        }
    }

    fn open(&mut self, alloc: Arc<Allocation>, request: SessionRequest) {
        let agents = self.context.agents.clone();
        self.opening.push(
            async move {
                let opened = agents.open_session(request).await;
                (alloc, opened)
            }
            .boxed(),
        );
    }

    fn handle_opened(&mut self, alloc: &Allocation, opened: Result<SessionChannels, SessionError>) {
        match opened {
            Ok(session) => self.merge.put(alloc, session),
            Err(error @ (SessionError::NotFound(_) | SessionError::Invalid(_))) => {
                self.merge.abandon(alloc, error.to_string());
            }
            Err(error) => self.merge.put_lost(alloc, &error),
        }
    }
}
