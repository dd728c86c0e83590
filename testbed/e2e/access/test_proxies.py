"""A proxy or a cache lends neither its address nor its TLS to a client, and a forged header gains nothing
(INV-GATE-6). Clients connect from different loopback addresses, and every proxy connects from 127.0.0.1."""

import http.client
import json
import shutil
import ssl
from contextlib import closing
from urllib.parse import urlsplit

import pytest
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from console import allow, console_url
from harness import BIN, TIMEOUT, client, free_port, run, shared, wait_ready
from support.hub_models import put
from support.nginx import reverse_proxy
from support.s3_calls import error_of
from support.users import add_user, adminctl
from urllib3 import encode_multipart_formdata

PROXY = "127.0.0.1"
INSIDE = "127.0.0.7"
OUTSIDE = "127.9.9.9"
SETTINGS = {"HOLDFAST_HUB_BUCKET": "hub", "HOLDFAST_WEBSITE_DOMAIN": "web.localhost"}
INTERNAL = {"IpAddress": {"aws:SourceIp": "127.0.0.0/24"}}
EXTERNAL = {"NotIpAddress": {"aws:SourceIp": "127.0.0.0/24"}}
FORGED = {"X-Forwarded-For": INSIDE, "X-Real-IP": INSIDE, "Forwarded": f"for={INSIDE}", "X-Forwarded-Proto": "https"}
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}


def node_with_objects(**settings):
    with shared(1, 1, tls=True, env=SETTINGS | settings) as node:
        s3 = node.s3()
        s3.create_bucket(Bucket="intranet")
        s3.put_object(Bucket="intranet", Key="index.html", Body=b"private")
        s3.put_bucket_website(Bucket="intranet", WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
        yield node


@pytest.fixture(scope="module")
def default():
    yield from node_with_objects()


@pytest.fixture(scope="module")
def trusting():
    yield from node_with_objects(HOLDFAST_TRUSTED_PROXIES=PROXY)


@pytest.fixture(params=["default", "trusting"])
def node(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def proxy(node):
    with reverse_proxy(node.endpoints[0], console_url(node.log(1))) as url:
        yield url


@pytest.fixture
def cache(node, start, folder):
    (folder / "certs/CAs").mkdir(parents=True)
    shutil.copy(node.facts["ca"], folder / "certs/CAs/ca.crt")
    port = free_port()
    options = ["--address", f"127.0.0.1:{port}", "--certs-dir", folder / "certs", "--upstream", node.endpoints[0]]
    wait_ready(start("cache", *options, env={}), port)
    return f"http://127.0.0.1:{port}"


def send(source, url, method="GET", body=None, headers=None, ca=None):
    """A request from the address `source`. The response has its body in `data`."""
    parts = urlsplit(url)
    options = {"timeout": TIMEOUT, "source_address": (source, 0)}
    if ca:
        connection = http.client.HTTPSConnection(parts.netloc, context=ssl.create_default_context(cafile=ca), **options)
    else:
        connection = http.client.HTTPConnection(parts.netloc, **options)
    with closing(connection):
        connection.request(method, f"{parts.path}?{parts.query}".rstrip("?"), body, headers or {})
        response = connection.getresponse()
        response.data = response.read()
        return response


def read(source, url, headers=None, ca=None):
    return send(source, f"{url}/intranet/index.html", headers=headers, ca=ca).status


def statuses(url, *request):
    """For an inside client, an outside client, and one that pretends to be inside."""
    method, body, headers = request or ("GET", None, {})
    clients = [(INSIDE, {}), (OUTSIDE, {}), (OUTSIDE, FORGED)]
    return [send(source, url, method, body, headers | more).status for source, more in clients]


def set_policy(node, *rules, bucket="intranet"):
    """Each rule is an effect and its condition, for everyone and everything except the policy."""
    actions = ["s3:GetObject", "s3:PutObject", "s3:ListBucket"]
    everything = {"Principal": "*", "Action": actions, "Resource": [f"arn:aws:s3:::{bucket}{it}" for it in ("", "/*")]}
    statements = [everything | {"Effect": effect, "Condition": condition} for effect, condition in rules]
    node.s3().put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))


def address(operator, network):
    return {operator: {"aws:SourceIp": network}}


@pytest.mark.parametrize(
    "rules",
    [
        [("Allow", INTERNAL)],
        [("Allow", address("NotIpAddress", OUTSIDE))],
        [("Allow", {}), ("Deny", EXTERNAL)],
        [("Allow", {}), ("Deny", address("IpAddress", OUTSIDE))],
        [("Allow", address("IpAddress", PROXY)), ("Allow", address("IpAddress", INSIDE))],
    ],
    ids=["allow-inside", "allow-not-outside", "deny-not-inside", "deny-outside", "one-statement-each"],
)
def test_an_internal_bucket_stays_internal_behind_nginx(node, proxy, rules):
    set_policy(node, *rules)
    assert statuses(f"{proxy}/intranet/index.html") == [200, 403, 403]
    # Entries that are not addresses, or too many, may hide any address.
    for entries in ("unknown", "\xe9", ",".join(f"127.0.0.{last}" for last in range(10, 30))):
        assert [read(source, proxy, {"X-Forwarded-For": entries}) for source in (INSIDE, OUTSIDE)] == [403, 403]
    set_policy(node, ("Allow", {}))
    assert read(OUTSIDE, proxy, {"X-Forwarded-For": "unknown"}) == 200


@pytest.mark.parametrize(
    "header",
    [
        "X-Real-IP $remote_addr",
        """Forwarded '$http_forwarded, for="$remote_addr:$remote_port"'""",
        "X-Original-Forwarded-For $remote_addr",
    ],
)
def test_every_forwarding_header_counts(node, header):
    set_policy(node, ("Allow", INTERNAL))
    with reverse_proxy(node.endpoints[0], settings=f"proxy_set_header {header};") as proxy:
        assert statuses(f"{proxy}/intranet/index.html") == [200, 403, 403]


