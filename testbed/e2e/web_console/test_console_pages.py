"""The web console's cluster, access and settings pages, and the accessibility of every page."""

import json
import re
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from console import add_user, allow, console_url, expect, root_keys
from event_targets import Webhook, set_rule
from harness import client, costly, free_port, shared, until, wait_ready
from support.single_node import KEYS

PAGES = {
    "buckets": {},
    "objects": {"bucket": "docs"},
    "object": {"bucket": "docs", "key": "table.csv"},
    "deleted": {"bucket": "docs"},
    "settings": {"bucket": "docs"},
    "models": {},
    "model": {"name": "acme/encoder"},
    **{name: {} for name in ("overview", "drives", "pools", "caches", "repair", "jobs", "trace")},
    **{name: {} for name in ("events", "replication", "tiers", "kms", "users", "groups", "policies", "keys")},
}
# A button on a page that opens a dialog.
DIALOGS = {
    "object": "Share",
    "settings": "Add policy",
    "users": "Create user",
    "events": "Add target",
    "tiers": "Add tier",
}


@pytest.fixture(scope="module")
def cluster():
    with shared(3, 2, env={"HOLDFAST_HUB_BUCKET": "hub"}) as made:
        made.s3(1).create_bucket(Bucket="docs")
        made.s3(1).put_object(Bucket="docs", Key="table.csv", Body=b"a,b\n1,2\n")
        yield made


@pytest.fixture
def tab(tabs, cluster):
    return tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))


def anonymous_status(cluster, path):
    try:
        return urllib.request.urlopen(cluster.endpoints[1] + path).status
    except urllib.error.HTTPError as error:
        return error.code


@costly
def test_a_failing_target_is_shown_and_its_events_are_discarded(tab, cluster):
    cluster.adminctl("events", "set", "jobs:webhook", "endpoint=http://127.0.0.1/", "enable=off")
    cluster.s3().create_bucket(Bucket="watched")
    set_rule(cluster.s3(), "watched", "jobs:webhook")
    cluster.s3().put_object(Bucket="watched", Key="a")
    tab.open("events")
    expect(tab.page.get_by_role("row").filter(has_text="jobs:webhook")).to_contain_text("It is paused")
    tab.click("Discard events")
    tab.submit("Discard")
    assert cluster.ask("events", "status")[0]["waiting"] == 0
    cluster.s3().delete_object(Bucket="watched", Key="a")
    cluster.s3().delete_bucket(Bucket="watched")
    cluster.adminctl("events", "remove", "jobs:webhook")


def add_target(tab, kind, fields):
    tab.click("Add target")
    tab.field("Type").select_option(kind)
    for label, value in fields.items():
        tab.field(label).fill(value)


def test_a_webhook_is_added_gets_events_and_is_removed(tab, cluster):
    tab.open("events")
    with Webhook() as webhook:
        add_target(tab, "webhook", {"Name": "added", "URL": webhook.url, "Bearer token": "sesame"})
        tab.submit("Add")
        row = tab.page.get_by_role("row").filter(has_text="added:webhook")
        expect(row).to_contain_text("Not tried yet")
        cluster.s3().create_bucket(Bucket="announced")
        set_rule(cluster.s3(), "announced", "added:webhook")
        cluster.s3(2).put_object(Bucket="announced", Key="a")
        webhook.expect({("s3:ObjectCreated:Put", "a")})
        assert webhook.authorization == "Bearer sesame"
        expect(row.get_by_text("OK", exact=True)).to_be_visible(timeout=30_000)

        add_target(tab, "webhook", {"Name": "added", "URL": "http://127.0.0.1:1/elsewhere"})
        tab.click("Add")
        expect(tab.scope().get_by_role("alert")).to_contain_text("already exists")
        tab.submit("Cancel")
        cluster.s3().put_bucket_notification_configuration(Bucket="announced", NotificationConfiguration={})
        until("the event is delivered", lambda: not any(it["waiting"] for it in cluster.ask("events", "status")))
    row.get_by_role("button", name="Remove").click()
    tab.submit("Remove")
    assert "added:webhook" not in [target["name"] for target in cluster.ask("events", "status")]
    cluster.s3().delete_object(Bucket="announced", Key="a")
    cluster.s3().delete_bucket(Bucket="announced")


