//! The numbers and types, as of Mesos 1.11, of the fields that this package reads or writes.

use prost::encoding::WireType;

use self::FieldType::{Bool, Bytes, Double, Enum, Integer, List, Map, Message, Text, Unsupported};

pub(super) type Schema = &'static [(u32, &'static str, FieldType)];

#[derive(Clone, Copy)]
pub(super) enum FieldType {
    Text,
    Bytes,
    Double,
    Integer,
    Bool,
    Enum(&'static [(u64, &'static str)]),
    Message(Schema),
    /// Of texts or messages, which are never packed.
    List(&'static FieldType),
    /// With the fields of an entry.
    Map(Schema),
    /// A message that is refused, whatever it has.
    Unsupported,
}

impl FieldType {
    pub(super) fn wire_type(self) -> WireType {
        match self {
            Integer | Bool | Enum(_) => WireType::Varint,
            Double => WireType::SixtyFourBit,
            _ => WireType::LengthDelimited,
        }
    }
}

pub(super) const CALL: Schema = &[
    (1, "framework_id", ID), (2, "type", Enum(&[(1, "SUBSCRIBE"), (2, "TEARDOWN"), (3, "ACCEPT"),
    (4, "DECLINE"), (5, "REVIVE"), (6, "KILL"), (7, "SHUTDOWN"), (8, "ACKNOWLEDGE"),
    (9, "RECONCILE"), (10, "MESSAGE"), (11, "REQUEST"), (12, "SUPPRESS"),
    (17, "UPDATE_FRAMEWORK")])), (3, "subscribe", SUBSCRIBE), (4, "accept", ACCEPT),
    (5, "decline", DECLINE), (6, "kill", TASK_REF), (8, "acknowledge", ACKNOWLEDGE),
    (9, "reconcile", RECONCILE), (15, "revive", ROLES), (16, "suppress", ROLES),
    (19, "update_framework", SUBSCRIBE),
];
pub(super) const EVENT: Schema = &[
    (1, "type", Enum(&[(1, "SUBSCRIBED"), (2, "OFFERS"), (3, "RESCIND"), (4, "UPDATE"),
    (6, "FAILURE"), (7, "ERROR"), (8, "HEARTBEAT")])), (2, "subscribed", SUBSCRIBED),
    (3, "offers", OFFERS), (4, "rescind", RESCIND), (5, "update", UPDATE), (7, "failure", FAILURE),
    (8, "error", ERROR),
];

const ID: FieldType = Message(&[(1, "value", Text)]);
const SUBSCRIBE: FieldType = Message(&[
    (1, "framework_info", FRAMEWORK), (2, "suppressed_roles", List(&Text)),
]);
const ACCEPT: FieldType = Message(&[
    (1, "offer_ids", List(&ID)), (2, "operations", List(&OPERATION)), (3, "filters", FILTERS),
]);
const DECLINE: FieldType = Message(&[(1, "offer_ids", List(&ID)), (2, "filters", FILTERS)]);
const TASK_REF: FieldType = Message(&[(1, "task_id", ID), (2, "agent_id", ID)]);
const ACKNOWLEDGE: FieldType = Message(&[
    (1, "agent_id", ID), (2, "task_id", ID), (3, "uuid", Bytes),
]);
const RECONCILE: FieldType = Message(&[(1, "tasks", List(&TASK_REF))]);
const ROLES: FieldType = Message(&[(1, "roles", List(&Text))]);
const SUBSCRIBED: FieldType = Message(&[
    (1, "framework_id", ID), (2, "heartbeat_interval_seconds", Double), (3, "master_info", MASTER),
]);
const OFFERS: FieldType = Message(&[(1, "offers", List(&OFFER))]);
const RESCIND: FieldType = Message(&[(1, "offer_id", ID)]);
const UPDATE: FieldType = Message(&[(1, "status", STATUS)]);
const FAILURE: FieldType = Message(&[(1, "agent_id", ID)]);
const ERROR: FieldType = Message(&[(1, "message", Text)]);

