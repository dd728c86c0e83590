"""The node's TLS records against those of OpenSSL. `holdfast-tls-stream` has the tests against rustls."""

import http.client
import random
import ssl
import subprocess
from urllib.parse import urlsplit

import pytest
from harness import shared

BODY = random.Random(1).randbytes(700_001)


@pytest.fixture(scope="module")
def node():
    with shared(1, 1, tls=True) as cluster:
        cluster.s3().create_bucket(Bucket="data")
        yield cluster


@pytest.mark.parametrize("cipher", ["AES128-GCM-SHA256", "AES256-GCM-SHA384", "CHACHA20-POLY1305"])
def test_an_object_crosses_tls_1_2_and_the_connection_ends_cleanly(node, cipher):
    context = ssl.create_default_context(cafile=node.facts["ca"])
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(f"ECDHE-ECDSA-{cipher}")
    connection = http.client.HTTPSConnection(urlsplit(node.endpoints[0]).netloc, context=context)
    s3 = node.s3(signature_version="s3v4")
    for method, sent, expected in (("PUT", BODY, b""), ("GET", None, BODY)):
        url = urlsplit(s3.generate_presigned_url(f"{method.lower()}_object", {"Bucket": "data", "Key": cipher}))
        connection.request(method, f"{url.path}?{url.query}", sent)
        response = connection.getresponse()
        assert (response.status, response.read()) == (200, expected)
    # This waits for the node's close_notify.
    connection.sock.unwrap().close()


@pytest.mark.parametrize("suite", ["AES_128_GCM_SHA256", "AES_256_GCM_SHA384", "CHACHA20_POLY1305_SHA256"])
def test_padded_requests_are_served_after_a_key_update(node, suite):
    server = ["-connect", urlsplit(node.endpoints[0]).netloc, "-CAfile", node.facts["ca"]]
    options = ["-ciphersuites", f"TLS_{suite}", "-tls1_3", "-record_padding", "512", "-msg"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(["openssl", "s_client", *server, *options], text=True, bufsize=1, **pipes) as client:
        # The line "K" updates the client's key, and asks the server to update its own.
        client.stdin.write("K\n")
        assert "KEYUPDATE\n" in client.stderr
        client.stdin.write("GET /_health/ready HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n")
        lines = client.stdout.read().splitlines()
    received = [line.rsplit(", ", 1)[1] for line in lines if line.startswith("<<< TLS 1.3")]
    assert "KeyUpdate" in received and "warning close_notify" in received, received
    assert "HTTP/1.1 200 OK" in lines
