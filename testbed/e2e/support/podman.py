"""Rootless Podman and Docker Compose, with a user, a network and mounts that only the test sees."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import daemon_logs
from containers import own_network
from harness import ROOT, run, until

COMPOSE = ROOT / "target/ci-compose/bin/docker-compose"
USER = 47_000
# These settings work without systemd, delegated cgroups or a network helper.
CONTAINERS_CONF = """
[containers]
netns = "host"
default_ulimits = []
default_sysctls = []
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
"""
ACCOUNT_FILES = {
    "passwd": f"root:x:0:0::/root:/bin/sh\ntester:x:{USER}:{USER}::HOME:/bin/sh\n",
    "subuid": "tester:300000:65536\n",
    "subgid": "tester:300000:65536\n",
}
# The first process of the namespaces. When it ends, so does every container.
INIT = """
for name in passwd subuid subgid; do mount --bind "$name" "/etc/$name"; done
mount -t tmpfs shm /dev/shm
mount --make-rshared /
touch started
sleep 3600 & wait
"""


class Podman:
    def __init__(self, home: Path, namespaces: Path) -> None:
        self.home = home
        self.socket = home / "run/podman.sock"
        self.enter = [
            *("nsenter", f"--mount={namespaces}/mnt", f"--pid={namespaces}/pid_for_children"),
            *("setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"),
            *("env", "-i", f"--chdir={home}", f"HOME={home}", f"XDG_RUNTIME_DIR={home}/run"),
            *("PATH=/usr/bin:/usr/sbin", "podman"),
        ]

    def __call__(self, *args: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        return run(*self.enter, *args, check=check, timeout=300)

    def logs(self, container: str) -> str:
        done = self("logs", container)
        daemon_logs.add(container, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def compose(self, text: str, service: str, *args: str) -> str:
        """Runs Docker Compose on a file, with `service` moved to the test's network."""
        (self.home / "compose.yaml").write_text(text)
        override = {"services": {service: {"network_mode": "host", "pull_policy": "never"}}}
        (self.home / "compose.override.yaml").write_text(json.dumps(override))
        env = {"DOCKER_HOST": f"unix://{self.socket}", "HOME": str(self.home)}
        return run(COMPOSE, *args, cwd=self.home, env=env, timeout=300).stdout


@contextmanager
def rootless_podman(home: Path) -> Iterator[Podman]:
    """The calling thread shares the containers' network, where the usual ports are free."""
    config = home / ".config/containers"
    config.mkdir(parents=True)
    (home / "run").mkdir(mode=0o700)
    (config / "containers.conf").write_text(CONTAINERS_CONF)
    (config / "storage.conf").write_text('[storage]\ndriver = "overlay"\n')
    for name, text in ACCOUNT_FILES.items():
        (home / name).write_text(text.replace("HOME", str(home)))
    home.chmod(0o755)
    for path in [home, *home.rglob("*")]:
        shutil.chown(path, USER, USER)
    unshare = ["unshare", "--mount-proc", "--pid", "--kill-child", "bash", "-ec", INIT]
    with own_network():
        processes = [subprocess.Popen(unshare, cwd=home)]
        try:
            until("the namespaces should be set up", (home / "started").exists)
            podman = Podman(home, Path(f"/proc/{processes[0].pid}/ns"))
            service = ["system", "service", "--time=0", f"unix://{podman.socket}"]
            processes.append(subprocess.Popen([*podman.enter, *service]))
            until("Podman should listen", podman.socket.exists)
            yield podman
        finally:
            processes[0].kill()
            for process in processes:
                process.wait()
