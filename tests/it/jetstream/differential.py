"""Runs seeded random programs against nats-server and orch, and compares all that they answer.

    differential.py PEER_URL ORCH_URL [--token T] [--seeds FIRST..LAST] [--steps N]

A program has one stream, a few consumers that pull, and short-lived ones that push, with the
client's defaults. After each step, the counts of the stream and of its consumers must become equal.
No timer runs out during a program; push.py has slow workers. The token is for orch; SSL_CERT_FILE
names the authority for TLS.
"""

import argparse
import asyncio
import contextlib
import json
import random
import sys
import time
from dataclasses import dataclass, field

import nats

# What is not compared, or not tried. `--without NAME` shows what an entry hides. Entries that
# begin with "old" apply only to a peer before 2.10, those with "new" only to a later one: orch does
# what the other does. 2.9.10 and 2.15.1 were tried.
EXCEPTIONS = {
    "sizes": "Sizes in bytes count each server's own overhead.",
    "redelivery-order": "Messages that are due again come first, but in any order.",
    "blocked-pull": "At max_ack_pending, nats-server leaves a no_wait pull without an answer.",
    "last-nak": "After a nak of its last delivery, nats-server counts a message until a pull.",
    "given-up": "What becomes of a message after its last delivery depends on the version, if it "
    "is answered again, if the retention is interest, or if max_deliver is changed past it.",
    "passed-over": "Whether a new filter finds what the old one passed over depends, in "
    "nats-server, on whether a pull ended empty or half full.",
    "below-floor": "nats-server ignores some answers to deliveries before an acknowledged one, and "
    "the removal of their messages.",
    "latest-pending": "With last_per_subject, nats-server delivers each later message, but counts "
    "only one for each subject as pending.",
    "absent-message": "Deleting one is 10043 or 10057, by nats-server's kind of storage.",
    "needless-answer": "With ack_policy none, 2.9 confirms answers and 2.15 has no responder.",
    "removal-acks-all": "With ack_policy all, nats-server takes the removal of a pending message "
    "for an acknowledgement of all before it.",
    "queue-unfiltered": "nats-server lets an update remove a filter on a shared work queue.",
    "two-mistakes": "Of two mistakes in one request, either may be reported.",
    "unused-stream": "Before the first message, first_seq is 0, or in nats-server 1 after a purge.",
    "queue-start": "nats-server wants deliver_policy all on a work queue; 0.3.0 took any.",
    "unused-backoff": "nats-server refuses more backoffs than deliveries; 0.3.0 took them.",
    "fixed-retention": "From 2.10 on, nats-server can change between limits and interest.",
    "new-short-batch": "2.15 ends a batch that is not full with 404 instead of 408.",
    "old-redelivered": "2.9 counts messages as redelivered that were given up or purged.",
    "old-newest": "2.9 loses track of a subject if its newest message goes before two older ones.",
    "old-foreign-filter": "2.9 refuses a filter outside the stream's subjects; 0.3.0 took it.",
    "old-several-filters": "2.9 has no filter_subjects.",
    "old-backoff": "2.9 wants more deliveries than backoffs, and not -1; 0.3.0 took both.",
    "old-queue-overlap": "On a work queue, 2.9 misses overlaps in updates and of a.* with *.x.",
    "old-fixed-settings": "2.9 can't change max_consumers.",
    "old-lower-limit": "2.9 drops messages for a lower max_msgs in spite of discard new.",
    "old-both-limits": "2.9 miscounts if both limits of messages are lowered at once.",
    "old-purge": "After a partial purge, 2.9 forgets pending messages and skips others; without a "
    "filter, it also miscounts subjects.",
    "old-interest-filter": "2.9 keeps messages that a new filter leaves without interest.",
    "old-future-start": "2.9 moves a start beyond the stream's end to that end.",
    "old-first-wildcard": "2.9 finds nothing for a wildcard if the first filter had none.",
    "old-first-limit": "2.9 removes nothing when a stream gets its first limit for subjects.",
    "old-duplicate": "2.9 gives no sequence for the duplicate of a message without interest.",
    "new-pending-filter": "2.15 counts a removed message as pending if a new filter excludes it.",
    "new-future-interest": "2.15 keeps messages for a consumer that starts after them.",
    "new-no-filter": "2.15 misses messages after an update has removed a consumer's filter.",
}

