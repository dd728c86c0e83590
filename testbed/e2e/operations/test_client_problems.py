"""`adminctl status` reports what clients feel: refusals that last, and a node that slows down all others."""

import contextlib
import json
import os
import re
import signal
import threading
import time

import pytest
from botocore import UNSIGNED
from botocore.exceptions import ClientError
from harness import Daemon, client, shared, until, wait_ready
from support.mounted_node import ENV
from support.mounted_node import node as node
from support.slow_clients import slow_uploads


def error_of(call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]
    return {}


def create_expiring_key(adminctl):
    key = json.loads(adminctl("--json", "accesskey", "create", "--expires", "3s"))
    return key["access_key"], key["secret_key"]


def test_a_full_quota_and_an_expired_key_are_problems_that_only_their_own_clients_raise(node):
    node.serve("1...1")
    endpoint = f"http://127.0.0.1:{node.port}"
    for bucket in ("photos", "public"):
        node.s3.create_bucket(Bucket=bucket)
        node.adminctl("bucket", "quota", "set", bucket, "1KiB")
    anyone = {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::public/*"}
    node.s3.put_bucket_policy(Bucket="public", Policy=json.dumps({"Version": "2012-10-17", "Statement": [anyone]}))
    used, guessed = create_expiring_key(node.adminctl), create_expiring_key(node.adminctl)
    application, guesser = client(endpoint, *used), client(endpoint, guessed[0], "a wrong secret key")
    anonymous = client(endpoint, "", "", signature_version=UNSIGNED)
    until("the key should expire", lambda: "has expired" in error_of(application.list_buckets).get("Message", ""))
    assert error_of(application.list_buckets)["Code"] == "InvalidAccessKeyId"

    def status_after_refusals():
        assert error_of(guesser.list_buckets)["Code"] in ("InvalidAccessKeyId", "SignatureDoesNotMatch")
        assert "expired" not in error_of(guesser.list_buckets)["Message"]
        for s3, bucket in ((anonymous, "public"), (node.s3, "photos")):
            refusal = error_of(s3.put_object, Bucket=bucket, Key="key", Body=bytes(2000))
            assert refusal["Code"] == "XMinioAdminBucketQuotaExceeded", refusal
        error_of(application.list_buckets)
        time.sleep(2)
        status = node.adminctl("status")
        return "[quota-full]" in status and "[access-key-expired]" in status and status

    status = until("status should name the bucket and the key", status_after_refusals)
    assert "`adminctl bucket quota set photos SIZE`" in status and f"`adminctl accesskey remove {used[0]}`" in status
    assert "public" not in status and guessed[0] not in status, status


@pytest.mark.long("CI has the refusals for a quota and an expired key")
@pytest.mark.parametrize(
    ("before", "env", "uploads", "advice"),
    [
        (["prlimit", "--nofile=1024:1024"], {}, 270, "raise its limit of 1024 open files"),
        ([], {"HOLDFAST_REQUESTS": "2"}, 40, "HOLDFAST_MEMORY"),
    ],
    ids=["connections", "memory"],
)
def test_a_node_at_a_limit_is_a_problem_until_its_load_ends(node, before, env, uploads, advice):
    address = ("--address", f"127.0.0.1:{node.port}")
    node.daemon = Daemon(node.dir, "server", *address, node.path(1), env=ENV | env, before=before)
    wait_ready(node.daemon, node.port)
    node.s3.create_bucket(Bucket="bkt")
    with contextlib.ExitStack() as load:
        for _ in range(12):
            load.enter_context(slow_uploads(node.s3, uploads, 100_000, 1, step=100))
            uploads = 20 if env else 2
            time.sleep(2)
    status = until("the node should reply again", lambda: node.adminctl("status", check=False))
    assert re.search(rf"\[node-overloaded\].*{advice}", status), status
    until("the problem should end", lambda: "node-overloaded" not in node.adminctl("status"), 90)


@contextlib.contextmanager
def throttled(pid):
    """Lets a process run for a tenth of the time, as a CPU limit does."""
    done = threading.Event()

    def throttle():
        while not done.wait(0.02):
            os.kill(pid, signal.SIGSTOP)
            time.sleep(0.18)
            os.kill(pid, signal.SIGCONT)

    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def failures(cluster):
    return [it for it in cluster.ask("status", "problems") if it["severity"] != "risk"]


@pytest.mark.long("CI compares reply times as plain values")
def test_a_node_without_enough_cpu_is_named_until_it_has_enough():
    with shared(4, 1) as cluster:

        def slow():
            time.sleep(5)
            return [it["parts"]["nodes"] for it in failures(cluster) if it["code"] == "node-slow"]

        with throttled(cluster.facts["nodes"][2]["pid"]):
            assert until("the node should be named", slow, 240) == [[cluster.endpoints[2]]]
        until("the problem should end", lambda: not slow(), 120)


@pytest.mark.long("CI checks that short or anonymous refusals and evenly late replies are no problem")
@pytest.mark.timeout(900)
def test_ten_minutes_of_ordinary_load_with_denied_requests_raise_no_problem():
    with shared(4, 1) as cluster:
        nodes = [cluster.s3(node) for node in (1, 2, 3, 4)]
        nodes[0].create_bucket(Bucket="data")
        cluster.adminctl("bucket", "quota", "set", "data", "1GiB")
        nobody = cluster.ask("user", "add", "nobody")
        denied = client(cluster.endpoints[1], "nobody", nobody["secret_key"])
        unknown = client(cluster.endpoints[2], "unknown", "any secret key")
        over, turn = time.monotonic() + 600, 0
        while time.monotonic() < over:
            turn += 1
            s3, name = nodes[turn % 4], {"Bucket": "data", "Key": f"key{turn % 20}"}
            s3.put_object(**name, Body=os.urandom(20_000))
            s3.get_object(**name)["Body"].read()
            assert error_of(s3.get_object, Bucket="data", Key="absent")["Code"] == "NoSuchKey"
            assert error_of(denied.get_object, **name)["Code"] == "AccessDenied"
            assert error_of(unknown.get_object, **name)["Code"] == "InvalidAccessKeyId"
            if turn % 5 == 0:
                assert failures(cluster) == []
            time.sleep(2)
