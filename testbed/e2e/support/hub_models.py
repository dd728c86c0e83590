"""Publishes models to the hub, and checks what a client has downloaded."""

import os
import sys
from pathlib import Path

from harness import Cluster, run

from support.model_hub import write_files


def put(cluster: Cluster, prefix: str, files: dict[str, bytes]) -> None:
    s3 = cluster.s3()
    for path, content in files.items():
        s3.put_object(Bucket="hub", Key=f"{prefix}/{path}", Body=content)


def push(cluster: Cluster, folder: Path, name: str, files: dict[str, bytes]) -> str:
    return str(cluster.ask("hub", "push", write_files(folder / name, files), name)["commit"])


def download_original(name: str, patterns: list[str], cache: Path) -> Path:
    """Downloads from huggingface.co with the machine's `HF_*` variables, which may be what lets it reach that site."""
    own = {it.removeprefix("MACHINE_"): value for it, value in os.environ.items() if it.startswith("MACHINE_HF_")}
    # A machine may set a timeout of years to mean "no limit", which overflows in huggingface_hub's HTTP client.
    timeouts = {"HF_HUB_ETAG_TIMEOUT": "600", "HF_HUB_DOWNLOAD_TIMEOUT": "600"}
    program = """if True:
        import sys, huggingface_hub
        print(huggingface_hub.snapshot_download(sys.argv[1], cache_dir=sys.argv[2], allow_patterns=sys.argv[3:]))"""
    done = run(sys.executable, "-c", program, name, cache, *patterns, env=os.environ | own | timeouts, timeout=600)
    return Path(done.stdout.strip())


def read_files(directory: Path | str) -> dict[str, bytes]:
    return {
        str(path.relative_to(directory)): path.read_bytes() for path in Path(directory).rglob("*") if path.is_file()
    }


def embed(directory: Path | str, sentence: str) -> list[float]:
    import onnxruntime
    from tokenizers import Tokenizer

    tokenizer = Tokenizer.from_file(f"{directory}/tokenizer.json").compile()
    ids = [int(it) for it in tokenizer.encode(sentence).ids if it]
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    model = onnxruntime.InferenceSession(f"{directory}/onnx/model_quantized.onnx", options)
    inputs = {"input_ids": [ids], "attention_mask": [[1] * len(ids)], "token_type_ids": [[0] * len(ids)]}
    return list(model.run(None, inputs)[0][0].mean(axis=0).tolist())
