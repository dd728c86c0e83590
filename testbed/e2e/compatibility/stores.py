"""A MinIO with buckets and users, a Holdfast that has imported it, and raw requests to either."""

import base64
import hashlib
import hmac
import http.client
import json
import re
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Literal
from urllib.parse import quote, urlsplit

from botocore.auth import HmacV1QueryAuth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import TIMEOUT, Cluster
from minio_server import ACCESS_KEY, KMS_KEY, SECRET_KEY, Minio, running_minio
from support.imports import import_step
from support.nginx import reverse_proxy

BUCKETS = ("plain", "locked", "listed", "settings")
PASSWORD = "user-password"
BUILT_IN = ("readwrite", "readonly", "writeonly", "diagnostics")
# Users with minimal policies, and the actions that they have on `BUCKET/*`.
MINIMAL = {
    "app": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"],
    "lister": ["s3:ListBucket"],
    "objects": ["s3:*Object*", "s3:*Multipart*", "s3:ListBucket"],
}
# Anonymous callers. The keys of each caller begin with its name, and bucket policies open these.
ANONYMOUS = {"anonymous": None, "anonymous-reader": "s3:GetObject", "anonymous-writer": "s3:PutObject"}
CALLERS = ("root", *BUILT_IN, *MINIMAL, *ANONYMOUS)

# How a request reaches a store. Presigned URLs go through nginx too, and only one way lacks TLS.
Way = Literal["directly", "through nginx", "through nginx without TLS", "in a Version 2 URL", "in a Version 4 URL"]


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    query: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    body: str = ""


@dataclass(frozen=True)
class Response:
    status: int
    headers: dict[str, str]
    body: str

    def texts(self, element: str) -> list[str]:
        return re.findall(f"<{element}>([^<]*)</{element}>", self.body)

    @property
    def result(self) -> str:
        """The status and the error code, as in `404 NoSuchKey`."""
        return " ".join([str(self.status), *(self.texts("Code")[:1] if self.status >= 300 else [])])


@dataclass(frozen=True)
class Store:
    url: str
    ca: str | None
    root_keys: tuple[str, str]
    proxy_url: str = ""
    plain_proxy_url: str = ""


class Connection:
    """Sends requests exactly as they are written, which SDKs refuse to do for many of them."""

    def __init__(self, store: Store, way: Way = "directly", source: str = "127.0.0.1") -> None:
        self.store = store
        self.way = way
        urls = {"directly": store.url, "through nginx without TLS": store.plain_proxy_url}
        self.url = urls.get(way, store.proxy_url)
        scheme, self.host = self.url.split("://")
        self.http = http.client.HTTPConnection(self.host, None, TIMEOUT, (source, 0))
        if scheme == "https":
            trust = ssl.create_default_context(cafile=store.ca)
            self.http = http.client.HTTPSConnection(
                self.host, timeout=TIMEOUT, source_address=(source, 0), context=trust
            )

    def send(self, request: Request, caller: str = "root") -> Response:
        body = request.body.encode()
        pairs = sorted((quote(name, safe=""), quote(value, safe="")) for name, value in request.query.items())
        query = "&".join(map("=".join, pairs))
        headers = {"host": self.host} | ({"content-md5": md5(body)} if body else {}) | request.headers
        target = f"{request.path}?{query}".rstrip("?")
        if caller not in ANONYMOUS:
            keys = self.store.root_keys if caller == "root" else (caller, PASSWORD)
            if self.way.endswith("URL"):
                target = self.presign(request, headers, keys)
            else:
                headers = signed(f"{request.method}\n{request.path}\n{query}", headers, body, keys)
        try:
            return self.exchange(request.method, target, headers, body)
        except (ConnectionError, ssl.SSLEOFError):
            # MinIO closes the connection after some responses without saying so.
            self.close()
            return self.exchange(request.method, target, headers, body)

    def presign(self, request: Request, headers: dict[str, str], keys: tuple[str, str]) -> str:
        """The path and query from boto3's signer. The signer of a URL rarely knows the body, so its MD5 is signed only
        with Version 2, which allows no unsigned one."""
        pairs = ([name, value] if value else [name] for name, value in request.query.items())
        query = "&".join("=".join(quote(part, safe="") for part in pair) for pair in pairs)
        url = f"{self.url}{request.path}?{query}".rstrip("?")
        if self.way == "in a Version 2 URL":
            unsigned = AWSRequest(request.method, url, headers)
            HmacV1QueryAuth(Credentials(*keys)).add_auth(unsigned)
        else:
            unsigned = AWSRequest(request.method, url, request.headers)
            S3SigV4QueryAuth(Credentials(*keys), "s3", "us-east-1").add_auth(unsigned)
        return f"{request.path}?{urlsplit(unsigned.url).query}"

    def exchange(self, method: str, target: str, headers: dict[str, str], body: bytes) -> Response:
        self.http.request(method, target, body or None, headers)
        response = self.http.getresponse()
        text = response.read().decode(errors="replace")
        return Response(response.status, {name.lower(): value for name, value in response.getheaders()}, text)

    def close(self) -> None:
        self.http.close()


