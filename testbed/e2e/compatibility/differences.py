"""The one table of the requests that Holdfast treats differently from MinIO, with the reason for each.

A difference that has none of these reasons is a bug, and is fixed instead of listed.
"""

import re
from dataclasses import dataclass
from enum import Enum

from compatibility.cases import Case, Outcome


class Reason(Enum):
    DATA = "MinIO's behaviour would lose data"
    ACCESS = "MinIO's behaviour would weaken access control"
    ENCRYPTION = "MinIO's behaviour would weaken encryption"
    AWS = "AWS's clients need AWS's behaviour"


@dataclass(frozen=True)
class Difference:
    """`topic` is a row of "Differences from MinIO" in docs/minio.md.

    The patterns are matched with the beginning of a case's text and of each store's outcome. A row without
    patterns is about requests that the test does not generate.
    """

    topic: str
    reason: Reason
    explanation: str
    case: str | None = None
    minio: str = ""
    holdfast: str = ""

    def covers(self, case: Case, minio: Outcome, holdfast: Outcome) -> bool:
        pairs = [(self.case, case), (self.minio, minio), (self.holdfast, holdfast)]
        return all(pattern is not None and re.match(pattern, str(it)) for pattern, it in pairs)


UNKNOWN = "Unknown parameters and `x-amz-*` headers of writes"
CONDITIONS = "Conditions, expected owners, ACLs and encryption headers"
ERRORS = "Status and error codes"
FORWARDING = "Forwarded addresses and schemes"
POLICIES = "Policies"
SIGNATURES = "Signatures"
# The operations on bucket settings that MinIO does not have, or only pretends to have.
AWS_ONLY = (
    r"\w+(Analytics|Cors|IntelligentTiering|Inventory|Metrics|OwnershipControls|PublicAccessBlock)"
    r"|PutBucket(Logging|RequestPayment|Website)|DeleteBucketWebsite"
)

