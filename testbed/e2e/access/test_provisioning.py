"""Buckets, policies and users from `adminctl apply`, from a file at startup, and from a variable."""

import json
import re

import pytest
import urllib3
from harness import BIN, ROOT, client, costly, shared, until
from support.releases import old as old
from support.single_node import SingleNode
from support.sse import SETTINGS

EVERYTHING = (ROOT / "crates/operations/provision/tests/provision/everything.yaml").read_text()
MANUAL = re.search(r"```yaml\n(.*?)```", (ROOT / "docs/provisioning.md").read_text(), re.DOTALL)[1]


@pytest.fixture
def node(start, folder):
    return SingleNode(start, folder)


def test_every_field_takes_effect_and_a_second_apply_changes_nothing(node):
    node.restart(**SETTINGS)
    node.adminctl("events", "set", "hook:webhook", f"endpoint={node.url}/_health/live")
    planned = node.apply(EVERYTHING, "--dry-run")
    assert "00123456" not in node.adminctl("apply", node.file, "--dry-run").stdout
    assert node.buckets() == [] and node.put("alice", "00123456", "records") == "InvalidAccessKeyId"
    assert node.apply(EVERYTHING) == planned
    assert "group CN=Ops,DC=example: attach readonly" in planned
    assert node.apply(EVERYTHING) == []

    def get(setting):
        return getattr(node.s3, f"get_{setting}")(Bucket="records")

    assert get("object_lock_configuration")["ObjectLockConfiguration"] == {"ObjectLockEnabled": "Enabled"}
    [rule] = get("bucket_lifecycle_configuration")["Rules"]
    assert rule["Filter"] == {"And": {"Prefix": "a&b/", "Tags": [{"Key": "year", "Value": "007"}]}}
    assert rule["Expiration"]["Date"].year == 2040
    assert get("bucket_cors")["CORSRules"][0]["AllowedMethods"] == ["GET", "PUT"]
    assert get("bucket_tagging")["TagSet"] == [{"Key": "team", "Value": "Zoé"}]
    [queue] = get("bucket_notification_configuration")["QueueConfigurations"]
    assert queue["Filter"]["Key"]["FilterRules"] == [{"Name": "suffix", "Value": ".jpg"}]
    assert get("public_access_block")["PublicAccessBlockConfiguration"]["BlockPublicPolicy"]
    assert "BucketOwnerEnforced" in str(get("bucket_ownership_controls"))
    assert json.loads(node.adminctl("--json", "bucket", "usage").stdout)[0]["quota_bytes"] == 2**30
    assert node.put("alice", "00123456", "records") is None
    assert node.put("alice", "00123456", "records", "frozen/key") == "AccessDenied"
    # Only by MinIO's rules does `records/*` cover the listing.
    assert client(node.url, "alice", "00123456").list_objects_v2(Bucket="records")["KeyCount"] == 1
    assert node.put("alice-reader", "1.2345e10", "records") == "AccessDenied"
    reader = client(node.url, "alice-reader", "1.2345e10")
    assert reader.head_object(Bucket="records", Key="key")["ServerSideEncryption"] == "AES256"

    smaller = """
    buckets: [{name: records, cors: none, policy: none}]
    users: [{accessKey: alice, secretKey: another-one}]
    groups: [{name: staff, members: [], policy: local}]
    svcaccts: [{accessKey: alice-reader, user: alice, enabled: false}]
    """
    assert node.apply(smaller, "--keep-omitted") == [
        "bucket records: remove cors",
        "user alice: set the secret key",
        "group staff: remove alice",
        "group staff: detach diagnostics",
        "access key alice-reader: disable",
    ]
    assert node.put("alice", "another-one", "records") == "AccessDenied"
    # Whatever either file omits has stayed as it was, including the state of the key.
    assert node.apply(EVERYTHING, "--dry-run", "--keep-omitted") == [
        "bucket records: set cors",
        "user alice: set the secret key",
        "group staff: add alice",
        "group staff: attach diagnostics",
    ]


