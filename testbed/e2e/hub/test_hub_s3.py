"""Every commit is a complete directory for S3 clients, which cannot damage it."""

import hashlib
import json
import os
import random
import urllib.request
from concurrent.futures import ThreadPoolExecutor, wait
from datetime import UTC, datetime

import pytest
from botocore.exceptions import ClientError
from console import add_user, allow
from harness import ROOT, client, costly, run, shared, until
from support.hub_models import content_hash, content_key, damage, push, put, put_old_commit, read_files
from support.hub_upstream import pull_upstream
from support.model_hub import hub_client
from support.releases import RELEASED_LEVEL
from support.releases import old as old
from support.s3_calls import error_of, read, set_versioning, tag_set
from support.units import MIB

WEIGHTS = random.Random(1).randbytes(MIB)
FIRST = {"README.md": b"first", "empty": b"", "a-b": b"1", "a/b": b"2", "a/c/d+e": b"3", "a0": b"4", "w.bin": WEIGHTS}
SECOND = FIRST | {"README.md": b"second", "copy/w.bin": WEIGHTS}
REFUSED = "InvalidBucketState"
FORCE = ("x-minio-force-delete", "true")


@pytest.fixture(scope="module")
def upstream():
    with pull_upstream() as made:
        yield made


@pytest.fixture(scope="module")
def cluster(upstream):
    with shared(1, 1, env=upstream.settings("pulled/*")) as made:
        made.s3().create_bucket(Bucket="hub")
        yield made


@pytest.fixture(scope="module")
def s3(cluster):
    return cluster.s3()


@pytest.fixture(params=["by-content", "shared"])
def model(request, cluster, folder):
    """The name of a repository with two commits, and the directory of the second."""
    name = f"o/{os.urandom(4).hex()}"
    if request.param == "shared":
        commit = put_old_commit(cluster, name, SECOND, put_old_commit(cluster, name, FIRST))
    else:
        commit = [push(cluster, folder, name, files) for files in (FIRST, SECOND)][-1]
    return name, f"models/{name}/{commit}/"


def entries(s3, operation, size=1000, **arguments):
    """The keys and common prefixes of all pages."""
    found = []
    for page in s3.get_paginator(operation).paginate(Bucket="hub", PaginationConfig={"PageSize": size}, **arguments):
        rows = [it for kind in ("Contents", "Versions", "CommonPrefixes") for it in page.get(kind, [])]
        assert len(rows) <= size
        found += sorted(it.get("Key") or it["Prefix"] for it in rows)
    return found


def load(s3, directory):
    keys = entries(s3, "list_objects_v2", Prefix=directory)
    return {key.removeprefix(directory): read(s3, "hub", key) for key in keys}


def stored_weights(s3, name):
    listed = s3.list_objects_v2(Bucket="hub", Prefix=f"models/{name}/")["Contents"]
    return [it["Key"] for it in listed if it["Size"] == len(WEIGHTS)]


def aws(cluster, *args, check=True):
    keys = {"AWS_ACCESS_KEY_ID": cluster.facts["access_key"], "AWS_SECRET_ACCESS_KEY": cluster.facts["secret_key"]}
    env = os.environ | keys | {"AWS_ENDPOINT_URL": cluster.endpoints[0], "AWS_EC2_METADATA_DISABLED": "true"}
    return run(ROOT / "target/ci-aws/bin/aws", "s3", *args, env=env, check=check)


