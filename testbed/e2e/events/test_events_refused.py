"""An event or audit record that its receiver refuses never counts as delivered."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from event_targets import NATS, NatsClient, key_of, serving, set_rule
from harness import TIMEOUT, free_port, shared, until

needs_nats = pytest.mark.skipif(not NATS, reason="nats-server is not installed")
KEYS = {f"{number}.jpg" for number in range(20)}


@pytest.fixture(scope="module")
def node():
    with shared(1, 1) as made:
        yield made


def nats_server(folder, port, configuration=""):
    (folder / "nats.conf").write_text(configuration)
    command = [NATS, "-a", "127.0.0.1", "-p", port, "-js", "-sd", folder, "-c", folder / "nats.conf"]
    return serving(command, port, folder / "log")


def upload(node, name, port, *settings):
    node.adminctl("events", "set", f"{name}:nats", f"address=127.0.0.1:{port}", "subject=uploads", *settings)
    s3 = node.s3()
    s3.create_bucket(Bucket=name)
    set_rule(s3, name, f"{name}:nats")
    for key in KEYS:
        s3.put_object(Bucket=name, Key=key)


def state(node, name):
    return next(target for target in node.ask("events", "status") if target["name"] == f"{name}:nats")


def error_of_test(node, name, *settings):
    if settings:
        node.adminctl("events", "set", f"{name}:nats", *settings)
    return node.adminctl("events", "test", f"{name}:nats", check=False).stderr


@needs_nats
def test_events_wait_until_nats_permits_the_subject(node, folder):
    """The refusal raced with the confirmation, and most refused events were discarded."""
    port = free_port()
    user = 'authorization { users = [{user: u, password: p, permissions: {publish: "%s"}}] }'
    with nats_server(folder, port, user % "_INBOX.>"):
        upload(node, "denied", port, "username=u", "password=p")
        for _ in range(10):
            assert "Permissions Violation" in error_of_test(node, "denied")
        target = state(node, "denied")
        assert (target["delivered"], target["waiting"]) == (0, len(KEYS))
    with nats_server(folder, port, user % "uploads"):
        until("no event should wait", lambda: state(node, "denied")["waiting"] == 0)
        assert state(node, "denied")["delivered"] >= len(KEYS)


@needs_nats
def test_nats_without_tls_gives_a_subscriber_of_all_subjects_only_events(node, folder):
    port = free_port()
    with nats_server(folder, port):
        nats = NatsClient(port)
        nats.send("SUB > 2\r\nPUB ready 1\r\n1")
        assert nats.receive() == 1
        upload(node, "plain", port)
        assert not error_of_test(node, "plain")
        seen = set()
        while not seen >= KEYS:
            seen.add(key_of(nats.receive()))
        until("no event should wait", lambda: state(node, "plain")["waiting"] == 0)
    # The idle connection is closed now.
    with nats_server(folder, port):
        assert not error_of_test(node, "plain")
        assert "Invalid Publish Subject" in error_of_test(node, "plain", "subject=a..b")
        assert "does not offer TLS" in error_of_test(node, "plain", "subject=a", "tls=on")
    with nats_server(folder, port, 'max_payload: 64\nauthorization { token: "t" }'):
        assert "max_payload" in error_of_test(node, "plain", "tls=off", "token=t")


@needs_nats
def test_events_wait_while_a_jetstream_stream_is_full(node, folder):
    port = free_port()
    with nats_server(folder, port):
        stream = {"name": "s", "subjects": ["uploads"], "max_msgs": 1, "discard": "new"}
        assert "error" not in NatsClient(port).call("STREAM.CREATE.s", **stream)
        assert not error_of_test(node, "full", f"address=127.0.0.1:{port}", "subject=uploads", "jetstream=on")
        upload(node, "full", port)
        assert "maximum messages" in error_of_test(node, "full")
        target = state(node, "full")
        assert (target["delivered"], target["waiting"]) == (1, len(KEYS))


def test_audit_webhook_loses_only_the_record_that_it_rejects():
    """A 400 or 413 discarded the whole batch, and the log did not show the gap."""
    records = []
    is_open = threading.Event()

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            batch = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            is_open.wait(TIMEOUT)
            status = 413 if len(batch) > 4 else 400 if any(it.get("key") == "bad" for it in batch) else 200
            records.extend(batch if status == 200 else [])
            self.send_response_only(status)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with shared(1, 1, env={"HOLDFAST_AUDIT_WEBHOOK": f"http://127.0.0.1:{server.server_port}/"}) as audited:
            s3 = audited.s3()
            s3.create_bucket(Bucket="audited")
            for key in ["bad", *KEYS]:
                s3.put_object(Bucket="audited", Key=key)
            is_open.set()
            until("the other records should arrive", lambda: {it.get("key") for it in records} >= KEYS)
            assert until("the gap should be reported", lambda: sum(it.get("missed", 0) for it in records)) == 1
        server.shutdown()
