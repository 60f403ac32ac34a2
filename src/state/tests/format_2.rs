//! Format 2, as release 0.2.0 writes and applies it. Each scenario has three files in
//! `tests/golden/format-2`, which never change:
//!
//! - `NAME.log`: its log entries, each after its length;
//! - `NAME.txt`: for each entry the reply, and digests of its events and of the snapshot after it;
//! - `NAME.snapshot`: the last snapshot.

mod log;
mod scenarios;

use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};

use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use self::log::*;
use self::scenarios::*;
use super::golden::golden;
use super::*;
use crate::jobfile::{self, Format};
use crate::model::access::{
    ApiToken, Authority, Digest, JoinToken, MemberId, MemberRole, Permission, Role,
};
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
use crate::model::variable::Layer;
use crate::model::work::WorkMeter;
use crate::state::access::AccessChange;
use crate::state::certificates::CertificateChange;
use crate::state::marathon::{
    JobWrite, MarathonChange, MarathonDeploy, TargetVersion, VersionDeclaration,
};
use crate::state::ownership::NameAction;
use crate::state::policies::PolicyChange;
use crate::state::projects::ProjectChange;
use crate::state::roles::RoleChange;
use crate::state::runs::{HookSecret, RunChange, RunSelection, RunVerb};
use crate::state::secrets::{Resealed, SecretChange};
use crate::state::variables::{VariableChange, VariableEdit};
use crate::state::znodes::{ZkExisting, ZkImportStep};

type Scenario = fn(&mut Log);

const SCENARIOS: [(&str, Scenario); 8] = [
    ("workflows", workflows),
    ("variables", variables),
    ("projects", projects),
    ("marathon", marathon_plans),
    ("access", access_and_certificates),
    ("secrets", secrets_and_roles),
    ("jobs", jobs),
    ("zookeeper", zookeeper),
];

/// One example of each variant that a later format has added.
pub(super) fn later_commands() -> Vec<Command> {
    let name = ClusterName::new(NameKind::Volume, "data");
    let change = ProjectChange::Name { name, action: NameAction::Claim };
    let check = PolicyCheck::Forbid(vec![crate::model::access::Verb::Engine]);
    let rules = vec![PolicyRule { check, message: String::new() }];
    let policy = Policy { name: "base".parse().unwrap(), project: None, rules, scanner: None };
    vec![
        Command::ChangeProject { project: "shop".parse().unwrap(), change },
        Command::ChangeRules(Box::new(PolicyChange::Put(vec![policy.into()]))),
        super::access::by_secret("n1", 1),
        super::access::declare(1),
        Command::ChangeRuns(Box::new(RunChange::Backfill {
            job: "web".parse().unwrap(),
            plan: Box::default(),
            by: "ann".into(),
        })),
        Command::ChangeRuns(Box::new(RunChange::DueInZone {
            job: "web".parse().unwrap(),
            version: 1,
            trigger: 0,
            expected: None,
            times: Vec::new(),
            next: None,
        })),
        Command::ChangeRuns(Box::new(RunChange::Control {
            of: RunSelection { project: "shop".parse().unwrap(), job: None, run: None },
            verb: RunVerb::CancelNow,
            by: "ann".into(),
        })),
        Command::ChangeCertificates(Box::new(super::acme::order("shop.example", 10))),
        Command::ChangeCertificates(Box::new(CertificateChange::ClearFailures(None))),
        Command::ChangeCertificates(Box::new(CertificateChange::SetDirectory("https://ca".into()))),
        crate::budgets::BudgetChange::Check.into(),
        crate::anomalies::AnomalyChange(vec![
            crate::model::anomaly::Anomaly::example("web".parse().unwrap(), 0).into(),
        ])
        .into(),
        super::networks::changes(1, 1).remove(0),
        super::mesos_masters::publish("/mesos", 1),
        super::topics::maintain(),
        super::frameworks::subscribe(None),
        super::autoscale::submit("web"),
        super::autoscale::decide("web", 1, 1, 2),
        super::checks::changes(1, 1)[0].clone(),
        Command::ChangeRuns(Box::new(RunChange::Cache(crate::runs::cache::CacheLookup {
            run: "j0.1".parse().unwrap(),
            step: 0,
            files: Default::default(),
            cells: vec![(0, None)],
        }))),
        Command::Continue,
        Command::ResizeJob { spec: super::service("web", 2), if_version: 1, marathon: None },
        Command::ReserveLayer { id: 1, layer: Layer::Cluster },
        crate::notifications::NotificationChange::EndSilence(1).into(),
        Command::ReleaseLayer { id: 1 },
        Command::RecordBackup,
        Command::SetTime { from: Timestamp(2), to: Timestamp(1) },
        Command::ImportZk {
            name: "move".into(),
            step: ZkImportStep::SourceSettings { settings: [].into(), observed: false }.into(),
        },
        super::alerts::changes(1).remove(0),
        super::pools::changes(1).remove(0),
        super::sources::changes(1).remove(0),
        super::previews::create_like(),
    ]
}

