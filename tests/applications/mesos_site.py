"""Runs the commands of the manual's page mesos-site: mesos_site.py ORCH.

ZooKeeper and the containers are real. One HTTP server stands in for the master, Marathon, Chronos
and systemd. A client calls the tasks that Marathon's API lists, as marathon-lb would.
"""

import contextlib
import http.server
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

HOST = f"127.83.{os.getpid() % 250}.1"
STAND_INS = f"http://{HOST}:9000"
IMAGE = "orch-test-busybox:latest"
SERVE = "mkdir -p /www; echo hello >/www/index.html; exec httpd -f -p 8080 -h /www"
VERSION = "2020-01-01T00:00:00.000Z"
PERIOD = 15
TASKS = {f"shop_web.instance-{os.getpid()}-{port}._app.1": port for port in (31001, 31002)}
ZOOKEEPER = ["java", "-cp", "/usr/share/java/zookeeper.jar"]

stopped, restarted = set(), set()
# The times for which the scheduled job has run, and the results of the client's calls.
runs, calls = [], []


def next_due():
    return (int(time.time()) // PERIOD + 1) * PERIOD


def answers():
    """By path, whose first part is the service."""
    tasks = [
        {"id": id, "appId": "/shop/web", "host": HOST, "ports": [port]}
        | {"state": "TASK_RUNNING", "version": VERSION}
        for id, port in TASKS.items()
    ]
    app = {
        "id": "/shop/web",
        "cmd": SERVE,
        "instances": 2,
        "cpus": 0.1,
        "mem": 32,
        "version": VERSION,
        "constraints": [["rack", "CLUSTER", "r1"]],
        "networks": [{"mode": "container/bridge"}],
        "container": {"docker": {"image": IMAGE}, "portMappings": [{"containerPort": 8080}]},
        "healthChecks": [{"protocol": "HTTP", "path": "/", "intervalSeconds": 1}],
    }
    start = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(next_due()))
    job = {
        "name": "report",
        "schedule": f"R/{start}/PT{PERIOD}S",
        "command": f"curl -s --noproxy '*' {STAND_INS}/ran/$CHRONOS_JOB_RUN_TIME",
    }
    resources = {"cpus": 2.0, "mem": 2048.0, "ports": "[31000-32000]"}
    agent = {"hostname": HOST, "attributes": {"rack": "r1"}, "resources": resources}
    frameworks = [
        {"name": name, "active": name not in stopped, "webui_url": f"{STAND_INS}/{name}"}
        | {"pid": f"scheduler@{HOST}:1", "tasks": own}
        for name, own in (("marathon", tasks), ("chronos", []))
    ]
    return {
        "/mesos-master/master/state": {
            "flags": {"zk": f"zk://{HOST}:2181/mesos"},
            "slaves": [] if "mesos-slave" in stopped else [agent],
            "frameworks": frameworks,
        },
        "/marathon/v2/groups": {"id": "/", "apps": [app], "groups": []},
        "/marathon/v2/apps": {"apps": [app | {"tasks": tasks}]},
        "/marathon/v2/tasks": {"tasks": tasks},
        "/chronos/v1/scheduler/jobs": [job],
    }


