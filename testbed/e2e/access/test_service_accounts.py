"""Tokens of Kubernetes service accounts. The API server is imitated here, with an external issuer
as in a managed cluster. The chart's tests use a real one."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

import boto3
import pytest
from botocore.exceptions import ClientError
from harness import until
from identity_provider import Provider
from support.forward_proxy import ScriptedServer
from support.kms_nodes import node as node
from support.kms_nodes import nodes as nodes
from support.outbound import DISCOVERY
from support.outbound import tls as tls

ISSUER = "https://issuer.test/id/1"
ACCOUNT = "system:serviceaccount:"


class ApiServer(BaseHTTPRequestHandler):
    def do_GET(self):
        media_type, document = self.server.documents[self.path]
        status = 200 if media_type in self.headers["Accept"] else 406
        body = json.dumps(document).encode()
        self.send_response(status if self.headers["Authorization"] == "Bearer current" else 401)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture
def provider(folder):
    made = Provider(folder)
    yield made
    made.server.shutdown()


@pytest.fixture
def settings(folder, tls, provider):
    with ScriptedServer(tls) as foreign, ThreadingHTTPServer(("127.0.0.1", 0), ApiServer) as api:
        api.socket = tls.wrap_socket(api.socket, server_side=True)
        keys = json.load(urlopen(provider.discovery["jwks_uri"]))
        api.documents = {
            DISCOVERY: ("application/json", {"issuer": ISSUER, "jwks_uri": f"{foreign.url}/keys"}),
            "/openid/v1/jwks": ("application/jwk-set+json", keys),
        }
        threading.Thread(target=api.serve_forever, daemon=True).start()
        (folder / "token").write_text("current\n")
        subjects = f"{ACCOUNT}ml:trainer=readwrite {ACCOUNT}web:*=readonly"
        yield {
            "HOLDFAST_OPENID_CONFIG_URL": provider.url,
            "HOLDFAST_OPENID_CLIENT_ID": "store",
            "HOLDFAST_OPENID_CONFIG_URL_PODS": f"https://127.0.0.1:{api.server_port}{DISCOVERY}",
            "HOLDFAST_OPENID_CLIENT_ID_PODS": "store",
            "HOLDFAST_OPENID_SERVICE_ACCOUNT_DIR_PODS": str(folder),
            "HOLDFAST_OPENID_SUBJECT_POLICIES_PODS": subjects,
        }
        api.shutdown()
        assert foreign.seen == [], "the token goes only to the configured server"


def sign_in(node, token):
    options = {"endpoint_url": node.url, "region_name": "us-east-1"}
    sts = boto3.Session("unused", "unused").client("sts", **options)
    role = {"RoleArn": "arn:aws:iam::000000000000:role/pod", "RoleSessionName": "pod"}
    keys = sts.assume_role_with_web_identity(WebIdentityToken=token, **role)["Credentials"]
    session = boto3.Session(keys["AccessKeyId"], keys["SecretAccessKey"], keys["SessionToken"])
    return session.client("s3", **options)


def test_listed_accounts_get_their_policies_beside_an_sso_provider(node, provider, settings):
    def pod(name):
        return sign_in(node, provider.token(iss=ISSUER, sub=ACCOUNT + name, policy="readwrite"))

    node.start(**settings)
    sign_in(node, provider.token(policy="readwrite")).create_bucket(Bucket="data")
    pod("ml:trainer").put_object(Bucket="data", Key="key", Body=b"model")
    assert pod("web:any").get_object(Bucket="data", Key="key")["Body"].read() == b"model"
    with pytest.raises(ClientError, match="AccessDenied"):
        pod("web:any").delete_object(Bucket="data", Key="key")
    for name in ("ml:trainer2", "website:any"):
        with pytest.raises(ClientError, match=f"{name} has no policies"):
            pod(name)


def test_a_rotated_token_is_used_without_a_restart(node, provider, settings, folder):
    def signs_in():
        try:
            return sign_in(node, provider.token(iss=ISSUER, sub=f"{ACCOUNT}ml:trainer"))
        except ClientError:
            return None

    (folder / "token").write_text("expired")
    node.start(**settings)
    until("the log should name the cause", lambda: "returned 401" in node.daemon.output())
    (folder / "token").write_text("current")
    until("the pod should sign in", signs_in, details=node.daemon.output)


@pytest.mark.parametrize(
    ("name", "value", "cause"),
    [
        ("CONFIG_URL", "PLAIN", "would be sent without TLS"),
        ("SUBJECT_POLICIES", "a=readonly,b=readwrite", "invalid entry"),
        ("SUBJECT_POLICIES", "*:b=readonly", "invalid entry"),
    ],
)
def test_unsafe_settings_are_refused(node, provider, settings, name, value, cause):
    node.launch(**settings | {f"HOLDFAST_OPENID_{name}_PODS": value.replace("PLAIN", provider.url)})
    assert node.daemon.ended() == 1 and cause in node.daemon.output()
