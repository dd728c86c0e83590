"""The web console's page of pools."""

import pytest
from console import console_url, expect, root_keys
from harness import shared
from test_pools import fill, operator


@pytest.fixture
def cluster():
    with shared(1, 4) as made:
        yield made


def test_the_console_adds_and_decommissions_a_pool(cluster, tabs):
    fill(cluster.s3(1), 10)
    volumes = cluster.start_pool(1, 4)
    tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
    tab.open("pools")
    tab.click("Pause moves")
    tab.sees("Moves are paused")
    tab.click("Add pool")
    tab.field("Volumes").fill(" ".join(volumes))
    tab.click("Show plan")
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
