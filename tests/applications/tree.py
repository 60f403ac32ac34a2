"""The znodes as a client reads them."""

import posixpath
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from checks import DEADLINE, expect
from kazoo.client import KazooClient
from kazoo.security import make_acl, make_digest_acl

CONFIG = "/zookeeper/config"
USER, PASSWORD = "owner", "secret"

Tree = dict[str, dict[str, Any]]


@contextmanager
def connect(addresses: list[str]) -> Iterator[KazooClient]:
    client = KazooClient(
        ",".join(addresses), timeout=30, auth_data=[("digest", f"{USER}:{PASSWORD}")]
    )
    client.start(DEADLINE)
    try:
        client.sync("/")
        yield client
    finally:
        client.stop()
        client.close()


def populate(client: KazooClient) -> None:
    """Creates znodes that no application changes, with data, ACLs and counters of several kinds."""
    owner = make_digest_acl(USER, PASSWORD, all=True)
    client.create("/static", None)
    client.create("/static/empty", b"")
    client.create("/static/binary", bytes(range(256)) * 400)
    client.create("/static/private", b"private", acl=[owner])
    client.create("/static/changed", b"first")
    client.set("/static/changed", b"second")
    client.set_acls("/static/changed", [owner, make_acl("ip", "127.0.0.0/8", read=True)])
    items = [client.create("/static/queue/item-", sequence=True, makepath=True) for _ in range(3)]
    client.delete(items[0])
    client.create("/zookeeper/quota/static/zookeeper_limits", b"count=100,bytes=-1", makepath=True)
    client.create("/zookeeper/quota/static/zookeeper_stats", b"count=0,bytes=0")


def read(client: KazooClient, without: list[str], path: str = "/") -> Tree:
    """Data, ACL and stat of `path` and all znodes below it, except for the subtrees `without`."""
    if path in without:
        return {}
    data, stat = client.get(path)
    znode = {"data": data, "acl": client.get_acls(path)[0]} | stat._asdict()
    if path == CONFIG:
        # Each ZooKeeper server sets it by its own clock, after every election.
        del znode["mtime"]
    tree = {path: znode}
    for child in client.get_children(path):
        tree |= read(client, without, posixpath.join(path, child))
    return tree


def expect_same(where: str, found: Tree, expected: Tree) -> None:
    differences = [f"{path} is missing" for path in expected.keys() - found.keys()]
    differences += [f"{path} is new" for path in found.keys() - expected.keys()]
    differences += [
        f"{path}: {field} was {value!r:.200}, is {found[path][field]!r:.200}"
        for path in expected.keys() & found.keys()
        for field, value in expected[path].items()
        if found[path][field] != value
    ]
    expect(not differences, "\n".join([f"the tree on {where} differs:", *sorted(differences)]))
