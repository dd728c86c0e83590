"""A private repository is closed on every way in, except to its writers and to `s3:ReadPrivateModel`."""

import json
import urllib.error
import urllib.request

import pytest
from console import add_user, allow
from harness import client, free_port, shared, until, wait_ready
from huggingface_hub import HfApi, errors
from support.hub_models import content_key, push, put
from support.model_hub import SETTINGS, HubClient, hub_client
from support.releases import NEW, restart
from support.releases import old as old
from support.replication import root_keys, with_keys
from support.s3_calls import error_of, read, set_versioning
from support.sites import Sites, bucket_names, keys_in, refusal, status, wait_caught_up

FILES = {"config.json": b"{}", "secret-name.bin": b"weights"}
READS = "s3:Get* s3:List*"


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1, env=SETTINGS | {"HOLDFAST_WEBSITE_DOMAIN": "web.localhost"}) as made:
        s3 = made.s3()
        s3.create_bucket(Bucket="hub")
        set_versioning(s3, "hub")
        public = {"Version": "2012-10-17", "Statement": [allow("s3:GetObject", "hub/*", Principal="*")]}
        s3.put_bucket_policy(Bucket="hub", Policy=json.dumps(public))
        s3.put_bucket_website(Bucket="hub", WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
        yield made


@pytest.fixture(scope="module")
def directory(cluster):
    """That of the private repository's commit. It is between two public repositories, and all have an upload."""
    commits = {}
    for name in ("o/a", "o/m", "o/z"):
        commits[name] = push(cluster, cluster.dir, name, FILES)
        for _ in range(2):
            cluster.s3().create_multipart_upload(Bucket="hub", Key=f"models/{name}/.uploads/file")
    put(cluster, "models/o/m", {".private": b"", "plain/file": b"plain"})
    return f"models/o/m/{commits['o/m']}/"


def user_of(cluster, name, actions, *statements):
    keys = add_user(cluster, name, allow(actions, "hub", "hub/*"), *statements)
    return client(cluster.endpoints[0], *keys), hub_client(cluster, keys)


def status_of(url, **headers):
    try:
        return urllib.request.urlopen(urllib.request.Request(url, headers=headers)).status
    except urllib.error.HTTPError as error:
        return error.code


def test_a_reader_of_the_bucket_reaches_nothing(cluster, directory):
    s3, hub = user_of(cluster, "reader", f"{READS} s3:DeleteObject", allow("s3:PutObject", "hub/mine"))
    hashes = [content_key("o/m", it) for it in (b"weights", b"not stored")]
    version = cluster.s3().head_object(Bucket="hub", Key=hashes[0])["VersionId"]
    for key in [f"{directory}config.json", *hashes, "models/o/m/.refs/main", "models/o/m/plain/file"]:
        where = {"Bucket": "hub", "Key": key}
        for call in (s3.get_object, s3.get_object_tagging, s3.get_object_acl, s3.delete_object):
            assert error_of(call, **where) == "AccessDenied", (call, key)
        assert error_of(s3.get_object, **where, VersionId=version) == "AccessDenied"
        assert error_of(s3.get_object_attributes, **where, ObjectAttributes=["ETag"]) == "AccessDenied"
        assert error_of(s3.copy_object, Bucket="hub", Key="mine", CopySource=where) == "AccessDenied"
        assert status_of(s3.generate_presigned_url("get_object", where)) == 403
        assert status_of(f"{cluster.endpoints[0]}/hub/{key}") == 403
        assert status_of(f"{cluster.endpoints[0]}/{key}", Host="hub.web.localhost") == 403
    assert status_of(f"{cluster.endpoints[0]}/models/o/a/.refs/main", Host="hub.web.localhost") == 200
    for call in (s3.list_objects, s3.list_objects_v2, s3.list_object_versions, s3.list_multipart_uploads):
        for prefix in ("models/o/m/", directory, hashes[0][:-30]):
            assert error_of(call, Bucket="hub", Prefix=prefix) == "AccessDenied"

    commit = directory.split("/")[3]
    # The node has cached the commit for another user.
    assert hub_client(cluster).files("o/m") == FILES
    routes = [f"o/m/resolve/{it}/config.json" for it in ("main", commit, commit[:8], "plain")]
    routes += [f"api/models/{it}" for it in ("o/m", "O/M", "o/m/refs", "o/m/auth-check", f"o/m/tree/{commit}")]
    for caller in (hub, HubClient(hub.node, "")):
        assert {route: caller.get(route).error for route in routes} == dict.fromkeys(routes, (404, "RepoNotFound"))
        assert caller.files("o/a") == FILES
    assert [it["id"] for it in json.loads(hub.get("api/models").body)] == ["o/a", "o/z"]


def test_listings_from_above_leave_it_out_on_every_page(cluster, directory):
    s3, _ = user_of(cluster, "lister", READS)

    def names(s3, operation, size, **arguments):
        pages = s3.get_paginator(operation).paginate(Bucket="hub", PaginationConfig={"PageSize": size}, **arguments)
        kinds = ("Contents", "Versions", "DeleteMarkers", "Uploads", "CommonPrefixes")
        found, markers = [], []
        for page in pages:
            found += [it.get("Key") or it["Prefix"] for kind in kinds for it in page.get(kind, [])]
            markers += [page.get(it) or "" for it in ("NextMarker", "NextKeyMarker")]
        return sorted(found), markers

    for operation in ("list_objects", "list_objects_v2", "list_object_versions", "list_multipart_uploads"):
        for prefix, delimiter in [("", ""), ("models/o/", "/"), ("models/o/m", ""), ("models/", "/.")]:
            everything, _ = names(cluster.s3(), operation, 1000, Prefix=prefix, Delimiter=delimiter)
            visible = [it for it in everything if not it.startswith("models/o/m/")]
            assert visible != everything
            for size in (1, 3, 1000):
                found, markers = names(s3, operation, size, Prefix=prefix, Delimiter=delimiter)
                assert found == visible and not any("o/m/" in it for it in markers), (operation, prefix, size)


def test_a_delimiter_within_its_name_does_not_reveal_it(cluster):
    s3, _ = user_of(cluster, "guesser", READS)
    for name in ("ax", "bx", "dx", "dx2", "ex"):
        put(cluster, f"kernels/odd/{name}", {"file": b""} | ({".private": b""} if name in ("bx", "dx", "ex") else {}))
        cluster.s3().create_multipart_upload(Bucket="hub", Key=f"kernels/odd/{name}/file")
    for operation in ("list_objects", "list_objects_v2", "list_object_versions", "list_multipart_uploads"):
        for size in (1, 2, 1000):
            where = {"Bucket": "hub", "Prefix": "kernels/odd/", "Delimiter": "x"}
            pages = list(s3.get_paginator(operation).paginate(**where, PaginationConfig={"PageSize": size}))
            found = [it["Prefix"] for page in pages for it in page.get("CommonPrefixes", [])]
            assert found == ["kernels/odd/ax", "kernels/odd/dx"], (operation, size)
            assert "odd/bx" not in str(pages) and "odd/ex" not in str(pages)


def test_a_gateway_without_the_setting_protects_the_hub(cluster, directory, start):
    keys = add_user(cluster, "elsewhere", allow(f"{READS} s3:DeleteObject", "hub", "hub/*"))
    port = free_port()
    env = {name: value for name, value in cluster.facts["env"].items() if name not in SETTINGS}
    gateway = start("gateway", "--address", f"127.0.0.1:{port}", "--nodes", *cluster.endpoints, env=env)
    wait_ready(gateway, port)
    s3 = client(f"http://127.0.0.1:{port}", *keys, attempts=2)
    listed = s3.list_objects_v2(Bucket="hub", Prefix="models/o/", Delimiter="/")["CommonPrefixes"]
    assert [it["Prefix"] for it in listed] == ["models/o/a/", "models/o/z/"]
    assert error_of(s3.get_object, Bucket="hub", Key="models/o/m/plain/file") == "AccessDenied"
    assert read(s3, "hub", f"{directory.replace('o/m', 'o/a')}config.json") == b"{}"
    assert error_of(s3.delete_object, Bucket="hub", Key=content_key("o/a", b"{}")) == "InvalidBucketState"

    oldest, *_ = (push(cluster, cluster.dir, "loaded/m", {"w": b"%d" % it}) for it in range(3))

    def planned():
        read(s3, "hub", f"models/loaded/m/{oldest}/w")
        return cluster.adminctl(
            "hub", "prune", "loaded/m", "--keep", "1", "--older-than", "0s", "--dry-run", "--json"
        ).stdout

    until("a prune should keep the commit that is read there", lambda: oldest not in planned(), details=planned)

    def problems():
        return cluster.adminctl("status", "problems", check=False).stdout

    until("the setting should be a problem", lambda: "different HOLDFAST_HUB_BUCKET" in problems(), details=problems)


def test_writers_and_holders_of_the_action_read_it(cluster, directory):
    unencrypted = {"Null": {"s3:x-amz-server-side-encryption": "true"}}
    grants = {
        "writer": [allow("s3:PutObject", "hub/models/o/m/*")],
        "loader": [allow("s3:ReadPrivateModel", "hub/models/o/*")],
        "encrypter": [
            allow("s3:PutObject", "hub/*"),
            allow("s3:PutObject", "hub/*", Effect="Deny", Condition=unencrypted),
        ],
    }
    for name, statements in grants.items():
        s3, hub = user_of(cluster, name, READS, *statements)
        assert read(s3, "hub", f"{directory}secret-name.bin") == b"weights"
        assert len(s3.list_objects_v2(Bucket="hub", Prefix="models/o/", Delimiter="/")["CommonPrefixes"]) >= 3
        assert hub.files("o/m") == FILES
    # The action opens nothing that the user's other permissions do not.
    s3 = client(cluster.endpoints[0], *add_user(cluster, "only", allow("s3:ReadPrivateModel", "hub/*")))
    assert error_of(s3.list_objects_v2, Bucket="hub", Prefix=directory) == "AccessDenied"


def test_only_a_writer_changes_the_marker(cluster):
    marker = {"Bucket": "hub", "Key": "datasets/o/d/.private"}
    put(cluster, "datasets/o/d", {"main/rows": b"rows"})
    url = f"{cluster.endpoints[0]}/hub/datasets/o/d/main/rows"
    cleaner, _ = user_of(cluster, "cleaner", f"{READS} s3:Delete* s3:ReadPrivateModel")
    owner, _ = user_of(cluster, "owner", f"{READS} s3:DeleteObject s3:PutObject")
    assert status_of(url) == 200
    version = owner.put_object(**marker)["VersionId"]
    assert error_of(cleaner.delete_object, **marker) == "AccessDenied"
    assert error_of(cleaner.delete_object, **marker, VersionId=version) == "AccessDenied"
    (error,) = cleaner.delete_objects(Bucket="hub", Delete={"Objects": [{"Key": marker["Key"]}]})["Errors"]
    assert (error["Code"], status_of(url)) == ("AccessDenied", 403)
    owner.delete_object(**marker)
    assert status_of(url) == 200


@pytest.mark.parametrize("tool", ["client", "adminctl"])
def test_the_old_versions_of_a_deleted_repository_stay_private(cluster, tool):
    name = f"gone/{tool}"
    hub = hub_client(cluster, write=True)
    api = HfApi(hub.endpoint, hub.token)
    api.create_repo(name, repo_type="dataset", private=True)
    api.upload_file(repo_id=name, repo_type="dataset", path_in_repo="rows.txt", path_or_fileobj=b"rows")
    (stored,) = cluster.s3().list_object_versions(Bucket="hub", Prefix=f"datasets/{name}/.files/")["Versions"]
    if tool == "client":
        api.delete_repo(name, repo_type="dataset")
    else:
        cluster.adminctl("hub", "remove", f"datasets/{name}", "--yes")
    s3, _ = user_of(cluster, f"after-{tool}", READS)
    assert error_of(s3.get_object, Bucket="hub", Key=stored["Key"], VersionId=stored["VersionId"]) == "AccessDenied"
    with pytest.raises(errors.HfHubHTTPError, match="old versions"):
        api.create_repo(name, repo_type="dataset", private=False)
    api.create_repo(name, repo_type="dataset", private=True)


@pytest.mark.long("it needs two sites")
@pytest.mark.parametrize("is_versioned", [False, True])
def test_a_standby_has_the_marker_before_and_after_the_files(is_versioned):
    """The standby lacks the hub's setting, too."""
    marker, secret, public = "models/o/m/.private", "models/o/m/main/secret", "models/o/a/main/file"
    with shared(1, 1, env=SETTINGS) as primary, shared(1, 1) as standby:
        s3 = primary.s3()
        s3.create_bucket(Bucket="hub")
        if is_versioned:
            set_versioning(s3, "hub")
        keys = add_user(primary, "reader", allow(READS, "hub", "hub/*"))
        sites = Sites(primary, standby)
        sites.add()
        reader = client(standby.endpoints[0], *keys, attempts=2)

        def visible():
            return {it["Key"] for it in reader.list_objects_v2(Bucket="hub").get("Contents", [])}

        sites.relays[1].garbled = f"/hub/{marker}".encode()
        for key in (marker, secret, public):
            s3.put_object(Bucket="hub", Key=key, Body=b"" if key == marker else b"bytes")
        until("the later write should arrive", lambda: public in visible())
        assert visible() == {public}
        sites.relays[1].garbled = b""
        wait_caught_up(primary)
        assert keys_in(standby, "hub") == {marker, secret, public} and visible() == {public}

        sites.relays[1].garbled = f"/hub/{secret}".encode()
        for key in (secret, marker, public):
            s3.delete_object(Bucket="hub", Key=key)
        until("the later delete should arrive", lambda: public not in visible())
        assert visible() == set()
        sites.relays[1].garbled = b""
        wait_caught_up(primary)
        assert standby.s3().list_objects_v2(Bucket="hub")["KeyCount"] == 0


@pytest.mark.long("it needs the previous release")
@pytest.mark.parametrize("first", ["standby", "repository"])
def test_a_standby_of_the_previous_release_gets_no_private_repository(old, folder, first):
    with shared(1, 1, env=SETTINGS) as primary, shared(1, 1, holdfastd=old, env=SETTINGS) as standby:
        push(primary, folder, "o/m", FILES)
        make_private = ("hub", "visibility", "o/m", "private")
        if first == "repository":
            primary.adminctl(*make_private)
        own_url = f"--primary-url={primary.endpoints[0]}"
        with_keys(primary, root_keys(standby), "site", "add", *standby.endpoints, own_url)
        if first == "repository":
            until("the status should name the level", lambda: "level raise" in str(status(primary)))
            assert "hub" not in bucket_names(standby)
        else:
            wait_caught_up(primary)
            assert "level raise" in refusal(primary.adminctl(*make_private, check=False))
            hub = hub_client(primary, write=True)
            with pytest.raises(errors.BadRequestError, match="level raise"):
                HfApi(hub.endpoint, hub.token).create_repo("o/new", private=True)
        standby.fault("stop-node", 1)
        restart(standby, 1, NEW, stop=False)
        standby.wait_healthy()
        standby.adminctl("level", "raise", "--yes")
        primary.adminctl(*make_private)
        wait_caught_up(primary)
        assert "models/o/m/.private" in keys_in(standby, "hub")
