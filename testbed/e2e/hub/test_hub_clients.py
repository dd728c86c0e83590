"""What clients can do at huggingface.co, they can do at the hub."""

import io
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from console import add_user, allow
from harness import is_ready, shared, until
from huggingface_hub import HfApi
from huggingface_hub.file_download import http_get
from huggingface_hub.utils import build_hf_headers
from support.hub_models import content_key, damage, push, put, read_files
from support.model_hub import SETTINGS, hub_client

CARD = b"---\npipeline_tag: 'fill-mask' # a task\nlibrary_name: timm\n---\npipeline_tag: no\n"
FILES = {"README.md": CARD, "w": b"1"}


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1, env=SETTINGS) as made:
        yield made


@pytest.fixture(scope="module")
def getter(cluster):
    policy = allow("s3:GetObject", "hub/models/Org/*", "hub/kernels/*")
    return hub_client(cluster, add_user(cluster, "getter", policy))


def test_short_ids_other_case_and_refs_need_only_get_object(cluster, getter, folder):
    commit = push(cluster, folder, "Org/Model", FILES)
    api = HfApi(getter.endpoint, getter.token)
    loaded = api.snapshot_download("org/MODEL", revision=commit[:7], cache_dir=folder / "cache")
    assert read_files(loaded) == FILES
    assert [it.target_commit for it in api.list_repo_refs("Org/Model").branches] == [commit]
    push(cluster, folder, "Closed/Model", FILES)
    missing = getter.get("api/models/closed/none").body
    for path in ("closed/model", "Closed/Model/refs", f"Closed/Model/revision/{commit[:7]}"):
        assert getter.get(f"api/models/{path}").body == missing


def test_info_has_the_fields_that_loaders_read(cluster, folder):
    push(cluster, folder, "o/pushed", FILES)
    put(cluster, "models/o/plain/main", FILES)
    hub = hub_client(cluster)
    expected = {"private": False, "downloads": 0, "likes": 0, "pipeline_tag": "fill-mask"}
    for name in ("o/pushed", "o/plain"):
        assert expected.items() <= json.loads(hub.get(f"api/models/{name}").body).items()
    assert HfApi(hub.endpoint, hub.token).model_info("o/pushed").last_modified.year >= 2025


def test_kernels_load_and_their_publisher_is_trusted_on_request(cluster, getter, folder):
    push(cluster, folder, "kernels/o/relu", FILES)
    api = HfApi(getter.endpoint, getter.token)
    loaded = api.snapshot_download("o/relu", repo_type="kernel", cache_dir=folder)
    assert read_files(loaded) == FILES
    assert not api.get_organization_overview("o").trustedKernelPublisher
    put(cluster, "kernels/o", {".trusted": b""})
    assert api.get_organization_overview("o").trustedKernelPublisher


def test_a_changed_file_names_the_repair(cluster, getter, folder):
    push(cluster, folder, "Org/changed", FILES)
    damage(cluster, content_key("Org/changed", FILES["w"]), b"2")
    assert b"hub verify --repair Org/changed" in getter.get("Org/changed/resolve/main/w").body


@pytest.mark.long
def test_a_download_waits_for_a_starting_node(folder, caplog):
    with shared(3, 1, env=SETTINGS) as cluster, ThreadPoolExecutor(2) as pool:
        path = f"o/m/resolve/{push(cluster, folder, 'o/m', {'w': b'12345'})}/w"
        hub = hub_client(cluster)
        for node in (1, 2, 3):
            cluster.fault("kill-node", node)
        starting = pool.submit(cluster.fault, "start-node", 1)
        until("it should listen", lambda: is_ready(int(hub.node.split(":")[2]), "/_health/live"))
        for version, status in {"0.36.0": 503, "2.8.0": 429}.items():
            assert hub.request("GET", path, {"User-Agent": f"hf_hub/{version}"}).status == status
        file = io.BytesIO()
        options = {"resume_size": file.write(b"12"), "headers": build_hf_headers(token=hub.token)}
        resuming = pool.submit(http_get, f"{hub.endpoint}/{path}", file, **options)
        until("the client should be told to wait", lambda: "429" in caplog.text)
        cluster.start(2, 3)
        starting.result()
        resuming.result()
        assert file.getvalue() == b"12345"
