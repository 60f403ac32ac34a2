"""Calls the methods of chronos-python's client: every_method.py ADDRESS TOKEN."""

import sys
import time

import chronos

address, token = sys.argv[1:]


def job(name, **fields):
    usual = {"command": "true", "owner": "", "disabled": False, "async": False, "mem": 16}
    return {"name": name, **usual, "retries": 0, **fields}


def wait(client, *nodes):
    for _ in range(600):
        graph = client.scheduler_graph().splitlines()
        if all(f"node,{node}" in graph for node in nodes):
            return
        time.sleep(0.1)
    raise TimeoutError(f"{nodes} in {graph}")


def check(client):
    client.add(job("Load A", schedule="R0//P1D"))
    client.add(job("load_a", schedule="R/2999-01-01T00:00:00Z/P1D", command="exit 1"))
    client.add(job("report", parents=["Load A", "load_a"]))
    assert [one["name"] for one in client.list()] == ["Load A", "load_a", "report"]
    assert "link,Load A,report" in client.scheduler_graph()
    assert client.scheduler_stat_mean() == []
    client.run("Load A")
    client.run("load_a")
    wait(client, "Load A,success,idle", "load_a,failure,idle", "report,fresh,idle")

    [failed] = client.search(name="LOAD", command="exit")
    assert failed["errorsSinceLastSuccess"] == 1 and failed["lastError"], failed
    client.update({**failed, "command": "true"})
    client.run("load_a")
    wait(client, "report,success,idle")
    [fixed] = client.search(name="load_a")
    counts = [fixed[key] for key in ("successCount", "errorCount", "errorsSinceLastSuccess")]
    assert counts == [1, 1, 0], fixed
    assert client.job_stat("report")["histogram"]["count"] == 1
    for name in ("99th", "98th", "95th", "75th", "median", "mean"):
        times = [one["time"] for one in getattr(client, f"scheduler_stat_{name}")()]
        assert len(times) == 3 and times == sorted(times, reverse=True), times

    client.add(job("once", schedule="R1//P1D", command="exec sleep 600"))
    wait(client, "once,fresh,running")
    client.delete_tasks("once")
    wait(client, "once,fresh,idle")
    for one in reversed(client.list()):
        client.delete(one["name"])
    assert client.list() == []


for version in ("v1", None):
    check(chronos.connect(address, username="a", password=token, scheduler_api_version=version))
