"""The cluster level, and upgrades from the previous release.

The upgrades need that release's `holdfastd` in the directory that $HOLDFAST_RELEASED_BIN names."""

import hashlib
import json
import os
import random
import signal
from contextlib import suppress
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from event_targets import Webhook, set_rule
from harness import Daemon, client, free_port, is_ready, retry_on, run, until, wait_ready
from support import model_hub
from support.backups import damage_first
from support.dialects import check_policies, count_headers, rewrite_policies, write_policies
from support.hub_models import put_old_commit
from support.pools import MOVE_TIMEOUT, add_user, fill, history, is_formatted, operator, stored, write_history
from support.release_data import serving
from support.releases import ADDS_A_LEVEL, LEVEL, NEW, RELEASED_LEVEL, Load, mark, marks, may_stop, restart
from support.releases import make as make
from support.releases import old as old
from support.replication import root_keys
from support.sse import MODES, SETTINGS, SSE_C

ROOT = {"HOLDFAST_ROOT_USER": "root-user", "HOLDFAST_ROOT_PASSWORD": "root-password"}
ENABLED = {"Status": "Enabled"}


def needs_a_new_level(test):
    """Without a level to raise to, the test is not collected. A skip would fail CI."""
    test.__test__ = ADDS_A_LEVEL
    return test


def files(drive):
    return {path: hashlib.sha256(path.read_bytes()).digest() for path in Path(drive).rglob("*") if path.is_file()}


def refused_raise(cluster, *flags):
    done = cluster.adminctl("level", "raise", *flags, check=False)
    assert done.returncode == 1, done.stdout
    return done.stderr


class VersionLoad(Load):
    """Adds versions in each encryption mode, and delete markers, to keys named after the modes."""

    def __init__(self, cluster):
        self.markers = set()
        super().__init__(cluster)

    def step(self, writer, reader):
        # The periods 4, 3, 5 and 7 have no common factor, so every mode meets every case.
        count = len(self.objects)
        mode = list(MODES)[count % len(MODES)]
        body = os.urandom([10, 5_000, 600_000][count % 3])
        if count % 5 == 0:
            self.complete(reader, self.upload(writer, mode, body), body)
        else:
            stored = writer.put_object(Bucket="data", Key=mode, Body=body, **MODES[mode])
            self.objects[mode, stored["VersionId"]] = body
        if count % 7 == 0:
            self.markers.add((mode, writer.delete_object(Bucket="data", Key=mode)["VersionId"]))
        self.check(reader, *list(self.objects)[-1])
        self.check(reader, *random.choice(list(self.objects)))

    @staticmethod
    def address(mode):
        return {"Bucket": "data", "Key": mode} | (SSE_C if mode == "customer" else {})

    def upload(self, s3, mode, body):
        """Begins a multipart upload, and returns the arguments that complete it."""
        created = s3.create_multipart_upload(Bucket="data", Key=mode, **MODES[mode])
        upload = self.address(mode) | {"UploadId": created["UploadId"]}
        etag = s3.upload_part(**upload, PartNumber=1, Body=body)["ETag"]
        return upload | {"MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": etag}]}}

    def complete(self, s3, upload, body):
        self.objects[upload["Key"], s3.complete_multipart_upload(**upload)["VersionId"]] = body

    def check(self, s3, mode, version):
        found = s3.get_object(**self.address(mode), VersionId=version)
        assert found["Body"].read() == self.objects[mode, version], (mode, version)
        for field in ("ServerSideEncryption", "SSECustomerAlgorithm"):
            assert found.get(field) == MODES[mode].get(field), (mode, version)

    def check_all(self, s3):
        pages = list(s3.get_paginator("list_object_versions").paginate(Bucket="data"))
        for kind, expected in [("Versions", self.objects), ("DeleteMarkers", self.markers)]:
            listed = [(it["Key"], it["VersionId"]) for page in pages for it in page.get(kind, [])]
            assert sorted(listed) == sorted(expected)
        for mode, version in self.objects:
            self.check(s3, mode, version)


