"""Taking a promotion back, and revocations while two sites cannot reach each other."""

import json
from concurrent.futures import ThreadPoolExecutor

import boto3
import pytest
from botocore.exceptions import ClientError
from harness import client, costly, free_port, is_ready, until, wait_ready
from support.dialects import check_policies, count_headers, write_policies
from support.releases import NEW, restart
from support.releases import old as old
from support.replication import root_keys, two_clusters, versions, with_keys
from support.s3_calls import read
from support.sites import add_user, keys_in, refusal, status, two_sites, wait_caught_up, wait_for, wait_role


@pytest.fixture
def sites():
    with two_sites() as sites:
        sites.a.s3().create_bucket(Bucket="data")
        put(sites.a, "key", b"first")
        yield sites


def put(cluster, key, body=b""):
    cluster.s3().put_object(Bucket="data", Key=key, Body=body)


def open_session(cluster, keys):
    sts = boto3.Session(*keys, region_name="us-east-1").client("sts", endpoint_url=cluster.endpoints[0])
    issued = sts.assume_role(RoleArn="arn:aws:iam::000000000000:role/any", RoleSessionName="test")["Credentials"]
    return issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"]


def can_read(cluster, keys):
    s3 = boto3.Session(*keys, region_name="us-east-1").client("s3", endpoint_url=cluster.endpoints[0])
    try:
        return bool(read(s3, "data", "key"))
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] in (400, 403)
        return False


def problem_with(cluster, text):
    return next((it for it in cluster.ask("status", "problems") if text in it["what"]), None)


def at_once(*commands):
    """Runs adminctl for each cluster and command line, because every revocation waits for seconds."""
    with ThreadPoolExecutor(len(commands)) as pool:
        return list(pool.map(lambda it: it[0].adminctl(*it[1].split()), commands))


def test_a_promotion_is_taken_back_with_the_commands_that_status_names(sites):
    """INV-SITE-3, INV-SITE-4 and INV-SITE-10."""
    a, b = sites.a, sites.b
    app, tester = add_user(a, "app"), add_user(a, "tester")
    a.s3().create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    sites.add()
    session = open_session(b, app)
    with sites.partition():
        b.adminctl("site", "promote", "--force")
        assert "site promote --force" in problem_with(b, "two primaries")["cure"]
        put(b, "test", b"only copy")
        held = b.s3().put_object(Bucket="locked", Key="held", ObjectLockLegalHoldStatus="ON")["VersionId"]
        at_once((b, "user remove tester"), (b, "user end-sessions app"))
        put(a, "later")
    wait_role(a, "demoted")
    keep_here = until("status should offer the choice", lambda: problem_with(a, "stays the primary"))
    assert keep_here["code"] == "two-primaries"
    with sites.partition():
        assert "revocations are unknown" in a.adminctl("site", "promote", "--dry-run").stdout
    undone = a.adminctl(*keep_here["remedy"]["alternative"][1:]).stderr
    assert "`tester`" in undone and "until that site is the standby" in undone and "are unknown" not in undone
    assert can_read(a, app)
    follow = until("status should offer the rejoin", lambda: problem_with(b, "stays the primary"))
    plan = b.adminctl("site", "rejoin", "--dry-run").stdout
    assert "user `tester`" in plan and "`app`" not in plan
    report = b.ask(*follow["remedy"]["command"][1:], "--yes")
    assert ["`tester`" in note for note in report["notes"] if "lost revocation" in note] == [True]
    wait_caught_up(a)
    for site in (a, b):
        assert (keys_in(site, "data"), read(site.s3(), "data", "key")) == ({"key", "later"}, b"first")
        assert not problem_with(site, "not arrived")
    until("the standby should admit users", lambda: can_read(b, app) and can_read(b, tester))
    assert not can_read(b, session)

    rescue = report["rescue_bucket"]
    assert read(b.s3(), rescue, "data/null/test") == b"only copy"
    s3 = client(b.endpoints[0], *app)
    for call in (s3.get_object, s3.delete_object, s3.put_object):
        with pytest.raises(ClientError, match="AccessDenied"):
            call(Bucket=rescue, Key="data/null/test")
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.list_objects_v2(Bucket=rescue)

    warnings = a.adminctl("site", "switch").stderr
    assert "locked ones" in warnings and f"bucket {rescue} is not replicated" in warnings
    wait_caught_up(b)
    assert a.s3().head_object(Bucket="locked", Key="held")["VersionId"] == held
    assert "locked ones" not in b.adminctl("site", "switch").stderr


