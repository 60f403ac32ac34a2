"""Compares `orch run --dry-run` with `docker-compose config`: compare.py ORCH COMPOSE SEED.

What Compose accepts, orch has to accept with the same values, or say that it differs. What Compose
refuses, orch may accept, but it must not crash.
"""

import json
import posixpath
import re
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any

import cases

Json = dict[str, Any]

# Refusals of files that Compose accepts: it drops or splits such text without a word.
REFUSALS = ["has text after its closing quote", "is not a valid variable name"]
UNITS = {"": 1, "ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "Ki": 2**10, "Mi": 2**20, "Gi": 2**30}
SAME = ["command", "dns", "dns_search", "sysctls", "cap_add", "ulimits", "user", "hostname", "read_only",
        "init", "privileged", "cpu_shares"]


def amount(value: object) -> float:
    """A number, bytes or milliseconds; 0 for no limit."""
    parts = re.findall(r"(-?[\d.]+)([A-Za-z]*)", str(value))
    return max(0.0, sum(float(number) * UNITS[unit] for number, unit in parts))


def at(value: Any, path: str) -> Any:
    for key in path.split("."):
        value = (value or {}).get(key)
    return value


def common(service: Json) -> Json:
    shape = {key: service.get(key) or None for key in SAME}
    for section in ("environment", "labels"):
        shape |= {f"{section}.{name}": value for name, value in service.get(section, {}).items()}
    shape.pop("labels.compose.service", None)
    return shape | {
        "entrypoint": service.get("entrypoint"),
        "shm_size": amount(service.get("shm_size")),
        "stop_grace_period": amount(service.get("stop_grace_period", "10s")),
        "logging": (at(service, "logging.driver") or "json-file", at(service, "logging.options")),
        "extra_hosts": {host.replace("=", ":") for host in service.get("extra_hosts", [])},
    }


def check(command: list[str] | None, times: Json) -> object:
    interval, timeout = (amount(times.get(key)) or 30_000 for key in ("interval", "timeout"))
    return (command, interval, timeout, times.get("retries") or 3) if command else None


def bindings(ports: list[tuple[str, int, int, str]]) -> set[tuple[str, int, int, str]]:
    """A port that is published on all addresses is not listed for single ones."""
    everywhere = {port[1:] for port in ports if port[0] in ("", "0.0.0.0", "::")}
    return {("", *port[1:]) if port[1:] in everywhere else port for port in ports}


def mount(volume: Json, source: str | None, external: object) -> object:
    options = (bool(volume.get("read_only")), at(volume, "volume.subpath"), at(volume, "volume.nocopy"))
    return (volume["type"], source, bool(external), options)


def of_compose(project: Json) -> Json:
    service = project["services"]["a"]
    shape = common(service)
    for volume in service.get("volumes", []):
        declared = project.get("volumes", {}).get(volume.get("source"), {})
        source = declared.get("name") or volume.get("source")
        shape[f"volumes.{volume['target']}"] = mount(volume, source, declared.get("external"))
    for path in service.get("tmpfs", []):
        shape[f"volumes.{path.split(':')[0]}"] = mount({"type": "tmpfs"}, None, False)
    for name, member in service.get("networks", {"default": None}).items():
        declared = project["networks"][name]
        aliases = sorted(at(member, "aliases") or [])
        shape[f"networks.{name}"] = (aliases, declared.get("internal"), bool(declared.get("external")))
    health = service.get("healthcheck", {})
    kind, *words = ["NONE"] if health.get("disable") else health.get("test", ["NONE"])
    resources = at(service, "deploy.resources")
    return shape | {
        "image": service.get("image", f"{project['name']}-a"),
        "replicas": at(service, "deploy.replicas") or 1,
        "healthcheck": check({"CMD": words, "CMD-SHELL": ["/bin/sh", "-c", *words]}.get(kind), health),
        "ports": bindings([
            (port.get("host_ip", ""), int(port.get("published", "0").split("-")[0]), port["target"],
             port["protocol"].lower())
            for port in service.get("ports", [])
        ]),
        "limits": [
            amount(service.get(key) or at(resources, f"limits.{inner}"))
            for key, inner in (("cpus", "cpus"), ("mem_limit", "memory"), ("pids_limit", "pids"))
        ],
        "reserved": [
            amount(at(resources, "reservations.cpus")),
            amount(service.get("mem_reservation") or at(resources, "reservations.memory")),
        ],
        "secrets": {one["target"]: (one["source"], one.get("mode")) for one in service.get("secrets", [])},
        "configs": {
            one.get("target", "/" + one["source"]): project["configs"][one["source"]]["content"]
            for one in service.get("configs", [])
        },
        "devices": ["{source}:{target}:{permissions}".format(**one) for one in service.get("devices", [])],
        "depends_on": {name: how["condition"].split("_")[1] for name, how in service.get("depends_on", {}).items()},
    }


def ports_of(job: Json) -> list[tuple[str, int, int, str]]:
    found = []
    for name, port in job.get("ports", {}).items():
        if not isinstance(port, dict):
            numbers, _, protocol = str(port).partition("/")
            host, _, container = numbers.rpartition(":")
            port = {"host": host, "container": container, "protocol": protocol, "address": ""}
        published = int(port.get("host") or at(job, f"expose.{name}.port") or 0)
        for address in port["address"] if isinstance(port["address"], list) else [port["address"]]:
            found.append((address, published, int(port["container"]), port.get("protocol") or "tcp"))
    return found


def as_map(names: Json | list[str], value: object) -> Json:
    return names if isinstance(names, dict) else dict.fromkeys(names, value)


def of_orch(job: Json) -> Json:
    shape = common(job)
    for volume in job.get("volumes", []):
        shape[f"volumes.{volume['target']}"] = mount(volume, volume.get("source"), at(volume, "volume.external"))
    for name, network in as_map(job.get("networks", {}), {}).items():
        shape[f"networks.{name}"] = (network.get("aliases", []), network.get("internal"), "external" in network)
    secrets = [one if isinstance(one, dict) else {"source": one} for one in job.get("secrets", [])]
    memory = at(job, "limits.memory") or at(job, "resources.memory")
    return shape | {
        "image": job["image"],
        "replicas": job["replicas"],
        "healthcheck": check(at(job, "healthcheck.command"), job.get("healthcheck", {})),
        "ports": bindings(ports_of(job)),
        "limits": [amount(at(job, "limits.cpu")), amount(memory), amount(job.get("pids_limit"))],
        "reserved": [amount(at(job, "resources.cpu")), amount(at(job, "resources.memory"))],
        "secrets": {
            posixpath.join("/run/secrets", one.get("target", one["source"])): (one["source"], one.get("mode"))
            for one in secrets
        },
        "configs": {path: file["content"] for path, file in job.get("config", {}).items()},
        "devices": job.get("devices", []),
        "depends_on": as_map(job.get("depends_on", {}), "started"),
    }


def run(command: list[str], directory: Path) -> subprocess.CompletedProcess[str]:
    environment = cases.SHELL | {"HOME": str(directory.parent)}
    return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)


