"""Two Curator clients with a chroot that contend for a LeaderLatch, and their checks."""

from checks import expect, expect_equal, good, wait_for, wait_for_equal
from curator import CHROOT, Curator
from kazoo.client import KazooClient

LATCH = "/latch"
WRITES = "/writes"


class Election:
    def __init__(self, client: KazooClient, addresses: list[str]) -> None:
        client.create(CHROOT + WRITES, makepath=True)
        # If the chroot is lost, a write succeeds here without an error.
        client.create(WRITES)
        self.written: set[str] = set()
        self.leader = Curator("curator-1", addresses)
        self.leader.ask(f"latch {LATCH}")
        wait_for("the first contender to lead", self.leader.is_leader)
        self.standby = Curator("curator-2", addresses)
        self.standby.ask(f"latch {LATCH}")
        self.wait_for_contenders(client)
        self.standby_leads = self.standby.ask("leads")

    @property
    def contenders(self) -> list[Curator]:
        return [self.leader, self.standby]

    def wait_for_contenders(self, client: KazooClient) -> None:
        def owners() -> set[int]:
            latch = CHROOT + LATCH
            stats = [client.exists(f"{latch}/{child}") for child in client.get_children(latch)]
            return {stat.ephemeralOwner for stat in stats if stat}

        wait_for_equal(
            "the sessions in the latch", owners, {curator.session for curator in self.contenders}
        )

    def write(self, client: KazooClient, curator: Curator) -> None:
        """Creates a znode, and checks that it and all earlier ones are below the chroot."""
        name = f"{curator.name}-{len(self.written)}"
        curator.ask(f"create {WRITES}/{name}")
        self.written.add(name)
        client.sync("/")
        expect_equal("znodes outside the chroot", client.get_children(WRITES), [])
        expect_equal(
            "znodes below the chroot", set(client.get_children(CHROOT + WRITES)), self.written
        )

    def check_client(self, client: KazooClient, curator: Curator) -> None:
        curator.wait_until_connected()
        expect_equal(
            f"the session of {curator.name}", hex(curator.current_session()), hex(curator.session)
        )
        self.write(client, curator)
        expect_equal(
            f"the connect string of {curator.name}", curator.ask("servers"), curator.connect_string
        )

    def check_unchanged(self, client: KazooClient) -> None:
        for curator in self.contenders:
            self.check_client(client, curator)
        good(
            "Curator's clients keep their sessions and connect strings, and write below the chroot"
        )
        wait_for(f"{self.leader.name} to lead", self.leader.is_leader)
        # The count also shows a lead between two checks.
        expect_equal(
            f"the leads of {self.standby.name}", self.standby.ask("leads"), self.standby_leads
        )
        good(f"{self.leader.name} has the lead, and {self.standby.name} has not had it meanwhile")

    def check_recovery(self, client: KazooClient, expired: list[Curator]) -> None:
        """Checks the clients whose sessions have ended, and expects the new state from now on."""
        for curator in expired:
            curator.wait_for_new_session()
            self.check_client(client, curator)
            good(f"{curator.name} has a new session, and still writes below the chroot")
        self.wait_for_contenders(client)
        wait_for("a leader", lambda: any(curator.is_leader() for curator in self.contenders))
        if self.standby.is_leader():
            self.leader, self.standby = self.standby, self.leader
        self.standby_leads = self.standby.ask("leads")
        expect(not self.standby.is_leader(), "both contenders have the lead")
        good(f"both contend for the latch again, and only {self.leader.name} has the lead")
