//! The built-in alert rules. Each is a function that lists the conditions that hold now.
//!
//! Most read only the state, so they need no measurements and give the same answer on a new leader.
//! A rule's only memory is its firing alerts, which are in the state too. Start at `RULES`;
//! `evaluator` decides when each runs.

mod automation;
mod backups;
mod budgets;
mod cluster;
mod condition;
mod dropped_volumes;
mod evaluator;
mod images;
mod jobs;
mod measured;
mod outdated_values;
mod releases;
mod returned_copies;
mod shares;
mod topics;
#[cfg(test)]
mod tests;

pub(crate) use self::automation::RECEIVER_FAILING;
use self::automation::RULE_FAILING;
pub use self::condition::Condition;
use self::condition::RuleInput;
pub use self::evaluator::BuiltinEvaluator;
use crate::model::time::Millis;

/// The alert about a clone. For an agent, its label `instance` is the node.
pub const HOST_CLONED: &str = "HostCloned";

/// A built-in rule.
#[derive(Debug, Clone, Copy)]
pub struct BuiltinRule {
    /// The `alertname` of its alerts.
    pub name: &'static str,
    /// `page` or `warning`.
    pub severity: &'static str,
    /// How long a condition has to hold before it fires, like `for`.
    pub hold: Millis,
    /// When it fires.
    pub about: &'static str,
    pub on_by_default: bool,
    source: RuleSource,
}

#[derive(Debug, Clone, Copy)]
enum RuleSource {
    State(fn(&RuleInput) -> Vec<Condition>),
    Remote(RemoteCheck),
}

/// A check that needs more than the state, mostly answers of other servers.
#[derive(Debug, Clone, Copy)]
enum RemoteCheck {
    Servers,
    ServerFaults,
    OtherClusters,
    OldServers,
    Clones,
    Disks,
    Certificates,
    Proxies,
    LostImages,
    ImageCopies,
}

const fn warning(
    name: &'static str,
    hold_secs: u64,
    source: RuleSource,
    about: &'static str,
) -> BuiltinRule {
    let hold = Millis::from_secs(hold_secs);
    BuiltinRule { name, severity: "warning", hold, about, on_by_default: true, source }
}

const fn page(
    name: &'static str,
    hold_secs: u64,
    source: RuleSource,
    about: &'static str,
) -> BuiltinRule {
    BuiltinRule { severity: "page", ..warning(name, hold_secs, source, about) }
}

