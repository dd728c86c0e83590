"""The commands and settings of docs/applications.md, as they are written, and `adminctl bucket create`. The SFTP recipe
is in test_sftp.py."""

import os
import re
import shutil
import sys
from collections.abc import Iterator

import pytest
from harness import ROOT
from support.recipes import Page, Terminal, quick_start, root_client

PAGE = Page("applications.md")
BLOCKS = {"Create a bucket and credentials": 1, "Client settings": 2, "SFTP": 2}
TOOLS = ["aws", "mc", "rclone", "s3cmd"]
SDKS = dict(re.findall(r"^\| (.+) \| `(.+)` \|$", PAGE.sections["Client settings"], re.MULTILINE))
# .ci/install-tools does not install these SDKs.
NOT_RUN = ["JavaScript 3", "Go 2"]
PHOTO = os.urandom(20 << 20)


@pytest.fixture(scope="module")
def terminal(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Terminal]:
    with quick_start(tmp_path_factory.mktemp("home")) as terminal:
        # A name, because clients use path style for any IP address.
        terminal.values["store.example"] = "localhost"
        (terminal.home / "cat.jpg").write_bytes(PHOTO)
        [setup] = PAGE.blocks("Create a bucket and credentials")
        variables, _ = PAGE.blocks("Client settings")
        terminal.run(setup + variables)
        yield terminal


def commands_by_tool() -> dict[str, str]:
    _, commands = PAGE.blocks("Client settings")
    return {paragraph.split()[0]: paragraph for paragraph in commands.split("\n\n")}


def assert_uploads(terminal: Terminal, commands: str) -> None:
    s3 = root_client(terminal)
    s3.delete_object(Bucket="photos", Key="cat.jpg")
    terminal.run(commands)
    is_intact = s3.get_object(Bucket="photos", Key="cat.jpg")["Body"].read() == PHOTO
    assert is_intact


def test_every_block_and_sdk_is_run_or_named() -> None:
    assert PAGE.count_blocks() == BLOCKS
    assert list(commands_by_tool()) == TOOLS
    assert set(SDKS) == {"boto3", "django-storages", "Java 2", *NOT_RUN}


@pytest.mark.parametrize("tool", TOOLS)
def test_a_tool_uploads_with_the_applications_key(terminal: Terminal, tool: str) -> None:
    if not shutil.which(tool, path=terminal.env["PATH"]):
        pytest.skip(f"{tool} is not installed")
    assert_uploads(terminal, commands_by_tool()[tool])


def test_boto3_presigns_with_version_4(terminal: Terminal) -> None:
    program = f"""
import boto3, botocore.config, urllib.request
s3 = {SDKS["boto3"]}
s3.upload_file("cat.jpg", "photos", "cat.jpg")
url = s3.generate_presigned_url("get_object", dict(Bucket="photos", Key="cat.jpg"))
assert "AWS4-HMAC-SHA256" in url and urllib.request.urlopen(url).read() == open("cat.jpg", "rb").read()
s3.delete_object(Bucket="photos", Key="other")
"""
    assert_uploads(terminal, f"{sys.executable} -c '{program}'")


@pytest.mark.long("CI runs boto3, which it uses")
def test_django_saves_and_presigns(terminal: Terminal) -> None:
    python = ROOT / "target/ci-applications/bin/python"
    if not python.exists():
        pytest.skip("Django is not installed; run .ci/install-tools --long")
    program = f"""
import urllib.request
from django.conf import settings
settings.configure(STORAGES={{"default": {{"BACKEND": "storages.backends.s3.S3Storage", {SDKS["django-storages"]}}}}})
from django.core.files.storage import default_storage
url = default_storage.url(default_storage.save("cat.jpg", open("cat.jpg", "rb")))
assert "AWS4-HMAC-SHA256" in url and urllib.request.urlopen(url).read() == open("cat.jpg", "rb").read()
"""
    assert_uploads(terminal, f"{python} -c '{program}'")


@pytest.mark.long("CI runs mc, which has the same library")
def test_restic_backs_up_and_prunes_with_only_the_printed_variables(terminal: Terminal) -> None:
    restic = ROOT / "target/ci-restic/bin/restic"
    if not restic.exists():
        pytest.skip("restic is not installed; run .ci/install-tools --long")
    command = f"RESTIC_PASSWORD=secret {restic} --repo s3:$AWS_ENDPOINT_URL/$S3_BUCKET/backups"
    steps = ["init", "backup cat.jpg", "restore latest --target restored", "forget latest --prune"]
    terminal.run("\n".join([*(f"{command} {step}" for step in steps), "cmp cat.jpg restored/cat.jpg"]))


@pytest.mark.long("CI replays the requests of the Java clients")
def test_java_uploads(terminal: Terminal) -> None:
    jars = ROOT / "target/ci-java"
    if not jars.exists():
        pytest.skip("the Java clients are not installed; run .ci/install-tools --long")
    (terminal.home / "Upload.java").write_text(f"""
import software.amazon.awssdk.services.s3.S3Client;
class Upload {{
    public static void main(String[] arguments) {{
        {SDKS["Java 2"]}.putObject(it -> it.bucket("photos").key("cat.jpg"), java.nio.file.Path.of("cat.jpg"));
    }}
}}""")
    assert_uploads(terminal, f"java -cp '{jars}/*' Upload.java")


def test_bucket_create_leaves_existing_objects_alone(terminal: Terminal) -> None:
    s3 = root_client(terminal)
    terminal.run("adminctl bucket create kept")
    s3.put_object(Bucket="kept", Key="key", Body=b"data")
    terminal.run("adminctl bucket create kept")
    for name in ("kept/key", "Upper", "a..b", "minio"):
        assert "bucket name" in terminal.run(f"adminctl bucket create {name}", fails=True)
    assert s3.get_object(Bucket="kept", Key="key")["Body"].read() == b"data"
