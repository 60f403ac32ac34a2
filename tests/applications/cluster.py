"""Three orch servers with TLS and tokens, and the command line for them."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from checks import wait_for, wait_for_equal
from processes import run, spawn, stop

NETWORK = "127.0.2."
HOSTS = [f"{NETWORK}{number}" for number in (1, 2, 3)]
# Not 2181: the firewall rules of the cutover close that port on all addresses.
ADDRESSES = [f"{host}:2182" for host in HOSTS]


class Cluster:
    def __init__(self, program: str) -> None:
        self.program = program
        # The caller's own settings must not lead the commands to another cluster.
        self.server_environment = {
            key: value for key, value in os.environ.items() if not key.startswith("ORCH_")
        }
        self.environment = dict(self.server_environment)
        self.processes: dict[int, subprocess.Popen[str]] = {}

    def start(self) -> None:
        """Starts the servers without a ZooKeeper endpoint."""
        self.start_server(0, [])
        token = Path("orch-1/admin.token")
        self.environment |= {
            "ORCH_ADDR": ",".join(f"https://{host}:7400" for host in HOSTS),
            "ORCH_CACERT": str(Path("orch-1/ca.pem").resolve()),
            "ORCH_TOKEN": wait_for(
                "admin.token", lambda: token.exists() and token.read_text().strip()
            ),
        }
        self.wait_for_voters(1)
        for index in (1, 2):
            join_token = self.json("token", "join", "--role", "server")["token"]
            self.start_server(index, ["--join", f"{HOSTS[0]}:7401", "--token", join_token])
            self.wait_for_voters(index + 1)

    def restart_with(self, flags: list[str]) -> None:
        """Restarts the servers one by one, with a ZooKeeper endpoint and these flags."""
        for index, process in list(self.processes.items()):
            stop(process)
            self.start_server(index, ["--zk-addr", ADDRESSES[index], *flags])
            own = ["--addr", f"https://{HOSTS[index]}:7400"]
            wait_for("the restarted server", lambda own=own: self.run(*own, "server", "ls"))
            self.wait_for_voters(len(HOSTS))

    def start_server(self, index: int, flags: list[str]) -> None:
        name, host = f"orch-{index + 1}", HOSTS[index]
        command = [self.program, "server", "--name", name, "--data-dir", name, *flags]
        command += ["--api-addr", f"{host}:7400", "--rpc-addr", f"{host}:7401"]
        self.processes[index] = spawn(name, command, env=self.server_environment)

    def wait_for_voters(self, count: int) -> None:
        wait_for_equal(
            "the roles of orch's servers",
            lambda: sorted(row["role"] for row in self.json("server", "ls") if row["reachable"]),
            ["follower"] * (count - 1) + ["leader"],
        )

    def sessions(self) -> set[int]:
        """The IDs of the ZooKeeper sessions that have not ended."""
        rows = self.json("zk", "sessions")
        return {int(row["id"], 16) for row in rows if row["state"] != "revoked"}

    def run(self, *arguments: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        return run([self.program, *arguments], code, env=self.environment)

    def json(self, *arguments: str, code: int = 0) -> Any:
        return json.loads(self.run(*arguments, "-o", "json", code=code).stdout)

    def spawn(self, log: str, *arguments: str) -> subprocess.Popen[str]:
        """Starts a command; its standard output is a pipe."""
        return spawn(log, [self.program, *arguments], env=self.environment, stdout=subprocess.PIPE)
