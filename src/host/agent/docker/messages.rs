//! Recognizes the error texts of Docker, Podman, registries and credential helpers, which have no
//! codes for these causes. No other code reads those texts.

/// Why a pull has failed.
#[derive(Debug, Clone, Copy)]
pub(super) enum PullFailure {
    /// The image has no variant for this architecture.
    Architecture,
    Absent,
    /// The registry wants other credentials, or hides that the image does not exist.
    Denied,
    RateLimit,
    DiskFull,
    Unreachable,
}

/// Engines and registries describe the same few causes in many ways. The first match counts.
const PULL_FAILURES: [(&[&str], PullFailure); 7] = [
    (&["no matching manifest"], PullFailure::Architecture),
    (
        &["manifest unknown", "name unknown", "not found: manifest", "manifest for "],
        PullFailure::Absent,
    ),
    (&["no basic auth", "unauthorized", "denied", "authentication required"], PullFailure::Denied),
    (&["toomanyrequests", "too many requests"], PullFailure::RateLimit),
    (&["no space left"], PullFailure::DiskFull),
    (
        &[
            "no such host",
            "connection refused",
            "i/o timeout",
            "timeout exceeded",
            "deadline exceeded",
            "unreachable",
            "dial tcp",
            "lookup ",
        ],
        PullFailure::Unreachable,
    ),
    // From engines with containerd's image store.
    (&[": not found"], PullFailure::Absent),
];

/// Parts of what older Docker, newer Docker and Podman answer if no subnet is free.
const NO_SUBNET: [&str; 3] =
    ["address pool among the defaults", "have been fully subnetted", "could not find free subnet"];

/// Parts of the errors of a host's network that no job file causes, in lower case.
const NETWORK_FAULTS: [&str; 4] = [
    "no available ipv4 addresses on this network",
    "could not find an available, non-overlapping ipv4 address pool",
    "all predefined address pools have been fully subnetted",
    "iptables failed: ",
];

fn has_any(text: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| text.contains(part))
}

/// The cause of a failed pull, if it is a known one.
pub(super) fn pull_failure(text: &str) -> Option<PullFailure> {
    let lower = text.to_ascii_lowercase();
    PULL_FAILURES.iter().find(|(parts, _)| has_any(&lower, parts)).map(|(_, failure)| *failure)
}

/// Whether the output of a load says that the image can't run; containerd's store reports success.
pub(super) fn is_unpack_failure(text: &str) -> bool {
    text.contains("Error unpacking")
}

/// Whether a response with status 404 is about an image.
pub(super) fn is_missing_image(text: &str) -> bool {
    text.to_ascii_lowercase().contains("no such image")
}

/// Whether a response with status 404 is about the container, not about a path in it.
pub(super) fn is_missing_container(text: &str) -> bool {
    text.contains("No such container")
}

/// Whether a network was not created because no subnet is free.
pub(super) fn is_out_of_subnets(text: &str) -> bool {
    has_any(text, &NO_SUBNET)
}

/// Whether the kernel has not frozen a container's processes; another attempt may work.
pub(super) fn is_freeze_failure(text: &str) -> bool {
    text.contains("unable to freeze")
}

/// Whether runc's own process has died before it could run the container's command, which happens
/// now and then on a busy host.
pub(super) fn has_runtime_died(text: &str) -> bool {
    text.contains("OCI runtime create failed") && text.contains("init-p: connection reset by peer")
}

/// Whether Podman has refused a container because it has no init program.
pub(super) fn is_missing_init(text: &str) -> bool {
    has_any(text, &["container-init binary not found", "lookup init binary"])
}

/// Whether the output of a credential helper says that it has no credentials for the registry.
pub(super) fn has_no_credentials(output: &str) -> bool {
    output.contains("credentials not found")
}

/// Whether a start has failed because of the host's addresses or its packet filter.
pub(crate) fn is_network_fault(text: &str) -> bool {
    let lower = text.to_lowercase();
    // Errors about the command repeat it.
    let is_of_engine = !has_any(&lower, &["exec: ", "(os error "]);
    is_of_engine && has_any(&lower, &NETWORK_FAULTS)
}

/// Whether the engine has refused a container because its host lacks this path.
pub(super) fn is_missing_source(text: &str, path: &str) -> bool {
    text.trim_end().ends_with(&format!("bind source path does not exist: {path}"))
        || text.contains(&format!("statfs {path}: no such file or directory"))
}
