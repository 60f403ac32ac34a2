//! The released formats, as their releases write and apply them. Each scenario has three files in
//! `tests/golden/format-N`, which never change:
//!
//! - `NAME.log`: its log entries, each after its length;
//! - `NAME.txt`: for each entry the reply, and digests of its events and of the snapshot after it;
//!   from format 3 on also its work, which decides where a log entry ends;
//! - `NAME.snapshot`: the last snapshot.
//!
//! The logs of `format_2` and `format_3` are also applied to a state of each later released format,
//! which has only their `NAME.txt`.

mod format_2;
pub(super) mod format_3;
pub(super) mod format_4;
mod log;
mod rules_4;

use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};

use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use self::format_2::{json, provider, put_secret, secret, token};
use self::log::*;
use super::golden::golden;
use super::*;
use crate::jobfile::{self, Format};
use crate::model::access::{
    ApiToken, Authority, Digest, IssuedCertificate, JoinToken, MemberId, MemberRole, Permission,
    Role,
};
use crate::model::backup::{BackupId, BackupSpec, CopyBackup};
use crate::model::capability::Capabilities;
use crate::model::certificate::{
    AcmeAccount, Certificate, CertificateOrigin, IssuanceFailure, RawBytes,
};
use crate::model::expression::Value;
use crate::model::issuer::{AuthMethod, Issuer, OidcProvider, TokenHolder, User};
use crate::model::marathon::{
    self as app, AnonymousRequest, Declaration, DeploymentPlan, FormerVersion, Group, PlanAction,
};
use crate::model::ownership::{ClusterName, NameKind};
use crate::model::policy::{ImageScanner, Policy, PolicyCheck, PolicyRule, ScanVerdict};
use crate::model::project::SettingsPatch;
use crate::model::quota::{Measure, Quota};
use crate::model::role::{CustomRole, RoleBinding};
use crate::model::secret::{SecretId, SecretVersion};
use crate::model::source::SourceId;
use crate::model::topic::Settlement;
use crate::model::variable::Layer;
use crate::model::volume::{VolumeId, VolumeIdentity};
use crate::model::work::WorkMeter;
use crate::state::access::AccessChange;
use crate::state::alerts::AlertChange;
use crate::state::autoscale::ScalingAction;
use crate::state::backups::BackupAction;
use crate::state::budgets::BudgetChange;
use crate::state::certificates::CertificateChange;
use crate::state::checks::StepDecision;
use crate::state::frameworks::FrameworkChange;
use crate::state::marathon::{
    JobWrite, MarathonChange, MarathonDeploy, TargetVersion, VersionDeclaration,
};
use crate::state::mesos_masters::MesosMasterChange;
use crate::state::networks::NetworkEdit;
use crate::state::notifications::NotificationChange;
use crate::state::ownership::NameAction;
use crate::state::policies::PolicyChange;
use crate::state::pools::PoolChange;
use crate::state::projects::ProjectChange;
use crate::state::proxies::ProxyChange;
use crate::state::roles::RoleChange;
use crate::state::runs::{HookSecret, RunChange, RunSelection, RunVerb};
use crate::state::secrets::{Resealed, SecretChange};
use crate::state::sources::{PreviewStep, SourceAction, SyncFence, SyncStep, WriteAction};
use crate::state::topics::{TopicChange, TopicOp};
use crate::state::variables::{VariableChange, VariableEdit};
use crate::state::volumes::{
    CopyId, FoundVolume, MoveChange, MoveStep, OperationChange, OperationStep, VolumeChange,
    VolumeListing,
};
use crate::state::znodes::{ZkExisting, ZkImportStep};

type WriteLog = fn(&mut Log);

/// A log, and the state that it is applied to.
struct Scenario {
    name: &'static str,
    write: WriteLog,
    log_format: u32,
    state_format: u32,
}

impl Scenario {
    fn log(&self) -> String {
        format!("format-{}/{}.log", self.log_format, self.name)
    }

    fn transcript(&self) -> String {
        format!("format-{}/{}.txt", self.state_format, self.name)
    }

