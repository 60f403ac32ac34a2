//! Translates Marathon's apps, groups and pods to job files.
//!
//! Pure. The input is the JSON of Marathon's REST API of 1.5 and later; older JSON (`normalize`)
//! and the protobuf messages of its storage (`stored`) are converted to it. `translate` then
//! consumes a definition field by field. Each field becomes a part of the job file or a
//! [`Finding`]. Never drops a field silently, not even an unknown one. Typed structs would drop
//! those.
//!
//! The resulting text is parsed by `jobfile`; fields that it refuses are left out, with a
//! finding.
//!
//! Start at [`translate`], and at [`api`] for the conversion of jobs to apps.

#[cfg(test)]
use crate as marathon;
use orch_jobfile as jobfile;
use orch_model as model;
use orch_view as view;

pub mod limits;
pub mod api;
mod app;
mod app_parameters;
mod marathon_lb;
mod checks;
mod cluster_networks;
mod container;
mod environment;
mod fields;
mod finding;
mod group;
mod job;
mod names;
mod normalize;
mod parameters;
mod placement;
mod pod;
mod policy;
mod ports;
mod stored;
mod secrets;
mod translate;
mod volumes;
mod wire;

#[cfg(test)]
mod tests;

pub use app_parameters::Entrance;
pub use container::{add_fetch_entries, fetch_url};
pub use fields::JsonFields;
pub use finding::{Finding, FindingCause, FindingCollector, JsonType, Weight, accept_stored};
pub use group::{Definition, DefinitionKind, Definitions, definitions};
pub use names::job_name;
pub use parameters::{DockerParameters, ParameterEffect};
pub use stored::{FindDefinition, StoredError, app_json, group_json, path_of, pod_json};
pub use translate::{Job, Options, Translation, translate};
pub use wire::messages;
