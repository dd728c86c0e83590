"""Rot in the files of real drives, and the scrub that looks for it."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness import Cluster, until


def drive_of(cluster: Cluster, bucket: str, key: str, shard: int) -> tuple[Path, str]:
    """The folder of the drive that holds a shard, and in what kind of place."""
    found = cluster.ask("object", "locate", bucket, key)["shards"][shard]
    assert found["state"] == "present", found
    return Path(found["path"]), found["place"]


def places(drive: Path, sample: bytes) -> Iterator[tuple[Path, int]]:
    """Where bytes lie in the log segments and volumes of a drive."""
    for path in sorted(drive.glob("log/*.seg")) + sorted(drive.glob("volumes/*.vol")):
        for start, content in written(path):
            at = -1
            while (at := content.find(sample, at + 1)) >= 0:
                yield path, start + at


def written(path: Path) -> Iterator[tuple[int, bytes]]:
    """The pieces of a file that were written, and where each begins: most of a volume is reserved and no more."""
    with path.open("rb") as file:
        hole = 0
        while True:
            try:
                start = os.lseek(file.fileno(), hole, os.SEEK_DATA)
            except OSError:  # Nothing but a hole is left.
                return
            hole = os.lseek(file.fileno(), start, os.SEEK_HOLE)
            yield start, os.pread(file.fileno(), hole - start, start)


def flip(path: Path, at: int) -> None:
    """Changes a bit on the disk."""
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ 0x20]))
        file.flush()
        os.fsync(file.fileno())


def scrub_status(cluster: Cluster, node: int = 1) -> list[dict[str, Any]]:
    """A row for each drive of a cluster of 4 x 4."""
    rows = cluster.ask("scrub", "status", node=node)["drives"]
    assert len(rows) == 16 and not any(row["error"] for row in rows), rows
    return rows


def scrub_all(cluster: Cluster, node: int = 1) -> list[dict[str, Any]]:
    """Orders a pass through a node and waits for its end on every drive; what each says of it."""
    before = {row["drive"]: row["pass"] for row in scrub_status(cluster)}
    reported = cluster.adminctl("scrub", "start", node=node).stdout
    assert "sent to 16 of 16 drives" in reported, reported

    def done() -> list[dict[str, Any]]:
        last = [(row["drive"], row["last"]) for row in scrub_status(cluster, node=3)]
        return [one for drive, one in last if one and one["pass"] == before[drive] + 1]

    until("each drive should end its pass", lambda: len(done()) == 16, details=lambda: scrub_status(cluster))
    return done()