    fn snapshot(&self) -> Option<String> {
        let is_own = self.log_format == self.state_format;
        is_own.then(|| format!("format-{}/{}.snapshot", self.state_format, self.name))
    }
}

fn scenarios() -> impl Iterator<Item = Scenario> {
    let all = [
        (&format_2::SCENARIOS[..], 2, 2),
        (&format_2::SCENARIOS[..], 2, 3),
        (&format_2::SCENARIOS[..], 2, 4),
        (&format_3::SCENARIOS[..], 3, 3),
        (&format_3::SCENARIOS[..], 3, 4),
        (&format_4::SCENARIOS[..], 4, 4),
        (&rules_4::SCENARIOS[..], 3, 3),
        (&rules_4::SCENARIOS[..], 4, 4),
    ];
    all.into_iter().flat_map(|(logs, log_format, state_format)| {
        logs.iter().map(move |&(name, write)| Scenario { name, write, log_format, state_format })
    })
}

/// One example of each variant that was added after the last released format.
pub(super) fn later_commands() -> Vec<Command> {
    let name = || "n1".parse().unwrap();
    let capabilities = Capabilities::of_agent();
    let backup = BackupId { project: Default::default(), name: "nightly".parse().unwrap() };
    let mark = Some(crate::state::volumes::ListedMark::Newest(1));
    let others = vec![
        format_4::listing("n1", 0, vec![FoundVolume { mark, ..format_4::found("data", "1") }]),
        Command::SetNodeCapabilities { node: name(), version: "0.5.0".into(), capabilities },
        ProxyChange::SetCapabilities(name(), Some(Capabilities::of_proxy())).into(),
        ProxyChange::SetUnresolved { node: name(), host: "n1".into(), proxies: Vec::new() }.into(),
        Command::MarkTime { confirms: Some(Timestamp(1)), started_at: None },
        MoveChange::Survey { node: name(), since: Timestamp(1), survey: Default::default() }.into(),
        VolumeChange::AnonymousRemoved {
            job: "db".parse().unwrap(),
            replica: 0,
            target: "/d".into(),
        }
        .into(),
        Command::ChangeAccess(Box::new(AccessChange::RecordCertificate {
            member: MemberId { role: MemberRole::Agent, name: "n1".to_owned() },
            issue: 1,
            certificate: IssuedCertificate { key: Digest([1; 32]), expires_at: Timestamp(1) },
        })),
        Command::ChangeRuns(Box::new(crate::state::runs::RunChange::StartAlone {
            job: "web".parse().unwrap(),
            by: "ann".into(),
        })),
        Command::ChangeRuns(Box::new(crate::state::runs::RunChange::MarkSucceeded {
            job: "web".parse().unwrap(),
            by: "ann".into(),
        })),
        Command::ResumeRestore,
        SecretChange::RemoveUnchanged { id: secret("login", "shop"), version: 1 }.into(),
        super::sources::leave(),
        super::sources::read_head(),
        VolumeChange::NodesConfirmed.into(),
        VolumeChange::Chosen(crate::state::volumes::CopyChoice {
            project: Default::default(),
            node: name(),
            copies: vec![crate::model::volume::VolumeId { name: "data".into(), is_process: false }],
            jobs: Default::default(),
            scope: Default::default(),
        })
        .into(),
        MoveChange::Step { id: 1, epoch: 1, step: MoveStep::Undo("no program".into()) }.into(),
        MoveChange::Step { id: 1, epoch: 1, step: MoveStep::SwitchBack }.into(),
        MoveChange::Step {
            id: 1,
            epoch: 1,
            step: MoveStep::MarkedSwitch(Default::default(), Vec::new()),
        }
        .into(),
        BackupAction::Compared { run: 1, open: vec![Default::default()], repaired: Vec::new() }
            .on(&backup),
        BackupAction::AcceptLoss("data".into()).on(&backup),
        BackupAction::Suspend.on(&backup),
        BackupAction::AcceptExpiry.on(&backup),
        BackupAction::Counted { run: 1, census: Default::default() }.on(&backup),
        BackupAction::Wrote { run: 1, snapshot: "a".into() }.on(&backup),
        BackupAction::Uncount("a".into(), Default::default()).on(&backup),
    ];
    [
        others,
        super::volumes::operation_changes(),
        super::images::examples(),
        super::topics::subject_changes(),
        super::networks::replica_changes(1, 1, 2),
        super::networks::command_changes(1, 1),
        super::job_releases::examples(),
    ]
    .concat()
}

