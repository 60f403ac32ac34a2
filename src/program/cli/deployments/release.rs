//! `orch release`: lists and shows releases; `undo` reverses them.

pub(crate) mod summary;
mod undo;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};

use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::output::format::{age, count, job_name, or_dash, printable};
use crate::common::output::{Cell, Output};
use crate::common::target::ProjectFlag;
use crate::model::deployments::release::ReleaseId;
use crate::model::name::ProjectName;
use crate::model::sources::source::short_commit;
use crate::view::Page;
use crate::view::deployments::release::{ListReleases, ReleaseRow, ReleaseState};
use crate::view::query::ProjectRead;

/// Live releases that `orch status` names.
const LIVE_SHOWN: usize = 10;

/// The subcommands of `orch release`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch release ls                    the last releases of each project
  orch release status 4 -p shop      where each job of a release stands
  orch release undo -p shop          take back the newest release
  orch release undo --to 4 -p shop   return to release 4
A release is one orch run of a Compose file or of several jobs; see orch help deployments.")]
pub(crate) struct ReleaseArgs {
    #[command(subcommand)]
    verb: ReleaseVerb,
}

#[derive(Debug, Subcommand)]
enum ReleaseVerb {
    /// List releases, newest first
    Ls {
        #[command(flatten)]
        project: ProjectFlag,
    },
    /// Show where each job of a release stands
    Status {
        /// The release's number in its project
        #[arg(value_name = "N")]
        number: u64,
        #[command(flatten)]
        project: ProjectFlag,
    },
    /// Return all jobs that a release has changed; data and secrets stay as they are
    Undo(undo::UndoArgs),
}

pub(crate) async fn run(args: ReleaseArgs, context: &Context) -> Outcome {
    let output = &context.output;
    match args.verb {
        ReleaseVerb::Ls { project } => {
            let rows = list(project.name(), context).await?;
            let headers = ["PROJECT", "RELEASE", "STATE", "AGE", "BY", "COMMIT", "JOBS", "NOTE"];
            let nothing = "no releases; orch run makes one of a Compose file, or of several jobs";
            output.rows(&rows, &headers, nothing, |row| cells(row, output))?;
        }
        ReleaseVerb::Status { number, project } => {
            let project = project.project().cloned().unwrap_or_default();
            let row = fetch(&ReleaseId { project, number }, context).await?;
            output.value(&row, || describe(&row, output))?;
        }
        ReleaseVerb::Undo(args) => return undo::run(args, context).await,
    }
    Ok(Exit::DONE)
}

async fn list(project: Option<String>, context: &Context) -> Result<Vec<ReleaseRow>, Failure> {
    let query =
        ListReleases { project, consistency: context.consistency, ..ListReleases::default() };
    context.client.list(ApiCall::get(["releases"]).query(&query)).await
}

/// A line for each live release, for the head of `orch status`.
pub(crate) async fn live_lines(project: Option<String>, context: &Context) -> String {
    let limit = Some(LIVE_SHOWN);
    let query =
        ListReleases { project, consistency: context.consistency, limit, live: true, cursor: None };
    let page =
        context.client.json::<Page<ReleaseRow>>(ApiCall::get(["releases"]).query(&query)).await;
    let Some(page) = context.optional("the releases", page) else { return String::new() };
    let line = |row: &ReleaseRow| {
        let commit = row.commit.as_ref().map(|commit| format!(", {commit}")).unwrap_or_default();
        let differences = differences(row).into_iter().chain(row.remains.clone());
        let changed = String::from_iter(differences.map(|text| format!("; {text}")));
        printable(&format!("{} is live{commit}{changed}", title(&row.project, row.number))) + "\n"
    };
    let more = page.next_cursor.map(|_| "and more; see: orch release ls\n".to_owned());
    page.items.iter().map(line).chain(more).collect()
}

/// What a release's commit does not describe: images of other commits, and if it is live, the jobs
/// that no longer run as it has them.
fn differences(row: &ReleaseRow) -> Vec<String> {
    let images = row.members.iter().flat_map(|member| &member.images).filter(|it| it.other_commit);
    let commits =
        images.filter_map(|image| Some(format!("the code is of {}", image.commit.as_ref()?)));
    let mut all = Vec::from_iter(BTreeSet::from_iter(commits));
    let changed = row.members.iter().filter(|member| row.live && !member.current);
    let names = Vec::from_iter(changed.map(|member| member.job.as_str()));
    all.extend((!names.is_empty()).then(|| format!("changed since: {}", names.join(" "))));
    all
}

async fn fetch(id: &ReleaseId, context: &Context) -> Result<ReleaseRow, Failure> {
    let query =
        ProjectRead { project: Some(id.project.to_string()), consistency: context.consistency };
    let number = id.number.to_string();
    let call = ApiCall::get(["releases", number.as_str()]).query(&query).hint("orch release ls");
    context.client.json(call).await
}

/// A write is repeated with its key for a while. If no attempt got a reply, one may still have been
/// applied.
pub(crate) fn explain_lost_reply(mut failure: Failure) -> Failure {
    if failure.retryable {
        failure.message.push_str("; it may have been accepted, see: orch release ls");
    }
    failure
}

