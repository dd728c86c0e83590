"""`adminctl import --drives` and HOLDFAST_IMPORT_FROM, with recorded drives and those of a real MinIO."""

import json
import os
import re
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from urllib.request import urlopen

import pytest
from harness import BIN, client, costly, free_port, is_ready, run, shared, until, wait_ready
from minio_server import ACCESS_KEY, KMS_KEY, MC, MINIO, SECRET_KEY, running_minio
from support.imports import changes, contents, import_step, problems, warnings
from support.minio_drives import FIXTURES, SETTINGS, versions
from support.s3_calls import error_of

needs_minio = pytest.mark.skipif(not (MINIO and MC), reason="MinIO's server and client are not installed")


@pytest.fixture
def cluster():
    with shared(1, 1, env={"HOLDFAST_KMS_KEY": KMS_KEY}) as made:
        yield made


@pytest.fixture
def step(cluster, folder):
    def run_step(name, *args, drives=("old",), code=0):
        paths = [folder / drive for drive in drives]
        done = cluster.adminctl("import", name, "--json", "--root", ACCESS_KEY, *args, "--drives", *paths, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return json.loads(done.stdout)

    return run_step


def unpack(name, folder):
    """Puts the drives below `old`, and returns the versions that MinIO's clients saw."""
    run("tar", "-xf", FIXTURES / f"{name}.tar.gz", "-C", folder)
    return json.loads((folder / "versions.json").read_text())


def change_times(folder):
    return {path: path.stat().st_ctime_ns for path in (folder / "old").rglob("*")}


def corrupt(path):
    data = bytearray(path.read_bytes())
    data[-5] ^= 1
    path.write_bytes(data)


def test_two_pools_are_imported_from_half_of_their_drives(cluster, folder, step):
    expected = unpack("pools", folder)
    before = change_times(folder)
    half = ["old/b{3...5}", "old/a{3...6}"]
    assert "MinIO had the pools" in step("run", drives=half[1:], code=1)["error"]
    plan = step("plan", drives=half)
    assert "has 2 of its 4 drives" in warnings(plan) and "old/b5" in warnings(plan)
    assert cluster.s3().list_buckets()["Buckets"] == []
    assert changes(step("run", drives=half))["copied"] == changes(plan)["copied"] == len(expected)
    assert changes(step("run")) == {}
    step("verify", "--content")
    assert step("finish")["finished"] == ["history", "locked", "plain", "unused"]
    assert versions(cluster.s3()) == expected
    assert change_times(folder) == before
    users = {
        name: client(cluster.endpoints[0], name, f"{name}-secret")
        for name in ("anna", "deputy", "bert", "limited", "carl")
    }
    for name in ("anna", "deputy"):
        users[name].put_object(Bucket="history", Key=name)
    for name in ("bert", "limited"):
        assert users[name].get_object(Bucket="history", Key="doc")["Body"].read() == b"current"
        assert error_of(users[name].put_object, Bucket="history", Key=name) == "AccessDenied"
    assert error_of(users["carl"].get_object, Bucket="history", Key="doc") == "InvalidAccessKeyId"


@costly
@needs_minio
def test_a_restarted_minio_agrees_with_the_import_of_its_drives(cluster, folder, step):
    unpack("single", folder)
    step("run")
    with running_minio(folder, volumes=["old/d1"], **SETTINGS) as minio:
        import_step(minio, cluster, "verify", "--content")
        for bucket in ("plain", "history", "locked"):
            assert contents(cluster.s3(), bucket) == contents(minio.s3, bucket)
        minio.s3.delete_object(Bucket="plain", Key="d0")
        minio.s3.put_object(Bucket="plain", Key="dA/hidden", Body=b"below an object")
        minio.s3.delete_object_tagging(Bucket="plain", Key="headers")
    assert changes(step("run")) == {"copied": 1, "updated": 1, "removed": 1}
    assert cluster.s3().get_object(Bucket="plain", Key="dA/hidden")["Body"].read() == b"below an object"


@needs_minio
def test_the_drives_of_a_running_minio_are_refused(cluster, folder, step):
    with running_minio(folder, volumes=["old"]) as minio, ThreadPoolExecutor() as pool:
        minio.s3.create_bucket(Bucket="live")
        for number in range(20):
            minio.s3.put_object(Bucket="live", Key=str(number), Body=b"old")
        running = pool.submit(step, "run", code=1)
        while not running.done():
            minio.s3.put_object(Bucket="live", Key="last", Body=b"new")
    assert any("MinIO is still running" in message for _, message in problems(running.result()))
    step("run")
    assert step("finish")["finished"] == ["live"]


@costly
@needs_minio
def test_the_online_import_adds_what_is_encrypted(cluster, folder, step):
    with running_minio(folder, volumes=["old"]) as minio:
        minio.s3.create_bucket(Bucket="mixed")
        minio.s3.put_object(Bucket="mixed", Key="clear", Body=b"clear")
        minio.s3.put_object(Bucket="mixed", Key="secret", Body=b"secret", ServerSideEncryption="AES256")
        minio.mc("admin", "user", "add", "old", "anna", "anna-secret")
    for name in ("plan", "run", "finish"):
        found = dict(problems(step(name, code=1)))
        assert found.keys() == {"", "secret"}
        assert all("encrypted" in message and "import run URL" in message for message in found.values())
    with running_minio(folder, volumes=["old"]) as minio:
        assert changes(import_step(minio, cluster, "run")) == {"copied": 1}
        assert import_step(minio, cluster, "finish")["finished"] == ["mixed"]


def test_an_unreadable_list_of_pools_needs_the_operators_word(folder, step):
    unpack("pools", folder)
    for path in folder.glob("old/*/.minio.sys/pool.bin/xl.meta"):
        path.write_bytes(b"")
    assert "--accept-unknown pools" in str(problems(step("run", code=1)))
    assert not step("finish", code=1).get("finished")
    assert step("finish", "--accept-unknown", "pools")["finished"]


def test_extended_object_naming_is_refused(cluster, folder, step):
    """Every key used to be imported with the mark that this mode appends to its directory."""
    unpack("single", folder)
    for metadata in sorted((folder / "old/d1").glob("[!.]*/**/xl.meta"), key=lambda path: -len(path.parts)):
        if not metadata.parent.name.endswith("__XLDIR__"):
            metadata.parent.rename(f"{metadata.parent}◊")
    for name in ("plan", "run", "finish"):
        assert "extended object naming" in step(name, code=1)["error"]
    assert cluster.s3().list_buckets()["Buckets"] == []


def test_damage_is_named_and_everything_else_is_imported(cluster, folder, step):
    expected = unpack("pools", folder)

    def copies(pattern):
        return sorted(folder.glob(f"old/*/plain/{pattern}"))

    for path in copies("blocks/*/part.1")[1:] + copies("parts/*/part.1")[2:]:
        corrupt(path)
    for path in copies("d0/xl.meta")[1:] + copies("packed.log/*/part.1"):
        path.unlink()
    for path in copies("dA/xl.meta"):
        path.write_bytes(b"XL2 \1\0\0\0")
    (folder / "old/a1/plain/note.txt").write_text("copied into the volume")
    (folder / "old/a1/deleted").mkdir()
    lost = {"blocks": "checksum mismatch", "packed.log": "No such file", "dA": "unsupported MinIO release"}
    leftovers = {"d0": "on 1 of 4 drives", "note.txt": "plain file", "": "this bucket"}
    found = dict(problems(step("run", code=1)))
    assert found.keys() == (lost | leftovers).keys()
    assert all(cause in found[key] for key, cause in (lost | leftovers).items()), found
    for path in copies("zero/xl.meta"):
        path.write_bytes(b"")
    again = step("run", "--accept-unknown", "leftovers", code=1)
    assert dict(problems(again)).keys() == {*lost, "zero"}
    assert versions(cluster.s3()) == [row for row in expected if row[1] not in found], "zero keeps its copy"


def test_a_misplaced_shard_fails_the_etag(cluster, folder, step):
    """Each block has a valid checksum, but two of them have changed places."""
    unpack("single", folder)
    [path] = folder.glob("old/d1/plain/parts/*/part.1")
    data = path.read_bytes()
    block = (1 << 20) + 32
    path.write_bytes(data[block : 2 * block] + data[:block] + data[2 * block :])
    [(key, message)] = problems(step("run", "--bucket", "plain", code=1))
    assert key == "parts" and "does not match its ETag" in message
    assert error_of(cluster.s3().head_object, Bucket="plain", Key="parts") == "404"


def test_a_bucket_without_settings_is_listed_over_several_pages(folder, step):
    unpack("single", folder)
    for number in range(1100):
        shutil.copytree(folder / "old/d1/plain/d0", folder / f"old/d1/many/{number % 7}/{number}")
    assert changes(step("plan", "--bucket", "many")) == {"copied": 1100}
    assert changes(step("run", "--bucket", "many", "--prefix", "3/10")) == {"copied": 17}


class ComposeNode:
    """A node with the settings of a former MinIO service."""

    def __init__(self, start, folder):
        self.port = free_port()
        self.s3 = client(f"http://127.0.0.1:{self.port}", ACCESS_KEY, SECRET_KEY, attempts=1)
        self.env = {
            "MINIO_ROOT_USER": ACCESS_KEY,
            "MINIO_ROOT_PASSWORD": SECRET_KEY,
            "MINIO_ADDRESS": f"127.0.0.1:{self.port}",
            "MINIO_BROWSER": "off",
            "HOLDFAST_IMPORT_FROM": str(folder / "old/d1"),
        }
        self.start = lambda env=self.env: start("server", "--allow-root-disk", folder / "new", env=env)

    def start_without_import(self):
        daemon = self.start({name: value for name, value in self.env.items() if name != "HOLDFAST_IMPORT_FROM"})
        wait_ready(daemon, self.port)
        return daemon


def open_if_read(pipe):
    """The writing end of a named pipe, or None while it has no reader."""
    try:
        return os.fdopen(os.open(pipe, os.O_WRONLY | os.O_NONBLOCK), "wb")
    except OSError:
        return None


def test_the_import_at_startup_survives_a_kill_and_happens_once(start, folder):
    expected = [row for row in unpack("single", folder) if row[0] == "plain"]
    for bucket in ("history", "locked"):
        shutil.rmtree(folder / "old/d1" / bucket)
    # The import blocks at this pipe, after it has copied the first bucket.
    pipe = folder / "old/d1/unused/slow/xl.meta"
    pipe.parent.mkdir()
    os.mkfifo(pipe)
    node = ComposeNode(start, folder)
    daemon = node.start()
    with until("the import should reach the pipe", lambda: open_if_read(pipe), details=daemon.output):
        assert not is_ready(node.port) and not is_ready(node.port, "/_health/serving")
        assert error_of(node.s3.get_object, Bucket="unused", Key="slow") == "ServiceUnavailable"
        daemon.stop(signal.SIGKILL)
        until("adminctl should end with the node", lambda: not open_if_read(pipe))
    pipe.unlink()
    daemon = node.start()
    wait_ready(daemon, node.port)
    assert versions(node.s3) == expected
    for bucket, key, *_ in expected:
        node.s3.delete_object(Bucket=bucket, Key=key)
    for bucket in ("plain", "unused"):
        node.s3.delete_bucket(Bucket=bucket)
    daemon.stop(signal.SIGKILL)
    wait_ready(node.start(), node.port)
    assert node.s3.list_buckets()["Buckets"] == []


def test_a_failed_import_at_startup_waits_for_the_operator(start, folder):
    node = ComposeNode(start, folder)
    daemon = node.start()
    assert daemon.ended() == 1 and "found no drive of MinIO" in daemon.output()
    expected = unpack("single", folder)
    corrupt(folder / "old/d1/plain/headers/xl.meta")
    daemon = node.start()
    until("the import should fail", lambda: "is incomplete" in daemon.output(), details=daemon.output)
    assert "problem: plain/headers" in daemon.output() and not is_ready(node.port)
    run(BIN / "adminctl", *re.search("`adminctl (import finish --force .*)`", daemon.output())[1].split(), env=node.env)
    wait_ready(daemon, node.port)
    assert versions(node.s3) == [row for row in expected if row[1] != "headers"]
    daemon.stop()
    shutil.rmtree(folder / "old")
    wait_ready(node.start(), node.port)


@costly
@pytest.mark.parametrize("has_started_before", [False, True])
def test_provisioning_overrides_the_import_before_clients_are_served(start, folder, has_started_before):
    """In MinIO, `plain` is public and `history` is private."""
    expected = unpack("single", folder)
    manifest = folder / "provision.yaml"
    manifest.write_text("buckets: [{name: plain, policy: none}]")
    node = ComposeNode(start, folder)
    node.env |= {"MINIO_DEFAULT_BUCKETS": "history:public,fresh", "HOLDFAST_PROVISION_FILE": str(manifest)}
    if has_started_before:
        node.start_without_import().stop()
    daemon = node.start()

    def is_ready_and_private():
        was_ready = is_ready(node.port)
        for path in ("plain/d0", "history/doc"):
            with suppress(OSError), urlopen(f"http://127.0.0.1:{node.port}/{path}"):
                pytest.fail(f"{path} is public")
        return was_ready

    until("the node should be ready", is_ready_and_private, details=daemon.output)
    assert versions(node.s3) == expected
    node.s3.head_bucket(Bucket="fresh")
    daemon.stop()
    daemon = node.start()
    until("a restart should not apply the file", lambda: "was applied before" in daemon.output())


def test_the_import_at_startup_continues_after_a_trial_with_one_bucket(start, folder):
    expected = unpack("single", folder)
    node = ComposeNode(start, folder)
    daemon = node.start_without_import()
    for name in ("run", "finish"):
        run(BIN / "adminctl", "import", name, "--bucket", "locked", "--drives", folder / "old", env=node.env)
    daemon.stop()
    wait_ready(node.start(), node.port)
    assert versions(node.s3) == expected


def add_object(folder):
    shutil.copytree(folder / "old/d1/plain/d0", folder / "old/d1/plain/later")


@costly
def test_a_start_says_finished_only_about_the_drives_as_they_are(start, folder):
    expected = unpack("single", folder)
    old = folder / "old/d1"
    (folder / "empty/.minio.sys").mkdir(parents=True)
    shutil.copy(old / ".minio.sys/format.json", folder / "empty/.minio.sys")
    node = ComposeNode(start, folder)

    def serves(source, message):
        daemon = node.start(node.env | {"HOLDFAST_IMPORT_FROM": str(source)})
        wait_ready(daemon, node.port)
        found = versions(node.s3)
        daemon.stop()
        log = daemon.output().rpartition("starting holdfastd")[2]
        assert message in log
        assert ("MinIO is finished" in log) == (source == old)
        return found

    assert serves(folder / "empty", "nothing was imported") == []
    assert serves(old, "importing MinIO's data") == expected
    assert serves(old, "checking that") == expected
    shutil.copytree(old, folder / "pruned")
    shutil.rmtree(folder / "pruned/plain")
    assert serves(folder / "pruned", "imported buckets are gone") == expected
    add_object(folder)
    shutil.rmtree(old / ".minio.sys/config/iam/users/anna")
    daemon = node.start()
    assert daemon.ended() == 1 and "differs in bucket plain, users or policies" in daemon.output()
    assert "only copy" in daemon.output()
    assert serves(folder / "absent", "cannot check whether") == expected


def test_a_pass_after_finish_names_changes_and_restores_nothing(cluster, folder, step):
    unpack("single", folder)
    step("run")
    step("finish")
    s3 = cluster.s3()
    s3.delete_object(Bucket="plain", Key="d0")
    assert changes(step("run")) == {}
    add_object(folder)
    for name in ("run", "finish"):
        [(_, message)] = problems(step(name, code=1))
        assert "has changed since" in message
    s3.delete_bucket(Bucket="unused")
    cluster.adminctl("user", "disable", "anna")
    assert "name it with --bucket" in str(problems(step("run", code=1)))
    assert error_of(s3.head_bucket, Bucket="unused") == "404"
    step("run", "--bucket", "unused")
    assert step("run", code=1)["identities_changed"] == 0
    assert error_of(client(cluster.endpoints[0], "anna", "anna-secret").list_buckets) == "InvalidAccessKeyId"
    assert error_of(s3.head_object, Bucket="plain", Key="d0") == "404"


def test_a_bucket_is_tied_to_its_source_only_by_a_copy(folder, step):
    unpack("pools", folder)
    (folder / "old").rename(folder / "wrong")
    unpack("single", folder)
    for path in folder.glob("wrong/*/.minio.sys/buckets/history/.metadata.bin/xl.meta"):
        path.write_bytes(b"")
    scope = ["--bucket", "history"]
    assert changes(step("run", *scope, drives=["wrong"], code=1)) == {}
    assert "nothing was copied" in warnings(step("run", *scope))
    assert "not from this source" in str(problems(step("run", *scope, drives=["wrong"], code=1)))
    assert step("finish", *scope)["finished"] == ["history"]


@needs_minio
@pytest.mark.long("CI checks parity on recorded drives")
def test_an_etag_that_is_not_an_md5_needs_parity_or_a_generated_form(cluster, folder, step):
    etags = {"uuid": "0123456789ab4def8123456789abcdef", "suffix": "a" * 32 + "-1", "other": "b" * 32}

    def set_etag(request, **_):
        request.headers["x-minio-source-etag"] = etags[request.url.rsplit("/", 1)[1]]

    with running_minio(folder, volumes=["old/d{1...4}"], **SETTINGS) as minio:
        minio.s3.create_bucket(Bucket="opaque")
        minio.s3.meta.events.register("before-sign.s3.PutObject", set_etag)
        for key in etags:
            minio.s3.put_object(Bucket="opaque", Key=key, Body=key.encode() * 300_000)
    assert dict(problems(step("run", drives=["old/d{1...2}"], code=1))).keys() == {"other"}
    assert "not its MD5" in warnings(step("run"))
    for key, etag in etags.items():
        copy = cluster.s3().get_object(Bucket="opaque", Key=key)
        assert copy["ETag"] == f'"{etag}"' and copy["Body"].read() == key.encode() * 300_000