#[test]
fn commands_are_encoded_as_released() {
    for scenario in scenarios() {
        if scenario.log_format == scenario.state_format {
            let mut log = Log::new(scenario.state_format);
            (scenario.write)(&mut log);
            golden(&scenario.log(), &log.bytes);
        }
        if std::env::var_os("ORCH_UPDATE_GOLDEN").is_some() {
            let (transcript, state) = replay(&scenario, |state| state);
            golden(&scenario.transcript(), transcript.as_bytes());
            if let Some(name) = scenario.snapshot() {
                golden(&name, &bytes_of(&state));
            }
        }
    }
}

#[test]
fn released_entries_are_applied_as_released() {
    assert_replays(|state| state);
}

/// A server that starts from a snapshot has to derive its indexes again.
#[test]
fn released_entries_are_applied_as_released_after_each_snapshot() {
    assert_replays(|state| snapshot::read(&mut bytes_of(&state).as_slice()).unwrap());
}

#[test]
fn limits_are_applied_as_released() {
    for format in [3, 4] {
        let mut results = String::new();
        for (name, write) in rules_4::LONG_SCENARIOS {
            let mut log = Log::new(format);
            write(&mut log);
            let bytes = bytes_of(&log.state);
            let read = snapshot::read(&mut bytes.as_slice()).unwrap();
            assert_eq!(read.checksum(), log.state.checksum(), "{name} is read differently");
            let digest = xxh3_64(&bytes) as u32;
            writeln!(results, "{name} snapshot={digest:08x} work={}", log.work).unwrap();
        }
        golden(&format!("format-{format}/limits.txt"), results.as_bytes());
    }
}

#[test]
fn every_variant_has_a_pinned_example() {
    assert!(format_3::examples().iter().all(|command| command.format() == 3));
    assert!(format_4::examples().iter().all(|command| command.format() == 4));
    let later = later_commands();
    assert!(later.iter().all(|command| command.format() > 4), "pin it instead");
    let mut found: BTreeSet<String> = later.iter().flat_map(variants_in).collect();
    for scenario in scenarios() {
        let transcript = text(&scenario.transcript());
        for ((_, request), line) in entries(&scenario.log()).iter().zip(transcript.lines()) {
            assert!(request.command.format() <= scenario.log_format, "{line}");
            if scenario.state_format == 4 && line.ends_with(" ok") {
                found.extend(variants_in(&request.command));
            }
        }
    }
    let all = [
        variants_of::<Command>(),
        variants_of::<AccessChange>(),
        variants_of::<CertificateChange>(),
        variants_of::<RunChange>(),
        variants_of::<RunVerb>(),
        variants_of::<ProjectChange>(),
        variants_of::<PolicyChange>(),
        variants_of::<PolicyCheck>(),
        variants_of::<VariableEdit>(),
        variants_of::<MarathonChange>(),
        variants_of::<SecretChange>(),
        variants_of::<RoleChange>(),
        variants_of::<ZkImportStep>(),
        variants_of::<NameAction>(),
        variants_of::<AlertChange>(),
        variants_of::<BudgetChange>(),
        variants_of::<FrameworkChange>(),
        variants_of::<MesosMasterChange>(),
        variants_of::<NetworkEdit>(),
        variants_of::<NotificationChange>(),
        variants_of::<PoolChange>(),
        variants_of::<ScalingAction>(),
        variants_of::<StepDecision>(),
        variants_of::<SourceAction>(),
        variants_of::<SyncStep>(),
        variants_of::<PreviewStep>(),
        variants_of::<WriteAction>(),
        variants_of::<TopicChange>(),
        variants_of::<TopicOp>(),
        variants_of::<Settlement>(),
        variants_of::<VolumeChange>(),
        variants_of::<MoveChange>(),
        variants_of::<MoveStep>(),
        variants_of::<OperationChange>(),
        variants_of::<OperationStep>(),
        variants_of::<BackupAction>(),
        variants_of::<ProxyChange>(),
        variants_of::<crate::state::releases::ReleaseChange>(),
        variants_of::<crate::state::ImageChange>(),
    ];
    let missing: Vec<_> = all.iter().flatten().filter(|name| !found.contains(*name)).collect();
    assert!(
        missing.is_empty(),
        "not accepted in a pinned log; add an example to later_commands for: {missing:?}"
    );
}

