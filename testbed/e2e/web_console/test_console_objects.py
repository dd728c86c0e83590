"""Buckets and objects in the web console, in Chromium against three nodes."""

import io
import json
import os
import re
import struct
import urllib.request
import zipfile
from concurrent.futures import ThreadPoolExecutor

import pytest
from console import add_user, allow, console_url, expect, root_keys
from harness import costly, shared, until

PART = 16 << 20
HOSTILE = [
    "<img src=x onerror=alert(1)>.txt",
    "a&b=c?d#e+f%20g \"'.txt",
    "photo\u202egpj.exe",
    "line\nbreak\r\x01",
    "../../escape",
    "double//slash",
    " 日本語 ",
]


@pytest.fixture(scope="module")
def cluster():
    with shared(3, 2) as made:
        yield made


@pytest.fixture
def s3(cluster):
    return cluster.s3(1)


@pytest.fixture
def bucket(s3, request):
    name = request.node.name.removeprefix("test_").replace("_", "-")[:50].strip("-")
    s3.create_bucket(Bucket=name)
    return name


@pytest.fixture
def tab(tabs, cluster):
    return tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))


def put_all(s3, bucket, objects):
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: s3.put_object(Bucket=bucket, Key=key, Body=objects[key]), objects))


def keys(s3, bucket):
    return [item["Key"] for item in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def read(s3, bucket, key):
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


@costly
def test_browse_jump_search_and_delete_a_folder(tab, s3, bucket):
    logs = {f"logs/{n:03}.log": b"x" for n in range(230)}
    put_all(s3, bucket, logs | {"logs/old/Needle.log": b"", "logs-kept": b"", "logs2/kept": b""})
    tab.open("objects", bucket=bucket, prefix="logs/")
    expect(tab.names()).to_have_count(200)
    tab.click("Show more")
    expect(tab.names()).to_have_count(231)
    tab.page.get_by_role("searchbox").fill("228.log")
    expect(tab.names()).to_have_text(["old/", "228.log", "229.log"])
    tab.page.get_by_role("searchbox").fill("needle")
    tab.click("Search")
    tab.sees("1 found in 231 names")
    tab.page.reload()
    expect(tab.names()).to_have_text(["old/Needle.log"])

    tab.open("objects", bucket=bucket)
    tab.field("Select logs/").check()
    tab.click("Delete")
    tab.sees("231 objects (230 B) will be deleted")
    tab.click("Delete")
    assert len(keys(s3, bucket)) == 233, "a large delete needs a typed confirmation"
    tab.field("Type delete").fill("delete")
    tab.submit("Delete")
    assert keys(s3, bucket) == ["logs-kept", "logs2/kept"]


def test_hostile_names_stay_text_and_work_everywhere(tab, s3, bucket):
    put_all(s3, bucket, {key: key.encode() for key in HOSTILE})
    for key in HOSTILE:
        tab.open("object", bucket=bucket, key=key)
        assert tab.download("Download").path().read_bytes() == key.encode()
        tab.click("Share")
        # The browser's own URL parser would remove `..` from the path.
        link = tab.page.evaluate("link => new URL(link).href", tab.field("Link").input_value())
        request = urllib.request.Request(link.replace("store.test", "127.0.0.1"), headers={"Host": link.split("/")[2]})
        assert urllib.request.urlopen(request).read() == key.encode()
        tab.submit("Close")

    tab.open("objects", bucket=bucket)
    tab.sees("<img src=x onerror=alert(1)>.txt")
    tab.sees(r"photo\u202egpj.exe")
    assert tab.page.locator("main img").count() == 0
    tab.field("Select all").check()
    archive = zipfile.ZipFile(tab.download("Download zip").path())
    assert sorted(archive.read(name).decode() for name in archive.namelist()) == sorted(HOSTILE)
    assert not [name for name in archive.namelist() if ".." in name.split("/")]
    tab.click("Delete")
    tab.submit("Delete")
    assert keys(s3, bucket) == []


def test_html_and_svg_objects_cannot_run(tab, s3, bucket):
    script = "<script>localStorage.ran = 1</script>"
    drawing = f'<svg xmlns="http://www.w3.org/2000/svg" width="7" height="7">{script}</svg>'
    s3.put_object(Bucket=bucket, Key="a.html", Body=script, ContentType="text/html", ContentDisposition="inline")
    s3.put_object(Bucket=bucket, Key="a.svg", Body=drawing, ContentType="image/svg+xml")
    tab.open("object", bucket=bucket, key="a.html")
    expect(tab.page.locator("pre")).to_have_text(script)
    tab.open("object", bucket=bucket, key="a.svg")
    expect(tab.page.locator(".media img")).to_have_js_property("naturalWidth", 7)
    for query in ("key=a.html", "key=a.svg&svg=1"):
        with tab.page.expect_download():
            tab.page.evaluate("url => { location = url }", f"api/object?bucket={bucket}&{query}")
    assert tab.page.evaluate("[localStorage.ran, document.cookie]") == [None, ""]


@costly
def test_previews_and_damaged_headers(tab, s3, bucket):
    pyarrow = pytest.importorskip("pyarrow")
    from pyarrow import parquet

    table = io.BytesIO()
    parquet.write_table(pyarrow.table({"id": range(1234), "<b>": [{"city": "x"}] * 1234}), table)
    table = table.getvalue()
    header = json.dumps({"layer.weight": {"dtype": "F16", "shape": [30, 50], "data_offsets": [0, 3000]}}).encode()
    tensors = struct.pack("<Q", len(header)) + header + bytes(3000)
    sound = b"RIFF" + struct.pack("<I4s4sIHHIIHH4sI", 8036, b"WAVE", b"fmt ", 16, 1, 1, 8000, 8000, 1, 8, b"data", 8000)
    footer = b"\x19\xfc\xff\xff\xff\xff\x0f" * 50
    previews = {
        "a.json": (b'{"id":12345678901234567890,"a":[]}', '"id": 12345678901234567890,'),
        "a.csv": (b'name,note\r\nann,"one, ""two"""\r\n', 'one, "two"'),
        "long.txt": (b"x" * 300_000, "The first 256 KiB of 293 KiB"),
        "a.bin": (b"\0\1", "This is a binary file"),
        "a.parquet": (table, re.compile(r"Rows1,234.*idint64.*<b>\.citystring")),
        "cut.parquet": (table[:-3], "does not end with PAR1"),
        "bad.parquet": (b"PAR1" + footer + struct.pack("<I", len(footer)) + b"PAR1", "the footer is damaged"),
        "a.safetensors": (tensors, re.compile("Parameters1,500.*layer.weightF16")),
        "cut.safetensors": (tensors[:-1], "the file is cut short"),
        "bad.safetensors": (b"\xff" * 100, "the header's length is wrong"),
        "bad.mp4": (b"<html>", "cannot decode"),
    }
    put_all(s3, bucket, {key: body for key, (body, _) in previews.items()} | {"a.wav": sound + bytes(8000)})
    for key, (_, shown) in previews.items():
        tab.open("object", bucket=bucket, key=key)
        expect(tab.page.locator(".preview")).to_contain_text(shown)
    tab.open("object", bucket=bucket, key="a.wav")
    expect(tab.page.locator("audio")).to_have_js_property("duration", 1)


@costly
def test_edit_metadata_and_tags(tab, s3, bucket):
    at = {"Bucket": bucket, "Key": "a b+c"}
    s3.put_object(**at, Body=b"text", CacheControl="max-age=5", ACL="public-read", Metadata={"kept": "1"})
    tab.open("object", bucket=bucket, key=at["Key"])
    tab.click("Edit tags")
    tab.field("Name of tag").fill("team")
    tab.field("Value of tag").fill("données")
    tab.submit("Save")
    tab.sees("données")
    tab.click("Edit metadata")
    tab.field("Content type").fill("text/markdown")
    tab.click("Add entry")
    tab.field("Name of entry").fill("note")
    tab.field("Value of entry").fill("<b>café</b>")
    tab.submit("Save")
    tab.sees("<b>café</b>")
    head = s3.head_object(**at)
    assert (head["ContentType"], head["CacheControl"], head["Metadata"]["kept"]) == ("text/markdown", "max-age=5", "1")
    assert s3.get_object_tagging(**at)["TagSet"] == [{"Key": "team", "Value": "données"}]
    assert "AllUsers" in str(s3.get_object_acl(**at)["Grants"])


def test_drop_a_directory_and_confirm_overwriting(tab, s3, bucket, folder):
    files = {f"tree/{n}.txt": str(n).encode() for n in range(102)} | {"tree/deep/er/empty": b""}
    for name, body in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(body)
    put_all(s3, bucket, {"tree/1.txt": b"precious"})
    tab.open("objects", bucket=bucket)
    expect(tab.button("Upload files")).to_be_visible()
    devtools = tab.context.new_cdp_session(tab.page)
    data = {"items": [], "files": [str(folder / "tree")], "dragOperationsMask": 1}
    for kind in ("dragEnter", "dragOver", "drop"):
        devtools.send("Input.dispatchDragEvent", {"type": kind, "x": 600, "y": 300, "data": data})
    tab.sees("Uploaded 102 of 103 files")
    assert read(s3, bucket, "tree/1.txt") == b"precious"
    tab.click("Replace existing")
    tab.sees("Uploaded 103 files")
    assert {key: read(s3, bucket, key) for key in keys(s3, bucket)} == files


def hold_part(tab, number):
    """Keeps the requests for one part in the browser, and returns the list that they are put in."""
    held = []
    tab.page.route(re.compile(f"partNumber%3D{number}"), lambda route: held.append(route))
    return held


def stored_parts(s3, bucket):
    uploads = s3.list_multipart_uploads(Bucket=bucket).get("Uploads", [])
    parts = [s3.list_parts(Bucket=bucket, Key=it["Key"], UploadId=it["UploadId"]).get("Parts", []) for it in uploads]
    return sum(map(len, parts))


@pytest.mark.long("CI uploads in parts across a killed node")
def test_upload_resumes_after_a_reload_and_resends_changed_parts(tab, s3, bucket, folder):
    file = folder / "large.bin"
    file.write_bytes(os.urandom(2 * PART + 5))
    tab.open("objects", bucket=bucket)
    hold_part(tab, 3)
    tab.upload("Upload files", [file])
    until("two parts should be stored", lambda: tab.page.title() and stored_parts(s3, bucket) == 2)
    tab.page.reload()
    tab.page.unroute_all(behavior="ignoreErrors")

    # The same name, size and time, but other bytes in the first part.
    before = file.stat()
    file.write_bytes(b"changed" + file.read_bytes()[7:])
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    sent = []
    tab.page.on("request", lambda request: sent.extend(re.findall(r"partNumber%3D(\d+)", request.url)))
    tab.upload("Upload files", [file])
    tab.sees("Uploaded 1 file")
    assert set(sent) == {"1", "3"}
    assert read(s3, bucket, "large.bin") == file.read_bytes()


def test_controls_and_errors_follow_the_policy(tabs, cluster, s3, bucket):
    put_all(s3, bucket, {"open/a": b"a", "open/secret": b"b", "closed/c": b"c"})
    denied = allow("s3:GetObject", f"{bucket}/open/secret", Effect="Deny")
    reader = add_user(
        cluster, "reader", allow("s3:ListBucket", bucket), allow("s3:GetObject", f"{bucket}/open/*"), denied
    )
    tab = tabs(console_url(cluster.log(2))).sign_in(*reader)
    expect(tab.names()).to_have_text([bucket])
    assert tab.button("Create bucket").count() == 0
    tab.open("objects", bucket=bucket, prefix="open/")
    tab.field("Select all").check()
    archive = zipfile.ZipFile(tab.download("Download zip").path())
    assert archive.namelist() == ["a", "MISSING-FILES.txt"]
    assert b'"open/secret": AccessDenied' in archive.read("MISSING-FILES.txt")
    assert [tab.button(name).count() for name in ("Delete", "Upload files", "New folder")] == [0, 0, 0]
    tab.open("object", bucket=bucket, key="closed/c")
    expect(tab.page.get_by_role("alert")).to_contain_text(re.compile("AccessDenied.*s3:GetObject"))


def test_keyboard_only(tabs, cluster, s3, folder):
    tab = tabs(console_url(cluster.log(1)))
    page = tab.page

    def tab_to(name, key="Tab"):
        target = tab.button(name)
        expect(target).to_be_enabled()
        for _ in range(40):
            if target.evaluate("button => button === document.activeElement"):
                return
            page.keyboard.press(key)
        raise AssertionError(f"{name} cannot be reached")

    page.goto(tab.url)
    expect(tab.field("Access key")).to_be_focused()
    for text, key in zip(root_keys(cluster), ("Tab", "Enter"), strict=True):
        page.keyboard.type(text)
        page.keyboard.press(key)
    tab_to("Create bucket")
    page.keyboard.press("Enter")
    page.keyboard.type("by-keyboard\n")
    expect(page.get_by_role("heading", name="by-keyboard")).to_be_focused()
    for name in "abc":
        (folder / name).write_text(name)
    tab_to("Upload files")
    with page.expect_file_chooser() as chooser:
        page.keyboard.press("Enter")
    chooser.value.set_files([folder / name for name in "abc"])
    expect(tab.names()).to_have_count(3)
    page.keyboard.type("/b")
    expect(tab.names()).to_have_text(["b", "c"])
    for key in ("ArrowDown", "ArrowDown", "Enter"):
        page.keyboard.press(key)
    expect(page.locator("pre")).to_have_text("c")
    tab_to("Delete")
    page.keyboard.press("Enter")
    tab_to("Delete")
    page.keyboard.press("Enter")
    expect(tab.names()).to_have_text(["a", "b"])
    assert keys(s3, "by-keyboard") == ["a", "b"]
