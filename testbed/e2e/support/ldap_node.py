"""A node with LDAP users, and their sessions and access keys."""

import http.client
import json
import os
import re
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlencode

import boto3
from botocore.exceptions import ClientError
from harness import BIN, TIMEOUT, Daemon, client, free_port, run, until, wait_ready
from minio_server import MC

from support.ldap_server import PASSWORD

# An access key, its secret and perhaps a session token.
Keys = tuple[str, ...]

ROOT_KEYS = ("ldap-root", "ldap-root-password")
ROOT_ENV = {"HOLDFAST_ROOT_USER": ROOT_KEYS[0], "HOLDFAST_ROOT_PASSWORD": ROOT_KEYS[1]}
REFUSED = ["InvalidToken", "InvalidAccessKeyId"]


class Node:
    """One node with the bucket `home`."""

    def __init__(self, directory: Path, env: dict[str, str]) -> None:
        self.port = free_port()
        self.dir = directory / str(self.port)
        self.dir.mkdir()
        self.url = f"http://127.0.0.1:{self.port}"
        addresses = [f"--address=127.0.0.1:{self.port}", f"--console-address=127.0.0.1:{free_port()}"]
        self.args = ("server", "--allow-root-disk", *addresses, self.dir / "d")
        self.daemon = Daemon(self.dir, *self.args, env=ROOT_ENV | env)

    def __enter__(self) -> Self:
        wait_ready(self.daemon, self.port)
        client(self.url, *ROOT_KEYS).create_bucket(Bucket="home")
        return self

    def __exit__(self, *_: object) -> None:
        self.daemon.stop()

    def restart(self, env: dict[str, str]) -> None:
        self.daemon.stop()
        self.daemon = Daemon(self.dir, *self.args, env=ROOT_ENV | env)
        wait_ready(self.daemon, self.port)

    def adminctl(self, *args: object, check: bool = True, **env: str) -> str:
        done = run(BIN / "adminctl", "--endpoint", self.url, *args, env=os.environ | ROOT_ENV | env, check=check)
        return done.stdout + done.stderr

    def mc(self, *args: object, keys: Keys = ROOT_KEYS, check: bool = True) -> str:
        env = os.environ | {"MC_HOST_new": f"http://{':'.join(keys)}@127.0.0.1:{self.port}"}
        return run(MC, "--json", "--config-dir", self.dir / "mc", *args, env=env, check=check).stdout

    def sts(
        self, name: str, password: str = PASSWORD, in_query: bool = False, **more: str
    ) -> tuple[int, dict[str, str]]:
        fields = {"Action": "AssumeRoleWithLDAPIdentity", "LDAPUsername": name, "LDAPPassword": password}
        form = urlencode(fields | {"Version": "2011-06-15"} | more)
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)
        if in_query:
            connection.request("POST", f"/?{form}")
        else:
            connection.request("POST", "/", form, {"Content-Type": "application/x-www-form-urlencoded"})
        response = connection.getresponse()
        return response.status, dict(re.findall(r"<(\w+)>([^<]*)</", response.read().decode()))

    def sign_in(self, name: str, **more: Any) -> Keys:
        status, fields = self.sts(name, **more)
        assert status == 200, (fields, self.daemon.output()[-1000:])
        return fields["AccessKeyId"], fields["SecretAccessKey"], fields["SessionToken"]

    def create_key(self, *owner: object, keys: Keys = ROOT_KEYS) -> Keys:
        return keys_in(self.mc("idp", "ldap", "accesskey", "create", "new", *owner, keys=keys))

    def put(self, keys: Keys, key: str = "k") -> str:
        """The error code, or `ok`."""
        names = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
        s3 = boto3.client("s3", "us-east-1", endpoint_url=self.url, **dict(zip(names, keys, strict=False)))
        try:
            s3.put_object(Bucket="home", Key=key, Body=b"")
        except ClientError as error:
            return str(error.response["Error"]["Code"])
        return "ok"

    def logs(self, text: str) -> None:
        until(f"the log should have {text}", lambda: text in self.daemon.output(), details=self.daemon.output)


def keys_in(output: str) -> Keys:
    made = json.loads(output)
    return made["accessKey"], made["secretKey"]


def with_key(node: Node, session: Keys) -> list[Keys]:
    names = ("HOLDFAST_ROOT_USER", "HOLDFAST_ROOT_PASSWORD", "HOLDFAST_SESSION_TOKEN")
    env: dict[str, Any] = dict(zip(names, session, strict=True))
    made = json.loads(node.adminctl("--json", "accesskey", "create", **env))
    both = [session, (made["access_key"], made["secret_key"])]
    assert outcomes(node, both) == ["ok", "ok"]
    return both


def outcomes(node: Node, both: list[Keys]) -> list[str]:
    return [node.put(keys) for keys in both]


def writer(node: Node, name: str) -> list[Keys]:
    node.adminctl("policy", "attach", "readwrite", "--to", name)
    return with_key(node, node.sign_in(name))
