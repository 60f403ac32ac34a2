//! What an agent has found in the anonymous volumes of its node.
//!
//! The state lacks their names, so a drain that moves volumes keeps a survey while it lasts.

use serde::{Deserialize, Serialize};

use crate::name::{JobId, NodeName};

/// The anonymous volumes of a node, except empty ones that no replica can write to any more. The
/// default is that of a node which has not answered yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSurvey {
    pub volumes: Vec<SurveyedVolume>,
    /// Whether a replica that is not listed is known to have no such volume.
    pub is_complete: bool,
}

impl VolumeSurvey {
    /// Whether the node has not answered yet.
    pub fn is_pending(&self) -> bool {
        !self.is_complete && self.volumes.is_empty()
    }

    /// What the volumes of a replica hold, taken together; none if it has no listed one.
    pub fn contents_of(&self, job: &JobId, index: u32) -> Option<VolumeContents> {
        let own = self.volumes.iter().filter(|one| one.job == *job && one.index == index);
        match own.map(|one| one.contents).max() {
            None if !self.is_complete => Some(VolumeContents::Unknown),
            contents => contents,
        }
    }
}

/// An anonymous volume of a replica.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SurveyedVolume {
    pub job: JobId,
    pub index: u32,
    /// The path in the container; empty if it is not known.
    pub path: String,
    pub lifetime: VolumeLifetime,
    pub contents: VolumeContents,
}

/// How long an anonymous volume is kept.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VolumeLifetime {
    /// Its replica keeps it under this name, and it can move.
    Replica { name: String },
    /// It ends with the container that has this ID.
    Container { id: String },
}

/// Whether an anonymous volume has files. Directories alone are no data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VolumeContents {
    Empty,
    /// The agent is too old to report that, or can't read the engine's directory.
    Unknown,
    Files,
}

impl From<Option<bool>> for VolumeContents {
    fn from(has_files: Option<bool>) -> Self {
        match has_files {
            Some(true) => Self::Files,
            Some(false) => Self::Empty,
            None => Self::Unknown,
        }
    }
}

impl SurveyedVolume {
    /// Why a volume that ends with its container keeps its replica on a node, with the remedy; none
    /// for an empty one, and for one that can move.
    pub fn refusal(&self, node: &NodeName) -> Option<String> {
        let Self { job, index, path, lifetime, contents } = self;
        let VolumeLifetime::Container { id } = lifetime else { return None };
        let at = if path.is_empty() { String::new() } else { format!(" at {path}") };
        match contents {
            VolumeContents::Empty => None,
            VolumeContents::Unknown => Some(format!(
                "{job}.{index} may have files in an anonymous volume{at}, which ends with its \
                 container and can't move; to have that checked, upgrade the agent of {node} and run \
                 it as root on the host of its engine"
            )),
            VolumeContents::Files => Some(format!(
                "{job}.{index} has files in the anonymous volume{at}, which ends with its container \
                 and can't move; save them on {node} with: docker cp {id}:{path} saved, then mount a \
                 named volume{at} in its job file, with disposable: true if they are a cache"
            )),
        }
    }
}
