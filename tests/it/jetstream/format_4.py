"""Checks what a cluster of format 4 refuses: format_4.py URL."""

import asyncio
import sys

import nats
from nats.js.errors import APIError

HEADER = "Nats-Expected-Last-Subject-Sequence"


async def refused(name, call):
    try:
        await call
    except APIError as error:
        assert error.description.startswith(f"{name}: needs a newer release"), error
    else:
        raise AssertionError(f"{name}: not refused")


async def main(url):
    nc = await nats.connect(url, connect_timeout=30)
    js = nc.jetstream(timeout=30)
    config = {"name": "S", "subjects": ["s"], "discard": "new", "max_msgs_per_subject": 9}
    await refused("discard_new_per_subject", js.add_stream(**config, discard_new_per_subject=True))
    await js.add_stream(**config)
    await refused("last_per_subject", js.subscribe("s", deliver_policy="last_per_subject"))
    # The messages around a refused one are stored.
    first, _, second = await asyncio.gather(
        js.publish("s"), refused(HEADER, js.publish("s", headers={HEADER: "1"})), js.publish("s")
    )
    assert (first.seq, second.seq) == (1, 2), (first, second)
    await nc.close()
    print("done")


asyncio.run(main(*sys.argv[1:]))
