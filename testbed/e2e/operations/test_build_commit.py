"""The commit that a build shows: where it appears, and how `daemon/build.rs` finds it."""

import json
import os
import re
import shutil
import tarfile
import tomllib

import pytest
from console import console_url, root_keys
from harness import BIN, ROOT, run, shared
from support.console_api import send, sign_in
from support.minio_admin import call

MANIFEST = '[package]\nname = "probe"\nversion = "1.2.3"\nedition = "2024"\n[workspace]\n'


def test_the_programs_status_log_bundle_and_console_show_the_same_build(folder):
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    build = run(BIN / "holdfastd", "--version").stdout.strip().removeprefix("holdfastd ")
    commit = re.fullmatch(rf"{version}(?: \(([0-9a-f]{{10}})\))?", build)[1] or ""
    assert commit or not (ROOT / ".git").exists()
    assert run(BIN / "adminctl", "--version").stdout == f"adminctl {build}\n"
    with shared(1, 1) as cluster:
        assert re.search(f"starting holdfastd {version}.*{commit}", cluster.log(1))
        [server] = call(cluster, "GET", "v3/info")["servers"]
        assert (server["version"], server.get("commitID", "")) == (version, commit)
        assert f"\nversion   {build}\n" in cluster.adminctl("status").stdout
        [node] = cluster.ask("status")["versions"]
        assert (node["version"], node["commit"]) == (version, commit)
        cluster.adminctl("support", "bundle", "--out", folder / "bundle.tar.gz")
        with tarfile.open(folder / "bundle.tar.gz") as bundle:
            [name] = [name for name in bundle.getnames() if name.endswith("/state.json")]
            assert json.load(bundle.extractfile(name))["commit"] == commit
        url = console_url(cluster.log(1))
        overview = send(f"{url}api/overview", headers=sign_in(url, *root_keys(cluster)))
        assert json.loads(overview.data)["builds"] == [build]


def git(source, *arguments):
    author = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    return run("git", *author, "-C", source, *arguments).stdout.strip()


def commit(source):
    """Adds a commit that changes no file, and returns the version that its build should show."""
    git(source, "commit", "--allow-empty", "--no-gpg-sign", "--message", "Next")
    return f"1.2.3 ({git(source, 'rev-parse', 'HEAD')[:10]})"


def built_version(source):
    """Builds twice, because the second build must find nothing to do."""
    env = os.environ | {"CARGO_TARGET_DIR": str(source / "target")}
    first, second = (run("cargo", "run", cwd=source / "daemon", env=env) for _ in range(2))
    assert "Compiling" not in second.stderr
    return first.stdout


@pytest.fixture
def clone(tmp_path):
    """A repository with the real build script, and a program that only prints its version."""
    source = tmp_path / "clone"
    (source / "daemon/src").mkdir(parents=True)
    (source / "daemon/Cargo.toml").write_text(MANIFEST)
    (source / "daemon/src/main.rs").write_text('fn main() { print!(env!("BUILD_VERSION")); }')
    for name in ("daemon/build.rs", ".gitattributes"):
        shutil.copy(ROOT / name, source / name)
    if "$Format" not in (source / "daemon/build.rs").read_text():
        pytest.skip("this source is an archive, whose commit is fixed")
    git(source, "init", "--initial-branch=topic/one")
    git(source, "add", ".")
    return source


def test_a_build_follows_loose_packed_and_detached_heads(clone):
    assert commit(clone) == built_version(clone)
    packed = commit(clone)
    git(clone, "pack-refs", "--all")
    assert packed == built_version(clone)
    assert commit(clone) == built_version(clone)
    git(clone, "checkout", "--detach", "HEAD~")
    assert packed == built_version(clone)


def test_a_worktree_has_its_own_commit(clone, tmp_path):
    commit(clone)
    worktree = tmp_path / "worktree"
    git(clone, "worktree", "add", worktree)
    for _ in range(2):
        assert commit(worktree) == built_version(worktree)


def test_source_inside_another_repository_never_shows_that_repositorys_commit(clone):
    archived = commit(clone)
    git(clone, "archive", "--prefix=archive/", "--output=source.tar", "HEAD")
    run("tar", "-xf", "source.tar", cwd=clone)
    shutil.copytree(clone / "daemon", clone / "copy/daemon")
    commit(clone)
    assert built_version(clone / "archive") == archived
    assert built_version(clone / "copy") == "1.2.3"
