"""`adminctl hub import`, `push`, `list`, `tag` and `remove`. The bucket uses SSE-KMS, whose ETags are not hashes."""

import base64
import json
import os
import random
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import BIN, TIMEOUT, free_port, shared, until
from huggingface_hub import HfApi
from support.hub_models import content_hash, content_key, damage
from support.model_hub import COMMIT, SETTINGS, hub_client, running_upstream, write_files

FILES = {"config.json": b"{}", "empty": b"", "onnx/model.bin": b"onnx", "model.bin": b"weights" * 1000}
XET_V2 = {"path": "w", "size": 9, "oid": "1" * 40, "xetHash": "2" * 64}
TWO_PARTS = random.Random(1).randbytes(17 << 20)


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1, env=SETTINGS | {"HOLDFAST_KMS_KEY": "main:" + base64.b64encode(os.urandom(32)).decode()}) as made:
        assert made.ask("hub", "list") == []
        made.s3().create_bucket(Bucket="hub")
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "main"}}
        made.s3().put_bucket_encryption(Bucket="hub", ServerSideEncryptionConfiguration={"Rules": [rule]})
        yield made


@pytest.fixture(scope="module")
def hub(cluster):
    return hub_client(cluster)


@pytest.fixture
def upstream():
    with running_upstream(FILES) as made:
        yield made


def imported(cluster, upstream, *args):
    return cluster.ask("hub", "import", "--from", upstream.url, *args)


def refused(cluster, *args):
    done = cluster.adminctl("hub", *args, check=False)
    assert done.returncode in (1, 2), done
    return done.stderr


def keys(cluster, prefix):
    objects = cluster.s3().list_objects_v2(Bucket="hub", Prefix=prefix).get("Contents", [])
    return [it["Key"].removeprefix(prefix) for it in objects]


def uploads(cluster, name):
    return cluster.s3().list_multipart_uploads(Bucket="hub", Prefix=f"models/{name}/").get("Uploads", [])


def respond(*reply):
    return lambda handler: handler.reply(*reply)


def test_an_import_outlasts_rate_limits_and_broken_connections(cluster, hub, upstream, monkeypatch):
    monkeypatch.setenv("SOURCE_HF_TOKEN", "hf_gated")
    upstream.faults = {
        "/revision/main": [respond(429, b"", {"Retry-After": "0"}), respond(429, b"", {"RateLimit": '"api";r=0;t=0'})],
        "/blobs/model.bin": [respond(200, b"weights", {"Content-Length": "7000"})],
        # The second response ignores the range.
        "/blobs/onnx/model.bin": [respond(200, b"on", {"Content-Length": "4"}), respond(200, b"onnx")],
    }
    assert imported(cluster, upstream, "o/rough")["commit"] == COMMIT
    assert hub.files("o/rough") == FILES
    ranges = [headers["Range"] for path, headers in upstream.requests if path == "/blobs/model.bin"]
    assert ranges == ["bytes=0-6999", "bytes=7-6999"]
    tokens = {(f"http://{headers['Host']}", headers["Authorization"]) for _, headers in upstream.requests}
    assert tokens == {(upstream.url, "Bearer hf_gated"), (upstream.cdn_url, None)}
    stored = cluster.s3().get_object(Bucket="hub", Key=f"models/o/rough/{COMMIT}/model.bin")
    assert (stored["ServerSideEncryption"], stored["Body"].read()) == ("aws:kms", FILES["model.bin"])
    assert imported(cluster, upstream, "o/rough")["copied_bytes"] == 0


@pytest.mark.parametrize(
    ("path", "reply", "message"),
    [
        ("/blobs/config.json", (200, b"[]"), "has the hash"),
        ("/blobs/onnx/model.bin", (200, b"ONNX"), "has the hash"),
        ("/blobs/config.json", (200, b"{"), "size"),
        ("/blobs/config.json", (200, b"{} "), "size"),
        ("config.json", (403, b"", {"X-Error-Code": "GatedRepo"}), "SOURCE_HF_TOKEN"),
        ("config.json", (429, b"", {"Retry-After": "0"}), "429"),
        ("config.json", (302, b"", {"Location": "config.json"}), "too many times"),
        ("config.json", (302, b"", {"Location": "data:,x"}), "invalid or insecure"),
        ("/revision/main", (200, b"<html>"), "--from"),
        ("/revision/main", (200, b'{"sha": "../other"}'), "--from"),
        ("/revision/main", (200, b'{"sha": "%s"}' % (b"a" * 64)), "SHA-256 commit IDs"),
        (f"/tree/{COMMIT}", (200, json.dumps([XET_V2]).encode()), "Xet V2"),
        (f"/tree/{COMMIT}", (200, b"[]", {"Link": '</?cursor=1>; rel="next"'}), "--from"),
        (f"/tree/{COMMIT}", (200, b'[{"path": "w", "size": 1, "oid": "***"}]'), "no valid size or hash"),
    ],
)
def test_a_failed_import_publishes_nothing(cluster, hub, upstream, monkeypatch, path, reply, message):
    monkeypatch.setenv("HF_TOKEN", hub.token)
    name = f"failed/{os.urandom(4).hex()}"
    upstream.faults[path] = [respond(*reply)] * 20
    assert message in refused(cluster, "import", "--from", upstream.url, name)
    for revision in ("main", COMMIT):
        assert hub.get(f"{name}/resolve/{revision}/empty").error == (404, "RepoNotFound")
    assert not any(headers["Authorization"] for _, headers in upstream.requests)


