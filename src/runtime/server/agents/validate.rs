//! Validates messages from agents and other servers. Pure functions.

use tonic::Status;

use super::hub::AgentPeers;
use crate::auth::members::GrpcCaller;
use crate::limits::{
    ADOPT_TASKS_MAX, COMMAND_WORDS_MAX, FILE_PATH_BYTES_MAX, JOB_FILE_BYTES_MAX,
    LOG_TAIL_LINES_MAX, MAP_KEY_BYTES_MAX, MESOS_TASK_ID_CHARS_MAX, NAME_CHARS_MAX,
    NODE_ATTRIBUTES_MAX, NODE_GPUS_MAX, NODE_RUNTIMES_MAX, NODE_SPEC_BYTES_MAX,
    NODE_TEXT_CHARS_MAX, NODE_VOLUME_ROOTS_MAX, PATTERN_BYTES_MAX, REPORT_BYTES_MAX,
    REPORTS_PER_MESSAGE_MAX, TASKS_MAX,
};
use crate::model::backups::is_mount_name;
use crate::model::jobs::allocation::{AllocReport, AllocStatus, Allocation};
use crate::model::name::{NameError, NodeName};
use crate::model::nodes::node::{NodeSpec, NodeState};
use crate::model::projects::ownership::{ClusterName, NameKind};
use crate::rpc::v1;
use crate::rpc::v1::session_frame::Frame;
use crate::state::State;
use crate::state::machine::codec;

fn invalid(message: impl Into<String>) -> Status {
    Status::invalid_argument(message)
}

/// Checks that an agent registers as the node that its data directory belongs to: as another one,
/// it would stop its tasks, and its data would count as lost.
///
/// # Errors
/// `ALREADY_EXISTS` with the remedy.
pub(crate) fn node_ownership(
    state: &State,
    peers: &AgentPeers,
    spec: &NodeSpec,
) -> Result<(), Status> {
    let connected = |node: &NodeName| peers.get(node).is_some_and(|peer| peer.connected);
    if state.node(&spec.name).is_some_and(|node| node.agent_id == spec.agent_id) {
        return Ok(());
    }
    let is_in_use = |node: &NodeName| {
        let runs = |alloc: &Allocation| !alloc.ended() || alloc.status == AllocStatus::Lost;
        state.allocs_on(node).any(|alloc| runs(alloc)) || state.has_data_on(node)
    };
    // A copied host has the same ID, but then the other one is connected.
    let former = state
        .nodes()
        .filter(|node| node.agent_id == spec.agent_id && !connected(&node.name))
        .find(|node| is_in_use(&node.name));
    match former {
        None => Ok(()),
        Some(node) => Err(Status::already_exists(format!(
            "its data directory belongs to node {former}, whose replicas and data are on this \
             host; start the agent with --name {former}. To give them up: orch node remove {former}",
            former = node.name
        ))),
    }
}

/// Keeps simulated and real nodes apart: a real job on a simulated node would count as running.
///
/// # Errors
/// `PERMISSION_DENIED` with the remedy.
pub(crate) fn unmixed_nodes(state: &State, spec: &NodeSpec) -> Result<(), Status> {
    let is_simulated = spec.is_simulated();
    let known = state.node(&spec.name).filter(|node| node.state == NodeState::Ready);
    if known.is_some_and(|node| node.is_simulated() == is_simulated) {
        return Ok(());
    }
    if is_simulated && state.pools().all().next().is_some() {
        return Err(Status::permission_denied(
            "the cluster has pools, which start real nodes; join a new cluster",
        ));
    }
    // Real nodes count in any state, since their replicas wait for another node.
    let other = state.nodes().find(|node| {
        node.is_simulated() != is_simulated && (is_simulated || node.state == NodeState::Ready)
    });
    let Some(name) = other.map(|node| &node.name) else { return Ok(()) };
    Err(Status::permission_denied(if is_simulated {
        format!(
            "the cluster has real nodes, for example {name}, and simulated ones would take its \
             jobs without running them; join a new cluster, from orch server without --agent"
        )
    } else {
        format!(
            "the cluster has simulated nodes, for example {name}; stop orch agent --simulate first"
        )
    }))
}

/// Checks that an agent with a certificate registers as the node named in it.
///
/// # Errors
/// `PERMISSION_DENIED` with the remedy.
pub(crate) fn own_node(caller: Option<&GrpcCaller>, node: &NodeName) -> Result<(), Status> {
    match caller.and_then(GrpcCaller::identity) {
        Some(identity) if identity.member.name != node.as_str() => {
            let own = &identity.member.name;
            Err(Status::permission_denied(format!(
                "this is the certificate of node {own}, not of {node}; start the agent with --name \
                 {own}, or with a new join token: orch token join --role agent"
            )))
        }
        _ => Ok(()),
    }
}

