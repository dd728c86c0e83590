"""The hub's registry over plain HTTP. `test_hub_registry_clients.py` has the real clients."""

import base64
import json
import random
from dataclasses import replace

import pytest
from console import add_user, allow
from harness import free_port, shared, wait_ready
from support.gguf import encode_header
from support.hub_models import push, put
from support.hub_pulls import keys
from support.hub_upstream import pull_upstream
from support.model_hub import SETTINGS, HubClient, hub_client
from support.model_paths import PathCache
from support.registry import Registry, digest_of, refusal
from support.replication import two_clusters
from support.sites import Sites, wait_caught_up

FILES = {"config.json": b"{}", "empty": b"", f"{'long/' * 25}ü.txt": b"x" * 512, "w.bin": b"weights"}
CHATML = {"tokenizer.ggml.tokens": ["a", "b"], "sizes": [1, 2], "tokenizer.chat_template": "<|im_start|>{{ x }}"}


@pytest.fixture(scope="module")
def upstream():
    with pull_upstream() as made:
        yield made


@pytest.fixture(scope="module")
def cluster(upstream):
    with shared(2, 1, env=upstream.settings("up/*")) as made:
        made.s3().create_bucket(Bucket="hub")
        public = {"Version": "2012-10-17", "Statement": [allow("s3:GetObject", "hub/models/open/*", Principal="*")]}
        made.s3().put_bucket_policy(Bucket="hub", Policy=json.dumps(public))
        yield made


@pytest.fixture(scope="module")
def hub(cluster):
    return hub_client(cluster, write=True)


def test_a_digest_keeps_its_files_on_every_node_until_its_commit_is_removed(cluster, hub):
    first = push(cluster, cluster.dir, "Acme/Net", FILES)
    here = Registry(hub, "acme/net")
    there = Registry(replace(hub, node=cluster.endpoints[1]), "acme/net")
    digests = [digest_of(here.get(f"manifests/{tag}").body) for tag in ("latest", "main-tar")]
    [layer] = here.manifest("main-tar")["layers"]
    push(cluster, cluster.dir, "Acme/Net", {"config.json": b"[]"})
    assert [there.files(digest) for digest in digests] == [FILES, FILES]
    assert there.manifest("main-tar")["layers"] != [layer]
    whole = there.blob(layer)
    for start, end in ((0, 0), (511, 514), (513, len(whole) - 1030)):
        assert there.get(f"blobs/{layer['digest']}", Range=f"bytes={start}-{end}").body == whole[start : end + 1]
    assert there.get(f"blobs/{layer['digest']}", Range=f"bytes={len(whole)}-").status == 416
    move = json.dumps({"fromRepo": "Acme/Net", "toRepo": "acme/moved", "type": "model"})
    assert hub.request("POST", "api/repos/move", body=move).status == 200
    assert here.manifest(digests[1])["layers"] == [layer]
    cluster.adminctl("hub", "remove", f"acme/moved@{first}", "--yes")
    assert refusal(there.get(f"manifests/{digests[1]}")) == (404, "MANIFEST_UNKNOWN")
    assert [key for key in keys(cluster, "models/") if f".images/{first}" in key or "Net/.images" in key] == []


def test_latest_is_main_unless_a_revision_has_that_name(cluster, hub):
    first = push(cluster, cluster.dir, "Acme/Tagged", {"a": b"1"})
    push(cluster, cluster.dir, "Acme/Tagged", {"a": b"2"})
    registry = Registry(hub, "acme/tagged")
    assert registry.files("latest") == {"a": b"2"}
    cluster.adminctl("hub", "tag", f"Acme/Tagged@{first}", "latest")
    assert [registry.files(tag) for tag in ("latest", "latest-tar", "main")] == [{"a": b"1"}, {"a": b"1"}, {"a": b"2"}]


