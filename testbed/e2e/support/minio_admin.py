"""Requests to MinIO's admin API, signed as its clients sign them."""

import http.client
import json
import urllib.parse
from typing import Any

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import TIMEOUT, Cluster


def signed(
    cluster: Cluster,
    method: str,
    path: str,
    body: bytes = b"",
    node: int = 1,
    region: str = "",
    headers: dict[str, str] | None = None,
) -> AWSRequest:
    """A request as MinIO's clients sign it: administration for no region."""
    url = cluster.endpoints[node - 1] + path
    request = AWSRequest(method, url, data=body, headers=headers or {})
    keys = Credentials(cluster.facts["access_key"], cluster.facts["secret_key"])
    S3SigV4Auth(keys, "s3", region).add_auth(request)
    return request


def send(request: AWSRequest) -> http.client.HTTPResponse:
    """Sends it. Without a body PUT and POST come in chunks, of which there are none."""
    at = urllib.parse.urlsplit(request.url)
    connection = http.client.HTTPConnection(at.hostname, at.port, timeout=TIMEOUT)
    is_chunked = request.method in ("PUT", "POST") and not request.data
    headers = dict(request.headers) | ({"Transfer-Encoding": "chunked"} if is_chunked else {})
    body = iter(()) if is_chunked else request.data or None
    connection.request(request.method, f"{at.path}?{at.query}", body, headers, encode_chunked=is_chunked)
    return connection.getresponse()


def call(cluster: Cluster, method: str, path: str, body: bytes = b"", status: int = 200, **kwargs: Any) -> Any:
    """The answer to an administrative call; its JSON, if that is what it is."""
    answer = send(signed(cluster, method, f"/minio/admin/{path}", body, **kwargs))
    text = answer.read()
    assert answer.status == status, (path, answer.status, text)
    return json.loads(text) if answer.headers["content-type"] == "application/json" else text
