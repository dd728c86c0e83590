"""Buckets as static websites: what visitors get, and that a site's host serves nothing else."""

import http.client
import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from botocore.exceptions import ClientError
from console import console_url, expect, root_keys
from harness import ROOT, TIMEOUT, Cluster, Daemon, costly, free_port, run, shared, until
from support.replication import two_clusters
from support.sites import Sites

DOMAIN = "web.localhost"
SETTINGS = {"HOLDFAST_WEBSITE_DOMAIN": f"{DOMAIN},www.example.test", "HOLDFAST_HUB_BUCKET": "hub"}
INDEX = {"IndexDocument": {"Suffix": "index.html"}}
DOCUMENTS = INDEX | {"ErrorDocument": {"Key": "404.html"}}
PAGES = {"index.html": "0123456789", "guide/index.html": "guide", "404.html": "lost"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with shared(2, 2, env=SETTINGS) as made:
        yield made


def visit(url: str, bucket: str, path: str, method: str = "GET", **headers: str) -> tuple[int, str, Any]:
    """Sends a request for a bucket's website to the port of `url`."""
    port = urlsplit(url).port
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    connection.request(method, path, headers={"Host": f"{bucket}.{DOMAIN}:{port}"} | named)
    response = connection.getresponse()
    body = response.read().decode()
    connection.close()
    return response.status, body, response.headers


def allow_everyone(s3: Any, bucket: str, action: str | list[str] = "s3:GetObject", **more: Any) -> None:
    resources = [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]
    statement = {"Effect": "Allow", "Principal": "*", "Action": action, "Resource": resources} | more
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


def publish(cluster: Cluster, bucket: str, configuration: dict[str, Any] = DOCUMENTS) -> Any:
    s3 = cluster.s3()
    s3.create_bucket(Bucket=bucket)
    for key, text in PAGES.items():
        s3.put_object(Bucket=bucket, Key=key, Body=text, CacheControl="max-age=60", Metadata={"author": "ann"})
    allow_everyone(s3, bucket)
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=configuration)
    return s3


@costly
def test_chromium_browses_what_the_manual_publishes(cluster: Cluster, console_browser: Any, folder: Path) -> None:
    files = {
        "index.html": '<link rel=stylesheet href=a.css><script type=module src=a.js></script><a href="ü b?q=1">Go</a>',
        "a.css": "a { color: rgb(1, 2, 3) }",
        "a.js": "document.title = 'Scripted'",
        "ü b/index.html": "<h1>Guide</h1>",
        "404.html": "<h1>Lost</h1>",
    }
    for name, text in files.items():
        (folder / "public" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "public" / name).write_text(f"<!DOCTYPE html><meta charset=utf-8>{text}" if "html" in name else text)
    [commands] = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/websites.md").read_text(), re.DOTALL)
    access_key, secret_key = root_keys(cluster)
    env = {
        "PATH": f"{ROOT}/target/ci-aws/bin:{os.environ['PATH']}",
        "HOME": str(folder),
        "LANG": "C.UTF-8",
        "AWS_ACCESS_KEY_ID": access_key,
        "AWS_SECRET_ACCESS_KEY": secret_key,
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_ENDPOINT_URL": cluster.endpoints[0],
    }
    subprocess.run(["sh", "-ec", commands], cwd=folder, env=env, check=True, timeout=4 * TIMEOUT)

    site = cluster.endpoints[1].replace("127.0.0.1", f"docs.{DOMAIN}")
    with console_browser.new_context() as context:
        page = context.new_page()
        page.goto(site)
        expect(page).to_have_title("Scripted")
        expect(page.get_by_role("link")).to_have_css("color", "rgb(1, 2, 3)")
        page.get_by_role("link").click()
        expect(page.get_by_role("heading")).to_have_text("Guide")
        assert page.url == f"{site}/%C3%BC%20b/?q=1"
        assert page.goto(f"{site}/missing").status == 403
        expect(page.get_by_role("heading")).to_have_text("Lost")


