"""Single sign-on with several OpenID Connect providers: in the console, in STS, and behind nginx."""

import json
import os
import re
import socket
import time
import uuid
from urllib.parse import urlencode, urlsplit
from urllib.request import Request, urlopen

import boto3
import pytest
from botocore.exceptions import ClientError
from console import allow, console_url, expect
from harness import BIN, TIMEOUT, client, costly, free_port, run, shared, until
from identity_provider import Provider
from support.mc import find_mc
from support.nginx import running_nginx
from support.web_identity import call_sts, credentials
from vault import Vault, find_vault

READ = {"Bucket": "docs", "Key": "read.txt"}


def minio_settings(suffix, **settings):
    return {f"MINIO_IDENTITY_OPENID_{name}{suffix}": value for name, value in settings.items()}


@pytest.fixture(scope="module")
def providers(tmp_path_factory):
    made = {name: Provider(tmp_path_factory.mktemp(name)) for name in ("staff", "guests", "pods")}
    made["guests"].discovery["token_endpoint_auth_methods_supported"] = ["client_secret_post"]
    del made["pods"].discovery["authorization_endpoint"]
    yield made
    for provider in made.values():
        provider.server.shutdown()


@pytest.fixture
def staff(providers):
    return providers["staff"]


@pytest.fixture(scope="module")
def cluster(providers, tmp_path_factory):
    staff, guests, pods = ({"CONFIG_URL": it.url, "CLIENT_ID": "store"} for it in providers.values())
    secret = tmp_path_factory.mktemp("secret") / "secret"
    secret.write_text(Provider.client_secret + "\n")
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        env = {
            **minio_settings("", **staff, CLIENT_SECRET=Provider.client_secret, DISPLAY_NAME="Staff"),
            **minio_settings("_GUESTS", **guests, CLAIM_USERINFO="on"),
            **minio_settings("_PODS", **pods, ROLE_POLICY="writeonly,job-keys"),
            **minio_settings("_READERS", **pods | {"CLIENT_ID": "readers"}, ROLE_POLICY="readonly,job-keys"),
            **minio_settings("_DOWN", CONFIG_URL=f"http://127.0.0.1:{refusing.getsockname()[1]}/", CLIENT_ID="store"),
            **minio_settings("_OLD", **staff, ENABLE="off"),
            "HOLDFAST_OPENID_CLIENT_SECRET_GUESTS_FILE": str(secret),
            "HOLDFAST_OPENID_SIGN_OUT_GUESTS": "off",
            "MINIO_BROWSER_SESSION_DURATION": "8h",
        }
        with shared(2, 2, env=env) as made:
            made.s3(1).create_bucket(Bucket="docs")
            made.s3(1).put_object(**READ, Body=b"me")
            is_job = {"StringEquals": {"jwt:sub": "job"}}
            set_policy(made, "job-keys", {"Effect": "Allow", "Action": "admin:*ServiceAccount", "Condition": is_job})
            yield made


@pytest.fixture
def tab(tabs, cluster):
    return tabs(console_url(cluster.log(1)))


@pytest.fixture
def nginx(cluster):
    """The console's and S3's URLs at an nginx with default buffers, which alternates between the consoles."""
    console, s3 = free_port(), free_port()
    nodes = "".join(f"server {urlsplit(console_url(cluster.log(node))).netloc};" for node in (1, 2))
    with running_nginx(f"""
        proxy_set_header Host $http_host;
        upstream consoles {{ {nodes} }}
        server {{ listen 127.0.0.1:{console}; location /console/ {{ proxy_pass http://consoles/; }} }}
        server {{ listen 127.0.0.1:{s3}; location / {{ proxy_pass {cluster.endpoints[0]}; }} }}"""):
        yield f"http://127.0.0.1:{console}/console/", f"http://127.0.0.1:{s3}"


def sign_in(tab, label="Staff"):
    tab.page.goto(tab.url)
    tab.click(f"Sign in with {label}")
    tab.wait()


def sign_out_at_provider(tab):
    with tab.page.expect_event("load"):
        tab.click("Sign out")
    expect(tab.button("Sign in")).to_be_visible()
    expect(tab.page.get_by_role("alert")).to_have_count(0)


def s3_of(endpoint, token):
    return boto3.Session(*credentials(endpoint, token), "us-east-1").client("s3", endpoint_url=endpoint)


