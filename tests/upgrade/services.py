"""A Git server for the directory `repository`, and a webhook that appends to `notifications`."""

import subprocess
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.upload_pack("advertisement", b"", "--advertise-refs")

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/alerts":
            with Path("notifications").open("ab") as file:
                file.write(body + b"\n")
            self.reply("text/plain", b"")
        else:
            self.upload_pack("result", body)

    def upload_pack(self, kind, body, *flags):
        command = ["git", "upload-pack", "--stateless-rpc", *flags, "repository"]
        output = subprocess.check_output(command, input=body, env={"GIT_PROTOCOL": "version=2"})
        self.reply(f"application/x-git-upload-pack-{kind}", output)

    def reply(self, content_type, body):
        self.send_response_only(200)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("192.0.2.1", 8000), Handler).serve_forever()
