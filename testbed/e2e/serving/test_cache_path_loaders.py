"""Real loaders load real models from a cache's directory, as another user than the cache's, and after it is killed."""

import json
import os
import shutil
import signal

import pytest
from harness import ROOT, run, shared
from support.gguf import write_gguf
from support.hub_models import download_original
from support.model_hub import SETTINGS
from support.model_paths import NOBODY, PathCache, as_user

pytestmark = pytest.mark.long("it downloads models from huggingface.co; CI reads the same directories' files")

EMBEDDER = "sentence-transformers/all-MiniLM-L6-v2"


def installed(program):
    path = ROOT / "target" / program
    return path if path.exists() else pytest.skip(f"{program} is not installed; run .ci/install-tools --long")


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 2, env=SETTINGS) as made:
        yield made


@pytest.fixture(scope="module")
def embedder(cluster, tmp_path_factory):
    """The original files of a model that the hub has."""
    folder = tmp_path_factory.mktemp("embedder")
    patterns = ["config.json", "model.safetensors", "tokenizer*.json", "vocab.txt"]
    original = shutil.copytree(download_original(EMBEDDER, patterns, folder / "download"), folder / "original")
    cluster.adminctl("hub", "push", original, EMBEDDER)
    return original


@pytest.fixture
def cache(cluster, start, folder):
    return PathCache(start, folder, cluster.endpoints[0], cluster.login)


@pytest.fixture
def as_nobody(folder):
    """Runs a command as a user who can write only their home, and returns its output."""
    home = folder / "home"
    home.mkdir()
    os.chown(home, NOBODY, NOBODY)

    def run_command(*command, text="", **env):
        env |= {"PATH": os.environ["PATH"], "HOME": str(home), "USER": "nobody"}
        return run(*as_user(NOBODY), *command, cwd=home, env=env, input=text, timeout=500).stdout

    return run_command


def test_transformers_loads_by_path_and_by_name(embedder, cache, as_nobody):
    python = installed("ci-transformers/bin/python")
    program = """if True:
        import sys
        from transformers import AutoModel, AutoTokenizer

        for name in sys.argv[1:]:
            tokens = AutoTokenizer.from_pretrained(name)("These are plain files.", return_tensors="pt")
            print(AutoModel.from_pretrained(name)(**tokens).last_hidden_state[0, 0].tolist())"""
    [expected] = run(python, "-c", program, embedder, timeout=500).stdout.splitlines()
    path = cache.path(EMBEDDER, "--reader", NOBODY)
    root = cache.path(EMBEDDER, "--reader", NOBODY, "--hub-cache")
    cache.daemon.stop(signal.SIGKILL)
    loaded = as_nobody(python, "-c", program, path, EMBEDDER, HF_HUB_CACHE=str(root), HF_HUB_OFFLINE="1")
    assert loaded.splitlines() == [expected] * 2


def test_the_runai_streamer_loads_a_prefix(cluster, embedder, cache, as_nobody):
    python = installed("ci-loaders/bin/python")
    program = (ROOT / "testbed/e2e/benchmarks/streamer_loader.py").read_text()
    cluster.s3().create_bucket(Bucket="models")
    cluster.s3().upload_file(embedder / "model.safetensors", "models", "embedder/model.safetensors")
    path = cache.path("s3://models/embedder", "--reader", NOBODY)
    cache.daemon.stop(signal.SIGKILL)
    commands = f"load {cache.url} {{}}/model.safetensors\ndigest\n"
    expected = run(python, "-c", program, input=commands.format(embedder), timeout=500).stdout.splitlines()[-1]
    assert len(json.loads(expected)) > 100
    loaded = as_nobody(python, "-c", program, text=commands.format(path)).splitlines()[-1]
    assert json.loads(loaded) == json.loads(expected)


def test_llama_cpp_completes_a_sentence(cluster, cache, as_nobody, folder):
    llama = installed("ci-llama/bin/llama-completion")
    patterns = ["config.json", "model.safetensors", "merges.txt", "vocab.json"]
    original = download_original("HuggingFaceTB/SmolLM2-135M-Instruct", patterns, folder / "download")
    (folder / "gguf").mkdir()
    write_gguf(original, folder / "gguf/net-BF16.gguf")
    (folder / "gguf/net-Q8_0.gguf").write_bytes(b"another quantization")
    cluster.adminctl("hub", "push", folder / "gguf", "acme/net-GGUF")
    [model] = cache.path("acme/net-GGUF", "--include", "*BF16*", "--reader", NOBODY).iterdir()
    cache.daemon.stop(signal.SIGKILL)
    options = ["--temp", 0, "-n", 4, "-c", 256, "-t", 1, "-no-cnv"]
    assert "Paris" in as_nobody(llama, "-m", model, "-p", "The capital of France is", *options)
