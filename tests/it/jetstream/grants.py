"""Checks what only orch does, as project billing: grants.py URL DEVELOPER_TOKEN VIEWER_TOKEN."""

import asyncio
import sys

import nats
from nats.js.errors import APIError


async def refused(call, code, text=""):
    try:
        await call
    except APIError as error:
        assert error.code == code and text in error.description, error
    else:
        raise AssertionError("not refused")


async def main(url, *tokens):
    connections = [await nats.connect(url, token=token, connect_timeout=30) for token in tokens]
    js, viewer = (nc.jetstream(timeout=30) for nc in connections)
    assert [info.config.name for info in await js.streams_info()] == ["orders@shop"]
    pull = await js.pull_subscribe("@shop.orders", "invoices")
    (message,) = await pull.fetch(1, 30)
    assert (message.subject, message.data) == ("@shop.orders", b"7"), message
    assert message.headers["Orch-Key"] == "alice", message
    await message.ack_sync(30)
    await refused(js.stream_info("private@shop"), 404)
    await refused(js.get_msg("private@shop", 1), 404)
    await refused(js.delete_stream("orders@shop"), 403)
    pushed = await (await js.subscribe("@shop.orders")).next_msg(30)
    assert (pushed.subject, pushed.data) == ("@shop.orders", b"7"), pushed
    # A subscriber that may not read the stream starts no deliveries.
    await js.add_consumer("orders@shop", durable_name="p", deliver_subject="_INBOX.p")
    await connections[1].subscribe("_INBOX.p")
    await connections[1].flush()
    await js.add_stream(name="big")
    await js.add_consumer("big", durable_name="all", ack_policy="all")
    for body in (b"lost", b"later"):
        await js.publish("big", body)
    await (await js.pull_subscribe_bind("all", "big")).fetch(1, 30)
    await connections[0].publish("big", bytes(300_000))
    await connections[0].publish("big", b"", headers={"Nats-TTL": "1s"})
    await refused(js.create_key_value(bucket="b"), 400, "use variables")
    await refused(viewer.get_msg("orders@shop", 1), 403)
    await refused(viewer.add_stream(name="mine"), 403)
    await refused(js.publish("@shop.orders", b"8"), 403)
    assert (await js.consumer_info("orders@shop", "p")).num_pending == 1
    for nc in connections:
        await nc.close()
    print("done")


asyncio.run(main(*sys.argv[1:]))