fn variant_name<T>(variant: &str) -> String {
    let variant = variant.replace(['_', '-'], "").to_lowercase();
    format!("{}::{variant}", std::any::type_name::<T>())
}

/// All variants of an enum, which serde lists when it meets an unknown one.
fn variants_of<T: DeserializeOwned + Debug>() -> Vec<String> {
    let unknown = serde::de::value::StrDeserializer::<serde::de::value::Error>::new("?");
    let message = T::deserialize(unknown).unwrap_err().to_string();
    let names: Vec<_> = message.split('`').skip(3).step_by(2).map(variant_name::<T>).collect();
    assert!(names.len() > 1, "{message}");
    names
}

fn variant<T: Debug>(value: &T) -> String {
    let text = format!("{value:?}");
    variant_name::<T>(text.split(|c: char| !c.is_alphanumeric()).next().unwrap())
}

/// The variant of a command, and those of the changes in it.
fn variants_in(command: &Command) -> Vec<String> {
    let mut all = vec![variant(command)];
    match command {
        Command::ChangeVolumes(change) => {
            all.push(variant(&**change));
            if let VolumeChange::Operation(change) = &**change {
                all.push(variant(change));
                if let OperationChange::Step { step, .. } = change {
                    all.push(variant(step));
                }
            }
            if let VolumeChange::Move(change) = &**change {
                all.push(variant(change));
                if let MoveChange::Step { step, .. } = change {
                    all.push(variant(step));
                }
            }
        }
        Command::ChangeBackup(change) => all.push(variant(&change.action)),
        Command::ChangeProxies(change) => all.push(variant(&**change)),
        Command::ChangeImages(change) => all.push(variant(change)),
        Command::ChangeRelease(change) => all.push(variant(&**change)),
        Command::ChangeAccess(change) => all.push(variant(&**change)),
        Command::ChangeCertificates(change) => all.push(variant(&**change)),
        Command::ChangeRuns(change) => {
            all.push(variant(&**change));
            if let RunChange::Control { verb, .. } = &**change {
                all.push(variant(verb));
            }
        }
        Command::ChangeProject { change, .. } => {
            all.push(variant(change));
            if let ProjectChange::Name { action, .. } = change {
                all.push(variant(action));
            }
        }
        Command::ChangeRules(change) => {
            all.push(variant(&**change));
            if let PolicyChange::Put(policies) = &**change {
                let rules = policies.iter().flat_map(|policy| &policy.rules);
                all.extend(rules.map(|rule| variant(&rule.check)));
            }
        }
        Command::ChangeVariable(change) => all.push(variant(&change.edit)),
        Command::ChangeMarathon(change) => all.push(variant(&**change)),
        Command::ChangeSecrets(change) => all.push(variant(&**change)),
        Command::ChangeRoles(change) => all.push(variant(&**change)),
        Command::ImportZk { step, .. } => all.push(variant(&**step)),
        Command::ChangeAlerts(change) => all.push(variant(&**change)),
        Command::ChangeBudgets(change) => all.push(variant(&**change)),
        Command::ChangeFramework(change) => all.push(variant(&**change)),
        Command::ChangeMesosMasters(change) => all.push(variant(&**change)),
        Command::ChangeNotifications(change) => all.push(variant(&**change)),
        Command::ChangePools(change) => all.push(variant(&**change)),
        Command::ChangeNetworks(change) => all.extend(change.0.iter().map(variant)),
        Command::ChangeScaling(change) => all.push(variant(&change.action)),
        Command::ChangeStep(change) => all.push(variant(&change.decision)),
        Command::ChangeSource(change) => {
            all.push(variant(&change.action));
            if let SourceAction::Step(_, step) = &change.action {
                all.push(variant(step));
                match step {
                    SyncStep::Preview(step) => all.push(variant(step)),
                    SyncStep::Write(_, writes) => {
                        all.extend(writes.iter().map(|write| variant(&write.action)))
                    }
                    _ => {}
                }
            }
        }
        Command::ChangeTopics(change) => {
            all.push(variant(&**change));
            if let TopicChange::Batch { groups, .. } = &**change {
                for op in groups.iter().flat_map(|(_, ops)| ops) {
                    all.push(variant(op));
                    if let TopicOp::Settle(.., settlement) = op {
                        all.push(variant(settlement));
                    }
                }
            }
        }
        _ => {}
    }
    all
}

