"""A primary and its read-only standby: what is copied, switches, failovers and rejoins."""

import contextlib
import itertools
import json
import os
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from harness import BIN, client, costly, free_port, is_ready, run, shared, until
from support.destination_proxy import proxy_to
from support.replication import create_versioned, root_keys, two_clusters, versions, with_keys
from support.s3_calls import allow_public_acls, read
from support.sites import (
    add_user,
    bucket_names,
    can_sign_in,
    keys_in,
    port_of,
    refusal,
    status,
    two_sites,
    wait_caught_up,
    wait_for,
    wait_role,
)

MANUAL = Path(__file__).parents[3] / "docs" / "standby.md"


@pytest.fixture(scope="module")
def paired():
    with two_sites() as sites:
        sites.a.s3().create_bucket(Bucket="old")
        sites.a.s3().put_object(Bucket="old", Key="key", Body=b"before the pairing")
        sites.add()
        yield sites


@pytest.fixture
def sites():
    with two_sites() as sites:
        yield sites


def restart(cluster):
    cluster.fault("kill-node", 1)
    cluster.start(1)


@contextlib.contextmanager
def writing(cluster, bucket):
    """Writes new keys whenever the cluster accepts them, and yields the times of their acknowledgements."""
    acknowledged = {}
    stop = threading.Event()
    numbers = itertools.count()
    s3 = cluster.s3()

    def write():
        while not stop.wait(0.05):
            key = f"key-{next(numbers)}"
            with contextlib.suppress(BotoCoreError, ClientError):
                s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
                acknowledged[key] = time.time() * 1e6

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write) for _ in range(2)]
        try:
            until("writes should succeed", lambda: len(acknowledged) > 10)
            yield acknowledged
        finally:
            stop.set()
    for writer in writers:
        writer.result()


