"""A real nginx on loopback, with the settings that MinIO's users put in front of their store."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from harness import ROOT, free_port, until

NGINX = shutil.which("nginx", path=ROOT / "target/ci-nginx/usr/sbin")

# The settings that MinIO's guide to nginx recommends.
AS_FOR_MINIO = """
    ignore_invalid_headers off; client_max_body_size 0; proxy_buffering off; proxy_request_buffering off;
    proxy_http_version 1.1; chunked_transfer_encoding off;
    proxy_set_header Connection "";
    proxy_set_header Host $http_host;
    proxy_set_header X-Real-IP $remote_addr;
    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    proxy_set_header X-Forwarded-Proto $scheme;
"""


@contextmanager
def running_nginx(http: str) -> Iterator[int]:
    """Runs nginx with this content of its `http` block, and gives its process ID. Skips the test without nginx."""
    if not NGINX:
        pytest.skip("nginx is not installed")
    paths = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    config = f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths} {http} }}"
    with TemporaryDirectory() as directory:
        Path(directory, "nginx.conf").write_text(config)
        with subprocess.Popen([NGINX, "-e", "stderr", "-p", directory, "-c", "nginx.conf"]) as process:

            def listens() -> bool:
                assert process.poll() is None, config
                return Path(directory, "pid").exists()

            try:
                until("nginx should listen", listens)
                yield process.pid
            finally:
                process.kill()


@contextmanager
def reverse_proxy(
    s3: str, console: str | None = None, certs: Path | None = None, settings: str = AS_FOR_MINIO
) -> Iterator[str]:
    """The URL of an nginx that serves the URL `s3` at its root, and the URL `console` below `/minio/ui/`.

    `certs` is a directory from `testbed certs`, with which the proxy serves HTTPS.
    """
    port = free_port()
    listen = f"listen 127.0.0.1:{port}"
    if certs:
        listen += f" ssl; ssl_certificate {certs}/public.crt; ssl_certificate_key {certs}/private.key"
    scheme, _, address = s3.partition("://")
    upstream = f"upstream s3 {{ server {address} max_fails=0; keepalive 16; }}"
    locations = f"location / {{ proxy_pass {scheme}://s3; }}"
    if console:
        locations += f"location /minio/ui/ {{ proxy_pass {console.rstrip('/')}/; }}"
    with running_nginx(f"{upstream} server {{ {listen}; {settings} {locations} }}"):
        yield f"{'https' if certs else 'http'}://127.0.0.1:{port}"
