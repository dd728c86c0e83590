"""A browser shows a site whose pages upload to the store and read from it. The store is another origin: the bucket's
CORS rules say what scripts may do."""

import hashlib
import http.server
import json
import os
import queue
import shutil
import tempfile
import threading
from pathlib import Path
from urllib.parse import urlencode

import pytest
from harness import TIMEOUT, Daemon, shared
from support.s3_calls import allow_public_acls

# Asks its server for orders, and tells what came of each.
PAGE = """<!DOCTYPE html>
<title>A site</title>
<body>
<script>
const send = async ({url, fields, file, ...options}) => {
    if (fields) {
        options.body = new FormData();
        Object.entries(fields).forEach(([name, value]) => options.body.append(name, value));
        options.body.append("file", new Blob([file]));
    }
    const response = await fetch(url, options);
    return {status: response.status, headers: Object.fromEntries(response.headers), text: await response.text()};
};

const add = (parent, tag, properties) => parent.appendChild(Object.assign(document.createElement(tag), properties));

// A form as people send it, without a script's help; where it leads them to.
const submit = ({action, fields, file}) => new Promise((resolve, reject) => {
    const frame = add(document.body, "iframe", {name: "answer"});
    const form = add(document.body, "form", {action, method: "POST", enctype: "multipart/form-data", target: "answer"});
    Object.entries(fields).forEach(([name, value]) => add(form, "input", {type: "hidden", name, value}));
    const chosen = new DataTransfer();
    chosen.items.add(new File([file], "holiday.txt", {type: "text/plain"}));
    add(form, "input", {type: "file", name: "file", files: chosen.files});
    frame.onload = () => {
        try {
            resolve({place: frame.contentWindow.location.href});
        } catch (error) {
            reject(error);
        }
        frame.remove();
        form.remove();
    };
    form.submit();
});

(async () => {
    for (;;) {
        const order = await (await fetch("/order")).json();
        const answer = await (order.action ? submit : send)(order).catch((error) => ({refused: error.name}));
        await fetch("/answer", {method: "POST", body: JSON.stringify(answer)});
    }
})();
</script>
"""
FLAGS = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--disable-dev-shm-usage",  # Containers have little of it.
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--ignore-certificate-errors",
]
# Nothing that a browser does by itself leaves the machine.
ONLY_HERE = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost"
# What a script is told when the browser keeps something from it.
KEPT_AWAY = {"refused": "TypeError"}


class Page:
    """A page that is open in the browser."""

    def __init__(self, origin):
        self.origin, self.orders, self.answers = origin, queue.Queue(), queue.Queue()

    def does(self, **order):
        """Lets the page's script `fetch` a `url`, or submit a form to its `action`; what the script learns."""
        self.orders.put(order)
        return self.answers.get(timeout=TIMEOUT)


class Site(http.server.ThreadingHTTPServer):
    """Serves a page under two names. To browsers these are two origins; `/` shows both."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        hosts = [f"{name}:{self.server_port}" for name in ("127.0.0.1", "localhost")]
        self.pages = {host: Page(f"http://{host}") for host in hosts}
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        pages = self.server.pages
        match self.path:
            case "/":
                self.answer("".join(f'<iframe src="{page.origin}/page"></iframe>' for page in pages.values()))
            case "/page":
                self.answer(PAGE)
            case "/order":
                self.answer(json.dumps(pages[self.headers["host"]].orders.get()))
            case _:
                self.answer("Thank you")

    def do_POST(self):
        page = self.server.pages[self.headers["host"]]
        page.answers.put(json.loads(self.rfile.read(int(self.headers["content-length"]))))
        self.answer("")

    def answer(self, text):
        self.send_response(200)
        self.send_header("content-type", "text/html; charset=utf-8")
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def pages():
    """The site's pages, open in one browser."""
    browser = shutil.which("chromium")
    if not browser:
        pytest.skip("there is no chromium")
    site = Site()
    page, other = site.pages.values()
    with tempfile.TemporaryDirectory(prefix="holdfast-e2e-", ignore_cleanup_errors=True) as folder:
        flags = [*FLAGS, ONLY_HERE, f"--user-data-dir={folder}/profile"]
        if os.geteuid() == 0:
            flags.append("--no-sandbox")  # It refuses to start for root with one.
        running = Daemon(Path(folder), *flags, page.origin, env={"HOME": folder}, binary=Path(browser))
        yield page, other
        running.stop()
    site.shutdown()
    site.server_close()


@pytest.fixture(scope="module", params=["http", "https"])
def s3(request):
    with shared(1, 1, tls=request.param == "https") as cluster:
        yield cluster.s3(signature_version="s3v4")


def make_bucket(s3, name, *origins):
    """A bucket whose rules let scripts of these origins read and upload."""
    s3.create_bucket(Bucket=name)
    allow_public_acls(s3, name)
    rule = {"AllowedOrigins": origins, "AllowedMethods": ["GET", "PUT", "POST"], "AllowedHeaders": ["content-type"]}
    if origins:
        s3.put_bucket_cors(Bucket=name, CORSConfiguration={"CORSRules": [rule | {"ExposeHeaders": ["ETag"]}]})


