"""Object lock in the web console, in Chromium against one node."""

from datetime import UTC, datetime

import pytest
from console import console_url, expect, root_keys
from harness import shared


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1) as made:
        yield made


@pytest.fixture
def tab(tabs, cluster):
    return tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))


def test_settings_enable_object_lock_with_a_default_retention(tab, cluster):
    s3 = cluster.s3()
    s3.create_bucket(Bucket="settings")
    s3.put_bucket_versioning(Bucket="settings", VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket="settings", Key="a.txt", Body=b"text")
    tab.open("object", bucket="settings", key="a.txt")
    tab.sees("Properties")
    expect(tab.button("Place legal hold")).to_have_count(0)
    tab.open("settings", bucket="settings")
    tab.click("Enable object lock")
    tab.field("Default mode").select_option("COMPLIANCE")
    tab.field("Retain new versions for").fill("1")
    tab.field("Unit").select_option("Years")
    tab.check_accessibility()
    tab.submit("Enable")
    tab.sees("New versions are retained for 1 year in compliance mode.")
    rule = s3.get_object_lock_configuration(Bucket="settings")["ObjectLockConfiguration"]["Rule"]
    assert rule == {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 1}}
    tab.click("Edit default retention")
    tab.field("Default mode").select_option("")
    tab.submit("Save")
    tab.sees("New versions have no retention by default.")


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
    tab.field("Retain until").fill("2140-02-03T04:05")
    tab.check_accessibility()
    tab.submit("Save")
    tab.sees("Governance, until")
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
