//! `GET /v1/audit`, and the middleware that records requests: every change, sensitive reads, and
//! refusals.
//!
//! Rows never contain a raw request body. `details` describes what each proposed command changes; a
//! handler that changes something without a command, or has more details, calls
//! [`AuditRecord::describe`].

pub(crate) mod details;
mod topics;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::{MatchedPath, Query, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::context::Context;
use super::error::Problem;
use super::extract::Params;
use super::guard::Caller;
use super::permissions::{Route, route};
use super::router::requirements;
use super::view::audit::{AuditRow, AuditedJob, ReadAudit};
use super::work_queues;
use crate::AuditLog;
use crate::consensus::CommittedReply;
use crate::env::work::Cancellation;
use crate::limits::AUDIT_ROWS_MAX;
use crate::model::access::ANONYMOUS_TOKEN;
use crate::model::name::JobId;
use crate::state::marathon::MarathonChange;
use crate::state::{Command, Reply};

pub(crate) const ROUTES: &[Route] = &[route!(read_audit, Read, Audit, Cluster).audited()];

/// Query parameters that are never secret. Only the program of a command is recorded: arguments
/// often contain passwords.
const RECORDED_PARAMETERS: [&str; 24] = [
    "project",
    "job",
    "allocation",
    "path",
    "task",
    "step",
    "cell",
    "subscription",
    "port",
    "index",
    "version",
    "if_version",
    "if_index",
    "purge",
    "create",
    "recursive",
    "look",
    "generation",
    "command",
    "user",
    "workdir",
    "node",
    "live",
    "dry_run",
];

/// Error codes whose message is recorded: it describes the cluster, not the request body.
const CODES_WITH_MESSAGE: [&str; 4] =
    ["not_found", "conflict", "name_taken", "precondition_failed"];

/// Rows of this server's audit log, newest last.
#[utoipa::path(
    get, path = "/v1/audit", tag = "servers", params(ReadAudit),
    responses((status = 200, body = AuditRow, content_type = "application/x-ndjson")),
)]
pub(super) async fn read_audit(
    State(context): State<Context>,
    Params(query): Params<ReadAudit>,
) -> Result<Response, Problem> {
    let Some(log) = context.audit.clone() else {
        return Err(Problem::new(
            StatusCode::CONFLICT,
            "conflict",
            "servers with --insecure have no audit log; start this one without it: orch help security",
        ));
    };
    if query.limit.is_some_and(|limit| !(1..=AUDIT_ROWS_MAX).contains(&limit)) {
        return Err(Problem::bad_request(format!("?limit= must be 1 to {AUDIT_ROWS_MAX}")));
    }
    let timeout = ("the search of the audit log", "set a later --since");
    let search = move |cancellation: &Cancellation| {
        Ok(log.search(&query, &|| cancellation.check().is_err()))
    };
    let rows = work_queues::read(&context.work.audit_searches, timeout, search).await?;
    let rows =
        rows.map_err(|error| Problem::internal(format!("can't read the audit log: {error}")))?;
    let kind = HeaderValue::from_static("application/x-ndjson");
    Ok(([(header::CONTENT_TYPE, kind)], rows).into_response())
}

/// What a request has done so far, for its row; also if its client closes the connection. The default
/// records nothing: without an audit log, and for the server's own work.
#[derive(Debug, Clone, Default)]
pub(crate) struct AuditRecord(Option<Arc<Mutex<AuditFacts>>>);

#[derive(Debug, Default)]
pub(crate) struct AuditFacts {
    /// The request passed authorization.
    allowed: bool,
    jobs: Vec<AuditedJob>,
    details: BTreeMap<String, Value>,
    /// The user that a login request authenticated.
    who: Option<String>,
    /// The caller, if the handler has identified it.
    caller: Option<String>,
    /// It has proposed a command, or a part of it was denied.
    has_attempted_change: bool,
    /// The last log entry that it wrote.
    index: Option<u64>,
}

impl AuditRecord {
    pub(crate) fn start() -> Self {
        Self(Some(Arc::default()))
    }

