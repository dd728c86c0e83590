"""packaging/build ships the profile-guided server. The compiler is replaced, the load is real."""

import os
import shutil
import tarfile
from pathlib import Path

import pytest
from harness import BIN, ROOT, run
from support.packages import NATIVE, PAGES

# Each "build" is a copy of the debug program, with the compiler's flags in a section of its own.
# A static one has only those flags.
CARGO = """#!/bin/bash
set -eu
if [ "$1" = rustc ]; then
    echo "char *flags = \\"built with ${RUSTFLAGS:-}\\"; int main() {}" |
        cc -static -xc - -o "$(grep -oP 'link=\\K\\S+' <<<"$*")"
    exit
fi
[ "$1" = build ] || exec "$REAL_CARGO" "$@"
directory=$CARGO_TARGET_DIR triple= programs=()
while shift && [ $# -gt 0 ]; do
    case $1 in
        --target-dir) directory=$2 ;;
        --target) triple=$2 ;;
        --bin) programs+=("$2") ;;
    esac
done
mkdir -p "$directory/$triple/dist"
echo "built with ${RUSTFLAGS:-}" >"$directory/flags"
for name in "${programs[@]}"; do
    objcopy --add-section .flags="$directory/flags" "$BIN/$name" "$directory/$triple/dist/$name"
done
"""
# Any small program will do where no load is run.
RELEASE_CARGO = """#!/bin/bash
set -eu
[ "$1" != rustc ] || exec cp /bin/true "$(grep -oP 'link=\\K\\S+' <<<"$*")"
[ "$1" = build ] || exec "$REAL_CARGO" "$@"
for name in $(grep -oP -- '--bin \\K\\w+' <<<"$*"); do install -D /bin/true "$CARGO_TARGET_DIR/$3/$name"; done
echo "$*" >>"$CARGO_TARGET_DIR/builds"
"""
TRAINED = b"built with --cfg holdfast_packaged -Cprofile-use="


@pytest.fixture
def env(folder):
    (folder / "cargo").write_text(CARGO)
    (folder / "cargo").chmod(0o755)
    return os.environ | {
        "PATH": f"{folder}:{os.environ['PATH']}",
        "REAL_CARGO": shutil.which("cargo"),
        "LLVM_PROFDATA": shutil.which("true"),
        "CARGO_TARGET_DIR": str(folder / "target"),
        "BIN": str(BIN),
        "PAGES": str(PAGES),
        "OUT": str(folder / "out"),
        "ONLY": "tar",
        "GZIP_LEVEL": "1",
    }


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_default_package_has_the_server_that_was_built_with_the_profile(folder, env):
    output = run(ROOT / "packaging/build", env=env | {"ONLY": "tar static"}, timeout=1700).stdout
    assert output.count("model:40") == output.count("range:40") == 2, output
    dynamic, static = sorted(folder.glob("out/*.tar.gz"))
    for package in (dynamic, static):
        with tarfile.open(package) as archive:
            [program] = [entry for entry in archive if entry.name.endswith("/holdfastd") and entry.mode & 0o100]
            assert archive.extractfile(program).read().count(TRAINED) == 1, package


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.skipif(NATIVE != "amd64", reason="arm64 needs no emulator here")
def test_a_server_for_arm_is_trained_under_an_emulator(folder, env):
    """The emulator is replaced too, because an emulated debug build cannot carry the load."""
    emulator = folder / "qemu-aarch64-static"
    emulator.write_text(f'#!/bin/bash\necho "${{@:1:5}}" >>{folder}/emulated\nexec "${{@:5}}"\n')
    emulator.chmod(0o755)
    env |= {"TESTBED": str(BIN / "testbed")}
    run(ROOT / "packaging/build-trained", "aarch64-linux-gnu", env=env, timeout=1700)
    server = folder / "target/trained/aarch64-unknown-linux-gnu/dist/holdfastd"
    started = (folder / "emulated").read_text().splitlines()
    assert started == [f"-cpu neoverse-n1 -L /usr/aarch64-linux-gnu {server}"] * 6
    assert TRAINED in (folder / "target/trained/holdfastd").read_bytes()


def test_release_profile_builds_all_programs_once_without_training(folder: Path, env: dict[str, str]) -> None:
    (folder / "cargo").write_text(RELEASE_CARGO)
    run(ROOT / "packaging/build", env=env | {"PROFILE": "release"})
    assert (folder / "target/builds").read_text().count("\n") == 1
    with tarfile.open(*folder.glob("out/*.tar.gz")) as archive:
        programs = [Path(name).name for name in archive.getnames() if "/usr/bin/" in name]
    assert programs == ["adminctl", "holdfastd", "testbed"]


def test_a_static_program_that_loads_libraries_is_refused(folder: Path, env: dict[str, str]) -> None:
    (folder / "cargo").write_text(RELEASE_CARGO)
    done = run(ROOT / "packaging/build", env=env | {"PROFILE": "release", "ONLY": "static"}, check=False)
    assert done.returncode == 1 and "static/holdfastd is not static" in done.stderr, done.stderr
    assert not list(folder.glob("out/*.tar.gz"))


def test_unknown_profile_is_refused(env: dict[str, str]) -> None:
    done = run(ROOT / "packaging/build", env=env | {"PROFILE": "debug"}, check=False)
    assert done.returncode == 1 and "PROFILE=debug: write dist or release" in done.stderr


def test_unknown_architecture_is_refused_before_anything_is_built(folder, env):
    done = run(ROOT / "packaging/build", NATIVE, "aarch64", env=env, check=False)
    assert done.returncode == 1 and "aarch64: write amd64 or arm64" in done.stderr
    assert not (folder / "target").exists()
