//! What an agent or a proxy can do, so that servers give it only work that its release knows.
//!
//! Each sends the names of its capabilities. The set is absent for releases up to 0.4, and in a
//! state below format 5; then the answer is derived from the version. Start at `NodeSpec::can` and
//! `ProxyStatus::can`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize, Serializer};
use strum::IntoEnumIterator as _;

use super::node::NodeSpec;
use crate::limits::{CAPABILITIES_MAX, CAPABILITY_NAME_BYTES_MAX};

/// Something that not every release of an agent or a proxy can do. The names are sent and stored,
/// so a variant is never renamed.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, strum::EnumIter, strum::EnumString, strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum Capability {
    /// The agent knows the options of tasks, steps of workflows, and `restart.condition`.
    TaskOptions,
    /// The agent knows the options of tasks that came with format 3, such as `fetch`.
    ExtendedTaskOptions,
    /// The agent runs checks that have `unhealthy_after`, or a port that the job does not declare.
    ExtendedHealthChecks,
    /// The agent labels volumes and networks with their owner.
    LabelsOwners,
    /// The agent reports images, runs their checks and keeps anonymous volumes.
    InspectsImages,
    /// The agent reports `$ORCH_USAGE` of steps.
    ReportsUsage,
    /// The agent runs the tasks of Mesos frameworks.
    RunsFrameworkTasks,
    /// The agent mounts Mesos' sandbox into a container whose environment names it.
    MountsSandbox,
    /// The agent gives processes their volumes.
    ProcessVolumes,
    /// The agent gives a task a share of a GPU.
    SharesGpus,
    /// The agent lists and removes volumes on request.
    ListsVolumes,
    /// The agent knows `--new`, `--env`, `--user` and `--workdir` of `orch exec`.
    CustomExec,
    /// The agent answers `orch network check`.
    ChecksNetworks,
    /// The agent knows `default_working_dir`.
    DefaultWorkingDir,
    /// The agent reports and checks the identities of volumes, and moves and backs up volumes.
    ChecksVolumes,
    /// The agent gives canaries their own series, and knows `metrics.job`.
    LabelsCanaries,
    /// The proxy applies the rules of routes, and serves the ports that need them.
    RouteRules,
    /// The agent receives a move back beside the outdated copy.
    StagesCopies,
    /// The agent starts no second writer on a database, or on a copy with `writers: exclusive`.
    EnforcesWriters,
    /// The agent marks snapshots with their cluster, and knows all that keeps them from expiring.
    KeepsSnapshots,
    /// The agent ends earlier attempts at an operation on volumes, and says what they have changed.
    FencesVolumes,
    /// The proxy knows `buffer_requests`, `keep_header_case` and `reuse_connections`.
    ConnectionRules,
    /// The agent resolves and translates the service addresses of single replicas.
    ReplicaAddresses,
    /// The agent puts the containers of `orch exec --new` on cluster networks.
    CommandAddresses,
    /// The agent sends `host` and `headers` of a check.
    CheckHeaders,
    /// The agent inserts secrets into the templates of environment variables.
    InsertsSecrets,
    /// The agent can restore what is readable of a damaged snapshot.
    RestoresDamaged,
    /// The agent gets pushed images from the servers, and loads them into its engine.
    LoadsImages,
    /// The agent mounts the time zone database read-only without a `--volume-root`.
    MountsTimeZones,
    /// The agent creates the subpaths of the volumes that `--send-files` makes of directories.
    PreparesDirectories,
}

