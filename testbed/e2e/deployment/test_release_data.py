"""This build opens the data of every release, and serves what was stored. `write_release_data.py` adds a set."""

import re
import sys
import tomllib
from contextlib import nullcontext

import pytest
from containers import own_network
from harness import ROOT, run, until
from support import release_data
from support.release_data import compare, complete_uploads, names, pattern, serving, unpack

BYTES_MAX = 10_000_000


def test_every_release_has_a_set_and_all_are_small():
    """The set of the version in Cargo.toml is written after its release."""
    current = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    released = re.findall(r"^## (\d+\.\d+\.\d+)$", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert "0.1.0" in released
    assert [version for version in released if version != current and f"{version}/node" not in names()] == []
    assert sum(file.stat().st_size for file in release_data.DIRECTORY.glob("*/*")) <= BYTES_MAX


def check_set(name, folder):
    record = unpack(name, folder)
    with own_network() if "ports" in record else nullcontext(), serving(folder, record) as cluster:
        assert compare(cluster, record, node=len(record["nodes"])) == []
        until("the level should rise", lambda: cluster.adminctl("level", "raise", "--yes", check=False).returncode == 0)
        assert compare(cluster, record) == []
        complete_uploads(cluster.s3(), record)


@pytest.mark.parametrize("name", names())
def test_the_data_of_a_release_is_served_as_it_was_stored(folder, name):
    check_set(name, folder)


@pytest.mark.provokes("status 500|an internal error")
def test_the_comparison_notices_damaged_drives_and_changed_settings(folder):
    record = unpack("0.5.0/hub-push", folder)
    for volume in folder.rglob("*.vol"):
        size = volume.stat().st_size
        volume.write_bytes(pattern("damage", size))
    with serving(folder, record) as cluster:
        cluster.s3().delete_bucket_website(Bucket="site")
        cluster.s3().put_object(Bucket="site", Key="index.html", Body=b"else")
        cluster.s3().put_object(Bucket="site", Key="added")
        found = "\n".join(compare(cluster, record))
    for place in ("model.safetensors is", "get_bucket_website", "index.html/sha256 is", "site/added did not exist"):
        assert place in found


@pytest.mark.long("CI opens the sets that exist")
def test_the_script_writes_a_set_that_opens_and_never_replaces_one(folder, monkeypatch):
    script = [sys.executable, ROOT / "testbed/e2e/write_release_data.py", "--into", folder / "sets"]
    run(*script, timeout=500)
    assert "never replaced" in run(*script, check=False).stderr
    monkeypatch.setattr(release_data, "DIRECTORY", folder / "sets")
    [name] = names()
    check_set(name, folder)
