"""Clients that stop in the midst of an object, and others that do not."""

import os
import time

from harness import costly, in_ci_over

# Whoever is held up is told 503, or waits for 50 s for his turn.
HELD_UP_SECONDS = 45


@costly
@in_ci_over("https")
def test_clients_that_pause_hold_up_nobody(cluster):
    """Twenty clients read a byte of 64 MiB and stop. Others read and write through the same node at once and without a
    retry, and those that read on have their bytes."""
    s3, other = cluster.s3(1), cluster.s3(1)
    s3.create_bucket(Bucket="pause")
    whole = os.urandom(1 << 20) * 64
    s3.put_object(Bucket="pause", Key="big", Body=whole)
    paused = [other.get_object(Bucket="pause", Key="big")["Body"] for _ in range(20)]
    try:
        assert all(body.read(1) == whole[:1] for body in paused)
        # Long enough for all that is sent ahead to fill its windows.
        time.sleep(2)
        began = time.monotonic()
        assert other.get_object(Bucket="pause", Key="big")["Body"].read() == whole
        other.put_object(Bucket="pause", Key="other", Body=whole)
        took = time.monotonic() - began
        assert took < HELD_UP_SECONDS, f"{took:.1f} s for 64 MiB each way"
        for body in paused[:2]:
            assert body.read() == whole[1:]
    finally:
        for body in paused:
            body.close()
