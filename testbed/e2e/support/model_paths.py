"""A cache that hands out model directories, and `adminctl cache path` against it."""

import os
import subprocess
import urllib.request
from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness import BIN, TIMEOUT, Daemon, free_port, is_ready, run, until

from support.metrics import samples

NOBODY = 65534


def as_user(uid: int) -> list[str]:
    """The start of a command line that runs without any privilege."""
    return ["setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups"]


def aws_keys(keys: tuple[str, str]) -> dict[str, str]:
    return {"AWS_ACCESS_KEY_ID": keys[0], "AWS_SECRET_ACCESS_KEY": keys[1]}


def cache_path(url: str, *args: object, env: dict[str, str], check: bool = True) -> subprocess.CompletedProcess[str]:
    """Runs the command with no other credentials than those in `env`."""
    env = {"PATH": os.environ["PATH"]} | env
    return run(BIN / "adminctl", "--endpoint", url, "cache", "path", *args, env=env, check=check, timeout=600)


class PathCache:
    """`upstream` has one URL or several with spaces between them. `login` has the default variables of commands."""

    def __init__(
        self, start: Callable[..., Daemon], folder: Path, upstream: str, login: dict[str, str], **env: str
    ) -> None:
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.login = login
        self.directory = folder / f"disk-{self.port}"
        folder.chmod(0o755)
        disk = {"HOLDFAST_CACHE_DIR": str(self.directory), "HOLDFAST_CACHE_SIZE": "2GiB"}
        env = disk | {"HOLDFAST_CACHE_MIN_FREE": "5%"} | env
        options = ["--address", f"127.0.0.1:{self.port}", "--upstream", *upstream.split()]
        self.launch = partial(start, "cache", *options, env=env)
        self.start()

    def start(self) -> None:
        self.daemon = self.launch()
        until("the cache should listen", lambda: is_ready(self.port, "/_health/serving"), details=self.daemon.output)
        until("the disk should open", lambda: self.metric("disk_cache_healthy"), details=self.daemon.output)

    def metric(self, name: str) -> float:
        with urllib.request.urlopen(f"{self.url}/_metrics", timeout=TIMEOUT) as response:
            found = samples(response.read().decode())
        return sum(value for series, value in found.items() if series.startswith(f"holdfast_{name}"))

    def path(self, *args: object, env: dict[str, str] | None = None) -> Path:
        [line] = cache_path(self.url, *args, env=self.login if env is None else env).stdout.splitlines()
        return Path(line)

    def refusal(self, *args: object, env: dict[str, str] | None = None) -> str:
        done = cache_path(self.url, *args, env=self.login if env is None else env, check=False)
        assert (done.returncode, done.stdout) == (1, ""), done
        return done.stderr
