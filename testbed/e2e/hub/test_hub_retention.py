"""What the hub keeps: `hub pull`, pins, moving tags, the use of commits, eviction, and what a fetch leaves."""

import base64
import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from benchmarks.bench_hub_pull import cost_of_files, cycle_models
from console import add_user, allow
from harness import costly, shared, until
from support.hub_models import content_hash, content_key, damage, push
from support.hub_pulls import DEAD, LARGE, WEIGHTS, keys, open_weights, wait_for_parts
from support.hub_upstream import pull_upstream
from support.metrics import samples, scrape
from support.model_hub import hub_client
from support.releases import NEW, restart
from support.releases import old as old
from support.replication import two_clusters
from support.sites import Sites, wait_caught_up
from support.units import MIB

ALLOWED = "o/*,datasets/o/*"
# Bytes that all weights of these tests contain, and no other object.
IN_WEIGHTS = WEIGHTS[1000:1008]
VERSIONED = {"Bucket": "hub", "VersioningConfiguration": {"Status": "Enabled"}}


@pytest.fixture(scope="module")
def upstream():
    with pull_upstream() as made:
        yield made


@pytest.fixture(scope="module")
def cluster(upstream):
    """A node checks a tag at its first request, so the second node stands for ten minutes later."""
    with shared(2, 1, env=upstream.settings(ALLOWED)) as made:
        made.s3().create_bucket(Bucket="hub")
        made.s3().put_bucket_versioning(**VERSIONED)
        yield made


@pytest.fixture(scope="module")
def hubs(cluster):
    return [hub_client(cluster, node=node) for node in (1, 2)]


@pytest.fixture(scope="module")
def reader(cluster):
    return hub_client(cluster, add_user(cluster, "reader", allow("s3:GetObject", "hub/*")))


@pytest.fixture
def single(upstream):
    key = "main:" + base64.b64encode(os.urandom(32)).decode()
    with shared(1, 1, env=upstream.settings(ALLOWED) | {"HOLDFAST_KMS_KEY": key}) as made:
        yield made


def weights(seed):
    return WEIGHTS[seed:] + WEIGHTS[:seed]


def refused(cluster, *args):
    done = cluster.adminctl(*args, check=False)
    assert done.returncode == 1, done
    return done.stderr


def stored_weights(cluster):
    """The repositories with any version of a large file."""
    versions = cluster.s3().list_object_versions(Bucket="hub")["Versions"]
    return sorted(it["Key"].split("/")[2] for it in versions if it["Size"] > MIB)


def test_a_pull_allows_a_repository_and_its_pin_loads_without_upstream(cluster, upstream, hubs, reader):
    first = upstream.add("Else/Net", {"config.json": b"1", "w.bin": WEIGHTS, "other.gguf": b"unwanted"}, gated="auto")
    assert hubs[0].get("api/models/Else/Net").status == 404
    assert "selects no file" in refused(cluster, "hub", "pull", "else/net", "--include", "typo")
    pulled = cluster.ask("hub", "pull", "else/net", "--exclude", "*.gguf")
    assert (pulled["files"], pulled["other_files"], pulled["pin"]) == (2, 1, None)
    assert first.sent_bytes == len(WEIGHTS) + 1
    assert hubs[0].get("Else/Net/resolve/main/other.gguf").body == b"unwanted"

    second = upstream.add("Else/Net", {"config.json": b"2", "w.bin": WEIGHTS}, gated="auto")
    prefix = f"models/Else/Net/{second.commit}/"
    assert f"s3://hub/{prefix}" in cluster.adminctl("hub", "pull", "Else/Net", "--pin").stdout
    copies = {path: cluster.s3().get_object(Bucket="hub", Key=prefix + path)["Body"].read() for path in second.files}
    assert (copies, second.sent_bytes) == (second.files, 1)
    upstream.add("Else/Net", {"config.json": b"3"}).statuses += DEAD
    assert hubs[1].files("Else/Net") == reader.files("Else/Net") == second.files
    assert cluster.ask("hub", "pull", "Else/Net")["commit"] == second.commit
    assert cluster.ask("hub", "pull", f"Else/Net@{second.commit}", "--pin")["pin"] == f"pinned-{second.commit[:12]}"

    assert "else/net" in cluster.adminctl("hub", "status").stdout
    cluster.adminctl("hub", "disallow", "Else/Net")
    assert hubs[0].get("api/models/Else/Net/revision/v1").error == (404, "RevisionNotFound")
    assert "RepoNotFound" in refused(cluster, "hub", "pull", "else/typo")
    assert cluster.ask("hub", "status")["allowed"] == []
    user, password = add_user(cluster, "fetcher", allow("s3:*", "hub/*"))
    assert "ConfigUpdate" in refused(cluster, "--user", user, f"--password={password}", "hub", "pull", "Else/Net")


