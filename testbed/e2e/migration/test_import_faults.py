"""`adminctl import` from sources that are replaced, corrupt, forbidden or wrong in their listings."""

import itertools
import json
import random
import re
from contextlib import ExitStack

import pytest
from harness import costly, run, shared
from minio_server import KMS_KEY, MC, MINIO, running_minio
from support.imports import LATER, PART, changes, contents, problems, put_parts, warnings
from support.s3_calls import set_versioning, tag_set
from support.source_proxy import SourceProxy

pytestmark = pytest.mark.skipif(not (MINIO and MC), reason="MinIO's server and client are not installed")

ROW = re.compile(rb"<(Version|DeleteMarker|Contents)>.*?</\1>")


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    with running_minio(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1, env={"HOLDFAST_KMS_KEY": KMS_KEY}) as made:
        yield made


@pytest.fixture(scope="module")
def proxies():
    """Keeps the proxies' ports taken, because the cluster records each URL as a source."""
    with ExitStack() as stack:
        yield stack


class Migration:
    """The import of one new bucket through a proxy."""

    def __init__(self, minio, cluster, proxy):
        self.minio = minio
        self.cluster = cluster
        self.proxy = proxy
        self.old = minio.s3
        self.new = cluster.s3()
        self.bucket = f"bucket-{random.getrandbits(48)}"
        self.scope = ["--bucket", self.bucket]
        self.env = {}

    def create(self, *keys, versioned=False, **options):
        self.old.create_bucket(Bucket=self.bucket, **options)
        if versioned:
            set_versioning(self.old, self.bucket)
        for key in keys:
            self.put(key)

    def put(self, key, body=b"first", **options):
        self.old.put_object(Bucket=self.bucket, Key=key, Body=body, **options)

    def delete(self, *keys):
        for key in keys:
            self.old.delete_object(Bucket=self.bucket, Key=key)

    def step(self, name, *args, code=0):
        command, env = self.minio.import_command(self.cluster, name, "--json", *self.scope, *args)
        command[command.index(self.minio.url)] = self.proxy.url
        done = run(*command, env=env | self.env, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return json.loads(done.stdout)

    def refusal(self, name, *args):
        return "\n".join(message for _, message in problems(self.step(name, *args, code=1)))

    def copies(self):
        keys = [row["Key"] for row in self.new.list_objects_v2(Bucket=self.bucket).get("Contents", [])]
        return {key: self.new.get_object(Bucket=self.bucket, Key=key)["Body"].read() for key in keys}

    def is_equal(self):
        return contents(self.new, self.bucket) == contents(self.old, self.bucket)

    def use_key_without(self, *actions):
        """The actions are denied only for keys that start with `secret`."""
        statements = [
            {"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"]},
            {"Effect": "Allow", "Action": ["admin:GetBucketQuota"]},
            {"Effect": "Deny", "Action": actions, "Resource": [f"arn:aws:s3:::{self.bucket}/secret*"]},
        ]
        policy = self.minio.dir / "policy.json"
        policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        self.minio.mc("admin", "policy", "create", "old", self.bucket, policy)
        self.minio.mc("admin", "user", "add", "old", self.bucket, "reader-secret")
        self.minio.mc("admin", "policy", "attach", "old", self.bucket, "--user", self.bucket)
        self.env = {"SOURCE_ACCESS_KEY": self.bucket, "SOURCE_SECRET_KEY": "reader-secret"}


@pytest.fixture
def job(minio, cluster, proxies):
    proxy = proxies.enter_context(SourceProxy(minio.address))
    yield Migration(minio, cluster, proxy)
    proxy.shutdown()


def edit_rows(exchange, edit):
    """Replaces the rows of a listing with what `edit` returns for them."""
    rows = list(ROW.finditer(exchange.body))
    if rows:
        edited = b"".join(edit([row[0] for row in rows]))
        exchange.body = exchange.body[: rows[0].start()] + edited + exchange.body[rows[-1].end() :]


