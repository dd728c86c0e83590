"""Bounds on the bytes that nodes copy and zero in user space. `benchmarks/bench_copies.py --callers` shows where
more of them come from."""

import pytest
from support.copy_counts import counted_cluster

# Bytes copied and zeroed for each byte served. The encoder copies each byte, and another node copies its blocks to
# align them. With TLS, a byte is also copied whenever it is sent, because ring encrypts only in place. Each bound is
# below what one more copy would give.
CASES = [
    pytest.param(1, False, {"put": (1.5, 0.1), "get": (0.5, 0.1)}, id="1x4-http"),
    pytest.param(4, True, {"put": (3.95, 0.2), "get": (2.85, 0.2)}, id="4x4-https"),
]
OBJECTS = 6
SIZE_MIB = 12
ROUNDS_MAX = 6


@pytest.mark.parametrize(("nodes", "tls", "bounds"), CASES)
def test_large_objects_are_copied_no_more_than_they_must_be(nodes, tls, bounds):
    """The first round fills pools of buffers, and on a busy machine background work or a hedged read adds bytes. None
    of that takes bytes away, so one round within the bounds is enough."""
    with counted_cluster(nodes, 4, tls) as counted:
        for operation, (copied_max, zeroed_max) in bounds.items():
            rounds = []
            for _ in range(ROUNDS_MAX):
                rounds.append(counted.measure(operation, OBJECTS, SIZE_MIB, "--concurrency", OBJECTS))
                if rounds[-1].copied <= copied_max and rounds[-1].zeroed <= zeroed_max:
                    break
            else:
                pytest.fail(f"{operation}: no round is within {copied_max} and {zeroed_max}: {rounds}")
            if tls:
                assert rounds[-1].copied > 0.9, "the counter should see the bytes that are encrypted"
