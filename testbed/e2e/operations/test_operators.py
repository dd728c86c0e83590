"""What operators ask a cluster that serves: how it is, how fast it is, whether its machines are fit, and an archive for
whoever looks for a fault."""

import json
import os
import subprocess
import tarfile
import urllib.error
import urllib.request

import pytest
from harness import BIN, TIMEOUT, costly, run, shared, until

NODES = 4
PASSWORD_IN_KEY = "holiday/{}/photo"


@pytest.fixture(scope="module")
def small():
    """Four nodes with a drive each: one may stop, two may not."""
    with shared(NODES, 1) as made:
        made.s3(1).create_bucket(Bucket="bkt")
        yield made


def maintenance(cluster, node):
    """What MinIO's health check answers to the same question."""
    try:
        path = "/minio/health/cluster?maintenance=true"
        return urllib.request.urlopen(cluster.endpoints[node - 1] + path, timeout=TIMEOUT).status
    except urllib.error.HTTPError as refused:
        return refused.code


def test_a_request_is_explained(small):
    """By the id that its client got, asked at another node; one that failed is listed; an unknown one is no answer."""
    answer = small.s3(2).put_object(Bucket="bkt", Key="some/key", Body=os.urandom(3 << 20))
    request = answer["ResponseMetadata"]["HTTPHeaders"]["x-amz-request-id"]
    reported = small.adminctl("status", "request", request, node=3).stdout
    assert reported.startswith(f"PutObject /bkt/some/key at {small.endpoints[1]} took ") and "for drives" in reported, (
        reported
    )
    view = small.ask("status", "request", request.lower())
    known = sum(view["times"][part] for part in ("queued_micros", "receiving_micros", "drives_micros"))
    assert 0 < known <= view["duration_micros"] and view["times"]["drives_micros"] > 0, view
    unknown = small.adminctl("status", "request", "F" * 16, check=False)
    assert unknown.returncode == 1 and "no node has a record" in unknown.stderr, unknown
    with pytest.raises(small.s3(1).exceptions.NoSuchKey):
        small.s3(1).get_object(Bucket="bkt", Key="none")
    assert "/bkt/none" in small.adminctl("status", "request").stdout


def test_speed_is_measured_beside_clients(small):
    """Every drive, every way between nodes and every node is measured. No request of a load beside it fails, and
    nothing stays behind."""
    load = ("bench", "mixed", "--dir", small.dir, "--size", "16KiB", "--objects", 50, "--rate", 30, "--duration", "5s")
    load = subprocess.Popen([BIN / "testbed", *map(str, load), "--json"], stdout=subprocess.PIPE, text=True)
    before = sorted(small.drive(1, 1).iterdir())
    drives = small.ask("perf", "drive", "--size", "8MiB")
    assert len(drives) == NODES and all(d["write_rate"] > 0 and d["read_rate"] > 0 for d in drives), drives
    assert sorted(small.drive(1, 1).iterdir()) == before
    text = small.adminctl("perf", "net", "--duration", "100ms").stdout
    assert "slowest: from http://127.0.0.1:" in text, text
    links = small.ask("perf", "net", "--duration", "100ms")
    pairs = {(link["from"], link["to"]) for link in links if link["bits_per_second"] > 0 and not link["error"]}
    assert len(pairs) == NODES * (NODES - 1), links
    objects = small.ask("perf", "object", "--size", "100k", "--duration", "200ms")
    assert len(objects) == NODES and all(o["put"]["requests"] and o["get"]["rate"] > 0 for o in objects), objects
    assert not [found for found in small.s3(1).list_buckets()["Buckets"] if "perf" in found["Name"]]
    reported, _ = load.communicate(timeout=120)
    assert load.returncode == 0 and json.loads(reported)["errors"] == 0, reported
    full = small.adminctl("perf", "drive", "--size", "60TiB", check=False)
    assert full.returncode == 1 and "but must be from 1 to" in full.stderr, full
    full = small.adminctl("perf", "drive", "--size", "64GiB", "--duration", "1ms", check=False)
    assert full.returncode in (0, 1) and ("not tested" in full.stdout) == (full.returncode == 1), full
    for wrong in (("drive", "--size", "0"), ("net", "--duration", "5"), ("object", "--size", "-1")):
        assert small.adminctl("perf", *wrong, check=False).returncode != 0, wrong


def test_machines_are_compared(small):
    """All nodes through one, some by name, and a name that is none."""
    report = json.loads(small.adminctl("--json", "preflight", "--nodes", check=False).stdout)
    checks = {check["name"]: check for check in report["checks"]}
    for name in ("daemons", "same-release", "same-system", "same-settings", "clocks", "fabric"):
        assert checks[name]["verdict"] == "pass", checks[name]
    assert "Gbit/s" in checks["bandwidth"]["found"] and "open-files" in checks, report
    # The endpoint is nobody's, and the first of the names answers.
    named = small.endpoints[1].removeprefix("http://")
    keys = ("--user", small.facts["access_key"], "--password", small.facts["secret_key"])
    asked = run(BIN / "adminctl", "--endpoint", "http://127.0.0.1:1", *keys, "preflight", "--nodes", named, check=False)
    assert "daemons" in asked.stdout and "1 responding" in asked.stdout, asked
    strange = small.adminctl("preflight", "--nodes", "storage-node{1...2}", check=False)
    assert strange.returncode == 1 and "storage-node2: not a node of this cluster" in strange.stdout, strange
    assert not [line for line in strange.stdout.splitlines() if line.startswith("pass")], strange.stdout


