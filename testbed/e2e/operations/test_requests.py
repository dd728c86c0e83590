"""What operators see of requests: live, as rates, and in the audit log."""

import contextlib
import http.server
import json
import os
import pty
import queue
import signal
import subprocess
import threading
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import pytest
from harness import BIN, TIMEOUT, shared, until

TOKEN = "open-sesame-1"
REFUSED = 2  # POSTs that the receiver of the audit log fails to take at first.


class Receiver(http.server.ThreadingHTTPServer):
    """Takes audit logs."""

    def __init__(self):
        self.requests, self.posts = [], 0
        super().__init__(("127.0.0.1", 0), Hook)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.posts += 1
        is_good = self.server.posts > REFUSED and self.headers["authorization"] == f"Bearer {TOKEN}"
        if is_good:
            self.server.requests += body
        self.send_response(200 if is_good else 500)
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def receiver():
    made = Receiver()
    yield made
    made.shutdown()
    made.server_close()


@pytest.fixture(scope="module")
def watched(receiver):
    """Two nodes with a bucket. Each tells a file of its own, and the receiver, of its requests."""
    settings = {
        "HOLDFAST_AUDIT_FILE": "audit.jsonl",
        "HOLDFAST_AUDIT_WEBHOOK": f"http://127.0.0.1:{receiver.server_port}/in",
        "HOLDFAST_AUDIT_WEBHOOK_TOKEN": TOKEN,
        "HOLDFAST_LOG_FORMAT": "json",
    }
    with shared(2, 2, env=settings) as made:
        made.s3(1).create_bucket(Bucket="seen")
        yield made


@pytest.fixture
def adminctl(watched):
    """Starts commands that go on, at node 1. They end with the test."""
    started = []

    def start(*args, stdout=subprocess.PIPE):
        # What a shell starts in the background ignores Ctrl-C, and so do these, unless told otherwise.
        command = ["env", "--default-signal=INT", BIN / "adminctl", "--endpoint", watched.endpoints[0], *args]
        pipes = {"stdout": stdout, "stderr": subprocess.PIPE, "text": True}
        started.append(subprocess.Popen(command, env=os.environ | watched.login, **pipes))
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.wait()


def interrupted(process):
    """Presses Ctrl-C; how it ended, and what it said about that."""
    process.send_signal(signal.SIGINT)
    return process.wait(TIMEOUT), process.stderr.read()


class Trace:
    """What `adminctl trace` says, read as it comes."""

    def __init__(self, process):
        self.process, self.lines, self.seen = process, queue.Queue(), []
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.process.stdout:
            self.lines.put(line.rstrip("\n"))

    def line(self, having, ask=lambda: None):
        """The next line that has a text. Requests that began before the trace are not shown: `ask` makes more."""

        def next_one():
            ask()
            with contextlib.suppress(queue.Empty):
                while having not in (line := self.lines.get(timeout=0.5)):
                    self.seen.append(line)
                return line

        return until(f"a line should have {having}", next_one, details=lambda: self.seen)


def answers(s3, key):
    """Status of a GET."""
    try:
        return s3.get_object(Bucket="seen", Key=key)["ResponseMetadata"]["HTTPStatusCode"]
    except s3.exceptions.NoSuchKey:
        return 404


def reported(cluster, node, key):
    """What the file of a node's audit log says of the requests for a key."""
    file = Path(cluster.facts["nodes"][node - 1]["dir"]) / "audit.jsonl"
    requests = [json.loads(line) for line in file.read_text().splitlines()] if file.exists() else []
    return [request for request in requests if request.get("key") == key]


def test_requests_at_other_nodes_are_seen(watched, adminctl):
    """A PUT through node 2 is seen at node 1, and no request that the filter leaves out; a key stays text."""
    s3 = watched.s3(2)
    there = ("--call", "Put*,GetObject", "--bucket", "seen", "--node", watched.endpoints[1])
    trace = Trace(adminctl("trace", *there))
    failed = Trace(adminctl("trace", "--errors", "--status", "404", "--json"))
    trace.line("seen/first", lambda: s3.put_object(Bucket="seen", Key="first", Body=b""))
    failed.line('"first-none"', lambda: answers(s3, "first-none"))
    s3.list_objects_v2(Bucket="seen")
    watched.s3(1).put_object(Bucket="seen", Key="elsewhere", Body=b"")
    s3.put_object(Bucket="seen", Key="a\x1b[2J b", Body=b"x" * 2048)
    answers(s3, "none")
    put = trace.line("a\\u{1b}[2J b")
    sent = f"2.0 KiB {watched.facts['access_key']}@127.0.0.1 seen/a"
    assert " PutObject " in put and " 200 " in put and sent in put, put
    got = trace.line("seen/none")
    assert " 404 " in got and got.endswith("seen/none (NoSuchKey)"), got
    assert not [line for line in trace.seen if "elsewhere" in line or "List" in line], trace.seen
    document = json.loads(failed.line('"none"'))
    assert (document["node"], document["status"]) == (watched.endpoints[1], 404), document
    assert all(json.loads(line)["status"] == 404 for line in failed.seen), failed.seen
    assert interrupted(trace.process) == (-signal.SIGINT, ""), "Ctrl-C ends it quietly"
    nobody = watched.adminctl("trace", "--node", "nobody", check=False)
    assert nobody.returncode == 1 and "there is no node named nobody" in nobody.stderr, nobody


def test_a_closed_pipe_ends_it_while_nothing_happens(adminctl):
    trace = adminctl("trace", "--call", "PutBucketCors")
    with pytest.raises(subprocess.TimeoutExpired):
        trace.wait(1)
    trace.stdout.close()
    assert (trace.wait(TIMEOUT), trace.stderr.read()) == (0, "")


