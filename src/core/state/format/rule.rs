//! The rules that formats have added, each with its first format.
//!
//! Code asks for a rule, never for a format's number. A released rule never moves to another
//! format, since old logs have to be applied as they were. Up to `FORMAT_MIN`, a rule stays only if
//! `apply` asks for it.

/// Defines [`Rule`] from the rules of each format.
macro_rules! rules {
    ($($format:literal => { $($(#[$doc:meta])+ $rule:ident,)+ })+) => {
        /// A behaviour that holds from one format of the state on.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Rule {
            $($($(#[$doc])+ $rule,)+)+
        }

        impl Rule {
            /// The first format in which the rule holds.
            pub const fn format(self) -> u32 {
                match self {
                    $($(Self::$rule)|+ => $format,)+
                }
            }
        }
    };
}

impl Rule {
    /// Whether the rule holds in a cluster of this format.
    pub const fn applies_at(self, format: u32) -> bool {
        format >= self.format()
    }
}

rules! {
    // Release 0.2.0.
    2 => {
        /// An adopted allocation keeps the ID of its Mesos task.
        AdoptedMesosTasks,
        /// ZooKeeper's `exists` needs a permission of the znode's ACL.
        ZkExistsPermission,
        /// An import accepts all names and digests that ensembles have.
        ZkEnsembleData,
        /// The state stores projects, and a job has to be accepted by its project.
        Projects,
        /// A variable keeps its earlier revisions, also when it is deleted.
        VariableRevisions,
        /// The servers can serve Marathon's API.
        MarathonApi,
    }
    // Release 0.3.0.
    3 => {
        /// The work of a log entry is bounded, and the rest waits in a backlog.
        BoundedWork,
        /// Cluster time can be set, and a restore shifts the times of a snapshot that is ahead.
        SettableTime,
        /// A reason is stored as a value, not as a text.
        ReasonValues,
        /// Requests and the jobs that steps start carry their trace.
        Traces,
        /// A snapshot has each version of a workflow, and each specification of its attempts, once.
        SharedSnapshotWorkflows,
        /// The snapshot of one project has the state of its workflows.
        WorkflowsInProjectSnapshots,
        /// A refused restore keeps the uploaded snapshot.
        KeptUploads,
        /// A restore leaves out the tokens of another cluster's servers, and those that earlier
        /// restores have added are revoked.
        NoForeignServerTokens,
        /// A restore ends ZooKeeper's sessions, or keeps its tree.
        ZkRestores,
        /// An imported tree has its origin, the settings of its source, and a grace period for its
        /// sessions.
        ZkImportOrigin,
        /// An import keeps the system znodes as its source has them.
        ZkImportedSystemNodes,
        /// Roles and tokens can have `engine:job`, `overcommit:job`, and the permissions on alerts
        /// and topics.
        FinerPermissions,
        /// In a cluster with tokens, the names that projects could share have owners.
        NameOwners,
        /// The variables that steps need are checked when their job is submitted, and when a
        /// variable changes.
        CheckedStepVariables,
        /// In a project with a quota or defaults, Compose services get the reservations of job
        /// files.
        ComposeReservations,
        /// The state stores ACME's directory and the open orders.
        AcmeOrders,
        /// The number of a job's routes is limited.
        RouteLimit,
        /// A host name has HTTP routes or TLS passthrough, never both.
        ExclusivePassthrough,
        /// Images are pinned, and their checks are used.
        PinnedImages,
        /// A purge removes the anonymous volumes of a Compose service.
        AnonymousVolumes,
        /// A job with `restart` under `depends_on` restarts after an update of that dependency.
        DependencyRestarts,
        /// The exits and restarts of tasks are recorded, and make incidents.
        Incidents,
        /// A failed deployment notices a secret that was changed since the version to revert to.
        SecretsInReverts,
        /// The cells of a run and of a project, the runs that are kept or that start each other,
        /// and the texts in them are bounded.
        BoundedRuns,
        /// Expressions convert texts, read lists item by item, are quoted by their position in a
        /// script, and are filled into `working_dir`, `artifacts` and the values of a matrix, which
        /// is only evaluated if the step's condition holds.
        RevisedExpressions,
        /// Cleanup steps run after a cancel or a timeout.
        CleanupSteps,
        /// An attempt that succeeds after its timeout has failed.
        StrictTimeouts,
        /// An attempt that writes an output that its step does not declare gets a remark.
        UndeclaredOutputs,
        /// Later steps also get the artifacts of failed attempts.
        FailedArtifacts,
        /// Artifacts name their step, and replace those of the steps that it needs.
        OrderedArtifacts,
        /// A concurrency group keeps the lowest limit of its cells, and gives no place to a paused
        /// run.
        StrictConcurrencyGroups,
        /// A gate that is rejected fails, whatever its `otherwise` says.
        RejectedGates,
        /// A signal that comes before its gate is kept for it.
        EarlySignals,
        /// Steps that start the same batch job take turns.
        BatchJobTurns,
        /// A step only takes the result of the very run or version that it has started.
        OwnChildren,
        /// `set` of a step takes replicas as a text, and refuses keys that are unknown or that
        /// something else sets.
        CheckedSet,
        /// The retry of a run is refused if the run could not start, or would overlap another.
        CheckedRetries,
        /// The retry of a step keeps the cells that have succeeded.
        ContinuedRetries,
        /// Every run has a time, in the zone of its schedule if it has one.
        RunTimes,
        /// A schedule records the first time that it has missed, and can be backfilled.
        Backfills,
        /// A variable of any layer fires triggers.
        LayerTriggers,
        /// A run that a webhook starts follows the `overlap` of its trigger.
        WebhookOverlap,
        /// A trigger whose run is refused leaves a failed run with the reason.
        RefusedTriggers,
        /// What attempts spend is counted against budgets.
        Budgets,
    }
    // Release 0.4.0.
    4 => {
        /// Runs and new variables keep long whole numbers exact.
        ExactLongNumbers,
        /// A refusal keeps its reason as a value.
        RefusalReasons,
        /// An idempotency key belongs to the caller that has used it first.
        KeyOwners,
        /// Each project has a share of the cluster's limits.
        LimitShares,
        /// The last events of a project are kept when those of others would displace them.
        OlderEvents,
        /// The end of a deleted project is recorded, so that a new one of its name sees none of its
        /// history.
        DeletedProjects,
        /// A job has to be shared before another project can call it for `auth.forward`.
        SharedAuthJobs,
        /// A snapshot has each alert once.
        SharedSnapshotAlerts,
        /// A restore keeps topics, unless it is asked to replace them.
        RestoresKeepTopics,
        /// A restore keeps the progress of schedules, and what budgets have spent.
        RestoresKeepProgress,
        /// A restore keeps what the agents have last said about their nodes.
        RestoresKeepNodeSpecs,
        /// Volumes have records, which decide where their replicas and steps run, and they can be
        /// moved.
        VolumeRecords,
        /// The number of canaries grows with their share of the traffic.
        GrowingCanaries,
        /// The checks of a deployment can fail while it is paused.
        PausedChecks,
        /// Each receiver decides for itself whether an alert is inhibited.
        InhibitionByReceiver,
        /// The tasks of a framework wait for a lost node.
        FrameworkTasksWait,
        /// A source keeps commits with their runs, results and deployed values, and rolls back to a
        /// healthy one.
        SourceCommits,
        /// A topic charges the quota of the project that acts, and follows JetStream's rules of
        /// retention.
        RevisedTopics,
        /// The cluster's limits for topics and messages are shared among projects, and that for
        /// messages can be set.
        TopicLimits,
        /// A topic counts the messages that it has refused.
        RefusedMessages,
        /// Events and messages pass the time of a run on to the runs that they start.
        PassedTimes,
        /// A step notices that the run that it has started has skipped an approval.
        SkippedApprovals,
        /// A learned estimate is bounded by the budgets, and is dropped when its step changes.
        BoundedEstimates,
        /// Some failed runs and attempts are kept beyond the limits for old ones.
        OlderFailedRuns,
    }
    // Release 0.5.0.
    5 => {
        /// A request that has succeeded is refused if another caller repeats it with the same
        /// idempotency key.
        KeysAcrossCallers,
        /// The state stores a digest of the log entries that have led to it.
        LogDigest,
        /// A backup keeps the snapshots of other clusters and of an earlier retention until that is
        /// accepted, records what it removes, and can keep weekly, monthly and yearly snapshots.
        GuardedExpiry,
        /// A backup has settings for single volumes and commands, its runs record changed files, and
        /// a retry completes the run before it.
        BackupParts,
        /// After a recovery or a restore, a copy is used only when its node has listed it, and no
        /// unknown move has sent it elsewhere.
        CopyHandovers,
        /// Copies have a history, by which one that returns is withheld, and an equal identity on
        /// two nodes is not taken for the same directory.
        CopyHistory,
        /// A replica waits where it is not sure to get its data, and a job gets a second copy beside
        /// one that is pinned to another node.
        StrictCopyChoice,
        /// An operator can choose among the copies of a volume, and refusals name that command.
        ChosenCopies,
        /// A move is undone if no task can start on its new node, and keeps its old copies until its
        /// services have been ready.
        UndoneMoves,
        /// An outdated copy stays whole until the switch of a move back, unless that is asked to
        /// overwrite it.
        StagedCopies,
        /// A move can be for an anonymous volume, and a drain that moves volumes evicts no replica
        /// that may have files in one. Their node is also recorded when a replica returns to it.
        AnonymousMoves,
        /// A purged job ties no volume of another job into a move, and the refusal of a move names
        /// the links to its cause.
        MoveTies,
        /// The state stores the volumes with data that a version has replaced by empty storage.
        DroppedVolumes,
        /// A mount can have `writers: exclusive`, agents' reports have the databases in volumes, the
        /// records have their holders, and agents get new orders when `writers` changes.
        SingleWriters,
        /// A check can have `host` and `headers`, and agents get new orders when `expose` changes the
        /// host name for checks or scrapes.
        CheckHosts,
        /// A copy has the last mark of its agent, and is replaced while that agent lacks it.
        CopyMarks,
        /// Several jobs can be submitted and undone as one release, and a successor waits for the
        /// routes of a job that leaves.
        JobReleases,
        /// Restores, uploads, removals and recoveries of volumes are records, which keep everything
        /// else off their volumes.
        VolumeOperations,
        /// The state records the authors of standing orders, and a project's backup is suspended
        /// when its author has lost the token or a permission.
        OrderAuthors,
        /// The state records what restores have paused, and whether the cluster is a rehearsal.
        RestorePauses,
        /// A version records its submission, a rollback waits for no batch job, and the versions
        /// that wait for one are withdrawn when it goes back.
        Migrations,
        /// A preview applies its commit again when its domain or its setting for schedules changes,
        /// and loses the copied secrets that it no longer gets.
        PreviewSettings,
        /// A trigger with `all_of` also starts a run for each time that backfills have completed.
        BackfilledParents,
        /// Replacing a failed allocation with another version does not count as a restart.
        RestartsOfOneVersion,
        /// A restart begins a replica's time of being ready again, also between two ready reports.
        ReadySinceRestart,
        /// The refusal of a full topic names the subscription that keeps its messages, or else
        /// `max_msgs` if that is the limit. That of a large message names its limit.
        LaggingSubscriptions,
        /// Only a commit with an effect ends a hold or a revert, a run of an earlier commit does not
        /// deploy over a later one, a release counts as healthy by how it was left, and each put of
        /// a source polls.
        CommitEffects,
        /// A job that is started again makes up for no time of its schedules during its stop.
        StoppedSchedules,
        /// Each project has a share of the service ports that are chosen.
        PortShares,
        /// A request that may only create is refused if its name exists.
        CreateOnly,
    }
    // Release 0.6.0.
    6 => {
        /// Having all permissions includes those on images, and the custom roles and tokens that had
        /// all others gain them.
        AllPermissions,
        /// The stored reply to a refused request has its code and reason, and no sentence.
        RefusalValues,
        /// A service that writes to a directory of the host is updated stop-first by default.
        HostData,
        /// Services and system jobs with the earlier default of 50 reschedules have no limit.
        EndlessReschedules,
        /// A migration that is removed by a release or a source finishes the runs that have started.
        FinishedMigrations,
        /// A batch job or a step without retries waits for its lost node, and then fails.
        SingleRuns,
        /// A replica is placed on the node with its data also if that is degraded or on probation.
        StartsWithData,
        /// An imported znode whose owner is a session of its source is ephemeral, also if the session's ID
        /// has the bits of a TTL.
        ZkSessionOwners,
        /// Revoking a token ends its role bindings and its memberships in projects.
        RevokedRoles,
        /// The state records the sessions of browsers that have logged out.
        EndedSessions,
        /// A preview gets the variables of another project only if its source asks for that.
        PreviewVariables,
        /// A changed file gets `pipefail` in its scripts, and HTTPS for its routes with `auth`.
        FileDefaults,
        /// Roles and tokens can have `reveal:job`.
        RevealedJobs,
        /// A release is not undone automatically onto an empty volume, or across a changed network.
        CheckedUndos,
        /// A release records its whole application and its checkout, and can be undone by default or
        /// returned to. Workflows with triggers run the live release's version, with its images.
        WholeReleases,
        /// The services and system jobs of a rehearsal's snapshot start only on request.
        PausedServices,
        /// A replica of a service stays with the host paths and anonymous volumes that have its data.
        DataHomes,
        /// No revert or restore takes a service to a volume that lacks its later writes.
        OlderVolumes,
        /// A batch job or a step gets the files of a running database read-only.
        GuardedDatabases,
        /// A mount can have `move: manual`.
        ManualMoves,
        /// The copies of named volumes have stamps, and their moves are numbered.
        DataStamps,
    }
}
