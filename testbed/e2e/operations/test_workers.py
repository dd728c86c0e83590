"""Background workers: their status, their restart after a panic, and failover to another node."""

import os
import re
import socket
from pathlib import Path

import pytest
from event_targets import Webhook, set_rule
from harness import costly, shared, until
from support.members import drives, wait_taken_in
from support.metrics import scrape
from support.pools import fill, operator, stored
from support.replication import root_keys, with_keys
from support.s3_calls import read
from support.sites import Relay, add_user, can_sign_in, status, wait_caught_up, wait_for

ON_ONE_NODE = {"site", "replication-repair", "replication-status", "event-backlog"}
ON_EVERY_NODE = {"users", "event-targets", "destinations", "jobs", "lifecycle", "certificates", "layout"}
ON_EVERY_NODE |= {"replication-wakeup", "drives", "drive-progress", "drive-faults", "old-files", "audit", "audit-file"}
OF_THE_ENGINE = {"resolver", "healer", "purger", "rebuild", "comparison", "read-repair", "re-encoding", "mover"}
OF_THE_ENGINE |= {"move-space", "upload-cleanup", "event-delivery", "replication-delivery"}
# Their rounds are minutes apart. The engine's own tests let them panic in virtual time.
RARE = {"bucket-cleanup", "key-ring"}


def workers(cluster, node):
    [report] = [it for it in cluster.ask("status", "workers") if it["node"] == cluster.endpoints[node - 1]]
    return {worker["name"]: worker for worker in report["workers"]}


def working(cluster, node):
    found = workers(cluster, node).values()
    return {it["name"] for it in found if it["last_success_micros"] and it["failing_seconds"] is None}


def panicked(cluster, node):
    return {name for name, worker in workers(cluster, node).items() if worker["panics"]}


def nodes_by_name(cluster):
    return [cluster.endpoints.index(url) + 1 for url in sorted(cluster.endpoints)]


class NodeFilter(Relay):
    """Closes the connections of one process at once."""

    def __init__(self, cluster, pid):
        self.process = Path("/proc", str(pid))
        super().__init__(cluster)

    def serve(self, near):
        ends = f":{near.getpeername()[1]:04X} 0100007F:{near.getsockname()[1]:04X} "
        inodes = [row.split()[9] for row in (self.process / "net/tcp").read_text().splitlines() if ends in row]
        files = {Path(os.path.realpath(link)).name for link in (self.process / "fd").iterdir()}
        if any(f"socket:[{inode}]" in files for inode in inodes):
            near.close()
        else:
            super().serve(near)


@costly
@pytest.mark.provokes(r"panicked at .*\n.*injected fault")
def test_workers_that_panic_are_reported_replaced_and_restarted():
    env = {"RUST_BACKTRACE": "0", "HOLDFAST_AUDIT_FILE": "audit.jsonl"}
    with shared(2, 2, scale="1/1024", env=env) as cluster:
        first, second = nodes_by_name(cluster)
        names = set(workers(cluster, first))
        # Pools order the nodes as the layout does.
        names -= set() if first == 1 else {"pools"}
        assert names >= ON_ONE_NODE | ON_EVERY_NODE | OF_THE_ENGINE | RARE
        names -= RARE

        def only_the_first_node_leads():
            return working(cluster, first) >= names and not working(cluster, second) & ON_ONE_NODE

        switch = cluster.dir / "faults" / f"panic-workers-{cluster.facts['nodes'][first - 1]['pid']}"
        switch.touch()
        until("each worker should panic", lambda: names <= panicked(cluster, first))
        until("the second node should take over", lambda: working(cluster, second) >= ON_ONE_NODE)
        problem = re.compile(r"worker users has failed for \d+ s .*injected fault")
        until("it should be a problem", lambda: problem.search(cluster.adminctl("status", "problems").stdout))
        assert re.search(r"site .* failing for .*injected fault", cluster.adminctl("status", "workers").stdout)
        for metric in ("panics_total", "failures_total", "failing_seconds"):
            assert re.search(rf'holdfast_background_{metric}{{worker="users"}} [1-9]', scrape(cluster, node=first)[1])

        switch.unlink()
        until("the workers should run again", only_the_first_node_leads, details=lambda: workers(cluster, first))
        assert "worker users was restarted after a panic" in cluster.adminctl("status", "problems").stdout
        assert cluster.log(first).count("worker users: internal error") == 1
        cluster.s3(first).create_bucket(Bucket="after")
        audit = Path(cluster.facts["nodes"][first - 1]["dir"]) / "audit.jsonl"
        until("the audit log should continue", lambda: "CreateBucket" in audit.read_text())


