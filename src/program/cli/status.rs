//! `orch status`: lists jobs, or explains the state of one and suggests what to do next.
//!
//! The folder also has `orch jobs`. May use `common`, `networks`, `topics`, `access`, `volumes`,
//! `backups`, `zk`, `runs`, `deployments`, `jobs`, `sources`, `projects`, `alerts`, `nodes`,
//! `proxies` and `servers`.

pub(crate) mod noun;

use clap::Args;
use futures::FutureExt as _;

use crate::alerts::{self, notifications};
use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Failure, Outcome};
use crate::common::job_status::{fetch, image_line, output_of, why_failed, why_unplaced};
use crate::common::output::format::{
    age, count, first_line, job_name, or_dash, printable, replica_name, until,
};
use crate::common::output::{Cell, Output};
use crate::common::target::{JobRef, ProjectFlag};
use crate::deployments::{deploy, release};
use crate::jobs::inspect::limits;
use crate::jobs::ps;
use crate::model::images::image::short;
use crate::model::time::Millis;
use crate::view::Page;
use crate::view::images::ImageView;
use crate::view::jobs::allocation::{AllocationRow, CheckRow};
use crate::view::jobs::job::{Failure as CopyFailure, JobRow, JobStatus};
use crate::view::mesos::marathon::MarathonStatus;
use crate::view::next_step::{NextStep, next_steps, relevant_deployments};
use crate::view::projects::project::ExceptionRow;
use crate::view::proxies::route::{CLEAR_TEXT_PROBLEM, RouteRow};
use crate::view::query::{List, ListJobs};
use crate::view::servers::server::ControllerErrorRow;
use crate::view::volumes::volume::JobVolume;
use crate::volumes::in_progress;
use crate::{backups, projects, runs, sources};

/// Flags of `orch status`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch status               list all jobs
  orch status web           state, deployment, replicas and failures of web, and what to do next
  orch status web -o json   the same as JSON
  orch status --in-progress -o json   moves, backups and restores, with their share done")]
pub(crate) struct StatusArgs {
    /// The job [default: list all jobs]
    #[arg(value_name = "JOB")]
    pub(crate) job: Option<JobRef>,
    /// List only the moves, backups, restores and removals that are in progress
    #[arg(long, conflicts_with = "job")]
    pub(crate) in_progress: bool,
    #[command(flatten)]
    pub(crate) project: ProjectFlag,
}

pub(crate) async fn run(args: StatusArgs, context: &Context) -> Outcome {
    let output = &context.output;
    match &args.job {
        Some(job) => {
            let status = fetch(&job.id(&args.project)?, context).await?;
            alerts::print_firing(Some(status.row.project.clone()), Some(&status.row.job), context)
                .await?;
            let is_pushed = status.images.iter().any(|image| !image.pushed.is_empty());
            let images = if is_pushed && output.is_text() {
                let project = Some(status.row.project.clone());
                image_warnings(project, Some(&status.row.job), context).await
            } else {
                String::new()
            };
            output.value(&status, || describe(&status, output) + &images)?;
        }
        None if args.in_progress => in_progress::list(args.project.name(), context).await?,
        None => list(&args, context).await?,
    }
    let of_clients = async {
        if args.job.is_none() {
            crate::zk::warn_of_clients(context).await;
        }
    };
    tokio::join!(
        crate::servers::server::warn_of_clocks(context),
        crate::servers::restore_pause::warn_of_pause(context),
        of_clients
    );
    Ok(context.report_exit())
}