def test_index_and_error_documents_and_redirects(cluster: Cluster) -> None:
    s3, url = publish(cluster, "my.pages"), cluster.endpoints[1]

    def location(path: str, **headers: str) -> tuple[int, str]:
        status, _, received = visit(url, "my.pages", path, **headers)
        return status, received["location"]

    s3.put_object(Bucket="my.pages", Key="guide/")
    assert visit(url, "my.pages", "/guide/?acl&versionId=x")[:2] == (200, "guide")
    assert location("/guide?a=b") == (302, "/guide/?a=b")
    s3.put_object(Bucket="my.pages", Key="guide", ContentType="application/x-directory")
    assert location("/guide") == (302, "/guide/")
    s3.put_object(Bucket="my.pages", Key="/other.example/index.html")
    assert location("//other.example") == (302, "/%2Fother.example/")

    status, body, headers = visit(url, "my.pages", "/missing", Range="bytes=0-1", If_None_Match="*")
    assert (status, body, headers["cache-control"], headers["etag"]) == (403, "lost", None, None)
    allow_everyone(s3, "my.pages", ["s3:GetObject", "s3:ListBucket"])
    assert visit(url, "my.pages", "/missing/")[:2] == (404, "lost")

    etag = s3.put_object(Bucket="my.pages", Key="old", WebsiteRedirectLocation="/guide/#top")["ETag"]
    for condition in ({}, {"If_None_Match": etag}, {"Range": "bytes=0-"}):
        assert location("/old?a=b", **condition) == (301, "/guide/?a=b#top")

    elsewhere = {"RedirectAllRequestsTo": {"HostName": "a.example:8443", "Protocol": "https"}}
    s3.put_bucket_website(Bucket="my.pages", WebsiteConfiguration=elsewhere)
    until("the other node should redirect", lambda: location("/a%20b?c") == (301, "https://a.example:8443/a%20b?c"))
    s3.delete_bucket_website(Bucket="my.pages")
    until("the website should be gone", lambda: visit(url, "my.pages", "/")[0] == 404)
    with pytest.raises(ClientError, match="NoSuchWebsiteConfiguration"):
        s3.get_bucket_website(Bucket="my.pages")


def test_ranges_conditions_head_and_cors(cluster: Cluster) -> None:
    s3, url = publish(cluster, "ranges"), cluster.endpoints[0]
    status, body, head = visit(url, "ranges", "/", "HEAD")
    assert (status, body, head["content-length"], head["cache-control"]) == (200, "", "10", "max-age=60")
    assert head["x-amz-meta-author"] is None
    etag = head["etag"]
    for headers, expected in [
        ({"Range": "bytes=2-4"}, (206, "234")),
        ({"Range": "bytes=2-4", "If_Range": etag}, (206, "234")),
        ({"Range": "bytes=2-4", "If_Range": '"other"'}, (200, PAGES["index.html"])),
        ({"Range": "bytes=20-"}, (416, "")),
        ({"If_None_Match": f"W/{etag}"}, (304, "")),
        ({"If_Modified_Since": head["last-modified"]}, (304, "")),
        ({"If_Match": '"other"'}, (412, "")),
    ]:
        assert visit(url, "ranges", "/", **headers)[:2] == expected, headers

    expires = "Thu, 01 Jan 2099 00:00:00 GMT"
    s3.put_object(Bucket="ranges", Key="dated", CacheControl="max-age=5", Expires=expires)
    status, _, unchanged = visit(url, "ranges", "/dated", If_None_Match="*")
    assert (status, unchanged["cache-control"], unchanged["expires"]) == (304, "max-age=5", expires)

    origin = "https://a.example"
    rule = {"AllowedOrigins": [origin], "AllowedMethods": ["GET"]}
    s3.put_bucket_cors(Bucket="ranges", CORSConfiguration={"CORSRules": [rule]})
    for method in ("GET", "OPTIONS"):
        status, _, headers = visit(url, "ranges", "/", method, Origin=origin, Access_Control_Request_Method="GET")
        assert (status, headers["access-control-allow-origin"]) == (200, origin)


def test_a_listed_domain_serves_the_bucket_of_its_name(cluster: Cluster) -> None:
    s3 = publish(cluster, "www.example.test")
    assert visit(cluster.endpoints[0], "", "/guide/", Host="www.example.test")[:2] == (200, "guide")
    headers = s3.get_bucket_website(Bucket="www.example.test")["ResponseMetadata"]["HTTPHeaders"]
    assert headers["x-holdfast-website-host"] == "www.example.test"