WAIT = 30
HOUR = 3600 * 10**9
SUBJECTS = ["a.x", "a.y", "b.x", "c"]
FILTERS = [*SUBJECTS, "a.*", "a.>", "*.x", "b.*", ">"]
FOREIGN = "elsewhere"
NAMES = ["u", "v", "w"]
ANSWERS = {
    "ack": b"+ACK",
    "term": b"+TERM",
    "progress": b"+WPI",
    "nak": b"-NAK",
    "delay": b'-NAK {"delay": %d}' % HOUR,
}
EXPLICIT = {"ack_policy": "explicit", "max_deliver": -1}
LAST_OF_SUBJECT = "Nats-Expected-Last-Subject-Sequence"
PER_SUBJECT = {"discard": "new", "max_msgs_per_subject": 1, "discard_new_per_subject": True}
LATEST = EXPLICIT | {"deliver_policy": "last_per_subject", "filter_subject": ">"}

# Programs that once gave other results. They run before the seeds.
KNOWN = {
    "shared-queue": [
        ("create", {"retention": "workqueue"}),
        ("consumer", "u", EXPLICIT),
        ("consumer", "v", EXPLICIT),
    ],
    "strict-order": [
        ("create", {}),
        ("consumer", "u", EXPLICIT | {"max_ack_pending": 1}),
        ("publish", "c", {}),
        ("publish", "c", {}),
        ("pull", "u", 1),
        ("answer", "u", 1, 1, "delay"),
        ("pull", "u", 1),
    ],
    "term-frees-queue": [
        ("create", {"retention": "workqueue", "max_msgs": 1, "discard": "new"}),
        ("consumer", "u", EXPLICIT),
        ("publish", "c", {}),
        ("pull", "u", 1),
        ("answer", "u", 1, 1, "term"),
        ("publish", "c", {}),
    ],
    "full-subject": [
        ("create", PER_SUBJECT | {"discard": "old"}),
        ("create", {"discard": "new", "discard_new_per_subject": True}),
        ("create", PER_SUBJECT | {"retention": "workqueue"}),
        ("consumer", "u", EXPLICIT),
        ("publish", "c", {LAST_OF_SUBJECT: "0"}),
        ("publish", "c", {LAST_OF_SUBJECT: "0"}),
        ("publish", "c", {LAST_OF_SUBJECT: "1"}),
        ("pull", "u", 1),
        ("answer", "u", 1, 1, "ack"),
        ("publish", "c", {LAST_OF_SUBJECT: "0"}),
    ],
    "last-per-subject": [
        ("create", {}),
        *(("publish", subject, {}) for subject in ["c", "c", "a.x", "c", "b.x", "b.x", "a.x"]),
        ("consumer", "u", EXPLICIT | {"deliver_policy": "last_per_subject"}),
        ("consumer", "u", LATEST),
        ("publish", "c", {}),
        ("publish", "c", {}),
        ("consumer", "u", LATEST),
        ("pull", "u", 1),
        ("answer", "u", 4, 1, "ack"),
        ("pull", "u", 4),
        ("push", "a.*", "last_per_subject"),
    ],
}


class Difference(Exception):
    pass


def overlap(one, other):
    """Whether some subject matches both patterns."""
    one, other = one.split("."), other.split(".")
    for left, right in zip(one, other, strict=False):
        if ">" in (left, right):
            return True
        if left != right and "*" not in (left, right):
            return False
    return len(one) == len(other)


def filters_of(config):
    return config.get("filter_subjects") or [config.get("filter_subject", ">")]


def is_filtered(config):
    return "filter_subject" in config or "filter_subjects" in config


def has_wildcard(config):
    return any(sign in config.get("filter_subject", "") for sign in "*>")


def wants(config, subject):
    return any(overlap(pattern, subject) for pattern in filters_of(config))


def pick(answer, *keys):
    """An answer's error, or these fields of it. Servers leave out what is zero or empty."""
    if "error" in answer:
        return {"error": (answer["error"]["code"], answer["error"].get("err_code"))}
    return {key: answer[key] for key in keys if answer.get(key)}


