"""Hugging Face's clients push to the hub."""

import array
import hashlib
import json
import os
import random
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from console import add_user, allow
from harness import client, costly, run, shared, until
from huggingface_hub import HfApi, errors
from support.balancer import balancer
from support.hub_models import content_key, damage, download_original, push, put, read_files
from support.model_hub import SETTINGS, HubClient, hub_client, write_files
from support.replication import create_versioned, replicate, two_clusters, wait_equal
from support.s3_calls import error_of
from support.single_node import SingleNode

TARGET = Path(__file__).parents[3] / "target"

# Xet sends random bytes as they are, compresses text, groups the bytes of numbers, and sends repeats once.
NOISE = random.Random(1).randbytes(9 << 20)
NUMBERS = array.array("f", map(random.Random(2).gauss, [0] * 300_001, [1] * 300_001)).tobytes()
FILES = {
    "README.md": b"---\nlibrary_name: timm\n---\n",
    "empty": b"",
    "model.bin": NOISE + NUMBERS + NOISE[: 1 << 20],
    "sub/vocabulary.txt": b"".join(b"word %d\n" % it for it in range(50_000)),
    "tiny.parquet": b"PAR1",
}


@pytest.fixture(scope="module")
def cluster():
    with shared(2, 1, env=SETTINGS) as made:
        made.s3().create_bucket(Bucket="hub", ObjectLockEnabledForBucket=True)
        rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
        lock = {"ObjectLockEnabled": "Enabled", "Rule": rule}
        made.s3().put_object_lock_configuration(Bucket="hub", ObjectLockConfiguration=lock)
        yield made


@pytest.fixture(scope="module")
def hub(cluster):
    with balancer(cluster.endpoints) as url:
        yield HubClient(url, hub_client(cluster, write=True).token)


@pytest.fixture(scope="module")
def api(cluster):
    hub = hub_client(cluster, write=True)
    return HfApi(hub.endpoint, hub.token)


def python_of(name):
    python = TARGET / name / "bin/python"
    return python if python.exists() else pytest.skip("run .ci/install-tools --long")


def uploads(cluster, name):
    return cluster.s3().list_multipart_uploads(Bucket="hub", Prefix=f"models/{name}/").get("Uploads", [])


def versions(cluster, name):
    return [it["Key"] for it in cluster.s3().list_object_versions(Bucket="hub", Prefix=f"models/{name}/")["Versions"]]


def commit(hub, name, *changes):
    lines = "\n".join(json.dumps({"key": key, "value": value}) for key, value in changes)
    return hub.request("POST", f"api/models/{name}/commit/main", body=lines)


def stage(hub, name, content, sha256):
    """Sends a file with Git LFS, whose URLs need no token."""
    batch = json.dumps({"operation": "upload", "objects": [{"oid": sha256, "size": len(content)}]})
    reply = hub.request("POST", f"{name}.git/info/lfs/objects/batch", body=batch)
    action = json.loads(reply.body)["objects"][0]["actions"]["upload"]
    anonymous = HubClient(hub.node, "")
    for method, url, body in [("PUT", action["header"]["1"], content), ("POST", action["href"], "")]:
        assert anonymous.request(method, url.removeprefix(hub.node), body=body).status == 200
    return action["href"]


def test_hf_uploads_through_a_balancer_and_stores_unchanged_files_once(cluster, hub, api, folder):
    source = write_files(folder / "source", FILES | {".gitignore": b"*.env\n", "keys.env": b"secret"})
    hub.hf(folder / "home", "upload", "o/cli", source)
    expected = FILES | {".gitignore": b"*.env\n"}
    assert hub.files("o/cli") == expected
    assert uploads(cluster, "o/cli") == []
    assert api.model_info("o/cli").library_name == "timm"
    changed = {"sub/vocabulary.txt": FILES["sub/vocabulary.txt"] + b"more"}
    hub.hf(folder / "home", "upload", "o/cli", write_files(source, changed))
    assert hub.files("o/cli") == expected | changed
    assert uploads(cluster, "o/cli") == []
    sha256 = hashlib.sha256(FILES["model.bin"]).hexdigest()
    assert [key for key in versions(cluster, "o/cli") if key.endswith((sha256, "/model.bin"))] == [
        f"models/o/cli/.files/{sha256}"
    ]
    cluster.adminctl("hub", "verify", "o/cli")
    key = f"models/o/cli/{api.model_info('o/cli').sha}/model.bin"
    assert cluster.s3().get_object(Bucket="hub", Key=key)["Body"].read() == FILES["model.bin"]


