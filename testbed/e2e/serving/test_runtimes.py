"""Nodes with several tokio runtimes, as on large machines."""

import os
from collections import Counter
from pathlib import Path

import pytest
from harness import costly, shared, until
from support.pools import operator


def cpu_nanos_by_thread(cluster, node):
    """The keys are a runtime's name and a thread's ID."""
    used = Counter()
    for task in Path(f"/proc/{cluster.facts['nodes'][node - 1]['pid']}/task").iterdir():
        try:
            name, nanos = (task / "comm").read_text().strip(), int((task / "schedstat").read_text().split()[0])
        except OSError:
            continue
        if name.startswith("hf-runtime-"):
            used[name, task.name] = nanos
    return used


def by_runtime(threads):
    return sum((Counter({name: nanos}) for (name, _), nanos in threads.items()), Counter())


@costly
@pytest.mark.parametrize("tls", [False, True])
def test_all_runtimes_serve_requests_and_reconnect_to_a_restarted_peer(tls):
    with shared(2, 2, tls=tls, env={"HOLDFAST_RUNTIMES": "3"}) as cluster:
        before = cpu_nanos_by_thread(cluster, 1)
        cluster.bench("put", "--objects", 600, "--concurrency", 24)
        cluster.bench("get", "--size", "2MiB", "--objects", 24, "--concurrency", 24)
        used = list(by_runtime(cpu_nanos_by_thread(cluster, 1) - before).values())
        assert len(used) == 3 and min(used) > sum(used) / 20, used

        cluster.fault("stop-node", 2)
        assert "stopped" in cluster.log(2) and "did not finish" not in cluster.log(2)
        cluster.fault("start-node", 2)
        cluster.wait_healthy()
        assert cluster.bench("get", "--objects", 600, "--concurrency", 24)["objects_done"] == 600
        assert cluster.bench("get", "--size", "2MiB", "--objects", 24, "--concurrency", 24)["objects_done"] == 24


def assert_uses_all_runtimes(cluster, job):
    """The first runtime also has the work of an idle node, which grows with the job's duration. So the other seven
    are compared with each other, and must have more than a third of the CPU time together."""

    def measure():
        nodes = range(1, len(cluster.facts["nodes"]) + 1)
        return sum((cpu_nanos_by_thread(cluster, node) for node in nodes), Counter())

    before = measure()
    job()
    used = by_runtime(measure() - before)
    first = used.pop("hf-runtime-0")
    print(job.__name__, first, sorted(used.values()))
    assert len(used) == 7 and used.total() > first / 2, (first, used)
    assert min(used.values()) > used.total() / 7 / 5, used


@costly
def test_a_rebuild_and_a_move_use_all_runtimes():
    with shared(2, 2, env={"HOLDFAST_RUNTIMES": "8"}) as cluster:
        s3 = cluster.s3(1)
        s3.create_bucket(Bucket="data")
        body = os.urandom(4 << 20)
        for number in range(96):
            s3.put_object(Bucket="data", Key=str(number), Body=body)
        admin = operator(cluster)

        def rebuild():
            admin("drive", "replace", cluster.drive(1, 1), "--yes")
            until("the drive should be rebuilt", lambda: "a drive is rebuilt" in cluster.log(1))

        def move():
            admin("pool", "resume")
            admin.wait_for("retired", "active")

        assert_uses_all_runtimes(cluster, rebuild)
        cluster.wait_healthy()
        admin("pool", "pause")
        admin("pool", "add", *cluster.start_pool(2, 2), "--yes")
        admin("pool", "decommission", 0, "--yes")
        assert_uses_all_runtimes(cluster, move)
        assert s3.get_object(Bucket="data", Key="7")["Body"].read() == body
