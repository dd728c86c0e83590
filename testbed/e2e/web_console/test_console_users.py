"""The web console for restricted users: prefixes, name patterns, passwords and public buckets."""

import json

import pytest
from console import add_user, allow, console_url, expect, root_keys
from harness import client, costly, shared
from support.s3_calls import allow_public_acls

FILES = "s3:GetObject s3:PutObject s3:DeleteObject"


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1) as made:
        for bucket in ("first", "secret"):
            made.s3().create_bucket(Bucket=bucket)
        for key in ("home/alice/a.txt", "home/bob/b.txt", "report-1.csv", "notes.txt"):
            made.s3().put_object(Bucket="first", Key=key, Body=b"x")
        yield made


@pytest.fixture
def sign_in(tabs, cluster):
    return lambda keys: tabs(console_url(cluster.log(1))).sign_in(*keys)


def may_list(bucket, *prefixes, **more):
    return allow("s3:ListBucket", bucket, Condition={"StringLike": {"s3:prefix": prefixes}}, **more)


def click_through(tab, *names):
    """Each name must be the only one on its page."""
    for name in names:
        expect(tab.names()).to_have_text([name])
        tab.names().click()


@costly
def test_a_user_with_one_prefix_clicks_through_to_it_and_renames_there(sign_in, cluster):
    home = "home/${aws:username}/*"
    denied = [may_list("secret", "x/*"), allow("s3:*", "secret", Effect="Deny")]
    tab = sign_in(add_user(cluster, "alice", allow(FILES, f"first/{home}"), may_list("first", home), *denied))
    click_through(tab, "first", "home/", "alice/", "a.txt")
    tab.click("Rename")
    tab.field("New name").fill("home/bob/")
    tab.click("Rename")
    tab.sees("AccessDenied")
    tab.field("New name").fill("home/alice/new.txt")
    tab.submit("Rename")
    expect(tab.page.locator("h1")).to_contain_text("new.txt")
    tab.open("objects", bucket="first", prefix="home/bob/")
    tab.sees("AccessDenied")


@costly
def test_a_bucket_policy_leads_only_its_principal_to_an_upload_folder(sign_in, cluster):
    carl, dora = (add_user(cluster, name, allow("s3:GetObject", "absent/*")) for name in ("carl", "dora"))
    cluster.s3().create_bucket(Bucket="drop")
    grant = allow("s3:PutObject", "drop/in/*", Principal={"AWS": "arn:aws:iam:::user/carl"})
    cluster.s3().put_bucket_policy(Bucket="drop", Policy=json.dumps({"Statement": [grant]}))
    tab = sign_in(carl)
    click_through(tab, "drop", "in/")
    tab.sees("You may upload to this folder, but not list it")
    expect(tab.button("Upload files")).to_be_visible()
    sign_in(dora).sees("No buckets that you may use")


@costly
def test_name_patterns_offer_the_controls_that_they_allow(sign_in, cluster):
    patterns = [allow(FILES, "first/report-?.csv"), allow("s3:*", "team-*")]
    tab = sign_in(add_user(cluster, "erin", may_list("first", "report-*", "notes*"), *patterns))
    tab.click("Create bucket")
    tab.field("Name").fill("team-a")
    tab.field("Versioning").check()
    tab.submit("Create")
    tab.sees("Nothing here")
    tab.open("objects", bucket="first")
    expect(tab.names()).to_have_text(["notes.txt", "report-1.csv"])
    offered = tab.page.locator(".toolbar .actions button")
    expect(tab.button("Upload files")).to_be_visible()
    tab.field("Select report-1.csv").check()
    expect(offered).to_have_text(["Download", "Share", "Copy", "Rename", "Delete"])
    tab.field("Select notes.txt").check()
    tab.field("Select report-1.csv").uncheck()
    tab.sees("1 selected")
    expect(offered).to_have_count(0)


@costly
def test_a_user_changes_their_password_and_stays_signed_in(sign_in, cluster):
    name, old = add_user(cluster, "fred", allow("s3:ListBucket", "first"))
    new = "a new password"
    tab = sign_in((name, old))
    tab.click("Change password")
    tab.field("New password").fill(new)
    for current, repeated, shown in [(old, "typo", "differ"), ("typo", new, "is wrong"), (old, new, "is changed")]:
        tab.field("Current password").fill(current)
        tab.field("Repeat").fill(repeated)
        tab.click("Save")
        tab.sees(shown)
    expect(tab.page.locator("dialog")).to_have_count(0)
    tab.open("objects", bucket="first")
    tab.sees("notes.txt")
    s3 = client(cluster.endpoints[0], name, old)
    with pytest.raises(s3.exceptions.ClientError, match="SignatureDoesNotMatch"):
        s3.list_buckets()


def test_public_buckets_are_marked_unless_blocked(sign_in, cluster):
    s3 = cluster.s3()
    s3.create_bucket(Bucket="by-acl", ACL="public-read")
    allow_public_acls(s3, "by-acl")
    s3.create_bucket(Bucket="ignored", ACL="public-read")
    for bucket in ("by-policy", "blocked"):
        s3.create_bucket(Bucket=bucket)
        grant = allow("s3:GetObject", f"{bucket}/site/*", Principal="*")
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [grant]}))
    s3.put_public_access_block(Bucket="blocked", PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})
    tab = sign_in(root_keys(cluster))
    expect(tab.page.locator("tr", has_text="Public").locator("a")).to_have_text(["by-acl", "by-policy"])
    expect(tab.button("Change password")).to_have_count(0)
    for bucket in ("by-acl", "by-policy", "ignored"):
        s3.delete_bucket(Bucket=bucket)
