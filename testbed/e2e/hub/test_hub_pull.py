"""Pull-through: the hub fetches missing models once, and no failure publishes anything."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from http.client import IncompleteRead
from urllib.request import Request, urlopen

import pytest
from botocore.exceptions import ClientError
from console import add_user, allow
from harness import costly, free_port, shared, until, wait_ready
from huggingface_hub import HfApi, errors
from support.hub_models import content_key, embed, push, put, read_files
from support.hub_pulls import (
    DEAD,
    FILES,
    LARGE,
    WEIGHTS,
    is_lfs_key,
    keys,
    open_weights,
    wait_for_copies,
    wait_for_parts,
)
from support.hub_upstream import TOKEN, pull_upstream
from support.metrics import samples, scrape
from support.model_hub import SETTINGS, HubClient, hub_client
from support.mounted_node import SCALED, needs_mounts
from support.mounted_node import node as node
from support.units import MIB


class UpstreamClient(HubClient):
    @property
    def endpoint(self):
        return self.node


@pytest.fixture(scope="module")
def upstream():
    with pull_upstream() as made:
        yield made


@pytest.fixture(scope="module")
def cluster(upstream):
    with shared(3, 1, env=upstream.settings("o/*,o/licensed,kernels/o/*")) as made:
        yield made


@pytest.fixture(scope="module")
def hubs(cluster):
    token = hub_client(cluster).token
    return [HubClient(node, token) for node in cluster.endpoints]


def load(hub, name, cache, **options):
    api = HfApi(hub.endpoint, hub.token)
    return read_files(api.snapshot_download(name, cache_dir=cache, **options))


def owner(cluster, name):
    """The number of the node that fetches from a repository."""
    (node,) = {it["node"] for it in cluster.ask("hub", "status")["fetches"] if it["repository"] == name}
    return [url.split("//")[1] for url in cluster.endpoints].index(node) + 1


def fetched_bytes(cluster, node):
    return samples(scrape(cluster, node=node)[1])["holdfast_hub_fetched_bytes_total"]


def test_only_requested_files_are_fetched(cluster, upstream, hubs, folder):
    model = upstream.add("o/lazy", FILES, pipeline_tag="fill-mask")
    info = HfApi(hubs[0].endpoint, hubs[0].token).model_info("o/lazy")
    assert (info.sha, info.pipeline_tag) == (model.commit, "fill-mask")
    path = f"o/lazy/resolve/{model.commit}/w.bin"
    assert hubs[1].request("HEAD", path).headers["Content-Length"] == str(len(WEIGHTS))
    assert hubs[1].get(path + "x").error == (404, "EntryNotFound")
    assert hubs[1].request("GET", path, {"Range": "bytes=9999999-"}).status == 416
    assert hubs[1].request("GET", path, {"Range": "bytes=-8"}).body == WEIGHTS[-8:]
    assert hubs[2].get("o/lazy/resolve/main/config.json").body == b"{}"
    assert model.sent_bytes == 10
    assert load(hubs[0], "o/lazy", folder) == FILES
    wait_for_copies(cluster, "o/lazy", 1)
    sent = {("/blobs/" in path, token) for path, token in upstream.requests}
    assert sent == {(True, None), (False, f"Bearer {TOKEN}")}
    assert TOKEN not in cluster.log(1)
    assert sum(fetched_bytes(cluster, node) for node in (1, 2, 3)) > MIB


@pytest.mark.long
def test_twenty_clients_on_three_nodes_share_one_download(upstream, hubs, folder):
    files = FILES | {"w.bin": LARGE}
    model = upstream.add("o/crowd", files)
    model.bytes_per_second = 1.4 * MIB

    def loads(number):
        return load(hubs[number % 3], "o/crowd", folder / str(number)) == files

    with ThreadPoolExecutor(20) as pool:
        assert all(pool.map(loads, range(20)))
    assert model.sent_bytes == sum(map(len, files.values()))
    model.statuses += DEAD
    assert loads(20)


def test_bytes_flow_at_every_node_and_the_fetch_outlives_its_client(cluster, upstream, hubs):
    model = upstream.add("o/flow", {"w.bin": LARGE})
    model.stall_at = MIB
    with open_weights(hubs[0], "o/flow") as first:
        # The last of these bytes comes from the reserve that keeps a stalled client connected.
        assert first.read(MIB - 511) == LARGE[: MIB - 511]
    assert open_weights(hubs[1], "o/flow", Range="bytes=70000-70009").read() == LARGE[70000:70010]
    with open_weights(hubs[2], "o/flow", Range="bytes=5-") as resumed:
        assert resumed.read(5) == LARGE[5:10]
        model.stall_at = sys.maxsize
        assert resumed.read() == LARGE[10:]
    assert model.sent_bytes == len(LARGE)
    wait_for_copies(cluster, "o/flow", 1)


def test_late_ranges_wait_for_no_earlier_bytes_and_share_the_download(upstream, hubs):
    model = upstream.add("o/ranges", {"w.bin": LARGE})
    model.stall_at = model.stall_end = MIB

    def read(start, end):
        return open_weights(hubs[start // MIB % 3], "o/ranges", Range=f"bytes={start}-{end - 1}").read()

    with ThreadPoolExecutor(9) as pool:
        starts = range(0, len(LARGE) - 5, 2 * MIB)
        ranges = [pool.submit(read, start, start + 2 * MIB + 5 * (start == starts[-1])) for start in starts]
        assert ranges[6].result() == LARGE[12 * MIB : 14 * MIB]
        assert read(len(LARGE) - 8, len(LARGE)) == LARGE[-8:]
        assert open_weights(hubs[0], "o/ranges", Range=f"bytes={len(LARGE) - 8}-").read() == LARGE[-8:]
        assert read(5 * MIB, 5 * MIB + 8) == LARGE[5 * MIB :][:8]
        assert not ranges[-1].done()
        model.stall_at = sys.maxsize
        assert b"".join(it.result() for it in ranges) == LARGE
    assert model.sent_bytes < len(LARGE) + MIB // 4


@pytest.mark.long
def test_a_client_stays_connected_while_other_fetches_take_the_memory(upstream):
    busy = upstream.add("o/busy", {f"{number}.bin": LARGE[number:][: 8 * MIB] for number in range(16)})
    busy.stall_at = MIB
    upstream.add("o/next", {"w.bin": WEIGHTS})
    with shared(1, 1, env=upstream.settings() | {"HOLDFAST_MEMORY": "1GiB"}) as cluster:
        hub = hub_client(cluster)
        login = {"Authorization": f"Bearer {hub.token}"}
        first = [urlopen(Request(f"{hub.endpoint}/o/busy/resolve/main/{path}", None, login)) for path in busy.files]
        waiting = open_weights(hub, "o/next")
        assert waiting.read(513) == WEIGHTS[:513]
        busy.stall_at = sys.maxsize
        assert waiting.read() == WEIGHTS[513:]
        assert [it.read() for it in first] == list(busy.files.values())


def test_a_gateway_needs_no_internet_and_no_settings(cluster, upstream, hubs, start, folder):
    model = upstream.add("o/remote", FILES)
    port = free_port()
    env = {name: value for name, value in cluster.facts["env"].items() if "_HUB_" not in name} | SETTINGS
    wait_ready(start("gateway", "--address", f"127.0.0.1:{port}", "--nodes", *cluster.endpoints, env=env), port)
    gateway = HubClient(f"http://127.0.0.1:{port}", hubs[0].token)
    assert load(gateway, "o/remote", folder) == FILES
    assert model.sent_bytes == sum(map(len, FILES.values()))
    assert gateway.get("api/models/other/remote").error == (404, "RepoNotFound")
    assert hubs[0].request("POST", "api/holdfast/peer", body='["Status", false]').status == 403


def test_a_small_file_that_is_stored_during_its_fetch_is_served(cluster, upstream, hubs):
    """An import stores the file without the mark of a verified fetch."""
    model = upstream.add("o/raced", FILES)
    model.stall_at = 0
    s3 = cluster.s3()
    with ThreadPoolExecutor() as pool:
        reply = pool.submit(hubs[0].get, "o/raced/resolve/main/config.json")
        until("the download should begin", lambda: upstream.count("o/raced/blobs/"))
        s3.put_object(Bucket="hub", Key=content_key("o/raced", b"{}"), Body=b"{}")
        model.stall_at = sys.maxsize
        assert reply.result().body == b"{}"


def test_upstreams_refusals_reach_the_client(upstream, hubs, folder):
    masked = upstream.add("o/masked", FILES)
    masked.entries[-1]["lfs"]["oid"] = "*" * 64
    with pytest.raises(errors.GatedRepoError):
        load(hubs[0], "o/masked", folder)
    model = upstream.add("o/refusing", FILES)
    for error, refusal in {
        errors.GatedRepoError: (403, {"X-Error-Code": "GatedRepo"}),
        errors.RepositoryNotFoundError: (404, {"X-Error-Code": "RepoNotFound"}),
        errors.DisabledRepoError: (403, {"X-Error-Message": "Access to this resource is disabled."}),
    }.items():
        model.refusal = refusal
        with pytest.raises(error):
            HfApi(hubs[1].endpoint, hubs[1].token).hf_hub_download("o/refusing", "w.bin", cache_dir=folder)
    model.refusal = 429, {"RateLimit": '"resolvers";r=0;t=280'}
    for hub in hubs:
        reply = hub.get("o/refusing/resolve/main/w.bin")
        assert (reply.status, reply.headers["RateLimit"]) == (429, '"resolvers";r=0;t=280')
    model.refusal = None
    assert load(hubs[2], "o/refusing", folder) == FILES


def test_repositories_that_cannot_be_verified_are_refused_by_name(upstream, hubs):
    del upstream.add("o/xet-v2", FILES).entries[-1]["lfs"]
    upstream.add("o/sha256", FILES, sha="a" * 64)
    for name, cause in {"o/xet-v2": "Xet V2", "o/sha256": "SHA-256 commit IDs"}.items():
        with pytest.raises(errors.BadRequestError, match=cause):
            HfApi(hubs[0].endpoint, hubs[0].token).model_info(name)


def test_a_client_that_has_listed_the_commit_at_upstream_loads_it(upstream, hubs, folder):
    """It keeps the listing, and asks this hub's Xet service for upstream's hashes."""
    upstream.add("o/listed", FILES)
    UpstreamClient(upstream.url, "").hf(folder, "download", "o/listed", "--include=config.json")
    hubs[0].hf(folder, "download", "o/listed")
    (snapshot,) = folder.glob("hub/models--o--listed/snapshots/*")
    assert read_files(snapshot) == FILES


def test_a_rate_limiting_upstream_without_ranges(upstream, hubs):
    model = upstream.add("o/limited", {"w.bin": LARGE[: 9 * MIB]})
    model.has_ranges = False
    model.statuses += [429]
    assert hubs[0].get("api/models/o/limited").status == 200
    model.statuses += [429, 503]
    assert open_weights(hubs[0], "o/limited").read() == LARGE[: 9 * MIB]
    assert model.sent_bytes == 9 * MIB


@costly
@pytest.mark.parametrize("stored_by", ["pull", "import"])
def test_wrong_bytes_are_neither_published_nor_resumed(cluster, upstream, hubs, stored_by):
    name = f"o/lying-{stored_by}"
    model = upstream.add(name, {"w.bin": LARGE})
    model.files["w.bin"] = b"wrong" + LARGE[5:]
    model.stall_at = MIB
    responses = [open_weights(hub, name) for hub in hubs[:2]]
    model.stall_at = sys.maxsize
    for response in responses:
        with pytest.raises(IncompleteRead):
            response.read()
    refused = hubs[2].get(f"{name}/resolve/main/w.bin")
    assert refused.error == (502, "FetchFailed") and b"hash" in refused.body
    wait_for_copies(cluster, name, 0)
    model.files["w.bin"] = LARGE
    responses = []
    if stored_by == "import":
        cluster.adminctl("hub", "import", name, "--from", upstream.url)
    else:
        model.stall_at = MIB
        sent_bytes = model.sent_bytes
        with ThreadPoolExecutor(1) as pool:
            pulling = pool.submit(cluster.adminctl, "hub", "pull", name)
            until("the pull should fetch despite the pause", lambda: model.sent_bytes > sent_bytes)
            responses.append(open_weights(hubs[0], name, Range="bytes=100-"))
            model.stall_at = sys.maxsize
            pulling.result()
    for resumed in [*responses, open_weights(hubs[0], name, Range="bytes=100-")]:
        assert (resumed.status, resumed.read() == LARGE) == (200, True)


@pytest.mark.parametrize("status", [0, 200, 401, 403, 404, 500])
def test_a_failed_lookup_is_not_a_miss(upstream, hubs, status):
    model = upstream.add(f"o/failing{status}", FILES)
    model.statuses += [status] * 10
    path = f"{model.name}/resolve/main/config.json"
    expected = (status, "UpstreamRefused") if status in (401, 403) else (503, "Unavailable")
    assert hubs[0].request("HEAD", path).error == expected
    model.statuses.clear()
    assert hubs[1].get(path).body == b"{}"


def test_a_failed_download_or_a_bad_list_is_not_a_miss(cluster, upstream, hubs):
    upstream.add("o/short", FILES).entries.pop()
    upstream.add("o/unsafe", {"../w.bin": b"1"})
    upstream.add("o/git", {"w.bin": b"1", "a/.Git/config": b"1"})
    for name in ("o/short", "o/unsafe", "o/git"):
        assert hubs[0].get(f"{name}/resolve/main/w.bin").status == 503
    model = upstream.add("o/licensed", FILES, gated="auto")
    assert hubs[0].get("o/licensed/resolve/main/config.json").body == b"{}"
    assert keys(cluster, "models/o/short/") == keys(cluster, "models/o/unsafe/") == []
    model.statuses += [404]
    assert hubs[0].get("o/licensed/resolve/main/w.bin").error == (503, "FetchFailed")
    assert hubs[0].get("o/licensed/resolve/main/w.bin").body == WEIGHTS


def test_misses_are_remembered(upstream, hubs):
    upstream.add("o/known", FILES)
    for _ in range(3):
        assert hubs[0].get("api/models/o/typo").error == (404, "RepoNotFound")
        assert hubs[0].get("api/models/o/known/revision/typo").error == (404, "RevisionNotFound")
    assert upstream.count("/typo") == 2


def test_a_fetch_needs_a_pattern_and_both_permissions(cluster, upstream, hubs):
    model = upstream.add("o/guarded", FILES)
    upstream.add("other/guarded", FILES)
    upstream.add("o/gated", FILES, gated="manual")
    assert hubs[0].get("api/models/o/gated").error == (403, "GatedRepo")

    def user(name, actions, *more):
        return hub_client(cluster, add_user(cluster, name, allow(actions, "hub/*"), *more))

    reader = user("reader", "s3:GetObject")
    for caller in (reader, user("blind", "s3:FetchModel"), HubClient(hubs[0].node, "hf_own")):
        assert caller.get("api/models/o/guarded").error == (404, "RepoNotFound")
    assert hubs[0].get("api/models/other/guarded").error == (404, "RepoNotFound")
    assert upstream.count("guarded") == 0
    no_weights = allow("s3:GetObject", "hub/*.bin", Effect="Deny")
    fetcher = user("fetcher", "s3:GetObject s3:FetchModel", no_weights)
    for caller in (fetcher, reader):
        assert caller.get("o/guarded/resolve/main/config.json").body == b"{}"
        assert caller.get("o/guarded/resolve/main/w.bin").error == (403, "GatedRepo")
    assert model.sent_bytes == 2
    public = allow("s3:GetObject s3:FetchModel", "hub/models/o/guarded/*", Principal="*")
    cluster.s3().put_bucket_policy(Bucket="hub", Policy=json.dumps({"Statement": [public]}))
    assert open_weights(HubClient(hubs[0].node, "hf_own"), "o/guarded").read() == WEIGHTS


def test_a_local_repository_never_falls_through(cluster, upstream, hubs, folder):
    push(cluster, folder, "o/local-pushed", {"w": b"ours"})
    put(cluster, "models/o/local-plain/main", {"w": b"ours"})
    for name in ("o/local-pushed", "o/local-plain", "O/Local-Plain"):
        model = upstream.add(name, FILES)
        assert hubs[0].files(name) == {"w": b"ours"}
        for revision in ("v1", model.commit):
            assert hubs[0].get(f"{name}/resolve/{revision}/w").error == (404, "RevisionNotFound")
    assert upstream.count("local-") == 0


def test_other_names_and_kernel_versions_load_with_upstream_down(upstream, hubs, folder):
    model = upstream.models["o/before"] = upstream.add("o/After", {"w": b"1"})
    kernel = upstream.add("o/relu", {"build/k.py": b"pass"})
    for number, hub in enumerate(hubs[:2]):
        for name, revision in [("o/before", model.commit[:7]), ("O/AFTER", "main")]:
            assert hub.files(name, revision) == {"w": b"1"}
        refs = HfApi(hub.endpoint, hub.token).list_repo_refs("o/relu", repo_type="kernel")
        (commit,) = (it.target_commit for it in refs.branches if it.name == "v1")
        loaded = load(hub, "o/relu", folder / str(number), repo_type="kernel", revision=commit)
        assert loaded == kernel.files
        model.statuses = kernel.statuses = list(DEAD)
    assert model.sent_bytes == 1


def test_a_tag_follows_upstream_until_it_is_pinned(cluster, upstream, hubs):
    """A node checks a tag at its first request, so the next node stands for ten minutes later."""
    upstream.add("o/moving", {"README.md": b"1", "w.bin": WEIGHTS})
    first = hubs[0].files("o/moving")
    second = upstream.add("o/moving", {"README.md": b"2", "w.bin": WEIGHTS})
    assert hubs[0].files("o/moving") == first
    until("main should move", lambda: hubs[1].files("o/moving") == second.files)
    assert second.sent_bytes == 1
    cluster.adminctl("hub", "tag", "o/moving@main", "main")
    upstream.add("o/moving", {"README.md": b"3"})
    assert hubs[2].files("o/moving") == second.files


def test_quotas_apply_and_versioning_keeps_no_pieces(upstream):
    with shared(1, 1, env=upstream.settings()) as cluster:
        cluster.s3().create_bucket(Bucket="hub")
        enabled = {"Status": "Enabled"}
        cluster.s3().put_bucket_versioning(Bucket="hub", VersioningConfiguration=enabled)
        cluster.adminctl("bucket", "quota", "set", "hub", "3MiB")
        hub = hub_client(cluster)
        upstream.add("o/fits", FILES).bytes_per_second = 2 * MIB
        assert open_weights(hub, "o/fits").read() == WEIGHTS
        wait_for_copies(cluster, "o/fits", 1)
        excess = upstream.add("o/excess", {"w.bin": LARGE})
        refused = hub.get("o/excess/resolve/main/w.bin")
        assert refused.error == (507, "NoSpace") and b"quota" in refused.body
        assert (excess.sent_bytes, keys(cluster, "models/o/excess/.files/")) == (0, [])
        assert "quota" in cluster.adminctl("status", "problems", check=False).stdout
        cluster.adminctl("bucket", "quota", "clear", "hub")
        assert open_weights(hub, "o/excess", Range="bytes=9-").status == 206


@needs_mounts
@pytest.mark.long
def test_a_full_cluster_publishes_nothing_and_keeps_serving(upstream, node):
    node.mount_memory(1, 64)
    node.serve("1...1", env=SCALED | upstream.settings())
    hub = HubClient(f"http://127.0.0.1:{node.port}", node.adminctl("hub", "token").split()[0])
    model = upstream.add("o/huge", {"config.json": b"{}", "w.bin": LARGE * 4})
    assert hub.get("o/huge/resolve/main/config.json").body == b"{}"
    refused = hub.get("o/huge/resolve/main/w.bin")
    assert (refused.error, model.sent_bytes) == ((507, "NoSpace"), 2) and b"drives" in refused.body

    # The drive fills up during a fetch that had space at its start.
    upstream.add("o/late", {"w.bin": LARGE}).stall_at = MIB
    with open_weights(hub, "o/late") as reading:
        with pytest.raises(ClientError):
            for number in range(64):
                node.s3.put_object(Bucket="hub", Key=f"filler/{number}", Body=WEIGHTS)
        upstream.models["o/late"].stall_at = sys.maxsize
        with pytest.raises((IncompleteRead, OSError)):
            reading.read()

    def leftovers():
        objects = node.s3.list_objects_v2(Bucket="hub")["Contents"]
        uploads = node.s3.list_multipart_uploads(Bucket="hub").get("Uploads", [])
        return [it["Key"] for it in objects + uploads if is_lfs_key(it["Key"])]

    until("the space should be freed", lambda: not leftovers(), details=leftovers)
    refused = hub.get("o/late/resolve/main/w.bin")
    assert refused.error == (507, "FetchFailed") and b"space" in refused.body
    assert hub.get("o/huge/resolve/main/config.json").body == b"{}"


@pytest.mark.long
def test_another_node_continues_the_fetch_of_a_killed_one(upstream, folder):
    model = upstream.add("o/killed", {"w.bin": LARGE})
    model.stall_at = 17 * MIB
    with shared(3, 1, env=upstream.settings()) as cluster, ThreadPoolExecutor(2) as pool:
        open_weights(hub_client(cluster), "o/killed").read(17 * MIB - 512)
        wait_for_parts(cluster, "o/killed", 2)
        killed = owner(cluster, "o/killed")
        other = killed % 3 + 1
        hub = hub_client(cluster, node=other)
        loading = pool.submit(load, hub, "o/killed", folder)
        pulling = pool.submit(cluster.adminctl, "hub", "pull", "o/killed", node=other)
        waiting = open_weights(hub, "o/killed")
        until("the pull should begin", lambda: cluster.ask("hub", "status")["pulls"])
        cluster.fault("kill-node", killed)
        prefix = f"models/o/killed/{model.commit}"
        published = cluster.s3(other).list_objects_v2(Bucket="hub", Prefix="models/o/killed/.files/")["KeyCount"]
        model.stall_at = sys.maxsize
        assert published == 0
        assert waiting.read() == LARGE and loading.result() == model.files
        assert prefix in pulling.result().stdout
        assert model.sent_bytes < len(LARGE) + 2 * MIB
        cluster.start(killed)
        wait_for_copies(cluster, "o/killed", 1)


def test_the_remains_of_fetches_are_deleted(upstream):
    """Those of a killed node. A day lasts 84 seconds here."""
    upstream.add("o/abandoned", {"w.bin": LARGE}).stall_at = 9 * MIB
    with shared(1, 1, scale="1024", env=upstream.settings()) as cluster:
        open_weights(hub_client(cluster), "o/abandoned").read(MIB)
        assert any(map(is_lfs_key, keys(cluster, "models/o/abandoned/")))
        cluster.fault("kill-node", 1)
        cluster.start(1)
        wait_for_copies(cluster, "o/abandoned", 0)


@pytest.mark.long
def test_a_real_model_loads_by_name_through_an_empty_hub(folder):
    """Downloads 24 MB from huggingface.co."""
    name = "Xenova/all-MiniLM-L6-v2"
    pull = {"HOLDFAST_HUB_UPSTREAM": "https://huggingface.co", "HOLDFAST_HUB_ALLOW": "Xenova/*"}
    with shared(1, 1, env=SETTINGS | pull) as cluster:
        hub = hub_client(cluster)
        hub.hf(folder, "download", name, "--include=*.json", "--include=onnx/model_quantized.onnx")
        hub.hf(folder, "cache", "verify", name)
        assert sum(map(is_lfs_key, keys(cluster, ""))) == 1
    (loaded,) = folder.glob("hub/models--*/snapshots/*")
    embedding = embed(loaded, "Every pod loads this model from the cluster.")
    assert len(embedding) == 384 and embedding != embed(loaded, "Another sentence.")
