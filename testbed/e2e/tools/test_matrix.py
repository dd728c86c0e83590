"""`testbed matrix` as its users run it: clusters without TLS and with it, two load machines, a plan in a file."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from harness import BIN, ROOT, Cluster, costly, free_port, is_taken, run, shared, until
from support.metrics import samples, scrape

SECRET = "0123456789abcdef0123456789abcdef"


@pytest.fixture(scope="module")
def clusters(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Cluster]]:
    folder = tmp_path_factory.mktemp("matrix")
    started = [Cluster(folder / "plain", 1, 4), Cluster(folder / "tls", 1, 4, tls=True)]
    yield started
    for cluster in started:
        cluster.down()


@pytest.fixture
def load_machines(tmp_path: Path) -> Iterator[list[str]]:
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(2)]
    env = os.environ | {"TESTBED_SECRET": SECRET}
    command = [str(BIN / "testbed"), "client", "--listen"]
    with (tmp_path / "clients.log").open("w") as log:
        started = [subprocess.Popen([*command, address], env=env, stdout=log, stderr=log) for address in addresses]
    until("they should listen", lambda: all(is_taken(int(address.split(":")[1])) for address in addresses))
    yield addresses
    for process in started:
        process.kill()
        process.wait()


def write_plan(folder: Path, cluster: Cluster, way: str, machines: list[str]) -> Path:
    """A plan for one cluster; the two have different keys."""
    facts = cluster.facts
    (folder / "user").write_text(facts["access_key"])
    (folder / "password").write_text(facts["secret_key"])
    ca = f'ca = "{facts["ca"]}"' if facts["ca"] else ""
    plan = folder / f"{way}.toml"
    plan.write_text(
        f"""
        objects = {{ "10KiB" = 50 }}
        concurrency = 4
        seconds = 1
        warm_up = 0
        put_space = "1MiB"
        [servers]
        {way} = "{",".join(cluster.endpoints)}"
        {ca}
        access_key = "file:user"
        secret_key = "file:password"
        [load]
        machines = "{",".join(machines)}"
        secret = "env:TESTBED_SECRET"
        """
    )
    return plan


@costly
def test_a_matrix_of_two_machines(clusters: list[Cluster], load_machines: list[str], tmp_path: Path) -> None:
    """Goal: plain and TLS end up in one report, and nothing stays on the servers. Method: first the cluster without
    TLS, then the one with it, which takes in the result of the first."""
    env = os.environ | {"TESTBED_SECRET": SECRET}
    both = ("plain", []), ("tls", ["--with", tmp_path / "plain.json"])
    for cluster, (way, earlier) in zip(clusters, both, strict=True):
        plan = write_plan(tmp_path, cluster, way, load_machines)
        done = run(BIN / "testbed", "matrix", plan, "--out", tmp_path / way, *earlier, "--json", env=env)
        assert cluster.s3().list_buckets()["Buckets"] == [], done.stderr
    matrix = json.loads(done.stdout)
    assert len(matrix["runs"]) == 12 and matrix == json.loads((tmp_path / "tls.json").read_text())
    for measured in matrix["runs"]:
        figures = measured["figures"]
        assert measured["failure"] is None and figures["errors"] == 0, measured
        assert len(figures["shares"]) == 2 and figures["requests"] > 0, measured
    page = (tmp_path / "tls.html").read_text()
    assert "All 12 runs succeeded" in page and "<script" not in page
    results = tmp_path / "plain.json", tmp_path / "tls.json"
    assert "GET 10 KiB, cold" in run(BIN / "testbed", "matrix", "--compare", *results).stdout


def test_the_small_matrix_takes_clusters(clusters: list[Cluster]) -> None:
    """Goal: the shipped plan measures clusters of `testbed up`. Method: a dry run with both."""
    dirs = [word for cluster in clusters for word in ("--dir", cluster.dir)]
    done = run(BIN / "testbed", "matrix", ROOT / "testbed/matrix/small.toml", *dirs, "--dry-run")
    assert len(done.stdout.splitlines()) == 36 and "DELETE 64 MiB, TLS" in done.stdout, done


@costly
def test_a_cached_get_is_served_from_the_read_cache_and_a_cold_get_is_not(tmp_path: Path) -> None:
    plan = tmp_path / "plan.toml"
    plan.write_text('objects = { "1MiB" = 4 }\nseconds = 1\nwarm_up = 0\nput_space = "8MiB"\nconcurrency = 2')
    with shared(2, 2, env={"HOLDFAST_READ_CACHE": "64MiB"}) as cluster:
        cluster.pause_reencoding()

        def measure(kind: str) -> tuple[dict[str, Any], float]:
            options = ["--dir", cluster.dir, "--only", kind, "--out", tmp_path / kind, "--json"]
            [measured] = json.loads(run(BIN / "testbed", "matrix", plan, *options).stdout)["runs"]
            metrics = [samples(scrape(cluster, node=node)[1]) for node in (1, 2)]
            return measured["figures"], sum(node["holdfast_read_cache_hit_bytes_total"] for node in metrics)

        cold, hit_bytes = measure("cold")
        assert cold["requests"] == 8 and hit_bytes == 0
        cached, hit_bytes = measure("cached")
        assert cached["requests"] >= 200 and hit_bytes >= cached["requests"] << 20
        assert cached["server_cpu_micros"] > 0


def test_faults_of_a_plan_are_named(clusters: list[Cluster], tmp_path: Path) -> None:
    """Goal: what cannot work ends at once and says why. Method: no load machine, a wrong key, a bucket of others."""
    cluster = clusters[0]
    env = os.environ | {"TESTBED_SECRET": SECRET}

    def refused(plan: Path) -> str:
        done = run(BIN / "testbed", "matrix", plan, "--out", tmp_path / "m", check=False, env=env)
        assert done.returncode == 1, done
        return done.stderr

    silent = f"127.0.0.1:{free_port()}"
    assert silent in refused(write_plan(tmp_path, cluster, "plain", [silent]))
    plan = write_plan(tmp_path, cluster, "plain", [])
    cluster.s3().create_bucket(Bucket="testbed-matrix")
    assert "no matrix made it" in refused(plan)
    cluster.s3().delete_bucket(Bucket="testbed-matrix")
    (tmp_path / "password").write_text("wrong-password")
    assert "SignatureDoesNotMatch" in refused(plan)
