"""Access that an LDAP or OpenID user has lost stays away, also while other things fail."""

import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pytest
from harness import is_ready, run, shared, until
from identity_provider import Provider
from support.ldap_node import REFUSED, Node, outcomes, with_key, writer
from support.ldap_server import BASE, GROUPS, PACKAGE, PASSWORD, PEOPLE, Slapd
from support.web_identity import call_sts, credentials

pytestmark = pytest.mark.skipif(not PACKAGE.exists(), reason="needs slapd")

BRANCH = f"ou=Branch,{BASE}"
READER = f"cn=Reader,{PEOPLE}"


@pytest.fixture(scope="module")
def slapd(tmp_path_factory):
    limits = f'limits dn.exact="{READER}" size=5 size.pr=5 size.prtotal=unlimited'
    access = f'access to * by dn.exact="{READER}" read by * break'
    server = Slapd(tmp_path_factory.mktemp("slapd"), limits, access)
    server.add_user("reader")
    server.add(BRANCH, "organizationalUnit")
    yield server
    server.stop()
    shutil.rmtree(server.dir)


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    made = Provider(tmp_path_factory.mktemp("provider"))
    yield made
    made.server.shutdown()


@pytest.fixture(scope="module")
def node(slapd, provider):
    env = slapd.settings(
        "HOLDFAST_LDAP_",
        LOOKUP_BIND_DN=READER,
        LOOKUP_BIND_PASSWORD=PASSWORD,
        USER_DN_SEARCH_BASE_DN=f"{BRANCH};{PEOPLE}",
        USER_DN_SEARCH_FILTER="(|(mail=%s)(uid=%s))",
        GROUP_SEARCH_FILTER="(|(member=%d)(memberUid=%s))",
        REFRESH_INTERVAL="1s",
    )
    env |= {"HOLDFAST_OPENID_CONFIG_URL": provider.url, "HOLDFAST_OPENID_CLIENT_ID": "store"}
    with Node(slapd.dir, env) as made:
        yield made


def wait_refused(node, both):
    until("the session and the key should be refused", lambda: outcomes(node, both) == REFUSED)


def test_the_newest_token_decides(node, provider):
    def sign_in(age, policy):
        return credentials(node.url, provider.token(sub="ida", iat=now - age, policy=policy))

    now = int(time.time())
    both = with_key(node, sign_in(40, "readwrite"))
    sign_in(30, "readonly")
    sign_in(10, "readonly")
    assert outcomes(node, [*both, sign_in(20, "readwrite")]) == ["AccessDenied"] * 3


def test_a_token_of_the_same_second_does_not_undo_a_demotion(node, provider):
    now = int(time.time())
    wide, narrow = (provider.token(sub="uma", iat=now, policy=name) for name in ("readwrite", "readonly"))
    both = with_key(node, credentials(node.url, wide))
    credentials(node.url, narrow)
    assert outcomes(node, [credentials(node.url, wide), *both]) == ["AccessDenied"] * 3


@pytest.mark.long("it repeats a race")
def test_an_older_token_does_not_win_against_a_concurrent_newer_one(node, provider):
    now = int(time.time())
    for user in range(12):
        first, wide, narrow = (
            provider.token(sub=f"racer{user}", iat=now - age, policy=policy)
            for age, policy in [(60, "readonly"), (40, "readwrite"), (20, "readonly")]
        )
        credentials(node.url, first)
        with ThreadPoolExecutor(2) as threads:
            sessions = list(threads.map(lambda token: credentials(node.url, token), [wide, narrow]))
        assert outcomes(node, sessions) == ["AccessDenied"] * 2


@pytest.mark.long("it needs a cluster")
def test_a_known_user_signs_in_without_a_write_quorum(provider):
    def token(age, policy):
        return provider.token(sub="val", iat=int(time.time()) - age, policy=policy)

    env = {"HOLDFAST_OPENID_CONFIG_URL": provider.url, "HOLDFAST_OPENID_CLIENT_ID": "store"}
    with shared(2, 1, env=env) as cluster:
        url = cluster.endpoints[0]
        cluster.s3().create_bucket(Bucket="data")
        credentials(url, token(20, "readwrite"))
        cluster.fault("kill-node", 2)
        until("writes should stop", lambda: not is_ready(urlsplit(url).port))
        assert "<SessionToken>" in call_sts(url, token(10, "readwrite"))
        assert "<SessionToken>" not in call_sts(url, token(0, "readonly"))


def test_a_wider_token_does_not_widen_a_session(node, provider):
    both = [credentials(node.url, provider.token(sub="ola", policy=name)) for name in ("readonly", "readwrite")]
    assert outcomes(node, both) == ["AccessDenied", "ok"]
    env = dict(zip(("HOLDFAST_ROOT_USER", "HOLDFAST_ROOT_PASSWORD", "HOLDFAST_SESSION_TOKEN"), both[0], strict=True))
    assert "sign in again" in node.adminctl("accesskey", "create", check=False, **env)


