"""Calls to other servers: private CAs, proxies, and Vault's redirects and rate limits."""

import json
import os
import shutil
import time
import urllib.error
from contextlib import ExitStack

import pytest
from event_targets import serving
from harness import BIN, free_port, run, until
from support.forward_proxy import PASSWORD, ForwardProxy, ScriptedServer
from support.kms_nodes import BODY, ENV, KEYS
from support.kms_nodes import node as node
from support.kms_nodes import nodes as nodes
from support.kms_nodes import vault as vault
from support.outbound import DISCOVERY
from support.outbound import tls as tls
from vault import VaultApi, find_vault


def not_local(url):
    """127.1 resolves to loopback without DNS, but is not one of the spellings that bypass a proxy."""
    return url.replace("127.0.0.1", "127.1")


def all_callers(url, folder):
    (folder / "token").write_text("a-token")
    return {
        "HOLDFAST_AUDIT_WEBHOOK": f"{url}/audit",
        "HOLDFAST_OPENID_CONFIG_URL": url + DISCOVERY,
        "HOLDFAST_OPENID_CLIENT_ID": "store",
        "HOLDFAST_KMS_VAULT_URL": url,
        "HOLDFAST_KMS_VAULT_TOKEN_FILE": str(folder / "token"),
        "OTEL_EXPORTER_OTLP_ENDPOINT": url,
        "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
        "OTEL_TRACES_SAMPLER": "always_on",
        "OTEL_BSP_SCHEDULE_DELAY": "100",
    }


def expect_all_callers(node, server):
    node.s3.list_buckets()
    assert "has no ciphertext" in node.refused("kms", "create", "default")
    wanted = {"/audit", DISCOVERY, "/v1/traces"}
    until("every client should connect", lambda: wanted <= set(server.seen), details=node.daemon.output)


def webhook(url):
    return {"MINIO_NOTIFY_WEBHOOK_ENABLE_hook": "on", "MINIO_NOTIFY_WEBHOOK_ENDPOINT_hook": f"{url}/events"}


def test_every_client_trusts_the_cas_directory_and_a_new_ca_needs_no_restart(node, folder, tls):
    (folder / "certs/CAs").mkdir(parents=True)
    with ScriptedServer(tls) as server, ForwardProxy() as proxy:
        settings = webhook(server.url) | proxy.variables | {"MINIO_CERTS_DIR": str(folder / "certs")}
        node.start(**settings)
        assert "unknown CA" in node.refused("events", "test", "hook:webhook")
        shutil.copy(folder / "ca.crt", folder / "certs/CAs")
        node.adminctl("events", "test", "hook:webhook")
        node.start(**settings, **all_callers(server.url, folder))
        expect_all_callers(node, server)
        assert proxy.seen == [], "loopback is direct"


def test_a_self_signed_certificate_must_be_trusted_and_current_and_name_the_host(node, folder, tls):
    (folder / "CAs").mkdir()
    new = "openssl req -x509 -subj /CN=server -key private.key -addext basicConstraints=CA:TRUE"
    for path, host in [("CAs/good", "IP:127.0.0.1"), ("CAs/misnamed", "DNS:other.test"), ("unknown", "IP:127.0.0.1")]:
        run(*new.split(), "-addext", f"subjectAltName={host}", "-out", path, cwd=folder)
    run("openssl", "x509", "-in", "unknown", "-signkey", "private.key", "-days", 0, "-out", "CAs/expired", cwd=folder)
    time.sleep(1.1)
    with ScriptedServer(tls) as server:
        node.start(**webhook(server.url), SSL_CERT_DIR=str(folder / "CAs"))
        for path, cause in [("unknown", "CA:TRUE"), ("CAs/misnamed", "for that host"), ("CAs/expired", "has expired")]:
            tls.load_cert_chain(folder / path, folder / "private.key")
            assert cause in node.refused("events", "test", "hook:webhook")
        tls.load_cert_chain(folder / "CAs/good", folder / "private.key")
        node.adminctl("events", "test", "hook:webhook")
        assert server.seen == ["/events"]


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_every_client_uses_the_proxy(node, folder, tls, scheme):
    proxy = ForwardProxy(tls if scheme == "https" else None)
    with proxy, ScriptedServer(tls) as server, ScriptedServer() as hook:
        outside = f"outside.test:{server.server_port}"
        settings = all_callers(f"https://{outside}", folder) | webhook(not_local(hook.url))
        node.start(**settings, **proxy.variables, SSL_CERT_FILE=str(folder / "ca.crt"), HOLDFAST_LOG="debug")
        expect_all_callers(node, server)
        node.adminctl("events", "test", "hook:webhook")
        assert set(proxy.seen) == {outside, f"{not_local(hook.url)}/events"}
    assert "(HTTPS_PROXY)" in node.daemon.output() and PASSWORD not in node.daemon.output()


