"""Publishes models to the hub, and checks what a client has downloaded."""

import hashlib
import json
import os
import sys
import time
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


def content_hash(content: bytes, lfs: bool = False) -> str:
    if lfs:
        return hashlib.sha256(content).hexdigest()
    return hashlib.sha1(b"blob %d\0" % len(content) + content).hexdigest()


def content_key(name: str, content: bytes, lfs: bool = False) -> str:
    """`adminctl hub push` uses Git LFS from 10 MiB on, and the tests' upstreams for `*.bin`."""
    return f"models/{name}/.files/{content_hash(content, lfs)}"


def damage(cluster: Cluster, key: str, body: bytes | None = None) -> None:
    """Deletes an object, or overwrites it under its old metadata. The lists that protect it are set aside."""
    s3 = cluster.s3()
    prefix = "/".join(key.split("/")[:3]) + "/.commits/"
    names = [it["Key"] for it in s3.list_objects_v2(Bucket="hub", Prefix=prefix).get("Contents", [])]
    lists = {name: s3.get_object(Bucket="hub", Key=name)["Body"].read() for name in names}
    for name in lists:
        s3.delete_object(Bucket="hub", Key=name)
    if body is None:
        s3.delete_object(Bucket="hub", Key=key)
    else:
        s3.put_object(Bucket="hub", Key=key, Body=body, Metadata=s3.head_object(Bucket="hub", Key=key)["Metadata"])
    for name, document in lists.items():
        s3.put_object(Bucket="hub", Key=name, Body=document)


def put_old_commit(cluster: Cluster, name: str, files: dict[str, bytes], share_with: str | None = None) -> str:
    """Writes a commit and moves `main`, in the layout of release 0.5. Returns the commit's ID."""
    s3 = cluster.s3()
    lines = "".join(f"{content_hash(files[path])} {path}\n" for path in sorted(files))
    commit = hashlib.sha256(lines.encode()).hexdigest()[:40]
    earlier = {}
    if share_with:
        earlier = json.load(s3.get_object(Bucket="hub", Key=f"models/{name}/.commits/{share_with}")["Body"])["files"]
    entries = {}
    for path, content in files.items():
        oid = content_hash(content)
        if earlier.get(path, {}).get("oid") == oid:
            entries[path] = {"directory": share_with} | earlier[path]
        else:
            key = f"models/{name}/{commit}/{path}"
            etag = s3.put_object(Bucket="hub", Key=key, Body=content, Metadata={"hub-hash": oid})["ETag"]
            entries[path] = {"size": len(content), "oid": oid, "etag": etag}
    document = {"version": 2 if share_with else 1, "files": entries, "created": int(time.time())}
    put(cluster, f"models/{name}", {f".commits/{commit}": json.dumps(document).encode(), ".refs/main": commit.encode()})
    return commit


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