async fn list(args: &StatusArgs, context: &Context) -> Result<(), Failure> {
    let output = &context.output;
    let query = ListJobs {
        project: args.project.name(),
        consistency: context.consistency,
        ..ListJobs::default()
    };
    let rows: Vec<JobRow> = context.client.list(ApiCall::get(["jobs"]).query(&query)).await?;
    if output.is_text() {
        let live = release::live_lines(args.project.name(), context).await;
        live.lines().try_for_each(|line| output.text(line))?;
    }
    alerts::print_firing(args.project.name(), None, context).await?;
    let headers =
        ["JOB", "TYPE", "VERSION", "STATE", "DESIRED", "RUNNING", "HEALTHY", "CHANGED", "MESSAGE"];
    output.rows(&rows, &headers, "no jobs; start one with: orch run FILE", |row| {
        vec![
            job_name(&row.project, &row.job).into(),
            row.r#type.clone().into(),
            Cell::number(row.version),
            Cell::state(row.state.as_str()),
            Cell::number(row.desired),
            Cell::number(row.running),
            Cell::number(row.healthy),
            age(output.now, row.changed_at).into(),
            or_dash(first_line(&row.message)).into(),
        ]
    })?;
    if output.is_text() {
        let project = || args.project.name();
        let marathon = async {
            let status = context.client.json(ApiCall::get(["marathon"])).await;
            let status = context.optional("the state of Marathon's API", status);
            marathon_warnings(&status.unwrap_or_default(), output)
        };
        let parts = [
            in_progress::overview(project(), context).boxed_local(),
            crate::volumes::operations::incomplete_warnings(project(), context).boxed_local(),
            sources::show::overview(project(), context).boxed_local(),
            backups::show::overview(project(), context).boxed_local(),
            marathon.boxed_local(),
            exceptions(args, context).boxed_local(),
            crate::proxies::certificate::warnings(context).boxed_local(),
            notifications::warnings(context).boxed_local(),
            crate::nodes::pool::warnings(context).boxed_local(),
            crate::topics::warnings(context, project()).boxed_local(),
            crate::networks::warnings::warnings(context, project()).boxed_local(),
            crate::access::standing_orders::warnings(context, project()).boxed_local(),
            image_warnings(project(), None, context).boxed_local(),
            clear_text_routes(project(), context).boxed_local(),
            controller_errors(context).boxed_local(),
        ];
        let text = futures::future::join_all(parts).await.concat();
        if !text.is_empty() {
            output.text(&text)?;
        }
    }
    Ok(())
}

/// Maximum number of jobs and of callers that are named below the list. Internal.
const NAMED_MAX: usize = 5;
/// Exceptions that are listed below the jobs.
const EXCEPTIONS_SHOWN: usize = 20;

/// The exceptions that jobs keep from before projects were separated, in the projects that the
/// caller may see.
async fn exceptions(args: &StatusArgs, context: &Context) -> String {
    let query = List { consistency: context.consistency, ..List::default() };
    let rows = context.client.list(ApiCall::get(["exceptions"]).query(&query)).await;
    let mut rows: Vec<ExceptionRow> =
        context.optional("the exceptions of jobs", rows).unwrap_or_default();
    rows.retain(|row| args.project.name().is_none_or(|project| project == row.project));
    let more = rows.split_off(rows.len().min(EXCEPTIONS_SHOWN));
    let text = projects::names::exceptions(&rows);
    match more.first() {
        Some(next) => {
            format!("{text}  and {} more; see: orch project status {}\n", more.len(), next.project)
        }
        None => text,
    }
}

/// Recent errors of the servers' background work.
async fn controller_errors(context: &Context) -> String {
    let page = context.client.json(ApiCall::get(["controllers", "errors"])).await;
    let page = context.optional("the errors of the controllers", page);
    let rows = page.map(|page: Page<ControllerErrorRow>| page.items).unwrap_or_default();
    let line = |row: &ControllerErrorRow| {
        let ago = age(context.output.now, row.at);
        let message = printable(&row.message);
        let controller = printable(&row.controller);
        let server = printable(&row.server);
        format!("\nwarning: {controller} on {server} failed {ago} ago: {message}")
    };
    let text: String = rows.iter().map(line).collect();
    if text.is_empty() { text } else { text + "\n" }
}

/// The warnings about Marathon's API.
fn marathon_warnings(status: &MarathonStatus, output: &Output) -> String {
    let mut text = String::new();
    if let Some(first) = status.unmet.first() {
        let jobs = count(status.unmet.len() as u64, "job has", "jobs have");
        let names = status.unmet[..status.unmet.len().min(NAMED_MAX)].join(", ");
        let more = if status.unmet.len() > NAMED_MAX { ", …" } else { "" };
        text.push_str(&format!(
            "\n{jobs} fields from Marathon that are not honoured ({names}{more}); see: orch status {first}\n"
        ));
    }
    if !status.anonymous.is_empty() {
        text.push_str("\nMarathon's API had anonymous callers, without a token:\n");
        for one in status.anonymous.iter().take(NAMED_MAX) {
            let outcome =
                one.role.as_ref().map_or("refused".to_owned(), |role| format!("as {role}"));
            let from = &one.from;
            let request = printable(&one.request);
            let ago = age(output.now, one.at);
            text.push_str(&format!("  {from}, {ago} ago: {request}, {outcome}\n"));
        }
        text.push_str(
            "  give each a token as its password: orch token create NAME --role developer -p PROJECT\n",
        );
    }
    text
}

