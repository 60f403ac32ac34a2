//! The released formats, as their releases write and apply them. The files in `tests/golden/format-N`
//! never change:
//!
//! - `NAME.log`: log entries, each after its length, for an empty state of that format;
//! - `NAME.txt`: for each entry the reply, and digests of its events and of the snapshot after it;
//!   from format 3 on also its work, which decides where a log entry ends. Without a log beside it,
//!   it is that of an earlier format's log;
//! - `NAME.snapshot`, for some: the last snapshot.
//!
//! With `ORCH_UPDATE_GOLDEN`, an empty `NAME.txt` is written.

mod limits;

use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};
use std::sync::LazyLock;

use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use super::golden::{golden, golden_path, read_golden};
use super::*;
use crate::format::{FORMAT, FORMAT_MIN};
use crate::model::projects::policy::PolicyCheck;
use crate::model::topics::topic::Settlement;
use crate::state::access::AccessChange;
use crate::state::access::roles::RoleChange;
use crate::state::alerts::AlertChange;
use crate::state::backups::BackupAction;
use crate::state::configuration::secrets::SecretChange;
use crate::state::configuration::variables::VariableEdit;
use crate::state::deployments::checks::StepDecision;
use crate::state::jobs::autoscale::ScalingAction;
use crate::state::mesos::frameworks::FrameworkChange;
use crate::state::mesos::marathon::MarathonChange;
use crate::state::mesos::masters::MesosMasterChange;
use crate::state::networks::NetworkEdit;
use crate::state::nodes::pools::PoolChange;
use crate::state::notifications::NotificationChange;
use crate::state::projects::ProjectChange;
use crate::state::projects::ownership::NameAction;
use crate::state::projects::policies::PolicyChange;
use crate::state::proxies::ProxyChange;
use crate::state::proxies::certificates::CertificateChange;
use crate::state::runs::budgets::BudgetChange;
use crate::state::runs::{RunChange, RunVerb};
use crate::state::sources::{PreviewStep, SourceAction, SyncStep, WriteAction};
use crate::state::topics::{TopicChange, TopicOp};
use crate::state::volumes::{MoveChange, MoveStep, OperationChange, OperationStep, VolumeChange};
use crate::state::znodes::ZkImportStep;

/// A log, and the format of the state that it is applied to.
struct Scenario {
    name: String,
    format: u32,
}

impl Scenario {
    fn log(&self) -> String {
        let mut earlier =
            (1..=self.format).rev().map(|one| format!("format-{one}/{}.log", self.name));
        earlier.find(|name| golden_path(name).exists()).unwrap()
    }

    fn file(&self, extension: &str) -> String {
        format!("format-{}/{}.{extension}", self.format, self.name)
    }
}

/// The names of a format's files with an extension, in order.
fn names(format: u32, extension: &str) -> BTreeSet<String> {
    let files = std::fs::read_dir(golden_path(&format!("format-{format}"))).unwrap();
    let files = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    files.filter_map(|file| Some(file.strip_suffix(extension)?.to_owned())).collect()
}

fn scenarios() -> Vec<Scenario> {
    let mut all = Vec::new();
    for format in 1..=FORMAT_MIN {
        let mut transcripts = names(format, ".txt");
        transcripts.remove("limits");
        assert!(transcripts.is_superset(&names(format, ".log")), "a log has no transcript");
        all.extend(transcripts.into_iter().map(|name| Scenario { name, format }));
    }
    all
}

/// One example of each variant that was added after the last released format.
fn later_commands() -> Vec<Command> {
    vec![
        super::access::end_session("ci", 1),
        super::job_releases::return_to(1),
        Command::ResumeServices,
        VolumeChange::HostPathReset { node: "n1".parse().unwrap(), path: "/srv".into() }.into(),
        VolumeChange::AnonymousReset {
            node: "n1".parse().unwrap(),
            mount: crate::state::volumes::AnonymousMount {
                job: "db".parse().unwrap(),
                index: 0,
                path: "/data".into(),
            },
        }
        .into(),
        MoveChange::Step {
            id: 1,
            epoch: 1,
            step: MoveStep::StampedSwitch(Default::default(), Vec::new()),
        }
        .into(),
    ]
}

/// A command of each kind that the pinned logs have, and the later ones.
pub(super) fn examples() -> Vec<Command> {
    static ALL: LazyLock<Vec<Command>> = LazyLock::new(|| {
        let mut kinds = BTreeMap::new();
        for format in 1..=FORMAT_MIN {
            for name in names(format, ".log") {
                for (_, request) in entries(&format!("format-{format}/{name}.log")) {
                    kinds.entry(variants_in(&request.command)).or_insert(request.command);
                }
            }
        }
        kinds.into_values().chain(later_commands()).collect()
    });
    ALL.clone()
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
    let later = later_commands();
    assert!(later.iter().all(|command| command.format() == FORMAT), "pin it instead");
    let mut found: BTreeSet<String> = later.iter().flat_map(variants_in).collect();
    for scenario in scenarios() {
        let transcript = text(&scenario.file("txt"));
        for ((_, request), line) in entries(&scenario.log()).iter().zip(transcript.lines()) {
            assert!(request.command.format() <= FORMAT_MIN, "{line}");
            // That log has an example of each new variant, without the state that would accept it.
            if line.ends_with(" ok") || scenario.name == "commands" {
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
        variants_of::<crate::state::deployments::releases::ReleaseChange>(),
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

fn text(name: &str) -> String {
    String::from_utf8(read_golden(name)).unwrap()
}

fn empty(format: u32) -> State {
    let mut state = State::before_log();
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
    let bytes = read_golden(name);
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
    let mut state = empty(scenario.format);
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
        let work = if scenario.format < 3 { String::new() } else { format!("work={work} ") };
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
        let name = scenario.file("txt");
        if std::env::var_os("ORCH_UPDATE_GOLDEN").is_some() && text(&name).is_empty() {
            std::fs::write(golden_path(&name), &transcript).unwrap();
        }
        let released = text(&name);
        for (found, released) in transcript.lines().zip(released.lines()) {
            assert_eq!(found, released, "the first entry of {name} that is applied differently");
        }
        assert_eq!(transcript.len(), released.len(), "{name}");
        let name = scenario.file("snapshot");
        if golden_path(&name).exists() {
            let snapshot = read_golden(&name);
            assert!(bytes_of(&state) == snapshot, "{name} is written differently");
            let read = snapshot::read(&mut snapshot.as_slice()).unwrap();
            assert_eq!(read.checksum(), state.checksum(), "{name} is read differently");
        }
    }
}
