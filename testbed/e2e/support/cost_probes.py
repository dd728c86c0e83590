"""The data of the growth test, and the requests whose work it counts."""

import itertools
import json
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Any

from botocore import xform_name
from botocore.exceptions import ClientError

from support.cost_table import HUB_SIZES, SIZES, served_operations, served_routes
from support.meter import MeteredNode

# The small size. Listings ask for fewer items, so that they return the same at both sizes.
SMALL = dict.fromkeys(SIZES + HUB_SIZES, 15) | {"objects": 40}
PAGE = 5
FOLDERS = 4

ONE_USER = {"secret_key": "a-long-password", "policies": ["readwrite"], "groups": []}
STATEMENT = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/secret"}
TAGS = {"Tagging": {"TagSet": [{"Key": "a", "Value": "b"}]}}
RULE = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 30_000}}
DEFAULT_ENCRYPTION = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}

# The arguments of S3 operations, other than `Bucket`, `Key` and `Id`.
S3_ARGUMENTS: dict[str, dict[str, Any]] = {
    "CopyObject": {"CopySource": "data/object-0"},
    "DeleteObjects": {"Delete": {"Objects": [{"Key": "key"}]}},
    "GetObjectAttributes": {"ObjectAttributes": ["ETag"]},
    "ListBuckets": {"MaxBuckets": PAGE},
    "ListObjects": {"MaxKeys": PAGE},
    "ListObjectsV2": {"MaxKeys": PAGE},
    "ListObjectVersions": {"MaxKeys": PAGE},
    "PutBucketAcl": {"ACL": "private"},
    "PutBucketCors": {"CORSConfiguration": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}},
    "PutBucketEncryption": {"ServerSideEncryptionConfiguration": {"Rules": [DEFAULT_ENCRYPTION]}},
    "PutBucketLifecycleConfiguration": {"LifecycleConfiguration": {"Rules": [RULE]}},
    "PutBucketLogging": {"BucketLoggingStatus": {}},
    "PutBucketNotificationConfiguration": {"NotificationConfiguration": {}},
    "PutBucketOwnershipControls": {"OwnershipControls": {"Rules": [{"ObjectOwnership": "ObjectWriter"}]}},
    "PutBucketPolicy": {"Policy": json.dumps({"Version": "2012-10-17", "Statement": [STATEMENT]})},
    "PutBucketRequestPayment": {"RequestPaymentConfiguration": {"Payer": "BucketOwner"}},
    "PutBucketTagging": TAGS,
    "PutBucketVersioning": {"VersioningConfiguration": {"Status": "Enabled"}},
    "PutBucketWebsite": {"WebsiteConfiguration": {"IndexDocument": {"Suffix": "index.html"}}},
    "PutObject": {"Body": b"data"},
    "PutObjectAcl": {"ACL": "private"},
    "PutObjectLegalHold": {"LegalHold": {"Status": "OFF"}},
    "PutObjectLockConfiguration": {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}},
    "PutObjectRetention": {"Retention": {"Mode": "GOVERNANCE", "RetainUntilDate": "2100-01-01"}},
    "PutObjectTagging": TAGS,
    "PutPublicAccessBlock": {"PublicAccessBlockConfiguration": {"BlockPublicAcls": False}},
}

# Routes with GET that are not sent. They show the recent past or a job, need another server, or derive a key
# from a password.
UNSENT_ROUTES = {
    *("requests", "trace", "log", "nodes/machine", "nodes/log", "nodes/requests"),
    *("jobs/show", "kms/rewrap-bucket", "replication/verify"),
    *("events/losses", "replication/losses", "site/losses", "replication/mrf", "cache/keys"),
    *("hub/uses", "hub/repositories", "tier/recall", "tier/*"),
    *("replication-metrics", "replication-reset-status", "pools/status", "rebalance/status"),
    *("config", "get-config-kv", "idp-config/*", "list-config-history-kv", "list-users"),
    *("info-service-account", "info-access-key", "temporary-account-info", "list-service-accounts"),
    *("list-access-keys-bulk", "idp/ldap/list-access-keys", "idp/ldap/list-access-keys-bulk"),
    *("idp/openid/list-access-keys-bulk", "idp/builtin/policy-entities", "idp/ldap/policy-entities"),
}


