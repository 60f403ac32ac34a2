//! The tests of a small package, on which `check.py` tries `run.py`.

use std::process::Command;

/// Panics the first time that a test calls it.
fn fail_once(test: &str) {
    let is_first = std::fs::create_dir(format!("ran/{test}")).is_ok();
    assert!(!is_first, "the engine hangs");
}

#[test]
fn passes() {}

#[test]
fn fails_once() {
    fail_once("fails_once");
}

#[test]
fn fails_once_too() {
    fail_once("fails_once_too");
}

#[test]
fn fails_always() {
    let _ = std::thread::spawn(|| panic!("the engine hangs")).join();
    panic!("no replica\nis ready");
}

#[test]
fn crashes_once() {
    if std::panic::catch_unwind(|| fail_once("crashes_once")).is_err() {
        std::process::abort();
    }
}

#[test]
fn hangs_once() {
    if std::panic::catch_unwind(|| fail_once("hangs_once")).is_err() {
        loop {
            std::thread::park();
        }
    }
}

#[test]
fn exits_early() {
    std::process::exit(0);
}

/// The orphan is killed at its limit of one CPU second.
#[test]
fn leaves_an_orphan() {
    let script = "orphan=$( (ulimit -t 1; while :; do :; done) >/dev/null & echo $!)
                  while kill -0 $orphan; do sleep 0.1; done";
    Command::new("sh").args(["-c", script]).status().unwrap();
}
