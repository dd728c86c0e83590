"""Serving the web console, signing in, and the rules that protect a session."""

import gzip
import http.client
import io
import json
import os
import re
import threading
import time
import zipfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import pytest
from console import add_user, allow, console_url, expect, root_keys
from harness import ROOT, TIMEOUT, client, costly, free_port, is_taken, shared, until, wait_ready
from identity_provider import Provider
from support.console_api import post_keys, send, sign_in

KEYS = ("consoleroot", "console-password")
ROOT_ENV = {"HOLDFAST_ROOT_USER": KEYS[0], "HOLDFAST_ROOT_PASSWORD": KEYS[1]}
BROWSER = {"Accept": "text/html,*/*", "User-Agent": "Mozilla/5.0"}


def bridge(url, path, **more):
    return f"{url}api/request?{urlencode({'path': path, **more})}"


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    made = Provider(tmp_path_factory.mktemp("provider"))
    yield made
    made.server.shutdown()


@pytest.fixture(scope="module")
def cluster(provider):
    env = {
        "HOLDFAST_OPENID_CONFIG_URL": provider.url,
        "HOLDFAST_OPENID_CLIENT_ID": "store",
        "HOLDFAST_OPENID_CLIENT_SECRET": provider.client_secret,
        "HOLDFAST_TRUSTED_PROXIES": "127.0.0.1",
    }
    with shared(2, 2, env=env) as made:
        made.s3(1).create_bucket(Bucket="docs")
        made.s3(1).put_object(Bucket="docs", Key="read.txt", Body=b"me")
        yield made


@pytest.fixture
def urls(cluster):
    return [console_url(cluster.log(node)) for node in (1, 2)]


@pytest.fixture
def node(start, folder):
    """Starts a single node, and returns it with its S3 port."""

    def start_node(*args, **env):
        port = free_port()
        drive = folder / f"drive{port}"
        daemon = start("server", "--allow-root-disk", f"--address=127.0.0.1:{port}", *args, drive, env=ROOT_ENV | env)
        wait_ready(daemon, port)
        return daemon, port

    return start_node


def test_address_settings_and_the_redirect(node):
    port = free_port()
    _, s3_port = node(MINIO_CONSOLE_ADDRESS=f":{port}")
    assert b"<title>Holdfast" in send(f"http://127.0.0.1:{port}/").data
    root = f"http://127.0.0.1:{s3_port}/"
    assert send(root, headers=BROWSER).headers["location"] == f"http://127.0.0.1:{port}/"
    assert send(root).status == 403, "S3 clients are not redirected"

    second, s3_port = node("--console-address", f":{port}")
    assert "choose another --console-address" in second.output()
    assert client(f"http://127.0.0.1:{s3_port}", *KEYS).list_buckets()["Buckets"] == []

    port = free_port()
    _, s3_port = node("--console-address", f":{port}", MINIO_BROWSER="off")
    assert not is_taken(port)
    assert send(f"http://127.0.0.1:{s3_port}/", headers=BROWSER).status == 403


def test_every_file_is_embedded_and_all_fit_the_budget(urls):
    web = ROOT / "crates/operations/console/web"
    total = 0
    for file in (path for path in web.rglob("*.*") if path.name != "types.js"):
        response = send(urls[0] + str(file.relative_to(web)), headers={"Accept-Encoding": "gzip"})
        assert response.status == 200, f"{file} is missing from assets.rs"
        assert gzip.decompress(response.data) == file.read_bytes()
        assert "default-src 'none'; script-src 'self'" in response.headers["content-security-policy"]
        total += len(response.data)
    assert total < 155_000
    assert send(urls[0], headers={"If-None-Match": response.headers["etag"]}).status == 304


def test_routes_need_a_session_and_its_csrf_token(cluster, urls):
    session = sign_in(urls[0], *root_keys(cluster))
    other = sign_in(urls[0], *root_keys(cluster))
    routes = [("GET", "request?path=/"), ("DELETE", "request?path=/docs/read.txt"), ("GET", "overview")]
    routes += [
        ("POST", name) for name in ("anonymous-status", "permissions", "policy-check", "share", "zip", "sign-out")
    ]
    for method, route in routes:
        url = f"{urls[0]}api/{route}"
        assert send(url, method, headers={"x-csrf-token": session["x-csrf-token"]}).status == 401, route
        assert send(url, method, headers={"Cookie": session["Cookie"]}).status == 403, route
        assert send(url, method, headers=other | {"Cookie": session["Cookie"]}).status == 403, route
    assert send(f"{urls[0]}api/sign-in", "POST", "{}").status == 403
    download = f"{urls[0]}api/object?bucket=docs&key=read.txt"
    assert send(download).status == 401
    response = send(download, headers=session)
    assert (response.data, response.headers["x-content-type-options"]) == (b"me", "nosniff")
    assert "sandbox" in response.headers["content-security-policy"]
    assert send(f"{urls[0]}api/object?bucket=_admin&key=v1/cluster", headers=session).status == 400


