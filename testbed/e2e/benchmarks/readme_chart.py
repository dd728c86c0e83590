"""Draws the README's chart from the comparison with MinIO in docs/benchmarks.md.

Run `python testbed/e2e/benchmarks/readme_chart.py` after changing that table."""

from html import escape
from itertools import dropwhile, takewhile
from math import ceil
from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs"
PAGE = DOCS / "benchmarks.md"
CHART = DOCS / "images/minio-comparison.svg"

TITLE = "CPU time per object, as a share of MinIO's (lower is better)"
WIDTH = 800
AXIS_X = 200
AXIS_WIDTH = 410
RATE_COLUMNS = {"Holdfast": 710, "MinIO": 780}
FIRST_ROW_Y = 88
ROW_HEIGHT = 25
TICK_PERCENT = 25

# The chart has its own background, because a page's theme can differ from the browser's.
STYLE = """
svg { font: 13px system-ui, sans-serif; fill: #1f2328 }
.page { fill: #ffffff } .Holdfast { fill: #176f50 } .MinIO { fill: #dde2e7 }
.note { fill: #59636e } .title { font-size: 15px; font-weight: 600 }
.end { text-anchor: end } .middle { text-anchor: middle }
@media (prefers-color-scheme: dark) {
  svg { fill: #f0f6fc } .note { fill: #9198a1 }
  .page { fill: #0d1117 } .Holdfast { fill: #4cc498 } .MinIO { fill: #303740 }
}
"""

Row = dict[str, str]


def read_rows(page: str) -> list[Row]:
    """The rows of the comparison's first table that have a CPU time, with their cells by column title."""
    lines = page[page.index("## Comparison with MinIO") :].splitlines()
    rest = dropwhile(lambda line: not line.startswith("|"), lines)
    table = [[cell.strip() for cell in line.split("|")[1:-1]] for line in takewhile(bool, rest)]
    rows = [dict(zip(table[0], cells, strict=True)) for cells in table[2:]]
    return [row for row in rows if row["Holdfast CPU (us)"] != "-"]


def cpu_percent(row: Row) -> float:
    holdfast = float(row["Holdfast CPU (us)"].replace(",", ""))
    return 100 * holdfast / float(row["MinIO CPU (us)"].replace(",", ""))


def text(x: float, y: int, content: str, style: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y}" class="{style}">{escape(content)}</text>'


def bar(x: int, baseline: int, width: float, store: str) -> str:
    return f'<rect x="{x}" y="{baseline - 13}" width="{width:.1f}" height="17" class="{store}"/>'


def draw_row(row: Row, y: int, scale: float) -> list[str]:
    percent = cpu_percent(row)
    return [
        text(AXIS_X - 10, y, row["Request"], "end"),
        bar(AXIS_X, y, 100 * scale, "MinIO"),
        bar(AXIS_X, y, percent * scale, "Holdfast"),
        text(AXIS_X + percent * scale + 4, y, f"{percent:.0f} %"),
        *(text(x, y, row[f"{store} objects/s"], "end") for store, x in RATE_COLUMNS.items()),
    ]


def draw(rows: list[Row]) -> str:
    """An SVG with a bar for every row, on a linear axis that starts at zero."""
    axis_percent = ceil(max(100, *map(cpu_percent, rows)) / TICK_PERCENT) * TICK_PERCENT
    scale = AXIS_WIDTH / axis_percent
    axis_y = FIRST_ROW_Y + len(rows) * ROW_HEIGHT
    height = axis_y + 16
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}"',
        f'  viewBox="0 0 {WIDTH} {height}" role="img">',
        f"<title>{TITLE}</title><style>{STYLE}</style>",
        '<rect width="100%" height="100%" rx="6" class="page"/>',
        text(20, 30, TITLE, "title"),
        text(WIDTH - 20, 30, "Objects/s", "title end"),
    ]
    for index, (store, column_x) in enumerate(RATE_COLUMNS.items()):
        legend_x = AXIS_X + 100 * index
        parts += [bar(legend_x, 58, 17, store), text(legend_x + 23, 58, store, "note")]
        parts.append(text(column_x, 58, store, "note end"))
    for index, row in enumerate(rows):
        parts += draw_row(row, FIRST_ROW_Y + index * ROW_HEIGHT, scale)
    for percent in range(0, axis_percent + 1, TICK_PERCENT):
        parts.append(text(AXIS_X + percent * scale, axis_y, f"{percent} %", "note middle"))
    return "\n".join([*parts, "</svg>\n"])


if __name__ == "__main__":
    CHART.write_text(draw(read_rows(PAGE.read_text())))