@costly
def test_version_0_36_pushes_a_dataset_in_parts(hub, folder):
    files = FILES | {"large.bin": NOISE * 8}
    program = """if True:
        import sys, huggingface_hub as hf
        assert hf.create_repo("o/old", repo_type="dataset").repo_id == "o/old"
        hf.upload_folder(repo_id="o/old", repo_type="dataset", folder_path=sys.argv[1])
        print(hf.snapshot_download("o/old", repo_type="dataset"))"""
    done = run(python_of("ci-hub-0.36"), "-c", program, write_files(folder / "in", files), env=hub.environment(folder))
    assert read_files(done.stdout.strip()) == files


def test_branches_tags_deletions_and_the_list_of_models(hub, api):
    assert api.create_repo("mine").repo_id == f"{api.whoami()['name']}/mine"
    api.create_repo("names/m")
    with pytest.raises(errors.HfHubHTTPError, match="409"):
        api.create_repo("NAMES/M")
    for path in ("a", "d/b", "d/c", "dd"):
        first = api.upload_file(repo_id="names/m", path_in_repo=path, path_or_fileobj=b"1").oid
    api.create_tag("names/m", tag="v1")
    api.create_branch("names/m", branch="try/it", revision=first)
    with pytest.raises(errors.HfHubHTTPError, match="409"):
        api.create_tag("names/m", tag="v1")
    api.delete_file("a", "names/m", revision="try/it")
    api.delete_folder("d", "names/m", parent_commit=first)
    with pytest.raises(errors.HfHubHTTPError, match="412"):
        api.delete_file("a", "names/m", parent_commit=first)
    with pytest.raises(errors.EntryNotFoundError):
        api.delete_file("none", "names/m")
    found = {name: api.list_repo_files("names/m", revision=name) for name in ("main", "v1", "try/it")}
    assert found == {"main": ["a", "dd"], "v1": ["a", "d/b", "d/c", "dd"], "try/it": ["d/b", "d/c", "dd"]}
    api.delete_tag("names/m", tag="v1")
    assert {it.name for it in api.list_repo_refs("names/m").branches} == {"main", "try/it"}
    assert [it.id for it in api.list_models(author="names")] == ["names/m"]
    assert [it.id for it in api.list_models(search="Names/")] == ["names/m"]


def test_a_push_stores_a_file_again_whose_object_is_gone(cluster, hub, api):
    api.create_repo("o/gone")
    sha256 = hashlib.sha256(b"1").hexdigest()
    for _ in range(2):
        stage(hub, "o/gone", b"1", sha256)
        commit(hub, "o/gone", ("lfsFile", {"path": "w", "oid": sha256}))
        assert hub.files("o/gone") == {"w": b"1"}
        damage(cluster, content_key("o/gone", b"1", lfs=True))


def test_pushes_at_once_lose_no_file(hub, api):
    api.create_repo("o/race")
    files = {f"f{it}": NOISE[it % 2 :][:1000] for it in range(6)}

    def push_one(path):
        sha256 = hashlib.sha256(files[path]).hexdigest()
        return commit(hub, "o/race", ("lfsFile", {"path": path, "oid": sha256}))

    for content in files.values():
        stage(hub, "o/race", content, hashlib.sha256(content).hexdigest())
    with ThreadPoolExecutor(len(files)) as pool:
        assert [it.body for it in pool.map(push_one, files) if it.status != 200] == []
    assert hub.files("o/race") == files


def test_a_wrong_hash_leaves_nothing_in_a_locked_bucket(cluster, hub, api):
    api.create_repo("o/wrong")
    before = versions(cluster, "o/wrong")
    right = hashlib.sha256(b"right").hexdigest()
    stage(hub, "o/wrong", b"wrong", right)
    assert uploads(cluster, "o/wrong") and versions(cluster, "o/wrong") == before
    reply = commit(hub, "o/wrong", ("file", {"path": "a", "content": "1"}), ("lfsFile", {"path": "w", "oid": right}))
    assert reply.status == 400 and b"instead of " + right.encode() in reply.body
    assert hub.files("o/wrong") == {} and uploads(cluster, "o/wrong") == []
    assert [key for key in versions(cluster, "o/wrong") if "/.locks/" not in key or key in before] == before


