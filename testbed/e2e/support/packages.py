"""Builds packages from the debug programs, for this machine and for 64-bit ARM."""

import os
import shutil
from pathlib import Path

import pytest
from harness import BIN, ROOT, run

EMULATOR = ["qemu-aarch64-static", "-cpu", "neoverse-n1", "-L", "/usr/aarch64-linux-gnu"]
# `.ci/run --long` builds it.
ARM = Path(os.environ.get("HOLDFAST_ARM_BIN", BIN.parent / "aarch64-unknown-linux-gnu/debug")) / "holdfastd"
PAGES = BIN / "examples/pages"
# This machine's architecture, as Debian calls it.
NATIVE = {"x86_64": "amd64", "aarch64": "arm64"}.get(os.uname().machine, "unknown")


def need(*tools: str) -> None:
    """Skips a test where packages cannot be tried, and says why."""
    if os.geteuid() != 0:
        pytest.skip("packages are tried by root alone")
    if lacking := [tool for tool in ("dpkg", "readelf", *tools) if not shutil.which(tool)]:
        pytest.skip(f"{', '.join(lacking)} not installed")
    if not PAGES.exists():
        pytest.skip(f"{PAGES} is not built: `cargo test --workspace` builds it")


def need_arm() -> None:
    """Skips a test without programs for 64-bit ARM, or without what packs and runs them."""
    need(EMULATOR[0], "aarch64-linux-gnu-strip")
    if not ARM.with_name("adminctl").exists():
        pytest.skip(f"{ARM.parent} has no adminctl: `.ci/run --long` builds it")


def build(kinds: str, folder: Path, binaries: dict[str, Path] | None = None, compressor: str = "none") -> None:
    """Makes some kinds of packages of the binaries in folders by architecture: by default, the debug binaries."""
    arguments = [f"{arch}={held}" for arch, held in (binaries or {NATIVE: BIN}).items()]
    fast = {"DPKG_DEB_COMPRESSOR_TYPE": compressor, "GZIP_LEVEL": "1"}
    env = os.environ | fast | {"ONLY": kinds, "OUT": str(folder), "PAGES": str(PAGES)}
    run(ROOT / "packaging/build", *arguments, env=env, timeout=900)


def build_two(folder: Path) -> tuple[Path, Path]:
    """The Debian package of a node, and one that differs by its version alone."""
    build("deb", folder)
    [first] = folder.glob("holdfast_*.deb")
    tree, second = folder / "tree", folder / "next.deb"
    run("dpkg-deb", "--raw-extract", first, tree)
    control = tree / "DEBIAN/control"
    control.write_text(control.read_text().replace("\nVersion: ", "\nVersion: 1:"))
    run("dpkg-deb", "-Znone", "--build", tree, second)
    return first, second
