"""The long acceptance run, by hand: `python testbed/e2e/acceptance.py [--small N] [--rounds N]`.

On a 4 x 4 cluster: 20,000 objects of 10 KiB, 200 of 8 MiB, 40 of 64 MiB (half of them multipart), odd keys; read back
by sha256 from every node and listed whole from every node. Then: a node dies and comes back while clients write; an
index is deleted under a stopped node; kill -9 of every daemon under load, twenty times. Prints one line a step and ends
with what it counted.
"""

import argparse
import concurrent.futures
import io
import random
import shutil
import tempfile
import time
from pathlib import Path

from boto3.s3.transfer import TransferConfig
from harness import Cluster
from objects import Writers, digest, listed
from support.awkward_keys import KEYS

arguments = argparse.ArgumentParser()
arguments.add_argument("--small", type=int, default=20_000)
arguments.add_argument("--middle", type=int, default=200)
arguments.add_argument("--large", type=int, default=40)
arguments.add_argument("--rounds", type=int, default=20)
arguments.add_argument("--workers", type=int, default=12)
args = arguments.parse_args()
MULTIPART = TransferConfig(multipart_threshold=8 << 20, multipart_chunksize=8 << 20, max_concurrency=4)
SINGLE = TransferConfig(multipart_threshold=1 << 30)


def body_of(key, size):
    """Content that belongs to the key, so that nothing needs to be kept."""
    return random.Random(key).randbytes(size)


def say(text):
    print(f"{time.monotonic() - began:7.1f} s  {text}", flush=True)


def each(work, items):
    with concurrent.futures.ThreadPoolExecutor(args.workers) as pool:
        return list(pool.map(work, items))


def assert_whole(s3, objects):
    """Keys and sizes are read back by sha256."""

    def is_wrong(key):
        return digest(s3.get_object(Bucket="whole", Key=key)["Body"].read()) != digest(body_of(key, objects[key]))

    wrong = [key for key, bad in zip(objects, each(is_wrong, objects), strict=True) if bad]
    assert not wrong, wrong[:5]


def fill_and_read(cluster):
    clients = [cluster.s3(node) for node in (1, 2, 3, 4)]
    clients[0].create_bucket(Bucket="whole")
    small = {f"small/{n % 97:02}/{n:06}": 10 << 10 for n in range(args.small)} | dict.fromkeys(KEYS, 10 << 10)
    middle = {f"middle/{n:04}": 8 << 20 for n in range(args.middle)}
    large = {f"large/{n:03}": 64 << 20 for n in range(args.large)}

    def pick(key):
        return clients[hash(key) % 4]

    for sizes in (small, middle):
        each(lambda k, sizes=sizes: pick(k).put_object(Bucket="whole", Key=k, Body=body_of(k, sizes[k])), sizes)
    for number, key in enumerate(large):
        how = MULTIPART if number % 2 else SINGLE
        pick(key).upload_fileobj(io.BytesIO(body_of(key, large[key])), "whole", key, Config=how)
    say(f"written: {len(small)} of 10 KiB, {len(middle)} of 8 MiB, {len(large)} of 64 MiB")
    every = small | middle | large
    for node, s3 in enumerate(clients, 1):
        assert_whole(s3, every)
        assert listed(s3, "whole") == sorted(every, key=str.encode), node
        say(f"node {node}: {len(every)} read back by sha256 and listed whole")
    return every


def node_dies(cluster):
    cluster.s3(1).create_bucket(Bucket="dying")
    with Writers(cluster, "dying", nodes=(1, 2, 3, 4), attempts=9) as writers:
        time.sleep(3)
        cluster.fault("kill-node", 4)
        time.sleep(8)
        cluster.fault("start-node", 4)
        time.sleep(3)
    others = [e for e in writers.errors if "EndpointConnectionError" not in e and "ConnectionClosed" not in e]
    assert not others, others[:5]
    for node in (1, 4):
        writers.assert_kept(node)
    count = len(writers.acknowledged)
    say(f"a node died and came back: {count} acknowledged, none lost, no error but those of its own clients")


def index_deleted(cluster, every):
    cluster.fault("stop-node", 2)
    shutil.rmtree(cluster.drive(2, 1) / "index")
    cluster.fault("start-node", 2)
    s3, sample = cluster.s3(2), random.Random(1).sample(sorted(every), min(500, len(every)))
    assert_whole(s3, {key: every[key] for key in sample})
    assert len(listed(s3, "whole")) == len(every)
    say(f"an index deleted under a stopped node: {len(sample)} objects read back through it, all {len(every)} listed")


def kill_nine(cluster):
    cluster.s3(1).create_bucket(Bucket="nine")
    writers = Writers(cluster, "nine", nodes=(1, 2, 3, 4))
    for _ in range(args.rounds):
        with writers:
            time.sleep(2)
            each(lambda n: cluster.fault("kill-node", n), (1, 2, 3, 4))
        each(lambda n: cluster.fault("start-node", n), (1, 2, 3, 4))
    for node in (1, 2, 3, 4):
        writers.assert_kept(node)
    say(f"kill -9 of all daemons, {args.rounds} times: {len(writers.acknowledged)} acknowledged, none lost")


began = time.monotonic()
folder = Path(tempfile.mkdtemp(prefix="holdfast-acceptance-"))
cluster = Cluster(folder, 4, 4)
try:
    every = fill_and_read(cluster)
    node_dies(cluster)
    index_deleted(cluster, every)
    kill_nine(cluster)
    say("accepted")
finally:
    cluster.down()
    shutil.rmtree(folder, ignore_errors=True)
