"""`holdfastd salvage` on intact drives: names, versions, keys, old copies, pools and refusals."""

import base64
import fcntl
import os
import shutil
import signal
import time

import pytest
from harness import BIN, costly, run, until
from support.salvaging import INCOMPLETE, Salvage, Store, put_all, put_parts

PLAIN_KEYS = ["a.txt", "a/b", "dir/file", "sp ace/ü%2F\n", "x" * 255, "/".join(["y" * 204] * 5)]
ODD_KEYS = ["../x", "../../x", "/a", "a", "a//b", "a/./b", "dir/", "z" * 1024, "w" + "z" * 1023]


@pytest.fixture(scope="module")
def named(tmp_path_factory):
    """A drive on which each object contains its key, and one object has 1 MiB."""
    store = Store(tmp_path_factory.mktemp("named"), 1)
    with store.running() as s3:
        bodies = {key: key.encode() for key in PLAIN_KEYS + ODD_KEYS}
        put_all(s3, bodies := bodies | {"large": os.urandom(1 << 20)})
    yield store.drives, bodies
    shutil.rmtree(store.root)


def test_keys_neither_escape_nor_collide(named, folder):
    drives, bodies = named
    result = Salvage(drives, folder / "out")
    assert (result.code, result.current()) == (0, bodies), result.output
    bucket = folder / "out/data"
    files = {str(path.relative_to(bucket)) for path in bucket.rglob("*") if path.is_file()}
    assert files == {*PLAIN_KEYS, "large"}
    assert len(list(folder.glob("out/_salvage/renamed/data/*/*"))) == len(ODD_KEYS)
    assert os.listdir(folder) == ["out"]
    assert sorted(os.listdir(folder / "out")) == ["_salvage", "data"]


def test_links_in_the_target_are_not_followed(named, folder):
    drives, bodies = named
    outside = folder / "outside"
    outside.mkdir()
    (outside / "file").write_text("mine")
    (folder / "out/data").mkdir(parents=True)
    (folder / "out/_salvage").mkdir()
    (folder / "out/data/dir").symlink_to(outside)
    (folder / "out/data/a.txt").symlink_to(outside / "file")
    (folder / "out/data/large").hardlink_to(outside / "file")
    (folder / "out/_salvage/partial").symlink_to(outside / "file")
    assert Salvage(drives, folder / "out").current() == bodies
    (folder / "other").mkdir()
    (folder / "other/_salvage").symlink_to(outside)
    assert Salvage(drives, folder / "other").code == 1
    assert [path.read_text() for path in outside.iterdir()] == ["mine"]


def test_a_prefix_that_matches_nothing_fails(named, folder):
    salvage = Salvage(named[0], folder, "--bucket", "data", "--prefix", "misspelt")
    assert salvage.code == 1 and "no object has the prefix" in salvage.output


def test_a_repeated_run_writes_only_what_is_missing_or_different(named, folder):
    drives, bodies = named
    first = Salvage(drives, folder, "--bucket", "data", "--prefix", "a")
    assert set(first.current()) == {key for key in bodies if key.startswith("a")}
    inode = (folder / "data/a/b").stat().st_ino
    (folder / "data/a.txt").write_text("wrong")
    second = Salvage(drives, folder)
    assert (second.code, second.current()) == (0, bodies)
    assert (folder / "data/a/b").stat().st_ino == inode
    assert (second.reports / "replaced/data/a.txt").read_text() == "wrong"


def test_read_only_drives_work_and_a_full_target_can_be_resumed(named, folder):
    [drive], bodies = named
    script = """
        mount --bind -o ro "$1" "$1" && mount -t tmpfs -o size=512k tmpfs "$2" || exit
        "$0" salvage "$1" --to "$2"; echo "first: $?"
        find "$2" -name large -o -name partial | sed s/^/leftover/
        mount -o remount,size=4m "$2" && "$0" salvage "$1" --to "$2" && cp "$2/data/large" "$2/.."
    """
    (folder / "out").mkdir()
    private = ["unshare", "--mount", *(["--map-root-user"] if os.geteuid() else [])]
    done = run(*private, "sh", "-c", script, BIN / "holdfastd", drive, folder / "out")
    assert "first: 1" in done.stdout and "leftover" not in done.stdout
    assert "free some space" in done.stderr
    assert (folder / "large").read_bytes() == bodies["large"]


