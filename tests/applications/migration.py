"""The operator's steps, as src/manual/zookeeper-migration.md describes them."""

import json
from pathlib import Path
from typing import Any

import ensemble
from checks import DEADLINE, expect, expect_equal, good, wait_for, wait_for_equal
from cluster import Cluster
from processes import log_file

NAME = "move"
REFUSED = 4
GRACE = 10


class Migration:
    def __init__(self, zookeeper: ensemble.Ensemble, orch: Cluster) -> None:
        self.zookeeper = zookeeper
        self.orch = orch
        self.cutovers = 0

    def run(self, command: str, *arguments: str, code: int = 0) -> str:
        done = self.orch.run("zk", "migrate", command, NAME, *arguments, code=code)
        return done.stdout + done.stderr

    def status(self) -> Any:
        return self.orch.json("zk", "migrate", "status", NAME)

    def start(self) -> None:
        quorum, clients = ",".join(ensemble.QUORUM_ADDRESSES), ",".join(ensemble.ADDRESSES)
        self.run("start", f"observer://{quorum}", f"zk://{clients}")
        wait_for_equal("the phase", lambda: self.status()["phase"], "following")
        good("orch follows the ensemble")

    def match_settings(self) -> None:
        """Gives orch's servers the flags that `check` asks for."""
        flags = " ".join(self.orch.json("zk", "migrate", "check", NAME, code=REFUSED)["flags"])
        expect("--zk-max-session-timeout" in flags, f"`check` asks for {flags}")
        self.run("cutover", "--timeout", "10s", code=REFUSED)
        good("`check` finds the ensemble's longer session timeout, and `cutover` refuses")
        self.orch.restart_with(flags.split())
        wait_for("`check` to pass", lambda: self.run("check"))
        good(f"`check` passes after a rolling restart with {flags}")

    def expect_no_alert(self) -> None:
        wait_for("`status --check` to pass", lambda: self.run("status", "--check"))
        good("`status --check` passes")

    def cut_over(self, *flags: str) -> str:
        """Returns the command's standard output."""
        wait_for("`status` to name the cutover", lambda: "migrate cutover" in self.run("status"))
        self.cutovers += 1
        log = f"cutover-{self.cutovers}"
        command = self.orch.spawn(log, "zk", "migrate", "cutover", NAME, *flags)
        wait_for(
            "the request to close the client ports",
            lambda: (
                command.poll() is not None or "keep the servers running" in log_file(log).read_text()
            ),
        )
        expect_equal("the exit code of `cutover` before the ports are closed", command.poll(), None)
        self.zookeeper.close_client_ports(log_file(log).read_text())
        printed, _ = command.communicate(timeout=DEADLINE)
        clients = json.loads(printed)["clients"] if "json" in flags else {}
        is_missing = clients.get("waiting", 0) + clients.get("expired", 0) > 0
        expect_equal("the exit code of `cutover`", command.returncode, int(is_missing))
        self.zookeeper.stop()
        return printed

    def cut_over_as_text(self, sessions: int) -> None:
        printed = self.cut_over("--reconnect-wait", f"{ensemble.SESSION_TIMEOUT}s")
        expected = f"{sessions} of {sessions} sessions have reconnected"
        expect(expected in printed, f"`cutover` printed:\n{printed}")
        good(f"`cutover` reports: {expected}")

    def cut_over_as_json(self, sessions: int) -> None:
        printed = self.cut_over(
            "--session-grace", f"{GRACE}s", "--reconnect-wait", "1s", "-o", "json"
        )
        clients = json.loads(printed)["clients"]
        expect_equal("sessions in the report", clients["sessions"], sessions)
        expect_equal(
            "reconnected and waiting sessions",
            clients["reconnected"] + clients["waiting"],
            sessions,
        )
        for row in clients.get("missing", []):
            limit = row["timeout_ms"] + GRACE * 1000
            expect(row["time_left_ms"] <= limit, f"--session-grace has no effect on {row}")
        good(f"`cutover -o json` accounts for {sessions} sessions, {clients['waiting']} waiting")

    def expect_reconnected(self, sessions: set[int]) -> None:
        count = len(sessions)
        expected = {"sessions": count, "reconnected": count, "waiting": 0, "expired": 0, "ended": 0}

        def counts() -> dict[str, int]:
            clients = self.status()["clients"]
            return {key: clients[key] for key in expected}

        wait_for_equal("the clients in `status`", counts, expected)
        wait_for_equal("`orch zk sessions`", self.orch.sessions, sessions)
        good(f"`status` and `orch zk sessions` show that all {count} sessions have reconnected")

    def roll_back(self) -> None:
        self.run("rollback", "--to", "back", "--yes")
        for server in self.zookeeper.servers:
            server.replace_data(Path("back/version-2"))
        self.zookeeper.open_client_ports()
        self.zookeeper.start()
        good("the ensemble serves the files of the rollback")
        self.run("status", "--check", code=1)
        good("`status --check` fails until the migration is aborted")
