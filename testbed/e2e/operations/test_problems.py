"""The list of problems that a node serves to `adminctl status` and to Prometheus."""

import json
import os

import pytest
from harness import BIN, costly, free_port, run, shared, until, wait_ready
from support.kms_nodes import ENV, FIRST, SECRET, start_all
from support.kms_nodes import nodes as nodes
from support.metrics import samples, scrape
from support.pools import fill, operator, stored
from support.releases import make as make
from support.releases import old as old
from support.sites import two_sites, wait_caught_up


def faults(cluster, node=1):
    """The causes, each with its symptoms."""
    causes = []
    for problem in cluster.ask("status", "problems", node=node):
        if "part_of" in problem:
            assert problem["part_of"] == causes[-1]["code"]
            causes[-1]["symptoms"].append(problem)
        else:
            causes.append(problem | {"symptoms": []})
    return [it for it in causes if it["severity"] != "risk"]


def codes(problems):
    return [it["code"] for it in problems]


def check_a_dead_node_is_one_problem(cluster):
    cluster.fault("kill-node", 4)

    def settled():
        found = faults(cluster)
        return found if codes(found) == ["node-unreachable"] and found[0]["symptoms"] else None

    [problem] = until("the node should be the only problem", settled, details=lambda: faults(cluster))
    assert problem["parts"] == {"nodes": [cluster.endpoints[3]], "drives": [], "sets": [0]}
    assert "writes-at-risk" in codes(problem["symptoms"])
    # Scripts for release 0.4 search the list itself.
    assert any("will stop accepting writes" in it["what"] for it in cluster.ask("status")["problems"])
    text = cluster.adminctl("status", "problems").stdout
    assert text.startswith(f"warning [node-unreachable] {cluster.endpoints[3]} is unreachable"), text
    assert "\n  also: set 0 will stop accepting writes" in text
    assert "online    3 of 4 nodes, 3 of 4 drives" in cluster.adminctl("status").stdout


def test_a_dead_node_is_one_problem_with_one_code_in_status_and_metrics():
    with shared(4, 1) as cluster:
        cluster.wait_healthy()
        check_a_dead_node_is_one_problem(cluster)

        def counts():
            name = 'holdfast_problems{code="node-unreachable",severity="warning",remedy="hardware"}'
            return sorted(samples(scrape(cluster, node=node)[1]).get(name, 0) for node in (1, 2, 3))

        until("one node should count it", lambda: counts() == [0, 0, 1], seconds=90, details=counts)
        known = [samples(scrape(cluster, node=node)[1])["holdfast_problems_known"] for node in (1, 2, 3)]
        assert sorted(known) == [0, 0, 1]


def test_a_broken_link_between_sites_is_one_problem_at_each_and_the_standby_names_the_promotion():
    with two_sites() as sites:
        sites.add()
        sites.a.s3().create_bucket(Bucket="data")
        wait_caught_up(sites.a)
        with sites.partition():
            sites.a.s3().put_object(Bucket="data", Key="key", Body=b"unsent")

            def outline(cluster):
                return [(it["code"], codes(it["symptoms"])) for it in faults(cluster)]

            until(
                "the backlog should be a symptom",
                lambda: outline(sites.a) == [("site-failing", ["standby-behind"])],
                details=lambda: faults(sites.a),
            )
            assert "command" not in faults(sites.a)[0]["remedy"]

            def command():
                return [it["remedy"].get("command") for it in faults(sites.b)]

            promote = ["adminctl", "site", "promote", "--force"]
            until("the standby should name the last resort", lambda: command() == [promote], details=command)
            assert faults(sites.b)[0]["remedy"]["loses_data"]


@costly
def test_the_advice_for_a_node_that_is_gone_for_good_ends_its_problem():
    with shared(4, 1) as cluster:
        objects = fill(cluster.s3(), 10)
        check_a_dead_node_is_one_problem(cluster)
        cure = faults(cluster)[0]["cure"]
        assert "`adminctl pool add`" in cure and "`adminctl pool decommission`" in cure
        admin = operator(cluster)
        admin("pool", "add", *cluster.start_pool(4, 1), "--yes")
        admin("pool", "decommission", 0, "--yes")
        operator(cluster, 5).wait_for("retired", "active")
        until("no problem should remain", lambda: not faults(cluster, 5), details=lambda: faults(cluster, 5))
        assert stored(cluster.s3(5)) == objects


