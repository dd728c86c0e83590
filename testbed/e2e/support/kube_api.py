"""A client for the API server of the tests' Kubernetes cluster."""

from base64 import b64decode
from pathlib import Path
from typing import Any

import urllib3

# The address of the API server and of DNS. It exists only in the cluster's network namespace.
HOST = "10.99.0.1"
TOKEN = "test-admin"
Resource = dict[str, Any]


class Api:
    def __init__(self, directory: Path) -> None:
        self.http = urllib3.PoolManager(ca_certs=str(directory / "ca.crt"), maxsize=16, timeout=90)

    def call(self, method: str, path: str, body: Resource | None = None) -> Resource:
        """Raises LookupError if the resource does not exist, or was replaced."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
        response = self.http.request(method, f"https://{HOST}{path}", json=body, headers=headers)
        if response.status in (404, 409):
            raise LookupError(response.data)
        assert response.status < 300, (path, response.data)
        return dict(response.json())

    def items(self, path: str) -> list[Resource]:
        return list(self.call("GET", path)["items"])

    def data(self, namespace: str, kind: str, name: str) -> dict[str, str]:
        """The contents of a `secret` or a `configMap`."""
        data = self.call("GET", f"/api/v1/namespaces/{namespace}/{kind.lower()}s/{name}")["data"]
        return {key: b64decode(it).decode() if kind == "secret" else it for key, it in data.items()}

    def is_ready(self) -> bool:
        try:
            return self.http.request("GET", f"https://{HOST}/readyz").status == 200
        except urllib3.exceptions.HTTPError:
            return False
