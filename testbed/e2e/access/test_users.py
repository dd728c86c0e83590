"""Users, groups, policies and access keys by `adminctl`, as stock clients see them at every node."""

import json
import time

import botocore.exceptions
import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.httpsession import URLLib3Session
from harness import client, shared
from support.s3_calls import error_of
from support.users import add_key, add_user, adminctl

ALL_OF_PHOTOS = {
    "Version": "2012-10-17",
    "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"]}],
}


@pytest.fixture(scope="module")
def cluster():
    """Two nodes with two drives each, and a bucket `photos` with one object."""
    with shared(2, 2) as made:
        s3 = made.s3(1)
        s3.create_bucket(Bucket="photos")
        s3.put_object(Bucket="photos", Key="a.jpg", Body=b"a")
        yield made


def send(request):
    """The status of what is answered."""
    return URLLib3Session().send(request.prepare()).status_code


def test_rights_hold_at_every_node_when_the_order_is_answered(cluster):
    """A user works at once at both nodes, and at neither once he is disabled. Secrets are in no log."""
    keys = add_user(cluster, "alice", "readwrite")
    clients = [client(endpoint, *keys) for endpoint in cluster.endpoints]
    assert [s3.get_object(Bucket="photos", Key="a.jpg")["Body"].read() for s3 in clients] == [b"a", b"a"]
    started = time.monotonic()
    assert "disabled" in adminctl(cluster, "user", "disable", "alice")
    assert time.monotonic() - started > 3
    assert {error_of(s3.list_objects_v2, Bucket="photos") for s3 in clients} == {"InvalidAccessKeyId"}
    adminctl(cluster, "user", "enable", "alice")
    adminctl(cluster, "user", "set-password", "alice", "--password-file", "-", text="a-new-password")
    assert error_of(clients[0].list_objects_v2, Bucket="photos") == "SignatureDoesNotMatch"
    client(cluster.endpoints[1], "alice", "a-new-password").list_objects_v2(Bucket="photos")
    assert not any(secret in cluster.log(node) for secret in (keys[1], "a-new-password") for node in (1, 2))


