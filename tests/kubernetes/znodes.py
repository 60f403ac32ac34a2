"""A client of ZooKeeper.

write HOST:PORT   creates znodes, and prints each acknowledged one; exits if its session is lost
check HOST:PORT   fails unless all znodes on standard input exist
"""

import sys
import time
import uuid

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import ConnectionLoss


def write(client):
    states = []
    client.add_listener(states.append)
    while KazooState.LOST not in states:
        # Not sequential: a cluster that has lost a write would use its name again.
        name = uuid.uuid4().hex
        try:
            client.create(f"/writes/{name}", makepath=True)
            print(name, flush=True)
        except ConnectionLoss:
            pass
        time.sleep(0.1)
    sys.exit("the session is lost")


def check(client):
    acknowledged = set(sys.stdin.read().split())
    client.sync("/writes")
    lost = acknowledged - set(client.get_children("/writes"))
    client.stop()
    if lost or not acknowledged:
        sys.exit(f"{len(lost)} of {len(acknowledged)} acknowledged writes are lost")


client = KazooClient(sys.argv[2], timeout=40, connection_retry={"max_tries": -1, "max_delay": 1})
client.start(60)
{"write": write, "check": check}[sys.argv[1]](client)
