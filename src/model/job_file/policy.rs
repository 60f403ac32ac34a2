//! Reads the policies of a job: restart, reschedule, update, disconnect.

use super::job::{DAY, LONG};
use super::keys;
use super::reader::{Fields, Item, Report, word};
use super::tree::Value;
use crate::limits::{ATTEMPTS_MAX, DELAY_FACTOR_MAX, REPLICAS_MAX};
use crate::model::job::{
    DisconnectPolicy, JobKind, Promotion, ReschedulePolicy, RestartPolicy, UpdateOrder,
    UpdatePolicy, UpdateStrategy,
};
use crate::model::time::Millis;

/// The default of `keep_old`.
const KEEP_OLD: Millis = Millis::from_secs(300);

/// Reads the restart policy.
pub(super) fn restart(
    item: &Item<'_>,
    kind: Option<JobKind>,
    report: &mut Report,
) -> RestartPolicy {
    let mut policy = RestartPolicy::default();
    if !matches!(item.node.value, Value::Map(_)) {
        restart_word(item, kind, &mut policy, report);
        return policy;
    }
    let Some(fields) = item.fields(report, "a map") else { return policy };
    fields.check_keys(report, keys::RESTART, &[]);
    if let Some(attempts) =
        fields.get("attempts").and_then(|item| item.number_u32(report, 0..=ATTEMPTS_MAX))
    {
        policy.attempts = attempts;
    }
    if let Some(within) =
        fields.get("within").and_then(|item| item.duration(report, Millis::from_secs(1)..=LONG))
    {
        policy.within = within;
    }
    if let Some((least, most)) = fields.get("delay").and_then(|item| delay(&item, report)) {
        policy.delay_min = least;
        policy.delay_max = most;
    }
    if let Some(item) = fields.get("condition")
        && let Some(text) = item.text(report, "any or on-failure")
    {
        match text.as_str() {
            "any" => {}
            "on-failure" if matches!(kind, Some(JobKind::Batch { .. })) => {
                item.wrong(report, "is what batch jobs do anyway; remove it");
            }
            "on-failure" => policy.until_success = true,
            _ => word(&item, report, &text, &["any", "on-failure"]),
        }
    }
    policy
}

/// Reads a delay: `1s..30s`, or `5s` for a constant one.
pub(super) fn delay(item: &Item<'_>, report: &mut Report) -> Option<(Millis, Millis)> {
    let text = item.text(report, "a duration or a range, for example 5s or 1s..30s")?;
    let (least, most) = text.split_once("..").unwrap_or((&text, &text));
    let mut part = |text: &str| match text.trim().parse::<Millis>() {
        Ok(value) if value <= DAY => Some(value),
        Ok(value) => {
            item.wrong(report, format!("{value} is too long; the maximum is {DAY}"));
            None
        }
        Err(error) => {
            item.wrong(report, error.to_string());
            None
        }
    };
    let least_value = part(least);
    let most_value = if most == least { least_value } else { part(most) };
    let (least, most) = (least_value?, most_value?);
    if least > most {
        item.wrong(report, format!("{least} is longer than {most}; put the shorter one first"));
        return None;
    }
    Some((least, most))
}

/// Reads the words of Compose's `restart`.
fn restart_word(
    item: &Item<'_>,
    kind: Option<JobKind>,
    policy: &mut RestartPolicy,
    report: &mut Report,
) {
    let wanted = "a map of attempts, within, delay, or one of no, always, on-failure:N";
    let text = match &item.node.value {
        // YAML 1.1 parses `restart: no` as a boolean.
        Value::Bool(false) => "no".to_owned(),
        _ => match item.text(report, wanted) {
            Some(text) => text,
            None => return,
        },
    };
    match text.as_str() {
        "no" => policy.attempts = 0,
        "always" | "unless-stopped" if matches!(kind, Some(JobKind::Batch { .. })) => {
            item.wrong(
                report,
                format!("{text} is not possible for a batch job; add replicas, or use on-failure"),
            );
        }
        "always" | "unless-stopped" | "on-failure" => {}
        _ => match text.strip_prefix("on-failure:").map(str::parse::<u32>) {
            Some(Ok(attempts)) if attempts <= ATTEMPTS_MAX => policy.attempts = attempts,
            Some(_) => {
                let wanted = "on-failure:N, for example on-failure:3";
                item.wrong(report, format!("{text:?} is not valid here; use {wanted}"));
            }
            None => word(item, report, &text, &["no", "always", "on-failure", "unless-stopped"]),
        },
    }
}

