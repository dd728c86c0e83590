"""Writes the data set of a release, which `test_release_data.py` opens with every later build.

    HOLDFAST_BIN=target/release python testbed/e2e/write_release_data.py

The set is a node that was restarted, written to again and then killed, so its drives have both an index and a log to
replay. When a release stores a new kind of thing, add it here."""

import argparse
import hashlib
import json
import tempfile
from pathlib import Path
from typing import Any

from harness import BIN, Cluster, run
from support import model_hub
from support.release_data import DIRECTORY, ROOT_KEYS, Record, S3Reader, compare, pack, pattern, serving
from support.replication import create_versioned

DRIVES = [f"drive{number}" for number in range(1, 5)]
SIZES = (0, 1, 5_000, 200_000, 1_200_000)
PART_BYTES = 5 << 20
MODEL = {"config.json": b"{}", "weights.bin": pattern("weights", 200_000)}
PUBLIC = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::settings/public"}
READ = {"actions": ["s3:GetObject"], "resources": ["arn:aws:s3:::settings/team"]}
PROVISIONED = {
    "buckets": [
        {
            "name": "settings",
            "policy": {"Version": "2012-10-17", "Statement": [PUBLIC]},
            "quota": "1GiB",
            "cors": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["https://app.example"]}]},
            "tagging": {"TagSet": [{"Key": "team", "Value": "vision"}]},
            "lifecycle": {"Rules": [{"Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 3}}]},
            "website": {"IndexDocument": {"Suffix": "index.html"}},
        },
        {"name": "locked", "objectlocking": True},
    ],
    "policies": [{"name": "team", "statements": [READ]}],
    "users": [
        {"accessKey": "member", "secretKey": "member-secret"},
        {"accessKey": "writer", "secretKey": "writer-secret", "policy": "readwrite"},
        {"accessKey": "disabled", "secretKey": "disabled-secret", "policy": "readwrite", "enabled": False},
    ],
    "groups": [{"name": "team", "members": ["member"], "policy": "team"}],
    "svcaccts": [{"accessKey": "key", "secretKey": "key-secret", "user": "writer", "policy": {"statements": [READ]}}],
}
PRIVATE_KEYS = ("public", "team", "private")
SETTINGS = ("policy", "cors", "tagging", "lifecycle_configuration", "website")