/// Names the stored routes that ask for passwords without TLS.
async fn clear_text_routes(project: Option<String>, context: &Context) -> String {
    let query = ListJobs { project, consistency: context.consistency, ..ListJobs::default() };
    let rows = context.client.list::<RouteRow>(ApiCall::get(["routes"]).query(&query)).await;
    let rows = context.optional("the routes", rows).unwrap_or_default();
    let lines = rows.iter().filter(|row| row.asks_in_clear_text).map(|row| {
        let RouteRow { project, job, port, .. } = row;
        format!("\nwarning: job {project}/{job}: expose.{port}: {CLEAR_TEXT_PROBLEM}")
    });
    let text = String::from_iter(lines);
    if text.is_empty() { text } else { text + "\n" }
}

/// Names the pushed images, of a job or of all, that too few servers have.
async fn image_warnings(
    project: Option<String>,
    job: Option<&String>,
    context: &Context,
) -> String {
    let query = ListJobs { project, consistency: context.consistency, ..ListJobs::default() };
    let rows = context.client.list::<ImageView>(ApiCall::get(["images"]).query(&query)).await;
    let rows = context.optional("the pushed images", rows).unwrap_or_default();
    let needed =
        rows.iter().filter(|row| row.is_needed() && job.is_none_or(|job| row.jobs.contains(job)));
    // While a server is down, all of them have the same problem.
    let mut by_problem = std::collections::BTreeMap::<_, Vec<_>>::new();
    for row in needed {
        row.problem.iter().for_each(|problem| by_problem.entry(problem).or_default().push(row));
    }
    let lines = by_problem.into_iter().map(|(problem, rows)| {
        let more = match rows.len() - 1 {
            0 => String::new(),
            more => format!("; so do {more} more, see: orch image ls"),
        };
        let line = format!("image {} ({}) {problem}{more}", rows[0].name, short(&rows[0].digest));
        format!("\nwarning: {}", printable(&line))
    });
    let text = String::from_iter(lines);
    if text.is_empty() { text } else { text + "\n" }
}

