//! Secrets: from `orch secret put` to the tasks that take them, and their keyring. No task prints a
//! value, only its length or checksum, so that each cluster can be searched for them at its end.

mod changes;
mod containers;
mod keyring;
mod processes;

use crate::support::{Cluster, LONG, wait_until};

/// A service of one process that runs a script, with further lines of a job file.
fn service(name: &str, script: &str, more: &str) -> String {
    format!(
        "job: {name}\nreplicas: 1\nstop_grace: 1s\nshutdown_delay: 0s\ncommand: [sh, -c, '{script}']\n{more}\n"
    )
}

/// Waits until a job has printed a line so often.
#[track_caller]
fn printed(cluster: &Cluster, job: &str, line: &str, times: usize) {
    wait_until(&format!("{job} to print {line:?} {times} times"), LONG, || {
        let output = cluster.orch(&["logs", job]);
        let found = output.stdout.lines().filter(|one| one.ends_with(line)).count();
        if found == times { Ok(()) } else { Err(output.to_string()) }
    });
}
