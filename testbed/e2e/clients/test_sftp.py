"""The SFTP recipe of docs/applications.md, as it is written, with OpenSSH's client."""

import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from harness import ROOT, TIMEOUT, Daemon, costly, is_taken, run, until
from support.recipes import Page, Terminal, quick_start, root_client
from support.s3_calls import read

PAGE = Page("applications.md")
# Debian 12 has rclone 1.60, which is too old for the recipe.
RCLONE_BIN = ROOT / "target/ci-rclone/bin"
PORT = 2022
MIB = 1 << 20


class Server:
    """The recipe's rclone, and a user whose key it knows. The client accepts only the page's host key."""

    def __init__(self, terminal: Terminal) -> None:
        self.terminal = terminal
        self.home = terminal.home
        self.s3 = root_client(terminal)
        terminal.run("ssh-keygen -t ed25519 -N '' -f alice; cp alice.pub authorized_keys")
        self.start()
        (self.home / "known_hosts").write_text(f"[localhost]:{PORT} {(self.home / 'host_key.pub').read_text()}")

    def start(self) -> None:
        _, recipe = PAGE.blocks("SFTP")
        self.rclone: Daemon = self.terminal.start(recipe.replace("rclone serve", "exec rclone serve"))
        until("rclone should listen", lambda: is_taken(PORT), details=self.rclone.output)

    def restart(self) -> None:
        self.rclone.stop(signal.SIGKILL)
        self.start()

    def command(self, *options: str, key: str = "alice") -> list[str]:
        settings = ["UserKnownHostsFile=known_hosts", "StrictHostKeyChecking=yes", "IdentityAgent=none"]
        login = ["-F", "none", "-i", key, "-P", str(PORT), *(f"-o{it}" for it in settings)]
        return ["sftp", "-b", "-", *login, *options, "alice@localhost"]

    def sftp(self, commands: str, key: str = "alice", fails: bool = False) -> str:
        done = run(*self.command(key=key), input=commands, cwd=self.home, check=False)
        assert bool(done.returncode) == fails, f"{done.stdout}{done.stderr}{self.rclone.output()[-2000:]}"
        return done.stdout + done.stderr

    @contextmanager
    def slow_put(self, name: str, kilobits: int) -> Iterator[subprocess.Popen[str]]:
        """Yields when the first part of the file is on its way to Holdfast."""
        command = self.command("-l", str(kilobits))
        with subprocess.Popen(command, stdin=subprocess.PIPE, cwd=self.home, text=True, start_new_session=True) as sftp:
            sftp.stdin.write(f"put {name}\n")
            sftp.stdin.close()
            until("the upload should begin", lambda: self.uploads(name))
            yield sftp

    def create_file(self, name: str, size: int) -> bytes:
        body = os.urandom(size)
        (self.home / name).write_bytes(body)
        return body

    def has(self, key: str, body: bytes) -> bool:
        return read(self.s3, "photos", key) == body

    def keys(self, prefix: str) -> list[str]:
        return [it["Key"] for it in self.s3.list_objects_v2(Bucket="photos", Prefix=prefix).get("Contents", [])]

    def uploads(self, key: str) -> list[object]:
        return self.s3.list_multipart_uploads(Bucket="photos", Prefix=key).get("Uploads", [])


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    if not (RCLONE_BIN.exists() and shutil.which("sftp")):
        pytest.skip("rclone or sftp is not installed")
    with quick_start(tmp_path_factory.mktemp("home")) as terminal:
        terminal.env["PATH"] = f"{RCLONE_BIN}:{terminal.env['PATH']}"
        terminal.values["store.example"] = "localhost"
        [setup] = PAGE.blocks("Create a bucket and credentials")
        variables, tools = PAGE.blocks("Client settings")
        [remote] = re.findall(r"^rclone config .*", tools, re.MULTILINE)
        versioning, _ = PAGE.blocks("SFTP")
        terminal.run(setup + variables + remote)
        terminal.run(versioning)
        server = Server(terminal)
        yield server
        server.rclone.stop(signal.SIGKILL)