const FRAMEWORK: FieldType = Message(&[
    (1, "user", Text), (2, "name", Text), (3, "id", ID), (4, "failover_timeout", Double),
    (5, "checkpoint", Bool), (6, "role", Text), (7, "hostname", Text), (8, "principal", Text),
    (9, "webui_url", Text), (10, "capabilities", List(&CAPABILITY)), (12, "roles", List(&Text)),
]);
const CAPABILITY: FieldType = Message(&[
    (1, "type", Enum(&[(3, "GPU_RESOURCES"), (5, "PARTITION_AWARE"), (6, "MULTI_ROLE")])),
]);
const FILTERS: FieldType = Message(&[(1, "refuse_seconds", Double)]);
const OPERATION: FieldType = Message(&[
    (1, "type", Enum(&[(1, "LAUNCH"), (2, "RESERVE"), (3, "UNRESERVE"), (4, "CREATE"),
    (5, "DESTROY"), (6, "LAUNCH_GROUP")])), (2, "launch", LAUNCH),
]);
const LAUNCH: FieldType = Message(&[(1, "task_infos", List(&TASK))]);
const TASK: FieldType = Message(&[
    (1, "name", Text), (2, "task_id", ID), (3, "agent_id", ID), (4, "resources", List(&RESOURCE)),
    (5, "executor", Unsupported), (7, "command", COMMAND), (8, "health_check", HEALTH_CHECK),
    (9, "container", CONTAINER), (10, "labels", LABELS), (12, "kill_policy", KILL_POLICY),
    (13, "check", Unsupported), (14, "max_completion_time", Unsupported),
    (15, "limits", Map(LIMIT)),
]);
const LIMIT: Schema = &[(1, "key", Text), (2, "value", SCALAR)];
const RESOURCE: FieldType = Message(&[
    (1, "name", Text), (2, "type", Enum(&[(0, "SCALAR"), (1, "RANGES"), (2, "SET"), (3, "TEXT")])),
    (3, "scalar", SCALAR), (4, "ranges", RANGES), (6, "role", Text), (7, "disk", DISK),
    (8, "reservation", Unsupported), (11, "allocation_info", ALLOCATION),
    (13, "reservations", Unsupported),
]);
const ALLOCATION: FieldType = Message(&[(1, "role", Text)]);
const DISK: FieldType = Message(&[
    (1, "persistence", Unsupported), (2, "volume", Unsupported), (3, "source", Unsupported),
]);
const SCALAR: FieldType = Message(&[(1, "value", Double)]);
const RANGES: FieldType = Message(&[(1, "range", List(&RANGE))]);
const RANGE: FieldType = Message(&[(1, "begin", Integer), (2, "end", Integer)]);
const COMMAND: FieldType = Message(&[
    (1, "uris", List(&URI)), (2, "environment", ENVIRONMENT), (3, "value", Text), (5, "user", Text),
    (6, "shell", Bool), (7, "arguments", List(&Text)),
]);
const URI: FieldType = Message(&[
    (1, "value", Text), (2, "executable", Bool), (3, "extract", Bool), (4, "cache", Bool),
    (5, "output_file", Text),
]);
const ENVIRONMENT: FieldType = Message(&[(1, "variables", List(&VARIABLE))]);
const VARIABLE: FieldType = Message(&[
    (1, "name", Text), (2, "value", Text), (4, "secret", Unsupported),
]);
const LABELS: FieldType = Message(&[(1, "labels", List(&PAIR))]);
const PAIR: FieldType = Message(&[(1, "key", Text), (2, "value", Text)]);
const PARAMETERS: FieldType = Message(&[(1, "parameter", List(&PAIR))]);
const KILL_POLICY: FieldType = Message(&[(1, "grace_period", DURATION)]);
const DURATION: FieldType = Message(&[(1, "nanoseconds", Integer)]);
const HEALTH_CHECK: FieldType = Message(&[
    (1, "http", HTTP_CHECK), (2, "delay_seconds", Double), (3, "interval_seconds", Double),
    (4, "timeout_seconds", Double), (5, "consecutive_failures", Integer),
    (6, "grace_period_seconds", Double), (7, "command", COMMAND), (8, "type", Enum(&[(0, "UNKNOWN"),
    (1, "COMMAND"), (2, "HTTP"), (3, "TCP")])), (9, "tcp", TCP_CHECK),
]);
const HTTP_CHECK: FieldType = Message(&[
    (1, "port", Integer), (2, "path", Text), (3, "scheme", Text),
    (5, "protocol", Enum(&[(1, "IPv4"), (2, "IPv6")])),
]);
const TCP_CHECK: FieldType = Message(&[
    (1, "port", Integer), (2, "protocol", Enum(&[(1, "IPv4"), (2, "IPv6")])),
]);
const CONTAINER: FieldType = Message(&[
    (1, "type", Enum(&[(1, "DOCKER"), (2, "MESOS")])), (2, "volumes", List(&VOLUME)),
    (3, "docker", DOCKER), (4, "hostname", Text), (5, "mesos", MESOS),
    (7, "network_infos", List(&NETWORK)), (8, "linux_info", LINUX), (9, "rlimit_info", RLIMITS),
    (10, "tty_info", Unsupported),
]);
const DOCKER: FieldType = Message(&[
    (1, "image", Text), (2, "network", Enum(&[(1, "HOST"), (2, "BRIDGE"), (3, "NONE"),
    (4, "USER")])), (3, "port_mappings", List(&PORT_MAPPING)), (4, "privileged", Bool),
    (5, "parameters", List(&PAIR)), (6, "force_pull_image", Bool), (7, "volume_driver", Text),
]);
const PORT_MAPPING: FieldType = Message(&[
    (1, "host_port", Integer), (2, "container_port", Integer), (3, "protocol", Text),
]);
const MESOS: FieldType = Message(&[(1, "image", IMAGE)]);
const IMAGE: FieldType = Message(&[
    (2, "appc", Unsupported), (3, "docker", DOCKER_IMAGE), (4, "cached", Bool),
]);
const DOCKER_IMAGE: FieldType = Message(&[
    (1, "name", Text), (2, "credential", Unsupported), (3, "config", Unsupported),
]);
const NETWORK: FieldType = Message(&[
    (5, "ip_addresses", List(&IP_ADDRESS)), (6, "name", Text),
    (7, "port_mappings", List(&PORT_MAPPING)),
]);
const IP_ADDRESS: FieldType = Message(&[(2, "ip_address", Text)]);
const LINUX: FieldType = Message(&[
    (1, "capability_info", Unsupported), (2, "bounding_capabilities", Unsupported),
    (3, "effective_capabilities", Unsupported), (4, "share_pid_namespace", Bool),
    (5, "seccomp", Unsupported), (6, "ipc_mode", Enum(&[(2, "SHARE_PARENT")])),
    (7, "shm_size", Integer),
]);
const RLIMITS: FieldType = Message(&[(1, "rlimits", List(&RLIMIT))]);
const RLIMIT: FieldType = Message(&[
    (1, "type", Enum(&[(0, "UNKNOWN"), (1, "RLMT_AS"), (2, "RLMT_CORE"), (3, "RLMT_CPU"),
    (4, "RLMT_DATA"), (5, "RLMT_FSIZE"), (6, "RLMT_LOCKS"), (7, "RLMT_MEMLOCK"),
    (8, "RLMT_MSGQUEUE"), (9, "RLMT_NICE"), (10, "RLMT_NOFILE"), (11, "RLMT_NPROC"),
    (12, "RLMT_RSS"), (13, "RLMT_RTPRIO"), (14, "RLMT_RTTIME"), (15, "RLMT_SIGPENDING"),
    (16, "RLMT_STACK")])), (2, "hard", Integer), (3, "soft", Integer),
]);
const VOLUME: FieldType = Message(&[
    (1, "container_path", Text), (2, "host_path", Text), (3, "mode", Enum(&[(1, "RW"), (2, "RO")])),
    (4, "image", Unsupported), (5, "source", VOLUME_SOURCE),
]);
const VOLUME_SOURCE: FieldType = Message(&[
    (2, "docker_volume", DOCKER_VOLUME), (3, "sandbox_path", Unsupported),
    (4, "secret", Unsupported), (5, "host_path", HOST_PATH), (6, "csi_volume", Unsupported),
]);
const DOCKER_VOLUME: FieldType = Message(&[
    (1, "driver", Text), (2, "name", Text), (3, "driver_options", PARAMETERS),
]);
const HOST_PATH: FieldType = Message(&[(1, "path", Text), (2, "mount_propagation", PROPAGATION)]);
const PROPAGATION: FieldType = Message(&[(1, "mode", Enum(&[(2, "BIDIRECTIONAL")]))]);
const MASTER: FieldType = Message(&[
    (1, "id", Text), (2, "ip", Integer), (3, "port", Integer), (4, "pid", Text),
    (5, "hostname", Text), (6, "version", Text), (7, "address", ADDRESS),
]);
const ADDRESS: FieldType = Message(&[(1, "hostname", Text), (2, "ip", Text), (3, "port", Integer)]);
const OFFER: FieldType = Message(&[
    (1, "id", ID), (2, "framework_id", ID), (3, "agent_id", ID), (4, "hostname", Text),
    (5, "resources", List(&RESOURCE)), (7, "attributes", List(&ATTRIBUTE)), (8, "url", URL),
    (10, "allocation_info", ALLOCATION),
]);
const URL: FieldType = Message(&[(1, "scheme", Text), (2, "address", ADDRESS)]);
const ATTRIBUTE: FieldType = Message(&[
    (1, "name", Text), (2, "type", Enum(&[(3, "TEXT")])), (5, "text", ID),
]);
const STATUS: FieldType = Message(&[
    (1, "task_id", ID), (2, "state", Enum(&[(1, "TASK_RUNNING"), (2, "TASK_FINISHED"),
    (3, "TASK_FAILED"), (4, "TASK_KILLED"), (5, "TASK_LOST"), (6, "TASK_STAGING"),
    (7, "TASK_ERROR"), (9, "TASK_DROPPED"), (11, "TASK_GONE"), (13, "TASK_UNKNOWN")])),
    (4, "message", Text), (5, "agent_id", ID), (6, "timestamp", Double), (7, "executor_id", ID),
    (8, "healthy", Bool), (9, "source", Enum(&[(0, "SOURCE_MASTER"), (2, "SOURCE_EXECUTOR")])),
    (10, "reason", Enum(&[(6, "REASON_INVALID_OFFERS"), (8, "REASON_CONTAINER_LIMITATION_MEMORY"),
    (9, "REASON_RECONCILIATION"), (11, "REASON_AGENT_REMOVED"), (12, "REASON_AGENT_RESTARTED"),
    (14, "REASON_TASK_INVALID"), (17, "REASON_CONTAINER_PREEMPTED"),
    (21, "REASON_CONTAINER_LAUNCH_FAILED"), (29, "REASON_TASK_HEALTH_CHECK_STATUS_UPDATED"),
    (34, "REASON_AGENT_DRAINING")])), (11, "uuid", Bytes),
    (13, "container_status", CONTAINER_STATUS),
]);
const CONTAINER_STATUS: FieldType = Message(&[
    (1, "network_infos", List(&NETWORK)), (4, "container_id", ID),
]);
