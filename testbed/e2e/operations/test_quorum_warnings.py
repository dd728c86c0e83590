"""Taking a drive offline warns first if that costs a quorum. Of four drives, writes need three and reads two."""

import os
import pty
import subprocess

import pytest
from console import console_url, expect, root_keys
from harness import BIN, TIMEOUT, costly, shared


@pytest.fixture
def cluster():
    with shared(1, 4) as made:
        made.wait_healthy()
        yield made


def offline_at_terminal(cluster, drive, typed, *flags):
    """Returns the exit code."""
    ours, theirs = pty.openpty()
    with os.fdopen(ours, "r+b", 0) as terminal, os.fdopen(theirs, "r+b", 0) as device:
        terminal.write(typed)
        command = [BIN / "adminctl", "--endpoint", cluster.endpoints[0], "drive", "offline", drive, *flags]
        return subprocess.call(command, env=os.environ | cluster.login, stdin=device, stderr=device, timeout=TIMEOUT)


def test_adminctl_asks_at_a_terminal_and_needs_yes_in_a_script(cluster):
    first, second, third, fourth = (cluster.drive(1, number) for number in range(1, 5))
    assert cluster.adminctl("drive", "offline", first).stderr == ""
    assert offline_at_terminal(cluster, second, b"no\n") == 1
    unconfirmed = cluster.adminctl("drive", "offline", second, check=False)
    assert unconfirmed.returncode == 1 and "pass --yes" in unconfirmed.stderr
    assert "no write quorum" in cluster.adminctl("drive", "offline", second, "--yes").stderr
    assert cluster.adminctl("drive", "offline", second).stderr == "", "it is offline already"
    assert "no read quorum" in cluster.adminctl("drive", "offline", third, "--yes").stderr
    assert offline_at_terminal(cluster, fourth, b"", "--yes") == 0


@costly
def test_console_warns_of_a_failure_after_the_dialog_opened(cluster, tabs):
    tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))

    def open_dialog(number):
        tab.page.locator(f'.tile[title="{cluster.drive(1, number)}"]').click()
        with tab.page.expect_response(lambda response: "cluster" in response.url):
            tab.click("Take offline")

    tab.open("drives")
    open_dialog(2)
    expect(tab.scope()).not_to_contain_text("quorum")
    cluster.adminctl("drive", "offline", cluster.drive(1, 1))
    tab.click("Take offline")
    expect(tab.scope()).to_contain_text("set 0 has no write quorum")
    assert cluster.ask("drive", "show", cluster.drive(1, 2))["state"] != "offline"
    tab.submit("Take offline")
    open_dialog(3)
    expect(tab.scope()).to_contain_text("set 0 has no read quorum")
