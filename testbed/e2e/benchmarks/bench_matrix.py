"""Runs `testbed matrix` on 4 x 4 for two builds in turn, and prints their CPU time and throughput for each row.

    PYTHONPATH=testbed/e2e python -m benchmarks.bench_matrix --baseline PATH [--holdfastd PATH]

Each build, object size and round gets a new cluster. The rounds share a row's 200 requests, so that objects of 64 MiB
need 6 GB of disk instead of 17. The order of the builds alternates, because a shared machine's speed drifts.
"""

import argparse
import json
import math
import sys
import tempfile
from collections import defaultdict
from pathlib import Path
from typing import Any

from harness import BIN, run

REQUESTS = 200
CONCURRENCY = 8
CACHED_BYTES = 256 << 20
SIZES = {"10KiB": 10 << 10, "8MiB": 8 << 20, "64MiB": 64 << 20}
SMALL_OBJECTS = 1000
SETTINGS = ["--env=HOLDFAST_MEMORY=4GiB", f"--env=HOLDFAST_READ_CACHE={2 * CACHED_BYTES}"]
COLUMNS = ["Request", "CPU (us)", "Baseline", "Ratio", "Range", "Objects/s", "Baseline", "Requests"]

Figures = dict[str, Any]


def plan(size: str, options: argparse.Namespace) -> str:
    requests = math.ceil(REQUESTS / options.rounds)
    objects = min(SMALL_OBJECTS, CACHED_BYTES // SIZES[size])
    # Small objects get enough space that no PUT overwrites one.
    put_space = max((requests + CONCURRENCY) * SIZES[size], 1 << 30)
    return f"""
        objects = {{ "{size}" = {objects} }}
        concurrency = {CONCURRENCY}
        seconds = {options.seconds}
        warm_up = 1
        requests = {requests}
        cached_space = "{CACHED_BYTES}B"
        put_space = "{put_space}B"
    """


def measure(program: Path, size: str, options: argparse.Namespace) -> dict[str, Figures]:
    """One round on a new cluster. Fails if any request fails."""
    with tempfile.TemporaryDirectory(prefix="holdfast-matrix-") as name:
        directory = Path(name)
        (directory / "plan.toml").write_text(plan(size, options))
        cluster = ["--dir", directory / "cluster"]
        shape = ["--nodes", 4, "--drives", 4, "--no-faults", "--holdfastd", program.resolve()]
        try:
            run(BIN / "testbed", "up", *cluster, *shape, *SETTINGS, "--detach")
            output = ["--out", directory / "result", "--json"]
            done = run(BIN / "testbed", "matrix", directory / "plan.toml", *cluster, *output, timeout=3600)
        finally:
            run(BIN / "testbed", "down", *cluster, check=False)
    print(program, done.stderr, sep="\n", file=sys.stderr, flush=True)
    return {title(row, size): row["figures"] for row in json.loads(done.stdout)["runs"]}


def title(row: dict[str, Any], size: str) -> str:
    operation = row["operation"].upper()
    kind = (", cold" if row["cold"] else ", cached") if operation == "GET" else ""
    return f"{operation} {size[:-3]} {size[-3:]}{kind}"


def mean(rounds: list[Figures], figure: str, weight: str) -> float:
    return float(sum(it[figure] * it[weight] for it in rounds) / sum(it[weight] for it in rounds))


def report(name: str, new: list[Figures], old: list[Figures]) -> None:
    cpu = [mean(rounds, "server_cpu_micros", "objects") for rounds in (new, old)]
    rates = [mean(rounds, "objects_per_second", "seconds") for rounds in (new, old)]
    ratios = [a["server_cpu_micros"] / b["server_cpu_micros"] for a, b in zip(new, old, strict=True)]
    requests = min(sum(it["requests"] for it in rounds) for rounds in (new, old))
    cpu_cells, rate_cells = ([f"{it:,.{0 if it >= 100 else 1}f}" for it in pair] for pair in (cpu, rates))
    spread = [f"{cpu[0] / cpu[1]:.2f}", f"{min(ratios):.2f} to {max(ratios):.2f}"]
    print(f"| {' | '.join([name, *cpu_cells, *spread, *rate_cells, f'{requests:,}'])} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--holdfastd", type=Path, default=BIN / "holdfastd", help="the daemon to measure")
    parser.add_argument("--baseline", type=Path, required=True, help="an older holdfastd to compare with")
    parser.add_argument("--sizes", nargs="+", choices=SIZES, default=list(SIZES))
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--seconds", type=int, default=1, help="the shortest time of a row in one round")
    options = parser.parse_args()
    builds = list(enumerate([options.holdfastd, options.baseline]))
    print(f"| {' | '.join(COLUMNS)} |\n{'|---' * len(COLUMNS)}|")
    for size in options.sizes:
        rows: dict[str, tuple[list[Figures], list[Figures]]] = defaultdict(lambda: ([], []))
        for number in range(options.rounds):
            for side, program in builds[:: -1 if number % 2 else 1]:
                for name, figures in measure(program, size, options).items():
                    rows[name][side].append(figures)
        for name, (new, old) in rows.items():
            report(name, new, old)


if __name__ == "__main__":
    main()