impl Capability {
    /// Whether an agent or a proxy that has no set of capabilities has this one. For agents these
    /// are the answers of 0.4.0, and `apply` depends on them, so they never change: a later
    /// capability is `false`.
    pub(super) fn is_derived(self, version: &str, attributes: &BTreeMap<String, String>) -> bool {
        let is_none_of = |releases: &[&str]| !releases.iter().any(|one| version.starts_with(one));
        match self {
            // Release 0.2.0 may report the version 0.1.0.
            Self::TaskOptions => attributes.contains_key(NodeSpec::OPTIONS),
            Self::ExtendedTaskOptions
            | Self::ExtendedHealthChecks
            | Self::LabelsOwners
            | Self::InspectsImages
            | Self::ReportsUsage
            | Self::RunsFrameworkTasks
            | Self::MountsSandbox
            | Self::ProcessVolumes
            | Self::SharesGpus
            | Self::ListsVolumes
            | Self::CustomExec
            | Self::ChecksNetworks
            | Self::RouteRules => is_none_of(&["0.1.", "0.2."]),
            Self::DefaultWorkingDir | Self::ChecksVolumes | Self::LabelsCanaries => {
                is_none_of(&["0.1.", "0.2.", "0.3."])
            }
            Self::StagesCopies
            | Self::EnforcesWriters
            | Self::KeepsSnapshots
            | Self::FencesVolumes
            | Self::ConnectionRules
            | Self::ReplicaAddresses
            | Self::CommandAddresses
            | Self::CheckHeaders
            | Self::InsertsSecrets
            | Self::RestoresDamaged
            | Self::MountsTimeZones
            | Self::PreparesDirectories
            | Self::LoadsImages => false,
        }
    }

    fn is_of_proxy(self) -> bool {
        matches!(self, Self::RouteRules | Self::ConnectionRules)
    }

    fn bit(self) -> u64 {
        1 << self as u32
    }
}

/// A set of capabilities. It is encoded as its sorted names, so that a release that knows only some
/// of them writes the same bytes as one that knows all.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "BTreeSet<String>")]
pub struct Capabilities {
    /// A bit for each [`Capability`].
    known: u64,
    /// The names of a later release, sorted. They count once the servers are upgraded.
    unknown: Box<[String]>,
}

impl Capabilities {
    /// What an agent of this release can do.
    pub fn of_agent() -> Self {
        Self::of(Capability::iter().filter(|one| !one.is_of_proxy()))
    }

    /// What a proxy of this release can do.
    pub fn of_proxy() -> Self {
        Self::of(Capability::iter().filter(|one| one.is_of_proxy()))
    }

    fn of(all: impl Iterator<Item = Capability>) -> Self {
        Self { known: all.fold(0, |bits, one| bits | one.bit()), unknown: Box::default() }
    }

    pub(super) fn contains(&self, capability: Capability) -> bool {
        self.known & capability.bit() != 0
    }

    /// The sorted names, including those that this release does not know.
    pub fn to_strings(&self) -> Vec<String> {
        self.names().into_iter().map(str::to_owned).collect()
    }

    fn names(&self) -> BTreeSet<&str> {
        let mut names: BTreeSet<&str> = self.unknown.iter().map(String::as_str).collect();
        for capability in Capability::iter().filter(|one| self.contains(*one)) {
            names.insert(capability.into());
        }
        names
    }

    /// Checks a set that an agent or a proxy has sent.
    pub fn validate(&self) -> Result<(), CapabilitiesError> {
        let count = self.known.count_ones() as usize + self.unknown.len();
        if count > CAPABILITIES_MAX {
            return Err(CapabilitiesError::TooMany(count));
        }
        if self.unknown.iter().any(|name| name.len() > CAPABILITY_NAME_BYTES_MAX) {
            return Err(CapabilitiesError::NameTooLong);
        }
        Ok(())
    }
}

/// The limit that a set of capabilities exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CapabilitiesError {
    /// The set has too many names.
    #[error("{0} capabilities were sent; the limit is {CAPABILITIES_MAX}")]
    TooMany(usize),
    /// A name in the set is too long.
    #[error("a capability's name exceeds {CAPABILITY_NAME_BYTES_MAX} bytes")]
    NameTooLong,
}

impl From<BTreeSet<String>> for Capabilities {
    fn from(names: BTreeSet<String>) -> Self {
        let mut known = 0;
        let mut unknown = Vec::new();
        for name in names {
            match name.parse::<Capability>() {
                Ok(capability) => known |= capability.bit(),
                Err(_) => unknown.push(name),
            }
        }
        Self { known, unknown: unknown.into() }
    }
}

impl Serialize for Capabilities {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.names().serialize(serializer)
    }
}
