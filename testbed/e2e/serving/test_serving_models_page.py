"""The commands of docs/serving-models.md, as they are written, against a cluster with TLS and a private CA."""

import hashlib
import json
import os
import re
import shutil
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from containers import own_mounts, own_network
from harness import BIN, ROOT, Cluster, run, shared, until
from support.hub_models import read_files
from support.hub_upstream import pull_upstream
from support.model_hub import write_files
from support.recipes import Page, Terminal
from support.users import add_user

PAGE = Page("serving-models.md")
DIRECTORY = "Load models from a directory"
STREAMER = "vLLM's Run:ai streamer"
BLOCKS = {DIRECTORY: 2, "Load models by name": 2, STREAMER: 1, "A cache on each GPU node": 1, "Warm and pin models": 2}
# It needs a Kubernetes cluster with KServe, as does the second block of DIRECTORY.
BLOCKS_NOT_RUN = {"KServe's storage initializer": 1}
# vLLM needs a GPU. Its loader, the Run:ai streamer, reads the same URL with the block's variables instead.
LINES_NOT_RUN = ("pip install 'vllm[runai]'", "vllm serve ")
OLD_HF = ROOT / "target/ci-hub-0.36/bin/hf"
LOADER = ROOT / "target/ci-loaders/bin/python"

WEIGHTS = os.urandom(4 << 20)
HEADER = json.dumps({"w": {"dtype": "U8", "shape": [len(WEIGHTS)], "data_offsets": [0, len(WEIGHTS)]}}).encode()
MODEL = {"config.json": b"{}", "model.safetensors": len(HEADER).to_bytes(8, "little") + HEADER + WEIGHTS}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Its nodes have the page's settings, and not those that `testbed up` adds."""
    settings = dict(setting.split("=") for setting in PAGE.inline("Load models by name", "HOLDFAST_"))
    daemon = tmp_path_factory.mktemp("defaults") / "holdfastd"
    daemon.write_text(
        f'#!/bin/sh\nunset HOLDFAST_FAULTS HOLDFAST_MEMORY HOLDFAST_READ_CACHE\nexec {BIN}/holdfastd "$@"\n'
    )
    daemon.chmod(0o755)
    with own_network(), shared(2, 2, tls=True, env=settings, holdfastd=daemon) as cluster:
        yield cluster


def terminal_for(cluster: Cluster, home: Path) -> Terminal:
    values = {
        "'https://storage-node{1...8}:9000'": " ".join(cluster.endpoints),
        "https://storage-node1:9000": cluster.endpoints[0],
        "/path/to/ca.crt": cluster.facts["ca"],
    }
    return Terminal(home, values)


@pytest.fixture
def operator(cluster: Cluster, folder: Path) -> Terminal:
    terminal = terminal_for(cluster, folder / "operator")
    terminal.env |= cluster.login | {"HOLDFAST_ENDPOINT": cluster.endpoints[0]}
    write_files(terminal.home / "my-model", MODEL)
    return terminal


