"""What `mc admin` and programs made for MinIO send, signed and framed as they do it, to a cluster of two nodes; and
`mc` itself, where it is installed."""

import json
import os
import socket
import subprocess
import threading
import time
import zipfile
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from harness import TIMEOUT, Daemon, client, costly, free_port, run, shared, until
from support.mc import find_mc
from support.minio_admin import call, send, signed

# A sealed body: salt, kind and nonce, then the text with a tag.
SEALED = 32 + 1 + 8 + 16


@pytest.fixture(scope="module")
def cluster():
    """Two nodes with two drives each, and a bucket `docs` with two objects of seven bytes together. Their identity
    provider is away."""
    url = f"http://127.0.0.1:{free_port()}/.well-known/openid-configuration"
    with shared(2, 2, env={"HOLDFAST_OPENID_CONFIG_URL": url, "HOLDFAST_OPENID_CLIENT_ID": "store"}) as made:
        s3 = made.s3(1)
        s3.create_bucket(Bucket="docs")
        s3.put_object(Bucket="docs", Key="red/a", Body=b"1234", Metadata={"colour": "red&blue"}, ContentType="text/x-a")
        s3.put_object(Bucket="docs", Key="red/b", Body=b"567")
        yield made


def test_the_cluster_is_shown(cluster):
    """`mc admin info`: nodes with version and network, drives, and what is stored, by any node and either version."""
    for node, version in ((1, "v3"), (2, "v4")):
        info = call(cluster, "GET", f"{version}/info?metrics=false", node=node)
        assert [server["state"] for server in info["servers"]] == ["online"] * 2
        assert all(server["version"] and "uptime" in server for server in info["servers"])
        assert sorted(len(server.get("network", {})) for server in info["servers"]) == [0, 2]
        drives = [drive for server in info["servers"] for drive in server["drives"]]
        assert [drive["state"] for drive in drives] == ["ok"] * 4
        assert (info["buckets"]["count"], info["objects"]["count"], info["usage"]["size"]) == (1, 2, 7)
        assert info["backend"]["standardSCParity"] == 2
    usage = call(cluster, "GET", "v3/datausageinfo?capacity=true")
    assert usage["bucketsUsageInfo"]["docs"]["objectsCount"] == 2 and usage["capacity"] > 0
    assert call(cluster, "GET", "v3/accountinfo")["Buckets"][0]["size"] == 7
    assert "decommissionInfo" in call(cluster, "GET", "v3/pools/list")[0]
    assert len(call(cluster, "POST", "v3/background-heal/status")["sets"][0]["disks"]) == 4


def test_objects_are_healed_once_for_each_order(cluster):
    """`mc admin heal --recursive`: finds the shards of each object. A copy of the order changes nothing, here or at the
    other node."""
    order = signed(cluster, "POST", "/minio/admin/v3/heal/docs/red", b'{"recursive":true,"scanMode":1}')
    begun = json.loads(send(order).read())
    assert send(order).status == 403
    order.url = order.url.replace(cluster.endpoints[0], cluster.endpoints[1])
    assert send(order).status == 403
    items = []

    def is_over():
        reported = call(cluster, "POST", f"v3/heal/docs/red?clientToken={begun['clientToken']}")
        items.extend(reported["items"])
        return reported["summary"] == "finished"

    until("the heal ends", is_over)
    assert [item["object"] for item in items] == ["red/a", "red/b"]
    assert all(drive["state"] == "ok" for item in items for drive in item["after"]["drives"])


def test_requests_are_traced_at_all_nodes(cluster):
    """`mc admin trace` at one node shows what another one answers."""
    follow = send(signed(cluster, "GET", "/minio/admin/v3/trace?s3=true&err=false&threshold=0s"))
    assert follow.status == 200
    started = time.monotonic()
    cluster.s3(2).put_object(Bucket="docs", Key="traced", Body=b"12345")
    while True:
        assert time.monotonic() < started + TIMEOUT
        line = json.loads(follow.readline())
        if line["funcname"] == "s3.PutObject":
            break
    assert line["nodename"] == cluster.endpoints[1].removeprefix("http://")
    assert (line["path"], line["http"]["stats"]["inputbytes"] >= 5) == ("/docs/traced", True)
    follow.close()
    cluster.s3(1).delete_object(Bucket="docs", Key="traced")