def test_writing_needs_the_scope_and_the_permissions(cluster, hub, api):
    for name in ("team/m", "other/m"):
        api.create_repo(name)
    rights = allow("s3:GetObject s3:PutObject", "hub/models/team/*"), allow("s3:ListBucket", "hub")
    member = hub_client(cluster, add_user(cluster, "member", *rights), write=True)
    change = ("file", {"path": "a", "content": "1"})
    assert commit(hub_client(cluster), "team/m", change).error == (403, "ReadOnly")
    assert commit(HubClient(hub.node, ""), "team/m", change).error == (401, "InvalidToken")
    assert commit(member, "other/m", change).error == (403, "AccessDenied")
    # The refusal comes before the body is parsed, so that a reader cannot hold the memory of pushes.
    reading = allow("s3:GetObject", "hub/*"), allow("s3:ListBucket", "hub")
    reader = hub_client(cluster, add_user(cluster, "reader", *reading), write=True)
    assert reader.request("POST", "api/models/team/m/commit/main", body="{").error == (403, "AccessDenied")
    sha256 = hashlib.sha256(b"2").hexdigest()
    signature = urlsplit(stage(member, "team/m", b"2", sha256)).query.removeprefix("signature=")
    assert commit(HubClient(hub.node, signature), "team/m", change).error == (401, "InvalidToken")
    assert commit(member, "team/m", change, ("lfsFile", {"path": "b", "oid": sha256})).status == 200
    assert hub.files("team/m") == {"a": b"1", "b": b"2"}


@pytest.mark.parametrize("way", ["push", "CreateBucket", "before the hub"])
def test_root_owns_the_bucket_that_a_tenant_has_created(start, folder, way):
    node = SingleNode(start, folder)
    node.restart(**{} if way == "before the hub" else SETTINGS)
    own = {"Statement": [allow("s3:GetObject s3:PutObject s3:ListBucket", "hub/models/tenant/*", "hub")]}
    user = {"accessKey": "tenant", "secretKey": "a-password", "policy": ["ownbuckets", "own"]}
    node.apply(json.dumps({"policies": [{"name": "own", "document": own}], "users": [user]}))
    tenant = client(node.url, "tenant", "a-password")
    if way == "push":
        token = node.adminctl("--user", "tenant", "--password", "a-password", "hub", "token", "--write").stdout
        HfApi(f"{node.url}/_hub", token.strip()).create_repo("tenant/m")
    else:
        tenant.create_bucket(Bucket="hub")
    if way == "before the hub":
        node.restart(**SETTINGS)
    other = {"Bucket": "hub", "Key": "models/acme/secret/config.json"}
    node.s3.put_object(**other)
    assert error_of(tenant.get_object, **other) == error_of(tenant.put_object, **other) == "AccessDenied"
    assert error_of(tenant.delete_public_access_block, Bucket="hub") == "AccessDenied"
    assert node.s3.get_bucket_acl(Bucket="hub")["Owner"] == node.s3.list_buckets()["Owner"]
    assert node.put("tenant", "a-password", "hub", "models/tenant/m/file") is None
    node.restart()
    assert error_of(client(node.url, "tenant", "a-password", attempts=2).get_object, **other) == "AccessDenied"


def test_refusals_say_why(cluster, hub, api):
    api.create_repo("o/bad")
    put(cluster, "models/o/plain/main", {"w": b"1"})
    api.create_repo("o/pulled")
    put(cluster, "models/o/pulled", {".upstream": b"http://127.0.0.1:1"})
    file = ("file", {"path": "a", "content": "1"})
    xet = f"api/models/o/bad/xet-write/{'0' * 32}/v1"
    for reply, status, words in [
        (commit(hub, "o/pulled", file), 403, "pulled through"),
        (commit(hub, "o/plain", file), 409, "plain directory"),
        (commit(hub, "o/none", file), 404, "create it"),
        (commit(hub, "o/bad", ("file", {"path": "../a", "content": ""})), 400, "relative path"),
        (commit(hub, "o/bad", file, ("file", {"path": "a/b", "content": ""})), 400, "a file and a directory"),
        (commit(hub, "o/bad", ("lfsFile", {"path": "a", "oid": "0" * 64})), 400, "was not uploaded"),
        (commit(hub, "o/bad", ("lfsFile", {"path": "a", "oid": "0" * 64, "size": 10**12})), 413, "500 GB"),
        (hub.request("POST", "api/models/o/bad/commit/main?create_pr=1"), 400, "pull requests"),
        (hub.request("POST", f"{xet}/xorbs/default/{'0' * 64}", body="no xorb at all"), 400, "xorb is not valid"),
        (hub.request("POST", f"{xet}/shards", body="short"), 400, "cut off"),
    ]:
        assert reply.status == status and words in json.loads(reply.body)["error"], reply
    assert uploads(cluster, "o/bad") == []


