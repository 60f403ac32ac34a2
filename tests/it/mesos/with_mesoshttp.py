"""A framework on mesoshttp. `clients.rs` describes its arguments and files."""

import json
import sys
import threading
import time
from pathlib import Path

from mesoshttp.client import MesosClient

masters, framework_id = sys.argv[1:]
MesosClient.WAIT_TIME = 0.2
client = MesosClient(
    [f"http://{master}" for master in masters.split(",")],
    frameworkId=framework_id,
    frameworkName="mesoshttp",
    max_reconnect=1000,
)
client.set_failover_timeout(600)
scripts = {}
pending = set()


def record(**event):
    with Path("events").open("a") as events:
        events.write(json.dumps(event) + "\n")


def task(name, agent):
    return {
        "name": name,
        "task_id": {"value": name},
        "agent_id": agent,
        "command": {"value": scripts[name]},
        "resources": [
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}},
            {"name": "mem", "type": "SCALAR", "scalar": {"value": 32}},
        ],
    }


def on_offers(offers):
    options = {"filters": {"refuse_seconds": 0.2}}
    for offer in offers:
        if names := sorted(pending):
            offer.accept([task(name, offer.get_offer()["agent_id"]) for name in names], options)
            pending.difference_update(names)
        else:
            offer.decline(options)


def on_update(update):
    status = update["status"]
    name = status["task_id"]["value"]
    if status.get("reason") == "REASON_INVALID_OFFERS":
        pending.add(name)
    else:
        record(name=name, status=status)


client.on(MesosClient.SUBSCRIBED, lambda driver: record(framework=driver.frameworkId))
client.on(MesosClient.OFFERS, on_offers)
client.on(MesosClient.UPDATE, on_update)
threading.Thread(target=client.register, daemon=True).start()

for _ in range(72000):
    for path in sorted(Path().glob("*.order")):
        order = json.loads(path.read_text())
        path.unlink()
        if status := order.get("kill"):
            client.get_driver().kill(status["agent_id"]["value"], status["task_id"]["value"])
        else:
            scripts[order["name"]] = order["script"]
            pending.add(order["name"])
    time.sleep(0.05)