DIFFERENCES = [
    Difference(
        UNKNOWN,
        Reason.DATA,
        "A write that names a version or part would replace or delete the current object instead.",
        case=r"(?!Get|Head|List).* with \?(versionId|partNumber)=",
        holdfast="400 InvalidArgument|501",
    ),
    Difference(
        UNKNOWN,
        Reason.DATA,
        "A word without a value, or a subresource in another letter case, may name another operation.",
        case=r".* with \?(cache-buster=1 \(empty|response-content-type=.* \(other case)",
        holdfast="501|404 NoSuchBucket",
    ),
    Difference(
        UNKNOWN,
        Reason.DATA,
        "A delete of a bucket with a prefix, or a copy with a range, would affect more than the client means.",
        case=r"Delete(Bucket\w*|PublicAccessBlock) .* with \?prefix=|CopyObject .* with x-amz-copy-source-range",
        holdfast="400 InvalidArgument|501",
    ),
    Difference(
        UNKNOWN,
        Reason.DATA,
        "The client believes that a size or digest has been checked, although it is wrong or cannot be compared.",
        case=r"(Copy|UploadPartCopy).* with the file's CRC32|(Put|Copy|Create).* with x-amz-mp-object-size"
        r"|Complete.* with (the file's MD5|a COMPOSITE CRC32)",
        holdfast="400",
    ),
    Difference(
        UNKNOWN,
        Reason.DATA,
        "An append that has lost its offset would replace the object.",
        case=r"PutObject .* with an empty x-amz-write-offset-bytes",
        holdfast="501",
    ),
    Difference(
        "A bucket subresource on an object, as in `a.jpg?policy`",
        Reason.DATA,
        "A request for a bucket's setting would replace or delete an object.",
        case=r".* with \?policy",
        holdfast="400",
    ),
    Difference(
        CONDITIONS,
        Reason.DATA,
        "A write would take effect although its condition is false, or is not evaluated.",
        case=r"(?!Get|Head|List).* with if-",
        holdfast="404 NoSuchKey|412|501",
    ),
    Difference(
        CONDITIONS,
        Reason.ACCESS,
        "The client asks to use the bucket only if a certain account owns it.",
        case=r".* with x-amz-expected-bucket-owner: \d+ \((usual|other case)",
        holdfast="403|200; AccessDenied",
    ),
    Difference(
        CONDITIONS,
        Reason.ENCRYPTION,
        "The client believes that a key protects an upload or a source that does not have that key.",
        case=r"(UploadPart|CompleteMultipartUpload|CopyObject|ListParts).* with (SSE-C|an empty .*-customer-)",
        holdfast="400",
    ),
    Difference(
        CONDITIONS,
        Reason.ACCESS,
        "A misspelled ACL would look as if it had been applied.",
        case=r"(Put|Copy|Create|Upload|Complete).* with x-amz-acl: .* \(other case",
        holdfast="400 InvalidArgument",
    ),
    Difference(
        CONDITIONS,
        Reason.AWS,
        "ACLs take effect in a bucket that root creates, and a canned ACL cannot be combined with grants.",
        case=r"(CreateBucket|Put(Bucket|Object)Acl) .* with x-amz-(acl: public|grant|object-ownership)",
        holdfast="400|403",
    ),
    Difference(
        POLICIES,
        Reason.DATA,
        "The permission to add a delete marker would be enough to destroy a version.",
        case=r"DeleteObject (of a version by app|.*by app with \?versionId=null \(usual)",
        holdfast="403",
    ),
    Difference(
        POLICIES,
        Reason.ACCESS,
        "A permission for `BUCKET/*` would allow changing the bucket.",
        case="PutObjectLockConfiguration by objects",
        holdfast="403",
    ),
    Difference(
        "Anonymous GET with `response-*` parameters",
        Reason.ACCESS,
        "Anyone could have a public object served as HTML from the store's origin.",
        case=r"(Get|Head|ListParts).* by anonymous.* with \?response-",
        holdfast="400",
    ),
    Difference(
        "Bucket settings that MinIO lacks",
        Reason.AWS,
        "Tools such as Terraform read and set them. They need a permission like any other setting.",
        case=rf"({AWS_ONLY}|GetBucketWebsite)\w* by (root|readwrite) ",
    ),
    Difference(
        "Bucket settings that MinIO lacks",
        Reason.ACCESS,
        "Callers without that permission are refused.",
        case=AWS_ONLY,
        holdfast="403",
    ),
    Difference(
        ERRORS,
        Reason.AWS,
        "A user who may list the bucket learns that a key is missing, which a listing shows too.",
        case=r"(Get|Head)Object of a missing key by lister",
        minio="40[03]",
        holdfast="404",
    ),
    Difference(
        ERRORS,
        Reason.AWS,
        "A user who can see no bucket gets an empty list, so that a client can go on to create the first one.",
        case="ListBuckets",
        minio="403",
        holdfast="200$",
    ),
    Difference(
        ERRORS,
        Reason.AWS,
        "ListBuckets filters by `prefix`.",
        case=r"ListBuckets .* with \?prefix=dir/ \(usual",
        holdfast="200$",
    ),
    Difference(
        ERRORS,
        Reason.AWS,
        "An object without a lock has the status 404.",
        case="GetObject(Retention|LegalHold)",
        minio="400 NoSuchObjectLockConfiguration",
        holdfast="404 NoSuchObjectLockConfiguration",
    ),
    Difference(
        ERRORS,
        Reason.AWS,
        "Deleting replication rules that do not exist succeeds.",
        case="DeleteBucketReplication",
        minio="404 XMinio",
        holdfast="204",
    ),
    Difference(
        ERRORS,
        Reason.AWS,
        "Lock and encryption headers are ignored where they have no effect, and so is an empty lock or range.",
        case=r"Complete.* with (retention|x-amz-object-lock|x-amz-bypass)"
        r"|(?!(Get|Head|Put|Copy)Object |Create|Upload).* with SSE-C"
        r"|UploadPart.* with x-amz-server-side-encryption:"
        r"|.* with (retention|x-amz-object-lock|x-amz-copy-source-range).* \(empty"
        r"|.* with an empty (x-amz-object-lock|x-amz-copy-source-range)",
        minio="400|501",
    ),
    Difference(
        ERRORS,
        Reason.AWS,
        "A request without a body has no `Content-MD5` to check.",
        case=r"(Abort|Copy|Create|List|UploadPartCopy).* with the file's MD5 \(empty",
        minio="400 InvalidDigest",
    ),
    Difference(
        ERRORS,
        Reason.AWS,
        "GetObjectAttributes takes no conditions, and requests for an object's tags take no `x-amz-tagging`.",
        case="GetObjectAttributes .* with if-|(Put|Delete)ObjectTagging .* with x-amz-tagging:",
        minio="304|412|403 SignatureDoesNotMatch",
    ),
    Difference(
        ERRORS,
        Reason.AWS,
        "Both stores refuse an invalid request or a caller without permission, and Holdfast has AWS's code.",
        case="",
        minio="40[03]",
        holdfast="40[03]",
    ),
    Difference(
        ERRORS,
        Reason.ACCESS,
        "A caller without permission would learn whether a version exists.",
        case=r"PutObjectRetention .* with \?versionId=",
        minio="404 NoSuchVersion",
        holdfast="403",
    ),
    Difference(
        FORWARDING,
        Reason.ENCRYPTION,
        "The client's key has crossed the network without TLS, although the proxy uses TLS to the store.",
        case=r".* with SSE-C .* through nginx without TLS",
        holdfast="400",
    ),
    Difference(
        SIGNATURES,
        Reason.ACCESS,
        "Version 2 does not sign the prefix, so the holder of a URL could list everything.",
        case=r"List(Buckets|Object|MultipartUploads).* in a Version 2 URL",
        holdfast="400 InvalidRequest",
    ),
    Difference(
        SIGNATURES,
        Reason.ACCESS,
        "The holder of a URL that does not sign its body could delete any object, or store any setting or lock.",
        case=r"(DeleteObjects|PutBucket|PutObject(LegalHold|LockConfiguration|Retention)).* in a Version 4 URL",
        holdfast="403 AccessDenied",
    ),
    Difference(
        ERRORS,
        Reason.AWS,
        "MinIO cannot read a Version 2 URL with a parameter that has no value, such as boto3's `?uploads`.",
        case=r"(?!List(Buckets|Object|MultipartUploads)).* in a Version 2 URL",
        minio="(400|200;) AuthorizationQueryParametersError|400$",
    ),
    Difference(
        FORWARDING,
        Reason.ACCESS,
        "An outside client could name an internal address in `X-Forwarded-For`.",
    ),
    Difference(
        CONDITIONS,
        Reason.ACCESS,
        "A grant to another user would look as if it had been applied.",
    ),
    Difference(
        POLICIES,
        Reason.ACCESS,
        "The permission to upload would be enough to put a legal hold on an object.",
    ),
    Difference(
        POLICIES,
        Reason.ACCESS,
        "A header that has no effect on a request, such as encryption on a delete, would satisfy a condition.",
    ),
    Difference(
        "New bucket policies",
        Reason.AWS,
        "A bucket policy can name users.",
    ),
    Difference(
        "A key's leading slash",
        Reason.DATA,
        "`/a` and `a` would overwrite each other.",
    ),
    Difference(
        SIGNATURES,
        Reason.ACCESS,
        "The holder of a presigned URL could change its operation.",
    ),
    Difference(
        "Default CORS rules",
        Reason.ACCESS,
        "Any web page could send requests with a browser's credentials.",
    ),
    Difference(
        "The keys `a` and `a/b` together",
        Reason.DATA,
        "A backup that lists the bucket would miss `a/b`.",
    ),
    Difference(
        "Repeated deletes",
        Reason.AWS,
        "Each delete returns the ID of a new delete marker.",
    ),
    Difference(
        "Abandoned multipart uploads",
        Reason.DATA,
        "An upload that takes more than a day would lose its parts.",
    ),
]

# The rows of the manual that are about running the store, and not about S3 requests.
OPERATIONAL_TOPICS = {
    "Audit log",
    "Bucket replication",
    "Configuration",
    "External key management",
    "Helm chart",
    "MinIO's metrics",
    "Notification targets",
    "Parity",
    "Root credentials",
    "Site replication",
    "`mc` in the image",
}


def explain(case: Case, minio: Outcome, holdfast: Outcome) -> Difference | None:
    """The first row that covers a difference. No row covers a write that gets past MinIO's denial, or a failed write
    that changes something."""
    if case.operation.writes and minio.result == "403 AccessDenied" and holdfast.is_success:
        return None
    if not (minio.is_success or holdfast.is_success) and minio.stored != holdfast.stored:
        return None
    return next((row for row in DIFFERENCES if row.covers(case, minio, holdfast)), None)
