"""Pull-through beside the bucket's other writers: imports, removals and S3 clients."""

import json
import sys
from http.client import IncompleteRead

import pytest
from console import add_user, allow
from harness import shared
from support.hub_models import put
from support.hub_pulls import WEIGHTS, open_weights, wait_for_copies
from support.hub_upstream import pull_upstream
from support.model_hub import hub_client
from support.units import MIB

FILES = {"config.json": b"{}", "w.bin": b"weights"}


@pytest.fixture(scope="module")
def upstream():
    with pull_upstream() as made:
        yield made


@pytest.fixture(scope="module")
def cluster(upstream):
    with shared(1, 1, env=upstream.settings("o/*,o/licensed")) as made:
        yield made


@pytest.fixture(scope="module")
def hub(cluster):
    return hub_client(cluster)


@pytest.mark.parametrize("name", ["Licensed", "renamed"])
def test_another_name_does_not_open_a_denied_gated_model(cluster, upstream, hub, name):
    model = upstream.models["o/renamed"] = upstream.add("o/licensed", FILES, gated="manual")
    assert hub.get("api/models/o/licensed").status == 200
    denied = allow("s3:*", "hub/models/o/licensed/*", Effect="Deny")
    writer = hub_client(cluster, add_user(cluster, name, allow("s3:*", "hub/*"), denied))
    put(cluster, f"models/o/{name}", {".upstream": b""})
    assert writer.get(f"api/models/o/{name}").error == (403, "GatedRepo")
    path = f".commits/{model.commit}"
    listed = cluster.s3().get_object(Bucket="hub", Key=f"models/o/licensed/{path}")["Body"].read()
    put(cluster, f"models/o/{name}", {path: listed})
    assert writer.get(f"o/{name}/resolve/{model.commit}/w.bin").error == (403, "GatedRepo")
    assert model.sent_bytes == 0


@pytest.mark.parametrize("options", [[], ["--replace"]])
def test_a_partial_import_hides_no_file_of_upstreams_commit(cluster, upstream, hub, options):
    name = f"o/partial{len(options)}"
    upstream.add(name, {"old": b"1"})
    assert hub.files(name) == {"old": b"1"}
    target = f"{name}@{upstream.add(name, FILES).commit}"
    cluster.adminctl("hub", "import", target, "--from", upstream.url, "--include=*.json", *options)
    assert hub.files(name, "v1") == FILES


def test_a_fetched_tag_never_hides_a_plain_directory(cluster, upstream, hub):
    upstream.add("o/tuned", FILES)
    assert hub.files("o/tuned") == FILES
    put(cluster, "models/o/tuned/v1", {"w.bin": b"ours"})
    cannot_list = add_user(cluster, "fetcher", allow("s3:GetObject s3:FetchModel", "hub/*"))
    assert hub_client(cluster, cannot_list).get("o/tuned/resolve/v1/w.bin").status == 404
    assert hub.files("o/tuned", "v1") == {"w.bin": b"ours"}


@pytest.mark.parametrize("writer", ["s3", "import"])
def test_a_repository_in_place_of_an_emptied_one_is_local(cluster, upstream, hub, writer):
    name = f"o/emptied-{writer}"
    model = upstream.add(name, FILES)
    assert hub.files(name) == FILES
    cluster.adminctl("hub", "remove", f"{name}@{model.commit}", "--yes")
    if writer == "s3":
        put(cluster, f"models/{name}/main", FILES)
    else:
        cluster.adminctl("hub", "import", name, "--from", upstream.url)
    assert hub.get(f"{name}/resolve/v1/w.bin").error == (404, "RevisionNotFound")


def test_a_fetch_that_outlasts_a_removal_leaves_no_local_repository(cluster, upstream, hub):
    model = upstream.add("o/removed", {"w.bin": WEIGHTS})
    model.stall_at = MIB
    response = open_weights(hub, "o/removed")
    cluster.adminctl("hub", "remove", "o/removed", "--yes")
    model.stall_at = sys.maxsize
    with pytest.raises(IncompleteRead):
        response.read()
    assert open_weights(hub, "o/removed").read() == WEIGHTS
    wait_for_copies(cluster, "o/removed", 1)


def test_clients_add_no_commit_in_the_middle_of_a_removal(cluster, upstream, hub):
    """Such a commit would be left in a local repository, where its files cannot be fetched."""
    upstream.add("o/busy", FILES)
    assert hub.files("o/busy") == FILES
    stops = allow("s3:DeleteObject", "hub/*/.files/*", Effect="Deny")
    user, password = add_user(cluster, "remover", allow("s3:*", "*"), stops)
    command = ["hub", "remove", "o/busy", "--yes"]
    assert cluster.adminctl("--user", user, "--password", password, *command, check=False).returncode
    assert hub.get("api/models/o/busy").status == 404
    cluster.adminctl(*command)
    assert hub.files("o/busy") == FILES


def test_a_proxys_page_is_not_passed_on_as_a_range(upstream, hub):
    model = upstream.add("o/blocked", {"w.bin": WEIGHTS})
    model.files["w.bin"] = b"<html>This site is blocked</html>"
    model.has_ranges = False
    reply = hub.request("GET", "o/blocked/resolve/main/w.bin", {"Range": "bytes=0-7"})
    assert reply.error == (503, "Unavailable")
    assert "33 bytes" in json.loads(reply.body)["error"]


def test_commits_that_were_listed_before_the_fetch_share_its_download(upstream, hub):
    first = upstream.add("o/twice", {"README.md": b"1", "w.bin": WEIGHTS})
    assert hub.get("o/twice/resolve/v1/README.md").body == b"1"
    second = upstream.add("o/twice", {"README.md": b"2", "w.bin": WEIGHTS})
    assert hub.files("o/twice") == second.files
    assert hub.files("o/twice", "v1") == first.files
    assert second.sent_bytes == len(WEIGHTS) + 1
