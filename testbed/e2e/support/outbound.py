"""What tests need to imitate a server that a node calls."""

import ssl
from pathlib import Path

import pytest
from harness import run

DISCOVERY = "/.well-known/openid-configuration"


@pytest.fixture
def tls(folder: Path) -> ssl.SSLContext:
    """A server's certificate for 127.0.0.1 and outside.test, from the CA in ca.crt."""
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    leaf = "-CA ca.crt -CAkey ca.key -extensions usr_cert -addext subjectAltName=DNS:outside.test,IP:127.0.0.1"
    run(*f"{new} -subj /CN=ca -keyout ca.key -out ca.crt".split(), cwd=folder)
    run(*f"{new} -subj /CN=server {leaf} -keyout private.key -out public.crt".split(), cwd=folder)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "public.crt", folder / "private.key")
    return context