def test_a_different_server_changes_nothing_until_both_flags_are_given(job, folder):
    job.create("a", "b")
    job.old.put_bucket_tagging(Bucket=job.bucket, Tagging=tag_set(team="x"))
    job.step("run")
    with running_minio(folder) as empty:
        empty.s3.create_bucket(Bucket=job.bucket)
        job.proxy.upstream = empty.address
        for name in ("plan", "run", "verify", "finish"):
            assert re.search("different server.*--accept-new-source", job.refusal(name))
        assert job.new.get_bucket_tagging(Bucket=job.bucket)["TagSet"]
        assert "--allow-mass-delete" in job.refusal("run", "--accept-new-source")
        assert list(job.copies()) == ["a", "b"]
        assert changes(job.step("run", "--allow-mass-delete")) == {"removed": 2}
        job.step("finish")


@pytest.mark.parametrize("kind", ["minio", "other", "unrecorded"])
def test_a_recreated_bucket_does_not_overwrite_the_copy(job, kind):
    def hide_identity(exchange):
        exchange.body = re.sub(rb"CreationDate|deploymentID", b"Other", exchange.body)

    job.proxy.hides_minio = kind == "other"
    job.proxy.change = hide_identity if kind == "unrecorded" else None
    job.create("database")
    job.step("run")
    job.proxy.change = None
    job.delete("database")
    job.old.delete_bucket(Bucket=job.bucket)
    job.create()
    job.put("database", b"blank")
    assert "was recreated" in job.refusal("run")
    assert job.copies() == {"database": b"first"}
    job.step("run", "--accept-new-source")
    job.step("finish")


def test_a_creation_date_that_follows_changes_is_not_a_new_bucket(job):
    years = itertools.count(2030)

    def redate(exchange):
        exchange.body = re.sub(rb"<CreationDate>[\d-]+", b"<CreationDate>%d-01-01" % next(years), exchange.body)

    job.proxy.hides_minio = True
    job.proxy.change = redate
    job.create("a", "b")
    job.step("run")
    job.delete("a")
    assert changes(job.step("run")) == {"removed": 1}


def test_a_large_share_is_removed_only_with_the_flag(job):
    keys = [f"k{number:02}" for number in range(24)]
    job.create(*keys)
    job.step("run")
    job.delete(*keys[:2])
    assert changes(job.step("run")) == {"removed": 2}
    job.delete(*keys[2:12])
    for name in ("plan", "run"):
        assert "10 of the 22" in job.refusal(name)
    assert list(job.copies()) == keys[2:]
    assert changes(job.step("run", "--allow-mass-delete")) == {"removed": 10}


def test_an_object_that_is_missing_for_a_moment_is_kept(job):
    def lose(exchange):
        edit_rows(exchange, lambda rows: [row for row in rows if b"<Key>a<" not in row])
        if exchange.method == "HEAD":
            exchange.refuse(404, "")
            job.proxy.change = None

    job.create("a", "b")
    job.step("run")
    job.proxy.change = lose
    assert "has it again" in warnings(job.step("run"))
    assert job.is_equal()


def test_an_older_object_does_not_replace_its_copy(job):
    def restore(exchange):
        exchange.body = re.sub(rb"<LastModified>\d+", b"<LastModified>2020", exchange.body)

    job.create("a")
    job.step("run")
    job.put("a", b"backup")
    job.proxy.change = restore
    assert "older than its copy" in job.refusal("run")
    assert job.copies() == {"a": b"first"}
    job.step("run", "--accept-new-source")
    assert job.copies() == {"a": b"backup"}


def test_corrupt_source_bytes_never_replace_a_copy_that_matches_its_etag(job):
    def corrupt(exchange):
        if exchange.method == "GET" and "etag" in exchange.headers:
            exchange.body = bytes(len(exchange.body))

    job.create("plain")
    job.put("kms", ServerSideEncryption="aws:kms", SSEKMSKeyId="main")
    put_parts(job.old, job.bucket, "parts", {1: PART, 2: 7})
    job.step("run")
    intact = job.copies()
    job.proxy.change = corrupt
    for name in ("run", "verify"):
        found = dict(problems(job.step(name, "--content", code=1)))
        assert "is corrupt" in found["plain"] and "is corrupt" in found["parts"]
        assert "--accept-unknown content" in found["kms"]
    job.put("plain")
    assert "is corrupt" in job.refusal("run")
    assert job.copies() == intact
    job.step("run", "--content", "--accept-unknown", "content", code=1)
    assert job.copies() == intact | {"kms": bytes(5)}


