"""Adding, watching and removing the destinations of replication, with adminctl and the console."""

import json
import os
import re
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from console import add_user, allow, console_url, expect
from harness import BIN, ROOT, client, costly, free_port, run, shared, until, wait_ready
from support.metrics import scrape
from support.replication import (
    Pair,
    add_destination,
    create_versioned,
    replicate,
    root_keys,
    status,
    versions,
    wait_replicated,
    with_keys,
)


def refusal(source, bucket, url, keys, *arguments, command="add"):
    """The error of a command, which must have stored nothing and shown no secret."""
    done = with_keys(source, keys, "replicate", command, bucket, url, *arguments, check=False)
    assert done.returncode != 0 and keys[1] not in done.stderr, done
    assert source.ask("replicate", "list", bucket) == []
    return done.stderr


def rules(source, bucket):
    return source.s3().get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]["Rules"]


def block(pair, bucket):
    """Makes the destination refuse all changes."""
    pair.destination.adminctl("replicate", "allow", bucket, root_keys(pair.destination)[0], "--revoke")


class WebPage(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(b"<html>private</html>")


def test_the_policy_in_the_manual_is_enough(pair):
    source, destination = pair
    bucket = pair.new_bucket(ObjectLockEnabledForBucket=True)
    [policy] = re.findall(r"```json\n(.*?)```", (ROOT / "docs/replication.md").read_text(), re.S)
    keys = add_user(destination, "replicator", *json.loads(policy.replace("photos", bucket))["Statement"])
    s3 = source.s3()
    old = s3.put_object(Bucket=bucket, Key="old", Body=b"old")
    destination.adminctl("replicate", "allow", bucket, "replicator")
    assert destination.ask("replicate", "allow", bucket) == ["replicator"]
    assert add_destination(source, bucket, f"{destination.endpoints[0]}/{bucket}", keys)["kind"] == "holdfast"
    s3.put_object(Bucket=bucket, Key="large", Body=bytes(9 << 20), Tagging="a=b", ObjectLockLegalHoldStatus="ON")
    wait_replicated(source, bucket)
    assert len(versions(destination.s3(), bucket)) == 2
    s3.put_object_tagging(Bucket=bucket, Key="large", Tagging={"TagSet": []})
    s3.delete_object(Bucket=bucket, Key="large")
    s3.delete_object(Bucket=bucket, Key="old", VersionId=old["VersionId"])
    wait_replicated(source, bucket)
    source.adminctl("replicate", "verify", bucket, "--content")

    stored = b"".join(file.read_bytes() for file in source.dir.rglob("*") if file.is_file())
    assert b'"access_key":"replicator"' in stored and keys[1].encode() not in stored
    assert keys[1] not in json.dumps(source.ask("replicate", "list"))


@pytest.mark.parametrize("command", ["add", "mirror"])
def test_a_wrong_url_key_or_bucket_is_refused_with_its_cause(pair, command):
    source, destination = pair
    bucket = pair.new_bucket()
    keys = root_keys(destination)
    reader = add_user(destination, f"reader-{command}", allow("s3:Get* s3:List*", "*"))
    url = f"{destination.endpoints[0]}/{bucket}"
    own_alias = source.endpoints[0].replace("127.0.0.1", "localhost")
    with socket.socket() as closed, ThreadingHTTPServer(("127.0.0.1", 0), WebPage) as web:
        closed.bind(("127.0.0.1", 0))
        threading.Thread(target=web.serve_forever, args=(0.02,), daemon=True).start()
        for cause, *arguments in [
            ("does not exist; create it", url + "-missing", keys),
            ("the secret key is wrong", url, (keys[0], "another-secret")),
            ("does not know the access key", url, ("nobody", keys[1])),
            ("the key needs s3:", url, reader),
            ("the source bucket itself", f"{own_alias}/{bucket}", root_keys(source)),
            ("Connection refused", f"http://127.0.0.1:{closed.getsockname()[1]}/{bucket}", keys),
            ("does not respond like S3", f"http://127.0.0.1:{web.server_port}/{bucket}", keys),
            ("TLS", url.replace("http:", "https:"), keys),
            ("not of the form", destination.endpoints[0], keys),
            ("only a mirror" if command == "add" else "each directory", url + "/../prefix", keys),
            ("not of the form", url.replace("http:", "ftp:"), keys),
            ("must not contain credentials", url.replace("://", f"://{keys[0]}:{keys[1]}@"), keys),
            ("bandwidth must be at least", url, keys, "--bandwidth", "100"),
            ("no destination with ID", url, keys, "--id", "0123"),
        ]:
            assert cause in refusal(source, bucket, *arguments, command=command)
        web.shutdown()
    for cluster in pair:
        assert versions(cluster.s3(), bucket) == []
        assert "Uploads" not in cluster.s3().list_multipart_uploads(Bucket=bucket)


def test_buckets_that_do_not_fit_are_refused(pair):
    source, destination = pair
    bucket = pair.new_bucket()
    keys = root_keys(destination)
    url = f"{destination.endpoints[0]}/{bucket}"
    assert "adminctl replicate allow" in refusal(source, bucket, url, keys)
    assert "not an enabled user" in destination.adminctl("replicate", "allow", bucket, "typo", check=False).stderr
    destination.adminctl("replicate", "allow", bucket, keys[0])
    for cluster in pair:
        cluster.s3().create_bucket(Bucket="plain")
    source.s3().create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    assert "not enabled on bucket plain" in refusal(source, "plain", url, keys)
    assert "not enabled on that bucket" in refusal(source, bucket, f"{destination.endpoints[0]}/plain", keys)
    assert "object lock" in refusal(source, "locked", url, keys)


def test_the_address_guard_applies(pair):
    with shared(1, 1, env={"HOLDFAST_OUTBOUND_ALLOW": "127.0.0.2"}) as guarded:
        bucket = Pair(guarded, pair.destination).new_bucket()
        url = f"{pair.destination.endpoints[0]}/{bucket}"
        assert "HOLDFAST_OUTBOUND_ALLOW" in refusal(guarded, bucket, url, root_keys(pair.destination))


def test_only_operators_manage_destinations(pair):
    bucket = pair.replicated_bucket()
    user, password = add_user(pair.source, "owner", allow("s3:*", "*"))
    url = f"{pair.destination.endpoints[0]}/{bucket}"
    for command, *rest in (["add", url], ["allow", user], ["allow"], ["list"], ["resync"], ["remove", "--yes"]):
        arguments = ["--user", user, "--password", password, "replicate", command, bucket, *rest]
        assert "AccessDenied" in with_keys(pair.source, root_keys(pair.destination), *arguments, check=False).stderr


@pytest.mark.parametrize("command", ["add", "mirror"])
def test_an_operator_cannot_copy_a_bucket_that_they_may_not_read(pair, command):
    bucket = pair.new_bucket()
    keys = root_keys(pair.destination)
    pair.destination.adminctl("replicate", "allow", bucket, keys[0])
    url = f"{pair.destination.endpoints[0]}/{bucket}"
    manage = allow("admin:SetBucketTarget admin:ServerInfo")
    listing = allow("s3:ListBucket", bucket)

    def add_as(name, *statements):
        user, password = add_user(pair.source, f"{name}-{command}", manage, *statements)
        arguments = ["--user", user, "--password", password, "replicate", command, bucket, url]
        return with_keys(pair.source, keys, *arguments, check=False)

    for done in (add_as("operator"), add_as("partial", listing, allow("s3:GetObject", f"{bucket}/public/*"))):
        assert done.returncode and f"s3:GetObject for {bucket}/*" in done.stderr
    assert pair.source.ask("replicate", "list", bucket) == []
    assert add_as("reader", listing, allow("s3:GetObject", f"{bucket}/*")).returncode == 0


@pytest.mark.long("it waits for retries; CI repeats add with the same key")
def test_repeating_add_changes_the_key_and_keeps_the_rest(pair):
    source, destination = pair
    bucket = pair.replicated_bucket("--prefix", "public/", "--bandwidth", "5MiB")
    first = status(source, bucket)
    old_rules = rules(source, bucket)
    block(pair, bucket)
    for key in ("public/a", "private/a"):
        source.s3().put_object(Bucket=bucket, Key=key)
    keys = add_user(destination, "successor", allow("s3:*", "*"))
    destination.adminctl("replicate", "allow", bucket, keys[0])
    url = first["url"].replace("127.0.0.1", "localhost")
    second = add_destination(source, bucket, url, keys)
    assert (second["id"], second["bandwidth"], second["url"]) == (first["id"], 5 << 20, url)
    assert rules(source, bucket) == old_rules
    wait_replicated(source, bucket)
    assert [key for key, *_ in versions(destination.s3(), bucket)] == ["public/a"]
    assert "both a mirror" in with_keys(source, keys, "replicate", "mirror", bucket, url, check=False).stderr


def test_adding_a_recreated_destination_again_refills_it(pair):
    source, destination = pair
    bucket = pair.replicated_bucket()
    version = source.s3().put_object(Bucket=bucket, Key="a")["VersionId"]
    wait_replicated(source, bucket)
    destination.s3().delete_object(Bucket=bucket, Key="a", VersionId=version)
    destination.s3().delete_bucket(Bucket=bucket)
    create_versioned(destination.s3(), bucket)
    replicate(source, destination, bucket)
    wait_replicated(source, bucket)
    assert versions(destination.s3(), bucket) == versions(source.s3(), bucket)


@pytest.mark.long("it waits for retries; CI removes destinations by command")
def test_a_deleted_bucket_sends_its_last_deletes_and_its_successor_nothing(pair):
    source, destination = pair
    bucket = pair.replicated_bucket()
    s3 = source.s3()
    version = s3.put_object(Bucket=bucket, Key="old")["VersionId"]
    wait_replicated(source, bucket)
    block(pair, bucket)
    s3.delete_object(Bucket=bucket, Key="old", VersionId=version)
    s3.delete_bucket(Bucket=bucket)
    create_versioned(s3, bucket)
    s3.put_object(Bucket=bucket, Key="new")
    assert status(source, bucket)["unknown_reason"] == "its source bucket was deleted"
    destination.adminctl("replicate", "allow", bucket, root_keys(destination)[0])
    until("the destination should be removed", lambda: source.ask("replicate", "list", bucket) == [])
    assert versions(destination.s3(), bucket) == []


@costly
def test_a_dead_destination_is_reported_by_every_node_and_can_be_removed():
    with shared(2, 2) as source, shared(1, 1) as destination:
        bucket = Pair(source, destination).replicated_bucket()
        source.s3(2).put_object(Bucket=bucket, Key="sent")
        wait_replicated(source, bucket)
        destination.down()
        source.s3(2).put_object(Bucket=bucket, Key="unsent")
        written = source.s3().head_object(Bucket=bucket, Key="unsent")["LastModified"].timestamp()
        for node in (1, 2):
            until("it should be a problem", lambda n=node: "refused" in str(source.ask("status", node=n)["problems"]))
        assert re.search(r"replicas +recovery point 2.* UTC; waiting changes: [1-9]", source.adminctl("status").stdout)
        assert "last error: " in source.adminctl("replicate", "status").stdout
        view = status(source, bucket)
        assert view["sent"] >= 1 and view["failed"] >= 1 and view["recovery_point_micros"] / 1e6 < written + 30

        def metrics():
            return scrape(source)[1] + scrape(source, node=2)[1]

        label = f'{{destination="{view["id"]}"}}'
        assert re.search(re.escape(f"holdfast_replication_waiting{label}") + " [1-9]", metrics())
        assert metrics().count(f"holdfast_replication_lag_seconds{label}") == 1 and bucket not in metrics()

        unconfirmed = source.adminctl("replicate", "remove", bucket, check=False).stderr
        assert "--yes" in unconfirmed and f"not sent: {bucket}/" in unconfirmed
        assert re.search("discarded: [1-9]", source.adminctl("replicate", "remove", bucket, "--yes", node=2).stdout)
        assert source.ask("status")["destinations"] == [] and label not in metrics()
        source.s3().put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})


