"""The measurements of scripts/beside-nomad.

Each has a new cluster, in a network namespace that has only loopback. Both systems keep their state
on the disk, and use no TLS. Each task appends a byte to a file, so that no figure rests only on
what a system reports.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 300
SETTLE_SECONDS = 5
# Each node offers so much that all tasks start at once.
NODE_CORES = 16
NODE_MIB = 16_384
TASK_MIB = 16
ISOLATED = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]


@dataclass
class Workload:
    count: int
    is_service: bool

    def command(self) -> list[str]:
        script = f"echo >>{Path.cwd()}/started" + "; exec sleep 3600" * self.is_service
        return ["/bin/sh", "-c", script]


WORKLOADS = {"tasks": Workload(300, is_service=False), "replicas": Workload(100, is_service=True)}


def request(url: str, body: object = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    sent = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(sent, timeout=TIMEOUT_SECONDS) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as error:
        raise OSError(f"{url}: {error.read().decode()}") from error


def start(*command: str) -> None:
    with open("log", "ab") as log:
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    problem = ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError as error:
            problem = f": {error}"
        time.sleep(0.02)
    sys.exit(f"error: timed out waiting for {what}{problem}\n{Path('log').read_text()[-2000:]}")


class Orch:
    """A server and an agent, with their defaults."""

    API = "http://127.0.0.1:7400/v1"

    def __init__(self, program: str) -> None:
        start(program, "server", "--insecure", "--name", "s1", "--data-dir", "server")
        flags = f"--join 127.0.0.1:7401 --runtime process --cpu {NODE_CORES} --memory {NODE_MIB}Mi"
        start(program, "agent", "--insecure", "--name", "n1", "--data-dir", "agent", *flags.split())

    def is_ready(self) -> bool:
        return any(node["state"] == "ready" for node in request(f"{self.API}/nodes")["items"])

    def submit(self, workload: Workload) -> None:
        job = {
            "job": "bench",
            "replicas" if workload.is_service else "completions": workload.count,
            "command": workload.command(),
            "resources": {"cpu": 0.01, "memory": f"{TASK_MIB}Mi"},
        }
        request(f"{self.API}/jobs", job)

    def count(self, state: str) -> int:
        rows = request(f"{self.API}/allocations?job=bench&all=true&limit=1000")["items"]
        return sum(row["state"] == state for row in rows)


class Nomad:
    """One process as server and client, which takes the least memory."""

    API = "http://127.0.0.1:4646/v1"

    def __init__(self, program: str) -> None:
        clouds = "env_aws,env_azure,env_digitalocean,env_gce"
        config = {
            "data_dir": str(Path.cwd() / "nomad/data"),
            "bind_addr": "127.0.0.1",
            "advertise": dict.fromkeys(("http", "rpc", "serf"), "127.0.0.1"),
            "log_level": "warn",
            "disable_update_check": True,
            "consul": dict.fromkeys(
                ("auto_advertise", "server_auto_join", "client_auto_join"), False
            ),
            "server": {"enabled": True, "bootstrap_expect": 1},
            "client": {
                "enabled": True,
                "network_interface": "lo",
                "cpu_total_compute": NODE_CORES * 1000,
                "memory_total_mb": NODE_MIB,
                # Otherwise it deletes the directories of ended tasks before it starts others.
                "gc_max_allocs": 10_000,
                "gc_disk_usage_threshold": 100,
                "options": {
                    "fingerprint.denylist": f"{clouds},consul,vault",
                    "driver.allowlist": "raw_exec",
                },
            },
            "plugin": {"raw_exec": {"config": {"enabled": True}}},
        }
        Path("nomad.json").write_text(json.dumps(config))
        start(program, "agent", "-config", "nomad.json")

    def is_ready(self) -> bool:
        return any(node["Status"] == "ready" for node in request(f"{self.API}/nodes"))

    def submit(self, workload: Workload) -> None:
        program, *arguments = workload.command()
        task = {
            "Name": "task",
            "Driver": "raw_exec",
            "Config": {"command": program, "args": arguments},
            "Resources": {"CPU": 10, "MemoryMB": TASK_MIB},
            # That saves a process for each task. orch keeps the output.
            "LogConfig": {"Disabled": True, "MaxFiles": 1, "MaxFileSizeMB": 1},
        }
        group = {"Name": "group", "Count": workload.count, "Tasks": [task]}
        job = {
            "ID": "bench",
            "Type": "service" if workload.is_service else "batch",
            "TaskGroups": [group | {"EphemeralDisk": {"SizeMB": 10}}],
        }
        request(f"{self.API}/jobs", {"Job": job})

    def count(self, state: str) -> int:
        return int(request(f"{self.API}/job/bench/summary")["Summary"]["group"][state.title()])


SYSTEMS: dict[str, type[Orch] | type[Nomad]] = {"orch": Orch, "Nomad": Nomad}


def memory_mb() -> float:
    """Of all processes except this one and the tasks. A page that they share counts once."""
    kib = 0
    for process in Path("/proc").glob("[0-9]*"):
        if process.name != "1" and (process / "comm").read_text() != "sleep\n":
            lines = (process / "smaps_rollup").read_text().splitlines()
            kib += sum(int(line.split()[1]) for line in lines if line.startswith("Pss:"))
    return kib * 1024 / 1e6


def measure(name: str, program: str, what: str) -> dict[str, float]:
    """Runs as the first process of its namespaces, whose end ends all others."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    workload = WORKLOADS[what]
    started = Path("started")
    started.touch()
    started.chmod(0o666)
    system = SYSTEMS[name](program)
    wait_for(f"the node of {name}", system.is_ready)
    time.sleep(SETTLE_SECONDS)
    begin = time.monotonic()
    system.submit(workload)
    # The API is asked only afterwards, so that the questions don't slow the system down.
    wait_for(f"the tasks of {name}", lambda: started.stat().st_size >= workload.count)
    state = "running" if workload.is_service else "complete"
    wait_for(f"{name} to report them {state}", lambda: system.count(state) == workload.count)
    figures = {f"{what}_seconds": time.monotonic() - begin}
    if workload.is_service:
        time.sleep(SETTLE_SECONDS)
        figures["memory_mb"] = memory_mb()
    if (starts := started.stat().st_size) != workload.count:
        sys.exit(f"error: {name} has started {starts} tasks instead of {workload.count}")
    return figures


