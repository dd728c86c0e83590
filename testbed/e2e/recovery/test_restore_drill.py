"""Restored copies that are started beside their original (INV-BACKUP-3, INV-BACKUP-4)."""

import os
import signal

import pytest
from harness import BIN, Daemon, costly, run, until, wait_ready
from support.backups import ROOT, SECRETS, SETTINGS, Nodes, keys_of
from support.backups import form as form


@pytest.fixture
def copy_of(folder):
    """Copies a cluster node by node. The copies have new ports, and are not started."""
    drills = []

    def copy(live, *nodes):
        drills.append(drill := Nodes(folder / "drill", len(live.all), len(live.drives)))
        assert live.admin("backup", "start").returncode == 0
        for node in nodes or live.all:
            live.back_up(node)
            drill.data(node).parent.mkdir(parents=True)
            (live.folder / f"backup{node}").rename(drill.data(node))
        assert live.admin("backup", "finish").returncode == 0
        return drill

    yield copy
    for drill in drills:
        drill.stop(how=signal.SIGKILL)


def drives_of(nodes):
    return sorted((it["drive"], it["node"], it["state"]) for it in nodes.ask("drive", "list"))


def start_one(nodes, node, urls, own_url=None):
    """Starts a node whose volumes name `urls`, and does not wait for it."""
    volumes = [f"{url}{nodes.data(n)}/0" for n, url in enumerate(urls)]
    address = (own_url or urls[node]).removeprefix("http://")
    arguments = ["server", "--address", address, "--allow-root-disk", *volumes]
    nodes.running[node] = Daemon(nodes.data(node).parent, *arguments, env=SECRETS | SETTINGS)
    return nodes.running[node]


def assert_refused(daemon, cause):
    assert daemon.ended() != 0
    assert cause in daemon.output()
    assert "restore drill" in daemon.output()


@costly
def test_a_drill_at_new_addresses_never_meets_its_original(form, copy_of):
    """The drill has no copy of node 3, whose original runs, and the original of node 1 is down."""
    live = form(4, 1)
    expected = live.put("old", 100_000)
    drill = copy_of(live, 0, 1, 2)
    later = live.put("later", 100_000)
    before = drives_of(live)
    live.stop(1)
    drill.start(1, 0, 2)
    drill.start(3)
    drill.wait_connected()
    assert drill.ask("drive", "accept", "--restored", "--yes")["losses"] == []
    # Node 3 gets no new drive, because it finds the original's directory on this machine.
    drill.stop(3)
    for node, daemon in drill.running.items():
        wait_ready(daemon, drill.ports[node])
    live.start(1)
    live.wait_healthy()
    drill.assert_contents(expected | drill.put("only-in-the-drill", 100))
    assert {it[1] for it in drives_of(drill)} == set(map(drill.url, drill.all))

    # The operator restarts a node of the drill with the original's addresses.
    live.stop(3)
    drill.stop(2)
    mistaken = start_one(drill, 2, [live.url(0), live.url(1), live.url(3), live.url(2)])
    until("it should be refused", lambda: "restored or moved copy" in mistaken.output(), details=mistaken.output)
    drill.stop(2, how=signal.SIGKILL)
    live.start(3)
    live.wait_healthy()
    assert drives_of(live) == before
    live.assert_contents(expected | later)


@costly
def test_a_copy_whose_volumes_name_some_of_the_original_addresses_does_not_start(form, copy_of):
    live = form(4, 1)
    expected = live.put("old", 100_000)
    drill = copy_of(live, 3)
    before = drives_of(live)
    urls = [live.url(node) for node in live.all]
    new_urls = [drill.url(node) for node in drill.all]
    assert_refused(start_one(drill, 3, [*urls[:3], new_urls[3]]), "the same drives still runs")
    live.stop(3)
    assert_refused(start_one(drill, 3, [*urls[:3], new_urls[3]]), "they are older copies")
    assert_refused(start_one(drill, 3, [urls[0], *new_urls[1:]]), "the volumes name another host")
    assert_refused(start_one(drill, 3, [*new_urls[:3], urls[3]]), "the volumes name another host")
    live.start(3)
    live.wait_healthy()
    assert drives_of(live) == before
    live.assert_contents(expected)