@pytest.mark.long("it needs the previous release")
def test_the_hub_keeps_and_shares_the_files_of_the_previous_release(make, old, folder):
    cluster = make(2, 1, holdfastd=old, env=model_hub.SETTINGS)
    s3 = cluster.s3()
    commits = {}

    def files(readme):
        return {"README.md": readme, "w": b"weights"}

    def push(readme):
        model = model_hub.write_files(folder / "model", files(readme))
        commits[readme] = cluster.ask("hub", "push", model, "o/m")["commit"]
        check()

    def check():
        for readme, commit in commits.items():
            assert model_hub.hub_client(cluster).files("o/m", commit) == files(readme)

    def copies():
        return sum(it["Size"] == len(b"weights") for it in s3.list_objects_v2(Bucket="hub")["Contents"])

    def switch(program):
        for node in (1, 2):
            cluster.fault("stop-node", node)
            restart(cluster, node, program, stop=False)
        cluster.wait_healthy()
        check()

    push(b"1")
    commits[b"2"] = put_old_commit(cluster, "o/m", files(b"2"), share_with=commits[b"1"])
    switch(NEW)
    push(b"3")
    switch(old)
    assert s3.get_object(Bucket="hub", Key=f"models/o/m/{commits[b'3']}/w")["Body"].read() == b"weights"
    switch(NEW)
    cluster.adminctl("level", "raise", "--yes")
    push(b"4")
    assert copies() == 2


def test_a_new_cluster_starts_at_the_newest_level(make):
    cluster = make(2, 1)
    for node in (1, 2):
        assert cluster.ask("status", node=node)["level"] == LEVEL
    assert cluster.ask("level", "show") == {"level": LEVEL, "newest": LEVEL, "obstacles": []}
    assert marks(cluster) == [LEVEL] * 2
    assert f"already at level {LEVEL}" in cluster.adminctl("level", "raise").stdout
    assert f"\nholdfast_cluster_level {LEVEL}\n" in cluster.adminctl("metrics", "show").stdout


def test_a_new_cluster_has_object_lock_as_soon_as_mc_finds_it_ready(folder, start):
    """The health check of `mc ready` must not pass before the nodes have stored the level."""
    ports = [free_port(), free_port()]
    url = f"http://127.0.0.1:{ports[0]}"
    s3 = client(url, *ROOT.values())
    volumes = [f"http://127.0.0.1:{port}{folder}/drive{port}" for port in ports]
    env = ROOT | {"HOLDFAST_CLUSTER_SECRET": "a-secret-of-sixteen-bytes"}
    for port in ports:
        start("server", "--allow-root-disk", "--address", f"127.0.0.1:{port}", *volumes, env=env)
    until("it should be healthy", lambda: is_ready(ports[0], "/minio/health/cluster"))
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    assert s3.get_bucket_versioning(Bucket="locked")["Status"] == "Enabled"


@pytest.mark.long("it needs the previous release; CI checks the level of a new cluster")
def test_a_cluster_is_upgraded_under_load_and_its_old_objects_get_versions(old, make, start):
    cluster = make(4, 2, holdfastd=old)
    assert set(marks(cluster)) == {RELEASED_LEVEL}
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="data")
    port = free_port()
    address = ["--address", f"127.0.0.1:{port}", "--nodes", *cluster.endpoints]
    gateway = start("gateway", *address, env=cluster.facts["env"], binary=old)
    wait_ready(gateway, port)
    load = Load(cluster)
    try:
        # Until the level is raised, a node can go back to the old release.
        for node, holdfastd in [(1, NEW), (2, NEW), (2, old), (2, NEW), (3, NEW)]:
            load.avoid(node)
            restart(cluster, node, holdfastd)
        check_raise_waits_for(cluster, f"{cluster.endpoints[3]} runs an older release")
        load.avoid(4)
        cluster.wait_healthy()
        until("node 4 should be safe to stop", lambda: may_stop(cluster, 4))
        cluster.fault("stop-node", 4)
        check_raise_waits_for(cluster, f"{cluster.endpoints[3]} is unreachable")
        restart(cluster, 4, NEW, stop=False)
        load.avoid(None)
        cluster.wait_healthy()
        check_old_gateway_serves(cluster, port)
        check_raise_waits_for(cluster, f"gateway at port {port} runs an older release")
        gateway.stop()
        until("nothing should be in the way", lambda: cluster.ask("level", "show")["obstacles"] == [])
        assert set(marks(cluster)) == {RELEASED_LEVEL} and cluster.ask("status")["level"] == RELEASED_LEVEL
        if ADDS_A_LEVEL:
            raise_with_a_drive_offline(cluster)
        load.avoid(None)
    finally:
        load.stop()
    assert load.failures == []
    check_old_objects_get_versions(cluster, load.objects)

    gateway = start("gateway", *address, env=cluster.facts["env"], binary=old)
    if ADDS_A_LEVEL:
        until("the old gateway should be told why", lambda: f"the cluster is at level {LEVEL}" in gateway.output())
        assert not is_ready(port)
    else:
        wait_ready(gateway, port)
        check_old_gateway_serves(cluster, port)
    check_rollback_of_node_4(cluster, old)