/// Decodes and checks the description of a node.
///
/// # Errors
/// `INVALID_ARGUMENT` if it can't be decoded or exceeds a limit.
pub(crate) fn node_spec(bytes: &[u8]) -> Result<NodeSpec, Status> {
    if bytes.len() > NODE_SPEC_BYTES_MAX {
        let got = bytes.len();
        return Err(invalid(format!(
            "the node description has {got} bytes; the limit is {NODE_SPEC_BYTES_MAX}"
        )));
    }
    let spec: NodeSpec = codec::from_bytes(bytes)
        .map_err(|error| invalid(format!("invalid node description: {error}")))?;
    if spec.agent_id == 0 {
        return Err(invalid("the agent ID can't be 0"));
    }
    let counts = [
        ("attributes", spec.attributes.len(), NODE_ATTRIBUTES_MAX),
        ("runtimes", spec.runtimes.len(), NODE_RUNTIMES_MAX),
        ("volume roots", spec.volume_roots.len(), NODE_VOLUME_ROOTS_MAX),
        ("GPUs", spec.resources.gpu as usize, NODE_GPUS_MAX as usize),
    ];
    for (what, got, max) in counts {
        if got > max {
            return Err(invalid(format!("the node has {got} {what}; the limit is {max}")));
        }
    }
    let texts = [&spec.address, &spec.class, &spec.version];
    let texts = texts.into_iter().chain(&spec.volume_roots).chain(&spec.runtimes);
    if texts.chain(spec.attributes.values()).any(|text| text.len() > NODE_TEXT_CHARS_MAX) {
        return Err(invalid(format!(
            "a value in the node description exceeds {NODE_TEXT_CHARS_MAX} bytes"
        )));
    }
    if spec.attributes.keys().any(|key| key.is_empty() || key.len() > MAP_KEY_BYTES_MAX) {
        return Err(invalid(format!("attribute names must have 1 to {MAP_KEY_BYTES_MAX} bytes")));
    }
    if let Some(capabilities) = &spec.capabilities {
        capabilities.validate().map_err(|error| invalid(error.to_string()))?;
    }
    let (first, last) = spec.port_range;
    if first == 0 || first > last {
        return Err(invalid(format!("{first}-{last} is not a valid port range")));
    }
    Ok(spec)
}

/// Decodes and checks the reports of an agent, each with its encoded size.
///
/// # Errors
/// `INVALID_ARGUMENT` if it can't be decoded or exceeds a limit.
pub(crate) fn reports(message: &v1::Reports) -> Result<Vec<(AllocReport, usize)>, Status> {
    let count = message.reports.len();
    if count > REPORTS_PER_MESSAGE_MAX {
        return Err(invalid(format!(
            "{count} reports in one message; the limit is {REPORTS_PER_MESSAGE_MAX}"
        )));
    }
    let read = |bytes: &bytes::Bytes| {
        if bytes.len() > REPORT_BYTES_MAX {
            let got = bytes.len();
            return Err(invalid(format!(
                "a report has {got} bytes; the limit is {REPORT_BYTES_MAX}"
            )));
        }
        let report = codec::from_bytes(bytes)
            .map_err(|error| invalid(format!("invalid report: {error}")))?;
        Ok((report, bytes.len()))
    };
    message.reports.iter().map(read).collect()
}

/// Why a request for a session is not valid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionRequestError {
    #[error("node {name:?}: {error}")]
    Node { name: String, error: NameError },
    #[error("missing allocation ID (only requests about a node have none)")]
    NoAllocation,
    #[error(
        "must look up 1 to {ADOPT_TASKS_MAX} Mesos tasks, with IDs of 1 to \
         {MESOS_TASK_ID_CHARS_MAX} bytes"
    )]
    MesosTasks,
    #[error("the task name exceeds {NAME_CHARS_MAX} characters")]
    TaskName,
    #[error("missing session type (logs, exec, files or forward)")]
    NoKind,
    #[error("{0} lines requested; the limit is {LOG_TAIL_LINES_MAX}")]
    TooManyLines(u32),
    #[error("the pattern exceeds {PATTERN_BYTES_MAX} bytes")]
    Pattern,
    #[error("more than {TASKS_MAX} tasks to resume reading")]
    TooManyTasks,
    #[error("the command is empty")]
    EmptyCommand,
    #[error(
        "the command is too long; the limits are {COMMAND_WORDS_MAX} words and \
         {JOB_FILE_BYTES_MAX} bytes"
    )]
    CommandTooLong,
    #[error("env, user and workdir exceed {JOB_FILE_BYTES_MAX} bytes")]
    Environment,
    #[error("{0}")]
    VolumeName(String),
    #[error("the path must have 1 to {FILE_PATH_BYTES_MAX} bytes")]
    Path,
    #[error("the port must be a number from 1 to 65535 or a port name of the job")]
    Port,
}

