"""Key management with real daemons and a real Vault: root keys, rotation, backups and failures."""

import base64
import itertools
import json
import os
import shutil
import signal
import tarfile
import threading
import time
import urllib.error
import urllib.request
from http.client import HTTPException

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from harness import costly, is_ready, until
from rotting import flip, places
from support.kms_nodes import BODY, FIRST, SECOND, SECRET, start_all
from support.kms_nodes import node as node
from support.kms_nodes import nodes as nodes
from support.kms_nodes import vault as vault
from support.releases import old as old
from support.s3_calls import status_of


def test_a_wrong_root_key_gives_503_and_an_alert_and_loses_nothing(node, folder):
    node.start_with_object(HOLDFAST_KMS_KEY=FIRST)
    node.put("doomed")
    node.adminctl("kms", "export", folder / "before")
    assert (node.metric("keys_unavailable"), "encryption" in node.problems()) == (0, False)

    node.start_without_key(HOLDFAST_KMS_KEY=SECOND, HOLDFAST_ENCRYPTION="s3")
    assert node.get("old") == 503
    assert status_of(lambda: node.s3.put_object(Bucket="safe", Key="new", Body=BODY)) == 503
    assert node.metric("keys_unavailable") == 1
    assert "1 of 1 encryption keys cannot be unwrapped" in node.problems()
    for command in (["create", "other"], ["rotate", "main"], ["rewrap"]):
        assert "which this node does not have" in node.refused("kms", *command)
    # `mc rm` sends this request first, and gives up if it fails.
    head = node.s3.head_object(Bucket="safe", Key="doomed", ChecksumMode="ENABLED")
    assert (head["ContentLength"], [name for name in head if "Checksum" in name]) == (len(BODY), [])
    node.s3.delete_object(Bucket="safe", Key="doomed")
    assert node.listed() == ["old"]
    node.adminctl("kms", "export", folder / "after")
    assert (folder / "after").read_bytes() == (folder / "before").read_bytes()

    node.start(HOLDFAST_KMS_KEY=FIRST)
    assert node.get("old") == 200


def test_a_node_without_the_root_key_is_not_ready(nodes):
    """INV-CRYPT-8. A rollout that dropped the key went on until no node could read an object."""
    one, two = both = nodes(2)
    start_all(both, {"HOLDFAST_KMS_KEY": FIRST}, {"HOLDFAST_KMS_KEY": SECOND})
    one.s3.create_bucket(Bucket="safe")
    one.put("old")
    assert two.get("old") == 503
    until("the status should name the node", lambda: f"{two.url}: " in one.problems())
    assert is_ready(two.port), "one node's new key must not make the running nodes unready"

    two.start_without_key(**SECRET)
    assert not is_ready(two.port, "/_health/serving")
    until("the status should name the fix", lambda: f"{two.url}: not ready" in one.problems())
    assert "restore it as HOLDFAST_KMS_KEY" in one.problems()
    until("the other node should serve", lambda: is_ready(one.port) and one.get("old") == 200)
    two.start(**SECRET, HOLDFAST_KMS_KEY=FIRST)
    assert two.get("old") == 200


def test_the_ring_moves_to_a_new_root_key_only_when_all_nodes_have_it(nodes):
    one, two = both = nodes(2)
    old = {"HOLDFAST_KMS_KEY": FIRST}
    new = {"HOLDFAST_KMS_KEY": SECOND}
    changing = new | {"HOLDFAST_KMS_KEY_OLD": FIRST}
    start_all(both, changing | old, old)
    one.s3.create_bucket(Bucket="safe")
    one.put("old")
    old_id = one.status()["root_key"]

    start_all(both, changing, old)
    assert two.url in one.refused("kms", "rewrap")
    assert one.metric("rewrap_pending") == 1
    assert old_id not in one.status()["unused_root_keys"]
    one.adminctl("kms", "create", "meanwhile")
    one.put("meanwhile", "meanwhile")
    assert two.get("meanwhile") == 200

    start_all(both, changing, changing)
    assert "run `adminctl kms rewrap`" in two.problems()
    two.adminctl("kms", "rewrap")
    assert old_id in one.adminctl("kms", "status").stdout.split("does not need these root keys")[1]
    assert one.metric("rewrap_pending") == 0

    start_all(both, new, new)
    assert [one.get("old"), two.get("meanwhile")] == [200, 200]


