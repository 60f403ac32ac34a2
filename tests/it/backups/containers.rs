//! The volumes of a Compose service, which writes all the time.

use super::lifecycle::FILES;
use crate::support::Cluster;
use crate::support::docker::{Volumes, docker_at, require_image};
use crate::support::shell::Shell;

#[test]
fn two_volumes_are_saved_at_one_moment_with_a_bounded_pause() {
    let project = format!("saved{}", std::process::id());
    let _volumes = Volumes(project.clone());
    let mut cluster = Cluster::secure(1);
    let root = cluster.path().display().to_string();
    let directory = super::host_directory();
    let host = directory.path().display().to_string();
    cluster.agent("n1", &["--volume-root", &root, "--volume-root", &host]);
    let shell = Shell::admin(&cluster);
    let line = |text: &str| format!("export ORCH_PROJECT={project}; {text}");
    let writes = "while usleep 2000; do echo >> /wal/n; echo >> /data/n; done";
    let writes = format!("echo a >> /anonymous/f; {writes}");
    let compose = format!(
        "name: {project}\nvolumes: {{ data: , wal: }}\nservices:\n  db:\n    image: {}\n    \
         command: [sh, -c, '{writes}']\n    stop_signal: SIGKILL\n    \
         volumes: ['data:/data', 'wal:/wal', /anonymous, '{host}:/host']\n",
        require_image()
    );
    shell.write("compose.yaml", &compose);
    shell.run("echo sesame > pw; orch run --detach compose.yaml").ok();
    let is_writing = line("orch exec db -- sh -c 'cp /data/n /n; usleep 99999; ! cmp /n /data/n'");
    shell.wait(&format!("{is_writing}; orch status db | grep -c present | grep -x 4"));
    let [data, wal] = ["data", "wal"].map(|name| {
        let inspect = ["volume", "inspect", "-f", "{{.Mountpoint}}", &format!("{project}_{name}")];
        docker_at(None, &inspect).unwrap().trim().to_owned()
    });
    shell.run(&format!("cd {data}; {FILES} chmod 4755 large; mknod null c 1 3")).ok();

    let put = format!("orch backup put b --to n1:{root}/b --password-file pw --every 3650d");
    shell.run(&line(&format!("{put} --max-pause 1ms"))).code(1).says(&["more than 1ms"]);
    shell.wait(&is_writing);
    let saved = shell.run(&line("orch backup put b --max-pause 1m; orch backup run b"));
    saved.ok().says(&["saved 4 volumes"]);
    shell.wait(&is_writing);

    shell.run(&line("orch exec db -- sh -c 'echo b > /anonymous/g'")).ok();
    shell.run(&line(&format!("orch stop db --wait; cp -a {data} old; touch {data}/new"))).ok();
    shell.run(&line("orch volume rm wal --yes -p $ORCH_PROJECT; orch backup restore b wal")).ok();
    shell.run(&line("orch backup restore b data --replace")).ok().says(&["saved together"]);
    let compare =
        format!("rsync -aHAXni -f '-x user.orch.*' --checksum --delete --exclude n old/ {data}");
    assert_eq!(shell.run(&compare).ok().stdout, "");
    let [data, wal] = [data, wal].map(|path| std::fs::read(path + "/n").unwrap().len());
    assert!(data > 0 && (data..=data + 1).contains(&wal), "{data} {wal}");
    shell.run(&line("orch backup restore b db.0:/anonymous --replace")).ok();
    shell.run(&line("orch restart db --detach")).ok();
    shell.wait(&is_writing);
    assert_eq!(shell.run(&line("orch exec db -- sh -c 'cat /anonymous/*'")).ok().stdout, "a\na\n");
}
