"""The console's forms show what they save, and do not undo changes made after a page was loaded."""

import json
import re

import pytest
from console import add_user, allow, console_url, expect, root_keys
from harness import costly, shared

CHANGED = "has changed since this page was loaded"


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1) as made:
        yield made


@pytest.fixture
def s3(cluster):
    return cluster.s3()


@pytest.fixture
def bucket(s3, request):
    name = request.node.name[5:50].replace("_", "-").strip("-")
    s3.create_bucket(Bucket=name)
    return name


@pytest.fixture
def tab(tabs, cluster):
    return tabs(console_url(cluster.log(1)), timezone_id="America/Denver").sign_in(*root_keys(cluster))


def refused(tab, button, message=CHANGED):
    tab.click(button)
    expect(tab.scope().get_by_role("alert")).to_contain_text(message)
    tab.submit("Cancel")


def rule(name, **more):
    return {"ID": name, "Status": "Enabled", "Filter": {"Prefix": f"{name}/"}, "Expiration": {"Days": 1}, **more}


def put_rules(s3, bucket, *rules):
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})


def get_rules(s3, bucket):
    return s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]


def tag_set(name):
    return {"TagSet": [{"Key": name, "Value": "1"}]}


@costly
def test_lifecycle_form_shows_and_keeps_every_condition(tab, s3, bucket):
    conditions = {"Prefix": "a\nb", "Tags": [{"Key": "use", "Value": "cache"}], "ObjectSizeLessThan": 500}
    put_rules(s3, bucket, rule("old", Filter={"And": conditions}, Expiration={"Date": "2020-03-01"}))
    [stored] = get_rules(s3, bucket)
    tab.open("settings", bucket=bucket)
    tab.sees("tagged use=cache, smaller than 500 bytes: delete objects of any age from 2020-03-01")
    tab.click("Edit")
    for label, value in [("Or from this date", "2020-03-01"), ("Value of tag", "cache"), ("Smaller than", "500")]:
        expect(tab.field(label)).to_have_value(value)
    tab.check_accessibility()
    tab.field("Rule ID").fill("renamed")
    tab.submit("Save")
    assert get_rules(s3, bucket) == [stored | {"ID": "renamed"}]

    tab.open("settings", bucket=bucket)
    tab.click("Edit")
    tab.field("Prefix").fill("")
    tab.field("Smaller than").fill("")
    tab.click("Remove tag")
    summary = tab.scope().get_by_role("status")
    expect(summary).to_contain_text("That date has passed, so all objects in the bucket will be deleted")
    expect(summary).to_be_in_viewport(ratio=1)


@costly
def test_rule_dialogs_change_one_rule_of_the_stored_list(tab, s3, bucket):
    put_rules(s3, bucket, rule("removed"))
    tab.open("settings", bucket=bucket)
    tab.click("Add lifecycle rule")
    tab.field("Abort unfinished").fill("3")
    put_rules(s3, bucket, rule("newer"))
    tab.submit("Save")
    assert [it["ID"] for it in get_rules(s3, bucket)] == ["newer", "rule-1"]

    tab.sees("newer/*")
    tab.button("Remove rule").first.click()
    put_rules(s3, bucket, rule("first"), rule("newer"))
    tab.submit("Remove")
    assert get_rules(s3, bucket) == [rule("first")]

    tab.sees("first/*")
    tab.click("Edit")
    put_rules(s3, bucket, rule("first", Status="Disabled"))
    refused(tab, "Save")
    assert get_rules(s3, bucket) == [rule("first", Status="Disabled")]


@costly
def test_change_between_the_last_read_and_the_write_is_kept(tab, s3, bucket):
    def overtake(route):
        if route.request.method == "PUT":
            put_rules(s3, bucket, rule(names.pop()))
        route.continue_()

    names = ["replaced", "created"]
    tab.page.route(re.compile("query=lifecycle"), overtake)
    for name in names[::-1]:
        tab.open("settings", bucket=bucket)
        tab.click("Add lifecycle rule")
        tab.field("Abort unfinished").fill("3")
        refused(tab, "Save")
        assert get_rules(s3, bucket) == [rule(name)]


