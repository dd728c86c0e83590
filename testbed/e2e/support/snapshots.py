"""Takes and restores a snapshot of a cluster's first node."""

import shutil

from harness import Cluster, run


def take_snapshot(cluster: Cluster) -> None:
    cluster.fault("kill-node", 1)
    run("cp", "-a", "--sparse=always", cluster.facts["nodes"][0]["dir"], cluster.dir / "snapshot")
    cluster.start(1)


def restore_snapshot(cluster: Cluster) -> None:
    cluster.fault("kill-node", 1)
    node = cluster.facts["nodes"][0]["dir"]
    assert cluster.drive(1, 1).is_relative_to(node)
    shutil.rmtree(node)
    (cluster.dir / "snapshot").rename(node)
    cluster.watch_logs()
    cluster.start(1)