/// Checks a session request and returns its node.
///
/// # Errors
/// The request is not valid or exceeds a limit.
pub(crate) fn session_request(
    request: &v1::SessionRequest,
) -> Result<NodeName, SessionRequestError> {
    let node = request
        .node
        .parse()
        .map_err(|error| SessionRequestError::Node { name: request.node.clone(), error })?;
    if let Some(v1::session_request::Kind::Image(_)) = &request.kind {
        return Ok(node);
    }
    let find = match &request.kind {
        Some(v1::session_request::Kind::Find(find)) => Some(find),
        _ => None,
    };
    if (request.alloc == 0) != concerns_node(request) {
        return Err(SessionRequestError::NoAllocation);
    }
    if let Some(find) = find {
        let good = |id: &String| !id.is_empty() && id.len() <= MESOS_TASK_ID_CHARS_MAX;
        let bounded = (1..=ADOPT_TASKS_MAX).contains(&find.mesos_tasks.len());
        return if bounded && find.mesos_tasks.iter().all(good) {
            Ok(node)
        } else {
            Err(SessionRequestError::MesosTasks)
        };
    }
    if request.task.len() > NAME_CHARS_MAX {
        return Err(SessionRequestError::TaskName);
    }
    match &request.kind {
        Some(v1::session_request::Kind::Find(_) | v1::session_request::Kind::Image(_)) => Ok(node),
        None => Err(SessionRequestError::NoKind),
        Some(v1::session_request::Kind::Logs(logs)) => match logs.tail {
            Some(lines) if lines > LOG_TAIL_LINES_MAX => {
                Err(SessionRequestError::TooManyLines(lines))
            }
            _ if logs.grep.len() > PATTERN_BYTES_MAX => Err(SessionRequestError::Pattern),
            _ if logs.after.len() > TASKS_MAX => Err(SessionRequestError::TooManyTasks),
            _ => Ok(node),
        },
        Some(v1::session_request::Kind::Exec(exec)) => command(&exec.command).map(|()| node),
        Some(v1::session_request::Kind::CustomExec(exec)) => custom_exec(exec).map(|()| node),
        Some(v1::session_request::Kind::OneOff(one_off)) => {
            custom_exec(one_off.command.as_ref().ok_or(SessionRequestError::EmptyCommand)?)
                .map(|()| node)
        }
        Some(v1::session_request::Kind::NetworkCheck(_) | v1::session_request::Kind::Backup(_)) => {
            Ok(node)
        }
        Some(v1::session_request::Kind::Volume(volume)) => {
            if volume.action() == v1::VolumeAction::List
                && (volume.name.is_empty() || is_mount_name(&volume.name))
            {
                return Ok(node);
            }
            ClusterName::parse(NameKind::Volume, &volume.name)
                .map(|_| node)
                .map_err(SessionRequestError::VolumeName)
        }
        Some(v1::session_request::Kind::Transfer(transfer)) => {
            ClusterName::parse(NameKind::Volume, &transfer.name)
                .map(|_| node)
                .map_err(SessionRequestError::VolumeName)
        }
        Some(v1::session_request::Kind::Files(files)) => {
            if files.path.is_empty() || files.path.len() > FILE_PATH_BYTES_MAX {
                Err(SessionRequestError::Path)
            } else {
                Ok(node)
            }
        }
        Some(v1::session_request::Kind::Forward(forward)) => {
            let by_name = !forward.name.is_empty() && forward.name.len() <= NAME_CHARS_MAX;
            if by_name || (1..=u32::from(u16::MAX)).contains(&forward.port) {
                Ok(node)
            } else {
                Err(SessionRequestError::Port)
            }
        }
    }
}

/// Whether a session is about a node, and names no allocation.
fn concerns_node(request: &v1::SessionRequest) -> bool {
    use v1::session_request::Kind;
    matches!(
        request.kind,
        Some(
            Kind::Find(_)
                | Kind::Backup(_)
                | Kind::NetworkCheck(_)
                | Kind::OneOff(_)
                | Kind::Transfer(_)
                | Kind::Volume(_)
        )
    )
}

fn command(words: &[String]) -> Result<(), SessionRequestError> {
    let bytes: usize = words.iter().map(String::len).sum();
    if words.is_empty() {
        Err(SessionRequestError::EmptyCommand)
    } else if words.len() > COMMAND_WORDS_MAX || bytes > JOB_FILE_BYTES_MAX {
        Err(SessionRequestError::CommandTooLong)
    } else {
        Ok(())
    }
}