def test_unsafe_or_mistaken_arguments_are_refused(named, folder):
    drives, _ = named
    out = folder / "out"
    other = Store(folder / "other", 1)
    with other.running():
        busy = run(BIN / "holdfastd", "salvage", *other.drives, "--to", out, check=False)
        assert "stop the node first" in busy.stderr
    (folder / "link").symlink_to(drives[0] / "log")
    for message, *arguments in [
        ("inside drive", drives, drives[0] / "new/out"),
        ("inside drive", drives, folder / "link/out"),
        ("inside drive", drives, other.drives[0] / "out"),
        ("does not exist", drives, folder / "new/../link/out"),
        ("contains drive", drives, drives[0].parent),
        ("different clusters", drives + other.drives, out),
        ("is a Holdfast drive", [other.root], out),
        ("No such file", [folder / "missing"], out),
        ("no record of bucket", drives, out, "--bucket", "missing"),
    ]:
        result = Salvage(*arguments)
        assert result.code == 1 and message in result.output, result.output
    assert not out.exists()
    assert "salvage" in run(BIN / "holdfastd", "--help").stdout


def test_an_aside_directory_that_cannot_be_opened_is_reported_and_left_out(named, folder):
    [drive], bodies = named
    old = folder / "empty/aside/old"
    old.mkdir(parents=True)
    locked = os.open(old, os.O_RDONLY)
    fcntl.flock(locked, fcntl.LOCK_EX)
    result = Salvage([drive, folder / "empty"], folder / "out")
    os.close(locked)
    assert result.code == 0 and f"cannot read drive {old}" in result.output, result.output
    assert result.current() == bodies


def test_versions_keep_their_order_and_metadata(folder):
    store = Store(folder / "store", 4)
    with store.running() as s3:
        for status, body in [("Enabled", b"1"), ("Suspended", b"2"), ("Enabled", b"3")]:
            s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": status})
            put_all(s3, {"key": body}, Metadata={"n": "v"}, ContentType="a/b", Tagging="t=1")
        removed = s3.put_object(Bucket="data", Key="key", Body=b"4")["VersionId"]
        s3.delete_object(Bucket="data", Key="key", VersionId=removed)
        put_all(s3, {"key/hidden": b"5"})
        s3.delete_object(Bucket="data", Key="key/hidden")
        listed = s3.list_object_versions(Bucket="data")["Versions"]
    result = Salvage(store.drives, folder / "out")
    assert (result.code, result.current()) == (0, {"key": b"3"}), result.output
    versions = [line for line in result.lines if not line["delete_marker"]]
    assert [line["version_id"] for line in versions] == [it["VersionId"] for it in listed]
    assert [result.body(line) for line in versions] == [b"3", b"2", b"1", b"5"]
    expected = {"path": "data/key", "metadata": {"n": "v"}, "tags": {"t": "1"}}
    assert expected.items() <= versions[0].items()
    assert versions[0]["headers"]["content-type"] == "a/b"


def test_encrypted_objects_need_their_keys(folder):
    def forward_https(request, **_):
        request.headers["X-Forwarded-Proto"] = "https"

    store = Store(folder / "store", 1)
    key = os.urandom(32)
    large = os.urandom(6 << 20)
    with store.running() as s3:
        s3.meta.events.register("before-send.s3", forward_https)
        store.adminctl("kms", "create", "gone")
        bodies = put_all(s3, {"s3": b"small", "empty": b""}, ServerSideEncryption="AES256")
        bodies |= put_parts(s3, "parts", large, ServerSideEncryption="aws:kms")
        bodies |= put_all(s3, {"c": large}, SSECustomerAlgorithm="AES256", SSECustomerKey=key)
        bodies |= put_all(s3, {"gone": b"x"}, ServerSideEncryption="aws:kms", SSEKMSKeyId="gone")
        store.adminctl("kms", "export", folder / "ring")
        store.adminctl("kms", "remove", "gone", "--force", "--yes")
    out = folder / "out"
    result = Salvage(store.drives, out, env={})
    assert result.statuses() == dict.fromkeys(bodies, "no-key")
    assert "HOLDFAST_CLUSTER_SECRET" in result.output and not (out / "data").exists()
    assert {line["key"] for line in Salvage(store.drives, out).problems} == {"c", "gone"}
    (folder / "keys").write_bytes(b"\n".join(map(base64.b64encode, [bytes(32), key])))
    keys = ["--sse-c-keys", folder / "keys", "--key-ring", folder / "ring"]
    result = Salvage(store.drives, out, *keys)
    assert (result.code, result.current()) == (0, bodies), result.output