/// A job as text: state and reason, deployment, replicas, checks, and suggested commands.
pub(crate) fn describe(status: &JobStatus, output: &Output) -> String {
    let row = &status.row;
    let name = job_name(&row.project, &row.job);
    let mut text = String::from_iter(status.release.iter().map(|it| printable(&it.message) + "\n"));
    text.push_str(&format!("{}\n", printable(&status.sentence)));
    text.push_str(&format!(
        "{} job, {}, version {}, priority {}, created {} ago, changed {} ago\n",
        row.r#type,
        output.state(row.state.as_str()),
        row.version,
        row.priority,
        age(output.now, row.created_at),
        age(output.now, row.changed_at)
    ));
    if let Some(framework) = &status.framework {
        let name = &framework.name;
        let id = &framework.id;
        let state = &framework.state;
        let since = age(output.now, framework.since);
        text.push_str(&printable(&format!("framework: {name}, ID {id}, {state} {since} ago")));
        text.extend(
            framework.teardown_at.map(|at| format!(", teardown {}", until(output.now, at))),
        );
        text.push('\n');
    }
    if let Some(owner) = &status.source {
        text.push_str(&format!("source: {}", owner.name));
        text.extend(
            owner
                .commit
                .iter()
                .map(|one| format!(", {}", crate::common::job_status::commit_line(one))),
        );
        text.push('\n');
    }
    for exposed in &status.exposed {
        text.push_str(&format!("exposed: {} as {}\n", exposed.port, exposed.places.join(", ")));
        if !exposed.rules.is_empty() {
            text.push_str(&format!("  with {}\n", exposed.rules.join(", ")));
        }
        for problem in &exposed.problems {
            text.push_str(&format!("  {}\n", printable(problem)));
        }
    }
    if let Some(scaling) = &status.autoscale {
        let min = scaling.min;
        let max = scaling.max;
        let since = age(output.now, scaling.decided_at);
        let sentence = printable(&scaling.sentence);
        text.push_str(&format!("autoscale {min} to {max}, {since} ago: {sentence}\n"));
    }
    text.push_str(&limits(&status.spec));
    text.extend(status.images.iter().map(image_line));
    for volume in &status.volumes {
        let JobVolume { name, node, status, last_backup_at, .. } = volume;
        let backup = crate::common::output::format::last_backup(output.now, *last_backup_at);
        text.push_str(&format!(
            "volume: {name} on {node}, {}, {backup}\n",
            status.as_str().replace('_', " ")
        ));
    }
    let blocked = status.blocked_by.iter().map(|other| &other.message);
    for warning in blocked.chain(&status.warnings) {
        text.push_str(&format!("warning: {}\n", printable(warning)));
    }
    for anomaly in &status.anomalies {
        let since = age(output.now, anomaly.started_at);
        text.push_str(&format!("anomaly, {since} ago: {}\n", printable(&anomaly.sentence)));
    }
    if !status.unmet.is_empty() {
        text.push_str("not honoured as it was sent to Marathon:\n");
        status.unmet.iter().for_each(|one| text.push_str(&format!("  {}\n", printable(one))));
    }
    if status.purged {
        text.push_str("It will be purged when its replicas have stopped.\n");
    }
    for schedule in &status.schedules {
        let next = match (schedule.paused, schedule.next) {
            (true, _) => "paused".to_owned(),
            (false, Some(at)) => format!("next {at}, {}", until(output.now, at)),
            (false, None) => "no next time".to_owned(),
        };
        text.push_str(&format!("schedule: {}, {next}\n", schedule.schedule));
    }
    if !status.runs.is_empty() {
        text.push('\n');
        let rows = status.runs.iter().map(|row| runs::cells(row, output));
        text.push_str(&output.table(runs::HEADERS, rows));
        text.push('\n');
    }
    for deployment in relevant_deployments(&status.deployments) {
        text.push('\n');
        text.push_str(&deploy::describe(deployment, output));
        let known = |of: &CopyFailure| status.failures.iter().any(|other| other.id == of.id);
        for failure in deployment.failures.iter().filter(|failure| !known(failure)) {
            text.push('\n');
            text.push_str(&why_failed(&row.project, &row.job, failure, output));
        }
    }
    if let Some(unplaced) = &status.unplaced {
        text.push('\n');
        text.push_str(&why_unplaced(unplaced));
    }
    for failure in &status.failures {
        text.push('\n');
        text.push_str(&why_failed(&row.project, &row.job, failure, output));
    }
    text.push_str(&incidents(status, output));
    if !status.allocations.is_empty() {
        text.push('\n');
        text.push_str(&ps::table(&status.allocations, output));
        text.push('\n');
    }
    let checks = checks(&status.allocations);
    if !checks.is_empty() {
        text.push('\n');
        let rows = checks.iter().take(CHECKS_SHOWN).map(|(copy, check)| {
            let says = if check.passing { "passes" } else { "fails" };
            vec![
                copy.clone().into(),
                Cell::from(check.kind.as_str()),
                Cell::state(says),
                format!("for {}", age(output.now, check.since)).into(),
                or_dash(first_line(&check.message)).into(),
            ]
        });
        text.push_str(&output.table(&["REPLICA", "CHECK", "RESULT", "SINCE", "ANSWER"], rows));
        text.push('\n');
        if checks.len() > CHECKS_SHOWN {
            let more = checks.len() - CHECKS_SHOWN;
            text.push_str(&format!("and {more} more; -o json shows all\n"));
        }
    }
    let steps = next_steps(status, &name);
    if !steps.is_empty() {
        text.push_str("\nWhat to do next:\n");
        let width = steps.iter().map(|step| step.command.len()).max().unwrap_or(0);
        for NextStep { command, why } in steps {
            text.push_str(&format!("  {command:<width$}  {why}\n"));
        }
    }
    text
}

/// Incidents that are older are only in the JSON.
const INCIDENTS_SHOWN_FOR: Millis = Millis::from_secs(24 * 3600);

