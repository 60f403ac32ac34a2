//! `orch migrate survey`: compares a Mesos site with this cluster. It only reads, and what it can't
//! read is `unknown`, never done.

mod report;

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use orch_migrate::marathon::ROOT;
use orch_migrate::site::{self, FrameworkTask, MesosAgent, MesosFramework};
use orch_migrate::zookeeper::tree_builder::TreeBuilder;
use serde_json::{Value, json};

use self::report::MoveState::{Blocked, Done, Todo, Unknown};
use self::report::{MoveState, SiteSurvey, SurveyItem};
use crate::client::ApiCall;
use crate::context::Context;
use crate::failure::{Exit, Failure, Outcome};
use crate::jobfile::passwords::HIDDEN;
use crate::jobfile::writer::redacted;
use crate::marathon::{Finding, Weight};
use crate::model::job::JobSpec;
use crate::output::format::count;
use crate::output::warn;
use crate::view::job::{JobRow, JobState};
use crate::view::node::{NodeRow, NodeRowState};
use crate::{cron, marathon};

/// Flags of `orch migrate survey`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch migrate survey http://master:5050
  orch migrate survey state.json --marathon apps.json --chronos jobs.json -o json
It only reads. Each host, framework, app, job and step is done, todo, blocked, or unknown if
something can't be read. Run it again after each step of: orch help mesos-site")]
pub(super) struct SurveyArgs {
    /// URL of the leading Mesos master, or its /state as a file
    #[arg(value_name = "MASTER")]
    master: String,
    /// As for orch migrate marathon; repeat for several, in the order of the survey [default: the
    /// URL that the master has]
    #[arg(long, value_name = "SOURCE")]
    marathon: Vec<String>,
    /// URL of Chronos, or its jobs as a file; likewise
    #[arg(long, value_name = "SOURCE")]
    chronos: Vec<String>,
    /// The ensemble, as zk://HOST:2181,… [default: the master's --zk]
    #[arg(long, value_name = "URL")]
    zk: Option<String>,
}

pub(super) async fn run(
    args: SurveyArgs,
    context: &Context,
    trees: &'static dyn TreeBuilder,
) -> Outcome {
    let http = context.client.external_http()?;
    let mut master = site::read_master(&http, &args.master)
        .await
        .map_err(|error| Failure::failed(error.to_string()))?;
    master.frameworks.sort_by(|a, b| a.name.cmp(&b.name));
    let mut survey = SiteSurvey::default();
    let client = context.client.quietly();
    let (nodes, jobs) = tokio::join!(
        client.list::<NodeRow>(ApiCall::get(["nodes"])),
        client.list::<JobRow>(ApiCall::get(["jobs"])),
    );
    let failure = nodes.as_ref().err().or(jobs.as_ref().err());
    survey.warnings.extend(failure.map(|why| format!("can't see what orch has: {}", why.message)));
    let cluster = Cluster { context, jobs: jobs.ok() };
    survey.hosts = master.slaves.iter().map(|agent| host(agent, nodes.as_deref().ok())).collect();

    for (found, source) in take_schedulers(&mut master.frameworks, "chronos", &args.chronos) {
        let read = cluster.chronos_jobs(&http, &source).await;
        survey.chronos.extend(scheduler(&found, "chronos", read));
    }
    for (found, source) in take_schedulers(&mut master.frameworks, "marathon", &args.marathon) {
        let mut read = cluster.apps(&source, trees).await;
        if let Ok((_, apps)) = &mut read {
            apps.extend(unlisted_apps(&found, apps));
        }
        survey.marathon.extend(scheduler(&found, "marathon", read));
    }
    survey.frameworks = master.frameworks.iter().map(framework).collect();
    survey.frameworks.extend(master.orphan_tasks.iter().map(|task| {
        let note =
            "the master does not know the framework of this task; start that, or end the task";
        SurveyItem::new(&task.id, Unknown, [note.to_owned()])
    }));

    let address =
        args.zk.as_deref().or(master.flags["zk"].as_str().filter(|one| one.starts_with("zk://")));
    let users = match address {
        Some(address) => site::read_ensemble(address).await.map_err(|error| error.to_string()),
        None => Err("the master does not name it; add --zk".to_owned()),
    };
    survey.ensemble = users
        .inspect_err(|why| survey.warnings.push(format!("can't read the ensemble: {why}")))
        .ok();
    let missing = master.unreachable_slaves as u64 + master.recovered_slaves.len() as u64;
    if missing > 0 {
        let agents = count(missing, "agent", "agents");
        survey.warnings.push(format!("the master can't reach {agents}, whose tasks may still run"));
    }
    survey.add_steps(if master.recovered_slaves.is_empty() { Done } else { Unknown }, missing > 0);
    context.output.value(&survey, || survey.text())?;
    survey.warnings.iter().for_each(|warning| warn(warning));
    Ok(Exit::DONE)
}