def test_every_kind_of_read_finds_an_unchanged_file(s3, model):
    _, directory = model
    assert load(s3, directory) == SECOND
    where = {"Bucket": "hub", "Key": f"{directory}w.bin"}
    for listed in s3.list_objects_v2(Bucket="hub", Prefix=directory)["Contents"]:
        head = s3.head_object(Bucket="hub", Key=listed["Key"])
        assert [head[it] for it in ("ContentLength", "ETag", "LastModified")] == [
            listed[it] for it in ("Size", "ETag", "LastModified")
        ]
    etag = s3.head_object(**where)["ETag"]
    assert s3.get_object(**where, Range="bytes=5-9", IfMatch=etag)["Body"].read() == WEIGHTS[5:10]
    assert s3.get_object(**where, PartNumber=1)["Body"].read() == WEIGHTS
    assert error_of(s3.get_object, **where, IfNoneMatch=etag) == "304"
    assert error_of(s3.get_object, **where, IfMatch='"other"') == "PreconditionFailed"
    assert s3.get_object_attributes(**where, ObjectAttributes=["ObjectSize"])["ObjectSize"] == len(WEIGHTS)
    assert s3.get_object_tagging(**where)["TagSet"] == [] and s3.get_object_acl(**where)["Grants"]
    assert urllib.request.urlopen(s3.generate_presigned_url("get_object", where)).read() == WEIGHTS
    assert error_of(s3.get_object, Bucket="hub", Key=f"{directory}absent") == "NoSuchKey"

    target = {"Bucket": "hub", "Key": "copied"}
    s3.copy_object(**target, CopySource=where)
    assert read(s3, "hub", "copied") == WEIGHTS
    target["UploadId"] = s3.create_multipart_upload(**target)["UploadId"]
    part = s3.upload_part_copy(**target, PartNumber=1, CopySource=where, CopySourceRange="bytes=1-3")["CopyPartResult"]
    s3.complete_multipart_upload(**target, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    assert read(s3, "hub", "copied") == WEIGHTS[1:4]


def test_listings_equal_those_of_a_real_directory(cluster, s3, model):
    _, directory = model
    real = f"real/{directory}"
    put(cluster, real[:-1], SECOND)
    shapes = [("", ""), ("/", "/"), ("", "/"), ("/a", "/"), ("/a/", "/"), ("/", "b"), ("/a/c/d+", ""), ("/z", "")]
    for operation, size in [("list_objects", 1), ("list_objects_v2", 2), ("list_object_versions", 3)]:
        for prefix, delimiter in shapes:
            found, expected = (
                entries(s3, operation, size, Prefix=it[:-1] + prefix, Delimiter=delimiter) for it in (directory, real)
            )
            assert [f"real/{it}" for it in found] == expected, (operation, prefix, delimiter)
    assert entries(s3, "list_objects_v2", Prefix=directory, StartAfter=f"{directory}copy") == [
        directory + it for it in ("copy/w.bin", "empty", "w.bin")
    ]


def test_a_repository_shows_its_commits_as_directories_and_stores_no_copies(cluster, s3, folder):
    commits = [push(cluster, folder, "o/tree", FIRST | {"README.md": b"%d" % it}) for it in range(4)]
    commits.append(put_old_commit(cluster, "o/tree", {"old": b"old"}))
    put(cluster, "models/o/tree", {"8": b"a file", "9/plain": b"a directory"})
    names = sorted([f"{it}/" for it in commits] + ["8", "9/"])
    for operation in ("list_objects", "list_objects_v2", "list_object_versions"):
        for size in (1, 2, 1000):
            listed = entries(s3, operation, size, Prefix="models/o/tree/", Delimiter="/")
            assert [it.removeprefix("models/o/tree/") for it in listed if "/." not in it] == names
    directory = f"models/o/tree/{commits[0]}/"
    assert entries(s3, "list_objects_v2", Prefix=directory[:-9], Delimiter="/") == [directory]
    assert stored_weights(s3, "o/tree") == [content_key("o/tree", WEIGHTS)]


def test_permissions_are_those_of_the_named_key(cluster, s3, model):
    name, directory = model
    for key in stored_weights(s3, name):
        s3.put_object_tagging(Bucket="hub", Key=key, Tagging=tag_set(kind="weights"))
    tagged = allow("s3:GetObject", f"hub/{directory}*", Condition={"Null": {"s3:ExistingObjectTag/kind": "false"}})
    statements = [tagged, allow("s3:GetObject", f"hub/{directory}a*"), allow("s3:PutObject", "hub/mine")]
    user = client(cluster.endpoints[0], *add_user(cluster, f"reader-{name[2:]}", *statements))
    assert read(user, "hub", f"{directory}a0") == b"4"
    user.copy_object(Bucket="hub", Key="mine", CopySource=f"hub/{directory}a0")
    assert read(user, "hub", f"{directory}w.bin") == WEIGHTS
    assert error_of(user.get_object, Bucket="hub", Key=f"{directory}empty") == "AccessDenied"
    assert error_of(user.copy_object, Bucket="hub", Key="mine", CopySource=f"hub/{directory}empty") == "AccessDenied"
    assert error_of(user.list_objects_v2, Bucket="hub", Prefix=directory) == "AccessDenied"

    statements = [allow("s3:GetObject", "hub/*"), allow("s3:GetObject", "hub/*.bin", Effect="Deny")]
    hub = hub_client(cluster, add_user(cluster, f"no-weights-{name[2:]}", *statements))
    assert [hub.get(f"{name}/resolve/main/{path}").status for path in ("a0", "w.bin")] == [200, 403]


@pytest.mark.parametrize("rule", ["suffix", "commit", "narrow-allow", "not-resource"])
def test_a_file_is_not_read_by_its_hash_if_all_its_paths_are_refused(cluster, s3, folder, rule):
    name = f"o/{rule}"
    push(cluster, folder / "first", name, {"a.txt": b"open"})
    commit = push(cluster, folder / "second", name, {"a.txt": b"open", "a.bin": b"open", "w.bin": WEIGHTS})
    everything = allow("s3:*", "hub", "hub/*")
    reads = "s3:GetObject s3:GetObjectVersion"
    statements = {
        "suffix": [everything, allow(reads, "hub/*.bin", Effect="Deny")],
        "commit": [everything, allow(reads, f"hub/models/{name}/{commit}/*", Effect="Deny")],
        "narrow-allow": [allow(reads, f"hub/models/{name}/.*", "hub/*.txt"), allow("s3:PutObject", "hub/mine")],
        "not-resource": [allow("s3:*", NotResource="arn:aws:s3:::hub/*.bin")],
    }[rule]
    user = client(cluster.endpoints[0], *add_user(cluster, f"by-hash-{rule}", *statements))
    where = {"Bucket": "hub", "Key": content_key(name, WEIGHTS)}
    target = {"Bucket": "hub", "Key": "mine"}
    assert error_of(user.get_object, **where) == "AccessDenied"
    assert error_of(user.get_object, **where, VersionId="null") == "AccessDenied"
    assert error_of(user.copy_object, **target, CopySource=where) == "AccessDenied"
    upload = user.create_multipart_upload(**target)["UploadId"]
    assert error_of(user.upload_part_copy, **target, UploadId=upload, PartNumber=1, CopySource=where) == "AccessDenied"
    assert user.head_object(**where)["ContentLength"] == len(WEIGHTS)

    assert read(user, "hub", content_key(name, b"open")) == b"open"
    user.copy_object(**target, CopySource=f"hub/{content_key(name, b'open')}")
    unnamed = content_key(name, b"unnamed")
    s3.put_object(Bucket="hub", Key=unnamed, Body=b"unnamed")
    assert read(user, "hub", unnamed) == b"unnamed"

    # An unreadable list may name any file. It stops only those for whom the lists are searched.
    put(cluster, f"models/{name}", {f".commits/{'0' * 40}": b"damaged"})
    assert error_of(user.get_object, Bucket="hub", Key=unnamed) == "AccessDenied"
    statements = [allow(reads, "hub/models/o/*"), allow(reads, "hub/models/other/*.bin", Effect="Deny")]
    mirror = client(cluster.endpoints[0], *add_user(cluster, f"mirror-{rule}", *statements))
    for reader in (s3, mirror):
        assert [read(reader, "hub", key) for key in (where["Key"], unnamed)] == [WEIGHTS, b"unnamed"]


def test_a_read_keeps_its_commit_from_a_prune(cluster, s3, folder):
    oldest, *_ = (push(cluster, folder, "o/used", {"w": b"%d" % it}) for it in range(4))

    def planned():
        read(s3, "hub", f"models/o/used/{oldest}/w")
        plan = cluster.adminctl("hub", "prune", "o/used", "--keep", "1", "--older-than", "0s", "--dry-run", "--json")
        return plan.stdout

    until("the commit that is read should be the one to keep", lambda: oldest not in planned(), details=planned)


def test_a_file_that_is_not_fetched_or_damaged_fails_a_loader(cluster, upstream, s3, folder):
    files = {"config.json": b"{}", "w.bin": WEIGHTS, "other.bin": b"another format"}
    directory = f"models/pulled/m/{upstream.add('pulled/m', files).commit}/"
    assert hub_client(cluster).get("pulled/m/resolve/main/config.json").body == b"{}"
    with pytest.raises(ClientError, match="is not fetched; run `adminctl hub pull pulled/m@"):
        load(s3, directory)
    # A pull selects the directory's files, if those include weights.
    cluster.adminctl("hub", "pull", "pulled/m", "--include", "config.json")
    assert entries(s3, "list_objects_v2", Prefix=directory) == [directory + it for it in sorted(files)]
    cluster.adminctl("hub", "pull", "pulled/m", "--exclude", "other.bin")
    assert load(s3, directory) == {"config.json": b"{}", "w.bin": WEIGHTS}
    cluster.adminctl("hub", "pull", "pulled/m")
    assert load(s3, directory) == files

    directory = f"models/o/damaged/{push(cluster, folder, 'o/damaged', FIRST)}/"
    for body in (WEIGHTS[::-1], None):
        damage(cluster, content_key("o/damaged", WEIGHTS), body)
        with pytest.raises(ClientError, match="adminctl hub verify --repair o/damaged"):
            load(s3, directory)
    s3.put_object(Bucket="hub", Key=content_key("o/damaged", WEIGHTS), Body=WEIGHTS)
    assert load(s3, directory) == FIRST


def test_a_partial_pull_of_an_earlier_release_lists_only_its_stored_files(cluster, s3):
    stored = {"README.md": b"shared", "a/config.json": b"{}", "w.bin": WEIGHTS}
    files = stored | {"a/other.bin": b"another format", "onnx/w.onnx": b"a third format"}
    listed = {path: {"size": len(body), "oid": content_hash(body)} for path, body in files.items()}
    base = put_old_commit(cluster, "o/partial", {"README.md": b"shared"})
    etag = s3.head_object(Bucket="hub", Key=f"models/o/partial/{base}/README.md")["ETag"]
    listed["README.md"] |= {"directory": base, "etag": etag}
    directory = f"models/o/partial/{'a' * 40}/"
    put(cluster, directory[:-1], {path: stored[path] for path in ("a/config.json", "w.bin")})
    document = {"version": 2, "files": listed, "on_demand": True}
    put(cluster, "models/o/partial/.commits", {"a" * 40: json.dumps(document).encode()})
    assert load(s3, directory) == stored
    for prefix, names in [("", ["README.md", "a/", "w.bin"]), ("a/", ["a/config.json"]), ("onnx/", [])]:
        found = entries(s3, "list_objects", 1, Prefix=directory + prefix, Delimiter="/")
        assert found == [directory + it for it in names]


def test_writes_and_deletes_do_not_damage_a_commit(cluster, s3, model):
    name, directory = model
    stored = stored_weights(s3, name)
    for key in (stored[0], f"{directory}w.bin", f"{directory}new"):
        where = {"Bucket": "hub", "Key": key}
        with pytest.raises(ClientError, match=f"adminctl hub remove {name}@"):
            s3.put_object(**where, Body=b"other")
        assert error_of(s3.create_multipart_upload, **where) == REFUSED
        assert error_of(s3.copy_object, **where, CopySource=f"hub/{directory}a0") == REFUSED
    for key in (stored[0], f"{directory}w.bin"):
        with pytest.raises(ClientError, match=f"adminctl hub remove {name}@"):
            s3.delete_object(Bucket="hub", Key=key)
    put(cluster, f"models/{name}", {"notes": b"mine"})
    keys = [*stored, f"models/{name}/notes"]
    done = s3.delete_objects(Bucket="hub", Delete={"Objects": [{"Key": it} for it in keys]})
    assert [it["Key"] for it in done["Errors"]] == stored and len(done["Deleted"]) == 1

    forcing = cluster.s3()
    forcing.meta.events.register("before-sign.s3.*", lambda request, **_: request.headers.add_header(*FORCE))
    for prefix in (directory[:-1], stored[0].rsplit("/", 1)[0]):
        assert error_of(forcing.delete_object, Bucket="hub", Key=prefix) == REFUSED
    assert load(s3, directory) == SECOND == hub_client(cluster).files(name)
    forcing.delete_object(Bucket="hub", Key=f"models/{name}")
    assert entries(s3, "list_objects_v2", Prefix=f"models/{name}/") == []


@costly
def test_a_mirror_restores_a_repository_that_s3_tools_have_deleted(cluster, s3, model, folder):
    name, directory = model
    url = f"s3://hub/models/{name}/"
    copies = len(stored_weights(s3, name))
    aws(cluster, "sync", url, folder / "mirror")
    assert list(read_files(folder / "mirror").values()).count(WEIGHTS) == copies
    aws(cluster, "rm", "--recursive", url)
    assert entries(s3, "list_objects_v2", Prefix=f"models/{name}/") == []
    aws(cluster, "sync", folder / "mirror", url)
    assert load(s3, directory) == SECOND == hub_client(cluster).files(name)


@pytest.mark.long("it needs the previous release")
@pytest.mark.skipif(RELEASED_LEVEL > 7, reason="only release 0.5 has `materialize`")
def test_the_previous_adminctl_materializes_and_prunes_without_damage(cluster, s3, old):
    """It must not take a file that the view shows for a copy that is stored in the commit's directory."""
    commit = put_old_commit(cluster, "o/earlier", SECOND, put_old_commit(cluster, "o/earlier", FIRST))
    command = [old.with_name("adminctl"), "--endpoint", cluster.endpoints[0], "hub"]
    for args in (["materialize"], ["prune", "--keep", "0", "--older-than", "0s", "--yes"], ["verify"]):
        run(*command, *args, "o/earlier", env=os.environ | cluster.login)
    assert {it.split("/")[3] for it in stored_weights(s3, "o/earlier")} == {commit}
    assert load(s3, f"models/o/earlier/{commit}/") == SECOND


def test_a_lifecycle_rule_takes_only_what_no_commit_needs(cluster, s3, folder):
    older, new = (push(cluster, folder, "o/aging", files) for files in (FIRST, SECOND))
    put(cluster, "models/o/aging", {".private": b"", f".files/{'0' * 40}": b"unused"})

    def expire(*prefixes):
        rule = {"Status": "Enabled", "Expiration": {"Date": datetime(2020, 1, 1, tzinfo=UTC)}}
        rules = [rule | {"ID": f"rule{it}", "Filter": {"Prefix": f"models/o/aging/{it}"}} for it in prefixes]
        s3.put_bucket_lifecycle_configuration(Bucket="hub", LifecycleConfiguration={"Rules": rules})
        job = cluster.ask("jobs", "lifecycle", "hub", "--now")["id"]
        until("the job should end", lambda: cluster.ask("jobs", "show", job)["state"] == "done")
        s3.delete_bucket_lifecycle(Bucket="hub")
        return entries(s3, "list_objects_v2", Prefix="models/o/aging/")

    left = expire(".files/", ".private")
    assert "models/o/aging/.private" in left and f"models/o/aging/.files/{'0' * 40}" not in left
    assert load(s3, f"models/o/aging/{older}/") == FIRST
    # One pass each would take the tag, the list and the files.
    for _ in range(3):
        expire("")
    assert hub_client(cluster).files("o/aging") == SECOND
    assert [load(s3, f"models/o/aging/{it}/") for it in (older, new)] == [FIRST, SECOND]


def test_a_file_that_a_running_push_holds_is_kept(cluster, s3):
    key = content_key("o/held", WEIGHTS)
    hold = f".locks/{'a' * 40}.0"
    s3.put_object(Bucket="hub", Key=key, Body=WEIGHTS)
    put(cluster, "models/o/held", {hold: json.dumps([key.removeprefix("models/o/held/")]).encode()})
    # The push may be older than the sweep, and then does not wait for it.
    put(cluster, "models/o/held", {".locks/sweep.0": b""})
    assert error_of(s3.delete_object, Bucket="hub", Key=key) == REFUSED
    for lock in (".locks/sweep.0", hold):
        s3.delete_object(Bucket="hub", Key=f"models/o/held/{lock}")
    s3.delete_object(Bucket="hub", Key=key)
    assert entries(s3, "list_objects_v2", Prefix="models/o/held/") == []


def test_a_push_that_reuses_a_file_during_its_deletion_is_whole(cluster, s3, folder):
    push(cluster, folder, "o/raced", {"needed": b"needed"})
    s3.put_object(Bucket="hub", Key=content_key("o/raced", b"unused"), Body=b"unused")
    # Looking up the refused keys keeps the node busy between its check of the first key and its deletion.
    keys = [{"Key": content_key("o/raced", it)} for it in [b"unused"] + [b"needed"] * 999]
    hub = hub_client(cluster, write=True)
    line = json.dumps({"key": "file", "value": {"path": "reused", "content": "unused"}})
    with ThreadPoolExecutor() as pool:
        deleting = pool.submit(s3.delete_objects, Bucket="hub", Delete={"Objects": keys})
        wait([deleting], timeout=0.1)
        assert hub.request("POST", "api/models/o/raced/commit/main", body=line).status == 200
        assert len(deleting.result()["Errors"]) >= 999
    assert hub.files("o/raced") == {"needed": b"needed", "reused": b"unused"}
    assert entries(s3, "list_objects_v2", Prefix="models/o/raced/.locks/") == []


def test_files_are_deleted_from_a_bucket_that_is_too_full_for_a_lock(cluster, s3):
    put(cluster, "models/o/full/.files", {digit * 40: b"unused" for digit in "0123"})
    first, *keys = entries(s3, "list_objects_v2", Prefix="models/o/full/")
    cluster.adminctl("bucket", "quota", "set", "hub", cluster.ask("bucket", "usage")[0]["bytes"] - 10)
    try:
        s3.delete_object(Bucket="hub", Key=first)
        assert "Errors" not in s3.delete_objects(Bucket="hub", Delete={"Objects": [{"Key": it} for it in keys]})
    finally:
        cluster.adminctl("bucket", "quota", "clear", "hub")
    assert entries(s3, "list_objects_v2", Prefix="models/o/full/") == []


def test_s3_writes_leave_the_quota_that_a_push_has_staged_data_in(cluster, s3, folder):
    directory = f"models/o/staged/{push(cluster, folder, 'o/staged', {'w': WEIGHTS})}/"
    hub = hub_client(cluster, write=True)
    batch = {"operation": "upload", "objects": [{"oid": hashlib.sha256(bytes(MIB)).hexdigest(), "size": MIB}]}
    reply = hub.request("POST", "o/staged.git/info/lfs/objects/batch", body=json.dumps(batch))
    part_url = json.loads(reply.body)["objects"][0]["actions"]["upload"]["header"]["1"]
    assert hub.request("PUT", part_url.removeprefix(hub.node), body=bytes(MIB)).status == 200
    where = {"Bucket": "hub", "Key": "beside-a-push"}
    upload = where | {"UploadId": s3.create_multipart_upload(**where)["UploadId"]}
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=WEIGHTS)["ETag"]}]
    exceeded = "XMinioAdminBucketQuotaExceeded"

    cluster.adminctl("bucket", "quota", "set", "hub", cluster.ask("bucket", "usage")[0]["bytes"] + MIB // 2)
    try:
        # A node admits writes by a count that is up to a second old, and an earlier test may have caused one.
        def is_refused():
            try:
                s3.put_object(**where, Body=WEIGHTS)
            except ClientError as error:
                return error.response["Error"]["Code"] == exceeded
            s3.delete_object(**where)
            return False

        until("the write should be refused", is_refused)
        assert error_of(s3.copy_object, **where, CopySource=f"hub/{directory}w") == exceeded
        assert error_of(s3.complete_multipart_upload, **upload, MultipartUpload={"Parts": parts}) == exceeded
        s3.put_object(**where, Body=b"fits")
        for piece in s3.list_multipart_uploads(Bucket="hub", Prefix="models/o/staged/")["Uploads"]:
            s3.abort_multipart_upload(Bucket="hub", Key=piece["Key"], UploadId=piece["UploadId"])
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    finally:
        cluster.adminctl("bucket", "quota", "clear", "hub")


def test_only_the_current_version_of_a_file_is_needed(upstream, folder):
    with shared(1, 1, env=upstream.settings()) as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="hub")
        set_versioning(s3, "hub")
        where = {"Bucket": "hub", "Key": content_key("o/m", WEIGHTS)}
        older = s3.put_object(**where, Body=b"wrong")["VersionId"]
        directory = f"models/o/m/{push(cluster, folder, 'o/m', FIRST)}/"
        (version,) = s3.list_object_versions(Bucket="hub", Prefix=f"{directory}w.bin")["Versions"]
        assert read(s3, "hub", version["Key"], VersionId=version["VersionId"]) == WEIGHTS
        assert error_of(s3.delete_object, **where, VersionId=version["VersionId"]) == REFUSED
        s3.delete_object(**where, VersionId=older)
        # This deletes lists and files with one request.
        versions = s3.list_object_versions(Bucket="hub")
        rows = versions["Versions"] + versions.get("DeleteMarkers", [])
        everything = [{"Key": it["Key"], "VersionId": it["VersionId"]} for it in rows]
        assert "Errors" not in s3.delete_objects(Bucket="hub", Delete={"Objects": everything})
        s3.delete_bucket(Bucket="hub")