/// The recent incidents, with the output that the current failures don't show.
fn incidents(status: &JobStatus, output: &Output) -> String {
    let mut text = String::new();
    let mut shown: Vec<_> = status.failures.iter().map(|one| &one.id).collect();
    if !relevant_deployments(&status.deployments).is_empty() {
        let reverted = status.deployments.iter().flat_map(|one| &one.failures);
        shown.extend(reverted.map(|one| &one.id));
    }
    for one in &status.incidents {
        let is_shown = shown.contains(&&one.allocation);
        let is_old = !one.ongoing && output.now.since(one.last_at.0) > INCIDENTS_SHOWN_FOR;
        if is_old || is_shown && one.failures as usize <= shown.len() {
            continue;
        }
        text.push_str(&format!(
            "\n{}{}\n  {} ({}) on {}, {} ago\n",
            if one.ongoing { "" } else { "earlier: " },
            printable(&one.summary),
            replica_name(&one.project, &one.job, one.index),
            one.allocation,
            one.node,
            age(output.now, one.last_at)
        ));
        if one.ongoing && !is_shown {
            text.push_str(&output_of(one.output_tail.lines()));
        }
    }
    text
}

/// Maximum number of checks in the text.
const CHECKS_SHOWN: usize = 20;

/// The latest results of the replicas' checks, failing ones first.
fn checks(copies: &[AllocationRow]) -> Vec<(String, &CheckRow)> {
    let mut checks: Vec<_> = copies
        .iter()
        .flat_map(|copy| {
            let name = replica_name(&copy.project, &copy.job, copy.index);
            copy.checks.iter().map(move |check| {
                let task = if check.task == copy.job {
                    String::new()
                } else {
                    format!(", {}", check.task)
                };
                (format!("{name}{task}"), check)
            })
        })
        .collect();
    checks.sort_by_key(|(_, check)| check.passing);
    checks
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use serde_json::json;

    use super::*;
    use crate::command::Globals;
    use crate::common::failure::Exit;
    use crate::common::output::Format;
    use crate::view::servers::restore_pause::RestorePauseStatus;

    #[test]
    fn it_says_in_words_why_a_job_is_not_running() {
        let status: JobStatus = serde_json::from_value(json!({
            "project": "shop", "job": "web", "version": 3, "type": "service", "state": "degraded",
            "desired": 3, "running": 1, "healthy": 1, "up_to_date": 1, "failing": 1, "priority": 50,
            "message": "2 of 3 replicas are not up",
            "sentence": "shop/web is in a crash loop: 1 of 3 replicas is ready; web.1 ends",
            "created_at": "2026-11-20T08:00:00Z", "changed_at": "2026-11-20T08:59:00Z",
            "spec": {}, "purged": false,
            "allocations": [{
                "project": "shop", "job": "web", "index": 0, "id": "a1", "node": "n1", "version": 3,
                "state": "running", "health": "healthy", "ready": true, "container_id": "abc",
                "checks": [
                    {"task": "web", "kind": "health", "passing": true, "message": "",
                     "since": "2026-11-20T08:58:00Z"},
                    {"task": "side", "kind": "readiness", "passing": false,
                     "message": "GET /ok answered 503", "since": "2026-11-20T08:59:00Z"}
                ],
                "ports": {"http": 25000}, "address": "10.0.0.1", "restarts": 2,
                "started_at": "2026-11-20T08:58:00Z", "created_at": "2026-11-20T08:57:00Z",
                "message": ""
            }],
            "unplaced": {"replicas": 1, "nodes": 4, "never_fits": true, "refusals": [
                {"reason": "no memory", "nodes": 3}, {"reason": "constraint attr.zone != c", "nodes": 1}
            ], "message": "1 replica not placed: no node can take another (no memory: 3, …)",
            "summary": "1 replica not placed: no node can take another"},
            "failures": [{
                "id": "a2", "index": 1, "node": "n2", "task": "app", "state": "starting",
                "error": "exited", "exit_code": 137, "oom_killed": true, "restarts": 3,
                "finished_at": "2026-11-20T08:59:30Z", "output_tail": "panic: \u{1b}[31mno\nend"
            }]
        }))
        .unwrap();
        let now: crate::view::encoding::time::Time = "2026-11-20T09:00:00Z".parse().unwrap();
        let output = Output::new(Format::Table, now.0);
        assert_eq!(
            describe(&status, &output),
            "shop/web is in a crash loop: 1 of 3 replicas is ready; web.1 ends\n\
             service job, degraded, version 3, priority 50, created 1h ago, changed 1m ago\n\
             \n\
             1 replica not placed: no node can take another:\n\
             \x20 3 nodes: no memory\n\
             \x20 1 node: constraint attr.zone != c\n\
             \n\
             shop/web.1 (a2) on n2: starting, task app, ended 30s ago after 3 restarts\n\
             \x20 exited\n\
             \x20 killed by signal 9\n\
             \x20 killed: out of memory\n\
             \x20 last lines of output:\n\
             \x20   | panic: no\n\
             \x20   | end\n\
             \n\
             REPLICA     ID  NODE  VERSION  STATE    HEALTH   READY  RESTARTS  PORTS                UP  MESSAGE\n\
             shop/web.0  a1  n1    3        running  healthy  yes    2         http=10.0.0.1:25000  2m  readiness check fails: GET /ok answered 503\n\
             \n\
             REPLICA           CHECK      RESULT  SINCE   ANSWER\n\
             shop/web.0, side  readiness  fails   for 1m  GET /ok answered 503\n\
             shop/web.0        health     passes  for 2m  -\n\
             \n\
             What to do next:\n\
             \x20 orch logs shop/web.1  show its output\n\
             \x20 orch node ls          list nodes with their free resources\n\
             \x20 orch run FILE         submit the job again with requirements that fit\n"
        );
    }

    /// The exit code of `orch status` if one route fails, and all others have nothing to report.
    async fn exit_with(
        path: &'static str,
        status: u16,
        code: &'static str,
        globals: Globals,
    ) -> Exit {
        let router = axum::Router::new().fallback(move |uri: axum::http::Uri| {
let (status, body) = match uri.path() {
asked if asked == path => {
(status, json!({"type": "x", "title": "x", "status": status, "detail": "x", "code": code}))
}
"/v1/time" => (200, json!({"cluster_time": "2026-11-20T09:00:00Z", "warnings": []})),
"/v1/marathon" => (200, json!(MarathonStatus::default())),
"/v1/snapshot/pause" => (200, json!(RestorePauseStatus::default())),
_ => (200, json!({"items": []})),
};
std::future::ready((StatusCode::from_u16(status).unwrap(), axum::Json(body)))
});
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = Some(format!("http://{}", listener.local_addr().unwrap()));
        tokio::spawn(async move { axum::serve(listener, router).await });
        let context = Context::offline(&Globals { addr, ..globals }).unwrap();
        let args = StatusArgs { job: None, in_progress: false, project: ProjectFlag::default() };
        run(args, &context).await.unwrap()
    }

    #[tokio::test]
    async fn a_part_that_cannot_be_read_fails_the_status_unless_it_is_forbidden() {
        let text = Globals::default;
        let parts = "/v1/alerts /v1/marathon /v1/operations /v1/volume-operations /v1/sources \
                     /v1/backups /v1/exceptions /v1/certificates /v1/receivers /v1/pools \
                     /v1/topics /v1/networks /v1/standing-orders /v1/images /v1/routes \
                     /v1/controllers/errors /v1/time /v1/snapshot/pause /v1/zk/warnings";
        for path in parts.split(' ') {
            assert_eq!(exit_with(path, 500, "internal", text()).await, Exit::FAILED, "{path}");
        }
        for (status, code, exit) in [
            (403, "forbidden", Exit::DONE),
            (401, "unauthenticated", Exit::DONE),
            (404, "unknown_route", Exit::FAILED),
        ] {
            assert_eq!(exit_with("/v1/alerts", status, code, text()).await, exit, "{code}");
        }
        let as_json = Globals { output: Format::Json, ..text() };
        assert_eq!(exit_with("/v1/snapshot/pause", 500, "internal", as_json).await, Exit::FAILED);
        let stale = Globals { stale: true, ..text() };
        assert_eq!(exit_with("/v1/alerts", 503, "no_leader", stale).await, Exit::DONE);
    }
}
