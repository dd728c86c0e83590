"""The evidence of docs/reliability.md in a small, bounded form: torture, power cuts, and that both can fail."""

import json
import os
import shutil
import subprocess
from http.client import HTTPConnection
from threading import Timer
from urllib.parse import urlsplit

import daemon_logs
import pytest
from containers import own_mounts
from harness import BIN, Cluster, costly, run


def report(*args, timeout=500, program="testbed"):
    """Exit status and JSON of a command that exits with 1 on a violation."""
    done = subprocess.run(
        [str(BIN / program), *map(str, args), "--json"], capture_output=True, text=True, timeout=timeout
    )
    is_report = done.returncode in (0, 1) and done.stdout.startswith(("{", "["))
    assert is_report, f"{args}\n{done.stdout}\n{done.stderr[-4000:]}"
    found = json.loads(done.stdout)
    return done.returncode, found[0] if isinstance(found, list) else found


@pytest.fixture
def mounts():
    """Power cuts unmount their disks, which no container of another test may have copied."""
    with own_mounts():
        yield


def test_a_minute_of_torture():
    """Goal: nothing is lost, stale or wrong under faults. Method: 45 seconds of clients and faults, seed 11. A
    busy machine, which gets less done, goes on with further seeds."""
    faults = checked = shards = deleted = refused = 0
    for seed in range(11, 16):
        code, found = report("torture", "--minutes", 0.75, "--seed", seed)
        assert (code, found["violations"]) == (0, []), json.dumps(found)
        faults += len(found["faults"])
        checked, shards = checked + found["checked"], shards + found["scrub"]["shards"]
        deleted, refused = deleted + found["versions"]["deleted"], refused + found["versions"]["refused"]
        if faults >= 2 and checked > 300 and shards > 100 and deleted > 0 and refused > 0:
            return
    pytest.fail(f"only {faults} faults, {checked} operations, {shards} shards, {deleted} deletes and {refused} locks")


@pytest.mark.long("CI runs torture with short faults, which ends with the same checks")
@pytest.mark.usefixtures("mounts")
@pytest.mark.parametrize("fault", ["drive", "node", "full", "rolling"])
def test_a_cluster_keeps_serving_under_a_lasting_fault(fault):
    """No request fails that the fault does not excuse, and no space, CPU, memory or log leaks."""
    code, found = report("torture", "--minutes", 0.5, "--lasting", fault, "--clients", 4)
    assert (code, found["violations"]) == (0, []), json.dumps(found)
    assert found["checked"] > 50 and found["resources"]["live_bytes"] > 0, json.dumps(found)


@pytest.mark.long("CI checks the feed in the model and in the engine's tests")
@pytest.mark.usefixtures("mounts")
@pytest.mark.parametrize("faults", [("--faults", "kill,crash,wipe"), ("--lasting", "full")])
def test_every_acknowledged_write_has_its_event(faults):
    code, found = report("torture", "--minutes", 0.75, "--events", "--clients", 4, *faults)
    assert (code, found["violations"]) == (0, []), json.dumps(found)
    assert found["notifications"]["delivered"] > 0, json.dumps(found)


@pytest.mark.usefixtures("mounts")
def test_power_cuts_of_a_drive():
    """Goal: what a drive acknowledged survives the power. Method: 6 cuts; and the controls, each caught."""
    code, found = report("powercut", "--runs", 6)
    if found["skipped"]:
        pytest.skip(found["skipped"])
    assert (code, found["violations"], found["runs"]) == (0, [], 6), json.dumps(found)
    assert found["checked"] > 10, json.dumps(found)
    for bug in ("skip-log-sync", "skip-volume-sync"):
        code, found = report("powercut", "--runs", 40, "--sabotage", bug)
        assert code == 1 and found["violations"], (bug, json.dumps(found))


@pytest.mark.long("it takes much CPU time")
@pytest.mark.usefixtures("mounts")
def test_a_power_cut_catches_blocks_used_too_early():
    code, found = report("powercut", "--runs", 60, "--sabotage", "extent-reused-early")
    if found["skipped"]:
        pytest.skip(found["skipped"])
    assert code == 1 and found["violations"], json.dumps(found)


@costly
@pytest.mark.usefixtures("mounts")
def test_power_cuts_of_a_cluster():
    """Goal: a cluster that loses all its power loses nothing acknowledged. Method: two cuts under load."""
    code, found = report("powercut", "--cluster", "--runs", 2)
    if found["skipped"]:
        pytest.skip(found["skipped"])
    assert (code, found["violations"], found["runs"]) == (0, [], 2), json.dumps(found)


def section(folder, *args):
    """Runs one test of the page, which must pass, and returns its report."""
    document = folder / "reliability.md"
    places = ["--evidence", folder / "evidence", "--document", document, "--dir", folder / "clusters"]
    code, found = report("reliability", *places, *args)
    for log in folder.glob("clusters/*/node*/log"):
        daemon_logs.watch(log)
    assert (code, found["violations"]) == (0, []), json.dumps(found)
    page = document.read_text()
    assert "1 of 10 tests passed" in page and "NaN" not in page, page
    return found


