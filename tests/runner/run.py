"""Runs tests with cargo-nextest, decides from its JUnit file whether they pass, and sums them up.

    run.py [OPTION…] [NAME…]

The arguments are those that `cargo nextest list` and `run` share. A test that fails is run once
more, alone, only if tests/retries.toml lists it with a text of that failure. The summary is also
appended to the file TEST_SUMMARY, if that is set.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

RETRIES = Path("tests/retries.toml")
BLACK_BOX_BINARY = "orch::it"
# Only the arguments select tests, and no setting does.
ALL_TESTS = "--ignore-default-filter"
# The exit code of cargo-nextest if tests have failed.
TESTS_FAILED = 100
# How the type of a failure begins if the test has neither crashed nor timed out.
PANICKED = "test failure with exit code 101"
# What a test binary prints after its one test has returned.
PASSED = "test result: ok. 1 passed;"
HARMLESS_TAGS = ("system-out", "system-err", "properties")
PANIC = re.compile(
    r"^thread '([^\n]*?)'[^\n]* panicked at .*?(?=^stack backtrace:|^note: run with|^thread '|\Z)",
    re.MULTILINE | re.DOTALL,
)
COSTLIEST_TESTS = 15
MESSAGE_LINES = 40
MESSAGE_COLUMNS = 300


class RunError(Exception):
    """The run has no result that can be believed."""


class Test(NamedTuple):
    binary: str
    name: str

    def __str__(self) -> str:
        return f"{self.binary} {self.name}"


@dataclass
class Failure:
    test: Test
    kind: str
    output: str
    # What cargo-nextest has picked from the output.
    description: str

    def message(self) -> list[str]:
        """The first panic, and that of the test's own thread. The logs of its servers follow it."""
        panics = list(PANIC.finditer(self.output))
        own = [panic for panic in panics[1:] if panic[1] == self.test.name]
        texts = [panic[0] for panic in panics[:1] + own[:1]] or [self.description]
        lines = [line for text in texts for line in text.strip().splitlines()[:MESSAGE_LINES]]
        return [f"    {line[:MESSAGE_COLUMNS]}" for line in lines]


@dataclass
class Retry:
    """An entry of RETRIES."""

    test: str
    output: str
    cause: str

    def allows(self, failure: Failure) -> bool:
        return (
            failure.test == Test(BLACK_BOX_BINARY, self.test)
            and failure.kind.startswith(PANICKED)
            and self.output in failure.output
        )


@dataclass
class Results:
    """The contents of a JUnit file."""

    # By the clock, for each test that has run.
    seconds: dict[Test, float]
    failures: list[Failure]

    def check_complete(self, selected: set[Test], status: int) -> None:
        """Raises unless these are the selected tests, and explain cargo-nextest's exit code."""
        if set(self.seconds) != selected:
            raise RunError(f"{len(self.seconds)} tests have run, not the {len(selected)} selected")
        if status != (TESTS_FAILED if self.failures else 0):
            raise RunError(
                f"cargo-nextest has exit code {status} for {len(self.failures)} failures"
            )


def read_retries(existing: set[Test]) -> list[Retry]:
    try:
        tables = tomllib.loads(RETRIES.read_text(encoding="utf-8"))
        retries = [Retry(**entry) for entry in tables.pop("retry", [])]
    except (OSError, ValueError, TypeError) as error:
        raise RunError(f"{RETRIES}: {error}") from error
    if tables:
        raise RunError(f"{RETRIES}: unknown key {min(tables)}; begin each entry with [[retry]]")
    for retry in retries:
        for key, value in vars(retry).items():
            if not isinstance(value, str) or not value.strip():
                raise RunError(f"{RETRIES}: {key} of {retry.test} must be a text, and not empty")
        if Test(BLACK_BOX_BINARY, retry.test) not in existing:
            raise RunError(f"{RETRIES}: {retry.test} is not a test in tests/it")
    return retries


def read_results(directory: Path) -> Results:
    try:
        root = ElementTree.parse(directory / "default/junit.xml").getroot()
    except (OSError, ElementTree.ParseError) as error:
        raise RunError(f"the JUnit file of cargo-nextest can't be read: {error}") from error
    results = Results({}, [])
    for case in root.iter("testcase"):
        test = Test(case.attrib["classname"], case.attrib["name"])
        results.seconds[test] = float(case.attrib["time"])
        output = case.findtext("system-out", "") + case.findtext("system-err", "")
        # Also a test that cargo-nextest itself has skipped or retried has not passed.
        faults = [child for child in case if child.tag not in HARMLESS_TAGS]
        if faults:
            kind = faults[0].get("type", faults[0].tag)
            results.failures.append(Failure(test, kind, output, faults[0].text or ""))
        elif PASSED not in output:
            raise RunError(
                f"{test} counts as passed, but has not run to its end: it has called exit, "
                "or .config/nextest.toml lets a timeout pass or stores no output"
            )
    return results


