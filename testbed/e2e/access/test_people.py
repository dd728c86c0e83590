"""LDAP and OpenID users keep what belongs to them through moves, lockouts, restarts and changes of the settings."""

import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from harness import shared, until
from identity_provider import Provider
from support.ldap_node import REFUSED, Node, outcomes, with_key, writer
from support.ldap_server import BASE, PACKAGE, PEOPLE, Slapd
from support.replication import root_keys, with_keys
from support.web_identity import credentials

pytestmark = pytest.mark.skipif(not PACKAGE.exists(), reason="needs slapd")

MOVED = f"ou=Moved,{PEOPLE}"
DEFAULT_POLICY = f"cn=default,{BASE}"
STRICT_POLICY = f"cn=strict,{BASE}"


@pytest.fixture(scope="module")
def slapd(tmp_path_factory):
    server = Slapd(tmp_path_factory.mktemp("slapd"), "overlay ppolicy", f"ppolicy_default {DEFAULT_POLICY}")
    server.add(MOVED, "organizationalUnit")
    for dn, seconds in [(DEFAULT_POLICY, "4"), (STRICT_POLICY, "0")]:
        rules = {"pwdAttribute": "userPassword", "pwdLockout": "TRUE", "pwdMaxFailure": "1"}
        server.add(dn, "device\nobjectClass: pwdPolicy", pwdLockoutDuration=seconds, **rules)
    yield server
    server.stop()
    shutil.rmtree(server.dir)


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    made = Provider(tmp_path_factory.mktemp("provider"))
    yield made
    made.server.shutdown()


def ldap_settings(slapd, interval):
    return slapd.settings("HOLDFAST_LDAP_", REFRESH_INTERVAL=interval)


def openid_settings(provider, **more):
    settings = {"CONFIG_URL": provider.url, "CLIENT_ID": "store"} | more
    return {f"HOLDFAST_OPENID_{name}": value for name, value in settings.items()}


def test_a_ban_and_keys_follow_a_move_before_any_refresh(slapd):
    with Node(slapd.dir, ldap_settings(slapd, "1h")) as node:
        banned = slapd.add_user("ann")
        mover = slapd.add_user("bob")
        both = writer(node, "bob")
        node.adminctl("user", "disable", "ann")
        slapd.move(banned, f"cn=Ann Married,{PEOPLE}")
        slapd.move(mover, f"cn=Bob,{MOVED}")
        slapd.add_user("newcomer", "Bob")
        node.adminctl("policy", "attach", "readwrite", "--to-group", slapd.add_group("a", f"cn=Ann Married,{PEOPLE}"))
        with ThreadPoolExecutor() as threads:
            refusal = threads.submit(node.sts, "ann")
            assert outcomes(node, [node.sign_in("bob"), *both]) == ["ok", "InvalidToken", "ok"]
        assert "is disabled" in refusal.result()[1]["Message"]
        assert "no policy" in node.sts("newcomer")[1]["Message"]


def test_a_refresh_finds_moves_and_the_end_of_a_lockout(slapd):
    """The only refresh of all users is that at startup."""
    env = ldap_settings(slapd, "1h")
    with Node(slapd.dir, env) as node:
        dns = {name: slapd.add_user(name) for name in ("cleo", "dan", "eve")}
        slapd.replace(dns["eve"], "pwdPolicySubentry", STRICT_POLICY)
        keys = {name: writer(node, name)[1] for name in dns}
        moved = slapd.move(dns["cleo"], f"cn=cleo,{MOVED}").lower()
        assert [node.sts(name, "wrong")[0] for name in ("eve", "dan")] == [400, 400]
        node.restart(env)
        until("the key should follow its owner", lambda: moved in node.adminctl("accesskey", "list"))
        until("the key should work after the lockout", lambda: node.put(keys["dan"]) == "ok")
        assert outcomes(node, [keys["cleo"], keys["eve"]]) == ["ok", "InvalidAccessKeyId"]


def test_credentials_lose_what_the_settings_no_longer_grant(slapd, provider):
    subjects = "kept=readwrite demoted=readwrite removed=readwrite"
    env = ldap_settings(slapd, "1h") | openid_settings(provider, SUBJECT_POLICIES=subjects)
    with Node(slapd.dir, env) as node:
        slapd.add_user("fay")
        of_ldap = writer(node, "fay")
        kept, demoted, removed = (
            with_key(node, credentials(node.url, provider.token(sub=name))) for name in ("kept", "demoted", "removed")
        )
        node.restart(openid_settings(provider, SUBJECT_POLICIES="kept=readwrite demoted=readonly"))
        assert outcomes(node, kept + demoted) == ["ok", "ok", "AccessDenied", "AccessDenied"]
        assert outcomes(node, removed + of_ldap) == REFUSED * 2
        for other in (
            openid_settings(provider),
            openid_settings(provider, CLIENT_ID="new", ROLE_POLICY="readwrite"),
            {},
        ):
            node.restart(other)
            assert outcomes(node, kept) == REFUSED
        # A provider that is down has not been removed.
        node.restart(env | {"HOLDFAST_OPENID_CONFIG_URL": f"{provider.issuer}/broken"})
        assert outcomes(node, removed + of_ldap) == ["ok"] * 4


def test_first_sign_ins_write_little_and_survive_a_restart(provider, tmp_path):
    def sign_in(subject, policy="readwrite", **claims):
        return credentials(node.url, provider.token(sub=subject, policy=policy, iat=int(time.time()), **claims))

    def stored_bytes():
        return int(Path(f"/proc/{node.daemon.process.pid}/io").read_text().split("wchar:")[1].split()[0])

    env = openid_settings(provider)
    with Node(tmp_path, env) as node:
        for number in range(12):
            sign_in(f"large{number}", name="x" * 35_000)
        sessions, written = [], []
        for number in range(5):
            before = stored_bytes()
            sessions.append(sign_in(f"small{number}"))
            written.append(stored_bytes() - before)
        # A checkpoint can add to any one of them.
        assert sorted(written)[2] < 2 * 35_000, written
        sign_in("small0", "readonly")
        node.restart(env)
        assert outcomes(node, sessions[:2]) == ["AccessDenied", "ok"]


@pytest.mark.long("it needs two clusters")
def test_a_logged_sign_in_reaches_the_standby_and_counts_for_a_backup(provider):
    def sign_in(site, subject, policy="readonly"):
        credentials(site.endpoints[0], provider.token(sub=subject, policy=policy))

    env = openid_settings(provider)
    with shared(1, 1, env=env) as primary, shared(1, 1, env=env) as standby:
        sign_in(primary, "first")
        with_keys(
            primary, root_keys(standby), "site", "add", standby.endpoints[0], "--primary-url", primary.endpoints[0]
        )
        primary.adminctl("backup", "start")
        sign_in(primary, "second")
        sign_in(primary, "third")
        assert "a user, group or policy" in primary.adminctl("backup", "finish", check=False).stderr
        primary.adminctl("site", "switch")
        standby.adminctl("user", "disable", provider.issuer.removeprefix("http://") + "/third")


class Member(Node):
    """A node of a cluster."""

    def __init__(self, cluster, number):
        self.url = cluster.endpoints[number - 1]
        self.port = urlsplit(self.url).port
