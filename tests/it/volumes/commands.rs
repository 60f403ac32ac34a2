//! Saving, restoring and removing a volume: what is kept, who may, and what a failure leaves.

use std::io::Read as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixListener;

use crate::support::Cluster;
use crate::support::docker::{Volumes, inspect, require_image};
use crate::support::shell::Shell;

/// A cluster in which `shop/db` runs with the volume `shop_KEY`.
fn start(key: &str, more: &str) -> (Volumes, Cluster, Shell) {
    let volumes = Volumes(key.to_owned());
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &[]);
    let shell = Shell::admin(&cluster);
    cluster.run(&format!(
        "job: db\nproject: shop\nreplicas: 1\nimage: {}\ncommand: [sh, -c, 'echo up; sleep 1000']\n\
         shutdown_delay: 0s\nstop_signal: SIGKILL\nupdate: {{ min_healthy: 0s }}\n\
         volumes: ['shop_{key}:/data']\nworking_dir: /data\n{more}",
        require_image()
    ));
    (volumes, cluster, shell)
}

#[test]
fn a_volume_comes_back_as_it_was_and_only_for_its_project() {
    let key = format!("kept{}", std::process::id());
    let (_volumes, cluster, shell) = start(&key, "");
    let run = |lines: &str| shell.run(&lines.replace("KEY", &key));
    run("orch exec shop/db -- sh -ec 'mkdir empty; echo rows > .db; ln .db hard; ln -s .db soft; \
         ln -s /none broken; mkfifo pipe; touch .wh.a $(seq -s_ 70); chown 70:71 . .db empty; \
         chown -h 9 soft; chmod 4640 .db; chmod 700 .'")
    .ok();
    let files = "orch exec shop/db -- sh -c 'stat -c \"%N %f %u %g %h\" . .??* *; cat .db'";
    let before = run(files).ok().stdout;
    // Databases have sockets among their files, which no archive can hold.
    let directory = run("docker volume inspect -f '{{.Mountpoint}}' shop_KEY").ok().stdout;
    let directory = std::fs::File::open(directory.trim()).unwrap();
    UnixListener::bind(format!("/proc/self/fd/{}/socket", directory.as_raw_fd())).unwrap();
    let row = &run("orch volume ls -o json").ok().json()[0];
    assert_eq!([&row["project"], &row["node"], &row["used_by"][0]], ["shop", "n1", "shop/db"]);
    let saved = run("orch volume save KEY db.tgz; tar tf db.tgz").ok().says(&["volume/.db"]);
    assert!(!saved.stderr.contains("whole transfer"), "{}", saved.stderr);
    run("orch volume save KEY .").code(2).says(&["not a regular file"]);
    run("orch volume save none db.tgz").code(3);
    for verb in ["rm shop_KEY", "restore shop_KEY db.tgz"] {
        run(&format!("orch volume {verb}")).code(4).says(&["in use by shop/db"]);
    }
    run("orch exec shop/db touch later; orch stop shop/db --wait; orch project create bank").ok();

    let bank = shell.token("bank --role admin --project bank");
    assert_eq!(run(&format!("{bank} orch volume ls -o json")).ok().stdout.trim(), "[]");
    let restore =
        |token: &str, rest: &str| run(&format!("{token} orch volume restore --node n1 {rest}"));
    restore(&bank, "shop_KEY db.tgz").code(4);
    restore(&bank, "shop_KEY db.tgz -p bank").code(4).says(&["does not belong"]);
    restore(&bank, "new_KEY db.tgz -p bank").code(4).says(&["is not one of project bank"]);
    let viewer = shell.token("viewer --role viewer --allow exec --project shop");
    restore(&viewer, "shop_KEY db.tgz").code(4).says(&["write:job"]);

    run("head -c -4 db.tgz > cut; orch volume restore shop_KEY cut").code(1).says(&["truncated"]);
    let route = format!("/v1/volumes/shop_{key}/archive?project=shop&node=n1");
    let refused = cluster.http("s1").json("PUT", &route, &"no archive".into());
    assert!(refused.text().contains("nothing was changed"), "{}", refused.text());
    run("orch volume save KEY - --live | tar tz").ok().says(&["volume/later"]);
    run("orch volume restore typo_KEY db.tgz").code(2).says(&["to create it, add --node n1"]);
    run("orch volume restore KEY db.tgz").ok().says(&["replaced"]);
    run("orch logs shop/db").ok().says(&["up"]);
    run("orch restart shop/db").ok();
    assert_eq!(run(files).ok().stdout, before);

    let container = inspect(cluster.ps("shop/db")[0]["container_id"].as_str().unwrap());
    let id = &container["Config"]["Labels"]["orch.cluster"];
    let labels = format!("cluster={id} node=n1 job=shop/db project=shop replica=0 target=/x");
    let labels: String = labels.split(' ').map(|one| format!(" --label orch.{one}")).collect();
    run(&format!("docker volume create orch-KEY{labels}")).ok();
    run("orch volume rm orch-KEY").code(4).says(&["in use"]);
    run("orch stop shop/db --wait; orch volume restore orch-KEY db.tgz").ok();
    run("orch volume ls; orch volume rm orch-KEY --yes")
        .ok()
        .says(&["shop/db.0 at /x (not running)"]);
    run("orch stop shop/db --purge --wait; orch project release shop --volume shop_KEY").ok();
    run("orch volume rm KEY").code(2).says(&["--project shop"]);
    run("orch volume rm KEY -p shop --yes; ! docker volume inspect shop_KEY").ok();
    run("orch audit").ok().says(&["GET /v1/volumes/", "PUT /v1/volumes/", "DELETE /v1/volumes/"]);
}

