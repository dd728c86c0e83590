"""adminctl on a node finds the service's settings by itself, and fails when it has checked nothing."""

import json
import os

import pytest
from containers import own_mounts
from harness import BIN, free_port, run, until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="a private /etc/default needs root")


@pytest.fixture
def defaults(folder):
    """An empty directory in place of /etc/default, for this test only."""
    path = folder / "default"
    path.mkdir()
    with own_mounts():
        run("mount", "--bind", path, "/etc/default")
        yield path


def adminctl(*args, **env):
    return run(BIN / "adminctl", *args, env=env, check=False)


def test_preflight_checks_the_drives_of_the_settings(folder, defaults):
    def failures(**env):
        done = adminctl("preflight", "--json", **env)
        assert done.returncode == 1, done
        return str([check for check in json.loads(done.stdout)["checks"] if check["verdict"] == "fail"])

    assert "no volumes are known" in failures()
    (defaults / "holdfast").write_text("HOLDFAST_VOLUMES=''\n")
    (defaults / "minio").write_text(f'MINIO_VOLUMES="{folder}/minio{{1...2}}"\n')
    assert f"{folder}/minio2" in failures()
    (defaults / "holdfast").write_text(f"HOLDFAST_VOLUMES='{folder}/own{{1...2}}'\n")
    assert f"{folder}/own2" in failures()
    assert f"{folder}/other" in failures(MINIO_VOLUMES=f"{folder}/other")


@pytest.mark.parametrize("tls", [False, True], ids=["http", "https"])
def test_adminctl_needs_no_flags_on_a_node(folder, defaults, start, tls):
    """The port is not the default, the password is in a file, and the CA is private."""
    (folder / "password").write_text("some password\n")
    settings = {
        "HOLDFAST_VOLUMES": f"{folder}/d{{1...2}}",
        "HOLDFAST_ADDRESS": f"127.0.0.1:{free_port()}",
        "HOLDFAST_ROOT_USER": "someuser",
        "HOLDFAST_ROOT_PASSWORD_FILE": str(folder / "password"),
    }
    if tls:
        (folder / "certs/CAs").mkdir(parents=True)
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 30"
        leaf = "-CA certs/CAs/ca.crt -CAkey ca.key -extensions usr_cert -addext subjectAltName=DNS:localhost"
        run(*f"{new} -subj /CN=ca -keyout ca.key -out certs/CAs/ca.crt".split(), cwd=folder)
        run(*f"{new} -subj /CN=node {leaf} -keyout certs/private.key -out certs/public.crt".split(), cwd=folder)
        settings["HOLDFAST_CERTS_DIR"] = str(folder / "certs")
    (defaults / "holdfast").write_text("".join(f"{name}='{value}'\n" for name, value in settings.items()))
    daemon = start("server", "--allow-root-disk", env=settings)
    until("it should be ready", lambda: adminctl("health").returncode == 0, 60, lambda: adminctl("health"))
    cluster = json.loads(adminctl("--json", "cluster", "info").stdout)["cluster"]
    assert adminctl("--user", "other", "cluster", "info").returncode == 1, "root's password is not borrowed"
    daemon.stop()
    assert adminctl("cluster", "wipe", "--cluster", cluster).returncode == 0
    assert not (folder / "d1/identity").exists()
