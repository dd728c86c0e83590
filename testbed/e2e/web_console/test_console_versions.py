"""Versions in the web console, in Chromium against one node."""

import pytest
from console import add_user, allow, console_url, expect, root_keys
from harness import costly, shared
from support.s3_calls import ids, read, write


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1) as made:
        yield made


@pytest.fixture
def s3(cluster):
    return cluster.s3()


@pytest.fixture
def tab(tabs, cluster):
    return tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))


def create_versioned(s3, bucket):
    s3.create_bucket(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def control(tab, version, name):
    return tab.page.locator("tr", has_text=version).get_by_role("button", name=name, exact=True)


@costly
def test_settings_edit_versioning_and_rules_for_versions(tab, s3):
    s3.create_bucket(Bucket="settings")
    tab.open("settings", bucket="settings")
    for action, status in [("Enable", "Enabled"), ("Suspend", "Suspended")]:
        tab.click(f"{action} versioning")
        tab.submit(action)
        assert s3.get_bucket_versioning(Bucket="settings")["Status"] == status
    tab.sees("Existing versions are kept")
    tab.click("Add lifecycle rule")
    tab.page.get_by_text("Versions and delete markers").click()
    tab.field("Delete noncurrent versions after").fill("30")
    tab.field("Noncurrent versions to keep").fill("2")
    tab.field("Remove delete markers").check()
    tab.check_accessibility()
    tab.submit("Save")
    tab.sees("delete noncurrent versions after 30 days except the newest 2; remove expired delete markers")
    [rule] = s3.get_bucket_lifecycle_configuration(Bucket="settings")["Rules"]
    assert rule["NoncurrentVersionExpiration"] == {"NoncurrentDays": 30, "NewerNoncurrentVersions": 2}
    assert rule["Expiration"] == {"ExpiredObjectDeleteMarker": True}

    tab.click("Edit")
    tab.field("Delete objects after").fill("90")
    tab.field("Also delete all versions").check()
    tab.field("Delete all versions of deleted objects").fill("7")
    tab.submit("Save")
    tab.sees("delete objects with all versions after 90 days")
    tab.sees("except the newest 2; delete all versions of deleted objects after 7 days")


@costly
def test_preview_download_restore_and_delete_a_version(tab, tabs, cluster, s3):
    create_versioned(s3, "notes")
    old, new = (write(s3, "notes", "a.txt", body) for body in (b"the old text", b"the new text"))
    write(s3, "notes", "a.txt.bak", b"another key")
    tab.open("object", bucket="notes", key="a.txt")
    expect(tab.page.locator("tbody tr")).to_have_count(2)
    tab.page.set_viewport_size({"width": 360, "height": 740})
    tab.check_accessibility()
    tab.page.set_viewport_size({"width": 1200, "height": 740})
    tab.page.locator("tr", has_text=old).get_by_role("link").click()
    tab.sees("the old text")
    assert tab.download("Download").path().read_bytes() == b"the old text"

    control(tab, old, "Restore").click()
    tab.submit("Restore")
    expect(tab.page.locator("tbody tr")).to_have_count(3)
    assert read(s3, "notes", "a.txt") == b"the old text"
    control(tab, new, "Delete version").click()
    tab.submit("Delete")
    expect(tab.page.locator("tbody tr")).to_have_count(2)
    assert new not in ids(s3, "notes")

    keys = add_user(cluster, "reader", allow("s3:Get* s3:List*", "notes", "notes/*"))
    reader = tabs(console_url(cluster.log(1))).sign_in(*keys)
    reader.open("object", bucket="notes", key="a.txt")
    expect(reader.page.locator("tbody button")).to_have_count(2)
    expect(reader.button("Download version")).to_have_count(2)


@costly
def test_find_and_restore_deleted_objects(tab, s3):
    create_versioned(s3, "bin")
    for key in ("dir/a", "dir/b", "live"):
        write(s3, "bin", key, key.encode())
    tab.open("objects", bucket="bin")
    tab.field("Select dir/").check()
    tab.click("Delete")
    tab.sees("you can restore them")
    tab.submit("Delete")
    for key in ("dir/a", "never-existed"):
        s3.delete_object(Bucket="bin", Key=key)

    tab.page.get_by_role("link", name="Deleted objects").click()
    expect(tab.names()).to_have_text(["dir/a", "dir/b"])
    tab.check_accessibility()
    tab.field("Select dir/a").check()
    tab.click("Restore")
    tab.submit("Restore")
    expect(tab.names()).to_have_text(["dir/b"])
    assert read(s3, "bin", "dir/a") == b"dir/a"

    tab.names().click()
    tab.sees("This object is deleted")
    control(tab, "Delete marker", "Delete version").click()
    tab.submit("Delete")
    expect(tab.page.locator("pre")).to_have_text("dir/b")


@costly
def test_restore_spares_an_upload_that_replaced_the_null_marker(tab, s3):
    create_versioned(s3, "paused")
    write(s3, "paused", "k", b"old")
    s3.put_bucket_versioning(Bucket="paused", VersioningConfiguration={"Status": "Suspended"})
    s3.delete_object(Bucket="paused", Key="k")
    tab.open("deleted", bucket="paused")
    tab.field("Select k").check()
    s3.put_object(Bucket="paused", Key="k", Body=b"new")
    tab.click("Restore")
    tab.submit("Restore")
    assert read(s3, "paused", "k") == b"new"


@costly
def test_a_folder_shows_an_object_behind_many_delete_markers(tab, s3):
    create_versioned(s3, "littered")
    for batch in range(6):
        s3.delete_objects(Bucket="littered", Delete={"Objects": [{"Key": f"{batch}-{n}"} for n in range(1000)]})
    s3.put_object(Bucket="littered", Key="survivor")
    tab.open("objects", bucket="littered")
    tab.sees("survivor")