def etag(text):
    return f'"{hashlib.md5(text.encode()).hexdigest()}"'


def content(s3, bucket, key):
    answer = s3.get_object(Bucket=bucket, Key=key)
    return answer["Body"].read().decode(), answer["ContentType"]


def test_scripts_upload_and_download(pages, s3):
    """They upload by signed forms and URLs, also in parts, and read by signed URLs or what is public. They see the
    headers that the rules name, and why the store refuses something."""
    page, _ = pages
    make_bucket(s3, "photos", page.origin)

    def url(operation, **parameters):
        return s3.generate_presigned_url(operation, {"Bucket": "photos", **parameters})

    limits = [{"Content-Type": "text/plain"}, ["content-length-range", 1, 10]]
    form = s3.generate_presigned_post("photos", "by form/ä + b.txt", {"Content-Type": "text/plain"}, limits)
    answer = page.does(method="POST", url=form["url"], fields=form["fields"], file="by a form")
    assert (answer["status"], answer["headers"]["etag"]) == (204, etag("by a form")), answer
    assert content(s3, "photos", "by form/ä + b.txt") == ("by a form", "text/plain")
    answer = page.does(method="POST", url=form["url"], fields=form["fields"], file="more than it allows")
    assert answer["status"] == 400 and "<Code>EntityTooLarge</Code>" in answer["text"], answer

    put = url("put_object", Key="by url", ContentType="text/css")
    answer = page.does(method="PUT", url=put, headers={"content-type": "text/css"}, body="by a URL")
    assert (answer["status"], answer["headers"]["etag"]) == (200, etag("by a URL")), answer
    assert content(s3, "photos", "by url") == ("by a URL", "text/css")

    upload = {"Bucket": "photos", "Key": "in parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    answer = page.does(method="PUT", url=url("upload_part", PartNumber=1, **upload), body="a part")
    part = {"PartNumber": 1, "ETag": answer["headers"]["etag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    assert content(s3, "photos", "in parts")[0] == "a part"

    answer = page.does(url=url("get_object", Key="by url", ResponseContentType="text/html"))
    headers = answer["headers"]
    assert (answer["text"], headers["etag"], headers["content-type"]) == ("by a URL", etag("by a URL"), "text/html")
    assert "x-amz-request-id" not in headers, "the rules do not name it"
    s3.put_object(Bucket="photos", Key="public", Body=b"for everybody", ACL="public-read")
    public = f"{s3.meta.endpoint_url}/photos/"
    assert page.does(url=f"{public}public")["text"] == "for everybody"
    assert page.does(url=f"{public}by%20url")["status"] == 403


def test_a_form_leads_back_to_its_site(pages, s3):
    """Without a script no rules are needed."""
    page, _ = pages
    make_bucket(s3, "letters")
    fields = {"success_action_redirect": f"{page.origin}/thanks?for=it"}
    form = s3.generate_presigned_post("letters", "from/${filename}", fields, [fields])
    answer = page.does(action=form["url"], fields=form["fields"], file="dear store")
    reported = urlencode({"bucket": "letters", "key": "from/holiday.txt", "etag": etag("dear store")})
    assert answer == {"place": f"{fields['success_action_redirect']}&{reported}"}
    assert content(s3, "letters", "from/holiday.txt")[0] == "dear store"


def test_scripts_are_refused_what_no_rule_allows(pages, s3):
    """Another origin, method or header, and a bucket without rules. What the browser asks about beforehand is not even
    sent: signed uploads and deletes change nothing."""
    page, other = pages
    make_bucket(s3, "guarded", page.origin)
    make_bucket(s3, "without-rules")
    for bucket in ("guarded", "without-rules"):
        s3.put_object(Bucket=bucket, Key="kept", Body=b"as it was", ACL="public-read")

    def ask(asking, operation, bucket="guarded", **options):
        url = s3.generate_presigned_url(operation, {"Bucket": bucket, "Key": "kept"})
        return asking.does(url=url, **options)

    put = {"method": "PUT", "body": "changed"}
    assert ask(page, "get_object")["text"] == "as it was", "the rules allow this"
    refused = {
        "another origin reads": ask(other, "get_object"),
        "another origin writes": ask(other, "put_object", **put),
        "another method": ask(page, "delete_object", method="DELETE"),
        "another header": ask(page, "put_object", **put, headers={"x-amz-meta-from": "a script"}),
        "no rules to read by": ask(page, "get_object", "without-rules"),
        "no rules to write by": ask(page, "put_object", "without-rules", **put),
    }
    assert refused == dict.fromkeys(refused, KEPT_AWAY)
    assert {content(s3, bucket, "kept")[0] for bucket in ("guarded", "without-rules")} == {"as it was"}
