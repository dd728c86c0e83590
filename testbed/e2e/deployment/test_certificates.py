"""Certificates made with OpenSSL that expire soon, lack names, or come without their intermediate CA."""

import os
import re
import shutil
import signal
import time

import pytest
from harness import BIN, free_port, run, until

ENV = {"HOLDFAST_ROOT_USER": "someuser", "HOLDFAST_ROOT_PASSWORD": "somepassword"}
NAMED = "subjectAltName=IP:127.0.0.1"
CA = "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign"


class Certificates:
    """A root CA, and a node that serves a certificate below it."""

    def __init__(self, folder, start):
        self.dir, self.start, self.port = folder, start, free_port()
        self.served = folder / "certs"
        (self.served / "CAs").mkdir(parents=True)
        shutil.copy(self.issue("root", None, CA), self.served / "CAs")

    def issue(self, name, issuer, extensions, days=90):
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        run("openssl", "req", "-new", *key, "-subj", f"/CN={name}", "-out", "request", cwd=self.dir)
        signer = ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key"] if issuer else ["-signkey", f"{name}.key"]
        (self.dir / "extensions").write_text(extensions)
        options = ["-days", days, "-set_serial", 1, *(["-extfile", "extensions"] if extensions else [])]
        run("openssl", "x509", "-req", "-in", "request", *signer, *options, "-out", f"{name}.crt", cwd=self.dir)
        return self.dir / f"{name}.crt"

    def install(self, *chain):
        (self.served / "public.crt").write_text("".join(file.read_text() for file in chain))
        shutil.copy(chain[0].with_suffix(".key"), self.served / "private.key")

    def serve(self, *chain):
        self.install(*chain)
        flags = ["--address", f"127.0.0.1:{self.port}", "--certs-dir", self.served, "--allow-root-disk"]
        return self.start("server", *flags, self.dir / "drive", env=ENV | {"HOLDFAST_METRICS": "public"})

    def problems(self, ca="root"):
        command = [BIN / "adminctl", "--endpoint", f"https://127.0.0.1:{self.port}", "--ca", self.dir / f"{ca}.crt"]
        return run(*command, "status", "problems", env=os.environ | ENV, check=False).stdout


@pytest.fixture
def certs(folder, start):
    return Certificates(folder, start)


def test_expiry_is_reported_until_the_certificate_is_renewed(certs):
    daemon = certs.serve(certs.issue("node", "root", NAMED, days=3))
    until("status should warn", lambda: "public.crt is near its end" in certs.problems(), details=daemon.output)
    metrics = run("curl", "-fsS", "--cacert", certs.dir / "root.crt", f"https://127.0.0.1:{certs.port}/_metrics").stdout
    found = re.findall(r'^holdfast_tls_certificate_expiry_timestamp_seconds{path=".*/(.*)"} (\d+)', metrics, re.M)
    assert {file: round((int(at) - time.time()) / 86400) for file, at in found} == {"public.crt": 3, "root.crt": 90}
    certs.install(certs.issue("node", "root", NAMED))
    daemon.process.send_signal(signal.SIGHUP)
    until("the warning should end", lambda: (text := certs.problems()) and "certificate" not in text)


def test_a_missing_intermediate_is_reported(certs):
    middle = certs.issue("middle", "root", CA)
    leaf = certs.issue("node", "middle", NAMED)
    daemon = certs.serve(leaf)
    message = 'is incomplete: its issuer "middle"'
    until("status should warn", lambda: message in certs.problems(ca="middle"), details=daemon.output)
    assert message in daemon.output()
    certs.install(leaf, middle)
    daemon.process.send_signal(signal.SIGHUP)
    until("the warning should end", lambda: (text := certs.problems()) and "certificate" not in text)


@pytest.mark.parametrize("extensions", ["", "basicConstraints=CA:FALSE"], ids=["no extensions", "other extensions"])
def test_a_common_name_alone_is_explained(certs, extensions):
    daemon = certs.serve(certs.issue("localhost", "root", extensions))
    until("the log should explain", lambda: "subjectAltName=DNS:" in daemon.output(), details=daemon.output)
    assert "has only a common name" in daemon.output() and "no PEM certificate" not in daemon.output()