#[test]
fn commands_are_encoded_as_released() {
    for (name, scenario) in SCENARIOS {
        let mut log = Log { state: empty(), now: Timestamp(1_700_000_000_000), bytes: Vec::new() };
        scenario(&mut log);
        golden(&format!("format-2/{name}.log"), &log.bytes);
        let (transcript, state) = replay(name, |state| state);
        if std::env::var_os("ORCH_UPDATE_GOLDEN").is_some() {
            golden(&format!("format-2/{name}.txt"), transcript.as_bytes());
            golden(&format!("format-2/{name}.snapshot"), &bytes_of(&state));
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
fn every_variant_has_a_pinned_example() {
    let pinned = SCENARIOS.iter().flat_map(|(name, _)| entries(name));
    let pinned: Vec<Command> = pinned.map(|(_, request)| request.command).collect();
    assert!(pinned.iter().all(|command| command.format() <= format::SECOND));
    let later = later_commands();
    assert!(later.iter().all(|command| command.format() > format::SECOND), "pin it instead");
    let found: BTreeSet<String> = pinned.iter().chain(&later).flat_map(variants_in).collect();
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
    ];
    let missing: Vec<_> = all.iter().flatten().filter(|name| !found.contains(*name)).collect();
    assert!(missing.is_empty(), "add an example to later_commands for: {missing:?}");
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
    assert!(names.len() > 2, "{message}");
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
        Command::ChangeAccess(change) => all.push(variant(&**change)),
        Command::ChangeCertificates(change) => all.push(variant(&**change)),
        Command::ChangeRuns(change) => {
            all.push(variant(&**change));
            if let RunChange::Control { verb, .. } = &**change {
                all.push(variant(verb));
            }
        }
        Command::ChangeProject { change, .. } => all.push(variant(change)),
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
        _ => {}
    }
    all
}

fn file(name: &str) -> Vec<u8> {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden");
    std::fs::read(format!("{directory}/{name}")).unwrap()
}

fn text(name: &str) -> String {
    String::from_utf8(file(&format!("format-2/{name}"))).unwrap()
}

fn empty() -> State {
    let mut state = State::default();
    state.apply(Stamp::default(), &Command::RaiseFormat { format: format::SECOND }.into());
    state
}

fn entry(at: Timestamp, request: &Request) -> Vec<u8> {
    let mut writer = codec::BatchWriter::new(at);
    writer.push(&codec::encode_request(request).unwrap());
    writer.finish()
}

/// The pinned entries of a scenario. Decoding loses nothing of them.
fn entries(name: &str) -> Vec<(Timestamp, Request)> {
    let bytes = file(&format!("format-2/{name}.log"));
    let (mut rest, mut all) = (bytes.as_slice(), Vec::new());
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
fn replay(name: &str, between: fn(State) -> State) -> (String, State) {
    let (mut state, mut transcript) = (empty(), String::new());
    for ((at, request), index) in entries(name).into_iter().zip(1..) {
        let ApplyOutcome { reply, events, .. } = state.apply(Stamp { index, at }, &request);
        let outcome = match &reply {
            Ok(_) => "ok".to_owned(),
            Err(rejected) => format!("refused {:?}", rejected.message),
        };
        let [reply, emitted, snapshot] =
            [codec::to_bytes(&reply).unwrap(), codec::to_bytes(&events).unwrap(), bytes_of(&state)]
                .map(|bytes| xxh3_64(&bytes) as u32);
        let (word, count) = (request.command.as_str(), events.len());
        writeln!(
            transcript,
            "{index} {word} reply={reply:08x} events={count}:{emitted:08x} snapshot={snapshot:08x} \
             {outcome}"
        )
        .unwrap();
        state = between(state);
    }
    (transcript, state)
}

fn assert_replays(between: fn(State) -> State) {
    for (name, _) in SCENARIOS {
        let (transcript, state) = replay(name, between);
        let released = text(&format!("{name}.txt"));
        for (found, released) in transcript.lines().zip(released.lines()) {
            assert_eq!(
                found, released,
                "the first entry of {name}.log that is applied differently"
            );
        }
        assert_eq!(transcript.len(), released.len(), "{name}");
        let snapshot = file(&format!("format-2/{name}.snapshot"));
        assert!(bytes_of(&state) == snapshot, "{name}.snapshot is written differently");
        let read = snapshot::read(&mut snapshot.as_slice()).unwrap();
        assert_eq!(read.checksum(), state.checksum(), "{name}.snapshot is read differently");
    }
}