def test_a_bad_file_changes_nothing_and_gets_its_line(node):
    node.restart()
    deny = "{Statement: {Effect: Deny, Principal: '*', Action: 's3:PutObject', Resource: 'arn:aws:s3:::locked/*'}}"
    node.apply(f"""
    buckets: [{{name: locked, objectlocking: true, policy: {deny}}}]
    users: [{{accessKey: boss, secretKey: long-enough, policy: consoleAdmin}}]
    svcaccts: [{{accessKey: robot, secretKey: long-enough, user: boss}}]
    """)
    queue = "{QueueArn: 'arn:minio:sqs::gone:webhook', Events: ['s3:ObjectCreated:*']}"
    rule = "{ApplyServerSideEncryptionByDefault: {SSEAlgorithm: 'aws:kms', KMSMasterKeyID: gone}}"
    for last_line, cause in [
        ("- {name: second, purge: true}", "would delete"),
        ("- {name: My_Bucket}", "lowercase"),
        ("- {name: minio}", "reserved"),
        ("- {name: locked, objectlocking: false}", "cannot be disabled"),
        ("- {name: locked, versioning: false}", "cannot be suspended"),
        ("- {name: locked, policy: download}", "Deny statements"),
        ("- {name: second, policy: public, publicAccessBlock: {BlockPublicPolicy: true}}", "blocked"),
        ("- {name: second, lifecycle: {Rules: [{Status: Enabled, Prefix: a}]}}", "one action"),
        (f"- {{name: second, policy: {deny}}}", "invalid resource"),
        (f"- {{name: second, notification: {{QueueConfigurations: [{queue}]}}}}", "does not exist"),
        (f"- {{name: second, encryption: {{Rules: [{rule}]}}}}", "gone"),
        ("policies: [{name: p, statements: [{actions: ['s3:GetObjekt'], resources: ['*']}]}]", "did you mean"),
        ("groups: [{name: 'cn=ops,dc=example', members: [first]}]", "only policy can be set"),
        ("groups: [{name: staff, policy: missing}]", "`missing` does not exist"),
        ("svcaccts: [{accessKey: key, secretKey: short, user: first}]", "8 to 128"),
        ("svcaccts: [{accessKey: robot, secretKey: long-enough, user: first}]", "already exists"),
    ]:
        good = "users: [{accessKey: first, secretKey: long-enough}]\nbuckets:\n- name: first\n"
        node.file.write_text(good + last_line)
        refused = node.adminctl("apply", node.file, check=False)
        assert refused.returncode == 1 and "provision.yaml, line 4: " in refused.stderr and cause in refused.stderr
    node.file.write_text(good)
    assert "only root" in node.adminctl("--user=boss", "--password=long-enough", "apply", node.file, check=False).stderr
    assert node.buckets() == ["locked"] and node.put("first", "long-enough", "locked") == "InvalidAccessKeyId"


def test_each_version_of_the_file_is_applied_once_at_startup(node):
    node.file.write_text(MANUAL, encoding="utf-8-sig", newline="\r\n")
    env = {"HOLDFAST_PROVISION_FILE": str(node.file), "HOLDFAST_CLUSTER_SECRET": "a" * 32}
    node.restart(**env, BACKUP_PASSWORD="password-1")
    assert node.put("backup", "password-1", "backups") is None
    assert node.put("backup", "password-1", "assets") == "AccessDenied"
    assert node.s3.head_object(Bucket="backups", Key="key")["ObjectLockMode"] == "GOVERNANCE"

    # A new secret is a change, and so is going back to an earlier one.
    for password in ("password-2", "password-1"):
        node.restart(**env, BACKUP_PASSWORD=password)
        assert node.put("backup", password, "backups") is None

    # A version from adminctl counts too, also after the cluster secret is rotated.
    assert node.apply(MANUAL + "# edited", BACKUP_PASSWORD="password-2") == ["user backup: set the secret key"]
    env["HOLDFAST_CLUSTER_SECRET"] = "b" * 32
    node.restart(HOLDFAST_CLUSTER_SECRET="b" * 32, HOLDFAST_CLUSTER_SECRET_OLD="a" * 32)
    node.adminctl("user", "remove", "backup")
    node.restart(**env, BACKUP_PASSWORD="password-2")
    assert node.put("backup", "password-2", "backups") == "InvalidAccessKeyId"
    assert "user backup: create" in node.apply(MANUAL, BACKUP_PASSWORD="password-1")
    assert "password-" not in node.daemon.output()


