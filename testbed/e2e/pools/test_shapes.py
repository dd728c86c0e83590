"""`adminctl pool plan`, and the shape and parity that `pool widen` accepts."""

import json
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from harness import BIN, Daemon, client, free_port, run, wait_ready
from support.mounted_node import SCALED
from support.pools import ROOT, Operator, fill, stored

SIZING = Path(__file__).parents[3] / "docs/sizing.md"


def run_plan(*args: object) -> subprocess.CompletedProcess[str]:
    """Runs the command without credentials, and with no node."""
    return run(BIN / "adminctl", "pool", "plan", *args, env={"PATH": "/usr/bin"}, check=False)


def plan(nodes: object, drives: object, *args: object) -> Any:
    return json.loads(run_plan("--json", "--nodes", nodes, "--drives", drives, *args).stdout)


def rows_of(header: str) -> list[list[str]]:
    """The cells of the table in docs/sizing.md whose header starts like this."""
    table = SIZING.read_text().split(f"\n| {header} |")[1].split("\n\n")[0]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines()[2:]]


def test_the_tables_of_the_sizing_page_are_the_output_of_the_command() -> None:
    by_parity = {f"Parity {row['tolerance']['parity']}": row for row in plan(4, 4)["parities"]}
    parities, shapes = rows_of("Set of 16 drives on 4 nodes"), rows_of("Nodes x drives")
    assert parities and shapes
    for name, *cells in parities:
        row = by_parity[name]
        survived = [str(row["tolerance"][field]) for field in ("parity", "nodes", "write_drives")]
        assert cells == [f"{row['usable_percent']} %", *survived]
    for name, *cells in shapes:
        report = plan(*name.split(" x "))
        [row] = [row for row in report["parities"] if row["is_default"]]
        tolerance = row["tolerance"]
        expected = [f"{tolerance['data_shards']} + {tolerance['parity']}", row["data_drives"], tolerance["nodes"]]
        for step in report["next_steps"]:
            parity = "" if step["is_default"] else f" with parity {step['tolerance']['parity']}"
            expected += [f"{step['nodes']} x {step['drives_per_node']}{parity}", f"{step['gain_percent']} %"]
        assert cells == [str(cell) for cell in expected], name


def test_a_plan_shows_bytes_and_starts_its_steps_from_the_given_parity() -> None:
    sizes = [row["usable_bytes"] for row in plan(5, 4, "--drive-size", "15.36TB")["parities"]]
    assert sizes == [drives * 15_360_000_000_000 for drives in (18, 16, 14, 12, 10)]
    unequal = plan(1, 3, "--drive-size", "4TB,3TB,500GB")
    assert (unequal["parities"][0]["usable_bytes"], unequal["unused_bytes"]) == (10**12, 6 * 10**12)
    assert "6 nodes with 4 drives each and --parity 4: 16 drives" in run_plan("--nodes", 4, "--drives", 4).stdout
    assert "8 nodes with 4 drives each and --parity 8" in run_plan("--nodes", 4, "--drives", 4, "--parity", 8).stdout


@pytest.mark.parametrize(
    ("args", "cause"),
    [
        ("--nodes 17 --drives 4", "cannot be divided"),
        ("--nodes 0 --drives 4", "--nodes"),
        ("--nodes 60000 --drives 60000", "at most 16384 drives"),
        ("--nodes 1 --drives 4 --parity 3", "use 1, 2"),
        ("--nodes 1 --drives 4 --drive-size 4", "a number and a unit"),
        ("--nodes 1 --drives 4 --drive-size 0TB", "above 0"),
        ("--nodes 1 --drives 4 --drive-size 1TB,2TB", "or 4 sizes"),
    ],
)
def test_an_impossible_plan_is_refused(args: str, cause: str) -> None:
    done = run_plan(*args.split())
    assert done.returncode != 0 and cause in done.stderr, done.stderr


@pytest.fixture
def serve(start: Callable[..., Daemon], folder: Path) -> Callable[..., Operator]:
    """Starts one node with the directories `d1`, `d2`, ..."""

    def serve_drives(drives: int, **settings: str) -> Operator:
        port = free_port()
        options = ("--address", f"127.0.0.1:{port}", "--allow-root-disk", f"{folder}/d{{1...{drives}}}")
        wait_ready(start("server", *options, env=ROOT | SCALED | settings), port)
        return Operator(f"http://127.0.0.1:{port}", ROOT)

    return serve_drives


def test_a_widening_without_gain_is_refused_and_its_advice_works(serve: Callable[..., Operator], folder: Path) -> None:
    admin = serve(5)
    s3 = client(admin.endpoint, *ROOT.values())
    objects = fill(s3, 10)
    six = f"{folder}/d{{1...6}}"
    for option in ("--dry-run", "--yes"):
        refusal = admin.refusal("widen", six, option)
        assert "gain no space" in refusal and "a better choice is `--parity 2`" in refusal, refusal
    assert admin.states() == ["active"]
    assert "Warning: with 1 node with 6 drives" in admin("pool", "widen", six, "--force", "--dry-run").stdout
    admin("pool", "widen", six, "--parity", 2, "--yes")
    assert admin.wait_for("retired", "active")["pools"][1]["tolerance"] == plan(1, 6)["parities"][1]["tolerance"]
    assert stored(s3) == objects
    assert "(1 set of 6 + 2" in admin("pool", "widen", f"{folder}/d{{1...8}}", "--dry-run").stdout
    assert "(1 set of 3 + 3" in admin("pool", "widen", 1, "--parity", 3, "--dry-run").stdout


@pytest.mark.parametrize(("settings", "sets"), [({}, "8 + 4"), ({"HOLDFAST_PARITY": "2"}, "10 + 2")])
def test_only_a_chosen_parity_is_kept(
    serve: Callable[..., Operator], folder: Path, settings: dict[str, str], sets: str
) -> None:
    admin = serve(4, **settings)
    assert f"(1 set of {sets}" in admin("pool", "widen", f"{folder}/d{{1...12}}", "--dry-run").stdout