def check_raise_waits_for(cluster, obstacle):
    if ADDS_A_LEVEL:
        assert obstacle in refused_raise(cluster, "--yes")
    else:
        assert f"already at level {LEVEL}" in cluster.adminctl("level", "raise", "--yes").stdout


def check_old_gateway_serves(cluster, port):
    s3 = client(f"http://127.0.0.1:{port}", *root_keys(cluster))
    bucket = f"gateway-{os.urandom(4).hex()}"
    body = os.urandom(600_000)

    def is_stored():
        """The gateway may still be reconnecting to the node that was restarted last."""
        with suppress(ClientError):
            return s3.put_object(Bucket=bucket, Key="key", Body=body)

    cluster.s3(1).create_bucket(Bucket=bucket)
    until("the old gateway should store an object", is_stored)
    for reader in (s3, cluster.s3(1)):
        assert reader.get_object(Bucket=bucket, Key="key")["Body"].read() == body


def raise_with_a_drive_offline(cluster):
    said = refused_raise(cluster)
    assert "cannot be undone" in said and "--yes" in said, said
    assert set(marks(cluster)) == {RELEASED_LEVEL} and cluster.ask("status")["level"] == RELEASED_LEVEL
    away = cluster.drive(3, 2)
    cluster.adminctl("drive", "offline", away)
    until("the drive should be offline", lambda: cluster.ask("drive", "show", away)["state"] == "offline")
    assert f"level {LEVEL}" in cluster.adminctl("level", "raise", "--yes").stdout
    assert marks(cluster) == [LEVEL] * 5 + [RELEASED_LEVEL] + [LEVEL] * 2
    cluster.adminctl("drive", "online", away)
    cluster.wait_healthy()
    assert mark(away) == LEVEL
    until(
        "every node should know the level",
        lambda: all(cluster.ask("status", node=n)["level"] == LEVEL for n in (2, 3, 4)),
    )


def check_old_objects_get_versions(cluster, objects):
    writer, reader = cluster.s3(2), cluster.s3(4)
    writer.put_bucket_versioning(Bucket="data", VersioningConfiguration=ENABLED)
    newer = writer.put_object(Bucket="data", Key="key-0", Body=b"newer")["VersionId"]
    marker = writer.delete_object(Bucket="data", Key="key-1")["VersionId"]
    pages = list(reader.get_paginator("list_object_versions").paginate(Bucket="data"))
    listed = [(one["Key"], one["VersionId"], one["IsLatest"]) for page in pages for one in page["Versions"]]
    expected = [(key, "null", key not in ("key-0", "key-1")) for key in sorted(objects)]
    assert listed == [("key-0", newer, True), *expected]
    for key, body in objects.items():
        found = reader.get_object(Bucket="data", Key=key, VersionId="null")
        assert (found["Body"].read() == body, found["TagCount"]) == (True, 1), key
    writer.delete_object(Bucket="data", Key="key-1", VersionId=marker)
    assert reader.get_object(Bucket="data", Key="key-1")["Body"].read() == objects["key-1"]