TEAM = """
buckets: [{name: work, quota: 500GiB}, {name: web, policy: download}]
users:
- {accessKey: ann, secretKey: from-the-file, policy: [readwrite]}
- {accessKey: bob, secretKey: from-the-file, policy: [readwrite]}
groups: [{name: staff, members: [ann, bob]}]
svcaccts: [{accessKey: robot, secretKey: from-the-file, user: ann}]
"""
REVOKED = [
    "bucket web: set policy",
    "user ann: set the secret key",
    "user ann: attach readwrite",
    "user bob: create",
    "access key robot: create for ann",
]


def revoke(node):
    node.s3.delete_bucket_policy(Bucket="web")
    node.adminctl("user", "remove", "bob")
    node.adminctl("accesskey", "remove", "robot")
    other = node.file.with_name("by-hand.yaml")
    other.write_text("users: [{accessKey: ann, secretKey: rotated-by-hand, policy: []}]")
    node.adminctl("apply", other)


def test_an_edit_applies_only_its_fields_and_can_be_reverted(node):
    node.restart_with(TEAM)
    revoke(node)
    drift = node.apply(TEAM, "--dry-run")
    node.restart_with(
        TEAM.replace("500GiB", "1.5Ti").replace("readwrite", "readwrite, readonly"), HOLDFAST_MEMORY="0.5Gi"
    )
    node.wait_skipped(*REVOKED)
    assert set(node.apply(TEAM, "--dry-run")) == {*drift, "bucket work: set quota", "user ann: detach readonly"}
    assert node.put("ann", "rotated-by-hand", "work") == "AccessDenied"
    node.restart_with(TEAM)
    assert node.apply(TEAM, "--dry-run") == drift


BARE = """
buckets: [{name: work}, {name: web}, {name: shared}]
users: [{accessKey: ann, secretKey: from-the-file}]
"""
GRANTING = """
buckets:
- {name: work}
- {name: web, policy: download}
- name: shared
  policy:
    Statement:
    - {Effect: Allow, Principal: "*", Action: "s3:PutObject", Resource: "arn:aws:s3:::shared/*"}
    - {Effect: Deny, Principal: "*", Action: "s3:PutObject", Resource: "arn:aws:s3:::shared/frozen"}
policies:
- name: mixed
  statements:
  - {actions: ["s3:GetObject"], resources: ["arn:aws:s3:::work/*"]}
  - {effect: Deny, actions: ["s3:DeleteObject"], resources: ["arn:aws:s3:::work/*"]}
users:
- {accessKey: ann, secretKey: from-the-file, policy: [readwrite, mixed]}
- {accessKey: bob, secretKey: from-the-file, policy: [readwrite]}
groups: [{name: staff, members: [ann, bob], policy: readwrite}]
svcaccts: [{accessKey: robot, secretKey: from-the-file, user: ann}]
"""
GRANTS = [
    "bucket shared has a public policy",
    "bucket web has a public policy",
    "group staff has member ann",
    "group staff has member bob",
    "group staff has policy readwrite",
    "access key robot",
    "user ann has policy mixed, with a Deny that --prune keeps",
    "user ann has policy readwrite",
    "user bob",
]


def omitted_grants(node, *args):
    return json.loads(node.adminctl("--json", "apply", *args).stdout)["omitted_grants"]


