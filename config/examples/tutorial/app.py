"""The application of `orch help tutorial`: a list of notes in PostgreSQL."""

import signal
import sys
from contextlib import closing
from html import escape
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs

import psycopg2

PASSWORD = Path("/run/secrets/db-password").read_text().strip()
FORM = '<form method="post"><input name="note"> <button>Add</button></form>\n'


def query(statement: str, *values: str) -> list[tuple[str, ...]]:
    # The host and the user come from PGHOST and PGUSER.
    with closing(psycopg2.connect(password=PASSWORD)) as db, db, db.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall()


class Notes(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        rows = query("SELECT note FROM notes ORDER BY id")
        page = (FORM + "".join(f"<p>{escape(note)}</p>\n" for (note,) in rows)).encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/html; charset=utf-8")
        self.send_header("Content-Length", str(len(page)))
        self.end_headers()
        self.wfile.write(page)

    def do_POST(self) -> None:
        form = parse_qs(self.rfile.read(int(self.headers.get("Content-Length", 0))).decode())
        for note in form.get("note", []):
            query("INSERT INTO notes (note) VALUES (%s) RETURNING note", note)
        self.send_response(303)
        self.send_header("Location", "/")
        self.send_header("Content-Length", "0")
        self.end_headers()


# The first process of a container ignores SIGTERM unless it has a handler.
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
ThreadingHTTPServer(("", 8080), Notes).serve_forever()
