"""Small machines that are asked for much, and small drives that behave as large ones."""

import concurrent.futures
import ctypes
import json
import os
import random
import re
import signal
import socket
import time
from pathlib import Path

import pytest
from harness import BIN, Cluster, client, costly, free_port, is_taken, run, until, wait_ready
from objects import digest, listed
from support.processes import status_field
from support.single_node import KEYS
from support.slow_clients import slow_uploads

PR_SET_THP_DISABLE = 41
HUGE_PAGE_SIZE = Path("/sys/kernel/mm/transparent_hugepage/hpage_pmd_size")


def peak_mib(pid):
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.search(r"VmHWM:\s+(\d+)", status)[1]) // 1024


@costly
def test_a_small_node_makes_large_bodies_wait(start, folder):
    """Goal: with far more requests than it takes on a node refuses none, answers small ones meanwhile, and stays small.
    Method: 256 MiB and twelve requests at a time, sixty uploads of 8 MiB that no client repeats."""
    keys, port = ("someuser", "somepassword"), free_port()
    env = {"HOLDFAST_ROOT_USER": keys[0], "HOLDFAST_ROOT_PASSWORD": keys[1]}
    # Huge pages, which CI goes without, count as on any node.
    sizes = {"HOLDFAST_MEMORY": "256MiB", "HOLDFAST_REQUESTS": "12", "MIMALLOC_ALLOW_THP": "1"}
    node = start("--address", f"127.0.0.1:{port}", "--allow-root-disk", folder / "drive", env=env | sizes)
    wait_ready(node, port)
    s3 = client(f"http://127.0.0.1:{port}", *keys)
    s3.create_bucket(Bucket="bkt")
    ask = (BIN / "adminctl", "--endpoint", f"http://127.0.0.1:{port}", "--json", "cluster", "sizes")
    reported = json.loads(run(*ask, env=os.environ | env).stdout)[0]
    assert (reported["memory_of"], reported["memory_bytes"], reported["requests"]) == ("setting", 256 << 20, 12), (
        reported
    )
    body, slowest = random.Random(1).randbytes(8 << 20), 0
    with concurrent.futures.ThreadPoolExecutor(60) as pool:
        puts = [pool.submit(s3.put_object, Bucket="bkt", Key=f"k{n}", Body=body) for n in range(60)]
        while not all(put.done() for put in puts):
            began = time.monotonic()
            s3.put_object(Bucket="bkt", Key="small", Body=b"x")
            s3.head_object(Bucket="bkt", Key="small")
            slowest = max(slowest, time.monotonic() - began)
            time.sleep(0.2)
        for put in puts:
            put.result()
        got = pool.map(lambda n: digest(s3.get_object(Bucket="bkt", Key=f"k{n}")["Body"].read()), range(60))
        assert set(got) == {digest(body)}
    peak = peak_mib(node.process.pid)
    print(f"peak {peak} MiB, a small PUT and a HEAD took {slowest:.2f} s at most")
    # A request that waits for its turn for 50 s is refused.
    assert peak < 500 and slowest < 45, (peak, slowest)


def test_a_small_node_uses_no_huge_pages_and_returns_memory_after_a_load(start, folder, monkeypatch):
    monkeypatch.delenv("MIMALLOC_ALLOW_THP", raising=False)
    port = free_port()
    env = {"HOLDFAST_ROOT_USER": "someuser", "HOLDFAST_ROOT_PASSWORD": "somepassword"}
    env |= {"HOLDFAST_MEMORY": "1GiB", "MIMALLOC_PURGE_DELAY": "3000"}
    node = start("--address", f"127.0.0.1:{port}", "--allow-root-disk", folder / "drive", env=env)
    wait_ready(node, port)
    assert status_field(node.process.pid, "THP_enabled") == 0
    s3 = client(f"http://127.0.0.1:{port}", "someuser", "somepassword")
    s3.create_bucket(Bucket="bkt")

    def used_mib():
        return status_field(node.process.pid, "RssAnon") // 1024

    idle = used_mib()
    with slow_uploads(s3, 200, 256 << 20, 900_000):
        until("the uploads should take memory", lambda: used_mib() > idle + 100, details=used_mib)
    until("the node should return it", lambda: used_mib() < idle + 40, seconds=40, details=lambda: (idle, used_mib()))


