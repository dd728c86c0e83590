"""Temporary keys, as SDKs ask for them: by a user, by root, and with the token of an identity provider that the test
runs. What is given out by one node is used at the other."""

import http.client
import json
import re
import time
import urllib.parse
import uuid
from datetime import datetime
from functools import partial

import boto3
import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from harness import TIMEOUT, shared
from identity_provider import Provider
from support.web_identity import call_sts

# Clients must name a role. There are none here.
ROLE = {"RoleArn": "arn:aws:iam::123456789012:role/any", "RoleSessionName": "test"}


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    made = Provider(tmp_path_factory.mktemp("provider"))
    yield made
    made.server.shutdown()


@pytest.fixture(scope="module")
def cluster(provider):
    """Two nodes that trust the provider, and a bucket `docs` with an object."""
    env = {"HOLDFAST_OPENID_CONFIG_URL": provider.url, "HOLDFAST_OPENID_CLIENT_ID": "store"}
    with shared(2, 2, env=env) as made:
        made.s3(1).create_bucket(Bucket="docs")
        made.s3(1).put_object(Bucket="docs", Key="read", Body=b"me")
        yield made


@pytest.fixture
def ann(cluster, tmp_path):
    """A user who may read and write."""
    secret = "ann's secret key"
    (tmp_path / "secret").write_text(secret)
    cluster.adminctl("user", "add", "ann", "--policy", "readwrite", "--password-file", tmp_path / "secret")
    yield {"AccessKeyId": "ann", "SecretAccessKey": secret}
    cluster.adminctl("user", "remove", "ann")


def stock(cluster, service, keys=None, node=1):
    """A client of AWS's with keys as STS gives them; root's when there are none."""
    root = {"AccessKeyId": cluster.facts["access_key"], "SecretAccessKey": cluster.facts["secret_key"]}
    keys = keys or root
    return boto3.client(
        service,
        endpoint_url=cluster.endpoints[node - 1],
        region_name="us-east-1",
        aws_access_key_id=keys["AccessKeyId"],
        aws_secret_access_key=keys["SecretAccessKey"],
        aws_session_token=keys.get("SessionToken"),
    )


def refused(call, **kwargs):
    """The code and the message of a refusal."""
    with pytest.raises(ClientError) as error:
        call(**kwargs)
    reported = error.value.response["Error"]
    return reported["Code"], reported["Message"]