class Server:
    """One stream of one server."""

    def __init__(self, nc, stream):
        self.nc, self.stream = nc, stream
        # By consumer, stream sequence and delivery count.
        self.replies = {}

    async def request(self, subject, body, headers=None):
        try:
            return (await self.nc.request(subject, body, WAIT, headers=headers)).data
        except nats.errors.Error as error:
            return json.dumps({"error": {"code": type(error).__name__}}).encode()

    async def api(self, what, body=None, consumer=None):
        subject = ".".join(filter(None, ["$JS.API", what, self.stream, consumer]))
        return json.loads(await self.request(subject, json.dumps(body).encode() if body else b""))

    async def pull(self, name, request, patience):
        """The deliveries, and the status that ended them early."""
        inbox = await self.nc.subscribe(self.nc.new_inbox())
        subject = f"$JS.API.CONSUMER.MSG.NEXT.{self.stream}.{name}"
        await self.nc.publish(subject, json.dumps(request).encode(), inbox.subject)
        deliveries, status = [], None
        while len(deliveries) < request["batch"] and not status:
            try:
                message = await inbox.next_msg(patience)
            except TimeoutError:
                status = "no answer"
                break
            if message.reply:
                seq, count = message.metadata.sequence.stream, message.metadata.num_delivered
                self.replies[name, seq, count] = message.reply
                deliveries.append((seq, count, message.subject, message.data))
            else:
                status = " ".join(list(message.headers.values())[:2])
        await inbox.unsubscribe()
        return deliveries, status


@dataclass
class Consumer:
    """What the steps so far tell about a consumer: enough to know where an exception applies."""

    config: dict
    began_with_wildcard: bool
    # The peer's latest answer to CONSUMER.INFO.
    info: dict = field(default_factory=dict)
    # The delivery count of each message that was delivered.
    counts: dict = field(default_factory=dict)
    pending: set = field(default_factory=set)
    due: set = field(default_factory=set)
    given_up: set = field(default_factory=set)
    # Whether nats-server may still count a message that it has given up.
    lingers: bool = False
    was_purged: bool = False
    # The stream's end when a pull last found too little.
    searched: int = 0

    def forget(self, seqs):
        self.pending -= seqs
        self.due -= seqs

    def is_last(self, seq):
        return 0 < self.config.get("max_deliver", -1) <= self.counts[seq]


