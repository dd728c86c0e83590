"""The loader of bench_cold_start.py. It runs in an environment that has `runai-model-streamer[s3]`.

Each line of input is a command, and gets one line of JSON:

    load ENDPOINT URL     streams a safetensors file into memory, and prints the seconds and CPU seconds that took
    digest                prints the SHA-256 of each loaded tensor, and frees the tensors
"""

import hashlib
import importlib
import json
import os
import sys
import time
from typing import Any


def load(streamer_type: Any, endpoint: str, url: str, tensors: dict[str, Any]) -> dict[str, float]:
    os.environ["AWS_ENDPOINT_URL"] = endpoint
    began = time.monotonic()
    cpu_before = time.process_time()
    with streamer_type() as streamer:
        streamer.stream_file(url)
        tensors.update(streamer.get_tensors())
        return {"seconds": time.monotonic() - began, "cpu_seconds": time.process_time() - cpu_before}


def main() -> None:
    streamer_type = importlib.import_module("runai_model_streamer").SafetensorsStreamer
    tensors: dict[str, Any] = {}
    for line in sys.stdin:
        match line.split():
            case ["load", endpoint, url]:
                print(json.dumps(load(streamer_type, endpoint, url, tensors)), flush=True)
            case ["digest"]:
                digests = {name: hashlib.sha256(tensor.numpy()).hexdigest() for name, tensor in tensors.items()}
                tensors.clear()
                print(json.dumps(digests), flush=True)
            case _:
                sys.exit(f"unknown command: {line}")


if __name__ == "__main__":
    main()
