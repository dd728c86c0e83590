"""A single node as a new user meets it: no arguments, generated credentials, restart, refusals."""

import json
import os
import re
import shutil
import signal
import socket
import urllib.error
import urllib.request

import pytest
from botocore.exceptions import ClientError
from harness import BIN, client, free_port, run, until, wait_ready

KEYS = ("someuser", "somepassword")
ENV = {"HOLDFAST_ROOT_USER": KEYS[0], "HOLDFAST_ROOT_PASSWORD": KEYS[1]}


def test_first_start_serves_and_keeps_what_it_took(start):
    """No arguments but a port: prints endpoint and credentials; what was put survives a restart and a kill -9."""
    port = free_port()
    daemon = start("--address", f"127.0.0.1:{port}")
    wait_ready(daemon, port)
    until("the node should print its endpoint", lambda: "aws" in daemon.output(), details=daemon.output)
    text = daemon.output()
    assert f":{port}" in text and "aws" in text, text
    assert text.count("creating a new, empty store in") == 1, text
    user = re.search(r"HOLDFAST_ROOT_USER\S*[=:]\s*(\S+)|[Aa]ccess key[:\s]+(\S+)", text)
    secret = re.search(r"HOLDFAST_ROOT_PASSWORD\S*[=:]\s*(\S+)|[Ss]ecret key[:\s]+(\S+)", text)
    assert user and secret, text
    keys = [next(filter(None, m.groups())) for m in (user, secret)]
    s3 = client(f"http://127.0.0.1:{port}", *keys)
    s3.create_bucket(Bucket="first")
    bodies = {"hello": b"hello, world\n", "big": os.urandom(3 << 20), "empty": b""}
    for key, body in bodies.items():
        s3.put_object(Bucket="first", Key=key, Body=body)
    for how in (signal.SIGTERM, signal.SIGKILL):
        daemon.stop(how)
        daemon = start("--address", f"127.0.0.1:{port}")
        wait_ready(daemon, port)
        for key, body in bodies.items():
            assert s3.get_object(Bucket="first", Key=key)["Body"].read() == body
        assert sorted(o["Key"] for o in s3.list_objects_v2(Bucket="first")["Contents"]) == sorted(bodies)
    assert daemon.output().count("creating a new, empty store in") == 1


def test_git_ignores_the_default_directory_and_the_banner_says_where_the_node_listens(start, folder):
    run("git", "init", "-q", folder)
    port = free_port()
    daemon = start("--address", f":{port}", "--console-address", "off")
    wait_ready(daemon, port)
    assert "holdfast-data" not in run("git", "-C", folder, "add", "--dry-run", ".").stdout
    until("the banner should say it", lambda: "listens on all network" in daemon.output(), details=daemon.output)


def test_a_secret_in_a_file_loses_its_line_ending_and_may_not_end_with_a_space(start, folder):
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    file = folder / "password"
    flags = ("--address", f"127.0.0.1:{port}", "--allow-root-disk", folder / "drive")
    wait_ready(start(*flags, env=ENV), port)

    def add_user(text):
        file.write_bytes(text)
        command = ("user", "add", "ann", "--policy", "readwrite", "--password-file", file)
        return run(BIN / "adminctl", "--endpoint", url, *command, env=ENV, check=False)

    assert "ends with a space" in add_user(b"password-of-ann \n").stderr
    assert add_user(b"password-of-ann\r").returncode == 0
    assert client(url, "ann", "password-of-ann").list_buckets()["Buckets"] == []
    file.write_text("a cluster secret with a space after it \n")
    refused = start(*flags, env=ENV | {"HOLDFAST_CLUSTER_SECRET_FILE": str(file)})
    assert refused.ended() != 0 and "ends with a space" in refused.output()


def test_health_needs_no_credentials_and_everything_else_does(start, folder):
    port = free_port()
    daemon = start("server", "--address", f"127.0.0.1:{port}", "--allow-root-disk", f"{folder}/d{{1...4}}", env=ENV)
    wait_ready(daemon, port)
    assert urllib.request.urlopen(f"http://127.0.0.1:{port}/_health/live").status == 200
    with pytest.raises(urllib.error.HTTPError) as refused:
        urllib.request.urlopen(f"http://127.0.0.1:{port}/bucket/key")
    assert refused.value.code == 404, "strangers are told of missing buckets, as by S3"
    with pytest.raises(urllib.error.HTTPError) as refused:
        urllib.request.urlopen(f"http://127.0.0.1:{port}/")
    assert refused.value.code == 403
    with pytest.raises(ClientError) as refused:
        client(f"http://127.0.0.1:{port}", KEYS[0], "wrongpassword").list_buckets()
    assert refused.value.response["Error"]["Code"] == "SignatureDoesNotMatch"


