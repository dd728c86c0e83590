"""A real MinIO on loopback, as the source of imports."""

import base64
import os
import shutil
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness import BIN, ROOT, Cluster, client, free_port, run, until

ACCESS_KEY = "old-root"
SECRET_KEY = "old-root-password"
KMS_KEY = "main:" + base64.b64encode(b"k" * 32).decode()


def find_program(name: str, directory: str) -> str | None:
    """The program that `.ci/run` has installed into `directory`, or else the one on the PATH."""
    return shutil.which(name, path=ROOT / "target" / directory / "bin") or shutil.which(name)


MINIO = find_program("minio", "ci-minio-server")
MC = find_program("mc", "ci-minio")


class Minio:
    """One server. Its volumes are relative to `directory`."""

    def __init__(
        self,
        directory: Path,
        tls: bool,
        settings: dict[str, str],
        volumes: Sequence[str] = ("data",),
        program: str | None = MINIO,
    ) -> None:
        self.dir = directory
        self.address = f"127.0.0.1:{free_port()}"
        self.url = f"{'https' if tls else 'http'}://{self.address}"
        directory.mkdir(parents=True, exist_ok=True)
        certs = directory / "certs"
        self.ca = run(BIN / "testbed", "certs", "--dir", certs).stdout.strip() if tls else None
        # MinIO is not under test, and refuses some requests shortly after its start.
        self.s3: Any = client(self.url, ACCESS_KEY, SECRET_KEY, attempts=9, ca=self.ca)
        env = {
            "HOME": str(directory),
            "PATH": os.environ["PATH"],
            "MINIO_ROOT_USER": ACCESS_KEY,
            "MINIO_ROOT_PASSWORD": SECRET_KEY,
            "MINIO_KMS_SECRET_KEY": KMS_KEY,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
            # Allows a drive on the root file system, and allocates less memory.
            "MINIO_CI_CD": "on",
        }
        # An empty setting removes a default.
        env = {name: value for name, value in (env | settings).items() if value}
        options = ["--quiet", "--address", self.address, "--certs-dir", str(certs)]
        command = [str(program), "server", *options, *(str(directory / volume) for volume in volumes)]
        with (directory / "log").open("w") as log:
            self.process = subprocess.Popen(command, env=env, stdout=log, stderr=log)

    def is_ready(self) -> bool:
        assert self.process.poll() is None, (self.dir / "log").read_text()
        trust = ssl.create_default_context(cafile=self.ca) if self.ca else None
        try:
            return urllib.request.urlopen(f"{self.url}/minio/health/cluster", timeout=5, context=trust).status == 200
        except OSError:
            return False

    def has_loaded_users(self) -> bool:
        """MinIO loads its users and policies in the background, and may report ready before that."""
        return self.run_mc(["admin", "user", "list", "old"], {}, check=False).returncode == 0

    def mc(self, *args: object, **env: str) -> str:
        return self.run_mc(args, env, check=True).stdout

    def run_mc(self, args: Sequence[object], env: dict[str, str], check: bool) -> subprocess.CompletedProcess[str]:
        """Runs `mc`, in which this server has the alias `old`."""
        alias = {"MC_HOST_old": self.url.replace("://", f"://{ACCESS_KEY}:{SECRET_KEY}@")}
        alias |= {"SSL_CERT_FILE": self.ca} if self.ca else {}
        return run(MC, "--config-dir", self.dir / "mc", *args, env=os.environ | alias | env, check=check, timeout=3600)

    def import_command(self, cluster: Cluster, step: str, *args: object) -> tuple[list[str], dict[str, str]]:
        """The command line and environment of `adminctl import` from this server."""
        command = [BIN / "adminctl", "--endpoint", cluster.endpoints[0], "import", step, self.url, *args]
        command += ["--source-ca", self.ca] if self.ca else []
        keys = {"SOURCE_ACCESS_KEY": ACCESS_KEY, "SOURCE_SECRET_KEY": SECRET_KEY}
        return [str(word) for word in command], os.environ | cluster.login | keys

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


@contextmanager
def running_minio(
    directory: Path, tls: bool = False, volumes: Sequence[str] = ("data",), program: str | None = MINIO, **settings: str
) -> Iterator[Minio]:
    server = Minio(directory, tls, settings, volumes, program)
    try:
        until("MinIO should be ready", server.is_ready)
        until("MinIO should load its users", server.has_loaded_users, details=(directory / "log").read_text)
        yield server
    finally:
        server.stop()