def test_logs_of_all_nodes_are_followed(cluster):
    """`mc admin logs` at one node shows the last lines of each, and stays."""
    follow = send(signed(cluster, "GET", "/minio/admin/v3/log?node=&limit=1&logType=all"))
    assert follow.status == 200
    silent = {url.removeprefix("http://") for url in cluster.endpoints}
    while silent:
        line = json.loads(follow.readline())
        assert line["deploymentid"] and line["message"]
        silent.discard(line["node"])
    assert follow.read(1), "it is open"
    follow.close()


def test_dashboards_see_what_is_in_the_buckets(cluster):
    """Any node tells how many objects there are, of what size: as `mc admin info` does, for both count once."""
    for node, server in enumerate(cluster.endpoints, 1):
        pages = [f"/minio/v2/metrics/{page}" for page in ("bucket", "cluster")]
        answers = [send(signed(cluster, "GET", page, node=node, region="us-east-1")) for page in pages]
        buckets, whole = ([line.rsplit(" ", 1) for line in answer.read().decode().splitlines()] for answer in answers)
        server = server.removeprefix("http://")
        reported, of = dict(buckets) | dict(whole), f'{{server="{server}",bucket="docs"'
        assert reported[f"minio_bucket_usage_object_total{of}}}"] == "2"
        assert reported[f"minio_bucket_usage_total_bytes{of}}}"] == "7"
        assert reported[f'minio_bucket_objects_size_distribution{of},range="LESS_THAN_1024_B"}}'] == "2"
        # Each node tells of its own clients. The objects were put at the first.
        first = cluster.endpoints[0].removeprefix("http://")
        puts = f'{{server="{first}",bucket="docs",api="putobject"'
        assert int(reported[f'minio_bucket_requests_ttfb_seconds_distribution{puts},le="+Inf"}}']) >= 2
        assert reported[f"minio_bucket_requests_inflight_total{puts}}}"] == "0"
        objects = [int(value) for name, value in buckets if name.startswith("minio_bucket_usage_object_total")]
        assert int(reported[f'minio_cluster_usage_object_total{{server="{server}"}}']) == sum(objects)


def test_settings_are_sealed(cluster):
    """`mc admin config get`: what may hold secrets is for the caller alone."""
    text = call(cluster, "GET", "v3/get-config-kv?key=region")
    assert len(text) == SEALED + len(b"region name=us-east-1\n") and text[32] == 0
    assert b"region" not in text


@pytest.mark.parametrize(
    ("method", "path", "status", "code", "reported"),
    [
        ("GET", "v3/idp/ldap/policy-entities", 501, "NotImplemented", "LDAP"),
        ("POST", "v3/service?action=freeze&type=2", 501, "NotImplemented", "service stop"),
        ("GET", "v3/rebalance/status", 404, "XMinioAdminRebalanceNotStarted", ""),
        ("GET", "v3/get-bucket-quota?bucket=none", 404, "NoSuchBucket", ""),
        ("GET", "v9/info", 426, "XMinioAdminVersionMismatch", ""),
        ("PUT", "v3/invented", 501, "NotImplemented", "adminctl"),
    ],
)
def test_refusals_say_what_there_is_instead(cluster, method, path, status, code, reported):
    error = call(cluster, method, path, status=status)
    assert error["Code"] == code and reported in error["Message"], error


def test_extensions_of_lists_and_deletes(cluster):
    """`mc find --metadata` reads metadata in lists. A bucket goes with its objects when that is signed for. What asks
    for something else than a list of objects is refused."""

    def s3(method, path, **kwargs):
        answer = send(signed(cluster, method, path, region="us-east-1", **kwargs))
        return answer.status, answer.read()

    listed = s3("GET", "/docs?list-type=2&metadata=true")[1]
    shown = b"<X-Amz-Meta-Colour>red&amp;blue</X-Amz-Meta-Colour><content-type>text/x-a</content-type>"
    assert b"<UserMetadata>" + shown in listed
    assert b"UserMetadata" not in s3("GET", "/docs?list-type=2")[1]
    assert s3("GET", "/docs?replication-check=1")[0] == 501
    assert s3("GET", "/docs/red/a", headers={"x-minio-extract": "true"})[0] == 501
    client = cluster.s3(1)
    client.create_bucket(Bucket="gone")
    for key in ("a", "a/1", "a/2", "ab", "b"):
        client.put_object(Bucket="gone", Key=key)
    forced = {"x-minio-force-delete": "true"}
    assert s3("DELETE", "/gone/a", headers=forced)[0] == 204
    assert [found["Key"] for found in client.list_objects_v2(Bucket="gone")["Contents"]] == ["ab", "b"]
    unsigned = signed(cluster, "DELETE", "/gone", region="us-east-1")
    unsigned.headers["x-minio-force-delete"] = "true"
    assert send(unsigned).status == 403
    assert s3("DELETE", "/gone")[0] == 409
    assert s3("DELETE", "/gone", headers=forced)[0] == 204