class Run:
    """Takes steps on both servers. A step returns without a trace where an exception applies."""

    def __init__(self, connections, stream, exceptions, patience):
        self.servers = [Server(nc, stream) for nc in connections]
        self.peer = self.servers[0]
        self.stream, self.exceptions, self.patience = stream, exceptions, patience
        self.steps, self.trace = [], []
        self.reset()

    def reset(self):
        self.config, self.consumers = None, {}
        # The subject of each stored message.
        self.stored, self.last = {}, 0

    def excepts(self, name):
        assert name in EXCEPTIONS
        return name in self.exceptions

    def full(self, subject):
        return subject if subject == FOREIGN else f"{self.stream}.{subject}"

    async def both(self, call):
        return await asyncio.gather(*map(call, self.servers))

    async def same(self, call):
        peer, orch = await self.both(call)
        self.trace.append(f"{self.steps[-1]} -> {peer}")
        if peer != orch:
            raise Difference(f"peer: {peer}\norch: {orch}")
        return peer

    async def same_api(self, what, body=None, consumer=None, keys=()):
        async def call(server):
            return pick(await server.api(what, body, consumer), *keys)

        return "error" not in await self.same(call)

    async def take(self, step):
        before = len(self.trace)
        self.steps.append(step)
        await getattr(self, step[0])(*step[1:])
        if len(self.trace) > before and self.config is not None:
            await self.settle()

    async def counts(self, server):
        details = {"deleted_details": True} if server is self.peer else None
        stream, *infos = await asyncio.gather(
            server.api("STREAM.INFO", details),
            *(server.api("CONSUMER.INFO", None, name) for name in self.consumers),
        )
        state = stream.get("state", stream)
        keys = ["messages", "first_seq", "last_seq", "consumer_count"]
        if not state.get("last_seq") and self.excepts("unused-stream"):
            keys.remove("first_seq")
        counts = {"stream": pick(state, *keys, *([] if self.excepts("sizes") else ["bytes"]))}
        for (name, consumer), info in zip(self.consumers.items(), infos, strict=True):
            is_latest = consumer.config.get("deliver_policy") == "last_per_subject"
            keys = [] if is_latest and self.excepts("latest-pending") else ["num_pending"]
            if not (consumer.lingers and self.excepts("last-nak")):
                keys.append("num_ack_pending")
                miscounts = consumer.given_up or consumer.was_purged
                if not (miscounts and self.excepts("old-redelivered")):
                    keys.append("num_redelivered")
            counts[name] = pick(info, *keys)
        return counts, state, infos

    def learn(self, state, infos):
        """Notes the peer's state. False while it has work left from the last step."""
        gone = state.get("deleted", [])
        self.last = state["last_seq"]
        self.stored = {
            seq: subject
            for seq, subject in self.stored.items()
            if seq >= state["first_seq"] and seq not in gone
        }
        if len(self.stored) > state["messages"]:
            # 2.9 does not list the last sequence as deleted.
            self.stored.pop(self.last, None)
        at_rest = len(self.stored) == state["messages"]
        for consumer, info in zip(self.consumers.values(), infos, strict=True):
            consumer.info = info
            consumer.forget(consumer.pending - self.stored.keys())
            if info["num_ack_pending"] == len(consumer.pending):
                consumer.lingers = False
            elif not consumer.lingers:
                at_rest = False
        return at_rest

    async def settle(self):
        """nats-server removes messages and corrects its counts a moment after it has answered."""
        deadline, pause = time.monotonic() + self.patience, 0.001
        while True:
            (peer, state, infos), (orch, _, _) = await self.both(self.counts)
            at_rest = self.learn(state, infos)
            if at_rest and peer == orch:
                return
            if time.monotonic() > deadline:
                note = "" if at_rest else "\nthe peer's counts do not follow from the steps"
                raise Difference(f"peer: {peer}\norch: {orch}{note}")
            await asyncio.sleep(pause)
            pause = min(2 * pause, 0.2)

    def is_below_floor(self, name, seq, count):
        consumer = self.consumers[name]
        delivery = int(self.peer.replies[name, seq, count].split(".")[-3])
        is_below = delivery <= consumer.info["ack_floor"]["consumer_seq"]
        return is_below and seq in consumer.pending and self.excepts("below-floor")

    def miscounts_removal(self, seqs):
        for name, consumer in self.consumers.items():
            if any(self.is_below_floor(name, seq, 1) for seq in consumer.pending & seqs):
                return True
        return self.excepts("removal-acks-all") and any(
            consumer.config["ack_policy"] == "all"
            and min(consumer.pending - seqs, default=self.last)
            < max(consumer.pending & seqs, default=0)
            for consumer in self.consumers.values()
        )

    def beyond(self, limit, subject):
        """A subject's messages, except for the newest `limit`."""
        seqs = [seq for seq, one in self.stored.items() if one == subject]
        return set(seqs[: max(len(seqs) - limit, 0)])

    def dropped(self, config, added):
        """The oldest messages, which `max_msgs` drops when so many are added."""
        if "max_msgs" not in config or config.get("discard") == "new":
            return set()
        return set(list(self.stored)[: max(len(self.stored) + added - config["max_msgs"], 0)])

    def overtakes(self, seq):
        subject = self.stored.get(seq)
        older = self.beyond(1, subject)
        return len(older) > 1 and seq not in older and self.excepts("old-newest")

    async def put_stream(self, what, config):
        # The file store of nats-server miscounts around gaps. orch has only one kind of storage.
        body = {"name": self.stream, "subjects": [self.full(">")], "storage": "memory"} | config
        keys = ["retention", "discard", "max_msgs", "max_msgs_per_subject", "max_consumers"]
        keys.append("discard_new_per_subject")

        async def call(server):
            answer = await server.api(what, body)
            return pick(answer.get("config", answer), *keys)

        if "error" not in await self.same(call):
            self.config = config

    async def create(self, config):
        await self.put_stream("STREAM.CREATE", config)

    async def update(self, config):
        old = self.config if self.config is not None else config
        retentions = {one.get("retention", "limits") for one in (old, config)}
        if retentions == {"limits", "interest"} and self.excepts("fixed-retention"):
            return
        is_changed = old.get("max_consumers") != config.get("max_consumers")
        if is_changed and self.excepts("old-fixed-settings"):
            return
        given_up = any(consumer.given_up for consumer in self.consumers.values())
        if given_up and "interest" in retentions and self.excepts("given-up"):
            return
        too_many = len(self.stored) > config.get("max_msgs", len(self.stored))
        if too_many and config.get("discard") == "new" and self.excepts("old-lower-limit"):
            return
        limit = config.get("max_msgs_per_subject", len(self.stored))
        trimmed = set().union(*(self.beyond(limit, subject) for subject in SUBJECTS))
        if trimmed and too_many and self.excepts("old-both-limits"):
            return
        if trimmed and "max_msgs_per_subject" not in old and self.excepts("old-first-limit"):
            return
        if not self.miscounts_removal(trimmed | self.dropped(config, 0)):
            await self.put_stream("STREAM.UPDATE", config)

    async def delete(self):
        if await self.same_api("STREAM.DELETE"):
            self.reset()

    async def publish(self, subject, headers):
        if self.config is None:
            return
        limit = self.config.get("max_msgs_per_subject")
        replaced = self.beyond(limit - 1, subject) if limit else set()
        if self.miscounts_removal(replaced or self.dropped(self.config, 1)):
            return
        body = b"step %d" % len(self.steps)
        is_interest = self.config.get("retention") == "interest"

        async def call(server):
            answer = json.loads(await server.request(self.full(subject), body, headers or None))
            # Clients read the actual sequence from this text.
            if answer.get("error", {}).get("err_code") == 10071:
                return {"error": answer["error"]["description"]}
            answer = pick(answer, "seq", "duplicate")
            if "duplicate" in answer and is_interest and self.excepts("old-duplicate"):
                answer.pop("seq", None)
            return answer

        answer = await self.same(call)
        if answer.keys() == {"seq"}:
            self.stored[answer["seq"]] = subject

    async def remove(self, seq):
        async def call(server):
            answer = pick(await server.api("STREAM.MSG.DELETE", {"seq": seq}), "success")
            if answer == {"error": (400, 10043)} and self.excepts("absent-message"):
                return {"error": (500, 10057)}
            return answer

        if not self.miscounts_removal({seq}) and not self.overtakes(seq):
            await self.same(call)

    async def purge(self, request):
        if request and self.excepts("old-purge"):
            request = {"filter": ">"} | request
            for one in self.consumers.values():
                skips = request["filter"] != ">" and wants(one.config, request["filter"])
                if skips or one.pending or one.lingers:
                    return
        if "filter" in request:
            seqs = {seq for seq, one in self.stored.items() if overlap(request["filter"], one)}
            if any(self.miscounts_removal({seq}) for seq in seqs):
                return
            request = request | {"filter": self.full(request["filter"])}
        for one in self.consumers.values():
            one.was_purged |= bool(one.pending)
        await self.same_api("STREAM.PURGE", request, keys=["purged"])

    async def subjects(self, pattern):
        async def call(server):
            answer = await server.api("STREAM.INFO", {"subjects_filter": self.full(pattern)})
            return pick(answer.get("state", answer), "subjects", "num_subjects")

        await self.same(call)

    async def read(self, request):
        if "last_by_subj" in request:
            request = {"last_by_subj": self.full(request["last_by_subj"])}

        async def call(server):
            answer = await server.api("STREAM.MSG.GET", request)
            return pick(answer.get("message", answer), "seq", "subject", "data")

        await self.same(call)

    def avoids_consumer(self, name, config):
        existing = self.consumers.get(name)
        others = [one.config for other, one in self.consumers.items() if other != name]
        retention = (self.config or {}).get("retention")
        filters, deliveries = filters_of(config), config["max_deliver"]
        backoffs = len(config.get("backoff", []))
        rivals = [
            {mine, theirs}
            for other in others
            for theirs in filters_of(other)
            for mine in filters
            if retention == "workqueue" and overlap(mine, theirs)
        ]
        cases = {
            "old-foreign-filter": FOREIGN in filters,
            "old-several-filters": "filter_subjects" in config,
            "old-backoff": backoffs and deliveries in (-1, backoffs),
            "old-future-start": config.get("opt_start_seq", 0) > self.last + 1,
            "new-future-interest": retention == "interest"
            and config.get("opt_start_seq", 0) > self.last + 1,
            "two-mistakes": retention == "workqueue"
            and config["ack_policy"] == "none"
            and "opt_start_seq" in config,
            "unused-backoff": 0 < deliveries < backoffs,
            "queue-start": retention == "workqueue" and config.get("deliver_policy", "all") != "all",
            "old-queue-overlap": rivals
            and (existing or any("*.x" in pair and pair & {"a.*", "a.>", "b.*"} for pair in rivals)),
        }
        if existing:
            old, position = existing.config, max(existing.counts, default=0)
            cases |= {
                "queue-unfiltered": rivals and not is_filtered(config),
                "new-no-filter": is_filtered(old) and not is_filtered(config),
                "new-pending-filter": any(
                    not wants(config, self.stored[seq]) for seq in existing.pending
                ),
                "old-first-wildcard": has_wildcard(config) and not existing.began_with_wildcard,
                "old-interest-filter": retention == "interest"
                and any(wants(old, one) and not wants(config, one) for one in self.stored.values()),
                "passed-over": any(
                    position < seq <= existing.searched and wants(config, one) > wants(old, one)
                    for seq, one in self.stored.items()
                ),
                "given-up": deliveries != old["max_deliver"]
                and (
                    existing.given_up
                    or any(0 < deliveries <= existing.counts[seq] for seq in existing.pending)
                ),
            }
        return any(applies and self.excepts(case) for case, applies in cases.items())

    async def consumer(self, name, config):
        if self.avoids_consumer(name, config):
            return
        sent = {"durable_name": name, "ack_wait": HOUR} | config
        if "filter_subject" in config:
            sent["filter_subject"] = self.full(config["filter_subject"])
        if "filter_subjects" in config:
            sent["filter_subjects"] = [self.full(one) for one in config["filter_subjects"]]
        if config["max_deliver"] == -1 and name not in self.consumers:
            del sent["max_deliver"]
        body = {"stream_name": self.stream, "config": sent}

        async def call(server):
            answer = await server.api("CONSUMER.DURABLE.CREATE", body, name)
            return pick(answer.get("config", answer), *config)

        if "error" not in await self.same(call):
            self.consumers.setdefault(name, Consumer(config, has_wildcard(config))).config = config

    async def push(self, pattern, policy):
        """Receives what is stored, and the last message more than five times."""
        if self.config is None or self.config.get("retention", "limits") != "limits":
            return

        async def call(server):
            js = server.nc.jetstream(timeout=WAIT)
            try:
                inbox = await js.subscribe(
                    self.full(pattern), durable="p", stream=self.stream, deliver_policy=policy
                )
            except nats.js.errors.APIError as error:
                return error.code, error.err_code
            config = (await inbox.consumer_info()).config
            subjects = [one for one in self.stored.values() if overlap(pattern, one)]
            count = len(subjects if policy == "all" else set(subjects))
            messages = []
            with contextlib.suppress(TimeoutError):
                while len(messages) < (count + 5 if count else 0):
                    if len(messages) >= count:
                        await messages[-1].nak()
                    messages.append(await inbox.next_msg(3 * self.patience))
            info = await inbox.consumer_info()
            await inbox.unsubscribe()
            await js.delete_consumer(self.stream, "p")
            return (
                (config.max_deliver, config.max_ack_pending, config.ack_wait, config.ack_policy),
                [(one.metadata.sequence.stream, one.metadata.num_delivered) for one in messages],
                (info.num_pending, info.num_ack_pending, info.delivered.consumer_seq),
            )

        await self.same(call)

    async def unsubscribe(self, name):
        if await self.same_api("CONSUMER.DELETE", None, name):
            del self.consumers[name]

    async def info(self, name):
        await self.same_api("CONSUMER.INFO", None, name, ["name", "num_pending"])

    async def pull(self, name, batch):
        if not (consumer := self.consumers.get(name)):
            return
        due, waiting = len(consumer.due), consumer.info["num_pending"]
        if self.excepts("redelivery-order"):
            batch = max(batch, due)
        room = max(consumer.config.get("max_ack_pending", 1000) - len(consumer.pending), 0)
        request = {"batch": batch, "no_wait": True}
        if batch <= consumer.config.get("max_batch", batch) and self.excepts("blocked-pull"):
            if not due and (not room or (consumer.lingers and not waiting)):
                # Nothing may come, however long this lasts.
                request = {"batch": batch, "expires": 20_000_000}
            else:
                request["batch"] = min(batch, due + room)

        async def call(server):
            deliveries, status = await server.pull(name, request, 3 * self.patience)
            if self.excepts("redelivery-order"):
                deliveries[:due] = sorted(deliveries[:due])
            if deliveries and status == "408 Request Timeout" and self.excepts("new-short-batch"):
                status = "404 No Messages"
            return deliveries, status

        deliveries, status = await self.same(call)
        for seq, count, _, _ in deliveries:
            consumer.counts[seq] = count
            consumer.due.discard(seq)
            if consumer.config["ack_policy"] != "none":
                consumer.pending.add(seq)
        if status:
            consumer.searched = self.last

    async def answer(self, name, seq, count, kind):
        consumer = self.consumers.get(name)
        if not consumer or count > consumer.counts.get(seq, 0):
            return
        if consumer.config["ack_policy"] == "none" and self.excepts("needless-answer"):
            return
        is_pending = seq in consumer.pending
        gives_up = is_pending and kind in ("nak", "delay") and consumer.is_last(seq)
        if self.excepts("given-up") and (
            seq in consumer.given_up or (gives_up and self.config.get("retention") == "interest")
        ):
            return
        if gives_up and kind == "delay" and self.excepts("last-nak"):
            return
        is_removed = kind in ("ack", "term") and self.config.get("retention", "limits") != "limits"
        if is_removed and consumer.config["ack_policy"] == "explicit" and self.overtakes(seq):
            return
        if self.is_below_floor(name, seq, count):
            return
        await self.same(
            lambda server: server.request(server.replies[name, seq, count], ANSWERS[kind])
        )
        if kind in ("ack", "term"):
            first = 1 if consumer.config["ack_policy"] == "all" else seq
            consumer.forget(set(range(first, seq + 1)))
        elif gives_up:
            consumer.forget({seq})
            consumer.given_up.add(seq)
            consumer.lingers = True
        elif is_pending and kind == "nak":
            consumer.due.add(seq)
        elif kind == "delay":
            consumer.due.discard(seq)


