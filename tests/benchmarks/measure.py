"""Runs the benchmarks that figures.md quotes, and keeps each result in DIR/NAME.json.

A benchmark that has a result of the same program, command and machine is skipped. If footprint is
named, a size above its limit is an error.
"""

import argparse
import ctypes
import hashlib
import json
import os
import secrets
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import chdir
from dataclasses import dataclass
from pathlib import Path
from typing import Any

PROJECT = Path(__file__).resolve().parents[2]
FOOTPRINT_MB_MAX = {"program": 115, "server_own": 25, "agent_own": 12}
IDLE_SECONDS = 60
TIMEOUT_SECONDS = 900
QUIET_WAIT_SECONDS = 60
BUSY_CORES_MAX = 0.15
PR_SET_CHILD_SUBREAPER = 36
# The workloads of openb, with the percentage of GPUs that FGD allocates (Weng et al., ATC 2023).
FGD = {
    "default": 95.23,
    "cpu050": 95.00,
    "cpu100": 95.21,
    "cpu200": 94.82,
    "gpushare40": 93.96,
    "gpushare60": 91.25,
    "multigpu20": 95.53,
    "multigpu30": 96.36,
    "gpuspec10": 94.66,
    "gpuspec20": 94.66,
    "gpuspec25": 93.91,
}


class BenchmarkError(Exception):
    """Why a benchmark has no result."""


def proc_field(file: str, name: str) -> str:
    lines = Path("/proc", file).read_text().splitlines()
    return next((line.split(":", 1)[1].strip() for line in lines if line.startswith(name)), "")


def arguments(command: str) -> list[str]:
    program, *rest = command.split()
    return [os.environ["ORCH"] if program == "orch" else str(PROJECT / program), *rest]


def start(command: str, output: str = "log") -> subprocess.Popen[bytes]:
    # Files, since a pipe stays open while any descendant lives.
    with open(output, "ab") as stdout, open("log", "ab") as stderr:
        return subprocess.Popen(
            arguments(command), stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr
        )


def run(command: str) -> Any:
    """The command's JSON output; a list, if it prints several documents."""
    Path("output").write_text("")
    flag = "-o json" if command.startswith("orch ") else "--json"
    if code := start(f"{command} {flag}", "output").wait(TIMEOUT_SECONDS):
        raise BenchmarkError(f"{command} exited with {code}")
    text = Path("output").read_text().strip()
    documents: list[Any] = []
    while text or not documents:
        document, end = json.JSONDecoder().raw_decode(text)
        documents.append(document)
        text = text[end:].lstrip()
    return documents if len(documents) > 1 else documents[0]


def kill_descendants() -> None:
    """As their subreaper, this process becomes the parent of each in turn."""
    find = ["pgrep", "--parent", str(os.getpid())]
    while children := subprocess.run(find, capture_output=True, check=False).stdout.split():
        for child in map(int, children):
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 45
    while not condition():
        if time.monotonic() > deadline:
            raise BenchmarkError(f"timed out waiting for {what}")
        time.sleep(0.5)


def start_server(ip: str, flags: str) -> tuple[subprocess.Popen[bytes], str]:
    """The server, and the flag with which a client reaches it."""
    server = start(
        f"orch server --name s1 --data-dir {ip} --api-addr {ip}:7400 --rpc-addr {ip}:7401 {flags}"
    )
    client = f"--addr http://{ip}:7400"
    if "--insecure" not in flags:
        token = Path(ip, "admin.token")
        wait_for("the server's token", token.exists)
        os.environ.update(ORCH_TOKEN=token.read_text().strip(), ORCH_CACERT=f"{ip}/ca.pem")
        client = f"--addr https://{ip}:7400"
    wait_for("the server", lambda: start(f"orch node ls {client}").wait(60) == 0)
    return server, client