@costly
def test_small_drives_behave_as_large_ones(folder):
    """Goal: borders that drives of terabytes cross are crossed here: many volumes, log segments and runs, and a
    restart over all of it. Method: a node whose drives stand for ones a thousand times as large; objects that ride in
    the log, and large ones of which half go."""
    bodies = {"small": random.Random(1).randbytes(60_000), "large": random.Random(2).randbytes(6 << 20)}
    keys = [f"small/{n}" for n in range(2_000)] + [f"large/{n}" for n in range(40)]
    left = [key for key in keys if not (key.startswith("large") and int(key[6:]) % 2)]

    def put(key):
        s3.put_object(Bucket="bkt", Key=key, Body=bodies[key.split("/")[0]])

    def is_whole(key):
        return s3.get_object(Bucket="bkt", Key=key)["Body"].read() == bodies[key.split("/")[0]]

    cluster = Cluster(folder / "c", 1, 4, scale="1/1024")
    try:
        reported = cluster.ask("cluster", "sizes")[0]
        assert reported["scale"] == 1024 and len(reported["drives"]) == 4, reported
        drive = Path(reported["drives"][0]["path"])
        s3 = cluster.s3()
        s3.create_bucket(Bucket="bkt")
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(put, keys))
            files = {kind: len(list((drive / kind).iterdir())) for kind in ("log", "volumes", "runs")}
            print(files)
            assert files["log"] > 12 and files["volumes"] > 5 and files["runs"] > 0, files
            list(pool.map(lambda key: s3.delete_object(Bucket="bkt", Key=key), set(keys) - set(left)))
            cluster.fault("kill-node", 1)
            cluster.fault("start-node", 1)
            cluster.wait_healthy()
            assert listed(s3, "bkt") == sorted(left)
            assert all(pool.map(is_whole, random.Random(3).sample(left, 300)))
    finally:
        cluster.down()


@pytest.mark.skipif(os.geteuid() != 0 or not HUGE_PAGE_SIZE.exists(), reason="needs root, and a kernel with huge pages")
@pytest.mark.parametrize(("mebibytes", "is_enabled"), [(2, 1), (512, 0)])
def test_a_node_uses_huge_pages_only_if_they_are_small(start, folder, monkeypatch, mebibytes, is_enabled):
    """A kernel with pages of 64 KiB has huge pages of 512 MiB. The node sees that size in its own mount namespace."""
    if is_enabled and os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") < 4 << 30:
        pytest.skip("a small node uses no huge pages")
    monkeypatch.delenv("MIMALLOC_ALLOW_THP", raising=False)
    # A library with mimalloc may have turned them off for this process, and so for its children.
    assert ctypes.CDLL(None).prctl(PR_SET_THP_DISABLE, 0, 0, 0, 0) == 0
    (folder / "size").write_text(f"{mebibytes << 20}\n")
    mount = f'mount --bind size {HUGE_PAGE_SIZE} && exec "$@"'
    before = ("unshare", "--mount", "--propagation=private", "sh", "-c", mount, "sh")
    port = free_port()
    node = start("--address", f"127.0.0.1:{port}", "--allow-root-disk", folder / "drive", env=KEYS, before=before)
    wait_ready(node, port)
    assert status_field(node.process.pid, "THP_enabled") == is_enabled


@pytest.mark.skipif(int(Path("/proc/sys/net/core/somaxconn").read_text()) < 4096, reason="the kernel allows fewer")
def test_each_port_queues_a_burst_of_connections(start, folder):
    """The node is suspended, so it accepts none. A connection that does not fit into the queue times out."""
    ports = free_port(), free_port()
    addresses = f"--address=127.0.0.1:{ports[0]}", f"--console-address=127.0.0.1:{ports[1]}"
    node = start("server", *addresses, "--allow-root-disk", folder / "drive", env=KEYS)
    wait_ready(node, ports[0])
    until("the console should listen", lambda: is_taken(ports[1]))
    node.process.send_signal(signal.SIGSTOP)
    for port in ports:
        for _ in range(4096):
            # A connection stays in the queue after its client has closed it.
            socket.create_connection(("127.0.0.1", port), timeout=10).close()
