"""The alert rules and the dashboard's queries, evaluated by Prometheus's own test tool."""

import json
import shutil
from pathlib import Path

import pytest
from harness import ROOT, costly, run

RULES = ROOT / "packaging/prometheus/alerts.yaml"
CHART_JOB = "holdfast/default/store"
# Samples are one minute apart.
ALWAYS, VANISHES, FAILS = "1x30", "1x5 stale", "1x5 0x25"


@pytest.fixture
def check(tmp_path):
    """Asserts the result of a query after 30 minutes: a value for each set of labels."""
    places = (shutil.which("promtool"), ROOT / "target/ci-prometheus/usr/bin/promtool")
    promtool = next((place for place in places if place and Path(place).exists()), None)
    if not promtool:
        pytest.skip("promtool is not installed")

    def evaluate(series, query, expected, minutes=30):
        samples = [{"labels": labels, "value": value} for labels, value in expected.items()]
        test = {
            "interval": "1m",
            "input_series": [{"series": name, "values": values} for name, values in series.items()],
            "promql_expr_test": [{"expr": query, "eval_time": f"{minutes}m", "exp_samples": samples}],
        }
        file = tmp_path / "test.yaml"
        file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
        run(promtool, "test", "rules", file)

    return evaluate


def node(job, name, up=ALWAYS, metrics=ALWAYS):
    labels = f'{{job="{job}",instance="{name}"}}'
    series = {"up": up, "holdfast_build_info": metrics, "holdfast_ready": metrics}
    return {metric + labels: values for metric, values in series.items() if values}


def firing(alert):
    return f'count by (job) (ALERTS{{alertname="{alert}",alertstate="firing"}})'


# Another cluster that is healthy, and a target that is not Holdfast and is down.
OTHERS = node("holdfast/other", "o1") | {'up{job="holdfast-proxy",instance="p"}': "0x30"}


@pytest.mark.parametrize(
    ("job", "up", "metrics"),
    [
        ("holdfast", FAILS, VANISHES),
        (CHART_JOB, VANISHES, VANISHES),
        (CHART_JOB, "0x30", None),
        ("any-name", FAILS, VANISHES),
    ],
    ids=["nodes fail", "pods are deleted", "never started", "another job name"],
)
def test_a_cluster_that_is_down_raises_a_critical_alert(check, job, up, metrics):
    series = OTHERS | node(job, "n1", up, metrics) | node(job, "n2", up, metrics)
    check(series, firing("HoldfastClusterDown"), {f'{{job="{job}"}}': 1})


def test_having_no_targets_raises_an_alert(check):
    check({'up{job="web"}': ALWAYS}, firing("HoldfastClusterDown"), {"{}": 1})


@pytest.mark.parametrize("job", ["holdfast", CHART_JOB, "any-name"])
def test_one_node_down_raises_only_the_node_alert(check, job):
    series = OTHERS | node(job, "n1") | node(job, "n2", FAILS, VANISHES)
    query = 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
    check(series, query, {'{alertname="HoldfastNodeDown",instance="n2"}': 1})


def test_each_problem_that_needs_a_person_raises_one_alert_with_its_code(check):
    series = {}
    for instance, code, severity, remedy, values in (
        # The count passes to another node, which must not restart the alert's wait.
        ("n1", "two-primaries", "warning", "command", "1x24 stale"),
        ("n2", "two-primaries", "warning", "command", "_x24 1x6"),
        ("n2", "revocation-unconfirmed", "warning", "external", ALWAYS),
        ("n2", "write-lost", "critical", "command", ALWAYS),
        ("n2", "drive-rebuilding", "warning", "automatic", ALWAYS),
        ("n2", "setup-risk", "risk", "external", ALWAYS),
    ):
        labels = f'job="holdfast",instance="{instance}",code="{code}",severity="{severity}",remedy="{remedy}"'
        series[f"holdfast_problems{{{labels}}}"] = values
    query = 'count by (code, severity) (ALERTS{alertname="HoldfastProblem",alertstate="firing"})'
    expected = {"two-primaries": "warning", "revocation-unconfirmed": "warning", "write-lost": "critical"}
    check(series, query, {f'{{code="{code}",severity="{severity}"}}': 1 for code, severity in expected.items()})


def test_the_dashboard_counts_only_holdfast_nodes(check):
    panels = json.loads((ROOT / "packaging/grafana/holdfast.json").read_text())["panels"]
    [panel] = [panel for panel in panels if panel["title"] == "Nodes ready"]
    query = panel["targets"][0]["expr"].replace("$job", ".*")
    down = node(CHART_JOB, "n1", FAILS, VANISHES) | {'up{job="web"}': ALWAYS}
    check(down | node(CHART_JOB, "n2"), query, {"{}": 0.5})
    check(down, query, {"{}": 0})


