#!/usr/bin/env python3
"""Stands in for metrics-server, at ADDRESS PORT: each worker uses the CPU in the file `usage`."""

import json
import ssl
import sys
import time
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

GROUP = "metrics.k8s.io/v1beta1"
ADDRESS, PORT = sys.argv[1], int(sys.argv[2])


def tls(purpose):
    context = ssl.create_default_context(purpose, cafile="node.pem")
    context.load_cert_chain("node.pem", "node.key")
    return context


def pod_metrics(pod):
    name = pod["metadata"]["name"]
    cpu = Path("usage").read_text().strip() if "worker" in name else "0"
    return {
        "metadata": {"name": name},
        "timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "window": "1s",
        "containers": [
            {"name": container["name"], "usage": {"cpu": cpu, "memory": "0"}}
            for container in pod["spec"]["containers"]
        ],
    }


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        path = self.path.removeprefix(f"/apis/{GROUP}")
        if path.startswith("/namespaces/"):
            api = HTTPSConnection(ADDRESS, 6443, context=tls(ssl.Purpose.SERVER_AUTH))
            api.request("GET", f"/api/v1{path}")
            items = [pod_metrics(pod) for pod in json.load(api.getresponse())["items"]]
            self.reply(kind="PodMetricsList", apiVersion=GROUP, items=items)
        elif not path.startswith("/"):
            pods = {"name": "pods", "kind": "PodMetrics", "namespaced": True, "verbs": ["list"]}
            self.reply(kind="APIResourceList", groupVersion=GROUP, resources=[pods])
        else:
            self.send_error(404)

    def reply(self, **fields):
        body = json.dumps(fields).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


server = ThreadingHTTPServer((ADDRESS, PORT), Handler)
server.socket = tls(ssl.Purpose.CLIENT_AUTH).wrap_socket(server.socket, server_side=True)
server.serve_forever()
