"""Finds panics and internal errors in the logs of all daemons that the tests start.

A daemon logs every response with status 500, so it does not matter which client got it, or whether that one retried."""

import os
import re
import threading
from collections.abc import Iterable
from pathlib import Path
from typing import BinaryIO

# A panic's message is on the line after its location.
DEFECT = re.compile(r"^.*(?:panicked at .*\n.*|request failed with (?:status 500|an internal error).*)", re.MULTILINE)
# sled unwraps the result of its last fsync when it is closed.
SLED_IO_PANIC = r"panicked at \S*/sled-[\d.]+/src/pagecache/logger\.rs:.*\n.*Input/output error"

_lock = threading.Lock()
# The files stay open, because a test may delete its directory before it ends.
_files: list[BinaryIO] = []
_unchecked: dict[str, str] = {}


def watch(path: Path) -> None:
    """Includes a log in all later checks. Several daemons may share it."""
    with _lock:
        if not any(os.path.samestat(os.fstat(file.fileno()), path.stat()) for file in _files):
            _files.append(path.open("rb", buffering=0))


def add(name: str, text: str) -> None:
    """Includes the text of a log that is not a file, such as a journal, in the next check."""
    _unchecked[name] = _unchecked.get(name, "") + text


def clear(path: Path) -> None:
    """Empties the log of a stopped daemon. Its text is still checked."""
    with _lock:
        for file in _files:
            if file.name == str(path):
                add(file.name, file.read().decode(errors="replace"))
                file.seek(0)
        os.truncate(path, 0)


def take_unchecked() -> dict[str, str]:
    """Returns what each log has gained since the last call."""
    with _lock:
        for file in list(_files):
            add(file.name, file.read().decode(errors="replace"))
            if os.fstat(file.fileno()).st_nlink == 0:
                _files.remove(file)
                file.close()
        logs = {name: text for name, text in _unchecked.items() if text}
        _unchecked.clear()
        return logs


def find_defects(logs: dict[str, str], allowed: Iterable[str]) -> list[str]:
    """Returns the panics and internal errors that match none of the `allowed` regular expressions."""
    defects = [f"{name}: {defect}" for name, text in logs.items() for defect in DEFECT.findall(text)]
    for pattern in allowed:
        defects = [defect for defect in defects if not re.search(pattern, defect)]
    return defects
