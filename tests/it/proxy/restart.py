"""Restarts a proxy as systemd does, with its file descriptor store; and the replica behind it.

    restart.py replica
    restart.py systemd DIRECTORY ADDRESS IPV6_ADDRESS COMMAND...
"""

import os
import socket
import ssl
import subprocess
import sys
import threading
import time

HTTP, HTTPS, TCP, UDP = 80, 443, 7611, 7612
TIMEOUT = 60


def read_head(conn):
    head = b""
    while not head.endswith(b"\r\n\r\n") and (byte := conn.recv(1)):
        head += byte
    return head.lower()


def replica():
    host = os.environ["ORCH_HOST"]
    datagrams = socket.socket(type=socket.SOCK_DGRAM)
    datagrams.bind((host, int(os.environ["PORT_ECHO"])))
    listener = socket.create_server((host, int(os.environ["PORT_HTTP"])))

    def serve(conn):
        with conn:
            head = read_head(conn)
            if head.startswith(b"get /socket"):
                conn.sendall(b"HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
                while data := conn.recv(100):
                    conn.sendall(data)
            elif head:
                if head.startswith(b"get /close"):
                    listener.shutdown(socket.SHUT_RDWR)
                conn.sendall(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")

    def accept():
        while True:
            threading.Thread(target=serve, args=listener.accept()[:1]).start()

    threading.Thread(target=accept).start()
    while True:
        datagrams.sendto(*datagrams.recvfrom(100))


class Unit:
    """A service with FileDescriptorStoreMax, as sd_notify(3) and sd_listen_fds(3) describe it."""

    def __init__(self, directory):
        self.path = f"{directory}/notify"
        self.notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.notify.bind(self.path)
        self.notify.setblocking(False)
        self.store = []
        self.process = None

    def start(self, command, watchdog_ms=TIMEOUT * 1000):
        numbers = [number for _, number in self.store]
        names = ":".join(name for name, _ in self.store)
        variables = dict(os.environ, NOTIFY_SOCKET=self.path)
        variables["ORCH_TEST_PROXY_WATCHDOG_MS"] = str(watchdog_ms)
        moves = "".join(f" {3 + index}<&{number} {number}<&-" for index, number in enumerate(numbers))
        passed = f"LISTEN_PID=$$ LISTEN_FDS={len(numbers)} LISTEN_FDNAMES={names}" if numbers else ""
        shell = ["bash", "-c", f'{passed} exec "$@"{moves}', "-"]
        self.process = subprocess.Popen(shell + command, env=variables, pass_fds=numbers)

    def read_messages(self):
        while True:
            try:
                text, numbers, _, _ = socket.recv_fds(self.notify, 4096, 253)
            except BlockingIOError:
                return
            fields = dict(line.split("=", 1) for line in text.decode().splitlines())
            name = fields.get("FDNAME", "stored")
            if fields.get("FDSTOREREMOVE") == "1":
                for entry in [entry for entry in self.store if entry[0] == name]:
                    self.store.remove(entry)
                    os.close(entry[1])
            elif fields.get("FDSTORE") == "1":
                for number in numbers:
                    # Above the numbers that the next process gets them under.
                    self.store.append((name, os.dup2(number, 100 + len(self.store))))
                    os.close(number)


def connect(address, port):
    return socket.create_connection((address, port), TIMEOUT)


def send(conn, path="/", headers=""):
    conn.sendall(f"GET {path} HTTP/1.1\r\nhost: web.example\r\n{headers}\r\n".encode())
    return conn


def status(conn):
    with conn:
        return read_head(conn)[9:12].decode()


def websocket(address):
    conn = send(connect(address, HTTP), "/socket", "connection: upgrade\r\nupgrade: websocket\r\n")
    head = read_head(conn)
    assert head.startswith(b"http/1.1 101") and b"close" not in head, head
    return conn


def call_all_ports(address):
    """Calls each port at once, and returns a function that checks the answers."""
    plain = [send(connect(address, port)) for port in (HTTP, TCP)]
    encrypted = connect(address, HTTPS)
    datagrams = socket.socket(encrypted.family, socket.SOCK_DGRAM)
    datagrams.settimeout(TIMEOUT)
    datagrams.connect((address, UDP))
    datagrams.send(b"ping")

    def check():
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        tls = send(context.wrap_socket(encrypted, server_hostname="web.example"))
        statuses = [status(conn) for conn in plain + [tls]]
        return statuses == ["200"] * 3 and datagrams.recv(100) == b"ping"

    return check


def is_refused(address, port):
    try:
        connect(address, port).close()
    except ConnectionError as error:
        return isinstance(error, ConnectionRefusedError)
    return False


def wait_for(what, condition):
    end = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < end, f"timed out waiting for {what}"
        time.sleep(0.02)


def serves(address):
    try:
        return call_all_ports(address)()
    except ConnectionError:
        return False


def restart(unit, address, ipv6, command):
    unit.start(command + ["--proxy-addr", ipv6])
    wait_for("both addresses", lambda: serves(address) and serves(ipv6))

    held = websocket(address)
    unit.process.terminate()
    wait_for("the drain", lambda: b"connection: close" in read_head(send(connect(address, HTTP))))
    assert status(send(connect(address, HTTP), "/.well-known/orch-proxy")) == "503"
    assert call_all_ports(address)(), "a stopping proxy serves"
    websocket(address).close()
    held.sendall(b"!")
    assert held.recv(1) == b"!"
    held.close()
    assert unit.process.wait(TIMEOUT) == 0
    unit.read_messages()

    check = call_all_ports(address)
    assert not is_refused(ipv6, HTTP)
    unit.start(command)
    assert check(), "the next process answers the calls that have waited"
    unit.read_messages()
    wait_for("the address that was left out to close", lambda: is_refused(ipv6, HTTP))

    unit.process.kill()
    unit.process.wait()
    assert is_refused(address, HTTP), "the store keeps no port of a running proxy"

    unit.start(command, watchdog_ms=500)
    wait_for("the next process", lambda: serves(address))
    unit.process.terminate()
    assert unit.process.wait(TIMEOUT) == 0
    unit.read_messages()
    assert unit.store
    wait_for("the ports to close without a process", lambda: is_refused(address, HTTP))


if sys.argv[1] == "replica":
    replica()
else:
    service = Unit(sys.argv[2])
    try:
        restart(service, sys.argv[3], sys.argv[4], sys.argv[5:])
    finally:
        service.process.kill()
