"""Writes the results that measure.py has kept in DIR into figures.md."""

import argparse
import json
import re
import sys
import textwrap
from collections.abc import Callable, Iterator
from datetime import date
from pathlib import Path
from statistics import mean, median
from typing import Any

from measure import BENCHMARKS, FGD, PROJECT

BLOCK = re.compile(r"(<!-- figures: (\w+) -->\n).*?(<!-- /figures -->)", re.DOTALL)
RECORDS: dict[str, Any] = {}
Lines = Iterator[str]


def number(value: float, digits: int = 3) -> str:
    """Rounds to significant digits."""
    rounded = f"{value:.{digits - 1}e}"
    decimals = max(0, digits - 1 - int(rounded.split("e")[1])) if value else 0
    return f"{float(rounded):,.{decimals}f}"


def duration(ms: float) -> str:
    return f"{number(ms, 2)} ms" if ms < 995 else f"{number(ms / 1000, 2)} s"


def result(name: str) -> Any:
    return RECORDS[name]["result"]


def find(rows: Any, **fields: object) -> Any:
    for candidate in rows:
        if fields.items() <= candidate.items():
            return candidate
    raise KeyError(fields)


def value(name: str, what: str, field: str = "value") -> Any:
    return find(result(name), what=what)[field]


def peer(name: str) -> str:
    return next(iter(RECORDS[name]["peers"].values()))


def runs(name: str) -> str:
    found = re.search(r"--runs (\d+)", RECORDS[name]["command"])
    return f"median of {found[1]}" if found and found[1] != "1" else "single run"


def row(*cells: object) -> str:
    return f"| {' | '.join(map(str, cells))} |"


def header(*cells: str) -> str:
    return f"{row(*cells)}\n{'|---' * len(cells)}|"


def caption(name: str) -> str:
    return f"`{RECORDS[name]['command']}`, {runs(name)}:\n"


def figure(name: str, what: str, *values: str) -> str:
    return row(what, "; ".join(values), runs(name), f"`{RECORDS[name]['command']}`")


def zookeeper_rates(name: str, workload: str) -> Lines:
    for target in ("orch", "ZooKeeper"):
        found = find(result(name)["rows"], target=target, workload=workload)
        yield number(found["per_second"]["median"])


def zookeeper_gaps() -> Lines:
    for target in ("orch", "ZooKeeper"):
        gaps = [find(run["rows"], target=target)["gap_ms"] for run in result("zookeeper-gap")]
        yield duration(median(gaps))


def headline() -> Lines:
    """The machine, and the first rows."""
    machine = RECORDS["store"]["machine"]
    timed = [record for name, record in RECORDS.items() if BENCHMARKS[name].timed]
    day = date.fromisoformat(max(record["date"] for record in timed))
    yield textwrap.fill(
        f"Measured in {day:%B %Y} with the release build of orch {RECORDS['store']['version']}, on "
        f"one {'virtual ' * machine['virtual']}machine with {machine['cores']} cores "
        f"({machine['cpu']}), {machine['memory_gib']} GiB, and a disk whose `fdatasync` takes "
        f"{duration(median(record['fdatasync_ms'] for record in timed))}.",
        100,
    )
    yield "\n" + header("what", "figure", "runs", "command")
    for field, what in [
        ("tasks_seconds", "300 short processes, from submission until all are complete"),
        ("replicas_seconds", "100 replicas of a process, from submission until all run"),
    ]:
        yield figure("nomad", what, beside_nomad(field, lambda seconds: duration(1000 * seconds)))
    what = "memory of the orchestrator with those replicas"
    yield figure("nomad", what, beside_nomad("memory_mb", lambda mb: f"{number(mb, 2)} MB"))
    kill, start, update = result("swarm")["rows"]
    for one, what in [
        (start, "40 containers, from submission until all run"),
        (kill, "from killing a container until it is replaced"),
        (update, "a rolling update of 10 web servers under load"),
    ]:
        yield figure("swarm", what, f"{service(one, 'orch')} (Swarm: {service(one, 'swarm')})")
    what = "placements a second through three servers: a million replicas on 5,000 simulated nodes"
    yield figure("durable", what, number(result("durable")[0]["per_second"]))


