"""The harness forgives nothing: no retry, no defect in a log, and no skip in CI."""

import os
import re
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import boto3
import pytest
import urllib3
from botocore.exceptions import ClientError
from harness import client, costly, run

CASES = r"""
import shutil
import daemon_logs, pytest
from harness import Daemon

SLED = "thread 'a' panicked at /x/sled-0.34.7/src/pagecache/logger.rs:467:41:\n"

@pytest.fixture
def log(tmp_path):
    def write(text):
        daemon = Daemon(tmp_path, text, binary="echo")
        daemon.ended()
        return daemon.log
    return write

def test_500(log):
    log("ERROR request failed with status 500")

def test_deleted_log(log):
    shutil.rmtree(log("ERROR request failed with an internal error").parent)

def test_cleared_log(log):
    daemon_logs.clear(log(SLED + "Input/output error"))

def test_panic_at_shutdown(log, request):
    request.addfinalizer(lambda: log(SLED + "overflow"))

@pytest.mark.provokes(daemon_logs.SLED_IO_PANIC)
def test_other_panic(log):
    log(SLED + "overflow")

@pytest.mark.provokes(daemon_logs.SLED_IO_PANIC)
def test_allowed_panic(log):
    log(SLED + "Input/output error")

@pytest.mark.skip("mc is not installed")
def test_skip():
    pass

def test_allowed_skip():
    pytest.skip("needs an x86-64 processor")
"""


def test_defects_in_logs_and_unexpected_skips_fail(tmp_path):
    (tmp_path / "test_cases.py").write_text(CASES)
    (tmp_path / "test_module.py").write_text("import pytest\npytest.importorskip('absent')")
    env = os.environ | {"CI": "true", "PYTHONPATH": str(Path(__file__).parents[1])}
    options = ["-p", "strict", "--continue-on-collection-errors", "--basetemp", tmp_path / "temp"]
    done = run(sys.executable, "-m", "pytest", *options, cwd=tmp_path, env=env, check=False)
    failed = set(re.findall(r"^(?:FAILED|ERROR) \S*test_(\w+)", done.stdout, re.MULTILINE))
    expected = {"500", "deleted_log", "cleared_log", "panic_at_shutdown", "other_panic", "skip", "module"}
    assert (done.returncode, failed) == (1, expected), done.stdout


RESUMED_CASES = """
from pathlib import Path
import pytest

@pytest.fixture(autouse=True)
def note(request):
    Path(f"ran-{request.node.name}").touch()
    yield
    assert request.node.name != "test_teardown" or Path("fixed").exists()

def test_passes(): pass
def test_teardown(): pass
def test_fails(): assert Path("fixed").exists()
def test_skipped(): Path("fixed").exists() or pytest.skip("a tool is missing")
"""


@costly
@pytest.mark.parametrize("workers", [0, 2])
def test_a_second_run_repeats_only_the_tests_that_have_not_passed(tmp_path, workers):
    (tmp_path / "test_cases.py").write_text(RESUMED_CASES)
    env = os.environ | {"PYTHONPATH": str(Path(__file__).parents[1])}

    def run_tests():
        options = ["-p", "resume", "--passed-tests=passed", "-n", workers]
        done = run(sys.executable, "-m", "pytest", *options, cwd=tmp_path, env=env, check=False)
        ran = {note.name.removeprefix("ran-test_") for note in tmp_path.glob("ran-*")}
        for note in tmp_path.glob("ran-*"):
            note.unlink()
        return done.returncode, ran

    assert run_tests() == (1, {"passes", "teardown", "fails", "skipped"})
    (tmp_path / "fixed").touch()
    assert run_tests() == (0, {"teardown", "fails", "skipped"})
    assert run_tests() == (0, set())


def test_clients_send_each_request_once():
    paths = []

    class Overloaded(BaseHTTPRequestHandler):
        def do_HEAD(self):
            paths.append(self.path)
            self.send_response_only(503)
            self.send_header("Retry-After", "0")
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Overloaded) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        clients = {
            "default": client(url, "a", "b"),
            "twice": client(url, "a", "b", attempts=2),
            "stock": boto3.client(
                "s3", "us-east-1", endpoint_url=url, aws_access_key_id="a", aws_secret_access_key="b"
            ),
        }
        for name, s3 in clients.items():
            with pytest.raises(ClientError, match="503"):
                s3.head_bucket(Bucket=name)
        assert urllib3.request("HEAD", f"{url}/plain").status == 503
        server.shutdown()
    assert paths == ["/default", "/twice", "/twice", "/stock", "/plain"]