def test_a_new_cluster_secret_takes_over_the_ring_by_itself(node):
    node.start_with_object(**SECRET)
    old_id = node.status()["root_key"]
    new = {"HOLDFAST_CLUSTER_SECRET": "the second cluster secret"}
    node.start(**new, HOLDFAST_CLUSTER_SECRET_OLD=SECRET["HOLDFAST_CLUSTER_SECRET"])
    until("the old secret should become unused", lambda: node.status()["unused_root_keys"] == [old_id])
    node.start(**new)
    assert node.get("old") == 200


def test_a_node_without_a_secret_refuses_to_encrypt(node):
    """INV-CRYPT-6."""
    node.start()
    node.s3.create_bucket(Bucket="safe")
    at = {"Bucket": "safe", "Key": "k"}
    rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    for call, arguments in [
        (node.s3.put_object, at | {"ServerSideEncryption": "AES256"}),
        (node.s3.create_multipart_upload, at | {"ServerSideEncryption": "aws:kms"}),
        (node.s3.put_bucket_encryption, {"Bucket": "safe", "ServerSideEncryptionConfiguration": rules}),
    ]:
        with pytest.raises(ClientError, match=r"NotImplemented.*set HOLDFAST_KMS_KEY"):
            call(**arguments)
    assert "set HOLDFAST_KMS_KEY" in node.refused("kms", "create", "payroll")
    assert node.listed() == [] and "key-unprotected" not in node.problems()


@pytest.mark.parametrize(
    ("name", "value", "fix"),
    [
        ("HOLDFAST_ENCRYPTION", "s3", "set HOLDFAST_KMS_KEY"),
        ("MINIO_KMS_AUTO_ENCRYPTION", "on", "set HOLDFAST_KMS_KEY"),
        ("MINIO_API_ROOT_ACCESS", "off", "random password"),
        ("MINIO_POLICY_PLUGIN_URL", "http://127.0.0.1:1/", "as policies"),
        ("MINIO_IDENTITY_OPENID_CLAIM_PREFIX", "app/", "claim's name"),
        ("MINIO_IDENTITY_OPENID_KEYCLOAK_ADMIN_URL", "http://127.0.0.1:1/admin", "adminctl user remove"),
        ("MINIO_AUDIT_WEBHOOK_ENABLE_PRIMARY", "on", "set HOLDFAST_AUDIT_WEBHOOK"),
    ],
)
def test_a_node_does_not_start_without_a_protection_that_its_settings_ask_for(node, name, value, fix):
    node.launch(**{name: value})
    until("the node should stop", lambda: node.daemon.process.poll() or is_ready(node.port))
    assert node.daemon.process.poll() and name in node.daemon.output() and fix in node.daemon.output()


def test_minio_settings_whose_protection_is_given_or_off_are_accepted(node):
    audit = {"MINIO_AUDIT_WEBHOOK_ENABLE": "on", "HOLDFAST_AUDIT_FILE": "audit.jsonl"}
    node.start(**audit, MINIO_API_ROOT_ACCESS="on", MINIO_KMS_AUTO_ENCRYPTION="off")
    assert "MINIO_AUDIT_WEBHOOK_ENABLE: no effect" in node.daemon.output()


@pytest.mark.long("only the previous release creates an unprotected ring")
def test_an_unprotected_ring_only_decrypts_until_the_node_has_minios_key(node, old):
    node.store_unprotected_object(old)
    node.start()
    assert [node.get("old"), status_of(lambda: node.put("new"))] == [200, 501]
    assert status_of(lambda: node.s3.copy_object(Bucket="safe", Key="new", CopySource="safe/old")) == 501
    assert "encrypted writes are refused" in node.problems()
    assert "has no root key" in node.refused("kms", "rewrap")
    node.start(MINIO_KMS_SECRET_KEY=FIRST, MINIO_KMS_AUTO_ENCRYPTION="on")
    node.adminctl("kms", "rewrap")
    assert "encrypt" not in node.problems() and "no effect" not in node.daemon.output()
    stored = node.s3.put_object(Bucket="safe", Key="new", Body=BODY)
    assert (stored["ServerSideEncryption"], stored["SSEKMSKeyId"].split(":")[-1]) == ("aws:kms", "main")
    assert [node.get("old"), node.get("new")] == [200, 200]


