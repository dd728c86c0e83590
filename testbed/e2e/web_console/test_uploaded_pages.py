"""Uploaded pages in Chromium behind nginx: they still work, but cannot use or replace the console's session."""

import json
from contextlib import ExitStack
from urllib.parse import urlsplit

import pytest
from console import Tab, add_user, allow, console_url, expect, root_keys
from harness import client, costly, free_port, is_ready, shared, until
from identity_provider import Provider
from support.cache_gateway import Gateway
from support.console_api import send, sign_in
from support.nginx import reverse_proxy

# Tries the console's API and a service worker, and sets the cookie in COOKIE for the console.
SCRIPT = """
const attempt = (action) => (async () => action())().then(() => "done", () => "refused");
const write = async () => {
  const { session } = await (await fetch("CONSOLE" + "api/session", { credentials: "include" })).json();
  const options = { method: "PUT", credentials: "include", headers: { "x-csrf-token": session.csrf_token } };
  await fetch("CONSOLE" + "api/request?path=/pages/written", options);
};
const setCookie = () => { document.cookie = "COOKIE"; };
const register = () => navigator.serviceWorker.register("WORKER");
Promise.all([write, setCookie, register].map(attempt)).then((all) => { window.outcome = [origin, ...all]; });
"""
HTML = "<!DOCTYPE html><script>{}</script>"
SVG = '<svg xmlns="http://www.w3.org/2000/svg"><script><![CDATA[{}]]></script></svg>'
XHTML = '<html xmlns="http://www.w3.org/1999/xhtml"><script><![CDATA[{}]]></script></html>'
XSLT = f"""<?xml-stylesheet type="text/xsl" href="#s"?>
<x:stylesheet id="s" version="1.0" xmlns:x="http://www.w3.org/1999/XSL/Transform">
<x:template match="/">{XHTML}</x:template></x:stylesheet>"""
ACTIVE = {
    "text/html": HTML,
    "TEXT/Html ; charset=utf-8": HTML,
    "image/png, text/html": HTML,
    "text/plain; a=b,text/html": HTML,
    "image/svg+xml": SVG,
    "application/xhtml+xml": XHTML,
    "text/xml": XHTML,
    "application/xml": XHTML,
}
CONFINED = ["null", "refused", "refused", "refused"]
PDF = b"""%PDF-1.4
1 0 obj <</Type /Catalog /Pages 2 0 R>> endobj
2 0 obj <</Type /Pages /Kids [3 0 R] /Count 1>> endobj
3 0 obj <</Type /Page /Parent 2 0 R /MediaBox [0 0 99 99]>> endobj
trailer <</Root 1 0 R>>
%%EOF"""


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    made = Provider(tmp_path_factory.mktemp("provider"))
    yield made
    made.server.shutdown()


@pytest.fixture(scope="module")
def cluster(provider):
    env = {
        "HOLDFAST_WEBSITE_DOMAIN": "sites.web.localhost",
        "HOLDFAST_OPENID_CONFIG_URL": provider.url,
        "HOLDFAST_OPENID_CLIENT_ID": "store",
        "HOLDFAST_OPENID_CLIENT_SECRET": provider.client_secret,
    }
    with shared(2, 2, env=env) as made:
        made.s3().create_bucket(Bucket="pages")
        made.s3().put_object(Bucket="pages", Key="worker.js", Body="", ContentType="text/javascript")
        yield made


@pytest.fixture(scope="module")
def uploader(cluster):
    """The keys of a user who has only the bucket `pages`."""
    return add_user(cluster, "uploader", allow("s3:*", "pages", "pages/*"))


@pytest.fixture(scope="module", params=["one host name", "separate ports"])
def proxied(request, cluster):
    """The URLs of S3 and of the console. Loopback is a secure context, so service workers are available."""
    console = console_url(cluster.log(1))
    with ExitStack() as proxies:
        s3 = proxies.enter_context(reverse_proxy(cluster.endpoints[0], console))
        if request.param == "one host name":
            yield s3, f"{s3}/minio/ui/"
        else:
            yield s3, proxies.enter_context(reverse_proxy(console.rstrip("/"))) + "/"


@pytest.fixture
def open_tab(console_browser):
    """Opens a tab that keeps the host of its URL, and tolerates the errors of blocked scripts."""
    with ExitStack() as contexts:

        def open_at(url):
            tab = Tab(console_browser, url)
            tab.url = url
            contexts.enter_context(tab.context)
            return tab

        yield open_at


def link(s3, key, **more):
    return s3.generate_presigned_url("get_object", {"Bucket": "pages", "Key": key, **more})


def outcome_of(page, url):
    page.goto(url)
    return page.wait_for_function("window.outcome").json_value()


def is_sandboxed(response):
    return any(it.startswith("sandbox ") for it in response.headers.get_all("content-security-policy", []))


def test_pages_can_neither_use_nor_replace_the_session(cluster, uploader, proxied, open_tab):
    endpoint, console = proxied
    s3 = client(endpoint, *uploader)
    cookie = f"{sign_in(console, *uploader)['Cookie']}; path={urlsplit(console).path}api/session"
    script = SCRIPT.replace("CONSOLE", console).replace("COOKIE", cookie).replace("WORKER", link(s3, "worker.js"))
    tab = open_tab(console).sign_in(*root_keys(cluster))
    cookies = tab.context.cookies()
    page = tab.context.new_page()
    for number, (kind, document) in enumerate(ACTIVE.items()):
        key = f"active-{number}"
        s3.put_object(Bucket="pages", Key=key, Body=document.format(script), ContentType=kind)
        assert outcome_of(page, link(s3, key)) == CONFINED, kind
    s3.put_object(Bucket="pages", Key="text", Body=HTML.format(script), ContentType="text/plain")
    url = link(s3, "text", ResponseContentType="text/html")
    assert outcome_of(page, url) == CONFINED
    page.reload()
    assert page.wait_for_function("window.outcome").json_value() == CONFINED, "after a 304"
    s3.put_object(Bucket="pages", Key="styled", Body=XSLT.format(script), ContentType="text/xml")
    page.goto(link(s3, "styled"))
    assert page.evaluate("origin") == "null"
    assert tab.context.cookies() == cookies
    assert "Contents" not in s3.list_objects_v2(Bucket="pages", Prefix="written")