def grant_problems(node):
    problems = json.loads(node.adminctl("--json", "status", "problems", check=False).stdout)
    return [problem for problem in problems if "grants remain" in problem["what"]]


def access(node):
    """The outcomes of a request for each kind of grant in GRANTING."""
    errors = [node.put(user, "from-the-file", "work") for user in ("ann", "bob", "robot")]
    return [*errors, node.anonymous("GET", "web"), node.anonymous("PUT", "shared/key")]


OPEN = [None, None, None, 200, 200]
CLOSED = ["AccessDenied", "InvalidAccessKeyId", "InvalidAccessKeyId", 403, 403]


def add_user(node, name, password, *flags):
    file = node.file.with_name("password")
    file.write_text(password)
    node.adminctl("user", "add", name, "--password-file", file, *flags)


@costly
@pytest.mark.parametrize("how", ["restart_with", "apply"])
def test_dropped_grants_are_withdrawn_until_the_file_is_reverted(node, how):
    node.restart()
    apply = getattr(node, how)
    apply(GRANTING)
    add_user(node, "eve", "not-from-the-file", "--policy", "readwrite")
    node.file.write_text(BARE)
    assert "user bob: disable" in node.adminctl("apply", node.file, "--dry-run").stdout
    assert omitted_grants(node, node.file, "--dry-run") == [GRANTS[6]]
    assert access(node) == OPEN and not grant_problems(node)
    for _ in range(2):
        apply(BARE)
        assert access(node) == CLOSED
        outcomes = [node.put("eve", "not-from-the-file", "shared", key) for key in ("key", "frozen")]
        assert outcomes == [None, "AccessDenied"]
        [problem] = grant_problems(node)
        assert [grant for grant in GRANTS if grant in problem["what"]] == [GRANTS[6]]
        apply(GRANTING)
        assert access(node) == OPEN and not grant_problems(node)
        assert node.apply(GRANTING, "--dry-run") == []


def test_a_rollback_restores_nothing_that_was_pruned(node):
    node.restart_with(GRANTING)
    node.restart_with(BARE)
    [problem] = grant_problems(node)
    assert "user bob: remove" in node.adminctl("apply", "--prune", "--dry-run").stdout
    assert omitted_grants(node, *problem["remedy"]["command"][2:]) == [GRANTS[6]]
    node.adminctl("policy", "detach", "mixed", "--from", "ann")
    assert not grant_problems(node)
    node.restart_with(GRANTING)
    assert access(node) == CLOSED
    node.wait_skipped("user bob: create")


def test_a_rollback_restores_nothing_that_an_administrator_took_away(node):
    node.restart_with(GRANTING)
    node.adminctl("policy", "detach", "readwrite", "--from", "ann")
    node.adminctl("policy", "detach", "readwrite", "--from-group", "staff")
    node.adminctl("accesskey", "disable", "robot")
    node.s3.delete_bucket_policy(Bucket="web")
    node.restart_with(BARE)
    node.adminctl("user", "disable", "bob")
    node.s3.delete_bucket_policy(Bucket="shared")
    node.restart_with(GRANTING)
    assert access(node) == CLOSED


def test_a_dropped_user_who_returns_with_another_secret_key_inherits_nothing(node):
    def file(entry):
        return f"buckets: [{{name: work}}]\nusers: [{entry}]"

    node.restart_with(file("{accessKey: bob, secretKey: first-holder, policy: [readwrite, diagnostics]}"))
    as_bob = ["--user=bob", "--password=first-holder", "--json"]
    key = json.loads(node.adminctl(*as_bob, "accesskey", "create").stdout)
    node.restart_with(file(""))
    assert node.put(key["access_key"], key["secret_key"], "work") == "InvalidAccessKeyId"
    again = file("{accessKey: bob, secretKey: second-holder, policy: [writeonly]}")
    node.restart_with(again)
    assert node.apply(again, "--dry-run") == []
    assert node.put("bob", "second-holder", "work") is None
    assert node.put("bob", "first-holder", "work") == "SignatureDoesNotMatch"
    assert node.put(key["access_key"], key["secret_key"], "work") == "InvalidAccessKeyId"