@costly
def test_policy_dialogs_keep_newer_statements(tab, s3, bucket):
    def put(*statements):
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": statements}))

    def get():
        return json.loads(s3.get_bucket_policy(Bucket=bucket)["Policy"])["Statement"]

    deny, newer = (allow("s3:PutObject", f"{bucket}/{key}", Principal="*", Effect="Deny") for key in "ab")
    tab.open("settings", bucket=bucket)
    put(deny)
    tab.click("Make public")
    tab.submit("Make public")
    assert get()[0] == deny
    tab.click("Make private")
    put(*get(), newer)
    tab.submit("Make private")
    assert get() == [deny, newer]
    for opener, button, statement in [("Edit policy", "Save", deny), ("Remove policy", "Remove", newer)]:
        tab.open("settings", bucket=bucket)
        tab.click(opener)
        put(statement)
        refused(tab, button)
        assert get() == [statement]


def test_public_access_is_shown_as_it_takes_effect(tab, s3, bucket):
    state = tab.page.locator("section", has=tab.page.get_by_role("heading", name="Public access")).locator(".badge")
    tab.open("settings", bucket=bucket)
    tab.click("Make public")
    tab.field("Prefix").fill("/site/")
    refused(tab, "Make public", "Write site/")
    office = {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}
    for condition, restricts, shown in [
        (None, False, "Public"),
        (None, True, "Not public"),
        ({"Bool": {"aws:SecureTransport": "true"}}, True, "Not public"),
        (office, True, "Limited"),
    ]:
        grant = allow("s3:GetObject", f"{bucket}/*", Principal="*") | ({"Condition": condition} if condition else {})
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [grant]}))
        s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"RestrictPublicBuckets": restricts})
        tab.open("settings", bucket=bucket)
        expect(state).to_have_text(shown)


@costly
def test_an_unused_empty_restriction_does_not_block_a_new_key(tab, cluster):
    tab.open("keys")
    tab.click("Create access key")
    tab.field("Name").fill("unrestricted")
    tab.field("Restrict it").check()
    tab.field("Policy document").fill("")
    tab.field("Restrict it").uncheck()
    tab.submit("Create")
    assert [key["policy"] for key in cluster.ask("accesskey", "list") if key["name"] == "unrestricted"] == [""]


def test_a_refresh_keeps_selected_text(tab):
    tab.page.clock.install()
    tab.open("overview")
    title = tab.page.locator(".verdict h2")
    old = title.element_handle()
    title.select_text()
    tab.page.clock.fast_forward(5000)
    old.wait_for_element_state("hidden")
    assert tab.page.evaluate("String(getSelection())") == old.text_content()


@costly
def test_stale_bucket_forms_are_refused(tab, cluster, s3, bucket):
    at = {"Bucket": bucket}
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}, "BucketKeyEnabled": True}
    encryption = {"ServerSideEncryptionConfiguration": {"Rules": [default]}}
    block = {"PublicAccessBlockConfiguration": {"BlockPublicAcls": True}}
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
    cors = [{"CORSRules": [{"AllowedOrigins": [origin], "AllowedMethods": ["GET"]}]} for origin in ("*", "http://a")]
    s3.put_bucket_versioning(**at, VersioningConfiguration={"Status": "Enabled"})
    s3.put_bucket_cors(**at, CORSConfiguration=cors[0])
    cluster.adminctl("bucket", "quota", "set", bucket, "1GiB")
    for opener, button, change in [
        ("Edit tags", "Save", lambda: s3.put_bucket_tagging(**at, Tagging=tag_set("team"))),
        ("Edit", "Save", lambda: s3.put_bucket_cors(**at, CORSConfiguration=cors[1])),
        ("Change encryption", "Save", lambda: s3.put_bucket_encryption(**at, **encryption)),
        ("Block public access", "Save", lambda: s3.put_public_access_block(**at, **block)),
        ("Enable object lock", "Enable", lambda: s3.put_object_lock_configuration(**at, ObjectLockConfiguration=lock)),
        ("Edit quota", "Save", lambda: cluster.adminctl("bucket", "quota", "set", bucket, "2GiB")),
    ]:
        tab.open("settings", bucket=bucket)
        tab.click(opener)
        change()
        refused(tab, button)
    tab.click("Change encryption")
    tab.submit("Save")
    assert s3.get_bucket_encryption(**at)["ServerSideEncryptionConfiguration"]["Rules"] == [default]


