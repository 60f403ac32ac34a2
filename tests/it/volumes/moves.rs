//! `orch volume move` between two engines.

use crate::engine::Engine;
use crate::support::Cluster;
use crate::support::docker::{IMAGE, docker_at, make_image};
use crate::support::shell::Shell;

#[test]
fn an_application_moves_with_all_its_volumes_and_follows_a_drain_back() {
    let engines = [Engine::start(), Engine::start()];
    let [one, two] = engines.each_ref().map(Engine::socket);
    let mut cluster = Cluster::secure(1);
    make_image(Some(&one)).unwrap();
    cluster.agent("n1", &["--docker-socket", &one.display().to_string()]);
    let shell = Shell::admin(&cluster);
    let task = format!(
        "image: {IMAGE}, pull_policy: never, command: [sleep, '1000'], stop_signal: SIGKILL"
    );
    let compose = format!(
        "name: shop\nvolumes: {{ data: {{ x-orch: {{ move: auto }} }} }}\nservices:\n  \
         app: {{ {task}, volumes: [/d] }}\n  db: {{ {task}, volumes: ['data:/d'] }}\n"
    );
    shell.write("compose.yaml", &compose);
    shell.run("orch run --detach compose.yaml").ok();
    let append = |nodes: &str| {
        for job in ["shop/app", "shop/db"] {
            shell.wait(&format!("orch exec {job} -- true"));
            let line =
                format!("orch exec {job} -- sh -c 'echo $ORCH_NODE >> /d/rows; xargs < /d/rows'");
            assert_eq!(shell.run(&line).stdout.trim(), nodes);
        }
    };
    append("n1");
    let [old, new] =
        [&one, &two].map(|socket| socket.with_file_name("data/volumes/shop_data/_data"));
    let old = old.display();
    let new = new.display();
    shell
        .run(&format!("cd {old}; head -c 8M /dev/urandom > big; ln big same; setfacl -m u:7:r ."))
        .ok();
    cluster.agent("n2", &["--docker-socket", &two.display().to_string()]);

    let start = "orch volume move shop_data --to n2";
    let viewer = shell.token("viewer --role viewer --project shop");
    shell.run(&format!("{viewer} {start}")).code(4).says(&["write:job"]);
    shell.run(&format!("{start} --dry-run")).ok().says(&[
        "shop_data: 8",
        "shop/app, shop/db",
        "pause: about",
    ]);
    docker_at(Some(&two), &["volume", "create", "shop_data"]).unwrap();
    shell.run(&format!("{start} --node n1")).code(4).says(&["n2 has", "shop_data"]);
    shell.run("orch volume rm shop_data --node n2").ok();
    shell.run(start).code(1).says(&["stays on n1", "can't start on n2"]);
    make_image(Some(&two)).unwrap();
    shell.wait("orch alert ls | grep VolumeMoveFailed");

    shell.run(&format!("{start} --bandwidth 64Ki --detach")).ok();
    shell.wait("orch volume status shop_data | grep 'on n2: incomplete'");
    shell.run("orch status shop/db").says(&["volume shop_data is", "to n2"]);
    shell.run("orch volume save shop_data part --node n2").code(4).says(&["incomplete"]);
    shell.run("orch volume move shop_data --cancel").ok().says(&["stays on n1"]);
    shell.wait(&format!("[ ! -e {new} ]"));

    shell.run(start).ok().says(&["moved from n1 to n2"]);
    assert_eq!(
        shell
            .run(&format!("rsync -aHAXni -f '-x user.orch.*' --checksum --delete {old}/ {new}"))
            .ok()
            .stdout,
        ""
    );
    append("n1 n2");
    shell.run("orch volume status shop_data").says(&["on n1: outdated", "on n2: present"]);
    shell.run("orch volume rm shop_data").code(2).says(&["--node n1", "--node n2"]);
    assert_eq!(
        shell.run("orch volume save --all all > log; ls all | grep -c @n1").stdout.trim(),
        "0"
    );

    shell.run("orch node drain n2 --dry-run").ok().says(&["would move from n2 to n1"]);
    shell.run("orch node drain n2 --wait").ok();
    append("n1 n2 n1");
    shell.run("orch volume moves -o json | jq -e '.[0].sent < 10000'").ok();
    shell.run("orch node drain n1 --wait").code(1).says(&["no other node", "for volume shop_data"]);

    // Without its current data, it gets none of the outdated copies.
    shell
        .run("orch stop --file compose.yaml --wait; orch volume rm shop_data --node n1 --yes")
        .ok();
    shell.run("orch node eligible n2; orch run --detach compose.yaml").ok();
    // The anonymous volume has not been removed, and follows the drain.
    shell.wait("orch exec shop/app -- cat /d/rows | xargs | grep -x 'n1 n2 n1'");
    shell.wait("orch exec shop/db -- test ! -e /d/rows");
}
