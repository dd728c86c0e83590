"""Events compared with those of a real MinIO that has the same settings and rules."""

import json

import pytest
from event_targets import Webhook, key_of, set_rule
from harness import run, shared, until
from minio_server import MC, MINIO, running_minio
from support.mc import mc_env

pytestmark = pytest.mark.skipif(not (MINIO and MC), reason="MinIO's server and client are not installed")

PUBLIC_URL = "http://localhost:1"


def variables(hook):
    url = hook.url.replace("//", "//user:p%40ss@")
    return {"MINIO_NOTIFY_WEBHOOK_ENABLE": "on", "MINIO_NOTIFY_WEBHOOK_ENDPOINT": url, "MINIO_SERVER_URL": PUBLIC_URL}


def flatten(value, path=""):
    if not isinstance(value, dict):
        return {path: value}
    return {name: leaf for key in value for name, leaf in flatten(value[key], f"{path}/{key}").items()}


def cause_events(s3, hook):
    s3.create_bucket(Bucket="photos", ObjectLockEnabledForBucket=True)
    events = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectAccessed:*"]
    set_rule(s3, "photos", "_:webhook", *events, prefix="users/*/in/", suffix="*.jp?")
    for ignored in ("users/in/a.jpg", "users/7/in/a.png"):
        s3.put_object(Bucket="photos", Key=ignored, Body=b"x")
    at = {"Bucket": "photos", "Key": "users/7/in/a.jpg"}
    headers = {"CacheControl": "no-cache", "ContentDisposition": "inline", "ContentLanguage": "en"}
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": "2099-01-01"}
    s3.put_object(**at, **headers, **lock, Body=b"hello", ObjectLockLegalHoldStatus="ON", ChecksumAlgorithm="CRC32")
    s3.get_object(**at, Range="bytes=1-2")["Body"].read()
    s3.head_object(**at)
    s3.put_object_tagging(**at, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    s3.delete_object(**at)
    until("the events should arrive", lambda: len(hook.seen()) >= 5, details=hook.seen)
    return flatten({f"{it['EventName']} {key_of(it)}": it["Records"][0] for it in hook.messages})


def test_wildcards_credentials_and_fields_are_minios(folder):
    with Webhook() as old_hook, running_minio(folder / "minio", **variables(old_hook)) as minio:
        expected = cause_events(minio.s3, old_hook)
        defaults = [minio.mc("admin", "config", "get", "old", f"notify_{kind}") for kind in ("kafka", "nats")]
    with Webhook() as hook, shared(1, 1, env=variables(hook)) as cluster:
        found = cause_events(cluster.s3(), hook)
        env = mc_env(cluster, folder)
        info = json.loads(run(MC, "--json", "admin", "info", "store", env=env).stdout)["info"]
        assert "p%40ss" not in run(MC, "admin", "config", "get", "store", "notify_webhook", env=env).stdout
        for line in defaults:
            run(MC, "admin", "config", "set", "store", *line.split(), env=env)
        assert [target["name"] for target in cluster.ask("events", "status")] == ["_:webhook"]
    assert hook.authorization == old_hook.authorization == "Basic dXNlcjpwQHNz"
    assert found.keys() == expected.keys()
    own = ("Id", "-id", "-id-2", "eventTime", "sequencer", "egion", "userAgent")
    assert {name: value for name, value in found.items() if value != expected[name] and not name.endswith(own)} == {}
    assert {value for name, value in found.items() if name.endswith("deployment-id")} == {info["deploymentID"]}