def start_cluster(ip: str, dns: str = "") -> tuple[dict[str, subprocess.Popen[bytes]], str]:
    """A secure server and a Docker agent, and the flag with which a client reaches them."""
    Path("secret").write_text(secrets.token_hex(32))
    server, client = start_server(ip, "--agent-secret-file secret")
    agent = start(
        f"orch agent --name benchmarks --data-dir agent --join {ip}:7401 --runtime docker "
        f"--agent-secret-file secret --address {ip} --bind-address {ip} {dns}"
    )
    wait_for("the agent and its Docker engine", lambda: has_docker_node(client))
    return {"server": server, "agent": agent}, client


def has_docker_node(client: str) -> bool:
    nodes = run(f"orch node ls {client}")
    return any(node["state"] == "ready" and "docker" in node["runtimes"] for node in nodes)


def footprint(_command: str) -> dict[str, float]:
    # As after a boot. Of a file that was just copied, the kernel maps larger pieces.
    with open(os.environ["ORCH"], "rb") as program:
        os.fsync(program)
        os.posix_fadvise(program.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    processes, client = start_cluster("127.49.0.1", "--dns-addr 127.49.0.1:7453")
    time.sleep(IDLE_SECONDS)
    sizes = {"program": os.path.getsize(os.environ["ORCH"]) / 1e6}
    for name, process in processes.items():
        if process.poll() is not None:
            raise BenchmarkError(f"the {name} exited with {process.returncode}")
        for key, field in [(name, "VmRSS"), (f"{name}_file", "RssFile")]:
            sizes[key] = int(proc_field(f"{process.pid}/status", field).split()[0]) * 1024 / 1e6
        # The kernel can drop the cached pages of the program.
        sizes[f"{name}_own"] = sizes[name] - sizes[f"{name}_file"]
    if not has_docker_node(client):
        raise BenchmarkError("the agent is no longer ready")
    return sizes


def check_footprint(sizes: dict[str, float]) -> None:
    for name, limit in FOOTPRINT_MB_MAX.items():
        print(f"    {name}: {sizes[name]:.1f} MB, at most {limit}", flush=True)
    for name in ("server", "agent"):
        print(f"    {name}, with the program's cached pages: {sizes[name]:.1f} MB", flush=True)
    if large := [name for name, limit in FOOTPRINT_MB_MAX.items() if sizes[name] > limit]:
        sys.exit(f"error: above the limit: {', '.join(large)}")


def in_containers(command: str) -> Any:
    _, client = start_cluster("127.49.0.2")
    try:
        return run(f"{command.replace('IMAGE', 'orch-test-busybox:latest')} {client}")
    finally:
        kill_descendants()
        # Warm containers outlive the run. The engine may be removing them already.
        remove = "docker ps -aq --filter label=orch.node=benchmarks | xargs -r docker rm -f"
        subprocess.run(remove, shell=True, check=False, capture_output=True, timeout=60)


def beside_swarm(command: str) -> Any:
    result = in_containers(command)
    if notes := [row["note"] for row in result["rows"] if row["note"]]:
        raise BenchmarkError("; ".join(notes))
    return result


def insecure_and_secure(command: str) -> Any:
    unlimited = "--rate-limit 0 --address-rate-limit 0"
    _, insecure = start_server("127.49.0.3", f"--insecure {unlimited}")
    _, secure = start_server("127.49.0.4", unlimited)
    return run(f"{command} {insecure},{secure.split()[1]}")


def network(command: str) -> Any:
    result = run(command)
    if all(row["path"] != "wireguard-go" for row in result["paths"]):
        raise BenchmarkError("wireguard-go was not measured; add it to the PATH")
    return result


def each_workload(command: str) -> Any:
    return {name: run(command.replace("WORKLOAD", name)) for name in FGD}


@dataclass
class Benchmark:
    command: str
    runner: Callable[[str], Any] = run
    packages: str = ""  # of Debian; the first is the peer
    data: str = ""  # its directory in ORCH_TRACES
    timed: bool = True


SCHEDULE = "orch bench schedule --nodes 5000"
MILLION = f"{SCHEDULE} --allocations 1000000"
BENCHMARKS = {
    "footprint": Benchmark("grep -i rss /proc/PID/status", footprint, timed=False),
    "tree": Benchmark("orch bench tree", timed=False),
    "anomalies": Benchmark("orch bench anomalies nab", data="nab", timed=False),
    "forecast": Benchmark("orch bench forecast usage", data="usage", timed=False),
    "autoscale": Benchmark("orch bench autoscale usage", data="usage", timed=False),
    "packing": Benchmark(
        "orch bench schedule --trace openb/openb_pod_list_WORKLOAD.csv",
        each_workload,
        data="openb",
        timed=False,
    ),
    # Before those with a million replicas: a virtual disk may stall after they free their memory.
    "latency": Benchmark(f"{SCHEDULE} --case latency --runs 3"),
    "store": Benchmark("orch bench store --servers 3 --outstanding 256 --runs 5"),
    "api": Benchmark("orch bench store --api --outstanding 256 --runs 3", insecure_and_secure),
    "schedule": Benchmark(MILLION),
    "durable": Benchmark(f"{MILLION} --durable --servers 3 --runs 3"),
    "preemption": Benchmark(f"{MILLION} --case preemption"),
    "failover": Benchmark(f"{MILLION} --case failover"),
    "rules": Benchmark(f"{SCHEDULE} --allocations 200000 --case spread,affinity"),
    "nodes": Benchmark("orch bench nodes --nodes 5000 --calm 10s"),
    "names": Benchmark("orch bench names --changes 50"),
    "workflow": Benchmark("orch bench workflow --workers 100 --servers 3 --waiting 0"),
    "steps": Benchmark("orch bench workflow --image IMAGE --steps 25", in_containers),
    "nomad": Benchmark("scripts/beside-nomad --runs 3"),
    "swarm": Benchmark(
        "orch bench services --image IMAGE --only kill,start,update-under-load --runs 3",
        beside_swarm,
    ),
    "source": Benchmark("orch bench source --runs 3"),
    "series": Benchmark("orch bench series"),
    "marathon": Benchmark("orch bench marathon --runs 20"),
    "mesos": Benchmark("orch bench mesos"),
    "limits": Benchmark("orch bench limits --runs 1"),
    "proxy": Benchmark(
        "orch bench proxy --run 3s --runs 3", packages="haproxy nginx wrk nghttp2-client"
    ),
    "topic": Benchmark("orch bench topic --messages 100000 --runs 3", packages="nats-server"),
    "network": Benchmark("orch bench network --run 2s --runs 3", network, "wireguard-go"),
    "volume": Benchmark("orch bench volume --only copy --warm-up 1s", packages="rsync"),
    "zookeeper-one": Benchmark("scripts/beside-zookeeper one", packages="zookeeper"),
    "zookeeper-three": Benchmark("scripts/beside-zookeeper three", packages="zookeeper"),
    "zookeeper-gap": Benchmark("scripts/beside-zookeeper gap", packages="zookeeper"),
}


def package_version(name: str) -> str:
    query = ["dpkg-query", "-Wf", "${db:Status-Status} ${source:Upstream-Version}", name]
    answer = subprocess.run(query, capture_output=True, text=True, check=False).stdout
    if not answer.startswith("installed "):
        raise BenchmarkError(f"{name} is missing; run: apt-get install {name}")
    return answer.split()[1]


def wait_for_quiet() -> None:
    def busy_seconds() -> float:
        ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
        return (sum(ticks) - ticks[3]) / os.sysconf("SC_CLK_TCK")  # all but idle

    os.sync()
    for _ in range(QUIET_WAIT_SECONDS):
        before = busy_seconds()
        time.sleep(1)
        if (cores := busy_seconds() - before) <= BUSY_CORES_MAX:
            return
    raise BenchmarkError(f"the machine is not quiet: {cores:.2f} cores are busy; stop other work")


def fdatasync_ms() -> float:
    times = []
    with open("sync", "wb", buffering=0) as file:
        for _ in range(100):
            begin = time.monotonic()
            file.write(b"x" * 4096)
            os.fdatasync(file)
            times.append(time.monotonic() - begin)
    return statistics.median(times) * 1000


def measure(benchmark: Benchmark, traces: Path | None) -> dict[str, Any]:
    """Runs a benchmark in the current directory, which is empty."""
    for name in [name for name in os.environ if name.startswith("ORCH_")]:
        del os.environ[name]
    os.environ.update(TMPDIR=os.getcwd(), ORCH_CONFIG_DIR=os.getcwd())
    peers = {name: package_version(name) for name in benchmark.packages.split()}
    if data := benchmark.data:
        if not traces or not (traces / data).is_dir():
            raise BenchmarkError(
                f"ORCH_TRACES names no directory with {data}/; see tests/README.md"
            )
        Path(data).symlink_to(traces / data)
    if benchmark.timed:
        wait_for_quiet()
    facts = {"peers": peers, "date": time.strftime("%F"), "fdatasync_ms": fdatasync_ms()}
    begin = time.monotonic()
    result = benchmark.runner(benchmark.command)
    return facts | {"seconds": round(time.monotonic() - begin), "result": result}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", metavar="PROGRAM", type=Path)
    parser.add_argument("dir", metavar="DIR", type=Path)
    parser.add_argument("names", metavar="NAME", nargs="*", help=", ".join(BENCHMARKS))
    args = parser.parse_args()
    if unknown := set(args.names) - set(BENCHMARKS):
        parser.error(f"unknown benchmark {', '.join(unknown)}; see --help")
    if not args.program.is_file():
        parser.error(f"{args.program} is not a file")
    traces = Path(path).resolve() if (path := os.getenv("ORCH_TRACES")) else None
    parent = os.getenv("TMPDIR", "/var/tmp")  # /tmp may be in memory
    os.environ["ORCH"] = str(args.program.resolve())
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    common = {
        "sha256": hashlib.sha256(args.program.read_bytes()).hexdigest(),
        "version": subprocess.check_output(arguments("orch --version"), text=True).split()[1],
        "machine": {
            "cpu": proc_field("cpuinfo", "model name") or os.uname().machine,
            "virtual": "hypervisor" in proc_field("cpuinfo", "flags"),
            "cores": len(os.sched_getaffinity(0)),
            "memory_gib": round(int(proc_field("meminfo", "MemTotal").split()[0]) / 2**20),
        },
    }
    args.dir.mkdir(parents=True, exist_ok=True)
    failed = []
    for name in args.names or BENCHMARKS:
        file = args.dir.resolve() / f"{name}.json"
        record = common | {"command": BENCHMARKS[name].command}
        if file.exists() and record.items() <= json.loads(file.read_text()).items():
            print(f"{name}: kept", flush=True)
            continue
        print(f"{name}: {record['command']}", flush=True)
        log = file.with_suffix(".log")
        log.write_text("")
        with tempfile.TemporaryDirectory(prefix="orch-", dir=parent) as scratch, chdir(scratch):
            Path("log").symlink_to(log)
            try:
                record |= measure(BENCHMARKS[name], traces)
                file.with_suffix(".tmp").write_text(json.dumps(record, indent=1))
                file.with_suffix(".tmp").replace(file)
                print(f"{name}: measured in {record['seconds']} s", flush=True)
            except (
                BenchmarkError,
                OSError,
                KeyError,
                ValueError,
                subprocess.SubprocessError,
            ) as why:
                end = log.read_text(errors="replace").splitlines()[-5:]
                print(f"{name} failed: {why}", *end, sep="\n    ", file=sys.stderr)
                failed.append(name)
            finally:
                kill_descendants()
    if failed:
        sys.exit(f"error: failed benchmarks: {' '.join(failed)}; the logs are in {args.dir}")
    if "footprint" in args.names:
        check_footprint(json.loads((args.dir / "footprint.json").read_text())["result"])


if __name__ == "__main__":
    main()