def test_adminctl_uses_the_proxy_for_the_source_of_an_import_and_not_for_its_cluster(nodes):
    (source,), (destination,) = nodes(1), nodes(1)
    source.start()
    destination.start()
    source.s3.create_bucket(Bucket="safe")
    source.s3.put_object(Bucket="safe", Key="old", Body=BODY)
    with ForwardProxy() as proxy:
        env = os.environ | ENV | proxy.variables | {"SOURCE_ACCESS_KEY": KEYS[0], "SOURCE_SECRET_KEY": KEYS[1]}
        run(BIN / "adminctl", "--endpoint", not_local(destination.url), "import", "run", not_local(source.url), env=env)
    assert destination.get("old") == 200
    assert {url.split("/")[2] for url in proxy.seen} == {f"127.1:{source.port}"}


@pytest.mark.parametrize("vault", ["tls"], indirect=True)
def test_vault_redirects_are_followed_unless_they_loop_or_leave_tls(node, vault, folder, tls):
    (folder / "both.crt").write_text((folder / "ca.crt").read_text() + vault.ca.read_text())
    with ScriptedServer(tls) as standby, ScriptedServer() as plain:
        standby.response = (307, {"Location": vault.url + "{path}"})
        settings = {"HOLDFAST_KMS_VAULT_URL": standby.url, "HOLDFAST_KMS_VAULT_CA": str(folder / "both.crt")}
        node.start_with_object(**vault.approle_settings() | settings)
        assert node.get("old") == 200 and "/v1/auth/approle/login" in standby.seen
        for location, error in [("{path}", "in a loop"), (plain.url, "from https to http"), ("a b", "valid Location")]:
            standby.response = (307, {"Location": location})
            assert error in node.refused("kms", "rotate", "default")
        assert plain.seen == []


@pytest.mark.long
def test_logins_that_are_redirected_to_a_stopped_vault_do_not_count_towards_a_lockout(node, vault):
    login = "/v1/auth/approle/login"
    with ScriptedServer() as standby:
        standby.by_path[login] = (307, {"Location": f"http://127.0.0.1:{free_port()}{login}"})
        standby.response = (307, {"Location": vault.url + "{path}"})
        node.start(**vault.approle_settings() | {"HOLDFAST_KMS_VAULT_URL": standby.url})

        def has_tried_often():
            assert "after its redirect" in node.refused("kms", "create", "default")
            return standby.seen.count(login) > 5

        until("the node should keep trying", has_tried_often)
        standby.by_path.clear()
        until("it should log in", lambda: node.adminctl("kms", "create", "default", check=False).returncode == 0)


def test_a_long_retry_after_of_vault_stops_further_requests(node, folder):
    with ScriptedServer() as server:
        server.response = (429, {"Retry-After": "3600"})
        node.start(**{name: value for name, value in all_callers(server.url, folder).items() if "VAULT" in name})
        for _ in range(3):
            assert "429" in node.refused("kms", "create", "default")
        assert len(server.seen) == 1


@pytest.mark.parametrize("has_retry_after", [False, pytest.param(True, marks=pytest.mark.long)])
def test_requests_wait_for_the_rate_limit_of_vault(node, vault, has_retry_after):
    node.start_with_object(**vault.approle_settings())
    vault.call("sys/quotas/config", enable_rate_limit_response_headers=has_retry_after)
    vault.call("sys/quotas/rate-limit/slow", path="transit/", rate=2, interval="1s")
    for _ in range(4):
        node.adminctl("kms", "rotate", "default")
    node.put("new")
    assert node.get("new") == 200


def raft_server(stack, folder):
    folder.mkdir()
    port, cluster = free_port(), f"127.0.0.1:{free_port()}"
    settings = {
        "storage": {"raft": {"path": str(folder), "performance_multiplier": "2"}},
        "listener": {"tcp": {"address": f"127.0.0.1:{port}", "cluster_address": cluster, "tls_disable": True}},
        "api_addr": f"http://127.0.0.1:{port}",
        "cluster_addr": f"https://{cluster}",
        "disable_mlock": True,
    }
    (folder / "vault.json").write_text(json.dumps(settings))
    program = find_vault() or pytest.skip("vault is not installed")
    stack.enter_context(serving([program, "server", f"-config={folder}/vault.json"], port, folder / "log"))
    return VaultApi(settings["api_addr"])


def serves(server):
    try:
        return server.call("sys/mounts", "GET")
    except urllib.error.HTTPError:
        return False


@pytest.mark.long
def test_a_real_standby_of_vault_redirects_to_the_active_server(node, folder):
    with ExitStack() as stack, ForwardProxy() as proxy:
        active, standby = (raft_server(stack, folder / name) for name in ("active", "standby"))
        secrets = active.call("sys/init", secret_shares=1, secret_threshold=1)
        active.root_token = standby.root_token = secrets["root_token"]
        active.call("sys/unseal", key=secrets["keys"][0])
        until("Vault should become active", lambda: serves(active))
        active.prepare()
        active.call("transit/keys/default")
        standby.call("sys/storage/raft/join", leader_api_addr=active.url)
        standby.call("sys/unseal", key=secrets["keys"][0])
        until("the standby should join", lambda: serves(standby))
        # Without this header, a standby redirects only if it cannot forward the request itself.
        proxy.added_headers = {"X-Vault-No-Request-Forwarding": "true"}
        settings = active.approle_settings() | {"HOLDFAST_KMS_VAULT_URL": not_local(standby.url)}
        node.start_with_object(**settings, **proxy.variables)
        assert node.get("old") == 200 and 307 in proxy.statuses
