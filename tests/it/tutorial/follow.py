"""Types the commands of the tutorial into two shells, and checks their output and their results.

As root: follow.py ORCH LOOPBACK_ADDRESS [CLIENT]. Variables and curl's settings move the cluster to
that address, so that the commands stay as they are. CLIENT is the program of the second shell.
"""

import json
import os
import pty
import re
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import images

ROOT = Path(__file__).resolve().parents[3]
PAGE = "src/manual/tutorial.md"
COMMANDS_MAX = 20
TIMEOUT_SECONDS = 600
END = "exit code of the command: "
# The test is root already.
SUDO = '#!/bin/sh\n[ "$1" = -s ] || exec "$@"\n'


def steps(text):
    """Each command line, with the lines of output that the page shows for it."""
    blocks = "".join(re.findall(r"```console\n(.*?)```", text, re.DOTALL))
    found = re.split(r"^[$#] ", blocks.replace("\\\n", ""), flags=re.MULTILINE)[1:]
    return [(line, shown) for line, *shown in map(str.splitlines, found)]


def check_page():
    page = (ROOT / PAGE).read_text()
    count = sum(len(re.split(r"\|+|&&|;|[$<]\(|`", line)) for line, _ in steps(page))
    assert 10 < count <= COMMANDS_MAX, f"the tutorial has {count} commands"
    for file in (ROOT / "config/examples/tutorial").glob("*.yaml"):
        assert f"\n{file.read_text()}```" in page, f"the page differs from {file}"


def has_line(printed, shown):
    """Numbers and the widths of columns may differ, and … is any text."""
    printed, shown = (re.sub(r"\d[\d.]*", "0", " ".join(one.split())) for one in (printed, shown))
    return re.search(".*".join(map(re.escape, shown.split("…"))), printed)


class Shell:
    """The second terminal."""

    def __init__(self, process):
        self.process = process
        # The lines that `run` was given, with their exit codes.
        self.codes = []

    def attempt(self, line):
        """The exit code and the output."""
        print(f"# {line}", flush=True)
        print(f"{{ {line}; }} </dev/null 2>&1; echo {END}$?", file=self.process.stdin, flush=True)
        printed = ""
        while END not in printed:
            more = self.process.stdout.readline()
            assert more, "the shell has ended"
            print(more.partition(END)[0], end="", flush=True)
            printed += more
        printed, _, code = printed.partition(END)
        return int(code), printed

    def run(self, line, fails=False):
        code, printed = self.attempt(line)
        assert (code != 0) == fails, f"exit code {code}"
        self.codes.append((line, code))
        return printed

    def follow(self, commands):
        for line, shown in commands:
            printed = self.run(line, fails=any(one.startswith("error:") for one in shown))
            for one in shown:
                assert has_line(printed, one), f"the page shows: {one}"


def check_results(shell):
    curl = "curl -sS --cacert target/tutorial/server/ca.pem https://notes.localhost:8443"
    assert "<p>Hello</p>" in shell.run(curl)
    assert "pushed" in shell.run("orch status web")
    assert "notes-data" in shell.run("orch backup ls nightly")
    assert "SlowResponses" in shell.run("orch alert status alerts")
    ann = "ORCH_TOKEN_FILE=target/tutorial/ann.token orch"
    assert json.loads(shell.run(f"{ann} inspect web -o json"))["replicas"] == 3
    shell.run(f"{ann} logs db --tail 1")
    shell.run(f"{ann} run --detach config/examples/tutorial/notes.yaml")
    for command, permission in [
        ("run config/examples/hello.yaml --project default", "write:job"),
        ("secret get db-password", "reveal:secret"),
        ("token create bob --role developer", "write:token"),
    ]:
        assert permission in shell.run(f"{ann} {command}", fails=True)


