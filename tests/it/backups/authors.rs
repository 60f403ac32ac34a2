//! What a former member leaves behind.

use super::BackupSite;
use crate::notifications::wait_for_text;
use crate::support::processes_with;

#[test]
fn a_revocation_suspends_a_backup_and_warns_of_a_receiver() {
    let site = BackupSite::start();
    let receiver = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = receiver.local_addr().unwrap();
    let create = "orch token create ann --role admin -o json";
    let token = site.run(create).ok().json();
    site.run(&format!(
        "export ORCH_TOKEN={}; put -d --before 'db=sleep 98761' &&
         orch alert receiver put ops --webhook http://{address}/ --match alertname=None",
        token["secret"].as_str().unwrap()
    ))
    .ok();
    site.run("orch backup put b --every 3000d").ok().says(&["author: ann"]);
    let commands = || format!("{} running", processes_with(&["sleep", "98761"]).len());
    wait_for_text("1 running", commands);

    let warning = "receiver ops is still in effect: token ann, which has put it, was revoked";
    site.run("orch token revoke ann").ok().says(&["backup default/b is suspended", warning]);
    site.wait("orch backup status b | grep 'backup b suspended'");
    wait_for_text("0 running", commands);
    site.run("orch status").ok().says(&[warning]);
    for line in ["orch backup run b", "orch backup put b --every 2000d"] {
        assert_ne!(site.run(line).says(&["was revoked", "--password-file"]).code, 0);
    }
    site.wait("orch alert ls | grep BackupSuspended | grep -w page");

    site.run("put --before db=").ok().says(&["author: admin-s1"]);
    site.run("orch backup run b").ok();
}
