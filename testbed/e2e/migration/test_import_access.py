"""An import allows no request that MinIO refuses. Random identities are built in a real MinIO, and imported both online
and from its drives. Then everybody sends the same requests to all three servers. IMPORT_SEEDS=3,4 selects seeds."""

import itertools
import json
import os
import random
import re
import urllib.error
import urllib.request
from contextlib import ExitStack
from urllib.parse import urlencode

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import BIN, TIMEOUT, client, run
from identity_provider import Provider
from minio_server import ACCESS_KEY, MC, MINIO, SECRET_KEY, running_minio
from support.ldap_node import ROOT_ENV, ROOT_KEYS, Node
from support.ldap_server import PACKAGE, PASSWORD, Slapd

SEEDS = [int(seed) for seed in os.environ.get("IMPORT_SEEDS", "1,2").split(",")]
BUCKETS = ("red", "blue")
DIRECTORIES = [f"{bucket}/{prefix}" for bucket in BUCKETS for prefix in "ab"]
ACTIONS = ("s3:*", "s3:Get*", "s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:ListBucket")
OPERATIONS = (("GET", "old"), ("GET", "old?tagging="), ("GET", "acl"), ("PUT", "new"), ("DELETE", "new"))
REQUESTS = [(method, f"/{directory}/{key}") for directory in DIRECTORIES for method, key in OPERATIONS]
REQUESTS += [("GET", f"/{bucket}{query}") for bucket in BUCKETS for query in ("", "?versions=", "?versioning=")]
REQUESTS += [("GET", "/minio/admin/v3/list-canned-policies")]
# MinIO accepts this name for a policy or group, and Holdfast does not.
TOO_LONG = "x" * 130


def send(url, method, keys=None, body=None, headers=None):
    request = AWSRequest(method, url, headers, body)
    if keys:
        S3SigV4Auth(Credentials(*keys), "s3", "us-east-1").add_auth(request)
    try:
        sent = urllib.request.Request(url, body, dict(request.headers), method=method)
        with urllib.request.urlopen(sent, timeout=TIMEOUT) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            assert error.code in (400, 403), (method, url, error.read())
            return error.code, error.read().decode()