fn host(agent: &MesosAgent, nodes: Option<&[NodeRow]>) -> SurveyItem {
    let name = &agent.hostname;
    let is_there =
        |node: &&NodeRow| node.address == *name || node.attributes.get("hostname") == Some(name);
    let (state, notes) = match nodes
        .map(|all| all.iter().filter(is_there).find(|node| node.state == NodeRowState::Ready))
    {
        None => (Unknown, Vec::new()),
        Some(None) => (Todo, Vec::new()),
        Some(Some(node)) => {
            let lacking = agent
                .attributes()
                .into_iter()
                .filter(|(key, value)| node.attributes.get(key) != Some(value));
            let class = agent
                .class()
                .filter(|class| node.class != *class)
                .map(|class| format!("--class {class}"));
            let lacking = lacking.map(|(key, value)| format!("--attr {key}={value}")).chain(class);
            let notes: Vec<_> =
                lacking.map(|flag| format!("node {} lacks {flag}", node.name)).collect();
            (if notes.is_empty() { Done } else { Todo }, notes)
        }
    };
    SurveyItem { flags: agent.flags(), ..SurveyItem::new(name, state, notes) }
}

/// Removes the frameworks of one kind, and pairs each with its source. A further source is one
/// that the master does not list under that name.
fn take_schedulers(
    all: &mut Vec<MesosFramework>,
    kind: &str,
    given: &[String],
) -> Vec<(MesosFramework, String)> {
    let mut found: Vec<_> =
        all.extract_if(.., |one| one.name.to_lowercase().contains(kind)).collect();
    let unlisted =
        || MesosFramework { name: kind.to_owned(), active: Some(false), ..Default::default() };
    found.resize_with(found.len().max(given.len()), unlisted);
    let paired = found.into_iter().enumerate().map(|(place, one)| {
        // Never a local file that a framework has named.
        let own = Some(&one.webui_url)
            .filter(|url| url.starts_with("http://") || url.starts_with("https://"));
        let source = given.get(place).or(own).cloned().unwrap_or_default();
        (one, source)
    });
    paired.collect()
}

/// The notes about a scheduler, and its apps or jobs; or why they can't be read.
type Contents = Result<(Vec<String>, Vec<SurveyItem>), String>;

fn scheduler(found: &MesosFramework, kind: &str, read: Contents) -> Vec<SurveyItem> {
    let is_active = found.active != Some(false);
    let tasks = count(found.tasks.len() as u64, "task", "tasks");
    let mut notes =
        vec![format!("{}, with {tasks} in Mesos", if is_active { "running" } else { "stopped" })];
    let (state, items) = match read {
        Ok((more, items)) => {
            notes.extend(more);
            if is_active && items.iter().any(|item| item.state == Done) {
                notes.push("what has moved runs twice until you stop it here".to_owned());
            }
            // Marathon's tasks are adopted, those of Chronos have to end.
            (
                if is_active || (kind == "chronos" && !found.tasks.is_empty()) {
                    Todo
                } else {
                    Done
                },
                items,
            )
        }
        Err(why) => {
            notes.push(format!("{why}; name its URL or a saved file with --{kind}"));
            (Unknown, Vec::new())
        }
    };
    [SurveyItem::new(&found.name, state, notes)].into_iter().chain(items).collect()
}

