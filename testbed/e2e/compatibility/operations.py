"""A valid request for each served operation, what it needs to exist, and how its effect is read."""

import re
from dataclasses import dataclass, replace
from typing import Literal
from urllib.parse import parse_qsl, unquote_plus

import botocore.session
from support.served import SERVED

from compatibility.stores import BUCKETS, Connection, Request, Response, policy

# What a request acts on. Each write gets a new one, so that no case depends on another.
Subject = Literal["imported", "missing", "object", "version", "upload", "setting", "no bucket", "bucket"]


def xml(path: str, content: str) -> str:
    """`xml("A/B", "x")` is `<A><B>x</B></A>`."""
    for element in reversed(path.split("/")):
        content = f"<{element}>{content}</{element}>"
    return content


TAGS = xml("Tagging/TagSet/Tag", "<Key>new</Key><Value>1</Value>")
RETENTION = xml("Retention", "<Mode>GOVERNANCE</Mode><RetainUntilDate>2099-01-01T00:00:00Z</RetainUntilDate>")
PART = {"uploadId": "{upload}", "partNumber": "1"}
SOURCE = {"x-amz-copy-source": "/plain/{caller}/imported"}
VERSION = {"versionId": "{version}"}

# The document of each bucket setting that has one.
DOCUMENTS = {
    "cors": xml("CORSConfiguration/CORSRule", "<AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</AllowedOrigin>"),
    "encryption": xml(
        "ServerSideEncryptionConfiguration/Rule/ApplyServerSideEncryptionByDefault/SSEAlgorithm", "AES256"
    ),
    "lifecycle": xml(
        "LifecycleConfiguration/Rule", "<Status>Enabled</Status><Filter/><Expiration><Days>9</Days></Expiration>"
    ),
    "logging": xml("BucketLoggingStatus", ""),
    "notification": xml("NotificationConfiguration", ""),
    "object-lock": xml("ObjectLockConfiguration/ObjectLockEnabled", "Enabled"),
    "ownershipControls": xml("OwnershipControls/Rule/ObjectOwnership", "ObjectWriter"),
    "policy": policy({"Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::settings/none"}),
    "publicAccessBlock": xml("PublicAccessBlockConfiguration/IgnorePublicAcls", "true"),
    "replication": xml("ReplicationConfiguration", ""),
    "requestPayment": xml("RequestPaymentConfiguration/Payer", "BucketOwner"),
    "tagging": TAGS,
    "versioning": xml("VersioningConfiguration/Status", "Enabled"),
    "website": xml("WebsiteConfiguration/IndexDocument/Suffix", "index.html"),
}
# The settings that both stores can store and delete, so that a write's effect can be compared.
RESETTABLE = ("encryption", "lifecycle", "policy", "tagging")
# The response headers that describe a stored object.
ATTRIBUTES = (
    "cache-control",
    "content-length",
    "x-amz-meta-colour",
    "x-amz-object-lock-legal-hold",
    "x-amz-object-lock-mode",
    "x-amz-server-side-encryption",
    "x-amz-tagging-count",
)


@dataclass(frozen=True)
class Operation:
    """The request can have the placeholders of `prepare`."""

    name: str
    subject: Subject
    request: Request

    @property
    def writes(self) -> bool:
        return self.request.method not in ("GET", "HEAD")

    @property
    def setting(self) -> str:
        return next(iter(self.request.query), "")


MODEL = botocore.session.get_session().get_service_model("s3")


def operation(
    name: str,
    subject: Subject,
    query: dict[str, str] | None = None,
    headers: dict[str, str] | None = None,
    body: str = "",
) -> Operation:
    """The first word of `name` is the operation's name in botocore, which knows its method and path."""
    route = MODEL.operation_model(name.split()[0]).http
    path, _, selector = route["requestUri"].replace("{Bucket}", "{bucket}").replace("{Key+}", "{key}").partition("?")
    query = dict(parse_qsl(selector, keep_blank_values=True)) | (query or {})
    return Operation(name, subject, Request(route["method"], path, query, headers or {}, body))


def setting_operation(name: str) -> Operation:
    needs_id = "Id" in MODEL.operation_model(name).input_shape.required_members
    headers = {"x-amz-acl": "private"} if name == "PutBucketAcl" else {}
    plain = operation(name, "setting", {"id": "one"} if needs_id else {}, headers)
    body = DOCUMENTS.get(plain.setting, "") if plain.request.method == "PUT" else ""
    return replace(plain, request=replace(plain.request, body=body))