def prepare(tree, directory, program, address):
    """Makes the directory look like a built source tree, and returns the shells' environment."""
    (directory / "config").symlink_to(tree / "config")
    (directory / "target/debug").mkdir(parents=True)
    (directory / "target/debug/orch").symlink_to(program)
    (directory / "sudo").write_text(SUDO)
    (directory / "sudo").chmod(0o755)
    # A reader is slower than the proxy is to learn of ready replicas.
    (directory / ".curlrc").write_text(f'connect-to = "::{address}:"\nnoproxy = "*"\nretry = 5\n')
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith("ORCH_")},
        "PATH": f"{directory}:{os.environ['PATH']}",
        "CURL_HOME": str(directory),
        "NO_COLOR": "1",
        "ORCH_API_ADDR": f"{address}:7500",
        "ORCH_RPC_ADDR": f"{address}:7501",
        "ORCH_BIND_ADDRESS": address,
        "ORCH_PROXY_ADDR": address,
    }


def remove(kind, label):
    """Removes the engine's objects with this label."""
    flags = "-qa" if kind == "container" else "-q"
    force = ["--force"] if kind in ("container", "image") else []
    found = images.output("docker", kind, "ls", flags, "--filter", f"label={label}").split()
    if found:
        subprocess.run(["docker", kind, "rm", *force, *found], check=False)


def end(process):
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def follow(page, directory, program, environment, cleanup, ask):
    def bash(*arguments, **streams):
        process = subprocess.Popen(
            ["bash", "-o", "pipefail", *arguments],
            cwd=directory,
            env=environment,
            text=True,
            start_new_session=True,
            **streams,
        )
        cleanup.callback(end, process)
        return process

    parts = re.split(r"## Clean up|Ctrl-C\s+in\s+the\s+first\s+terminal", page)
    ((start, [welcome]), *work), before_stop, after_stop = map(steps, parts)
    start = start.replace("target/debug/orch", str(program))
    # Only a terminal gets the welcome.
    screen, terminal = pty.openpty()
    server = bash("-c", f"exec {start}", stdin=subprocess.DEVNULL, stderr=terminal)
    os.close(terminal)
    for line in cleanup.enter_context(os.fdopen(screen)):
        print(line, end="", flush=True)
        if has_line(line, welcome):
            break
    bash("-c", "exec grep --line-buffered -sv orchjoin", stdin=screen)

    identity = directory / "target/tutorial/server/agent/identity.json"
    while not (identity.exists() and (cluster := json.loads(identity.read_text())["cluster_id"])):
        time.sleep(0.05)
    shell = Shell(bash(stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    try:
        shell.follow(work)
        ask(shell)
        shell.follow(before_stop)
        server.send_signal(signal.SIGINT)
        assert server.wait() == 0
        shell.follow(after_stop)
        return shell.codes
    finally:
        end(server)
        for kind in ("container", "network", "volume"):
            remove(kind, f"orch.cluster={cluster:016x}")


def run(tree, program, address, client, ask):
    """Follows the page of a source tree, and calls `ask` with the shell before the clean-up."""
    volumes = images.output("docker", "volume", "ls", "-q").split()
    assert "notes-data" not in volumes, "the volume notes-data exists; finish the tutorial first"
    for number in (signal.SIGALRM, signal.SIGTERM):
        signal.signal(number, lambda *_: sys.exit("timed out"))
    signal.alarm(TIMEOUT_SECONDS)
    with tempfile.TemporaryDirectory(prefix="orch-tutorial-") as name, ExitStack() as cleanup:
        cleanup.callback(signal.alarm, 0)
        # They must not be taken for the public images later.
        cleanup.callback(remove, "image", images.LABEL)
        with ThreadPoolExecutor() as pool:
            for made in [pool.submit(images.postgres), pool.submit(images.python)]:
                made.result()
        environment = prepare(tree, Path(name), client, address)
        return follow((tree / PAGE).read_text(), Path(name), program, environment, cleanup, ask)


def main(program, address, client=None):
    check_page()
    run(ROOT, Path(program).resolve(), address, Path(client or program).resolve(), check_results)


if __name__ == "__main__":
    main(*sys.argv[1:])
