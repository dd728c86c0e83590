"""Reads a process's status from /proc."""

import re
from pathlib import Path


def status_field(pid: int, name: str) -> int:
    found = re.search(rf"{name}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    assert found, name
    return int(found[1])
