"""Versions move to a tier on another Holdfast, are read from there, and come back."""

import json
import os
from datetime import UTC, datetime, timedelta

import pytest
from botocore.exceptions import ClientError
from event_targets import Webhook, set_rule
from harness import client, shared, until
from objects import put_in_parts
from support.replication import create_versioned, replicate, versions, wait_equal
from support.s3_calls import error_of, read, tag_set, write
from support.sse import MODES, SETTINGS, SSE_C
from support.tiers import (
    SIZE_MIN,
    TierServer,
    add_tier,
    move_all,
    run_lifecycle,
    set_transitions,
    storage_classes,
    tier_command,
    tier_view,
    transitions,
)

BODY = os.urandom(600_000)
long = pytest.mark.long("CI moves, reads, restores and recalls objects in this module")


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1, tls=True, env=SETTINGS) as made:
        yield made


@pytest.fixture(scope="module")
def remote():
    with shared(1, 1) as made:
        yield made


@pytest.fixture(scope="module")
def server(remote):
    return TierServer.of(remote)


@pytest.fixture(scope="module")
def s3(cluster):
    return cluster.s3()


@pytest.fixture(scope="module")
def warm(cluster, server):
    """The remote bucket of the tier WARM."""
    return add_tier(cluster, server, name="WARM")[1]


def described(s3, **version):
    head = s3.head_object(**version, ChecksumMode="ENABLED")
    del head["ResponseMetadata"]
    return head


def restored(s3, **version):
    return 'ongoing-request="false", expiry-date=' in s3.head_object(**version)["Restore"]


