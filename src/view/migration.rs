//! What an operator can do about a migration from ZooKeeper.

use super::time::age;
use super::zk::ZkImportRow;
use crate::limits::ZK_CUTOVER_LAG_MAX;
use crate::model::time::Millis;

/// A zxid.
fn number(text: &str) -> Option<u64> {
    u64::from_str_radix(text.strip_prefix("0x").unwrap_or(text), 16).ok()
}

/// How long the source has sent nothing.
pub fn silence(row: &ZkImportRow) -> String {
    age(row.heard_at.0 + Millis(row.heard_ms_ago.unwrap_or_default()), row.heard_at)
}

/// Whether the ensemble's digests say nothing: they still differ after a comparison has found the
/// copy equal. That happens if the character set of its servers is unusual.
pub fn digests_are_useless(row: &ZkImportRow) -> bool {
    let zxid = |text: &Option<String>| text.as_deref().and_then(number);
    match (zxid(&row.unverified_since), zxid(&row.compared_at)) {
        (Some(since), Some(compared)) => compared < since,
        _ => false,
    }
}

/// The operator's next step.
pub fn next(row: &ZkImportRow) -> String {
    let name = &row.name;
    match row.phase.as_str() {
        "copying" if row.live && row.next_chunk == 0 => "wait: orch's servers are joining the \
             ensemble; if this takes long, look for the reason in their logs"
            .to_owned(),
        "copying" | "catching_up" | "following"
            if row.live && row.heard_ms_ago.is_some_and(|ms| ms > SILENCE_MAX.0) =>
        {
            format!(
                "wait: no contact with the ensemble for {}. Check that its servers run and that \
                 orch's servers reach their quorum ports (2888); the log of orch's leader has the \
                 reason",
                silence(row)
            )
        }
        "copying" if row.live => "wait: copying the znodes".to_owned(),
        "copying" => "run the same orch zk import again; it resumes the copy".to_owned(),
        "catching_up" | "following" if !row.live => format!(
            "run the same orch zk import again; it resumes the copy. Or: \
             orch zk migrate abort {name}"
        ),
        "catching_up" => "wait: applying what was written during the copy".to_owned(),
        "following" if row.unverified_since.is_some() && !digests_are_useless(row) => {
            "wait: the copy is being verified against the ensemble".to_owned()
        }
        "following" if row.lag_transactions.is_none_or(|lag| lag > ZK_CUTOVER_LAG_MAX) => {
            "wait: the copy is too far behind the ensemble".to_owned()
        }
        "following" => format!("when you are ready: {CUTOVER} {name}"),
        "stopped" => format!(
            "solve the reported problem, then copy everything again: \
             orch zk migrate start {name} {} --again, or: orch zk migrate abort {name}",
            row.source
        ),
        "cut_over" => format!(
            "check the clients, then: orch zk migrate finish {name}, or: \
             orch zk migrate rollback {name} --to DIR"
        ),
        "rolled_back" => format!(
            "if the rollback failed, run it again with another --to; otherwise start the ensemble \
             on the files that it wrote, then delete orch's copy with: \
             orch zk migrate abort {name} (orch stays closed to ZooKeeper clients)"
        ),
        "aborted" | "finished" if row.keeps_closed => format!(
            "nothing: the migration is over. orch stays closed to ZooKeeper clients until another \
             migration is cut over, or until: orch zk migrate abort {name} --open"
        ),
        _ => "nothing: the migration is over".to_owned(),
    }
}

/// What begins a cutover.
pub const CUTOVER: &str = "orch zk migrate cutover";

/// After this time without contact, the source counts as lost, whatever the state says. Internal.
pub const SILENCE_MAX: Millis = Millis(10_000);
