"""Adds users and access keys with `adminctl`."""

import json
import os

from harness import BIN, Cluster, run


def adminctl(
    cluster: Cluster, *args: object, login: tuple[str, str] | None = None, text: str = "", fails: bool = False
) -> str:
    """Runs `adminctl` as root or with other keys; what it says, or its error."""
    keys = dict(zip(("HOLDFAST_ROOT_USER", "HOLDFAST_ROOT_PASSWORD"), login or (), strict=False))
    env = os.environ | cluster.login | keys
    done = run(BIN / "adminctl", "--endpoint", cluster.endpoints[0], *args, env=env, check=False, input=text)
    assert bool(done.returncode) == fails, (args, done.stdout, done.stderr)
    return done.stderr if fails else done.stdout


def add_user(cluster: Cluster, name: str, *policies: str) -> tuple[str, str]:
    """A new user; his keys."""
    password = f"password-of-{name}"
    options = [option for policy in policies for option in ("--policy", policy)]
    adminctl(cluster, "user", "add", name, "--password-file", "-", *options, text=f"{password}\n")
    return name, password


def add_key(cluster: Cluster, *options: object) -> tuple[str, str]:
    """A further access key of a user, or of root."""
    made = json.loads(adminctl(cluster, "--json", "accesskey", "create", *options))
    return made["access_key"], made["secret_key"]
