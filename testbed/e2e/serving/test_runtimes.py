"""Nodes with several tokio runtimes, as on large machines."""

from pathlib import Path

import pytest
from harness import shared


def cpu_nanos_by_runtime(cluster, node):
    used = {}
    for task in Path(f"/proc/{cluster.facts['nodes'][node - 1]['pid']}/task").iterdir():
        try:
            name, nanos = (task / "comm").read_text().strip(), int((task / "schedstat").read_text().split()[0])
        except OSError:
            continue
        if name.startswith("hf-runtime-"):
            used[name] = used.get(name, 0) + nanos
    return used


@pytest.mark.parametrize("tls", [False, True])
def test_all_runtimes_serve_requests_and_reconnect_to_a_restarted_peer(tls):
    with shared(2, 2, tls=tls, env={"HOLDFAST_RUNTIMES": "3"}) as cluster:
        before = cpu_nanos_by_runtime(cluster, 1)
        cluster.bench("put", "--objects", 600, "--concurrency", 24)
        cluster.bench("get", "--size", "2MiB", "--objects", 24, "--concurrency", 24)
        used = [nanos - before[name] for name, nanos in cpu_nanos_by_runtime(cluster, 1).items()]
        assert len(used) == 3 and min(used) > sum(used) / 20, used

        cluster.fault("stop-node", 2)
        assert "stopped" in cluster.log(2) and "did not finish" not in cluster.log(2)
        cluster.fault("start-node", 2)
        cluster.wait_healthy()
        assert cluster.bench("get", "--objects", 600, "--concurrency", 24)["objects_done"] == 600
        assert cluster.bench("get", "--size", "2MiB", "--objects", 24, "--concurrency", 24)["objects_done"] == 24