def beside_nomad(field: str, show: Callable[[float], str]) -> str:
    figures = result("nomad")
    theirs = f"Nomad {figures['nomad_version']}: {show(figures['Nomad'][field])}"
    return f"{show(figures['orch'][field])} ({theirs})"


def service(one: Any, side: str) -> str:
    time = duration(one[f"{side}_ms"]["median"])
    if not (requests := one[f"{side}_requests"]):
        return time
    return f"{time}, {requests['failed']:,} of {sum(requests.values()):,} requests failed"


def servers() -> Lines:
    what = "writes a second to three servers, each on disk on a majority"
    yield figure("store", what, number(result("store")[0]["per_second"]["median"]))
    what = "memory of an idle server; of an idle agent"
    sizes = [f"{number(result('footprint')[role], 2)} MB" for role in ("server", "agent")]
    yield figure("footprint", what, *sizes)
    what = "from marking one of 5,000 simulated agents lost to its replicas running elsewhere"
    yield figure("nodes", what, duration(1000 * value("nodes", "from lost to running elsewhere")))
    what = "from killing the leader until 5,000 simulated agents with a million replicas are back"
    yield figure("failover", what, duration(result("failover")[1]["agents_back_ms"]))


def scheduling() -> Lines:
    running, after = result("failover")
    what = "simulated agents wrongly marked lost in that run"
    yield figure("failover", what, f"{after['lost_nodes']:,.0f}")
    what = "from submitting a million replicas until 5,000 simulated agents report them running"
    yield figure("failover", what, duration(running["total_ms"]["median"]))
    what = "the leader's peak memory with those simulated agents"
    peak = max(running["leader_peak_mb"], after["leader_peak_mb"])
    yield figure("failover", what, f"{number(peak / 1000, 2)} GB")
    what = "`orch status` with those simulated agents; the slowest of five views of the console"
    slowest = max(ms for field, ms in running.items() if field.startswith("console_"))
    yield figure("failover", what, duration(running["status_ms"]), duration(slowest))
    filled, scaled, lost, _ = result("schedule")
    what = "placements a second in memory: a million replicas on 5,000 simulated nodes"
    yield figure("schedule", what, number(filled["per_second"]))
    what = "planning one more replica on those simulated nodes; the replicas of a lost one"
    yield figure("schedule", what, *(duration(one["total_ms"]["median"]) for one in (scaled, lost)))
    for name, case in [
        ("preemption", "if each preempts another replica"),
        ("rules", "spread over zones; with affinity between jobs"),
    ]:
        what = f"placements a second in memory on simulated nodes, {case}"
        yield figure(name, what, *(number(one["per_second"]) for one in result(name)))
    what = "from submission to placement at 1,000 jobs a second, one server, simulated nodes, p99"
    yield figure("latency", what, duration(result("latency")[0]["p99_ms"]))


def services() -> Lines:
    what = "from a change among 50,000 endpoints to the DNS of 10 simulated agents; to 10 proxies"
    ends = ("answers of all agents", "requests through all proxies")
    times = [value("names", f"from a change to the {end}") for end in ends]
    yield figure("names", what, *map(duration, times))
    what = "until a cluster network of 50 simulated nodes knows a new replica; one of 5,000"
    labels = [f"until a network of {size} nodes knows a new replica" for size in (50, "all")]
    times = [find(result("network")["nodes"], what=label)["value"] for label in labels]
    # --runs applies only to the TCP stream.
    yield figure("network", what, *map(duration, times)).replace(runs("network"), "single run")
    what = "workflow steps of 100 ms a second on 100 simulated agents, of at most 1,000"
    yield figure("workflow", what, number(result("workflow")["rates"][0]["in_turn"]))
    what = (
        "from the end of a step to the start of the next, with three servers and simulated agents"
    )
    yield figure("workflow", what, duration(result("workflow")["overheads"][0]["p50_ms"]))
    warm = "[warm](../../src/manual/workflows.md#warm-steps)"
    what = f"a step of 100 ms in a new container; in a {warm} one"
    yield figure("steps", what, *(duration(one["p50_ms"]) for one in result("steps")))
    what = "from a Git webhook until 1,000 changed jobs are accepted, with simulated agents"
    yield figure("source", what, duration(value("source", "all jobs changed: webhook to accepted")))
    what = "Marathon's list of 2,000 apps with 20,000 tasks on simulated agents"
    yield figure("marathon", what, duration(value("marathon", "list, from the leader")))
    what = "launches a second of a Mesos framework, until `TASK_RUNNING` on 5,000 simulated agents"
    yield figure("mesos", what, number(value("mesos", "launches, until TASK_RUNNING")))
    what = "placement of a job while that framework holds the offers of all simulated agents"
    held = value("mesos", "placement of a job while all offers are held")
    yield figure("mesos", what, duration(held))