def test_a_moved_version_differs_only_in_its_storage_class_and_comes_back(cluster, server, s3):
    tier, remote_bucket = add_tier(cluster, server)
    s3.create_bucket(Bucket="kept", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": datetime.now(UTC) + timedelta(days=1)}
    old = s3.put_object(Bucket="kept", Key="a", Body=BODY, Tagging="a=1", Metadata={"m": "1"}, **lock)["VersionId"]
    write(s3, "kept", "a", BODY[:SIZE_MIN])
    write(s3, "kept", "small", BODY[: SIZE_MIN - 1])
    at = {"Bucket": "kept", "Key": "a", "VersionId": old}
    before = described(s3, **at), versions(s3, "kept")
    assert error_of(s3.restore_object, **at, RestoreRequest={"Days": 1}) == "InvalidObjectState"

    move_all(cluster, "kept", tier)
    assert storage_classes(s3, "kept") == [("a", tier), ("a", tier), ("small", "STANDARD")]
    assert (described(s3, **at), versions(s3, "kept")) == (before[0] | {"StorageClass": tier}, before[1])
    assert s3.get_object_attributes(**at, ObjectAttributes=["StorageClass"])["StorageClass"] == tier
    assert len(server.bodies(remote_bucket)) == 2
    assert read(s3, "kept", "a", VersionId=old) == BODY
    assert read(s3, "kept", "a", VersionId=old, Range="bytes=262000-530000") == BODY[262_000:530_001]
    assert error_of(s3.delete_object, **at) == "AccessDenied"
    s3.put_object_tagging(**at, Tagging=tag_set(b="2"))

    def restore():
        return s3.restore_object(**at, RestoreRequest={"Days": 2})["ResponseMetadata"]["HTTPStatusCode"]

    assert restore() == 202
    until("the version should be restored", lambda: restored(s3, **at))
    assert restore() == 200

    assert "bucket kept name tier" in cluster.adminctl("tier", "remove", tier, check=False).stderr
    s3.delete_bucket_lifecycle(Bucket="kept")
    assert "recall" in cluster.adminctl("tier", "remove", tier, "--abandon", check=False).stderr
    assert "is back" in cluster.adminctl("tier", "recall", tier).stdout
    cluster.adminctl("tier", "remove", tier)
    for key in server.bodies(remote_bucket):
        server.s3.delete_object(Bucket=remote_bucket, Key=key)
    assert (described(s3, **at), versions(s3, "kept")) == before
    assert (read(s3, "kept", "a", VersionId=old), read(s3, "kept", "a")) == (BODY, BODY[:SIZE_MIN])
    assert s3.get_object_tagging(**at)["TagSet"] == tag_set(b="2")["TagSet"]
    refused = error_of(s3.put_bucket_lifecycle_configuration, Bucket="kept", LifecycleConfiguration=transitions(tier))
    assert refused == "InvalidStorageClass"


def test_a_lost_remote_object_gives_503_and_a_problem(cluster, server, s3):
    tier, remote_bucket = add_tier(cluster, server)
    s3.create_bucket(Bucket="lost")
    s3.put_object(Bucket="lost", Key="a", Body=BODY)
    move_all(cluster, "lost", tier)
    [key] = server.bodies(remote_bucket)
    elsewhere = tier_command(cluster, server.keys, "edit", tier, f"{server.url}/{server.new_bucket()}", check=False)
    assert key in elsewhere.stderr and "copy the tier's data" in elsewhere.stderr
    server.s3.delete_object(Bucket=remote_bucket, Key=key)
    with pytest.raises(ClientError, match=f"ServiceUnavailable.*{tier}"):
        read(s3, "lost", "a")
    until("status should name it", lambda: "tier-objects-lost" in json.dumps(cluster.ask("status")))
    assert key in cluster.adminctl("tier", "list").stdout


@long
def test_encrypted_and_multipart_objects_are_read_copied_and_restored(cluster, server, s3, warm):
    s3.create_bucket(Bucket="kinds")
    for mode, options in MODES.items():
        s3.put_object(Bucket="kinds", Key=mode, Body=BODY, **options)
    parts = [os.urandom((5 << 20) + 1), BODY]
    encryption = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    s3.put_bucket_encryption(Bucket="kinds", ServerSideEncryptionConfiguration=encryption)
    put_in_parts(s3, "kinds", "parts", parts)
    others = server.bodies(warm)
    move_all(cluster, "kinds", "WARM")
    own = [key for key in server.bodies(warm) if key not in others]
    assert {it["StorageClass"] for it in s3.list_objects_v2(Bucket="kinds")["Contents"]} == {"WARM"}
    stored = [read(server.s3, warm, key) for key in own]
    assert (len(stored), sum(BODY[:1000] in body for body in stored)) == (5, 1), "only `plain` is in the clear"

    def assert_readable():
        for mode in MODES:
            key = SSE_C if mode == "customer" else {}
            assert read(s3, "kinds", mode, **key) == BODY
            assert read(s3, "kinds", mode, Range="bytes=-70000", **key) == BODY[-70_000:]
        assert read(s3, "kinds", "parts") == b"".join(parts)
        assert read(s3, "kinds", "parts", PartNumber=2) == BODY
        assert read(s3, "kinds", "parts", Range=f"bytes={5 << 20}-{(5 << 20) + 1}") == parts[0][-1:] + BODY[:1]

    assert_readable()
    s3.copy_object(Bucket="kinds", Key="copy", CopySource="kinds/kms")
    assert read(s3, "kinds", "copy") == BODY and "StorageClass" not in s3.head_object(Bucket="kinds", Key="copy")
    for key in [*MODES, "parts"]:
        s3.restore_object(Bucket="kinds", Key=key, RestoreRequest={"Days": 1})
    for key in [*MODES, "parts"]:
        at = {"Bucket": "kinds", "Key": key} | (SSE_C if key == "customer" else {})
        until("the object should be restored", lambda at=at: restored(s3, **at))
    for key in own:
        server.s3.delete_object(Bucket=warm, Key=key)
    assert_readable()


@long
def test_rules_select_by_tag_and_age_and_send_events(cluster, s3, warm):
    s3.create_bucket(Bucket="chosen")
    for key, tags in {"tagged": "cold=yes", "plain": "", "young/a": ""}.items():
        s3.put_object(Bucket="chosen", Key=key, Body=BODY, Tagging=tags)
    rules = [
        {"Filter": {"Tag": {"Key": "cold", "Value": "yes"}}, "Transitions": [{"Days": 0, "StorageClass": "WARM"}]},
        {"Filter": {"Prefix": "young/"}, "Transitions": [{"Days": 1, "StorageClass": "WARM"}]},
    ]
    rules = [rule | {"ID": str(number), "Status": "Enabled"} for number, rule in enumerate(rules)]
    with Webhook() as hook:
        cluster.adminctl("events", "set", "ilm:webhook", f"endpoint={hook.url}")
        set_rule(s3, "chosen", "ilm:webhook", "s3:ObjectTransition:*", "s3:ObjectRestore:*")
        s3.put_bucket_lifecycle_configuration(Bucket="chosen", LifecycleConfiguration={"Rules": rules})
        assert s3.get_bucket_lifecycle_configuration(Bucket="chosen")["Rules"] == rules
        run_lifecycle(cluster, "chosen")
        assert storage_classes(s3, "chosen") == [("plain", "STANDARD"), ("tagged", "WARM"), ("young/a", "STANDARD")]
        s3.restore_object(Bucket="chosen", Key="tagged", RestoreRequest={"Days": 1})
        names = ["s3:ObjectTransition:Complete", "s3:ObjectRestore:Post", "s3:ObjectRestore:Completed"]
        hook.expect({(name, "tagged") for name in names})
        assert {message["Records"][0]["s3"]["object"]["size"] for message in hook.messages} == {len(BODY)}


@long
def test_restores_and_tier_commands_need_their_permissions(cluster, s3, warm, folder):
    s3.create_bucket(Bucket="guarded")
    s3.put_object(Bucket="guarded", Key="a", Body=BODY)
    move_all(cluster, "guarded", "WARM")
    statements = [{"actions": ["s3:GetObject"], "resources": ["arn:aws:s3:::*"]}, {"actions": ["admin:ListTier"]}]
    user = {"accessKey": "reader", "secretKey": "a-long-secret", "policy": "look"}
    (folder / "file").write_text(
        json.dumps({"policies": [{"name": "look", "statements": statements}], "users": [user]})
    )
    cluster.adminctl("apply", folder / "file")
    reader = client(cluster.endpoints[0], "reader", "a-long-secret", ca=cluster.facts["ca"])
    assert read(reader, "guarded", "a") == BODY
    assert error_of(reader.restore_object, Bucket="guarded", Key="a", RestoreRequest={"Days": 1}) == "AccessDenied"
    login = ["--user", "reader", "--password", "a-long-secret"]
    listing = cluster.adminctl(*login, "--json", "tier", "list").stdout
    assert "WARM" in listing and "secret" not in listing
    for command in ("edit", "recall", "resume", "remove"):
        assert "admin:SetTier" in cluster.adminctl(*login, "tier", command, "WARM", check=False).stderr
    for request, code in [({"Days": 0}, "InvalidArgument"), ({"Type": "SELECT"}, "NotImplemented")]:
        assert error_of(s3.restore_object, Bucket="guarded", Key="a", RestoreRequest=request) == code
    assert error_of(s3.restore_object, Bucket="guarded", Key="b", RestoreRequest={"Days": 1}) == "NoSuchKey"


@long
def test_unsuitable_tiers_are_refused(cluster, server, warm):
    create_versioned(server.s3, "versioned")
    server.s3.create_bucket(Bucket="expiring")
    rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 400}}
    server.s3.put_bucket_lifecycle_configuration(Bucket="expiring", LifecycleConfiguration={"Rules": [rule]})
    for name, path, keys, message in [
        ("NEW", "/versioned", server.keys, "version"),
        ("NEW", "/expiring", server.keys, "lifecycle"),
        ("NEW", "/missing", server.keys, "NoSuchBucket"),
        ("NEW", "", server.keys, "not of the form"),
        ("NEW", f"/{warm}", (server.keys[0], "a-wrong-secret"), "SignatureDoesNotMatch"),
        ("WARM", f"/{warm}", server.keys, "already exists"),
        ("new", f"/{warm}", server.keys, "capital"),
        ("STANDARD", f"/{warm}", server.keys, "STANDARD"),
    ]:
        assert message in tier_command(cluster, keys, "add", name, server.url + path, check=False).stderr, message
    with_password = server.url.replace("//", "//hot:hidden@") + f"/{warm}"
    refusal = tier_command(cluster, server.keys, "add", "NEW", with_password, check=False).stderr
    assert "not of the form" in refusal and "hidden" not in refusal
    assert not tier_view(cluster, "NEW")
    elsewhere = server.url.replace("127.0.0.1", "localhost")
    assert "secret key" in cluster.adminctl("tier", "edit", "WARM", f"{elsewhere}/{warm}", check=False).stderr
    cluster.adminctl("tier", "edit", "WARM", "--keep-days", 30)
    assert tier_view(cluster, "WARM")["settings"]["keep_days"] == 30


