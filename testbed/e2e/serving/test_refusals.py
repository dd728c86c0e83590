"""What is refused is told: to clients that are still sending, and to operators who start a node wrongly."""

import http.client
import os
import shutil
import signal
import ssl
import sys
import urllib.parse

import daemon_logs
import pytest
from harness import BIN, TIMEOUT, Daemon, client, costly, free_port, is_taken, run, until, wait_ready

ENV = {
    "HOLDFAST_ROOT_USER": "someuser",
    "HOLDFAST_ROOT_PASSWORD": "somepassword",
    "HOLDFAST_CLUSTER_SECRET": "a secret of this test",
}


def put_unasked(endpoint, ca, size):
    """PUT as clients do that send the whole body before they listen; the answer's status and whether the connection
    lives."""
    at = urllib.parse.urlparse(endpoint)
    if at.scheme == "http":
        connect = http.client.HTTPConnection(at.hostname, at.port, timeout=TIMEOUT)
    else:
        trusted = ssl.create_default_context(cafile=ca)
        connect = http.client.HTTPSConnection(at.hostname, at.port, context=trusted, timeout=TIMEOUT)
    try:
        connect.request("PUT", "/nobody-knows-this/k", body=bytes(size))
        answer = connect.getresponse()
        text = answer.read()
        connect.request("GET", "/_health/live")
        return answer.status, b"<Code>NoSuchBucket<" in text, connect.getresponse().status
    finally:
        connect.close()


@pytest.mark.parametrize("size", [70_000, 20_000_000])
def test_a_client_that_is_still_sending_hears_the_refusal(checked, size):
    """A PUT without Expect: 100-continue is refused before its body is read: the answer comes through, each time."""
    cluster, _ = checked
    answers = [put_unasked(cluster.endpoints[0], cluster.facts["ca"], size) for _ in range(10)]
    assert answers == [(404, True, 200)] * 10


def test_volumes_that_cannot_be_are_refused_in_one_line(start, folder):
    """Two names of one folder; a pool with more drives than it was formatted with; a log filter that is none."""
    (folder / "real").mkdir()
    (folder / "link").symlink_to(folder / "real")
    port = free_port()
    options = ("--address", f"127.0.0.1:{port}", "--allow-root-disk")

    def refused(*volumes, env=ENV, why):
        daemon = start(*options, *volumes, env=env)
        assert daemon.ended() != 0
        assert why in daemon.output(), daemon.output()
        daemon_logs.clear(daemon.log)

    refused(folder / "real", folder / "link", why="are the same directory")
    assert os.listdir(folder / "real") == []
    daemon = start(*options, f"{folder}/d{{1...4}}", env=ENV)
    wait_ready(daemon, port)
    daemon.stop()
    refused(f"{folder}/d{{1...4}}", env=ENV | {"HOLDFAST_LOG": "###"}, why="HOLDFAST_LOG")


@pytest.mark.parametrize(
    ("lines", "password", "at"),
    [(["PASSWORD="], "", 3), (["PASSWORD='sesame12'", "PASSWORD=sesame  "], "sesame", 4)],
)
def test_a_refusal_names_the_line_to_mend(start, folder, lines, password, at):
    """A node that is given the file of settings as the unit gives it, with an empty password, and with one that a later
    line made too short. No password is shown."""
    settings = folder / "settings"
    names = [f"HOLDFAST_ROOT_{line}\n" for line in ("USER='someuser'", *lines)]
    settings.write_text("".join(["# Root's keys\n", *names]))
    env = {"HOLDFAST_ROOT_USER": "someuser", "HOLDFAST_ROOT_PASSWORD": password}
    daemon = start(folder / "d", env=env, before=("sh", "-c", 'exec "$@" < "$0"', str(settings)))
    assert daemon.ended() == 1
    assert f"{settings} line {at}" in daemon.output() and "sesame" not in daemon.output(), daemon.output()


AS_SERVICE = """
mount -t tmpfs -o mode=755 disk "$1" && shift && exec setpriv --reuid=7777 --regid=7777 --clear-groups "$@" <"$0"
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts need root")
def test_a_drive_of_another_user_is_named_with_its_line(start, folder):
    """A disk that is root's, and a service that is not: what to type, and which line names the folder."""
    disk, settings = folder / "disk", folder / "settings"
    disk.mkdir()
    settings.write_text(f"# Drives\nHOLDFAST_VOLUMES={disk}\n")
    binary = shutil.copy(BIN / "holdfastd", folder)
    folder.chmod(0o755)
    before = ("unshare", "--mount", "sh", "-c", AS_SERVICE, str(settings), str(disk))
    env = ENV | {"HOLDFAST_VOLUMES": str(disk)}
    daemon = start("--address", f"127.0.0.1:{free_port()}", env=env, before=before, binary=binary)
    assert daemon.ended() == 1
    said = daemon.output()
    assert f"({settings} line 2)" in said and f"chown -R 7777:7777 {disk}" in said, said


