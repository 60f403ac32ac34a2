//! Notes on a service that is restarted or unreachable where its file does not say so, each
//! with the key that avoids it. They are taken from the finished job, which includes `x-orch`.

use super::keys::ServiceNotes;
use crate::model::jobs::job::{JobKind, JobSpec, UpdateStrategy};
use crate::syntax::tree::{Entry, Node, Value};

pub(super) fn note(service: &Entry, job: &JobSpec, notes: &mut ServiceNotes) {
    let all = [restart(service, job), update_outage(service, job)];
    for text in all.into_iter().flatten() {
        notes.add(&service.key, text);
    }
}

fn restart(service: &Entry, job: &JobSpec) -> Option<String> {
    let policy = service.value.get("deploy").and_then(|deploy| deploy.get("restart_policy"));
    let is_set = |node: &Node| !matches!(node.value, Value::Null) && node.as_str() != Some("");
    let is_stated = policy.is_some_and(is_set) || service.value.get("restart").is_some_and(is_set);
    if is_stated || !job.is_long_running() {
        return None;
    }
    let text = "a service without restart is started again if it fails, unlike in Compose; avoid \
                with restart: \"no\"";
    Some(text.to_owned())
}

fn update_outage(service: &Entry, job: &JobSpec) -> Option<String> {
    let JobKind::Service { replicas } = job.kind else { return None };
    let (unavailable, _) = job.unavailable_and_surge(replicas);
    let is_down = job.update.strategy == UpdateStrategy::Rolling && unavailable >= replicas;
    if job.expose.is_empty() || replicas == 0 || !is_down {
        return None;
    }
    // Where `x-orch` has it, Compose's key does not count.
    let stated = service.value.get("x-orch").and_then(|keys| keys.get("update")?.get("order"));
    let key = match (job.update.limits, stated) {
        (Some(_), _) => "x-orch: { update: { max_unavailable: 0, max_surge: 1 } }",
        (None, Some(_)) => "x-orch: { update: { order: start-first } }",
        (None, None) => "deploy: { update_config: { order: start-first } }",
    };
    let mut networks = job.tasks.iter().flat_map(|task| task.options.networks.values());
    let condition = if job.ports().any(|port| port.host.is_some()) {
        ", and no host port"
    } else if networks.any(|network| network.address.is_some()) {
        ", and no ipv4_address"
    } else if job.has_local_data() {
        ", if two containers may write to its volumes at once"
    } else {
        ""
    };
    Some(format!("an exposed service is down during its update; avoid with {key}{condition}"))
}
