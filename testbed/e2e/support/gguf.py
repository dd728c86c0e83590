"""Converts SmolLM2 from safetensors with BF16 weights to GGUF, the format of llama.cpp."""

import json
import struct
from collections.abc import Iterator
from pathlib import Path

import numpy

ALIGNMENT = 32
F32 = 0
BF16 = 30
TENSOR_NAMES = {
    "model.embed_tokens": "token_embd",
    "model.norm": "output_norm",
    "model.layers": "blk",
    "input_layernorm": "attn_norm",
    "post_attention_layernorm": "ffn_norm",
    "self_attn.q_proj": "attn_q",
    "self_attn.k_proj": "attn_k",
    "self_attn.v_proj": "attn_v",
    "self_attn.o_proj": "attn_output",
    "mlp.gate_proj": "ffn_gate",
    "mlp.up_proj": "ffn_up",
    "mlp.down_proj": "ffn_down",
}


def encode(value: object) -> tuple[int, bytes]:
    """GGUF's number for the value's type, and its bytes."""
    if isinstance(value, str):
        return 8, struct.pack("<Q", len(value.encode())) + value.encode()
    if isinstance(value, list):
        return 9, struct.pack("<IQ", encode(value[0])[0], len(value)) + b"".join(encode(it)[1] for it in value)
    return (6, struct.pack("<f", value)) if isinstance(value, float) else (4, struct.pack("<I", value))


def read_metadata(model: Path) -> dict[str, object]:
    config = json.loads((model / "config.json").read_text())
    vocabulary = json.loads((model / "vocab.json").read_text())
    return {
        "general.architecture": "llama",
        "llama.block_count": config["num_hidden_layers"],
        "llama.context_length": config["max_position_embeddings"],
        "llama.embedding_length": config["hidden_size"],
        "llama.feed_forward_length": config["intermediate_size"],
        "llama.attention.head_count": config["num_attention_heads"],
        "llama.attention.head_count_kv": config["num_key_value_heads"],
        "llama.attention.layer_norm_rms_epsilon": config["rms_norm_eps"],
        "llama.rope.freq_base": float(config["rope_theta"]),
        "tokenizer.ggml.model": "gpt2",
        "tokenizer.ggml.pre": "smollm",
        "tokenizer.ggml.tokens": sorted(vocabulary, key=vocabulary.get),
        "tokenizer.ggml.merges": (model / "merges.txt").read_text().split("\n")[1:-1],
        "tokenizer.ggml.bos_token_id": config["bos_token_id"],
        "tokenizer.ggml.eos_token_id": config["eos_token_id"],
    }


def read_tensors(model: Path) -> Iterator[tuple[str, list[int], int, bytes]]:
    """The name, the shape, the type and the bytes of each tensor."""
    config = json.loads((model / "config.json").read_text())
    half_head = config["hidden_size"] // config["num_attention_heads"] // 2
    data = (model / "model.safetensors").read_bytes()
    start = 8 + int.from_bytes(data[:8], "little")
    tensors = json.loads(data[8:start])
    tensors.pop("__metadata__", None)
    for original, tensor in tensors.items():
        name = original
        for theirs, ours in TENSOR_NAMES.items():
            name = name.replace(theirs, ours)
        first, end = tensor["data_offsets"]
        shape = tensor["shape"]
        values = numpy.frombuffer(data[start + first : start + end], "<u2")
        if len(shape) == 1:
            yield name, shape, F32, (values.astype("<u4") << 16).tobytes()
        elif name.endswith(("attn_q.weight", "attn_k.weight")):
            # llama.cpp rotates adjacent rows of a head, and transformers rotates its two halves.
            yield name, shape, BF16, values.reshape(-1, 2, half_head, shape[1]).swapaxes(1, 2).tobytes()
        else:
            yield name, shape, BF16, values.tobytes()


def encode_header(metadata: dict[str, object], tensor_count: int = 0) -> bytes:
    head = b"GGUF" + struct.pack("<IQQ", 3, tensor_count, len(metadata))
    for key, value in metadata.items():
        kind, encoded = encode(value)
        head += encode(key)[1] + struct.pack("<I", kind) + encoded
    return head


def write_gguf(model: Path, target: Path, more_metadata: dict[str, object] | None = None) -> None:
    tensors = list(read_tensors(model))
    head = encode_header(read_metadata(model) | (more_metadata or {}), len(tensors))
    offset = 0
    for name, shape, kind, content in tensors:
        head += encode(name)[1] + struct.pack(f"<I{len(shape)}QIQ", len(shape), *reversed(shape), kind, offset)
        offset += len(content) + -len(content) % ALIGNMENT
    with target.open("wb") as file:
        for content in [head, *(tensor[3] for tensor in tensors)]:
            file.write(content + bytes(-len(content) % ALIGNMENT))