/// Reads the reschedule policy.
pub(super) fn reschedule(
    item: &Item<'_>,
    kind: Option<JobKind>,
    report: &mut Report,
) -> ReschedulePolicy {
    let mut policy = ReschedulePolicy::default();
    if matches!(kind, Some(JobKind::Batch { .. })) {
        let message = "does not apply to batch jobs; use retries: N next to job instead";
        item.wrong(report, message);
    }
    let wanted = "a map of attempts, within, delay, factor";
    let Some(fields) = item.fields(report, wanted) else { return policy };
    fields.check_keys(report, keys::RESCHEDULE, &[]);
    if let Some(item) = fields.get("attempts") {
        if matches!(&item.node.value, Value::Text(text) if text == "unlimited") {
            policy.attempts = None;
        } else if let Value::Text(text) = &item.node.value
            && text.parse::<u32>().is_err()
        {
            let message = format!(
                "{text:?} is not valid here; use a whole number from 0 to {ATTEMPTS_MAX}, or \
                 unlimited"
            );
            item.wrong(report, message);
        } else if let Some(attempts) = item.number_u32(report, 0..=ATTEMPTS_MAX) {
            policy.attempts = Some(attempts);
        }
    }
    if let Some(within) =
        fields.get("within").and_then(|item| item.duration(report, Millis::from_secs(1)..=LONG))
    {
        policy.within = within;
    }
    if let Some((least, most)) = fields.get("delay").and_then(|item| delay(&item, report)) {
        policy.delay_min = least;
        policy.delay_max = most;
    }
    policy.factor = fields.get("factor").and_then(|item| factor(&item, report));
    policy
}

/// Reads a factor such as `1.15`, in thousandths; none for the default.
fn factor(item: &Item<'_>, report: &mut Report) -> Option<u32> {
    let text = item.text(report, &format!("a number from 1 to {DELAY_FACTOR_MAX}"))?;
    let factor = text
        .parse::<f64>()
        .ok()
        .filter(|factor| (1.0..=f64::from(DELAY_FACTOR_MAX)).contains(factor));
    if factor.is_none() {
        item.wrong(
            report,
            format!("{text:?} is not valid here; use a number from 1 to {DELAY_FACTOR_MAX}"),
        );
    }
    factor.map(|factor| (factor * 1000.0).round() as u32).filter(|factor| *factor != 2000)
}

/// Reads the disconnect policy.
pub(super) fn disconnect(item: &Item<'_>, report: &mut Report) -> DisconnectPolicy {
    let mut policy = DisconnectPolicy::default();
    let wanted = "a map of replace_after, stop_after";
    let Some(fields) = item.fields(report, wanted) else { return policy };
    fields.check_keys(report, keys::DISCONNECT, &[]);
    if let Some(after) =
        fields.get("replace_after").and_then(|item| item.duration(report, Millis(0)..=LONG))
    {
        policy.replace_after = after;
    }
    policy.stop_after = fields
        .get("stop_after")
        .and_then(|item| item.duration(report, Millis::from_secs(1)..=LONG));
    policy
}

/// Reads the update policy. Also returns whether `min_healthy` is set, since its default depends on
/// other parts of the job.
pub(super) fn update(
    item: &Item<'_>,
    kind: Option<JobKind>,
    report: &mut Report,
) -> (UpdatePolicy, bool) {
    let mut policy = UpdatePolicy::default();
    let wanted = "a map of strategy, max_parallel, min_healthy, order, deadline, auto_revert";
    let Some(fields) = item.fields(report, wanted) else { return (policy, false) };
    fields.check_keys(report, keys::UPDATE, &[]);
    if matches!(kind, Some(JobKind::Batch { .. })) {
        item.wrong(report, "does not apply to batch jobs; remove it, or add replicas");
    }
    policy.strategy = strategy(&fields, kind, report);
    if let Some(parallel) = fields
        .one_of(report, &["max_parallel", "parallelism"])
        .and_then(|item| item.number_u32(report, 1..=REPLICAS_MAX))
    {
        policy.max_parallel = parallel;
    }
    let healthy = fields.get("min_healthy");
    let says_min_healthy = healthy.is_some();
    if let Some(healthy) = healthy.as_ref().and_then(|item| item.duration(report, Millis(0)..=DAY))
    {
        policy.min_healthy = healthy;
    }
    policy.order = order(&fields, kind, policy.strategy, report);
    let deadline = fields.get("deadline");
    if let Some(deadline) =
        deadline.as_ref().and_then(|item| item.duration(report, Millis::from_secs(1)..=DAY))
    {
        policy.deadline = deadline;
    }
    if policy.min_healthy >= policy.deadline
        && let Some(item) = deadline.or(healthy)
    {
        let UpdatePolicy { min_healthy, deadline, .. } = policy;
        let message = format!(
            "min_healthy ({min_healthy}) must be shorter than deadline ({deadline}); use a longer \
             deadline"
        );
        item.wrong(report, message);
    }
    if let Some(revert) = fields.get("auto_revert").and_then(|item| item.truth(report)) {
        policy.auto_revert = revert;
    }
    policy.traffic = fields.get("traffic").and_then(|item| traffic(&item, policy.strategy, report));
    (policy, says_min_healthy)
}