@pytest.fixture(scope="module")
def mc(cluster, tmp_path_factory):
    """Runs `mc` with the cluster's first node as `store`; its output, and its error where one is expected."""
    command = [find_mc(), "--config-dir", tmp_path_factory.mktemp("mc"), "--no-color"]
    keys = cluster.facts["access_key"], cluster.facts["secret_key"]
    run(*command, "alias", "set", "store", cluster.endpoints[0], *keys)

    def call(*args, fails=False):
        done = run(*command, *args, check=not fails)
        assert bool(done.returncode) == fails, (args, done.stdout, done.stderr)
        return done.stderr if fails else done.stdout

    call.command = command
    return call


@costly
def test_mc_moves_files(mc, tmp_path):
    """What people do every day: files in and out, whatever their names; lists, searches, removal."""
    there, back = tmp_path / "there", tmp_path / "back"
    files = {"a.txt": b"a", "my dir/\u00fc +%&.txt": b"b", "big": os.urandom(17 << 20)}
    for name, body in files.items():
        (there / name).parent.mkdir(parents=True, exist_ok=True)
        (there / name).write_bytes(body)
    mc("mb", "store/made")
    mc("mirror", there, "store/made")
    mc("cp", "--attr", "colour=red", there / "a.txt", "store/made/red")
    mc("mv", "store/made/red", "store/made/new")
    assert mc("find", "store/made", "--metadata", "colour=red").split() == ["store/made/new"]
    mc("rm", "store/made/new")
    mc("mirror", "store/made", back)
    assert {str(path.relative_to(back)): path.read_bytes() for path in back.rglob("*") if path.is_file()} == files
    assert "3 objects" in mc("du", "store/made")
    for access in ["download", "private"]:
        mc("anonymous", "set", access, "store/made")
        assert access in mc("anonymous", "get", "store/made")
    mc("rb", "--force", "store/made")
    assert "made" not in mc("ls", "store")


def test_mc_looks_after_the_cluster(cluster, mc, tmp_path):
    """What operators do: whether it is ready, how it is, healing, figures, requests of all nodes; one sentence on what
    is not there."""
    assert "is ready" in mc("ready", "store")
    assert "4 drives online, 0 drives offline" in mc("admin", "info", "store")
    assert "0/2 objects" in mc("admin", "heal", "--recursive", "store/docs")
    assert "minio_cluster_drive_online_total" in mc("admin", "prometheus", "metrics", "store")
    assert "Active" in mc("admin", "decommission", "status", "store")
    assert "there is no node named" in mc("admin", "logs", "store", "nowhere", fails=True)
    assert "OpenTelemetry" in run(*mc.command, "admin", "trace", "--call", "storage", "store", check=False).stdout
    seen, s3 = tmp_path / "trace", cluster.s3(2)
    with (
        seen.open("w") as out,
        subprocess.Popen([*mc.command, "admin", "trace", "--json", "store"], stdout=out) as trace,
    ):
        try:
            until("it shows requests", lambda: s3.head_bucket(Bucket="docs") and "\n" in seen.read_text())
        finally:
            trace.kill()
    assert json.loads(seen.read_text().splitlines()[0])["host"] == cluster.endpoints[1].removeprefix("http://")


