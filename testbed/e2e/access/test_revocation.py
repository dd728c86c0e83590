"""A right taken away at one node is gone at all of them: also at gateways without drives, and at a node that slept."""

import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import botocore.exceptions
import pytest
from harness import TIMEOUT, client, costly, free_port, shared, until, wait_ready
from support.s3_calls import error_of
from support.users import add_key, add_user, adminctl


def allowing(action, **more):
    """A policy of one statement."""
    statement = {"Effect": "Allow", "Action": action, "Resource": "arn:aws:s3:::open/*"} | more
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


@pytest.fixture(scope="module")
def cluster():
    """Four nodes with two drives each, which go on without one of them."""
    with shared(4, 2) as made:
        yield made


class Writer(threading.Thread):
    """Writes to one node until it is refused there, or told to stop; what it was answered."""

    def __init__(self, s3):
        super().__init__(daemon=True)
        self.s3, self.accepted, self.code, self.over = s3, 0, None, threading.Event()

    def run(self):
        while not self.over.is_set() and self.code is None:
            self.code = answer(self.s3.put_object, Bucket="open", Key=f"{id(self)}/{self.accepted}", Body=b"x" * 20_000)
            self.accepted += self.code is None


def answer(call, **kwargs):
    """The code with which a call is refused; None when it is not."""
    try:
        call(**kwargs)
    except botocore.exceptions.ClientError as error:
        return error.response["Error"]["Code"]
    return None


def answer_once_connected(call, **kwargs):
    """The first response other than 503. A node that was paused for long has lost its connections to its peers."""

    def codes():
        return {answer(call, Bucket="open", **kwargs)} - {"ServiceUnavailable"}

    return until("the node should reach its peers", codes).pop()


def strangers(endpoint):
    """A client without keys."""
    return client(endpoint, None, None, signature_version=botocore.UNSIGNED)


def strangers_read(endpoint):
    """What a request without keys is answered."""
    return answer(strangers(endpoint).get_object, Bucket="open", Key="a")


def test_what_one_node_takes_away_is_gone_everywhere(cluster, start, tmp_path):
    """Under load, with a node asleep: from the answer on, no node and no gateway lets the old rights through."""
    port = free_port()
    gateway = start(
        "gateway", "--address", f"127.0.0.1:{port}", "--nodes", *cluster.endpoints, env=cluster.facts["env"]
    )
    wait_ready(gateway, port)
    awake = [*cluster.endpoints[:3], f"http://127.0.0.1:{port}"]
    asleep = cluster.endpoints[3]
    root = cluster.s3(1)
    root.create_bucket(Bucket="open")
    root.put_object(Bucket="open", Key="a", Body=b"a")
    root.put_bucket_policy(Bucket="open", Policy=allowing("s3:GetObject", Principal="*"))
    adminctl(cluster, "policy", "set", "work", "-", text=allowing("s3:*"))
    disabled, restricted = add_user(cluster, "leaver", "work"), add_user(cluster, "mover", "work")
    for endpoint in (*awake, asleep):
        assert strangers_read(endpoint) is None
        for keys in (disabled, restricted):
            assert answer(client(endpoint, *keys).put_object, Bucket="open", Key="first", Body=b"x") is None

    writers = {keys: [Writer(client(at, *keys)) for at in awake] for keys in (disabled, restricted)}
    for writer in (*writers[disabled], *writers[restricted]):
        writer.start()
    until("all should write", lambda: all(it.accepted or it.code for some in writers.values() for it in some))
    cluster.fault("pause-node", 4)
    adminctl(cluster, "user", "disable", "leaver")
    assert {answer(client(at, *disabled).get_object, Bucket="open", Key="a") for at in awake} == {"InvalidAccessKeyId"}
    adminctl(cluster, "policy", "set", "work", "-", text=allowing("s3:Get*"))
    for at in awake:
        s3 = client(at, *restricted)
        assert answer(s3.put_object, Bucket="open", Key="late", Body=b"x") == "AccessDenied"
        assert answer(s3.get_object, Bucket="open", Key="a") is None
    root.delete_bucket_policy(Bucket="open")
    assert {strangers_read(at) for at in awake} == {"AccessDenied"}

    cluster.fault("resume-node", 4)
    assert answer_once_connected(strangers(asleep).get_object, Key="a") == "AccessDenied"
    assert answer_once_connected(client(asleep, *disabled).get_object, Key="a") == "InvalidAccessKeyId"
    assert answer_once_connected(client(asleep, *restricted).put_object, Key="late", Body=b"x") == "AccessDenied"
    cluster.wait_healthy()

    for keys, code in ((disabled, "InvalidAccessKeyId"), (restricted, "AccessDenied")):
        for writer in writers[keys]:
            writer.join(TIMEOUT)
            # What was under way when the key went is refused by name of the right, not of the key.
            assert writer.accepted and writer.code in (code, "AccessDenied"), (writer.accepted, writer.code)
    assert answer(root.head_object, Bucket="open", Key="late") == "404"


@costly
@pytest.mark.parametrize("order", ["disable", "remove"])
def test_access_keys_end_at_every_node(cluster, order):
    """An access key that is disabled or removed at one node signs at none from the answer on. Others of its user do."""
    user = f"{order}r"
    add_user(cluster, user, "readwrite")
    ended, kept = add_key(cluster, user), add_key(cluster, user)
    everywhere = [client(at, *ended) for at in cluster.endpoints]
    assert {answer(s3.list_buckets) for s3 in everywhere} == {None}
    adminctl(cluster, "accesskey", order, ended[0])
    with ThreadPoolExecutor() as pool:
        # All at once: each node looks every second whether something changed, and must not be given the time.
        assert set(pool.map(lambda s3: answer(s3.list_buckets), everywhere)) == {"InvalidAccessKeyId"}
    assert {answer(client(at, *kept).list_buckets) for at in cluster.endpoints} == {None}


@costly
def test_what_reaches_too_few_drives_is_told(cluster):
    """While half of the nodes are away nothing can be taken away. Whoever tries learns so at once, why, and what to do;
    when he has done that, it works."""
    keys, root = add_user(cluster, "stayer", "readwrite"), cluster.s3(1)
    root.create_bucket(Bucket="public")
    root.put_bucket_policy(Bucket="public", Policy=allowing("s3:*", Principal="*").replace("open", "public"))
    cluster.fault("kill-node", 3)
    cluster.fault("kill-node", 4)
    try:
        began = time.monotonic()
        reported = adminctl(cluster, "user", "disable", "stayer", fails=True)
        with pytest.raises(botocore.exceptions.ClientError) as error:
            root.delete_bucket_policy(Bucket="public")
        # Nobody waits for the nodes: a call that nobody answers is given up after a minute.
        assert time.monotonic() - began < 30
        for text in (reported, str(error.value)):
            missing = [f"node{node}/drive{drive}: down" for node in (3, 4) for drive in (1, 2)]
            for words in ("lacks drives: need 5, have 4", *missing, "retry"):
                assert words in text, text
    finally:
        cluster.start(3, 4)
        cluster.wait_healthy()
    until("the policy can go", lambda: answer(root.delete_bucket_policy, Bucket="public") is None)
    adminctl(cluster, "user", "disable", "stayer")
    for at in cluster.endpoints:
        assert error_of(client(at, *keys).list_buckets) == "InvalidAccessKeyId"
        assert error_of(strangers(at).list_objects_v2, Bucket="public") == "AccessDenied"
