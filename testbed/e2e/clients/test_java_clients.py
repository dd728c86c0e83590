"""AWS's Java SDKs 1.x and 2.x and minio-java, configured only with an endpoint, a region and credentials."""

import os
from pathlib import Path

import pytest
from harness import ROOT, run, shared

JARS = ROOT / "target/ci-java"
pytestmark = [
    pytest.mark.long("CI replays the requests of these clients"),
    pytest.mark.skipif(not JARS.exists(), reason="the Java clients are not installed"),
]


@pytest.fixture(scope="module")
def node():
    with shared(1, 1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def classes(tmp_path_factory):
    directory = tmp_path_factory.mktemp("classes")
    sources = (Path(__file__).parent / "java").glob("*.java")
    run("javac", "-proc:none", "-cp", f"{JARS}/*", "-d", directory, *sources, timeout=500)
    return directory


@pytest.mark.parametrize("program", ["AwsSdk1", "AwsSdk2", "MinioJava"])
def test_everyday_calls(node, classes, tmp_path, program):
    bucket = f"imported-{program.lower()}"
    node.s3().create_bucket(Bucket=bucket)
    node.adminctl("bucket", "leading-slash", bucket, "drop")
    env = {
        "PATH": os.environ["PATH"],
        "AWS_ACCESS_KEY_ID": node.facts["access_key"],
        "AWS_SECRET_ACCESS_KEY": node.facts["secret_key"],
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", f"-Duser.home={tmp_path}", "-cp", f"{classes}:{JARS}/*"]
    run(*java, program, node.endpoints[0], bucket, env=env, cwd=tmp_path, timeout=500)
