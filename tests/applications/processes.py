"""Child processes with log files. The suite's PID namespace ends those that are left."""

import shutil
import subprocess
from pathlib import Path
from typing import Any

from checks import DEADLINE, expect

# Fast start and little memory. Without performance data, a killed JVM leaves no file in /tmp.
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx256m"]


def log_file(name: str) -> Path:
    return Path(f"{name}.log")


def spawn(name: str, command: list[str], **options: Any) -> subprocess.Popen[str]:
    """Starts a process whose output is appended to the log `name`."""
    with log_file(name).open("a") as log:
        streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
        return subprocess.Popen(command, text=True, **(streams | options))


def stop(process: subprocess.Popen[str]) -> None:
    process.terminate()
    process.wait(DEADLINE)


def run(command: list[str], code: int = 0, **options: Any) -> subprocess.CompletedProcess[str]:
    """Runs a command that must exit with `code`."""
    done = subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=DEADLINE,
        check=False,
        **options,
    )
    expect(
        done.returncode == code,
        f"{' '.join(command)} exited with {done.returncode}, not {code}:\n"
        f"{done.stdout}{done.stderr}",
    )
    return done


def directory_of(user: str, name: str) -> Path:
    """Creates a directory that belongs to a service's user."""
    path = Path(name).resolve()
    path.mkdir()
    shutil.chown(path, user, user)
    return path


def show_logs() -> None:
    for path in sorted(Path().glob("*.log")):
        print(f"\n--- the end of {path} ---")
        lines = path.read_text(errors="replace").splitlines()
        # Java's stack traces would fill all the space.
        for line in [line for line in lines if not line.startswith("\tat ")][-15:]:
            print(line[:240])