def test_sessions_hold_on_every_node_until_sign_out(cluster, urls):
    session = sign_in(urls[0], *root_keys(cluster))
    other = sign_in(urls[0], *root_keys(cluster))
    assert send(bridge(urls[1], "/docs/read.txt"), headers=session).data == b"me"
    assert send(f"{urls[0]}api/sign-out", "POST", headers=session).status == 200
    assert [send(bridge(url, "/"), headers=session).status for url in urls] == [401, 401]
    assert send(bridge(urls[1], "/"), headers=other).status == 200


def test_a_zip_keeps_objects_whose_names_collide(cluster, urls):
    s3 = cluster.s3(1)
    objects = {"MISSING-FILES.txt": b"mine", "a%5Cb": b"1", "a\\b": b"2", "empty/": b"", "größe/日本": b"3"}
    for key, body in objects.items():
        s3.put_object(Bucket="docs", Key=f"zip/{key}", Body=body)
    session = sign_in(urls[0], *root_keys(cluster))
    form = {"csrf": session["x-csrf-token"], "bucket": "docs", "prefix": "zip/", "name": ["", "gone"]}
    archive = zipfile.ZipFile(io.BytesIO(send(f"{urls[0]}api/zip", "POST", urlencode(form, True), session).data))
    files = {name: archive.read(name) for name in archive.namelist()}
    assert b"zip/gone" in files.pop("MISSING-FILES.txt~2")
    objects["a%5Cb~1"] = objects.pop("a\\b")
    assert files == objects
    modified = s3.head_object(Bucket="docs", Key="zip/a%5Cb")["LastModified"]
    assert archive.getinfo("a%5Cb").date_time[:5] == modified.timetuple()[:5]


def test_sign_out_interrupts_downloads_and_traces_on_another_node(cluster, urls):
    cluster.s3(1).put_object(Bucket="docs", Key="large", Body=bytes(1 << 20))
    session = sign_in(urls[0], *root_keys(cluster))
    form = urlencode([("csrf", session["x-csrf-token"]), ("bucket", "docs"), *[("name", "large")] * 20_000])
    requests = [(f"{urls[1]}api/zip", form.encode()), (bridge(urls[1], "/_admin/v1/requests"), None)]
    responses = [urlopen(Request(url, body, session), timeout=TIMEOUT) for url, body in requests]
    assert responses[0].read(2) == b"PK"
    assert send(f"{urls[0]}api/sign-out", "POST", headers=session).status == 200
    deadline = time.monotonic() + TIMEOUT
    for response in reversed(responses):
        with pytest.raises((http.client.IncompleteRead, ConnectionResetError)):
            while response.read1(1 << 20) and time.monotonic() < deadline:
                pass


def test_a_node_that_missed_sign_outs_accepts_only_new_sessions_without_quorum():
    with shared(3, 1) as cluster:
        url = console_url(cluster.log(2))
        ended, kept = (sign_in(url, *root_keys(cluster)) for _ in range(2))
        assert send(f"{url}api/sign-out", "POST", headers=ended).status == 200
        for node in (2, 3):
            cluster.fault("kill-node", node)
        overview = f"{console_url(cluster.log(1))}api/overview"
        assert [send(overview, headers=session).status for session in (ended, kept)] == [503, 503]
        new = sign_in(console_url(cluster.log(1)), *root_keys(cluster))
        until("the outage should be reported", lambda: b'"critical"' in send(overview, headers=new).data)
        for node in (2, 3):
            cluster.fault("start-node", node)
        until("the other session should work again", lambda: send(overview, headers=kept).status == 200)
        assert send(overview, headers=ended).status == 401


def test_revoking_the_key_signs_the_browser_out(tabs, cluster, urls):
    tab = tabs(urls[1]).sign_in(*add_user(cluster, "leaver", allow("s3:*", "*")))
    cluster.adminctl("user", "disable", "leaver")
    tab.page.get_by_role("link", name="docs").click()
    tab.sees("Your session has ended")
    expect(tab.button("Sign in")).to_be_visible()


def test_policies_see_the_browsers_address_and_transport(cluster, urls):
    office = {"Condition": {"IpAddress": {"aws:SourceIp": "10.1.0.0/16"}}}
    secure = allow("s3:PutObject", "docs/*", Condition={"Bool": {"aws:SecureTransport": "true"}})
    keys = add_user(cluster, "office", allow("s3:GetObject", "docs/*", **office), allow("admin:Heal", **office), secure)
    session = sign_in(urls[0], *keys)
    inside, outside = (session | {"X-Forwarded-For": address} for address in ("10.1.2.3", "10.2.0.1"))
    assert [send(bridge(urls[0], "/docs/read.txt"), headers=it).status for it in (inside, outside)] == [200, 403]
    assert send(bridge(urls[0], "/docs/new"), "PUT", b"x", inside).status == 403
    on_peer = bridge(urls[0], "/_admin/v1/heal", node=cluster.endpoints[1])
    assert b"admin:Heal" in send(on_peer, headers=outside).data
    assert send(f"{urls[0]}api/overview", headers=inside).status == 403


