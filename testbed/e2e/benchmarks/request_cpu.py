"""Measures the CPU time that servers take for a repeated HTTP request."""

import http.client
import statistics
import time
from collections.abc import Sequence
from contextlib import closing
from typing import NamedTuple
from urllib.parse import urlsplit

from harness import Cluster


class TimedRequest(NamedTuple):
    """A request, and the processes that work for it."""

    pids: Sequence[int]
    method: str
    url: str
    headers: dict[str, str]


def node_pids(cluster: Cluster) -> list[int]:
    return [node["pid"] for node in cluster.facts["nodes"]]


def cpu_seconds(pids: Sequence[int]) -> float:
    """Reads Linux's CPU clock of each process, because the ticks in /proc are too coarse for short rounds."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def measure(request: TimedRequest, seconds: float) -> float:
    """Microseconds of CPU for each request of one round."""
    buffer = bytearray(1 << 20)
    address = urlsplit(request.url).netloc
    path = request.url.partition(address)[2]
    count = 0
    with closing(http.client.HTTPConnection(address)) as connection:
        before = cpu_seconds(request.pids)
        end = time.monotonic() + seconds
        while count == 0 or time.monotonic() < end:
            connection.request(request.method, path, headers=request.headers)
            response = connection.getresponse()
            assert response.status in (200, 307), (path, response.status)
            while response.readinto(buffer):
                pass
            count += 1
    return (cpu_seconds(request.pids) - before) / count * 1e6


def medians(requests: Sequence[TimedRequest], rounds: int, seconds: float = 0.2) -> list[float]:
    """The microseconds of each request. They take turns. The first round fills the caches and does not count."""
    costs = [[measure(request, seconds) for request in requests] for _ in range(rounds + 1)][1:]
    return [statistics.median(of_request) for of_request in zip(*costs, strict=True)]


def compare(title: str, requests: Sequence[TimedRequest], rounds: int) -> None:
    """Prints the costs of two requests, and the ratio of the second to the first."""
    first, second = medians(requests, rounds)
    print(f"{title}: {first:,.0f} and {second:,.0f} µs, ratio {second / first:.3f}", flush=True)
