"""The previous release, and rolling upgrades from it under load."""

import json
import os
import random
import threading
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest
from harness import BIN, Cluster, client, until

from support.replication import root_keys

NEW = BIN / "holdfastd"
# The highest cluster levels of this build, and of the release that .ci/build-last-release builds.
LEVEL = 8
RELEASED_LEVEL = 7
ADDS_A_LEVEL = RELEASED_LEVEL < LEVEL


@pytest.fixture
def old() -> Path:
    if "HOLDFAST_RELEASED_BIN" not in os.environ:
        pytest.skip("set HOLDFAST_RELEASED_BIN to a directory with the programs of the previous release")
    return Path(os.environ["HOLDFAST_RELEASED_BIN"]).resolve() / "holdfastd"


@pytest.fixture
def make(folder: Path) -> Iterator[Callable[..., Cluster]]:
    made = []

    def make_cluster(nodes: int, drives: int, **options: Any) -> Cluster:
        made.append(Cluster(folder / "cluster", nodes, drives, **options))
        return made[-1]

    yield make_cluster
    for cluster in made:
        cluster.down()


def mark(drive: Path | str) -> int:
    """The level in a drive's identity file."""
    return (Path(drive) / "identity").read_bytes()[7]


def marks(cluster: Cluster) -> list[int]:
    return [mark(drive) for node in cluster.facts["nodes"] for drive in node["drives"]]


def restart(cluster: Cluster, node: int, holdfastd: Path, stop: bool = True) -> None:
    if stop:
        cluster.wait_healthy()
        until(f"node {node} should be safe to stop", lambda: may_stop(cluster, node))
        cluster.fault("stop-node", node)
    (cluster.dir / "cluster.json").write_text(json.dumps(cluster.read_facts() | {"holdfastd": str(holdfastd)}))
    cluster.fault("start-node", node)


def may_stop(cluster: Cluster, node: int) -> bool:
    return cluster.adminctl("status", "stop", node=node, check=False).returncode == 0


class Load:
    """A client that writes and tags objects at one node and checks them at another."""

    STEPS_PER_PHASE = 6
    PAUSE_SECONDS = 0.05

    def __init__(self, cluster: Cluster, gateway_urls: Iterable[str] = ()) -> None:
        """Gateways are numbered after the nodes."""
        self.clients = [cluster.s3(node + 1) for node in range(len(cluster.endpoints))]
        self.clients += [client(url, *root_keys(cluster)) for url in gateway_urls]
        self.objects: dict[str, bytes] = {}
        self.failures: list[str] = []
        self.steps = 0
        self.avoided: int | None = None
        self.stopping = threading.Event()
        self.busy = threading.Lock()
        self.thread = threading.Thread(target=self.work, daemon=True)
        self.thread.start()

    def work(self) -> None:
        while not self.stopping.wait(self.PAUSE_SECONDS):
            with self.busy:
                writer, reader = random.sample([s3 for n, s3 in enumerate(self.clients, 1) if n != self.avoided], 2)
                try:
                    self.step(writer, reader)
                except Exception as error:
                    self.failures.append(repr(error))
                self.steps += 1

    def step(self, writer: Any, reader: Any) -> None:
        key, body = f"key-{len(self.objects)}", os.urandom(random.choice([10, 5_000, 600_000]))
        writer.put_object(Bucket="data", Key=key, Body=body, Tagging="from=load")
        self.objects[key] = body
        key = random.choice(list(self.objects))
        tags = [{"Key": "round", "Value": str(len(self.objects))}]
        writer.put_object_tagging(Bucket="data", Key=key, Tagging={"TagSet": tags})
        assert reader.get_object(Bucket="data", Key=key)["Body"].read() == self.objects[key], key
        assert reader.get_object_tagging(Bucket="data", Key=key)["TagSet"] == tags, key
        listed = reader.list_objects_v2(Bucket="data", Prefix=key)["Contents"][0]
        assert (listed["Key"], listed["Size"]) == (key, len(self.objects[key]))

    def avoid(self, node: int) -> None:
        """Takes a node out of the rotation as a load balancer would, after some more requests to all."""
        for avoided in (None, node):
            with self.busy:
                self.avoided, goal = avoided, self.steps + self.STEPS_PER_PHASE
            until("the load should go on", lambda: self.failures or self.steps >= goal)  # noqa: B023
        assert self.failures == [], "\n".join(self.failures)

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()
