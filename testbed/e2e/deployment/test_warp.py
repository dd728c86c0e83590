"""The benchmark with `warp` in docs/deploy.md, as it is written, on two machines that its earlier steps set up."""

import itertools
import json
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import daemon_logs
import pytest
from rack import TOOLS, Rack, disks, rack
from support.deploy_steps import read_step, type_in
from support.packages import build, need

WARP = os.environ.get("HOLDFAST_WARP") or shutil.which("warp")
NODES = (1, 2)
DISK_BYTES = 4_000_000_000
VALUES = {
    "{1..8}": "{1..2}",
    "{1...8}": "{1...2}",
    "storage-node3": "storage-node1",
    "15.36TB": "4GB",
    "--concurrent=100": "--concurrent=1",
    "--duration=5m": "--duration=2s",
    "--objects=125000": "--objects=4",
    # `warp delete` needs four batches of objects, and a batch has 100 by default.
    "{delete,list}": "{'delete --batch=1',list}",
}
SIZES = {"10KiB": 10 << 10, "8MiB": 8 << 20, "64MiB": 64 << 20}
OPERATIONS = ("put", "get", "stat", "delete", "list")


@pytest.fixture
def machines(folder: Path) -> Iterator[Rack]:
    """The cluster after step 6, with `warp` on every machine."""
    if not WARP:
        pytest.skip("warp is not installed: set HOLDFAST_WARP to its path")
    need(*TOOLS)
    build("deb", folder)
    with rack() as made, disks(made, 2 * len(NODES), DISK_BYTES) as devices:
        made.install(as_if=("chrony", "smartmontools", "iputils-ping"))
        for node in NODES:
            made.add_node(node, {"nvme1n1": devices.pop(), "nvme2n1": devices.pop()})
        made.boot(*NODES)
        shutil.copy(*folder.glob("holdfast_*.deb"), made.desk / "root")
        shutil.copy(WARP, made.desk / "usr/local/bin/warp")
        names, install, (_, prepare, _), secrets, (start, log_in, _, first_object) = (
            read_step(number, VALUES) for number in (1, 2, 3, 5, 6)
        )
        for block in (*names, *install, prepare, *secrets, start, log_in, first_object):
            type_in(made, block)
        for node in NODES:
            type_in(made, f"scp /usr/local/bin/warp storage-node{node}:/usr/local/bin/warp")
        yield made
        daemon_logs.add("journals", made.typed("all journalctl -u holdfast -o cat")[1])


def check_run(machines: Rack, operation: str, size: str, is_tls: bool) -> None:
    name = f"{operation}-{size}{'--tls' * is_tls}"
    output = type_in(machines, f"warp analyze --json {name}.json.zst")
    result = json.loads(output[output.index("{") :])["by_op_type"][operation.upper()]
    print(name, {field: result[field] for field in ("total_requests", "total_objects", "total_errors")})
    assert result["total_errors"] == 0 and result["total_requests"] >= len(NODES), name
    assert len(result["clients"]) == len(NODES), name
    assert {host.partition(":")[0] for host in result["hosts"]} == {"https" if is_tls else "http"}, name
    if operation in ("put", "get"):
        assert result["total_bytes"] == result["total_requests"] * SIZES[size], name


@pytest.mark.long("CI runs the benchmark matrix of `testbed`")
@pytest.mark.timeout(2400)
def test_every_warp_run_does_work_without_errors_with_and_without_tls(machines: Rack) -> None:
    define_without_tls = read_step(7, VALUES)[0]
    measure, clean_up = read_step(8, VALUES)
    print(type_in(machines, define_without_tls + measure, seconds=1800))
    for run in itertools.product(OPERATIONS, SIZES, (True, False)):
        check_run(machines, *run)
    assert "4 of 4 drives serving" in type_in(machines, "adminctl cluster info")
    type_in(machines, clean_up)
    buckets = type_in(machines, "s3 $HOLDFAST_ENDPOINT/")
    assert "<Name>first</Name>" in buckets and "warp" not in buckets + type_in(machines, "adminctl user list")