# What administrators of users do, in this order, and what `mc` then says.
USERS = """
admin user add store anna password-of-anna               | Added user
admin user list store                                    | anna
admin policy create store docs {policy}                  | Created policy
admin policy list store                                  | ownbuckets
admin policy info store docs                             | s3:GetObject
admin policy attach store docs --user anna               | Attached Policies: [docs]
admin group add store staff anna                         | Added members
admin group list store                                   | staff
admin policy attach store readonly --group staff         | Attached Policies: [readonly]
admin policy entities store --group staff                | readonly
admin group info store staff                             | anna
admin user info store anna                               | docs
admin user policy store anna                             | s3:GetObject
admin user svcacct add store anna --access-key APPKEY --secret-key password-of-app | APPKEY
admin user svcacct list store anna                       | APPKEY
admin user svcacct info store APPKEY                     | ParentUser: anna
admin user svcacct disable store APPKEY                  | Disabled
admin user svcacct enable store APPKEY                   | Enabled
admin accesskey create store anna --access-key SECOND --secret-key password-of-2 --name second | SECOND
admin accesskey list store anna                          | SECOND
admin accesskey list store --all                         | APPKEY
admin accesskey edit store SECOND --description changed  | Successfully edited
admin accesskey info store SECOND                        | changed
admin accesskey disable store SECOND                     | disabled
admin accesskey enable store SECOND                      | enabled
admin accesskey remove store SECOND                      | removed
admin accesskey sts-revoke store anna --all              | revoked
admin user disable store anna                            | Disabled user
admin user enable store anna                             | Enabled user
admin policy detach store docs --user anna               | Detached Policies: [docs]
admin group disable store staff                          | Disabled group
admin group enable store staff                           | Enabled group
admin group remove store staff anna                      | Removed members
admin policy detach store readonly --group staff         | Detached Policies: [readonly]
admin group remove store staff                           | Removed group
admin user svcacct remove store APPKEY                   | Removed
admin policy remove store docs                           | Removed policy
idp openid ls store                                      | (default)
idp openid info store                                    | openid-configuration
idp ldap ls store                                        |
"""


def test_mc_saves_settings_of_buckets(cluster, mc, tmp_path):
    """Policy, tags, rules for browsers and for old objects come back from an archive, with the bucket if it is gone.
    What else an archive says is marked."""
    s3 = cluster.s3(1)
    mc("mb", "store/kept")
    mc("anonymous", "set", "download", "store/kept")
    mc("tag", "set", "store/kept", "team=red")
    rule = {"AllowedOrigins": ["https://a.example"], "AllowedMethods": ["GET"]}
    s3.put_bucket_cors(Bucket="kept", CORSConfiguration={"CORSRules": [rule]})
    mc("ilm", "rule", "add", "--prefix", "tmp/", "--expire-days", "30", "store/kept")
    assert "tmp/" in mc("ilm", "rule", "ls", "store/kept")

    def settings():
        tags, rules = s3.get_bucket_tagging(Bucket="kept")["TagSet"], s3.get_bucket_cors(Bucket="kept")["CORSRules"]
        old = s3.get_bucket_lifecycle_configuration(Bucket="kept")["Rules"]
        return json.loads(s3.get_bucket_policy(Bucket="kept")["Policy"]), tags, rules, old

    before = settings()
    run(*mc.command, "admin", "cluster", "bucket", "export", "store/kept", cwd=tmp_path)
    (archive,) = tmp_path.rglob("*.zip")
    mc("rb", "store/kept")
    assert "1/1 buckets were imported" in mc("admin", "cluster", "bucket", "import", "store", archive)
    assert settings() == before
    with zipfile.ZipFile(archive, "a") as more:
        assert {"kept/policy.json", "kept/tagging.xml"} < set(more.namelist())
        more.writestr("kept/object-lock.xml", "<ObjectLockConfiguration><Rule></Rule></ObjectLockConfiguration>")
    reported = mc("admin", "cluster", "bucket", "import", "store", archive)
    assert "0/1 buckets were imported" in reported and "Object lock" in reported
    # An order that is signed twice in one second would be refused as a copy.
    with zipfile.ZipFile(archive, "a") as more:
        more.writestr("kept/quota.json", '{"quota": 5, "quotatype": "hard"}')
    reported = json.loads(mc("--json", "admin", "cluster", "bucket", "import", "store", archive))["kept"]
    assert "ObjectLockEnabled" in reported["olock"]["error"] and reported["quota"] == {"isSet": True}, reported
    mc("rb", "store/kept")


