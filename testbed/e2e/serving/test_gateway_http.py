"""A gateway without a certificate, which serves plain HTTP and uses TLS to the nodes."""

import json
import os
import shutil
import signal

import pytest
from botocore.exceptions import ClientError
from harness import client, free_port, shared, until, wait_ready

BODY = os.urandom(3 << 20)


@pytest.fixture(scope="module")
def nodes():
    with shared(2, 2, tls=True) as cluster:
        cluster.s3(1).create_bucket(Bucket="models")
        cluster.s3(1).put_object(Bucket="models", Key="model", Body=BODY)
        yield cluster


@pytest.fixture
def certs(nodes, folder):
    """A certificates directory with only the CAs."""
    shutil.copytree(nodes.dir / "certs/CAs", folder / "certs/CAs")
    return folder / "certs"


@pytest.fixture
def gateway(nodes, certs, start):
    def start_gateway(address, *options, **env):
        options = ["--address", address, "--certs-dir", certs, *options, "--nodes", *nodes.endpoints]
        return start("gateway", *options, env=nodes.facts["env"] | env)

    return start_gateway


def s3_at(nodes, port, scheme="http"):
    keys = nodes.facts["access_key"], nodes.facts["secret_key"]
    return client(f"{scheme}://127.0.0.1:{port}", *keys, ca=nodes.facts["ca"])


def read_model(s3):
    return s3.get_object(Bucket="models", Key="model")["Body"].read()


def test_plain_http_on_loopback_does_not_count_as_tls(nodes, gateway):
    port = free_port()
    daemon = gateway(f"127.0.0.1:{port}")
    wait_ready(daemon, port)
    plain = s3_at(nodes, port)
    assert read_model(plain) == BODY
    until("it should log its URL", lambda: f"http://127.0.0.1:{port}" in daemon.output(), details=daemon.output)
    with pytest.raises(ClientError, match="SSE-C needs HTTPS"):
        plain.put_object(Bucket="models", Key="c", Body=b"x", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)

    secure = nodes.s3(1)
    secure.create_bucket(Bucket="strict")
    secure.put_object(Bucket="strict", Key="k", Body=b"x")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::strict/*"}
    deny["Condition"] = {"Bool": {"aws:SecureTransport": "false"}}
    secure.put_bucket_policy(Bucket="strict", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    assert secure.get_object(Bucket="strict", Key="k")["Body"].read() == b"x"
    plain.meta.events.register(
        "before-send", lambda request, **_: request.headers.update({"X-Forwarded-Proto": "https"})
    )
    with pytest.raises(ClientError, match="AccessDenied"):
        plain.get_object(Bucket="strict", Key="k")


@pytest.mark.parametrize("exposed", ["s3", "console"])
def test_other_addresses_need_the_setting(nodes, gateway, exposed):
    port = free_port()
    options = [f":{port}"] if exposed == "s3" else [f"127.0.0.1:{port}", "--console-address", f":{free_port()}"]
    refused = gateway(*options)
    assert refused.ended() != 0
    assert "HOLDFAST_ALLOW_PLAIN_HTTP=on" in refused.output()
    wait_ready(gateway(*options, HOLDFAST_ALLOW_PLAIN_HTTP="on"), port)
    assert read_model(s3_at(nodes, port)) == BODY


def test_settings_of_minio_do_not_discard_the_cas(nodes, gateway):
    port = free_port()
    wait_ready(gateway(f"127.0.0.1:{port}", MINIO_REGION="eu-west-1"), port)
    assert read_model(s3_at(nodes, port)) == BODY


def test_a_gateway_with_a_certificate_serves_tls(nodes, gateway, certs):
    shutil.copytree(nodes.dir / "certs", certs, dirs_exist_ok=True)
    port = free_port()
    daemon = gateway(f"127.0.0.1:{port}", HOLDFAST_ALLOW_PLAIN_HTTP="on")
    until("it should be ready", lambda: f"https://127.0.0.1:{port}" in daemon.output(), details=daemon.output)
    for name in ("public.crt", "private.key"):
        (certs / name).unlink()
    daemon.process.send_signal(signal.SIGHUP)
    until("it should keep its certificate", lambda: "previous certificates stay in use" in daemon.output())
    assert read_model(s3_at(nodes, port, "https")) == BODY
    with pytest.raises(ClientError, match="this port speaks TLS"):
        read_model(s3_at(nodes, port))


@pytest.mark.parametrize("name", ["public.crt", "private.key"])
def test_a_broken_certificate_does_not_turn_tls_off(gateway, certs, name):
    (certs / name).symlink_to("missing")
    refused = gateway(f"127.0.0.1:{free_port()}")
    assert refused.ended() != 0
    assert "public.crt" in refused.output()
