"""An edit, or a name that is used again, gives nobody more access than was asked for."""

import json

import boto3
import pytest
from console import allow
from harness import client, run, shared
from support.mc import find_mc, mc_env
from support.minio_admin import send, signed
from support.s3_calls import error_of
from support.sites import two_sites, wait_role
from support.users import add_key, add_user, adminctl

PASSWORD = "a-long-password"


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1) as made:
        made.s3().create_bucket(Bucket="payroll")
        yield made


@pytest.fixture
def mc(cluster, tmp_path):
    program = find_mc()
    return lambda *args, check=True: run(program, "admin", *args, env=mc_env(cluster, tmp_path), check=check)


@pytest.fixture
def file(tmp_path):
    def write(**fields):
        path = tmp_path / "file.json"
        path.write_text(json.dumps(fields))
        return path

    return write


def may_list(cluster, keys, bucket="payroll"):
    s3 = client(cluster.endpoints[0], *keys)
    try:
        return bool(s3.list_objects_v2(Bucket=bucket))
    except s3.exceptions.ClientError as error:
        assert error.response["Error"]["Code"] in ("AccessDenied", "InvalidAccessKeyId")
        return False


def all_but(*denied):
    """Only by MinIO's rules does a Deny of `BUCKET/*` close the bucket itself."""
    denials = [allow("s3:*", f"{bucket}/*", Effect="Deny") for bucket in denied]
    return {"Version": "2012-10-17", "Statement": [allow("s3:*", "*"), *denials]}


def objects_of(*buckets):
    """Only by MinIO's rules does an Allow of `BUCKET/*` let a user list the bucket."""
    return {"Version": "2012-10-17", "Statement": [allow("s3:*", f"{bucket}/*") for bucket in buckets]}


def test_adding_a_deny_keeps_the_denied_bucket_closed(cluster, mc, file):
    mc("policy", "create", "store", "staff", file(**all_but("payroll")))
    keys = add_user(cluster, "bob", "staff")
    adminctl(cluster, "policy", "set", "staff", file(**all_but("payroll", "legal")))
    assert not may_list(cluster, keys)
    adminctl(cluster, "policy", "set", "staff", file(**all_but("payroll")), "--aws")
    assert may_list(cluster, keys)


def test_provisioning_keeps_the_rules_of_policies_and_keys(cluster, mc, file):
    mc("policy", "create", "store", "team", file(**all_but("payroll")))
    keys = add_user(cluster, "carl", "team")
    add_user(cluster, "dora", "readwrite")
    credentials = ("--access-key", "key-of-dora", "--secret-key", PASSWORD)
    mc("accesskey", "create", "store", "dora", *credentials, "--policy", file(**all_but("payroll")))
    edited = {"document": all_but("payroll", "legal")}
    key = {"accessKey": "key-of-dora", "user": "dora", "policy": edited}
    manifest = file(policies=[{"name": "team"} | edited], svcaccts=[key])
    assert [len(cluster.ask("apply", manifest)["changes"]) for _ in range(2)] == [2, 0]
    assert not may_list(cluster, keys) and not may_list(cluster, ("key-of-dora", PASSWORD))


def test_mc_keeps_the_rules_of_policies_and_keys(cluster, mc, file):
    adminctl(cluster, "policy", "set", "objects", file(**objects_of("payroll")))
    user = add_user(cluster, "erik", "objects")
    key = add_key(cluster, add_user(cluster, "fay", "readwrite")[0], "--policy", file(**objects_of("payroll")))
    edited = file(**objects_of("payroll", "legal"))
    mc("policy", "create", "store", "objects", edited)
    mc("accesskey", "edit", "store", key[0], "--policy", edited)
    assert not may_list(cluster, user) and not may_list(cluster, key)