@pytest.mark.long("CI opens the empty page, and reads failures with adminctl")
def test_the_console_shows_failures_and_removes_a_destination(pair, tabs):
    bucket = pair.replicated_bucket()
    wait_replicated(pair.source, bucket)
    tab = tabs(console_url(pair.source.log(1))).sign_in(*root_keys(pair.source))
    tab.open("replication")
    row = tab.page.get_by_role("row").filter(has_text=f"/{bucket} (holdfast)")
    expect(row).to_contain_text("OK")
    pair.source.adminctl("kms", "create", "only-here")
    pair.source.s3().put_object(Bucket=bucket, Key="a", ServerSideEncryption="aws:kms", SSEKMSKeyId="only-here")
    expect(row).to_contain_text("Failing")
    expect(tab.page.get_by_role("row").filter(has_text=f"{bucket}/a")).to_contain_text("only-here")
    assert f"{bucket}/a: " in pair.source.adminctl("replicate", "status").stdout
    tab.check_accessibility()
    row.get_by_role("button", name="Remove").click()
    tab.submit("Remove")
    assert pair.source.ask("replicate", "list", bucket) == []


@pytest.mark.long("CI shows the page without a site")
def test_the_console_shows_both_sites_and_a_standbys_destinations_are_unused(own_pair, pair, tabs):
    primary, standby = own_pair
    bucket = Pair(primary, pair.destination).new_bucket()
    with_keys(primary, root_keys(standby), "site", "add", standby.endpoints[0], "--primary-url", primary.endpoints[0])
    until("the standby should catch up", lambda: standby.ask("status")["site"]["recovery_point_micros"])
    view = replicate(standby, pair.destination, bucket)
    assert (view["is_used"], view["unknown_reason"]) == (False, "this site is the standby")
    for cluster, text in ((primary, "All buckets"), (standby, "Standby")):
        tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
        tab.open("replication")
        expect(tab.page.get_by_role("main")).to_contain_text(text)
        tab.check_accessibility()
    standby.adminctl("replicate", "remove", bucket, "--yes")