def some(rng, **choices):
    """A value for each key, except where None is drawn."""
    drawn = {key: rng.choice(values) for key, values in choices.items()}
    return {key: value for key, value in drawn.items() if value is not None}


def stream_config(rng):
    config = some(
        rng,
        retention=["limits", "workqueue", "interest"],
        discard=["old", "new"],
        max_msgs=[None, None, None, 2, 4, 8],
        max_msgs_per_subject=[None, None, None, None, 1, 3],
        max_consumers=[None, None, None, None, 1, 2],
    )
    return config | PER_SUBJECT if rng.random() < 0.15 else config


def consumer_config(rng):
    config = some(
        rng,
        ack_policy=["explicit"] * 4 + ["all", "none"],
        deliver_policy=["all"] * 8 + ["new", "last", "by_start_sequence"],
        filter_subject=[None] * 8 + FILTERS + [FOREIGN],
        max_deliver=[-1, -1, -1, 1, 2, 3],
        max_ack_pending=[None, None, None, 1, 2, 4],
        max_batch=[None] * 5 + [2, 3],
        backoff=[None] * 12 + [[HOUR], [HOUR, 2 * HOUR]],
    )
    # Now and then, the start does not fit the policy.
    if (config["deliver_policy"] == "by_start_sequence") != (rng.random() < 0.04):
        config["opt_start_seq"] = rng.randint(1, 6)
    if "filter_subject" not in config and rng.random() < 0.15:
        config["filter_subjects"] = rng.sample(SUBJECTS, 2)
    return config