def test_the_first_proxy_of_a_chain_lends_no_address(node, proxy):
    set_policy(node, ("Allow", INTERNAL))
    settings = "proxy_bind 127.0.0.2; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;"
    with reverse_proxy(proxy, settings=settings) as first:
        assert statuses(f"{first}/intranet/index.html") == [200, 403, 403]


def test_forms_websites_and_the_hub_see_the_client(node, proxy):
    set_policy(node, ("Allow", INTERNAL))
    form, content_type = encode_multipart_formdata({"key": "posted", "file": ("name", b"new")})
    assert statuses(f"{proxy}/intranet", "POST", form, {"Content-Type": content_type}) == [204, 403, 403]
    assert statuses(f"{proxy}/", "GET", None, {"Host": "intranet.web.localhost"}) == [200, 403, 403]
    node.s3().create_bucket(Bucket="hub")
    put(node, "models/acme/internal/main", {"weights": b"1"})
    set_policy(node, ("Allow", INTERNAL), bucket="hub")
    assert statuses(f"{proxy}/_hub/acme/internal/resolve/main/weights") == [200, 404, 404]


def add_internal_user(node, name):
    deny = {"Effect": "Deny", "Action": "sts:AssumeRole", "Condition": EXTERNAL}
    statements = [allow("s3:GetObject", "intranet/*", Condition=INTERNAL), deny]
    statements.append({"Effect": "Allow", "Action": ["admin:ListUsers", "admin:Prometheus"], "Condition": INTERNAL})
    adminctl(node, "policy", "set", name, "-", text=json.dumps({"Version": "2012-10-17", "Statement": statements}))
    node.s3().delete_bucket_policy(Bucket="intranet")
    return add_user(node, name, name)


def test_sts_the_admin_api_and_the_console_see_the_client(node, proxy):
    keys = add_internal_user(node, "employee")

    def signed(method, path, body=None, signer=S3SigV4Auth, service="s3"):
        request = AWSRequest(method, proxy + path, data=body)
        if body:
            request.headers["Content-Type"] = "application/x-www-form-urlencoded"
        signer(Credentials(*keys), service, "us-east-1").add_auth(request)
        return statuses(request.url, method, body, dict(request.headers))

    assert signed("GET", "/minio/admin/holdfast/v1/users") == [200, 403, 403]
    assert signed("GET", "/_metrics") == [200, 403, 403]
    assert signed("POST", "/", "Action=AssumeRole&Version=2011-06-15", SigV4Auth, "sts") == [200, 403, 403]
    login = json.dumps({"access_key": keys[0], "secret_key": keys[1]})
    signed_in = send(INSIDE, f"{proxy}/minio/ui/api/sign-in", "POST", login, {"x-csrf-token": "none"})
    token = json.loads(signed_in.data)["session"]["csrf_token"]
    session = {"Cookie": signed_in.headers["set-cookie"].split(";")[0], "x-csrf-token": token}
    assert statuses(f"{proxy}/minio/ui/api/request?path=/intranet/index.html", "GET", None, session) == [200, 403, 403]


def test_only_a_trusted_proxy_needs_no_permission_of_its_own(default, trusting):
    for node, status in [(default, 403), (trusting, 200)]:
        set_policy(node, ("Allow", address("IpAddress", OUTSIDE)))
        with reverse_proxy(node.endpoints[0]) as proxy:
            s3 = client(proxy, *add_user(node, "visitor"), signature_version="s3v4")
            url = s3.generate_presigned_url("get_object", {"Bucket": "intranet", "Key": "index.html"})
            response = send(OUTSIDE, url)
        assert response.status == status
        assert (b"HOLDFAST_TRUSTED_PROXIES" in response.data) == (status == 403)


def test_a_proxy_lends_no_tls(node, proxy, folder):
    ca = run(BIN / "testbed", "certs", "--dir", folder / "certs").stdout.strip()
    keys = node.facts["access_key"], node.facts["secret_key"]
    secret = {"Bucket": "intranet", "Key": "secret"} | CUSTOMER_KEY
    with reverse_proxy(node.endpoints[0], certs=folder / "certs") as secure:
        set_policy(node, ("Allow", {}), ("Deny", {"Bool": {"aws:SecureTransport": "false"}}))
        assert [read(INSIDE, secure, ca=ca), read(INSIDE, proxy), read(INSIDE, proxy, FORGED)] == [200, 403, 403]
        set_policy(node, ("Allow", {}))
        client(secure, *keys, ca=ca).put_object(**secret)
        assert error_of(client(proxy, *keys).put_object, **secret) == "InvalidRequest"
    set_policy(node, ("Allow", {"Bool": {"aws:SecureTransport": "false"}}))
    assert read(INSIDE, node.endpoints[0], {"X-Forwarded-Proto": "http"}, node.facts["ca"]) == 403


def test_a_cache_lends_neither_its_address_nor_its_tls(node, cache):
    url = f"{cache}/intranet/index.html"
    set_policy(node, ("Allow", INTERNAL))
    assert send(INSIDE, url).data == b"private"
    assert send(INSIDE, url, headers={"X-Forwarded-For": "127.0.0.8"}).headers["x-holdfast-cache"] == "hit"
    assert statuses(url) == [200, 403, 403]
    # A process on the cache's own machine has the cache's address, and crosses no network without TLS.
    set_policy(node, ("Allow", {"Bool": {"aws:SecureTransport": "true"}}))
    assert [read("127.0.0.1", cache), read(INSIDE, cache), read(INSIDE, cache, FORGED)] == [200, 403, 403]
