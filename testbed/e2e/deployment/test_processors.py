"""Nodes on other processors, in an emulator: 64-bit ARM stores objects, alone and beside x86-64, and either opens the
drives of the other. So does an x86-64 without AVX2, which virtual machines show by default."""

import os
import platform
import shutil
from io import BytesIO

import pytest
from harness import BIN, Cluster, costly
from objects import digest
from support.packages import ARM, EMULATOR

# What QEMU and Proxmox show by default.
PLAIN = ["qemu-x86_64-static", "-cpu", "qemu64"]
# Of twenty objects one has several stripes, which cost an emulator most.
SIZES = (1_500_000, 300 << 10, 100 << 10, 0, 1, *(size << 10 for size in range(1, 16)))
# For an emulated node on a busy machine.
READY_WITHIN = 240


@pytest.fixture
def mixed(tmp_path):
    """Makes a cluster whose nodes named in a file are ARM ones whenever they start."""
    if not shutil.which(EMULATOR[0]) or not ARM.exists():
        pytest.skip(f"needs {EMULATOR[0]} and {ARM}")
    is_arm, either, made = tmp_path / "arm", tmp_path / "holdfastd", []
    either.write_text(f"""#!/bin/sh
# A node's folder is its working folder.
grep --quiet "${{PWD##*/}}" {is_arm} && exec {" ".join(EMULATOR)} {ARM} "$@"
exec {BIN / "holdfastd"} "$@"
""")
    either.chmod(0o755)

    def make(nodes, drives, *arm):
        choose(*arm)
        made.append(
            Cluster(tmp_path / f"cluster{len(made)}", nodes, drives, holdfastd=either, ready_within=READY_WITHIN)
        )
        return made[-1]

    def choose(*arm):
        is_arm.write_text("".join(f"node{node}\n" for node in arm))

    yield make, choose
    for cluster in made:
        cluster.down()


def fill(s3, bucket, count):
    s3.create_bucket(Bucket=bucket)
    bodies = {f"{n:03}": os.urandom(SIZES[n % len(SIZES)]) for n in range(count)}
    for key, body in bodies.items():
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    return {key: digest(body) for key, body in bodies.items()}


def held(s3, bucket, keys):
    return {key: digest(s3.get_object(Bucket=bucket, Key=key)["Body"].read()) for key in keys}


@pytest.mark.arm
@pytest.mark.long("CI runs the tests of hashes, erasure coding and the stored formats in the emulator")
def test_an_arm_node_returns_what_it_stored(mixed):
    """A hundred objects of all kinds of storage, also after the node was killed."""
    make, _ = mixed
    cluster = make(1, 4, 1)
    stored = fill(cluster.s3(), "alone", 100)
    cluster.fault("kill-node", 1)
    cluster.fault("start-node", 1)
    cluster.wait_healthy()
    assert held(cluster.s3(), "alone", stored) == stored


@costly
def test_a_processor_without_avx2_stores_what_others_read(tmp_path):
    """The story: such a node said "ready" and died of an illegal instruction at the first large upload. Method: objects
    of all kinds of storage and an upload in parts; then a node with all instructions reads the same drives."""
    if platform.machine() != "x86_64":
        pytest.skip("needs an x86-64 processor")
    if not shutil.which(PLAIN[0]):
        pytest.skip(f"needs {PLAIN[0]}")
    emulated, either = tmp_path / "emulated", tmp_path / "holdfastd"
    emulated.touch()
    either.write_text(f"""#!/bin/sh
[ -e {emulated} ] && exec {" ".join(PLAIN)} {BIN / "holdfastd"} "$@"
exec {BIN / "holdfastd"} "$@"
""")
    either.chmod(0o755)
    cluster = Cluster(tmp_path / "cluster", 1, 4, holdfastd=either, ready_within=READY_WITHIN)
    try:
        stored = fill(cluster.s3(), "plain", 20)
        large = os.urandom(20_000_000)
        cluster.s3().upload_fileobj(BytesIO(large), "plain", "large")
        stored["large"] = digest(large)
        assert held(cluster.s3(), "plain", stored) == stored
        cluster.fault("stop-node", 1)
        emulated.unlink()
        cluster.fault("start-node", 1)
        cluster.wait_healthy()
        assert held(cluster.s3(), "plain", stored) == stored
    finally:
        cluster.down()


@pytest.mark.arm
@pytest.mark.long("CI runs the tests of hashes, erasure coding and the stored formats in the emulator")
def test_both_architectures_are_one_cluster(mixed):
    """What one node stores the other returns. Then both exchange processors, and read the drives of the other."""
    make, choose = mixed
    cluster = make(2, 2, 2)
    stored = {node: fill(cluster.s3(node), f"from{node}", 20) for node in (1, 2)}
    for node in (1, 2):
        assert held(cluster.s3(3 - node), f"from{node}", stored[node]) == stored[node]
    for node in (1, 2):
        cluster.fault("stop-node", node)
    choose(1)
    # Neither is ready without the other.
    cluster.start(1, 2)
    cluster.wait_healthy()
    for node in (1, 2):
        assert held(cluster.s3(node), f"from{node}", stored[node]) == stored[node]
        assert held(cluster.s3(3 - node), f"from{node}", stored[node]) == stored[node]
