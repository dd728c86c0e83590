"""Corrupts every shard of the objects that contain a marker."""

import mmap
from pathlib import Path

DOOMED = b"these bytes will rot"


def corrupt_doomed_shards(drive: Path) -> None:
    for path in drive.rglob("*"):
        if path.is_file() and path.stat().st_size:
            with path.open("r+b") as file, mmap.mmap(file.fileno(), min(path.stat().st_size, 64 << 20)) as data:
                at = 0
                while (at := data.find(DOOMED, at)) >= 0:
                    data[at] ^= 1
