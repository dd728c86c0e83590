"""The model hub as Hugging Face's clients see it: serving and access."""

import json
import os
import random
import re
from pathlib import Path

import pytest
from console import add_user, allow
from harness import costly, free_port, shared, until, wait_ready
from huggingface_hub import HfApi, HfFileSystem, errors
from support.hub_models import download_original, embed, push, put, read_files
from support.model_hub import SETTINGS, HubClient, hub_client

FILES = {"config.json": b"{}", "empty": b"", "a b/ü+%20&#?.txt": b"odd", "a b/c/weights": bytes(range(256)) * 2000}
READ = allow("s3:GetObject s3:ListBucket", "hub", "hub/*")


@pytest.fixture(scope="module")
def cluster():
    with shared(2, 1, env=SETTINGS | {"HOLDFAST_AUDIT_FILE": "audit.jsonl"}) as made:
        made.s3().create_bucket(Bucket="hub")
        yield made


@pytest.fixture(scope="module")
def hub(cluster):
    return hub_client(cluster)


@pytest.mark.parametrize(
    ("kind", "name", "prefix"),
    [("model", "Org/M_1.0", "models/Org/M_1.0"), ("model", "old", "models/_/old"), ("dataset", "o/d", "datasets/o/d")],
)
def test_a_plain_directory_is_a_repository(cluster, hub, folder, kind, name, prefix):
    put(cluster, f"{prefix}/main", FILES | {"marker/": b"", "../outside": b"x", ".git/config": b"x"})
    api = HfApi(hub.endpoint, hub.token)
    assert read_files(api.snapshot_download(name, repo_type=kind, cache_dir=folder)) == FILES
    for path, content in FILES.items():
        assert Path(api.hf_hub_download(name, path, repo_type=kind, cache_dir=folder / "one")).read_bytes() == content
    assert [branch.name for branch in api.list_repo_refs(name, repo_type=kind).branches] == ["main"]
    assert [entry.path for entry in api.list_repo_tree(name, "a b", repo_type=kind)] == ["a b/c", "a b/ü+%20&#?.txt"]
    assert [it.path for it in api.get_paths_info(name, ["a b", "a", "empty"], repo_type=kind)] == ["a b", "empty"]


def test_ranges_through_a_gateway(cluster, hub, folder, start):
    push(cluster, folder, "o/ranges", FILES)
    port = free_port()
    options = ("--address", f"127.0.0.1:{port}", "--nodes", *cluster.endpoints)
    wait_ready(start("gateway", *options, env=cluster.facts["env"] | SETTINGS), port)
    gateway = HubClient(f"http://127.0.0.1:{port}", hub.token)
    files = HfFileSystem(endpoint=gateway.endpoint, token=hub.token)
    assert files.glob("o/ranges/**/w*") == ["o/ranges/a b/c/weights"]
    assert files.cat_file("o/ranges/a b/c/weights", 257, 260) == b"\1\2\3"
    path = "o/ranges/resolve/main/config.json"
    part = gateway.request("GET", path, {"Range": "bytes=1-", "If-Range": gateway.get(path).headers["ETag"]})
    assert (part.status, part.headers["Content-Range"], part.body) == (206, "bytes 1-1/2", b"}")
    assert gateway.request("GET", path, {"Range": "bytes=1-", "If-Range": '"other"'}).body == b"{}"
    assert gateway.request("GET", path, {"Range": "bytes=9-"}).status == 416


def test_a_stored_page_is_only_a_download(cluster, hub):
    cluster.s3().put_object(Bucket="hub", Key="models/o/page/main/a.html", Body=b"<script>", ContentType="text/html")
    headers = hub.get("o/page/resolve/main/a.html").headers
    assert (headers["Content-Type"], headers["X-Content-Type-Options"]) == ("application/octet-stream", "nosniff")


