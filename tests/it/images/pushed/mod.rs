//! Images reach the nodes without a registry. Each builder and node has an engine of its own.

mod application;
pub mod archive;
mod copies;
mod store;

use crate::support::shell::Shell;

/// Waits until a replica prints these words for the files.
#[track_caller]
fn wait_for_files(shell: &Shell, replica: &str, files: &str, words: &str) {
    let print = format!("orch exec {replica} -- /bin/busybox cat {files}");
    shell.wait(&format!("found=$({print} | xargs); echo $found; [ \"$found\" = '{words}' ]"));
}
