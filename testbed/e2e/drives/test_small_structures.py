"""A store with one drive survives the loss of a small structure on which all of its data depends."""

import json
import os
import re
import shutil

import boto3
import pytest
from botocore.exceptions import ClientError
from harness import BIN, client, costly, free_port, run, until, wait_ready

ROOT = {"HOLDFAST_ROOT_USER": "root-user", "HOLDFAST_ROOT_PASSWORD": "root-password"}


class Store:
    def __init__(self, start, folder, drives=1):
        self.start = start
        self.drive = folder / "drive"
        self.drives = [self.drive, *(folder / f"drive{n}" for n in range(1, drives))]
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.s3 = client(self.url, *ROOT.values())

    def serve(self, secret="the first cluster secret", binary=BIN / "holdfastd", is_wrong=False):
        options = ["--address", f"127.0.0.1:{self.port}", "--allow-root-disk", *self.drives]
        daemon = self.start("server", *options, env=ROOT | {"HOLDFAST_CLUSTER_SECRET": secret}, binary=binary)
        if is_wrong:
            refusal = "not ready: the stored users"
            until("it should notice the secret", lambda: refusal in daemon.output())
        else:
            wait_ready(daemon, self.port)
        return daemon

    def adminctl(self, *args, check=True):
        return run(BIN / "adminctl", "--endpoint", self.url, *args, env=os.environ | ROOT, input="", check=check)

    def ask(self, *args):
        return json.loads(self.adminctl("--json", *args).stdout)

    def client(self, credentials):
        return client(self.url, credentials["access_key"], credentials["secret_key"])


def flip(path, at):
    data = bytearray(path.read_bytes())
    data[at] ^= 0x40
    path.write_bytes(data)


def test_a_bad_byte_in_the_layout_the_identity_or_a_footer_loses_nothing(start, folder):
    store = Store(start, folder)
    daemon = store.serve()
    store.s3.create_bucket(Bucket="data")
    bodies = {f"key-{n:03}": os.urandom(100) for n in range(100)}
    for key, body in bodies.items():
        store.s3.put_object(Bucket="data", Key=key, Body=body)
    for pattern, at in [("layout", 40), ("manifest/layout", 40), ("identity", 7), ("runs/*.run", -20)]:
        daemon.stop()
        path = max(store.drive.glob(pattern), key=lambda path: path.stat().st_size)
        intact = path.read_bytes()
        flip(path, at)
        daemon = store.serve()
        assert [it["Key"] for it in store.s3.list_objects_v2(Bucket="data")["Contents"]] == list(bodies)
        for key, body in bodies.items():
            assert store.s3.get_object(Bucket="data", Key=key)["Body"].read() == body
        if path.suffix != ".run":
            until(f"{pattern} should be repaired", lambda path=path, intact=intact: path.read_bytes() == intact)


def test_a_bad_bit_in_an_open_count_is_not_taken_for_a_rollback(start, folder):
    store = Store(start, folder)
    daemon = store.serve()
    store.s3.create_bucket(Bucket="data")
    store.s3.put_object(Bucket="data", Key="key", Body=b"kept")
    daemon.stop()
    path = store.drive / "opens"
    before, after = path.read_text().split(" 1 http")
    path.write_text(f"{before} 5 http{after}")

    run(BIN / "holdfastd", "salvage", store.drive, "--to", folder / "salvaged")
    store.serve()
    assert store.s3.get_object(Bucket="data", Key="key")["Body"].read() == b"kept"


