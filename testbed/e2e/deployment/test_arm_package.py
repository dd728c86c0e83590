"""The package for 64-bit ARM, on an emulated Debian of that architecture, in one cluster with two x86-64 nodes.
The image for ARM is tested in test_services.py."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import daemon_logs
import pytest
from harness import run, until
from rack import TOOLS, Rack, disks, rack
from support.deploy_steps import read_step, type_in
from support.packages import ARM, ARM_CPU, NATIVE, build, clean_debian, emulate_arm, need, need_arm

pytestmark = [pytest.mark.arm, pytest.mark.long("CI installs its own package"), pytest.mark.timeout(2400)]

ARCHITECTURES = {1: NATIVE, 2: NATIVE, 3: "arm64"}
# From empty to several stripes, which cost an emulator most.
SIZES = (0, 1, 10 << 10, 100 << 10, 300 << 10, 3_000_000)
# The page's cluster, and this one.
VALUES = {"{1..8}": "{1..3}", "node{1...8}": "node{1...3}", "holdfast{1...8}": "holdfast{1...2}"}
INSTALL = """
ssh root@storage-node{node} 'set -e
    apt-get install --yes /tmp/holdfast.deb
    for n in 1 2; do mount --mkdir /dev/nvme${{n}}n1 /mnt/holdfast$n; chown holdfast: /mnt/holdfast$n; done'
"""


@pytest.fixture
def machines(folder: Path) -> Iterator[Rack]:
    """Three machines with two formatted disks each, and the packages on the operator's machine."""
    need(*TOOLS, "mmdebstrap")
    need_arm()
    build("deb", folder)
    build("deb", folder, {"arm64": ARM.parent})
    with emulate_arm(), rack() as made, disks(made, 2 * len(ARCHITECTURES), 1 << 30) as devices:
        for device in devices:
            run("mkfs.xfs", "-q", device)
        made.install(as_if=())
        for node, arch in ARCHITECTURES.items():
            drives = {f"nvme{number}n1": devices.pop() for number in (1, 2)}
            made.add_node(node, drives, None if arch == NATIVE else clean_debian(arch))
        made.options[3] += [f"--setenv={name}={value}" for name, value in ARM_CPU.items()]
        made.boot(*ARCHITECTURES)
        for package in folder.glob("holdfast_*.deb"):
            shutil.copy(package, made.desk / "root")
        yield made
        for node in made.booted:
            daemon_logs.add(f"node {node}", made.typed(f"ssh 10.0.2.{node} journalctl -u holdfast -o cat")[1])


def write_objects(machines: Rack, node: int, prefix: str) -> list[str]:
    """Stores an object of each size through a node. The operator's machine keeps a file with the same name."""
    keys = [f"{prefix}-{size}" for size in SIZES]
    for key, size in zip(keys, SIZES, strict=True):
        (machines.desk / "root" / key).write_bytes(os.urandom(size))
        type_in(machines, f"s3 --upload-file {key} https://storage-node{node}:9000/first/{key}")
    return keys


def check_objects(machines: Rack, node: int, keys: list[str]) -> None:
    for key in keys:
        type_in(machines, f"s3 https://storage-node{node}:9000/first/{key} > read\ncmp read {key}")


def test_installed_arm_node_serves_in_a_cluster_with_x86_nodes(machines: Rack) -> None:
    """Goal: the ARM package installs, and systemd runs its node, which reads and writes what x86-64 nodes do.
    Method: the steps of docs/deploy.md with TLS. Then an x86-64 node fails, so that every read needs ARM's shards."""
    type_in(machines, *read_step(1, VALUES))
    # The emulated system has no package mirror for the tools that the step's last line adds.
    [install] = read_step(2, VALUES)
    type_in(machines, install.partition("all apt-get")[0])
    for node in ARCHITECTURES:
        type_in(machines, INSTALL.format(node=node))
    assert type_in(machines, "ssh storage-node3 dpkg --print-architecture") == "arm64\n"
    create_secrets, copy_secrets = read_step(5, VALUES)
    type_in(machines, create_secrets)
    with (machines.desk / "root/holdfast.default").open("a") as settings:
        # A cached object would be served without reading its shards.
        settings.writelines(f"{name}={value}\n" for name, value in (ARM_CPU | {"HOLDFAST_READ_CACHE": "off"}).items())
    start, show_cluster, _, store_first_object = read_step(6, VALUES)
    type_in(machines, copy_secrets + start)

    def wait_for_all_drives() -> None:
        until("all drives should serve", lambda: "6 of 6 drives serving" in machines.typed(show_cluster)[1])

    wait_for_all_drives()
    type_in(machines, store_first_object)
    process = "ssh storage-node3 'stat -c %U /proc/$(systemctl show holdfast --property MainPID --value)'"
    assert type_in(machines, process) == "holdfast\n"
    type_in(machines, "ssh storage-node3 'systemctl start holdfast-hardware && test -s /run/holdfast/hardware.json'")

    from_x86 = write_objects(machines, 1, "x86")
    from_arm = write_objects(machines, 3, "arm")
    check_objects(machines, 3, from_x86)
    check_objects(machines, 1, from_arm)

    # The ARM node recovers from a crash, and its own adminctl reports that.
    type_in(machines, "ssh storage-node3 'systemctl kill --signal KILL holdfast && systemctl restart holdfast'")
    wait_for_all_drives()
    login = "set -a; . /etc/default/holdfast; HOLDFAST_CA=/etc/holdfast/certs/CAs/ca.crt"
    info = f"ssh storage-node3 '{login}; adminctl --endpoint https://localhost:9000 cluster info'"
    assert "of 6 drives serving" in type_in(machines, info)
    until("node 2 should be allowed to stop", lambda: machines.typed("adminctl status stop storage-node2")[0] == 0)

    machines.kill(2)
    degraded = write_objects(machines, 1, "degraded-x86") + write_objects(machines, 3, "degraded-arm")
    for node in (1, 3):
        check_objects(machines, node, from_x86 + from_arm + degraded)

    # The remaining x86-64 node cannot serve alone, so the reads above did need the ARM node.
    type_in(machines, "ssh storage-node3 systemctl stop holdfast")
    code, output = machines.typed(f"s3 https://storage-node1:9000/first/{from_x86[-1]} > read")
    assert code != 0 and "503" in output, output


def test_arm_tarball_has_the_files_of_the_debian_packages(folder: Path) -> None:
    need_arm()
    build("deb tar", folder, {"arm64": ARM.parent})
    [package], [tarball] = folder.glob("holdfast_*.deb"), folder.glob("*.tar.gz")
    facts = run("dpkg-deb", "--field", package, "Package", "Architecture", "Depends").stdout
    assert "Package: holdfast\nArchitecture: arm64\nDepends: libc6 (>= 2." in facts, facts
    for made in folder.glob("*.deb"):
        run("dpkg-deb", "--extract", made, folder / "deb")
    run("tar", "-xzf", tarball, "--one-top-level=tar", "--strip-components=1", cwd=folder)
    assert run("diff", "--recursive", "--brief", folder / "deb", folder / "tar").stdout == ""
