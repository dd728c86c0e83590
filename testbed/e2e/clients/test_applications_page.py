"""What docs/applications.md says, typed into the real clients, and `adminctl bucket create`."""

import os
import re
import shutil
import sys
from pathlib import Path

import pytest
from harness import BIN, ROOT, run, shared
from support.mc import find_mc

PAGE = (ROOT / "docs/applications.md").read_text()
# s3cmd is installed beside the suite's Python.
PATH = f"{ROOT}/target/ci-aws/bin:{os.environ['PATH']}:{Path(sys.executable).parent}"


@pytest.fixture(scope="module")
def node():
    with shared(1, 1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def shell(node, tmp_path_factory):
    """Runs commands after the page's setup. The endpoint is a name, because clients use path style for any IP."""
    home = tmp_path_factory.mktemp("home")
    (home / "cat.jpg").write_bytes(os.urandom(20 << 20))
    host = node.endpoints[0].replace("http://127.0.0.1", "localhost")
    setup, variables, _ = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
    path = f"{BIN}:{Path(find_mc()).parent}:{PATH}"
    env = {"PATH": path, "HOME": str(home), "AWS_EC2_METADATA_DISABLED": "true"}
    run("bash", "-ec", setup, cwd=home, env=env | node.login | {"HOLDFAST_ENDPOINT": node.endpoints[0]})

    def run_script(script, *args):
        script = (variables + script).replace("store.example:9000", host)
        return run("bash", "-ec", script, "bash", *args, cwd=home, env=env).stdout

    return run_script


@pytest.mark.parametrize("tool", ["aws", "mc", "rclone", "s3cmd"])
def test_a_tool_uploads_with_the_minimal_policy(node, shell, tool):
    if tool != "mc" and not shutil.which(tool, path=PATH):
        pytest.skip(f"{tool} is not installed")
    node.s3().delete_object(Bucket="photos", Key="cat.jpg")
    shell("\n".join(re.findall(f"^{tool} .*", PAGE, re.MULTILINE)))
    assert node.s3().head_object(Bucket="photos", Key="cat.jpg")["ContentLength"] == 20 << 20


def test_boto3_presigns_with_version_4(shell):
    program = f"""
import boto3, botocore.config, urllib.request
s3 = {re.search(r"`(boto3.client.*)`", PAGE)[1]}
s3.upload_file("cat.jpg", "photos", "boto")
url = s3.generate_presigned_url("get_object", dict(Bucket="photos", Key="boto"))
assert "AWS4-HMAC-SHA256" in url and urllib.request.urlopen(url).read() == open("cat.jpg", "rb").read()
s3.delete_object(Bucket="photos", Key="boto")
"""
    shell('"$1" -c "$2"', sys.executable, program)


def test_bucket_create_leaves_existing_objects_alone(node):
    node.adminctl("bucket", "create", "kept")
    node.s3().put_object(Bucket="kept", Key="key", Body=b"data")
    node.adminctl("bucket", "create", "kept")
    for name in ("kept/key", "Upper", "a..b", "minio"):
        refused = node.adminctl("bucket", "create", name, check=False)
        assert refused.returncode != 0 and "bucket name" in refused.stderr, refused.stderr
    assert node.s3().get_object(Bucket="kept", Key="key")["Body"].read() == b"data"
