"""Types the numbered steps of docs/deploy.md on a rack's admin machine."""

from rack import Rack

from support.recipes import Page


def read_step(number: int, values: dict[str, str]) -> list[str]:
    """The blocks of one step. `values` has the test's own names and numbers, by what the page has."""
    blocks = [block for heading, block in Page("deploy.md").all_blocks() if heading.startswith(f"{number}. ")]
    for theirs, ours in values.items():
        blocks = [block.replace(theirs, ours) for block in blocks]
    return blocks


def type_in(machines: Rack, block: str, seconds: float = 300) -> str:
    """Returns the output. If a command fails, so does the test, with the journal of the last machine."""
    code, output = machines.typed(block, seconds)
    journal = f"ssh 10.0.2.{max(machines.booted)} journalctl -n 40 -o cat"
    assert code == 0, f"{block}\n{output}\n{machines.typed(journal)[1]}"
    return output