@costly
def test_nodes_that_were_started_with_wrong_host_names_return_with_the_old_volumes(form):
    live = form(4, 1)
    expected = live.put("old", 100_000)
    live.stop(2, 3)
    renamed = [live.url(node).replace("127.0.0.1", "localhost") for node in live.all]
    for mistaken in [start_one(live, node, renamed, live.url(node)) for node in (2, 3)]:
        until("it should wait", lambda it=mistaken: "restore the old volumes" in it.output(), details=mistaken.output)
    live.stop(2, 3)
    live.start(2, 3)
    live.wait_healthy()
    live.assert_contents(expected | live.put("new", 100_000))


@costly
@pytest.mark.parametrize("is_from_backup", [True, False])
def test_a_copy_at_the_same_addresses_stops_replicating_when_it_is_accepted(form, folder, request, is_from_backup):
    """Before that, it has open connections, because all copies were taken at once and have a quorum."""
    mirror = Nodes(folder / "mirror", 1, 1)
    request.addfinalizer(lambda: mirror.stop(how=signal.SIGKILL))
    mirror.start()
    mirror.wait_healthy()
    mirror.s3().create_bucket(Bucket="data")
    copy = form(3, 1)
    keys = {"DESTINATION_ACCESS_KEY": ROOT[0], "DESTINATION_SECRET_KEY": ROOT[1]}
    command = ["--endpoint", copy.url(0), "replicate", "mirror", "data", f"{mirror.url(0)}/data"]
    run(BIN / "adminctl", *command, env=os.environ | SECRETS | keys)
    copy.s3().put_object(Bucket="data", Key="before", Body=b"x")
    until("it should replicate", lambda: keys_of(mirror.s3()))
    if is_from_backup:
        assert copy.admin("backup", "start").returncode == 0
    copy.accept("--restored")
    for number in range(6):
        copy.s3(number % 3).put_object(Bucket="data", Key=f"drill-{number}", Body=b"x")
    until("it should try", lambda: "replication is paused" in copy.admin("replicate", "status", "data").stdout)
    assert keys_of(mirror.s3()) == ["before"]


@costly
def test_a_drill_that_was_accepted_at_the_same_addresses_is_refused_by_its_original(form, copy_of):
    """The original is down during the drill, and returns while one node of the drill still runs."""
    live = form(3, 1)
    expected = live.put("old", 100_000)
    drill = copy_of(live)
    expected |= live.put("later", 100_000)
    before = drives_of(live)
    live.stop()
    drill.ports = live.ports
    drill.start()
    drill.accept("--restored")
    drill.stop(0, 1)
    live.start(0, 1)
    until("it should say why", lambda: "restored or moved copy" in live.admin("status").stdout)
    drill.stop()
    live.start(2)
    live.wait_healthy()
    assert drives_of(live) == before
    live.assert_contents(expected)


@costly
@pytest.mark.parametrize("count", [1, 3])
def test_a_drill_replicates_only_when_it_is_told_to(form, copy_of, folder, request, count):
    mirror = Nodes(folder / "mirror", 1, 1)
    request.addfinalizer(lambda: mirror.stop(how=signal.SIGKILL))
    mirror.start()
    mirror.wait_healthy()
    mirror.s3().create_bucket(Bucket="data")
    live = form(count, 1)
    keys = {"DESTINATION_ACCESS_KEY": ROOT[0], "DESTINATION_SECRET_KEY": ROOT[1]}
    command = ["--endpoint", live.url(0), "replicate", "mirror", "data", f"{mirror.url(0)}/data", "--delete"]
    run(BIN / "adminctl", *command, env=os.environ | SECRETS | keys)
    drill = copy_of(live)
    live.put("live", 100)
    until("the original should replicate", lambda: keys_of(mirror.s3()) == ["live"])

    def wait_for_status(text):
        # A node reports the pause only once it has read the destinations, which it tries every five seconds.
        until(f"status should show {text}", lambda: text in drill.admin("status").stdout)

    drill.start()
    if count == 1:
        drill.wait_healthy()
        drill.put("drill", 100)
        wait_for_status("replication is paused")
        assert "a backup is unfinished" in drill.admin("backup", "finish", "--resume-replication").stderr
    drill.accept("--restored")
    drill.put("drill", 100)
    assert drill.admin("backup", "finish").returncode == 0
    wait_for_status("--resume-replication")

    def replication_status():
        done = drill.admin("replicate", "status", "data")
        return done.stdout + done.stderr

    until("it should try", lambda: "replication is paused" in replication_status(), details=replication_status)
    assert keys_of(mirror.s3()) == ["live"]
    assert "replication is paused" not in live.admin("status").stdout

    live.stop()
    assert drill.admin("backup", "finish", "--resume-replication").returncode == 0
    until("the restored cluster should replicate", lambda: "drill" in keys_of(mirror.s3()))
