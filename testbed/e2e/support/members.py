"""Waits until replaced drives have joined the cluster."""

from pathlib import Path
from typing import Any

from harness import Cluster, until


def drives(cluster: Cluster, node: int = 1) -> dict[str, dict[str, Any]]:
    """What a node says of each drive, by its path."""
    return {row["path"]: row for row in cluster.ask("drive", "list", node=node)}


def wait_taken_in(cluster: Cluster, gone: dict[Path, str]) -> None:
    """Until each path of `gone` has another identity than it names, and every drive is healthy."""

    def taken_in() -> bool:
        now = drives(cluster)
        fresh = all(str(path) in now and now[str(path)]["drive"] != old for path, old in gone.items())
        return fresh and all(row["state"] == "healthy" for row in now.values())

    until("new drives should be taken in", taken_in, details=lambda: drives(cluster))
