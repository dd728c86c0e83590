"""A push sends and stores only what has changed, and leaves nothing behind."""

import email.utils
import hashlib
import json
import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.parse import quote, urlsplit

import pytest
from harness import costly, run, shared, until
from huggingface_hub import HfApi, errors
from support.balancer import balancer
from support.hub_models import push
from support.hub_pushes import MIB, metered_link, object_sizes, open_uploads, watching_space
from support.metrics import samples, scrape
from support.model_hub import SETTINGS, HubClient, hub_client, write_files

PYTHON_0_36 = Path(__file__).parents[3] / "target/ci-hub-0.36/bin/python"


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1, env=SETTINGS) as made:
        made.s3().create_bucket(Bucket="hub")
        yield made


@pytest.fixture(scope="module")
def s3(cluster):
    return cluster.s3()


@pytest.fixture(scope="module")
def link(cluster):
    with metered_link(hub_client(cluster, write=True)) as made:
        yield made


@pytest.fixture(scope="module")
def api(link):
    return HfApi(link.hub.endpoint, link.hub.token)


@pytest.fixture
def upload(link, api, folder):
    """Pushes files with Xet, and returns the bytes that the client has sent for each byte of them."""

    def upload_files(name, files, **options):
        api.create_repo(name, exist_ok=True)
        before = link.sent
        api.upload_folder(repo_id=name, folder_path=write_files(folder / name, files), **options)
        share = (link.sent - before) / sum(map(len, files.values()))
        assert link.hub.files(name, quote(options.get("revision", "main"), "")).items() >= files.items()
        return share

    return upload_files


@contextmanager
def quota(cluster, free_bytes):
    cluster.adminctl("bucket", "quota", "set", "hub", used_bytes(cluster) + free_bytes)
    try:
        yield
    finally:
        cluster.adminctl("bucket", "quota", "clear", "hub")


def used_bytes(cluster):
    return cluster.ask("bucket", "usage")[0]["bytes"]


def measured_bytes(cluster):
    page = samples(scrape(cluster, "/minio/v2/metrics/bucket")[1])
    return next(size for name, size in page.items() if "usage_total_bytes" in name and 'bucket="hub"' in name)


def prune(cluster, name):
    cluster.adminctl("hub", "prune", name, "--older-than", "0s", "--keep", "0", "--yes")


def chunk_lists(s3, name):
    return [key for key in object_sizes(s3, name) if "/.chunks/" in key]


def begin_lfs(hub, name, content, **headers):
    batch = {"operation": "upload", "objects": [{"oid": hashlib.sha256(content).hexdigest(), "size": len(content)}]}
    return hub.request("POST", f"{name}.git/info/lfs/objects/batch", headers, json.dumps(batch))


def stage(hub, name, content):
    """Sends a file with Git LFS, and returns the line with which a commit adds it."""
    action = json.loads(begin_lfs(hub, name, content).body)["objects"][0]["actions"]["upload"]
    for number, start in enumerate(range(0, len(content), 64 * MIB), 1):
        path = action["header"][str(number)].removeprefix(hub.node)
        assert hub.request("PUT", path, body=content[start : start + 64 * MIB]).status == 200
    assert hub.request("POST", action["href"].removeprefix(hub.node)).status == 200
    return {"key": "lfsFile", "value": {"path": "w", "oid": hashlib.sha256(content).hexdigest(), "size": len(content)}}


def commit(hub, name, *lines):
    return hub.request("POST", f"api/models/{name}/commit/main", body="\n".join(map(json.dumps, lines)))


