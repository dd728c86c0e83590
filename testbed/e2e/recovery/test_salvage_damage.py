"""Damages each kind of file on one drive and on several. Salvage must return every object intact
or report it (INV-SALVAGE-2). The seed picks the drives, files, offsets and kinds of damage."""

import os
import random
import shutil
import signal
from collections import defaultdict
from types import SimpleNamespace

import pytest
from harness import run, until
from rotting import written
from support.salvaging import INCOMPLETE, Salvage, Store, put_all, put_parts

KINDS = {
    "identity": "**/identity",
    "layout": "**/layout",
    "opens": "opens",
    "manifest": "manifest/*.manifest",
    "pages": "manifest/p*",
    "index": "index/**/*",
    "run": "runs/*",
    "log": "log/*",
    "volume": "volumes/*",
    "any": "**/*",
}
BLOCK = 4096


@pytest.fixture(scope="module", params=[1, 4])
def stored(request, tmp_path_factory):
    """A killed node with overwrites and deletes in two runs and in the log's tail."""
    store = Store(tmp_path_factory.mktemp("damage"), request.param)
    draw = random.Random(0)
    current = {}
    history = defaultdict(list)
    for phase, stop in enumerate([signal.SIGTERM, signal.SIGTERM, signal.SIGKILL]):
        with store.running(stop) as s3:
            for key in draw.sample(sorted(current), 3 * phase):
                s3.delete_object(Bucket="data", Key=key)
                del current[key]
            sizes = [0, 10, 900, 900, 20_000, 300_000]
            keys = [f"key{number:03}" for number in draw.sample(range(100), 40)]
            new = put_all(s3, {key: draw.randbytes(draw.choice(sizes)) for key in keys})
            if phase == 1:
                new |= put_parts(s3, "parts", draw.randbytes(5_500_000))
            current |= new | put_all(s3, {"last": b"written in phase %d" % phase})
            for key, body in current.items():
                history[key].append(body)
            until("the logs should be idle", lambda: all(map(has_idle_log, store.drives)))
    yield SimpleNamespace(drives=store.drives, current=current, history=history)
    shutil.rmtree(store.root)


def used_blocks(path):
    for start, data in written(path):
        for at in range(0, len(data), BLOCK):
            if (block := data[at : at + BLOCK]) != bytes(len(block)):
                yield start + at, block


def log_blocks(drive):
    return [(path, *block) for path in drive.glob("log/*.seg") for block in used_blocks(path)]


def has_idle_log(drive):
    """Whether the batch with the highest number is empty."""
    batches = [block[32:48] for *_, block in log_blocks(drive) if block.startswith(b"HFBATCH")]
    return max(batches).endswith(bytes(8))


def linked_copies(stored, folder):
    folder.mkdir(exist_ok=True)
    return [shutil.copytree(it, folder / it.name, copy_function=os.link) for it in stored.drives]


def overwrite(path, at, data):
    """Changes a private copy of a linked file. Without data, it ends the file at that offset."""
    run("cp", "--sparse=always", path, f"{path}.copy")
    path.with_name(f"{path.name}.copy").replace(path)
    with path.open("r+b") as file:
        file.seek(at)
        if not file.write(data):
            file.truncate()


def damage(path, draw):
    blocks = list(used_blocks(path)) or [(0, b"x")]
    start, block = blocks[-1] if draw.random() < 0.2 else draw.choice(blocks)
    at = draw.randrange(len(block.rstrip(b"\0")))
    how = draw.choice(["flip", "flip", "zeros", "noise", "truncate", "remove"])
    print(how, path, start + at)
    if how == "remove":
        path.unlink()
    elif how in ("zeros", "noise"):
        overwrite(path, start, (bytes if how == "zeros" else draw.randbytes)(len(block)))
    else:
        overwrite(path, start + at, bytes([block[at] ^ 4]) if how == "flip" else b"")


