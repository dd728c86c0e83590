"""I/O errors in sled's files, which the daemon's own fault injection does not reach."""

import os
import re
from pathlib import Path

import pytest
from daemon_logs import SLED_IO_PANIC
from harness import shared, until
from support.preloads import compile_library


@pytest.mark.provokes(SLED_IO_PANIC)
def test_a_panic_of_sled_affects_only_the_index_of_its_drive(folder):
    """Small drives write a checkpoint every few megabytes. It fails in one drive's index, which is then closed."""
    link = folder / "failing"
    library = compile_library(Path(__file__).with_name("failing_sync.c"), folder)
    with shared(1, 4, scale="1/1024", env={"LD_PRELOAD": library, "FAILING_SYNC_LINK": link}) as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="data")
        body = os.urandom(120_000)
        keys = []

        def write():
            # Uploads are listed from the index.
            for _ in range(10):
                keys.append(f"{len(keys):05}")
                s3.put_object(Bucket="data", Key=keys[-1], Body=body)
            return s3.create_multipart_upload(Bucket="data", Key=keys[-1])

        # A drive serves requests while it builds its index.
        until("the index should be built", (cluster.drive(1, 1) / "index/certificate").exists)
        write()
        drives = [drive["drive"] for drive in cluster.ask("drive", "list")]
        link.hardlink_to(cluster.drive(1, 1) / "index/sled/db")
        until("sled should panic", lambda: write() and re.search(SLED_IO_PANIC, cluster.log(1)))
        write()
        assert all(s3.get_object(Bucket="data", Key=key)["Body"].read() == body for key in keys)

        until("the index should be rebuilt", (cluster.drive(1, 1) / "index.aside").exists)
        cluster.wait_healthy()
        assert [drive["drive"] for drive in cluster.ask("drive", "list")] == drives
        was_rebuilt = [(cluster.drive(1, number) / "index.aside").exists() for number in range(1, 5)]
        assert was_rebuilt == [True, False, False, False]
        # The read quorum now includes the drive whose index failed.
        for number in (3, 4):
            cluster.adminctl("drive", "offline", "--yes", cluster.drive(1, number))
        assert [upload["Key"] for upload in s3.list_multipart_uploads(Bucket="data")["Uploads"]] == keys[9::10]
