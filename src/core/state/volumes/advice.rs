//! The words that lead an operator to `orch volume use`. None of them names the removal of a copy
//! as the way to choose, since the operator may not know yet which one has the data.

use super::CopyLoss;
use super::binding::VolumeWait;
use super::table::CopyId;
use crate::model::name::{NodeName, ProjectName};
use crate::model::nodes::node::NodeState;
use crate::model::projects::ownership::{ClusterName, NameKind};
use crate::model::volumes::volume::VolumeId;
use crate::state::State;
use crate::state::format::Rule;

/// The usual cause of a copy that its node no longer has. The remedy follows it.
pub(super) const UNMOUNTED_DISK: &str =
    "its disk may not be mounted, or an old one is mounted over it: mount or unmount that, or ";

/// What to do about a node that has not listed its volumes.
pub(super) fn listing_advice(node: &NodeName, is_connected: bool) -> String {
    if is_connected {
        return "if that takes more than a few minutes, check its agent and its engine, or continue \
                without the volumes of that engine: restart the agent with --runtime process"
            .to_owned();
    }
    format!("check its agent and its engine, or if it is gone for good: orch node remove {node}")
}

/// The command always names the project, since the shell may have another as its default.
pub(super) fn use_command(name: &str, node: &str, project: &ProjectName) -> String {
    format!("orch volume use {name} --node {node} -p {project}")
}

impl VolumeWait {
    /// The text in a refusal of `apply`, which has to stay as it was released below format 5.
    pub(crate) fn refusal_text(&self) -> String {
        match self {
            Self::Choice { volume, command: None, .. } => {
                format!("{self}, or remove the others: orch volume rm {volume} --node NODE")
            }
            Self::Missing { volume, project, node, loss } => {
                let text = self.to_string();
                let (what, _) = text.split_once("; ").unwrap_or_default();
                let is_on_node = *loss != CopyLoss::NodeRemoved;
                format!("{what}; {}", crate::replay::remedies(volume, node, project, is_on_node))
            }
            Self::Listing { volume, node, .. } => {
                Self::Listing { volume: volume.clone(), node: node.clone(), is_connected: false }
                    .to_string()
            }
            _ => self.to_string(),
        }
    }
}

impl State {
    /// The wait for a node that may have a volume, and has yet to list it.
    pub(super) fn listing_wait(&self, id: &VolumeId, node: &NodeName) -> VolumeWait {
        let is_connected = self.node(node).is_some_and(|it| it.state == NodeState::Ready);
        VolumeWait::Listing { volume: id.name.clone(), node: node.clone(), is_connected }
    }

    /// The project that commands need for a copy: the owner of its name, or else the project of its
    /// first job.
    pub fn volume_project(&self, named: &VolumeId) -> ProjectName {
        let (id, _) = VolumeId::of_copy(&named.name, named.is_process);
        let claim = self.ownership().get(&ClusterName::new(NameKind::Volume, &id.name));
        let moved = || {
            let mut all = self.volumes.moves();
            all.rfind(|one| one.order.volume == *named || one.members.volumes.contains(named))
        };
        claim
            .map(|claim| claim.owner.clone())
            .or_else(|| self.volumes.get(&id).map(|volume| volume.project.clone()))
            .or_else(|| moved().map(|one| one.order.project.clone()))
            .unwrap_or_default()
    }

    /// The command that chooses a copy. `node` may be a placeholder.
    pub fn use_command(&self, named: &VolumeId, node: &str) -> String {
        use_command(&named.name, node, &self.volume_project(named))
    }

    /// Why a move can't go to a node that has another copy of its volume.
    pub(super) fn other_copy_refusal(&self, id: &VolumeId, node: &NodeName) -> String {
        let name = &id.name;
        if !self.has(Rule::ChosenCopies) {
            return crate::replay::other_copy_refusal(name, node);
        }
        let command = self.use_command(id, node.as_str());
        let copy = CopyId { node: node.clone(), number: 0 };
        let is_used = self.volumes.get(id).is_some_and(|volume| volume.is_assigned(&copy))
            || self.holders(id, &copy).next().is_some();
        if is_used {
            return format!(
                "{node} has another copy of volume {name}, which a job uses; choose another node"
            );
        }
        format!(
            "{node} has another copy of volume {name}, which a move does not overwrite; choose \
             another node; or, if that copy is not needed, delete it to let the move proceed: orch \
             volume rm {name} --node {node} -p {}; or continue with that copy instead: {command}",
            self.volume_project(id)
        )
    }
}