def changed(rng, config, other, keys):
    """`config` with one or two settings of `other`."""
    keys = rng.choices(keys, k=rng.randint(1, 2))
    kept = {key: value for key, value in config.items() if key not in keys}
    return kept | {key: other[key] for key in keys if key in other}


def next_step(rng, run):
    if run.config is None and rng.random() < 0.9:
        return "create", stream_config(rng)
    consumers = run.consumers
    pending = [(name, seq) for name, one in consumers.items() for seq in sorted(one.pending)]
    delivered = [(name, seq) for name, one in consumers.items() for seq in one.counts]
    weights = {
        "publish": 28,
        "pull": 24 if consumers else 0,
        "answer": 36 if pending else 2 if delivered else 0,
        "consumer": 7 if consumers else 40,
        "change": 6 if consumers else 0,
        "update": 4,
        "push": 3,
        "unsubscribe": 2,
        "remove": 2,
        "purge": 2,
        "subjects": 2,
        "read": 2,
        "info": 1,
        "create": 0.5,
        "delete": 0.3,
    }
    (kind,) = rng.choices(list(weights), list(weights.values()))
    seq = rng.randint(max(run.last - 5, 1), run.last + 1)
    match kind:
        case "publish":
            headers = {}
            if rng.random() < 0.15:
                headers["Nats-Msg-Id"] = rng.choice("123")
            elif rng.random() < 0.1:
                headers["Nats-Expected-Last-Sequence"] = str(rng.choice([run.last, seq]))
            subject = rng.choice(SUBJECTS)
            if rng.random() < 0.15:
                last = max((seq for seq, one in run.stored.items() if one == subject), default=0)
                headers[LAST_OF_SUBJECT] = str(rng.choice([last, last, 0, seq]))
            return kind, subject, headers
        case "push":
            return kind, rng.choice(FILTERS), rng.choice(["all", "last_per_subject"])
        case "pull":
            return kind, rng.choice(list(consumers)), rng.choice([1, 1, 2, 3, 5])
        case "answer":
            name, seq = rng.choice(pending if pending and rng.random() < 0.9 else delivered)
            count = consumers[name].counts[seq]
            if rng.random() < 0.15:
                count = rng.randint(1, count)
            return kind, name, seq, count, rng.choices(list(ANSWERS), [5, 2, 1, 5, 2])[0]
        case "consumer":
            return kind, rng.choice(NAMES), consumer_config(rng)
        case "change":
            name = rng.choice(list(consumers))
            keys = ["filter_subject"] * 3 + ["max_deliver", "max_ack_pending", "max_batch"]
            config = changed(rng, consumers[name].config, consumer_config(rng), keys)
            if "filter_subject" in config:
                config.pop("filter_subjects", None)
            return "consumer", name, config
        case "update":
            keys = ["max_msgs", "max_msgs_per_subject", "discard"] * 3
            keys += ["retention", "max_consumers", "discard_new_per_subject"]
            return kind, changed(rng, run.config or {}, stream_config(rng), keys)
        case "unsubscribe" | "info":
            return kind, rng.choice(NAMES)
        case "remove":
            return kind, seq
        case "purge":
            limit = rng.choice([{}, {}, {"seq": max(seq, 2)}, {"keep": rng.randint(1, 3)}])
            return kind, limit | some(rng, filter=[None, None, rng.choice(FILTERS)])
        case "subjects":
            return kind, rng.choice(FILTERS)
        case "read":
            return kind, rng.choice([{"seq": seq}, {"last_by_subj": rng.choice(SUBJECTS)}])
        case "create":
            return kind, rng.choice([run.config or {}, stream_config(rng)])
    return (kind,)


