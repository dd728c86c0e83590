"""What Prometheus reads: every node by our names, and the cluster by MinIO's; who may; and that the dashboard, the
alert rules and the documents speak of what is there."""

import re
import time

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import ROOT, shared, until
from support.metrics import documented, samples, scrape, token

# What MinIO's dashboards of cluster, nodes and buckets ask for, but for what docs/metrics.md leaves out.
ASKED = """
cluster_bucket_total cluster_capacity_usable_free_bytes cluster_capacity_usable_total_bytes cluster_drive_offline_total
cluster_drive_online_total cluster_health_erasure_set_healing_drives cluster_health_erasure_set_online_drives
cluster_health_erasure_set_read_quorum cluster_health_erasure_set_status cluster_health_erasure_set_write_quorum
cluster_health_status cluster_nodes_online_total cluster_objects_size_distribution cluster_usage_object_total
cluster_usage_total_bytes heal_time_last_activity_nano_seconds inter_node_traffic_received_bytes
inter_node_traffic_sent_bytes node_file_descriptor_open_total node_io_rchar_bytes node_io_wchar_bytes
node_process_cpu_total_seconds node_process_resident_memory_bytes node_process_starttime_seconds
node_syscall_read_total node_syscall_write_total s3_requests_4xx_errors_total s3_requests_5xx_errors_total
s3_requests_total s3_traffic_received_bytes s3_traffic_sent_bytes usage_last_activity_nano_seconds
bucket_objects_size_distribution bucket_objects_version_distribution bucket_requests_4xx_errors_total
bucket_requests_inflight_total bucket_requests_total bucket_requests_ttfb_seconds_distribution
bucket_traffic_received_bytes bucket_traffic_sent_bytes bucket_usage_deletemarker_total bucket_usage_object_total
bucket_usage_total_bytes bucket_usage_version_total node_drive_errors_availability node_drive_errors_timeout
node_drive_free_bytes node_drive_free_inodes node_drive_io_waiting node_drive_latency_us node_drive_offline_total
node_drive_online_total node_drive_total node_drive_total_bytes node_drive_used_bytes
""".split()  # noqa: SIM905


@pytest.fixture(scope="module")
def measured():
    """Two nodes that were asked for something."""
    with shared(2, 2) as made:
        s3 = made.s3(1)
        s3.create_bucket(Bucket="figures")
        for n in range(10):
            s3.put_object(Bucket="figures", Key=f"k{n}", Body=b"x" * 1000)
        s3.get_object(Bucket="figures", Key="k1")["Body"].read()
        with pytest.raises(s3.exceptions.NoSuchKey):
            s3.get_object(Bucket="figures", Key="none")
        yield made


def names(text):
    return set(re.findall(r"^# TYPE (\w+)", text, re.MULTILINE))


def test_requests_are_counted_where_they_were_answered(measured):
    """Counts, bytes and times of ten uploads; the cluster's answer has them from the node that did not answer them."""
    measured.wait_healthy()
    own = samples(scrape(measured)[1])
    put = 'operation="PutObject"'
    assert own[f'holdfast_s3_requests_total{{{put},outcome="success"}}'] == 10
    assert own['holdfast_s3_requests_total{operation="GetObject",outcome="client_error"}'] == 1
    assert own[f"holdfast_s3_received_bytes_total{{{put}}}"] >= 10_000
    assert own['holdfast_s3_sent_bytes_total{operation="GetObject"}'] >= 1000
    assert own[f'holdfast_s3_first_byte_seconds_bucket{{{put},le="+Inf"}}'] == 10
    uptime = time.time() - (measured.dir / "cluster.json").stat().st_mtime
    assert 0 < own[f"holdfast_s3_duration_seconds_sum{{{put}}}"] < uptime
    assert own["holdfast_ready"] == 1 and own["holdfast_quarantine_versions"] == 0
    assert own['holdfast_set_write_failures_left{pool="0",set="0"}'] == 1
    drives = [str(measured.drive(1, drive)) for drive in (1, 2)]
    for path in drives:
        assert own[f'holdfast_drive_state{{path="{path}",state="healthy"}}'] == 1
        assert own[f'holdfast_drive_call_seconds_count{{path="{path}"}}'] > 0
        assert (
            own[f'holdfast_drive_capacity_bytes{{path="{path}"}}']
            > own[f'holdfast_drive_used_bytes{{path="{path}"}}']
            > 0
        )
        assert own[f'holdfast_log_batches_total{{path="{path}"}}'] > 0
    other = measured.endpoints[1].removeprefix("http://")
    assert own[f'holdfast_peer_up{{peer="{other}"}}'] == 1
    assert own[f'holdfast_peer_sent_bytes_total{{peer="{other}"}}'] > 10_000
    here = measured.endpoints[0].removeprefix("http://")
    cluster = samples(scrape(measured, "/minio/v2/metrics/cluster", node=2)[1])
    assert cluster[f'minio_s3_requests_total{{server="{here}",api="putobject"}}'] == 10
    ttfb = f'minio_s3_requests_ttfb_seconds_distribution{{server="{here}",api="putobject",le="'
    bounds = [name.removeprefix(ttfb)[:-2] for name in cluster if name.startswith(ttfb)]
    assert bounds == ["0.050", "0.100", "0.250", "0.500", "1.000", "2.500", "5.000", "10.000", "+Inf"]
    for spelling in ("drive", "disk"):
        assert cluster[f'minio_cluster_{spelling}_online_total{{server="{other}"}}'] == 4
    assert cluster[f'minio_cluster_bucket_total{{server="{other}"}}'] == 1
    node = samples(scrape(measured, "/minio/v2/metrics/node")[1])
    for spelling in ("drive", "disk"):
        assert node[f'minio_node_{spelling}_free_bytes{{server="{here}",{spelling}="{drives[0]}"}}'] > 0


