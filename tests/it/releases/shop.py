"""A shop of three parts: a Flask application, and the commands `migrate` and `work`.

Each release writes to a column that only its own migration adds. FAULT names the part that is
broken in this release.
"""

import os
import sys
import time
from contextlib import closing
from pathlib import Path

import flask
import psycopg2

RELEASE = int(os.environ["RELEASE"])
FAULT = os.environ["FAULT"]
COLUMN = f"since_{RELEASE}"

app = flask.Flask(__name__)


def query(text):
    """Commits the statements in one transaction, and returns the first row of the last one."""
    password = Path(os.environ["PASSWORD_FILE"]).read_text()
    with closing(psycopg2.connect(password=password)) as db, db, db.cursor() as cursor:
        cursor.execute(text)
        return cursor.fetchone() if cursor.description else None


@app.get("/up")
def up():
    """It passes on any schema, so that a version that starts too early fails its clients."""
    return "up"


@app.post("/orders")
def order():
    (number,) = query(f"INSERT INTO orders (taken_by, {COLUMN}) VALUES ({RELEASE}, 1) RETURNING id")
    return f"{RELEASE} {number}"


def migrate():
    # A transaction of its own also records the runs that fail.
    query(f"CREATE TABLE IF NOT EXISTS runs (release int); INSERT INTO runs VALUES ({RELEASE})")
    query("CREATE TABLE IF NOT EXISTS orders (id serial, taken_by int, shipped_by int)")
    kind = "no_such_type" if FAULT == "migrate" else "int"
    query(f"ALTER TABLE orders ADD COLUMN {COLUMN} {kind}")


def work():
    # A broken worker crashes only when its release serves, so that there is something to undo.
    while FAULT == "worker":
        if query(f"SELECT id FROM orders WHERE taken_by = {RELEASE}"):
            sys.exit("the worker has crashed")
        time.sleep(0.1)
    while True:
        query(f"UPDATE orders SET shipped_by = {RELEASE}, {COLUMN} = 1 WHERE shipped_by IS NULL")
        Path("/dev/shm/working").touch()
        time.sleep(0.2)


if __name__ == "__main__":
    {"migrate": migrate, "work": work}[sys.argv[1]]()
