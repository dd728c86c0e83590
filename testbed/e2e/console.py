"""The web console in headless Chromium. The fixture `tabs` in conftest.py opens tabs."""

import json
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

import pytest
from harness import ROOT, TIMEOUT, Cluster

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
expect = playwright.expect
expect.set_options(timeout=TIMEOUT * 500)

AXE = Path(os.environ.get("AXE_CORE", ROOT / "target/ci-node/node_modules/axe-core/axe.min.js"))
# `store.test` is not a secure context, like most hosts that serve plain HTTP. Nothing leaves the machine.
RESOLVER = (
    "--host-resolver-rules=MAP store.test 127.0.0.1, MAP *.web.localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
)
HOSTS = ("store.test", "127.0.0.1", None)


def console_url(log: str) -> str:
    """The URL that a node logged at its latest start."""
    return re.findall(r'web console.*?url\W+(https?://[^\s"]+)', log)[-1].rstrip("/") + "/"


def root_keys(cluster: Cluster) -> tuple[str, str]:
    return cluster.facts["access_key"], cluster.facts["secret_key"]


def add_user(cluster: Cluster, name: str, *statements: dict[str, Any]) -> tuple[str, str]:
    """Creates a user with a policy of the same name, and returns the keys."""
    document = cluster.dir / f"{name}.json"
    document.write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    cluster.adminctl("policy", "set", name, document)
    return name, cluster.ask("user", "add", name, "--policy", name)["secret_key"]


def allow(actions: str, *resources: str, **more: Any) -> dict[str, Any]:
    arns = {"Resource": [f"arn:aws:s3:::{resource}" for resource in resources]} if resources else {}
    return {"Effect": "Allow", "Action": actions.split(), **arns, **more}


class Tab:
    """A browser tab with its own cookies. It records script errors, CSP violations and requests to other hosts."""

    def __init__(self, browser: Any, url: str, **options: Any) -> None:
        self.url = url.replace("127.0.0.1", "store.test")
        self.problems: list[str] = []
        self.context = browser.new_context(ignore_https_errors=True, **options)
        self.context.set_default_timeout(TIMEOUT * 500)
        self.page = self.context.new_page()
        self.page.on("pageerror", lambda error: self.problems.append(f"script error: {error}"))
        self.page.on("console", self.check_message)
        self.page.on("request", self.check_request)
        # Playwright starts to intercept file choosers some time after the first listener is added.
        self.page.on("filechooser", lambda _: None)
        self.page.on("dialog", lambda dialog: dialog.accept())

    def check_message(self, message: Any) -> None:
        if re.search("Content Security Policy|Trusted", message.text):
            self.problems.append(message.text)

    def check_request(self, request: Any) -> None:
        if request.url.startswith("http") and urlsplit(request.url).hostname not in HOSTS:
            self.problems.append(f"request to {request.url}")

    def try_sign_in(self, access_key: str, secret_key: str) -> None:
        self.page.goto(self.url)
        self.field("Access key").fill(access_key)
        self.field("Secret key").fill(secret_key)
        self.click("Sign in")

    def sign_in(self, access_key: str, secret_key: str) -> "Tab":
        self.try_sign_in(access_key, secret_key)
        self.wait()
        return self

    def wait(self) -> None:
        self.page.wait_for_selector("main.page > div:not([aria-busy]):not([data-left])")

    def open(self, page: str, **query: str) -> None:
        """Shows a page without reloading the document, and waits until it has loaded."""
        self.page.evaluate(
            """hash => {
                document.querySelector("main.page > div")?.setAttribute("data-left", "");
                history.pushState(null, "", hash);
                dispatchEvent(new Event("hashchange"));
            }""",
            f"#/{page}?{urlencode(query)}",
        )
        self.wait()

    def scope(self) -> Any:
        """The open dialog, or else the page."""
        dialog = self.page.locator("dialog[open]")
        return dialog.last if dialog.count() else self.page

    def button(self, name: str) -> Any:
        return self.scope().get_by_role("button", name=name, exact=True)

    def click(self, name: str) -> None:
        self.button(name).click()

    def submit(self, name: str) -> None:
        """Clicks a dialog's button, and waits until that dialog has closed."""
        dialog = self.page.locator("dialog[open]").last.element_handle()
        self.click(name)
        dialog.wait_for_element_state("hidden")

    def field(self, label: str) -> Any:
        return self.scope().get_by_label(re.compile(f"^{re.escape(label)}")).last

    def sees(self, text: str | re.Pattern[str]) -> None:
        expect(self.page.locator("body")).to_contain_text(text)

    def names(self) -> Any:
        return self.page.locator("tbody a.entry")

    def upload(self, button: str, paths: Path | list[Path]) -> None:
        with self.page.expect_file_chooser() as chooser:
            self.click(button)
        chooser.value.set_files(paths)

    def download(self, button: str) -> Any:
        with self.page.expect_download() as download:
            self.click(button)
        return download.value

    def check_accessibility(self) -> None:
        """Runs all of axe-core's default rules, and checks that the page does not scroll sideways."""
        if not AXE.exists():
            pytest.skip("axe-core is not installed; .ci/run installs it")
        if self.page.evaluate("typeof axe") == "undefined":
            self.page.evaluate(AXE.read_text())
        result = self.page.evaluate("axe.run({resultTypes: ['violations'], preload: false})")
        violations = [(rule["id"], rule["nodes"][0]["html"][:200]) for rule in result["violations"]]
        assert not violations, (self.page.url, violations)
        assert self.page.evaluate("document.documentElement.scrollWidth <= innerWidth"), self.page.url


@contextmanager
def chromium() -> Iterator[Any]:
    if not (program := shutil.which("chromium")):
        pytest.skip("chromium is not installed")
    with playwright.sync_playwright() as driver:
        browser = driver.chromium.launch(executable_path=program, args=[RESOLVER, "--disable-gpu"])
        yield browser
        browser.close()