@costly
@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        ("kafka", {"Brokers": "127.0.0.1:1", "Topic": "files", "SASL user": "ann", "SASL password": "sesame"}),
        ("nats", {"Servers": "127.0.0.1:1", "Subject": "files"}),
    ],
)
def test_a_broker_is_added_after_its_name_is_corrected(tab, cluster, kind, fields):
    tab.open("events")
    add_target(tab, kind, {"Name": "my broker", **fields})
    tab.click("Add")
    expect(tab.scope().get_by_role("alert")).to_contain_text("letters, digits")
    tab.field("Name").fill("broker")
    tab.submit("Add")
    expect(tab.page.get_by_role("row").filter(has_text=f"broker:{kind}")).to_contain_text("127.0.0.1:1")
    cluster.adminctl("events", "remove", f"broker:{kind}")


@costly
def test_event_rules_are_added_edited_and_removed(tab, cluster):
    arn = "arn:minio:sqs::rules:webhook"
    cluster.adminctl("events", "set", "rules:webhook", "endpoint=http://127.0.0.1/", "enable=off")
    s3 = cluster.s3()
    at = {"Bucket": "ruled"}
    s3.create_bucket(**at)
    tab.open("settings", bucket="ruled")
    # Another client adds a rule after the page was loaded.
    topic = {"Id": "other", "TopicArn": arn, "Events": ["s3:ObjectCreated:Copy"]}
    s3.put_bucket_notification_configuration(**at, NotificationConfiguration={"TopicConfigurations": [topic]})
    tab.click("Add event rule")
    expect(tab.field("Target")).to_have_value(re.compile("rules:webhook"))
    tab.field("Target").fill("arn:minio:sqs::absent:webhook")
    tab.click("Save")
    tab.sees("does not exist")
    tab.check_accessibility()
    tab.field("Target").fill(arn)
    tab.field("Suffix").fill(".jpg")
    tab.submit("Save")
    tab.page.locator("tr", has_text="s3:ObjectCreated:Copy").get_by_role("button", name="Edit").click()
    tab.field("Deleted").check()
    tab.submit("Save")
    stored = s3.get_bucket_notification_configuration(**at)
    assert stored["TopicConfigurations"] == [topic | {"Events": ["s3:ObjectRemoved:*", *topic["Events"]]}]
    [queue] = stored["QueueConfigurations"]
    assert (queue["Events"], queue["Filter"]["Key"]["FilterRules"][0]["Value"]) == (["s3:ObjectCreated:*"], ".jpg")
    tab.sees("Deleted, s3:ObjectCreated:Copy")
    for left in (1, 0):
        tab.button("Remove rule").first.click()
        tab.submit("Remove")
        expect(tab.button("Remove rule")).to_have_count(left)
    cluster.adminctl("events", "remove", "rules:webhook")


@costly
def test_a_job_is_paused_and_cancelled(tab, cluster):
    tab.open("jobs")
    rows = tab.scope().get_by_role("row")
    rows.filter(has_text="rewrap").get_by_role("button", name="Change").click()
    tab.field("Percent of the time").fill("0")
    tab.submit("Save")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(cluster.adminctl, "kms", "rewrap", "docs", check=False)
        expect(rows.filter(has_text="rewrap of docs")).to_contain_text("paused")
        tab.click("Cancel job")
        assert "cancelled" in waiting.result().stderr
    cluster.adminctl("jobs", "pace", "rewrap", 100)


@costly
def test_encryption_keys_are_created_rotated_and_rewrapped(tab, cluster):
    tab.open("kms")
    tab.click("Create key")
    tab.field("Name").fill("payroll")
    tab.submit("Create")
    row = tab.scope().get_by_role("row").filter(has_text="payroll")
    expect(row).to_contain_text("Never")
    row.get_by_role("button", name="Rotate").click()
    tab.submit("Rotate")
    expect(row.get_by_role("cell").nth(2)).to_have_text("2")
    tab.click("Rewrap key ring")
    tab.submit("Rewrap")
    expect(tab.page.get_by_text("is wrapped by root key secret:")).to_be_visible()


