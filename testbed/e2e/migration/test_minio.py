"""Files that started MinIO start a node: the steps of usual compose files and units, with real daemons. A container is
a root folder of its own on an overlay, with the mounts that an engine gives it."""

import os
import re
import signal
from urllib.request import urlopen

import pytest
from botocore.exceptions import ClientError
from containers import Container, make_bucket
from harness import BIN, Cluster, client, free_port, run, until, wait_ready

KEYS = ("compose-user", "compose#pass$word")
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="mounts need root")


@pytest.fixture
def container(folder):
    made = Container(folder)
    yield made
    made.remove(signal.SIGKILL)


def health(port, path):
    """What `curl` says of a check, as in the files: its exit status with `--fail`, the status and the headers."""
    asked = ("curl", "--silent", "--show-error", "--include", "--fail", f"http://127.0.0.1:{port}/minio/health/{path}")
    done = run(*asked, check=False)
    status = re.match(r"HTTP/1.1 (\d+)", done.stdout)
    return done.returncode, int(status[1]) if status else 0, done.stdout.lower()


@needs_root
def test_a_compose_file_with_one_volume(container):
    """`command: server /data --console-address ":9001"`, root's keys in the environment, a volume at /data: serves, and
    finds everything again in the next container."""
    port = free_port()
    env = {
        "MINIO_ROOT_USER": KEYS[0],
        "MINIO_ROOT_PASSWORD": KEYS[1],
        "MINIO_ADDRESS": f"127.0.0.1:{port}",
        "MINIO_BROWSER": "off",
    }
    s3 = client(f"http://127.0.0.1:{port}", *KEYS)
    for _ in range(2):
        daemon = container.start("server", "/data", "--console-address", ":9001", volume="minio-data", env=env)
        wait_ready(daemon, port)
        assert [health(port, path)[:2] for path in ("live", "ready", "cluster")] == [(0, 200)] * 3
        make_bucket(s3, "uploads")
        s3.put_object(Bucket="uploads", Key="kept", Body=b"x" * 300_000)
        assert s3.get_object(Bucket="uploads", Key="kept")["Body"].read() == b"x" * 300_000
        said = container.remove()
        assert said.count("MINIO_ROOT_USER is used as") == 1, said
        assert "web console" not in said, "MINIO_BROWSER=off overrides --console-address"
        assert KEYS[1] not in said
        assert (container.volumes / "minio-data/_data/identity").exists()


@needs_root
def test_a_container_without_a_volume_warns(container):
    """What is kept in the container's own layer vanishes with it: the warning says how to mount a volume."""
    env = {"MINIO_ROOT_USER": KEYS[0], "MINIO_ROOT_PASSWORD": KEYS[1]}
    port = free_port()
    daemon = container.start("server", "/data", "--address", f"127.0.0.1:{port}", env=env)
    wait_ready(daemon, port)
    until("it should log its start", lambda: "starting holdfastd" in daemon.output())
    said = daemon.output()
    assert "is lost when the container is removed" in said and "-v holdfast-data:/data" in said, said


@needs_root
def test_a_container_that_starts_again_without_its_disk(container):
    """A disk of the host is not mounted after a restart, and an empty folder is in its place. The same container knows
    that its drive is missing. One that is made anew takes the folder, as one did that was never started."""
    port = free_port()
    env = {"MINIO_ROOT_USER": KEYS[0], "MINIO_ROOT_PASSWORD": KEYS[1]}

    def start():
        return container.launch("server", "/data", "--address", f"127.0.0.1:{port}", env=env)

    container.make({"/data": "./disk/minio"})
    wait_ready(start(), port)
    container.daemon.stop()
    run("umount", container.mounted.pop())
    container.bind("/data", "./not-mounted/disk/minio")
    assert start().ended() == 1
    said = container.daemon.output()
    assert "this container used to have a drive there" in said and "--force-recreate" in said, said
    assert os.listdir(container.dir / "not-mounted/disk/minio") == []
    container.remove()
    container.make({"/data": "./not-mounted/disk/minio"})
    wait_ready(start(), port)