    /// Reads or changes the facts; none if nothing is recorded.
    pub(crate) fn with<T>(&self, change: impl FnOnce(&mut AuditFacts) -> T) -> Option<T> {
        Some(change(&mut self.0.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    /// Records that the request has passed all authorization checks.
    pub(crate) fn mark_allowed(&self) {
        self.with(|facts| facts.allowed = true);
    }

    /// Records the user that the request logs in.
    pub(crate) fn set_login_user(&self, who: String) {
        self.with(|facts| facts.who = Some(who));
    }

    /// Records the caller of a request whose credential only its handler can check.
    pub(crate) fn set_caller(&self, who: &str) {
        self.with(|facts| facts.caller = Some(who.to_owned()));
    }

    /// Records that a part of the request was denied, which its status does not show.
    pub(crate) fn record_denial(&self, details: Value) {
        self.with(|facts| facts.has_attempted_change = true);
        self.describe(details);
    }

    /// Adds the fields of an object to the details of the row, except for those that are null or empty.
    /// They must not be secret.
    pub(crate) fn describe(&self, details: Value) {
        let Value::Object(fields) = details else { return };
        let is_set = |(_, value): &(String, Value)| match value {
            Value::Null => false,
            Value::Array(items) => !items.is_empty(),
            Value::Object(fields) => !fields.is_empty(),
            _ => true,
        };
        self.with(|facts| facts.details.extend(fields.into_iter().filter(is_set)));
    }
}

/// The jobs that a command gives new versions.
#[derive(Debug)]
pub(super) enum JobVersions {
    /// The version of this job is in the command's reply.
    FromReply(JobId),
    Known(Vec<AuditedJob>),
}

/// Records what a request is about to change: its client may not wait for the outcome.
pub(super) fn record_proposal(record: &AuditRecord, command: &Command) -> JobVersions {
    if record.with(|facts| facts.has_attempted_change = true).is_none() {
        return JobVersions::Known(Vec::new());
    }
    record.describe(details::of(command));
    match command {
        Command::SubmitJob { spec, .. }
        | Command::AdoptJob { spec, .. }
        | Command::ResizeJob { spec, .. } => JobVersions::FromReply(spec.id()),
        Command::ScaleJob { job, .. }
        | Command::StopJob { job, .. }
        | Command::RollbackJob { job, .. }
        | Command::RestartJob { job } => JobVersions::FromReply(job.clone()),
        Command::ChangeScaling(change) => JobVersions::FromReply(change.job.clone()),
        Command::ChangeMarathon(change) => JobVersions::Known(match &**change {
            MarathonChange::Deploy(deploy) => details::versions(deploy),
            _ => Vec::new(),
        }),
        _ => JobVersions::Known(Vec::new()),
    }
}

fn audited_job(id: &JobId, version: u64) -> AuditedJob {
    AuditedJob { project: id.project.to_string(), job: id.name.to_string(), version }
}

/// Records what a request has changed.
pub(super) fn record_commit(record: &AuditRecord, jobs: JobVersions, committed: &CommittedReply) {
    record.with(|done| {
        done.index = Some(match &committed.reply {
            Reply::Variable { index } => *index,
            _ => committed.index,
        });
        match (jobs, &committed.reply) {
            (JobVersions::Known(jobs), _) => done.jobs.extend(jobs),
            (JobVersions::FromReply(id), Reply::Job { version, .. }) => {
                done.jobs.push(audited_job(&id, *version));
                // A file may have several jobs, and the last would seem to be the only one.
                if done.jobs.len() > 1 {
                    done.details.clear();
                }
            }
            (JobVersions::FromReply(_), _) => {}
        }
        if let Reply::Run { number: Some(number) } = &committed.reply {
            done.details.insert("run".to_owned(), (*number).into());
        }
    });
}

/// Why a request failed; in the extensions of its response.
#[derive(Debug, Clone)]
pub(super) struct FailureReason {
    pub(super) code: &'static str,
    pub(super) detail: String,
}

/// Records a request before its response is sent, and counts it by caller.
pub(super) async fn record(
    State(context): State<Context>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some(log) = context.audit.clone() else { return next.run(request).await };
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map_or("unknown", MatchedPath::as_str);
    let caller = request.extensions().get::<Caller>();
    let who = caller.map_or(ANONYMOUS_TOKEN, Caller::name).to_owned();
    let from = caller.map(|caller| caller.from.ip().to_canonical());
    let is_framework_call = route.ends_with(super::mesos::SCHEDULER_PATH);
    if !is_framework_call {
        context.metrics.count_caller(&who, route);
    }
    // Questions can be too long for a URL.
    let reads =
        [Method::GET, Method::HEAD].contains(request.method()) || route.starts_with("/prometheus/");
    let is_login = request.method() == Method::POST && route.starts_with("/v1/login");
    let is_traffic = is_framework_call || (!reads && requirements().is_traffic(route));
    let mut asked = PendingAudit {
        log: Some(log),
        who,
        from,
        method: request.method().clone(),
        uri: request.uri().clone(),
        progress: AuditRecord::start(),
        is_framework_call,
        // Anybody can send these two, and could fill the log with them.
        is_recorded: !is_traffic && (!(reads || is_login) || requirements().is_audited(route)),
    };
    if let Some(caller) = request.extensions_mut().get_mut::<Caller>() {
        caller.audit = asked.progress.clone();
    }
    let response = next.run(request).await;
    if is_framework_call {
        let caller = asked.progress.with(|facts| facts.caller.clone()).flatten();
        context.metrics.count_caller(caller.as_ref().unwrap_or(&asked.who), route);
    }
    let has_logged_in = asked.progress.with(|facts| facts.who.is_some()) == Some(true);
    if let Some(log) = asked.log.take()
        && (asked.needs_row() || has_logged_in || is_refusal(&response))
    {
        log.record(asked.row(log.request(), Some(&response))).await;
    }
    response
}

fn is_refusal(response: &Response) -> bool {
    [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN, StatusCode::TOO_MANY_REQUESTS]
        .contains(&response.status())
}

/// A request in flight. It is dropped if its client closes the connection, and may still have
/// changed something.
struct PendingAudit {
    log: Option<AuditLog>,
    who: String,
    from: Option<IpAddr>,
    method: Method,
    uri: Uri,
    progress: AuditRecord,
    is_recorded: bool,
    /// Frameworks send thousands of calls a second, most of which change nothing.
    is_framework_call: bool,
}

impl PendingAudit {
    fn needs_row(&self) -> bool {
        self.is_recorded
            || (self.is_framework_call
                && self.progress.with(|facts| facts.has_attempted_change) == Some(true))
    }

    fn row(&self, row: AuditRow, response: Option<&Response>) -> AuditRow {
        let AuditFacts { jobs, details, index, who, caller, .. } =
            self.progress.with(std::mem::take).unwrap_or_default();
        let path = percent_decode_str(self.uri.path()).decode_utf8_lossy();
        let mut row = AuditRow {
            who: who.or(caller).or_else(|| Some(self.who.clone())),
            from: self.from.map(|from| from.to_string()),
            what: format!("{} {path}{}", self.method, redacted_query(&self.uri)),
            jobs,
            details,
            index,
            ..row
        };
        let Some(response) = response else {
            row.code = Some("disconnected".to_owned());
            row.message = Some("the client closed the connection before the answer".to_owned());
            return row;
        };
        row.status = Some(response.status().as_u16());
        if let Some(FailureReason { code, detail }) = response.extensions().get::<FailureReason>() {
            row.code = Some((*code).to_owned());
            row.message =
                (is_refusal(response) || CODES_WITH_MESSAGE.contains(code)).then(|| detail.clone());
        }
        row
    }
}

impl Drop for PendingAudit {
    fn drop(&mut self) {
        if let Some(log) = self.log.take()
            && self.needs_row()
            && self.progress.with(|facts| facts.allowed) == Some(true)
        {
            log.enqueue(self.row(log.request(), None));
        }
    }
}

/// The parameters that are not secret, decoded for display.
fn redacted_query(uri: &Uri) -> String {
    let mut shown = String::new();
    let mut has_command = false;
    let pairs = Query::<Vec<(String, String)>>::try_from_uri(uri);
    for (name, value) in pairs.map(|Query(pairs)| pairs).unwrap_or_default() {
        if !RECORDED_PARAMETERS.contains(&name.as_str()) {
            continue;
        }
        let mut value = value.as_str();
        if name == "command" {
            if std::mem::replace(&mut has_command, true) {
                continue;
            }
            // Program and arguments may be one text.
            value = value.split_whitespace().next().unwrap_or_default();
        }
        shown.push(if shown.is_empty() { '?' } else { '&' });
        shown.push_str(&format!("{name}={value}"));
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_shown_without_what_could_be_secret() {
        let shown = |uri: &'static str| redacted_query(&Uri::from_static(uri));
        assert_eq!(
            shown("/v1/allocations/a1/exec?command=mysql&command=-psecret&tty=true&task=db"),
            "?command=mysql&task=db"
        );
        assert_eq!(shown("/x?command=%2Fbin%2Fsh%20-c%20secret"), "?command=/bin/sh");
        assert_eq!(shown("/x?grep=secret&project=shop&token=secret&secret"), "?project=shop");
        assert_eq!(shown("/x"), "");
    }
}
