"""Other real clients load through an empty hub: `datasets`, llama.cpp, and the oldest `huggingface_hub` that works."""

import io
import os
import sys

import pyarrow
import pyarrow.parquet
import pytest
from harness import run, shared
from minio_server import find_program
from support.hub_pulls import DEAD, FILES, LARGE
from support.hub_upstream import pull_upstream
from support.model_hub import hub_client

pytestmark = pytest.mark.long("it installs clients; CI has the current huggingface_hub")

OLDEST = "huggingface_hub==0.21.0"


@pytest.fixture(scope="module")
def upstream():
    with pull_upstream() as made:
        yield made


@pytest.fixture(scope="module")
def cluster(upstream):
    with shared(2, 1, env=upstream.settings("o/*,datasets/o/*")) as made:
        yield made


@pytest.fixture
def env(cluster, folder):
    hub = hub_client(cluster)
    clean = {name: value for name, value in os.environ.items() if not name.startswith(("HF_", "LLAMA_"))}
    login = {"HF_ENDPOINT": hub.endpoint, "HF_TOKEN": hub.token, "HF_HOME": str(folder / "home")}
    return clean | login | {"HF_UPDATE_DOWNLOAD_COUNTS": "0", "HF_HUB_DISABLE_TELEMETRY": "1"}


def python_with(folder, package):
    run(sys.executable, "-m", "venv", folder / "venv")
    run(folder / "venv/bin/pip", "install", "-q", package, timeout=500)
    return folder / "venv/bin/python"


def test_datasets_loads_and_streams(upstream, env, folder):
    files = {}
    for shard in range(3):
        table = io.BytesIO()
        rows = [os.urandom(1024).hex() for _ in range(1500)]
        pyarrow.parquet.write_table(pyarrow.table({"text": rows}), table, row_group_size=500)
        files[f"data/train-{shard:05}-of-00003.parquet"] = table.getvalue()
    upstream.add("o/texts", files)
    python = python_with(folder, "datasets")
    for options in ("streaming=True", ""):
        program = f"import datasets; print(sum(1 for _ in datasets.load_dataset('o/texts', split='train', {options})))"
        assert run(python, "-c", program, env=env).stdout == "4500\n"


def test_the_oldest_client_loads(upstream, env, folder):
    upstream.add("o/old", FILES)
    program = "import huggingface_hub; print(huggingface_hub.snapshot_download('o/old'))"
    loaded = folder / run(python_with(folder, OLDEST), "-c", program, env=env).stdout.strip()
    assert {path: (loaded / path).read_bytes() for path in FILES} == FILES


def test_llama_cpp_downloads_also_without_upstream(cluster, upstream, env, folder):
    """The file is not a model, so llama.cpp fails after its download."""
    program = find_program("llama-completion", "ci-llama") or pytest.skip("run .ci/install-tools --long")
    model = upstream.add("o/net-GGUF", {"net-Q4_K_M.gguf": LARGE, "net-Q8_0.gguf": b"other"})
    for cache in (folder / "first", folder / "second"):
        done = run(program, "-hf", model.name, env=env | {"LLAMA_CACHE": str(cache)}, input="", check=False)
        assert {path.read_bytes() == LARGE for path in cache.rglob("*.gguf")} == {True}, done.stderr
        cluster.adminctl("hub", "tag", f"{model.name}@{model.commit}", "main")
        model.statuses += DEAD
    assert model.sent_bytes == len(LARGE)