/// The apps and pods that have tasks in Mesos, but are missing from the source.
fn unlisted_apps(marathon: &MesosFramework, listed: &[SurveyItem]) -> Vec<SurveyItem> {
    let tasks = marathon.tasks.iter().chain(&marathon.unreachable_tasks);
    let mut ids: BTreeSet<_> = tasks.map(FrameworkTask::marathon_id).collect();
    for item in listed {
        ids.remove(&item.name);
    }
    let note = "it has tasks in Mesos, but is not in the source; use --marathon zk://HOST/marathon";
    ids.iter().map(|id| SurveyItem::new(id, Blocked, [note.to_owned()])).collect()
}

fn framework(found: &MesosFramework) -> SurveyItem {
    let is = |names: &[&str]| names.iter().any(|name| found.name.to_lowercase().contains(name));
    let instead = match () {
        () if is(&["spark", "flink"]) => "run its standalone mode as services",
        () if is(&["kafka", "storm", "cassandra", "hdfs", "elastic"]) => {
            "run it as services with volumes"
        }
        () if is(&["jenkins", "singularity"]) => {
            "use a release for the HTTP API, without its executor"
        }
        () => "write job files for its work",
    };
    let (state, way) = if found.active == Some(false) && found.tasks.is_empty() {
        (Done, "stopped in Mesos; check that its work has moved".to_owned())
    } else if found.pid.is_some() {
        (Blocked, format!("needs libmesos; {instead}"))
    } else if found.tasks.iter().any(|task| !task.executor_id.is_empty()) {
        (Blocked, format!("needs an executor; {instead}"))
    } else {
        (Todo, "let its tasks end, then point it to --mesos-addr; see: orch help mesos".to_owned())
    };
    let tasks = count(found.tasks.len() as u64, "task", "tasks");
    SurveyItem::new(&found.name, state, [format!("{tasks}; {way}")])
}

fn describe(finding: &Finding) -> String {
    let said = if finding.said.is_empty() { String::new() } else { format!(" ({})", finding.said) };
    format!("{}{said}: {}; {}", finding.field, finding.why, finding.remedy)
}

fn named(source: &str) -> Result<&str, String> {
    Some(source)
        .filter(|source| !source.is_empty())
        .ok_or_else(|| "the master has no URL of it".to_owned())
}

struct Cluster<'a> {
    context: &'a Context,
    /// None if they can't be read.
    jobs: Option<Vec<JobRow>>,
}