def test_a_tag_moves_when_the_new_weights_are_stored(cluster, upstream, hubs, reader):
    sibling = {"consolidated.bin": b"never loaded"}
    unused = {"onnx/w.bin": b"never loaded", "late.txt": b"a"} | sibling
    first = upstream.add("o/moving", {"config.json": b"1", "w.bin": WEIGHTS} | unused)
    for path in ("config.json", "w.bin"):
        assert hubs[0].get(f"o/moving/resolve/main/{path}").status == 200
    shards = {"w-1.bin": weights(1), "w-2.bin": weights(2), "w.bin.index.json": b"[]"}
    changed = {"config.json": b"2", "onnx/w.bin": b"changed", "late.txt": b"b"}
    second = upstream.add("o/moving", changed | shards | sibling)
    second.earlier = first
    second.stall_at = MIB
    assert hubs[1].get("o/moving/resolve/main/config.json").body == b"1"
    until("the new weights should be fetched", lambda: second.sent_bytes >= 2 * MIB)
    assert reader.get("o/moving/resolve/main/w.bin").body == first.files["w.bin"]
    assert hubs[0].get("o/moving/resolve/main/late.txt").body == b"a"
    second.stall_at = sys.maxsize
    until("main should move", lambda: reader.get("o/moving/resolve/main/config.json").body == b"2")
    assert {path: reader.get(f"o/moving/resolve/main/{path}").body for path in shards} == shards
    assert reader.get("o/moving/resolve/main/late.txt").body == b"b"
    assert second.sent_bytes == 2 * len(WEIGHTS) + 4
    until("the hold should be released", lambda: not keys(cluster, "models/o/moving/.locks/"))


def test_a_stale_tag_is_reported_until_it_is_pinned(cluster, upstream, hubs):
    def stale_seconds():
        return max(samples(scrape(cluster, node=node)[1])["holdfast_hub_tag_stale_seconds"] for node in (1, 2))

    def problems():
        listed = json.loads(cluster.adminctl("--json", "status", "problems", check=False).stdout)
        return [it for it in listed if "o/stale@main" in it["what"]]

    first = upstream.add("o/stale", {"w": b"1"})
    assert hubs[0].files("o/stale") == first.files
    upstream.add("o/stale", {"w": b"2"}).refusal = 403, {"X-Error-Code": "GatedRepo"}
    assert hubs[1].files("o/stale") == first.files
    (problem,) = until("status should report it", problems)
    assert "GatedRepo" in problem["what"] and stale_seconds() > 0
    cluster.adminctl(*problem["remedy"]["command"][1:])
    assert (problems(), stale_seconds()) == ([], 0)


def test_a_lasting_rate_limit_makes_a_tag_stale_and_ends_a_pull(cluster, upstream, hubs):
    first = upstream.add("o/throttled", {"w": b"1"})
    assert hubs[0].files(first.name) == first.files
    upstream.add(first.name, {"w": b"2"}).refusal = 429, {"Retry-After": "0"}
    assert hubs[1].files(first.name) == first.files
    until("the tag should be stale", lambda: "o/throttled@main is stale" in cluster.adminctl("hub", "status").stdout)
    assert "429" in refused(cluster, "hub", "pull", first.name)
    cluster.adminctl("hub", "tag", f"{first.name}@{first.commit}", "main")


