"""A link that is broken between two nodes, as every node reports it."""

import urllib.error
import urllib.request

from harness import TIMEOUT, costly, shared, until
from support.minio_admin import call


def may_stop(cluster, node):
    """The verdicts of `status stop` at node 1, and of the node's own health check."""
    command = cluster.adminctl("status", "stop", cluster.endpoints[node - 1], check=False).returncode == 0
    try:
        return command, urllib.request.urlopen(
            cluster.endpoints[node - 1] + "/_health/may-stop", timeout=TIMEOUT
        ).status
    except urllib.error.HTTPError as refused:
        return command, refused.code


@costly
def test_a_link_between_two_other_nodes_is_one_problem_and_keeps_the_rest_running():
    """Node 1 used to see nothing wrong, and allowed node 4 to stop, which ended all writes at nodes 2 and 3."""
    with shared(4, 1) as cluster:

        def about_nodes(node):
            found = cluster.ask("status", "problems", node=node)
            return [it for it in found if it["code"].startswith(("link-", "node-")) and "part_of" not in it]

        until("node 4 should be safe to stop", lambda: may_stop(cluster, 4) == (True, 200))
        cluster.fault("cut-link", 2, 3)
        for node in (1, 2, 3, 4):
            until(
                f"node {node} should name the link",
                lambda n=node: [it["code"] for it in about_nodes(n)] == ["link-broken"],
                details=lambda n=node: about_nodes(n),
            )
        [problem] = about_nodes(1)
        assert [url in problem["what"] for url in cluster.endpoints] == [False, True, True, False], problem
        assert may_stop(cluster, 4) == (False, 412)
        assert "cannot reach" in cluster.adminctl("status", "stop", cluster.endpoints[3], check=False).stdout
        until("an end of the link should be safe to stop", lambda: may_stop(cluster, 2)[0])
        cluster.fault("mend-link", 2, 3)
        until("the problem should end", lambda: not about_nodes(1) and may_stop(cluster, 4) == (True, 200))


@costly
def test_a_restart_of_the_cluster_is_refused_while_a_link_is_broken():
    """Nodes 1 and 4 cannot be spared, so any restart would be an outage."""
    with shared(4, 1) as cluster:
        cluster.wait_healthy()
        cluster.fault("cut-link", 2, 3)
        until("the link should be known", lambda: "cannot reach" in cluster.adminctl("status").stdout)
        results = call(cluster, "POST", "v3/service?action=restart&dry-run=false&type=2")["results"]
        assert len(results) == 4 and all("cannot reach" in it["err"] for it in results), results
        assert not any("draining" in cluster.log(node) for node in (1, 2, 3, 4))