def test_a_corrupt_large_file_leaves_no_object_and_no_upload(cluster, upstream):
    upstream.files = {"large.bin": TWO_PARTS}
    upstream.faults["/blobs/large.bin"] = [respond(200, TWO_PARTS[::-1])]
    assert "has the hash" in refused(cluster, "import", "--from", upstream.url, "o/corrupt")
    assert keys(cluster, "models/o/corrupt/") == uploads(cluster, "o/corrupt") == []


def test_a_path_cannot_leave_its_repository(cluster, upstream):
    before = keys(cluster, "")
    git = (".git/config", "a/.GIT/hooks/x", ".git", ".git. /config", "GIT~1/config", ".g\u200cit/config")
    for path in ("../.refs/main", "a/../../b", "/abs", "a//b", "..\\b", "C:/b", "a\nb", "", "x" * 900, *git):
        upstream.files = FILES | {path: b"x"}
        assert "unsafe" in refused(cluster, "import", "--from", upstream.url, "o/paths")
    assert keys(cluster, "") == before


def test_a_killed_import_is_continued_and_cleaned_up(cluster, hub, upstream):
    killed = threading.Event()

    def stall(handler):
        handler.reply(200, TWO_PARTS[:-1], {"Content-Length": str(len(TWO_PARTS))})
        killed.wait(3 * TIMEOUT)

    upstream.files["large.bin"] = TWO_PARTS
    upstream.faults["/blobs/large.bin"] = [stall]
    command = [BIN / "adminctl", "--endpoint", hub.node, "hub", "import", "--from", upstream.url, "o/killed"]
    prefix = "models/o/killed/.files/"

    def hashes(files):
        return sorted(content_hash(content, path.endswith(".bin")) for path, content in files.items())

    with subprocess.Popen(command, env=os.environ | cluster.login) as process:
        try:
            until("it should stall", lambda: uploads(cluster, "o/killed") and keys(cluster, prefix) == hashes(FILES))
        finally:
            process.kill()
            killed.set()
    assert [it["kind"] for it in cluster.ask("hub", "list", "o/killed")] == ["incomplete"]
    result = imported(cluster, upstream, "o/killed", "--exclude", "onnx/")
    assert (result["commit"], result["copied_bytes"]) == (COMMIT, len(TWO_PARTS))
    del upstream.files["onnx/model.bin"]
    assert hub.files("o/killed") == upstream.files
    assert {it["revision"]: it["files"] for it in cluster.ask("hub", "list", "o/killed")} == {COMMIT: 4, ".files": 1}
    cluster.adminctl("hub", "remove", "o/killed@.files", "--yes")
    assert (keys(cluster, prefix), uploads(cluster, "o/killed")) == (hashes(upstream.files), [])


def test_a_slower_import_does_not_break_the_commit_of_a_faster_one(cluster, hub, upstream):
    published = threading.Event()
    upstream.faults["/blobs/config.json"] = [lambda it: published.wait(3 * TIMEOUT) and it.reply(200, b"{}")]
    with ThreadPoolExecutor() as pool:
        slower = pool.submit(imported, cluster, upstream, "o/twice")
        until("the first import should wait", lambda: not upstream.faults["/blobs/config.json"])
        imported(cluster, upstream, "o/twice")
        published.set()
        assert slower.result()["commit"] == COMMIT
    assert hub.files("o/twice") == FILES


def test_other_patterns_get_another_commit(cluster, hub, upstream):
    assert imported(cluster, upstream, "o/some", "--include", "*.json")["commit"] == COMMIT
    assert imported(cluster, upstream, "o/some")["commit"] != COMMIT
    assert (hub.files("o/some", COMMIT), hub.files("o/some")) == ({"config.json": b"{}"}, FILES)
    cluster.adminctl("hub", "remove", "o/some", "--yes")
    assert hub.get(f"api/models/o/some/tree/{COMMIT}").error == (404, "RepoNotFound")
    assert imported(cluster, upstream, "o/some")["commit"] != COMMIT
    cluster.adminctl("hub", "remove", "--forget", f"o/some@{COMMIT}")
    assert imported(cluster, upstream, f"o/some@{COMMIT}")["tag"] is None
    assert hub.files("o/some", COMMIT) == FILES