def test_a_git_directory_cannot_be_pushed_but_a_stored_one_is_read_and_deleted(cluster, hub, folder):
    revision = push(cluster, folder, "o/git", {"w": b"1", "config": b"2"})
    for path in (".git/config", "a/.GiT/hooks/x"):
        reply = commit(hub, "o/git", ("file", {"path": path, "content": "1"}))
        assert reply.status == 400 and b".git directory" in reply.body
    where = {"Bucket": "hub", "Key": f"models/o/git/.commits/{revision}"}
    listed = cluster.s3().get_object(**where)["Body"].read()
    cluster.s3().put_object(**where, Body=listed.replace(b'"config"', b'".git/config"'))
    assert hub.files("o/git") == {"w": b"1", ".git/config": b"2"}
    assert commit(hub, "o/git", ("deletedFile", {"path": ".git/config"})).status == 200
    assert hub.files("o/git") == {"w": b"1"}


@costly
@pytest.mark.parametrize("python", ["ci-venv", "ci-hub-0.36"])
def test_a_file_above_50_gb_is_offered_by_xet_and_downloads_that_way(cluster, hub, folder, python):
    """No disk here holds such a file, so the list overstates its size until the client has seen the offer."""
    name, content = f"large/{python}", NOISE * 4 + b"end"
    revision = push(cluster, folder, name, {"w": content})
    path = f"{name}/resolve/{revision}/w"
    assert "X-Xet-Hash" not in hub.request("HEAD", path).headers
    where = {"Bucket": "hub", "Key": f"models/{name}/.commits/{revision}"}
    listed = cluster.s3().get_object(**where)["Body"].read()
    # Only in the commit's own directory may an object have another size than its entry.
    cluster.s3().delete_object(**where)
    etag = cluster.s3().put_object(Bucket="hub", Key=f"models/{name}/{revision}/w", Body=b"stand-in")["ETag"]
    overstated = json.loads(listed)
    overstated["files"]["w"] |= {"size": 50_000_000_001, "etag": etag, "by_content": False}
    cluster.s3().put_object(**where, Body=json.dumps(overstated))
    offer = hub.request("HEAD", path).headers
    cluster.s3().put_object(**where, Body=listed)
    program = """if True:
        import pathlib, sys
        from huggingface_hub import file_download, utils
        offer = utils.XetFileData(sys.argv[2], sys.argv[3])
        options = {"headers": utils.build_hf_headers(), "expected_size": int(sys.argv[4])}
        file_download.xet_get(incomplete_path=pathlib.Path(sys.argv[1]), xet_file_data=offer, **options)"""
    arguments = folder / "loaded", offer["X-Xet-Hash"], offer["X-Xet-Refresh-Route"], len(content)
    run(python_of(python), "-c", program, *arguments, env=hub.environment(folder / "home"))
    assert (folder / "loaded").read_bytes() == content


def test_an_abandoned_upload_expires_and_a_slow_commit_keeps_its_connection():
    """A day takes five seconds here, so every commit is slow."""
    with shared(1, 1, scale="1/17280", env=SETTINGS) as cluster:
        hub = hub_client(cluster, write=True)
        HfApi(hub.endpoint, hub.token).create_repo("o/m")
        cluster.s3().create_multipart_upload(Bucket="hub", Key="models/o/m/main2/other")
        stage(hub, "o/m", b"1", "0" * 64)
        assert len(uploads(cluster, "o/m")) == 3
        reply = commit(hub, "o/m", ("file", {"path": "a", "content": "1"}))
        assert reply.body.startswith(b" ") and json.loads(reply.body)["commitOid"]
        until("staging should expire", lambda: len(uploads(cluster, "o/m")) < 2)
        assert [it["Key"] for it in uploads(cluster, "o/m")] == ["models/o/m/main2/other"]