def test_a_dropped_user_whom_the_file_did_not_create_loses_only_its_policies(node):
    node.restart()
    add_user(node, "ann", "chosen-by-ann", "--policy", "readonly")
    node.restart_with("buckets: [{name: work}]\nusers: [{accessKey: ann, secretKey: from-the-file, policy: readwrite}]")
    node.adminctl("policy", "attach", "readonly", "--to", "ann")
    assert node.put("ann", "chosen-by-ann", "work") is None
    node.restart_with("buckets: [{name: work}]")
    assert node.put("ann", "chosen-by-ann", "work") == "AccessDenied"
    assert client(node.url, "ann", "chosen-by-ann").get_object(Bucket="work", Key="key")["Body"].read() == b"data"


def test_a_file_omits_only_its_own_grants_which_can_be_kept(node, folder):
    node.restart()
    node.apply(GRANTING)
    namesake = folder / "other-team" / node.file.name
    namesake.parent.mkdir()
    namesake.write_text(BARE)
    assert omitted_grants(node, namesake, "--dry-run") == GRANTS
    namesake.write_text("buckets: [{name: other}]")
    assert omitted_grants(node, namesake, "--prune") == []

    # What an administrator has changed since is no longer the file's.
    node.s3.delete_bucket_policy(Bucket="shared")
    node.adminctl("user", "remove", "bob")
    (folder / "password").write_text("another-person")
    node.adminctl("user", "add", "bob", "--password-file", folder / "password")
    namesake.write_text(BARE)
    node.adminctl("apply", namesake)
    assert grant_problems(node)
    assert omitted_grants(node, "--keep-omitted") == [it for it in GRANTS if "bob" not in it and "shared" not in it]
    assert not grant_problems(node)
    assert node.apply(BARE, "--prune") == []
    assert node.put("robot", "from-the-file", "work") is None


def test_a_start_with_an_unchanged_file_reports_the_differences(node):
    node.restart_with(TEAM)
    revoke(node)
    node.restart_with(TEAM)
    node.wait_skipped(*REVOKED)


