"""Prints what nats-py gets from a server: client.py URL [TOKEN].

The output has nothing that depends on time. SSL_CERT_FILE names the authority for TLS.
"""

import asyncio
import json
import sys

import nats
from nats.js.api import ConsumerConfig
from nats.js.errors import APIError

WAIT = 30


async def refused(what, call):
    try:
        await call
    except APIError as error:
        print(what, error.code, error.err_code)
    except TimeoutError:
        print(what, "timeout")
    except nats.errors.Error as error:
        print(what, type(error).__name__)
    else:
        sys.exit(f"{what}: not refused")


def show(what, message):
    meta = message.metadata
    print(what, message.subject, message.data, sorted((message.headers or {}).items()))
    print(" ", meta.stream, meta.sequence, meta.num_delivered)


async def core(nc):
    patterns = [await nc.subscribe(pattern) for pattern in ("py.*", "py.>")]
    await nc.publish("py.a.b", b"deep")
    await nc.publish("py.a", b"\0\r\n", headers={"Colour": "red"})
    for subscription in patterns:
        message = await subscription.next_msg(WAIT)
        print(subscription.subject, message.subject, message.data, message.headers)
    served = []

    async def serve(message):
        served.append(message.data)
        await message.respond(message.data.upper())

    for _ in range(2):
        await nc.subscribe("upper", queue="workers", cb=serve)
    print([(await nc.request("upper", text, WAIT)).data for text in (b"a", b"b")], served)
    await refused("no responders", nc.request("absent", b"", WAIT))


async def streams(js):
    for _ in range(2):
        config = (await js.add_stream(name="P", subjects=["p.>"], description="d")).config
        print(config.subjects, config.description, config.max_bytes, config.duplicate_window)
    await refused("other config", js.add_stream(name="P", subjects=["q"]))
    await refused("overlap", js.add_stream(name="Q", subjects=["p.a"]))
    await refused("no stream", js.stream_info("Q"))
    await refused("no subject", js.publish("q", b""))
    for _ in range(2):
        print(await js.publish("p.a", b"one", headers={"Nats-Msg-Id": "1", "Colour": "red"}))
    print(await js.publish("p.b", b"two", stream="P"))
    await refused("other stream", js.publish("p.b", b"", stream="Q"))
    await refused("sequence", js.publish("p.b", b"", headers={"Nats-Expected-Last-Sequence": "1"}))
    print((await js.get_msg("P", 1)).data, (await js.get_last_msg("P", "p.b")).seq)
    await refused("no message", js.get_msg("P", 9))
    await js.add_stream(name="FULL", max_msgs=1, max_msg_size=8, discard="new")
    await refused("too large", js.publish("FULL", b"123456789"))
    await js.publish("FULL", b"1")
    await refused("full", js.publish("FULL", b"2"))
    await js.update_stream(name="FULL", max_msgs=1, discard="old")
    await js.publish("FULL", b"2")
    state = (await js.stream_info("FULL")).state
    print(state.messages, state.first_seq, state.last_seq, (await js.account_info()).streams)
    await js.delete_stream("FULL")


async def consumers(js):
    await refused("no consumer", js.consumer_info("P", "w"))
    pull = await js.pull_subscribe("p.>", "w")
    # A batch that is not full returns what there is; an empty one times out.
    one, two = await pull.fetch(4, WAIT)
    show("first", one)
    await one.in_progress()
    await one.ack_sync(WAIT)
    info = await pull.consumer_info()
    print(info.num_pending, info.num_ack_pending, info.ack_floor.stream_seq, info.config.ack_wait)
    await two.nak(delay=0.05)
    (again,) = await pull.fetch(1, WAIT)
    print("again", again.data, again.metadata.num_delivered)
    await again.term()
    await refused("empty", pull.fetch(4, 0.2))
    late = await js.pull_subscribe("p.a", "late", config=ConsumerConfig(ack_wait=0.1))
    for _ in range(2):
        show("unacknowledged", (await late.fetch(1, WAIT))[0])
    print(sorted(info.name for info in await js.consumers_info("P")))


async def statuses(nc, js):
    await js.add_consumer("P", durable_name="raw", filter_subject="p.raw", max_waiting=2)
    inbox = await nc.subscribe(nc.new_inbox())

    async def pull(what, answers, reply=inbox.subject, **request):
        await nc.publish("$JS.API.CONSUMER.MSG.NEXT.P.raw", json.dumps(request).encode(), reply)
        for _ in range(answers):
            message = await inbox.next_msg(WAIT)
            print(what, message.data, sorted((message.headers or {}).items()))

    await pull("no wait", 1, batch=2, no_wait=True)
    for _ in range(3):
        await pull("expired pulls free their slots", 1, batch=2, expires=20_000_000)
    await pull("no wait, but expires", 1, batch=2, no_wait=True, expires=20_000_000)
    orphan = await nc.subscribe(nc.new_inbox())
    await pull("orphan", 0, orphan.subject, batch=1)
    await orphan.unsubscribe()
    await js.publish("p.raw", b"not for the orphan")
    await pull("after an orphan", 1, batch=1)
    await js.publish("p.raw", b"0123456789")
    await pull("too few bytes", 1, batch=2, max_bytes=5)
    await pull("the rest", 2, batch=3, no_wait=True, expires=WAIT * 10**9)
    for answers in (0, 0, 1):
        await pull("too many pulls", answers, batch=1)


async def main(url, token=None):
    nc = await nats.connect(url, token=token, allow_reconnect=False, connect_timeout=WAIT)
    js = nc.jetstream(timeout=WAIT)
    await core(nc)
    await streams(js)
    await consumers(js)
    await statuses(nc, js)
    await js.delete_stream("P")
    await nc.close()
    print("done")


asyncio.run(main(*sys.argv[1:]))