def check_rollback_of_node_4(cluster, old):
    """The old release leaves the drives alone after a raise, and otherwise serves from them."""
    cluster.fault("stop-node", 4)
    if not ADDS_A_LEVEL:
        restart(cluster, 4, old, stop=False)
        cluster.wait_healthy()
        return
    node = cluster.facts["nodes"][3]
    before = [files(drive) for drive in node["drives"]]
    daemon = Daemon(node["dir"], *node["args"], env=cluster.facts["env"], binary=old)
    try:
        until("the old node should be told why", lambda: f"the cluster is at level {LEVEL}" in daemon.output())
    finally:
        daemon.stop()
    assert [files(drive) for drive in node["drives"]] == before
    restart(cluster, 4, NEW, stop=False)
    cluster.wait_healthy()


@pytest.mark.long("it needs the previous release; CI checks the level of a new cluster")
def test_versions_encryption_and_waiting_events_survive_an_upgrade_under_load(old, make):
    """The webhook fails until the upgrade is complete, so the events of both releases have to wait."""
    cluster = make(4, 1, holdfastd=old, tls=True, env=SETTINGS)
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="data")
    s3.put_bucket_versioning(Bucket="data", VersioningConfiguration=ENABLED)
    with Webhook() as hook:
        cluster.adminctl("events", "set", "hook:webhook", f"endpoint={hook.url}")
        set_rule(s3, "data", "hook:webhook", "s3:ObjectCreated:*", "s3:ObjectRemoved:*")
        hook.status = 503
        load = VersionLoad(cluster)
        try:
            uploads = [load.upload(s3, mode, b"begun before") for mode in MODES]
            until("events should wait", lambda: load.failures or waiting_events(cluster) > 30)
            for node in (1, 2, 3, 4):
                load.avoid(node)
                restart(cluster, node, NEW)
                check_reported_builds(cluster, [NEW] * node + [old] * (4 - node))
            load.avoid(None)
            cluster.adminctl("level", "raise", "--yes")
            assert marks(cluster) == [LEVEL] * 4
            load.avoid(None)
        finally:
            load.stop()
        assert load.failures == []
        for upload in uploads:
            load.complete(cluster.s3(2), upload, b"begun before")
        load.check_all(cluster.s3(3))

        assert hook.messages == []
        hook.status = 200
        expected = set(load.objects) | load.markers

        def difference():
            objects = (message["Records"][0]["s3"]["object"] for message in hook.messages[:])
            return expected ^ {(it["key"], it["versionId"]) for it in objects}

        until("every event should arrive", lambda: not difference(), details=difference)
        until("no event should wait", lambda: waiting_events(cluster) == 0)
        print(f"{len(load.objects)} versions, {len(expected)} events")


@needs_a_new_level
@pytest.mark.long("needs the last release")
def test_a_raise_that_is_sent_to_an_old_node_fails(old, make):
    cluster = make(1, 1, holdfastd=old)
    done = cluster.adminctl("level", "raise", "--yes", check=False)
    assert done.returncode == 1 and "runs an older release" in done.stderr, done
    assert f"cannot be raised to {LEVEL}" in cluster.adminctl("level", "show").stdout


def waiting_events(cluster):
    return cluster.ask("events", "status")[0]["waiting"]


def check_reported_builds(cluster, programs):
    """Old and new nodes both report each node's build as its `--version` prints it."""
    cluster.wait_healthy()
    builds = [run(program, "--version").stdout.strip().split(" ", 1)[1] for program in programs]
    for node in (1, len(programs)):
        reported = {
            it["node"]: f"{it['version']} ({it['commit']})".removesuffix(" ()")
            for it in cluster.ask("status", node=node)["versions"]
        }
        assert reported == dict(zip(cluster.endpoints, builds, strict=True))
    line = cluster.adminctl("status").stdout.splitlines()[-1]
    assert all(build in line for build in builds), line


@pytest.mark.long("it needs the previous release; CI adds pools to new clusters")
def test_an_upgraded_cluster_takes_a_pool(old, make):
    cluster = make(2, 2, holdfastd=old)
    objects = fill(cluster.s3(1), 20)
    for node in (1, 2):
        cluster.fault("stop-node", node)
        restart(cluster, node, NEW, stop=False)
    cluster.wait_healthy()
    admin = operator(cluster)
    volumes = cluster.start_pool(2, 2)
    assert not is_formatted(cluster, 3)
    admin("level", "raise", "--yes")
    admin("pool", "add", *volumes, "--yes")
    admin.wait_for("active", "active")
    assert stored(cluster.s3(4)) == objects
    # Node 4 belongs to the new pool, whose drives the old release has never seen.
    check_rollback_of_node_4(cluster, old)
    assert stored(cluster.s3(4)) == objects