def test_files_are_uploaded_listed_renamed_downloaded_and_removed(server: Server) -> None:
    body = server.create_file("cat.jpg", 300_000)
    listing = server.sftp("mkdir pets\nput cat.jpg pets/new\nrename pets/new pets/cat.jpg\nls -l pets")
    assert re.search(r" 300000 .*cat\.jpg", listing)
    assert server.keys("pets/") == ["pets/cat.jpg"] and server.has("pets/cat.jpg", body)
    server.sftp("get pets/cat.jpg copy\nrm pets/cat.jpg\nrmdir pets")
    is_intact = (server.home / "copy").read_bytes() == body
    assert is_intact and server.keys("pets/") == []


def test_an_object_from_an_s3_client_appears(server: Server) -> None:
    server.sftp("ls")
    server.s3.put_object(Bucket="photos", Key="from-s3", Body=b"data")
    until("rclone should list it", lambda: "from-s3" in server.sftp("ls"), seconds=60)


def test_an_unknown_key_is_refused_and_other_buckets_are_out_of_reach(server: Server) -> None:
    server.s3.create_bucket(Bucket="private")
    server.s3.put_object(Bucket="private", Key="key", Body=b"data")
    server.terminal.run("ssh-keygen -t ed25519 -N '' -f bob")
    assert "Permission denied" in server.sftp("ls", key="bob", fails=True)
    assert "not found" in server.sftp("get ../private/key", fails=True)
    assert "AccessDenied" in server.terminal.run("rclone lsf store:private", fails=True)


def test_a_finished_put_and_the_host_key_outlive_rclone_but_an_empty_directory_does_not(server: Server) -> None:
    body = server.create_file("kept", 6 * MIB)
    server.sftp("mkdir empty\nput kept")
    server.restart()
    assert server.has("kept", body) and "empty" not in server.sftp("ls")


def test_a_put_that_holdfast_refuses_fails(server: Server) -> None:
    """rclone sends a small file only when the client closes it."""
    server.create_file("refused", 2000)
    server.terminal.run("adminctl bucket quota set photos 1KiB")
    try:
        assert "close remote" in server.sftp("put refused", fails=True)
    finally:
        server.terminal.run("adminctl bucket quota clear photos")
    assert server.keys("refused") == []


@costly
def test_a_large_file_is_transferred_although_the_node_stalls(server: Server) -> None:
    body = server.create_file("large", 100 * MIB)
    node = server.terminal.started[0].process
    with server.slow_put("large", 100_000) as sftp:
        node.send_signal(signal.SIGSTOP)
        time.sleep(5)
        node.send_signal(signal.SIGCONT)
        assert sftp.wait(TIMEOUT) == 0, server.rclone.output()[-2000:]
    assert server.has("large", body)
    server.sftp("get large copy")
    run("cmp", "large", "copy", cwd=server.home)


@pytest.mark.long("CI runs the other commands")
def test_the_object_that_an_interrupted_put_replaces_can_be_restored(server: Server) -> None:
    server.s3.put_object(Bucket="photos", Key="cut", Body=b"old")
    body = server.create_file("cut", 100 * MIB)
    with server.slow_put("cut", 20_000) as sftp:
        os.killpg(sftp.pid, signal.SIGKILL)
    until("rclone should end the upload", lambda: not server.uploads("cut"))
    part = read(server.s3, "photos", "cut")
    is_a_part = len(part) < len(body) and body.startswith(part)
    assert is_a_part
    server.sftp("reput cut", fails=True)
    until("the object should be empty", lambda: server.has("cut", b""))
    oldest = server.s3.list_object_versions(Bucket="photos", Prefix="cut")["Versions"][-1]["VersionId"]
    server.s3.copy_object(Bucket="photos", Key="cut", CopySource=f"photos/cut?versionId={oldest}")
    assert server.has("cut", b"old")
