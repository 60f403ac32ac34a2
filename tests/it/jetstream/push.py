"""Prints what push consumers get from two servers of a cluster: push.py URL OTHER_URL [TOKEN].

The output has nothing that depends on time. SSL_CERT_FILE names the authority for TLS.
"""

import asyncio
import sys

import nats
from faststream.nats import NatsBroker
from nats.js.api import ConsumerConfig

WAIT = 30


async def until(condition):
    async with asyncio.timeout(WAIT):
        while not await condition():
            await asyncio.sleep(0.02)


async def refused(what, call):
    try:
        await call
    except nats.errors.Error as error:
        print(what, type(error).__name__, getattr(error, "err_code", None))
    else:
        sys.exit(f"{what}: not refused")


async def durable(js, other):
    async def is_bound(expected):
        return bool((await other.consumer_info("S", "d")).push_bound) == expected

    await js.publish("s.d", b"1", headers={"Colour": "red"})
    first = await js.subscribe("s.d", durable="d")
    for answer in ("nak", "ack_sync"):
        message = await first.next_msg(WAIT)
        print(message.subject, message.data, message.headers, message.metadata.num_delivered)
        await (message.nak() if answer == "nak" else message.ack_sync(WAIT))
    await until(lambda: is_bound(True))
    await refused("bound", other.subscribe("s.d", durable="d"))
    await first.unsubscribe()
    await until(lambda: is_bound(False))
    await js.publish("s.d", b"2")
    message = await (await other.subscribe("s.d", durable="d")).next_msg(WAIT)
    print("waited", message.data, message.metadata.num_delivered)
    for config in [
        {"deliver_subject": "s.loop"},
        {"deliver_subject": "to.*"},
        {"deliver_subject": "to", "flow_control": True},
        {"idle_heartbeat": 1},
        {"durable_name": "d", "filter_subject": "s.d"},
    ]:
        await refused(config, js.add_consumer("S", **{"durable_name": "x"} | config))


async def group(js, other):
    received, sent = [[], [], []], []
    for context, own in zip((js, js, other), received, strict=True):

        async def work(message, own=own):
            own.append(message.metadata.sequence.stream)

        await context.subscribe("s.g", queue="g", cb=work)

    async def each_has_work():
        sent.append((await js.publish("s.g", b"")).seq)
        return all(received)

    async def is_done():
        return (await js.consumer_info("S", "g")).ack_floor.stream_seq == sent[-1]

    await until(each_has_work)
    await until(is_done)
    assert sorted(one for each in received for one in each) == sent, (received, sent)


async def slow_worker(js):
    """The tasks wait in the worker's buffer for more than five deliveries, and then it restarts."""
    await js.add_stream(name="WORK", subjects=["work"], retention="workqueue")
    for _ in range(3):
        await js.publish("work", b"")
    done = set()

    async def hang(_):
        await asyncio.Event().wait()

    async def work(message):
        done.add(message.metadata.sequence.stream)

    async def was_repeated():
        return (await js.consumer_info("WORK", "w")).delivered.consumer_seq > 3 * 5

    async def is_empty():
        return (await js.stream_info("WORK")).state.messages == 0

    first = await js.subscribe("work", queue="w", cb=hang, config=ConsumerConfig(ack_wait=0.1))
    await until(was_repeated)
    await first.unsubscribe()
    await js.subscribe("work", queue="w", cb=work)
    await until(is_empty)
    print("slow worker", sorted(done))


async def limit_of_deliveries(js, is_orch):
    """Where orch differs: a repeated request without the limit."""
    for name, target in [("pushed", "nobody"), ("pulled", None)]:
        limits = []
        for given in (None, 3, None, -1, None):
            config = ConsumerConfig(durable_name=name, deliver_subject=target, max_deliver=given)
            limits.append((await js.add_consumer("S", config)).config.max_deliver)
        assert limits == ([-1, 3, 3, -1, -1] if is_orch else [-1, 3, -1, -1, -1]), limits


async def flow_control(js):
    for _ in range(24):
        await js.publish("s.o", bytes(200_000))
    ordered = await js.subscribe("s.o", ordered_consumer=True)
    print([(await ordered.next_msg(WAIT)).metadata.sequence.consumer for _ in range(24)])


async def heartbeats(nc, js):
    inbox = await nc.subscribe("beats")
    config = ConsumerConfig(deliver_subject="beats", filter_subject="s.h", idle_heartbeat=0.1)
    name = (await js.add_consumer("S", config)).name
    headers = (await inbox.next_msg(WAIT)).headers
    print(headers["Status"], headers["Nats-Last-Consumer"])
    print((await nc.request(f"$JS.API.CONSUMER.MSG.NEXT.S.{name}", b"1", WAIT)).headers)


async def faststream(url, token):
    broker, received = NatsBroker(url, token=token, logger=None, connect_timeout=WAIT), asyncio.Queue()

    @broker.subscriber("fast", stream="FAST")
    async def handle(body: dict):
        await received.put(body)

    await broker.start()
    await broker.publish({"id": 7}, "fast", stream="FAST", timeout=WAIT)
    print(await asyncio.wait_for(received.get(), WAIT))
    await broker.stop()


async def main(url, other_url, token=None):
    both = [await nats.connect(one, token=token, connect_timeout=WAIT) for one in (url, other_url)]
    js, other = (nc.jetstream(timeout=WAIT) for nc in both)
    await js.add_stream(name="S", subjects=["s.>"], allow_direct=True)
    await durable(js, other)
    for which in ({"seq": 1}, {"subject": "s.d"}):
        message = await js.get_msg("S", direct=True, **which)
        print("direct", message.subject, message.seq, message.data, sorted(message.headers))
    await refused("direct", js.get_msg("S", 9, direct=True))
    await group(js, other)
    await slow_worker(js)
    await limit_of_deliveries(js, is_orch=token is not None)
    await flow_control(js)
    await heartbeats(both[0], js)
    await faststream(url, token)
    for nc in both:
        await nc.close()
    print("done")


asyncio.run(main(*sys.argv[1:]))