def costs() -> Lines:
    what = "API writes a second with TLS, tokens and audit log, relative to `--insecure`"
    yield figure("api", what, number(result("api")[1]["ratio"], 2))
    yield figure(
        "series",
        "storing 120,000 series of simulated tasks: CPU; memory; a sample on disk",
        f"{number(value('series', 'use of a core, with files written'), 2)} % of a core",
        f"{number(value('series', 'memory'))} MiB",
        f"{number(value('series', 'a number on the disk'), 2)} bytes",
    )
    what = "a PromQL query for the CPU of 500 jobs with 10,000 simulated replicas, over an hour"
    yield figure("series", what, duration(value("series", "CPU of every job over an hour")))
    what = "cached pages of the program in the memory of an idle server; of an idle agent"
    sizes = [f"{number(result('footprint')[f'{role}_file'], 2)} MB" for role in ("server", "agent")]
    yield figure("footprint", what, *sizes)
    what = "memory of a znode besides its path and data"
    yield figure("tree", what, f"{number(value('tree', 'memory overhead per znode'))} bytes")
    size = f"{number(result('footprint')['program'], 2)} MB"
    yield row("size of the program", size, "", "`ls -l /usr/bin/orch`")
    for is_atomic, kind in [(False, "can"), (True, "can't")]:
        cases = [one for one in result("limits") if (one["outcome"] == "atomic") == is_atomic]
        ms, mb = (max(one[field] for one in cases) for field in ("longest_ms", "memory_mb"))
        what = f"the longest log entry of requests that {kind} be divided; the most memory for one"
        yield figure("limits", what, duration(ms), f"{number(mb, 2)} MB")


def users() -> Lines:
    for part in (headline, servers, scheduling, services, costs):
        yield from part()


def zookeeper() -> Lines:
    yield "`scripts/beside-zookeeper one three gap`, median of 3:\n"
    theirs = f"ZooKeeper {peer('zookeeper-one')}"
    yield header("what", "orch, 1 server", f"{theirs}, 1", "orch, 3 servers", f"{theirs}, 3")
    for workload in ("create", "set", "get", "set_alone"):
        request, _, alone = workload.partition("_")
        yield row(
            f"`{request}` a second, {'one at a time' if alone else '8 × 32 in flight'}",
            *zookeeper_rates("zookeeper-one", workload),
            *zookeeper_rates("zookeeper-three", workload),
        )
    yield row("pause of writes when the leader is killed", "", "", *zookeeper_gaps())


def proxy() -> Lines:
    yield caption("proxy")
    theirs = f"HAProxy {peer('proxy')}"
    details = ["orch, p99", "HAProxy, p99", "orch, CPU a request", "HAProxy, CPU a request"]
    yield header("protocol", "orch, requests/s", theirs, "ratio", *details)
    for one in result("proxy"):
        rates = [number(one[field]["median"]) for field in ("orch", "haproxy")]
        times = [duration(one[field]["median"]) for field in ("orch_p99", "haproxy_p99")]
        cpu = [f"{number(one[f'{name}_cpu_us']['median'], 2)} µs" for name in ("orch", "haproxy")]
        yield row(one["what"], *rates, number(one["ratio"], 2), *times, *cpu)


def topic() -> Lines:
    yield caption("topic")
    yield header("server", "published and consumed in a second", "waits for its disk")
    for server, label, waits in [
        ("orch", "orch", "yes, on a majority"),
        ("nats-server", f"nats-server {peer('topic')}, file storage, three replicas", "no"),
    ]:
        yield row(
            label, number(find(result("topic"), server=server)["per_second"]["median"]), waits
        )


