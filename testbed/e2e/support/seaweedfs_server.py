"""A real SeaweedFS on loopback, as the source of imports."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from event_targets import serving
from harness import free_port
from minio_server import ACCESS_KEY, SECRET_KEY, find_program

WEED = find_program("weed", "ci-seaweedfs")


@contextmanager
def running_seaweedfs(directory: Path) -> Iterator[str]:
    """Yields the URL of its S3 API."""
    credentials = [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}]
    config = directory / "s3.json"
    config.write_text(json.dumps({"identities": [{"name": "root", "credentials": credentials, "actions": ["Admin"]}]}))
    ports = {
        f"{part}.port{kind}": free_port() for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")
    }
    options = ports | {"ip": "127.0.0.1", "ip.bind": "127.0.0.1", "s3.port.iceberg": 0, "master.telemetry": "false"}
    options |= {"dir": directory, "s3.config": config, "volume.max": 100, "master.volumeSizeLimitMB": 64}
    command: list[object] = [WEED, "server", "-s3", *(f"-{name}={value}" for name, value in options.items())]
    with serving(command, ports["s3.port"], directory / "log"):
        yield f"http://127.0.0.1:{ports['s3.port']}"
