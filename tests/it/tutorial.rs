//! The commands of the manual's tutorial work as they stand; `tutorial/follow.py` runs them.

use std::process::Command;

use crate::support::{LoopbackAddress, program};

#[test]
fn the_tutorial_works_as_typed() {
    let status = Command::new("/usr/bin/python3")
        .arg("-B")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/tutorial/follow.py"))
        .arg(program())
        .arg(LoopbackAddress::next().to_string())
        .status()
        .unwrap();
    assert!(status.success(), "follow.py ended with {status}");
}