def network() -> Lines:
    yield caption("network")
    yield header("path", "Mbit/s", "round trip", "Gbit per CPU second")
    labels = {"veth": "plain veth", "wireguard-go": f"wireguard-go {peer('network')}"}
    for one in result("network")["paths"]:
        yield row(
            labels.get(one["path"], one["path"]),
            number(one["mbit_per_second"]["median"]),
            f"{number(one['round_trip_us']['median'], 2)} µs",
            number(gbit, 2) if (gbit := one["gbit_per_cpu_second"]) else "not measured",
        )


def volume() -> Lines:
    yield caption("volume")
    yield header("copy", "MB/s")
    for what, label in [
        ("first pass", "orch, the first pass of a move"),
        ("rsync -a", f"rsync {peer('volume')} with `-a`"),
        ("rsync -a and sync", "the same, followed by a sync"),
    ]:
        yield row(label, number(value("volume", f"copy: {what}"), 2))


def autoscale() -> Lines:
    yield caption("autoscale")
    ours = ("orch", "with `predict`")
    yield header("load", "minutes overloaded: HPA", *ours, "replica hours: HPA", *ours)
    rows = result("autoscale")
    for load in dict.fromkeys(one["load"] for one in rows):
        scalers = [find(rows, load=load, scaler=name) for name in ("HPA", "orch", "orch, predict")]
        minutes = [number(one["overloaded_minutes"]) for one in scalers]
        hpa, *hours = (one["replica_hours"] for one in scalers)
        yield row(load, *minutes, number(hpa), *(f"{100 * (h / hpa - 1):+.1f} %" for h in hours))


def packing() -> Lines:
    yield caption("packing")
    yield header("workloads", "orch", "FGD, as published")
    ours = {name: result("packing")[name]["gpu_allocation_percent"] for name in FGD}
    worst = min(FGD, key=lambda name: ours[name] - FGD[name])
    for label, *shares in [
        (f"mean of {len(FGD)}", mean(ours.values()), mean(FGD.values())),
        (f"`{worst}`, where orch compares worst", ours[worst], FGD[worst]),
    ]:
        yield row(label, *(f"{number(share)} %" for share in shares))


def anomalies() -> Lines:
    yield caption("anomalies")
    yield header("detector", "score", "false detections")
    total = result("anomalies")
    yield row("orch", number(total["score"]), total["false_detections"])
    yield row("Numenta HTM, as published", 73.4, 27)
    yield row("Random Cut Forest, as published", 57.6, 83)
    unseen = [one for _, one in sorted(total["series"].items())[1::2]]
    points = sum(one["score"] * one["windows"] for one in unseen)
    yield row(
        f"orch, only the {len(unseen)} series that it was not tuned on",
        number(points / sum(one["windows"] for one in unseen)),
        sum(one["false_detections"] for one in unseen),
    )


def forecast() -> Lines:
    yield caption("forecast")
    wins = "series in which orch beats last week"
    yield header("horizon", "orch", "the same as last week", "the last value", wins)
    for horizon in dict.fromkeys(one["horizon"] for one in result("forecast")):
        rows = [one for one in result("forecast") if one["horizon"] == horizon]
        fields = ("forecast_error", "last_week_error", "last_value_error")
        errors = [f"{number(mean(one[field] for one in rows), 2)} %" for field in fields]
        better = sum(one["forecast_error"] < one["last_week_error"] for one in rows)
        yield row(horizon, *errors, f"{better} of {len(rows)}")


def block(found: re.Match[str]) -> str:
    """A marker names the function that makes its lines."""
    return "\n".join([found[1], *globals()[found[2]](), "", found[3]])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dir", metavar="DIR", type=Path)
    directory = parser.parse_args().dir
    files = {name: directory / f"{name}.json" for name in BENCHMARKS}
    remedy = "nothing was changed; run tests/benchmarks/measure.py"
    if missing := [name for name, file in files.items() if not file.exists()]:
        sys.exit(f"error: {directory} has no result of {' '.join(missing)}; {remedy}")
    RECORDS.update({name: json.loads(file.read_text()) for name, file in files.items()})
    for field, what in [("sha256", "program"), ("machine", "machine")]:
        if other := [
            name for name, one in RECORDS.items() if one[field] != RECORDS["store"][field]
        ]:
            sys.exit(f"error: {' '.join(other)}: not from the same {what} as store; {remedy}")
    page = PROJECT / "tests/benchmarks/figures.md"
    page.write_text(BLOCK.sub(block, page.read_text()))


if __name__ == "__main__":
    main()
