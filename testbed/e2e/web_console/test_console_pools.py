"""The web console's page of pools."""

import json
import re

import pytest
from console import console_url, expect, root_keys
from harness import costly, shared
from support.pools import fill, operator, stored


@pytest.fixture
def cluster():
    with shared(1, 4) as made:
        yield made


@costly
def test_the_console_adds_and_decommissions_a_pool(cluster, tabs):
    fill(cluster.s3(1), 10)
    volumes = cluster.start_pool(1, 4)
    tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
    tab.open("pools")
    tab.click("Pause moves")
    tab.sees("Moves are paused")
    tab.click("Add pool")
    tab.field("Volumes").fill(" ".join(volumes))
    tab.field("Parity").fill("1")
    tab.field("Accept a pool that survives fewer failures, or ends up over 90% full").check()
    tab.click("Show plan")
    tab.sees("1 set of 3 + 1 drives")
    tab.sees("will move to it")
    tab.submit("Start")
    rows = tab.page.locator("tbody tr")
    expect(rows.nth(1)).to_contain_text("filling")
    tab.check_accessibility()
    rows.nth(0).get_by_role("button", name="Decommission").click()
    tab.submit("Start")
    expect(rows.nth(0)).to_contain_text("draining")
    tab.click("Resume moves")
    operator(cluster).wait_for("retired", "active")
    expect(rows.nth(0)).to_contain_text("none left")


@costly
def test_the_console_widens_a_pool_after_showing_its_plan(cluster, tabs):
    objects = fill(cluster.s3(1), 10)
    tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
    tab.open("pools")
    tab.click("Widen")
    argument = operator(cluster).status()["pools"][0]["argument"]
    expect(tab.field("Volumes")).to_have_value(argument)
    tab.field("Parity").fill("1")
    tab.click("Show plan")
    tab.sees("fewer drives than now (1 instead of 2); a better choice is")
    tab.check_accessibility()
    tab.field("Force").check()
    tab.click("Show plan")
    tab.sees("Warning: with 1 node with 4 drives and parity 1")
    tab.submit("Cancel")
    assert operator(cluster).states() == ["active"]

    tab.click("Widen")
    tab.field("Volumes").fill(f"{argument} {argument.split()[-1][:-1]}5")
    tab.click("Show plan")
    tab.sees("becomes pool 1 (1 set of 3 + 2 drives)")
    tab.sees("make sure that the volumes of every node name the pool as")
    tab.check_accessibility()
    tab.submit("Start")
    operator(cluster).wait_for("retired", "active")
    expect(tab.page.locator("tbody tr").nth(1)).to_contain_text("5 drives")
    assert stored(cluster.s3(1)) == objects
    expect(tab.page.locator("main .callout")).to_contain_text("restart")
    tab.open("drives")
    names = sorted(drive["path"].split("/")[-2] for drive in cluster.ask("drive", "list") if "pool@1" in drive["path"])
    assert sorted(set(tab.page.locator(".tile bdi").all_text_contents())) == names


def test_losses_and_waiting_objects_are_shown(cluster, tabs):
    """The admin API's responses are replaced by those of a cluster that has lost data."""
    tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))

    def respond(path, *documents):
        body = "\n".join(map(json.dumps, documents))
        tab.page.route(re.compile(f"%2F{path}&"), lambda route: route.fulfill(body=body))

    view = cluster.ask("pool", "status")
    view["pools"][0]["lost_sets"] = [3]
    view["progress"]["versions_lost"] = 1
    respond("pools", view)
    respond("lost-versions", {"versions": [{"bucket": "b", "key": "gone", "version_id": "null", "size": 1}] * 2})
    tab.open("pools")
    tab.sees("Set 3 of pool 0 was abandoned")
    tab.click("List lost versions")
    expect(tab.scope().locator("tbody tr")).to_have_text([re.compile("b/gone")])
    tab.submit("Close")

    sets = [{"set": 0, "pending_versions": 7, "pending_bytes": 2048, "done": 2}, {"set": 1, "done": 0}]
    nodes = [{"node": name, "heal": {"rebuilds": [], "reencoding": sets}} for name in "ab"]
    respond("nodes", *nodes, {"node": "http://c", "error": "timeout"})
    tab.open("repair")
    tab.sees("no status from c")
    cells = tab.page.locator("section", has_text="Re-encoding").locator("td")
    expect(cells).to_have_text(["Set 0", "7 versions", "2.0 KiB", "4", "Set 1", "unknown", "", "0"])