@pytest.mark.long("CI takes a promotion back after the link has returned")
@pytest.mark.parametrize("has_left", [False, True])
def test_the_primary_keeps_its_role_if_it_is_chosen_before_the_link_returns(sites, has_left):
    a, b = sites.a, sites.b
    sites.add()
    with sites.partition():
        b.adminctl("site", "promote", "--force")
        put(b, "key", b"test")
        put(a, "later")
        if has_left:
            for site in (a, b):
                site.adminctl("site", "remove", "--yes")
        else:
            assert [a.ask("site", "promote", "--force")["term"] for _ in range(2)] == [1, 1]
    if has_left:
        add = (a, root_keys(b), "site", "add", b.endpoints[0])
        assert "--give-up-other" in refusal(with_keys(*add, check=False))
        put(b, "key", b"still writable")
        with_keys(*add, "--give-up-other")
    wait_for(a, "the primary should ask for a rejoin", lambda it: "`adminctl site rejoin` there" in it["problem"])
    assert keys_in(b, b.ask("site", "rejoin", "--yes")["rescue_bucket"]) == {"data/null/key"}
    wait_caught_up(a)
    assert keys_in(a, "data") == {"key", "later"}
    assert versions(a.s3(), "data") == versions(b.s3(), "data")


def test_the_later_of_two_promotions_wins_whatever_the_terms(sites):
    """INV-SITE-1."""
    a, b = sites.a, sites.b
    sites.add()
    with sites.partition():
        assert a.ask("site", "promote", "--force")["term"] == 1
        b.adminctl("site", "promote", "--force")
    wait_role(a, "demoted")
    with sites.partition():
        assert [site.ask("site", "promote", "--force")["term"] for site in (a, b)] == [3, 2]
    wait_role(a, "demoted")
    assert [status(site)["term"] for site in (a, b)] == [4, 4]
    put(b, "later")
    with sites.partition():
        assert [site.ask("site", "promote", "--force")["term"] for site in (a, b)] == [5, 4]
        b.adminctl("site", "remove", "--yes")
    wait_role(a, "demoted")


