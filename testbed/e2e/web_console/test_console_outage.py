"""What the web console and `adminctl status` say while nodes or drives are missing."""

import os
import re

import pytest
from console import add_user, allow, console_url, expect, root_keys
from harness import BIN, costly, run, shared, until

NOISE = re.compile("transport error|os error|upgrade all nodes|are upgraded|set recover|pool abandon|lost drive")


def check_status(cluster, sentence):
    def status():
        return cluster.adminctl("status").stdout + cluster.adminctl("status", "problems").stdout

    until("status should name the cause", lambda: re.search(sentence, status()), details=status)
    assert not NOISE.search(text := status()), text


@costly
def test_drives_that_were_taken_offline_are_not_called_lost(tabs):
    with shared(1, 4) as cluster:
        tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
        tab.open("overview")
        tab.sees("Fault tolerance1 drive")
        drives = [drive["drive"] for drive in cluster.ask("drive", "list")[:2]]
        for drive in drives:
            cluster.adminctl("drive", "offline", "--yes", drive)
        sentence = "0 cannot accept writes because 2 drives were taken offline"
        check_status(cluster, sentence)
        assert "drive online" in cluster.adminctl("set", "list").stdout
        tab.open("overview")
        tab.sees("no-quorum")
        for page in ("overview", "buckets", "drives"):
            tab.open(page)
            tab.sees(sentence)
            expect(tab.page.locator("body")).not_to_contain_text(NOISE)
        expect(tab.button("Recover")).to_have_count(0)
        tab.check_accessibility()
        for drive in drives:
            cluster.adminctl("drive", "online", drive)
        cluster.wait_healthy()
        tab.open("buckets")
        expect(tab.page.get_by_label("Cluster health")).to_be_empty()


@pytest.mark.long("CI checks an outage of one node's drives")
def test_every_page_shows_a_down_node_and_then_the_lost_quorum(tabs):
    with shared(3, 1) as cluster:
        cluster.s3(1).create_bucket(Bucket="docs")
        user, password = add_user(cluster, "operator", allow("admin:*"))
        operator = tabs(console_url(cluster.log(1))).sign_in(user, password)
        banner = operator.page.get_by_label("Cluster health")
        cluster.fault("kill-node", 3)
        expect(banner).to_contain_text(f"Node {cluster.endpoints[2]} is unreachable; reads and writes continue")
        cluster.start(3)
        expect(banner).to_be_empty()
        operator.open("overview")
        for node in (2, 3):
            cluster.fault("kill-node", node)
        sentence = r"0 cannot accept writes or serve reads because nodes \S+ and \S+ are unreachable"
        check_status(cluster, sentence)
        operator.sees("only root can see the cluster's state")
        login = {"HOLDFAST_ROOT_USER": user, "HOLDFAST_ROOT_PASSWORD": password}
        command = [BIN / "adminctl", "--endpoint", cluster.endpoints[0], "status"]
        refused = run(*command, env=os.environ | login, check=False)
        assert "reads and writes have stopped" in refused.stderr, refused
        tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
        for page in tab.page.evaluate("import('./router.js').then(({PAGES}) => Object.keys(PAGES))"):
            tab.open(page, bucket="docs", key="a")
            tab.sees(re.compile(sentence))
            assert not NOISE.search(text := tab.page.inner_text("body")), text