def test_a_blank_drive_is_taken_in_after_the_folders_moved(start, folder):
    """The drives are mounted elsewhere from now on, and a lost one comes back blank: it takes the lost one's place."""
    port, before, after = free_port(), folder / "before", folder / "after"

    def serve(at):
        daemon = start("--address", f"127.0.0.1:{port}", "--allow-root-disk", f"{at}/d{{1...4}}", env=ENV)
        wait_ready(daemon, port)
        return daemon

    def drives():
        ask = (BIN / "adminctl", "--endpoint", f"http://127.0.0.1:{port}", "--json", "drive", "list")
        return json.loads(run(*ask, env=os.environ | ENV).stdout)

    def all_serve():
        return all(row["state"] == "healthy" and row["path"].startswith(str(after)) for row in drives())

    before.mkdir()
    daemon = serve(before)
    s3, body = client(f"http://127.0.0.1:{port}", *KEYS), os.urandom(3 << 20)
    s3.create_bucket(Bucket="moved")
    s3.put_object(Bucket="moved", Key="k", Body=body)
    daemon.stop()
    shutil.rmtree(before / "d2")
    before.rename(after)
    serve(after)
    until("all drives should serve in their new places", all_serve, details=drives)
    assert s3.get_object(Bucket="moved", Key="k")["Body"].read() == body


@pytest.mark.parametrize(
    ("args", "env"),
    [
        pytest.param(["--allow-root-disk", "/tmp/d{1..4}"], {}, id="bad notation"),
        pytest.param(["/var/tmp/holdfast-e2e-root/d{1...4}"], {}, id="root disk"),
        pytest.param(
            ["--allow-root-disk", "DIR/d{1...4}"],
            {"HOLDFAST_ROOT_USER": "u", "HOLDFAST_ROOT_PASSWORD": "short"},
            id="short password",
        ),
        pytest.param(
            ["--allow-root-disk", "http://127.0.0.1:PORT/DIR/a", "http://127.0.0.1:OTHER/DIR/b"],
            ENV,
            id="no cluster secret",
        ),
        pytest.param(["--address", "nowhere", "--allow-root-disk", "DIR/d{1...4}"], {}, id="bad address"),
    ],
)
def test_refuses_to_start_with_cause_and_cure(start, folder, args, env):
    """Each bad start exits by itself, soon, with a short message; nothing is formatted."""
    if "--address" not in args:
        args = ["--address", "127.0.0.1:PORT", *args]
    port, other = str(free_port()), str(free_port())
    args = [a.replace("DIR", str(folder)).replace("PORT", port).replace("OTHER", other) for a in args]
    daemon = start("server", *args, env=env)
    assert daemon.ended() != 0
    lines = [line for line in daemon.output().splitlines() if line.strip()]
    assert 1 <= len(lines) <= 8, lines
    assert not (folder / "d1").exists() or not any((folder / "d1").iterdir())


def test_port_in_use_is_said(start):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        daemon = start("--address", f"127.0.0.1:{port}")
        assert daemon.ended() != 0 and str(port) in daemon.output(), daemon.output()


def test_users_outlive_a_new_cluster_secret(start, folder):
    """A new secret alone opens no users. With the old one they sign, then, after a change, without it."""
    port = free_port()
    endpoint = f"http://127.0.0.1:{port}"
    ann = client(endpoint, "ann", "password-of-ann")
    (folder / "old").write_text("the first cluster secret\n")
    first = {"HOLDFAST_CLUSTER_SECRET_FILE": str(folder / "old")}
    second = {"HOLDFAST_CLUSTER_SECRET": "the second cluster secret"}
    both = second | {"HOLDFAST_CLUSTER_SECRET_OLD_FILE": str(folder / "old")}

    def serve(secrets, is_wrong=False):
        settings = ["--address", f"127.0.0.1:{port}", "--allow-root-disk", f"{folder}/d{{1...4}}"]
        daemon = start("server", *settings, env=ENV | secrets)
        if is_wrong:
            refusal = "not ready: the stored users"
            until("it should notice the secret", lambda: refusal in daemon.output())
        else:
            wait_ready(daemon, port)
        return daemon

    def add(user):
        order = ["--endpoint", endpoint, "user", "add", user, "--password-file", "-", "--policy", "readwrite"]
        run(BIN / "adminctl", *order, env=os.environ | ENV, input=f"password-of-{user}\n")

    daemon = serve(first)
    add("ann")
    ann.create_bucket(Bucket="first")
    daemon.stop()
    daemon = serve(second, is_wrong=True)
    with pytest.raises(ClientError, match=r"ServiceUnavailable.*different cluster secret") as failed:
        ann.list_buckets()
    daemon.stop()
    request_id = failed.value.response["ResponseMetadata"]["RequestId"]
    assert any("HOLDFAST_CLUSTER_SECRET_OLD" in line and request_id in line for line in daemon.output().splitlines())
    daemon = serve(both)
    ann.list_buckets()
    add("bob")
    daemon.stop()
    serve(second)
    assert [bucket["Name"] for bucket in ann.list_buckets()["Buckets"]] == ["first"]
