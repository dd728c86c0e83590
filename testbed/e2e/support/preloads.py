"""Libraries for LD_PRELOAD, compiled when a test needs them."""

from pathlib import Path

from harness import run


def compile_library(source: Path, folder: Path) -> Path:
    library = folder / f"{source.stem}.so"
    run("cc", "-shared", "-fPIC", "-fno-builtin", "-o", library, source)
    return library
