"""An OTLP/HTTP collector that prints each span as a line of JSON: receiver.py HOST PORT TOKEN."""

import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

from opentelemetry.proto.collector.trace.v1 import trace_service_pb2


def attributes(owner):
    return {
        one.key: getattr(one.value, one.value.WhichOneof("value"))
        for one in owner.attributes
    }


def row(resource, span):
    return {
        "name": span.name,
        "trace": span.trace_id.hex(),
        "id": span.span_id.hex(),
        "parent": span.parent_span_id.hex(),
        "start": span.start_time_unix_nano,
        "end": span.end_time_unix_nano,
        "failed": span.status.code == span.status.STATUS_CODE_ERROR,
        "message": span.status.message,
        **attributes(resource),
        **attributes(span),
    }


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        seen = (self.path, self.headers["Content-Type"], self.headers["Authorization"])
        if seen != ("/v1/traces", "application/x-protobuf", f"Bearer {sys.argv[3]}"):
            self.send_error(400)
            return
        request = trace_service_pb2.ExportTraceServiceRequest.FromString(body)
        for group in request.resource_spans:
            for scope in group.scope_spans:
                for span in scope.spans:
                    print(json.dumps(row(group.resource, span)), flush=True)
        self.send_response(200)
        self.send_header("Content-Type", "application/x-protobuf")
        self.end_headers()


HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
