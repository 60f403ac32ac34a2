//! `orch exec` with other settings than the task's, and in a new container.

use std::io::{BufRead as _, BufReader};

use crate::support::Cluster;
use crate::support::docker::{Volumes, docker, inspect, require_image};
use crate::support::shell::{Background, Shell};

const SERVICE: &str = "replicas: 1\nshutdown_delay: 0s\nstop_signal: SIGKILL\n\
                       update: { min_healthy: 0s }\ncommand: [sleep, '1000']\n";

#[test]
fn a_command_has_its_own_environment_user_and_directory_if_the_caller_may() {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &[]);
    cluster.put_secret(&["pw"], "hush-1").ok();
    let shell = Shell::admin(&cluster);
    let template = "D: { template: 'd-${{ secret.pw }}' }";
    let keys = format!("{SERVICE}environment: {{ A: {{ secret: pw }}, C: c, {template} }}");
    shell.write("web.yaml", &format!("job: web\nimage: {}\nuser: '5'\n{keys}", require_image()));
    shell.write("host.yaml", &format!("job: host\n{keys}"));
    shell.write("own.yaml", &format!("job: own\nproject: bank\n{SERVICE}"));
    shell.run("orch project create bank --isolate; orch run web.yaml host.yaml").ok();
    let show = "sh -c 'echo $A $B $C $(id -u):$(id -g) $PWD ${#D}'";
    for target in ["web", "host", "-t host", "--new web"] {
        let line = format!("B=hush-2 orch exec -e A=x=y -e B -u 7:8 -w /tmp {target} -- {show}");
        shell.run(&line).ok().says(&["x=y hush-2 c 7:8 /tmp 8"]);
    }
    shell.run("orch audit -o json").ok().says(&["user=7:8", "/v1/jobs/web/exec"]);
    shell.run("orch exec -e UNSET web true").code(2);
    shell.run("orch exec -w tmp web true").code(4).says(&["use /tmp"]);
    shell.run("orch exec -w /none host true").code(1).says(&["/none is not a directory"]);
    shell.run("orch exec -u none host true").code(1).says(&["not known"]);
    shell.run("orch exec --new host true").code(4).says(&["is a process"]);

    let viewer = shell.token("viewer --role viewer --allow exec");
    shell.run(&format!("{viewer} orch exec -e A=1 -u 5 web true")).ok();
    for target in ["web", "--new web"] {
        shell.run(&format!("{viewer} orch exec -u 0 {target} true")).code(4).says(&["write:job"]);
    }
    let developer = shell.token("dev --role developer --allow exec");
    shell.run(&format!("{developer} orch exec -u 0 web true")).ok();
    shell.run(&format!("{developer} orch exec -u 0 host true")).code(4).says(&["privileged:job"]);
    shell.run("orch project set default --max cpu=4").ok();
    let gpus = format!("{developer} orch exec --new -e NVIDIA_VISIBLE_DEVICES=all web true");
    shell.run(&gpus).code(4).says(&["overcommit:job"]);
    shell.run("orch run --detach own.yaml").ok();
    shell.wait("orch exec -u 0 bank/own true 2>&1 | grep 'is isolated'");
    shell.write("policy.yaml", "policy: strict\nrules: [{ processes: false }]");
    shell.run("orch policy put policy.yaml; orch exec -u 0 host true").code(4).says(&["strict"]);
    let stopped = format!("orch stop web; {viewer} orch exec --new web true");
    shell.run(&stopped).code(4).says(&["control:job"]);
}

/// A tag, removed at the end.
struct Tag(String);

impl Drop for Tag {
    fn drop(&mut self) {
        let _ = docker(&["rmi", &self.0]);
    }
}

/// Starts a command that does not end; returns the ID of its container too.
fn endless(shell: &Shell) -> (Background, String) {
    let mut client = shell.start("orch exec --new app -- sh -c 'hostname; sleep 1000'");
    let id = BufReader::new(client.0.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
    (client, id)
}

#[test]
fn a_new_container_is_like_the_replica_and_is_always_removed() {
    let name = format!("one-off-{}", std::process::id());
    let _left = (Volumes(name.clone()), Tag(name.clone()));
    docker(&["tag", require_image(), &name]).unwrap();
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &[]);
    cluster.put_secret(&["pw"], "hush-1").ok();
    let shell = Shell::admin(&cluster);
    let job = format!(
        "job: app\nimage: {name}\n{SERVICE}entrypoint: [env, BY=entrypoint]\nsecrets: [pw]\n\
         volumes: ['{name}:/data', {{ type: volume, target: /own }}]\nnetworks: [back]\n\
         ports: {{ http: 80 }}\nresources: {{ memory: 32Mi }}\nconfig: {{ /etc/app: {{ template: set }} }}\n"
    );
    shell.write("app.yaml", &job);
    shell.run("orch run app.yaml; orch exec app -- sh -c 'echo rows > /data/db'").ok();
    // The tag moves to an image without any program.
    shell.run(&format!("tar c app.yaml | docker import - {name}")).ok();
    let read = "orch exec --new -i app -- sh -c \
                'echo $BY $(cat /data/db - /etc/app) $(wc -c < /run/secrets/pw); exit 7'";
    let read = format!("echo input | {read}");
    shell.run(&read).code(7).says(&["entrypoint rows input set 6"]);
    let terminal = "echo x | orch exec --new -it app -- sh -c 'cat; stty size'";
    shell.run(terminal).ok().says(&["24 80"]);
    shell.run("orch exec --new app.3 true").code(4).says(&["app.3 has not been placed"]);

    let (client, id) = endless(&shell);
    let found = inspect(&id);
    assert_eq!(found["HostConfig"]["Memory"], 32 << 20);
    assert_eq!(found["HostConfig"]["PortBindings"], serde_json::json!({}));
    let networks = found["NetworkSettings"]["Networks"].to_string();
    assert!(networks.contains("_back") && !networks.contains("\"app\""), "{networks}");
    let own = found["Mounts"].as_array().unwrap().iter().find(|one| one["Destination"] == "/own");
    drop(client);
    shell.wait(&format!("! docker inspect {id} && ! docker inspect {}", own.unwrap()["Name"]));
    let (mut client, id) = endless(&shell);
    cluster.kill("n1");
    assert!(!client.0.wait().unwrap().success());
    cluster.start_member("n1");
    shell.wait(&format!("! docker inspect {id}"));

    shell.run("orch stop app --wait").ok();
    shell.run(&read).code(7).says(&["entrypoint rows input set 6"]);
    let crashing = format!("job: bad\nimage: {}\nreplicas: 1\ncommand: ['false']", require_image());
    cluster.submit(&format!("{crashing}\nidentity: true"));
    shell.wait("orch exec --new bad -- sh -c 'test -s $ORCH_TOKEN_FILE'");
}