/// All built-in rules.
pub const RULES: &[BuiltinRule] = {
    use RuleSource::{Remote, State};
    &[
        page("NodeLost", 0, State(cluster::lost_nodes), "a node is lost"),
        page("ServerDown", 20, Remote(RemoteCheck::Servers), "a server does not answer the leader"),
        page(
            "ServerFailing",
            5,
            Remote(RemoteCheck::ServerFaults),
            "a server runs, but its disk completes no write, or the others can't call it",
        ),
        page(
            "OtherClusterFound",
            0,
            Remote(RemoteCheck::OtherClusters),
            "an address of --join belongs to another cluster",
        ),
        page(
            "OldServerFound",
            0,
            Remote(RemoteCheck::OldServers),
            "a server from before a recovery has run again",
        ),
        page(
            HOST_CLONED,
            0,
            Remote(RemoteCheck::Clones),
            "an agent or a proxy on a clone of its host is refused",
        ),
        page(
            "ManyNodesLost",
            0,
            State(cluster::many_lost_nodes),
            "over half of five or more nodes were lost at once",
        ),
        page(
            "CrashLoop",
            0,
            State(jobs::crash_loops),
            "a replica has failed 3 times in 10 minutes",
        ),
        page(
            "VolumeMissing",
            5,
            State(jobs::missing_volumes),
            "a job waits for a volume whose data is gone",
        ),
        warning(
            "VolumeDropped",
            0,
            State(dropped_volumes::unused_data),
            "no job mounts a volume any more that an existing job has written to",
        ),
        warning(
            "VolumeMoveFailed",
            0,
            State(jobs::failed_moves),
            "the move of a volume has failed, or makes no progress",
        ),
        warning(
            "VolumeCopyReturned",
            5,
            State(returned_copies::unchosen),
            "a copy of a volume is back after its jobs have continued without it, or a forgotten move \
             may have left it outdated",
        ),
        page(
            "ImageLost",
            0,
            Remote(RemoteCheck::LostImages),
            "no server has a pushed image that is in use, or the newest of its name",
        ),
        warning(
            "ImageCopiesMissing",
            120,
            Remote(RemoteCheck::ImageCopies),
            "a pushed image has fewer copies than it should",
        ),
        page("BackupFailed", 0, State(backups::failed), "the last run of a backup has failed"),
        warning(
            "BackupLate",
            0,
            State(backups::late),
            "a backup has had no successful run since its time",
        ),
        page(
            "BackupSuspended",
            0,
            State(backups::suspended),
            "the author of a project's backup has lost the token or a permission",
        ),
        page(
            "BackupDataLost",
            0,
            State(backups::data_lost),
            "a backup has saved a volume that has lost most of its data",
        ),
        warning(
            "BackupShared",
            0,
            State(backups::shared),
            "another cluster writes to the repository of a backup",
        ),
        warning(
            "BackupExpiryHeld",
            0,
            State(backups::expiry_held),
            "expired snapshots stay, and fill the target",
        ),
        warning(
            "BackupFilesChanged",
            0,
            State(backups::files_changed),
            "files changed while a live backup read them",
        ),
        warning("OutOfMemory", 0, State(jobs::oom_kills), "a task was killed for memory"),
        page("JobDown", 30, State(jobs::down), "a service or system job has no ready replica"),
        warning(
            "JobDegraded",
            60,
            State(jobs::degraded),
            "a third or more of a job's replicas are not ready",
        ),
        page(
            "ProxyDown",
            10,
            State(automation::lost_proxies),
            "a proxy is lost, or a service's last one has left",
        ),
        warning(
            "ProxyTooOld",
            10,
            State(automation::old_proxies),
            "the servers refuse the reports of a proxy because of its release",
        ),
        warning(
            "NodeDegraded",
            30,
            State(automation::degraded_nodes),
            "a node gets no new work because of a fault of its host",
        ),
        page(
            "NetworkFailing",
            30,
            State(automation::failing_networks),
            "a node fails its test of cluster networks",
        ),
        page(
            RECEIVER_FAILING,
            60,
            State(automation::failing_receivers),
            "notifications to a receiver fail",
        ),
        warning(
            RULE_FAILING,
            60,
            State(automation::failing_rules),
            "a rule fails, or has incomplete data",
        ),
        warning(
            "AutoscalerWaiting",
            30,
            State(automation::waiting_autoscalers),
            "a service can't scale down for lack of measurements",
        ),
        warning(
            "CheckInconclusive",
            30,
            State(automation::inconclusive_checks),
            "a check has paused a deployment",
        ),
        page(
            "PoolHalted",
            0,
            State(automation::halted_pools),
            "a pool stops no node because too many are lost",
        ),
        warning(
            "PoolFailing",
            60,
            State(automation::failing_pools),
            "a pool is paused, its provider fails, or a node does not join or stop",
        ),
        warning("ReplicasUnplaced", 60, State(jobs::unplaced), "no node can take a replica"),
        warning(
            "DeploymentStuck",
            30,
            State(jobs::stuck_deployments),
            "a deployment is past its deadline, or has failed without a revert",
        ),
        warning(
            "ValueOutdated",
            0,
            State(outdated_values::jobs),
            "a job runs on an earlier secret or variable, since the deployment of the current one did not succeed",
        ),
        warning(
            "RemovalLeftUndone",
            0,
            State(releases::removals_left_undone),
            "a release has ended without stopping a job that was to leave with it",
        ),
        warning(
            "ReleaseNotUndone",
            0,
            State(releases::refused_undos),
            "a release has failed, and its automatic undo was refused",
        ),
        warning(
            "TriggerPaused",
            0,
            State(jobs::paused_triggers),
            "a trigger is paused after failed runs",
        ),
        warning("BudgetWarning", 0, State(budgets::warnings), "a budget has reached a threshold"),
        warning("BudgetExhausted", 0, State(budgets::exhausted), "a budget has stopped a step"),
        warning(
            "TopicBacklogOld",
            0,
            State(topics::old_backlogs),
            "a message has waited for 15 minutes",
        ),
        warning(
            "TopicDeadLetters",
            0,
            State(topics::dead_letters),
            "a subscription has dead letters",
        ),
        warning(
            "TopicNearlyFull",
            60,
            State(topics::nearly_full),
            "a topic that refuses when it is full is at 80%",
        ),
        warning(
            "TopicQuotaNearlyFull",
            60,
            State(topics::nearly_full_projects),
            "a project has used 80% of its bytes for messages",
        ),
        warning(
            "TopicRefusedMessages",
            0,
            State(topics::refusing),
            "a topic has not stored a message",
        ),
        warning(
            "TopicUnavailable",
            300,
            State(topics::unavailable),
            "a job's topic or grant is missing",
        ),
        warning("ScheduledRunFailed", 0, State(jobs::failed_runs), "a scheduled run has failed"),
        warning(
            "ScheduledRunMissed",
            300,
            State(jobs::missed_runs),
            "a scheduled run was skipped, or waits for an earlier one",
        ),
        page(
            "ProxyErrors",
            30,
            Remote(RemoteCheck::Proxies),
            "5% of a job's responses in 5 minutes, and at least 10, are 5xx",
        ),
        warning(
            "SourceFailing",
            300,
            State(cluster::failing_sources),
            "a source can't read its repository, apply its commit or prune, its work has failed, or it was revoked",
        ),
        warning("QuotaReached", 60, State(cluster::reached_quotas), "a project's quota is used up"),
        warning(
            "SharedLimitFillingUp",
            0,
            State(shares::filling_up),
            "a limit of the whole cluster is close to holding projects to their shares",
        ),
        page(
            "DiskFillingUp",
            120,
            Remote(RemoteCheck::Disks),
            "a disk of a node or server is almost full, or will be full within 12 hours",
        ),
        warning(
            "CertificateExpiring",
            0,
            Remote(RemoteCheck::Certificates),
            "a certificate expires within 14 days",
        ),
        warning(
            "CertificateOrderFailing",
            0,
            State(cluster::failing_orders),
            "an ACME order has failed 3 times in a row",
        ),
        warning(
            "MigrationStalled",
            30,
            State(cluster::stalled_migrations),
            "a migration from ZooKeeper has stopped, or has had no contact for a minute",
        ),
        warning(
            "SnapshotOld",
            7200,
            State(cluster::old_snapshot),
            "no snapshot was saved for a day",
        ),
        BuiltinRule {
            on_by_default: false,
            ..warning("Anomaly", 0, State(jobs::anomalies), "a service has an ongoing anomaly")
        },
    ]
};
