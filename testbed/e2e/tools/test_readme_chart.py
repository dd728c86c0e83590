"""The README's chart and table show the published measurements."""

import re
from xml.etree import ElementTree

from benchmarks.readme_chart import AXIS_WIDTH, CHART, DOCS, PAGE, draw, read_rows


def test_the_chart_is_current():
    expected = draw(read_rows(PAGE.read_text()))
    assert CHART.read_text() == expected, "run python testbed/e2e/benchmarks/readme_chart.py"


def test_the_table_supports_the_claim_about_small_objects():
    readme = (DOCS.parent / "README.md").read_text()
    assert "a sixth of the CPU time or less" in readme
    rows = re.findall(r"^\| (?:STAT|\w+ 10 KiB)[^|]*\|([^|]+)\|([^|]+)\|", readme, re.MULTILINE)
    pairs = [pair for own, minio in rows for pair in zip(own.split("/"), minio.split("/"), strict=True)]
    assert len(pairs) == 4
    assert all(6 * float(own) <= float(minio) for own, minio in pairs), pairs


def test_a_result_worse_than_minio_extends_the_axis():
    row = read_rows(PAGE.read_text())[0] | {"Holdfast CPU (us)": "1,000", "MinIO CPU (us)": "500"}
    bars = ElementTree.fromstring(draw([row])).findall("{*}rect")[-2:]
    widths = {bar.get("class"): float(bar.get("width")) for bar in bars}
    assert widths == {"Holdfast": AXIS_WIDTH, "MinIO": AXIS_WIDTH / 2}
