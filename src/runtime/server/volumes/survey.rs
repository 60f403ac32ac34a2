//! Asks an agent which anonymous volumes of its node have files, and keeps the answer current in
//! each drain that moves volumes. Without such a drain, the loop waits for a change of the state.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::sleep;

use super::listings::request_listing;
use crate::consensus::Consensus;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::limits::IMAGE_VOLUME_BYTES_MAX;
use crate::model::images::image::short;
use crate::model::jobs::allocation::Allocation;
use crate::model::name::{JobId, NodeName};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::time::Timestamp;
use crate::model::values::validate::is_volume_name;
use crate::model::volumes::survey::{SurveyedVolume, VolumeContents, VolumeLifetime, VolumeSurvey};
use crate::model::volumes::volume::VolumeId;
use crate::rpc::v1::{AnonymousQuery, EngineVolumes, VolumeRequest};
use crate::state::volumes::MoveChange;
use crate::state::{Command, State};
use crate::{OperationError, ServerHandle, SessionOpener};

/// Time between two surveys of a node.
const INTERVAL: Duration = Duration::from_secs(1);
/// Changes within this time cause one round.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// Volumes in one survey; further replicas wait until earlier ones have left. Internal.
const SURVEYED_MAX: usize = 512;

/// The leader's loop.
pub(crate) struct DrainSurveys {
    pub(crate) consensus: Consensus,
    pub(crate) agents: ServerHandle,
}

impl Controller for DrainSurveys {
    const NAME: &'static str = "drain-surveys";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, _: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let mut views = self.consensus.views();
            loop {
                let state = views.borrow_and_update().state.clone();
                let mut surveys = Vec::new();
                for node in state.draining_nodes() {
                    if needs_survey(&state, node) {
                        surveys.push(self.record(&state, node));
                    }
                }
                let is_idle = surveys.is_empty();
                join_all(surveys).await;
                drop(state);
                if is_idle && views.changed().await.is_err() {
                    return Ok(());
                }
                sleep(if is_idle { BATCH_DELAY } else { INTERVAL }).await;
            }
        })
    }
}

impl DrainSurveys {
    fn record<'a>(&'a self, state: &'a State, node: &'a Node) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(drain) = &node.drain else { return };
            let name = &node.name;
            let since = drain.since;
            let is_overdue = drain.deadline.is_some_and(|after| since + after <= state.stamp().at);
            let survey = match survey_node(&self.agents, state, name, Some(since)).await {
                Ok(survey) if is_overdue => with_lost_files(survey, &drain.survey),
                Ok(survey) => survey,
                Err(error) => {
                    tracing::debug!(%error, "a survey of volumes has failed");
                    return;
                }
            };
            if survey == drain.survey {
                return;
            }
            let command = Command::from(MoveChange::Survey { node: name.clone(), since, survey });
            if let Err(error) = self.consensus.propose(command.into()).await {
                tracing::debug!(%error, "a survey of volumes was not recorded");
            }
        })
    }
}

/// Keeps the files of the containers that a deadline has ended. Their agent removes those after a
/// while, which must not make the drain count as complete.
fn with_lost_files(mut survey: VolumeSurvey, earlier: &VolumeSurvey) -> VolumeSurvey {
    if !survey.is_complete {
        return survey;
    }
    let lost = earlier.volumes.iter().filter(|one| {
        matches!(one.lifetime, VolumeLifetime::Container { .. })
            && one.contents != VolumeContents::Empty
            && survey.contents_of(&one.job, one.index).is_none()
    });
    let lost: Vec<_> = lost.cloned().collect();
    survey.volumes.extend(lost);
    bounded(survey.volumes)
}

/// Whether the node has not answered yet, or its answer may change.
fn needs_survey(state: &State, node: &Node) -> bool {
    let name = &node.name;
    let Some(survey) = state.drain_survey(name) else { return false };
    if node.state != NodeState::Ready {
        return false;
    }
    if survey.is_pending() {
        return !state.anonymous_jobs(name, node.drain.as_ref().map(|it| it.since)).is_empty();
    }
    !survey.volumes.is_empty()
        || state.allocs_on(name).any(|alloc| !alloc.ended() && state.may_have_anonymous(alloc))
}

/// The anonymous volumes of a node. `since` is the start of the drain or pause whose evicted
/// containers count too. The state has to be older than the agent's answer.
pub async fn survey_node(
    agents: &dyn SessionOpener,
    state: &State,
    node: &NodeName,
    since: Option<Timestamp>,
) -> Result<VolumeSurvey, OperationError> {
    let allocs = state.container_volume_allocs(node, since);
    let listed = list_with_contents(agents, node, &allocs).await?;
    let mut volumes = replica_volumes(state, node, &listed);
    volumes.extend(container_volumes(state, &allocs, &listed));
    Ok(bounded(volumes))
}

fn bounded(mut volumes: Vec<SurveyedVolume>) -> VolumeSurvey {
    volumes.sort();
    let Some(cut) = volumes.get(SURVEYED_MAX).cloned() else {
        return VolumeSurvey { volumes, is_complete: true };
    };
    // A replica is listed with all its volumes, or with none.
    volumes.retain(|one| (&one.job, one.index) < (&cut.job, cut.index));
    VolumeSurvey { volumes, is_complete: false }
}

