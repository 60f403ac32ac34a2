//! Waits until jobs are up and shows their progress.

use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use tokio::sync::mpsc;

use super::client::Call;
use super::context::Context;
use super::escapes::filtered;
use super::failure::{Exit, Failure};
use super::lines::Lines;
use super::logs::last_lines;
use super::output::note;
use super::status::{fetch, output_of};
use super::verdict::{Verdict, judge, mute_version};
use crate::model::name::JobId;
use crate::model::time::Millis;
use crate::view::job::JobStatus;
use crate::view::query::EventsQuery;

/// Interval of status requests when there are no events.
const LOOK_EVERY: Duration = Duration::from_millis(1000);
/// Lines of output that are shown of replicas that were never ready.
const LAST_LINES: u32 = 10;
/// Minimum time between two status requests.
const LOOK_PAUSE: Duration = Duration::from_millis(25);

/// A job and the version to wait for.
#[derive(Debug, Clone)]
pub(super) struct Goal {
    pub(super) id: JobId,
    pub(super) version: u64,
    /// The deployment to follow; none: that of the version.
    pub(super) deployment: Option<String>,
    /// Whether to wait for a promotion by hand, too.
    pub(super) patient: bool,
    /// Only the number of replicas was changed: if the deployment had failed before, healthy
    /// replicas of all versions count.
    pub(super) scaled: bool,
    /// Whether to give up if a job that it depends on does not exist.
    pub(super) needs_existing: bool,
}

impl Goal {
    /// Waits until the version is up or needs intervention.
    pub(super) fn new(id: JobId, version: u64) -> Self {
        Self { id, version, deployment: None, patient: false, scaled: false, needs_existing: false }
    }

    /// Keeps following the deployment of the version, even if scaling the job gives it a newer
    /// version.
    fn hold_on(&mut self, status: &JobStatus) {
        if self.deployment.is_none() {
            let mut known = status.deployments.iter();
            let own = known.find(|known| known.version == self.version);
            // A deployment that fails during the waiting is reported with its reason.
            self.scaled &= own.is_some_and(|own| own.status == "failed");
            self.deployment = own.map(|own| own.id.clone());
        }
    }
}

/// Adds the jobs that are restarted after those of the goals.
pub(super) async fn add_dependents(
    goals: &mut Vec<Goal>,
    context: &Context,
) -> Result<(), Failure> {
    let (given, mut next) = (goals.len(), 0);
    while let Some(goal) = goals.get_mut(next) {
        let (status, project) = (fetch(&goal.id, context).await?, goal.id.project.clone());
        if next >= given {
            goal.version = status.row.version;
        }
        for name in status.restarts_jobs.iter().filter_map(|name| name.parse().ok()) {
            let id = JobId { project: project.clone(), name };
            if goals.iter().all(|goal| goal.id != id) {
                goals.push(Goal::new(id, 0));
            }
        }
        next += 1;
    }
    Ok(())
}

/// Waits until each job is up or has failed, the timeout expires, or the user interrupts.
pub(super) async fn wait(
    goals: &[Goal],
    timeout: Option<Millis>,
    context: &Context,
) -> Result<Vec<Verdict>, Failure> {
    let context = &Context { client: context.client.quietly(), ..context.clone() };
    let mut board = Board::new(goals);
    let mut goals = goals.to_vec();
    let mut verdicts: Vec<Verdict> =
        goals.iter().map(|_| Verdict::Waiting(String::new())).collect();
    let mut changes = watch(&goals, context);
    let ended = async {
        loop {
            for (i, (goal, verdict)) in goals.iter_mut().zip(&mut verdicts).enumerate() {
                if !verdict.is_final() {
                    let status = fetch(&goal.id, context).await?;
                    goal.hold_on(&status);
                    *verdict = judge(goal, &status, context);
                    if let Verdict::Failed(why) = verdict
                        && let Some(version) = mute_version(goal, &status)
                    {
                        let last = last_lines(&goal.id, version, LAST_LINES, context).await;
                        why.push_str(&output_of(last.iter().map(String::as_str)));
                    }
                    board.show(i, goal, verdict);
                }
            }
            if verdicts.iter().all(Verdict::is_final) {
                return Ok::<(), Failure>(());
            }
            tokio::time::sleep(LOOK_PAUSE).await;
            let _ = tokio::time::timeout(LOOK_EVERY, changes.recv()).await;
        }
    };
    let limit = async {
        match timeout {
            Some(timeout) => tokio::time::sleep(timeout.as_duration()).await,
            None => std::future::pending().await,
        }
    };
    let interrupted = tokio::select! {
        ended = ended => {
            ended?;
            None
        }
        () = limit => Some("timed out"),
        _ = tokio::signal::ctrl_c() => Some("interrupted"),
    };
    board.clear();
    if let Some(why) = interrupted {
        for (goal, verdict) in goals.iter().zip(&verdicts) {
            if let Verdict::Waiting(how) = verdict {
                note(&format!("{why}; {} continues in the background ({how})", goal.id));
                note(&format!("  try: orch status {}", goal.id));
            }
        }
        if timeout.is_some() && why != "interrupted" {
            for verdict in verdicts.iter_mut().filter(|verdict| !verdict.is_final()) {
                *verdict = Verdict::OutOfTime;
            }
        }
    }
    Ok(verdicts)
}