def compare(files: cases.Files, orch: str, compose: str) -> tuple[str, str]:
    """The outcome, and for `different` what differs."""
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary, "shop").resolve()
        for name, text in (cases.BESIDE | files).items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_bytes(text.encode())
        theirs = run([compose, "config", "--format", "json"], directory)
        ours = run([orch, "run", "--dry-run", "-o", "json"], directory)
    if theirs.returncode != 0 and ours.returncode in (0, 1):
        return ("refused by both" if ours.returncode else "refused by Compose only"), ""
    if ours.returncode != 0:
        is_known = any(refusal in ours.stderr for refusal in REFUSALS)
        return ("refused by orch only" if is_known else "different"), ours.stderr
    # Compose doubles dollar signs, so that its output can be read again.
    expected = of_compose(json.loads(theirs.stdout.replace("$$", "$")))
    found = of_orch(next(job for job in json.loads(ours.stdout) if job["job"] == "a"))
    keys = [key for key in expected | found if expected.get(key) != found.get(key)]
    silent = [key for key in keys if f"note: {key} is passed as written" not in ours.stderr]
    lines = [f"  {key}: Compose {expected.get(key)!r}, orch {found.get(key)!r}" for key in silent]
    return ("different" if silent else "with a note" if keys else "same"), "\n".join(lines)


def main(orch: str, compose: str, seed: str) -> int:
    outcomes: Counter[str] = Counter()
    for files in [*cases.single(), *cases.discovered(), *cases.merged(), *cases.drawn(int(seed), 100)]:
        outcome, details = compare(files, orch, compose)
        outcomes[outcome] += 1
        if outcome == "different":
            print(json.dumps(files), details, sep="\n", flush=True)
    print(", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common()))
    # A Compose that refuses everything proves nothing.
    return int(outcomes["different"] > 0 or outcomes["same"] < outcomes.total() / 2)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