def test_session_policies_keep_minio_rules_after_a_switch_of_sites():
    with two_sites() as sites:
        sites.a.s3().create_bucket(Bucket="payroll")
        for step in ("start?bucket=payroll&origin=minio&source=old", "finish?bucket=payroll"):
            assert send(signed(sites.a, "POST", f"/_admin/v1/import/{step}")).status == 200
        keys = add_user(sites.a, "app", "readwrite")
        sites.add()
        sites.a.adminctl("site", "switch")
        wait_role(sites.b, "primary")
        sts = boto3.Session(*keys, region_name="us-east-1").client("sts", endpoint_url=sites.b.endpoints[0])
        role = {"RoleArn": "arn:aws:iam::1:role/any", "RoleSessionName": "any"}
        made = sts.assume_role(**role, Policy=json.dumps(all_but("payroll")))["Credentials"]
        session = boto3.Session(made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"])
        s3 = session.client("s3", endpoint_url=sites.b.endpoints[0])
        assert error_of(s3.list_objects_v2, Bucket="payroll") == "AccessDenied"


def grant(cluster, bucket, **fields):
    cluster.s3().create_bucket(Bucket=bucket)
    policy = {"Version": "2012-10-17", "Statement": [allow("s3:ListBucket", bucket, **fields)]}
    cluster.s3().put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    return policy


def test_a_new_user_does_not_inherit_a_bucket_from_a_removed_namesake(cluster, mc, file):
    old = add_user(cluster, "iris")
    policy = grant(cluster, "left", Principal={"AWS": "iris"})
    assert may_list(cluster, old, "left")
    adminctl(cluster, "user", "remove", "iris")
    users = [{"accessKey": "iris", "secretKey": PASSWORD}]
    for refusal in [
        adminctl(cluster, "user", "add", "iris", fails=True),
        adminctl(cluster, "apply", file(users=users), fails=True),
        mc("user", "add", "store", "iris", PASSWORD, check=False).stderr,
    ]:
        assert "that name: left" in refusal and "user add --inherit" in refusal
    assert "iris" not in adminctl(cluster, "user", "list")
    adminctl(cluster, "apply", file(users=users, buckets=[{"name": "left", "policy": policy}]))
    assert may_list(cluster, ("iris", PASSWORD), "left"), "a file that has the policy asks for the grant"


@pytest.mark.parametrize(
    ("name", "fields"),
    [
        ("by-account", {"Principal": {"AWS": "arn:aws:iam::by-account:root"}}),
        ("by-name", {"Principal": "*", "Condition": {"StringEquals": {"aws:username": "by-name"}}}),
        ("by-arn", {"Principal": "*", "Condition": {"ArnEquals": {"aws:PrincipalArn": "arn:aws:iam:::user/by-arn"}}}),
        ("by-exception", {"Effect": "Deny", "NotPrincipal": {"AWS": "by-exception"}}),
    ],
)
def test_inheriting_access_needs_an_option(cluster, name, fields):
    grant(cluster, name, **fields)
    assert "--inherit" in adminctl(cluster, "user", "add", name, fails=True)
    assert "no permissions" not in adminctl(cluster, "user", "add", name, "--inherit")


def test_a_name_that_is_only_denied_is_free(cluster):
    grant(cluster, "denying", Effect="Deny", Principal={"AWS": "jack"})
    assert not may_list(cluster, add_user(cluster, "jack", "readwrite"), "denying")


def test_a_new_group_does_not_inherit_a_bucket(cluster):
    keys = add_user(cluster, "kim")
    grant(cluster, "ledger", Principal="*", Condition={"ForAnyValue:StringEquals": {"aws:groups": "finance"}})
    assert "group add --inherit" in adminctl(cluster, "group", "add", "finance", "kim", fails=True)
    adminctl(cluster, "group", "add", "finance", "kim", "--inherit")
    assert may_list(cluster, keys, "ledger")


def test_adding_a_disabled_user_again_does_not_enable_them(cluster, mc):
    key = add_key(cluster, add_user(cluster, "lena", "readwrite")[0])
    adminctl(cluster, "user", "disable", "lena")
    mc("user", "add", "store", "lena", PASSWORD)
    assert not may_list(cluster, key) and not may_list(cluster, ("lena", PASSWORD))
    mc("user", "enable", "store", "lena")
    assert may_list(cluster, ("lena", PASSWORD))


def test_disabling_a_group_lifts_no_deny(cluster, file):
    keys = add_user(cluster, "mona", "readwrite")
    adminctl(cluster, "policy", "set", "limited", file(**all_but("payroll")), "--minio")
    adminctl(cluster, "group", "add", "contractors", "mona")
    adminctl(cluster, "policy", "attach", "limited", "--to-group", "contractors")
    assert "would lose the Deny" in adminctl(cluster, "group", "disable", "contractors", fails=True)
    adminctl(cluster, "policy", "detach", "readwrite", "--from", "mona")
    adminctl(cluster, "group", "disable", "contractors")
    assert error_of(client(cluster.endpoints[0], *keys).create_bucket, Bucket="mine") == "AccessDenied"


def test_a_deny_of_long_lifetimes_covers_a_key_without_an_expiry(cluster, file):
    too_long = {"NumericGreaterThan": {"svc:DurationSeconds": "7200"}}
    deny = allow("admin:CreateServiceAccount", Effect="Deny", Condition=too_long)
    adminctl(cluster, "policy", "set", "short-keys", file(Statement=[deny]))
    keys = add_user(cluster, "nina", "short-keys")
    adminctl(cluster, "accesskey", "create", "--expires", "1h", login=keys)
    assert "expiry time" in adminctl(cluster, "accesskey", "create", login=keys, fails=True)