def test_ollama_gets_a_quantization_and_a_template(cluster, hub):
    models = {f"net-{it}.gguf": encode_header(CHATML | {"general.architecture": it}) for it in ("Q4_K_M", "Q8_0")}
    push(cluster, cluster.dir, "open/gguf", models | {"net-F16.gguf": b"GGUF, but broken", "system": b"Be brief."})
    ollama = Registry(replace(hub, token=""), "open/gguf", "ollama/0.24.0")
    for tag, name in (("latest", "Q4_K_M"), ("main-q8_0", "Q8_0")):
        manifest = ollama.manifest(tag)
        layers = {it["mediaType"].rpartition(".")[2]: ollama.blob(it) for it in manifest["layers"]}
        assert (layers["model"], layers["system"]) == (models[f"net-{name}.gguf"], b"Be brief.")
        assert layers["template"].endswith(b"<|im_start|>assistant\n")
        assert json.loads(ollama.blob(manifest["config"]))["model_family"] == name
    blob = f"blobs/{manifest['layers'][0]['digest']}"
    assert ollama.get(blob).headers["Location"] == f"/v2/open/gguf/{blob}"
    for tag, message in (("Q2_K", b"it has F16, Q4_K_M, Q8_0"), ("F16", b"not a valid GGUF file")):
        reply = ollama.get(f"manifests/{tag}")
        assert refusal(reply) == (400, "MANIFEST_UNKNOWN") and message in reply.body
    oras = Registry(hub, "open/gguf")
    assert set(oras.files("Q8_0")) == {"net-Q8_0.gguf", "system"}
    assert json.loads(oras.get("tags/list?n=3&last=Q8_0").body)["tags"] == ["Q8_0-tar", "latest", "latest-tar"]


def test_policies_apply_and_a_digest_opens_no_other_repository(cluster, hub):
    push(cluster, cluster.dir, "open/secret", {"w.bin": b"secret"})
    push(cluster, cluster.dir, "open/plain", FILES)
    put(cluster, "models/open/secret", {".private": b""})
    [layer] = Registry(hub, "open/secret").manifest("main")["layers"]
    blob = f"blobs/{layer['digest']}"
    denial = allow("s3:GetObject", "hub/*/w.bin") | {"Effect": "Deny"}
    reader = hub_client(cluster, add_user(cluster, "reader", allow("s3:GetObject", "hub/*"), denial))
    for caller, expected in ((reader, (404, "NAME_UNKNOWN")), (replace(hub, token=""), (401, "UNAUTHORIZED"))):
        paths = (blob, f"blobs/{digest_of(b'absent')}", "manifests/main", "tags/list")
        replies = [Registry(caller, name).get(path) for name in ("open/secret", "open/absent") for path in paths]
        assert refusal(replies[0]) == expected and len({(it.status, it.body) for it in replies}) == 1
    assert refusal(Registry(hub, "open/plain").get(blob)) == (404, "BLOB_UNKNOWN")
    for tag in ("main", "main-tar"):
        layer = Registry(hub, "open/plain").manifest(tag)["layers"][-1]
        assert refusal(Registry(reader, "open/plain").get(f"blobs/{layer['digest']}")) == (403, "DENIED")
    assert refusal(hub.request("POST", "/v2/open/plain/blobs/uploads/")) == (405, "UNSUPPORTED")


def test_an_image_tells_nothing_of_a_denied_file(cluster, hub):
    models = {f"net-{it}.gguf": encode_header(CHATML | {"general.architecture": it}) for it in ("Q4_0", "Q8_0")}
    push(cluster, cluster.dir, "acme/mixed", models)
    denial = allow("s3:GetObject", "hub/*/net-Q8_0.gguf") | {"Effect": "Deny"}
    token = hub_client(cluster, add_user(cluster, "limited", allow("s3:GetObject", "hub/*"), denial))
    owner, reader = (Registry(it, "acme/mixed", "ollama/0.24.0") for it in (hub, token))
    allowed, denied = owner.manifest("Q4_0"), owner.manifest("Q8_0")
    assert refusal(reader.get("manifests/Q8_0")) == (403, "DENIED")
    assert refusal(reader.get(f"blobs/{denied['config']['digest']}")) == (404, "BLOB_UNKNOWN")
    # Both images have the same template.
    assert allowed["layers"][1] == denied["layers"][1] and reader.blob(allowed["layers"][1])
    assert reader.manifest("Q4_0") == allowed
    digest = digest_of(Registry(hub, "acme/mixed").get("manifests/main").body)
    assert [Registry(token, "acme/mixed").get(f"manifests/{it}").status for it in ("main", digest)] == [403, 404]


