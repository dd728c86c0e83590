"""Commands list the keys that they give up before they do (INV-ACCEPT-3)."""

import json

from harness import BIN, run, until
from support.doomed_shards import DOOMED, corrupt_doomed_shards
from support.salvaging import LOGIN, Store, put_all

FAKE_LINE = "a\nlost: data/fake\x1b[2J"


def admin(store, *words):
    return run(BIN / "adminctl", "--endpoint", store.url, *words, env=LOGIN, check=False, input="")


def listed(store, *words):
    return {(it["bucket"], it["key"]) for it in json.loads(store.adminctl("--json", *words))["keys"]}


def wait_full_width(store, keys, data_shards):
    """A write that left out a slow drive needs fewer shards until it is re-encoded."""

    def width(key):
        return json.loads(store.adminctl("--json", "object", "locate", "data", key))["data_shards"]

    until(f"the objects should have {data_shards} data shards", lambda: all(width(key) == data_shards for key in keys))


def take_offline(store, drives):
    for drive in drives:
        store.adminctl("drive", "offline", "--yes", drive)


def test_set_recover_lists_the_versions_with_too_few_shards(folder):
    """Of 16 drives, 5 are lost. Objects need 12, unless they were written while drives were offline."""
    store = Store(folder, 16)
    with store.running() as s3:
        doomed = put_all(s3, dict.fromkeys([FAKE_LINE, *map(str, range(20))], bytes(100_000)))
        put_all(s3, {"empty": b"", "deleted": b"x"})
        s3.delete_object(Bucket="data", Key="deleted")
        wait_full_width(store, doomed, 12)
        take_offline(store, store.drives[:4])
        put_all(s3, {"wide": bytes(100_000)})
        rows = json.loads(store.adminctl("--json", "drive", "list"))
        dead = [row["drive"] for row in rows if row["path"] in map(str, store.drives[:5])]
        take_offline(store, store.drives[4:5])
        command = ["set", "recover", 0, "--dead", *dead]

        assert {it for it in listed(store, *command, "--dry-run") if it[0]} == {("data", key) for key in doomed}
        lines = store.adminctl(*command, "--dry-run").splitlines()
        assert r"lost: data/a\nlost: data/fake\u{1b}[2J" in lines and "lost: data/19" in lines
        assert "--no-list" in store.adminctl(*command, "--dry-run", "--no-list")
        assert admin(store, "set", "recover", 9, "--dead", *dead, "--dry-run").returncode == 1
        unconfirmed = admin(store, *command)
        assert unconfirmed.returncode == 1 and "pass --yes" in unconfirmed.stderr
        done = admin(store, *command, "--yes")
        assert "is recovered" in done.stdout and "lost: data/19\n" in done.stderr


def test_drive_replace_lists_the_versions_that_need_the_drive(folder):
    store = Store(folder, 3)
    with store.running() as s3:
        put_all(s3, {"healthy": b"x", "damaged": (DOOMED + bytes(9_001)) * 170})
        wait_full_width(store, ["damaged"], 2)
        store.adminctl("heal", "pause")
        # A parity shard does not contain the text.
        has_data = run("grep", "-rq", DOOMED.decode(), store.drives[0], check=False).returncode == 0
        corrupt_doomed_shards(store.drives[0 if has_data else 1])
        store.adminctl("scrub", "start")
        command = ["drive", "replace", store.drives[2], "--dry-run"]
        assert until("the scrub should find it", lambda: listed(store, *command)) == {("data", "damaged")}
        unconfirmed = admin(store, *command[:-1])
        assert unconfirmed.returncode == 1 and "pass --yes" in unconfirmed.stderr


def test_pool_abandon_lists_the_keys_that_a_remaining_drive_knows(folder):
    store = Store(folder, 4, pools="ab")
    with store.running() as s3:
        bodies = put_all(s3, {f"key{n}": b"x" * (n % 2) for n in range(40)})
        sets = {key: json.loads(store.adminctl("--json", "object", "locate", "data", key))["set"] for key in bodies}
        for key in [f"deleted{n}" for n in range(10)]:
            put_all(s3, {key: b"x"})
            s3.delete_object(Bucket="data", Key=key)
        take_offline(store, store.drives[5:])
        expected = {("data", key) for key, index in sets.items() if index == 1}

        plan = json.loads(store.adminctl("--json", "pool", "abandon", 1, "--dry-run"))
        assert expected and {(it["bucket"], it["key"]) for it in plan["keys"]} == expected
        assert "only 1 of its 4 drives" in plan["unnamed"][0] and plan["losses"]
        assert listed(store, "pool", "discard", 1, "--dry-run") == expected
        assert listed(store, "pool", "abandon", store.volumes[1], "--yes") == expected
