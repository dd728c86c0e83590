"""Keys and request options for each kind of server-side encryption."""

import base64
import hashlib

ROOT_KEY = hashlib.sha256(b"root key").digest()
CUSTOMER_KEY = hashlib.sha256(b"customer key").digest()
SETTINGS = {"HOLDFAST_KMS_KEY": "main:" + base64.b64encode(ROOT_KEY).decode()}


def customer(key: bytes) -> dict[str, str]:
    encoded, md5 = (base64.b64encode(value).decode() for value in (key, hashlib.md5(key).digest()))
    return {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": encoded, "SSECustomerKeyMD5": md5}


SSE_C = customer(CUSTOMER_KEY)


MODES = {
    "plain": {},
    "s3": {"ServerSideEncryption": "AES256"},
    "kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "arn:aws:kms:main"},
    "customer": SSE_C,
}
