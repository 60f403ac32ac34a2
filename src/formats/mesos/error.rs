//! Why a call or a task is refused. The texts are sent to the framework.

use crate::limits::{
    MESOS_ACCEPT_TASKS_MAX, MESOS_ID_BYTES_MAX, MESOS_ROLES_MAX, MESOS_TASK_BYTES_MAX, PORTS_MAX,
};
use crate::model::name::NodeName;

/// Why a call can't be parsed, or a task can't be translated.
#[derive(Debug, thiserror::Error)]
pub enum MesosError {
    #[error("the body is not UTF-8; send JSON")]
    NotUtf8,
    #[error("the body is not valid JSON: {0}")]
    NotJson(serde_json::Error),
    #[error("the body must be a JSON object")]
    NotObject,
    #[error("the body is not a mesos.v1.scheduler.Call in protobuf; check its Content-Type")]
    NotProtobuf,
    #[error("{path}: {fault}")]
    Field { path: String, fault: MesosFieldFault },
    #[error("the task has more than {MESOS_TASK_BYTES_MAX} bytes; pass large data in command.uris")]
    TaskTooLarge,
    /// The first problem that `jobfile` has found in the translated task.
    #[error("{0}")]
    JobFile(String),
    #[error("node {node} has no {runtime} runtime; use another offer")]
    NoRuntime { node: NodeName, runtime: &'static str },
    #[error("{option}: node {node} needs {needs}; use another offer")]
    UnsupportedOption { node: NodeName, option: &'static str, needs: &'static str },
}

/// What is wrong with a field. The text follows its path.
#[derive(Debug, thiserror::Error)]
pub enum MesosFieldFault {
    #[error("is required; set it")]
    Missing,
    /// It has another type or range than the one described.
    #[error("must be {0}")]
    Expected(&'static str),
    #[error("must have at most {MESOS_ID_BYTES_MAX} bytes, and no control characters")]
    InvalidName,
    #[error("is not supported; {remedy}")]
    Unsupported { remedy: &'static str },
    #[error("{value:?} is not supported; {remedy}")]
    UnsupportedValue { value: String, remedy: &'static str },
    #[error("differs from framework_id; use the same in both")]
    OtherFrameworkId,
    #[error("more than {MESOS_ROLES_MAX}; use fewer")]
    TooManyRoles,
    #[error("more than {MESOS_ACCEPT_TASKS_MAX} tasks; launch fewer")]
    TooManyTasks,
    #[error("gpus must be a whole number")]
    FractionalGpus,
    #[error("is above end; swap them")]
    ReversedRange,
    #[error("more than {PORTS_MAX} ports; use fewer")]
    TooManyPorts,
    #[error("has {0} twice; remove one")]
    DuplicatePort(u16),
    #[error("need a network; set network to BRIDGE")]
    NoNetwork,
    #[error("has several networks; keep one")]
    SeveralNetworks,
    #[error("{parameter} must be a number")]
    NotNumber { parameter: String },
}