@long
def test_a_provisioning_file_adds_a_tier_with_its_rules(cluster, remote, server, s3, folder):
    def apply(*options, check=True, **file):
        (folder / "file").write_text(json.dumps(file))
        return cluster.adminctl("--json", "apply", folder / "file", *options, check=check)

    def changes(*options, **file):
        return [f"{it['subject']}: {it['action']}" for it in json.loads(apply(*options, **file).stdout)["changes"]]

    def set_secret(secret):
        user = {"accessKey": "hot", "secretKey": secret, "policy": "readwrite"}
        (folder / "remote").write_text(json.dumps({"users": [user]}))
        remote.adminctl("apply", folder / "remote")
        return {"name": "FILED", "url": url, "accessKey": "hot", "secretKey": secret}

    url = f"{server.url}/{server.new_bucket()}/site-a"
    tier = set_secret("the-first-secret")
    buckets = [{"name": "filed", "lifecycle": transitions("FILED")}]
    assert "there is no tier FILED" in apply(buckets=buckets, check=False).stderr
    assert changes("--dry-run", tiers=[tier], buckets=buckets)[0] == "tier FILED: create"
    assert not tier_view(cluster, "FILED")
    assert changes(tiers=[tier], buckets=buckets)[:2] == ["tier FILED: create", "bucket filed: create"]
    assert changes(tiers=[tier], buckets=buckets) == []
    assert changes(tiers=[set_secret("the-second-secret")], buckets=buckets) == ["tier FILED: set settings"]
    s3.put_object(Bucket="filed", Key="a", Body=BODY)
    run_lifecycle(cluster, "filed")
    assert storage_classes(s3, "filed") == [("a", "FILED")]