def random_steps(seed, count, run):
    rng = random.Random(seed)
    for _ in range(count):
        yield next_step(rng, run)
    for seq in list(run.stored):
        yield "read", {"seq": seq}


async def difference(run, steps):
    """The first difference that the steps show, if any."""
    await run.both(lambda server: server.api("STREAM.DELETE"))
    try:
        for step in steps:
            await run.take(step)
    except Difference as found:
        return found
    finally:
        await run.both(lambda server: server.api("STREAM.DELETE"))
    return None


async def shrink(start, run, found):
    """Leaves out steps for a few seconds, as long as the last one still shows a difference."""
    deadline = time.monotonic() + 10
    size = len(run.steps) // 2
    while size:
        end = len(run.steps) - 1
        while end > 1 and time.monotonic() < deadline:
            begin = max(end - size, 1)
            steps, shorter = run.steps[:begin] + run.steps[end:], start(run.stream, 0.2)
            if (again := await difference(shorter, steps)) and shorter.steps == steps:
                run, found = shorter, again
            end = begin
        size //= 2
    return run, found


async def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("peer")
    parser.add_argument("orch")
    parser.add_argument("--token")
    parser.add_argument("--seeds", default="1..30", metavar="FIRST..LAST")
    parser.add_argument("--steps", type=int, default=70)
    parser.add_argument("--patience", type=float, default=10, help="seconds for counts to agree")
    parser.add_argument("--failures", type=int, default=1, help="stop after this many")
    parser.add_argument("--without", action="append", default=[], choices=EXCEPTIONS)
    options = parser.parse_args()
    connections = [
        await nats.connect(url, token=token, allow_reconnect=False, connect_timeout=WAIT)
        for url, token in [(options.peer, None), (options.orch, options.token)]
    ]
    version = connections[0].connected_server_version
    other = "new-" if (version.major, version.minor) < (2, 10) else "old-"
    exceptions = {name for name in EXCEPTIONS if not name.startswith(other)}
    exceptions -= set(options.without)

    def start(stream, patience):
        return Run(connections, stream, exceptions, patience)

    first, _, last = options.seeds.partition("..")
    seeds = iter([*KNOWN, *range(int(first), int(last or first) + 1)])
    failures = []

    async def work():
        for seed in seeds:
            run = start(f"diff-{seed}", options.patience)
            steps = KNOWN.get(seed) or random_steps(seed, options.steps, run)
            if found := await difference(run, steps):
                failures.append((seed, run, found))
            if len(failures) >= options.failures:
                return

    await asyncio.gather(*(work() for _ in range(4)))
    for seed, *failure in failures:
        run, found = await shrink(start, *failure)
        print(f"seed {seed}, with the peer's answers:", *run.trace, sep="\n  ")
        print(found, end="\n\n", flush=True)
    for nc in connections:
        await nc.close()
    if failures:
        sys.exit(f"differences in seeds {[seed for seed, _, _ in failures]}")
    print("done")


asyncio.run(main())
