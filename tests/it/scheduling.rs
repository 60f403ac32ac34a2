//! Shared GPUs, `placement.avoid` and gangs, from the job file to the task.

use crate::support::{Cluster, LONG, wait_until};

#[test]
fn jobs_share_a_gpu_and_those_that_wait_say_why() {
    let mut cluster = Cluster::start(1);
    cluster.agent("n1", &["--runtime", "process", "--gpus", "1", "--attr", "gpu.model=Tesla T4"]);
    let submit = |keys: &str| {
        let command = "[sh, -c, 'env; exec sleep 1000']";
        let text = format!("command: {command}\nstop_signal: SIGKILL\n{keys}\n");
        cluster.orch(&["run", "--detach", &cluster.job_file(&text)]).ok();
    };
    let shows = |command: &[&str], text: &str| {
        wait_until(text, LONG, || {
            let shown = cluster.orch(command);
            if shown.stdout.contains(text) { Ok(()) } else { Err(shown.to_string()) }
        });
    };
    submit("job: embed\nreplicas: 2\nresources: { gpu: 0.25, gpu_model: T4 }");
    cluster.wait_healthy("embed", 2);
    shows(&["logs", "embed"], "ORCH_GPU_SHARE=0.25");
    shows(&["logs", "embed"], "CUDA_VISIBLE_DEVICES=0");
    shows(&["node", "ls", "-o", "json"], "\"gpu_milli\": 500");
    shows(&["node", "ls"], "0.5/1");
    let project = cluster.orch(&["project", "status", "default"]).ok();
    let is_exact = |line: &str| line.split_whitespace().take(2).eq(["gpu", "0.5"]);
    assert!(project.stdout.lines().any(is_exact), "{project}");
    let large = cluster.job_file(
        "job: large\ncommand: [env]\ncompletions: 2\ngang: true\nresources: { gpu: 1 }\n\
         placement: { avoid: [{ job: embed, by: attr.zon }] }\n",
    );
    cluster.orch(&["plan", &large]).says(&["the gang needs 2 gpu", "no node has attr.zon"]);

    for (job, keys, reason) in [
        ("other", "replicas: 1\nresources: { gpu: 0.1, gpu_model: A100 }", "gpu_model in A100"),
        ("apart", "replicas: 1\nplacement: { avoid: embed }", "placement.avoid"),
        ("train", "completions: 3\ngang: true\nresources: { gpu: 0.25 }", "gang"),
    ] {
        submit(&format!("job: {job}\n{keys}"));
        shows(&["status", job], reason);
    }
    shows(&["status", "other"], "the nodes have Tesla T4");
    cluster.orch(&["stop", "embed"]).ok();
    cluster.wait_healthy("apart", 1);
    shows(&["logs", "train"], "ORCH_GPU_SHARE=0.25");
}
