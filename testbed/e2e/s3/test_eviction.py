"""Quotas that evict. The gateway's `lifecycle::eviction` tests the job itself."""

import json
import zipfile
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError
from harness import Cluster, run, shared, until
from support.mc import find_mc
from support.metrics import metric_sum
from support.releases import NEW, restart
from support.releases import old as old
from support.sites import keys_in, two_sites, wait_caught_up, wait_role
from support.users import add_user, adminctl

COMBINED = "a quota that evicts cannot be combined with"
ENABLED = {"VersioningConfiguration": {"Status": "Enabled"}}


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1, env={"HOLDFAST_HUB_BUCKET": "hub"}) as made:
        yield made


def evict(cluster, bucket, size, **options):
    return adminctl(cluster, "bucket", "quota", "set", bucket, size, "--evict", "--yes", **options)


def usage(cluster, bucket):
    return cluster.ask("bucket", "usage", bucket)[0]


def fill(cluster, bucket, numbers):
    s3 = cluster.s3()
    for number in numbers:
        s3.put_object(Bucket=bucket, Key=str(number), Body=bytes(100))


def wait_for_keys(cluster, bucket, numbers):
    wanted = set(map(str, numbers))
    until("the oldest objects should be evicted", lambda: keys_in(cluster, bucket) == wanted)


def test_adminctl_warns_evicts_and_turns_eviction_off(cluster):
    cluster.s3().create_bucket(Bucket="cache")
    fill(cluster, "cache", range(12))
    unconfirmed = cluster.adminctl("bucket", "quota", "set", "cache", "1000", "--evict", check=False)
    assert unconfirmed.returncode and "DELETES DATA" in unconfirmed.stderr and "1.2 KiB now" in unconfirmed.stderr
    assert usage(cluster, "cache")["quota_bytes"] is None
    evicted = metric_sum(cluster, "holdfast_quota_evicted_bytes_total")
    assert "permanently deletes" in evict(cluster, "cache", "1000")
    wait_for_keys(cluster, "cache", range(4, 12))
    until("they should be counted", lambda: metric_sum(cluster, "holdfast_quota_evicted_bytes_total") == evicted + 400)
    assert "(evicts)" in adminctl(cluster, "bucket", "usage", "cache")
    assert "no longer evicts" in adminctl(cluster, "bucket", "quota", "set", "cache", "1000")
    with pytest.raises(ClientError, match="QuotaExceeded"):
        fill(cluster, "cache", range(12, 15))


def test_eviction_is_refused_with_versioning_the_hub_or_no_permission_to_delete(cluster, tmp_path):
    s3 = cluster.s3()
    for bucket in ("first", "second", "hub"):
        s3.create_bucket(Bucket=bucket)
    statement = {"Effect": "Allow", "Action": ["admin:SetBucketQuota"], "Resource": "*"}
    (tmp_path / "policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    adminctl(cluster, "policy", "set", "quotas", tmp_path / "policy")
    login = add_user(cluster, "accountant", "quotas")
    assert "s3:DeleteObject" in evict(cluster, "first", "1G", login=login, fails=True)
    evict(cluster, "first", "1G")
    with pytest.raises(ClientError, match=f"{COMBINED} versioning; first turn eviction off"):
        s3.put_bucket_versioning(Bucket="first", **ENABLED)
    s3.put_bucket_versioning(Bucket="second", **ENABLED)
    assert f"{COMBINED} versioning" in evict(cluster, "second", "1G", fails=True)
    assert "model hub" in evict(cluster, "hub", "1G", fails=True)


def test_provisioning_sets_and_ends_eviction(cluster, tmp_path):
    def apply(fields, **options):
        (tmp_path / "file.yaml").write_text(f"buckets: [{{name: declared, {fields}}}]")
        return adminctl(cluster, "apply", tmp_path / "file.yaml", **options)

    assert "needs the field quota" in apply("evict: true", fails=True)
    assert "above 0" in apply("quota: none, evict: true", fails=True)
    assert COMBINED in apply("quota: 1Gi, evict: true, versioning: true", fails=True)
    assert "permanently deletes" in apply("quota: 1Gi, evict: true")
    assert usage(cluster, "declared")["quota_evicts"]
    apply("quota: 1Gi, versioning: true")
    assert not usage(cluster, "declared")["quota_evicts"]


def test_mc_shows_eviction_but_sets_and_exports_hard_quotas(cluster, tmp_path):
    def mc(*args):
        return run(find_mc(), "--config-dir", tmp_path / "config", "--no-color", *args, cwd=tmp_path).stdout

    mc("alias", "set", "store", cluster.endpoints[0], cluster.facts["access_key"], cluster.facts["secret_key"])
    mc("mb", "store/shown")
    evict(cluster, "shown", "1G")
    assert "fifo quota" in mc("quota", "info", "store/shown")
    mc("admin", "cluster", "bucket", "export", "store/shown")
    with zipfile.ZipFile(*tmp_path.rglob("*.zip")) as archive:
        assert json.loads(archive.read("shown/quota.json"))["quotatype"] == "hard"
    mc("quota", "set", "store/shown", "--size", "1KiB")
    assert not usage(cluster, "shown")["quota_evicts"]


@pytest.mark.long("ten_times_the_quota_is_written_without_a_refusal, on a cluster in memory")
def test_ten_times_the_quota_is_written_while_a_node_is_killed(folder):
    cluster = Cluster(folder, 4, 1)
    try:
        cluster.s3().create_bucket(Bucket="cache")
        evict(cluster, "cache", "32MiB")
        clients = [cluster.s3(node) for node in (1, 2, 3, 4)]

        def write(number):
            nodes = 4 if number < 600 else 3
            clients[number % nodes].put_object(Bucket="cache", Key=str(number), Body=bytes(256 << 10))

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(write, range(600)))
            cluster.fault("kill-node", 4)
            list(pool.map(write, range(600, 1280)))
        until("the bucket should not stay crowded", lambda: usage(cluster, "cache")["bytes"] <= 0.93 * (32 << 20))
        left = sorted(map(int, keys_in(cluster, "cache")))
        assert len(left) >= 100 and left[0] > 1100, left
    finally:
        cluster.down()


@pytest.mark.long("a_pass_deletes_only_the_listed_write_and_only_under_its_quota")
def test_standby_delays_no_eviction_follows_it_and_evicts_after_a_switch():
    with two_sites() as sites:
        sites.a.s3().create_bucket(Bucket="cache")
        evict(sites.a, "cache", "1000")
        sites.add()
        with sites.partition():
            fill(sites.a, "cache", range(10))
            wait_for_keys(sites.a, "cache", range(2, 10))
        wait_for_keys(sites.b, "cache", range(2, 10))
        wait_caught_up(sites.a)
        sites.a.adminctl("site", "switch")
        wait_role(sites.b, "primary")
        fill(sites.b, "cache", range(10, 12))
        wait_for_keys(sites.a, "cache", range(4, 12))


@pytest.mark.long("changes_by_an_older_release_turn_eviction_off")
def test_eviction_needs_the_new_level(folder, old):
    cluster = Cluster(folder, 1, 1, holdfastd=old)
    try:
        cluster.s3().create_bucket(Bucket="cache")
        evict(cluster, "cache", "1G", fails=True)
        cluster.fault("stop-node", 1)
        restart(cluster, 1, NEW, stop=False)
        cluster.wait_healthy()
        assert "level" in evict(cluster, "cache", "1G", fails=True)
        assert usage(cluster, "cache")["quota_bytes"] is None
    finally:
        cluster.down()