@pytest.mark.long
@pytest.mark.parametrize("step", ["/xorbs/", "/commit/"])
def test_a_push_survives_the_kill_of_a_node(folder, step):
    killed = []

    def kill(path, node):
        if step in path and not killed:
            killed.append(node)
            cluster.fault("kill-node", node)

    files = FILES | {"large.bin": os.urandom(80 << 20)}
    with shared(4, 1, env=SETTINGS) as cluster, balancer(cluster.endpoints, kill) as url:
        hub = HubClient(url, hub_client(cluster, write=True).token)
        hub.hf(folder / "home", "upload", "o/m", write_files(folder / "source", files))
        assert killed and hub.files("o/m") == files


@pytest.mark.long
def test_transformers_and_datasets_push_and_load_again(hub, folder):
    """Downloads 90 MB from huggingface.co."""
    patterns = ["config.json", "model.safetensors", "tokenizer*.json", "vocab.txt"]
    original = download_original("sentence-transformers/all-MiniLM-L6-v2", patterns, folder / "original")
    program = """if True:
        import sys, datasets, torch
        from transformers import AutoModel, AutoTokenizer

        def embed(name):
            tokens = AutoTokenizer.from_pretrained(name)("A job has pushed this model.", return_tensors="pt")
            return AutoModel.from_pretrained(name)(**tokens).last_hidden_state

        for kind in (AutoModel, AutoTokenizer):
            kind.from_pretrained(sys.argv[1]).push_to_hub("o/real")
        assert torch.equal(embed("o/real"), embed(sys.argv[1]))
        for count in (3000, 2000):
            rows = {"text": [f"row {it}" for it in range(count)]}
            datasets.Dataset.from_dict(rows).push_to_hub("o/rows", num_shards=count // 1000)
            assert datasets.load_dataset("o/rows", split="train").to_dict() == rows"""
    # The last variable keeps `datasets` from reporting to the internet.
    env = hub.environment(folder / "home") | {"HF_UPDATE_DOWNLOAD_COUNTS": "0"}
    run(python_of("ci-transformers"), "-c", program, original, env=env, timeout=280)


def test_a_push_meets_a_policy_that_demands_encryption():
    key = {"HOLDFAST_KMS_KEY": "key:" + "A" * 43 + "="}
    with shared(1, 1, env=SETTINGS | key) as cluster:
        unencrypted = {"Null": {"s3:x-amz-server-side-encryption": "true"}}
        denial = allow("s3:PutObject", "hub/*", Condition=unencrypted) | {"Effect": "Deny"}
        hub = hub_client(cluster, add_user(cluster, "member", allow("s3:*", "hub", "hub/*"), denial), write=True)
        HfApi(hub.endpoint, hub.token).create_repo("o/m")
        sha256 = hashlib.sha256(NOISE).hexdigest()
        stage(hub, "o/m", NOISE, sha256)
        revision = json.loads(commit(hub, "o/m", ("lfsFile", {"path": "w", "oid": sha256})).body)["commitOid"]
        stored = cluster.s3().get_object(Bucket="hub", Key=f"models/o/m/{revision}/w")
        assert stored["ServerSideEncryption"] == "AES256" and stored["Body"].read() == NOISE


@costly
def test_a_push_works_over_tls(folder, monkeypatch):
    """The URLs that the hub names for Xet must be https too."""
    with shared(1, 1, tls=True, env=SETTINGS) as cluster:
        hub = hub_client(cluster, write=True)
        monkeypatch.setenv("SSL_CERT_FILE", cluster.facts["ca"])
        hub.hf(folder / "home", "upload", "o/m", write_files(folder / "source", FILES))
        hub.hf(folder / "other", "download", "o/m", "--local-dir", folder / "loaded")
        assert hub.endpoint.startswith("https://") and read_files(folder / "loaded").items() >= FILES.items()


@costly
def test_a_replica_gets_the_commit_and_nothing_that_was_staged(folder):
    with two_clusters(env=SETTINGS) as (source, replica):
        for cluster in (source, replica):
            create_versioned(cluster.s3(), "hub")
        replicate(source, replica, "hub")
        hub = hub_client(source, write=True)
        hub.hf(folder / "home", "upload", "o/m", write_files(folder / "source", FILES))
        stage(hub, "o/m", b"abandoned", "0" * 64)
        wait_equal(source.s3(), replica.s3(), "hub")
        assert hub_client(replica).files("o/m") == FILES
        assert uploads(source, "o/m") and uploads(replica, "o/m") == []
        assert [key for key in versions(replica, "o/m") if "/.uploads/" in key] == []
