//! Restores, uploads and removals as records: what they outlive, and what waits for them.

use std::io::{Read as _, Write as _};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::BackupSite;
use crate::support::shell::Background;
use crate::support::{LONG, wait_until};

const OPERATIONS: &str = "/v1/volume-operations";

impl BackupSite {
    /// A save whose client does not read keeps the volume's lock, for which a restore waits.
    fn hold_volume(&self) -> Background {
        self.run("head -c 48M /dev/urandom > $V/data/large").ok();
        let mut save = self.shell.start("orch volume save data -");
        save.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        save
    }

    /// Waits until the newest operation is of this kind and in this state.
    #[track_caller]
    fn wait_for_operation(&self, kind: &str, status: &str) -> Value {
        wait_until(&format!("the {kind} to be {status}"), LONG, || {
            let row = self.cluster.http("s1").read(OPERATIONS)?["items"][0].clone();
            let is_reached = row["kind"] == kind && row["status"] == status;
            if is_reached { Ok(row) } else { Err(row.to_string()) }
        })
    }
}

#[test]
fn an_operation_is_a_record_that_keeps_jobs_off_its_volume() {
    let mut site = BackupSite::start();
    site.run("echo saved > $V/data/f; put; orch stop db --wait; echo newer > $V/data/f").ok();
    a_restore_outlives_its_client_and_its_leader(&mut site);
    site.run("echo newer > $V/data/f").ok();
    a_job_waits_for_an_upload_that_ends_with_its_client(&site);
    site.run("orch stop db --wait").ok();
    a_cancelled_restore_leaves_the_old_data(&mut site);
    a_failure_has_the_code_of_the_agent(&site);

    let http = site.cluster.http("s1");
    let removal = http.send("DELETE", "/v1/volumes/data?node=n1", &[], Vec::new()).unwrap();
    assert_eq!(removal.status, 204, "{}", removal.text());
    site.run("[ ! -e $V/data ]").ok();
    site.wait_for_operation("removal", "done");
    assert_eq!(http.get("/v1/operations").ok().value()["items"], json!([]));
}

fn a_failure_has_the_code_of_the_agent(site: &BackupSite) {
    let http = site.cluster.http("s1");
    // The agent does not remove a volume that is a link.
    site.run("mv $V/data $V/../linked; ln -s ../linked $V/data").ok();
    site.run("orch volume rm data --yes").code(1).says(&["is a link"]);
    for (method, path, kind, status, code) in [
        ("PUT", "/v1/volumes/data/archive?node=n1", "upload", 409, "agent_refused"),
        ("DELETE", "/v1/volumes/data?node=n1", "removal", 502, "agent_failed"),
    ] {
        let reply = http.send(method, path, &[], Vec::new()).unwrap();
        assert_eq!(reply.status, status, "{}", reply.text());
        assert_eq!(reply.value()["code"], code);
        assert_eq!(site.wait_for_operation(kind, "failed")["error_code"], code);
    }
    site.run("rm $V/data; mv $V/../linked $V/data").ok();
}

fn a_restore_outlives_its_client_and_its_leader(site: &mut BackupSite) {
    let save = site.hold_volume();
    let client = site.shell.start("orch backup restore b data --replace");
    let id = site.wait_for_operation("restore", "running")["id"].take();
    let http = site.cluster.http("s1");
    let listed = |path: &str| http.get(path).ok().value()["items"].take();
    assert_eq!(listed("/v1/operations")[0]["what"], "data");
    for list in ["/v1/operations", OPERATIONS] {
        assert_eq!(listed(&format!("{list}?project=other")), json!([]));
    }
    for (method, end) in [("GET", ""), ("POST", "/cancel")] {
        let path = format!("{OPERATIONS}/{id}{end}?project=other");
        assert_eq!(http.send(method, &path, &[], Vec::new()).unwrap().status, 404);
    }
    drop(client);
    site.cluster.kill("s1");
    drop(save);
    site.cluster.start_member("s1");
    site.wait_for_operation("restore", "done");
    site.run("grep saved $V/data/f; [ ! -e $V/data/large ]").ok();
}

fn a_job_waits_for_an_upload_that_ends_with_its_client(site: &BackupSite) {
    let archive = "/v1/volumes/data/archive?node=n1";
    let mut client = site.shell.start(&format!(
        "curl --http1.1 --cacert $ORCH_CACERT -H \"Authorization: Bearer $ORCH_TOKEN\" -T - \
         \"$ORCH_ADDR{archive}\""
    ));
    client.0.stdin.as_mut().unwrap().write_all(b"the start of an archive").unwrap();
    site.wait_for_operation("upload", "running");
    site.run("orch volume rm data --yes").code(4).says(&["is part of upload"]);
    site.run("orch restart db --detach").ok();
    site.wait("orch status db | grep 'waiting for the upload of volume data'");
    drop(client);
    site.wait_for_operation("upload", "failed");
    site.wait("orch exec db -- grep newer d/f");
}

fn a_cancelled_restore_leaves_the_old_data(site: &mut BackupSite) {
    let save = site.hold_volume();
    let http = site.cluster.http("s1");
    let request = json!({ "volume": "data", "replace": true });
    let started = http.json("POST", "/v1/backups/b/restore?detach=true", &request);
    assert_eq!(started.status, 202, "{}", started.text());
    // Without its repository, the restore can't finish before the cancellation.
    site.cluster.process("n2").signal(Signal::STOP);
    drop(save);
    let cancel = format!("orch volume operations {} --cancel", started.value()["id"]);
    site.run(&cancel).ok().says(&["was cancelled"]);
    site.cluster.process("n2").signal(Signal::CONT);
    site.run("grep newer $V/data/f; orch volume status data | grep 'n1: present'").ok();
}
