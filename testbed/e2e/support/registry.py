"""A client of the hub's registry that checks every digest and size, as real clients do."""

import hashlib
import io
import json
import tarfile
from dataclasses import dataclass
from typing import Any

from support.model_hub import HubClient, Reply


def digest_of(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def refusal(reply: Reply) -> tuple[int, str]:
    return reply.status, json.loads(reply.body)["errors"][0]["code"]


@dataclass
class Registry:
    hub: HubClient
    name: str
    agent: str = "test"

    def get(self, path: str, **headers: str) -> Reply:
        return self.hub.request("GET", f"/v2/{self.name}/{path}", {"User-Agent": self.agent} | headers)

    def manifest(self, reference: str) -> Any:
        reply = self.get(f"manifests/{reference}")
        assert (reply.status, reply.headers["Docker-Content-Digest"]) == (200, digest_of(reply.body)), reply.body
        manifest = json.loads(reply.body)
        assert manifest["mediaType"] == reply.headers["Content-Type"]
        return self.manifest(manifest["manifests"][0]["digest"]) if "manifests" in manifest else manifest

    def blob(self, descriptor: Any) -> bytes:
        reply = self.get(f"blobs/{descriptor['digest']}")
        assert reply.status == 200, reply.body
        assert (digest_of(reply.body), len(reply.body)) == (descriptor["digest"], descriptor["size"])
        return reply.body

    def files(self, reference: str) -> dict[str, bytes]:
        """The files of a ModelPack artifact or of a container image."""
        manifest = self.manifest(reference)
        self.blob(manifest["config"])
        files = {}
        for layer in manifest["layers"]:
            if layer["mediaType"].endswith(".raw"):
                files[layer["annotations"]["org.cncf.model.filepath"]] = self.blob(layer)
                continue
            with tarfile.open(fileobj=io.BytesIO(self.blob(layer))) as archive:
                files |= {it.name: (archive.extractfile(it) or io.BytesIO()).read() for it in archive}
        return files
