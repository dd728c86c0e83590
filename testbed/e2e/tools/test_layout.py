"""What several files need is in `support`, so a test file can change without breaking another file."""

import re
from pathlib import Path

SUITE = Path(__file__).parents[1]
IMPORT_OF_A_TEST = re.compile(r"^ *(?:from|import) (?:[\w.]* import |[\w.]*\.)?test_\w+", re.MULTILINE)


def test_no_file_imports_from_a_test_file():
    found = [(file.name, line) for file in SUITE.rglob("*.py") for line in IMPORT_OF_A_TEST.findall(file.read_text())]
    assert not found, "move what these files share to a module in testbed/e2e/support"
