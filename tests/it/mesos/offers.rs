//! Which framework gets an offer, and when it loses it.

use serde_json::{Value, json};

use super::framework::{Framework, request};
use super::{SLEEP, assert_status, cpus, named, orch, resources, start, task, with};

#[test]
fn filters_hold_offers_back_and_held_offers_block_neither_jobs_nor_frameworks() {
    let (cluster, master) = start();
    let mut first = Framework::subscribe(master, "first", json!({}));
    let offer = first.offer_of(4.0);
    assert_eq!(offer["hostname"], cluster.member("n1").address.to_string());
    assert_eq!(named(&offer["attributes"], "rack")["text"]["value"], "7");
    first.decline(&offer, 0.1);
    let again = first.offer();
    assert_ne!(again["id"], offer["id"]);

    first.decline(&again, 3600.0);
    let mut second = Framework::subscribe(master, "second", json!({}));
    let offer = second.offer_of(4.0);
    second.call("SUPPRESS", Value::Null);
    second.decline(&offer, 0.0);
    let mut third = Framework::subscribe(master, "third", json!({}));
    third.offer_of(4.0);
    for idle in [&mut first, &mut second] {
        idle.catch_up();
        assert_eq!(json!([idle.offers, idle.events]), json!([[], []]));
    }
    drop(third);
    first.call("REVIVE", Value::Null);
    let held = first.offer_of(4.0);

    cluster.submit("job: web\ncommand: [sleep, '1000']\nresources: { cpu: 3 }\n");
    cluster.wait_healthy("web", 1);
    first.event("/rescind/offer_id", &held["id"]);
    let late = first.accept(&[&held], &task("late", SLEEP));
    assert_status(&late, "TASK_LOST", "REASON_INVALID_OFFERS");

    // The first neither answers nor reads.
    let held = first.offer_of(1.0);
    second.call("REVIVE", Value::Null);
    let offer = second.offer_of(1.0);
    assert_status(&second.accept(&[&offer], &task("once", SLEEP)), "TASK_RUNNING", "n1");
    let twice = second.accept(&[&offer], &task("twice", SLEEP));
    assert_status(&twice, "TASK_LOST", "REASON_INVALID_OFFERS");
    first.event("/rescind/offer_id", &held["id"]);
}

#[test]
fn quota_and_policies_of_the_role_s_project_apply() {
    let (mut cluster, master) = start();
    orch(&cluster, "project create shop --max cpu=2").ok();
    let policy = cluster.job_file("policy: small\nrules:\n  - largest: { cpu: 1 }\n");
    orch(&cluster, &format!("policy put {policy} -p shop")).ok();
    let info = json!({ "role": "shop", "capabilities": [{ "type": "PARTITION_AWARE" }] });
    let mut framework = Framework::subscribe(master, "etl", info);
    let sized =
        |id: &str, cpus: f64| with(task(id, SLEEP), json!({ "resources": resources(cpus) }));

    let offer = framework.offer();
    assert_eq!(cpus(&offer), 2.0);
    // task-processing ignores the resources of other roles.
    assert_eq!(named(&offer["resources"], "cpus")["role"], "shop");
    assert_status(&framework.accept(&[&offer], &sized("large", 1.5)), "TASK_ERROR", "policy small");
    // The resources of these tasks have the role `*`, and no disk.
    framework.run(&sized("one", 1.0));
    framework.run(&sized("half", 0.5));
    assert_eq!(cluster.ps("shop/etl").len(), 2);
    let offer = framework.offer_of(0.5);
    assert_status(&framework.accept(&[&offer], &sized("beyond", 1.0)), "TASK_ERROR", "offer");

    // The quota that a declined offer frees is offered on another node.
    let offer = framework.offer_of(0.5);
    cluster.agent("n2", &["--runtime", "process"]);
    framework.decline(&offer, 3600.0);
    let other = framework.offer_of(0.5);
    assert_eq!(other["agent_id"]["value"], "n2");
    framework.decline(&other, 3600.0);

    orch(&cluster, "project set shop --max cpu=none").ok();
    framework.call("REVIVE", Value::Null);
    let one = framework.offer();
    let other = framework.offer();
    let spread = framework.accept(&[&one, &other], &task("two-nodes", SLEEP));
    assert_status(&spread, "TASK_DROPPED", "REASON_INVALID_OFFERS");
    assert_status(&framework.reconcile("two-nodes"), "TASK_UNKNOWN", "REASON_RECONCILIATION");
}

#[test]
fn roles_are_updated_and_statuses_have_what_frameworks_read() {
    let (cluster, master) = start();
    let capabilities = json!([{ "type": "MULTI_ROLE" }, { "type": "PARTITION_AWARE" }]);
    let info = json!({ "user": "root", "roles": ["eng/Web", "slave_public"], "capabilities": capabilities });
    let mut framework = Framework::subscribe(master, "ci", info.clone());
    let first = framework.offer();
    framework.decline(&first, 3600.0);
    let second = framework.offer();
    assert_eq!(json!([&first, &second].map(|one| &one["allocation_info"]["role"])), info["roles"]);

    let info = with(info, json!({ "name": "renamed", "roles": ["a", "b"] }));
    let update = json!({ "framework_info": info, "suppressed_roles": ["a"] });
    framework.try_call("UPDATE_FRAMEWORK", update).assert(200, "");
    super::read_until(master, "/frameworks", |all| all.to_string().contains("renamed"));
    framework.event("/rescind/offer_id", &second["id"]);
    let offer = framework.offer();
    assert_eq!(offer["allocation_info"]["role"], "b");
    framework.decline(&offer, 0.0);
    framework.run(&task("fails", "sleep 1; exit 42"));
    assert_status(&framework.end("fails"), "TASK_FAILED", "Command exited with status 42");
    orch(&cluster, "ps eng-web/ci --all").ok().says(&["fails"]);
    for (agent, state) in [("n1", "TASK_GONE"), ("other", "TASK_UNKNOWN")] {
        framework
            .call("KILL", json!({ "task_id": { "value": "x" }, "agent_id": { "value": agent } }));
        assert_status(&framework.status("x"), state, agent);
    }

    request(master, "POST /master/mesos.scheduler.Call", &[], "").assert(404, "");
    crate::support::wait_until("a line about libmesos", crate::support::SHORT, || {
        cluster.log("s1").contains("calls through libmesos").then_some(()).ok_or_else(String::new)
    });
}