@needs_root
def test_data_of_minio_is_left_alone(container):
    """A volume that MinIO has written is neither served nor touched, and the refusal names it."""
    kept = container.volumes / "old/_data"
    (kept / ".minio.sys").mkdir(parents=True)
    (kept / "bucket").mkdir()
    env = {"MINIO_ROOT_USER": KEYS[0], "MINIO_ROOT_PASSWORD": KEYS[1]}
    address = f"127.0.0.1:{free_port()}"
    daemon = container.start("minio", "server", "/data", "--address", address, volume="old", env=env)
    assert daemon.ended() == 1
    assert "contains MinIO data" in daemon.output() and "`adminctl import`" in daemon.output(), daemon.output()
    assert "HOLDFAST_IMPORT_FROM" in daemon.output()
    assert sorted(os.listdir(kept)) == [".minio.sys", "bucket"]


@needs_root
def test_secrets_in_files(container):
    """`secrets:` of a compose file, by the name and by the path; the older names of the variables. The folder of
    certificates is empty, as charts leave it without TLS."""
    port = free_port()
    (container.secrets / "access").write_text(f"{KEYS[0]}\n")
    (container.secrets / "secret").write_text(KEYS[1])
    env = {"MINIO_ACCESS_KEY_FILE": "access", "MINIO_SECRET_KEY_FILE": "/run/secrets/secret"}
    daemon = container.start(
        "server", "/data", "-S", "/etc/minio/certs/", "--address", f"127.0.0.1:{port}", volume="v", env=env
    )
    wait_ready(daemon, port)
    make_bucket(client(f"http://127.0.0.1:{port}", *KEYS), "uploads")


def test_the_start_line_of_aistor(folder, start):
    """`minio server $MINIO_OPTS` from a shell, which keeps the quotes that the reference puts in the variable."""
    port = free_port()
    options = f' --console-address="127.0.0.1:{free_port()}" --address="127.0.0.1:{port}" --ftp="address=:8021" '
    options += "--license /minio.license --object-naming=extended --api='S3'"
    env = {"MINIO_ROOT_USER": KEYS[0], "MINIO_ROOT_PASSWORD": KEYS[1], "MINIO_OPTS": options}
    env |= {"MINIO_LICENSE": "/minio.license", "MINIO_OBJECT_NAMING": "extended"}
    daemon = start("minio", "server", *options.split(), "--allow-root-disk", folder / "disk{1...4}", env=env)
    wait_ready(daemon, port)
    make_bucket(client(f"http://127.0.0.1:{port}", *KEYS), "uploads")
    assert "--license: no effect, because Holdfast needs no license key" in daemon.output()
    assert "in MINIO_OPTS: no effect" not in daemon.output()


def test_a_unit_of_minio(folder, start):
    """`ExecStart=/usr/local/bin/minio server $MINIO_OPTS $MINIO_VOLUMES` with its file of variables, through a link
    named minio; the process reads the same file when only its name is given."""
    port = free_port()
    settings = folder / "default-minio"
    settings.write_text(
        f'\ufeff# MinIO\r\nMINIO_VOLUMES="{folder}/disk1/minio"\r\n'
        f"MINIO_OPTS='--address localhost:{port} --console-address :9001'\r\n"
        f"export MINIO_ROOT_USER={KEYS[0]}\r\nMINIO_ROOT_PASSWORD='{KEYS[1]}'\r\n"
        "MINIO_PROMETHEUS_AUTH_TYPE=public\r\n"
    )
    link = folder / "minio"
    link.symlink_to(BIN / "holdfastd")
    s3 = client(f"http://127.0.0.1:{port}", *KEYS)
    env = {"MINIO_CONFIG_ENV_FILE": str(settings)}
    by_unit = ("--address", f"127.0.0.1:{port}", "--console-address", ":9001", f"{folder}/disk1/minio")
    for args in (by_unit, ()):
        daemon = start("server", "--allow-root-disk", *args, env=env, binary=link)
        wait_ready(daemon, port)
        make_bucket(s3, "uploads")
        with urlopen(f"http://127.0.0.1:{port}/minio/v2/metrics/bucket", timeout=30) as metrics:
            assert metrics.status == 200
        daemon.stop()
    assert KEYS[1] not in daemon.output()


