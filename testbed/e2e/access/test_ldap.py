"""LDAP users against a real OpenLDAP: STS, policies, access keys, the console, refreshes and the import."""

import json
import re
import shutil
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from console import console_url
from harness import costly, free_port, until
from minio_server import ACCESS_KEY, MC, MINIO, SECRET_KEY, running_minio
from support.ldap_node import ROOT_KEYS, Node, keys_in
from support.ldap_server import BASE, GROUPS, LOOKUP, PACKAGE, PASSWORD, PEOPLE, Slapd

pytestmark = pytest.mark.skipif(not (PACKAGE.exists() and MC and MINIO), reason="needs slapd, mc and MinIO")

WRONG = "the user name or password is wrong"


def home_policy(directory, variable, **conditions):
    statement = {"Effect": "Allow", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::home/${{{variable}}}/*"}
    path = directory / "policy.json"
    path.write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement | conditions]}))
    return path


@pytest.fixture(scope="module")
def slapd(tmp_path_factory):
    server = Slapd(tmp_path_factory.mktemp("slapd"))
    yield server
    server.stop()
    shutil.rmtree(server.dir)


@pytest.fixture(scope="module")
def node(slapd):
    with Node(slapd.dir, slapd.settings() | {"HOLDFAST_LDAP_REFRESH_INTERVAL": "1s"}) as made:
        yield made


def test_policies_apply_however_names_are_spelled(slapd, node, folder):
    group = slapd.add_group("R&D (Zürich)", slapd.add_user("zoe", r"Doe\, Zoé (%s*)"))
    status, refusal = node.sts("zoe")
    assert (status, refusal["Code"]) == (400, "InvalidParameterValue") and "no policy" in refusal["Message"]
    condition = {"ForAnyValue:StringEquals": {"ldap:groups": group}, "StringLike": {"ldap:user": f"*,{PEOPLE}"}}
    node.adminctl("policy", "set", "own", home_policy(folder, "ldap:username", Condition=condition))
    node.adminctl("policy", "attach", "own", "--to-group", group.upper().replace(",", ", "))
    keys = node.sign_in(" ZOE", in_query=True)
    assert [node.put(keys, key) for key in ("zoe/k", "ZOE/k")] == ["ok", "AccessDenied"]

    node.mc("idp", "ldap", "policy", "attach", "new", "readwrite", "--user", rf"CN=doe\2C zo\c3\a9 (%s*),{PEOPLE}")
    assert node.put(keys) == "ok"
    found = json.loads(node.mc("idp", "ldap", "policy", "entities", "new", "--user", "zoe"))["result"]["userMappings"]
    assert found[0]["policies"] == ["readwrite"]
    assert found[0]["memberOfMappings"] == [{"group": group, "policies": ["own"]}]
    assert "Zürich" in node.mc("idp", "ldap", "policy", "entities", "new")
    twice = node.mc("idp", "ldap", "policy", "entities", "new", "--policy", "own", "--policy", "own")
    assert len(json.loads(twice)["result"]["policyMappings"]) == 1
    node.adminctl("policy", "detach", "readwrite", "--from", "zoe")
    assert node.put(keys) == "AccessDenied"
    for holder in (["--to", "nobody"], ["--to", group], ["--to-group", f"cn=None,{GROUPS}"], ["--to-group", PEOPLE]):
        assert "does not exist" in node.adminctl("policy", "attach", "own", *holder, check=False)
    shown = node.mc("idp", "ldap", "info", "new")
    assert PEOPLE in shown
    assert not any(secret in shown + node.daemon.output() for secret in (LOOKUP[1], PASSWORD, "w%C3%B6rd"))


def test_wrong_sign_ins_look_alike_and_are_limited(slapd, node):
    for dn in (slapd.add_user("bob"), slapd.add_user("twin", "One"), slapd.add_user("twin", "Two")):
        node.adminctl("policy", "attach", "readwrite", "--to", dn)
    with ThreadPoolExecutor(12) as pool:
        assert len(set(pool.map(node.sign_in, ["bob"] * 12))) == 12
    assert node.sts("bob", "")[1]["Code"] == "MissingParameter"
    names = ["nobody", "bo*", "bob)(uid=*", "bob\0", "\\", "twin"]
    for attempt in [(name, PASSWORD) for name in names] + [("bob", "\0")] + [("bob", "wrong")] * 4:
        status, refusal = node.sts(*attempt)
        assert (status, refusal["Code"]) == (400, "InvalidParameterValue") and WRONG in refusal["Message"], attempt
    assert 429 in {node.sts("BOB", "wrong")[0] for _ in range(6)}


def test_users_manage_only_their_own_keys(slapd, node, folder):
    slapd.add_user("cleo")
    slapd.add_user("dan")
    node.adminctl("policy", "attach", "readwrite", "--to", "cleo")
    session = node.sign_in("cleo")
    # This is the request of `create-with-login`, which needs a terminal.
    own = node.create_key(session[0], keys=session)
    other = node.create_key("dan")
    assert (node.put(own), node.put(other)) == ("ok", "AccessDenied")
    command = ("idp", "ldap", "accesskey")
    listed = node.mc(*command, "ls", "new", keys=own)
    assert own[0] in listed and other[0] not in listed
    assert other[0] in node.mc(*command, "ls", "new")
    for name in ("dan", "nobody"):
        assert "AccessDenied" in node.mc(*command, "create", "new", name, keys=session, check=False)
    limited = node.sign_in("cleo", Policy=home_policy(folder, "ldap:username").read_text())
    assert "AccessDenied" in node.mc(*command, "create", "new", keys=limited, check=False)
    node.mc(*command, "rm", "new", own[0], keys=session)
    assert node.put(own) == "InvalidAccessKeyId"


def test_refresh_follows_the_server_but_not_its_outage(slapd, node):
    user = slapd.add_user("erin")
    group = slapd.add_group("Writers", user)
    node.adminctl("policy", "attach", "readwrite", "--to-group", group)
    node.adminctl("policy", "attach", "readonly", "--to", user)
    credentials = [node.sign_in("erin"), node.create_key("erin")]

    def outcomes():
        return {node.put(keys) for keys in credentials}

    slapd.stop()
    try:
        node.logs("cannot use the LDAP server")
        assert node.sts("erin")[0] == 503
        assert outcomes() == {"ok"}
    finally:
        slapd.start()
    slapd.replace(user, "userAccountControl", "514")
    until("a disabled account should be refused", lambda: outcomes().isdisjoint({"ok", "AccessDenied"}))
    assert WRONG in node.sts("erin")[1]["Message"]
    slapd.replace(user, "uid", "erin.married")
    slapd.replace(user, "userAccountControl", "512")
    until("the credentials should work again", lambda: outcomes() == {"ok"})
    slapd.replace(group, "member", LOOKUP[0])
    until("the group's policy should be gone", lambda: outcomes() == {"AccessDenied"})
    slapd.change(user, "delete")
    until("a deleted user should be refused", lambda: node.put(credentials[1]) == "InvalidAccessKeyId")
    assert credentials[1][0] in node.mc("idp", "ldap", "accesskey", "ls", "new", user)
    assert "readonly" in node.mc("idp", "ldap", "policy", "detach", "new", "readonly", "--user", user)


@costly
def test_console_accepts_ldap_and_local_users(slapd, node, tabs):
    node.adminctl("policy", "attach", "consoleAdmin", "--to", slapd.add_user("fay"))
    node.mc("admin", "user", "add", "new", "local-user", "local-password", keys=node.sign_in("fay"))
    url = console_url(node.daemon.output())
    tab = tabs(url)
    tab.try_sign_in("fay", "wrong")
    tab.sees(re.compile(WRONG, re.IGNORECASE))
    tab.sign_in("fay", PASSWORD).open("users")
    tab.sees("local-user")
    tabs(url).sign_in("local-user", "local-password")


@costly
def test_console_attaches_policies_to_ldap_users_and_groups(slapd, node, tabs):
    user = slapd.add_user("hana")
    group = slapd.add_group("Editors", user)
    key = node.create_key("hana")
    namesake = ("hana", "local-password")
    node.mc("admin", "user", "add", "new", *namesake)
    tab = tabs(console_url(node.daemon.output())).sign_in(*ROOT_KEYS)
    for kind, name, dn in [("user", "hana", user), ("group", group.upper(), group)]:
        tab.open("policies")
        tab.click("Attach policies")
        tab.field("Type").select_option(kind)
        tab.field("readwrite").check()
        tab.field("Name").fill("nobody")
        tab.click("Save")
        tab.sees("does not exist")
        tab.field("Name").fill(name)
        tab.submit("Save")
        assert (node.put(key), node.put(namesake)) == ("ok", "AccessDenied")
        tab.page.locator("section tr", has_text=dn).get_by_role("button", name="Edit").click()
        tab.check_accessibility()
        tab.field("readwrite").uncheck()
        tab.submit("Save")
        assert node.put(key) == "AccessDenied"


def test_a_mail_address_does_not_lead_to_another_users_name(slapd, folder):
    """Two domains can have the same login name, which would give both users one home folder."""
    with Node(folder, slapd.settings(USER_DN_SEARCH_FILTER="(|(uid=%s)(mail=%s))")) as node:
        user = slapd.add_user("smith", "Jo Smith")
        slapd.replace(user, "mail", "jo@example.org")
        node.adminctl("policy", "set", "own", home_policy(folder, "ldap:username"))
        node.adminctl("policy", "attach", "own", "--to", user)
        assert node.put(node.sign_in("jo@example.org"), "smith/k") == "ok"
        slapd.add_user("smith", "Al Smith")
        assert node.sts("jo@example.org")[0] == 400
        node.logs("have the same login name")


@pytest.mark.parametrize("mode", ["tls", "starttls", "unverified"])
def test_tls_needs_a_trusted_certificate(slapd, folder, mode):
    slapd.add_user(mode)
    (folder / "password").write_text(LOOKUP[1] + "\n")
    settings = slapd.settings(
        "HOLDFAST_LDAP_",
        # The first server is down.
        SERVER_ADDR=f"127.0.0.1:{free_port()},127.0.0.1:{slapd.port if mode == 'starttls' else slapd.tls_port}",
        SERVER_INSECURE="",
        SERVER_STARTTLS="on" if mode == "starttls" else "",
        TLS_SKIP_VERIFY="on" if mode == "unverified" else "",
        LOOKUP_BIND_PASSWORD="",
        LOOKUP_BIND_PASSWORD_FILE=str(folder / "password"),
    )
    if mode != "unverified":
        with Node(folder, settings) as node:
            assert node.sts(mode)[0] == 503
            node.logs("UnknownIssuer")
        settings["SSL_CERT_FILE"] = str(slapd.ca)
    with Node(folder, settings) as node:
        node.adminctl("policy", "attach", "readwrite", "--to", mode)
        assert node.put(node.sign_in(mode)) == "ok"


def test_wrong_settings_are_named(slapd, folder):
    for name, value in [
        ("SERVER_ADDR", f"ldap://127.0.0.1:{slapd.port}"),
        ("SERVER_INSECURE", "perhaps"),
        ("USER_DN_SEARCH_FILTER", "(uid=%s"),
        ("GROUP_SEARCH_FILTER", "(objectClass=*)"),
        ("GROUP_SEARCH_BASE_DN", ""),
    ]:
        daemon = Node(folder, slapd.settings(**{name: value})).daemon
        assert daemon.ended() != 0
        assert re.search(f"settings: \\w+{name}", daemon.output())
    for change, hint in [
        ({"LOOKUP_BIND_PASSWORD": "mistyped"}, "refuses the lookup account"),
        ({"USER_DN_SEARCH_BASE_DN": f"ou=Typo,{BASE}"}, "check that this base DN exists"),
    ]:
        with Node(folder, slapd.settings(**change)) as node:
            node.logs(hint)
            assert node.sts("bob")[0] == 503
    with Node(folder, slapd.settings(ENABLE="off")) as node:
        assert node.sts("bob")[0] == 501


@pytest.mark.long("it waits for a timeout; CI has a server that is down")
@pytest.mark.provokes(r"panicked at \S*/ldap3-")
@pytest.mark.parametrize("reply", [b"", b"HTTP/1.1 400 Bad Request\r\n\r\n", bytes.fromhex("30050201016100")])
def test_a_silent_or_broken_server_is_an_outage(slapd, folder, reply):
    accepted = []

    def serve():
        # The refresh at startup, and the sign-in.
        for _ in range(2):
            accepted.append(listener.accept()[0])
            accepted[-1].recv(4096)
            accepted[-1].sendall(reply)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        with Node(folder, slapd.settings(SERVER_ADDR=f"127.0.0.1:{listener.getsockname()[1]}")) as node:
            assert node.sts("bob")[0] == 503
            node.logs("cannot refresh LDAP users")
            assert node.put(ROOT_KEYS) == "ok"


@costly
@pytest.mark.parametrize("source", ["server", pytest.param("drives", marks=pytest.mark.long("it takes much CPU time"))])
def test_import_brings_ldap_policies_and_keys(slapd, folder, source):
    name = f"gil-{source}"
    user = slapd.add_user(name, rf"Gil\, José {source}")
    group = slapd.add_group(f"Movers {source}", user)
    unencrypted = slapd.settings() | {"MINIO_KMS_SECRET_KEY": ""}
    with running_minio(folder / "minio", **unencrypted) as old, Node(folder, slapd.settings()) as node:
        old.mc("admin", "policy", "create", "old", "own", home_policy(folder, "aws:username"))
        old.mc("idp", "ldap", "policy", "attach", "old", "own", "--group", group)
        old.mc("idp", "ldap", "policy", "attach", "old", "diagnostics", "--user", user)
        key = keys_in(old.mc("--json", "idp", "ldap", "accesskey", "create", "old", name))
        if source == "drives":
            old.stop()
            node.adminctl("import", "run", "--drives", old.dir / "data")
        else:
            node.adminctl("import", "run", old.url, SOURCE_ACCESS_KEY=ACCESS_KEY, SOURCE_SECRET_KEY=SECRET_KEY)
        assert [node.put(key, path) for path in (f"{name}/k", "k")] == ["ok", "AccessDenied"]
        assert node.put(node.sign_in(name), f"{name}/k") == "ok"
        assert "diagnostics" in node.mc("idp", "ldap", "policy", "entities", "new", "--user", name)


@costly
def test_the_import_at_startup_suspends_users_who_have_left(slapd, folder):
    users = [slapd.add_user(name) for name in ("stays", "leaves")]
    keys = []
    with running_minio(folder / "minio", MINIO_KMS_SECRET_KEY="", **slapd.settings()) as old:
        for user in users:
            old.mc("idp", "ldap", "policy", "attach", "old", "readwrite", "--user", user)
        for name in ("stays", "leaves"):
            keys.append(keys_in(old.mc("--json", "idp", "ldap", "accesskey", "create", "old", name)))
    slapd.change(users[1], "delete")
    source = {"HOLDFAST_IMPORT_FROM": str(old.dir / "data")}
    with Node(folder, source | slapd.settings()) as node:
        assert [node.put(key) for key in keys] == ["ok", "InvalidAccessKeyId"]
    with Node(folder, source) as node:
        node.logs("MinIO had LDAP users")
        assert [node.put(key) for key in keys] == ["InvalidAccessKeyId"] * 2


@costly
def test_an_import_without_ldap_settings_disables_the_keys_of_ldap_users(slapd, folder):
    user = slapd.add_user("early")
    login = {"SOURCE_ACCESS_KEY": ACCESS_KEY, "SOURCE_SECRET_KEY": SECRET_KEY}
    with running_minio(folder / "minio", MINIO_KMS_SECRET_KEY="", **slapd.settings()) as old, Node(folder, {}) as node:
        old.mc("idp", "ldap", "policy", "attach", "old", "readwrite", "--user", user)
        key = keys_in(old.mc("--json", "idp", "ldap", "accesskey", "create", "old", "early"))
        old.s3.create_bucket(Bucket="moved")
        report = node.adminctl("import", "run", old.url, **login)
        assert node.put(key) == "InvalidAccessKeyId"
        assert "HOLDFAST_LDAP_SERVER_ADDR" in report
        node.restart(slapd.settings())
        node.adminctl("import", "run", old.url, **login)
        assert node.put(key) == "ok"
