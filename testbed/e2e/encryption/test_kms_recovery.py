"""Wrong Vault credentials, deleted Transit keys, lost root keys and unprotected key rings."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import is_ready, until, wait_ready
from support.kms_nodes import BODY, FIRST, SECOND, SECRET, raise_level, start_all
from support.kms_nodes import node as node
from support.kms_nodes import nodes as nodes
from support.kms_nodes import vault as vault
from support.releases import old as old
from support.s3_calls import status_of

SECRET_ID = "HOLDFAST_KMS_VAULT_SECRET_ID"


def is_locked(vault):
    return vault.call("sys/locked-users", "GET")["data"]["total"] > 0


def delete_transit_key(vault, name):
    vault.call(f"transit/keys/{name}/config", deletion_allowed=True)
    vault.call(f"transit/keys/{name}", "DELETE")


def start_with_keys(node, vault, *names):
    """Stores an object under the default key and one under each named key. Returns the settings."""
    settings = vault.approle_settings()
    node.start_with_object(**settings)
    for name in names:
        vault.call(f"transit/keys/{name}")
        node.adminctl("kms", "create", name)
        node.put(name, name)
    return settings


def test_restarts_with_wrong_secret_ids_do_not_lock_the_role(node, vault, folder):
    """INV-CRYPT-7."""
    settings = start_with_keys(node, vault)
    correct = settings.pop(SECRET_ID)
    file = folder / "secret-id"
    for number in (0, 0, 1, 2, 3, 4):
        file.write_text(f"wrong-{number}")
        node.start(**settings, HOLDFAST_KMS_VAULT_SECRET_ID_FILE=str(file))
        assert node.get("old") == 503
    assert not is_locked(vault)
    assert "cannot log in to Vault" in node.status(exit_code=1)["keys"][0]["error"]
    file.write_text(correct + "\n")
    until("the corrected file should work without a restart", lambda: node.get("old") == 200)


@pytest.mark.long("it starts six nodes twice; CI checks restarts of one node")
def test_a_secret_id_that_expires_on_six_nodes_does_not_lock_the_role(nodes, vault):
    """INV-CRYPT-7."""
    six = nodes(6)
    settings = vault.approle_settings()
    start_all(six, *[settings] * 6)
    raise_level(six[0])
    six[0].s3.create_bucket(Bucket="safe")
    six[0].put("old")
    until("all nodes should log in", lambda: all(one.get("old") == 200 for one in six))
    vault.call("auth/approle/role/holdfast/secret-id/destroy", secret_id=settings[SECRET_ID])
    vault.call("sys/leases/revoke-prefix/auth/approle/login", sync=True)
    for one in six:
        one.adminctl("kms", "status", check=False)
    assert not is_locked(vault)
    start_all(six, *[settings | {SECRET_ID: f"wrong-{number % 2}"} for number in range(6)])
    assert ({one.get("old") for one in six}, is_locked(vault)) == ({503}, False)
    six[0].start(**SECRET | vault.approle_settings())
    until("a new secret ID should work", lambda: six[0].get("old") == 200)


@pytest.mark.long("the node waits 30 seconds for a write quorum first")
def test_a_node_logs_in_without_a_write_quorum(nodes, vault):
    one, two = both = nodes(2)
    start_all(both, *[vault.approle_settings()] * 2)
    raise_level(one)
    one.s3.create_bucket(Bucket="safe")
    one.put("old")
    until("both nodes should log in", lambda: two.get("old") == 200)
    two.daemon.stop()
    vault.call("sys/leases/revoke-prefix/auth/approle/login", sync=True)
    one.status(exit_code=1)
    until("the node should stop waiting", lambda: "cannot share the count" in one.daemon.output(), 120)
    until("the node should log in again", lambda: one.status(exit_code=1)["keys"][0]["error"] == "")
    before = one.daemon.output().count("cannot share the count")
    vault.call("sys/leases/revoke-prefix/auth/approle/login", sync=True)
    one.status(exit_code=1)
    until("no second wait", lambda: one.daemon.output().count("cannot share the count") > before, 20)


def test_status_tests_vault_before_the_first_key_and_an_outage_uses_up_no_login(node, vault):
    settings = vault.approle_settings()
    vault.seal()
    node.start(**settings)
    for _ in range(5):
        assert "Vault is sealed" in node.status(exit_code=1)["nodes"][0]["warnings"][0]
    vault.unseal()
    until("the node should log in", lambda: not node.adminctl("kms", "status", check=False).returncode)


def test_rewrap_skips_a_deleted_transit_key_and_keeps_it_for_a_restore(node, vault):
    settings = start_with_keys(node, vault, "archive", "payroll")
    vault.call("transit/keys/archive/config", exportable=True, allow_plaintext_backup=True)
    backup = vault.call("transit/backup/archive", "GET")["data"]["backup"]
    delete_transit_key(vault, "archive")
    vault.call("transit/keys/default/rotate")
    assert "skipped: archive" in node.adminctl("kms", "rewrap").stdout
    vault.call("transit/keys/default/config", min_decryption_version=2)
    assert [key["name"] for key in node.status(exit_code=1)["keys"] if key["error"]] == ["archive"]

    settings["HOLDFAST_KMS_VAULT_URL_OLD"] = settings.pop("HOLDFAST_KMS_VAULT_URL")
    node.start(**settings, HOLDFAST_KMS_KEY=FIRST)
    vault.allow("archive", "default")
    assert "payroll (" in node.refused("kms", "rewrap")
    vault.allow("*")
    node.adminctl("kms", "rewrap")
    assert node.status(exit_code=1)["unused_root_keys"] == []
    node.start(HOLDFAST_KMS_KEY=FIRST)
    assert [node.get(key) for key in ("old", "payroll", "archive")] == [200, 200, 503]

    vault.call("transit/restore/archive", backup=backup)
    node.start(**settings, HOLDFAST_KMS_KEY=FIRST)
    node.adminctl("kms", "rewrap")
    assert (node.status()["unused_root_keys"], node.get("archive")) == (["vault"], 200)


def test_a_removed_key_that_stays_under_the_old_root_key_is_named(node, vault):
    settings = start_with_keys(node, vault, "archive")
    node.adminctl("kms", "remove", "archive", "--force", "--yes")
    settings["HOLDFAST_KMS_VAULT_URL_OLD"] = settings.pop("HOLDFAST_KMS_VAULT_URL")
    node.start(**settings, HOLDFAST_KMS_KEY=FIRST)
    vault.allow("default")
    assert "old root key: archive" in node.adminctl("kms", "rewrap").stdout
    assert node.status()["unused_root_keys"] == []
    vault.allow("*")
    node.adminctl("kms", "rewrap")
    assert node.status()["unused_root_keys"] == ["vault"]


def test_a_denied_key_prevents_a_reset_until_it_is_removed(node, vault):
    start_with_keys(node, vault, "archive")
    vault.allow("default")
    delete_transit_key(vault, "default")
    vault.call("transit/keys/default")
    assert "kms remove archive" in node.refused("kms", "reset", "--yes")
    node.adminctl("kms", "remove", "archive", "--force", "--yes")
    node.adminctl("kms", "reset", "--yes")


def test_a_node_is_ready_without_vault_but_not_with_another_key_of_the_same_name(node, vault):
    """INV-CRYPT-8."""
    settings = start_with_keys(node, vault, "archive")
    node.s3.put_object(Bucket="safe", Key="plain", Body=BODY)
    vault.seal()
    node.start(**settings)
    assert [node.get("plain"), node.get("old")] == [200, 503]
    assert "Vault is sealed" in node.problems() and "not ready" not in node.problems()
    vault.unseal()
    until("the key should be back", lambda: node.get("archive") == 200)

    # This hits all running nodes at once, so they stay ready.
    delete_transit_key(vault, "archive")
    vault.call("transit/keys/archive")
    node.status(exit_code=1)
    assert "not ready" not in node.problems() and is_ready(node.port)

    node.start_without_key(**settings)
    assert "adminctl kms remove" in node.problems()
    node.adminctl("kms", "remove", "archive", "--force", "--yes")
    wait_ready(node.daemon, node.port)


def test_recreated_transit_keys_are_removed_or_the_ring_is_reset(node, vault):
    start_with_keys(node, vault, "archive")
    delete_transit_key(vault, "archive")
    vault.call("transit/keys/archive")
    assert "skipped: archive" in node.refused("kms", "rewrap")
    assert "is not lost" in node.refused("kms", "reset", "--yes")
    node.adminctl("kms", "remove", "archive", "--force", "--yes")
    assert "authentication failed" in node.refused("kms", "restore", "archive")
    node.adminctl("kms", "rewrap")
    node.status()

    vault.seal()
    assert "cannot tell" in node.refused("kms", "reset", "--yes")
    vault.unseal()
    until("Vault should be back", lambda: not node.adminctl("kms", "status", check=False).returncode)
    delete_transit_key(vault, "default")
    vault.call("transit/keys/default")
    node.adminctl("kms", "reset", "--yes")
    node.put("new")
    assert (node.status()["nodes"][0]["warnings"], node.get("new")) == ([], 200)


def test_remove_shows_what_becomes_unreadable_and_can_be_undone(nodes):
    one, two = both = nodes(2)
    start_all(both, {}, {})
    raise_level(one)
    one.adminctl("kms", "create", "payroll")
    assert "does not exist" in one.refused("kms", "remove", "other", "--yes")
    assert "not confirmed" in one.refused("kms", "remove", "payroll")
    for bucket in ("empty", "safe", "uploads"):
        one.s3.create_bucket(Bucket=bucket)
    one.s3.put_bucket_versioning(Bucket="safe", VersioningConfiguration={"Status": "Enabled"})
    one.put("old")
    one.put("salaries", "arn:aws:kms:payroll")
    one.put("salaries", "payroll")
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "payroll"}}
    one.s3.put_bucket_encryption(Bucket="uploads", ServerSideEncryptionConfiguration={"Rules": [rule]})
    one.s3.create_multipart_upload(Bucket="uploads", Key="large")

    shown = " ".join(one.refused("kms", "remove", "payroll", "--yes").replace("─", "").replace("═", "").split())
    assert f"EXAMPLE safe 2 {2 * len(BODY)} 0 no salaries uploads 0 0 1 yes" in shown and "--force" in shown
    assert shown.count("unreadable: safe/salaries (version ") == 2 and "safe/old" not in shown
    assert "unreadable: uploads/large (multipart upload)" in shown
    assert "not confirmed" in one.refused("kms", "remove", "payroll", "--force")
    assert two.get("salaries") == 200

    one.adminctl("kms", "remove", "payroll", "--force", "--yes")
    assert [two.get("salaries"), status_of(lambda: two.put("more", "payroll")), two.get("old")] == [403, 400, 200]
    assert [key["name"] for key in two.status()["keys"]] == ["default"]
    one.adminctl("kms", "create", "payroll")
    one.put("more", "payroll")
    assert one.get("salaries") == 403
    one.adminctl("kms", "restore", "payroll")
    assert [two.get("salaries"), two.get("more")] == [200, 200]


@pytest.mark.long("it needs more than a page of versions and of uploads")
def test_remove_counts_beyond_the_first_page(node):
    node.start_with_object(HOLDFAST_KMS_KEY=FIRST)
    node.s3.put_bucket_versioning(Bucket="safe", VersioningConfiguration={"Status": "Enabled"})

    def write(key):
        for _ in range(334):
            node.put(key)
            node.s3.create_multipart_upload(Bucket="safe", Key=key, ServerSideEncryption="AES256")

    with ThreadPoolExecutor() as pool:
        list(pool.map(write, "abc"))
    shown = " ".join(node.refused("kms", "remove", "main").split())
    assert f"safe 1003 {1003 * len(BODY)} 1002 no a" in shown and shown.count("unreadable: safe/") == 1003 + len("abc")


def test_reset_starts_a_new_ring_and_a_found_root_key_opens_the_old_one(node):
    node.start_with_object(HOLDFAST_KMS_KEY=FIRST)
    node.adminctl("kms", "create", "payroll")
    lost = node.status()["root_key"]
    node.start_without_key()
    node.status(exit_code=1)
    assert "has no root key" in node.refused("kms", "reset", "--yes")
    node.start_without_key(HOLDFAST_KMS_KEY=SECOND)
    assert f"unreadable unless root key {lost} is found" in node.refused("kms", "reset")
    assert "unreadable: safe/" in node.refused("kms", "reset")
    assert node.status(exit_code=1)["root_key"] == lost

    node.adminctl("kms", "reset", "--yes")
    wait_ready(node.daemon, node.port)
    node.put("new", "payroll")
    assert "is not lost" in node.refused("kms", "reset", "--yes")
    node.adminctl("kms", "rewrap")
    assert {(key["state"], key["root_key"]) for key in node.status()["inactive_keys"]} == {("lost", lost)}
    assert [node.get("old"), node.get("new")] == [503, 200]

    node.start(HOLDFAST_KMS_KEY=SECOND, HOLDFAST_KMS_KEY_OLD=FIRST)
    assert (node.get("old"), node.status()["unused_root_keys"]) == (200, [])
    node.adminctl("kms", "rewrap")
    node.start(HOLDFAST_KMS_KEY=SECOND)
    assert [node.get("old"), node.get("new"), node.status()["inactive_keys"]] == [200, 200, []]


def test_reset_is_refused_while_another_node_may_have_the_root_key(nodes):
    one, _, three = cluster = nodes(3)
    start_all(cluster, *({"HOLDFAST_KMS_KEY": key} for key in (SECOND, SECOND, FIRST)))
    raise_level(three)
    three.adminctl("kms", "create", "main")
    three.status(exit_code=1)
    assert f"{three.url} has it" in one.refused("kms", "reset", "--yes", "--ignore-offline")
    three.stop()
    assert f"no status from {three.url}" in one.refused("kms", "reset", "--yes")
    one.adminctl("kms", "reset", "--yes", "--ignore-offline")
    assert one.status(exit_code=1)["keys"][0]["error"] == ""


@pytest.mark.long("only the previous release creates an unprotected ring")
def test_a_root_key_over_an_unprotected_ring_protects_new_objects_at_once(node, old):
    """INV-CRYPT-6."""

    def ring():
        return json.loads(node.send("GET", "/_admin/v1/kms/export"))

    node.store_unprotected_object(old)
    node.start()
    exposed = ring()["keys"]["default"]["current"]
    node.start(**SECRET)
    node.put("new")
    assert ring()["root"].startswith("secret:") and ring()["keys"]["default"]["current"] != exposed
    assert "keys of 1 of 2 object versions" in node.adminctl("kms", "rewrap", "safe").stdout
    assert [node.get("old"), node.get("new")] == [200, 200]
    node.launch()
    until("the node should miss its secret", lambda: "not ready: the keys" in node.daemon.output())
    assert node.get("new") == 503


@pytest.mark.long("only the previous release creates an unprotected ring")
def test_an_unprotected_ring_encrypts_nothing_while_its_new_root_key_fails(node, vault, old):
    node.store_unprotected_object(old)
    delete_transit_key(vault, "default")
    node.start(**vault.approle_settings())
    assert [status_of(lambda: node.put("new")), node.get("old")] == [503, 200]
    node.status(exit_code=1)
    vault.call("transit/keys/default")
    node.put("new")
    assert node.status()["root_key"] == "vault"
