"""Clients of PostgreSQL: queries, a writer, and a monitor for two writable instances."""

import threading
from contextlib import closing
from typing import Any

import psycopg2
from checks import CheckFailed, expect

PORT = 5432


def connect(host: str) -> Any:
    connection = psycopg2.connect(host=host, port=PORT, user="postgres", connect_timeout=10)
    connection.autocommit = True
    return connection


def query(host: str, statement: str) -> Any:
    """The first value of the result."""
    try:
        with closing(connect(host)) as connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchone()[0]
    except psycopg2.Error as error:
        raise CheckFailed(f"PostgreSQL on {host}: {error}") from error


def is_writable(host: str) -> bool:
    try:
        return query(host, "SELECT NOT pg_is_in_recovery()")
    except CheckFailed:
        return False


class Writer(threading.Thread):
    """Inserts rows into a new table. It never reconnects, so that even a short demotion shows."""

    def __init__(self, host: str, table: str) -> None:
        super().__init__(daemon=True)
        self.table = table
        self.inserted = 0
        self.error: psycopg2.Error | None = None
        self.stopping = threading.Event()
        self.connection = connect(host)
        self.connection.cursor().execute(f"CREATE TABLE {table} (id integer PRIMARY KEY)")
        self.start()

    def run(self) -> None:
        try:
            with closing(self.connection), self.connection.cursor() as cursor:
                while not self.stopping.wait(0.05):
                    cursor.execute(f"INSERT INTO {self.table} VALUES (%s)", [self.inserted + 1])
                    self.inserted += 1
        except psycopg2.Error as error:
            self.error = error

    def stop(self) -> None:
        self.stopping.set()
        self.join()

    def check(self) -> None:
        expect(self.error is None, f"insert {self.inserted + 1} failed: {self.error}")


class SplitBrainMonitor(threading.Thread):
    """Samples whether two instances accept writes at the same time."""

    def __init__(self, first: str, second: str) -> None:
        super().__init__(daemon=True)
        # The first is asked twice, because a switchover may happen between two queries.
        self.hosts = [first, second, first]
        self.samples = 0
        self.both_writable = 0
        self.start()

    def run(self) -> None:
        pause = threading.Event()
        while not pause.wait(0.1):
            self.both_writable += all(is_writable(host) for host in self.hosts)
            self.samples += 1

    def check(self) -> None:
        expect(self.is_alive(), "the monitor of the PostgreSQL instances has ended")
        expect(
            not self.both_writable, f"two instances were writable in {self.both_writable} samples"
        )