@pytest.mark.long("each revocation takes three seconds")
def test_commands_reach_an_openid_user(node, provider):
    def token():
        # `iat` has whole seconds, so a token from the second of a revocation counts as older than it.
        time.sleep(1 - time.time() % 1)
        return provider.token(sub="jon", iat=int(time.time()), policy="readwrite")

    name = provider.issuer.removeprefix("http://") + "/jon"
    first = token()
    both = with_key(node, credentials(node.url, first))
    node.adminctl("user", "disable", name)
    assert "is disabled" in call_sts(node.url, token())
    assert outcomes(node, both) == REFUSED
    node.adminctl("user", "enable", name)
    node.adminctl("user", "end-sessions", name)
    assert outcomes(node, both) == ["InvalidToken", "ok"]
    assert "ExpiredTokenException" in call_sts(node.url, first)
    both[0] = credentials(node.url, token())
    node.adminctl("user", "remove", name)
    assert node.put(credentials(node.url, token())) == "ok"
    assert outcomes(node, both) == REFUSED
    for command in ("disable", "remove", "end-sessions"):
        for nobody in (name + "x", "nobody", f"cn=Nobody,{PEOPLE}"):
            assert "does not exist" in node.adminctl("user", command, nobody, check=False)


@pytest.mark.long("each revocation takes three seconds")
def test_an_ldap_user_is_disabled_during_an_outage(slapd, node):
    slapd.add_user("kai")
    both = writer(node, "kai")
    slapd.stop()
    try:
        node.adminctl("user", "disable", "kai")
    finally:
        slapd.start()
    assert outcomes(node, both) == REFUSED
    assert "is disabled" in node.sts("kai")[1]["Message"]
    node.adminctl("user", "enable", "kai")
    assert outcomes(node, both) == ["ok", "ok"]


@pytest.mark.parametrize("command", ["remove", pytest.param("enable", marks=pytest.mark.long)])
def test_a_namesake_inherits_only_by_command(slapd, node, command):
    name = f"to-{command}"
    dn = slapd.add_user(name)
    both = writer(node, name)
    slapd.change(dn, "delete")
    slapd.add_user(name)
    assert "another LDAP entry" in node.sts(name)[1].get("Message", "")
    assert outcomes(node, both) == REFUSED
    node.adminctl("policy", "attach", "readonly", "--to-group", slapd.add_group(name, dn))
    node.adminctl("user", command, name)
    expected = {"remove": ["AccessDenied", *REFUSED], "enable": ["ok", "InvalidToken", "ok"]}
    assert outcomes(node, [node.sign_in(name), *both]) == expected[command]


@pytest.mark.long("each case waits for a refresh")
@pytest.mark.parametrize(
    ("attribute", "usable", "blocked"),
    [
        ("userAccountControl", "512", "514"),
        ("shadowExpire", "99999", "1"),
        ("accountExpires", str(2**63 - 1), "132000000000000000"),
        ("krbPrincipalExpiration", "29990101000000Z", "20200101000000Z"),
        ("nsAccountLock", "false", "TRUE"),
    ],
)
def test_locked_and_expired_accounts_are_refused(slapd, node, attribute, usable, blocked):
    dn = slapd.add_user(attribute)
    slapd.replace(dn, attribute, usable)
    both = writer(node, attribute)
    slapd.replace(dn, attribute, blocked)
    assert node.sts(attribute)[0] == 400
    wait_refused(node, both)


def test_groups_are_found_on_all_pages_and_by_any_login_name(slapd, node):
    slapd.replace(slapd.add_user("Lea"), "mail", "lea@example.org")
    groups = [slapd.add(f"cn=unix{n},{GROUPS}", "posixGroup", gidNumber=str(n), memberUid="lea") for n in range(7)]
    node.adminctl("policy", "attach", "readwrite", "--to-group", groups[-1])
    assert node.put(node.sign_in("lea")) == "ok"


def test_a_missing_group_base_keeps_groups_and_revocation(slapd, node):
    group = slapd.add_group("kept", slapd.add_user("pia"))
    node.adminctl("policy", "attach", "readwrite", "--to-group", group)
    member = node.sign_in("pia")
    leaver = slapd.add_user("rex")
    both = writer(node, "rex")
    rdn, parent = GROUPS.split(",", 1)
    run("ldapmodrdn", *slapd.client_options(), "-r", GROUPS, "ou=Moved")
    try:
        assert node.sts("pia")[0] == 503
        slapd.change(leaver, "delete")
        wait_refused(node, both)
        assert node.put(member) == "ok"
    finally:
        run("ldapmodrdn", *slapd.client_options(), "-r", f"ou=Moved,{parent}", rdn)


def test_a_deleted_base_dn_affects_only_its_users(slapd, node):
    slapd.add(f"cn=Max,{BRANCH}", "person", sn="max", uid="max", userPassword=PASSWORD)
    both = writer(node, "max")
    run("ldapdelete", *slapd.client_options(), "-r", BRANCH)
    slapd.add_user("nia")
    writer(node, "nia")
    wait_refused(node, both)
    until("status should name the base DN", lambda: BRANCH in node.adminctl("status", "problems"))
