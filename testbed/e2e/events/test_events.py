"""Bucket notifications with webhooks: rules, formats, targets, `mc watch`, and failures."""

import json
import os
import re
import shlex
import socket
import subprocess
import sys
import urllib.request

import pytest
from botocore.exceptions import ClientError
from event_targets import Webhook, key_of, serving, set_rule
from harness import BIN, ROOT, Cluster, client, costly, free_port, run, shared, until, wait_ready
from minio_server import MC
from support.mc import mc_env

AWKWARD = 'in/a b+c/é"<&>\\%2F\n.txt'
PUT = "s3:ObjectCreated:Put"
needs_mc = pytest.mark.skipif(not MC, reason="mc is not installed")


@pytest.fixture(scope="module")
def nodes():
    with shared(2, 2) as made:
        yield made


@pytest.fixture
def hook():
    with Webhook() as made:
        yield made


def prepare(cluster, name, hook, *settings, **bucket):
    cluster.adminctl("events", "set", f"{name}:webhook", f"endpoint={hook.url}", *settings)
    cluster.s3().create_bucket(Bucket=name, **bucket)
    return cluster.s3(2)


def state(cluster, name):
    return next(target for target in cluster.ask("events", "status") if target["name"] == f"{name}:webhook")


def test_each_operation_has_its_event_in_minios_format(nodes, hook):
    s3 = prepare(nodes, "all", hook, "auth_token=open-sesame", ObjectLockEnabledForBucket=True)
    events = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectAccessed:Get"]
    set_rule(s3, "all", "all:webhook", *events, prefix="in/", suffix=".txt")
    at = {"Bucket": "all", "Key": AWKWARD}
    for ignored in ("out/a.txt", "in/a.jpg"):
        s3.put_object(Bucket="all", Key=ignored)
    put = s3.put_object(**at, Body=b"hi", Metadata={"camera-id": "7"})
    with pytest.raises(ClientError):
        s3.put_object(Bucket="all", Key="in/refused.txt", IfMatch="0" * 32)
    s3.get_object(**at)["Body"].read()
    s3.head_object(**at)
    s3.put_object_tagging(**at, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    s3.delete_object_tagging(**at)
    s3.put_object_legal_hold(**at, LegalHold={"Status": "OFF"})
    s3.copy_object(Bucket="all", Key="in/copy.txt", CopySource=at)
    upload = at | {"UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    s3.delete_objects(Bucket="all", Delete={"Objects": [{"Key": "in/copy.txt"}]})
    s3.delete_object(**at, VersionId=put["VersionId"])
    form = s3.generate_presigned_post(**at)
    parts = [f'name="{name}"\r\n\r\n{value}' for name, value in form["fields"].items()]
    parts.append('name="file"; filename="f"\r\n\r\nx')
    body = "".join(f"--cut\r\nContent-Disposition: form-data; {part}\r\n" for part in parts) + "--cut--\r\n"
    headers = {"Content-Type": "multipart/form-data; boundary=cut"}
    urllib.request.urlopen(urllib.request.Request(form["url"], body.encode(), headers)).close()
    created = ["Put", "Post", "PutTagging", "DeleteTagging", "PutLegalHold", "CompleteMultipartUpload"]
    names = [*(f"s3:ObjectCreated:{name}" for name in created), "s3:ObjectAccessed:Get", "s3:ObjectRemoved:Delete"]
    of_copy = {(name, "in/copy.txt") for name in ("s3:ObjectCreated:Copy", "s3:ObjectRemoved:DeleteMarkerCreated")}
    hook.expect({(name, AWKWARD) for name in names} | of_copy)

    message = next(message for message in hook.messages if message["EventName"] == PUT)
    [record] = message["Records"]
    assert (message["Key"], record["eventSource"]) == (f"all/{AWKWARD}", "minio:s3")
    assert record["userIdentity"]["principalId"] == nodes.facts["access_key"]
    assert record["responseElements"]["x-amz-request-id"] == put["ResponseMetadata"]["RequestId"]
    assert re.fullmatch("[0-9A-F]+", record["s3"]["object"].pop("sequencer"))
    assert record["s3"]["object"] == {
        "key": "in%2Fa+b%2Bc%2F%C3%A9%22%3C%26%3E%5C%252F%0A.txt",
        "size": 2,
        "eTag": put["ETag"].strip('"'),
        "contentType": "binary/octet-stream",
        "userMetadata": {"X-Amz-Meta-Camera-Id": "7", "content-type": "binary/octet-stream"},
        "versionId": put["VersionId"],
    }
    assert hook.authorization == "Bearer open-sesame"


def test_lifecycle_and_tags_have_s3s_names_in_its_format(hook):
    with shared(2, 2, scale="1/28800") as cluster:
        s3 = prepare(cluster, "aws", hook, "format=aws")
        set_rule(s3, "aws", "aws:webhook", "s3:ObjectCreated:*", "s3:ObjectTagging:*", "s3:LifecycleExpiration:*")
        s3.put_object(Bucket="aws", Key="a b/c")
        s3.delete_object_tagging(Bucket="aws", Key="a b/c")
        rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
        s3.put_bucket_lifecycle_configuration(Bucket="aws", LifecycleConfiguration={"Rules": [rule]})
        hook.expect(
            {(name, "a b/c") for name in ("ObjectCreated:Put", "ObjectTagging:Delete", "LifecycleExpiration:Delete")}
        )
    [record] = hook.messages[0].pop("Records")
    assert (hook.messages[0], record["eventSource"], record["s3"]["object"]["key"]) == ({}, "aws:s3", "a+b/c")


def test_invalid_rules_and_settings_are_refused(nodes, hook):
    s3 = prepare(nodes, "only", hook, "buckets=only", "auth_token=open-sesame")
    s3.create_bucket(Bucket="other")
    for bucket, *rule in [("only", "none:webhook"), ("other", "only:webhook"), ("only", "only:webhook", "s3:Put")]:
        with pytest.raises(ClientError, match="InvalidArgument"):
            set_rule(s3, bucket, *rule)
    moved = nodes.adminctl("events", "set", "only:webhook", f"endpoint={hook.url}/new", check=False)
    assert "needs auth_token again" in moved.stderr


@costly
@needs_mc
def test_mc_manages_targets_and_rules(nodes, hook, folder):
    def mc(*args, check=True):
        return run(MC, *args, env=mc_env(nodes, folder), check=check, cwd=folder).stdout

    arn = "arn:minio:sqs::bymc:webhook"
    done = mc("admin", "config", "set", "store", "notify_webhook:bymc", f"endpoint={hook.url}", "auth_token=Basic c2U=")
    assert "restart" not in done
    assert mc("admin", "config", "get", "store", "notify_webhook:bymc").strip() == (
        f"notify_webhook:bymc endpoint={hook.url}"
    )
    assert "auth_token" in mc("admin", "config", "set", "store", "notify_webhook")
    assert arn in json.loads(mc("admin", "info", "--json", "store"))["info"]["sqsARN"]
    mc("mb", "store/bymc")
    mc("event", "add", "store/bymc", arn, "--prefix", "a", "--event", "put,delete,ilm,replica,scanner")
    assert json.loads(mc("event", "ls", "--json", "store/bymc"))["prefix"] == "a"
    mc("admin", "cluster", "bucket", "export", "store/bymc")
    mc("event", "rm", "store/bymc", "--force")
    assert mc("event", "ls", "store/bymc").strip() == ""
    mc("admin", "cluster", "bucket", "import", "store/bymc", next(folder.rglob("*.zip")))
    nodes.s3(2).put_object(Bucket="bymc", Key="a")
    hook.expect({(PUT, "a")})
    assert hook.authorization == "Basic c2U="
    mc("admin", "config", "reset", "store", "notify_webhook:bymc")
    assert "bymc" not in mc("admin", "config", "get", "store", "notify_webhook")


@needs_mc
def test_mc_watch_shows_other_nodes_until_the_permission_is_gone(nodes, folder):
    s3 = nodes.s3(2)
    s3.create_bucket(Bucket="watched")
    (folder / "password").write_text("password-of-ann")
    nodes.adminctl("user", "add", "ann", "--password-file", folder / "password", "--policy", "readwrite")
    env = mc_env(nodes, folder, keys="ann:password-of-ann")
    output = folder / "watch"
    with output.open("w") as file:
        watch = subprocess.Popen([MC, "watch", "--json", "--prefix", "a", "store/watched"], env=env, stdout=file)
    try:

        def is_shown():
            for key in ("ignored", "a b+c"):
                s3.put_object(Bucket="watched", Key=key)
            return "watched/a b+c" in output.read_text()

        until("the upload should be shown", is_shown, details=output.read_text)
        s3.delete_object(Bucket="watched", Key="a b+c")
        until("the deletion should be shown", lambda: "s3:ObjectRemoved:Delete" in output.read_text())
        assert "ignored" not in output.read_text()
        nodes.adminctl("user", "disable", "ann")
        until("the watch should fail", lambda: '"error"' in output.read_text(), details=output.read_text)
    finally:
        watch.kill()
        watch.wait()


@needs_mc
def test_the_manuals_example_runs_a_job(nodes, folder):
    page = (ROOT / "docs/notifications.md").read_text()
    script, commands = re.findall(r"```\w+\n(.*?)```", page, re.S)[:2]
    (folder / "jobs.py").write_text(script)
    (folder / "cat.jpg").write_text("meow")
    port = free_port()
    env = mc_env(nodes, folder) | {"HOLDFAST_ENDPOINT": nodes.endpoints[0]}
    with serving([sys.executable, folder / "jobs.py", port], port, folder / "log"):
        for line in commands.replace("8080", str(port)).splitlines():
            program, *args = shlex.split(line)
            run({"mc": MC, "adminctl": BIN / "adminctl"}[program], *args, env=env, cwd=folder)
        until("the job should run", lambda: "processing photos/cat.jpg" in (folder / "log").read_text())


@pytest.mark.long("the engine's tests have a slow target in virtual time")
def test_a_slow_webhook_gets_each_event_once(nodes, hook):
    s3 = prepare(nodes, "slow", hook)
    set_rule(s3, "slow", "slow:webhook")
    hook.delay = 16
    keys = [f"{number:02}" for number in range(20)]
    for key in keys:
        s3.put_object(Bucket="slow", Key=key)
    hook.expect({(PUT, key) for key in keys})
    until("no event should wait", lambda: state(nodes, "slow")["waiting"] == 0)
    assert sorted(map(key_of, hook.messages)) == keys


def test_a_hanging_target_and_a_rejected_event_delay_nothing_else(nodes, hook):
    s3 = prepare(nodes, "mixed", hook)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        nodes.adminctl("events", "set", "hangs:webhook", f"endpoint=http://127.0.0.1:{silent.getsockname()[1]}/")
        rules = [{"QueueArn": f"arn:minio:sqs::{name}:webhook", "Events": [PUT]} for name in ("hangs", "mixed")]
        s3.put_bucket_notification_configuration(
            Bucket="mixed", NotificationConfiguration={"QueueConfigurations": rules}
        )
        keys = ["poison", *map(str, range(20))]
        for key in keys:
            s3.put_object(Bucket="mixed", Key=key)
        hook.expect({(PUT, key) for key in keys[1:]})
        until("only the rejected event should wait", lambda: state(nodes, "mixed")["waiting"] == 1)
        assert state(nodes, "hangs")["waiting"] >= len(keys)

    def problems():
        return nodes.adminctl("status", "problems", check=False).stdout

    until("a failing target should be named", lambda: "cannot deliver events to target" in problems(), details=problems)
    assert 'holdfast_events_failed_total{target="mixed:webhook"}' in nodes.adminctl("metrics", "show").stdout
    unconfirmed = nodes.adminctl("events", "drop", "hangs:webhook", check=False)
    assert unconfirmed.returncode == 1 and all(f"not sent: mixed/{key}\n" in unconfirmed.stderr for key in keys)
    for name in ("hangs", "mixed"):

        def is_dropped(name=name):
            nodes.adminctl("events", "drop", f"{name}:webhook", "--yes")
            return state(nodes, name)["waiting"] == 0

        until("the backlog should be gone", is_dropped)


def test_events_survive_kill_9_and_a_lost_node_while_the_target_is_down(folder, hook):
    env = {"MINIO_NOTIFY_WEBHOOK_ENABLE_env": "on", "MINIO_NOTIFY_WEBHOOK_ENDPOINT_env": hook.url}
    # A target with invalid settings does not stop a node either.
    env["MINIO_NOTIFY_KAFKA_ENABLE"] = "on"
    hook.status = 503
    cluster = Cluster(folder, 4, 1, env=env)
    try:
        cluster.s3().create_bucket(Bucket="kept")
        set_rule(cluster.s3(), "kept", "env:webhook", PUT, "s3:ObjectRemoved:*")
        keys = [f"{node}/{number}" for node in range(1, 5) for number in range(5)]
        for node in range(1, 5):
            s3 = cluster.s3(node)
            for key in keys[5 * node - 5 : 5 * node]:
                s3.put_object(Bucket="kept", Key=key)
        cluster.s3(4).delete_object(Bucket="kept", Key="1/0")
        cluster.wait_healthy()
        for node in range(1, 4):
            cluster.fault("kill-node", node)
            cluster.fault("start-node", node)
            cluster.wait_healthy()
        cluster.fault("kill-node", 4)
        assert "brokers is missing" in cluster.adminctl("events", "status").stdout
        hook.status = 200
        hook.expect({(PUT, key) for key in keys} | {("s3:ObjectRemoved:Delete", "1/0")})
        of_key = [message for message in hook.messages if key_of(message) == "1/0"]
        assert max(of_key, key=lambda it: it["Records"][0]["s3"]["object"]["sequencer"])["EventName"] != PUT
        until("the backlog should be empty", lambda: state(cluster, "env")["waiting"] == 0)
    finally:
        cluster.down()


def test_a_stored_target_is_encrypted_and_follows_a_new_cluster_secret(start, folder, hook):
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    root = {"HOLDFAST_ROOT_USER": "root", "HOLDFAST_ROOT_PASSWORD": "root-password"}
    (folder / "drive").mkdir()

    def run_node(secret, **more):
        env = root | {"HOLDFAST_CLUSTER_SECRET": secret * 32} | more
        daemon = start("server", "--allow-root-disk", "--address", f"127.0.0.1:{port}", folder / "drive", env=env)
        wait_ready(daemon, port)
        return daemon

    def events(*args):
        return run(BIN / "adminctl", "--endpoint", url, "events", *args, env=os.environ | root).stdout

    daemon = run_node("a")
    (folder / "token").write_text("open-sesame\n")
    events("set", "kept:webhook", f"endpoint={hook.url}", "--from-file", f"auth_token={folder / 'token'}")
    daemon.stop()
    for text, status in [("kept:webhook", 0), ("open-sesame", 1)]:
        assert run("grep", "-rqaF", text, folder / "drive", check=False).returncode == status
    daemon = run_node("b")
    assert "another cluster secret" in events("status")
    daemon.stop()
    daemon = run_node("b", HOLDFAST_CLUSTER_SECRET_OLD="a" * 32)
    assert "another cluster secret" not in events("status")
    daemon.stop()
    run_node("b")
    s3 = client(url, *root.values())
    s3.create_bucket(Bucket="kept")
    set_rule(s3, "kept", "kept:webhook")
    s3.put_object(Bucket="kept", Key="a")
    hook.expect({(PUT, "a")})
    assert hook.authorization == "Bearer open-sesame"


@needs_mc
def test_mc_mirror_follows_a_bucket(nodes, folder):
    s3 = nodes.s3(2)
    s3.create_bucket(Bucket="mirrored")
    s3.put_object(Bucket="mirrored", Key="first")
    (folder / "copy").mkdir()
    command = [MC, "mirror", "--quiet", "--watch", "store/mirrored", folder / "copy"]
    mirror = subprocess.Popen(command, env=mc_env(nodes, folder))
    try:
        until("the old object should be copied", (folder / "copy/first").exists)

        def is_copied():
            s3.put_object(Bucket="mirrored", Key="a b+c", Body=b"x")
            return (folder / "copy/a b+c").exists()

        until("the new object should be copied", is_copied)
    finally:
        mirror.kill()
        mirror.wait()


@needs_mc
def test_mc_watch_shows_new_and_deleted_buckets(nodes, folder):
    s3, output = nodes.s3(2), folder / "watch"
    command = [MC, "watch", "--json", "--events", "bucket-creation,bucket-removal", "store"]
    with output.open("w") as file:
        watch = subprocess.Popen(command, env=mc_env(nodes, folder), stdout=file)
    try:

        def is_shown():
            s3.create_bucket(Bucket="brief")
            s3.delete_bucket(Bucket="brief")
            return all(name in output.read_text() for name in ("s3:BucketCreated:*", "s3:BucketRemoved:*"))

        until("both should be shown", is_shown, details=output.read_text)
    finally:
        watch.kill()
        watch.wait()
