"""Tests run.py with the real cargo-nextest, on a package that has only the tests in cases.rs."""

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Iterator
from pathlib import Path

import run

HERE = Path(__file__).resolve().parent
MANIFEST = '[package]\nname = "orch"\nedition = "2024"\n[workspace]\n'
SHORT_TIMEOUT = """
[[profile.default.overrides]]
filter = 'test(hangs_once)'
slow-timeout = { period = "1s", terminate-after = 1 }
"""


def entry(test: str, output: str = "the engine hangs") -> str:
    return f'[[retry]]\ntest = "{test}"\noutput = "{output}"\ncause = "a deadlock"\n'


@contextlib.contextmanager
def without_stderr() -> Iterator[None]:
    """Keeps an expected failure of a child process out of the log of CI."""
    original = os.dup(2)
    with open(os.devnull, "w") as null:
        os.dup2(null.fileno(), 2)
    try:
        yield
    finally:
        os.dup2(original, 2)


def setUpModule() -> None:
    os.chdir(unittest.enterModuleContext(tempfile.TemporaryDirectory()))
    Path("tests").mkdir()
    Path(".config").mkdir()
    Path("Cargo.toml").write_text(MANIFEST)
    shutil.copy(HERE / "cases.rs", "tests/it.rs")
    settings = (HERE.parents[1] / ".config/nextest.toml").read_text()
    # The project's overrides name tests that this package does not have.
    Path(".config/nextest.toml").write_text(settings.partition("[[")[0] + SHORT_TIMEOUT)
    os.environ.pop("RUSTC_WRAPPER", None)
    os.environ["CARGO_TARGET_DIR"] = "target"
    os.environ["TEST_SUMMARY"] = "summary"
    # It must have no effect.
    os.environ["NEXTEST_RETRIES"] = "2"


class Runs(unittest.TestCase):
    def check(self, arguments: list[str], retries: str, status: int, *texts: str) -> str:
        """Checks the exit code of a run, and that its summary has these texts. Returns it."""
        shutil.rmtree("ran", ignore_errors=True)
        Path("ran").mkdir()
        Path("summary").write_text("")
        run.RETRIES.write_text(retries)
        command = [sys.executable, str(HERE / "run.py"), *arguments]
        ended = subprocess.run(command, capture_output=True, text=True, check=False)
        summary = Path("summary").read_text()
        self.assertEqual(ended.returncode, status, ended.stderr + summary)
        for text in texts:
            self.assertIn(text, summary, ended.stderr)
        return summary

    def test_the_cpu_time_of_a_test_includes_its_orphans(self) -> None:
        summary = self.check(["passes", "orphan"], "", 0, "2 tests: 2 passed")
        cpu, _, _, name = summary.splitlines()[1].split()
        self.assertEqual(name, "leaves_an_orphan")
        self.assertGreater(float(cpu.removesuffix("s")), 0.5)

    def test_a_listed_failure_is_retried_alone_and_shown(self) -> None:
        arguments = ["-E", "test(=passes) | test(=fails_once)"]
        texts = [
            "the engine hangs",
            "RETRIED orch::it fails_once: a deadlock",
            "1 passed on a retry",
        ]
        self.check(arguments, entry("fails_once"), 0, *texts)

    def test_a_test_that_is_not_listed_is_not_retried(self) -> None:
        summary = self.check(
            ["fails_once"], entry("fails_once"), 1, "1 passed on a retry, 1 failed"
        )
        self.assertNotIn("RETRIED orch::it fails_once_too", summary)

    def test_another_failure_of_a_listed_test_is_not_retried(self) -> None:
        retries = entry("fails_once_too", "the registry is down")
        self.assertNotIn("RETRIED", self.check(["fails_once_too"], retries, 1, "1 failed"))

    def test_a_second_failure_fails_the_run(self) -> None:
        texts = ["FAILED AGAIN orch::it fails_always", "the engine hangs", "is ready", "1 failed"]
        self.check(["fails_always"], entry("fails_always"), 1, *texts)

    def test_a_crash_or_a_hang_is_not_retried(self) -> None:
        retries = entry("crashes_once") + entry("hangs_once")
        texts = ["crashes_once: test abort", "hangs_once: test timeout", "2 failed"]
        self.assertNotIn("RETRIED", self.check(["crashes", "hangs"], retries, 1, *texts))

    def test_a_test_that_exits_with_0_has_not_passed(self) -> None:
        self.check(["exits_early"], "", 1, "exits_early counts as passed, but has not run")

    def test_no_setting_lets_a_test_pass_or_leaves_it_out(self) -> None:
        path = Path(".config/nextest.toml")
        settings = path.read_text()
        self.addCleanup(path.write_text, settings)
        path.write_text(settings.replace("after = 1 }", 'after = 1, on-timeout = "pass" }'))
        self.check(["hangs_once"], "", 1, "hangs_once counts as passed, but has not run")
        path.write_text(settings.replace("fail-fast", 'default-filter = "test(passes)"\nfail-fast'))
        self.check(["passes", "fails_always"], "", 1, "1 failed")

    def test_a_run_without_tests_fails(self) -> None:
        self.check(["no_such_test"], "", 1, "no test is selected")
        self.check(["--no-such-option"], "", 1, "cargo nextest list has exit code")

    def test_a_wrong_entry_fails_the_run(self) -> None:
        self.check(["passes"], entry("renamed"), 1, "renamed is not a test")
        good = entry("passes")
        for wrong in [
            entry("passes", ""),
            good.replace("a deadlock", " "),
            good.replace('"a deadlock"', "1"),
            good.replace('cause = "a deadlock"', ""),
            good.replace("[[retry]]", "[[retries]]"),
            good.replace("[[retry]]", "[retry]"),
            good + "times = 2",
            good + "no TOML",
        ]:
            run.RETRIES.write_text(wrong)
            with self.subTest(wrong), self.assertRaises(run.RunError):
                run.read_retries({run.Test("orch::it", "passes")})

    def test_only_a_whole_result_is_believed(self) -> None:
        # The run ends at its first failure.
        directory = Path("stopped").resolve()
        arguments = ["--fail-fast", "--test-threads", "1", "fails_always", "passes"]
        with without_stderr():
            status = run.run_nextest(directory, arguments)
        ran = {run.Test("orch::it", "fails_always")}
        results = run.read_results(directory)
        results.check_complete(ran, status)
        with self.assertRaisesRegex(run.RunError, "1 tests have run, not the 2"):
            results.check_complete(ran | {run.Test("orch::it", "passes")}, status)
        for other in [0, 1, -9]:
            with self.assertRaisesRegex(run.RunError, "exit code"):
                results.check_complete(ran, other)
        with self.assertRaisesRegex(run.RunError, "exit code"):
            run.Results(results.seconds, []).check_complete(ran, status)

        junit = directory / "default/junit.xml"
        for cut in [junit.read_text().partition("</testsuite>")[0], ""]:
            junit.write_text(cut)
            self.assertRaises(run.RunError, run.read_results, directory)
        junit.unlink()
        self.assertRaises(run.RunError, run.read_results, directory)


if __name__ == "__main__":
    unittest.main()