def test_failed_sign_ins_are_limited_by_address(cluster, urls):
    user, password = root_keys(cluster)
    guesser = {"X-Forwarded-For": "10.9.9.9"}
    statuses = [post_keys(urls[0], user, f"guess-number-{n}", **guesser).status for n in range(6)]
    assert statuses == [403] * 5 + [429]
    assert post_keys(urls[0], user, password, **guesser).status == 429
    assert post_keys(urls[0], user, password).status == 200


def test_actions_are_audited_as_the_users(node, folder):
    daemon, _ = node(HOLDFAST_AUDIT_FILE=str(folder / "audit"), MINIO_SERVER_URL="https://s3.example.com")
    url = console_url(daemon.output())
    session = sign_in(url, *KEYS)
    assert (
        json.loads(send(f"{url}api/session", headers=session).data)["session"]["public_url"] == "https://s3.example.com"
    )
    assert send(bridge(url, "/audited"), "PUT", headers=session).status == 200
    lines = until("it should be audited", lambda: re.findall(".*CreateBucket.*", (folder / "audit").read_text()))
    assert KEYS[0] in lines[0] and "127.0.0.1" in lines[0]


def test_openid_sign_in(tabs, provider, urls):
    tab = tabs(urls[0])
    for claims, shown in [
        ({"policy": "readwrite", "nonce": "of another attempt"}, "belongs to another sign-in"),
        ({"policy": "unknown"}, "unknown"),
    ]:
        provider.claims = claims
        tab.page.goto(tab.url)
        tab.click("Sign in with SSO")
        expect(tab.page.get_by_role("alert")).to_contain_text(shown)
    tab.page.goto(f"{tab.url}oauth_callback?code=stolen&state=forged")
    tab.sees("was not started in this browser")

    # So many groups make the session larger than one cookie.
    provider.claims = {"policy": "readwrite", "email": "eve@example.com", "groups": [f"{n:040}" for n in range(60)]}
    tab.page.goto(f"{tab.url}#/object?bucket=docs&key=read.txt")
    tab.click("Sign in with SSO")
    expect(tab.page.locator("pre")).to_have_text("me")
    tab.sees("eve@example.com")
    tab.click("Share")
    link = tab.field("Link").input_value()
    assert send(link.replace("store.test", "127.0.0.1"), headers={"Host": link.split("/")[2]}).data == b"me"
    tab.submit("Close")
    with tab.page.expect_event("load"):
        tab.click("Sign out")
    expect(tab.button("Sign in")).to_be_visible()


@costly
def test_a_gateway_behind_a_proxy_with_a_path_prefix(tabs, cluster, start):
    port, console_port = free_port(), free_port()
    env = {name: cluster.facts["env"][name] for name in cluster.facts["env"] if name != "HOLDFAST_VOLUMES"}
    addresses = (f"--address=127.0.0.1:{port}", f"--console-address=127.0.0.1:{console_port}")
    wait_ready(start("gateway", *addresses, "--nodes", *cluster.endpoints, env=env), port)

    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            headers = {name: value for name, value in self.headers.items() if name != "Host"}
            assert self.path.startswith("/tools/s3/")
            response = send(f"http://127.0.0.1:{console_port}{self.path[9:]}", self.command, body or None, headers)
            self.send_response(response.status)
            for name, value in response.headers.items():
                if name.lower() != "transfer-encoding":
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.data)

        do_POST = do_HEAD = do_GET

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        tab = tabs(f"http://127.0.0.1:{proxy.server_port}/tools/s3/").sign_in(*root_keys(cluster))
        tab.page.get_by_role("link", name="docs").click()
        tab.page.get_by_role("link", name="read.txt").click()
        expect(tab.page.locator("pre")).to_have_text("me")
        assert tab.download("Download").suggested_filename == "read.txt"
        proxy.shutdown()


@costly
def test_an_upload_over_tls_survives_killing_the_consoles_node(tabs, folder):
    """The node dies between the parts of an upload. The session and the upload continue when it is back."""
    file = folder / "large.bin"
    file.write_bytes(os.urandom((32 << 20) + 5))
    port = free_port()
    # The first node takes the port; the others run without a console.
    with shared(2, 2, tls=True, env={"HOLDFAST_CONSOLE_ADDRESS": f":{port}"}) as cluster:
        [serving] = [node for node in (1, 2) if "web console is off" not in cluster.log(node)]
        s3 = cluster.s3(serving)
        s3.create_bucket(Bucket="uploads")
        tab = tabs(f"https://127.0.0.1:{port}/").sign_in(*root_keys(cluster))
        assert [cookie["secure"] for cookie in tab.context.cookies()] == [True]
        tab.open("objects", bucket="uploads")
        with tab.page.expect_request(re.compile("partNumber%3D2")):
            held = []
            tab.page.route(re.compile("partNumber%3D3"), lambda route: held.append(route), times=1)
            tab.upload("Upload files", [file])
        until("the last part should be held", lambda: tab.page.title() and held)
        cluster.fault("kill-node", serving)
        held[0].continue_()
        tab.sees("Retrying after NetworkError")
        cluster.fault("start-node", serving)
        tab.sees("Uploaded 1 file")
        assert s3.get_object(Bucket="uploads", Key="large.bin")["Body"].read() == file.read_bytes()
