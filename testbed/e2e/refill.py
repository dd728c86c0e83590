"""A drive that is filled again and again, by hand and as root: `python testbed/e2e/refill.py [--gigabytes N]`.

One drive at scale 1/1024 on an XFS of its own is filled to 95 % with objects of 4 KB to 32 MB. Half of them are deleted
and it is filled again, three times. It prints the rate of each filling. At the end,
95 % of the space has to come back.
"""

import argparse
import concurrent.futures
import itertools
import os
import random
import shutil
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError
from containers import own_mounts
from harness import Daemon, client, free_port, run, until, wait_ready

# Of objects, by their numbers.
Sizes = dict[int, int]

KEYS = ("someuser", "somepassword")
SIZE_MAX = 32_000_000
CONTENT = os.urandom(SIZE_MAX + 1_000_000)
chance, numbers = random.Random(1), itertools.count()


def body_of(number: int, size: int) -> bytes:
    at = number % 1_000_000
    return CONTENT[at : at + size]


def each(work: Callable[[int], Any], items: Iterable[int]) -> list[Any]:
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        return list(pool.map(work, items))


def fill(s3: Any, live: Sizes, full: int) -> float:
    """Adds objects until `live` has so many bytes; megabytes a second."""
    new, left = {}, full - sum(live.values())
    while left > 0:
        new[next(numbers)] = size = min(int(4_000 * (SIZE_MAX / 4_000) ** chance.random()), left)
        left -= size

    def is_taken(number: int) -> Any:
        try:
            return s3.put_object(Bucket="refill", Key=str(number), Body=body_of(number, new[number]))
        except ClientError as refusal:
            # What was deleted may still be on its way back. The wait counts against the rate.
            assert "no space" in str(refusal), refusal
            return None

    began = time.monotonic()
    each(lambda number: until("an object should fit", lambda: is_taken(number)), new)
    live |= new
    return sum(new.values()) / 1e6 / (time.monotonic() - began)


def delete(s3: Any, live: Sizes, gone: list[int]) -> None:
    each(lambda number: s3.delete_object(Bucket="refill", Key=str(number)), gone)
    for number in gone:
        del live[number]


def rounds(s3: Any, drive: Path, full: int) -> None:
    def is_whole(number: int) -> bool:
        return s3.get_object(Bucket="refill", Key=str(number))["Body"].read() == body_of(number, live[number])

    s3.create_bucket(Bucket="refill")
    live, rates, empty = {}, [], shutil.disk_usage(drive).used
    for _ in range(4):
        delete(s3, live, chance.sample(sorted(live), len(live) // 2))
        rates.append(fill(s3, live, full))
        print(f"{len(live)} objects, {sum(live.values()) / 1e9:.2f} GB, at {rates[-1]:.0f} MB/s", flush=True)
    assert all(each(is_whole, chance.sample(sorted(live), len(live) // 10)))
    delete(s3, live, sorted(live))

    def taken() -> int:
        return shutil.disk_usage(drive).used - empty

    until("the file system should have its space again", lambda: taken() < full // 20, 600, details=taken)
    print(f"{taken() / 1e6:.0f} MB more are taken than at first")
    print(f"the slowest filling had {min(rates) / rates[0]:.2f} of the first one's rate")


arguments = argparse.ArgumentParser()
arguments.add_argument("--gigabytes", type=int, default=15)
args = arguments.parse_args()
with tempfile.TemporaryDirectory(prefix="holdfast-refill-") as name, own_mounts():
    image, drive, port = Path(name) / "image", Path(name) / "drive", free_port()
    # Written in full: the first filling would pay for the holes of the image.
    run("dd", "if=/dev/zero", f"of={image}", "bs=8000KiB", f"count={args.gigabytes * 122}", "oflag=direct", timeout=900)
    run("mkfs.xfs", "-q", "-K", image)
    drive.mkdir()
    run("mount", "-o", "loop", image, drive)
    full = shutil.disk_usage(drive).free * 95 // 100
    env = {"HOLDFAST_ROOT_USER": KEYS[0], "HOLDFAST_ROOT_PASSWORD": KEYS[1], "HOLDFAST_SCALE": "1/1024"}
    node = Daemon(Path(name), "--address", f"127.0.0.1:{port}", drive, env=env)
    try:
        wait_ready(node, port)
        rounds(client(f"http://127.0.0.1:{port}", *KEYS), drive, full)
    finally:
        node.stop()
        run("umount", drive)