def test_visitors_are_anonymous_s3_clients(cluster: Cluster) -> None:
    s3, url = publish(cluster, "access"), cluster.endpoints[0]
    s3.put_object(Bucket="access", Key="encrypted", Body="plain", ServerSideEncryption="AES256")
    assert visit(url, "access", "/encrypted")[:2] == (200, "plain")

    for network, status in (("10.0.0.0/8", 403), ("127.0.0.0/8", 200)):
        allow_everyone(s3, "access", Condition={"IpAddress": {"aws:SourceIp": network}})
        assert visit(url, "access", "/")[0] == status
        assert visit(url, "access", "/", X_Forwarded_For="10.0.0.1")[0] == 403

    allow_everyone(s3, "access")
    s3.put_public_access_block(Bucket="access", PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})
    signed = urlsplit(s3.generate_presigned_url("get_object", {"Bucket": "access", "Key": "index.html"})).query
    for path in ("/", "/guide", f"/index.html?{signed}"):
        status, body, _ = visit(cluster.endpoints[1], "access", path)
        assert status == 403 and "is not public" in body, path


def test_a_site_host_serves_no_other_route(cluster: Cluster) -> None:
    s3, url = publish(cluster, "routes"), cluster.endpoints[0]
    allow_everyone(s3, "routes", "s3:*")
    for path in ("_health/live", "minio/health/live", "_metrics", "_hub/api/whoami-v2", "_admin/v1/cluster"):
        assert visit(url, "routes", f"/{path}")[:2] == (404, "lost"), path
        assert "no website" in visit(url, "unknown", f"/{path}")[1], path
    assert visit(url, "routes", "/?list-type=2", Accept="text/html", User_Agent="Mozilla/5.0")[1] == PAGES["index.html"]
    for method in ("PUT", "POST", "DELETE"):
        assert visit(url, "routes", "/index.html", method)[0] == 405
    status, body, _ = visit(console_url(cluster.log(1)), "routes", "/")
    assert status == 404 and "port of S3" in body


def test_keys_stay_text_in_error_pages(cluster: Cluster) -> None:
    publish(cluster, "text", INDEX)
    url = cluster.endpoints[0]
    status, body, _ = visit(url, "text", "/%3Cb%3E&")
    assert status == 403 and "&lt;b&gt;&amp;" in body and "<b>" not in body
    for path in ("/%FF", "/" + "a" * 1025):
        status, body, _ = visit(url, "text", path)
        assert status == 400 and "1,024 bytes" in body


def test_a_configuration_that_is_not_served_is_refused(cluster: Cluster) -> None:
    s3 = publish(cluster, "refusals")
    for configuration, message in [
        ({}, "needs either IndexDocument"),
        (INDEX | {"RedirectAllRequestsTo": {"HostName": "a.example"}}, "needs either IndexDocument"),
        ({"IndexDocument": {"Suffix": "a/index.html"}}, "no slash"),
        (INDEX | {"ErrorDocument": {"Key": "a" * 1025}}, "1024 bytes"),
        ({"RedirectAllRequestsTo": {"HostName": "https://a.example"}}, "without a protocol"),
        ({"RedirectAllRequestsTo": {"HostName": "a.example", "Protocol": "ftp"}}, "http or https"),
        (INDEX | {"RoutingRules": [{"Redirect": {"ReplaceKeyWith": "a"}}]}, "routing rules are not implemented"),
    ]:
        with pytest.raises(ClientError, match=message):
            s3.put_bucket_website(Bucket="refusals", WebsiteConfiguration=configuration)
    assert DOCUMENTS.items() <= s3.get_bucket_website(Bucket="refusals").items()
    with shared(1, 1) as plain, pytest.raises(ClientError, match="HOLDFAST_WEBSITE_DOMAIN"):
        publish(plain, "refusals")