@costly
@pytest.mark.parametrize(("action", "hides_minio"), [("GetObjectRetention", False), ("GetObjectLegalHold", True)])
def test_a_lock_that_cannot_be_read_is_neither_dropped_nor_removed(job, action, hides_minio):
    job.proxy.hides_minio = hides_minio
    job.create("open", "secret", ObjectLockEnabledForBucket=True)
    at = {"Bucket": job.bucket, "Key": "secret"}
    job.old.put_object_retention(**at, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": LATER})
    job.old.put_object_legal_hold(**at, LegalHold={"Status": "ON"})
    job.use_key_without(f"s3:{action}")
    assert action in job.refusal("run")
    assert list(job.copies()) == ["open"]
    reader = job.env
    job.env = {}
    job.step("run")
    job.env = reader
    assert action in job.refusal("finish")
    assert "legal holds" in warnings(job.step("run", "--last-pass", "--accept-unknown", "locks"))
    job.step("finish", "--accept-unknown", "locks,keys")
    assert job.is_equal()


def test_tags_that_minio_leaves_out_of_its_listing_are_unknown(job):
    job.create("secret")
    job.use_key_without("s3:GetObjectTagging")
    job.step("run")
    job.old.put_object_tagging(Bucket=job.bucket, Key="secret", Tagging=tag_set(keep="yes"))
    assert "--accept-unknown tags" in job.refusal("finish")
    assert "admin:*" in job.refusal("finish", "--accept-unknown", "tags")
    job.step("finish", "--accept-unknown", "tags,keys")


@costly
@pytest.mark.parametrize(("status", "code"), [(404, ""), (404, "NoSuchBucket"), (200, ""), (405, "")])
def test_a_setting_that_cannot_be_read_is_kept(job, status, code):
    def refuse(exchange):
        if exchange.query.keys() & {"tagging", "policy"}:
            exchange.refuse(status, code)

    job.create()
    job.old.put_bucket_tagging(Bucket=job.bucket, Tagging=tag_set(team="x"))
    job.minio.mc("anonymous", "set", "download", f"old/{job.bucket}")
    job.step("run")
    job.proxy.change = refuse
    for name in ("run", "finish"):
        assert re.findall(r"--skip-setting (\w+)", job.refusal(name)) == ["policy", "tagging"]
    job.proxy.change = None
    job.step("verify")


def test_versions_are_kept_if_the_source_stops_showing_its_versioning(job):
    job.create("a", "a", versioned=True)
    job.step("run")
    job.proxy.change = lambda exchange: "versioning" in exchange.query and exchange.refuse(501, "NotImplemented")
    assert "no versioning" in job.refusal("run")
    assert job.is_equal()


@pytest.mark.parametrize("last", [b"<Version>", b"<DeleteMarker>"])
def test_delete_markers_that_are_listed_apart_keep_their_place(job, last):
    """All times are equal, so they cannot decide."""

    def regroup(exchange):
        edit_rows(exchange, lambda rows: sorted(rows, key=lambda row: row.startswith(last)))
        exchange.body = re.sub(rb"<LastModified>[^<]+", b"<LastModified>2020-01-01T00:00:00Z", exchange.body)

    def history(s3):
        pages = s3.get_paginator("list_object_versions").paginate(Bucket=job.bucket, MaxKeys=1)
        return [row["VersionId"] for page in pages for row in page.get("Versions", []) + page.get("DeleteMarkers", [])]

    job.proxy.hides_minio = True
    job.proxy.change = regroup
    job.create("a", "b", "c", versioned=True)
    for _ in range(2):
        job.delete("a")
        job.put("a", b"second")
    job.delete("c")
    job.step("run")
    assert job.copies() == {"a": b"second", "b": b"first"}
    assert history(job.new) == history(job.old)
    job.step("finish")


def test_old_versions_arrive_from_a_source_that_applies_conditions_to_the_current_one(job):
    def refuse(exchange):
        if exchange.is_conditional:
            exchange.refuse(412, "PreconditionFailed")

    job.proxy.hides_minio = True
    job.proxy.change = refuse
    job.create("a", versioned=True)
    job.delete("a")
    job.step("run")
    assert job.is_equal()
    job.step("finish")


def test_verify_compares_what_clients_see(job):
    def forget_markers(exchange):
        edit_rows(exchange, lambda rows: [row.replace(b">false<", b">true<") for row in rows if b"<Version>" in row])

    job.create("deleted", versioned=True)
    job.delete("deleted")
    job.proxy.change = forget_markers
    job.step("run")
    assert job.refusal("finish") == "clients see it here, but not at the source"


@pytest.mark.parametrize("versioned", [False, True])
def test_a_listing_that_ends_early_is_continued(job, versioned):
    job.create(*"abccdefg", versioned=versioned)
    job.proxy.change = lambda exchange: edit_rows(exchange, lambda rows: rows[:3])
    job.step("run")
    assert job.is_equal()
    job.step("finish")


def test_keys_that_only_clients_see_are_reported_and_copied(job):
    def omit(exchange):
        if "versions" in exchange.query and "prefix" not in exchange.query:
            edit_rows(exchange, lambda rows: [row for row in rows if b"<Key>b<" not in row])

    job.create(*"abbc", versioned=True)
    job.proxy.change = omit
    job.step("run")
    assert problems(job.step("verify", code=1)) == [("b", "clients see it at the source, but not here")]
    job.step("run", "--last-pass")
    assert job.is_equal()
    assert "--accept-unknown keys" in job.refusal("finish")
    job.step("finish", "--accept-unknown", "keys")


def test_a_listing_that_loops_is_a_problem(job):
    markers = itertools.count()

    def loop(exchange):
        if "versions" in exchange.query:
            body = re.sub(rb"<NextKeyMarker>.*?</NextKeyMarker>", b"", exchange.body)
            more = b"<NextKeyMarker>%d</NextKeyMarker><IsTruncated>true" % next(markers)
            exchange.body = body.replace(b"<IsTruncated>false", more)

    job.create("a", "b", versioned=True)
    job.proxy.change = loop
    for name in ("run", "finish"):
        assert "does not advance" in job.refusal(name)


@costly
@pytest.mark.parametrize("versioning", ["", "Enabled", "Suspended"])
def test_keys_that_minio_starts_to_hide_still_follow_the_source(job, versioning):
    job.create("a/changed", "a/deleted", "a/tagged", versioned=bool(versioning))
    if versioning:
        set_versioning(job.old, job.bucket, versioning)
    job.step("run")
    job.put("a")
    job.put("a/changed", b"second")
    job.delete("a/deleted")
    job.old.put_object_tagging(Bucket=job.bucket, Key="a/tagged", Tagging=tag_set(a="b"))
    job.step("run")
    assert job.copies() == {"a": b"first", "a/changed": b"second", "a/tagged": b"first"}
    assert job.new.get_object_tagging(Bucket=job.bucket, Key="a/tagged")["TagSet"]
    assert changes(job.step("run")) == {}
    job.step("finish")


@pytest.mark.parametrize("fault", ["denied", "cut short"])
def test_finish_fails_if_minio_cannot_be_searched_for_hidden_keys(job, fault):
    def spoil(exchange):
        if exchange.path.endswith("/inspect-data") and fault == "denied":
            exchange.refuse(403, "AccessDenied")
        elif exchange.path.endswith("/inspect-data"):
            exchange.body = exchange.body[:-1]

    job.create("a")
    job.proxy.change = spoil
    assert "--keys FILE" in warnings(job.step("plan"))
    job.step("run", "--last-pass")
    assert "--keys FILE" in job.refusal("finish")
    job.step("finish", "--accept-unknown", "keys")


@costly
def test_key_files_are_read_as_people_save_them(job, tmp_path):
    job.create("a")
    file = tmp_path / "keys"
    forms = ["{}\r\n", "{} \t\r", '  "{}",,\n\n', "# note\ns3://{}\n", "./{}/xl.meta\n", "'{}'"]
    for encoding in ("utf-8-sig", "utf-16", "utf-16-be"):
        keys = [f"a/caf\u00e9 {encoding} {number}" for number in range(len(forms))]
        for key in keys:
            job.put(key)
        file.write_bytes("".join(forms).format(*(f"{job.bucket}/{key}" for key in keys)).encode(encoding))
        job.step("run", "--keys", file)
        assert job.copies().keys() >= set(keys)
    job.put("a/blank ")
    file.write_text(f"{job.bucket}/a/blank \n{job.bucket}/a/typo\n")
    assert "line 2 of --keys" in warnings(job.step("run", "--keys", file))
    assert "a/blank " in job.copies()
    for line in ("Key", "no-such-bucket/a/b", f"{job.bucket}/a/typo"):
        file.write_text(f"\n{line}\n")
        assert "line 2 of --keys" in job.refusal("finish", "--keys", file)


def test_users_arrive_after_a_cut_over_bucket_by_bucket(job, folder):
    def users():
        return [user["user"] for user in job.cluster.ask("user", "list")]

    with running_minio(folder) as source:
        job.proxy.upstream = source.address
        source.s3.create_bucket(Bucket=job.bucket)
        source.mc("admin", "user", "add", "old", "anna", "anna-secret")
        job.step("run")
        finished = job.step("finish")
        job.scope = []
        assert "user anna" in job.refusal("finish")
        assert "leaves out users" in warnings(finished)
        job.step("run")
        assert users() == ["anna"]
        job.step("finish")
        source.mc("admin", "user", "add", "old", "bert", "bert-secret")
        assert "--update-users" in job.refusal("run")
        assert users() == ["anna"]
        job.step("run", "--update-users")
        assert users() == ["anna", "bert"]


def test_objects_and_rules_that_only_minio_accepts_are_imported(job):
    job.create("plain")
    job.put("breaks-xml", Metadata={"owner's": "1"})
    job.put("system-tag", Tagging="aws:source=backup")
    rule = {"ID": "r", "Status": "Enabled", "Prefix": "tmp/", "Filter": {}, "Expiration": {"Days": 3}}
    job.old.put_bucket_lifecycle_configuration(Bucket=job.bucket, LifecycleConfiguration={"Rules": [rule]})
    for name in ("plan", "run", "finish"):
        job.step(name)
    assert job.is_equal()
    assert job.new.get_bucket_lifecycle_configuration(Bucket=job.bucket)["Rules"][0]["Prefix"] == "tmp/"


def test_plan_names_all_that_run_refuses_and_the_rest_is_copied(job):
    job.create("a", "encoded", "future", "large", "sizeless", "z")

    def edit(row):
        if b"<Key>future<" in row:
            return re.sub(rb"<LastModified>\d+", b"<LastModified>2098", row)
        return re.sub(rb"<Size>\d+", b"<Size>-1", row) if b"<Key>sizeless<" in row else row

    def change(exchange):
        edit_rows(exchange, lambda rows: map(edit, rows))
        titles = {"large": "x" * 3000, "encoded": " ".join(["=?UTF-8?q?=C3=A9?="] * 200)}
        if title := titles.get(exchange.path.split("/")[-1]):
            exchange.headers["x-amz-meta-title"] = title
        if "lifecycle" in exchange.query:
            exchange.status = 200
            exchange.body = b"<LifecycleConfiguration><Rule><Status>Enabled</Status></Rule></LifecycleConfiguration>"

    job.proxy.hides_minio = True
    job.proxy.change = change
    planned = problems(job.step("plan", code=1))
    assert job.bucket not in [bucket["Name"] for bucket in job.new.list_buckets()["Buckets"]]
    assert "At least one action" in planned[0][1]
    refused = problems(job.step("run", code=1))
    assert {key for key, _ in planned} == {key for key, _ in refused} == {"", "future", "large", "sizeless"}
    assert list(job.copies()) == ["a", "encoded", "z"]


def test_endlessly_nested_pages_of_seaweedfs_are_an_error(job):
    """Each page ends in a directory, so the import also lists the keys beside that directory."""
    prefixes = set()

    def nest(exchange):
        exchange.headers["server"] = "SeaweedFS"
        if "versions" in exchange.query:
            prefix = exchange.query.get("prefix", "")
            prefixes.add(prefix)
            page = f"<IsTruncated>true</IsTruncated><NextKeyMarker>{prefix}a/b</NextKeyMarker>"
            exchange.status = 200
            exchange.body = f"<ListVersionsResult>{page}</ListVersionsResult>".encode()

    job.proxy.hides_minio = True
    job.create("kept", versioned=True)
    job.step("run")
    job.proxy.change = nest
    assert re.search("nested more than 64 levels.*--prefix", job.refusal("run"))
    assert len(prefixes) < 200
    assert job.copies() == {"kept": b"first"}
    job.proxy.change = None
    job.step("finish")