def write_objects(s3: Any, bucket: str) -> None:
    s3.create_bucket(Bucket=bucket)
    for size in SIZES:
        options = {"Metadata": {"size": str(size)}, "CacheControl": "max-age=1", "Tagging": "stage=one"}
        s3.put_object(Bucket=bucket, Key=f"plain/{size}", Body=pattern(bucket, size), **options)
        s3.put_object(Bucket=bucket, Key=f"encrypted/{size}", Body=bytes(size // 50), ServerSideEncryption="AES256")
    s3.copy_object(Bucket=bucket, Key="a copy/é", CopySource=f"{bucket}/plain/{SIZES[-1]}")
    s3.delete_object(Bucket=bucket, Key="plain/1")


def begin_upload(s3: Any, key: str, *sizes: int) -> dict[str, Any]:
    upload = s3.create_multipart_upload(Bucket="early", Key=key)["UploadId"]
    parts = []
    for number, size in enumerate(sizes, 1):
        seed = f"{key}{number}"
        sent = s3.upload_part(Bucket="early", Key=key, UploadId=upload, PartNumber=number, Body=pattern(seed, size))
        parts.append({"number": number, "etag": sent["ETag"], "seed": seed, "size": size})
    return {"bucket": "early", "key": key, "id": upload, "parts": parts}


def write_features(cluster: Cluster) -> None:
    s3 = cluster.s3()
    file = cluster.dir / "provision.json"
    file.write_text(json.dumps(PROVISIONED))
    cluster.adminctl("apply", file)
    for key in PRIVATE_KEYS:
        s3.put_object(Bucket="settings", Key=key, Body=key)
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": "2090-01-01T00:00:00Z"}
    s3.put_object(Bucket="locked", Key="key", Body=b"locked", ObjectLockLegalHoldStatus="ON", **lock)
    create_versioned(s3, "versions")
    for key in ("kept", "kept", "deleted"):
        s3.put_object(Bucket="versions", Key=key, Body=key)
    s3.delete_object(Bucket="versions", Key="deleted")
    upload = begin_upload(s3, "parts", PART_BYTES, 1000)
    parts = [{"PartNumber": part["number"], "ETag": part["etag"]} for part in upload["parts"]]
    s3.complete_multipart_upload(Bucket="early", Key="parts", UploadId=upload["id"], MultipartUpload={"Parts": parts})
    cluster.adminctl("hub", "push", model_hub.write_files(cluster.dir / "model", MODEL), "acme/net")


def record_calls(reader: S3Reader) -> list[dict[str, Any]]:
    root = list(ROOT_KEYS)
    calls: list[tuple[list[str] | None, str, dict[str, str]]] = [
        *((root, f"get_bucket_{setting}", {"Bucket": "settings"}) for setting in SETTINGS),
        (root, "get_public_access_block", {"Bucket": "settings"}),
        (root, "get_object_tagging", {"Bucket": "early", "Key": "plain/0"}),
        (root, "get_object_retention", {"Bucket": "locked", "Key": "key"}),
        (root, "get_object_legal_hold", {"Bucket": "locked", "Key": "key"}),
        (root, "list_object_versions", {"Bucket": "versions"}),
    ]
    for version in reader.root.list_object_versions(Bucket="versions")["Versions"]:
        address = {"Bucket": "versions", "Key": version["Key"], "VersionId": version["VersionId"]}
        calls.append((root, "get_object", address))
    for keys in [None, *([name, f"{name}-secret"] for name in ("member", "writer", "disabled", "key"))]:
        calls += [(keys, "get_object", {"Bucket": "settings", "Key": key}) for key in PRIVATE_KEYS]
    return [
        {"keys": keys, "call": call, "args": args, "answer": reader.call(keys, call, args)}
        for keys, call, args in calls
    ]


def write_set(directory: Path) -> Record:
    record: Record = {"nodes": [DRIVES], "env": model_hub.SETTINGS | {"HOLDFAST_WEBSITE_DOMAIN": "sites.test"}}
    for drive in DRIVES:
        (directory / drive).mkdir()
    with serving(directory, record) as cluster:
        write_objects(cluster.s3(), "early")
        write_features(cluster)
        cluster.daemons[1].stop()
    with serving(directory, record) as cluster:
        write_objects(cluster.s3(), "late")
        reader = S3Reader(cluster.endpoints[0])
        record["uploads"] = [begin_upload(cluster.s3(), "unfinished", 300_000)]
        # The hub records each use in its bucket, so only its files are compared.
        record["buckets"] = {name: objects for name, objects in reader.buckets().items() if name != "hub"}
        record["calls"] = record_calls(reader)
        record["hub"] = {f"acme/net/resolve/main/{it}": hashlib.sha256(MODEL[it]).hexdigest() for it in MODEL}
        unread = [key for objects in record["buckets"].values() for key in objects if "error" in objects[key]]
        assert (unread, compare(cluster, record)) == ([], [])
    return record


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--into", type=Path, default=DIRECTORY, help="the directory of all releases' sets")
    version = run(BIN / "holdfastd", "--version").stdout.split()[1]
    target = parser.parse_args().into / version
    if target.exists():
        raise SystemExit(f"{target} exists, and a release's data is never replaced; set the new version first")
    with tempfile.TemporaryDirectory(prefix="holdfast-data-") as name:
        record = write_set(Path(name))
        target.mkdir(parents=True)
        pack(Path(name), DRIVES, target / "node.tar.xz")
    (target / "node.json").write_text(json.dumps(record, indent=1, sort_keys=True) + "\n")
    print(f"wrote {target}")


if __name__ == "__main__":
    main()