def test_each_command_needs_its_permission(node, folder):
    node.start_with_object(HOLDFAST_KMS_KEY=FIRST)
    node.adminctl("kms", "export", folder / "ring")
    policy = folder / "policy.json"
    statement = {"Effect": "Allow", "Action": ["admin:KMSKeyStatus", "kms:ListKeys"]}
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    (folder / "password").write_text("password-of-ann")
    node.adminctl("policy", "set", "watch", policy)
    node.adminctl("user", "add", "ann", "--password-file", folder / "password", "--policy", "watch")
    as_ann = ["--user", "ann", "--password", "password-of-ann", "kms"]
    assert "main (default)" in node.adminctl(*as_ann, "status").stdout
    for command, action in [
        (["create", "other"], "CreateKey"),
        (["rotate", "main"], "KeyRotate"),
        (["rewrap"], "KeyRotate"),
        (["rewrap", "safe"], "KeyRotate"),
        (["export", folder / "stolen"], "Backup"),
        (["import", folder / "ring"], "Restore"),
        (["remove", "main", "--force", "--yes"], "Restore"),
        (["restore", "main"], "Restore"),
        (["reset", "--yes"], "Restore"),
    ]:
        assert f"do not allow admin:KMS{action}" in node.refused(*as_ann, *command)
    ann = ("ann", "password-of-ann")
    assert [key["name"] for key in json.loads(node.send("GET", "/minio/kms/v1/key/list", ann))] == ["main"]
    with pytest.raises(urllib.error.HTTPError, match="403"):
        node.send("POST", "/minio/kms/v1/key/create?key-id=other", ann)


def test_a_policy_that_denies_decryption_is_refused_because_it_would_protect_nothing(node, folder):
    node.start()
    policy = folder / "policy.json"
    statement = {"Effect": "Deny", "Action": "kms:Decrypt", "Resource": "arn:minio:kms:::payroll"}
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    assert "deny s3:GetObject" in node.refused("policy", "set", "payroll", policy)
    policy.write_text(policy.read_text().replace("Deny", "Allow"))
    node.adminctl("policy", "set", "payroll", policy)


