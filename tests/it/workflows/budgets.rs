//! Budgets, from `$ORCH_USAGE` of a real process to the report of costs.

use super::{ended, run, run_until, step};
use crate::support::Cluster;

const PAID: &str = r#"
job: paid
budget: { cost: 500, tokens: 50000, warn: [80%, 95%], else: approve }
steps:
  ask:
    run: |
      echo tokens=1200 >> $ORCH_USAGE
      if [ $ORCH_ATTEMPT = 1 ]; then echo cost=600 >> $ORCH_USAGE; exec sleep 600; fi
      echo cost=0.04 >> $ORCH_USAGE
"#;

#[test]
fn a_step_is_stopped_at_its_budget_and_its_costs_are_reported() {
    let cluster = Cluster::single("process");
    let orch = |line: &str| cluster.orch(&line.split(' ').collect::<Vec<_>>());
    orch("project set default --budget cost=2000 --budget-period month")
        .ok()
        .says(&["set orch/prices"]);
    cluster.orch(&["run", &cluster.job_file(PAID), "--detach"]).ok().says(&["set orch/prices"]);
    run_until(&cluster, "paid.1", |status| step(status, "ask")["state"] == "waiting");
    orch("runs status paid.1").ok().says(&["cost 600 of 500", "approve paid.1 --budget cost="]);
    orch("runs approve paid.1 --budget cots=800").code(4).says(&["no budget for cots"]);
    orch("runs approve paid.1 --budget cost=800").ok();
    assert_eq!(ended(&cluster, "paid.1")["state"], "succeeded");
    orch("project status default").ok().says(&["of 2000", "this month"]);
    orch("runs --costs").ok().says(&["of 2000", "cost 600.04 of 800", "projected"]);
    orch("runs paid --costs --since 30d --csv").ok().says(&["step,default,paid,,ask,tokens,2400"]);
    let typo = "job: typo\nsteps: { a: { run: 'echo cost=null >> $ORCH_USAGE' } }\n";
    run(&cluster, typo).code(1).says(&["line 1 of $ORCH_USAGE"]);
    let over = "job: over\nbudget: { n: 1 }\nsteps: { a: { run: 'printf n=2 >> $ORCH_USAGE' } }\n";
    run(&cluster, over).code(1).says(&["retry over.1 --from STEP"]);
    let held = "job: held\ntimeout: 3s\nbudget: { n: 1, else: approve }\n\
                steps: { a: { run: x, matrix: { i: [0, 1] }, estimate: { n: 2 } } }\n";
    run(&cluster, held).code(1).says(&["approve held.1 --budget n="]);
    orch("logs held.1").code(3).says(&["has ended without logs"]);
}