# The operations that applications use all the time.
EVERYDAY = [
    *(operation(name, "imported") for name in ("ListBuckets", "HeadBucket", "GetBucketLocation")),
    *(operation(name, "imported") for name in ("ListObjects", "ListObjectsV2", "ListObjectVersions")),
    *(operation(name, "imported") for name in ("ListMultipartUploads", "GetObject", "HeadObject")),
    operation("GetObjectTagging", "imported"),
    operation("GetObject of a missing key", "missing"),
    operation("HeadObject of a missing key", "missing"),
    operation("PutObject", "missing", body="new"),
    operation("CopyObject", "missing", headers=SOURCE),
    operation("DeleteObject", "object"),
    operation("DeleteObjects", "object", body=xml("Delete/Object/Key", "{key}")),
    operation("CreateMultipartUpload", "missing"),
    operation("UploadPart", "upload", PART, body="new"),
    operation("AbortMultipartUpload", "upload", {"uploadId": "{upload}"}),
    operation(
        "CompleteMultipartUpload",
        "upload",
        {"uploadId": "{upload}"},
        body=xml("CompleteMultipartUpload/Part", "<PartNumber>1</PartNumber><ETag>{etag}</ETag>"),
    ),
]
OCCASIONAL = [
    operation("CreateBucket", "no bucket"),
    operation("DeleteBucket", "bucket"),
    operation("PutObject over an object", "object", body="newer"),
    operation("DeleteObject of a missing key", "missing"),
    operation("GetObjectAttributes", "imported", headers={"x-amz-object-attributes": "ObjectSize"}),
    operation("GetObjectAcl", "imported"),
    operation("PutObjectAcl", "object", headers={"x-amz-acl": "private"}),
    operation("PutObjectTagging", "object", body=TAGS),
    operation("DeleteObjectTagging", "object"),
    operation("UploadPartCopy", "upload", PART, SOURCE),
    operation("ListParts", "upload", {"uploadId": "{upload}"}),
    operation("GetObject of a version", "version", VERSION),
    operation("DeleteObject of a version", "version", VERSION),
    operation("GetObjectRetention", "version"),
    operation("PutObjectRetention", "version", body=RETENTION),
    operation("GetObjectLegalHold", "version"),
    operation("PutObjectLegalHold", "version", body=xml("LegalHold/Status", "ON")),
    operation("RestoreObject", "object", body=xml("RestoreRequest/Days", "1")),
]
SETTINGS = [setting_operation(name) for name in sorted(set(SERVED) - {it.name for it in EVERYDAY + OCCASIONAL})]


def prepare(connection: Connection, operation: Operation, caller: str, number: int) -> dict[str, str]:
    """Creates the subject of a request as root. Returns the values of the request's placeholders."""

    def create(request: Request) -> Response:
        response = connection.send(request)
        assert response.status < 300, (connection.store.url, request, response)
        return response

    values = {"caller": caller, "bucket": "plain", "key": f"{caller}/{number}"}
    path = f"/plain/{values['key']}"
    match operation.subject:
        case "imported":
            values["key"] = f"{caller}/imported"
            values["bucket"] = "plain" if "{key}" in operation.request.path else "listed"
        case "object":
            create(Request("PUT", path, headers={"x-amz-tagging": "a=1&b=2"}, body="old"))
        case "version":
            created = create(Request("PUT", f"/locked/{values['key']}", body="old"))
            values |= {"bucket": "locked", "version": created.headers["x-amz-version-id"]}
        case "upload":
            values["upload"] = create(Request("POST", path, {"uploads": ""})).texts("UploadId")[0]
            if operation.name == "CompleteMultipartUpload":
                part = Request("PUT", path, PART | {"uploadId": values["upload"]}, body="new")
                values["etag"] = create(part).headers["etag"]
        case "setting":
            values["bucket"] = "locked" if operation.setting in ("object-lock", "versioning") else "settings"
            if operation.setting in RESETTABLE:
                method = "DELETE" if operation.request.method == "PUT" else "PUT"
                body = DOCUMENTS[operation.setting] if method == "PUT" else ""
                create(Request(method, "/settings", {operation.setting: ""}, body=body))
        case "no bucket" | "bucket":
            values["bucket"] = f"bucket-{number}"
            if operation.subject == "bucket":
                create(Request("PUT", f"/bucket-{number}"))
    return values


def content(operation: Operation, response: Response) -> str:
    """The part of a successful response that both stores must agree on."""
    if operation.name == "ListBuckets":
        return " ".join(name for name in response.texts("Name") if name in BUCKETS)
    if operation.name.startswith("ListObject") or operation.name == "GetObjectTagging":
        names = " ".join(response.texts("Key") + re.findall("<CommonPrefixes><Prefix>([^<]*)", response.body))
        return unquote_plus(names) if response.texts("EncodingType") == ["url"] else names
    if operation.name == "DeleteObjects":
        return " ".join(response.texts("Code"))
    return response.body if operation.name.split()[0] == "GetObject" else ""


def stored(connection: Connection, operation: Operation, values: dict[str, str]) -> str:
    """Describes the subject of a write afterwards."""
    bucket = f"/{values['bucket']}"
    if operation.subject in ("no bucket", "bucket"):
        return f"bucket {connection.send(Request('HEAD', bucket)).status}"
    if operation.subject == "setting":
        if operation.setting not in RESETTABLE:
            return ""
        return f"setting {connection.send(Request('GET', bucket, {operation.setting: ''})).status}"
    head = Request("HEAD", f"{bucket}/{values['key']}")
    if "upload" in values and operation.name != "CompleteMultipartUpload":
        parts = connection.send(Request("GET", head.path, {"uploadId": values["upload"]}))
        return " ".join([f"upload {parts.status}", *parts.texts("Size")])
    response = connection.send(head)
    facts = [f"object {response.status}"]
    if response.status == 200:
        facts += [f"{name}={response.headers[name]}" for name in ATTRIBUTES if response.headers.get(name)]
        facts += [f"anonymous {connection.send(head, 'anonymous').status}"]
    return " ".join(facts)