def test_who_may_read(measured):
    """Root, by a token or a signature. Everybody else is told how."""
    keys = measured.facts["access_key"], measured.facts["secret_key"]

    def signed(*keys):
        request = AWSRequest("GET", measured.endpoints[0] + "/_metrics")
        S3SigV4Auth(Credentials(*keys), "s3", "us-east-1").add_auth(request)
        return dict(request.headers)

    made = measured.adminctl("metrics", "token", "--days", 1).stdout.strip()
    for headers in (signed(*keys), {"Authorization": f"Bearer {made}"}, {"Authorization": f"bearer {token(measured)}"}):
        status, text = scrape(measured, **headers)
        assert (status, "holdfast_ready 1" in text) == (200, True), text
    refused = {
        "neither a token": {"Accept": "*/*"},
        "expired": {"Authorization": f"Bearer {token(measured, exp=int(time.time()))}"},
        "secret key of its access key": {"Authorization": f"Bearer {token(measured, sub='somebody')}"},
        "malformed": {"Authorization": "Bearer a.b"},
        "secret key": {"Authorization": f"Bearer {token(measured)[:-4]}AAAA"},
        "signature is not valid": signed(keys[0], "wrong-secret"),
    }
    for why, headers in refused.items():
        for path in ("/_metrics", "/minio/v2/metrics/cluster", "/minio/v2/metrics/bucket"):
            status, text = scrape(measured, path, **headers)
            may_be_public = not path.endswith("bucket")
            assert (status, why in text, "HOLDFAST_METRICS=public" in text) == (403, True, may_be_public), text
            assert "holdfast_" not in text and keys[1] not in text


def test_what_is_written_of_metrics_is_there(measured):
    """Every name in the output is documented; dashboard, alert rules and documents name no other."""
    own = names(scrape(measured)[1])
    minio = set()
    for page in ("cluster", "node", "bucket"):
        minio |= names(scrape(measured, f"/minio/v2/metrics/{page}")[1])
    assert {f"minio_{name}" for name in ASKED} <= minio, sorted({f"minio_{name}" for name in ASKED} - minio)
    assert sorted(documented("holdfast_")) == sorted(own)
    # test_cache_proxy.py compares this table with a cache's metrics.
    own |= set(documented("holdfast_cache_"))
    written = [ROOT / "packaging/grafana/holdfast.json", *(ROOT / "packaging/prometheus").iterdir()]
    for file in [*written, *(ROOT / "docs").glob("*.md")]:
        # A log filter names a crate, not a metric.
        text = re.sub(r"--log \S+", "", file.read_text())
        named = set(re.findall(r"\b(?:holdfast|minio)_[a-z0-9_]*[a-z0-9]\b", text))
        named = {re.sub(r"_(bucket|sum|count)$", "", name) if name not in minio else name for name in named}
        unknown = {name for name in named - own - minio if not name.startswith(("holdfast_engine", "minio_data"))}
        assert not unknown, f"{file.name}: {unknown}"
        assert file not in written[:1] or len(named) > 20


def test_a_node_that_is_away(measured):
    """A scrape does not wait for it, and says so."""
    measured.fault("stop-node", 2)
    gone = measured.endpoints[1].removeprefix("http://")
    until("the peer is away", lambda: samples(scrape(measured)[1])[f'holdfast_peer_up{{peer="{gone}"}}'] == 0)
    left = 'holdfast_set_write_failures_left{pool="0",set="0"}'
    until("writes have stopped", lambda: samples(scrape(measured)[1])[left] == -1)
    # The ten objects, and the record of their bucket.
    assert samples(scrape(measured)[1])['holdfast_set_versions_at_risk{pool="0",set="0"}'] >= 10
    began = time.monotonic()
    cluster = samples(scrape(measured, "/minio/prometheus/metrics")[1])
    assert time.monotonic() - began < 10, "Prometheus gives up"
    here = measured.endpoints[0].removeprefix("http://")
    assert cluster[f'minio_cluster_nodes_offline_total{{server="{here}"}}'] == 1
    assert cluster[f'minio_cluster_health_status{{server="{here}"}}'] == 0


def seconds_since_healing(cluster):
    found = samples(scrape(cluster, "/minio/v2/metrics/cluster")[1]).items()
    return [value / 1e9 for name, value in found if name.startswith("minio_heal_time_last_activity_nano_seconds")]


def test_a_node_that_never_healed_reports_no_healing():
    with shared(1, 1) as made:
        made.s3(1).create_bucket(Bucket="intact")
        made.s3(1).put_object(Bucket="intact", Key="k", Body=b"x" * 300_000)
        assert seconds_since_healing(made) == []


def test_the_last_healing_is_told():
    """A node misses an upload and comes back: some node heals that, and says for how long nothing was to be healed."""
    with shared(4, 1) as made:
        made.s3(1).create_bucket(Bucket="healed")
        made.fault("stop-node", 4)
        made.s3(1).put_object(Bucket="healed", Key="k", Body=b"x" * 300_000)
        restarted = time.monotonic()
        made.fault("start-node", 4)

        # A new cluster may have healed its own records before.
        def has_healed_since_restart():
            elapsed = time.monotonic() - restarted
            return any(0 <= age < elapsed for age in seconds_since_healing(made))

        until("a node should have healed the upload", has_healed_since_restart)