def test_an_edited_commit_is_refused_until_it_is_imported_again(cluster, hub, upstream):
    imported(cluster, upstream, "o/edited")
    damage(cluster, content_key("o/edited", b"{}"), b"[]")
    damage(cluster, content_key("o/edited", b""))
    codes = [hub.get(f"o/edited/resolve/{COMMIT}/{path}").error[1] for path in ("config.json", "empty", "notes")]
    assert codes == ["RevisionNotFound", "RevisionNotFound", "EntryNotFound"]
    assert imported(cluster, upstream, "o/edited")["copied_bytes"] == 2
    assert hub.get(f"o/edited/resolve/{COMMIT}/config.json").body == b"{}"
    assert hub.files("o/edited") == FILES


def test_the_revision_head_means_main(cluster, hub, upstream):
    imported(cluster, upstream, "o/head@HEAD")
    cluster.adminctl("hub", "tag", "o/head@HEAD", "v1")
    assert [it["tags"] for it in cluster.ask("hub", "list", "o/head")] == [["main", "v1"]]
    assert hub.files("o/head") == FILES


def test_push_tag_and_remove(cluster, hub, folder):
    model = write_files(folder / "model", {"config.json": b"1", "large": TWO_PARTS, ".git/config": b"private"})
    (model / "link").symlink_to("config.json")
    first = cluster.ask("hub", "push", model, "o/own")["commit"]
    api = HfApi(hub.endpoint, hub.token)
    api.snapshot_download("o/own", cache_dir=folder / "cache")
    verified = api.verify_repo_checksums("o/own", cache_dir=folder / "cache")
    assert (verified.checked_count, verified.mismatches) == (3, [])
    cluster.adminctl("hub", "tag", "o/own", "release/1")
    second = cluster.ask("hub", "push", model, "o/own", "--exclude", "l*")["commit"]
    listed = {it["revision"]: (it["tags"], it["bytes"]) for it in cluster.ask("hub", "list", "o/own")}
    assert listed == {first: (["release/1"], len(TWO_PARTS) + 2), second: (["main"], 1)}
    assert api.model_info("o/own", revision="release/1").sha == first

    cluster.adminctl("hub", "remove", "o/own@main")
    assert hub.get("api/models/o/own").error == (404, "RevisionNotFound")
    assert "--yes" in refused(cluster, "remove", f"o/own@{first}")
    cluster.adminctl("hub", "remove", f"o/own@{first}", "--yes")
    assert hub.get(f"o/own/resolve/{first}/link").error == (404, "RevisionNotFound")
    assert keys(cluster, "models/o/own/") == [
        f".commits/{second}",
        f".files/{content_hash(b'1')}",
        f".untagged/{second}",
    ]


def test_a_push_leaves_out_hidden_files_that_clients_do_not_read(cluster, hub, folder):
    needed = dict.fromkeys(["config.json", ".gitattributes", "state/.metadata", "array/.zarray"], b"1")
    hidden = dict.fromkeys([".env", "a/.env.local", ".aws/credentials"], b"2")
    write_files(folder, needed | hidden | {"a/.GIT/config": b"3"})
    done = cluster.adminctl("hub", "push", folder, "o/hidden")
    assert hub.files("o/hidden") == needed
    assert all(f"left out {path}" in done.stderr for path in (".env", "a/.env.local", ".aws", "a/.GIT"))
    cluster.adminctl("hub", "push", folder, "o/hidden", "--hidden", "*")
    assert hub.files("o/hidden") == needed | hidden


def test_a_push_leaves_out_links_to_parent_directories(cluster, hub, folder):
    write_files(folder, {"model/config.json": b"1", "private.json": b"2"})
    (folder / "model/up").symlink_to("..")
    done = cluster.adminctl("hub", "push", folder / "model", "o/loop", "--include", "*.json")
    assert hub.files("o/loop") == {"config.json": b"1"}
    assert "left out up" in done.stderr


def test_an_encrypted_plain_directory_is_served(cluster, hub):
    cluster.s3().put_object(Bucket="hub", Key="models/o/plain/main/w", Body=b"1")
    assert hub.files("o/plain") == {"w": b"1"}


def test_wrong_arguments_are_explained(cluster, upstream, folder):
    assert "no files" in refused(cluster, "push", folder, "o/m")
    assert "cannot read" in refused(cluster, "push", folder / "none", "o/m")
    os.mkfifo(folder / "pipe")
    assert "not a regular file" in refused(cluster, "push", folder, "o/m")
    assert "expected ORG/NAME" in refused(cluster, "push", folder, "../m")
    assert "selects no file" in refused(cluster, "import", "--from", upstream.url, "o/m", "--include", "*.typo")
    assert "cannot reach" in refused(cluster, "import", "--from", f"http://127.0.0.1:{free_port()}", "o/m")
    assert "no repository" in refused(cluster, "list", "o/m")
    assert "hub list" in refused(cluster, "tag", "o/m", "v1")
    assert "hub list" in refused(cluster, "remove", "o/m", "--yes")
    assert "duration" in refused(cluster, "token", "--expires-in", "never")