class Page:
    """`testbed reliability` with a script in place of the simulator, which logs its calls."""

    def __init__(self, folder):
        self.dir = folder
        shutil.copy(BIN / "testbed", folder)
        (folder / "holdfastd").symlink_to((BIN / "holdfastd").resolve())
        self.build()
        self.set_violations()

    def build(self, script=""):
        program = self.dir / "holdfast-sim"
        program.write_text(f"#!/bin/sh\necho >> calls; {script}\ncat report\n")
        program.chmod(0o755)

    def set_violations(self, *violations, requests=7):
        fields = dict.fromkeys(("seed", "clients", "virtual_seconds"), 7)
        fields |= dict.fromkeys(("shape", "history", "trace"), "")
        fields |= {"faults": {"kill": 2, "hang": 1}, "explained": {}, "rare_paths": {}}
        fields |= {"workloads": [], "timeline": [], "violations": violations, "requests": requests}
        (self.dir / "report").write_text(json.dumps(fields))

    def run(self, tests, percent=0.1, **options):
        """Returns the exit status and the number of seeds that ran."""
        (self.dir / "calls").write_text("")
        command = ["./testbed", "reliability", "--percent", percent, "--only", *tests.split()]
        done = run(*command, cwd=self.dir, check=False, **options)
        (self.dir / "printed").write_text(done.stdout)
        self.text = done.stdout + done.stderr
        return done.returncode, len((self.dir / "calls").read_text())


def test_a_run_continues_only_from_results_of_the_same_programs(folder):
    page = Page(folder)
    assert page.run("simulate") == (0, 2)
    assert "| Passed | 2 seeds, 6 faults, 14 requests |" in page.text
    assert run(BIN / "holdfastd", "--version").stdout.strip() in page.text
    assert page.run("simulate,replication") == (0, 1)
    assert page.run("simulate", percent=0.2) == (0, 4)
    assert "2 of 10 tests passed" in page.text and "shortened" in page.text
    assert "lost no acknowledged write" not in page.text
    page.build("true")
    assert page.run("replication") == (0, 1)
    assert page.text.count("**Not run**") == 9
    page.build("echo >> holdfast-sim")
    assert page.run("replication") == (1, 1) and "the programs were replaced" in page.text


def test_the_page_shows_every_test_that_did_not_pass(folder):
    page = Page(folder)
    page.set_violations("lost")
    assert page.run("replication,controls --bugs ack-early")[0] == 1
    assert "also fails without ack-early" in page.text and "`ack-early` failed" in page.text
    page.set_violations()
    assert page.run("replication", percent=1) == (1, 0)
    assert "| **Failed** | 1 seed, 3 faults, 7 requests, **1 violation** |" in page.text
    assert page.run("controls --bugs repairs-dropped")[0] == 1
    assert "`repairs-dropped` failed" in page.text
    assert page.run("rot --dir report")[0] == 1
    assert "| **Failed** | It ended with an error |" in page.text
    assert page.run("powercut", env={"PATH": ""})[0] == 1
    assert "| **Not run** | Skipped because" in page.text and "0 of 10 tests passed" in page.text


def test_a_simulator_that_made_no_requests_proves_nothing(folder):
    page = Page(folder)
    for ending, status in (("exec cat caught", 0), ("exit 2", 1)):
        page.set_violations("lost")
        (folder / "report").rename(folder / "caught")
        page.set_violations()
        page.build(f'case "$*" in "--seed 2 "*ack-early*) {ending};; esac')
        assert page.run("controls --bugs ack-early") == (status, 3), page.text
    page.set_violations(requests=0)
    assert page.run("simulate") == (1, 2) and "| **Failed** | 2 seeds" in page.text


def test_overrides_and_another_daemon_get_their_own_results(folder):
    page = Page(folder)
    assert page.run("simulate --simulated-seeds 5..7", percent=100) == (0, 3) and "shortened" in page.text
    assert page.run("simulate --simulated-seeds 5..7 --commit abc") == (0, 0) and "commit abc." in page.text
    assert page.run("simulate") == (0, 2)
    (folder / "other").write_text("#!/bin/sh\necho another daemon\n")
    (folder / "other").chmod(0o755)
    assert page.run("simulate --holdfastd other") == (0, 2) and "from another daemon" in page.text
    for flags, count in (("", 2), ("--runs 0", 1), ("--runs 0 --cluster-runs 0", 0)):
        page.run(f"powercut {flags}", env={"PATH": ""})
        assert page.text.count("Skipped because") == count, page.text


