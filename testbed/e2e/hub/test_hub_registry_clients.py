"""Ollama, oras and containerd run the manual's commands against the hub's registry."""

import json
import os
import random
import subprocess
import urllib.request
from contextlib import contextmanager

import pytest
from console import allow
from harness import ROOT, free_port, is_ready, run, shared, until
from support.gguf import write_gguf
from support.hub_models import download_original, push, read_files
from support.model_hub import SETTINGS, hub_client
from support.recipes import Page, Terminal

pytestmark = pytest.mark.long("it needs large tools; CI has test_hub_registry.py")

OLLAMA, ORAS, CONTAINERD = Page("hub.md").blocks("Ollama, oras and image volumes")
TOOLS = [ROOT / "target/ci-ollama/bin", ROOT / "target/ci-containerd/usr/bin"]


@pytest.fixture
def cluster():
    with shared(1, 2, env=SETTINGS) as made:
        yield made


@pytest.fixture
def terminal(cluster, folder):
    if not all(path.exists() for path in TOOLS):
        pytest.skip("the clients are not installed; run .ci/install-tools --long")
    values = {"storage-node1:9000": cluster.endpoints[0].removeprefix("http://"), "/mnt/net": str(folder / "mounted")}
    values |= {it: f"{it} --plain-http" for it in ("oras login", "oras pull", "ctr image pull")}
    made = Terminal(folder / "home", values | {"ollama pull": "ollama pull --insecure"})
    made.env |= {"PATH": ":".join([made.env["PATH"], *map(str, TOOLS)]), "HF_TOKEN": hub_client(cluster).token}
    return made


@pytest.fixture
def files(cluster, folder):
    made = {"config.json": b"{}", "copy.json": b"{}", "empty": b"", f"{'long/' * 25}ü.txt": b"text"}
    made["model.safetensors"] = random.randbytes((11 << 20) + 1)
    push(cluster, folder, "Acme/Net", made)
    return made


@contextmanager
def running(terminal, *command):
    with subprocess.Popen(command, env=terminal.env, stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.terminate()


def test_oras_gets_identical_files_and_cannot_push(terminal, files):
    assert "hub token" in terminal.run(ORAS.replace("$HF_TOKEN", "wrong"), fails=True)
    terminal.run(ORAS)
    assert read_files(terminal.home / "net") == files
    assert "main-tar" in terminal.run("oras repo tags --plain-http storage-node1:9000/acme/net")
    pushing = "oras push --plain-http storage-node1:9000/acme/net:new net/config.json"
    assert "read-only" in terminal.run(pushing, fails=True)


@pytest.mark.skipif(os.geteuid() != 0, reason="containerd needs root")
def test_containerd_mounts_identical_files(terminal, files, folder):
    socket, mounted = folder / "containerd.sock", folder / "mounted"
    mounted.mkdir()
    disabled = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
    (folder / "config.toml").write_text(f"version = 2\ndisabled_plugins = {json.dumps(disabled)}\n")
    places = [f"--{it}={folder / it}" for it in ("root", "state")]
    terminal.env["CONTAINERD_ADDRESS"] = str(socket)
    with running(terminal, TOOLS[1] / "containerd", f"--config={folder}/config.toml", f"--address={socket}", *places):
        until("containerd should listen", socket.exists)
        try:
            terminal.run(CONTAINERD)
            assert read_files(mounted) == files
        finally:
            run("umount", mounted, check=False)


def test_ollama_answers_a_chat_with_the_models_template(cluster, terminal, folder):
    patterns = ["config.json", "model.safetensors", "merges.txt", "vocab.json", "tokenizer_config.json"]
    original = download_original("HuggingFaceTB/SmolLM2-135M-Instruct", patterns, folder / "download")
    template = json.loads((original / "tokenizer_config.json").read_text())["chat_template"]
    (folder / "gguf").mkdir()
    write_gguf(original, folder / "gguf/net-BF16.gguf", {"tokenizer.chat_template": template})
    (folder / "gguf/net-Q8_0.gguf").write_bytes(b"another quantization")
    cluster.adminctl("hub", "push", folder / "gguf", "acme/net")
    port = free_port()
    terminal.env |= {"OLLAMA_HOST": f"127.0.0.1:{port}", "OLLAMA_NO_CLOUD": "1"}
    pull = OLLAMA.replace("Q4_K_M", "BF16")

    def chat(**more):
        messages = [{"role": "user", "content": "What is the capital of France?"}]
        options = {"temperature": 0, "num_predict": 60, "num_ctx": 256, "num_thread": 1}
        body = {"model": terminal.fill_in(pull).split()[-1], "messages": messages, "options": options, "stream": False}
        url = f"http://127.0.0.1:{port}/api/chat"
        with urllib.request.urlopen(url, json.dumps(body | more).encode(), timeout=300) as response:
            return json.load(response)

    with running(terminal, TOOLS[0] / "ollama", "serve"):
        until("Ollama should listen", lambda: is_ready(port, "/"))
        assert "must allow anonymous requests" in terminal.run(pull, fails=True)
        public = {"Version": "2012-10-17", "Statement": [allow("s3:GetObject", "hub/models/*", Principal="*")]}
        cluster.s3().put_bucket_policy(Bucket="hub", Policy=json.dumps(public))
        assert "it has BF16, Q8_0" in terminal.run(OLLAMA, fails=True)
        terminal.run(pull)
        prompt = chat(_debug_render_only=True)["_debug_info"]["rendered_template"]
        assert prompt == "<|im_start|>user\nWhat is the capital of France?<|im_end|>\n<|im_start|>assistant\n"
        reply = chat()
        assert "Paris" in reply["message"]["content"] and reply["done_reason"] == "stop", reply