def test_nodes_that_go_away_are_told(watched, adminctl):
    """Another node, and the one asked: the trace goes on when they are back."""
    trace = Trace(adminctl("trace", "--call", "GetObject"))
    s3 = [watched.s3(node) for node in (1, 2)]
    for node in (2, 1):
        trace.line("seen/before", lambda s3=s3[node - 1]: answers(s3, "before"))
        watched.fault("kill-node", node)
        assert "no trace from" in trace.line(watched.endpoints[node - 1])
        watched.fault("start-node", node)
        watched.wait_healthy()
        trace.line(f"{watched.endpoints[node - 1]} is back")
        trace.line(f"seen/after{node}", lambda s3=s3[node - 1], node=node: answers(s3, f"after{node}"))


def test_rates(watched, adminctl):
    """Requests at another node, drives and ways between nodes are measured, again and again on a terminal."""
    ended = threading.Event()

    def work():
        s3 = watched.s3(2)
        while not ended.is_set():
            s3.put_object(Bucket="seen", Key="again", Body=b"x" * 200_000)

    def rates():
        found = watched.ask("top", "api")
        puts = next((row for row in found["operations"] if row["operation"] == "PutObject"), {})
        return found if puts.get("requests") else None

    def sample(what, is_busy):
        def take():
            found = watched.ask("top", what, "--interval", "500ms")
            return is_busy(found) and found

        return until(f"an interval of `top {what}` should include a write", take)

    def has_upload(net):
        rates = [flow["bytes"] for flow in net["flows"]]
        return min(rates) > 0 and max(rates) > 100_000

    worker = threading.Thread(target=work)
    worker.start()
    try:
        # On a busy machine no request may end within the interval.
        api = until("a request should end", rates)
        drives = sample("drive", lambda rows: all(row["written_bytes"] and row["call_micros"] for row in rows))
        net = sample("net", has_upload)
        until("the table should show PUTs", lambda: "PutObject" in watched.adminctl("top", "api").stdout)
        text = [watched.adminctl("top", what, "--interval", "200ms").stdout for what in ("drive", "net")]
        terminal, inside = pty.openpty()
        top = adminctl("top", "api", "--interval", "200ms", stdout=inside)
        os.close(inside)
        screens = b""
        while screens.count(b"\x1b[H\x1b[J") < 3 or b"PutObject" not in screens:
            screens += os.read(terminal, 4096)
        assert interrupted(top) == (-signal.SIGINT, "")
        os.close(terminal)
    finally:
        ended.set()
        worker.join()
    puts = next(row for row in api["operations"] if row["operation"] == "PutObject")
    assert puts["requests"] > 0 and puts["received_bytes"] > 200_000 * puts["requests"] / 2, puts
    assert 0 < puts["median_micros"] <= puts["p99_micros"] and puts["client_errors"] == 0 == puts["server_errors"], puts
    assert len(drives) == 4 and all(drive["written_bytes"] > 0 and drive["call_micros"] > 0 for drive in drives), drives
    ways = {(flow["from"], flow["to"]): flow["bytes"] for flow in net["flows"]}
    one, two = watched.endpoints
    assert set(ways) == {(one, two), (two, one)} and ways[two, one] > ways[one, two] > 0, ways
    assert watched.endpoints[0].removeprefix("http://") in text[0] and "/s" in text[1], text


def test_the_audit_log_has_every_request_and_no_secret(watched, receiver):
    """In the file, also after somebody moved it away, and at the server, which failed at first."""
    s3 = watched.s3(1, signature_version="s3v4")
    url = s3.generate_presigned_url("put_object", Params={"Bucket": "seen", "Key": "signed"})
    subprocess.run(["curl", "-sSf", "-X", "PUT", "--data-binary", "x", url], check=True, timeout=TIMEOUT)
    [put] = until("the file should have the request", lambda: reported(watched, 1, "signed"))
    expected = ("PutObject", 200, watched.facts["access_key"], "127.0.0.1", 1)
    assert tuple(put[name] for name in ("operation", "status", "access_key", "client", "received_bytes")) == expected
    file = Path(watched.facts["nodes"][0]["dir"]) / "audit.jsonl"
    assert file.stat().st_mode & 0o777 == 0o600
    moved = file.rename(file.with_suffix(".1"))
    s3.put_object(Bucket="seen", Key="moved", Body=b"")
    until("a new file should have the next request", lambda: reported(watched, 1, "moved"))
    until("the server should have both", lambda: {"signed", "moved"} <= {r.get("key") for r in receiver.requests})
    assert receiver.posts > REFUSED and any(r.get("operation") == "CreateBucket" for r in receiver.requests)
    assert "the server returned 500" in (log := watched.log(1) + watched.log(2)) and "audit-webhook works again" in log
    signature = next(value for name, value in parse_qsl(urlsplit(url).query) if name.endswith("Signature"))
    text = moved.read_text() + file.read_text() + json.dumps(receiver.requests)
    assert not [secret for secret in (TOKEN, signature, *watched.secrets) if secret in text]


def test_the_log_is_json_when_it_should_be(watched):
    """Each line is an event that programs can read; the support bundle's copy of it, too."""
    lines = [line for line in watched.log(1).splitlines() if line.startswith("{")]
    events = [json.loads(line) for line in lines]
    ready = next(event for event in events if event["message"] == "ready")
    assert (ready["level"], ready["endpoint"]) == ("INFO", watched.endpoints[0])
    assert not [line for line in watched.log(1).splitlines() if " INFO " in line]