@costly
def test_a_missing_root_key_is_not_ok_even_before_the_first_key(tabs, start, folder):
    port = free_port()
    addresses = (f"--address=127.0.0.1:{port}", f"--console-address=127.0.0.1:{free_port()}")
    daemon = start("server", *addresses, "--allow-root-disk", folder / "data", env=KEYS)
    wait_ready(daemon, port)
    tab = tabs(console_url(daemon.output())).sign_in(*KEYS.values())
    tab.open("kms")
    row = tab.page.get_by_role("row").filter(has_text="unprotected")
    expect(row).to_contain_text(re.compile("set HOLDFAST_KMS_KEY.*Needs attention"))


@costly
def test_an_administrator_chooses_the_id_and_secret_of_a_key(tab, cluster):
    def fill(access_key, secret_key):
        tab.click("Create access key")
        tab.field("Access key").fill(access_key)
        tab.field("Secret key").fill(secret_key)
        tab.click("Create")

    tab.open("keys")
    fill("legacy-app", "its-old-secret")
    tab.sees("It is not shown again")
    tab.submit("Close")
    for taken in ("legacy-app", root_keys(cluster)[0]):
        fill(taken, "another-secret")
        expect(tab.scope().get_by_role("alert")).to_contain_text(taken)
        tab.submit("Cancel")
    client(cluster.endpoints[2], "legacy-app", "its-old-secret").head_object(Bucket="docs", Key="table.csv")
    cluster.adminctl("accesskey", "remove", "legacy-app")


@costly
def test_users_groups_policies_and_keys(tab, tabs, cluster):
    tab.open("policies")
    tab.click("Create policy")
    tab.field("Name").fill("read-docs")
    tab.field("Policy document").fill(json.dumps({"Statement": [allow("s3:GetObjekt", "docs/*")]}))
    expect(tab.scope().locator(".callout")).to_contain_text("s3:GetObjekt")
    tab.field("Policy document").fill(json.dumps({"Statement": [allow("s3:GetObject", "docs/*")]}))
    tab.sees("s3:GetObject on docs/*")
    tab.submit("Save")

    tab.open("groups")
    tab.click("Create group")
    tab.field("Name").fill("readers")
    tab.field("read-docs").check()
    tab.submit("Save")

    tab.open("users")
    tab.click("Create user")
    tab.field("Name").fill("ann")
    tab.field("readers").check()
    tab.click("Create")
    tab.sees("It is not shown again")
    secret = tab.field("Secret key").input_value()
    tab.submit("Close")

    tab.open("policies")
    tab.field("User or access key").fill("ann")
    for resource, verdict in [("docs/table.csv", "Allowed.*read-docs"), ("other/key", "Denied")]:
        tab.field("Resource").fill(resource)
        tab.click("Check")
        tab.sees(re.compile(verdict))

    ann = tabs(console_url(cluster.log(2))).sign_in("ann", secret)
    expect(ann.page.locator("nav a")).to_have_text(["Buckets", "Models", "Access keys"])
    ann.open("keys")
    ann.click("Create access key")
    ann.click("Create")
    ann.sees("It is not shown again")
    keys = [ann.field(label).input_value() for label in ("Access key", "Secret key")]
    ann.submit("Close")
    s3 = client(cluster.endpoints[2], *keys)
    assert s3.head_object(Bucket="docs", Key="table.csv")["ContentLength"] == 8
    ann.click("Disable")
    ann.submit("Disable")
    with pytest.raises(s3.exceptions.ClientError, match="403"):
        s3.head_object(Bucket="docs", Key="table.csv")
    ann.open("users")
    ann.sees(re.compile("AccessDenied.*admin:ListUsers"))

    tab.open("users")
    tab.click("ann")
    tab.field("readonly").check()
    tab.submit("Save")
    assert [user["policies"] for user in cluster.ask("user", "list") if user["user"] == "ann"] == [["readonly"]]