@long
def test_a_replica_gets_the_bytes_of_moved_versions(cluster, remote, server, s3, warm):
    for side in (s3, server.s3):
        create_versioned(side, "copied")
    old = s3.put_object(Bucket="copied", Key="a", Body=BODY, ServerSideEncryption="AES256")["VersionId"]
    write(s3, "copied", "a", BODY[::-1])
    move_all(cluster, "copied", "WARM")
    replicate(cluster, remote, "copied")
    wait_equal(s3, server.s3, "copied")
    assert storage_classes(s3, "copied") == [("a", "WARM")] * 2
    assert storage_classes(server.s3, "copied") == [("a", "STANDARD")] * 2
    assert (read(server.s3, "copied", "a", VersionId=old), read(server.s3, "copied", "a")) == (BODY, BODY[::-1])
    cluster.adminctl("replicate", "verify", "copied")


@long
def test_a_resumed_tier_takes_its_versions_again(cluster, server, s3):
    tier, _ = add_tier(cluster, server)
    s3.create_bucket(Bucket="again")
    s3.put_object(Bucket="again", Key="a", Body=BODY)
    move_all(cluster, "again", tier)
    cluster.adminctl("tier", "recall", tier)
    set_transitions(s3, "again", tier)
    assert not run_lifecycle(cluster, "again")["progress"]["findings"]
    assert storage_classes(s3, "again") == [("a", "STANDARD")]
    cluster.adminctl("tier", "resume", tier)
    move_all(cluster, "again", tier)
    assert (storage_classes(s3, "again"), read(s3, "again", "a")) == ([("a", tier)], BODY)