def sign_in(url, **form):
    """Temporary credentials, or nothing if the server refuses them."""
    _, xml = send(url, "POST", body=urlencode(form | {"Version": "2011-06-15"}).encode())
    fields = dict(re.findall(r"<(\w+)>([^<]*)</", xml))
    return tuple(fields[name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken") if name in fields)


class Population:
    """The identities of one seed."""

    def __init__(self, seed, folder):
        self.random = random.Random(seed)
        self.file = folder / "policy.json"
        self.policies = ["readonly", "readwrite", "writeonly", "consoleAdmin"]
        self.callers = {"anonymous": None}
        self.ldap_names = []
        # By caller, the entries that their access depends on.
        self.depends = {"anonymous": []}

    def write_policy(self, *effects):
        statements = []
        for effect in effects:
            scope = self.random.choice([*BUCKETS, *DIRECTORIES])
            resources = [f"arn:aws:s3:::{scope}/*", f"arn:aws:s3:::{scope.partition('/')[0]}"]
            statements.append({"Effect": effect, "Action": self.random.sample(ACTIONS, 2), "Resource": resources})
        self.file.write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        return self.file

    def some_policies(self):
        return self.random.sample(self.policies, self.random.randint(1, 3))

    def add_policies(self, minio):
        for number, effects in enumerate([["Allow"], ["Allow", "Allow", "Deny"], ["Allow", "Deny"], ["Deny"]]):
            self.policies.append(f"policy{number}")
            minio.mc("admin", "policy", "create", "old", f"policy{number}", self.write_policy(*effects))
        minio.mc("admin", "policy", "create", "old", TOO_LONG, self.write_policy("Deny", "Deny"))

    def add_key(self, minio, owner, *command, **env):
        key = f"key-of-{owner}"
        limit = ["--policy", self.write_policy("Allow", "Allow", "Deny")] if self.random.random() < 0.4 else []
        minio.mc(*command, "--access-key", key, "--secret-key", "key-secret", *limit, **env)
        if self.random.random() < 0.15:
            minio.mc("admin", "user", "svcacct", "disable", "old", key)
        self.callers[key] = (key, "key-secret")
        self.depends[key] = self.depends.get(owner, [])

    def add_local_users(self, minio, count):
        users = [f"user{number}" for number in range(count)]
        for user in users:
            minio.mc("admin", "user", "add", "old", user, "user-secret")
            minio.mc("admin", "policy", "attach", "old", *self.some_policies(), "--user", user)
            self.callers[user] = (user, "user-secret")
            self.depends[user] = [user]
        for owner in [ACCESS_KEY, *self.random.sample(users, count // 2)]:
            self.add_key(minio, owner, "admin", "user", "svcacct", "add", "old", owner)
        for group, size, policies in [
            ("team", count // 2, self.some_policies()),
            ("former", 1, self.some_policies()),
            ("limited", 1, [TOO_LONG]),
            (TOO_LONG, 1, ["policy3"]),
        ]:
            minio.mc("admin", "group", "add", "old", group, *self.random.sample(users, size))
            minio.mc("admin", "policy", "attach", "old", *policies, "--group", group)
        minio.mc("admin", "group", "disable", "old", "former")
        minio.mc("admin", "user", "disable", "old", self.random.choice(users))

    def add_sso_users(self, minio, provider):
        """The second sign-in changes the permissions of the key."""
        for user in ("sso0", "sso1"):
            first, second = (provider.token(sub=user, policy=it) for it in ("readwrite", self.some_policies()))
            session = sign_in(minio.url, Action="AssumeRoleWithWebIdentity", WebIdentityToken=first)
            alias = minio.url.replace("://", f"://{':'.join(session)}@")
            self.add_key(minio, user, "admin", "accesskey", "create", "own", MC_HOST_own=alias)
            assert sign_in(minio.url, Action="AssumeRoleWithWebIdentity", WebIdentityToken=second)

    def add_ldap_users(self, minio, slapd):
        for number in range(5):
            name = f"ldap{number}"
            user = slapd.add_user(name, self.random.choice(["Zoë", "Kim", r"Doe\, Jo"]) + f" Person{number}")
            group = slapd.add_group(f"Crew{number}", user)
            minio.mc("idp", "ldap", "policy", "attach", "old", *self.some_policies(), "--user", user)
            policies = self.some_policies() if number else [TOO_LONG]
            minio.mc("idp", "ldap", "policy", "attach", "old", *policies, "--group", group)
            self.ldap_names.append(name)
            self.depends[name] = [f"person{number}", f"crew{number}"]
            self.add_key(minio, name, "idp", "ldap", "accesskey", "create", "old", name)

    def misspell_dns(self, drive):
        """Gives mappings the names that an older MinIO could have left behind."""
        root = drive / ".minio.sys/config/iam/policydb"
        first, second = self.random.sample(sorted(root.glob("*/cn=*")), 2)
        first.rename(first.with_name(first.name.replace("cn=", "CN=")))
        second.rename(second.with_name(second.name.lower()))

    def allowed(self, url, root):
        """The requests that succeed, by caller."""
        for directory in DIRECTORIES:
            acl = "public-read" if directory.endswith("a") else "authenticated-read"
            assert send(f"{url}/{directory}/acl", "PUT", root, headers={"x-amz-acl": acl})[0] == 200
        form = {"Action": "AssumeRoleWithLDAPIdentity", "LDAPPassword": PASSWORD}
        sessions = {name: sign_in(url, LDAPUsername=name, **form) for name in self.ldap_names}
        return {
            name: {(verb, path) for verb, path in REQUESTS if keys != () and send(url + path, verb, keys)[0] < 300}
            for name, keys in (self.callers | sessions).items()
        }


def import_all(node, *source):
    """Returns the problems of `verify`, except for the names that are too long, and its warnings."""
    env = os.environ | ROOT_ENV | {"SOURCE_ACCESS_KEY": ACCESS_KEY, "SOURCE_SECRET_KEY": SECRET_KEY}
    for step in ("run", "verify"):
        done = run(BIN / "adminctl", "--endpoint", node.url, "import", step, "--json", *source, env=env, check=False)
    summary = json.loads(done.stdout)
    problems = [it["message"] for it in summary["problems"] if TOO_LONG not in it["message"]]
    node.adminctl("import", "finish", "--skip-users", *source, **env)
    return problems, "\n".join(it["message"] for it in summary["warnings"]).lower()


@pytest.mark.long("CI has the rules for withheld access as tests of the iam crate")
@pytest.mark.skipif(not (PACKAGE.exists() and MC and MINIO), reason="needs slapd, mc and MinIO")
@pytest.mark.parametrize(("seed", "kind"), list(itertools.product(SEEDS, ["sso", "ldap"])))
def test_an_import_allows_nothing_that_minio_refuses(folder, seed, kind):
    people = Population(seed, folder)
    drive = folder / "minio" / "data"

    def minio_with(settings):
        return running_minio(drive.parent, MINIO_KMS_SECRET_KEY="", **settings)

    with minio_with({}) as minio:
        for bucket in BUCKETS:
            minio.s3.create_bucket(Bucket=bucket)
            for prefix in "ab":
                minio.s3.put_object(Bucket=bucket, Key=f"{prefix}/old", Body=b"x", ACL="public-read")
        minio.mc("anonymous", "set", "download", f"old/{people.random.choice(DIRECTORIES)}")
        people.add_policies(minio)
        people.add_local_users(minio, 8 if kind == "sso" else 4)
    with ExitStack() as stack:
        if kind == "sso":
            provider = Provider(folder)
            stack.callback(provider.server.shutdown)
            settings = {"MINIO_IDENTITY_OPENID_CONFIG_URL": provider.url, "MINIO_IDENTITY_OPENID_CLIENT_ID": "store"}
            with minio_with(settings) as minio:
                people.add_sso_users(minio, provider)
        else:
            slapd = Slapd(folder / "slapd")
            stack.callback(slapd.stop)
            settings = slapd.settings()
            with minio_with(settings) as minio:
                people.add_ldap_users(minio, slapd)
            people.misspell_dns(drive)
        nodes = {way: stack.enter_context(Node(folder, settings)) for way in ("drives", "online")}
        reports = {"drives": import_all(nodes["drives"], "--drives", drive)}
        with minio_with(settings) as minio:
            reports["online"] = import_all(nodes["online"], minio.url)
            before = people.allowed(minio.url, (ACCESS_KEY, SECRET_KEY))
        for way, node in nodes.items():
            after = people.allowed(node.url, ROOT_KEYS)
            problems, warnings = reports[way]
            assert not {name: after[name] - before[name] for name in before if after[name] - before[name]}, way
            # Refusing everything is not a solution: a caller who loses access must be listed.
            unlisted = [name for name in before if not any(entry in warnings for entry in people.depends[name])]
            assert not {name: before[name] - after[name] for name in unlisted if before[name] != after[name]}, way
            assert sum(bool(after[name]) for name in unlisted) >= 3, warnings
            assert not problems


@pytest.mark.skipif(not MINIO, reason="needs MinIO")
def test_only_a_bucket_with_default_encryption_needs_a_root_key(folder):
    login = {"SOURCE_ACCESS_KEY": ACCESS_KEY, "SOURCE_SECRET_KEY": SECRET_KEY}
    with running_minio(folder / "minio") as minio, Node(folder, {}) as node:
        minio.s3.create_bucket(Bucket="plain")
        minio.s3.put_object(Bucket="plain", Key="k", Body=b"x")
        node.adminctl("import", "run", minio.url, **login)
        default = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
        minio.s3.put_bucket_encryption(Bucket="plain", ServerSideEncryptionConfiguration=default)
        assert "needs a root key" in node.adminctl("import", "run", minio.url, check=False, **login)
        minio.s3.delete_bucket_encryption(Bucket="plain")
        node.adminctl("import", "finish", minio.url, **login)
        assert client(node.url, *ROOT_KEYS).get_object(Bucket="plain", Key="k")["Body"].read() == b"x"


def test_ignore_acls_accepts_public_uploads_and_keeps_them_private(folder):
    with Node(folder, {"HOLDFAST_PUBLIC_ACCESS": "ignore-acls"}) as node:
        s3 = client(node.url, *ROOT_KEYS)
        s3.put_object(Bucket="home", Key="k", Body=b"x", ACL="public-read")
        assert send(f"{node.url}/home/k", "GET")[0] == 403
        statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::home/*"}
        s3.put_bucket_policy(Bucket="home", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        assert send(f"{node.url}/home/k", "GET") == (200, "x")
