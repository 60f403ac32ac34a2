"""Calls every public method of marathon-python's client: every_method.py URL IMAGE."""

import collections
import collections.abc
import json
import sys
import threading
import time

from marathon import MarathonClient
from marathon.exceptions import ConflictError, NotFoundError
from marathon.models import MarathonApp, MarathonGroup, MarathonHealthCheck

# The client uses a name that Python has dropped in 3.10.
collections.Iterable = collections.abc.Iterable

URL, IMAGE = sys.argv[1:]
called = set()


class Counted(MarathonClient):
    def __getattribute__(self, name):
        called.add(name)
        return super().__getattribute__(name)


client = Counted(URL, timeout=60)


def until(what, probe):
    deadline = time.monotonic() + 120
    while not (found := probe()):
        assert time.monotonic() < deadline, f"waited for {what}"
        time.sleep(0.1)
    return found


def settle():
    until("the deployments to end", lambda: not client.list_deployments())


def raises(error, call, *arguments):
    try:
        call(*arguments)
    except error:
        return
    raise AssertionError(f"{call.__name__} did not raise {error.__name__}")


def app(**more):
    mappings = [{"containerPort": 8080, "hostPort": 0}]
    docker = {"image": IMAGE, "network": "BRIDGE", "portMappings": mappings}
    check = MarathonHealthCheck(protocol="MESOS_TCP", interval_seconds=1, delay_seconds=0)
    return MarathonApp(
        cmd="exec httpd -f -p 8080 -h /",
        cpus=0.1,
        mem=16,
        container={"type": "DOCKER", "docker": docker},
        health_checks=[check],
        task_kill_grace_period_seconds=0,
        **more,
    )


def healthy(count, without=()):
    def probe():
        tasks = client.list_tasks("/web")
        alive = [task for task in tasks if any(one.alive for one in task.health_check_results)]
        is_new = not {task.id for task in tasks} & set(without)
        return len(tasks) == len(alive) == count and is_new and tasks

    return until(f"{count} healthy tasks", probe)


events = []
listener = threading.Thread(target=lambda: [events.append(one) for one in client.event_stream()])
listener.daemon = True
listener.start()

assert json.loads(client.ping()) == "pong"
assert client.get_info().leader == client.get_leader()["leader"] == URL.removeprefix("http://")
assert client.delete_leader() == {"message": "Leadership abdicated"}
# As in every Marathon since 1.5.
raises(NotFoundError, client.list_event_subscriptions)
raises(NotFoundError, client.create_event_subscription, "http://127.0.0.1:1/")
raises(NotFoundError, client.delete_event_subscription, "http://127.0.0.1:1/")

assert client.create_app("/web", app(instances=1, labels={"tier": "web"})).id == "/web"
raises(ConflictError, client.create_app, "/web", app())
settle()
embeds = ["tasks", "counts", "deployments", "readiness", "last_task_failure", "task_stats"]
[web] = client.list_apps(label="tier==web", **{f"embed_{one}": True for one in embeds})
assert web.tasks_healthy == web.task_stats.total_summary.stats.counts.running == 1
[endpoint] = client.list_endpoints()
assert endpoint.task_port == web.tasks[0].ports[0] and endpoint.service_port >= 10000
assert client.get_metrics()["gauges"]["marathon.apps.active.gauge"]["value"] == 1

first = web.version
for minimal in (True, False):
    assert client.update_app("/web", client.get_app("/web"), minimal=minimal)["version"] == first
client.update_apps([MarathonApp(id="/web", env={"MODE": "new"})])
settle()
assert client.list_versions("/web")[1] == first and client.get_app("/web").env == {"MODE": "new"}
assert client.get_version("/web", first).env == {}
client.rollback_app("/web", first)
settle()
assert client.get_app("/web").env == {}
[before] = healthy(1)
client.restart_app("/web")
settle()
healthy(1, without=[before.id])

client.scale_app("/web", delta=1)
settle()
one, other = healthy(2)
assert client.kill_task("/web", one.id).id == one.id
assert client.kill_given_tasks([other.id])
tasks = healthy(2, without=[one.id, other.id])
assert "deploymentId" in client.kill_task("/web", tasks[0].id, scale=True)
settle()
killed = [task.id for task in client.kill_tasks("/web")]
assert killed == [tasks[1].id], (killed, tasks)
healthy(1, without=[tasks[1].id])

client.update_app("/web", MarathonApp(cpus=500))
[waiting] = client.list_queue(embed_last_unused_offers=True)
assert (waiting.app.id, waiting.count, waiting.delay.overdue) == ("/web", 1, True)
client.reset_delay("/web")
[stuck] = client.list_deployments()
assert stuck.current_actions[0].action == "RestartApplication"
client.delete_deployment(stuck.id)
settle()
assert client.get_app("/web").cpus == 0.1
client.delete_deployment(client.update_app("/web", MarathonApp(cpus=500))["deploymentId"], True)
client.delete_app("/web")
settle()
raises(NotFoundError, client.get_app, "/web")

created = client.create_group(MarathonGroup(id="/shop", apps=[app(id="db", instances=1)]))
settle()
assert [group.id for group in client.list_groups()] == ["/shop"]
client.scale_group("/shop", 2)
settle()
shop = client.get_group("/shop")
assert shop.apps[0].instances == 2
shop.apps.append(app(id="cache", instances=0))
client.update_group("/shop", shop)
settle()
assert client.get_app("/shop/db").version == shop.apps[0].version
client.rollback_group("/shop", created["version"])
settle()
assert [(one.id, one.instances) for one in client.list_apps()] == [("/shop/db", 1)]
client.delete_group("/shop")
settle()
assert client.list_tasks() == []

# The client has understood each event, and the last one has come.
until("the last event", lambda: [e for e in events if getattr(e, "app_id", "") == "/shop/db"
                                 and e.event_type == "app_terminated_event"])
assert listener.is_alive()
missed = {name for name in vars(MarathonClient) if not name.startswith("_")} - called
assert not missed, json.dumps(sorted(missed))