@pytest.mark.parametrize("policies", [0, pytest.param(20, marks=pytest.mark.long("CI has small records"))])
def test_buckets_users_and_keys_survive_a_bad_block_and_are_stored_twice_again(start, folder, policies):
    """With the policies, the users exceed the size of a shard that is stored in the log."""
    store = Store(start, folder)
    daemon = store.serve()
    store.s3.create_bucket(Bucket="precious")
    store.s3.put_object(Bucket="precious", Key="key", Body=b"kept", ServerSideEncryption="AES256")
    for n in range(policies):
        resources = [f"arn:aws:s3:::{os.urandom(25).hex()}" for _ in range(80)]
        statement = {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": resources}
        (folder / "policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        store.adminctl("policy", "set", f"policy-{n}", folder / "policy")
    reader = store.client(store.ask("user", "add", "reader", "--policy", "readonly"))
    store.ask("user", "add", "revoked")
    daemon.stop()
    daemon = store.serve()
    store.adminctl("user", "remove", "revoked")
    for copy in (bytes.find, bytes.rfind):
        daemon.stop()
        shutil.rmtree(store.drive / "index")
        for path in [*store.drive.glob("log/*.seg"), *store.drive.glob("volumes/*")]:
            for found in re.finditer(b'HFUSERS|HFUSLOG|"wrapped"', path.read_bytes()):
                flip(path, found.start())
        damaged = set()
        for path in store.drive.glob("runs/*.run"):
            for text in (b"precious", b"HFUSERS", b"HFUSLOG", b'"wrapped"'):
                if (at := copy(path.read_bytes(), text)) >= 0:
                    flip(path, at)
                    damaged.add(path)
        assert len(damaged) > 1
        target = folder / copy.__name__
        secret = {"HOLDFAST_CLUSTER_SECRET": "the first cluster secret"}
        run(BIN / "holdfastd", "salvage", store.drive, "--to", target, env=os.environ | secret)
        assert (target / "precious/key").read_bytes() == b"kept"

        daemon = store.serve()
        assert reader.get_object(Bucket="precious", Key="key")["Body"].read() == b"kept"
        assert "revoked" not in store.adminctl("user", "list").stdout

        def is_repaired(damaged=damaged):
            # A pass that resumes after the restart may be past a damaged run already.
            store.adminctl("scrub", "start")
            # The older manifest keeps the run that was replaced last.
            return sum(it.exists() for it in damaged) <= 1

        until("the runs should be replaced", is_repaired)


def test_corrupt_users_and_keys_can_be_given_up_and_stored_again(start, folder):
    store = Store(start, folder, drives=2)
    daemon = store.serve()
    store.s3.create_bucket(Bucket="data")
    store.s3.put_object(Bucket="data", Key="key", Body=b"kept", ServerSideEncryption="AES256")
    store.adminctl("kms", "export", folder / "ring")
    assert store.ask("drive", "accept", "--dry-run")["sets"] == []
    # The node usually stops before it has settled this write (INV-REG-10).
    store.ask("user", "add", "reader")
    daemon.stop()
    for path in folder.glob("drive*/log/*.seg"):
        for found in re.finditer(b'HFUSERS|"wrapped"', path.read_bytes()):
            flip(path, found.start())

    store.serve()
    store.adminctl("scrub", "start")
    until("both should be quarantined", lambda: len(store.ask("quarantine", "list")[0]["entries"]) == 2)
    assert "adminctl drive accept" in store.adminctl("status", "problems", check=False).stdout
    assert "adminctl drive accept" in store.adminctl("user", "list", check=False).stderr
    with pytest.raises(ClientError, match="adminctl drive accept"):
        store.s3.get_object(Bucket="data", Key="key")
    plan = store.adminctl("drive", "accept", "--dry-run").stdout
    assert "lost: the cluster record directory" in plan and "lost: the cluster record key-ring" in plan
    store.adminctl("drive", "accept", "--yes")
    store.adminctl("kms", "import", folder / "ring")
    reader = store.client(store.ask("user", "add", "reader", "--policy", "readonly"))
    assert reader.get_object(Bucket="data", Key="key")["Body"].read() == b"kept"


@costly
def test_shards_whose_locations_are_lost_are_kept_until_they_are_uploaded_again(start, folder):
    store = Store(start, folder)
    daemon = store.serve()
    store.s3.create_bucket(Bucket="data")
    bodies = {f"key-{n:03}": os.urandom(100 if n % 10 else 300_000) for n in range(300)}
    for key, body in bodies.items():
        store.s3.put_object(Bucket="data", Key=key, Body=body)
    daemon.stop()
    # The locations are the last records of a run.
    path = max(store.drive.glob("runs/*.run"), key=lambda path: path.stat().st_size)
    blocks_end = int.from_bytes(path.read_bytes()[-88:-80], "big")
    flip(path, blocks_end - 100)
    shutil.rmtree(store.drive / "index")

    daemon = store.serve()
    store.adminctl("scrub", "start")
    until("objects should be quarantined", lambda: store.ask("quarantine", "list")[0]["entries"])
    for n in range(30):
        store.s3.put_object(Bucket="data", Key=f"later-{n}", Body=bytes(300_000))
    daemon.stop()
    run(BIN / "holdfastd", "salvage", store.drive, "--to", folder / "salvaged")
    assert [key for key in bodies if (folder / "salvaged/data" / key).read_bytes() != bodies[key]] == []

    daemon = store.serve()
    for key, body in bodies.items():
        store.s3.put_object(Bucket="data", Key=key, Body=body)
    until("the old shards should be freed", lambda: "unreferenced blocks are freed" in daemon.output())


def test_user_reset_keeps_names_and_permissions_after_a_lost_cluster_secret(start, folder):
    store = Store(start, folder)
    daemon = store.serve()
    store.s3.create_bucket(Bucket="data")
    store.s3.put_object(Bucket="data", Key="key", Body=b"kept")
    old = store.ask("user", "add", "reader", "--policy", "readonly", "--group", "staff")
    store.ask("user", "add", "former", "--policy", "readwrite")
    store.adminctl("user", "disable", "former")
    key = store.ask("accesskey", "create")["access_key"]
    before = [store.ask(kind, "list") for kind in ("user", "group", "policy", "accesskey")]
    assert "do not need a reset" in store.adminctl("user", "reset", "--yes", check=False).stderr
    store.client(old).head_object(Bucket="data", Key="key")
    daemon.stop()

    store.serve("the second cluster secret", is_wrong=True)
    unconfirmed = store.adminctl("user", "reset", check=False)
    assert unconfirmed.returncode == 1 and "all 3 users and access keys" in unconfirmed.stderr
    assert "adminctl user reset" in store.adminctl("user", "list", check=False).stderr
    new = {it["access_key"]: it for it in store.ask("user", "reset", "--yes")}

    assert [store.ask(kind, "list") for kind in ("user", "group", "policy", "accesskey")] == before
    assert {name: it["user"] for name, it in new.items()} == {"reader": "reader", "former": "former", key: "root-user"}
    for name in ("reader", key):
        assert store.client(new[name]).get_object(Bucket="data", Key="key")["Body"].read() == b"kept"
    refusals = [(old, "SignatureDoesNotMatch"), (new["reader"], "AccessDenied"), (new["former"], "InvalidAccessKeyId")]
    for credentials, code in refusals:
        with pytest.raises(ClientError, match=code):
            store.client(credentials).put_object(Bucket="data", Key="key", Body=b"changed")
    store.ask("user", "add", "later")


def test_a_lost_page_of_the_users_log_gives_back_no_access(start, folder):
    """INV-USERS-2. The page has a user's removal."""
    store = Store(start, folder, drives=2)
    daemon = store.serve()
    key = store.ask("user", "add", "removed", "--policy", "readwrite")
    removed = store.client(key)
    sts = boto3.Session(key["access_key"], key["secret_key"], region_name="us-east-1").client(
        "sts", endpoint_url=store.url
    )
    issued = sts.assume_role(RoleArn="arn:aws:iam::000000000000:role/any", RoleSessionName="test")["Credentials"]
    keys = (issued[name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken"))
    session = boto3.Session(*keys, region_name="us-east-1").client("s3", endpoint_url=store.url)
    session.list_buckets()
    store.adminctl("user", "remove", "removed")
    daemon.stop()
    for path in folder.glob("drive*/log/*.seg"):
        for found in re.finditer(b"HFUSLOG", path.read_bytes()):
            flip(path, found.start())

    store.serve()
    store.adminctl("scrub", "start")
    lost = "lost: the cluster record directory/log-00"
    until("the page should be lost", lambda: lost in store.adminctl("drive", "accept", "--dry-run").stdout)
    store.adminctl("drive", "accept", "--yes")
    assert "adminctl user reset" in store.adminctl("user", "list", check=False).stderr
    with pytest.raises(ClientError):
        removed.list_buckets()
    assert [key["user"] for key in store.ask("user", "reset", "--yes")] == ["removed"]
    with pytest.raises(ClientError, match="SignatureDoesNotMatch"):
        removed.list_buckets()
    with pytest.raises(ClientError, match="InvalidToken"):
        session.list_buckets()
    for name in ("ann", "bob"):
        store.client(store.ask("user", "add", name, "--policy", "readwrite")).list_buckets()