def test_saved_reports_give_the_same_page(folder):
    page = Page(folder)
    command = [BIN / "testbed", "reliability", "--from"]
    page.run("simulate,replication,rot --dir report --json")
    saved = run(*command, folder / "printed").stdout
    page.run("simulate")
    assert saved == (folder / "printed").read_text() and "2 of 10" in saved and "**Failed**" in saved
    assert "of a known test" in run(*command, folder / "report", check=False).stderr


@costly
def test_rotten_blocks_are_found_and_healed_and_never_served(folder):
    """Corrupts 120 blocks, on a drive of each node."""
    found = section(folder, "--only", "rot", "--percent", 1.2)
    assert found["blocks"] == 120 and found["found"] == found["shards"] > 20, json.dumps(found)
    assert found["reads"] > 100 and found["failed"] == 0 and found["last_pass"]["drives"] == 16, json.dumps(found)


@costly
def test_a_wiped_drive_under_load_is_rebuilt_with_proof(folder):
    """One wipe beside a light load."""
    found = section(folder, "--only", "rebuild", "--percent", 3, "--seed", 2, "--megabytes", 50)
    assert (found["seed"], found["objects"]) == (2, 20), json.dumps(found)
    assert [one["versions"] >= found["objects"] for one in found["rebuilds"]] == [True], json.dumps(found)
    assert found["during"]["requests"] > 0 and found["scrub"]["found"] == 0, json.dumps(found)


@pytest.mark.long("it takes much CPU time")
def test_histories_stay_linearizable_while_pools_change(folder):
    found = section(folder, "--only", "moves", "--percent", 3)
    assert found["checked"] > 100 and {"cancel", "decommission"} <= set(found["pool_commands"]), json.dumps(found)
    assert found["pool_commands"].count("add") == 1


@costly
def test_faults_of_drives_and_links(cluster):
    """Goal: a drive that hangs and a link that is cut are noticed by nobody but the cluster; both end.
    Method: stock clients write and read through the nodes concerned meanwhile."""
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="faults")
    for fault, mend in ((("hang-drive", 1, 2), ("resume-drive", 1, 2)), (("cut-link", 1, 4), ("mend-link", 1, 4))):
        cluster.fault(*fault)
        for n in range(4):
            key = f"{fault[0]}/{n}"
            s3.put_object(Bucket="faults", Key=key, Body=key.encode() * 5000)
            assert s3.get_object(Bucket="faults", Key=key)["Body"].read() == key.encode() * 5000
        cluster.fault(*mend)
        cluster.wait_healthy()
    listed = [o["Key"] for o in cluster.s3(4).list_objects_v2(Bucket="faults")["Contents"]]
    assert len(listed) == 8
    assert run(BIN / "testbed", "fault", "--dir", cluster.dir, "cut-link", 1, 1, check=False).returncode == 1


@costly
def test_a_moment_of_all_nodes_ends_no_upload(folder):
    """The story: each node gave up the drive that hung there, and an upload lacked them all. Goal: it waits for them.
    Method: a drive of each of 8 nodes stands still for some seconds in the midst of a body."""
    cluster = Cluster(folder / "c", 8, 2)
    everywhere, half = range(1, 9), os.urandom(16 << 20)

    def resume():
        for node in everywhere:
            cluster.fault("resume-drive", node, 1)

    def body():
        yield half
        for node in everywhere:
            cluster.fault("hang-drive", node, 1)
        Timer(3, resume).start()
        yield half

    try:
        s3 = cluster.s3(signature_version="s3v4")
        s3.create_bucket(Bucket="patient")
        url = urlsplit(s3.generate_presigned_url("put_object", {"Bucket": "patient", "Key": "k"}))
        asked = HTTPConnection(url.netloc, timeout=60)
        asked.request("PUT", f"{url.path}?{url.query}", body(), {"Content-Length": str(2 * len(half))})
        answer = asked.getresponse()
        assert answer.status == 200, answer.read()
        assert s3.get_object(Bucket="patient", Key="k")["Body"].read() == 2 * half
    finally:
        cluster.down()


@pytest.mark.long("its steady load needs a quiet machine; CI hangs drives and cuts links without a bound on time")
@pytest.mark.alone
def test_a_hung_drive_and_a_paused_node_are_hardly_felt(folder):
    """Goal: while the cluster finds out that a drive hangs, or a node is paused, no request fails, and none waits for
    it. Method: a steady load on the other nodes; the longest read beside a hung drive was 8.5 s when its
    node answered for all its drives at once. The bounds leave room for a busy machine; docs/reliability.md has the
    figures."""
    found = section(folder, "--only", "hang", "--percent", 30)
    drive, node = found["faults"]
    for fault in (drive, node):
        felt = [fault[window] for window in ("before", "at_detection", "after", "mended")]
        assert [window["failed"] for window in felt] == [0, 0, 0, 0], json.dumps(found)
    assert max(drive["at_detection"][kind]["max"] for kind in ("read", "write")) < 5000, json.dumps(found)