/// A command for a release, which works whatever the default project is.
fn command(verb: &str, project: &str, number: u64) -> String {
    format!("orch release {verb} {number} -p {}", printable(project))
}

/// `release 4`, or `release 4 of shop`.
fn title(project: &str, number: u64) -> String {
    if project == ProjectName::default().as_str() {
        format!("release {number}")
    } else {
        format!("release {number} of {}", printable(project))
    }
}

/// Its [`title`], and what it undoes.
fn name_of(row: &ReleaseRow) -> String {
    let title = title(&row.project, row.number);
    match (row.returns_to, row.undoes) {
        (Some(earlier), _) => format!("{title}, the return to release {earlier},"),
        (None, Some(undone)) => format!("{title}, the undo of release {undone},"),
        (None, None) => title,
    }
}

/// The state of a release with its reason.
pub(super) fn headline(row: &ReleaseRow) -> String {
    let title = name_of(row);
    match row.message.as_str() {
        "" => format!("{title} {}", row.state),
        message => format!("{title} {}: {}", row.state, printable(message)),
    }
}

/// How a release relates to others.
fn relations(row: &ReleaseRow) -> Vec<String> {
    let live = row.live.then(|| "live".to_owned());
    let undoes = row.returns_to.map(|other| format!("returns to {other}"));
    let undoes = undoes.or(row.undoes.map(|other| format!("undoes {other}")));
    let undone = row.undone_by.map(|other| match &row.undo_state {
        None | Some(ReleaseState::Succeeded) => format!("undone by {other}"),
        Some(state) => format!("undo {other} {state}"),
    });
    [live, undoes, undone].into_iter().flatten().chain(differences(row)).collect()
}

fn cells(row: &ReleaseRow, output: &Output) -> Vec<Cell> {
    let removed = row.removals.iter().map(|removal| format!("-{}", removal.job));
    let jobs: Vec<String> = row.jobs.iter().map(|job| job.job.clone()).chain(removed).collect();
    let mut notes = relations(row);
    notes.extend((!row.message.is_empty()).then(|| row.message.clone()));
    let subject = row.commit.iter().filter(|commit| !commit.subject.is_empty());
    notes.extend(subject.map(|commit| format!("\"{}\"", commit.subject)));
    let commit = row.commit.as_ref().map(|commit| {
        format!("{}{}", short_commit(&commit.id), if commit.modified { "+changes" } else { "" })
    });
    vec![
        row.project.clone().into(),
        Cell::number(row.number),
        Cell::state(row.state.as_str()),
        age(output.now, row.at).into(),
        or_dash(row.by.clone()).into(),
        or_dash(commit.unwrap_or_default()).into(),
        or_dash(jobs.join(" ")).into(),
        or_dash(notes.join(", ")).into(),
    ]
}

fn describe(row: &ReleaseRow, output: &Output) -> String {
    let made = format!("made {} ago by {}", age(output.now, row.at), printable(&row.by));
    let mut lines = vec![headline(row), [vec![made], relations(row)].concat().join("; ")];
    lines.extend(row.commit.iter().map(|commit| printable(&commit.to_string())));
    if row.state != ReleaseState::Succeeded {
        let no_undo = row.no_undo.as_ref().map(|why| format!("no automatic undo, because {why}"));
        lines.extend(no_undo.or(row.atomic.then(|| "atomic".to_owned())));
    }
    lines.extend(row.remains.iter().map(|text| printable(text)));
    if !row.jobs.is_empty() {
        let cells = row.jobs.iter().map(|job| {
            vec![
                job.job.clone().into(),
                job.before.map_or_else(|| Cell::from("-"), Cell::number),
                Cell::number(job.after),
                Cell::state(job.state.as_str()),
                Cell::number(job.healthy_new),
                Cell::number(job.healthy_other),
                or_dash(job.message.clone()).into(),
            ]
        });
        let headers = ["JOB", "FROM", "TO", "STATE", "HEALTHY", "OTHER VERSIONS", "MESSAGE"];
        lines.push(output.table(&headers, cells));
    }
    if row.members.iter().any(|member| !member.images.is_empty()) {
        let images =
            row.members.iter().flat_map(|member| member.images.iter().map(move |it| (member, it)));
        let cells = images.map(|(member, image)| {
            vec![
                member.job.clone().into(),
                Cell::number(member.version),
                image.name.clone().into(),
                or_dash(image.id.clone().unwrap_or_default()).into(),
                or_dash(image.commit.as_ref().map(ToString::to_string).unwrap_or_default()).into(),
            ]
        });
        lines.push(output.table(&["JOB", "VERSION", "IMAGE", "ID", "BUILT FROM"], cells));
    }
    for removal in &row.removals {
        let name = job_name(&row.project, &removal.job);
        lines.push(printable(&format!("{name}: {}", removal.message)));
    }
    if row.hidden > 0 {
        lines.push(format!("and {} that you may not read", count(row.hidden, "job", "jobs")));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests;