@costly
def test_unreadable_settings_are_not_shown_as_empty(tabs, cluster, s3, bucket):
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    deny = allow("s3:GetBucketAcl s3:GetBucketPublicAccessBlock", "*", Effect="Deny")
    tab = tabs(console_url(cluster.log(1))).sign_in(*add_user(cluster, "limited", allow("s3:*", "*"), deny))
    tab.page.route(re.compile("query=lifecycle"), lambda route: route.fulfill(body="<html>Maintenance</html>"))
    tab.open("settings", bucket=bucket)
    assert tab.button("Block public access").count() == tab.button("Add lifecycle rule").count() == 0
    tab.sees("You may not read the bucket's ACL")


@costly
def test_object_forms_leave_a_replaced_object_alone(tab, s3, bucket):
    at = {"Bucket": bucket, "Key": "k"}
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    s3.put_object(**at)
    for opener, button in [("Edit metadata", "Save"), ("Edit tags", "Save"), ("Delete version", "Delete")]:
        tab.open("object", bucket=bucket, key="k")
        tab.click(opener)
        # The first write keeps the ETag.
        s3.put_object(**at, Metadata={"during": opener}, Body="" if opener == "Edit metadata" else opener)
        refused(tab, button)
        assert s3.head_object(**at)["Metadata"] == {"during": opener}
    tab.page.route(re.compile("query=acl"), lambda route: route.fulfill(status=503))
    tab.open("object", bucket=bucket, key="k")
    tab.click("Edit metadata")
    tab.sees("permanently replaces the version with the ID null")
    refused(tab, "Save", "503")


@costly
def test_delete_keeps_objects_that_were_not_counted(tab, s3, bucket):
    s3.put_object(Bucket=bucket, Key="dir/old")
    tab.open("objects", bucket=bucket)
    tab.field("Select all").check()
    tab.click("Delete")
    tab.sees("will be deleted permanently")
    s3.put_object(Bucket=bucket, Key="dir/new")
    tab.submit("Delete")
    assert [it["Key"] for it in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["dir/new"]


@costly
def test_create_forms_do_not_change_what_exists(tab, cluster, s3, bucket):
    s3.put_object(Bucket=bucket, Key="dir/", Metadata={"mode": "755"})
    tab.open("objects", bucket=bucket)
    tab.click("New folder")
    tab.field("Name").fill("dir")
    tab.submit("Create")
    assert s3.head_object(Bucket=bucket, Key="dir/")["Metadata"] == {"mode": "755"}
    for page, opener, button, create in [
        ("buckets", "Create bucket", "Create", lambda: s3.create_bucket(Bucket="taken")),
        ("policies", "Create policy", "Save", lambda: add_user(cluster, "taken", allow("s3:*", "taken"))),
        ("groups", "Create group", "Save", lambda: cluster.adminctl("group", "add", "taken", "taken")),
    ]:
        tab.open(page)
        tab.click(opener)
        tab.field("Name").fill("taken")
        create()
        refused(tab, button, "already exists")


def test_stale_policy_editor_is_refused(tab, cluster, tmp_path):
    add_user(cluster, "edited", allow("s3:*", "*"))
    tab.open("policies")
    tab.click("edited")
    (tmp_path / "narrow").write_text(json.dumps({"Statement": [allow("s3:GetObject", "a/*")]}))
    cluster.adminctl("policy", "set", "edited", tmp_path / "narrow")
    refused(tab, "Save")