@pytest.mark.parametrize(
    ("env", "reported"),
    [
        pytest.param({}, "no root credentials are set", id="never minioadmin"),
        pytest.param({"MINIO_ROOT_USER": "admin"}, "only one of MINIO_ROOT_USER", id="half of the keys"),
        pytest.param({"MINIO_ROOT_USER": "admin", "MINIO_ROOT_PASSWORD": "short"}, "ROOT_PASSWORD is", id="short"),
        pytest.param({"MINIO_CONFIG_ENV_FILE": "settings"}, "/settings line 1)", id="in a file"),
    ],
)
def test_refusals_in_the_words_of_the_file(folder, start, env, reported):
    """What keeps the node from starting is named as the user wrote it, and shows no secret."""
    (folder / "settings").write_text("MINIO_ROOT_PASSWORD=sesame$1\n")
    if "MINIO_CONFIG_ENV_FILE" in env:
        env = {"MINIO_CONFIG_ENV_FILE": f"{folder}/settings"}
    daemon = start("server", "--allow-root-disk", "--address", f"127.0.0.1:{free_port()}", f"{folder}/d", env=env)
    assert daemon.ended() == 1
    assert reported in daemon.output() and "sesame" not in daemon.output(), daemon.output()


@pytest.mark.parametrize(
    ("env", "reported"),
    [
        pytest.param({"MINIO_VOLUME": "/full"}, "rename it to MINIO_VOLUMES,", id="misspelt"),
        pytest.param({"MINIO_OPTS": "/full"}, "no volumes are set; MINIO_OPTS is", id="where only a unit reads it"),
        pytest.param({}, "no volumes are set; MINIO_ROOT_PASSWORD is", id="nowhere"),
    ],
)
def test_no_empty_store_is_served_for_a_full_one(folder, start, env, reported):
    """`server` with root's keys and a folder that does not arrive: the node ends, and makes nothing."""
    env |= {"MINIO_ROOT_USER": KEYS[0], "MINIO_ROOT_PASSWORD": KEYS[1]}
    daemon = start("server", "--address", f"127.0.0.1:{free_port()}", env=env)
    assert daemon.ended() == 1
    assert reported in daemon.output(), daemon.output()
    assert not (folder / "holdfast-data").exists()


def test_health_of_a_cluster(folder):
    """Two of four nodes go, one after the other: at first any node may stop, then none, then writes have stopped and
    reads go on. Each node is alive all the time."""
    cluster = Cluster(folder, 4, 1)
    port = int(cluster.endpoints[0].rsplit(":", 1)[1])

    def seen():
        paths = ("live", "cluster", "cluster?maintenance=true", "cluster/read", "cluster/read?maintenance=true")
        return [health(port, path)[1] for path in paths]

    try:
        until("any node may stop", lambda: seen() == [200] * 5, details=seen)
        assert "x-minio-write-quorum: 3" in health(port, "cluster")[2]
        assert "x-minio-read-quorum: 2" in health(port, "cluster/read")[2]
        cluster.fault("kill-node", 4)
        until("none may stop", lambda: seen() == [200, 200, 412, 200, 200], details=seen)
        cluster.fault("kill-node", 3)
        until("writes should have stopped", lambda: seen() == [200, 503, 412, 200, 412], details=seen)
        until("it should get no traffic", lambda: health(port, "ready")[:2] == (22, 503))
    finally:
        cluster.down()


def test_the_name_minio_is_kept(folder, start):
    """No new bucket takes the name under which the checks are."""
    port = free_port()
    env = {"MINIO_ROOT_USER": KEYS[0], "MINIO_ROOT_PASSWORD": KEYS[1]}
    daemon = start("server", "--allow-root-disk", "--address", f"127.0.0.1:{port}", f"{folder}/d", env=env)
    wait_ready(daemon, port)
    with pytest.raises(ClientError) as refused:
        client(f"http://127.0.0.1:{port}", *KEYS).create_bucket(Bucket="minio")
    error = refused.value.response["Error"]
    assert error["Code"] == "InvalidBucketName" and "minio" in str(refused.value.response), error
