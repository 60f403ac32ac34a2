"""A framework on task-processing and pymesos. `clients.rs` describes its arguments and files."""

import json
import logging
import sys
import time
from pathlib import Path

from task_processing.plugins.mesos.mesos_task_executor import MesosTaskExecutor
from task_processing.plugins.mesos.task_config import MesosTaskConfig

masters, framework_id = sys.argv[1:]
logging.basicConfig(level=logging.INFO)


def record(**event):
    with Path("events").open("a") as events:
        events.write(json.dumps(event) + "\n")


def task(name, script):
    here = str(Path.cwd())
    volume = {"mode": "RW", "host_path": here, "container_path": here}
    return MesosTaskConfig(
        name=name, uuid="1", cmd=script, image="orch-test-busybox:latest", volumes=[volume]
    )


# The library drops the updates of tasks that it does not know.
earlier = [json.loads(line) for line in Path("events").read_text().splitlines()]
states = {event["name"]: event["status"]["state"] for event in earlier if "name" in event}
running = [task(name, "false") for name, state in states.items() if state == "TASK_RUNNING"]
executor = MesosTaskExecutor(
    "batch",
    mesos_address=f"zk://{masters}/mesos",
    framework_name="task-processing",
    framework_id=framework_id,
    failover=True,
)
for config in running:
    executor.reconcile(config)

queue = executor.get_event_queue()
for _ in range(12000):
    for path in sorted(Path().glob("*.order")):
        order = json.loads(path.read_text())
        path.unlink()
        if status := order.get("kill"):
            executor.kill(status["task_id"]["value"])
        else:
            executor.run(task(order["name"], order["script"]))
    for event in [queue.get() for _ in range(queue.qsize())]:
        if event.kind == "control":
            if event.message != "registered":
                sys.exit(event.raw)
            record(framework=event.raw["framework_id"]["value"])
        elif event.get("platform_type") != "staging":
            record(name=event.task_config.name, status=event.raw)
    time.sleep(0.05)