@costly
def test_an_archive_has_all_but_secrets(small, folder):
    """Files of every node, and no secret in any of them, though one was used as a key and is in a request."""
    for secret in small.secrets:
        small.s3(1).put_object(Bucket="bkt", Key=PASSWORD_IN_KEY.format(secret), Body=b"x")
    archive = folder / "bundle.tar.gz"
    reported = small.adminctl("support", "bundle", "--out", archive).stdout
    assert str(archive) in reported and archive.stat().st_mode & 0o077 == 0, reported
    with tarfile.open(archive) as opened:
        files = {member.name.split("/", 1)[1]: opened.extractfile(member).read() for member in opened.getmembers()}
    assert {"README.txt", "status.txt", "preflight.txt", "cluster.json", "scrub.json"} <= set(files), sorted(files)
    assert "errors.txt" not in files, files["errors.txt"]
    for endpoint in small.endpoints:
        node = endpoint.removeprefix("http://").replace(":", "_")
        machine = json.loads(files[f"{node}/machine.json"])
        assert "HOLDFAST_VOLUMES" in machine["settings"] and machine["release"]
        assert b"ready" in files[f"{node}/log.txt"]
    node = small.endpoints[0].removeprefix("http://").replace(":", "_")
    assert b"holiday/[secret]/photo" in files[f"{node}/requests.json"]
    for name, text in files.items():
        for secret in small.secrets:
            assert secret.encode() not in text, name
    refused = small.adminctl("support", "bundle", "--out", folder / "none" / "x", check=False)
    assert refused.returncode == 1 and "--out" in refused.stderr


def test_one_node_may_stop_and_two_may_not(small):
    """The command, its exit code and MinIO's health check agree, before a node stops and after."""
    for node in small.endpoints:
        until("repairs should finish", lambda n=node: small.adminctl("status", "stop", n, check=False).returncode == 0)
    text = small.adminctl("status").stdout
    titles = [line.split()[0] for line in text.splitlines() if not line.startswith(" ")]
    assert titles == ["problems", "online", "capacity", "restart", "safety", "parity", "version"], text
    assert "may stop now" in text and "% full" in small.adminctl("status", "capacity").stdout, text
    assert small.adminctl("status", "stop", small.endpoints[2]).returncode == 0
    assert maintenance(small, 1) == 200
    small.fault("kill-node", 4)

    def must_not():
        return small.adminctl("status", "stop", check=False)

    until("no other node may stop", lambda: must_not().returncode == 1, details=must_not)
    until("the health check should agree", lambda: maintenance(small, 1) == 412)
    assert "would stop" in must_not().stdout and not small.ask("status")["stop"]["may_stop"]
    problems = small.adminctl("status", "problems").stdout
    assert f"{small.endpoints[3]} is unreachable (" in problems, problems
    nobody = small.adminctl("status", "stop", "nobody", check=False)
    assert nobody.returncode == 1 and "`adminctl cluster info` lists the nodes" in nobody.stderr, nobody
    ways = small.adminctl("perf", "net", "--duration", "50ms", check=False)
    assert ways.returncode == 1 and ways.stdout.count(f"{small.endpoints[3]}: not tested: ") == 1, ways
    bundle = small.adminctl("support", "bundle", "--out", small.dir / "partial.tar.gz", check=False)
    assert bundle.returncode == 1 and "errors.txt says what is missing" in bundle.stdout, bundle
    small.fault("start-node", 4)
    small.wait_healthy()


def test_what_a_test_left_goes_with_its_node(small):
    """A node is killed while it tests its drive and objects. The file has lost its name before, and its space goes with
    the process; the objects go when the node is back."""
    asked = [BIN / "adminctl", "--endpoint", small.endpoints[1], "perf"]
    tests = [("drive", "--size", "1GiB", "--duration", "30s"), ("object", "--size", "10k", "--duration", "30s")]
    env = os.environ | small.login
    asking = [subprocess.Popen([*asked, *test], env=env, stdout=subprocess.DEVNULL) for test in tests]
    pid = small.facts["nodes"][0]["pid"]
    # Buckets are numbered by the nodes' addresses.
    bucket = f"holdfast-perf-{sorted(small.endpoints).index(small.endpoints[0]) + 1}"

    def is_tested():
        open_files = run("ls", "-l", f"/proc/{pid}/fd", check=False).stdout.splitlines()
        return any("speed-test" in line and line.endswith("(deleted)") for line in open_files)

    def buckets():
        return [found["Name"] for found in small.s3(2).list_buckets()["Buckets"] if "perf" in found["Name"]]

    try:
        until("node 1 should test its drive", is_tested, details=lambda: small.log(1)[-2000:])
        until("node 1 should test objects", lambda: bucket in buckets(), details=buckets)
        small.fault("kill-node", 1)
        assert not [path for path in small.drive(1, 1).rglob("*") if "speed" in path.name]
    finally:
        for one in asking:
            one.kill()
            one.wait()
    until("the other nodes should clean up", lambda: buckets() == [bucket], details=buckets)
    small.fault("start-node", 1)
    small.wait_healthy()
    until("node 1 should clean up", lambda: buckets() == [], details=buckets)