@costly
def test_reports_with_scripts_and_pdfs_open_through_presigned_urls(cluster, proxied, open_tab):
    s3 = client(proxied[0], *root_keys(cluster))
    s3.put_object(Bucket="pages", Key="a.pdf", Body=PDF, ContentType="application/pdf")
    s3.put_object(Bucket="pages", Key="chart.js", Body="const total = 6 * 7;", ContentType="text/javascript")
    s3.put_object(Bucket="pages", Key="data.zip", Body=b"data", ContentType="application/zip")
    report = f"""<!DOCTYPE html><h1></h1><script src="{link(s3, "chart.js")}"></script>
        <script>document.querySelector("h1").textContent = total</script>
        <a href="{link(s3, "data.zip")}">Data</a> <a target="_blank" href="{link(s3, "a.pdf")}">PDF</a>"""
    s3.put_object(Bucket="pages", Key="report.html", Body=report, ContentType="text/html")
    page = open_tab(proxied[1]).page
    page.goto(link(s3, "report.html"))
    expect(page.get_by_role("heading")).to_have_text("42")
    with page.expect_download() as download:
        page.get_by_role("link", name="Data").click()
    assert download.value.path().read_bytes() == b"data"
    with page.expect_popup() as popup:
        page.get_by_role("link", name="PDF").click()

    def shows_pdf():
        popup.value.title()  # Lets Playwright learn of new frames.
        viewers = [frame for frame in popup.value.frames if frame.url.startswith("chrome-extension:")]
        return viewers and viewers[0].locator("#pagelength").all_inner_texts() == ["1"]

    until("the viewer should show the page", shows_pdf)
    popup.value.reload()
    until("the viewer should show the page after a 304", shows_pdf)


def test_nodes_gateways_and_caches_sandbox_every_type_that_may_be_active(cluster, start, folder):
    port = free_port()
    cache = start("cache", "--address", f"127.0.0.1:{port}", "--upstream", cluster.endpoints[0])
    until("the cache should serve", lambda: is_ready(port), details=cache.output)
    gateway = Gateway(cluster, start, folder / "disk", "1GiB")
    passive = ["application/pdf", "Image/PNG", "video/mp4", "text/plain; charset=utf-8", "text/javascript"]
    odd = ["image/x+xml", "image/", "html", "*/*", "unknown/unknown", "text/xsl", "multipart/x-mixed-replace"]
    for endpoint in (cluster.endpoints[1], gateway.url, f"http://127.0.0.1:{port}"):
        s3 = client(endpoint, *root_keys(cluster), signature_version="s3v4")
        for kind in (*passive, *odd, *ACTIVE):
            etag = s3.put_object(Bucket="pages", Key="typed", Body=b"<script>", ContentType=kind)["ETag"]
            # The second request is a hit in a cache.
            reads = [send(link(s3, "typed"), headers=headers) for headers in ({}, {}, {"Range": "bytes=0-3"})]
            found = [(it.status, is_sandboxed(it), it.headers["x-content-type-options"]) for it in reads]
            assert found == [(status, kind not in passive, "nosniff") for status in (200, 200, 206)], (endpoint, kind)
        unchanged = send(link(s3, "typed"), headers={"If-None-Match": etag})
        assert (unchanged.status, is_sandboxed(unchanged)) == (304, False), "a cached response keeps its own policy"


def test_a_website_cannot_give_the_console_a_session(cluster, uploader, provider, open_tab):
    """A site's scripts are not in a sandbox, and can set cookies for the domain that it shares with the console."""
    s3 = cluster.s3()
    s3.create_bucket(Bucket="site")
    s3.put_object(Bucket="site", Key="index.html", Body="<h1>Site</h1>", ContentType="text/html")
    public = allow("s3:GetObject", "site/*", Principal="*")
    s3.put_bucket_policy(Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": [public]}))
    s3.put_bucket_website(Bucket="site", WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
    with reverse_proxy(cluster.endpoints[0], console_url(cluster.log(1))) as proxy:
        console = f"{proxy}/minio/ui/"
        tab = open_tab(console.replace("127.0.0.1", "store.web.localhost"))
        site = tab.context.new_page()
        site.goto(proxy.replace("127.0.0.1", "site.sites.web.localhost"))

        def plant(cookie):
            site.evaluate(
                "cookie => { document.cookie = cookie }", f"{cookie}; domain=web.localhost; path=/minio/ui/api/"
            )
            assert cookie.partition("=")[2] in [it["value"] for it in tab.context.cookies()]

        provider.claims = {"policy": "readwrite"}
        form = json.dumps({"redirect_uri": f"{tab.url}oauth_callback"})
        started = send(f"{console}api/openid-start", "POST", form, {"x-csrf-token": "none"})
        plant(started.headers.get_all("set-cookie")[0].split(";")[0])
        tab.page.goto(json.loads(started.data)["url"])
        tab.sees("was not started in this browser")

        tab.sign_in(*root_keys(cluster))
        plant(sign_in(console, *uploader)["Cookie"])
        tab.page.get_by_role("link", name="pages").click()
        tab.sees("Another page has replaced its cookie")
        tab.page.reload()
        expect(tab.button("Sign in")).to_be_visible()
