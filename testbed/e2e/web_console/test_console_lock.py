"""Object lock in the web console, in Chromium against one node."""

from datetime import UTC, datetime

import pytest
from console import console_url, expect, root_keys
from harness import costly, shared


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1) as made:
        yield made


@pytest.fixture
def tab(tabs, cluster):
    return tabs(console_url(cluster.log(1)), timezone_id="Asia/Tokyo").sign_in(*root_keys(cluster))


@costly
def test_settings_enable_object_lock_with_a_default_retention(tab, cluster):
    s3 = cluster.s3()
    s3.create_bucket(Bucket="settings")
    s3.put_object(Bucket="settings", Key="a.txt", Body=b"text")
    tab.open("settings", bucket="settings")
    tab.click("Enable object lock")
    tab.field("Default mode").select_option("COMPLIANCE")
    tab.field("Retain new versions for").fill("1")
    tab.field("Unit").select_option("Years")
    tab.check_accessibility()
    tab.click("Enable")
    expect(tab.field("I understand")).to_be_focused()
    assert "Status" not in s3.get_bucket_versioning(Bucket="settings"), "compliance mode needs a confirmation"
    tab.field("I understand").check()
    tab.submit("Enable")
    tab.sees("New versions are retained for 1 year in compliance mode.")
    tab.sees("Required by object lock")
    assert tab.button("Suspend versioning").count() == 0
    rule = s3.get_object_lock_configuration(Bucket="settings")["ObjectLockConfiguration"]["Rule"]
    assert rule == {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 1}}
    tab.click("Edit default retention")
    tab.field("Default mode").select_option("")
    tab.submit("Save")
    tab.sees("New versions have no retention by default.")


@costly
def test_new_buckets_get_versioning_or_object_lock(tab, cluster):
    s3 = cluster.s3()
    for bucket, option, lock_controls in [("versioned", "Versioning", 0), ("locked", "Object lock", 1)]:
        tab.open("buckets")
        tab.click("Create bucket")
        tab.field("Name").fill(bucket)
        tab.field(option).check()
        tab.submit("Create")
        tab.sees("Nothing here")
        assert s3.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled"
        s3.put_object(Bucket=bucket, Key="a.txt", Body=b"text")
        tab.open("object", bucket=bucket, key="a.txt")
        tab.sees("Properties")
        assert tab.button("Place legal hold").count() == lock_controls


@costly
def test_deleting_a_retained_version_needs_the_bypass(tab, cluster):
    s3 = cluster.s3()
    s3.create_bucket(Bucket="retained", ObjectLockEnabledForBucket=True)
    retention = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": datetime(2140, 1, 1, tzinfo=UTC)}
    s3.put_object(Bucket="retained", Key="a.txt", Body=b"text", **retention)
    tab.open("object", bucket="retained", key="a.txt")
    tab.click("Delete version")
    tab.sees("Bypass its governance retention")
    tab.click("Delete")
    tab.sees("governance retention has not ended")
    tab.field("Bypass").check()
    tab.submit("Delete")
    assert "Versions" not in s3.list_object_versions(Bucket="retained")


@costly
def test_object_page_edits_retention_and_legal_hold(tab, cluster):
    s3 = cluster.s3()
    s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
    s3.put_object(Bucket="vault", Key="a.txt", Body=b"text")
    tab.open("object", bucket="vault", key="a.txt")
    tab.click("Place legal hold")
    tab.submit("Place")
    tab.sees("Remove legal hold")
    tab.click("Edit retention")
    tab.field("Mode").select_option("GOVERNANCE")
    tab.field("Retain until").fill("2140-02-03T13:05")
    tab.check_accessibility()
    tab.submit("Save")
    tab.sees("Governance, until 2140-02-03 13:05")
    head = s3.head_object(Bucket="vault", Key="a.txt")
    assert head["ObjectLockLegalHoldStatus"] == "ON"
    assert head["ObjectLockRetainUntilDate"] == datetime(2140, 2, 3, 4, 5, tzinfo=UTC)
    tab.click("Edit retention")
    tab.page.get_by_role("combobox").select_option("")
    tab.click("Save")
    tab.sees("governance retention has not ended")
    tab.page.get_by_role("checkbox").check()
    tab.submit("Save")
    assert "ObjectLockMode" not in s3.head_object(Bucket="vault", Key="a.txt")