def test_files_that_are_gone_or_edited_are_fetched_again(cluster, upstream, hubs):
    model = upstream.add("o/gone", {"config.json": b"{}", "w.bin": WEIGHTS})
    assert hubs[0].files("o/gone") == model.files
    s3 = cluster.s3()
    config = content_key("o/gone", b"{}")
    damage(cluster, config, b"[]")
    damage(cluster, content_key("o/gone", WEIGHTS, lfs=True))
    s3.delete_object(Bucket="hub", Key="models/o/gone/.upstream")
    assert hubs[0].files("o/gone") == model.files
    for expired in (".refs/main", f".commits/{model.commit}"):
        s3.delete_object(Bucket="hub", Key=f"models/o/gone/{expired}")
    assert hubs[0].files("o/gone") == model.files
    assert model.sent_bytes == 2 * len(WEIGHTS) + 4

    # A restore with an S3 client loses the mark of a fetched file.
    damage(cluster, config, b"{}")
    model.statuses += DEAD
    assert len(cluster.ask("hub", "verify", "--repair", "o/gone")["problems"]) == 1
    assert hubs[0].files("o/gone") == model.files


def test_prune_goes_by_the_last_use(cluster, hubs, folder):
    used, unused, _ = (push(cluster, folder / name, "o/pruned", {"w": name.encode()}) for name in "abc")

    def planned(*options):
        return [it["revisions"] for it in cluster.ask("hub", "prune", "o/pruned", "--dry-run", *options)]

    assert planned("--older-than", "0s") == [[used]]

    def is_kept_by_its_use():
        assert hubs[1].get(f"o/pruned/resolve/{used}/w").body == b"a"
        return planned("--keep", "0", "--older-than", "3s") == planned("--older-than", "0s") == [[unused]]

    until("only the unused commit should be pruned", is_kept_by_its_use)


@costly
def test_a_fetch_writes_each_byte_once_however_long_the_list(cluster, upstream):
    # Clients read a small file only once it is stored. For a larger one, timing decides how much they read that way.
    (requests, written, read), long = (cost_of_files(cluster, upstream, count, 1024) for count in (10, 10_000))
    assert long[0] <= requests + 1 and long[2] <= read + MIB / 2
    assert written == long[1] == 1024
    assert cost_of_files(cluster, upstream, 10, 2 * MIB)[1] == 2 * MIB


@costly
def test_ten_models_cycle_through_room_for_four(single, upstream):
    single.s3().create_bucket(Bucket="hub")
    single.s3().put_bucket_versioning(**VERSIONED)
    _, failed, share = cycle_models(single, upstream, MIB, clients=6)
    assert failed == 0 and 0.7 < share <= 1


@costly
def test_the_least_recently_used_fetched_files_make_room(single, upstream, folder):
    s3 = single.s3()
    s3.create_bucket(Bucket="hub", ObjectLockEnabledForBucket=True)
    hub = hub_client(single)
    names = ["pinned", "by-id", "imported", "locked", "shared", "a", "b", "c", "d"]
    models = {name: upstream.add(f"o/{name}", {"w.bin": weights(seed)}) for seed, name in enumerate(names)}
    push(single, folder, "o/pushed", {"w.bin": WEIGHTS})
    single.adminctl("hub", "pull", "o/pinned", "--pin")
    single.adminctl("hub", "pull", f"o/by-id@{models['by-id'].commit}", "--pin")
    for name in ("imported", "locked", "shared", "a", "b"):
        assert hub.files(f"o/{name}") == models[name].files
    single.adminctl("hub", "import", "o/imported", "--from", upstream.url)
    single.adminctl("hub", "remove", "o/imported@main")
    locked = content_key("o/locked", models["locked"].files["w.bin"], lfs=True)
    s3.put_object_legal_hold(Bucket="hub", Key=locked, LegalHold={"Status": "ON"})
    upstream.add("o/shared", models["shared"].files | {"README.md": b"new"})
    assert hub.get("api/models/o/shared/revision/v1").status == 200
    single.adminctl("hub", "tag", "o/shared@v1", "v1")
    kept = [*names[:5], "pushed"]
    single.adminctl("hub", "limit", "17MiB")

    assert hub.files("o/a") == models["a"].files
    assert hub.files("o/c") == models["c"].files
    assert stored_weights(single) == sorted([*kept, "a", "c"])
    assert single.ask("hub", "list", "o/b")[0]["unfetched_files"] == 1
    assert single.ask("hub", "verify")["problems"] == []

    large = upstream.add("o/large", {"w.bin": LARGE[: 6 * MIB]})
    assert hub.get("o/large/resolve/main/w.bin").error == (507, "NoSpace")
    assert "hub limit" in refused(single, "hub", "pull", "o/large")
    assert (large.sent_bytes, stored_weights(single)) == (0, sorted([*kept, "a", "c"]))

    # An old version makes room before any file that clients can load.
    damage(single, content_key("o/c", models["c"].files["w.bin"], lfs=True))
    assert hub.files("o/b") == models["b"].files
    assert stored_weights(single) == sorted([*kept, "a", "b"])


