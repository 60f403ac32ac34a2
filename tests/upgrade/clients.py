"""Clients that write numbers through all servers: clients.py variables|znodes|publisher|consumer.

Each appends what was acknowledged to NAME.acknowledged, and waits while the file `paused` exists.
Once the file `stopped` exists, it verifies that nothing was lost.
"""

import itertools
import json
import logging
import os
import ssl
import sys
import time
from http.client import HTTPException
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss

SERVERS = [urlsplit(address) for address in os.environ["ORCH_ADDR"].split(",")]
HOSTS = [server.hostname for server in SERVERS]
TIMEOUT = int(os.environ["TIMEOUT"])
TLS = ssl.create_default_context(cafile=os.environ.get("ORCH_CACERT"))
TOPIC = "topics/orders@shop"
SUBSCRIPTION = "project=shop&subscription=invoices"
name = sys.argv[1]
next_host = itertools.cycle(HOSTS).__next__


def call(method, path, body=None, host=None):
    """Retries while servers are unavailable. A refusal ends the client."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json"}
    if token := os.environ.get("ORCH_TOKEN"):
        headers["Authorization"] = f"Bearer {token}"
    deadline = time.monotonic() + TIMEOUT
    while True:
        url = f"{SERVERS[0].scheme}://{host or next_host()}:7400/v1/{path}"
        try:
            with urlopen(Request(url, data, headers, method=method), None, 30, context=TLS) as reply:
                return json.loads(reply.read() or "null")
        except (OSError, HTTPException) as error:
            if getattr(error, "code", 503) not in (503, 504):
                sys.exit(f"{method} {url}: {error.read().decode()}")
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def numbers():
    for number in itertools.count():
        time.sleep(0.2)
        if Path("stopped").exists():
            return
        if not Path("paused").exists():
            yield str(number)


def record(number):
    with Path(f"{name}.acknowledged").open("a") as file:
        file.write(f"{number}\n")


def acknowledged(client):
    return Path(f"{client}.acknowledged").read_text().split()


def verify(host, found):
    lost = set(acknowledged(name)) - set(found)
    assert not lost, f"{host} has lost the {name} {sorted(lost)}"


def variables():
    for number in numbers():
        call("PUT", f"variables/{number}", number)
        record(number)
    for host in HOSTS:
        pages = [call("GET", "variables", host=host)]
        while cursor := pages[-1].get("next_cursor"):
            pages.append(call("GET", f"variables?cursor={cursor}", host=host))
        verify(host, (row["path"] for page in pages for row in page["items"]))


def connect(hosts):
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    retry = {"max_tries": -1, "max_delay": 1}
    client = KazooClient(",".join(hosts), timeout=40, connection_retry=retry)
    client.start(TIMEOUT)
    return client


def znodes():
    client = connect(HOSTS)
    session = client.client_id[0]
    client.create("/lock", ephemeral=True)
    for number in numbers():
        try:
            client.create(f"/{number}")
        except ConnectionLoss:
            continue
        record(number)
    for host in HOSTS:
        reader = connect([host])
        reader.sync("/")
        verify(host, reader.get_children("/"))
        assert reader.get("/lock")[1].ephemeralOwner == session == client.client_id[0]


def publisher():
    for number in numbers():
        message = {"body": number, "id": number}
        call("POST", f"{TOPIC}/messages?project=shop", {"messages": [message]})
        record(number)


def consume():
    messages = call("POST", f"{TOPIC}/pull?{SUBSCRIPTION}", {"count": 100})["items"]
    if messages:
        answers = [{"receipt": message["receipt"], "action": "ack"} for message in messages]
        call("POST", f"{TOPIC}/settle?{SUBSCRIPTION}", {"answers": answers})
    for message in messages:
        assert message["body"] not in acknowledged(name), f"delivered after its ack: {message}"
        record(message["body"])


def consumer():
    call("PUT", f"{TOPIC}/subscription?{SUBSCRIPTION}", {})
    for _ in numbers():
        consume()
    deadline = time.monotonic() + TIMEOUT
    while lost := set(acknowledged("publisher")) - set(acknowledged(name)):
        assert time.monotonic() < deadline, f"never delivered: {sorted(lost)}"
        time.sleep(0.2)
        consume()


{"variables": variables, "znodes": znodes, "publisher": publisher, "consumer": consumer}[name]()
print(f"    {name}: {len(acknowledged(name))} acknowledged")