@costly
@pytest.mark.parametrize(
    ("metric", "alert", "quiet", "alarming"),
    [
        ("tls_certificate_expiry_timestamp_seconds", "HoldfastCertificateExpiresSoon", 15 * 86400, 13 * 86400),
        ("tls_certificate_expiry_timestamp_seconds", "HoldfastCertificateExpiresNow", 3 * 86400, 86400),
        ("problems_known", "HoldfastProblemsUnknown", 1, 0),
        ("kms_keys_unavailable", "HoldfastEncryptionKeyUnavailable", 0, 1),
        ("kms_rewrap_pending", "HoldfastKeyRingNeedsRewrap", 0, 1),
        ("drive_free_inodes", "HoldfastDriveLowOnInodes", 5000, 0),
        ("cluster_usable_free_bytes", "HoldfastClusterAlmostFull", 20, 10),
        ("set_redundancy_reduced", "HoldfastRedundancyReduced", 0, 1),
        ("background_failing_seconds", "HoldfastWorkerFailing", 60, 900),
        ("background_waiting_seconds", "HoldfastWorkHeldUp", 900, 7200),
        ("background_panics_total", "HoldfastWorkerPanicked", 1, "0x20 1"),
        ("hub_tag_stale_seconds", "HoldfastHubTagStale", 900, 7200),
        ("cache_upstream_up", "HoldfastCacheCannotReachStore", 1, 0),
        ("cache_report_failed", "HoldfastCacheReportFailing", 0, 1),
        ("disk_cache_failed_pins", "HoldfastCachePinFailed", 0, 1),
        ("move_blockers", "HoldfastMoveBlocked", 0, 1),
        ("abandoned_upload_bytes", "HoldfastAbandonedUploads", 1, 6),
    ],
)
def test_upkeep_alerts_fire_beyond_their_thresholds(check, metric, alert, quiet, alarming):
    series = {}
    for job, value in (("quiet", quiet), ("alarming", alarming)):
        series[f'holdfast_{metric}{{job="{job}"}}'] = f"{value}x30"
        series[f'holdfast_cluster_usable_bytes{{job="{job}"}}'] = "100x30"
    check(series, firing(alert), {'{job="alarming"}': 1})


def test_a_cache_raises_an_alert_for_its_disk_but_not_for_being_gone(check):
    series = node("holdfast", "n1")
    for name, up, metrics, healthy in (("sick", ALWAYS, ALWAYS, "0x30"), ("gone", FAILS, VANISHES, VANISHES)):
        labels = f'{{job="holdfast-cache",instance="{name}"}}'
        values = {"up": up, "holdfast_cache_build_info": metrics, "holdfast_disk_cache_healthy": healthy}
        series |= {metric + labels: samples for metric, samples in values.items()}
    query = 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
    check(series, query, {'{alertname="HoldfastCacheDiskUnhealthy",instance="sick"}': 1})


def test_the_dashboard_counts_the_capacity_of_a_cluster_once(check):
    panels = json.loads((ROOT / "packaging/grafana/holdfast.json").read_text())["panels"]
    [panel] = [panel for panel in panels if panel["title"] == "Capacity used"]
    series = {}
    for job, instance, free in (("a", "n1", 50), ("a", "n2", 50), ("b", "n3", 0)):
        labels = f'{{job="{job}",instance="{instance}"}}'
        series["holdfast_cluster_usable_bytes" + labels] = "100x30"
        series["holdfast_cluster_usable_free_bytes" + labels] = f"{free}x30"
    check(series, panel["targets"][0]["expr"].replace("$job", ".*"), {"{}": 0.75})


def test_a_move_is_stalled_only_if_it_is_neither_moving_nor_paused(check):
    series = {}
    for job, moved, paused in (("moving", "0+1x30", 0), ("paused", "5x30", 1), ("stalled", "5x30", 0)):
        values = {"in_progress": ALWAYS, "moved_bytes": moved, "buckets_left": ALWAYS, "paused": f"{paused}x30"}
        series |= {f'holdfast_move_{name}{{job="{job}"}}': samples for name, samples in values.items()}
    check(series, firing("HoldfastMoveStalled"), {'{job="stalled"}': 1})


@pytest.mark.parametrize(
    ("up", "age", "expected"), [(ALWAYS, "30x30", {}), (FAILS, "0+60x30", {'{job="holdfast"}': 1})]
)
def test_a_failing_target_and_its_backlog_raise_alerts(check, up, age, expected):
    labels = '{job="holdfast",instance="n1",target="jobs:webhook"}'
    series = {f"holdfast_events_target_up{labels}": up, f"holdfast_events_oldest_seconds{labels}": age}
    for alert in ("HoldfastEventTargetFailing", "HoldfastEventsWaiting"):
        check(series, firing(alert), expected)


@pytest.mark.parametrize(
    ("lag", "known", "expected"), [("30x90", "0x20 1x70", {}), ("0+60x90", "0x90", {'{job="holdfast"}': 1})]
)
def test_an_old_or_unknown_recovery_point_raises_an_alert(check, lag, known, expected):
    labels = '{job="holdfast",instance="n1",destination="0123"}'
    check({f"holdfast_replication_lag_seconds{labels}": lag}, firing("HoldfastReplicationBehind"), expected)
    series = {f"holdfast_replication_recovery_point_known{labels}": known}
    check(series, firing("HoldfastRecoveryPointUnknown"), expected, minutes=70)
