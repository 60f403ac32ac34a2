//! `scripts/retry`, which decides whether a run with failed tests passes.

use std::process::Command;

/// The output of cargo-nextest for a run in which these tests have failed.
fn results(failed: &[&str]) -> String {
    let lines: String =
        failed.iter().map(|name| format!("        FAIL [   1.250s] ( 3/20) {name}\n")).collect();
    let passed = 20 - failed.len();
    format!("{lines}     Summary [  12.000s] 20 tests run: {passed} passed, …\n{lines}error: …\n")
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
    let flaky =
        ["orch::it flaky::a", "orch::it flaky::b", "orch::it flaky::c", "orch::it flaky::d"];
    let three = results(&flaky[..3]);
    assert_eq!(
        retry(&three),
        (true, "FLAKY flaky::a\nFLAKY flaky::b\nFLAKY flaky::c\n".to_owned())
    );
    let (passes, summary) = retry(&results(&flaky));
    assert!(!passes && summary.ends_with("4 flaky tests; the maximum is 3\n"), "{summary}");
    let broken = retry(&results(&["orch::it broken", flaky[0]]));
    assert_eq!(broken, (false, "FAILED broken\nFLAKY flaky::a\n".to_owned()));
    let unit = results(&[flaky[0], "orch-model flaky::unit"]);
    let cancelled = three.replace("20 tests run", "12/20 tests run");
    assert!(retry(&three.replace("FAIL [", "FAIL + LEAK [")).0);
    let hung = three.replace("FAIL [", "TIMEOUT [");
    let unlisted = three.replace("17 passed", "16 passed");
    for other in [&unit, &cancelled, &hung, &unlisted, "error: could not compile"] {
        assert!(!retry(other).0, "{other}");
    }
}