class Trio:
    """Three nodes of two drives each, started by hand: each may have a clock of its own."""

    def __init__(self, folder):
        self.dir, self.ports, self.started = folder, [free_port() for _ in range(3)], []
        places = [(port, f"{folder}/n{n}/d{d}") for n, port in enumerate(self.ports, 1) for d in (1, 2)]
        self.volumes = [f"http://127.0.0.1:{port}{path}" for port, path in places]

    def start(self, node, **env):
        cwd, address = self.dir / f"cwd{node}", f"127.0.0.1:{self.ports[node - 1]}"
        cwd.mkdir(exist_ok=True)
        daemon = Daemon(cwd, "--address", address, "--allow-root-disk", *self.volumes, env=ENV | env)
        self.started.append(daemon)
        return daemon

    def start_all(self, **env):
        nodes = [self.start(node, **env) for node in (1, 2, 3)]
        for node, port in zip(nodes, self.ports, strict=True):
            wait_ready(node, port)

    def stop(self, how=signal.SIGTERM):
        for daemon in self.started:
            daemon.stop(how)


@pytest.fixture
def trio(folder):
    made = Trio(folder)
    yield made
    made.stop(signal.SIGKILL)


@pytest.fixture
def ahead():
    """The environment of a process whose clock is 16 minutes ahead: what faketime sets, which does not pass signals
    on."""
    if not shutil.which("faketime"):
        pytest.skip("needs faketime")
    return {"LD_PRELOAD": run("faketime", "-f", "+0", "printenv", "LD_PRELOAD").stdout.strip(), "FAKETIME": "+16m"}


def test_one_wrong_clock_stops_nobody_else(trio, ahead):
    """Three nodes of a formatted cluster, the third ahead and first to start: it ends with one line of cause, the
    others get ready."""
    trio.start_all()
    trio.stop()
    wrong = trio.start(3, **ahead)
    until("it should listen", lambda: is_taken(trio.ports[2]), details=wrong.output)
    right = [trio.start(node) for node in (1, 2)]
    for node, port in zip(right, trio.ports[:2], strict=True):
        wait_ready(node, port)
    assert wrong.ended() != 0
    assert "clock check with" in wrong.output(), wrong.output()[-2000:]


@costly
def test_clocks_that_were_ahead_once(trio, ahead):
    """Three nodes whose clocks are all ahead take writes; with the clocks right again every kind of write goes on, at
    once and after another restart. Drives hold promises of that future, each another one: writes were 503 until real
    time caught up."""
    trio.start_all(**ahead)
    # A client of that time: signatures are of the hour.
    run(sys.executable, "-c", CLIENT_AHEAD, *trio.ports, env=os.environ | ENV | ahead)
    trio.stop()
    keys = (ENV["HOLDFAST_ROOT_USER"], ENV["HOLDFAST_ROOT_PASSWORD"])
    nodes = [client(f"http://127.0.0.1:{port}", *keys) for port in trio.ports]
    for _ in range(2):
        trio.start_all()
        for n, size in enumerate([10, 10_000, 2_000_000] * 4):
            put, get, body = nodes[n % 3], nodes[(n + 1) % 3], bytes([n]) * size
            put.put_object(Bucket="clocks", Key="same", Body=body)
            put.put_object(Bucket="clocks", Key=f"new{n}", Body=body, IfNoneMatch="*")
            assert get.get_object(Bucket="clocks", Key="same")["Body"].read() == body
            put.delete_object(Bucket="clocks", Key="same")
            put.delete_object(Bucket="clocks", Key=f"new{n}")
        trio.stop()


CLIENT_AHEAD = """
import boto3, os, sys
keys = {"aws_access_key_id": os.environ["HOLDFAST_ROOT_USER"],
        "aws_secret_access_key": os.environ["HOLDFAST_ROOT_PASSWORD"]}
nodes = [boto3.client("s3", endpoint_url=f"http://127.0.0.1:{port}", region_name="eu-north-1", **keys)
         for port in sys.argv[1:]]
nodes[0].create_bucket(Bucket="clocks", CreateBucketConfiguration={"LocationConstraint": "eu-north-1"})
for n in range(60):
    nodes[n % 3].put_object(Bucket="clocks", Key=f"k{n % 7}", Body=b"x" * n)
    nodes[n % 3].put_object(Bucket="clocks", Key=f"made{n}", Body=b"x" * n, IfNoneMatch="*")
"""


def test_a_stripped_path_prefix_is_named_in_the_signature_error(checked):
    """The request is signed below a prefix and arrives without it, as it does behind such a proxy."""
    cluster, _ = checked
    keys = cluster.facts["access_key"], cluster.facts["secret_key"]
    for version in ("s3v4", "s3"):
        s3 = client(cluster.endpoints[0] + "/prefix", *keys, signature_version=version)
        url = s3.generate_presigned_url("get_object", {"Bucket": "sums", "Key": "k"})
        if version == "s3":
            url = url.replace("/sums/k", "/sums/other")
        trust = ["--cacert", cluster.facts["ca"]] if cluster.facts["ca"] else []
        text = run("curl", "-sS", *trust, url.replace("/prefix/", "/")).stdout
        assert "SignatureDoesNotMatch" in text and "S3 cannot be served below a path prefix" in text, text