def test_a_new_readme_and_an_unchanged_folder_send_no_weights(s3, link, upload, folder):
    # Checkpoints of one model start with the same header.
    header = os.urandom(MIB // 4)
    weights = {f"{it}/model.bin": header + os.urandom(2 * MIB) for it in range(3)}
    assert upload("o/same", weights | {"README.md": b"first"}) > 0.8
    assert upload("o/same", weights | {"README.md": b"second"}) < 0.05
    stored = object_sizes(s3, "o/same")
    assert sum(size > MIB for size in stored.values()) == 3
    assert link.upload(folder / "another machine", "o/same", folder / "o/same") < MIB // 4
    assert (object_sizes(s3, "o/same"), open_uploads(s3, "o/same")) == (stored, [])


def test_version_0_36_sends_no_weights_again(link, upload, folder):
    if not PYTHON_0_36.exists():
        pytest.skip("run .ci/install-tools --long")
    upload("o/old", {"model.bin": os.urandom(2 * MIB)})
    before = link.sent
    program = "import sys, huggingface_hub as hf; hf.upload_folder(repo_id='o/old', folder_path=sys.argv[1])"
    source = write_files(folder / "o/old", {"README.md": b"new"})
    run(PYTHON_0_36, "-c", program, source, env=link.hub.environment(folder / "home"))
    assert link.sent - before < MIB // 4 and link.hub.files("o/old")["README.md"] == b"new"


def test_files_from_adminctl_are_sent_once_more_and_small_ones_leave_nothing(cluster, s3, api, upload, folder):
    files = {"model.bin": os.urandom(11 * MIB)}
    push(cluster, folder, "o/first", files)
    assert upload("o/first", files) > 0.9 and upload("o/first", files) < 0.05
    api.create_branch("o/first", branch="try/it")
    small = {"image.png": b"\0" + os.urandom(1000)}
    for _ in range(2):
        upload("o/first", small, revision="try/it")
        assert open_uploads(s3, "o/first") == []


def test_a_changed_file_takes_its_other_chunks_from_the_stored_one_until_that_is_pruned(cluster, s3, api, upload):
    first = os.urandom(6 * MIB)
    second = first[: 2 * MIB] + b"new layer" + first[3 * MIB :]
    upload("o/changed", {"model.bin": first})
    assert upload("o/changed", {"model.bin": second}) < 0.2
    prune(cluster, "o/changed")
    assert len(chunk_lists(s3, "o/changed")) == 1
    assert 0.1 < upload("o/changed", {"model.bin": first}) < 0.4
    api.delete_file("model.bin", "o/changed")
    prune(cluster, "o/changed")
    assert chunk_lists(s3, "o/changed") == []
    assert upload("o/changed", {"model.bin": second}) > 0.9
    assert open_uploads(s3, "o/changed") == []


@pytest.mark.parametrize("step", ["/xorbs/", "/commit/"])
def test_a_push_whose_offered_chunks_are_pruned_is_refused_once(cluster, s3, link, api, upload, folder, step):
    name = f"pruned/before-{step.strip('/')}"
    first = os.urandom(3 * MIB)
    upload(name, {"model.bin": first})
    api.delete_file("model.bin", name)

    def prune_before_the_next_step(path, _):
        if {"/xorbs/": "/xorb-grants/", "/commit/": "/v1/shards"}[step] in path:
            if step == "/commit/":
                until("the recipe should be staged", lambda: any(".file" in it["Key"] for it in open_uploads(s3, name)))
            prune(cluster, name)

    files = {"model.bin": first + os.urandom(MIB)}
    refusal = pytest.raises(errors.BadRequestError, match="push again")
    with balancer(cluster.endpoints, prune_before_the_next_step) as url, refusal:
        HfApi(f"{url}/_hub", link.hub.token).upload_folder(repo_id=name, folder_path=write_files(folder / "in", files))
    assert open_uploads(s3, name) == [] and link.hub.files(name) == {}
    assert upload(name, files) > 0.9


def test_a_wrong_list_of_chunks_gives_no_wrong_bytes_and_is_dropped(s3, upload):
    first = os.urandom(3 * MIB)
    upload("o/wrong", {"a.bin": first})
    (key,) = chunk_lists(s3, "o/wrong")
    head, chunks = s3.get_object(Bucket="hub", Key=key)["Body"].read().split(b"\n", 1)
    swapped = chunks[:36] + chunks[72:108] + chunks[36:72] + chunks[108:]
    s3.put_object(Bucket="hub", Key=key, Body=head + b"\n" + swapped)
    changed = {"a.bin": first + b"more"}
    with pytest.raises(errors.BadRequestError, match="instead of"):
        upload("o/wrong", changed)
    assert upload("o/wrong", changed) > 0.9


def test_the_chunks_of_one_repository_are_unknown_in_another(s3, link, upload):
    files = {"model.bin": os.urandom(2 * MIB)}
    upload("secret/m", files)
    (key,) = chunk_lists(s3, "secret/m")
    upload("other/m", {"README.md": b"empty"})
    # Not even a copy of the list, which names its file within its own repository, leads there.
    s3.copy_object(Bucket="hub", Key=key.replace("secret/", "other/"), CopySource=f"hub/{key}")
    line = {"key": "lfsFile", "value": {"path": "w", "oid": hashlib.sha256(files["model.bin"]).hexdigest()}}
    assert b"was not uploaded" in commit(link.hub, "other/m", line).body
    assert upload("other/m", files) > 0.9


def test_a_push_continues_after_ctrl_c(s3, link, upload, folder):
    files = {f"model-{it}.bin": os.urandom(8 * MIB) for it in range(3)}
    link.interrupt_upload(folder / "home", 24 * MIB * 9 // 10, "o/resumed", write_files(folder / "in", files))
    until("the node should notice", lambda: any(it["Key"].endswith("/broken") for it in open_uploads(s3, "o/resumed")))
    assert upload("o/resumed", files) < 0.2
    assert open_uploads(s3, "o/resumed") == []


def test_pushes_at_once_that_share_chunks_all_succeed(s3, api, link, folder):
    api.create_repo("o/siblings")
    base = os.urandom(4 * MIB)
    files = {f"{it}.bin": base + os.urandom(it // 2 * MIB) for it in range(4)}

    def push_one(path):
        api.upload_file(repo_id="o/siblings", path_in_repo=path, path_or_fileobj=files[path])

    with ThreadPoolExecutor(len(files)) as pool:
        list(pool.map(push_one, files))
    assert link.hub.files("o/siblings") == files and open_uploads(s3, "o/siblings") == []


def test_a_push_that_is_overtaken_before_its_shard_keeps_its_pieces(cluster, s3, api, link):
    """The overtaking push took the silent one for interrupted, and freed its pieces."""
    api.create_repo("o/overtaken")
    base = os.urandom(2 * MIB)
    files = {name: base + os.urandom(MIB) for name in ("slow.bin", "fast.bin")}

    def push_one(client, path):
        client.upload_file(repo_id="o/overtaken", path_in_repo=path, path_or_fileobj=files[path])

    with metered_link(hub_client(cluster, write=True)) as slow:

        def overtake(request):
            if request.startswith(b"POST ") and b"/shards " in request[:300]:
                slow.before_sending = lambda _: None
                push_one(api, "fast.bin")

        slow.before_sending = overtake
        push_one(HfApi(slow.hub.endpoint, slow.hub.token), "slow.bin")
    assert link.hub.files("o/overtaken") == files and open_uploads(s3, "o/overtaken") == []


def test_a_xet_url_is_too_short_lived_to_be_reused_and_rusts_client_gets_xet(link, api):
    api.create_repo("o/agents")
    access = link.hub.get("api/models/o/agents/xet-write-token/main")
    date = email.utils.parsedate_to_datetime(access.headers["Date"]).timestamp()
    assert 30 < json.loads(access.body)["exp"] - date < 60
    for agent, transfer in [("hf-hub/1.0.0", "xet"), ("unknown/None; hf_hub/1.4.0", "multipart")]:
        assert json.loads(begin_lfs(link.hub, "o/agents", b"1", **{"User-Agent": agent}).body)["transfer"] == transfer


def test_a_push_that_cannot_fit_is_refused_before_it_uploads(cluster, s3, link, upload):
    weights = {"model.bin": os.urandom(6 * MIB)}
    upload("o/quota", weights)
    stored = object_sizes(s3, "o/quota")
    with quota(cluster, 4 * MIB):
        before = link.sent
        with pytest.raises(errors.HfHubHTTPError, match=r"needs 5\S* MiB more, but the quota .* leaves"):
            upload("o/large", {f"{it}.bin": os.urandom(MIB) for it in range(5)})
        assert link.sent - before < MIB // 4
        assert begin_lfs(link.hub, "o/large", bytes(5 * MIB)).status == 413
        with pytest.raises(errors.HfHubHTTPError, match=r"needs 6\S* MiB more, but the quota .* leaves"):
            upload("o/quota", {"model.bin": os.urandom(6 * MIB)})
        assert link.sent - before < MIB // 4
        # Only the transfer shows whether a file of the same size and start has changed.
        with pytest.raises(Exception, match=r"but the quota .* leaves"):
            upload("o/quota", {"model.bin": weights["model.bin"][:512] + os.urandom(6 * MIB - 512)})
        assert object_sizes(s3, "o/quota") == stored
        assert open_uploads(s3, "o/quota") == open_uploads(s3, "o/large") == []
        upload("o/quota", weights | {"README.md": b"new", "small.bin": os.urandom(3 * MIB)})


def test_files_that_the_repository_has_need_no_space(cluster, upload):
    first, second = os.urandom(2 * MIB), os.urandom(2 * MIB)
    for content in (first, second):
        upload("o/full", {"model.bin": content})
    with quota(cluster, MIB):
        upload("o/full", {"model.bin": second, "copy.bin": second})
        upload("o/full", {"model.bin": first})


def test_a_push_that_the_drives_cannot_hold_is_refused_before_it_uploads(link, api):
    api.create_repo("o/huge")
    files = [{"path": f"{it}.bin", "size": 400_000_000_000 + it} for it in range(1000)]

    def is_refused():
        reply = link.hub.request("POST", "api/models/o/huge/preupload/main", body=json.dumps({"files": files}))
        return reply.status == 413 and b"the drives have" in reply.body

    until("the drives should report their space in time", is_refused)


def test_staged_files_count_in_usage_and_quota_until_their_commit_is_refused(cluster, s3, link, api):
    for name in ("o/staged", "o/next"):
        api.create_repo(name)
    before = used_bytes(cluster)
    with quota(cluster, 4 * MIB):
        line = stage(link.hub, "o/staged", os.urandom(3 * MIB))
        assert used_bytes(cluster) - before >= 3 * MIB
        until("the metric should agree", lambda: measured_bytes(cluster) == used_bytes(cluster))
        assert b"of unfinished pushes" in begin_lfs(link.hub, "o/next", bytes(2 * MIB)).body
        assert (
            commit(link.hub, "o/staged", line, {"key": "file", "value": {"path": "w/a", "content": ""}}).status == 400
        )
        assert (open_uploads(s3, "o/staged"), used_bytes(cluster)) == ([], before)
        assert begin_lfs(link.hub, "o/next", bytes(2 * MIB)).status == 200


@pytest.mark.parametrize("way", ["delete", "move", "remove"])
def test_a_repository_takes_its_staged_files_with_it(cluster, s3, link, api, way):
    name = f"gone/{way}"
    for each in (name, f"{name}-not"):
        api.create_repo(each)
        line = stage(link.hub, each, b"weights")
    if way == "delete":
        api.delete_repo(name)
    elif way == "move":
        api.move_repo(name, "gone/elsewhere")
    else:
        cluster.adminctl("hub", "remove", name, "--yes")
    assert open_uploads(s3, name) == []
    assert commit(link.hub, f"{name}-not", line).status == 200


@pytest.mark.long("it needs more than a page of uploads")
def test_adminctl_removes_all_pieces_of_a_large_push(cluster, s3, api):
    api.create_repo("gone/large")
    keys = [f"models/gone/large/.uploads/0/{it // 3}" for it in range(1005)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: s3.create_multipart_upload(Bucket="hub", Key=key), keys))
    cluster.adminctl("hub", "remove", "gone/large", "--yes")
    assert open_uploads(s3, "gone/large") == []


def test_slow_parts_block_no_other_push(s3, link, api, upload):
    api.create_repo("o/slow")
    node = HubClient(f"http://127.0.0.1:{link.node[1]}", link.hub.token)
    with ExitStack() as stack:
        for number in range(40):
            reply = begin_lfs(node, "o/slow", b"%d" % number)
            url = urlsplit(json.loads(reply.body)["objects"][0]["actions"]["upload"]["header"]["1"])
            slow = stack.enter_context(socket.create_connection(link.node))
            slow.sendall(
                f"PUT {url.path}?{url.query} HTTP/1.1\r\nHost: h\r\nContent-Length: {64 * MIB}\r\n\r\n".encode()
            )
            slow.sendall(bytes(MIB // 4))
        upload("o/quick", {"model.bin": os.urandom(MIB)})
        # The node has not given up on the slow ones, which would have made room.
        slow.setblocking(False)
        with pytest.raises(BlockingIOError):
            slow.recv(1)
        assert len(open_uploads(s3, "o/slow")) == 40


@costly
def test_a_commit_frees_pieces_as_it_copies_them_and_continues_after_a_kill():
    content = os.urandom(MIB) * 192
    with shared(1, 1, env=SETTINGS) as cluster:
        s3 = cluster.s3()
        hub = hub_client(cluster, write=True)
        HfApi(hub.endpoint, hub.token).create_repo("o/m")
        line = stage(hub, "o/m", content)

        def has_freed_a_piece():
            keys = [it["Key"] for it in open_uploads(s3, "o/m")]
            return sum("/.uploads/" in key for key in keys) < 4

        with ThreadPoolExecutor(1) as pool:
            with watching_space(s3, "o/m") as sizes:
                pool.submit(commit, hub, "o/m", line)
                until("the first piece should be freed", has_freed_a_piece)
            cluster.fault("kill-node", 1)
        assert max(sizes) < len(content) + 100 * MIB
        cluster.fault("start-node", 1)
        until("the repeated commit should succeed", lambda: commit(hub, "o/m", line).status == 200)
        assert hub.files("o/m") == {"w": content} and open_uploads(s3, "o/m") == []


def test_a_commit_records_its_author_and_message_and_a_return_to_old_files_is_a_new_commit(s3, link, api):
    api.create_repo("o/log")
    words = {"commit_message": "Tune", "commit_description": "With more data."}
    ids = [
        api.upload_file(repo_id="o/log", path_in_repo="a", path_or_fileobj=it, **words).oid for it in (b"1", b"2", b"1")
    ]
    listed = json.load(s3.get_object(Bucket="hub", Key=f"models/o/log/.commits/{ids[2]}")["Body"])
    assert (listed["message"], listed["author"]) == ("Tune\n\nWith more data.", api.whoami()["name"])
    assert len(set(ids)) == 3 and listed["parent"] == ids[1]
    again = commit(link.hub, "o/log", {"key": "file", "value": {"path": "a", "content": "1"}})
    assert json.loads(again.body)["commitOid"] == ids[2]
