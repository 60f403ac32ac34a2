//! `scripts/retry`, which decides whether a run with failed tests passes.

use std::process::Command;

/// The output of `cargo test` for a program in which these tests have failed.
fn results(program: &str, failed: &[&str]) -> String {
    let names: String = failed.iter().map(|name| format!("    {name}\n")).collect();
    let end = match failed {
        [] => "test result: ok. 1 passed".to_owned(),
        _ => format!(
            "failures:\n\n---- x stdout ----\n    indented\n\nfailures:\n{names}\ntest result: FAILED. 1 passed"
        ),
    };
    format!("     Running {program} (target/debug/deps/x)\n\n{end}\n")
}

/// Whether the run passes, and its summary, if tests named `flaky…` pass alone.
fn retry(results: &str) -> (bool, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), results).unwrap();
    let output = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/retry"))
        .arg(file.path())
        .args(["bash", "-c", "[[ $0 == flaky* ]]"])
        .output()
        .unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn only_up_to_three_black_box_tests_may_pass_the_second_time() {
    let (unit, black_box) = ("unittests lib.rs", "tests/it/main.rs");
    let flaky = ["flaky::a", "flaky::b", "flaky::c", "flaky::d"];
    let three = results(black_box, &flaky[..3]) + &results(unit, &[]);
    assert_eq!(
        retry(&three),
        (true, "FLAKY flaky::a\nFLAKY flaky::b\nFLAKY flaky::c\n".to_owned())
    );
    let (passes, summary) = retry(&results(black_box, &flaky));
    assert!(!passes && summary.ends_with("4 flaky tests; the maximum is 3\n"), "{summary}");
    let broken = retry(&results(black_box, &["broken", "flaky::a"]));
    assert_eq!(broken, (false, "FAILED broken\nFLAKY flaky::a\n".to_owned()));
    let killed = "     Running unittests lib.rs (x)\nerror: signal 9\n";
    for other in [results(unit, &flaky[..1]).as_str(), killed] {
        assert!(!retry(&format!("{three}{other}")).0, "{other}");
    }
    assert!(!retry("error: could not compile").0);
}