def test_an_overwrite_never_shows_under_the_old_commit(cluster, hub):
    put(cluster, "models/o/edit/main", {"w": b"old"})
    other = hub_client(cluster, node=2)
    first = hub.request("HEAD", "o/edit/resolve/main/w").headers["Location"]
    assert other.get(first).body == b"old"
    put(cluster, "models/o/edit/main", {"w": b"new"})
    second = hub.request("HEAD", "o/edit/resolve/main/w").headers["Location"]
    assert hub.get(second).body == b"new"
    put(cluster, "models/o/edit/main", {"w": b"end", "added": b"1"})
    for node in (hub, other):
        for pinned in (first, second):
            assert node.request("GET", pinned, {"Range": "bytes=1-"}).error == (404, "RevisionNotFound")
        assert node.get(first.removesuffix("w") + "added").error == (404, "EntryNotFound")
        assert node.get("o/edit/resolve/main/added").body == b"1"


def test_a_download_continues_when_its_tag_moves(cluster, hub, folder):
    push(cluster, folder, "o/moving", {"w": b"old"})
    pinned = hub.request("HEAD", "o/moving/resolve/main/w").headers["Location"]
    push(cluster, folder, "o/moving", {"w": b"new"})
    assert hub.request("GET", pinned, {"Range": "bytes=1-"}).body == b"ld"
    assert hub.files("o/moving") == {"w": b"new"}


def test_the_probes_of_the_javascript_client(cluster, hub, folder):
    commit = push(cluster, folder, "o/probed", FILES)
    probe = {"Range": "bytes=0-0"}
    for path, expected in {"config.json": (206, "bytes 0-0/2", b"{"), "empty": (200, "bytes */0", b"")}.items():
        pinned = f"/_hub/o/probed/resolve/{commit}/{path}"
        assert hub.request("HEAD", f"o/probed/raw/main/{path}").headers["Location"] == pinned
        assert hub.request("GET", f"o/probed/resolve/main/{path}", probe).headers["Location"] == pinned
        reply = hub.request("GET", pinned, probe)
        assert (reply.status, reply.headers["Content-Range"], reply.body) == expected
    assert hub.request("HEAD", "o/probed/raw/main/none").error == (404, "EntryNotFound")


def test_a_deep_tree_is_streamed_with_each_entry_once(cluster, hub):
    paths = ["a", "a.b", "a/b", "a/c/d", "a/c/e", "ab/c", "ü/" * 230 + "w", "x/" * 350 + "w"]
    put(cluster, "models/o/deep/main", dict.fromkeys(paths, b""))
    reply = hub.get("api/models/o/deep/tree/main?recursive=true")
    expected = {*paths, *(str(parent) for path in paths for parent in Path(path).parents)} - {"."}
    assert sorted(entry["path"] for entry in json.loads(reply.body)) == sorted(expected)
    assert reply.headers["Transfer-Encoding"] == "chunked"


@pytest.mark.parametrize("etag", ['"a", "b"', '"*"', f'"{"a" * 100}"'], ids=["two", "any", "long"])
def test_a_list_must_have_one_short_etag_for_a_file(cluster, hub, etag):
    document = {"version": 1, "files": {"w": {"size": 1, "oid": "0" * 40, "etag": etag}}}
    put(cluster, "models/o/etags/.commits", {"1" * 40: json.dumps(document)})
    assert hub.get(f"api/models/o/etags/tree/{'1' * 40}").error == (404, "RevisionNotFound")


def test_only_the_start_of_a_tag_is_read(cluster, hub, folder):
    commit = push(cluster, folder, "o/tags", {"w": b"1"})
    put(cluster, "models/o/tags/.refs", {"empty": b"", "long": commit.ljust(100) + "unread"})
    assert hub.get("o/tags/resolve/empty/w").error == (404, "RevisionNotFound")
    assert hub.get("o/tags/resolve/long/w").body == b"1"


def test_a_user_who_may_not_list_is_told_that_the_repository_exists(cluster, folder):
    push(cluster, folder, "o/unlisted", {"w": b"1"})
    user = hub_client(cluster, add_user(cluster, "getter", allow("s3:GetObject", "hub/*")))
    assert user.get("api/models/o/unlisted/auth-check").status == 200
    for revision in ("typo", "0" * 40):
        assert user.get(f"o/unlisted/resolve/{revision}/w").error == (404, "RevisionNotFound")
    assert user.get("api/models/o/none/auth-check").error == (404, "RepoNotFound")