@pytest.fixture(scope="module")
def caches(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """The machines gpu-a1, at the default address, and gpu-b1."""
    folder = tmp_path_factory.mktemp("machines")
    [start] = PAGE.blocks("A cache on each GPU node")
    policy, _ = PAGE.blocks("Warm and pin models")
    (folder / "policy.json").write_text(policy)
    cluster.adminctl("policy", "set", "cache", folder / "policy.json")
    _, password = add_user(cluster, "cache", "cache")
    with own_mounts(), ExitStack() as running:
        for name, address in (("gpu-a1", {}), ("gpu-b1", {"HOLDFAST_ADDRESS": "127.0.0.2:9000"})):
            terminal = terminal_for(cluster, folder / name)
            for directory in ("nvme", "certs/CAs"):
                (terminal.home / directory).mkdir(parents=True)
            run("mount", "-t", "tmpfs", "-o", "size=4t", "nvme", terminal.home / "nvme")
            shutil.copy(cluster.facts["ca"], terminal.home / "certs/CAs")
            terminal.values |= {"/mnt/": f"{terminal.home}/", "KEY=...": f"KEY={password}"}
            terminal.env |= address | {"HOLDFAST_CACHE_NAME": name}
            running.callback(terminal.start(f"{start.rstrip()} --certs-dir certs").stop, signal.SIGKILL)
        until("both should be listed", lambda: len(cluster.ask("cache", "status")["gateways"]) == 2)
        yield


def test_every_block_is_run_or_named() -> None:
    assert PAGE.count_blocks() == BLOCKS | BLOCKS_NOT_RUN


@pytest.mark.long("CI runs the same commands in test_cache_path.py")
@pytest.mark.usefixtures("caches")
def test_the_servers_get_a_directory(cluster: Cluster, operator: Terminal, folder: Path) -> None:
    """vLLM and SGLang need a GPU. In their place, `hf` finds a name offline, and the directory is copied."""
    write_files(operator.home / "my-model", {"checkpoint-1/optimizer.pt": b"excluded"})
    operator.run("adminctl hub push my-model acme/served")
    user = terminal_for(cluster, folder / "user")
    password = add_user(cluster, "server", "readonly")[1]
    user.values = {"=inference": "=server", "KEY=...": f"KEY={password}", "acme/my-model": "acme/served"}
    servers = """
        vllm() { if [ -d "$2" ]; then cp -r "$2" vllm; else cp -r "$(hf download --quiet "$2")" named; fi; }
        python() { cp -r "$4" sglang; }
    """
    user.run(servers + PAGE.blocks(DIRECTORY)[0])
    assert read_files(user.home / "vllm") == read_files(user.home / "sglang") == MODEL
    assert read_files(user.home / "named") == read_files(operator.home / "my-model")


@pytest.mark.long("CI imports, pushes and downloads models in the tests of the hub")
def test_an_imported_and_a_pushed_model_load_by_name(cluster: Cluster, operator: Terminal, folder: Path) -> None:
    if not OLD_HF.exists():
        pytest.skip("huggingface_hub 0.36 is not installed; run .ci/install-tools --long")
    publish, download = PAGE.blocks("Load models by name")
    name = download.split()[-1]
    with pull_upstream() as upstream:
        upstream.add(name, MODEL | {"onnx/model.onnx": b"excluded", "openvino/model.xml": b"excluded"})
        operator.values["hub import"] = f"hub import --from {upstream.url}"
        [token] = re.findall(r"^hf_holdfast\S+", operator.run(publish), re.MULTILINE)
    # Versions 0.x and 1.x of huggingface_hub take the CA from different variables.
    for model, first_on_path in ((name, ""), ("acme/my-model", f"{OLD_HF.parent}:")):
        user = terminal_for(cluster, folder / model.split("/")[0])
        user.env["PATH"] = first_on_path + user.env["PATH"]
        user.values |= {"hf_holdfast...": token, name: model}
        user.run(download)
        [snapshot] = user.home.glob(".cache/huggingface/hub/models--*/snapshots/*")
        assert read_files(snapshot) == MODEL


@pytest.mark.long("it needs PyTorch; CI warms caches and reads ranges with boto3")
@pytest.mark.usefixtures("caches")
def test_models_are_warmed_and_stream_from_the_cache(cluster: Cluster, operator: Terminal, folder: Path) -> None:
    if not LOADER.exists():
        pytest.skip("the loaders are not installed; run .ci/install-tools --long")
    s3 = cluster.s3()
    s3.create_bucket(Bucket="models")
    for revision in ("v1", "v2"):
        s3.put_object(Bucket="models", Key=f"my-model/{revision}/model.safetensors", Body=MODEL["model.safetensors"])
    operator.run("adminctl hub push my-model acme/my-model; adminctl hub push my-model acme/large")

    _, warm = PAGE.blocks("Warm and pin models")
    assert "gpu-b1" in operator.run(warm)
    [forget] = PAGE.inline("Warm and pin models", "cache forget '")
    operator.run(f"adminctl {forget}")
    assert [it["target"] for it in cluster.ask("cache", "status")["requests"]] == ["s3://models/my-model/v2/"]

    resources = ["arn:aws:s3:::models", "arn:aws:s3:::models/*"]
    statement = {"Effect": "Allow", "Action": PAGE.inline("Load models from S3", "s3:G", "s3:L"), "Resource": resources}
    (folder / "loader.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    cluster.adminctl("policy", "set", "loader", folder / "loader.json")
    user = terminal_for(cluster, folder / "user")
    user.values["KEY=..."] = f"KEY={add_user(cluster, 'inference', 'loader')[1]}"
    [vllm] = PAGE.blocks(STREAMER)
    user.run("\n".join(line for line in vllm.splitlines() if not line.startswith(LINES_NOT_RUN)))
    [url] = re.findall(r"vllm serve (\S+)", vllm)
    loader = f"{LOADER} {ROOT}/testbed/e2e/benchmarks/streamer_loader.py"
    output = user.run(f"{loader} <<END\nload $AWS_ENDPOINT_URL {url}/model.safetensors\ndigest\nEND")
    assert json.loads(output.splitlines()[-1]) == {"w": hashlib.sha256(WEIGHTS).hexdigest()}
