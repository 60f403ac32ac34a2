//! The release that a server reports, and the rules that each release has added.

use crate::format::{FORMAT, Rule, release};

/// The released formats, each with its rules.
const RELEASED: &[(u32, &str)] = &[
    (
        2,
        "JobKeysOfFormat2 AdoptedMesosTasks RequestsInParts ZkSasl ZkExistsPermission
        ZkEnsembleData ZkCorrections Access CustomRoles Secrets Certificates Projects Policies
        VariableLayers VariableRevisions Workflows MarathonApi",
    ),
    (
        3,
        "JobKeysOfFormat3 BoundedWork SettableTime ReasonValues Traces SharedSnapshotWorkflows
        SnapshotRecords WorkflowsInProjectSnapshots KeptUploads NoForeignServerTokens ZkRestores
        ZkImportOrigin ZkImportedSystemNodes DeclaredAccess FinerPermissions GroupsSeparator
        ForbidPolicies NameOwners ProjectTemplates LayerReservations CheckedStepVariables
        ComposeReservations AcmeOrders RouteLimit ExclusivePassthrough RouteSharing PinnedImages
        AnonymousVolumes DependencyRestarts TaskDetails Incidents DeploymentChecks
        SecretsInReverts Resizing Autoscaling Pools Alerts Anomalies Notifications ClusterNetworks
        Frameworks MesosMasters Sources Topics BoundedRuns RevisedExpressions CleanupSteps
        StrictTimeouts UndeclaredOutputs FailedArtifacts OrderedArtifacts StrictConcurrencyGroups
        RejectedGates EarlySignals BatchJobTurns OwnChildren CheckedSet CheckedRetries
        ContinuedRetries RunTimes Backfills LayerTriggers WebhookOverlap RefusedTriggers StepCache
        Budgets",
    ),
    (
        4,
        "JobKeysOfFormat4 ExactLongNumbers RefusalReasons ReportKinds NodeFaults KeyOwners
        LimitShares OlderEvents DeletedProjects SharedAuthJobs RoleExtension SharedSnapshotAlerts
        RestoresKeepTopics RestoresKeepProgress RestoresKeepNodeSpecs VolumeRecords VolumeBackups
        ProxyRecords ServiceAddresses LostNodeKeys GrowingCanaries PausedChecks ScalingGaps
        ReceiverOptions NotificationFilters InhibitionByReceiver PartialDeliveries
        FrameworkUpdates FrameworkTasksWait Releases WaitingSyncs SourceMakers SourceOptions
        RevisedTopics TopicLimits RefusedMessages DiscardedDeadLetters JetStreamRules PassedTimes
        SkippedApprovals BoundedEstimates OlderFailedRuns",
    ),
];

#[test]
fn a_released_format_keeps_its_rules() {
    for (format, expected) in RELEASED {
        let rules = Rule::ALL.iter().filter(|rule| rule.format() == *format);
        let names: Vec<_> = rules.map(|rule| format!("{rule:?}")).collect();
        assert_eq!(names, expected.split_whitespace().collect::<Vec<_>>(), "format {format}");
    }
    assert_eq!(Rule::ALL.iter().map(|rule| rule.format()).max(), Some(FORMAT));
}

#[test]
fn the_format_distinguishes_the_two_releases_that_report_the_same_version() {
    let reports = [("0.1.0", 1), ("0.1.0", 2), ("0.3.0", 2)];
    let releases = reports.map(|(version, format)| release(version.to_owned(), format));
    assert_eq!(releases, ["0.1.0", "0.2.0", "0.3.0"]);
}
