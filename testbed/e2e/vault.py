"""A real Vault server in development mode, on loopback."""

import json
import os
import shutil
import ssl
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from harness import ROOT, free_port, until

ROOT_TOKEN = "root-token-of-the-test"
OPERATIONS = ("datakey/wrapped", "decrypt", "encrypt", "rewrap")


def find_vault() -> str | None:
    return shutil.which("vault", path=f"{ROOT}/target/ci-vault/bin{os.pathsep}{os.environ['PATH']}")


class VaultApi:
    """The API of a Vault server, as its operator uses it."""

    def __init__(self, url: str, ca: Path | None = None) -> None:
        self.url, self.ca = url, ca
        self.root_token = ROOT_TOKEN

    def prepare(self) -> None:
        self.call("sys/mounts/transit", type="transit")
        self.allow("*")
        self.call("sys/auth/approle", type="approle")
        self.call("auth/approle/role/holdfast", token_policies="holdfast")

    def call(self, path: str, /, method: str = "POST", **fields: Any) -> Any:
        body = json.dumps(fields).encode() if method == "POST" else None
        request = urllib.request.Request(
            f"{self.url}/v1/{path}", body, {"X-Vault-Token": self.root_token}, method=method
        )
        context = ssl.create_default_context(cafile=self.ca) if self.ca else None
        with urllib.request.urlopen(request, timeout=60, context=context) as response:
            return json.loads(response.read() or "null")

    def allow(self, *keys: str) -> None:
        paths = [f"transit/{operation}/{key}" for operation in OPERATIONS for key in keys]
        policy = {"path": {path: {"capabilities": ["update"]} for path in paths}}
        self.call("sys/policies/acl/holdfast", policy=json.dumps(policy))

    def token(self) -> str:
        return self.call("auth/token/create", policies=["holdfast"])["auth"]["client_token"]

    def approle_settings(self) -> dict[str, str]:
        role = "auth/approle/role/holdfast"
        return {
            "HOLDFAST_KMS_VAULT_URL": self.url,
            "HOLDFAST_KMS_VAULT_CA": str(self.ca or ""),
            "HOLDFAST_KMS_VAULT_ROLE_ID": self.call(f"{role}/role-id", "GET")["data"]["role_id"],
            "HOLDFAST_KMS_VAULT_SECRET_ID": self.call(f"{role}/secret-id")["data"]["secret_id"],
        }


class Vault(VaultApi):
    """Vault with the Transit engine, and the policy and AppRole of docs/encryption.md."""

    def __init__(self, program: str, folder: Path, tls: bool) -> None:
        address = f"127.0.0.1:{free_port()}"
        super().__init__(f"{'https' if tls else 'http'}://{address}", folder / "vault-ca.pem" if tls else None)
        self.log = folder / "vault.log"
        flags = ["-dev", "-dev-no-store-token", f"-dev-root-token-id={ROOT_TOKEN}", f"-dev-listen-address={address}"]
        flags += ["-dev-tls", f"-dev-tls-cert-dir={folder}"] if tls else []
        with self.log.open("w") as log:
            self.process = subprocess.Popen([program, "server", *flags], stdout=log, stderr=log, env={"HOME": folder})

    def prepare(self) -> None:
        until("Vault should start", lambda: "Root Token:" in self.log.read_text(), details=self.log.read_text)
        super().prepare()

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def seal(self) -> None:
        self.call("sys/seal")

    def unseal(self) -> None:
        self.call("sys/unseal", key=self.log.read_text().split("Unseal Key: ")[1].split()[0])
