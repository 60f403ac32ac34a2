//! Refuses a move after which a service would run another image on its data.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;

use crate::limits::IMAGE_QUERY_TIMEOUT_MS;
use crate::model::image::{Image, ImageChoice};
use crate::model::image_content::{ImageDifference, push_command};
use crate::model::job::TaskSpec;
use crate::model::name::{JobId, NodeName};
use crate::model::node::Node;
use crate::model::volume_move::{MoveMembers, MoveOrder};
use crate::state::State;
use crate::state::format::Rule;
use crate::{AgentCallError, OperationError, SessionOpener, expected_image};

/// Compares the images of the services on both nodes. Until `is_fetched`, the new node may lack
/// them.
pub(super) async fn check_images(
    agents: &dyn SessionOpener,
    state: &State,
    (order, members): (&MoveOrder, &MoveMembers),
    is_fetched: bool,
) -> Result<(), OperationError> {
    let MoveOrder { from, to, .. } = order;
    let (Some(old_node), Some(new_node)) = (state.node(from), state.node(to)) else {
        return Ok(());
    };
    let ids = BTreeSet::from_iter(state.moved_services(members).map(|(id, ..)| id));
    for id in ids {
        let Some(job) = state.job(id) else { continue };
        let old_choices = state.image_choices(job, job.current().version, from);
        let new_choices = state.image_choices(job, job.current().version, to);
        for task in &job.spec().tasks {
            let (Some((name, _)), Some(old @ ImageChoice::Pinned(pinned)), Some(new)) =
                (task.image(), old_choices.get(&task.name), new_choices.get(&task.name))
            else {
                continue;
            };
            if matches!(new, ImageChoice::Pinned(other) if other.is_same(pinned)) {
                continue;
            }
            let removed = || Image { reference: pinned.clone(), ..Image::default() };
            let old_image = ask(agents, from, task, old).await?.unwrap_or_else(removed);
            let problem = match ask(agents, to, task, new).await? {
                None if is_fetched => format!("{to} lacks the image {name} that {from} has"),
                None => continue,
                Some(new_image) => {
                    let old = (&old_node.spec, &old_image);
                    let verb = match ImageDifference::between(old, (&new_node.spec, &new_image)) {
                        None => continue,
                        Some(ImageDifference::Content) => "would",
                        Some(ImageDifference::Unknown) => "may",
                    };
                    let new_id = new_image.reference.short();
                    format!("image {name} {verb} change from {} to {new_id}", pinned.short())
                }
            };
            return Err(OperationError::Failed(if id.project == order.project {
                format!("{id} can't move to {to}: {problem}; {}", remedy(state, old_node, id, name))
            } else {
                format!("a job of project {} would not keep its image on {to}", id.project)
            }));
        }
    }
    Ok(())
}

/// A restart can't place a replica on a node that is draining.
fn remedy(state: &State, node: &Node, id: &JobId, image: &str) -> String {
    let stop = "stop the job for the move";
    if !state.has(Rule::PushedImages) {
        return stop.to_owned();
    }
    let from = &node.spec.name;
    let push = push_command(&id.project, image);
    let remedy = format!("on {from}, run {push}, then orch restart {id}; or {stop}");
    if node.drain.is_some() {
        format!("end the drain with orch node eligible {from}; {remedy}")
    } else {
        remedy
    }
}

async fn ask(
    agents: &dyn SessionOpener,
    node: &NodeName,
    task: &TaskSpec,
    choice: &ImageChoice,
) -> Result<Option<Image>, OperationError> {
    let limit = Duration::from_millis(IMAGE_QUERY_TIMEOUT_MS);
    let answer = timeout(limit, expected_image(agents, node, task, choice)).await;
    answer
        .unwrap_or(Err(AgentCallError::NoResponse))
        .map_err(|error| OperationError::of_call(&format!("images on {node}"), &error))
}