fn custom_exec(request: &v1::CustomExecRequest) -> Result<(), SessionRequestError> {
    let texts = request.environment.iter().chain(&request.user).chain(&request.working_dir);
    if texts.map(|text| text.len() + 1).sum::<usize>() > JOB_FILE_BYTES_MAX {
        return Err(SessionRequestError::Environment);
    }
    command(request.exec.as_ref().map_or(&[], |exec| &exec.command))
}

/// Whether an agent may send such a frame during a session.
pub(crate) fn comes_from_agents(frame: &v1::SessionFrame) -> bool {
    matches!(
        frame.frame,
        Some(
            Frame::Logs(_)
                | Frame::Stdout(_)
                | Frame::StdoutEnd(_)
                | Frame::Stderr(_)
                | Frame::Opened(_)
                | Frame::File(_)
                | Frame::Found(_)
                | Frame::Volumes(_)
                | Frame::Facts(_)
                | Frame::PassStatus(_)
                | Frame::BackupProgress(_)
                | Frame::LongPause(_)
                | Frame::Exit(_)
                | Frame::Error(_)
        )
    )
}

/// Whether such a frame is the last one.
pub(crate) fn is_last(frame: &v1::SessionFrame) -> bool {
    matches!(frame.frame, Some(Frame::Exit(_) | Frame::Error(_)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::limits::{CAPABILITIES_MAX, CAPABILITY_NAME_BYTES_MAX};
    use crate::model::nodes::node::Node;
    use proptest::prelude::*;
    use tonic::Code;

    fn packed(spec: &NodeSpec) -> Vec<u8> {
        codec::to_bytes(spec).expect("encodes")
    }

    #[test]
    fn a_node_within_bounds_is_taken() {
        let spec = Node::example("n1").spec;
        assert_eq!(node_spec(&packed(&spec)).expect("valid"), spec);
    }

    #[test]
    fn a_node_beyond_a_bound_is_refused() {
        type Breaking = fn(&mut NodeSpec);
        let breaks: [Breaking; 9] = [
            |spec| {
                let names: BTreeSet<_> = (0..=CAPABILITIES_MAX).map(|i| i.to_string()).collect();
                spec.capabilities = Some(names.into());
            },
            |spec| {
                let names = BTreeSet::from(["x".repeat(CAPABILITY_NAME_BYTES_MAX + 1)]);
                spec.capabilities = Some(names.into());
            },
            |spec| spec.agent_id = 0,
            |spec| spec.resources.gpu = NODE_GPUS_MAX + 1,
            |spec| spec.port_range = (10, 9),
            |spec| spec.port_range = (0, 9),
            |spec| spec.class = "x".repeat(NODE_TEXT_CHARS_MAX + 1),
            |spec| spec.attributes = [(String::new(), String::new())].into(),
            |spec| {
                spec.attributes =
                    (0..=NODE_ATTRIBUTES_MAX).map(|i| (i.to_string(), String::new())).collect();
            },
        ];
        for (number, breaking) in breaks.iter().enumerate() {
            let mut spec = Node::example("n1").spec;
            breaking(&mut spec);
            let status = node_spec(&packed(&spec)).expect_err("refused");
            assert_eq!(status.code(), Code::InvalidArgument, "break {number}");
        }
    }

    #[test]
    fn sessions_must_make_sense() {
        let logs = v1::LogsRequest::default();
        let good = v1::SessionRequest {
            node: "n1".into(),
            alloc: 1,
            task: String::new(),
            kind: Some(v1::session_request::Kind::Logs(logs)),
            fence: None,
        };
        assert!(session_request(&good).is_ok());
        assert!(session_request(&v1::SessionRequest { node: "N".into(), ..good.clone() }).is_err());
        assert!(session_request(&v1::SessionRequest { alloc: 0, ..good.clone() }).is_err());
        assert!(session_request(&v1::SessionRequest { kind: None, ..good.clone() }).is_err());
        let exec = v1::session_request::Kind::Exec(v1::ExecRequest::default());
        assert!(session_request(&v1::SessionRequest { kind: Some(exec), ..good.clone() }).is_err());
        let find = |alloc, tasks: &[String]| {
            let find = v1::FindRequest { mesos_tasks: tasks.to_vec() };
            let kind = Some(v1::session_request::Kind::Find(find));
            session_request(&v1::SessionRequest { alloc, kind, ..good.clone() })
        };
        assert!(find(0, &["t.1".into()]).is_ok());
        assert!(find(1, &["t.1".into()]).is_err() && find(0, &[]).is_err());
        assert!(find(0, &["x".repeat(MESOS_TASK_ID_CHARS_MAX + 1)]).is_err());
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = node_spec(&bytes);
            let message = v1::Reports { sequence: 1, reports: vec![bytes.into()] };
            if let Err(status) = reports(&message) {
                prop_assert_eq!(status.code(), Code::InvalidArgument);
            }
        }
    }
}