@pytest.mark.parametrize(
    ("domain", "other"),
    [
        ("localhost", {}),
        ("a.example,localhost", {}),
        ("b.example,web.a.example", {"HOLDFAST_DOMAIN": "a.example"}),
        ("a.example", {"HOLDFAST_DOMAIN": "A.example"}),
        ("a.example", {"HOLDFAST_DOMAIN": "store.a.example"}),
        ("web.a.example", {"HOLDFAST_DOMAIN": "a.example"}),
        ("a.example", {"HOLDFAST_PUBLIC_URL": "https://files.a.example"}),
        ("a.example", {"HOLDFAST_CONSOLE_URL": "https://console.a.example:8443/ui/"}),
    ],
)
def test_a_domain_that_shares_an_origin_is_refused(folder: Path, domain: str, other: dict[str, str]) -> None:
    daemon = Daemon(folder, "--address", f"127.0.0.1:{free_port()}", env=other | {"HOLDFAST_WEBSITE_DOMAIN": domain})
    try:
        assert daemon.ended() != 0
    finally:
        daemon.stop()
    assert "invalid HOLDFAST_WEBSITE_DOMAIN" in daemon.output()


@costly
def test_the_console_sets_and_removes_a_website(cluster: Cluster, tabs: Any) -> None:
    s3 = cluster.s3()
    s3.create_bucket(Bucket="edited")
    tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
    tab.open("settings", bucket="edited")
    for mode, fields, shown, stored in [
        ("documents", {"Error document": "404.html"}, f"edited.{DOMAIN}", DOCUMENTS),
        ("redirect", {"Target host": "a.test"}, "redirects to", {"RedirectAllRequestsTo": {"HostName": "a.test"}}),
        ("", {}, "has no website", None),
    ]:
        tab.click("Change website")
        tab.field("Mode").select_option(mode)
        for label, value in fields.items():
            tab.field(label).fill(value)
        tab.submit("Save")
        tab.sees(shown)
        assert stored is None or stored.items() <= s3.get_bucket_website(Bucket="edited").items()


@costly
def test_the_console_shows_what_visitors_get(cluster: Cluster, tabs: Any) -> None:
    s3 = cluster.s3()
    s3.create_bucket(Bucket="shown")
    s3.put_bucket_website(Bucket="shown", WebsiteConfiguration=DOCUMENTS)
    tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
    website = tab.page.locator("section", has=tab.page.get_by_role("heading", name="Website"))

    def check(state: str, text: str) -> None:
        tab.open("settings", bucket="shown")
        expect(website.locator(".badge")).to_have_text(state)
        expect(website).to_contain_text(text)
        assert (visit(cluster.endpoints[0], "shown", "/")[0] == 200) == (state == "On")

    s3.put_object(Bucket="shown", Key="site/index.html")
    check("Failing", "index.html does not exist. There is site/index.html")
    s3.put_object(Bucket="shown", Key="index.html")
    check("Failing", "index.html is not public")
    allow_everyone(s3, "shown")
    check("On", "do not get the error document: 404.html does not exist")
    url = cluster.endpoints[0].replace("127.0.0.1", f"shown.{DOMAIN}")
    expect(website.get_by_role("link")).to_have_attribute("href", f"{url}/")
    tab.click("Change website")
    tab.field("Error document").fill("/404.html")
    tab.click("Save")
    tab.sees("Write 404.html")


def test_a_website_is_served_over_tls() -> None:
    with shared(1, 1, tls=True, env=SETTINGS) as cluster:
        s3 = publish(cluster, "secure")
        allow_everyone(s3, "secure", Condition={"Bool": {"aws:SecureTransport": "true"}})
        request = ["curl", "-sS", "--cacert", cluster.facts["ca"], "-H", f"Host: secure.{DOMAIN}"]
        for protocol in ("--http1.1", "--http2"):
            pages = run(*request, protocol, "-L", *(cluster.endpoints[0] + path for path in ("/guide", "/none")))
            assert pages.stdout == "guidelost"


def test_a_standby_serves_a_provisioned_website(folder: Path) -> None:
    file = folder / "site.yaml"
    with two_clusters(env=SETTINGS) as clusters:
        sites = Sites(*clusters)
        sites.add()
        file.write_text(json.dumps({"buckets": [{"name": "docs", "policy": "download", "website": DOCUMENTS}]}))
        sites.a.adminctl("apply", file)
        sites.a.s3().put_object(Bucket="docs", Key="index.html", Body="copied")
        until("the standby should serve it", lambda: visit(sites.b.endpoints[0], "docs", "/")[:2] == (200, "copied"))
        file.write_text("buckets: [{name: docs, website: none}]")
        sites.a.adminctl("apply", file)
        until("the standby should stop", lambda: "no website" in visit(sites.b.endpoints[0], "docs", "/")[1])