@pytest.mark.long("it starts a node four times; CI rotates the secret of notification targets")
def test_a_destinations_key_survives_a_rotation_of_the_cluster_secret(pair, start, folder):
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    root = {"HOLDFAST_ROOT_USER": "root", "HOLDFAST_ROOT_PASSWORD": "root-password"}
    keys = dict(zip(("DESTINATION_ACCESS_KEY", "DESTINATION_SECRET_KEY"), root_keys(pair.destination), strict=True))
    bucket = pair.new_bucket()
    (folder / "drive").mkdir()

    def run_node(secret, **more):
        env = root | {"HOLDFAST_CLUSTER_SECRET": secret * 32} | more
        daemon = start("server", "--allow-root-disk", "--address", f"127.0.0.1:{port}", folder / "drive", env=env)
        wait_ready(daemon, port)
        return daemon

    def command(*args):
        return run(BIN / "adminctl", "--endpoint", url, "replicate", *args, env=os.environ | root | keys).stdout

    daemon = run_node("a")
    client(url, *root.values()).create_bucket(Bucket=bucket)
    command("mirror", bucket, f"{pair.destination.endpoints[0]}/{bucket}")
    for old in ({}, {"HOLDFAST_CLUSTER_SECRET_OLD": "a" * 32}):
        daemon.stop()
        daemon = run_node("b", **old)
        assert ("last error: the destination's key" in command("status")) == (not old)
    daemon.stop()
    run_node("b")
    client(url, *root.values()).put_object(Bucket=bucket, Key="a")
    until("the object should arrive", lambda: versions(pair.destination.s3(), bucket))
