"""Traces over OTLP's HTTP protocol, and collectors that fail."""

import http.server
import threading

import pytest
from harness import client, free_port, until, wait_ready

KEYS = ("someuser", "somepassword")
FAILURE = "cannot send spans to the OTLP collector"


@pytest.fixture
def collector():
    """A server that records each export and responds with its `status`."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            server.exports.append((self.path, self.headers, body))
            self.send_response(server.status)
            self.end_headers()

    server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
    server.exports, server.status = [], 200
    threading.Thread(target=server.serve_forever, daemon=True).start()
    yield server
    server.shutdown()
    server.server_close()


@pytest.fixture
def traced(start, folder):
    """Starts a node with these `OTEL_EXPORTER_OTLP_` variables, and returns it with a client."""

    def start_traced(**variables):
        port = free_port()
        env = {f"OTEL_EXPORTER_OTLP_{name}": value for name, value in variables.items()}
        env |= {"HOLDFAST_ROOT_USER": KEYS[0], "HOLDFAST_ROOT_PASSWORD": KEYS[1], "OTEL_BSP_SCHEDULE_DELAY": "100"}
        daemon = start("server", "--address", f"127.0.0.1:{port}", "--allow-root-disk", folder / "drive", env=env)
        wait_ready(daemon, port)
        return daemon, client(f"http://127.0.0.1:{port}", *KEYS)

    return start_traced


def test_spans_are_posted_and_an_outage_is_logged_once(collector, traced):
    endpoint = f"http://127.0.0.1:{collector.server_port}/base/"
    daemon, s3 = traced(PROTOCOL="http/protobuf", ENDPOINT=endpoint, HEADERS="authorization=Basic%20abc")
    s3.create_bucket(Bucket="traced")
    s3.put_object(Bucket="traced", Key="k", Body=b"v")
    until("spans should arrive", lambda: any(b"set.write" in export[2] for export in collector.exports))
    path, headers, body = collector.exports[0]
    assert path == "/base/v1/traces" and b"holdfastd" in body
    assert (headers["Content-Type"], headers["Authorization"]) == ("application/x-protobuf", "Basic abc")
    collector.status = 503
    seen = len(collector.exports)
    until("several exports should fail", lambda: s3.list_buckets() and len(collector.exports) > seen + 7)
    bodies = [export[2] for export in collector.exports[seen:]]
    assert len(set(bodies)) < len(bodies), "a 503 is retried"
    assert daemon.output().count(FAILURE) == 1 and "503" in daemon.output()
    collector.status = 200
    until("recovery should be logged", lambda: s3.list_buckets() and "accepts spans again" in daemon.output())


@pytest.mark.parametrize("protocol", ["grpc", "http/protobuf"])
def test_a_dead_collector_is_logged(collector, traced, protocol):
    endpoint = f"http://127.0.0.1:{collector.server_port}"
    collector.shutdown()
    collector.server_close()
    daemon, s3 = traced(PROTOCOL=protocol, ENDPOINT=endpoint)
    s3.create_bucket(Bucket="traced")
    until("it should be logged", lambda: f"{FAILURE} at {endpoint}" in daemon.output(), 60, daemon.output)
    assert daemon.process.poll() is None
