//! Gates: what waits for a person, a message, a time, or a condition.

use super::{ended, run_until, step};
use crate::support::Cluster;

#[test]
fn a_person_answers_and_later_steps_read_it() {
    let cluster = Cluster::single("process");
    let file = cluster.job_file(
        "job: ask\nsteps:\n  may: { gate: approve, answers: { size: number }, timeout: 1h }\n  \
         do: { needs: may, run: 'echo \"size ${{ steps.may.size }}\"' }\n",
    );
    cluster.orch(&["run", &file, "--detach"]).ok();
    let waits = |status: &serde_json::Value| step(status, "may")["state"] == "waiting";
    run_until(&cluster, "ask.1", waits);
    let status = cluster.orch(&["runs", "status", "ask"]).ok();
    status.says(&["waits for approval", "orch runs approve ask.1 may"]);
    cluster.orch(&["runs", "approve", "ask.1", "may"]).code(4).says(&["size"]);
    cluster.orch(&["runs", "approve", "ask.1", "do"]).code(4).says(&["do"]);
    cluster.orch(&["runs", "approve", "ask.9", "may"]).code(3);
    cluster.orch(&["runs", "approve", "ask.1", "may", "--answer", "size=10"]).ok();
    assert_eq!(ended(&cluster, "ask.1")["state"], "succeeded");
    cluster.orch(&["logs", "ask"]).ok().says(&["size 10"]);
    // Once is enough, and a rejected run has failed.
    cluster.orch(&["runs", "approve", "ask.1", "may", "--answer", "size=11"]).code(4);
    cluster.orch(&["runs", "start", "ask", "-d"]).ok();
    run_until(&cluster, "ask.2", waits);
    cluster.orch(&["runs", "reject", "ask", "may"]).ok();
    let status = ended(&cluster, "ask.2");
    assert_eq!(status["state"], "failed", "{status:#}");
    assert!(status["message"].as_str().unwrap().contains("rejected"), "{status:#}");
    assert_eq!(status["reason_code"], "step_failed", "{status:#}");
    let steps = status["tree"].as_array().unwrap();
    assert!(steps.iter().any(|step| step["reason_code"] == "rejected"), "{status:#}");
}

#[test]
fn a_message_a_time_and_a_check() {
    let cluster = Cluster::single("process");
    let count = cluster.path().join("count");
    let file = format!(
        "job: waits\nsteps:\n  told: {{ gate: signal, answers: {{ rows: number }}, timeout: 1h }}\n  \
         nap: {{ needs: told, gate: sleep, for: 300ms }}\n  \
         try:\n    needs: nap\n    run: 'echo x >> {0}; echo n=$(wc -l < {0}) >> $ORCH_OUTPUT'\n    \
         outputs: {{ n: number }}\n  \
         enough: {{ needs: try, gate: check, until: steps.try.n >= 3, redo: try, every: 100ms, timeout: 1m }}\n  \
         late: {{ needs: enough, gate: signal, timeout: 200ms, else: continue }}\n  \
         end: {{ needs: late, run: 'echo \"${{{{ steps.told.rows }}}} rows\"' }}\n",
        count.display()
    );
    let file = cluster.job_file(&file);
    cluster.orch(&["run", &file, "-d"]).ok();
    run_until(&cluster, "waits.1", |status| step(status, "told")["state"] == "waiting");
    cluster.orch(&["runs", "signal", "waits", "told", "--answer", "rows=20"]).ok();
    let status = ended(&cluster, "waits.1");
    assert_eq!(status["state"], "succeeded", "{status:#}");
    assert_eq!(std::fs::read_to_string(count).unwrap().lines().count(), 3);
    cluster.orch(&["logs", "waits"]).ok().says(&["20 rows"]);
}

#[test]
fn runs_are_paused_and_cancelled_one_by_one_or_all_at_once() {
    let cluster = Cluster::single("process");
    let file = cluster.job_file(
        "job: slow\ninputs: { n: { type: number } }\nsteps:\n  \
         one: { run: 'test ${{ inputs.n }} = 1 || exec sleep 1000' }\n  \
         two: { needs: one, gate: signal, timeout: 1h }\n",
    );
    cluster.orch(&["run", &file, "-d", "-i", "n=1"]).ok();
    cluster.orch(&["runs", "start", "slow", "-d", "-i", "n=2"]).ok();
    run_until(&cluster, "slow.1", |status| step(status, "two")["state"] == "waiting");
    run_until(&cluster, "slow.2", |status| step(status, "one")["state"] == "running");
    cluster.orch(&["runs", "pause", "slow.1"]).ok().says(&["paused slow.1"]);
    let rows = cluster.orch(&["runs", "slow", "-o", "json"]).ok().json();
    assert_eq!((&rows[1]["paused"], &rows[0]["paused"]), (&true.into(), &false.into()), "{rows:#}");
    cluster.orch(&["runs", "resume", "slow.1"]).ok();
    cluster.orch(&["runs", "cancel", "--all", "-p", "default"]).ok().says(&["cancelled 2 runs"]);
    for run in ["slow.1", "slow.2"] {
        assert_eq!(ended(&cluster, run)["state"], "cancelled");
    }
    // Nothing of them is left.
    crate::support::wait_until("its task to end", crate::support::LONG, || {
        let left = cluster.allocations("slow")?;
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
}
