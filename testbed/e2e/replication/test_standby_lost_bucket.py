"""A primary loses the record of a bucket, and gets the bucket back from its standby."""

import os
import signal

import pytest
from harness import BIN, run, shared
from support.backups import SECRETS, Nodes, assert_command_is_named, damage_first
from support.replication import root_keys, versions
from support.s3_calls import read
from support.sites import status, wait_caught_up, wait_for


@pytest.fixture
def primary(folder):
    nodes = Nodes(folder, 1, 1)
    nodes.start()
    nodes.wait_healthy()
    yield nodes
    nodes.stop(how=signal.SIGKILL)


@pytest.mark.long("the repair and its verification each wait for the refused backlog")
def test_the_steps_in_the_error_bring_a_lost_bucket_back_and_keep_later_writes(primary):
    """INV-SITE-6."""
    s3 = primary.s3()
    # Large records give the second bucket a block of its own.
    tags = [{"Key": f"{number:02}", "Value": "v" * 250} for number in range(40)]
    for bucket in ("before", "data"):
        s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
        s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": tags})
    primary.put("held", 10)
    expected = primary.put("held", 1000, ObjectLockLegalHoldStatus="ON") | primary.put("large", 300_000)
    history = versions(s3, "data")
    with shared(1, 1, env={"HOLDFAST_KMS_KEY": SECRETS["HOLDFAST_KMS_KEY"]}) as standby:
        access_key, secret_key = root_keys(standby)
        env = os.environ | SECRETS | {"DESTINATION_ACCESS_KEY": access_key, "DESTINATION_SECRET_KEY": secret_key}
        adminctl = [BIN / "adminctl", "--endpoint", primary.url(0)]
        run(*adminctl, "site", "add", standby.endpoints[0], env=env)
        wait_caught_up(standby)
        primary.stop()
        damage_first(primary.data(0).glob("0/runs/*.run"), b"data\0\1")
        primary.start()
        assert_command_is_named(primary)
        [recovered] = (bucket for (bucket, _), outcome in primary.accept().items() if outcome == "renamed")
        s3 = primary.s3()
        assert "data" not in [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]
        wait_for(standby, "the standby should refuse", lambda it: "refuses" in it["problem"])
        assert "replicate verify --repair" in status(standby)["problem"]
        later = primary.put("later", 10, "before")

        repair = run(*adminctl, "replicate", "verify", "--repair", env=env, check=False, timeout=240)

        assert "fetched 3" in repair.stdout, repair
        assert versions(s3, "data") == history
        primary.assert_contents(expected)
        assert s3.get_bucket_tagging(Bucket="data")["TagSet"] == tags
        assert s3.get_object_legal_hold(Bucket="data", Key="held")["LegalHold"]["Status"] == "ON"
        s3.put_bucket_versioning(Bucket=recovered, VersioningConfiguration={"Status": "Enabled"})
        s3.put_object_lock_configuration(Bucket=recovered, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
        primary.ask("site", "promote", "--force")
        wait_caught_up(standby)
        assert not status(standby)["rescue_bucket"]
        assert read(standby.s3(), "before", "later") == later["later"]
        run(*adminctl, "replicate", "verify", "--content", env=env)