@dataclass(frozen=True)
class Probe:
    """Counts the work of one operation, route or worker."""

    kind: str
    name: str
    count: Callable[[], Counter[str]]
    variant: str = ""


class GrowingStore:
    """The bucket `history` has the versions, and `data` the objects, folders and uploads."""

    def __init__(self, node: MeteredNode) -> None:
        self.node = node
        self.s3 = node.s3
        self.sizes: Counter[str] = Counter()
        self.numbers = itertools.count()
        self.s3.create_bucket(Bucket="data")
        self.s3.create_bucket(Bucket="history", ObjectLockEnabledForBucket=True)
        self.open_upload = self.start_upload("open")

    def grow(self, size: str, count: int) -> None:
        with ThreadPoolExecutor(1 if size == "users" else 8) as pool:
            list(pool.map(partial(self.add, size), range(self.sizes[size], count)))
        self.sizes[size] = count

    def add(self, size: str, number: int) -> None:
        match size:
            case "objects":
                self.s3.put_object(Bucket="data", Key=f"object-{number}", Body=b"data")
            case "folder keys":
                for folder in range(FOLDERS):
                    self.s3.put_object(Bucket="data", Key=f"folders/{folder}/{number}", Body=b"data")
            case "versions":
                self.s3.put_object(Bucket="history", Key="key", Body=b"data")
            case "parts":
                self.s3.upload_part(**self.open_upload, PartNumber=number + 1, Body=b"data")
            case "finished uploads":
                self.s3.complete_multipart_upload(**self.upload_with_part())
            case "buckets":
                self.s3.create_bucket(Bucket=f"bucket-{number}")
            case "users":
                self.change_users("add-user", user=f"user-{number}", **ONE_USER)

    def start_upload(self, key: str) -> dict[str, Any]:
        names = {"Bucket": "data", "Key": key}
        return names | {"UploadId": self.s3.create_multipart_upload(**names)["UploadId"]}

    def upload_with_part(self) -> dict[str, Any]:
        upload = self.start_upload("uploaded")
        etag = self.s3.upload_part(**upload, PartNumber=1, Body=b"data")["ETag"]
        return upload | {"MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": etag}]}}

    def change_users(self, command: str, **fields: object) -> None:
        self.node.admin("POST", "/minio/admin/holdfast/v1/users", {command: fields})

    def count_s3(self, operation: str, **arguments: Any) -> Counter[str]:
        def call() -> None:
            try:
                response = getattr(self.s3, xform_name(operation))(**arguments)
                if "Body" in response:
                    response["Body"].read()
            except ClientError as error:
                # A setting may be absent.
                code = error.response["Error"]["Code"]
                if not code.endswith(("Configuration", "NotFoundError", "TagSet", "Policy")):
                    raise

        return self.node.count(call)

    def s3_probes(self) -> Iterator[Probe]:
        special = self.special_s3_probes()
        yield from (Probe("S3", name, count) for name, count in special.items())
        # Each setting is written, read and deleted in that order. Replication and tiers need another server.
        for operation in sorted(
            served_operations() - {*special, "PutBucketReplication", "RestoreObject"}, reverse=True
        ):
            needs_versions = any(word in operation for word in ("Lock", "Retention", "LegalHold", "Versioning"))
            is_for_keys = "Object" in operation
            for bucket in ["history"] if needs_versions else ["data", "history"] if is_for_keys else ["data"]:
                yield Probe("S3", operation, partial(self.count_simple, operation, bucket), bucket)
        folders = {"Bucket": "data", "Prefix": "folders/", "Delimiter": "/"}
        for operation in ("ListObjects", "ListObjectsV2", "ListObjectVersions"):
            yield Probe("S3", operation, partial(self.count_s3, operation, **folders), "folders")

    def count_simple(self, operation: str, bucket: str) -> Counter[str]:
        required = self.s3.meta.service_model.operation_model(operation).input_shape.required_members
        names = {name: value for name, value in (("Bucket", bucket), ("Key", "key"), ("Id", "id")) if name in required}
        counts = self.count_s3(operation, **names, **S3_ARGUMENTS.get(operation, {}))
        if operation in ("DeleteObject", "DeleteObjects"):
            self.s3.put_object(Bucket=bucket, Key="key", Body=b"data")
        return counts

    def special_s3_probes(self) -> dict[str, Callable[[], Counter[str]]]:
        """The operations that need an upload, or that create or delete what the test varies."""
        self.s3.put_object(Bucket="data", Key="key", Body=b"data")

        def on_bucket(operation: str) -> Counter[str]:
            counts = {it: self.count_s3(it, Bucket="brief") for it in ("CreateBucket", "DeleteBucket")}
            return counts[operation]

        def create_upload() -> Counter[str]:
            upload: dict[str, Any] = {}
            counts = self.node.count(lambda: upload.update(self.start_upload("uploaded")))
            self.s3.abort_multipart_upload(**upload)
            return counts

        part = self.open_upload | {"PartNumber": 1}
        return {
            "CreateBucket": partial(on_bucket, "CreateBucket"),
            "DeleteBucket": partial(on_bucket, "DeleteBucket"),
            "CreateMultipartUpload": create_upload,
            "UploadPart": partial(self.count_s3, "UploadPart", **part, Body=b"data"),
            "UploadPartCopy": partial(self.count_s3, "UploadPartCopy", **part, CopySource="data/object-0"),
            "ListParts": partial(self.count_s3, "ListParts", **self.open_upload, MaxParts=PAGE),
            "CompleteMultipartUpload": lambda: self.count_s3("CompleteMultipartUpload", **self.upload_with_part()),
            "AbortMultipartUpload": lambda: self.count_s3("AbortMultipartUpload", **self.start_upload("uploaded")),
        }

    def count_admin(self, method: str, path: str, body: object = None, **query: object) -> Counter[str]:
        return self.node.count(lambda: self.node.admin(method, path, body, **query))

    def admin_probes(self) -> Iterator[Probe]:
        drive = json.loads(self.node.admin("GET", "/_admin/v1/drives"))[0]["drive"]
        self.change_users("add-members", group="team", users=["user-0"])
        self.node.admin("POST", "/_admin/v1/kms/create", name="spare")
        queries: dict[str, dict[str, object]] = {
            "object": {"bucket": "history", "key": "key"},
            "repairs": {"node": self.node.url},
            "set/losses": {"set": 0, "scope": "needing", "drives": drive},
            "kms/losses": {"name": "spare"},
            "kms/usage": {"name": "spare", "bucket": "data"},
            "user-info": {"accessKey": "user-0"},
            "group": {"group": "team"},
            "info-canned-policy": {"name": "readwrite"},
            "accesskeys": {"user": "user-0"},
        }
        with_bucket = ("leading-slash", "import/versions", "replication/writers", "own-prefixes", "get-bucket-quota")
        queries |= {path: {"bucket": "data"} for path in (*with_bucket, "usage", "list-remote-targets")}
        with_conditions = ("nodes", "problems")
        for method, prefix, path in sorted(served_routes()):
            if method == "GET" and path not in UNSENT_ROUTES and path not in with_conditions:
                count = partial(self.count_admin, method, prefix + path, None, **queries.get(path, {}))
                yield Probe("Admin", f"GET {path}", count, prefix)
        for path in with_conditions:
            yield Probe("Admin", f"GET {path}", partial(self.count_conditions, path))
        yield from self.changing_admin_probes()

    def count_conditions(self, path: str) -> Counter[str]:
        """The node reuses its count of abandoned uploads for 20 times as long as the count took."""
        began = time.monotonic()
        counts = self.count_admin("GET", f"/_admin/v1/{path}")
        time.sleep(21 * (time.monotonic() - began))
        return counts

    def changing_admin_probes(self) -> Iterator[Probe]:
        def add_user() -> None:
            self.change_users("add-user", user=f"new-{next(self.numbers)}", **ONE_USER)

        # A change that takes access away waits for seconds, so none is sent.
        yield Probe("Admin", "POST users", partial(self.node.count, add_user))
        queries: dict[str, dict[str, object]] = {
            "quota": {"bucket": "data", "bytes": 0},
            "heal/rate": {"bytes": 0},
            "scrub/pause": {},
            "pool/rate": {"bytes": 0},
            "jobs/pace": {"kind": "heal", "percent": 100},
        }
        for path, query in queries.items():
            yield Probe("Admin", f"POST {path}", partial(self.count_admin, "POST", f"/_admin/v1/{path}", None, **query))
