//! `/v1/jobs/{name}/access-log`: reads pages from all proxies, and merges their lines by time.
//!
//! A round reads each log up to the end that it had when the round began. A followed stream repeats
//! rounds.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use futures::future::join_all;
use tokio::sync::mpsc;

use super::routes::{LogOptions, encode, ndjson_response};
use crate::api::view::encoding::time::Time;
use crate::api::view::monitoring::logs::AllocationLogs;
use crate::api::view::proxies::access_log::{AccessLogLine, ReadAccessLog};
use crate::control::{Caller, Context, Problem, project};
use crate::http::extract::{Params, PathParam};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::model::name::{JobId, JobName};
use crate::model::time::Timestamp;
use crate::rpc::v1::{AccessLogCursor, AccessLogQuery, LogField, LogsRequest};
use crate::server::AccessLogStreams;

pub(crate) const ROUTES: &[Route] = &[route!(job_access_log, Logs, Job, Project).audited()];

/// The pause between two rounds.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Bytes of the pages of all proxies together.
const PAGES_BYTES: usize = 512 << 10;

/// The requests to a job in the access logs of all proxies, merged by timestamp.
#[utoipa::path(
    get, path = "/v1/jobs/{name}/access-log", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), ReadAccessLog),
    responses((status = 200, body = AccessLogLine, content_type = "application/x-ndjson")),
)]
pub(super) async fn job_access_log(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<ReadAccessLog>,
) -> Result<Response, ProblemResponse> {
    let id = JobId { project: project(query.project.as_deref())?, name };
    let after = offsets(query.after.as_deref().unwrap_or_default())?;
    let ReadAccessLog {
        index, follow, tail, since, until, grep, ignore_case, r#where: fields, ..
    } = query;
    let raw = AllocationLogs {
        follow,
        tail,
        since,
        until,
        task: None,
        grep,
        ignore_case,
        r#where: fields,
        hide_values: false,
        before: None,
        after: None,
    };
    let mut filter = LogOptions::parse(&context, raw).await?.logs(Vec::new());
    let replica = |index: u32| LogField { name: "replica".to_owned(), value: index.to_string() };
    filter.fields.extend(index.map(replica));
    let slot = context.stream_slot(&caller)?;
    let view = context.newest().await?;
    let job = view.state.job(&id).ok_or_else(|| Problem::not_found("job", &id))?;
    let is_enabled = job.spec().expose.values().any(|exposed| exposed.rules.access_log);
    // Earlier lines belong to a deleted project of the same name.
    if let Some(owner) = view.state.projects().get(&id.project) {
        filter.since = filter.since.max(owner.created_at.0);
    }
    let stop = context.stop.clone();
    let feed = AccessLogFeed { context, id, filter, after, is_enabled, sources: BTreeMap::new() };
    Ok(ndjson_response(stop, slot, |chunks| async move {
        feed.run(&chunks).await;
    }))
}

/// The offsets in `p1=512,p2=0`.
fn offsets(text: &str) -> Result<BTreeMap<String, u64>, Problem> {
    let offset = |part: &str| -> Option<(String, u64)> {
        let (proxy, offset) = part.split_once('=')?;
        Some((proxy.to_owned(), offset.parse().ok()?))
    };
    let all: Option<_> = text.split_terminator(',').map(offset).collect();
    all.ok_or_else(|| Problem::bad_request("?after=: use PROXY=OFFSET, for example p1=512,p2=0"))
}

/// The log of one proxy.
#[derive(Debug, Default)]
struct ProxyLogSource {
    proxy: String,
    query: AccessLogQuery,
    lines: VecDeque<AccessLogLine>,
    /// It has no further page in this round.
    is_done: bool,
    /// The client has got an offset from which it can resume.
    has_sent_offset: bool,
    logs_all_routes: bool,
    /// The last problem, which is reported once.
    problem: Option<String>,
}

impl ProxyLogSource {
    fn needs_page(&self) -> bool {
        self.lines.is_empty() && !self.is_done
    }

    fn blank_line(&self) -> AccessLogLine {
        AccessLogLine { proxy: self.proxy.clone(), ..AccessLogLine::default() }
    }

    fn report(&mut self, problem: Option<String>, follow: bool) {
        if let Some(text) = problem.as_ref()
            && problem != self.problem
        {
            let note = follow.then(|| format!("{text}; retrying"));
            let error = (!follow).then(|| format!("{text}; lines are missing"));
            self.lines.push_back(AccessLogLine { note, error, ..self.blank_line() });
        }
        self.problem = problem;
    }