def test_an_image_that_does_not_fit_in_the_bucket_is_found_on_every_node(cluster, hub):
    push(cluster, cluster.dir, "acme/full", {"w.bin": b"weights"})
    there = Registry(replace(hub, node=cluster.endpoints[1]), "acme/full")
    cluster.adminctl("bucket", "quota", "set", "hub", "1")
    try:
        digest = digest_of(Registry(hub, "acme/full").get("manifests/main-tar").body)
    finally:
        cluster.adminctl("bucket", "quota", "clear", "hub")
    assert keys(cluster, "models/acme/full/.images/") == []
    assert there.files(digest) == {"w.bin": b"weights"}


def test_a_token_is_the_password(hub):
    nobody = replace(hub, token="")

    def sign_in(password):
        login = base64.b64encode(f"any:{password}".encode()).decode()
        return nobody.request("GET", "/v2/token?service=holdfast", {"Authorization": f"Basic {login}"})

    assert f'Bearer realm="{hub.node}/v2/token"' in nobody.request("GET", "/v2/").headers["WWW-Authenticate"]
    assert json.loads(sign_in(hub.token).body) == {"token": hub.token}
    assert {refusal(sign_in(it)) for it in ("wrong", f"{hub.token}00")} == {(401, "UNAUTHORIZED")}
    anonymous = json.loads(nobody.request("GET", "/v2/token").body)["token"]
    assert replace(hub, token=anonymous).request("GET", "/v2/").status == 200


def assert_serves(hub, name):
    """Follows the challenge, as a client does."""
    challenge = replace(hub, token="").request("GET", f"/v2/{name}/manifests/main")
    assert challenge.headers["WWW-Authenticate"].startswith(f'Bearer realm="{hub.node}/v2/token"')
    assert json.loads(hub.request("GET", "/v2/token").body) == {"token": hub.token}
    assert [Registry(hub, name).files(tag) for tag in ("main", "main-tar")] == [FILES, FILES]


@pytest.mark.long("CI has the registry of a storage node without TLS")
def test_tls_a_gateway_and_a_standby_each_name_their_own_token_service(cluster, hub, start, folder, monkeypatch):
    push(cluster, folder, "acme/reached", FILES)
    port = free_port()
    options = ("--address", f"127.0.0.1:{port}", "--nodes", *cluster.endpoints)
    wait_ready(start("gateway", *options, env=cluster.facts["env"] | SETTINGS), port)
    assert_serves(HubClient(f"http://127.0.0.1:{port}", hub.token), "acme/reached")

    with two_clusters(env=SETTINGS) as clusters:
        sites = Sites(*clusters)
        sites.a.s3().create_bucket(Bucket="hub")
        sites.add()
        push(sites.a, folder, "acme/reached", FILES)
        wait_caught_up(sites.a)
        assert_serves(hub_client(sites.b), "acme/reached")

    with shared(1, 1, tls=True, env=SETTINGS) as secure:
        monkeypatch.setenv("SSL_CERT_FILE", secure.facts["ca"])
        push(secure, folder, "acme/reached", FILES)
        assert secure.endpoints[0].startswith("https://")
        assert_serves(hub_client(secure), "acme/reached")


def test_a_model_is_pulled_through_and_cached(cluster, upstream, hub, start, folder):
    files = FILES | {"w.bin": random.randbytes(1_100_000)}
    upstream.add("up/Net", files)
    cache = PathCache(start, folder, hub.node, {})
    cached = Registry(HubClient(cache.url, hub.token), "up/net")
    for tag in ("main", "main-tar"):
        assert cached.files(tag) == files
        layer = cached.manifest(tag)["layers"][-1]
        whole = cached.blob(layer)
        blob = f"blobs/{layer['digest']}"
        part = cached.get(blob, Range="bytes=500-1050000")
        assert (part.headers["X-Holdfast-Cache"], part.body) == ("hit", whole[500:1050001])
        assert Registry(HubClient(cache.url, ""), "up/net").get(blob).status == 401