def check_intact_or_reported(stored, result):
    assert result.code != 1, result.output
    for line in (line for line in result.lines if "path" in line):
        key, body = line["key"], result.body(line)
        if line["status"] == "ok":
            assert body == stored.current[key], line
        elif "part_number" in line:
            assert body in stored.history[key][0], line
        else:
            assert body in stored.history[key] and line in result.problems, line
    files = {path for path in result.to.rglob("*") if path.is_file() and path.suffix != ".jsonl"}
    assert files == {result.to / line["path"] for line in result.lines if "path" in line}
    ranges = [
        [line.get(end, default).split("/")[-1] for end, default in (("from", ""), ("to", "~"))]
        for line in result.problems
        if line["reason"].startswith("objects may be missing")
    ]
    for key in stored.current.keys() - result.current().keys():
        is_in_range = any(first <= key <= last for first, last in ranges)
        assert is_in_range or result.statuses().get(key) == "lost", (key, result.output)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 20), marks=pytest.mark.long)])
def test_every_object_is_intact_or_reported(stored, folder, kind, seeds):
    for seed in seeds:
        for count in range(1, len(stored.drives) + 1):
            print(f"seed {seed}, {count} damaged drives")
            draw = random.Random(f"{kind} {seed} {count}")
            drives = linked_copies(stored, folder / "trial")
            for drive in draw.sample(drives, count):
                files = sorted(path for path in drive.glob(KINDS[kind]) if path.is_file())
                for path in files if seed % 2 else [draw.choice(files)]:
                    damage(path, draw)
            result = Salvage(drives, folder / "trial/out")
            check_intact_or_reported(stored, result)
            is_within_parity = count <= len(drives) // 2
            if is_within_parity or kind not in ("run", "log", "volume", "any"):
                assert result.current() == stored.current, result.output
            if is_within_parity and kind != "any":
                assert result.code == 0, result.output
            shutil.rmtree(folder / "trial")


def salvage_with_only(kept, stored, folder):
    drives = linked_copies(stored, folder)
    run("rm", "-r", *(it for drive in drives for it in drive.iterdir() if it.name not in kept))
    result = Salvage(drives, folder / "out")
    check_intact_or_reported(stored, result)
    assert result.code == INCOMPLETE
    return result


def test_no_identity_layout_or_manifest_is_needed(stored, folder):
    assert salvage_with_only({"log", "runs", "volumes"}, stored, folder).current() == stored.current


def test_the_objects_of_lost_runs_are_found_in_the_older_log(stored, folder):
    found = salvage_with_only({"log", "manifest", "volumes"}, stored, folder).current()
    # A drive may have recycled its oldest segments.
    logs = [b"".join(block for *_, block in log_blocks(drive)) for drive in stored.drives]
    logged = [key for key in stored.current if all(key.encode() in log for log in logs)]
    assert len(logged) > 41, "some objects should be older than the log's tail"
    assert [key for key in logged if found.get(key) != stored.current[key]] == []


def test_the_log_is_read_after_a_gap(stored, folder):
    drives = linked_copies(stored, folder)
    key = next(k for k, v in stored.history.items() if len(v) == 1 and len(v[0]) == 900 and k in stored.current)
    for drive in drives:
        path, at, _ = min(it for it in log_blocks(drive) if key.encode() in it[2])
        overwrite(path, at, bytes(BLOCK))
    result = Salvage(drives, folder / "out")
    check_intact_or_reported(stored, result)
    assert result.statuses()[key] == "lost" and "its log has a gap" in result.output
    assert len(result.current()) > len(stored.current) - 5


def test_large_objects_are_found_with_nothing_but_the_volumes(stored, folder):
    result = salvage_with_only({"volumes"}, stored, folder)
    found = {(line["key"], result.body(line)) for line in result.lines if "path" in line}
    assert found > {(key, body) for key, body in stored.current.items() if len(body) == 300_000}