def list_tests(arguments: list[str]) -> dict[Test, bool]:
    """Builds the tests. Returns all of them, each with whether the arguments select it."""
    command = ["cargo", "nextest", "list", "--message-format", "json", ALL_TESTS, *arguments]
    listed = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    if listed.returncode != 0:
        raise RunError(f"cargo nextest list has exit code {listed.returncode}")
    return {
        Test(binary, name): case["filter-match"]["status"] == "matches"
        for binary, suite in json.loads(listed.stdout)["rust-suites"].items()
        for name, case in suite["testcases"].items()
    }


def run_nextest(directory: Path, arguments: list[str]) -> int:
    """Returns the exit code. Results go into `directory`, which is new, so that none is stale."""
    directory.mkdir()
    runner = directory / "cpu-time"
    subprocess.run(["cc", "-o", runner, Path(__file__).with_name("cpu-time.c")], check=True)
    (directory / "nextest.toml").write_text(f"store.dir = {json.dumps(str(directory))}")
    command = ["cargo", "nextest", "run", "--profile", "default", "--retries", "0", ALL_TESTS]
    command += ["--tool-config-file", f"orch:{directory / 'nextest.toml'}"]
    command += ["--config", f"target.'cfg(unix)'.runner = [{json.dumps(str(runner))}]"]
    environment = os.environ | {"ORCH_TEST_TIMES": str(directory / "times")}
    (directory / "times").touch()
    nextest = subprocess.Popen(command + arguments, env=environment)
    try:
        return nextest.wait()
    finally:
        # After Ctrl-C, it first ends its tests.
        nextest.wait()


def select_only(test: Test, arguments: list[str]) -> list[str]:
    """Narrows the arguments to one test. Several filtersets would add up, so each is replaced."""
    filterset = f"binary_id(={test.binary}) & test(={test.name})"
    narrowed = ["-E", filterset]
    for argument in arguments:
        narrowed.append(filterset if narrowed[-1] == "-E" else argument)
    return narrowed


def describe_cpu_time(directory: Path, results: Results) -> list[str]:
    cpu: dict[Test, float] = {}
    for line in (directory / "times").read_text().splitlines():
        seconds, binary, name = line.split("\t")
        cpu[Test(binary, name)] = float(seconds)
    measured = [test for test in results.seconds if test in cpu]
    measured.sort(key=lambda test: cpu[test], reverse=True)
    total = sum(cpu[test] for test in measured)
    lines = [f"{len(measured)} tests took {total:.0f} CPU seconds. The most, and by the clock:"]
    for test in measured[:COSTLIEST_TESTS]:
        lines.append(f"{cpu[test]:9.1f}s {results.seconds[test]:5.0f}s  {test}")
    return lines


def run(directory: Path, arguments: list[str], summary: list[str]) -> bool:
    """Returns whether all tests have passed. Adds to `summary` also if it raises."""
    tests = list_tests(arguments)
    retries = read_retries(set(tests))
    selected = {test for test in tests if tests[test]}
    if not selected:
        raise RunError("no test is selected")

    status = run_nextest(directory / "all", arguments)
    results = read_results(directory / "all")
    summary += describe_cpu_time(directory / "all", results)
    for failure in results.failures:
        summary += [f"FAILED {failure.test}: {failure.kind}", *failure.message()]
    results.check_complete(selected, status)

    passed_on_retry = 0
    for number, failure in enumerate(results.failures):
        causes = [retry.cause for retry in retries if retry.allows(failure)]
        if not causes:
            continue
        summary.append(f"RETRIED {failure.test}: {causes[0]}")
        status = run_nextest(directory / str(number), select_only(failure.test, arguments))
        second = read_results(directory / str(number))
        second.check_complete({failure.test}, status)
        for again in second.failures:
            summary += [f"FAILED AGAIN {again.test}: {again.kind}", *again.message()]
        if not second.failures:
            passed_on_retry += 1

    passed = len(selected) - len(results.failures)
    failed = len(results.failures) - passed_on_retry
    summary.append(
        f"{len(selected)} tests: {passed} passed, {passed_on_retry} passed on a retry, "
        f"{failed} failed; {len(tests) - len(selected)} others are ignored or not selected"
    )
    return failed == 0


def main() -> int:
    summary: list[str] = []
    passed = False
    with tempfile.TemporaryDirectory(prefix="orch-nextest-") as directory:
        try:
            passed = run(Path(directory), sys.argv[1:], summary)
        except RunError as error:
            summary.append(f"FAILED: {error}")
        except KeyboardInterrupt:
            summary.append("FAILED: the run was cancelled")
    text = "".join(f"    {line}\n" for line in summary)
    print(text, end="")
    if "TEST_SUMMARY" in os.environ:
        with open(os.environ["TEST_SUMMARY"], "a", encoding="utf-8") as file:
            file.write(text)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
