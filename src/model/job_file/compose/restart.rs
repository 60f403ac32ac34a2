//! What follows when the container of a service ends, by `restart` or `deploy.restart_policy`.

use super::keys::Notes;
use super::service::{Service, Writer, is_empty};
use crate::limits::{ATTEMPTS_MAX, JOB_TIME_MS_MAX};
use crate::model::job_file::keys::{Key, key};
use crate::model::job_file::reader::{Item, Report, word};
use crate::model::job_file::tree::Node;

const RESTART_POLICY: &[Key] = &[
    key("condition", "none, on-failure or any"),
    key("delay", "between attempts"),
    key("max_attempts", "before it gives up"),
    key("window", "in which attempts are counted"),
];
/// The restarts of a service that others wait for, if its file sets no maximum.
const BATCH_ATTEMPTS: u32 = 10;
/// The engine waits at most a minute between two starts.
const RESCHEDULE_DELAY: &str = "5s..1m";

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Condition {
    #[default]
    Unstated,
    Never,
    OnFailure,
    Always,
}

/// What a file says of restarts.
#[derive(Default)]
pub(super) struct Policy<'n> {
    condition: Condition,
    /// None: no maximum.
    attempts: Option<u32>,
    delay: Option<Item<'n>>,
    window: Option<Item<'n>>,
}

/// Reads `restart_policy` if the service has it, else `restart`.
pub(super) fn read<'n>(
    service: &Service<'n>,
    policy: Option<Item<'n>>,
    report: &mut Report,
) -> Policy<'n> {
    let policy =
        policy.and_then(|item| item.fields(report, "a map, for example { condition: any }"));
    let Some(policy) = policy else {
        let item = service.fields.get("restart").filter(|item| !is_empty(item));
        return item.and_then(|item| short(&item, report)).unwrap_or_default();
    };
    policy.check_keys(report, RESTART_POLICY, &[]);
    let condition =
        policy.get("condition").map_or(Condition::Always, |item| match &*item.whole() {
            "none" | "no" => Condition::Never,
            "on-failure" => Condition::OnFailure,
            "any" | "always" | "unless-stopped" => Condition::Always,
            other => {
                word(&item, report, other, &["none", "on-failure", "any"]);
                Condition::Unstated
            }
        });
    let attempts =
        policy.get("max_attempts").and_then(|item| item.number_u32(report, 0..=ATTEMPTS_MAX));
    Policy { condition, attempts, delay: policy.get("delay"), window: policy.get("window") }
}

fn short<'n>(item: &Item<'_>, report: &mut Report) -> Option<Policy<'n>> {
    const KNOWN: [&str; 4] = ["no", "always", "on-failure", "unless-stopped"];
    let text = item.text(report, &KNOWN.join(", "))?;
    let (condition, attempts) = match (text.as_str(), text.strip_prefix("on-failure:")) {
        ("no" | "false", _) => (Condition::Never, 0),
        ("always" | "unless-stopped", _) => (Condition::Always, 0),
        ("on-failure", _) => (Condition::OnFailure, 0),
        (_, Some(count)) => {
            let count = Item { node: &Node::text(item.at(), count), path: item.path.clone() };
            (Condition::OnFailure, count.number_u32(report, 0..=ATTEMPTS_MAX)?)
        }
        _ => {
            word(item, report, &text, &KNOWN);
            return None;
        }
    };
    Some(Policy { condition, attempts: (attempts > 0).then_some(attempts), ..Policy::default() })
}

/// The `restart` of the job.
fn on_node(policy: Policy<'_>, job: &Writer) -> Writer {
    let at = job.place();
    let mut restart = Writer::at(at);
    if policy.condition == Condition::Never {
        restart.text("attempts", at, "0");
        return restart;
    }
    if let Some(attempts) = policy.attempts {
        restart.text("attempts", at, attempts.to_string());
        if policy.window.is_none() {
            restart.text("within", at, format!("{JOB_TIME_MS_MAX}ms"));
        }
    }
    restart.copy("delay", policy.delay);
    restart.copy("within", policy.window);
    restart
}

/// Writes the policies of a service. One whose file says nothing is started again if it fails.
/// `once`: it is complete when it has succeeded, whatever the file says.
pub(super) fn write(policy: Policy<'_>, once: bool, job: &mut Writer) {
    let (at, condition) = (job.place(), policy.condition);
    let mut reschedule = Writer::at(at);
    if condition == Condition::Never || policy.attempts.is_some() {
        reschedule.text("attempts", at, "0");
    } else if condition != Condition::Unstated {
        reschedule.text("attempts", at, "unlimited");
        reschedule.text("delay", at, RESCHEDULE_DELAY);
    }
    let mut restart = on_node(policy, job);
    if once || condition != Condition::Always {
        restart.text("condition", at, "on-failure");
    }
    job.put("restart", restart.node());
    job.put("reschedule", reschedule.node());
}

/// Writes the policy of a service that others wait for, so that it has to end.
pub(super) fn write_for_batch(
    service: &str,
    mut policy: Policy<'_>,
    job: &mut Writer,
    notes: &mut Notes,
) {
    if matches!(policy.condition, Condition::Unstated | Condition::Never) {
        return;
    }
    if policy.attempts.is_none() {
        policy.attempts = Some(BATCH_ATTEMPTS);
        notes.add(
            service,
            format!("a service that has to complete is restarted at most {BATCH_ATTEMPTS} times"),
        );
    }
    let restart = on_node(policy, job);
    job.put("restart", restart.node());
}