def test_a_pin_keeps_a_file_that_another_commit_has_fetched(single, upstream):
    s3 = single.s3()
    s3.create_bucket(Bucket="hub")
    s3.put_bucket_versioning(**VERSIONED)
    hub = hub_client(single)
    first = upstream.add("o/sharing", {"w.bin": WEIGHTS})
    assert hub.files(first.name) == first.files
    second = upstream.add(first.name, first.files | {"README.md": b"new"})
    single.adminctl("hub", "pull", first.name, "--pin")
    single.adminctl("hub", "limit", "5MiB")
    for seed in (1, 2):
        other = upstream.add(f"o/other-{seed}", {"w.bin": weights(seed)})
        assert hub.files(other.name) == other.files
    assert stored_weights(single).count("other-1") == 0
    assert (hub.files(first.name), second.sent_bytes) == (second.files, 3)


@costly
def test_a_client_finishes_a_file_that_is_evicted_meanwhile(single, upstream):
    hub = hub_client(single)
    single.adminctl("hub", "limit", "80MiB")
    first, second = (upstream.add(f"o/evicted-{seed}", {"w.bin": LARGE[seed:] * 4}) for seed in (0, 1))
    assert hub.files(first.name) == first.files
    with open_weights(hub, first.name) as reading:
        start = reading.read(MIB)
        assert hub.files(second.name) == second.files
        assert stored_weights(single) == ["evicted-1"]
        assert start + reading.read() == first.files["w.bin"]


