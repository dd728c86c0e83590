"""Signed requests with the headers of replica writes, which boto3 does not know."""

import http.client
import urllib.parse
from contextlib import closing

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import Cluster


def send(
    cluster: Cluster,
    method: str,
    path: str,
    headers: dict[str, str],
    body: bytes = b"",
    keys: tuple[str, str] | None = None,
) -> tuple[int, str]:
    """Returns the status and the body."""
    request = AWSRequest(method, cluster.endpoints[0] + path, data=body, headers=headers)
    keys = keys or (cluster.facts["access_key"], cluster.facts["secret_key"])
    S3SigV4Auth(Credentials(*keys), "s3", "us-east-1").add_auth(request)
    with closing(http.client.HTTPConnection(urllib.parse.urlsplit(request.url).netloc, timeout=120)) as connection:
        connection.request(method, path, body, dict(request.headers))
        response = connection.getresponse()
        return response.status, response.read().decode()