fn file(name: &str) -> Vec<u8> {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden");
    std::fs::read(format!("{directory}/{name}")).unwrap()
}

fn text(name: &str) -> String {
    String::from_utf8(file(name)).unwrap()
}

fn empty(format: u32) -> State {
    let mut state = State::default();
    state.apply(Stamp::default(), &Command::RaiseFormat { format }.into());
    state
}

fn entry(at: Timestamp, request: &Request) -> Vec<u8> {
    let mut writer = codec::BatchWriter::new(at);
    writer.push(&codec::encode_request(request).unwrap());
    writer.finish()
}

/// The pinned entries of a log. Decoding loses nothing of them.
fn entries(name: &str) -> Vec<(Timestamp, Request)> {
    let bytes = file(name);
    let mut rest = bytes.as_slice();
    let mut all = Vec::new();
    while let Some((length, after)) = rest.split_first_chunk() {
        let (pinned, after) = after.split_at(u32::from_be_bytes(*length) as usize);
        let (at, mut requests) = codec::decode_batch(pinned).unwrap();
        assert!(entry(at, &requests[0]) == pinned, "{name}: {:?}", requests[0]);
        all.push((at, requests.remove(0)));
        rest = after;
    }
    all
}

/// Applies the pinned entries, with `between` after each; returns the transcript and the state.
fn replay(scenario: &Scenario, between: fn(State) -> State) -> (String, State) {
    let mut state = empty(scenario.state_format);
    let mut transcript = String::new();
    for ((at, request), index) in entries(&scenario.log()).into_iter().zip(1..) {
        let ApplyOutcome { reply, events, work, .. } = state.apply(Stamp { index, at }, &request);
        let outcome = match &reply {
            Ok(_) => "ok".to_owned(),
            Err(rejected) => format!("refused {:?}", rejected.message),
        };
        let [reply, emitted, snapshot] =
            [codec::to_bytes(&reply).unwrap(), codec::to_bytes(&events).unwrap(), bytes_of(&state)]
                .map(|bytes| xxh3_64(&bytes) as u32);
        let word = request.command.as_str();
        let count = events.len();
        let work = if scenario.state_format < 3 { String::new() } else { format!("work={work} ") };
        writeln!(
            transcript,
            "{index} {word} reply={reply:08x} events={count}:{emitted:08x} snapshot={snapshot:08x} \
             {work}{outcome}"
        )
        .unwrap();
        state = between(state);
    }
    (transcript, state)
}

fn assert_replays(between: fn(State) -> State) {
    for scenario in scenarios() {
        let (transcript, state) = replay(&scenario, between);
        let name = scenario.transcript();
        let released = text(&name);
        for (found, released) in transcript.lines().zip(released.lines()) {
            assert_eq!(found, released, "the first entry of {name} that is applied differently");
        }
        assert_eq!(transcript.len(), released.len(), "{name}");
        let Some(name) = scenario.snapshot() else { continue };
        let snapshot = file(&name);
        assert!(bytes_of(&state) == snapshot, "{name} is written differently");
        let read = snapshot::read(&mut snapshot.as_slice()).unwrap();
        assert_eq!(read.checksum(), state.checksum(), "{name} is read differently");
    }
}
