"""Two PostgreSQL instances under Patroni, and the checks of their state."""

import json
import os
from dataclasses import dataclass

import postgres
from checks import CheckFailed, expect_equal, good, wait_for, wait_for_equal
from ensemble import SESSION_TIMEOUT
from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError
from kazoo.protocol.states import ZnodeStat
from processes import directory_of, run, spawn

MEMBERS = {"patroni-1": "127.0.3.1", "patroni-2": "127.0.3.2"}
NAMESPACE = "/service"
SCOPE = "shop"
USER = "postgres"
LOOP_WAIT = 2


@dataclass
class State:
    """What a failover, a switchover or a lost session changes."""

    primary: str
    timeline: int
    sessions: dict[str, int]

    @property
    def replica(self) -> str:
        return next(name for name in MEMBERS if name != self.primary)


def start_member(name: str, addresses: list[str]) -> None:
    host, directory = MEMBERS[name], directory_of(USER, name)
    settings = {
        "name": name,
        "namespace": NAMESPACE,
        "scope": SCOPE,
        "zookeeper": {"hosts": addresses},
        "restapi": {"listen": f"{host}:8008", "connect_address": f"{host}:8008"},
        "bootstrap": {
            "dcs": {
                "ttl": SESSION_TIMEOUT,
                "loop_wait": LOOP_WAIT,
                # The longest that Patroni allows; a longer outage demotes the primary.
                "retry_timeout": (SESSION_TIMEOUT - LOOP_WAIT) // 2,
            },
            "initdb": ["no-sync", {"auth": "trust"}],
            "pg_hba": ["host all all 127.0.0.0/8 trust", "host replication all 127.0.0.0/8 trust"],
        },
        "postgresql": {
            "listen": f"{host}:{postgres.PORT}",
            "connect_address": f"{host}:{postgres.PORT}",
            "bin_dir": "/usr/lib/postgresql/15/bin",
            "data_dir": str(directory / "data"),
            "pgpass": str(directory / "pgpass"),
            "authentication": {
                "superuser": {"username": USER},
                "replication": {"username": "replicator"},
            },
            "basebackup": [{"checkpoint": "fast"}],
            # No files outside the directory, where a system's own PostgreSQL has its.
            "parameters": {
                "unix_socket_directories": str(directory),
                "dynamic_shared_memory_type": "mmap",
            },
        },
    }
    path = directory / "patroni.yml"
    path.write_text(json.dumps(settings))
    environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "LC_ALL": "C.UTF-8"}
    spawn(name, ["/usr/bin/patroni", str(path)], user=USER, group=USER, env=environment)


def read_key(client: KazooClient, key: str) -> tuple[bytes, ZnodeStat]:
    try:
        return client.get(f"{NAMESPACE}/{SCOPE}/{key}")
    except NoNodeError as error:
        raise CheckFailed(f"Patroni's znode {key} is missing") from error


def read_state(client: KazooClient) -> State:
    """Fails unless the holder of the leader lock is writable and has a streaming replica."""
    holder, lock = read_key(client, "leader")
    primary = holder.decode()
    sessions = {name: read_key(client, f"members/{name}")[1].ephemeralOwner for name in MEMBERS}
    expect_equal("the session of the leader lock", lock.ephemeralOwner, sessions[primary])
    host = MEMBERS[primary]
    streaming = (
        "SELECT count(*) FROM pg_stat_replication"
        " WHERE state = 'streaming' AND application_name LIKE 'patroni-%'"
    )
    expect_equal("streaming replicas", postgres.query(host, streaming), 1)
    wal_file = postgres.query(host, "SELECT pg_walfile_name(pg_current_wal_lsn())")
    return State(primary, int(wal_file[:8], 16), sessions)


class Patroni:
    def __init__(self, client: KazooClient, addresses: list[str]) -> None:
        for name in MEMBERS:
            start_member(name, addresses)
        self.monitor = postgres.SplitBrainMonitor(*MEMBERS.values())
        self.writers = 0
        self.settle(client)

    def settle(self, client: KazooClient) -> None:
        """Waits for a primary with a replica, records that state, and starts a writer."""
        self.state = wait_for("a primary with a replica", lambda: read_state(client))
        self.writers += 1
        self.writer = postgres.Writer(MEMBERS[self.state.primary], f"rows_{self.writers}")

    def switch_over(self, client: KazooClient) -> None:
        self.writer.stop()
        old = self.state
        command = [
            "/usr/bin/patronictl",
            "--config-file",
            f"{old.primary}/patroni.yml",
            "switchover",
        ]
        run([*command, "--leader", old.primary, "--candidate", old.replica, "--force"])
        wait_for_equal("the new primary", lambda: read_state(client).primary, old.replica)
        self.settle(client)

    def wait_for_updates(self, client: KazooClient) -> None:
        """Waits until each member has published a new WAL position, and so uses these servers."""

        def last_write(name: str) -> int:
            return read_key(client, f"members/{name}")[1].mzxid

        before = {
            name: wait_for(f"the znode of {name}", lambda name=name: last_write(name))
            for name in MEMBERS
        }

        def all_updated() -> bool:
            self.writer.check()
            return all(last_write(name) > zxid for name, zxid in before.items())

        wait_for("Patroni's members to update their znodes", all_updated)

    def check_unchanged(self, client: KazooClient) -> None:
        self.writer.check()
        self.wait_for_updates(client)
        expect_equal("Patroni's state", read_state(client), self.state)
        self.monitor.check()
        good(
            f"Patroni keeps its sessions, its primary {self.state.primary} "
            f"and timeline {self.state.timeline}"
        )
        inserted = self.writer.inserted
        count = f"SELECT count(*) FROM {self.writer.table} WHERE id <= {inserted}"
        replica = MEMBERS[self.state.replica]
        wait_for_equal("the rows on the replica", lambda: postgres.query(replica, count), inserted)
        self.writer.check()
        good(f"no insert has failed, and all {inserted} rows are on the replica")
