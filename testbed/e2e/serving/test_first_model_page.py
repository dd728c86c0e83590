"""The commands of docs/first-model.md, as they are written."""

import os
import re
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from containers import own_network
from harness import ROOT, free_port, is_ready, until, wait_ready
from support.hub_models import read_files
from support.hub_upstream import pull_upstream
from support.recipes import Page, Terminal

PAGE = Page("first-model.md")
NODE, CACHE, IMPORT, LOAD = (block for _, block in PAGE.all_blocks())
NAME = IMPORT.split()[3]
TRANSFORMERS = ROOT / "target/ci-transformers/bin"


@contextmanager
def third_terminal(home: Path, node_port: int, cache_port: int) -> Iterator[Terminal]:
    """The node and the cache run in the other two."""
    values = {":9000": f":{node_port}", ":9002": f":{cache_port}"}
    with ExitStack() as running:
        node = Terminal(home, values).start(NODE)
        running.callback(node.stop, signal.SIGKILL)
        wait_ready(node, node_port)
        cache = Terminal(home, values).start(CACHE)
        running.callback(cache.stop, signal.SIGKILL)
        until("the cache should listen", lambda: is_ready(cache_port, "/_health/serving"), details=cache.output)
        yield Terminal(home, values)


def test_the_page_leads_to_a_directory_with_the_model(folder: Path) -> None:
    """The upstream is the suite's own, and the directory is copied instead of loaded."""
    model = {"config.json": b"{}", "model.safetensors": b"weights"}
    with own_network(), third_terminal(folder, 9000, 9002) as terminal:
        with pull_upstream() as upstream:
            upstream.add(NAME, model | {"onnx/model.onnx": b"excluded"})
            terminal.run(f"{IMPORT.rstrip()} --from {upstream.url}")
        terminal.run('python3() { cp -r "$2" loaded; }\n' + LOAD)
        assert read_files(folder / "loaded") == model
        at_the_node = terminal.run(f"adminctl cache path {NAME}", fails=True)
        assert "docs/first-model.md" in at_the_node
    [delete] = PAGE.inline("Next steps", "chmod")
    terminal.run(delete)
    assert not (folder / "model-cache").exists()


@pytest.mark.long("it needs huggingface.co and PyTorch; CI runs the same commands with a small upstream")
def test_the_real_model_completes_a_sentence(folder: Path) -> None:
    """A network of its own would not reach huggingface.co, so the ports differ from the page's."""
    if not TRANSFORMERS.exists():
        pytest.skip("transformers is not installed; run .ci/install-tools --long")
    node_port = free_port()
    with third_terminal(folder, node_port, free_port()) as terminal:
        terminal.env |= {name: value for name, value in os.environ.items() if re.match("(?i)ssl_|https_proxy", name)}
        terminal.env["HOLDFAST_ENDPOINT"] = f"http://127.0.0.1:{node_port}"
        terminal.env["PATH"] = f"{TRANSFORMERS}:{terminal.env['PATH']}"
        imported = terminal.run(IMPORT)
        assert "The capital of France is Paris" in terminal.run(LOAD)

        [download] = re.findall(r"^load it: (.+)", imported, re.MULTILINE)
        terminal.run(f"{download} --include config.json --local-dir downloaded")
        assert "LlamaForCausalLM" in (folder / "downloaded/config.json").read_text()
