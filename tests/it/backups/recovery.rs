//! `orch volume recover`, for a volume that its node has lost.

use serde_json::json;

use super::BackupSite;

#[test]
fn a_recovery_shows_its_plan_and_starts_the_job_with_its_data() {
    let site = BackupSite::start();
    site.wait("orch status db | grep 'on n1, present'");
    site.run("echo row > $V/data/table; put").ok();
    site.run("orch volume recover").ok().says(&["no missing volumes"]);
    site.run("orch volume recover typo").code(3);
    site.run("orch node remove n2 typo").code(3);
    site.run("orch stop db --wait; rm -r $V/data $V/.data; orch restart db --detach").ok();
    site.wait("orch status db | grep 'orch volume recover db'");

    let unread = site.run("mv $R $R.away; orch volume recover db --yes");
    unread.code(1).says(&["blocked", "can't be read"]);
    let plan =
        site.run("rm -rf $R; mv $R.away $R; orch volume recover --dry-run -o json").ok().json();
    assert_eq!(plan["volumes"][0]["backup"], "default/b", "{plan}");
    assert_eq!(plan["volumes"][0]["node"], "n1", "{plan}");
    let changed =
        site.cluster.http("s1").json("POST", "/v1/volume-recoveries", &json!({ "shown": [] }));
    assert_eq!(changed.status, 409, "{}", changed.text());
    assert!(changed.text().contains("the plan has changed"), "{}", changed.text());
    let token = site.shell.token("ann --role viewer --project default");
    site.run("orch role put writer read:job write:job; orch role bind writer token:ann -p default")
        .ok();
    site.run(&format!("export {token}; ! orch volume recover db --yes")).ok().says(&["exec:job"]);
    site.run("orch volume recover db < /dev/null").code(4).says(&["--yes"]);
    site.run("test ! -e $V/data; orch volume recover db --yes").ok().says(&["is done"]);
    site.wait("orch exec db -- cat d/table | grep -x row");
    site.run("orch backup put b --exclude-volume data; orch backup run b")
        .code(1)
        .says(&["are excluded", "--include-volume"]);
}