class StandIn(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        path = self.path.partition("?")[0]
        _, first, rest = path.split("/", 2)
        if first == "ran":
            runs.append(int(rest) // 1000)
        elif first in ("stop", "restart"):
            (stopped if first == "stop" else restarted).add(rest)
        answer = answers().get(path)
        self.send_response(503 if first in stopped else 404 if answer is None else 200)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_):
        pass


def fire_schedule():
    due = next_due()
    while "chronos" not in stopped:
        if time.time() >= due:
            runs.append(due)
            due += PERIOD
        time.sleep(0.05)


def fetch(url):
    request = urllib.request.Request(url, headers={"Accept": "application/json"})
    with urllib.request.urlopen(request, timeout=20) as response:
        return response.read()


def call_service():
    while True:
        is_switched = "marathon-lb" in restarted
        try:
            marathon = f"http://{HOST}:8080" if is_switched else f"{STAND_INS}/marathon"
            tasks = json.loads(fetch(f"{marathon}/v2/tasks"))["tasks"]
        except OSError as error:
            if is_switched:
                calls.append(error)
        try:
            own = [task for task in tasks if task["appId"] == "/shop/web"]
            calls.append([fetch(f"http://{task['host']}:{task['ports'][0]}/") for task in own])
        except OSError as error:
            calls.append(error)
        time.sleep(0.1)


def run(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def until(what, condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.5)


def survey():
    master = "state.json" if "mesos-master" in stopped else f"{STAND_INS}/mesos-master"
    saved = [f"--{name}={name}.json" for name in stopped & {"marathon", "chronos"}]
    return json.loads(run("orch", "migrate", "survey", master, *saved, "-o", "json"))


def wait_for_step(number, state):
    until(f"step {number}", lambda: survey()["steps"][number - 1]["state"] == state)


def follow(section):
    for line in re.findall(r"^\$ (.*)", section, re.MULTILINE):
        if line == "systemctl stop chronos":
            count = len(runs)
            until("the time between two runs", lambda count=count: len(runs) > count)
        line = re.sub(r"http://(\w+):\d+", rf"{STAND_INS}/\1", line)
        print("$", line, flush=True)
        print(run("sh", "-c", line.replace(":9000/master", ":9000/mesos-master")), flush=True)


def prepare(cleanup, program):
    os.chdir(cleanup.enter_context(tempfile.TemporaryDirectory()))
    Path("orch").symlink_to(program)
    for name, text in {"systemctl": f"curl -so /dev/null {STAND_INS}/$1/$2", "pkill": ":"}.items():
        Path(name).write_text(f"#!/bin/sh\n{text}\n")
        Path(name).chmod(0o755)
    os.environ["PATH"] = f"{Path.cwd()}:{os.environ['PATH']}"
    os.environ.update(ORCH_ADDR=f"http://{HOST}:7400", no_proxy="*")
    Path("zoo.cfg").write_text(
        f"dataDir={Path.cwd()}/zk\nclientPort=2181\nclientPortAddress={HOST}\n"
        "admin.enableServer=false\n4lw.commands.whitelist=cons\n"
    )
    containers = []
    for id, port in TASKS.items():
        flags = [f"--{flag}=MESOS_TASK_ID={id}" for flag in ("label", "env")]
        flags += [f"--name=mesos-{id}", f"--publish={HOST}:{port}:8080"]
        containers.append(run("docker", "run", "--detach", *flags, IMAGE, "sh", "-c", SERVE))
        cleanup.callback(run, "docker", "rm", "--force", containers[-1])
        run("curl", "-s", "--retry", "9", "--retry-all-errors", f"http://{HOST}:{port}/")
    server = http.server.ThreadingHTTPServer((HOST, 9000), StandIn)
    for work in (server.serve_forever, fire_schedule, call_service):
        threading.Thread(target=work, daemon=True).start()
    return containers


def main(cleanup):
    def start(*command):
        process = cleanup.enter_context(subprocess.Popen(command))
        cleanup.callback(process.terminate)
        return process

    def zookeeper_shell(*command):
        run(*ZOOKEEPER, "org.apache.zookeeper.ZooKeeperMain", "-server", f"{HOST}:2181", *command)

    sections = Path("src/manual/mesos-site.md").read_text().split("\n## ")
    containers = prepare(cleanup, Path(sys.argv[1]).resolve())
    inspect = ["docker", "inspect", "--format={{.State.Pid}} {{.State.StartedAt}}", *containers]
    processes = run(*inspect)
    zookeeper = start(*ZOOKEEPER, "org.apache.zookeeper.server.ZooKeeperServerMain", "zoo.cfg")
    follow(sections[0])
    for path in ("/mesos", "/kafka"):
        zookeeper_shell("create", path)

    ports = {"api": 7400, "rpc": 7401, "marathon": 8080, "chronos": 4400, "mesos": 5050}
    addresses = [f"--{name}-addr={HOST}:{port}" for name, port in ports.items()]
    start("orch", "server", "--name=s1", "--insecure", f"--data-dir={Path.cwd()}/s1", *addresses)
    wait_for_step(1, "todo")
    first = survey()
    assert first["ensemble"]["other_znodes"] == ["/kafka"], first
    titles = [section.partition("\n")[0] for section in sections[1:9]]
    assert [step["name"] for step in first["steps"]] == titles, first
    flags = [f"--data-dir={Path.cwd()}/n1", f"--join={HOST}:7401", *first["hosts"][0]["flags"]]
    start("orch", "agent", "--name=n1", "--insecure", "--dns-addr=none", *flags)
    for number in range(1, 8):
        if number in (4, 6, 7):
            wait_for_step(number, "todo")
        if number in (4, 6):
            wait_for_step(6 if number == 4 else 7, "blocked")
        follow(sections[number])
        if number not in (5, 7):
            wait_for_step(number, "done")
    assert "not honoured" not in run("orch", "status")
    zookeeper_shell("delete", "/kafka")
    until("no users", lambda: survey()["ensemble"] == {"other_znodes": [], "clients": {}})
    follow(sections[8])
    zookeeper.terminate()

    count = len(runs)
    until("two more runs", lambda: len(runs) >= count + 2)
    assert runs == list(range(runs[0], runs[-1] + 1, PERIOD)), runs
    failures = [result for result in calls if result != [b"hello\n"] * 2]
    assert calls and not failures, failures
    assert run(*inspect) == processes
    assert json.loads(fetch(f"http://{HOST}:4400/v1/scheduler/jobs"))[0]["name"] == "report"
    print(f"{len(calls)} rounds of calls, {len(runs)} scheduled runs")


with contextlib.ExitStack() as stack:
    main(stack)