@pytest.mark.parametrize("purged", [False, pytest.param(True, marks=pytest.mark.long)])
def test_old_copies_bring_nothing_back_unmarked(folder, purged):
    """INV-SALVAGE-2."""
    store = Store(folder / "store", 4)
    with store.running() as s3:
        put_all(s3, dict.fromkeys(["kept", "changed", "deleted"], b"old"))
        s3.create_bucket(Bucket="dropped")
        s3.put_object(Bucket="dropped", Key="dropped", Body=b"old")
    run("cp", "-a", store.root, folder / "old")
    old = [folder / "old" / drive.name for drive in store.drives]
    with store.running() as s3:
        put_all(s3, {"changed": b"new"})
        s3.delete_object(Bucket="data", Key="deleted")
        s3.delete_object(Bucket="dropped", Key="dropped")
        s3.delete_bucket(Bucket="dropped")
        time.sleep(180 * purged)  # Tombstones are purged after 140 s.
    out = folder / "out"
    assert "deleted" in Salvage(old, out).current()
    for drives in (old[:2] + store.drives[2:], old + store.drives):
        result = Salvage(drives, out)
        assert result.current() == {"kept": b"old", "changed": b"new"}
        assert [line["status"] for line in result.problems] == ["maybe-deleted"] * purged
        assert not (out / "data/deleted").exists() and not (out / "dropped/dropped").exists()
    result = Salvage(old[:3] + store.drives[3:], folder / "mostly-old")
    assert result.current() == {"kept": b"old"} and result.statuses()["kept"] == "maybe-stale"
    lost, before = (line for line in result.lines if line["key"] == "changed")
    assert (lost["status"], before["status"], result.body(before)) == ("lost", "overwritten", b"old")

    assert Salvage(store.drives[:1] * 2, folder / "twice").statuses()["kept"] == "lost"
    (folder / "blank/aside").mkdir(parents=True)
    store.drives[1].rename(folder / "blank/aside/1")
    result = Salvage([store.drives[0], folder / "blank"], folder / "with-aside")
    assert (result.code, result.current()) == (INCOMPLETE, {"kept": b"old", "changed": b"new"})


@costly
def test_objects_are_found_before_during_and_after_a_move_between_pools(folder):
    store = Store(folder / "store", 2, pools="ab")
    first, second = store.drives[:2], store.drives[2:]
    with store.running() as s3:
        bodies = put_all(s3, {f"key{n:02}": os.urandom(300_000) for n in range(60)})
    unnamed = Salvage(second, folder / "second")
    assert unnamed.code == INCOMPLETE and "erasure set 0 has 0 intact" in unnamed.output
    assert {path.name for path in folder.glob("second/unnamed+*/*")} == set(unnamed.current())
    moving = Salvage(first, folder / "first").current()
    assert moving | unnamed.current() == bodies

    def copied():
        log = b"".join(path.read_bytes() for path in second[0].glob("log/*.seg"))
        keys = [key for key in moving if key.encode() in log]
        return keys if len(keys) >= 2 else None

    with store.running(signal.SIGKILL) as s3:
        store.adminctl("pool", "rate", "1MiB")
        store.adminctl("pool", "decommission", "0", "--yes")
        changed, deleted, *_ = until("two objects should be copied", copied)
        bodies |= put_all(s3, {changed: b"new"})
        s3.delete_object(Bucket="data", Key=deleted)
        del bodies[deleted]
    result = Salvage(store.drives, folder / "during")
    assert (result.code, result.current()) == (0, bodies), result.output
    assert Salvage(second, folder / "copies").statuses().get(deleted) != "ok"
    with store.running():
        store.adminctl("pool", "rate", "100MiB")
        # Salvage goes by the drives' own copies of the layout, so `pool list` is not enough.
        until("pool 0 should retire", lambda: all('"retired"' in (it / "layout").read_text() for it in second), 180)
    for drives in (store.drives, second):
        result = Salvage(drives, folder / "after")
        assert (result.code, result.current()) == (0, bodies), result.output
