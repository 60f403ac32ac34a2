"""Sends each kind of ZooKeeper's writes below a path, also some that fail: znodes.py HOST PATH."""

import sys
from collections.abc import Callable

from kazoo import exceptions
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl

host, root = sys.argv[1:]


def connect() -> KazooClient:
    client = KazooClient(host, timeout=40)
    client.start(120)
    return client


def refused(error: type[Exception], request: Callable[[], object]) -> None:
    try:
        request()
    except error:
        return
    sys.exit(f"no {error.__name__}")


owner, other = connect(), connect()
owner.create(f"{root}/config", b"one", makepath=True)
owner.set(f"{root}/config", b"two", version=0)
queue = [owner.create(f"{root}/queue-", b"item", sequence=True) for _ in range(3)]
owner.delete(queue[1])
other.create(f"{root}/lock", ephemeral=True)
owner.add_auth("digest", "ann:sesame")
owner.create(f"{root}/private", acl=[make_digest_acl("ann", "sesame", all=True)])
owner.set_acls(queue[0], [make_digest_acl("ann", "sesame", read=True)])
for version in (1, 7):
    transaction = owner.transaction()
    transaction.create(f"{root}/multi-{version}")
    transaction.check(f"{root}/config", version)
    transaction.commit()
assert owner.exists(f"{root}/multi-1") and not owner.exists(f"{root}/multi-7")
refused(exceptions.NodeExistsError, lambda: owner.create(f"{root}/config"))
refused(exceptions.BadVersionError, lambda: owner.set(f"{root}/config", b"", version=0))
refused(exceptions.NotEmptyError, lambda: owner.delete(root))
refused(exceptions.NoNodeError, lambda: owner.create(f"{root}/missing/child"))
refused(exceptions.NoChildrenForEphemeralsError, lambda: owner.create(f"{root}/lock/child"))
refused(exceptions.NoAuthError, lambda: other.set(f"{root}/private", b""))
other.stop()
# The session of `owner` is left to expire.
owner.create(f"{root}/member-", ephemeral=True, sequence=True)
