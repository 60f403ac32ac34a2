"""Assertions, waits with a deadline, and progress lines in the style of scripts/lib.sh."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

# Generous, because six servers, two databases and three clients share a small machine.
DEADLINE = 90
POLL_INTERVAL = 0.25


class CheckFailed(Exception):
    """A condition does not hold, or not yet."""


def step(title: str) -> None:
    print(f"\n==> {title}", flush=True)


def note(text: str) -> None:
    print(f"    {text}", flush=True)


def good(text: str) -> None:
    note(f"ok  {text}")


def expect(condition: object, problem: str) -> None:
    if not condition:
        raise CheckFailed(problem)


def expect_equal(what: str, found: object, expected: object) -> None:
    expect(found == expected, f"{what}: expected {expected!r}, found {found!r}")


def wait_for(what: str, probe: Callable[[], T]) -> T:
    """Returns the first true result of `probe`. A failed check counts as false."""
    deadline = time.monotonic() + DEADLINE
    while True:
        try:
            if result := probe():
                return result
            reason = ""
        except CheckFailed as failure:
            reason = f": {failure}"
        if time.monotonic() > deadline:
            raise CheckFailed(f"timed out waiting for {what}{reason}")
        time.sleep(POLL_INTERVAL)


def wait_for_equal(what: str, probe: Callable[[], object], expected: object) -> None:
    def is_equal() -> bool:
        found = probe()
        expect(found == expected, f"expected {expected!r}, found {found!r}")
        return True

    wait_for(what, is_equal)


def keep_checking(seconds: float, check: Callable[[], None]) -> None:
    """Repeats a check, to show that something does not happen."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        check()
        time.sleep(1)
    check()