def test_errors_are_those_that_clients_know(cluster, hub, folder):
    push(cluster, folder, "o/errors", {"w": b"1"})
    api = HfApi(hub.endpoint, hub.token)
    for error, name, revision in [
        (errors.RepositoryNotFoundError, "o/none", "main"),
        (errors.RevisionNotFoundError, "o/errors", "refs/pr/1"),
        (errors.RevisionNotFoundError, "o/errors", ".commits"),
        (errors.RevisionNotFoundError, "o/errors", "0" * 40),
        (errors.RemoteEntryNotFoundError, "o/errors", "main"),
    ]:
        with pytest.raises(error):
            api.hf_hub_download(name, "missing", revision=revision, cache_dir=folder)
    upload = hub.hf(folder / "home", "upload", "o/errors", folder / "o/errors", check=False)
    assert upload.returncode and "adminctl hub token --write" in upload.stderr


def test_random_paths_and_damaged_lists_get_clean_errors(cluster, hub, folder):
    commit = push(cluster, folder, "o/fuzz", {"w": b"1"})
    put(cluster, "models/o/fuzz", {"dir/w": b"1", "secret": b"SECRET"})
    chance = random.Random(58)
    starts = ["", "api/models", "api/models/o/fuzz", "api/models/o/fuzz/tree", "o/fuzz/resolve", "o/fuzz/resolve/dir"]
    words = [
        "",
        commit,
        "x" * 2000,
        *re.split(" ", "main dir w secret .. ..%2F %00 %ff % %C3%BC .refs refs paths-info"),
    ]
    for _ in range(400):
        path = "/".join([chance.choice(starts), *chance.choices(words, k=chance.randrange(4))])
        reply = hub.request(chance.choice(["GET", "HEAD", "POST"]), path)
        assert reply.status < 500 and b"SECRET" not in reply.body, path
    s3 = cluster.s3()
    key = f"models/o/fuzz/.commits/{commit}"
    intact = s3.get_object(Bucket="hub", Key=key)["Body"].read()
    cut = [intact[:at] + b'"' + intact[at:] for at in chance.sample(range(len(intact)), 20)]
    for damaged in [intact.replace(b'"w"', b'"../secret"'), intact.replace(b'"version":3', b'"version":4'), *cut]:
        s3.put_object(Bucket="hub", Key=key, Body=damaged)
        assert hub.get("api/models/o/fuzz").error == (404, "RevisionNotFound")


def test_policies_apply_to_cached_repositories(cluster, hub, folder):
    push(cluster, folder, "closed/pushed", {"w": b"1"})
    put(cluster, "models/closed/plain/main", {"w": b"1"})
    put(cluster, "models/team/plain/main", {"w": b"1", "denied": b"2"})
    here = {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}
    statements = [
        allow("s3:GetObject", "hub/models/team/*/w", Condition=here),
        allow("s3:ListBucket", "hub", Condition={"StringLike": {"s3:prefix": "models/team/*"}}),
        READ | {"Condition": {"Bool": {"aws:SecureTransport": "true"}}},
    ]
    user = hub_client(cluster, add_user(cluster, "team", *statements))
    assert user.get("team/plain/resolve/main/w").body == b"1"
    assert user.get("team/plain/resolve/main/denied").error == (403, "GatedRepo")
    for name in ("closed/pushed", "closed/plain"):
        for revision in ("main", hub.get(f"{name}/resolve/main/w").headers["X-Repo-Commit"]):
            files = f"{name}/resolve/{revision}"
            for path in (f"{files}/w", f"{files}/none", f"api/models/{name}/tree/{revision}"):
                for caller in (user, HubClient(hub.node, "")):
                    assert caller.request("HEAD", path, {"X-Forwarded-Proto": "https"}).error == (404, "RepoNotFound")