/// Prints the result of each job and returns the exit code.
pub(super) fn report(
    goals: &[Goal],
    verdicts: &[Verdict],
    context: &Context,
) -> Result<Exit, Failure> {
    for (goal, verdict) in goals.iter().zip(verdicts) {
        if let Verdict::Failed(why) = verdict {
            note(&format!("{} failed: {}", goal.id, why.trim_end()));
            let Goal { id, version, .. } = goal;
            note(&format!("  try: orch status {id}; orch logs {id} --version {version}"));
        }
    }
    if context.output.for_people() {
        for (goal, verdict) in goals.iter().zip(verdicts) {
            if let Verdict::Up(how) | Verdict::NeedsPromotion(how) = verdict {
                context.output.text(&format!("{} version {} is {how}", goal.id, goal.version))?;
            }
            if let Verdict::NeedsPromotion(_) = verdict {
                context.output.text(&format!(
                    "  orch deploy promote {0}    complete the deployment\n  \
                     orch deploy abort {0}      revert to the last healthy version",
                    goal.id
                ))?;
            }
        }
    }
    Ok(exit_of(verdicts))
}

fn exit_of(verdicts: &[Verdict]) -> Exit {
    if verdicts.iter().any(|verdict| matches!(verdict, Verdict::Failed(_) | Verdict::OutOfTime)) {
        Exit::FAILED
    } else if verdicts.iter().all(Verdict::is_final) {
        Exit::DONE
    } else {
        Exit::INTERRUPTED
    }
}

/// Notifies about changes of the jobs; several may arrive as one.
fn watch(goals: &[Goal], context: &Context) -> mpsc::Receiver<()> {
    let (tell, told) = mpsc::channel(1);
    let client = context.client.clone();
    let only = match goals {
        [goal] => Some(format!("{}/{}", goal.id.project, goal.id.name)),
        _ => None,
    };
    tokio::spawn(async move {
        let query = EventsQuery { job: only, ..EventsQuery::default() };
        let call = Call::get(["events"]).query(&query).streaming("text/event-stream");
        while !tell.is_closed() {
            if let Ok(response) = client.send(call.clone()).await {
                let mut lines = Lines::of(response);
                while let Ok(Some(_)) = lines.next_event().await {
                    if let Err(mpsc::error::TrySendError::Closed(())) = tell.try_send(()) {
                        return;
                    }
                }
            }
            // Until the events are back, the status is polled.
            tokio::time::sleep(LOOK_EVERY).await;
        }
    });
    told
}

/// On a terminal, one live line per job; elsewhere, one line per change.
struct Board {
    bars: Vec<ProgressBar>,
    shown: Vec<String>,
    live: bool,
}

impl Board {
    fn new(goals: &[Goal]) -> Self {
        let all = MultiProgress::new();
        let live = !all.is_hidden();
        let style = ProgressStyle::with_template("{spinner} {wide_msg}")
            .unwrap_or_else(|_| ProgressStyle::default_spinner());
        let bars = goals
            .iter()
            .map(|_| {
                let bar = all.add(ProgressBar::new_spinner().with_style(style.clone()));
                if live {
                    bar.enable_steady_tick(Duration::from_millis(120));
                }
                bar
            })
            .collect();
        Self { bars, shown: goals.iter().map(|_| String::new()).collect(), live }
    }

    fn show(&mut self, i: usize, goal: &Goal, verdict: &Verdict) {
        let text = match verdict {
            Verdict::Waiting(how) => format!("{} version {}: {how}", goal.id, goal.version),
            Verdict::Up(how) | Verdict::NeedsPromotion(how) => {
                format!("{} version {}: {how}", goal.id, goal.version)
            }
            Verdict::Failed(_) => format!("{} version {}: failed", goal.id, goal.version),
            // Printed by `wait`.
            Verdict::OutOfTime => return,
        };
        let Some(shown) = self.shown.get_mut(i).filter(|shown| **shown != text) else { return };
        if self.live {
            if let Some(bar) = self.bars.get(i) {
                bar.set_message(filtered(&text, true));
                if verdict.is_final() {
                    bar.finish();
                }
            }
        } else if !verdict.is_final() {
            note(&text);
        }
        *shown = text;
    }

    fn clear(&self) {
        for bar in &self.bars {
            bar.finish_and_clear();
        }
    }
}