@costly
def test_default_encryption_is_set_and_survives_a_change_of_metadata(tab, cluster):
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="vault")
    tab.open("settings", bucket="vault")
    tab.click("Change encryption")
    tab.field("Mode").select_option("SSE-KMS")
    tab.field("KMS key").fill("missing")
    tab.click("Save")
    expect(tab.scope().get_by_role("alert")).to_contain_text("missing does not exist")
    tab.field("KMS key").fill("")
    tab.submit("Save")
    tab.sees("encrypted with the default key")
    assert s3.put_object(Bucket="vault", Key="k", Body=b"x")["SSEKMSKeyId"] == "default"
    tab.click("Change encryption")
    tab.field("Mode").select_option("Off")
    tab.submit("Save")
    assert "ServerSideEncryption" not in s3.put_object(Bucket="vault", Key="plain")

    tab.open("object", bucket="vault", key="k")
    tab.sees("SSE-KMS with default")
    tab.click("Edit metadata")
    tab.field("Content type").fill("text/x-changed")
    tab.submit("Save")
    head = s3.head_object(Bucket="vault", Key="k")
    assert (head["ContentType"], head["SSEKMSKeyId"]) == ("text/x-changed", "default")


@costly
def test_bucket_quota(tab, cluster):
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="capped")
    s3.put_object(Bucket="capped", Key="a", Body=bytes(1 << 20))
    tab.open("settings", bucket="capped")
    tab.click("Set quota")
    tab.field("Size").fill("2")
    tab.field("Unit").select_option("MiB")
    tab.submit("Save")
    tab.sees("50% of 2.0 MiB")
    assert cluster.ask("bucket", "usage", "capped")[0]["quota_bytes"] == 2 << 20
    tab.sees("Rejects writes")
    for size in ("3", "4"):
        tab.click("Edit quota")
        box = tab.page.get_by_label("permanently delete the oldest objects")
        assert box.is_checked() == (size == "4")
        box.check()
        tab.field("Size").fill(size)
        tab.submit("Save")
        tab.sees(f"of {size}.0 MiB")
        tab.sees("Deletes the oldest objects")
    assert cluster.ask("bucket", "usage", "capped")[0]["quota_evicts"]
    tab.click("Remove quota")
    tab.submit("Remove")
    tab.sees("Set quota")
    assert cluster.ask("bucket", "usage", "capped")[0]["quota_bytes"] is None


def test_bucket_settings(tab, cluster):
    s3 = cluster.s3(2)
    at = {"Bucket": "site"}
    s3.create_bucket(**at)
    for key in ("public/a", "private/b"):
        s3.put_object(**at, Key=key, Body=b"")
    narrow = {"And": {"Prefix": "tmp/", "Tags": [{"Key": "k", "Value": "v"}]}}
    rule = {"ID": "tagged", "Status": "Enabled", "Filter": narrow, "Expiration": {"Days": 9}}
    s3.put_bucket_lifecycle_configuration(**at, LifecycleConfiguration={"Rules": [rule]})
    tab.open("settings", bucket="site")

    tab.click("Edit")
    tab.field("Delete objects after").fill("30")
    tab.submit("Save")
    tab.sees("delete objects after 30 days")
    assert s3.get_bucket_lifecycle_configuration(**at)["Rules"] == [rule | {"Expiration": {"Days": 30}}]

    tab.click("Add CORS rule")
    tab.field("Origins").fill("https://a.example, https://b.example")
    tab.field("Methods").fill("FETCH")
    tab.click("Save")
    expect(tab.scope().get_by_role("alert")).to_contain_text("FETCH")
    tab.field("Methods").fill("GET")
    tab.submit("Save")
    [cors] = s3.get_bucket_cors(**at)["CORSRules"]
    assert cors == {"AllowedOrigins": ["https://a.example", "https://b.example"], "AllowedMethods": ["GET"]}

    tab.sees("https://b.example")
    tab.click("Edit tags")
    tab.field("Name of tag").fill("owner")
    tab.submit("Save")
    assert s3.get_bucket_tagging(**at)["TagSet"] == [{"Key": "owner", "Value": ""}]

    tab.sees("owner")
    tab.click("Make public")
    tab.field("Prefix").fill("public/")
    tab.submit("Make public")
    assert [anonymous_status(cluster, f"/site/{key}") for key in ("public/a", "private/b", "")] == [200, 403, 403]
    tab.click("Make private")
    tab.submit("Make private")
    assert anonymous_status(cluster, "/site/public/a") == 403

    tab.sees("Only signed requests")
    tab.click("Block public access")
    for box in tab.scope().get_by_role("checkbox").all():
        box.check()
    tab.submit("Save")
    assert all(s3.get_public_access_block(**at)["PublicAccessBlockConfiguration"].values())

    tab.sees("Blocked")
    tab.click("Delete bucket")
    tab.click("Delete")
    tab.sees("BucketNotEmpty")