def test_a_public_prefix_needs_no_token(cluster, hub, folder):
    push(cluster, folder, "open/m", {"w": b"1"})
    statement = allow("s3:GetObject", "hub/models/open/*", Principal="*")
    cluster.s3().put_bucket_policy(Bucket="hub", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    for token in ("", "hf_ofAnotherHub"):
        assert HubClient(hub.node, token).files("open/m") == {"w": b"1"}
        assert HubClient(hub.node, token).get("open/m/resolve/main/none").error == (404, "EntryNotFound")


def test_a_token_ends_with_its_time_its_secret_and_its_user(cluster, hub):
    user = hub_client(cluster, add_user(cluster, "leaver", READ))
    created = cluster.ask("accesskey", "create", "leaver")
    key = hub_client(cluster, (created["access_key"], created["secret_key"]))
    brief = HubClient(hub.node, cluster.ask("hub", "token", "--expires-in", "1s")["token"])
    assert HfApi(hub.endpoint, user.token).whoami()["name"] == "leaver"
    cluster.adminctl("user", "set-password", "leaver")
    assert [it.get("api/whoami-v2").status for it in (user, key)] == [401, 200]
    cluster.adminctl("user", "disable", "leaver")
    assert key.get("api/whoami-v2").status == 401
    until("the token should expire", lambda: b"has expired" in brief.get("api/whoami-v2").body)
    assert "SignatureDoesNotMatch" in cluster.adminctl("--password", "wrong", "hub", "token", check=False).stderr


def test_downloads_and_wrong_tokens_are_audited(cluster, folder):
    """Uses node 2, because the log only counts refusals after as many as other tests cause at node 1."""
    commit = push(cluster, folder, "o/audited", {"w": b"1"})
    user = hub_client(cluster, add_user(cluster, "watched", READ), node=2)
    request_id = user.get("o/audited/resolve/main/w").headers["x-amz-request-id"]
    assert HubClient(user.node, user.token + "78").get("api/models/o/audited").status == 401
    log = Path(cluster.facts["nodes"][1]["dir"]) / "audit.jsonl"
    until("both should be logged", lambda: all(it in log.read_text() for it in (request_id, "InvalidAccessKeyId")))
    line = json.loads(next(line for line in log.read_text().splitlines() if request_id in line))
    assert (line["user"], line["action"]) == ("watched", "s3:GetObject")
    assert line["resource"].endswith(f"hub/models/o/audited/{commit}/w")
    assert user.token not in log.read_text() + cluster.log(2)


def test_a_missing_or_wrong_setting_is_explained(start):
    with shared(1, 1) as plain:
        assert "HOLDFAST_HUB_BUCKET" in plain.adminctl("hub", "list", check=False).stderr
        assert b"HOLDFAST_HUB_BUCKET" in HubClient(plain.endpoints[0], "").get("api/models/o/m").body
    daemon = start(env={"HOLDFAST_HUB_BUCKET": "s3://hub", "HOLDFAST_ADDRESS": f"127.0.0.1:{free_port()}"})
    assert daemon.ended() and "HOLDFAST_HUB_BUCKET is s3://hub" in daemon.output()


@costly
def test_an_imported_model_computes_the_same_embedding_with_a_node_stopped(folder):
    """Downloads 24 MB from huggingface.co twice."""
    name = "Xenova/all-MiniLM-L6-v2"
    patterns = ["*.json", "onnx/model_quantized.onnx"]
    original = download_original(name, patterns, folder / "original")
    home = folder / "home"
    with shared(4, 1, env=SETTINGS) as cluster:
        cluster.adminctl("hub", "import", name, *(f"--include={pattern}" for pattern in patterns))
        hub = hub_client(cluster, node=2)
        cluster.fault("kill-node", 1)
        hub.hf(home, "download", name)
        hub.hf(home, "cache", "verify", name, "--fail-on-missing-files", "--fail-on-extra-files")
    (loaded,) = home.glob("hub/models--*/snapshots/*")
    assert (loaded.name, sorted(os.listdir(loaded))) == (original.name, sorted(os.listdir(original)))
    embedding = embed(loaded, "Every pod loads this model from the cluster.")
    assert len(embedding) == 384
    assert embedding == embed(original, "Every pod loads this model from the cluster.")
    assert embedding != embed(original, "Another sentence.")
