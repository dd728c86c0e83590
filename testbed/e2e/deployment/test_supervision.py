"""A node under an orchestrator: its probes, the image's health check, and a log reader that stalls."""

import os
import re
import shutil
import signal
import subprocess
import urllib.error
import urllib.request
from contextlib import suppress

import pytest
from containers import own_network
from harness import BIN, ROOT, client, free_port, is_ready, run, shared, until, wait_ready

KEYS = ("someuser", "somepassword")
ENV = {"HOLDFAST_ROOT_USER": KEYS[0], "HOLDFAST_ROOT_PASSWORD": KEYS[1]}


def status(url):
    try:
        with urllib.request.urlopen(url, timeout=30) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code


def test_probes_follow_read_quorum_and_the_safety_of_a_stop():
    """Of four nodes with a drive each, writes need three and reads two."""
    with shared(4, 1) as cluster:

        def probes():
            names = ("ready", "serving", "may-stop")
            return [status(f"{cluster.endpoints[0]}/_health/{name}") for name in names]

        def expect(*statuses):
            until(f"the probes should return {statuses}", lambda: probes() == [*statuses], details=probes)

        s3 = cluster.s3(1)
        s3.create_bucket(Bucket="kept")
        s3.put_object(Bucket="kept", Key="k", Body=b"body")
        expect(200, 200, 200)
        cluster.fault("stop-node", 4)
        expect(200, 200, 412)
        cluster.fault("stop-node", 3)
        expect(503, 200, 412)
        assert s3.get_object(Bucket="kept", Key="k")["Body"].read() == b"body"
        cluster.fault("stop-node", 2)
        expect(503, 503, 200)


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("curl"), reason="needs root and curl")
@pytest.mark.parametrize("hosts", ["", "http://127.0.0.{2...3}:9345"], ids=["single", "waiting"])
def test_the_image_health_check_finds_the_node_by_itself(folder, start, hosts):
    """The address is in a file that the check does not know, and its environment is misleading."""
    (folder / "config.env").write_text("MINIO_ADDRESS=127.0.0.2:9345\n")
    (folder / "exit").write_text("exit 1\n")
    misleading = {"http_proxy": "http://127.0.0.1:1", "HOLDFAST_ADDRESS": ":1", "PATH": "/none"}
    misleading["BASH_ENV"] = str(folder / "exit")
    settings = {"MINIO_CONFIG_ENV_FILE": str(folder / "config.env"), "HOLDFAST_CLUSTER_SECRET": "ab" * 32}

    def check():
        return run(ROOT / "packaging/healthy", env=misleading, check=False)

    with own_network():
        assert check().returncode == 1
        daemon = start("server", "--allow-root-disk", f"{hosts}{folder}/d{{1...2}}", env=ENV | settings)
        until("it should be healthy", lambda: check().returncode == 0, details=daemon.output)
        assert status("http://127.0.0.2:9345/_health/serving") == (503 if hosts else 200)
        daemon.stop()
        assert check().returncode == 1


def test_a_stalled_log_reader_stops_neither_requests_nor_shutdown(folder):
    """The log is a pipe that is full before the node starts."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    with suppress(BlockingIOError):
        while os.write(writer, b"x"):
            pass
    os.set_blocking(writer, True)
    port = free_port()
    command = [BIN / "holdfastd", "--address", f"127.0.0.1:{port}"]
    node = subprocess.Popen(command, cwd=folder, env={}, stdout=writer, stderr=writer)
    try:
        until("it should be ready", lambda: is_ready(port), 60)
        keys = (folder / "holdfast-data/credentials").read_text().split()
        s3 = client(f"http://127.0.0.1:{port}", *keys[:2])
        s3.create_bucket(Bucket="kept")
        s3.put_object(Bucket="kept", Key="k", Body=b"body")
        node.send_signal(signal.SIGTERM)
        assert node.wait(60) == 0
    finally:
        node.kill()
        node.wait()
        os.close(reader)
        os.close(writer)


def test_log_lines_that_cannot_be_written_are_counted(start):
    port = free_port()
    to_full_disk = ("sh", "-c", 'exec "$@" 2>/dev/full', "sh")
    daemon = start("--address", f"127.0.0.1:{port}", env={"HOLDFAST_METRICS": "public"}, before=to_full_disk)
    wait_ready(daemon, port)
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/_metrics", timeout=30) as response:
        assert re.search(rb"^holdfast_process_log_lines_dropped_total [1-9]", response.read(), re.MULTILINE)