def test_policies_can_allow_and_deny_single_keys(node, folder):
    node.start_with_object(HOLDFAST_KMS_KEY=FIRST)
    node.adminctl("kms", "create", "team-payroll")
    statements = [
        {"Effect": "Allow", "Action": "kms:*", "Resource": "arn:minio:kms:::team-*"},
        {"Effect": "Allow", "Action": "admin:KMSRestore"},
        {"Effect": "Deny", "Action": "kms:*", "Resource": "arn:aws:kms:us-east-1:123456789012:key/team-pay*"},
    ]
    (folder / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    (folder / "password").write_text("password-of-ann")
    node.adminctl("policy", "set", "team", folder / "policy.json")
    node.adminctl("user", "add", "ann", "--password-file", folder / "password", "--policy", "team")

    def call(method, path):
        try:
            return json.loads(node.send(method, f"/minio/kms/{path}", ("ann", "password-of-ann")))
        except urllib.error.HTTPError as error:
            return error.code

    assert call("GET", "v1/key/list") == 403
    assert call("POST", "v1/key/create?key-id=team-a") == {}
    assert [key["name"] for key in call("GET", "v1/key/list")] == ["team-a"]
    assert call("GET", "v1/key/status?key-id=team-a")["decryption-error"] == ""
    for name in ("team-payroll", "team-payments", "other", ""):
        assert call("POST", f"v1/key/create?key-id={name}") == 403, name
        assert call("GET", f"v1/key/status?key-id={name}") == 403, name
    assert call("POST", "key/create?key-id=team-b") == 403
    remove = ["--user", "ann", "--password", "password-of-ann", "kms", "remove", "--yes"]
    assert "do not allow kms:DeleteKey" in node.refused(*remove, "team-payroll")
    node.adminctl(*remove, "team-a")


def test_scrub_and_rebuild_restore_objects_while_the_root_key_is_wrong(node, folder):
    drives = [folder / f"drive{number}" for number in range(4)]
    node.volumes = drives
    node.start_with_object(HOLDFAST_KMS_KEY=FIRST)
    large = os.urandom(1 << 20)
    node.s3.put_object(Bucket="safe", Key="large", Body=large, ServerSideEncryption="AES256")

    def ask(*command):
        return json.loads(node.adminctl("--json", *command).stdout)

    def is_intact():
        shards = [shard for key in ("old", "large") for shard in ask("object", "locate", "safe", key)["shards"]]
        states = [one["state"] for one in shards + ask("drive", "list")]
        return states == ["present"] * 8 + ["healthy"] * 4

    def scrub():
        """The number of corrupt shards that a new pass finds."""
        before = {row["drive"]: row["pass"] for row in ask("scrub", "status")["drives"]}
        node.adminctl("scrub", "start")

        def finished():
            rows = ask("scrub", "status")["drives"]
            return all(row["last"] and row["last"]["pass"] > before[row["drive"]] for row in rows) and rows

        return sum(row["last"]["found"] for row in until("every drive should finish its pass", finished))

    until("every drive should have its shards", is_intact)
    node.daemon.stop()
    node.start_without_key(HOLDFAST_KMS_KEY=SECOND)
    until("every drive should be back", is_intact)
    node.adminctl("scrub", "rate", 256 << 20)
    assert scrub() == 0
    for volume, header in list(places(drives[0], b"HFEXTNT")):
        flip(volume, header + 5000)
    assert scrub() > 0
    until("the corrupt shard should be healed", lambda: is_intact() and not scrub())

    node.daemon.stop()
    shutil.rmtree(drives[1])
    drives[1].mkdir()
    node.start_without_key(HOLDFAST_KMS_KEY=SECOND)
    until("the blank drive should be rebuilt", is_intact)
    assert node.get("old") == 503

    node.start(HOLDFAST_KMS_KEY=FIRST)
    assert node.get("old") == 200
    assert node.s3.get_object(Bucket="safe", Key="large")["Body"].read() == large


def test_kes_settings_stop_the_start(node):
    node.launch(MINIO_KMS_KES_ENDPOINT="https://127.0.0.1:1")
    assert node.daemon.ended() != 0
    assert "KES and MinIO KMS are not supported" in node.daemon.output()


@costly
def test_rewrap_reaches_every_version_once_and_changes_no_object(node):
    node.start_with_object(HOLDFAST_KMS_KEY=FIRST)
    node.s3.put_bucket_versioning(Bucket="safe", VersioningConfiguration={"Status": "Enabled"})
    # More than one page, with the end of the first inside a key.
    versions = [node.put("many")["VersionId"] for _ in range(202)]
    node.s3.delete_object(Bucket="safe", Key="many")
    node.s3.put_object(Bucket="safe", Key="plain", Body=BODY)
    before = node.s3.list_object_versions(Bucket="safe")["Versions"]
    assert "new objects use version 2" in node.adminctl("kms", "rotate", "main").stdout
    assert "keys of 203 of 204 object versions" in node.adminctl("kms", "rewrap", "safe").stdout
    assert "keys of 0 of 204 object versions" in node.adminctl("kms", "rewrap", "safe").stdout
    assert node.s3.list_object_versions(Bucket="safe")["Versions"] == before
    assert [node.get("many", VersionId=versions[0]), node.get("old")] == [200, 200]


def test_an_export_is_merged_and_bad_input_changes_nothing(nodes, folder):
    [source], [target] = nodes(1), nodes(1)
    source.start(HOLDFAST_KMS_KEY=FIRST)
    source.adminctl("kms", "create", "payroll")
    source.adminctl("kms", "rotate", "payroll")
    export = folder / "ring.json"
    source.adminctl("kms", "export", export)
    assert "File exists" in source.refused("kms", "export", export)

    target.start_with_object(HOLDFAST_KMS_KEY=SECOND)
    (folder / "cut").write_bytes(export.read_bytes()[:-9])
    assert "which this node does not have" in target.refused("kms", "import", export)
    assert "InvalidArgument" in target.refused("kms", "import", folder / "cut")
    assert "exists already" in target.refused("kms", "create", "main")
    assert "a key name has" in target.refused("kms", "create", "../main")
    assert "does not exist" in target.refused("kms", "rotate", "payroll")
    assert "NoSuchBucket" in target.refused("kms", "rewrap", "missing")

    target.start(HOLDFAST_KMS_KEY=SECOND, HOLDFAST_KMS_KEY_OLD=FIRST)
    assert "imported 2 key versions" in target.adminctl("kms", "import", export).stdout
    assert "imported 0 key versions" in target.adminctl("kms", "import", export).stdout
    target.start(HOLDFAST_KMS_KEY=SECOND)
    keys = [(key["name"], key["versions"], key["error"]) for key in target.status()["keys"]]
    assert keys == [("main", 1, ""), ("payroll", 2, "")]


def test_every_object_is_readable_after_kill_9_during_rotations(node):
    """The root key alternates at each start. Kills land ever later in a loop of rotation steps."""
    node.start_with_object(HOLDFAST_KMS_KEY=FIRST)
    written = ["old"]
    numbers = itertools.count()
    errors = []

    def post(path):
        # The number keeps a request from being taken for the replay of an earlier one.
        node.send("POST", f"/_admin/v1/kms/{path}n={next(numbers)}")

    def put():
        key = f"key-{next(numbers)}"
        node.put(key)
        written.append(key)

    steps = [
        lambda: post("rewrap?"),
        lambda: post("rotate?name=main&"),
        put,
        lambda: post("rewrap-bucket?bucket=safe&"),
    ]

    def rotate(begun):
        try:
            for step in itertools.cycle(steps):
                begun.release()
                step()
        except (urllib.error.HTTPError, ClientError) as error:
            errors.append(error)
        except (OSError, HTTPException, BotoCoreError):
            pass  # The node was killed.

    roots = itertools.cycle([(SECOND, FIRST), (FIRST, SECOND)])
    for step, delay in itertools.product(range(len(steps)), (0.005, 0.015, 0.04)):
        new, old = next(roots)
        node.start(HOLDFAST_KMS_KEY=new, HOLDFAST_KMS_KEY_OLD=old)
        assert {node.get(key) for key in written} == {200}
        begun = threading.Semaphore(0)
        thread = threading.Thread(target=rotate, args=[begun])
        thread.start()
        assert all(begun.acquire(timeout=60) for _ in range(step + 1)), errors
        time.sleep(delay)
        node.stop()
        thread.join()
    node.start(HOLDFAST_KMS_KEY=SECOND, HOLDFAST_KMS_KEY_OLD=FIRST)
    node.adminctl("kms", "rewrap")
    node.start(HOLDFAST_KMS_KEY=SECOND)
    assert ({node.get(key) for key in written}, errors) == ({200}, [])
    assert len(written) > 3


@pytest.mark.parametrize("vault", ["tls"], indirect=True)
def test_the_ring_moves_to_vault_and_back_and_no_key_is_shown(node, vault, folder):
    local = {"HOLDFAST_KMS_KEY": FIRST, "HOLDFAST_LOG": "debug"}
    settings = vault.approle_settings()
    node.start_with_object(**local)
    node.start(**local, **settings | {"HOLDFAST_KMS_VAULT_CA": ""})
    assert "cannot reach Vault" in node.refused("kms", "rewrap")
    node.start(**local, **settings)
    assert "transit/datakey/wrapped/main" in node.refused("kms", "rewrap")
    vault.call("transit/keys/main")
    node.adminctl("kms", "rewrap")

    # Expired tokens are replaced by a new login, and old versions of a Transit key can be retired.
    vault.call("sys/leases/revoke-prefix/auth/approle/login", sync=True)
    vault.call("transit/keys/main/rotate")
    node.adminctl("kms", "rewrap")
    vault.call("transit/keys/main/config", min_decryption_version=2)
    node.adminctl("kms", "export", folder / "ring.json")
    node.adminctl("support", "bundle", "--out", folder / "bundle.tar.gz")
    node.start(**settings, HOLDFAST_LOG="debug")
    assert (node.status()["root_key"], node.get("old")) == ("vault", 200)

    [version] = json.loads((folder / "ring.json").read_text())["keys"]["main"]["versions"]
    wrapped = base64.b64decode(version["wrapped"]).decode()
    ring_key = vault.call("transit/decrypt/main", ciphertext=wrapped)["data"]["plaintext"]
    with tarfile.open(folder / "bundle.tar.gz") as bundle:
        shown = [bundle.extractfile(member).read() for member in bundle if member.isfile()]
    assert any(vault.url.encode() in text for text in shown)
    shown += [path.read_bytes() for path in node.folder.rglob("*") if path.is_file()]
    secrets = [BODY[:40], settings["HOLDFAST_KMS_VAULT_SECRET_ID"].encode(), b"hvs.CAES"]
    for key in (base64.b64decode(ring_key), base64.b64decode(FIRST[5:])):
        secrets += [key, base64.b64encode(key), key.hex().encode()]
    assert [secret for secret in secrets if any(secret in text for text in shown)] == []

    settings["HOLDFAST_KMS_VAULT_URL_OLD"] = settings.pop("HOLDFAST_KMS_VAULT_URL")
    node.start(**settings, HOLDFAST_KMS_KEY=SECOND)
    node.adminctl("kms", "rewrap")
    vault.stop()
    node.start(HOLDFAST_KMS_KEY=SECOND)
    assert node.get("old") == 200


def test_outages_of_vault_give_503_and_a_denied_key_403(node, vault, folder):
    token = folder / "token"
    token.write_text(vault.token() + "\n")
    settings = {"HOLDFAST_KMS_VAULT_URL": vault.url, "HOLDFAST_KMS_VAULT_TOKEN_FILE": str(token)}
    node.start_with_object(**settings)
    refusal = node.refused("kms", "create", "payroll")
    assert "`vault write -f transit/keys/payroll`" in refusal and "credentials" not in refusal
    vault.call("transit/keys/payroll")
    node.adminctl("kms", "create", "payroll")
    node.put("salaries", "payroll")

    vault.allow("default")
    node.status(exit_code=1)
    assert [node.get("old"), node.get("salaries")] == [200, 403]
    vault.allow("*")
    until("the key should be allowed again", lambda: node.get("salaries") == 200)

    vault.call("auth/token/revoke", token=token.read_text().strip())
    assert "TOKEN_FILE is not valid" in node.adminctl("kms", "status", check=False).stdout
    assert (node.metric("keys_unavailable"), node.get("old")) == (2, 200)
    token.write_text(vault.token())
    assert node.status()["nodes"][0]["warnings"] == []

    node.start(**settings, HOLDFAST_KMS_CACHE_TTL="2s", HOLDFAST_ENCRYPTION="s3")
    assert node.get("old") == 200
    vault.seal()
    until("the cached key should expire", lambda: node.get("old") == 503)
    assert "Vault is sealed" in node.problems()
    vault.unseal()
    until("the key should be back", lambda: node.get("old") == 200)

    vault.process.send_signal(signal.SIGSTOP)
    until("a Vault that hangs should time out", lambda: node.get("old") == 503)
    vault.stop()
    until("the cached key should expire", lambda: node.get("old") == 503)
    assert status_of(lambda: node.s3.put_object(Bucket="safe", Key="new", Body=BODY)) == 503
    until("the metric should count both keys", lambda: node.metric("keys_unavailable") == 2)
    node.s3.delete_object(Bucket="safe", Key="salaries")
    assert node.listed() == ["old"]