@costly
def test_trace_shows_requests_to_other_nodes(tab, cluster):
    s3 = cluster.s3(3)
    tab.open("trace")
    with pytest.raises(s3.exceptions.NoSuchKey):
        s3.get_object(Bucket="docs", Key="<b>missing</b>")
    expect(tab.page.locator("tr", has_text="docs/<b>missing</b>")).to_contain_text("404")


@pytest.mark.long("it waits for a sample; CI has unit tests of the samples")
def test_charts_show_requests_to_other_nodes(tab, cluster):
    s3 = cluster.s3(3)
    tab.open("overview")
    figure = tab.page.locator("figure", has_text="Throughput")

    def has_traffic():
        s3.get_object(Bucket="docs", Key="table.csv")["Body"].read()
        return re.search("peak [1-9]", figure.text_content())

    until("the chart should show traffic", has_traffic)


@costly
def test_drive_commands_reach_the_node_that_owns_the_drive(tab, cluster):
    cluster.wait_healthy()
    tab.open("overview")
    expect(tab.page.locator(".verdict")).to_have_text(re.compile("^Healthy"))
    tab.open("drives")
    tile = tab.page.locator(f'.tile[title="{cluster.drive(2, 1)}"]')

    def command(label):
        tile.click()
        tab.click(label)
        tab.submit(label)

    command("Take offline")
    expect(tile).to_contain_text("offline")
    tab.open("overview")
    tab.sees(re.compile(f"Needs attention.*{cluster.drive(2, 1)} is offline"))
    tab.check_accessibility()
    tab.open("drives")
    command("Bring online")
    cluster.wait_healthy()

    tab.open("repair")
    tab.click("Pause rebuilds")
    tab.sees("on 3 of 3 nodes")
    tab.open("drives")
    command("Replace")
    tab.open("repair")
    rebuild = tab.page.locator("section", has_text="Rebuilds").locator("tr", has_text=str(cluster.drive(2, 1)))
    expect(rebuild).to_contain_text("paused")
    tab.click("Resume rebuilds")
    expect(rebuild).to_contain_text("done")
    cluster.wait_healthy()
    tab.click("Start scrub")
    expect(tab.page.locator("section", has_text="Last complete")).not_to_contain_text("never")


@pytest.mark.parametrize(
    "options",
    [
        {"color_scheme": "light"},
        pytest.param(
            {"color_scheme": "dark", "viewport": {"width": 360, "height": 740}},
            marks=pytest.mark.long("CI checks the light theme on a desktop"),
        ),
    ],
    ids=["light", "dark phone"],
)
def test_every_page_passes_axe(tabs, cluster, options):
    tab = tabs(console_url(cluster.log(1)), **options)
    tab.try_sign_in("nobody", "wrong-password")
    tab.sees("SignInFailed")
    tab.check_accessibility()
    tab.sign_in(*add_user(cluster, options["color_scheme"], allow("s3:*", "*"), allow("admin:*")))
    assert tab.page.evaluate("import('./router.js').then(({PAGES}) => Object.keys(PAGES))") == list(PAGES)
    for name, query in PAGES.items():
        tab.open(name, **query)
        assert tab.page.get_by_role("alert").count() == 0, name
        tab.check_accessibility()
        if name in DIALOGS:
            tab.click(DIALOGS[name])
            tab.check_accessibility()
            tab.page.keyboard.press("Escape")