def test_a_fetch_is_one_encrypted_and_locked_version(single, upstream):
    s3 = single.s3()
    s3.create_bucket(Bucket="hub", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
    s3.put_object_lock_configuration(Bucket="hub", ObjectLockConfiguration=lock)
    plain = {"StringNotEquals": {"s3:x-amz-server-side-encryption": "aws:kms"}}
    denial = allow("s3:PutObject", "hub/*", Effect="Deny", Principal="*", Condition=plain)
    s3.put_bucket_policy(Bucket="hub", Policy=json.dumps({"Statement": [denial]}))
    model = upstream.add("o/sealed", {"w.bin": LARGE})
    model.stall_at = 17 * MIB
    hub = hub_client(single)
    with open_weights(hub, "o/sealed") as first, ThreadPoolExecutor(1) as pool:
        wait_for_parts(single, "o/sealed", 2)
        late = open_weights(hub, "o/sealed", Range=f"bytes={3 * MIB + 1}-{12 * MIB}")
        assert pool.submit(late.read).result() == LARGE[3 * MIB + 1 : 12 * MIB + 1]
        model.stall_at = sys.maxsize
        assert first.read() == LARGE
    file = f".files/{content_hash(LARGE, lfs=True)}"
    names = [f".commits/{model.commit}", file, ".refs/main", ".upstream"]
    assert keys(single, "") == [f"models/o/sealed/{name}" for name in names]
    assert s3.head_object(Bucket="hub", Key=f"models/o/sealed/{file}")["ServerSideEncryption"] == "aws:kms"
    assert model.sent_bytes == len(LARGE)


def test_nodes_call_each_other_over_tls(upstream):
    upstream.add("o/secure", {str(number): b"%d" % number for number in range(20)})
    with shared(2, 1, tls=True, env=upstream.settings()) as cluster:
        assert cluster.ask("hub", "pull", "o/secure")["files"] == 20
        status = cluster.ask("hub", "status", node=2)
        assert status["silent_nodes"] == [] and len({it["node"] for it in status["fetches"]}) == 2


@pytest.mark.long("it waits for the retries of replication")
def test_main_is_complete_at_a_standby(upstream, folder):
    with two_clusters(env=upstream.settings()) as clusters:
        sites = Sites(*clusters)
        sites.a.s3().create_bucket(Bucket="hub")
        sites.add()
        first = upstream.add("o/twin", {"config.json": b"1", "w.bin": WEIGHTS})
        sites.a.adminctl("hub", "pull", "o/twin")
        push(sites.a, folder / "1", "o/own", first.files)
        wait_caught_up(sites.a)
        standby = hub_client(sites.b)
        second = upstream.add("o/twin", {"config.json": b"2", "w.bin": weights(1)})
        with sites.partition(IN_WEIGHTS):
            sites.a.adminctl("hub", "pull", "o/twin")
            pushed = push(sites.a, folder / "2", "o/own", second.files)
            for name, commit in (("o/twin", second.commit), ("o/own", pushed)):
                tag = {"Bucket": "hub", "Key": f"models/{name}/.refs/main"}
                until("the tag should arrive", lambda: commit in sites.b.s3().get_object(**tag)["Body"].read().decode())  # noqa: B023
                assert standby.files(name) == first.files
        for name in ("o/twin", "o/own"):
            until("main should move", lambda: standby.files(name) == second.files)  # noqa: B023
        assert second.sent_bytes == len(WEIGHTS) + 1

        loaded = upstream.add("o/loaded", first.files)
        with sites.partition(IN_WEIGHTS):
            assert hub_client(sites.a).files("o/loaded") == first.files
            commits = {"o/loaded": loaded.commit, "o/first": push(sites.a, folder / "3", "o/first", first.files)}
            for name, commit in commits.items():
                early = {f"models/{name}/.refs/main", f"models/{name}/.commits/{commit}", content_key(name, b"1")}
                until("all but the weights should arrive", lambda: early <= set(keys(sites.b, "models/")))  # noqa: B023
                assert standby.get(f"api/models/{name}").status == 503
        for name in commits:
            until("main should appear", lambda: standby.get(f"api/models/{name}").status == 200)  # noqa: B023
            assert standby.files(name) == first.files


@pytest.mark.long("it needs the previous release")
def test_nodes_of_both_releases_serve_what_the_other_has_fetched(upstream, old):
    models = [upstream.add(f"o/mixed-{number}", {"config.json": b"{}", "w.bin": LARGE[number:]}) for number in range(4)]
    with shared(3, 1, holdfastd=old, env=upstream.settings()) as cluster:
        hubs = [hub_client(cluster, node=node) for node in (1, 2, 3)]
        assert hubs[0].files(models[0].name) == models[0].files
        restart(cluster, 1, NEW)
        cluster.wait_healthy()
        for hub, model in zip(hubs[:2], models[1:3], strict=True):
            assert hub.files(model.name) == model.files
        cluster.adminctl("hub", "pull", models[3].name, "--pin")
        for model in models:
            model.statuses += DEAD
            assert all(hub.files(model.name) == model.files for hub in hubs)
            assert model.sent_bytes == len(model.files["w.bin"]) + 2
        for node in (2, 3):
            restart(cluster, node, NEW)
        cluster.wait_healthy()
        cluster.adminctl("level", "raise", "--yes")
        assert all(hubs[2].files(model.name) == model.files for model in models)