@pytest.mark.long("it needs the previous release; CI retires pools of new clusters")
@pytest.mark.parametrize("upgraded", [(1, 3), (2, 4)], ids=["first-nodes", "last-nodes"])
def test_a_decommission_finishes_during_an_upgrade(old, make, folder, upgraded):
    """One node of each pool is upgraded. Buckets are created there until the bucket records have moved too."""
    cluster = make(2, 2, holdfastd=old)
    s3, admin = cluster.s3(1), operator(cluster)
    objects = fill(s3)
    write_history(s3)
    before = history(s3)
    add_user(admin, folder)
    admin("pool", "rate", "100KiB")
    admin("pool", "add", *cluster.start_pool(2, 2), "--yes")
    admin("pool", "decommission", 0, "--yes")
    until("objects should be copied", lambda: admin.status()["progress"]["bytes_moved"], details=admin.status)
    admin("pool", "pause")
    for node in upgraded:
        cluster.fault("stop-node", node)
        restart(cluster, node, NEW, stop=False)
    cluster.wait_healthy()
    assert admin.states() == ["draining", "filling"]
    admin("pool", "rate", 0)
    admin("pool", "resume")
    s3, buckets = cluster.s3(upgraded[0]), []

    def add_a_bucket_until_retired():
        buckets.append(f"bucket-{len(buckets)}")
        s3.create_bucket(Bucket=buckets[-1])
        retry_on("outcome unknown", s3.put_object, Bucket=buckets[-1], Key="key", Body=b"new")
        return admin.states() == ["retired", "active"]

    until("the pool should retire", add_a_bucket_until_retired, MOVE_TIMEOUT, details=admin.status)
    operator(cluster, 3).wait_for("retired", "active")
    for node in (1, 2):
        cluster.fault("kill-node", node)
    for node in (3, 4):
        s3 = cluster.s3(node)
        assert (stored(s3), history(s3)) == (objects, before)
        assert [stored(s3, bucket) for bucket in buckets] == [{"key": b"new"}] * len(buckets)
        alice = client(cluster.endpoints[node - 1], "alice", "alice-password")
        assert alice.get_object(Bucket="data", Key="key/1")["Body"].read() == objects["key/1"]


@needs_a_new_level
@pytest.mark.long("it needs the previous release; CI checks the level of a new cluster")
def test_an_interrupted_raise_finishes_by_itself(old, make):
    cluster = make(4, 1, holdfastd=old)
    for node in (1, 2, 3, 4):
        restart(cluster, node, NEW)
    cluster.wait_healthy()
    cluster.fault("hang-drive", 2, 1)
    said = refused_raise(cluster, "--yes")
    assert "has begun" in said and str(cluster.drive(2, 1)) in said, said
    assert marks(cluster) == [LEVEL, RELEASED_LEVEL, LEVEL, LEVEL]
    cluster.fault("kill-node", 2)
    cluster.fault("resume-drive", 2, 1)
    cluster.fault("start-node", 2)
    until("the level should be raised", lambda: cluster.ask("level", "show")["level"] == LEVEL)
    assert marks(cluster) == [LEVEL] * 4


@pytest.mark.long("it needs the previous release; CI checks the level of a new cluster")
def test_a_cluster_formed_with_an_old_node_starts_at_a_level_that_both_support(old, folder, start):
    ports = sorted([free_port(), free_port()])
    volumes = [f"http://127.0.0.1:{port}{folder}/drive{port}" for port in ports]
    env = ROOT | {"HOLDFAST_CLUSTER_SECRET": "a-secret-of-sixteen-bytes"}
    nodes = [
        start("server", "--allow-root-disk", "--address", f"127.0.0.1:{port}", *volumes, env=env, binary=binary)
        for port, binary in zip(ports, [NEW, old], strict=True)
    ]
    for node, port in zip(nodes, ports, strict=True):
        wait_ready(node, port)
    assert [mark(folder / f"drive{port}") for port in ports] == [RELEASED_LEVEL] * 2
    client(f"http://127.0.0.1:{ports[0]}", *ROOT.values()).create_bucket(Bucket="data")


