//! Where a service differs from Compose though its file does not say so. That is decided on the
//! finished job, which includes `x-orch`.

use super::keys::ServiceNotes;
use crate::model::jobs::job::{JobSpec, TaskSpec, UpdateOrder};
use crate::syntax::tree::{Entry, Node, Value};

/// Notes a restart, with the key that avoids it.
pub(super) fn note(service: &Entry, job: &JobSpec, notes: &mut ServiceNotes) {
    let policy = service.value.get("deploy").and_then(|deploy| deploy.get("restart_policy"));
    let is_set = |node: &Node| !matches!(node.value, Value::Null) && node.as_str() != Some("");
    let is_stated = policy.is_some_and(is_set) || service.value.get("restart").is_some_and(is_set);
    if !is_stated && job.is_long_running() {
        let text = "a service without restart is started again if it fails, unlike in Compose; \
                    avoid with restart: \"no\"";
        notes.add(&service.key, text.to_owned());
    }
}

/// Takes Compose's order from an exposed service whose file shows nothing that two replicas can't
/// share. Only the cluster knows the volumes of its image.
pub(super) fn avoid_outage(service: &Entry, job: &mut JobSpec) {
    let has = |path: &[&str]| path.iter().try_fold(&service.value, |at, key| at.get(key)).is_some();
    if has(&["deploy", "update_config", "order"]) || has(&["x-orch", "update", "order"]) {
        return;
    }
    let is_unique = |task: &TaskSpec| {
        task.has_host_data() || task.may_keep_anonymous(&[]) || task.is_on_host_network()
    };
    let order = job.update.order.take();
    if !job.overlaps_without_data()
        || job.order() == UpdateOrder::StopFirst
        || job.tasks.iter().any(is_unique)
    {
        job.update.order = order;
    } else if !has(&["x-orch", "shutdown_delay"]) {
        job.shutdown_delay = JobSpec::shutdown_delay_default();
    }
}
