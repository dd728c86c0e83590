"""The README's chart shows the published measurements."""

from xml.etree import ElementTree

from benchmarks.readme_chart import AXIS_WIDTH, CHART, PAGE, draw, read_rows


def test_the_chart_is_current():
    expected = draw(read_rows(PAGE.read_text()))
    assert CHART.read_text() == expected, "run python testbed/e2e/benchmarks/readme_chart.py"


def test_a_result_worse_than_minio_extends_the_axis():
    row = read_rows(PAGE.read_text())[0] | {"Holdfast CPU (us)": "1,000", "MinIO CPU (us)": "500"}
    bars = ElementTree.fromstring(draw([row])).findall("{*}rect")[-2:]
    widths = {bar.get("class"): float(bar.get("width")) for bar in bars}
    assert widths == {"Holdfast": AXIS_WIDTH, "MinIO": AXIS_WIDTH / 2}