@pytest.mark.long("needs the last release")
def test_adminctl_diagnoses_a_cluster_of_the_last_release(old, make):
    cluster = make(4, 1, holdfastd=old)
    cluster.wait_healthy()
    check_a_dead_node_is_one_problem(cluster)


def test_a_user_sees_only_the_problems_of_reports_that_they_may_read(folder):
    with shared(1, 4) as cluster:
        (folder / "password").write_text("long-password")
        for user, actions in (("viewer", []), ("healer", ["admin:Heal"])):
            statement = {"Effect": "Allow", "Action": ["admin:ServerInfo", *actions]}
            (folder / "policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
            cluster.adminctl("policy", "set", user, folder / "policy")
            cluster.adminctl("user", "add", user, "--password-file", folder / "password", "--policy", user)
        cluster.adminctl("user", "add", "writer", "--password-file", folder / "password", "--policy", "readwrite")

        def ask_as(user):
            login = {"HOLDFAST_ROOT_USER": user, "HOLDFAST_ROOT_PASSWORD": "long-password"}
            command = (BIN / "adminctl", "--endpoint", cluster.endpoints[0], "status", "problems")
            return run(*command, env=os.environ | login, check=False)

        cluster.adminctl("scrub", "pause")
        until("the pause should be shown", lambda: "[scrub-paused]" in ask_as("healer").stdout)
        seen = ask_as("viewer")
        assert seen.returncode == 0 and "scrub" not in seen.stdout, seen
        assert "AccessDenied" in ask_as("writer").stderr


def check_differing_settings(node, *words):
    """The problem needs a person, so the rule of the alert HoldfastProblem matches its metric."""

    def found():
        problems = json.loads(node.adminctl("--json", "status", "problems", check=False).stdout)
        return [it for it in problems if it["code"] == "settings-differ" and "part_of" not in it]

    [problem] = until("the settings should be a problem", found, details=node.problems)
    assert all(word in problem["what"] for word in words), problem
    assert (problem["severity"], problem["remedy"]["kind"]) == ("warning", "external")


def test_a_node_with_an_old_settings_file_is_a_problem_with_a_metric(nodes):
    cluster = nodes(3)
    strict = {"HOLDFAST_ENCRYPTION": "s3", "HOLDFAST_PUBLIC_ACCESS": "off", "HOLDFAST_KMS_KEY": FIRST}
    start_all(cluster, strict, strict, {})
    until("all nodes should report", lambda: cluster[0].problems().count("was started with") == 3)
    check_differing_settings(cluster[0], f": {cluster[2].url} was started", *strict)
    sample = 'holdfast_problems{code="settings-differ",severity="warning",remedy="external"} 1'
    until("a node should count it", lambda: any(sample in it.send("GET", "/_metrics").decode() for it in cluster))
    cluster[2].start(**SECRET | strict)
    until("the problem should end", lambda: "settings-differ" not in cluster[0].problems())


def test_a_gateway_with_other_settings_is_a_problem_at_the_nodes(nodes, start):
    cluster = nodes(2)
    strict = {"HOLDFAST_PUBLIC_ACCESS": "off"}
    start_all(cluster, strict, strict)
    port = free_port()
    flags = ("--address", f"127.0.0.1:{port}", "--console-address", "off", "--nodes", cluster[0].url)
    gateway = start("gateway", *flags, env=ENV | SECRET | {"HOLDFAST_CACHE_NAME": "gpu1"})
    wait_ready(gateway, port)
    check_differing_settings(cluster[0], f"gateway gpu1:{port} was started", *strict)
    gateway.stop()
    until("the problem should end", lambda: "settings-differ" not in cluster[0].problems())
