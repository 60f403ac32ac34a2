"""Substitutes for the tutorial's public images, made of this host's Debian packages.

Run by itself, it leaves them in the engine, so that one can follow the page without a registry.
"""

import gzip
import io
import re
import subprocess
import tarfile
from pathlib import Path

LABEL = "orch.test=tutorial"

# What the public image does with the settings that the tutorial uses.
POSTGRES_ENTRYPOINT = """#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
  mkdir -p /var/run/postgresql
  chown postgres "$PGDATA" /var/run/postgresql
  exec start-stop-daemon -S -c postgres -p /none -x "$0"
fi
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync --wal-segsize 1 --encoding UTF8 --pwfile "$POSTGRES_PASSWORD_FILE"
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
  # The templates would only make the backup slower.
  rm -r "$PGDATA"/base/[14]/[0-9]*
  cat /docker-entrypoint-initdb.d/*.sql | postgres --single -F postgres
fi
exec postgres -h '*' -c jit=off -c autovacuum=off
"""

# Prints the files of the modules that the application needs.
PYTHON_MODULES = """
import contextlib, decimal, encodings.idna, encodings.latin_1, http.server, pathlib, psycopg2
import signal, sys, traceback
for module in list(sys.modules.values()):
    print(getattr(module, "__file__", ""), getattr(module, "__cached__", ""))
"""


def output(*command):
    return subprocess.check_output(command, text=True)


def set_stop_signal(name, signal):
    """For Docker 20.10, whose import refuses STOPSIGNAL. An image keeps its container's signal."""
    container = output("docker", "create", "--stop-signal", signal, name).strip()
    output("docker", "commit", container, name)
    output("docker", "rm", "--volumes", container)


def make(name, paths, programs, texts, changes, signal=None):
    """Imports busybox, paths, programs with their libraries, and texts, unless the image exists."""
    if output("docker", "images", "-q", name):
        return
    libraries = set(re.findall(r"(/\S+) \(0x", output("ldd", *programs)))
    texts = {
        "etc/passwd": "root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\n",
        "etc/group": "root:x:0:\npostgres:x:999:\n",
        **texts,
    }
    is_old = output("docker", "version", "--format", "{{.Server.Version}}").startswith("20.")
    if signal and not is_old:
        changes = [*changes, f"STOPSIGNAL {signal}"]
    command = ["docker", "import", *(f"--change={one}" for one in [f"LABEL {LABEL}", *changes])]
    with (
        subprocess.Popen([*command, "-", name], stdin=subprocess.PIPE) as engine,
        # containerd's image store would compress a plain archive, which takes longer.
        gzip.open(engine.stdin, "wb", compresslevel=0) as stream,
        tarfile.open(fileobj=stream, mode="w|", dereference=True) as archive,
    ):
        for path in ["/bin/busybox", *paths, *programs, *libraries]:
            archive.add(path)
        for applet in set(output("/bin/busybox", "--list").split()) - {"busybox"}:
            link = tarfile.TarInfo(f"bin/{applet}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            archive.addfile(link)
        for path, text in texts.items():
            file = tarfile.TarInfo(path)
            file.size, file.mode = len(text), 0o755
            archive.addfile(file, io.BytesIO(text.encode()))
    assert engine.returncode == 0, f"can't import {name}"
    if signal and is_old:
        set_stop_signal(name, signal)


def postgres_home():
    return max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parents[1]


def psql():
    """Only the client, for the application of the slow suite `ship`."""
    home = postgres_home()
    make("psql:17", [], [home / "bin/psql"], {}, [f"ENV PATH={home}/bin:/bin"])


def postgres():
    home = postgres_home()
    shared = Path("/usr/share/postgresql", home.name)
    programs = ["bin/postgres", "bin/initdb", "bin/pg_isready", "bin/psql"]
    modules = ["lib/plpgsql.so", "lib/dict_snowball.so"]
    data = [path for path in shared.iterdir() if path.name not in ("man", "extension")]
    make(
        "postgres:17",
        [*data, *shared.glob("extension/plpgsql*"), "/usr/share/zoneinfo/UTC"],
        [home / path for path in programs + modules],
        {"entrypoint": POSTGRES_ENTRYPOINT},
        [
            f"ENV PATH={home}/bin:/bin PGDATA=/var/lib/postgresql/data",
            "VOLUME /var/lib/postgresql/data",
            'ENTRYPOINT ["/entrypoint"]',
        ],
        signal="SIGINT",
    )


def python():
    """It has the driver already, and a pip that does nothing."""
    driver = Path("/usr/lib/python3/dist-packages/psycopg2")
    assert driver.exists(), "psycopg2 is missing; as root: apt-get install python3-psycopg2"
    loaded = map(Path, output("/usr/bin/python3", "-I", "-c", PYTHON_MODULES).split())
    files = {path for path in loaded if path.is_file()}
    compiled = {path for path in files if path.suffix == ".so"}
    make(
        "python:3.13-slim",
        files - compiled,
        ["/usr/bin/python3", *compiled],
        {"bin/pip": "#!/bin/sh\n"},
        ["ENV PATH=/usr/bin:/bin"],
    )


if __name__ == "__main__":
    postgres()
    python()
