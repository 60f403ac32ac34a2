"""Moves Patroni and Curator from ZooKeeper to orch, back, and to orch again: scenario.py ORCH.

Start it with tests/slow/zookeeper-applications, which provides the namespaces: it changes the
firewall, writes into the current directory, and leaves processes running.
"""

import logging
import sys

import cluster
import ensemble
import patroni_cluster
import tree
from checks import expect, expect_equal, good, keep_checking, note, step
from curator import CHROOT, Curator
from election import LATCH, WRITES, Election
from migration import Migration
from processes import log_file, show_logs

# orch's leader looks at /zookeeper/config every 5 seconds.
CONFIG_WATCH_SECONDS = 12


class Scenario:
    def __init__(self, program: str) -> None:
        step("ZooKeeper, orch and the applications")
        self.zookeeper = ensemble.Ensemble()
        self.zookeeper.start()
        self.orch = cluster.Cluster(program)
        self.orch.start()
        self.migration = Migration(self.zookeeper, self.orch)
        good("three ZooKeeper servers and three orch servers run")
        # The subtrees that the applications keep writing.
        self.changing = [patroni_cluster.NAMESPACE, CHROOT + WRITES]
        self.written_at_snapshot: set[str] = set()
        addresses = ensemble.ADDRESSES + cluster.ADDRESSES
        with tree.connect(ensemble.ADDRESSES) as client:
            tree.populate(client)
            self.patroni = patroni_cluster.Patroni(client, addresses)
            self.election = Election(client, addresses)
            self.tree = tree.read(client, self.changing)
        self.check_all(ensemble.ADDRESSES)

    def sessions(self) -> set[int]:
        curators = {curator.session for curator in self.election.contenders}
        return curators | set(self.patroni.state.sessions.values())

    def check_applications(self, addresses: list[str]) -> None:
        with tree.connect(addresses) as client:
            self.election.check_unchanged(client)
            self.patroni.check_unchanged(client)

    def check_tree(self, addresses: list[str]) -> None:
        for address in addresses:
            with tree.connect([address]) as client:
                tree.expect_same(address, tree.read(client, self.changing), self.tree)
        good(
            f"each server has the same {len(self.tree)} znodes as before, with data, ACLs and stat"
        )

    def check_all(self, addresses: list[str]) -> None:
        self.check_applications(addresses)
        self.check_tree(addresses)

    def watch_config(self) -> None:
        with tree.connect(cluster.ADDRESSES) as client:

            def check() -> None:
                config = client.get(tree.CONFIG)[0]
                expect(
                    cluster.NETWORK.encode() not in config, f"{tree.CONFIG} lists orch: {config}"
                )

            keep_checking(CONFIG_WATCH_SECONDS, check)
        good(f"{tree.CONFIG} gets no address of orch")

    def start(self) -> None:
        step("Start")
        self.migration.start()
        # Only now: the clients have orch's addresses already, and would have found an empty tree.
        self.orch.restart_with([])
        self.migration.match_settings()
        self.check_all(ensemble.ADDRESSES)

    def first_cutover(self) -> None:
        step("Cutover")
        self.migration.expect_no_alert()
        self.migration.cut_over_as_text(len(self.sessions()))
        self.watch_config()
        self.check_all(cluster.ADDRESSES)
        self.migration.expect_reconnected(self.sessions())
        self.migration.expect_no_alert()

    def rollback(self) -> None:
        step("Rollback")
        self.migration.roll_back()
        self.check_all(ensemble.ADDRESSES)

    def new_client_of_ensemble(self) -> None:
        step("A new client of the ensemble")
        # Only the leader serves the /zookeeper/config of the rollback; followers replace it.
        leader = self.zookeeper.leader()
        with self.zookeeper.new_connections_only_to(leader):
            curator = Curator("curator-3", ensemble.ADDRESSES)
        expect(
            f"sid={curator.session:#x}," in leader.ask("cons"),
            f"{curator.name} does not use {leader.name}",
        )
        leader.stop()
        leader.start()
        self.zookeeper.wait_until_serving()
        with tree.connect(ensemble.ADDRESSES) as client:
            self.election.check_client(client, curator)
        curator.close()
        good("a Curator client with only the ensemble's addresses survives a restart of its server")

    def start_again(self) -> None:
        step("Abort, and a second start")
        self.migration.run("abort", "--yes")
        self.check_applications(ensemble.ADDRESSES)
        self.migration.start()
        self.check_all(ensemble.ADDRESSES)

    def second_cutover(self) -> None:
        step("Second cutover")
        self.migration.cut_over_as_json(len(self.sessions()))
        self.check_all(cluster.ADDRESSES)
        self.migration.expect_reconnected(self.sessions())

    def finish(self) -> None:
        step("Finish")
        self.migration.run("finish", "--yes")
        self.watch_config()
        self.check_all(cluster.ADDRESSES)

    def end_sessions(self) -> None:
        step("Sessions that end on orch")
        self.changing.append(CHROOT + LATCH)
        self.tree = {
            path: znode for path, znode in self.tree.items() if not path.startswith(CHROOT + LATCH)
        }
        first, second = self.election.contenders
        with tree.connect(cluster.ADDRESSES) as client:
            first.ask("expire")
            self.election.check_recovery(client, [first])
            expect_equal("the leader after an expiry", self.election.leader.name, second.name)
            self.orch.run("zk", "sessions", "end", hex(second.session))
            self.election.check_recovery(client, [second])
            expect_equal(
                "the leader after `orch zk sessions end`", self.election.leader.name, first.name
            )
            self.patroni.check_unchanged(client)

    def restore_without_tree(self) -> None:
        step("Snapshot, switchover, and a restore with --keep-zk")
        self.orch.run("snapshot", "save", "cluster.snap")
        self.written_at_snapshot = set(self.election.written)
        with tree.connect(cluster.ADDRESSES) as client:
            self.patroni.switch_over(client)
        good(f"Patroni switches over to {self.patroni.state.primary}")
        self.check_applications(cluster.ADDRESSES)
        self.orch.run("snapshot", "restore", "cluster.snap", "--keep-zk", "--yes")
        good("the snapshot is restored with --keep-zk")
        self.check_all(cluster.ADDRESSES)

    def restore_with_tree(self) -> None:
        step("A restore of everything")
        sessions, before, writer = self.sessions(), self.patroni.state, self.patroni.writer
        warnings = self.orch.run("snapshot", "restore", "cluster.snap", "--yes").stderr
        expect("clients lose their locks" in warnings, f"`snapshot restore` printed:\n{warnings}")
        expect_equal("sessions that are left", self.orch.sessions() & sessions, set())
        good("the restore ends all sessions, and warns of that")
        self.election.written = self.written_at_snapshot
        with tree.connect(cluster.ADDRESSES) as client:
            self.election.check_recovery(client, self.election.contenders)
            self.patroni.settle(client)
            writer.stop()
            # Not checked: without its lock, Patroni is free to demote the primary.
            outcome = "an insert has failed" if writer.error else "no insert has failed"
            note(f"the primary was {before.primary} on timeline {before.timeline}; {outcome}")
            self.patroni.check_unchanged(client)
        self.check_tree(cluster.ADDRESSES)
        good(
            "two PostgreSQL instances were never writable at once "
            f"({self.patroni.monitor.samples} samples)"
        )


def main() -> None:
    logging.basicConfig(filename=log_file("kazoo"), format="%(asctime)s %(message)s")
    try:
        scenario = Scenario(sys.argv[1])
        scenario.start()
        scenario.first_cutover()
        scenario.rollback()
        scenario.new_client_of_ensemble()
        scenario.start_again()
        scenario.second_cutover()
        scenario.finish()
        scenario.end_sessions()
        scenario.restore_without_tree()
        scenario.restore_with_tree()
    except Exception:
        show_logs()
        raise


if __name__ == "__main__":
    main()