def reading(**condition):
    """A policy that allows reading of `docs`."""
    statement = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::docs/*"} | condition
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def make_key(cluster, keys):
    """Asks for a further access key of one's own, as `adminctl accesskey create` does; the status of the answer."""
    url = urllib.parse.urlsplit(f"{cluster.endpoints[0]}/minio/admin/holdfast/v1/users")
    request = AWSRequest("POST", url.geturl(), data=b'{"add-access-key":{}}')
    own = Credentials(keys["AccessKeyId"], keys["SecretAccessKey"], keys.get("SessionToken"))
    S3SigV4Auth(own, "s3", "us-east-1").add_auth(request)
    connection = http.client.HTTPConnection(url.hostname, url.port, timeout=TIMEOUT)
    connection.request("POST", url.path, request.data, dict(request.headers))
    return connection.getresponse().status


def test_a_session_is_its_users_and_less(cluster, ann):
    """It may do what she may, or what its own policy says of that; it makes neither keys nor sessions, and ends with
    her."""
    sts, read = stock(cluster, "sts", ann), {"Bucket": "docs", "Key": "read"}
    assert sts.get_caller_identity()["Arn"].endswith("user/ann")
    session = sts.assume_role(**ROLE)["Credentials"]
    assert stock(cluster, "sts", session).get_caller_identity()["Arn"].endswith("user/ann")
    s3 = stock(cluster, "s3", session, node=2)
    s3.put_object(Bucket="docs", Key="hers", Body=b"by a session")
    assert s3.get_object(**read)["Body"].read() == b"me"

    reader = stock(cluster, "s3", sts.assume_role(**ROLE, Policy=reading())["Credentials"], node=2)
    assert reader.get_object(**read)["Body"].read() == b"me"
    assert refused(reader.put_object, **read, Body=b"")[0] == "AccessDenied"

    assert refused(stock(cluster, "sts", session).assume_role, **ROLE)[0] == "AccessDenied"
    assert (make_key(cluster, ann), make_key(cluster, session)) == (200, 403)

    cluster.adminctl("user", "disable", "ann")
    assert refused(s3.get_object, **read)[0] == "InvalidToken"
    cluster.adminctl("user", "enable", "ann")
    assert s3.get_object(**read)["Body"].read() == b"me"


def test_root_gives_sessions(cluster):
    """Root's session may all that root may in S3, at every node, and makes neither keys nor sessions."""
    session = stock(cluster, "sts").assume_role(**ROLE)["Credentials"]
    stock(cluster, "s3", session, node=2).create_bucket(Bucket="roots")
    cluster.s3(1).head_bucket(Bucket="roots")
    assert refused(stock(cluster, "sts", session).assume_role, **ROLE)[0] == "AccessDenied"
    assert make_key(cluster, session) == 403


def test_users_of_a_provider_come_with_tokens(cluster, provider):
    """The provider says who somebody is and which policies he has. Whoever has no such token learns why."""
    assume = stock(cluster, "sts").assume_role_with_web_identity
    given = assume(**ROLE, WebIdentityToken=provider.token(policy=["readonly"]))
    assert (given["SubjectFromWebIdentityToken"], given["Audience"]) == ("eve", "store")
    s3 = stock(cluster, "s3", given["Credentials"], node=2)
    assert s3.get_object(Bucket="docs", Key="read")["Body"].read() == b"me"
    assert refused(s3.put_object, Bucket="docs", Key="read", Body=b"")[0] == "AccessDenied"
    assert stock(cluster, "sts", given["Credentials"]).get_caller_identity()["Arn"].endswith("/eve")
    for token, code, why in (
        (provider.token(), "InvalidIdentityToken", '"policy"'),
        (provider.token(policy="readonly", aud="other"), "InvalidIdentityToken", "aud"),
        (provider.token(policy="readonly", exp=1), "ExpiredTokenException", "expired"),
        (provider.token(policy="readonly")[:-9] + "AAAAAAAAA", "InvalidIdentityToken", "signature"),
    ):
        reported = refused(assume, **ROLE, WebIdentityToken=token)
        assert reported[0] == code and why in reported[1], reported


def test_policies_ask_for_what_the_provider_says(cluster, provider, tmp_path):
    (tmp_path / "policy").write_text(reading(Condition={"ForAnyValue:StringEquals": {"jwt:groups": "dev"}}))
    cluster.adminctl("policy", "set", "developers", tmp_path / "policy")
    read = {"Bucket": "docs", "Key": "read"}

    def member(*groups):
        token = provider.token(policy="developers", groups=groups)
        given = stock(cluster, "sts").assume_role_with_web_identity(**ROLE, WebIdentityToken=token)
        return stock(cluster, "s3", given["Credentials"])

    assert member("ops", "dev").get_object(**read)["Body"].read() == b"me"
    assert refused(member("ops", "developers").get_object, **read)[0] == "AccessDenied"


def test_refusals_of_sts_are_read(cluster, ann):
    with pytest.raises(ClientError, match="InvalidIdentityToken"):
        stock(cluster, "sts").assume_role_with_web_identity(**ROLE, WebIdentityToken="none")
    forged = stock(cluster, "sts", ann | {"SecretAccessKey": "another secret key"})
    assert refused(forged.get_caller_identity)[0] == "SignatureDoesNotMatch"


@pytest.mark.parametrize("algorithm", ["PS256", "ES512"])
def test_signatures_of_openssl_are_verified(cluster, provider, algorithm):
    assume = stock(cluster, "sts").assume_role_with_web_identity
    for number in range(5):
        token = provider.token(algorithm, policy="readonly", jti=str(number))
        assert assume(**ROLE, WebIdentityToken=token + "\n")["AssumedRoleUser"]["Arn"].endswith("/any/test")
    other = provider.token(algorithm, policy="readwrite")
    forged = f"{other.rpartition('.')[0]}.{token.rpartition('.')[2]}"
    assert "signature is wrong" in refused(assume, **ROLE, WebIdentityToken=forged)[1]


def test_user_in_200_groups_keeps_them_all(cluster, provider, tmp_path):
    groups = [f"CN={uuid.uuid4()},OU=Security Groups,DC=corp,DC=example" for _ in range(200)]
    (tmp_path / "policy").write_text(reading(Condition={"ForAnyValue:StringEquals": {"jwt:groups": groups[-1]}}))
    cluster.adminctl("policy", "set", "last-group", tmp_path / "policy")
    token = provider.token(policy="last-group", groups=groups)
    given = stock(cluster, "sts").assume_role_with_web_identity(**ROLE, WebIdentityToken=token)
    s3 = stock(cluster, "s3", given["Credentials"], node=2)
    assert s3.get_object(Bucket="docs", Key="read")["Body"].read() == b"me"


def test_role_policy_applies_to_every_token(provider):
    """MinIO's variable gives a token without a policy claim its permissions, and a claim adds none."""
    settings = {"CONFIG_URL": provider.url, "CLIENT_ID": "store", "ROLE_POLICY": "writeonly"}
    with shared(1, 1, env={f"MINIO_IDENTITY_OPENID_{name}": value for name, value in settings.items()}) as node:
        node.s3(1).create_bucket(Bucket="drop")
        for token in (provider.token(sub="system:serviceaccount:default:backup"), provider.token(policy="readwrite")):
            given = stock(node, "sts").assume_role_with_web_identity(**ROLE, WebIdentityToken=token)
            s3 = stock(node, "s3", given["Credentials"])
            s3.put_object(Bucket="drop", Key="k", Body=b"")
            assert refused(s3.get_object, Bucket="drop", Key="k")[0] == "AccessDenied"


def hours_of(given):
    return round((given["Credentials"]["Expiration"].timestamp() - time.time()) / 3600)


def test_sessions_last_at_most_12_hours(cluster, provider):
    sts = stock(cluster, "sts")
    by_token = partial(sts.assume_role_with_web_identity, WebIdentityToken=provider.token(policy="readonly"))
    for assume in (sts.assume_role, by_token):
        assert hours_of(assume(**ROLE, DurationSeconds=43_200)) == 12
        code, message = refused(assume, **ROLE, DurationSeconds=43_201)
        assert code == "ValidationError" and "HOLDFAST_STS_MAX_DURATION" in message
    # MinIO's SDKs request the lifetime of their token.
    lasting = provider.token(policy="readonly", exp=int(time.time()) + 86_400)
    assert hours_of(by_token(**ROLE, WebIdentityToken=lasting, DurationSeconds=86_400)) == 12
    xml = call_sts(cluster.endpoints[0], provider.token(policy="readonly"), MaxDurationSeconds="31536000")
    ends = datetime.fromisoformat(re.findall("<Expiration>(.*?)<", xml)[0])
    assert hours_of({"Credentials": {"Expiration": ends}}) == 12


def test_a_setting_allows_longer_sessions():
    with shared(1, 1, env={"HOLDFAST_STS_MAX_DURATION": "7d"}) as node:
        assume = stock(node, "sts").assume_role
        assert hours_of(assume(**ROLE, DurationSeconds=604_800)) == 168
        assert refused(assume, **ROLE, DurationSeconds=604_801)[0] == "ValidationError"


def test_a_role_policy_for_a_public_issuer_needs_a_condition(tmp_path):
    """The provider on loopback only uses the name of GitHub's issuer. It serves the keys itself."""
    provider = Provider(tmp_path)
    issuer = provider.discovery["issuer"] = "https://token.actions.githubusercontent.com"
    settings = {"CONFIG_URL": provider.url, "CLIENT_ID": "store", "ROLE_POLICY": "jobs"}
    settings["SUBJECT_POLICIES"] = "repo:example/app:*=readonly"
    with shared(1, 1, env={f"HOLDFAST_OPENID_{name}": value for name, value in settings.items()}) as node:

        def exchange(subject, **statement):
            (tmp_path / "policy").write_text(reading(**statement))
            node.adminctl("policy", "set", "jobs", tmp_path / "policy")
            return call_sts(node.endpoints[0], provider.token(iss=issuer, sub=subject))

        assert "anyone can get a token" in exchange("repo:other/app:main")
        assert "<Credentials>" in exchange("repo:example/app:main")
        own = {"StringLike": {"jwt:sub": "repo:example/*"}}
        assert "<Credentials>" in exchange("repo:example/site:main", Condition=own)
    provider.server.shutdown()
