//! A rehearsal does not act as the cluster whose snapshot it has.

use crate::notifications::{Webhook, orch, wait_for_text};
use crate::support::{Cluster, LoopbackAddress};

#[test]
fn a_rehearsal_calls_no_heartbeat_and_starts_no_job_until_it_is_resumed() {
    let address = LoopbackAddress::next().port(19001);
    let production = Cluster::secure(1);
    orch(&production, &format!("alert receiver put beat --heartbeat http://{address}/beat")).ok();
    production.submit("{ job: bill, command: 'true', trigger: { every: 1s } }");
    production.submit("{ job: mailer, replicas: 1, command: sleep 999, stop_signal: SIGKILL }");
    production.submit("{ job: shipper, per: node, command: sleep 999, stop_signal: SIGKILL }");
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("cluster.snap").display().to_string();
    let keyring = files.path().join("keyring").display().to_string();
    orch(&production, &format!("snapshot save {file}")).ok();
    std::fs::copy(production.member("s1").data_dir.join("keyring"), &keyring).unwrap();
    let restore = format!("snapshot restore {file} --keyring {keyring} --rehearsal --yes");
    orch(&production, &restore).code(4).says(&["the cluster that the snapshot comes from"]);
    drop(production);

    let webhook = Webhook::start(address);
    let mut drill = Cluster::secure(1);
    let plan = orch(&drill, &format!("{restore} --dry-run -o json")).ok().json();
    assert_eq!(plan["paused"]["items"][0]["names"][0], "beat");
    orch(&drill, &restore).ok().says(&["heartbeats: beat", "bill", "orch snapshot resume"]);
    drill.restart("s1");
    drill.agent("n1", &["--runtime", "process"]);
    drill.submit("{ job: web, replicas: 1, command: sleep 999, stop_signal: SIGKILL }");
    drill.wait_healthy("web", 1);
    orch(&drill, "status").ok().says(&["is a rehearsal", "heartbeats: beat"]);
    assert!(webhook.messages("/beat").is_empty());
    assert_eq!(drill.allocations("bill"), Ok(Vec::new()));
    for job in ["mailer", "shipper"] {
        let replicas = drill.allocations(job).unwrap();
        assert!(replicas.iter().all(|replica| replica["id"].is_null()), "{replicas:?}");
        orch(&drill, &format!("status {job}")).says(&["orch snapshot resume --services"]);
    }

    let start = "snapshot resume --services";
    orch(&drill, start).code(4).says(&["mailer, shipper", "secrets", "--yes"]);
    orch(&drill, &format!("{start} --yes")).ok().says(&["resumed", "mailer, shipper"]);
    drill.wait_healthy("mailer", 1);
    drill.wait_healthy("shipper", 1);
    orch(&drill, "status").ok().says(&["is a rehearsal", "heartbeats: beat"]);
    assert_eq!(drill.allocations("bill"), Ok(Vec::new()));

    orch(&drill, "snapshot resume").code(4).says(&["heartbeats: beat", "gone for good", "--yes"]);
    orch(&drill, "snapshot resume --yes").ok().says(&["resumed", "beat"]);
    wait_for_text("Watchdog", || format!("{:?}", webhook.messages("/beat")));
    wait_for_text("succeeded", || orch(&drill, "status bill -o json").stdout);
    assert!(!orch(&drill, "status").ok().stderr.contains("rehearsal"));
}