def can_read(s3):
    try:
        return s3.get_object(**READ)["Body"].read() == b"me"
    except ClientError as error:
        assert error.response["Error"]["Code"] == "AccessDenied"
        return False


def set_policy(cluster, name, *statements):
    (cluster.dir / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    cluster.adminctl("policy", "set", name, cluster.dir / "policy.json")


def sees_object(tab):
    tab.open("object", bucket="docs", key="read.txt")
    expect(tab.page.locator("pre")).to_have_text("me")


def test_the_issuer_and_the_client_select_the_provider(cluster, providers, staff):
    endpoint = cluster.endpoints[0]
    pods = providers["pods"]
    assert can_read(s3_of(endpoint, staff.token(policy="readonly")))
    assert not can_read(s3_of(endpoint, pods.token(policy="readonly")))
    assert can_read(s3_of(endpoint, pods.token(aud="readers")))
    assert can_read(s3_of(endpoint, pods.token(aud="account", azp="readers")))
    assert can_read(s3_of(endpoint, pods.token(aud=["store", "readers"], azp="readers")))
    assert "(aud)" in call_sts(endpoint, staff.token(aud="readers"))
    assert "signature is wrong" in call_sts(endpoint, pods.token(iss=staff.issuer, policy="readonly"))
    assert "IDPCommunicationError" in call_sts(endpoint, pods.token(iss="of the provider that is down"))
    assert not re.search("OPENID.*(no effect|not a known)", cluster.log(1))


def test_a_deny_that_a_token_names_cannot_be_removed(cluster, staff):
    set_policy(cluster, "no-docs", allow("s3:*", "docs/*", Effect="Deny"))
    s3 = s3_of(cluster.endpoints[0], staff.token(sub="temp", policy="readonly,no-docs"))
    assert "restricts the OpenID user" in cluster.adminctl("policy", "remove", "no-docs", check=False).stderr
    assert not can_read(s3)
    set_policy(cluster, "no-docs", allow("s3:GetObject", "absent/*"))
    cluster.adminctl("policy", "remove", "no-docs")


@pytest.mark.parametrize(
    ("changes", "cause"),
    [
        (minio_settings("_B", CLIENT_ID=""), "needs both MINIO_IDENTITY_OPENID_CONFIG_URL_B and"),
        (minio_settings("_B", CLIENT_ID="a"), "name the same client"),
        (minio_settings("_B", CLAIM_USERINFO="maybe"), "MINIO_IDENTITY_OPENID_CLAIM_USERINFO_B is maybe"),
        ({"HOLDFAST_CONSOLE_SESSION_DURATION": "5m"}, "at least 15m"),
    ],
)
def test_invalid_settings_are_named(staff, tmp_path, changes, cause):
    env = minio_settings("_A", CONFIG_URL=staff.url, CLIENT_ID="a")
    env |= minio_settings("_B", CONFIG_URL=staff.url, CLIENT_ID="b") | changes
    done = run(BIN / "holdfastd", "server", f"--address=127.0.0.1:{free_port()}", tmp_path, env=env, check=False)
    assert done.returncode and cause in done.stdout + done.stderr


@costly
def test_each_provider_for_people_has_a_button(tab, staff):
    tab.page.goto(tab.url)
    buttons = tab.page.get_by_role("button", name="Sign in with")
    expect(buttons).to_have_text([f"Sign in with {name}" for name in ("Staff", "DOWN", "GUESTS")])
    tab.click("Sign in with DOWN")
    tab.sees("provider is unreachable")
    staff.claims = {"policy": "readonly", "aud": ["store", "web"], "azp": "web"}
    tab.click("Sign in with Staff")
    tab.sees("another client (azp)")
    tab.page.goto(f"{tab.url}oauth_callback?error=access_denied&error_description=Not+assigned")
    tab.sees("access_denied: Not assigned")


@costly
def test_userinfo_adds_the_claims_of_the_same_user(cluster, tab, providers):
    guests = providers["guests"]
    guests.userinfo = {"policy": "readwrite", "email": "eve@guests.example"}
    sign_in(tab, "GUESTS")
    tab.sees("eve@guests.example")
    sees_object(tab)
    with tab.page.expect_response("**/api/sign-out") as response:
        tab.click("Sign out")
    assert response.value.json()["sign_out_url"] is None
    for access_token, expected in [("eve", "<Credentials>"), ("bob", "another user"), ("", "WebIdentityAccessToken")]:
        assert expected in call_sts(cluster.endpoints[0], guests.token(), WebIdentityAccessToken=access_token)


def test_a_user_manages_keys_in_the_console_and_signs_out_at_the_provider(cluster, tab, staff):
    staff.claims = {"sub": "kim", "policy": "readwrite", "email": "kim@example.com"}
    sign_in(tab)
    tab.open("keys")
    tab.click("Create access key")
    tab.submit("Create")
    [key] = [key for key in cluster.ask("accesskey", "list") if key["user"].endswith("/kim")]
    assert key["expires_at"] == pytest.approx(time.time() + 90 * 86400, abs=3600)
    tab.page.reload()
    expect(tab.button(f"Delete {key['access_key']}")).to_be_visible()
    sign_out_at_provider(tab)
    assert ">kim<" in call_sts(cluster.endpoints[0], staff.sign_outs.pop()["id_token_hint"])


@pytest.fixture
def mc(cluster, tmp_path):
    def call(keys, *args, check=True):
        env = os.environ | {"MC_HOST_store": cluster.endpoints[0].replace("//", f"//{':'.join(keys)}@")}
        return json.loads(run(find_mc(), "--json", "--config-dir", tmp_path, *args, env=env, check=check).stdout)

    return call


def test_a_workload_creates_no_key_unless_a_policy_allows_it(cluster, providers, mc):
    session = credentials(cluster.endpoints[0], providers["pods"].token(sub="stranger"))
    refusal = mc(session, "admin", "accesskey", "create", "store", check=False)
    assert "do not allow admin:CreateServiceAccount" in str(refusal)


@costly
def test_a_key_never_gets_the_permissions_of_another_client(cluster, providers, mc):
    endpoint = cluster.endpoints[0]

    def session(client_id):
        return credentials(endpoint, providers["pods"].token(sub="job", aud="account", azp=client_id))

    def create_key(keys):
        created = mc(keys, "admin", "accesskey", "create", "store")
        return created["accessKey"], client(endpoint, created["accessKey"], created["secretKey"])

    writer = session("store")
    name, s3 = create_key(writer)
    reader = session("readers")
    assert not can_read(s3)
    s3.put_object(Bucket="docs", Key="written")

    mc(reader, "admin", "accesskey", "rm", "store", name)
    name, s3 = create_key(reader)
    for command in (["create", "store"], ["edit", "store", name, "--secret-key", "a-new-secret"]):
        assert "client `readers`" in str(mc(writer, "admin", "accesskey", *command, check=False))
    session("store")
    assert can_read(s3)


def test_an_administrator_uses_adminctl_and_mc_until_the_provider_withdraws_the_policy(cluster, staff, mc):
    endpoint = cluster.endpoints[0]

    def adminctl(keys, *args, check=True):
        names = ("HOLDFAST_ROOT_USER", "HOLDFAST_ROOT_PASSWORD", "HOLDFAST_SESSION_TOKEN")
        env = os.environ | dict(zip(names, keys, strict=False))
        return run(BIN / "adminctl", "--json", "--endpoint", endpoint, *args, env=env, check=check)

    session = credentials(endpoint, staff.token(sub="boss", policy="consoleAdmin"))
    adminctl(session, "user", "add", "newcomer", "--policy", "readonly")
    created = json.loads(adminctl(session, "accesskey", "create").stdout)
    key = created["access_key"], created["secret_key"]
    adminctl(key, "user", "add", "another", "--policy", "readonly")
    assert "AccessDenied" in adminctl(key, "accesskey", "create", check=False).stderr, "a key cannot outlive itself"

    listed = mc(session, "idp", "openid", "ls", "store")
    assert {it["name"] for it in listed} == {"_", "DOWN", "GUESTS", "PODS", "READERS"}
    assert "writeonly" in str(mc(session, "idp", "openid", "info", "store", "PODS"))
    created = mc(session, "admin", "accesskey", "create", "store")
    assert created["accessKey"] in str(mc(key, "idp", "openid", "accesskey", "ls", "store", "boss"))
    s3 = client(cluster.endpoints[1], created["accessKey"], created["secretKey"])
    assert can_read(s3)
    assert "names no policies" in call_sts(endpoint, staff.token(sub="boss"))
    assert "AccessDenied" in adminctl(key, "user", "list", check=False).stderr
    until("the other node should follow", lambda: not can_read(s3))
    assert "AccessDenied" in adminctl(session, "user", "list", check=False).stderr
    deputy = credentials(endpoint, staff.token(sub="deputy", policy="consoleAdmin"))
    assert created["accessKey"] in str(mc(deputy, "idp", "openid", "accesskey", "ls", "store", "boss"))


@costly
@pytest.mark.parametrize(("limit", "seconds"), [(2700, 2700), (86400, 8 * 3600)])
def test_a_session_is_as_long_as_the_policy_and_the_setting_allow(cluster, tab, staff, limit, seconds):
    longer = {"NumericGreaterThan": {"sts:DurationSeconds": str(limit)}}
    deny = {"Effect": "Deny", "Action": "sts:AssumeRoleWithWebIdentity", "Condition": longer}
    set_policy(cluster, f"up-to-{limit}", deny)
    staff.claims = {"policy": f"readwrite,up-to-{limit}"}
    began = time.time()
    sign_in(tab)
    sees_object(tab)
    tab.click("Share")
    left = int(re.findall(r"X-Amz-Expires=(\d+)", tab.field("Link").input_value())[0])
    assert seconds - (time.time() - began) - 1 <= left <= seconds


@costly
@pytest.mark.parametrize("count", [100, pytest.param(200, marks=pytest.mark.long)])
def test_many_groups_pass_nginx(cluster, tabs, staff, nginx, count):
    groups = [f"CN={uuid.uuid4()},OU=Groups,DC=example" for _ in range(count)]
    member = {"ForAnyValue:StringEquals": {"jwt:groups": groups[-1]}}
    set_policy(cluster, f"last-of-{count}", allow("s3:*", "docs", "docs/*", Condition=member))
    staff.claims = {"policy": f"last-of-{count}", "groups": groups}
    console, s3 = nginx
    assert can_read(s3_of(s3, staff.token(**staff.claims)))
    tab = tabs(console)
    sign_in(tab)
    sees_object(tab)
    cookies = tab.context.cookies()
    sign_out_at_provider(tab)
    tab.context.add_cookies(cookies)
    tab.page.reload()
    expect(tab.button("Sign in")).to_be_visible()


@pytest.fixture
def vault(tmp_path):
    made = Vault(find_vault() or pytest.skip("Vault is not installed"), tmp_path, tls=False)
    try:
        made.prepare()
        yield made
    finally:
        made.stop()


@pytest.mark.long
def test_sign_in_with_vault_as_the_provider(vault, tabs):
    port = free_port()
    callback = f"http://store.test:{port}/oauth_callback"
    vault.call("sys/auth/userpass", type="userpass")
    vault.call("auth/userpass/users/ann", password="sesame")
    ann = vault.call("auth/userpass/login/ann", password="sesame")["auth"]
    for name in ["consoleAdmin", *(str(uuid.uuid4()) for _ in range(100))]:
        vault.call("identity/group", name=name, member_entity_ids=[ann["entity_id"]])
    vault.call("identity/oidc/scope/groups", template='{"groups": {{identity.entity.groups.names}}}')
    vault.call("identity/oidc/provider/default", scopes_supported=["groups"])
    vault.call("identity/oidc/client/store", redirect_uris=[callback], assignments=["allow_all"])
    registered = vault.call("identity/oidc/client/store", "GET")["data"]
    issuer = f"{vault.url}/v1/identity/oidc/provider/default"
    env = minio_settings(
        "_VAULT",
        CONFIG_URL=f"{issuer}/.well-known/openid-configuration",
        CLIENT_ID=registered["client_id"],
        CLIENT_SECRET=registered["client_secret"],
        SCOPES="groups",
        CLAIM_NAME="groups",
        CLAIM_USERINFO="on",
    )

    def authorize(route):
        """Sends the request that Vault's web UI would, because not every build has that UI."""
        query = urlsplit(route.request.url).query
        request = Request(f"{issuer}/authorize?{query}", headers={"X-Vault-Token": ann["client_token"]})
        with urlopen(request, timeout=TIMEOUT) as response:
            route.fulfill(status=302, headers={"Location": f"{callback}?{urlencode(json.load(response))}"})

    with shared(1, 1, env=env | {"HOLDFAST_CONSOLE_ADDRESS": f"127.0.0.1:{port}"}) as node:
        tab = tabs(f"http://127.0.0.1:{port}/")
        tab.page.route(re.compile("/ui/vault/"), authorize)
        sign_in(tab, "VAULT")
        tab.open("keys")
        tab.click("Create access key")
        tab.submit("Create")
        assert node.ask("accesskey", "list")[0]["user"].endswith(ann["entity_id"])
