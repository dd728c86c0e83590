"""The console adds a tier and a rule for it, shows and copies a moved object, and brings the data back."""

import os

import pytest
from console import console_url, root_keys
from harness import until
from support.s3_calls import read
from support.tiers import TierServer, run_lifecycle, storage_classes, tier_view


@pytest.mark.long("CI opens the page and its dialog")
def test_a_tier_is_added_used_and_removed(tabs, pair):
    cluster, server, s3 = pair.source, TierServer.of(pair.destination), pair.source.s3()
    body = os.urandom(200_000)
    s3.create_bucket(Bucket="data")
    s3.put_object(Bucket="data", Key="a.bin", Body=body)
    tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
    tab.open("tiers")
    tab.click("Add tier")
    values = ["WARM", f"{server.url}/{server.new_bucket()}", *server.keys]
    for label, value in zip(["Name", "URL", "Access key", "Secret key"], values, strict=True):
        tab.field(label).fill(value)
    tab.submit("Add")
    tab.click("Edit")
    tab.field("Keep unused objects").fill("30")
    tab.submit("Save")
    assert tier_view(cluster, "WARM")["settings"]["keep_days"] == 30
    tab.check_accessibility()

    tab.open("settings", bucket="data")
    tab.click("Add lifecycle rule")
    tab.scope().get_by_text("Move to a tier").click()
    tab.field("Tier for objects").fill("WARM")
    tab.field("Move objects after").fill("0")
    tab.check_accessibility()
    tab.submit("Save")
    tab.sees("move objects to WARM after 0 days")
    tab.click("Edit")
    tab.field("Rule ID").fill("renamed")
    tab.submit("Save")
    [rule] = s3.get_bucket_lifecycle_configuration(Bucket="data")["Rules"]
    assert rule["Transitions"] == [{"Days": 0, "StorageClass": "WARM"}]
    run_lifecycle(cluster, "data")
    s3.delete_bucket_lifecycle(Bucket="data")

    tab.open("object", bucket="data", key="a.bin")
    tab.sees("WARM")
    tab.click("Edit metadata")
    tab.submit("Save")
    assert read(s3, "data", "a.bin") == body

    tab.open("tiers")
    tab.click("Recall data")
    tab.submit("Recall")
    until("the data should be back", lambda: storage_classes(s3, "data") == [("a.bin", "STANDARD")])
    tab.open("tiers")
    tab.sees("Closed")
    tab.click("Remove")
    tab.submit("Remove")
    assert (tier_view(cluster, "WARM") or {"phase": "removed"})["phase"] == "removed"
