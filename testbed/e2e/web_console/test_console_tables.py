"""Previews of CSV and Parquet files as spreadsheets and data tools save them."""

import csv
import gzip
import io
import random

import pytest
from console import console_url, expect, root_keys
from harness import costly, shared

ROWS = [["name, first, last", "price"], ['Zoë "Z"; Ltd', "1,5 €"], ["Ann", ""]]
CELLS = "rows => rows.map(row => [...row.cells].map(cell => cell.textContent))"


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1) as made:
        made.s3().create_bucket(Bucket="tables")
        yield made


@pytest.fixture
def tab(tabs, cluster):
    return tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))


@pytest.fixture
def preview(tab, cluster):
    s3 = cluster.s3()

    def cells(key, body):
        s3.put_object(Bucket="tables", Key=key, Body=body)
        tab.open("object", bucket="tables", key=key)
        return tab.page.locator(".preview tr").evaluate_all(CELLS)

    return cells


def saved(rows=ROWS, **dialect):
    text = io.StringIO()
    csv.writer(text, **dialect).writerows(rows)
    return text.getvalue()


@costly
def test_csv_encodings_separators_and_titles(tab, preview):
    files = {
        "bom.csv": saved(quoting=csv.QUOTE_ALL).encode("utf-8-sig"),
        "german.CSV": saved(delimiter=";").encode("cp1252"),
        "unicode.txt": saved(delimiter="\t").encode("utf-16"),
        "no-bom.csv": saved().encode("utf-16-be"),
        "mac.csv": saved(lineterminator="\r").encode(),
        "declared.csv": f"sep=|\n{saved(delimiter='|')}".encode(),
        "packed.csv.gz": gzip.compress(saved().encode()),
        "title.csv": f"Sales, 2024;\n;\n\n{saved(delimiter=';')}\n\n".encode(),
    }
    for key, body in files.items():
        assert preview(key, body) == ROWS, key
    tab.sees("Sales, 2024")
    assert preview("ragged.csv", b",a\n0,x\n1,y,z\n")[1:] == [["0", "x", ""], ["1", "y", "z"]]
    assert preview("one-column.csv", b"price\n1,5\n2,25\n") == [["price"], ["1,5"], ["2,25"]]
    assert len(preview("long.csv.gz", gzip.compress(b"a,b\n" * 1_000_000))) == 201
    preview("japanese.csv", "名前,都市\n1,2\n".encode("cp932"))
    tab.field("Encoding").select_option("shift_jis")
    expect(tab.page.locator(".preview th")).to_have_text(["名前", "都市"])


def test_random_tables_are_read_as_python_wrote_them(tab):
    rng = random.Random(7)

    def cell():
        return "".join(rng.choices('aé1 ,;|\t"\r\n', k=rng.randrange(5)))

    tables = [[["a", "b", "c"], *([cell(), cell(), cell()] for _ in range(rng.randrange(9)))] for _ in range(500)]
    texts = [saved(rows, delimiter=rng.choice(",;|\t")) for rows in tables]
    read = """async texts => {
        const {readCsv} = await import("./csv.js");
        for (const text of texts) readCsv(text.slice(9, -9), false, 200);
        return texts.map(text => readCsv(text, true, 200)).map(file => [file.header, ...file.rows]);
    }"""
    for text, rows, found in zip(texts, tables, tab.page.evaluate(read, texts), strict=True):
        assert found == rows, text


@costly
def test_parquet_types_of_duckdb_and_pyarrow(preview, tmp_path):
    duckdb = pytest.importorskip("duckdb")
    parquet = pytest.importorskip("pyarrow.parquet")
    duckdb.sql("""
        select 'x' s, date '2024-01-02' d, 1.5::decimal(20, 2) n, 1::utinyint u, timestamp '2024-01-02' t,
        [{'a': 1}] l, map {'k': 1} m
    """).write_parquet(str(tmp_path / "duckdb.parquet"))
    parquet.write_table(parquet.read_table(tmp_path / "duckdb.parquet"), tmp_path / "no-extension")
    for name in ("duckdb.parquet", "no-extension"):
        assert dict(row[:2] for row in preview(name, (tmp_path / name).read_bytes())[1:]) == {
            "s": "string (binary)",
            "d": "date (int32)",
            "n": "decimal(20, 2) (fixed)",
            "u": "uint8 (int32)",
            "t": "timestamp[us] (int64)",
            "l[].a": "int32",
            "m.key": "string (binary)",
            "m.value": "int32",
        }, name
