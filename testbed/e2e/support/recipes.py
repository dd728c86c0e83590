"""Takes commands from the manual, and runs them as a reader does."""

import os
import pty
import re
import signal
import sys
import textwrap
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from containers import own_network
from harness import BIN, ROOT, Daemon, client, run, wait_ready

from support.mc import find_mc

BLOCK = r"^ *```\w*\n(.*?)^ *```$"


class Page:
    """A page of the manual. A section ends at the next heading of any level."""

    def __init__(self, name: str) -> None:
        self.text = (ROOT / "docs" / name).read_text()
        self.sections: dict[str, str] = {}
        heading = ""
        # Blocks are matched as a whole, because a comment in them looks like a heading.
        for part in re.finditer(rf"{BLOCK}|^#+ ([^\n]+)$|[^\n]+|\n", self.text, re.DOTALL | re.MULTILINE):
            heading = part[2] or heading
            self.sections[heading] = self.sections.get(heading, "") + part[0]

    def blocks(self, heading: str) -> list[str]:
        found = re.findall(BLOCK, self.sections[heading], re.DOTALL | re.MULTILINE)
        return [textwrap.dedent(block) for block in found]

    def inline(self, heading: str, *prefixes: str) -> list[str]:
        """The code in a section's sentences and tables that starts with one of `prefixes`."""
        prose = re.sub(BLOCK, "", self.sections[heading], flags=re.DOTALL | re.MULTILINE)
        return [code for code in re.findall(r"`([^`]+)`", prose) if code.startswith(prefixes)]

    def all_blocks(self) -> list[tuple[str, str]]:
        """Every block with its heading, in the page's order."""
        return [(heading, block) for heading in self.sections for block in self.blocks(heading)]

    def count_blocks(self) -> dict[str, int]:
        return dict(Counter(heading for heading, _ in self.all_blocks()))


class Terminal:
    """A shell that starts with only PATH and HOME, and keeps the variables that its commands export."""

    def __init__(self, home: Path, values: dict[str, str] | None = None) -> None:
        """`values` has the reader's own addresses, paths and placeholders, by what the page calls them."""
        home.mkdir(exist_ok=True)
        self.home, self.values = home, {} if values is None else values
        # `hf` and `s3cmd` are installed beside the suite's Python.
        path = [BIN, Path(find_mc()).parent, ROOT / "target/ci-aws/bin", Path(sys.executable).parent]
        self.env = {"PATH": ":".join([*map(str, path), os.environ["PATH"]]), "HOME": str(home)}
        self.started: list[Daemon] = []

    def fill_in(self, commands: str) -> str:
        for theirs, ours in self.values.items():
            commands = commands.replace(theirs, ours)
        return commands

    def run(self, commands: str, answer: str = "yes", fails: bool = False) -> str:
        """Stops at the first command that fails, and returns all output. `answer` is typed at a prompt."""
        saved = self.home / ".variables"
        script = f"trap 'env -0 > {saved}' EXIT\nexec 2>&1\n{self.fill_in(commands)}"
        keyboard, stdin = pty.openpty()
        with os.fdopen(keyboard, "wb", buffering=0) as keys, os.fdopen(stdin, "rb") as tty:
            keys.write(f"{answer}\n".encode())
            done = run("bash", "-ec", script, cwd=self.home, env=self.env, stdin=tty, check=False, timeout=300)
        assert bool(done.returncode) == fails, f"exit code {done.returncode}:\n{commands}\n{done.stdout}"
        self.env = dict(variable.split("=", 1) for variable in saved.read_text().split("\0")[:-1])
        return done.stdout

    def start(self, commands: str, *before: str) -> Daemon:
        """Runs commands that end with a `holdfastd`, which keeps running."""
        script = re.sub("^holdfastd", "exec holdfastd", self.fill_in(commands), flags=re.MULTILINE)
        self.started.append(Daemon(self.home, "-ec", script, env=self.env, before=before, binary=Path("bash")))
        return self.started[-1]


@contextmanager
def quick_start(home: Path) -> Iterator[Terminal]:
    """Starts the quick start's node in a network that has nothing else, and logs `adminctl` in."""
    start, log_in = Page("quickstart.md").blocks("Start a node")
    terminal = Terminal(home)
    with own_network():
        daemon = terminal.start(start)
        try:
            wait_ready(daemon, 9000)
            terminal.run(log_in)
            yield terminal
        finally:
            daemon.stop(signal.SIGKILL)


def root_client(terminal: Terminal) -> Any:
    env = terminal.env
    return client(env["HOLDFAST_ENDPOINT"], env["HOLDFAST_ROOT_USER"], env["HOLDFAST_ROOT_PASSWORD"])


def log_in_clients(terminal: Terminal) -> None:
    """Gives `aws` the root credentials as the quick start does, and `mc` its alias as the page on applications does."""
    [bucket] = Page("quickstart.md").blocks("Create a bucket")
    _, tools = Page("applications.md").blocks("Client settings")
    terminal.run("\n".join(re.findall(r"^(?:export|mc alias) .*", bucket + tools, re.MULTILINE)))