/// Reads a share such as `5%` or `0.5%`, in thousandths.
fn traffic(item: &Item<'_>, strategy: UpdateStrategy, report: &mut Report) -> Option<u16> {
    if !matches!(strategy, UpdateStrategy::Canary { .. }) {
        item.wrong(report, "applies to canaries only; add canary: 1, or remove it");
        return None;
    }
    let text = item.text(report, "a share, for example 5%")?;
    let percent = text.strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    let share = percent.filter(|percent| (0.1..=100.0).contains(percent));
    if share.is_none() {
        let message = format!("{text:?} is not valid here; use a share from 0.1% to 100%");
        item.wrong(report, message);
    }
    share.map(|percent| (percent * 10.0).round() as u16)
}

fn strategy(fields: &Fields<'_>, kind: Option<JobKind>, report: &mut Report) -> UpdateStrategy {
    const WORDS: [&str; 3] = ["rolling", "canary", "blue-green"];
    let named = fields.get("strategy").and_then(|item| {
        let text = item.text(report, "rolling, canary or blue-green")?;
        let known = WORDS.into_iter().find(|word| *word == text);
        if known.is_none() {
            word(&item, report, &text, &WORDS);
        }
        known
    });
    let canary = fields.get("canary");
    if let (Some(item), Some(named)) = (&canary, named.filter(|named| *named != "canary")) {
        item.wrong(report, format!("conflicts with strategy: {named}; keep one of them"));
    }
    let chosen = named.unwrap_or(if canary.is_some() { "canary" } else { "rolling" });
    if chosen == "blue-green"
        && kind == Some(JobKind::System)
        && let Some(item) = fields.get("strategy")
    {
        let message = "blue-green is not possible with per: node, which runs one replica on each \
                       node; use rolling or canary";
        item.wrong(report, message);
    }
    let promote = fields.get("promote");
    if chosen == "rolling"
        && let Some(item) = &promote
    {
        let message = "has no effect on a rolling deployment; add canary: 1 or strategy: \
                       blue-green, or remove it";
        item.wrong(report, message);
    }
    let promote = promote.and_then(|item| promotion(&item, report));
    let keep_old = fields.get("keep_old");
    if chosen != "blue-green"
        && let Some(item) = &keep_old
    {
        let message = "applies to strategy: blue-green only; remove it";
        item.wrong(report, message);
    }
    let keep_old = keep_old.and_then(|item| item.duration(report, Millis(0)..=LONG));
    match chosen {
        "canary" => {
            let count = canary.and_then(|item| item.number_u32(report, 1..=REPLICAS_MAX));
            let promote = promote.unwrap_or(Promotion::Manual);
            UpdateStrategy::Canary { count: count.unwrap_or(1), promote }
        }
        "blue-green" => UpdateStrategy::BlueGreen {
            promote: promote.unwrap_or(Promotion::After(Millis(0))),
            keep_old: keep_old.unwrap_or(KEEP_OLD),
        },
        _ => UpdateStrategy::Rolling,
    }
}

/// Reads `manual`, `auto`, or a duration.
fn promotion(item: &Item<'_>, report: &mut Report) -> Option<Promotion> {
    let wanted = "manual, auto, or a duration, for example 10m";
    let text = item.text(report, wanted)?;
    match text.as_str() {
        "manual" => Some(Promotion::Manual),
        "auto" => Some(Promotion::After(Millis(0))),
        _ if text.starts_with(|c: char| c.is_ascii_digit()) => {
            item.duration(report, Millis(0)..=LONG).map(Promotion::After)
        }
        _ => {
            item.wrong(report, format!("{text:?} is not valid here; use {wanted}"));
            None
        }
    }
}

fn order(
    fields: &Fields<'_>,
    kind: Option<JobKind>,
    strategy: UpdateStrategy,
    report: &mut Report,
) -> Option<UpdateOrder> {
    let item = fields.get("order")?;
    let text = item.text(report, "start-first or stop-first")?;
    let known = [UpdateOrder::StartFirst, UpdateOrder::StopFirst];
    let order = known.into_iter().find(|order| order.word() == text);
    match order {
        None => word(&item, report, &text, &known.map(UpdateOrder::word)),
        Some(UpdateOrder::StartFirst) if kind == Some(JobKind::System) => {
            let message = "start-first is not possible with per: node, which runs one replica on \
                           each node; use stop-first, or remove it";
            item.wrong(report, message);
        }
        Some(UpdateOrder::StopFirst) if matches!(strategy, UpdateStrategy::BlueGreen { .. }) => {
            let message = "stop-first is not possible with blue-green, which starts the new \
                           version first; remove it";
            item.wrong(report, message);
        }
        Some(_) => {}
    }
    order
}