@costly
def test_revocations_name_the_site_that_lacks_them_and_reach_it_later(sites):
    """INV-SITE-10."""
    a, b = sites.a, sites.b
    users = {name: add_user(a, name) for name in ("removed", "disabled", "owner", "victim")}
    admin = "admin", a.ask("user", "add", "admin", "--policy", "consoleAdmin")["secret_key"]
    authors = {
        name: (name, a.ask("user", "add", name, "--policy", "consoleAdmin")["secret_key"])
        for name in ("detached", "rotated", "widened")
    }
    of_root = a.ask("accesskey", "create", root_keys(a)[0])
    authors["root"] = of_root["access_key"], of_root["secret_key"]
    signed = {name: f"--user {keys[0]} --password={keys[1]}" for name, keys in authors.items()}
    users["leaver"] = add_user(a, "leaver")
    created = a.ask("accesskey", "create", "owner")
    key = created["access_key"], created["secret_key"]
    sites.add()
    sessions = [open_session(site, users["owner"]) for site in (a, b)]
    with sites.partition():
        text, as_json, *at_standby = at_once(
            (a, "user remove removed"),
            (a, "--json user remove admin"),
            (b, "user disable disabled"),
            (b, f"accesskey disable {key[0]}"),
            (b, "user end-sessions owner"),
            (b, f"--user {admin[0]} --password {admin[1]} user disable victim"),
        )
        assert f"not arrived at the other site ({sites.relays[1].url})" in text.stdout
        assert json.loads(as_json.stdout)["not_arrived_at"] == [sites.relays[1].url]
        assert all(sites.relays[0].url in it.stdout for it in at_standby)
        assert not any(can_read(b, it) for it in (users["disabled"], users["victim"], key, sessions[1]))
        assert can_read(b, users["removed"]) and can_read(a, sessions[0])
        assert [len(status(site)["unconfirmed_revocations"]) for site in (a, b)] == [2, 4]
        assert all(problem_with(site, "have not arrived") for site in (a, b))
        at_once(
            (a, "policy detach consoleAdmin --from detached"),
            (a, "user set-password rotated"),
            (a, "policy attach readonly --to widened"),
            (a, f"accesskey remove {authors['root'][0]}"),
            (b, f"{signed['widened']} user disable leaver"),
            *((b, f"{signed[name]} user disable victim") for name in ("detached", "rotated", "root")),
        )
        a.s3().put_bucket_tagging(Bucket="data", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        until("status should name the settings", lambda: problem_with(a, "may not have reached the standby"))
        assert "disable users" in refusal(b.adminctl("user", "enable", "disabled", check=False))
        assert "does not exist" in refusal(b.adminctl("user", "disable", "nobody", check=False))
    for site, session in zip((a, b), sessions, strict=True):
        until("the problem should end", lambda site=site: not problem_with(site, "have not arrived"))
        revoked = (users["removed"], users["disabled"], users["leaver"], key, session)
        until("all should be revoked", lambda site=site, keys=revoked: not any(can_read(site, it) for it in keys))
        until("a removed administrator should change nothing", lambda site=site: can_read(site, users["victim"]))
        notes = "\n".join(status(site)["notes"])
        assert all(f"author {name}:" in notes for name in ("admin", "detached", "rotated", "root"))
    # The bucket's tags are sent after the users.
    wait_caught_up(a)
    a.adminctl("replicate", "verify")
    a.adminctl("user", "enable", "disabled")
    until("the primary should have the last word", lambda: can_read(b, users["disabled"]))

    a.adminctl("site", "remove", "--yes")
    assert "not arrived" in a.adminctl("user", "remove", "owner").stdout
    a.adminctl(*problem_with(a, "have not arrived")["remedy"]["command"][1:], "--yes")
    assert not problem_with(a, "have not arrived")


@pytest.mark.long("it needs the previous release")
def test_revocations_and_a_switch_beside_the_previous_release(old):
    with two_clusters(3, holdfastd=old) as (a, b):
        for name in ("ann", "bob"):
            add_user(a, name)
        with_keys(a, root_keys(b), "site", "add", *b.endpoints, *(f"--primary-url={url}" for url in a.endpoints))
        for node in (1, 2, 3):
            restart(b, node, NEW)
        b.adminctl("level", "raise", "--yes")
        wait_caught_up(a)
        b.adminctl("user", "disable", "bob")
        until("the old primary should follow", lambda: "disabled" in a.adminctl("user", "list").stdout)

        restart(a, 3, NEW)
        with_keys(a, root_keys(b), "user", "remove", "ann", node=3)
        until(
            "the revocation should be confirmed although an old node runs the worker",
            lambda: "not arrived" not in with_keys(a, root_keys(b), "site", "status", node=3).stdout,
        )
        wait_caught_up(a)
        assert "not equal" not in with_keys(a, root_keys(b), "site", "switch", node=3).stderr


def test_a_gateway_that_outlives_its_nodes_serves_no_client_of_a_replaced_primary(sites, start):
    """INV-SITE-7 and INV-SITE-8."""
    a, b = sites.a, sites.b
    user = add_user(a, "ann")
    sites.add()
    port = free_port()
    gateway = start("gateway", "--address", f"127.0.0.1:{port}", "--nodes", *a.endpoints, env=a.facts["env"])
    wait_ready(gateway, port)
    until("the gateway should pass", lambda: is_ready(port, "/_health/primary"))
    s3 = client(f"http://127.0.0.1:{port}", *user)
    a.fault("kill-node", 1)
    b.adminctl("site", "promote", "--force")
    sites.relays[0].blocked = b""

    def is_denied():
        assert not is_ready(port, "/_health/primary")
        with pytest.raises(ClientError) as refused:
            read(s3, "data", "key")
        return "AccessDenied" in str(refused.value)

    until("the gateway should notice the outage", lambda: "checks the site's role again" in gateway.output())
    with ThreadPoolExecutor() as pool:
        started = pool.submit(a.start, 1)
        until("the gateway should learn of the promotion", is_denied)
        started.result()


@pytest.mark.long("it needs the previous release")
def test_users_and_policies_reach_a_standby_of_the_previous_release(old, folder):
    with two_clusters(1, holdfastd=old) as (a, b):
        add_user(a, "ann")
        with_keys(a, root_keys(b), "site", "add", *b.endpoints, *(f"--primary-url={url}" for url in a.endpoints))
        a.fault("stop-node", 1)
        restart(a, 1, NEW, stop=False)
        a.wait_healthy()
        a.adminctl("level", "raise", "--yes")
        for name in ("bob", "eve"):
            add_user(a, name)
        assert "not arrived" not in a.adminctl("user", "remove", "ann").stdout
        assert [it["user"] for it in json.loads(b.adminctl("--json", "user", "list").stdout)] == ["bob", "eve"]

        def check_standby(headers):
            wait_caught_up(a)
            check_policies(b)
            a.adminctl("replicate", "verify")
            assert count_headers(b) == headers

        a.adminctl("user", "remove", "bob")
        write_policies(a, folder)
        assert count_headers(a) == 3
        check_standby(0)
        b.fault("stop-node", 1)
        restart(b, 1, NEW, stop=False)
        b.wait_healthy()
        for headers in (0, 3):
            if headers:
                b.adminctl("level", "raise", "--yes")
            add_user(a, f"user{headers}")
            for bucket in ("for-anyone", "for-bob"):
                a.s3().put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": str(headers), "Value": ""}]})
            check_standby(headers)
