//! Cluster networks between three hosts, each with its own engine. The phases are in the script
//! `phases`, which the slow suite runs too.

use std::process::Command;

use crate::support::{Output, program};

#[test]
fn three_hosts_share_closed_and_encrypted_networks() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/cluster_network/phases");
    let done = Command::new(script).env("ORCH", program()).output().unwrap();
    let output = Output { command: script.to_owned(), ..Output::of(&[], done) };
    println!("{}", output.ok().says(&["all phases have passed"]).stdout);
}
