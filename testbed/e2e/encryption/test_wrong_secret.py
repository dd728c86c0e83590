"""A node whose cluster secret cannot decrypt its users or keys is not ready."""

import pytest
from harness import is_ready, run, until, wait_ready
from support.kms_nodes import node as node
from support.kms_nodes import nodes as nodes
from support.kms_nodes import raise_level, start_all

FIRST = "the first cluster secret"
SECOND = "the second cluster secret"
READINESS = ("_health/ready", "_health/serving", "minio/health/ready", "minio/health/cluster")


def expect_unready(node, fix):
    def probe(path):
        status = ("--write-out", "%{http_code}")
        return run("curl", "--silent", *status, f"{node.url}/{path}", check=False).stdout

    def names_fix():
        response = probe("_health/ready")
        assert not response.endswith("200")
        return fix in response and fix in node.daemon.output()

    until("the check and the log should name the fix", names_fix, details=node.daemon.output)
    assert [probe(path)[-3:] for path in READINESS] == ["503"] * 4
    assert is_ready(node.port, "/_health/live")


@pytest.mark.parametrize("wrong", [{"HOLDFAST_CLUSTER_SECRET": SECOND}, {}])
def test_a_node_is_unready_until_it_has_the_secret_of_its_keys(node, wrong):
    node.start_with_object(HOLDFAST_CLUSTER_SECRET=FIRST)
    node.launch(**wrong)
    expect_unready(node, "adminctl kms reset")
    node.start(HOLDFAST_CLUSTER_SECRET=SECOND, HOLDFAST_CLUSTER_SECRET_OLD=FIRST)
    assert node.get("old") == 200


def test_resets_make_all_nodes_ready_after_a_lost_secret(nodes):
    one, two = cluster = nodes(2)
    start_all(cluster, {}, {})
    raise_level(one)
    one.adminctl("kms", "create", "default")
    one.adminctl("user", "add", "ann")
    two.stop()
    for member in cluster:
        member.launch(HOLDFAST_CLUSTER_SECRET=SECOND)
    for kind in ("user", "kms"):
        for member in cluster:
            expect_unready(member, f"adminctl {kind} reset")
        until("status should report it", lambda: "cluster secret" in one.problems())
        one.adminctl(kind, "reset", "--yes")
    for member in cluster:
        wait_ready(member.daemon, member.port)
    until("it should get clients", lambda: is_ready(two.port, "/_health/serving"))