    async fn fetch(&mut self, streams: &AccessLogStreams, max_bytes: u32, follow: bool) {
        let query = AccessLogQuery { max_bytes, ..self.query.clone() };
        let answer = streams.page(&self.proxy, query).await;
        let page = match answer {
            Ok(page) => page,
            Err(problem) => {
                self.is_done = true;
                self.report(Some(problem), follow);
                return;
            }
        };
        let problem = (!page.write_error.is_empty()).then(|| {
            format!("proxy {} can't write its access log: {}", self.proxy, page.write_error)
        });
        self.report(problem, follow);
        for entry in page.entries {
            let text = String::from_utf8_lossy(&entry.text).into_owned();
            let mut line = AccessLogLine { offset: Some(entry.offset), ..self.blank_line() };
            if entry.gap {
                line.note = Some(format!("proxy {}: {text}", self.proxy));
            } else {
                line.at = Some(Time(Timestamp(entry.at)));
                line.line = Some(text);
            }
            self.lines.push_back(line);
        }
        let mut cursor = page.cursor.unwrap_or_default();
        if page.done && follow {
            cursor.end = None;
            if !std::mem::replace(&mut self.has_sent_offset, true) {
                let line = AccessLogLine { offset: Some(cursor.offset), ..self.blank_line() };
                self.lines.push_back(line);
            }
        }
        self.query.cursor = Some(cursor);
        self.is_done = page.done;
        self.logs_all_routes = page.all_routes;
    }
}

/// Lines in order, until a proxy that may still have an earlier one has none left.
fn merge(sources: &mut BTreeMap<String, ProxyLogSource>) -> Vec<AccessLogLine> {
    let mut merged = Vec::new();
    while !sources.values().any(ProxyLogSource::needs_page) {
        let filled = sources.values_mut().filter(|source| !source.lines.is_empty());
        let Some(earliest) = filled.min_by_key(|source| source.lines[0].at) else { break };
        merged.extend(earliest.lines.pop_front());
    }
    merged
}

/// The stream of lines to one client.
struct AccessLogFeed {
    context: Context,
    id: JobId,
    filter: LogsRequest,
    after: BTreeMap<String, u64>,
    /// Whether the job asks for an access log.
    is_enabled: bool,
    sources: BTreeMap<String, ProxyLogSource>,
}

impl AccessLogFeed {
    /// None if the client is gone.
    async fn run(mut self, chunks: &mpsc::Sender<Bytes>) -> Option<()> {
        let began = self.context.clock.now().0;
        self.round(chunks).await?;
        if let Some(line) = self.advice() {
            chunks.send(encode(&[line])).await.ok()?;
        }
        // Of a proxy that connects later, all lines since the start are new.
        if self.filter.tail.take().is_some() {
            self.filter.since = self.filter.since.max(began);
        }
        while self.filter.follow {
            tokio::time::sleep(POLL_INTERVAL).await;
            if !self.job_exists() {
                break;
            }
            self.round(chunks).await?;
        }
        Some(())
    }

    fn job_exists(&self) -> bool {
        self.context.consensus.views().borrow().state.job(&self.id).is_some()
    }

    async fn round(&mut self, chunks: &mpsc::Sender<Bytes>) -> Option<()> {
        let streams = self.context.proxies.access_logs().clone();
        for proxy in streams.proxies() {
            let resume = |offset: &u64| AccessLogCursor { offset: *offset, ..Default::default() };
            let source = self.sources.entry(proxy.clone()).or_insert_with(|| {
                let query = AccessLogQuery {
                    project: self.id.project.to_string(),
                    job: self.id.name.to_string(),
                    filter: Some(self.filter.clone()),
                    cursor: self.after.get(&proxy).map(resume),
                    ..AccessLogQuery::default()
                };
                ProxyLogSource { proxy, query, ..ProxyLogSource::default() }
            });
            source.is_done = false;
        }
        let max_bytes = (PAGES_BYTES / self.sources.len().max(1)) as u32;
        loop {
            let mut fetches = Vec::new();
            for source in self.sources.values_mut().filter(|source| source.needs_page()) {
                fetches.push(source.fetch(&streams, max_bytes, self.filter.follow));
            }
            if join_all(fetches).await.is_empty() {
                return Some(());
            }
            let lines = merge(&mut self.sources);
            if !lines.is_empty() {
                chunks.send(encode(&lines)).await.ok()?;
            }
        }
    }

    /// Why no requests are logged, if that is so. An error if there was nothing to search.
    fn advice(&self) -> Option<AccessLogLine> {
        let may_log = |source: &ProxyLogSource| source.logs_all_routes || source.problem.is_some();
        let text = if !self.is_enabled && !self.sources.values().any(may_log) {
            format!(
                "the access log of job {} is off; set access_log: true under expose.PORT, or start \
                 the proxies with --proxy-access-log",
                self.id
            )
        } else if self.sources.is_empty() && self.context.proxies.all().is_empty() {
            "no proxy is connected to this server; see: orch proxy status".to_owned()
        } else {
            return None;
        };
        let has_log = |source: &ProxyLogSource| source.query.cursor.is_some_and(|at| at.offset > 0);
        Some(if self.filter.follow || self.sources.values().any(has_log) {
            AccessLogLine { note: Some(text), ..AccessLogLine::default() }
        } else {
            AccessLogLine { error: Some(text), ..AccessLogLine::default() }
        })
    }
}