def test_standby_gets_objects_settings_and_users(paired):
    a, b = paired.a, paired.b
    s3 = a.s3()
    keys = add_user(a, "ann")
    a.adminctl("kms", "create", "payroll")
    a.adminctl("events", "set", "hook:webhook", f"endpoint={a.endpoints[0]}/_health/live")
    create_versioned(s3, "new")
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:Replicate*", "Resource": "arn:aws:s3:::new/*"}
    s3.put_bucket_policy(Bucket="new", Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    s3.put_object(Bucket="new", Key="key", Body=b"secret", ServerSideEncryption="aws:kms", SSEKMSKeyId="payroll")
    s3.delete_object(Bucket="new", Key="marker")
    wait_caught_up(b)

    ann = client(b.endpoints[0], *keys)
    assert read(ann, "old", "key") == b"before the pairing"
    assert "Status" not in ann.get_bucket_versioning(Bucket="old")
    assert read(ann, "new", "key") == b"secret"
    assert ann.head_object(Bucket="new", Key="key")["SSEKMSKeyId"].endswith("payroll")
    assert versions(ann, "new") == versions(s3, "new")
    assert ann.get_bucket_policy(Bucket="new")["Policy"] == s3.get_bucket_policy(Bucket="new")["Policy"]
    until("the standby should know the target", lambda: "hook:webhook" in b.adminctl("events", "status").stdout)
    assert [is_ready(port_of(site), "/_health/primary") for site in (a, b)] == [True, False]
    assert "the standby" in b.adminctl("status").stdout
    a.adminctl("replicate", "verify", "--content")
    a.adminctl("user", "remove", "ann")
    until("the revocation should arrive", lambda: not can_sign_in(b, keys))


def test_standby_refuses_every_change(paired):
    s3 = paired.b.s3()
    for call, arguments in [
        (s3.put_object, {"Key": "new"}),
        (s3.delete_object, {"Key": "key"}),
        (s3.put_object_tagging, {"Key": "key", "Tagging": {"TagSet": []}}),
        (s3.create_multipart_upload, {"Key": "new"}),
        (s3.put_bucket_versioning, {"VersioningConfiguration": {"Status": "Enabled"}}),
        (s3.delete_bucket, {}),
        (s3.create_bucket, {"Bucket": "other"}),
    ]:
        with pytest.raises(ClientError, match="read-only"):
            call(**{"Bucket": "old"} | arguments)
    for command in ["user add bob", "bucket quota set old 1MiB", "events remove hook:webhook"]:
        assert "read-only" in refusal(paired.b.adminctl(*command.split(), check=False))
    assert "--force" in refusal(paired.b.adminctl("site", "promote", check=False))
    assert "only it knows their keys" in paired.b.ask("site", "promote", "--dry-run")["unnamed"][0]
    assert "pass --yes" in paired.a.adminctl("site", "rejoin", check=False).stderr
    assert "former primary" in refusal(paired.a.adminctl("site", "rejoin", "--yes", check=False))
    assert [status(site)["role"] for site in (paired.a, paired.b)] == ["primary", "standby"]


def test_objects_wait_for_the_settings_of_their_bucket(paired):
    """INV-SITE-2: a private object must not arrive while the standby's bucket is still public."""
    a, b = paired.a, paired.b
    a.s3().create_bucket(Bucket="public", ACL="public-read")
    allow_public_acls(a.s3(), "public")
    a.s3().create_bucket(Bucket="unchanged")
    wait_caught_up(a)
    with paired.partition(b"/site/link"):
        a.s3().put_bucket_acl(Bucket="public", ACL="private")
        changed_micros = time.time() * 1e6
        for bucket in ("public", "unchanged"):
            a.s3().put_object(Bucket=bucket, Key="key")
        until("other buckets should not wait", lambda: keys_in(b, "unchanged"))
        wait_for(a, "the problem should be shown", lambda it: "cannot reach" in it["problem"])
        assert not keys_in(b, "public")
        assert a.ask("replicate", "status")[0]["recovery_point_micros"] < changed_micros
    wait_caught_up(a)
    assert keys_in(b, "public") == {"key"}


@pytest.mark.long
def test_buckets_that_are_deleted_during_a_partition_lose_their_objects(paired):
    s3 = paired.a.s3()
    held = {}
    for bucket in ("deleted", "recreated"):
        s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
        held[bucket] = s3.put_object(Bucket=bucket, Key="held", ObjectLockLegalHoldStatus="ON")["VersionId"]
    wait_caught_up(paired.a)
    with paired.partition():
        for bucket, version in held.items():
            s3.put_object_legal_hold(Bucket=bucket, Key="held", LegalHold={"Status": "OFF"})
            s3.delete_object(Bucket=bucket, Key="held", VersionId=version)
            s3.delete_bucket(Bucket=bucket)
        s3.create_bucket(Bucket="recreated")
        s3.put_object(Bucket="recreated", Key="new")
        assert "cannot reach" in refusal(paired.a.adminctl("site", "switch", check=False))
    wait_caught_up(paired.a)
    assert "deleted" not in bucket_names(paired.b)
    assert keys_in(paired.b, "recreated") == {"new"}


@pytest.mark.long("CI plants differences in a standby's objects")
def test_verify_finds_users_and_settings_that_have_not_arrived(own_pair):
    def refuse_updates(request):
        """The sites encrypt their messages, so only the size tells an update from a query."""
        if len(request.body) > 300:
            request.refusal = (400, "InvalidRequest")

    a, b = own_pair
    a.s3().create_bucket(Bucket="data")
    for name in ("ann", "bob", "revoked"):
        add_user(a, name)
    with proxy_to(b.endpoints[0]) as proxy:
        with_keys(a, root_keys(b), "site", "add", proxy.url)
        wait_caught_up(a)
        proxy.intercept = refuse_updates
        a.adminctl("user", "remove", "revoked")
        revoked_micros = time.time() * 1e6
        a.s3().put_bucket_tagging(Bucket="data", Tagging={"TagSet": [{"Key": "k", "Value": "v" * 256}]})
        verified = a.adminctl("replicate", "verify", check=False)
        assert verified.returncode == 1
        assert "user revoked is only at the standby" in verified.stdout
        assert "setting tagging of bucket data is only at the primary" in verified.stdout
        assert status(b)["recovery_point_micros"] < revoked_micros
        proxy.intercept = lambda _: None
        wait_caught_up(b)
        a.adminctl("replicate", "verify")


def test_a_forced_delete_reaches_the_standby(paired):
    s3 = paired.a.s3()
    create_versioned(s3, "forced")
    for key in ("dir/key", "kept"):
        s3.put_object(Bucket="forced", Key=key)
    wait_caught_up(paired.a)
    forced = {"x-minio-force-delete": "true"}
    s3.meta.events.register("before-call.s3.DeleteObject", lambda params, **_: params["headers"].update(forced))
    s3.delete_object(Bucket="forced", Key="dir/")
    wait_caught_up(paired.a)
    assert keys_in(paired.b, "forced") == {"kept"}


def test_add_refuses_wrong_clusters_with_the_cause(paired):
    def add(primary, standby, url=None, keys=None):
        url = url or standby.endpoints[0]
        return refusal(with_keys(primary, keys or root_keys(standby), "site", "add", url, check=False))

    with shared(1, 1) as empty, shared(1, 1) as used:
        used.s3().create_bucket(Bucket="precious")
        assert "must be empty, but it has bucket precious" in add(empty, used)
        assert "paired with another cluster" in add(empty, paired.b)
        assert "primary's own" in add(empty, empty)
        assert "site remove" in add(paired.a, empty)
        assert "at the primary" in add(paired.b, empty)
        assert "InvalidAccessKeyId" in add(used, empty, keys=("nobody", "wrong-secret"))
        assert "cannot reach" in add(used, empty, url=f"http://127.0.0.1:{free_port()}")
        assert "HOST" in add(used, empty, url=f"{empty.endpoints[0]}/bucket")
        assert "SiteReplicationAdd" in add(empty, used, keys=add_user(used, "ann"))
        assert status(empty)["role"] == status(used)["role"] == "none"
        assert not is_ready(port_of(empty), "/_health/primary")
    assert keys_in(paired.b, "old") == {"key"}


def test_failover_drill_of_the_manual_under_load(sites):
    a, b = sites.a, sites.b
    setup, check, promote, rejoin, switch_back = re.findall(r"```sh\n(.*?)```", MANUAL.read_text(), re.DOTALL)
    env = os.environ | {"PATH": f"{BIN}:{os.environ['PATH']}", "SITE_A": a.endpoints[0], "SITE_B": b.endpoints[0]}
    env |= dict(zip(["DESTINATION_ACCESS_KEY", "DESTINATION_SECRET_KEY"], root_keys(b), strict=True), no_proxy="*")

    def follow(block, site):
        return run("sh", "-ec", block, env=env | site.login).stdout

    a.s3().create_bucket(Bucket="data")
    follow(setup, a)
    wait_caught_up(a)
    follow(check, a)
    with writing(a, "data") as acknowledged:
        wait_caught_up(b)
        a.fault("kill-node", 1)
    assert "acknowledged before" in follow(promote, b)
    point = status(b)["promoted_from_micros"]
    promised = {key for key, micros in acknowledged.items() if micros < point}
    assert promised
    assert promised <= keys_in(b, "data")
    b.s3().put_object(Bucket="data", Key="after", Body=b"written at B")

    a.start(1)
    follow(rejoin.rstrip() + " --yes", a)
    for key in acknowledged.keys() - keys_in(b, "data"):
        assert read(a.s3(), "rescue-term-2", f"data/null/{key}") == key.encode()
    wait_caught_up(b)
    follow(switch_back, b)
    assert read(a.s3(), "data", "after") == b"written at B"
    a.s3().put_object(Bucket="data", Key="back")
    wait_caught_up(b)
    assert versions(a.s3(), "data") == versions(b.s3(), "data")


@pytest.mark.long
def test_rejoin_saves_unsent_writes_and_undoes_no_revocation(sites):
    """INV-SITE-4: both sites accept writes during a partition, and the former primary's are the later ones."""
    a, b = sites.a, sites.b
    s3 = a.s3()
    revoked = add_user(a, "revoked")
    for bucket in ("plain", "versioned-late"):
        s3.create_bucket(Bucket=bucket)
        for key in ("same", "both", "deleted", "tagged"):
            s3.put_object(Bucket=bucket, Key=key, Body=b"old")
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    sites.add()
    large = os.urandom(17 << 20)
    with sites.partition():
        b.adminctl("site", "promote", "--force")
        b.adminctl("user", "remove", "revoked")
        b.s3().put_object(Bucket="plain", Key="both", Body=b"from B")
        lost = add_user(a, "lost")
        s3.put_object(Bucket="plain", Key="both", Body=b"from A")
        s3.put_object(Bucket="plain", Key="large", Body=large, ServerSideEncryption="AES256")
        s3.put_object(Bucket="plain", Key="k" * 1024, Body=b"long key")
        s3.delete_object(Bucket="plain", Key="deleted")
        s3.put_object_tagging(Bucket="plain", Key="tagged", Tagging={"TagSet": [{"Key": "at", "Value": "A"}]})
        s3.put_bucket_versioning(Bucket="versioned-late", VersioningConfiguration={"Status": "Enabled"})
        s3.delete_object(Bucket="versioned-late", Key="deleted")
        s3.create_bucket(Bucket="only-at-a")
        s3.create_bucket(Bucket="kept", ObjectLockEnabledForBucket=True)
        s3.put_object(Bucket="kept", Key="key", ObjectLockLegalHoldStatus="ON")
        s3.put_object(Bucket="only-at-a", Key="key", Body=b"new bucket")
        held = s3.put_object(Bucket="locked", Key="key", Body=b"held", ObjectLockLegalHoldStatus="ON")["VersionId"]
    wait_for(a, "the former primary should ask for a rejoin", lambda it: "site rejoin" in it["problem"])
    with pytest.raises(ClientError, match="read-only"):
        s3.put_object(Bucket="plain", Key="late")
    assert read(s3, "plain", "both") == b"from A"

    unsent = {(it["bucket"], it["key"]) for it in a.ask("site", "rejoin", "--dry-run")["keys"]}
    assert unsent >= {("plain", "both"), ("plain", "tagged"), ("locked", "key")} and ("plain", "same") not in unsent
    report = a.ask("site", "rejoin", "--yes")
    rescue = report["rescue_bucket"]
    notes = "\n".join(report["notes"])
    for expected in ("user lost", "versioning of bucket versioned-late", "delete marker", f"{held} of locked/key"):
        assert expected in notes
    saved = {
        "plain/null/both": b"from A",
        "plain/null/large": large,
        re.search(r"saved as (\S+),", notes)[1]: b"long key",
        "only-at-a/null/key": b"new bucket",
        f"locked/{held}/key": b"held",
    }
    wait_caught_up(b)
    assert [key for key, body in saved.items() if read(s3, rescue, key) != body] == []
    assert s3.head_object(Bucket=rescue, Key="plain/null/large")["ServerSideEncryption"] == "AES256"
    assert s3.get_object_tagging(Bucket=rescue, Key="plain/null/tagged")["TagSet"]
    assert "plain/null/same" not in keys_in(a, rescue)
    assert bucket_names(a) ^ bucket_names(b) == {rescue, "kept"}
    s3.put_object_legal_hold(Bucket="kept", Key="key", LegalHold={"Status": "OFF"})
    for bucket in ("plain", "versioned-late"):
        assert versions(s3, bucket) == versions(b.s3(), bucket)
    assert read(s3, "plain", "both") == b"from B"
    assert not s3.get_object_tagging(Bucket="plain", Key="tagged")["TagSet"]
    assert read(s3, "locked", "key") == b"held"
    until("both keys should be invalid", lambda: not any(map(can_sign_in, (a, a, b, b), (revoked, lost) * 2)))
    verified = b.adminctl("replicate", "verify", check=False)
    assert (verified.returncode, held in verified.stdout) == (1, True)


@pytest.mark.long
def test_rejoin_compares_listings_of_several_pages(sites):
    a, b = sites.a, sites.b
    s3 = a.s3()
    create_versioned(s3, "data")

    def put(key):
        return f"data/{s3.put_object(Bucket='data', Key=key)['VersionId']}/{key}"

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(put, [f"key-{number % 150:03}" for number in range(1050)]))
        sites.add()
        with sites.partition():
            b.adminctl("site", "promote", "--force")
            unsent = set(pool.map(put, [f"key-{number:03}" for number in range(100, 160)]))
    assert keys_in(a, a.ask("site", "rejoin", "--yes")["rescue_bucket"]) == unsent
    assert versions(s3, "data") == versions(b.s3(), "data")


@pytest.mark.long
@pytest.mark.parametrize("nodes", [1, 4])
def test_switch_loses_nothing_when_it_is_cancelled_and_killed(nodes):
    """INV-SITE-3. Objects are held up on their way, so that the switch cannot finish early."""
    with two_sites(nodes) as sites, ThreadPoolExecutor() as pool:
        a, b = sites.a, sites.b
        a.s3().create_bucket(Bucket="data")
        sites.add()

        def start_switch():
            switching = pool.submit(a.adminctl, "site", "switch", check=False)
            wait_role(a, "draining")
            return switching

        with sites.partition(b"PUT /data/"), writing(a, "data") as acknowledged:
            switching = start_switch()
            a.adminctl("site", "switch", "--cancel")
            assert switching.result().returncode == 1
            a.s3().put_object(Bucket="data", Key="after-cancel")
            start_switch()
            restart(a)
            restart(b)
            assert [status(site)["role"] for site in (a, b)] == ["draining", "standby"]
        assert a.ask("site", "switch")["role"] == "standby"
        b.s3().put_object(Bucket="data", Key="after-switch")
        assert {"after-cancel", *acknowledged} <= keys_in(b, "data")
        b.adminctl("replicate", "verify", "--content")


@pytest.mark.long
def test_former_primary_keeps_the_only_copy_of_excluded_sse_c_objects():
    """The repair after a rejoin once removed them as extra versions."""
    with two_clusters(env={"HOLDFAST_TRUSTED_PROXIES": "127.0.0.1"}) as (a, b):
        s3 = a.s3()
        s3.meta.events.register(
            "before-send", lambda request, **_: request.headers.update({"X-Forwarded-Proto": "https"})
        )
        encrypted = {"Key": "key", "SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
        with_keys(a, root_keys(b), "site", "add", b.endpoints[0], "--exclude-sse-c")
        for bucket in ("kept", "deleted"):
            s3.create_bucket(Bucket=bucket)
            s3.put_object(Bucket=bucket, Body=b"only copy", **encrypted)
        wait_caught_up(a)
        b.adminctl("site", "promote", "--force")
        assert "SSE-C" in a.adminctl("site", "rejoin", "--yes").stdout
        b.s3().delete_bucket(Bucket="deleted")
        wait_caught_up(b)
        for bucket in ("kept", "deleted"):
            assert s3.get_object(Bucket=bucket, **encrypted)["Body"].read() == b"only copy"
        b.adminctl("replicate", "verify")
        assert "the standby may have versions" in b.adminctl("site", "switch").stderr


@pytest.mark.long
def test_dead_standby_can_be_removed_and_added_again(sites):
    a, b = sites.a, sites.b
    a.s3().create_bucket(Bucket="data")
    a.s3().put_object(Bucket="data", Key="old")
    sites.add()
    sites.add()
    b.fault("kill-node", 1)
    a.s3().create_bucket(Bucket="while-dead")
    a.s3().delete_object(Bucket="data", Key="old")
    assert a.ask("site", "remove", "--yes")["role"] == "none"
    assert a.ask("replicate", "status") == []
    assert is_ready(port_of(a), "/_health/primary")
    a.s3().put_object(Bucket="data", Key="new")
    b.start(1)
    sites.add()
    assert keys_in(b, "data") == {"new"}
    b.adminctl("site", "remove", "--yes")
    b.s3().put_object(Bucket="while-dead", Key="independent")
    wait_for(a, "the primary should notice", lambda it: "not paired" in it["problem"])


@pytest.mark.long
def test_restart_after_a_failover_does_not_provision_a_removed_user_again(tmp_path):
    users = tmp_path / "users.yaml"
    users.write_text("users:\n  - accessKey: ann\n    secretKey: ann-secret-key\n")
    at_standby = tmp_path / "standby.yaml"
    at_standby.write_text("users: []\n")
    with shared(1, 1) as a, shared(1, 1, env={"HOLDFAST_PROVISION_FILE": str(at_standby)}) as b:
        a.adminctl("apply", users)
        a.adminctl("user", "remove", "ann")
        with_keys(a, root_keys(b), "site", "add", b.endpoints[0])
        wait_caught_up(b)
        at_standby.write_text(users.read_text())
        restart(b)
        until("a standby should not provision", lambda: "provisioning is skipped" in b.log(1))
        b.adminctl("site", "promote", "--force")
        restart(b)
        until("the file should count as applied", lambda: "was applied before" in b.log(1))
        assert not can_sign_in(b, ("ann", "ann-secret-key"))


def test_a_promoted_site_applies_its_file(tmp_path):
    file = tmp_path / "standby.yaml"
    file.write_text("users: []\n")
    with shared(1, 1) as a, shared(1, 1, env={"HOLDFAST_PROVISION_FILE": str(file)}) as b:
        with_keys(a, root_keys(b), "site", "add", b.endpoints[0])
        wait_caught_up(b)
        file.write_text("users: [{accessKey: ann, secretKey: ann-secret-key, policy: readwrite}]\n")
        restart(b)
        until("a standby should not provision", lambda: "provisioning is skipped" in b.log(1))
        assert not can_sign_in(b, ("ann", "ann-secret-key"))
        b.adminctl("site", "promote", "--force")
        until("the user should be created", lambda: can_sign_in(b, ("ann", "ann-secret-key")))


@costly
@pytest.mark.parametrize("text", ["{}", "buckets: [{name: local}]"], ids=["empty", "other"])
def test_the_file_of_a_promoted_site_locks_out_no_user_of_the_primary(tmp_path, text):
    """In Kubernetes, the files of both sites have the same path."""
    file = tmp_path / "provision.yaml"
    env = {"HOLDFAST_PROVISION_FILE": str(file)}
    file.write_text("users: [{accessKey: ann, secretKey: ann-secret-key, policy: readwrite}]")
    with shared(1, 1, env=env) as a:
        file.write_text("{}")
        with shared(1, 1, env=env) as b:
            with_keys(a, root_keys(b), "site", "add", b.endpoints[0])
            wait_caught_up(b)
            file.write_text(text)
            restart(b)
            until("a standby should not provision", lambda: "provisioning is skipped" in b.log(1))
            b.adminctl("site", "promote", "--force")
            outcome = re.compile("provisioning is skipped.*(applied the provisioning|was applied before)", re.DOTALL)
            until("the file should be applied", lambda: outcome.search(b.log(1)))
            assert can_sign_in(b, ("ann", "ann-secret-key"))
            assert ("grants remain" in b.adminctl("status", "problems", check=False).stdout) == (text != "{}")


def test_a_switch_works_while_the_first_url_of_each_site_is_down(sites):
    a, b = sites.a, sites.b
    first_a, first_b = sites.relays
    own_urls = ["--primary-url", first_a.url, "--primary-url", a.endpoints[0]]
    with_keys(a, root_keys(b), "site", "add", first_b.url, b.endpoints[0], *own_urls)
    wait_caught_up(a)
    with sites.partition():
        a.s3().create_bucket(Bucket="late")
        a.s3().put_object(Bucket="late", Key="key", Body=b"through the second URL")
        assert a.ask("site", "switch")["role"] == "standby"
        assert read(b.s3(), "late", "key") == b"through the second URL"