def md5(data: bytes) -> str:
    return base64.b64encode(hashlib.md5(data).digest()).decode()


def signed(target: str, headers: dict[str, str], body: bytes, keys: tuple[str, str]) -> dict[str, str]:
    """The headers with Signature Version 4. `target` is the first three lines of the canonical request."""
    now = datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ")
    digest = hashlib.sha256(body).hexdigest()
    headers = headers | {"x-amz-date": now, "x-amz-content-sha256": digest}
    lines = sorted((name.lower(), value) for name, value in headers.items())
    names = ";".join(name for name, _ in lines)
    canonical = "\n".join([target, *(f"{name}:{value}" for name, value in lines), "", names, digest])
    scope = f"{now[:8]}/us-east-1/s3/aws4_request"
    text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()])
    key = f"AWS4{keys[1]}".encode()
    for part in [*scope.split("/"), text]:
        key = hmac.digest(key, part.encode(), "sha256")
    fields = f"Credential={keys[0]}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}


def policy(*statements: dict[str, object]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow"} | it for it in statements]})


def add_user(minio: Minio, name: str, document: str | None = None) -> None:
    """Adds a user with the policy of the same name, which is built in unless it has a `document`."""
    if document:
        (minio.dir / "policy.json").write_text(document)
        minio.mc("admin", "policy", "create", "old", name, minio.dir / "policy.json")
    minio.mc("admin", "user", "add", "old", name, PASSWORD)
    minio.mc("admin", "policy", "attach", "old", name, "--user", name)


def populate(minio: Minio) -> None:
    for bucket in BUCKETS:
        minio.s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
        statements: list[dict[str, object]] = [
            {"Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::{bucket}/{caller}/*"}
            for caller, action in ANONYMOUS.items()
            if action
        ]
        minio.s3.put_bucket_policy(Bucket=bucket, Policy=policy(*statements))
        for key in ("a b", "dir/a", "dir/b", "z"):
            minio.s3.put_object(Bucket=bucket, Key=key, Body=b"old")
    for caller in CALLERS:
        minio.s3.put_object(Bucket="plain", Key=f"{caller}/imported", Body=b"imported", Tagging="old=1")
    minio.s3.create_bucket(Bucket="intranet")
    minio.s3.put_object(Bucket="intranet", Key="private", Body=b"private")
    readers = {"Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::intranet/*"}
    inside: dict[str, object] = {"Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.0/24"}}}
    minio.s3.put_bucket_policy(Bucket="intranet", Policy=policy(inside | readers))
    for name in BUILT_IN:
        add_user(minio, name)
    for name, actions in MINIMAL.items():
        add_user(minio, name, policy({"Action": actions, "Resource": [f"arn:aws:s3:::{it}/*" for it in BUCKETS]}))


@contextmanager
def imported(minio: Minio, directory: Path) -> Iterator[Store]:
    """A Holdfast that has finished an import from `minio`. It has a root key, and TLS if MinIO has."""
    settings = {"HOLDFAST_KMS_KEY": KMS_KEY, "HOLDFAST_WEBSITE_DOMAIN": "web.localhost"}
    cluster = Cluster(directory, 1, 1, tls=bool(minio.ca), env=settings)
    try:
        import_step(minio, cluster, "run")
        import_step(minio, cluster, "finish")
        facts = cluster.facts
        yield Store(cluster.endpoints[0], facts["ca"], (facts["access_key"], facts["secret_key"]))
    finally:
        cluster.down()


@contextmanager
def both_stores(directory: Path) -> Iterator[tuple[Store, Store]]:
    """MinIO, and the Holdfast that has imported it. Both have TLS, because SSE-C needs it, and neither has a setting
    for its proxies."""

    def behind_nginx(store: Store, certs: Path) -> Store:
        proxy_url = stack.enter_context(reverse_proxy(store.url, certs=certs))
        return replace(store, proxy_url=proxy_url, plain_proxy_url=stack.enter_context(reverse_proxy(store.url)))

    with ExitStack() as stack:
        minio = stack.enter_context(running_minio(directory / "minio", tls=True))
        populate(minio)
        holdfast = stack.enter_context(imported(minio, directory / "holdfast"))
        old = Store(minio.url, minio.ca, (ACCESS_KEY, SECRET_KEY))
        yield behind_nginx(old, directory / "minio/certs"), behind_nginx(holdfast, directory / "holdfast/certs")
