//! Translates a service's `restart` or `deploy.restart_policy`.

use super::{ComposeService, MapBuilder, is_empty};
use crate::compose::keys::ServiceNotes;
use crate::keys::{Key, key};
use crate::limits::{ATTEMPTS_MAX, JOB_TIME_MS_MAX};
use crate::syntax::reader::{Diagnostics, Item, report_unknown_value};
use crate::syntax::tree::Node;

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
enum RestartCondition {
    #[default]
    Unstated,
    Never,
    OnFailure,
    Always,
}

/// The restart settings of a service.
#[derive(Default)]
pub(crate) struct ComposeRestartPolicy<'n> {
    condition: RestartCondition,
    /// None: no maximum.
    attempts: Option<u32>,
    delay: Option<Item<'n>>,
    window: Option<Item<'n>>,
}

/// Reads `restart_policy` if the service has it, else `restart`.
pub(crate) fn read<'n>(
    service: &ComposeService<'n>,
    policy: Option<Item<'n>>,
    report: &mut Diagnostics,
) -> ComposeRestartPolicy<'n> {
    let policy =
        policy.and_then(|item| item.fields(report, "a map, for example { condition: any }"));
    let Some(policy) = policy else {
        let item = service.fields.get("restart").filter(|item| !is_empty(item));
        return item.and_then(|item| read_short_form(&item, report)).unwrap_or_default();
    };
    policy.check_keys(report, RESTART_POLICY, &[]);
    let condition = policy.get("condition").map_or(RestartCondition::Always, |item| {
        match &*item.scalar_text() {
            "none" | "no" => RestartCondition::Never,
            "on-failure" => RestartCondition::OnFailure,
            "any" | "always" | "unless-stopped" => RestartCondition::Always,
            other => {
                report_unknown_value(&item, report, other, &["none", "on-failure", "any"]);
                RestartCondition::Unstated
            }
        }
    });
    let attempts =
        policy.get("max_attempts").and_then(|item| item.number_u32(report, 0..=ATTEMPTS_MAX));
    ComposeRestartPolicy {
        condition,
        attempts,
        delay: policy.get("delay"),
        window: policy.get("window"),
    }
}

fn read_short_form<'n>(
    item: &Item<'_>,
    report: &mut Diagnostics,
) -> Option<ComposeRestartPolicy<'n>> {
    const KNOWN: [&str; 4] = ["no", "always", "on-failure", "unless-stopped"];
    let text = item.text(report, &KNOWN.join(", "))?;
    let (condition, attempts) = match (text.as_str(), text.strip_prefix("on-failure:")) {
        ("no" | "false", _) => (RestartCondition::Never, 0),
        ("always" | "unless-stopped", _) => (RestartCondition::Always, 0),
        ("on-failure", _) => (RestartCondition::OnFailure, 0),
        (_, Some(count)) => {
            let count = Item { node: &Node::text(item.at(), count), path: item.path.clone() };
            (RestartCondition::OnFailure, count.number_u32(report, 0..=ATTEMPTS_MAX)?)
        }
        _ => {
            report_unknown_value(item, report, &text, &KNOWN);
            return None;
        }
    };
    Some(ComposeRestartPolicy {
        condition,
        attempts: (attempts > 0).then_some(attempts),
        ..ComposeRestartPolicy::default()
    })
}

/// The `restart` of the job.
fn on_node(policy: ComposeRestartPolicy<'_>, job: &MapBuilder) -> MapBuilder {
    let at = job.position();
    let mut restart = MapBuilder::at(at);
    if policy.condition == RestartCondition::Never {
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

/// Writes the policies of a service. By default it is restarted if it fails. `once`: it is complete
/// when it has succeeded, regardless of the file.
pub(crate) fn write(policy: ComposeRestartPolicy<'_>, once: bool, job: &mut MapBuilder) {
    let at = job.position();
    let condition = policy.condition;
    let mut reschedule = MapBuilder::at(at);
    if condition == RestartCondition::Never || policy.attempts.is_some() {
        reschedule.text("attempts", at, "0");
    } else if condition != RestartCondition::Unstated {
        reschedule.text("attempts", at, "unlimited");
        reschedule.text("delay", at, RESCHEDULE_DELAY);
    }
    let mut restart = on_node(policy, job);
    if once || condition != RestartCondition::Always {
        restart.text("condition", at, "on-failure");
    }
    job.put("restart", restart.node());
    job.put("reschedule", reschedule.node());
}

/// Writes the policy of a service that others wait for, so that it has to end.
pub(super) fn write_for_batch(
    service: &str,
    mut policy: ComposeRestartPolicy<'_>,
    job: &mut MapBuilder,
    notes: &mut ServiceNotes,
) {
    if matches!(policy.condition, RestartCondition::Unstated | RestartCondition::Never) {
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

/// A scheduled service often shares its `restart` with others, through an anchor or `extends`.
pub(super) fn note_for_scheduled(
    service: &str,
    policy: &ComposeRestartPolicy<'_>,
    notes: &mut ServiceNotes,
) {
    if !matches!(policy.condition, RestartCondition::Unstated | RestartCondition::Never) {
        notes.add(service, "restart has no effect with a trigger; use x-orch: { retries: N }");
    }
}
