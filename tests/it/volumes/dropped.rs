//! No command leaves the data of a job unused without consent.

use crate::support::Cluster;
use crate::support::shell::Shell;

/// Runs a command on a terminal, and answers its question.
pub(super) fn answering(answer: &str, command: &str) -> String {
    format!("echo {answer} | SHELL=/bin/sh script -qec '{command}' /dev/null")
}

#[test]
fn a_terminal_is_asked_and_a_script_is_refused_before_a_job_loses_its_volume() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &[]);
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    let write = |volume: &str| {
        let file = format!(
            "{{ job: dump, trigger: {{ cron: '0 0 1 1 *' }}, command: [touch, d/rows], \
             volumes: ['{volume}:d'] }}"
        );
        shell.write("dump.yaml", &file);
    };
    write("old");
    shell.run("orch run dump.yaml").ok().says(&["dump: volume old is new, and starts empty"]);
    shell.run("orch runs start dump").ok();
    let missed = "dump mounts volume old in its runs";
    shell.run(&answering("no", "orch volume rm old")).code(4).says(&[missed, "not confirmed"]);

    write("new");
    let warning = "has data, but is replaced by volume new, which starts empty";
    shell.run(&answering("no", "orch run dump.yaml")).code(4).says(&[warning, "not confirmed"]);
    shell.run("orch plan dump.yaml").ok().says(&["version 1 to 2", warning, "volume new is new"]);
    shell.run("orch run dump.yaml --accept-empty").ok().says(&[warning]);
    shell.run("orch status dump").ok().says(&["no job mounts", "orch volume rm old"]);
    shell.run("orch volume rm old --runtime docker").code(3);
    shell.run("orch volume rm old --runtime process --yes").ok();
    let status = shell.run("orch status dump -o json").ok();
    assert!(!status.stdout.contains("no job mounts"), "{status}");

    shell.run("orch runs start dump").ok();
    shell.write(
        "copy.yaml",
        "{ job: copy, trigger: { cron: '0 0 1 1 *' }, command: [touch, d/rows], volumes: ['own:d'] }",
    );
    let renamed = "volume own starts empty, and no job uses the data in volume new on n1";
    let second = shell.run("orch plan copy.yaml").ok();
    assert!(!second.stdout.contains(renamed) && !second.stderr.contains(renamed), "{second}");
    shell.run("orch stop dump").ok();
    shell.run("orch plan copy.yaml").ok().says(&[renamed]);
    shell.run("orch run copy.yaml").ok().says(&[renamed]);
    shell.run("orch run dump.yaml").ok();
    shell.run("orch volume rm new").code(4).says(&["--yes"]);
    shell
        .run("orch volume rm new --yes")
        .ok()
        .says(&["is the last copy", "dump mounts volume new in its runs"]);
}