@costly
def test_mc_administers_users(cluster, mc, tmp_path):
    """All that `mc` can do about users, groups, policies and access keys, and what it shows. A user who was removed
    comes back from an archive with his secret key."""
    policy = tmp_path / "docs.json"
    allowed = {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::docs/*"]}
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [allowed]}))
    for row in USERS.strip().splitlines():
        command, _, reported = (part.strip() for part in row.partition("|"))
        said = mc(*command.format(policy=policy).split())
        assert reported in said, (command, said)
    archive = tmp_path / "users.zip"
    mc("admin", "cluster", "iam", "export", "--output", archive, "store")
    mc("admin", "user", "remove", "store", "anna")
    assert "anna" not in mc("admin", "user", "list", "store")
    assert "anna" in mc("admin", "cluster", "iam", "import", "store", archive)
    run(*mc.command, "alias", "set", "anna", cluster.endpoints[1], "anna", "password-of-anna")


@costly
def test_mc_removes_the_policy_of_a_key_with_an_empty_document(cluster, mc, tmp_path):
    """As in MinIO, the document must have neither a version nor statements."""
    path = tmp_path / "policy.json"
    svcacct = ("admin", "user", "svcacct")

    def is_limited():
        return not json.loads(mc("--json", *svcacct, "info", "store", "LIMITED")).get("impliedPolicy")

    allowed = {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::docs/*"]}
    path.write_text(json.dumps({"Version": "2012-10-17", "Statement": [allowed]}))
    keys = ("--access-key", "LIMITED", "--secret-key", "secret-of-limited")
    mc(*svcacct, "add", "store", cluster.facts["access_key"], *keys, "--policy", path)
    mc(*svcacct, "edit", "store", "LIMITED", "--name", "renamed")
    assert is_limited()
    path.write_text(json.dumps({"Version": "2012-10-17", "Statement": []}))
    assert "the list is empty" in mc(*svcacct, "edit", "store", "LIMITED", "--policy", path, fails=True)
    assert is_limited()
    path.write_text(json.dumps({"Version": "", "Statement": []}))
    mc(*svcacct, "edit", "store", "LIMITED", "--policy", path)
    assert not is_limited()
    mc(*svcacct, "remove", "store", "LIMITED")


@costly
def test_writes_go_on_while_nodes_restart():
    """`mc admin service restart` on four nodes, of which one can be spared. The node that is asked is the last: until
    it ends, it takes every write."""
    with shared(4, 1) as made:
        s3, failed, is_over = made.s3(1), [], threading.Event()
        s3.create_bucket(Bucket="busy")

        def write():
            for n in iter(int, 1):
                try:
                    s3.put_object(Bucket="busy", Key=str(n), Body=b"x")
                except (BotoCoreError, ClientError) as error:
                    failed.append((datetime.now(UTC), error))
                if is_over.wait(0.02):
                    return

        writer = threading.Thread(target=write)
        writer.start()
        try:
            reported = call(made, "POST", "v3/service?action=restart&dry-run=false&type=2")
        finally:
            is_over.set()
            writer.join()
        hosts = [url.removeprefix("http://") for url in made.endpoints]
        assert reported["results"] == [{"host": host, "err": ""} for host in [*hosts[1:], hosts[0]]]

        def times(node, what):
            lines = [line.split() for line in made.log(node).splitlines() if what in line]
            return [datetime.fromisoformat(line[0]) for line in lines]

        until("the last one is back", lambda: len(times(1, "holdfast_daemon::run::readiness: ready")) == 2)
        ended = [times(node, "draining")[0] for node in (2, 3, 4, 1)]
        back = [times(node, "holdfast_daemon::run::readiness: ready")[1] for node in (2, 3, 4)]
        assert all(ready < end for ready, end in zip(back, ended[1:], strict=True)), (ended, back)
        assert not [error for at, error in failed if at < ended[-1]]


def test_a_node_begins_anew_in_its_place(tmp_path):
    """A restart is one process to whoever started the node, and reads the settings again. With settings that it could
    not start with, the node stays. One that is told to stop tells systemd to leave it so."""
    port, settings, heard = free_port(), tmp_path / "minio.env", []
    node = SimpleNamespace(endpoints=[f"http://127.0.0.1:{port}"], facts={"access_key": "admin"})

    def write(password):
        settings.write_text(f"MINIO_ROOT_USER=admin\nMINIO_ROOT_PASSWORD={password}\nMINIO_VOLUMES={tmp_path}/drive\n")

    def order(action, password):
        node.facts["secret_key"] = password
        return call(node, "POST", f"v3/service?action={action}&dry-run=false&type=2")["results"][0]["err"]

    def hear(what):
        while not heard or heard[-1] != what:
            heard.append(manager.recv(100).decode())

    write("pa$$word$1")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(TIMEOUT)
        env = {"MINIO_CONFIG_ENV_FILE": str(settings), "NOTIFY_SOCKET": str(tmp_path / "notify")}
        daemon = Daemon(tmp_path, "server", "--allow-root-disk", "--address", f"127.0.0.1:{port}", env=env)
        try:
            hear("READY=1")
            write("an$other")
            assert order("restart", "pa$$word$1") == ""
            hear("RELOADING=1")
            hear("READY=1")
            write("short")
            assert "MINIO_ROOT_PASSWORD is shorter than 8" in order("restart", "an$other")
            assert order("stop", "an$other") == ""
            assert daemon.ended() == 150
            hear("STOPPING=1")
        finally:
            daemon.stop()
    assert heard == ["READY=1", "RELOADING=1", "READY=1", "STOPPING=1"]


def policy_file(path, *statements):
    path.write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    return path


def test_policies_keep_the_meaning_of_the_api_they_came_through(cluster, mc, tmp_path):
    """The same document lets a user list `docs` if it came from `mc`, and not if it came from
    `adminctl`. A service account's policy has MinIO's meaning too."""
    path = policy_file(tmp_path / "policy", {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::docs/*"})
    mc("admin", "policy", "create", "store", "by-mc", path)
    cluster.adminctl("policy", "set", "by-flag", path, "--minio")
    cluster.adminctl("policy", "set", "by-adminctl", path)
    (tmp_path / "secret").write_text("a secret key")
    for name in ("by-mc", "by-flag", "by-adminctl"):
        cluster.adminctl("user", "add", name, "--policy", name, "--password-file", tmp_path / "secret")
        assert json.loads(cluster.adminctl("policy", "show", name).stdout) == json.loads(path.read_text())
    keys = "--access-key", "key-by-mc", "--secret-key", "a secret key"
    mc("admin", "accesskey", "create", "store", "by-mc", *keys, "--policy", path)
    for name in ("by-mc", "by-flag", "key-by-mc"):
        assert client(cluster.endpoints[1], name, "a secret key").list_objects_v2(Bucket="docs")["Contents"]
    with pytest.raises(ClientError, match="AccessDenied"):
        client(cluster.endpoints[1], "by-adminctl", "a secret key").list_objects_v2(Bucket="docs")


@costly
def test_policy_limits_the_lifetime_of_service_accounts(cluster, mc, tmp_path):
    """`svc:DurationSeconds` also refuses a key that never expires, with the operator that MinIO has for that."""
    too_long = {"NumericGreaterThanIfExists": {"svc:DurationSeconds": "7200"}}
    deny = {"Effect": "Deny", "Action": "admin:CreateServiceAccount", "Condition": too_long}
    mc("admin", "policy", "create", "store", "short-keys", policy_file(tmp_path / "policy", deny))
    (tmp_path / "secret").write_text("a secret key")
    cluster.adminctl("user", "add", "hasty", "--policy", "short-keys", "--password-file", tmp_path / "secret")
    mc("alias", "set", "hasty", cluster.endpoints[0], "hasty", "a secret key")
    mc("admin", "accesskey", "create", "hasty", "--expiry-duration", "1h")
    mc("admin", "accesskey", "create", "hasty", "--expiry-duration", "3h", fails=True)
    mc("admin", "accesskey", "create", "hasty", fails=True)


def test_mc_restarts_and_stops_the_cluster(cluster, mc):
    """What `mc` shows in a table, here as JSON: it wants a terminal for that. Both nodes are needed for writes, so that
    they restart at once."""
    hosts = [url.removeprefix("http://") for url in cluster.endpoints]
    restart = ("admin", "service", "restart", "--json", "store")
    # Once in some dozen times `mc` ends well before it has printed the answer.
    trial = until("`mc` should print the answer", lambda: mc(*restart, "--dry-run"))

    def ends():
        return [cluster.log(node).count("draining") for node in (1, 2)]

    assert ends() == [0, 0]
    for said in filter(None, (trial, mc(*restart))):
        reported = json.loads(said)["result"]
        assert sorted(row["host"] for row in reported["results"]) == sorted(hosts)
        assert not any(row.get("err") for row in reported["results"]), reported
    until("both should end once", lambda: ends() == [1, 1], details=ends)
    until("both are back", lambda: "is ready" in mc("ready", "store") and "2 objects" in mc("du", "store/docs"))
    assert "Stopped" in mc("admin", "service", "stop", "store")
    until("both are gone", lambda: all(cluster.log(node).count(" stopped") == 2 for node in (1, 2)))
