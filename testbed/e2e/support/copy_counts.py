"""Counts the bytes that nodes copy and zero in user space for each byte that they serve. Unlike CPU time, the counts
do not depend on how busy the machine is."""

import bisect
import re
import struct
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import NamedTuple

from harness import BIN, Cluster, run, shared

from support.preloads import compile_library
from support.units import MIB

# `struct site` of copy_counts.c
SITE = struct.Struct("=3Q29q")
# Frames that say nothing about why bytes were copied.
PLUMBING = re.compile(r"<?&?(mut )?(core|alloc|std|bytes|[A-Z])\b|_?mi_|__r")
CALLERS_SHOWN = 4

# A kind, "copied" or "zeroed", and a call stack. The stack of the totals is empty.
Site = tuple[str, tuple[int, ...]]


class Copies(NamedTuple):
    """Bytes for each byte served."""

    copied: float
    zeroed: float
    # The largest first. Empty unless the cluster records callers.
    callers: list[tuple[str, float]]


class CountedCluster(NamedTuple):
    cluster: Cluster
    counts: Path

    def measure(self, operation: str, objects: int, size_mib: int, *options: object) -> Copies:
        """Runs `testbed bench` once over the objects. A GET must follow a PUT of the same objects."""
        before = self.read_sites()
        report = self.cluster.bench(operation, "--size", f"{size_mib}MiB", "--objects", objects, *options)
        assert (report["objects_done"], report["errors"]) == (objects, 0), report
        grown = self.read_sites() - before
        served = objects * size_mib * MIB
        callers: Counter[str] = Counter()
        for (kind, frames), count in grown.items():
            if frames:
                callers[f"{kind} by {describe_stack(frames)}"] += count
        shares = [(caller, count / served) for caller, count in callers.most_common()]
        return Copies(grown["copied", ()] / served, grown["zeroed", ()] / served, shares)

    def read_sites(self) -> Counter[Site]:
        sites: Counter[Site] = Counter()
        for node in self.cluster.facts["nodes"]:
            for copied, zeroed, _, *frames in SITE.iter_unpack((self.counts / str(node["pid"])).read_bytes()):
                if copied or zeroed:
                    stack = tuple(filter(None, frames))
                    sites.update({("copied", stack): copied, ("zeroed", stack): zeroed})
        return sites


@contextmanager
def counted_cluster(
    nodes: int, drives: int, tls: bool, callers: bool = False, **settings: str
) -> Iterator[CountedCluster]:
    """By default, the nodes have the sizes of 16 GiB of memory and no read cache."""
    with tempfile.TemporaryDirectory(prefix="holdfast-copies-") as counts:
        library = compile_library(Path(__file__).with_suffix(".c"), Path(counts))
        env = {"LD_PRELOAD": str(library), "COPY_COUNTS": counts}
        env |= {"COPY_COUNTS_CALLERS": "1"} if callers else {}
        env |= {"HOLDFAST_MEMORY": "16GiB", "HOLDFAST_READ_CACHE": "off"} | settings
        with shared(nodes, drives, tls=tls, env=env) as cluster:
            cluster.pause_reencoding()
            yield CountedCluster(cluster, Path(counts))


def describe_stack(frames: tuple[int, ...]) -> str:
    """The innermost functions of the daemon."""
    offsets, names = read_symbols()
    found = (bisect.bisect_left(offsets, frame) for frame in frames)
    functions = [names[index - 1] for index in found if 0 < index < len(names)]
    return " < ".join([name for name in functions if not PLUMBING.match(name)][:CALLERS_SHOWN])


@cache
def read_symbols() -> tuple[list[int], list[str]]:
    """The daemon's functions in order, and their offsets from its entry point."""
    listing = run("nm", "--numeric-sort", "--demangle", BIN / "holdfastd").stdout
    symbols = [(int(address, 16), name) for address, name in re.findall(r"(?m)^(\w+) [tT] (.*)$", listing)]
    entry = next(address for address, name in symbols if name == "_start")
    return [address - entry for address, _ in symbols], [name[:100] for _, name in symbols]
