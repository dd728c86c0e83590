"""Commands report work that they did not do, and keep what they were not asked to replace."""

import json
import os
import socket
import subprocess

import pytest
from botocore.exceptions import ClientError
from harness import BIN, TIMEOUT, free_port, run, shared, until, wait_ready
from support.mc import archive, image_mc
from support.minio_admin import send, signed

LOGIN = {"HOLDFAST_ROOT_USER": "admin", "HOLDFAST_ROOT_PASSWORD": "a-long-password"}


@pytest.fixture(scope="module")
def node():
    with shared(1, 4) as made:
        yield made


def policy(bucket, effect):
    statement = {"Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def test_image_mc_creates_buckets_with_lock_and_versioning(node):
    s3 = node.s3()
    for _ in range(2):
        assert not image_mc(node, "mb", "-p", "--with-lock", "s/locked").stderr
        assert not image_mc(node, "mb", "s/first/", "s/second", "--with-versioning").stderr
    assert s3.get_object_lock_configuration(Bucket="locked")["ObjectLockConfiguration"]["ObjectLockEnabled"]
    assert [s3.get_bucket_versioning(Bucket=name)["Status"] for name in ("first", "second")] == ["Enabled"] * 2
    assert image_mc(node, "mb", "-l", "s/first").returncode == 1
    assert image_mc(node, "mb", "--with-locks", "s/mistyped").returncode == 1


def test_bucket_import_leaves_out_settings_whose_protection_failed(node, folder):
    """With MinIO's excluded prefixes, the bucket stayed unversioned and its rule deleted objects permanently."""
    files = {
        "old/versioning.xml": "<VersioningConfiguration><Status>Enabled</Status>"
        "<ExcludedPrefixes><Prefix>tmp/</Prefix></ExcludedPrefixes></VersioningConfiguration>",
        "old/lifecycle.xml": "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>"
        "<Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>",
        "old/policy-dialect.json": '{"dialect": "unknown"}',
        "old/policy.json": policy("old", "Allow"),
    }
    body = archive(folder, files).read_bytes()
    report = json.load(send(signed(node, "PUT", "/minio/admin/v3/import-bucket-metadata", body=body)))["buckets"]["old"]
    assert "versioning.xml failed" in report["lifecycle"]["error"]
    assert "policy-dialect.json failed" in report["policy"]["error"]
    for read in (node.s3().get_bucket_lifecycle_configuration, node.s3().get_bucket_policy):
        with pytest.raises(ClientError, match="NoSuch"):
            read(Bucket="old")


def test_user_import_fails_if_an_entry_fails(node, folder):
    users = {"ann": {"secretKey": "secret-of-ann", "status": "enabled"}}
    node.adminctl("user", "import", archive(folder, {"iam-assets/users.json": json.dumps(users)}))
    users["ann"]["secretKey"] = "another-secret"
    conflicting = archive(folder, {"iam-assets/users.json": json.dumps(users)})
    done = node.adminctl("--json", "user", "import", conflicting, check=False)
    assert (done.returncode, [entry["outcome"] for entry in json.loads(done.stdout)]) == (1, ["failed"])
    response = send(signed(node, "PUT", "/minio/admin/v3/import-iam", body=conflicting.read_bytes()))
    assert response.status == 400 and b"failed for ann" in response.read()


def test_user_import_rejects_another_kind_of_archive(node, folder):
    done = node.adminctl("user", "import", archive(folder, {"export/iam-assets/users.json": "{}"}), check=False)
    assert done.returncode == 1 and "no users or policies" in done.stderr


def test_dropping_the_events_of_a_misspelt_target_fails(node):
    done = node.adminctl("events", "drop", "typo:webhook", "--yes", check=False)
    assert done.returncode == 1 and "there is no target typo:webhook" in done.stderr


def test_clearing_faults_checks_the_name_of_a_single_node(node):
    done = node.adminctl("cluster", "clear-faults", node.drive(1, 1), check=False)
    assert done.returncode == 1 and "there is no node" in done.stderr
    node.adminctl("cluster", "clear-faults", node.ask("status")["versions"][0]["node"])


def test_a_command_that_a_closed_pipe_stops_fails(node):
    reader, writer = os.pipe()
    os.close(reader)
    command = [BIN / "adminctl", "--endpoint", node.endpoints[0], "drive", "accept", "--restored", "--yes"]
    with os.fdopen(writer) as pipe:
        done = subprocess.run(
            command, env=os.environ | node.login, stdout=pipe, stderr=subprocess.PIPE, timeout=TIMEOUT, check=False
        )
    assert done.returncode == 1 and b"stopped before its end" in done.stderr


def test_scrub_command_fails_if_a_drive_misses_it(node):
    node.adminctl("drive", "offline", node.drive(1, 4))

    def pause():
        done = node.adminctl("scrub", "pause", check=False)
        return "3 of 4 drives" in done.stdout and done

    assert until("the drive should be offline", pause).returncode == 1
    node.adminctl("drive", "online", node.drive(1, 4))
    node.wait_healthy()


def test_wipe_warns_of_a_node_that_it_cannot_reach(folder):
    """A listener with a full backlog drops connection attempts, as a firewall does."""
    (folder / "layout").write_text('{"layout": {"cluster": "0a"}}')
    with socket.create_server(("127.0.0.2", 0), backlog=0) as silent, socket.create_connection(silent.getsockname()):
        address = f"127.0.0.2:{silent.getsockname()[1]}"
        done = run(BIN / "adminctl", "cluster", "wipe", "--volumes", f"http://{address}{folder}", input="", check=False)
    assert f"cannot reach {address}" in done.stderr and (folder / "layout").exists()


def test_mistyped_directory_does_not_replace_an_intact_drive(folder, start):
    port = free_port()

    def serve(last):
        volumes = [folder / name for name in ("d1", "d2", "d3", last)]
        daemon = start("server", "--allow-root-disk", "--address", f"127.0.0.1:{port}", *volumes, env=LOGIN)
        wait_ready(daemon, port)
        return daemon

    serve("d4").stop()
    daemon = serve("e4")
    is_replaced = (folder / "e4/identity").exists
    refusal = f"is still in {folder / 'd4'}"
    until("the node should decide", lambda: is_replaced() or refusal in daemon.output(), details=daemon.output)
    assert not is_replaced()
    (folder / "d4").rename(folder / "retired")
    until("a new drive should be created", is_replaced, details=daemon.output)
