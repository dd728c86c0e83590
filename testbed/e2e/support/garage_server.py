"""A real Garage on loopback, as the destination of a mirror."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from event_targets import serving
from harness import free_port, run, until
from minio_server import find_program

GARAGE = find_program("garage", "ci-garage")
GARAGE_KEYS = ("GK" + "1" * 24, "2" * 64)


@contextmanager
def running_garage(directory: Path, bucket: str) -> Iterator[str]:
    """Yields the URL of its S3 API, whose region is `garage` as in its manual."""
    port = free_port()
    rpc = f"127.0.0.1:{free_port()}"
    config = directory / "garage.toml"
    config.write_text(f"""
        metadata_dir = "{directory}/meta"
        data_dir = "{directory}/data"
        db_engine = "sqlite"
        replication_factor = 1
        rpc_bind_addr = "{rpc}"
        rpc_public_addr = "{rpc}"
        rpc_secret = "{"3" * 64}"
        [s3_api]
        s3_region = "garage"
        api_bind_addr = "127.0.0.1:{port}"
    """)
    garage: list[object] = [GARAGE, "--config", config]
    with serving([*garage, "server"], port, directory / "log"):
        until("Garage should respond", lambda: run(*garage, "status", check=False).returncode == 0)
        node = run(*garage, "node", "id", "--quiet").stdout.partition("@")[0]
        run(*garage, "layout", "assign", "--zone", "test", "--capacity", "1G", node)
        run(*garage, "layout", "apply", "--version", 1)
        run(*garage, "key", "import", "--yes", *GARAGE_KEYS)
        run(*garage, "bucket", "create", bucket)
        run(*garage, "bucket", "allow", "--read", "--write", bucket, "--key", GARAGE_KEYS[0])
        yield f"http://127.0.0.1:{port}"