#[test]
fn a_restore_leaves_the_old_or_the_new_contents_at_any_time() {
    let key = format!("whole{}", std::process::id());
    let (_volumes, mut cluster, shell) = start(&key, "");
    let data = cluster.member("n1").data_dir.display().to_string();
    let run = |lines: &str| shell.run(&lines.replace("KEY", &key).replace("DATA", &data));
    run("orch exec shop/db touch saved; orch volume save KEY db.tgz; orch stop shop/db --wait")
        .ok();
    let files = run("docker volume inspect -f '{{.Mountpoint}}' shop_KEY").ok().stdout;
    let files = files.trim();
    // The file beside the contents would go with a removal of the volume.
    run(&format!("touch {files}/later {files}/../kept; orch volume restore KEY db.tgz")).ok();
    assert_eq!(run(&format!("rm {files}/../kept; ls {files}")).ok().stdout, "saved\n");

    // An agent that can't exchange directories has died while it filled the volume.
    cluster.kill("n1");
    run(&format!(
        "docker ps -aq -f volume=shop_KEY | xargs -r docker rm; mv {files}/saved {files}/part; \
         to=DATA/restores/shop_KEY; mkdir -p $to; cp db.tgz $to/archive.tar.gz; \
         docker volume inspect -f '{{{{json .Labels}}}}' shop_KEY > $to/labels.json"
    ))
    .ok();
    cluster.start_member("n1");
    shell.wait(&format!("[ ! -e {data}/restores/shop_{key} ]"));
    assert_eq!(run(&format!("ls {files}")).ok().stdout, "saved\n");
}

#[test]
fn an_agent_that_returns_before_its_node_is_lost_lists_its_volumes() {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    // The listing that follows its start ends during `min_healthy`.
    cluster.run(
        "job: db\nreplicas: 1\ncommand: sleep 600\nshutdown_delay: 0s\nvolumes: ['data:d']\n\
         update: { min_healthy: 1500ms }\n",
    );
    shell.wait("orch volume status data | grep present");
    cluster.kill("n1");
    let data = cluster.member("n1").data_dir.display().to_string();
    shell.run(&format!("rm -r {data}/volumes/data")).ok();
    cluster.start_member("n1");
    shell.wait("orch events | grep 'volume data .*missing: n1'");
}

#[test]
fn a_pause_ends_with_its_client_or_agent_and_restarts_nothing() {
    let key = format!("paused{}", std::process::id());
    let check = "healthcheck: { test: [CMD, 'true'], interval: 200ms, timeout: 30s, retries: 1 }";
    let (_volumes, mut cluster, shell) = start(&key, check);
    // More than all buffers up to a client that does not read.
    shell.run("orch exec shop/db -- dd if=/dev/urandom of=large bs=1M count=48").ok();
    let id = cluster.ps("shop/db")[0]["container_id"].as_str().unwrap().to_owned();
    let started = inspect(&id)["State"]["StartedAt"].clone();
    let wait_for = |state: &str| {
        shell.wait(&format!("docker inspect -f '{{{{.State.Status}}}}' {id} | grep {state}"));
    };
    let save = format!("orch volume save {key} -");
    let copies = cluster.member("n1").data_dir.join("backups").display().to_string();
    // The transfer reads a copy, which ends with its client.
    let mut client = shell.start(&save);
    client.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    assert_eq!(inspect(&id)["State"]["Status"], "running");
    drop(client);
    shell.wait(&format!("rmdir {copies}"));

    // Without a place for the copy, the pause lasts.
    shell.run(&format!("touch {copies}")).ok();
    let client = shell.start(&save);
    wait_for("paused");
    drop(client);
    wait_for("running");
    let _client = shell.start(&save);
    wait_for("paused");
    // This one waits for the first.
    shell.write("db.tgz", "yesterday");
    let mut second = shell.start(&format!("orch volume save {key} db.tgz"));
    shell.wait("ls *.partial");
    cluster.kill("n1");
    shell.run(&format!("kill {}", second.0.id())).ok();
    assert!(!second.0.wait().unwrap().success());
    assert_eq!(shell.run("ls; cat db.tgz").stdout, "db.tgz\nyesterday");
    shell.run("orch volume ls").code(1).says(&["n1 did not answer"]);
    wait_for("running");
    cluster.start_member("n1");
    shell.wait(&format!("test $(docker ps -aq --no-trunc -f volume=shop_{key}) = {id}"));
    shell.wait("orch exec shop/db true");
    assert_eq!(cluster.wait_healthy("shop/db", 1)[0]["restarts"], 0);
    assert_eq!(inspect(&id)["State"]["StartedAt"], started);
}