fn bounded_path(path: &str) -> String {
    path[..path.floor_char_boundary(IMAGE_VOLUME_BYTES_MAX)].to_owned()
}

pub(super) async fn list_with_contents(
    agents: &dyn SessionOpener,
    node: &NodeName,
    allocs: &[&Allocation],
) -> Result<EngineVolumes, OperationError> {
    let allocations = allocs.iter().map(|alloc| alloc.id.0).collect();
    let anonymous = Some(AnonymousQuery { allocations });
    let request = VolumeRequest { anonymous, ..VolumeRequest::default() };
    let failed = |why: &dyn std::fmt::Display| {
        OperationError::Interrupted(format!("can't check the anonymous volumes of {node}: {why}"))
    };
    let listed = request_listing(agents, node, request).await.map_err(|why| failed(&why))?;
    if listed.anonymous.is_none() {
        return Err(failed(&"the agent's response lacks their contents"));
    }
    Ok(listed)
}

/// Whether what a job writes to an anonymous volume at this path is data.
fn is_kept(state: &State, job: &JobId, target: &str) -> bool {
    state.job(job).is_some_and(|job| job.spec().tasks.iter().any(|it| it.keeps_anonymous(target)))
}

/// Those that outlast their containers.
fn replica_volumes(state: &State, node: &NodeName, listed: &EngineVolumes) -> Vec<SurveyedVolume> {
    let mut all = Vec::new();
    for volume in &listed.volumes {
        let Some((job, index)) = volume.job.parse::<JobId>().ok().zip(volume.replica) else {
            continue;
        };
        let id = VolumeId { name: volume.name.clone(), is_process: false };
        let mut checked = listed.anonymous.iter().flat_map(|checked| &checked.volumes);
        let has_files = checked.find(|one| one.name == volume.name).and_then(|one| one.has_files);
        let contents = VolumeContents::from(has_files);
        let runs = state.live_in(&job, index).any(|alloc| alloc.node == *node);
        // A job file has no record of a volume whose first file was written during a stop.
        let is_of_job_file =
            state.job(&job).is_some_and(|it| !it.purged && !it.spec().is_compose());
        if volume.of_cluster
            && volume.node == node.as_str()
            && is_volume_name(&volume.name)
            && state.volumes().inactive_copy(node, &id).is_none()
            && (is_of_job_file || state.concerns_survey(&job, index, node))
            && is_kept(state, &job, &volume.target)
            && (runs || contents != VolumeContents::Empty)
        {
            let path = bounded_path(&volume.target);
            let lifetime = VolumeLifetime::Replica { name: id.name };
            all.push(SurveyedVolume { job, index, path, lifetime, contents });
        }
    }
    all
}

/// Those that end with the containers of these allocations.
pub(super) fn container_volumes(
    state: &State,
    allocs: &[&Allocation],
    listed: &EngineVolumes,
) -> Vec<SurveyedVolume> {
    let mut all = Vec::new();
    for alloc in allocs {
        let checked = listed.anonymous.iter().flat_map(|checked| &checked.volumes);
        for one in checked.filter(|one| one.allocation == alloc.id.0) {
            if (one.has_files != Some(false) || !alloc.ended())
                && is_kept(state, &alloc.job, &one.target)
            {
                all.push(SurveyedVolume {
                    job: alloc.job.clone(),
                    index: alloc.index,
                    path: bounded_path(&one.target),
                    lifetime: VolumeLifetime::Container { id: short(&one.container).to_owned() },
                    contents: one.has_files.into(),
                });
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_a_deadline_has_cost_stay_in_the_survey_without_their_container() {
        for (contents, count) in [(VolumeContents::Files, 1), (VolumeContents::Empty, 0)] {
            let earlier = bounded(vec![SurveyedVolume {
                job: "db".parse().unwrap(),
                index: 0,
                path: "/d".into(),
                lifetime: VolumeLifetime::Container { id: "c1".into() },
                contents,
            }]);
            assert_eq!(with_lost_files(bounded(Vec::new()), &earlier).volumes.len(), count);
            assert_eq!(with_lost_files(earlier.clone(), &earlier), earlier);
        }
    }

    #[test]
    fn a_replica_that_does_not_fit_into_a_survey_is_unknown() {
        let job: JobId = "db".parse().unwrap();
        let volume = |number: usize| SurveyedVolume {
            job: job.clone(),
            index: number as u32 / 3,
            path: format!("/{number}"),
            lifetime: VolumeLifetime::Container { id: String::new() },
            contents: VolumeContents::Empty,
        };
        let last = SURVEYED_MAX as u32 / 3;
        let survey = bounded((0..=SURVEYED_MAX).map(volume).collect());
        assert_eq!(survey.contents_of(&job, last - 1), Some(VolumeContents::Empty));
        assert_eq!(survey.contents_of(&job, last), Some(VolumeContents::Unknown));
        assert_eq!(bounded(vec![volume(0)]).contents_of(&job, last), None);
    }
}