def in_namespaces(name: str, program: str, what: str) -> Any:
    parent = os.getenv("TMPDIR", "/var/tmp")  # /tmp may be in memory
    with tempfile.TemporaryDirectory(prefix="orch-", dir=parent) as scratch:
        os.chmod(scratch, 0o755)
        done = subprocess.run(
            [*ISOLATED, sys.executable, "-B", __file__, name, program, what],
            cwd=scratch,
            env={"PATH": os.environ["PATH"], "HOME": scratch},
            stdout=subprocess.PIPE,
            check=False,
        )
    if done.returncode:
        sys.exit(done.returncode)
    return json.loads(done.stdout)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/beside-nomad", usage="see %(prog)s --help")
    parser.add_argument("programs", nargs=len(SYSTEMS))
    parser.add_argument("--runs", type=int, default=3, choices=range(1, 21), metavar="N")
    parser.add_argument("--json", action="store_true")
    args = parser.parse_args()
    runs: dict[str, dict[str, list[float]]] = {name: {} for name in SYSTEMS}
    for run in range(args.runs):
        for what in WORKLOADS:
            for name, program in zip(SYSTEMS, args.programs, strict=True):
                print(f"run {run + 1}: {what}, {name}", file=sys.stderr)
                for field, value in in_namespaces(name, program, what).items():
                    runs[name].setdefault(field, []).append(value)
    medians = {
        name: {field: statistics.median(values) for field, values in figures.items()}
        for name, figures in runs.items()
    }
    if args.json:
        version = Path(args.programs[1]).parents[1].glob("conda-meta/nomad-*.json")
        print(json.dumps(medians | {"nomad_version": next(version).name.split("-")[1]}))
        return
    print(f"{'median of ' + str(args.runs):<40}{'orch':>10}{'Nomad':>10}")
    for field, title in [
        ("tasks_seconds", "300 short tasks complete, seconds"),
        ("replicas_seconds", "100 replicas running, seconds"),
        ("memory_mb", "memory with those replicas, MB"),
    ]:
        print(f"{title:<40}" + "".join(f"{one[field]:>10.1f}" for one in medians.values()))


if __name__ == "__main__":
    if os.getpid() == 1:
        print(json.dumps(measure(*sys.argv[1:])))
    else:
        main()