def test_new_rights_in_buckets_hold_at_once(cluster):
    """A node that has refused somebody lets him in once a bucket's policy does, set at another node. So do browsers'
    questions, which no other request follows."""
    everybody = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::shared/*"}
    rule = {"AllowedMethods": ["PUT"], "AllowedOrigins": ["https://site.example"]}
    root, here = cluster.s3(1), cluster.endpoints[1]
    root.create_bucket(Bucket="shared")
    user = client(here, *add_user(cluster, "gina"))
    nobody = client(here, None, None, signature_version=botocore.UNSIGNED)
    question = {"Origin": "https://site.example", "Access-Control-Request-Method": "PUT"}

    def asked_by_browser():
        return send(AWSRequest("OPTIONS", f"{here}/shared/k", headers=question))

    for s3 in (nobody, user):
        assert error_of(s3.put_object, Bucket="shared", Key="k") == "AccessDenied"
        root.put_bucket_policy(Bucket="shared", Policy=json.dumps(ALL_OF_PHOTOS | {"Statement": everybody}))
        s3.put_object(Bucket="shared", Key="k")
        root.delete_bucket_policy(Bucket="shared")
    assert asked_by_browser() == 403
    root.put_bucket_cors(Bucket="shared", CORSConfiguration={"CORSRules": [rule]})
    assert asked_by_browser() == 200


def test_copies_bring_no_tags_that_may_not_be_read(cluster):
    """A bucket's policy keeps its tags from a user from its answer on, at a node that has copied them for him, too."""
    root, keys = cluster.s3(1), add_user(cluster, "henry", "readwrite")
    root.create_bucket(Bucket="tagged")
    root.put_object(Bucket="tagged", Key="k", Tagging="plan=secret")
    copy = {"Bucket": "tagged", "Key": "copy", "CopySource": "tagged/k"}
    s3 = client(cluster.endpoints[1], *keys)
    s3.copy_object(**copy)
    denied = {"Effect": "Deny", "Principal": {"AWS": ["henry"]}, "Action": "s3:GetObjectTagging"}
    policy = ALL_OF_PHOTOS | {"Statement": denied | {"Resource": "arn:aws:s3:::tagged/*"}}
    root.put_bucket_policy(Bucket="tagged", Policy=json.dumps(policy))
    assert error_of(s3.copy_object, **copy) == "AccessDenied"


def test_groups_and_policies(cluster, tmp_path):
    """What a user may do comes by his groups, too; people are told what decides."""
    keys = add_user(cluster, "bob")
    s3 = client(cluster.endpoints[1], *keys)
    (tmp_path / "photos.json").write_text(json.dumps(ALL_OF_PHOTOS))
    adminctl(cluster, "policy", "set", "photos", tmp_path / "photos.json")
    adminctl(cluster, "group", "add", "staff", "bob")
    question = "policy", "explain", "--for", "bob", "--action", "s3:GetObject", "--resource", "photos/a.jpg"
    assert adminctl(cluster, *question).startswith("refused")
    adminctl(cluster, "policy", "attach", "photos", "--to-group", "staff")
    assert s3.get_object(Bucket="photos", Key="a.jpg")["Body"].read() == b"a"
    assert "of photos allows it" in adminctl(cluster, *question)
    (of_staff,) = json.loads(adminctl(cluster, "--json", "group", "list"))
    assert (of_staff["members"], of_staff["policies"]) == (["bob"], ["photos"])
    assert "detach it first" in adminctl(cluster, "policy", "remove", "photos", fails=True)
    denied = {"Effect": "Deny", "Principal": {"AWS": ["bob"]}, "Action": "s3:*", "Resource": "arn:aws:s3:::photos/*"}
    cluster.s3(1).put_bucket_policy(Bucket="photos", Policy=json.dumps({"Version": "2012-10-17", "Statement": denied}))
    assert "the bucket's policy denies it" in adminctl(cluster, *question)
    cluster.s3(1).delete_bucket_policy(Bucket="photos")
    adminctl(cluster, "group", "remove", "staff", "bob")
    assert error_of(s3.get_object, Bucket="photos", Key="a.jpg") == "AccessDenied"
    adminctl(cluster, "group", "remove", "staff")
    adminctl(cluster, "policy", "remove", "photos")


def test_explaining_a_removed_user_says_that_they_do_not_exist(cluster):
    add_user(cluster, "iris")
    adminctl(cluster, "user", "remove", "iris")
    question = ("policy", "explain", "--user", "iris", "--action", "s3:GetObject", "--resource", "left/k")
    assert "user `iris` does not exist" in adminctl(cluster, *question, fails=True)


def test_a_recreated_user_cannot_create_the_old_users_bucket(cluster):
    """CreateBucket compared only the owner's name, and reported success without giving access."""
    old = client(cluster.endpoints[0], *add_user(cluster, "rita", "ownbuckets"))
    for _ in range(2):
        old.create_bucket(Bucket="of-rita")
    adminctl(cluster, "user", "remove", "rita")
    new = client(cluster.endpoints[0], *add_user(cluster, "rita", "ownbuckets"))
    assert error_of(new.put_object, Bucket="of-rita", Key="k") == "AccessDenied"
    assert error_of(new.create_bucket, Bucket="of-rita") == "BucketAlreadyExists"
    cluster.s3(1).delete_bucket(Bucket="of-rita")
    adminctl(cluster, "user", "remove", "rita")


def test_tenants_do_not_see_each_other(cluster):
    """Who has `ownbuckets` makes buckets, does with them what he wants, and finds no others."""
    carl, dora = (client(cluster.endpoints[0], *add_user(cluster, name, "ownbuckets")) for name in ("carl", "dora"))
    carl.create_bucket(Bucket="of-carl")
    carl.put_object(Bucket="of-carl", Key="k", Body=b"1")
    assert [bucket["Name"] for bucket in carl.list_buckets()["Buckets"]] == ["of-carl"]
    assert dora.list_buckets()["Buckets"] == []
    assert error_of(dora.get_object, Bucket="of-carl", Key="k") == "AccessDenied"
    assert error_of(dora.put_object, Bucket="photos", Key="k") == "AccessDenied"
    carl.delete_object(Bucket="of-carl", Key="k")
    carl.delete_bucket(Bucket="of-carl")


def test_users_make_keys_for_their_applications(cluster, tmp_path):
    """A user without any rights over others makes himself a limited key. Neither it nor a temporary one makes more."""
    login = add_user(cluster, "eve", "readwrite")
    (tmp_path / "look.json").write_text(json.dumps(ALL_OF_PHOTOS).replace("s3:*", "s3:GetObject"))
    options = "--name", "viewer", "--expires", "30d", "--policy", tmp_path / "look.json"
    made = json.loads(adminctl(cluster, "--json", "accesskey", "create", *options, login=login))
    key = made["access_key"], made["secret_key"]
    s3 = client(cluster.endpoints[1], *key)
    assert s3.get_object(Bucket="photos", Key="a.jpg")["Body"].read() == b"a"
    assert error_of(s3.put_object, Bucket="photos", Key="b.jpg") == "AccessDenied"
    assert "restricted" in adminctl(cluster, "accesskey", "create", login=key, fails=True)
    assert "admin:CreateUser" in adminctl(cluster, "user", "add", "mallory", login=login, fails=True)
    shown = adminctl(cluster, "accesskey", "list", login=login)
    assert "viewer" in shown and key[1] not in shown
    adminctl(cluster, "accesskey", "remove", key[0], login=login)
    assert error_of(s3.get_object, Bucket="photos", Key="a.jpg") == "InvalidAccessKeyId"


def test_a_header_cannot_replace_the_connections_address(cluster):
    """Anybody can send these headers, so they can only take permissions away."""
    elsewhere = "10.1.2.3"
    names = (
        "X-Forwarded-For",
        "X-Real-IP",
        "X-Client-IP",
        "True-Client-IP",
        "CF-Connecting-IP",
        "X-Original-Forwarded-For",
    )
    claims = dict.fromkeys(names, elsewhere) | {"Forwarded": f"for={elsewhere}"}
    keys, s3 = add_user(cluster, "frank"), cluster.s3(1)

    def read_by(signs, headers):
        """The status of a read by Frank or by a stranger."""
        request = AWSRequest("GET", f"{cluster.endpoints[1]}/photos/a.jpg", headers=headers)
        if signs:
            S3SigV4Auth(Credentials(*keys), "s3", "us-east-1").add_auth(request)
        return send(request)

    for addresses, status in (("10.0.0.0/8", 403), ("127.0.0.0/8", 200)):
        allowed = ALL_OF_PHOTOS["Statement"][0] | {"Condition": {"IpAddress": {"aws:SourceIp": addresses}}}
        policy = ALL_OF_PHOTOS | {"Statement": [allowed]}
        adminctl(cluster, "policy", "set", "office", "-", text=json.dumps(policy))
        if status == 403:
            adminctl(cluster, "policy", "attach", "office", "--to", "frank")
        assert [read_by(True, headers) for headers in ({}, claims)] == [status, 403]
        policy["Statement"][0] |= {"Principal": "*"}
        s3.put_bucket_policy(Bucket="photos", Policy=json.dumps(policy))
        assert [read_by(False, headers) for headers in ({}, claims)] == [status, 403]
        s3.delete_bucket_policy(Bucket="photos")


def test_users_outlast_root():
    """Nodes that start with another root have the same users, keys and secrets. The former root is nobody."""
    with shared(2, 2) as made:
        made.s3(1).create_bucket(Bucket="photos")
        former = made.facts["access_key"], made.facts["secret_key"]
        stay = [add_user(made, "alice", "readwrite"), add_key(made, "alice"), add_key(made)]
        for node in (1, 2):
            made.fault("stop-node", node)
        facts = made.read_facts()
        root = {"access_key": "another-root", "secret_key": "another-password"}
        settings = dict(zip(("HOLDFAST_ROOT_USER", "HOLDFAST_ROOT_PASSWORD"), root.values(), strict=True))
        (made.dir / "cluster.json").write_text(json.dumps(facts | root | {"env": facts["env"] | settings}))
        made.start(1, 2)
        for endpoint in made.endpoints:
            for keys in (*stay, root.values()):
                client(endpoint, *keys).list_objects_v2(Bucket="photos")
            assert error_of(client(endpoint, *former).list_buckets) == "InvalidAccessKeyId"
        (alice,) = json.loads(adminctl(made, "--json", "user", "list"))
        assert (alice["user"], alice["access_keys"]) == ("alice", 1)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_policy_show_prints_what_policy_set_takes(cluster, tmp_path, encoding):
    """Files as editors save them: tabs, CRLF, a byte order mark, and a character that terminals must not get."""
    document = ALL_OF_PHOTOS | {"Id": "zero\u200bwidth"}
    text = json.dumps(document, indent="\t", ensure_ascii=False).replace("\n", "\r\n")
    (tmp_path / "policy").write_bytes(text.encode(encoding))
    adminctl(cluster, "policy", "set", f"saved-{encoding}", tmp_path / "policy")
    shown = adminctl(cluster, "policy", "show", f"saved-{encoding}")
    assert json.loads(shown) == document and shown.isascii()
    adminctl(cluster, "policy", "set", f"copy-{encoding}", "-", text=shown)