@pytest.mark.long("it needs the previous release; CI checks the level of a new cluster")
def test_a_single_node_is_upgraded_and_can_go_back_until_its_level_is_raised(old, folder):
    """The node has the facts that level 8 stores in another form: the dialects of policies, an accepted loss, a void
    backup, and buckets with settings and versions."""
    with serving(folder, {"nodes": [["drive"]], "env": {}}, old) as node:
        s3, drive = node.s3(), folder / "drive"

        def check(binary, losses=1):
            node.daemons[1].stop()
            node.launch(1, binary)
            node.wait_ready()
            check_policies(node)
            assert s3.list_buckets()["ResponseMetadata"]["HTTPHeaders"]["x-amz-holdfast-losses"] == str(losses)
            assert not has_unfinished_backup(node)
            assert s3.get_bucket_versioning(Bucket="data")["Status"] == "Enabled"
            assert s3.get_object(Bucket="data", Key="key", VersionId="null")["Body"].read() == b"old"

        def rewrite(rate):
            rewrite_policies(node, folder)
            s3.put_bucket_tagging(Bucket="data", Tagging={"TagSet": [{"Key": "rate", "Value": rate}]})
            # The rate is in the same document as the backup.
            node.adminctl("pool", "rate", rate)

        s3.create_bucket(Bucket="data")
        s3.put_object(Bucket="data", Key="key", Body=b"old")
        s3.put_bucket_versioning(Bucket="data", VersioningConfiguration=ENABLED)
        write_policies(node, folder)
        lose_a_write(node, old, "first-loss")
        spoil_a_backup(node)

        check(NEW)
        assert "adminctl level raise" in node.adminctl("status", check=False).stdout
        report_and_spoil_again(node)
        rewrite("1MiB")
        s3.put_object(Bucket="data", Key="key", Body=b"new")
        check(old)
        assert (mark(drive), count_headers(node), stored_losses(drive)) == (RELEASED_LEVEL, 0, None)
        assert s3.get_object(Bucket="data", Key="key")["Body"].read() == b"new"
        report_and_spoil_again(node)

        check(NEW)
        node.adminctl("level", "raise", "--yes")
        assert mark(drive) == LEVEL and "level raise" not in node.adminctl("status", check=False).stdout
        check(NEW)
        rewrite("2MiB")
        assert count_headers(node) == 3
        check(NEW)
        report_and_spoil_again(node)
        until("the layout should count the loss", lambda: stored_losses(drive) == 1)
        check(NEW)
        lose_a_write(node, NEW, "second-loss")
        check(NEW, losses=2)
        until("the layout should count both losses", lambda: stored_losses(drive) == 2)


def stored_losses(drive):
    return json.loads((drive / "layout").read_text())["layout"]["pools"][0]["sets"][0].get("accepted_losses")


def lose_a_write(node, binary, key):
    """Damages the log of the only drive, and accepts the loss."""
    for name in (key, "after-the-gap"):
        node.s3().put_object(Bucket="data", Key=name, Body=os.urandom(20_000))
    node.daemons[1].stop(signal.SIGKILL)
    damage_first(node.drive(1, 1).glob("log/*.seg"), key.encode())
    node.launch(1, binary)
    plan = ("drive", "accept", "--dry-run")
    until("the gap should be found", lambda: "its log is damaged" in node.adminctl(*plan, check=False).stdout)
    node.adminctl("drive", "accept", "--yes")
    node.wait_ready()


def has_unfinished_backup(node):
    """Asks twice, because a node leaves the backup out of its report if reading it takes too long."""
    return any("[backup-unfinished]" in node.adminctl("status", "problems", check=False).stdout for _ in range(2))


def spoil_a_backup(node):
    node.adminctl("backup", "start")
    assert has_unfinished_backup(node)
    node.s3().delete_object(Bucket="data", Key="spoiler")
    until("the backup should end itself", lambda: not has_unfinished_backup(node))


def report_and_spoil_again(node):
    """Only the first command reports why a backup has ended."""
    for expected in ('"spoiler" was deleted', "no backup is in progress"):
        assert expected in node.adminctl("backup", "finish", check=False).stderr
    spoil_a_backup(node)