def test_the_first_application_keeps_passwords_and_deny_policies(node, folder):
    node.restart()
    deny = {"Effect": "Deny", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::work/*"}
    (folder / "deny.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    (folder / "password").write_text("chosen-by-ann")
    node.adminctl("policy", "set", "frozen", folder / "deny.json")
    node.adminctl("user", "add", "ann", "--password-file", folder / "password", "--policy", "frozen")
    text = TEAM + "policies: [{name: frozen, statements: [{actions: ['s3:GetObject'], resources: ['arn:aws:s3:::*']}]}]"
    for version in (text, text.replace("[readwrite]", "[readwrite, readonly]")):
        node.restart_with(version)
        assert [node.put("ann", "chosen-by-ann", bucket) for bucket in ("web", "work")] == [None, "AccessDenied"]
    node.wait_skipped("user ann: set the secret key", "user ann: detach frozen", "policy frozen: replace")


@pytest.mark.long("it needs the previous release")
@pytest.mark.parametrize("comment", ["", "# edited during the upgrade"])
def test_an_upgrade_keeps_revocations(node, comment, old):
    node.binary = old
    node.restart_with(TEAM)
    revoke(node)
    drift = node.apply(TEAM, "--dry-run")
    edited = TEAM.replace("users:", "users:\n- {accessKey: eve, secretKey: from-the-file}")
    node.binary = BIN / "holdfastd"
    for text in (TEAM + comment, edited):
        node.restart_with(text)
        assert node.apply(text, "--dry-run") == drift
        assert "were skipped" not in node.adminctl("status", "problems").stdout


@pytest.mark.long("it restarts the nodes of a cluster; the Rust tests cover more sequences")
def test_a_node_with_a_stale_file_undoes_nothing(folder):
    file = folder / "provision.yaml"
    file.write_text(TEAM)
    closed = TEAM.replace("download", "none")
    with shared(3, 1, env={"HOLDFAST_PROVISION_FILE": str(file)}) as cluster:
        for number, text, status in [(1, closed, 403), (2, TEAM, 403), (1, TEAM, 200)]:
            file.write_text(text)
            cluster.fault("kill-node", number)
            cluster.start(number)
            assert urllib3.request("GET", f"{cluster.endpoints[number - 1]}/web").status == status


def test_a_mistake_stops_only_a_cluster_that_is_not_in_use(node):
    node.file.write_text("buckets: [{name: first}]\ngroups: [{name: staff, members: [nobody]}]\n")
    bad_file = {"HOLDFAST_PROVISION_FILE": str(node.file)}
    bad_list = {"MINIO_DEFAULT_BUCKETS": "second,Third"}
    assert node.launch(**bad_file).ended() == 1 and node.launch(**bad_list).ended() == 1
    assert "invalid MINIO_DEFAULT_BUCKETS" in node.daemon.output()
    node.restart(HOLDFAST_DEFAULT_BUCKETS="used")
    node.restart(**bad_file, **bad_list)
    assert node.buckets() == ["used"]
    causes = ["line 2: group staff: user `nobody` does not exist", 'invalid bucket name "Third"']
    until("both should be logged again", lambda: all(node.daemon.output().count(cause) == 2 for cause in causes))
    assert causes[0] in node.adminctl("status", "workers").stdout


def test_default_buckets_get_their_policy_only_when_they_are_created(node):
    env = {"MINIO_DEFAULT_BUCKETS": "closed, site:download;inbox:upload open:public"}
    node.restart(**env)
    statuses = {name: (node.anonymous("GET", name), node.anonymous("PUT", f"{name}/key")) for name in node.buckets()}
    assert statuses == {"closed": (403, 403), "site": (200, 403), "inbox": (403, 200), "open": (200, 200)}
    warning = "bucket open lets anonymous clients list, read, write and delete"
    until("the public bucket should be logged", lambda: warning in node.daemon.output())
    assert node.apply("buckets: [{name: open, policy: none}]") == ["bucket open: remove policy"]
    node.restart(**env)
    assert node.anonymous("GET", "open") == 403


@costly
def test_nodes_that_start_together_apply_the_file_once(folder):
    (folder / "provision.yaml").write_text(MANUAL)
    env = {"HOLDFAST_PROVISION_FILE": str(folder / "provision.yaml"), "BACKUP_PASSWORD": "password-1"}
    with shared(4, 1, env=env | {"HOLDFAST_DEFAULT_BUCKETS": "extra"}) as cluster:
        for endpoint in cluster.endpoints:
            client(endpoint, "backup", "password-1").put_object(Bucket="backups", Key="key")
        cluster.s3().head_bucket(Bucket="extra")
        outcome = re.compile("applied the provisioning file|was applied before")
        until("each node should log its outcome", lambda: all(outcome.search(cluster.log(n)) for n in (1, 2, 3, 4)))
        assert sum(cluster.log(node).count("applied the provisioning file") for node in (1, 2, 3, 4)) == 1


@pytest.mark.long("it waits for a lease to expire; CI starts nodes together without killing one")
def test_a_node_that_is_killed_while_it_applies_finishes_after_its_restart(node):
    names = [f"bucket-{number:03}" for number in range(500)]
    node.file.write_text(json.dumps({"buckets": [{"name": name, "objectlocking": True} for name in names]}))
    daemon = node.launch(HOLDFAST_PROVISION_FILE=str(node.file))
    until("the first bucket should be created", lambda: "provisioned bucket" in daemon.output())
    node.restart(HOLDFAST_PROVISION_FILE=str(node.file))
    until("all buckets should exist", lambda: node.buckets() == names)
    assert node.apply(node.file.read_text()) == []
