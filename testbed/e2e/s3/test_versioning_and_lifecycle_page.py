"""The commands of docs/versioning.md and docs/lifecycle.md, as they are written."""

from collections.abc import Iterator
from typing import Any

import pytest
from harness import costly
from support.recipes import Page, Terminal, log_in_clients, quick_start, root_client

VERSIONING, LIFECYCLE = Page("versioning.md"), Page("lifecycle.md")
BLOCKS = {"Versioning": 1, "Restore an object": 1, "Lifecycle rules": 2, "Skipped buckets": 1}


@pytest.fixture(scope="module")
def terminal(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Terminal]:
    with quick_start(tmp_path_factory.mktemp("home")) as terminal:
        log_in_clients(terminal)
        yield terminal


def test_every_block_is_run() -> None:
    assert VERSIONING.count_blocks() | LIFECYCLE.count_blocks() == BLOCKS


@costly
def test_both_clients_enable_versioning_and_restore_a_version(terminal: Terminal) -> None:
    s3 = root_client(terminal)
    [enable] = VERSIONING.blocks("Versioning")
    for command in enable.splitlines():
        s3.create_bucket(Bucket="notes")
        s3.put_bucket_versioning(Bucket="notes", VersioningConfiguration={"Status": "Suspended"})
        terminal.run(command)
        assert s3.get_bucket_versioning(Bucket="notes")["Status"] == "Enabled"

    def current() -> Any:
        return s3.get_object(Bucket="notes", Key="a.txt")["Body"].read()

    version = terminal.values["VERSION"] = s3.put_object(Bucket="notes", Key="a.txt", Body=b"old")["VersionId"]
    [with_aws] = VERSIONING.blocks("Restore an object")
    mc_list, mc_copy, undo, rewind = VERSIONING.inline("Restore an object", "mc ")
    for listing, copy in (with_aws.splitlines(), (mc_list, mc_copy)):
        s3.put_object(Bucket="notes", Key="a.txt", Body=b"new")
        assert version in terminal.run(listing)
        terminal.run(copy)
        assert current() == b"old"
    terminal.run(undo)
    assert current() == b"new"
    s3.delete_object(Bucket="notes", Key="a.txt")
    terminal.run(undo)
    assert current() == b"new"

    # No object here is two days old, so this is the only value that differs from the page.
    s3.put_object(Bucket="notes", Key="reports/a", Body=b"report")
    terminal.run(rewind.replace(" 2d ", " 0d0h0m1ms "))
    assert (terminal.home / "a").read_bytes() == b"report"


def test_both_clients_set_the_same_lifecycle_rules(terminal: Terminal) -> None:
    s3, rules = root_client(terminal), []
    for bucket, commands in zip(("by-aws", "by-mc"), LIFECYCLE.blocks("Lifecycle rules"), strict=True):
        s3.create_bucket(Bucket=bucket)
        terminal.values["BUCKET"] = bucket
        terminal.run(commands)
        assert "expiry-date" in s3.put_object(Bucket=bucket, Key="tmp/a")["Expiration"]
        assert "Expiration" not in s3.put_object(Bucket=bucket, Key="kept")
        found = s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
        rules.append([(rule["Status"], rule["Expiration"], rule.get("NoncurrentVersionExpiration")) for rule in found])
    assert rules[0] == rules[1]
    [jobs] = LIFECYCLE.blocks("Skipped buckets")
    assert "by-aws" in terminal.run(jobs)
