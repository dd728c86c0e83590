"""MinIO's client, and the container image's substitute for it."""

import os
import shutil
import subprocess
import zipfile
from pathlib import Path

import pytest
from harness import BIN, ROOT, Cluster, run


def image_mc(node: Cluster, *args: object) -> subprocess.CompletedProcess[str]:
    alias = node.endpoints[0].replace("//", f"//{node.facts['access_key']}:{node.facts['secret_key']}@")
    env = os.environ | {"MC_HOST_s": alias, "PATH": f"{BIN}:{os.environ['PATH']}"}
    return run("bash", ROOT / "packaging/mc", *args, env=env, check=False)


def archive(folder: Path, files: dict[str, str]) -> Path:
    with zipfile.ZipFile(folder / "export.zip", "w") as packed:
        for name, text in files.items():
            packed.writestr(name, text)
    return folder / "export.zip"


def mc_env(cluster: Cluster, folder: Path, node: int = 1, keys: str | None = None) -> dict[str, str]:
    keys = keys or f"{cluster.facts['access_key']}:{cluster.facts['secret_key']}"
    alias = cluster.endpoints[node - 1].replace("://", f"://{keys}@")
    return os.environ | cluster.login | {"MC_HOST_store": alias, "MC_CONFIG_DIR": str(folder / "mc")}


def find_mc() -> str | Path:
    """MinIO's client. A file manager has the same name."""
    for place in (os.environ.get("HOLDFAST_MC"), shutil.which("mc"), ROOT / "target/ci-minio/bin/mc"):
        if place and Path(place).exists() and "MinIO" in run(place, "--version", check=False).stdout:
            return place
    return pytest.skip("MinIO's client is not installed: set HOLDFAST_MC to its path")