@costly
@pytest.mark.provokes(r"panicked at .*\n.*injected fault")
def test_a_rebuild_a_move_and_stored_events_finish_after_the_engines_workers_have_panicked():
    with shared(2, 2, env={"RUST_BACKTRACE": "0"}) as cluster, Webhook() as hook:
        admin = operator(cluster)
        objects = fill(cluster.s3(), 20)
        admin("pool", "add", *cluster.start_pool(2, 2), "--yes")
        admin.wait_for("active", "active")
        cluster.adminctl("events", "set", "late:webhook", f"endpoint={hook.url}")
        set_rule(cluster.s3(), "data", "late:webhook", "s3:ObjectCreated:Put")

        def failing():
            return [it for it in workers(cluster, 1).values() if it["failing_seconds"] or it["panics"]]

        # A worker whose round failed while nodes were starting counts as failing until its next round.
        until("no worker should fail", lambda: not failing(), details=failing)

        switches = [cluster.dir / "faults" / f"panic-workers-{node['pid']}" for node in cluster.facts["nodes"]]
        for switch in switches:
            switch.touch()
        expected = OF_THE_ENGINE | {"suspension-check"}
        until("the workers should panic", lambda: all(expected <= panicked(cluster, node) for node in (1, 2, 3, 4)))
        hook.status = 500
        objects["late"] = b"its event is stored"
        cluster.s3().put_object(Bucket="data", Key="late", Body=objects["late"])
        admin("pool", "decommission", 1, "--yes")
        wiped = cluster.drive(2, 1)
        gone = {wiped: drives(cluster)[str(wiped)]["drive"]}
        cluster.fault("wipe-drive", 2, 1)
        assert re.search(r"healer .* failing for .*injected fault", cluster.adminctl("status", "workers").stdout)
        assert "injected fault" in str(cluster.ask("heal", "status"))
        assert admin.states() == ["filling", "draining"] and not hook.messages

        for switch in switches:
            switch.unlink()
        hook.status = 200
        admin.wait_for("active", "retired")
        wait_taken_in(cluster, gone)
        hook.expect({("s3:ObjectCreated:Put", "late")})
        assert stored(cluster.s3(2)) == objects
        until("the workers should work", lambda: working(cluster, 2) >= expected, details=lambda: workers(cluster, 2))


def test_the_commands_in_status_resume_all_paused_work():
    with shared(1, 4) as cluster:
        admin = operator(cluster)
        objects = fill(cluster.s3(), 5)
        admin("pool", "pause")
        admin("pool", "add", *cluster.start_pool(1, 4), "--yes")
        admin("heal", "pause")
        admin("scrub", "rate", "1KiB")
        admin("scrub", "start")
        admin("scrub", "pause")

        def commands():
            remedies = [problem["remedy"] for problem in cluster.ask("status", "problems")]
            return {tuple(remedy["command"]) for remedy in remedies if remedy["kind"] == "command"}

        expected = {("adminctl", name, "resume") for name in ("pool", "heal", "scrub")}
        until("status should name each pause", lambda: commands() == expected, details=commands)
        assert "`pool add` is paused: run `adminctl pool resume`" in admin("status", "problems").stdout
        for _, *arguments in commands():
            admin(*arguments)
        admin.wait_for("active", "active")
        assert commands() == set() and stored(cluster.s3()) == objects


@costly
def test_a_standby_follows_and_takes_over_while_the_first_node_cannot_reach_it():
    with shared(2, 2) as primary, shared(1, 1) as standby:
        first, second = nodes_by_name(primary)
        relay = NodeFilter(standby, primary.facts["nodes"][first - 1]["pid"])
        with_keys(primary, root_keys(standby), "site", "add", relay.url, node=second)
        wait_caught_up(primary)

        keys = add_user(primary, "ann")
        primary.s3(first).create_bucket(Bucket="new")
        primary.s3(first).put_object(Bucket="new", Key="key", Body=b"sent")
        wait_caught_up(primary)
        assert read(standby.s3(), "new", "key") == b"sent" and can_sign_in(standby, keys)
        primary.adminctl("user", "disable", "ann")
        until("the standby should refuse the user", lambda: not can_sign_in(standby, keys))

        wait_for(primary, "the site should have no problem", lambda it: not it["problem"])
        problems = primary.adminctl("status", "problems").stdout
        assert f"{primary.endpoints[first - 1]}: cannot reach the other site" in problems
        primary.adminctl("site", "switch", node=second)
        assert (status(primary)["role"], status(standby)["role"]) == ("standby", "primary")
        relay.listener.shutdown(socket.SHUT_RDWR)
