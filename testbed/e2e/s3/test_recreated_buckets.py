"""Requests at a node that still caches an earlier bucket of the same name."""

import os
import time

from harness import shared


def test_the_first_write_to_a_recreated_bucket_succeeds():
    with shared(3, 1) as cluster:
        admin, writer = cluster.s3(1), cluster.s3(2)
        place = {"Bucket": "data", "Key": "k"}
        # The first round fills the writer's cache.
        for size in (0, 100, 1 << 20):
            admin.create_bucket(Bucket="data")
            body = os.urandom(size)
            writer.put_object(**place, Body=body)
            assert admin.get_object(**place)["Body"].read() == body
            admin.delete_object(**place)
            admin.delete_bucket(Bucket="data")
        admin.create_bucket(Bucket="data")
        # The writer trusts the large PUT's check of the bucket for a second. Polling would refresh its cache.
        time.sleep(1.1)
        upload = writer.create_multipart_upload(**place, ServerSideEncryption="AES256")["UploadId"]
        assert [it["UploadId"] for it in admin.list_multipart_uploads(Bucket="data")["Uploads"]] == [upload]