impl Cluster<'_> {
    fn now(&self) -> jiff::Timestamp {
        jiff::Timestamp::from_millisecond(self.context.clock.now().0.cast_signed())
            .unwrap_or_default()
    }

    /// The state of an app or job that has a job here.
    fn compare(&self, row: &JobRow, file: &Value, source: &JobSpec) -> (MoveState, Vec<String>) {
        let source = redacted(source);
        let mut keys = vec!["replicas", "image", "entrypoint", "command", "trigger"];
        let is_hidden = |key: &&str| file[*key].to_string().contains(HIDDEN);
        let hidden: Vec<_> = keys.iter().copied().filter(is_hidden).collect();
        keys.retain(|key| !hidden.contains(key));
        keys.retain(|&key| {
            let [here, there] = [file, &source].map(|one| json!({ key: one[key] }));
            // A schedule in a saved file may have run out since.
            source[key] != json!([]) && !cron::is_same_job(&here, &there, self.now())
        });
        let mut notes = vec![format!("job {}/{} is {}", row.project, row.job, row.state)];
        notes.extend(
            hidden
                .iter()
                .map(|key| format!("{key} has a password, and is only compared with write:job")),
        );
        let is_outdated = !keys.is_empty() && row.version == 1;
        if !keys.is_empty() {
            let why = if is_outdated { "update the job" } else { "it was changed in orch" };
            notes.push(format!("it differs from the source in {}; {why}", keys.join(", ")));
        }
        let is_up = row.state != JobState::Stopped
            && (row.r#type != "service" || row.healthy >= row.desired);
        (if is_up && !is_outdated { Done } else { Todo }, notes)
    }

    async fn apps(&self, source: &str, trees: &'static dyn TreeBuilder) -> Contents {
        let read = super::marathon::read(named(source)?, None, ROOT, self.context, trees).await;
        let storage = read.map_err(|failure| failure.message)?;
        let marathon::Translation { jobs, mut findings, .. } =
            marathon::translate(&storage.definitions, &Default::default());
        findings
            .extend(jobs.iter().flat_map(|job| super::marathon::adoption_findings(job, &storage)));
        let specs = jobs.iter().map(|job| (job.id.as_str(), &job.spec)).collect();
        self.items(&specs, &findings, "orch migrate marathon --adopt").await
    }

    async fn chronos_jobs(&self, http: &reqwest::Client, source: &str) -> Contents {
        let text =
            site::read_chronos(http, named(source)?).await.map_err(|error| error.to_string())?;
        let now = self.context.clock.now();
        let options = cron::Options { now: self.now(), ..Default::default() };
        let found = cron::translate(&text, &options).map_err(|error| error.to_string())?;
        let specs = found.jobs.iter().map(|job| (job.id.as_str(), &job.spec)).collect();
        let (mut notes, items) = self.items(&specs, &found.findings, "orch migrate cron").await?;
        let due = specs.iter().filter_map(|(id, spec)| {
            Some((spec.workflow.as_ref()?.schedules().next()?.2.next(now)?, id))
        });
        notes.extend(
            due.min()
                .map(|(at, id)| format!("the next run is that of {id}, at {}", at.to_rfc3339())),
        );
        Ok((notes, items))
    }

    async fn items(
        &self,
        specs: &BTreeMap<&str, &JobSpec>,
        findings: &[Finding],
        command: &str,
    ) -> Contents {
        let mut by_id: BTreeMap<&str, Vec<&Finding>> =
            specs.keys().map(|id| (*id, Vec::new())).collect();
        findings.iter().for_each(|finding| by_id.entry(&finding.id).or_default().push(finding));
        let general = by_id.remove("*").unwrap_or_default();
        let mut items = Vec::new();
        for (id, own) in by_id {
            let serious: Vec<_> = own
                .iter()
                .filter(|one| one.weight >= Weight::Essential)
                .map(|one| describe(one))
                .collect();
            let (state, notes) =
                match (self.job_of(id, specs.get(id).copied()).await?, specs.get(id)) {
                    (Some((row, file)), Some(spec)) => self.compare(row, &file, spec),
                    _ if !serious.is_empty() => (Blocked, serious),
                    (_, None) => (Done, own.into_iter().map(describe).collect()),
                    (None, Some(spec)) => {
                        let state = if self.jobs.is_some() { Todo } else { Unknown };
                        (state, vec![format!("{command} makes it the job {}", spec.name)])
                    }
                };
            items.push(SurveyItem::new(id, state, notes));
        }
        Ok((general.into_iter().map(describe).collect(), items))
    }

    /// The job that was made from an app or a job of Chronos, in any project, with its file.
    async fn job_of(
        &self,
        id: &str,
        spec: Option<&JobSpec>,
    ) -> Result<Option<(&JobRow, Value)>, String> {
        let name = spec.map(|spec| spec.name.as_str());
        for row in self.jobs.iter().flatten().filter(|row| Some(row.job.as_str()) == name) {
            let call =
                ApiCall::get(["jobs", row.job.as_str(), "spec"]).parameter("project", &row.project);
            let file: Value = self.context.client.json(call).await.map_err(|why| why.message)?;
            let is_chronos = !id.starts_with('/') && file.to_string().contains("CHRONOS_JOB_NAME");
            if is_chronos || file["labels"]["marathon.id"] == id {
                return Ok(Some((row, file)));
            }
        }
        Ok(None)
    }
}
