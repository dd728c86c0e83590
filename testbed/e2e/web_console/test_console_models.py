"""The web console's pages of the model hub: repositories, cards, history, tags, pins and tokens."""

import base64
import json
import os
import re

import pytest
from console import add_user, allow, console_url, expect, root_keys
from harness import costly, shared
from huggingface_hub import HfApi, errors
from support import minio_admin
from support.hub_models import content_key, damage, put
from support.hub_upstream import pull_upstream
from support.model_hub import HubClient, hub_client, write_files

WEIGHTS = b"weights" * 10_000
PIXEL = base64.b64decode("R0lGODlhAQABAAAAACwAAAAAAQABAAACAkQBADs=")
CARD = """---
license: apache-2.0
tags:
- speech
- "german"
---
<!-- Say what the model does.

It stays hidden. -->
<div align="center"><img src="https://cdn.example/logo.png"></div>

# Acme encoder

[![CI](https://cdn.example/ci.svg)](https://ci.example/acme) ![Loss](./loss.gif)

A **small** model with `snake_case_names`, _one_ [paper](https://papers.example/a_(b)) and a [config](config.json).

#### Usage

1. Install it:
   ```sh
   pip install <acme>
   ```
2. Send <s>text</s>
   - nested &amp; short

> Not for medical use.

|  | WER | A column whose title is rather long | And another one, which a phone has no space for |
|---|--:|---|---|
| **dev** | 4.2 | a \\| b | https://results.example/dev. |
"""


@pytest.fixture(scope="module")
def upstream():
    with pull_upstream() as made:
        yield made


@pytest.fixture(scope="module")
def cluster(upstream):
    with shared(1, 1, env=upstream.settings("remote/*")) as made:
        made.s3().create_bucket(Bucket="hub")
        yield made


@pytest.fixture(scope="module")
def hub(cluster):
    return hub_client(cluster, write=True)


@pytest.fixture
def push(hub, folder):
    def push(name, files, message="Upload", token=hub.token):
        api = HfApi(hub.endpoint, token)
        api.create_repo(name, exist_ok=True)
        directory = write_files(folder / os.urandom(4).hex(), files)
        return api.upload_folder(repo_id=name, folder_path=directory, commit_message=message).oid

    return push


@pytest.fixture
def tab(tabs, cluster):
    return tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))


def row(tab, text):
    return tab.page.get_by_role("row").filter(has_text=text)


def press(tab, text, name):
    row(tab, text).get_by_role("button", name=name, exact=True).click()


def refused(tab, button, reason):
    tab.click(button)
    expect(tab.scope().get_by_role("alert")).to_contain_text(reason)
    tab.submit("Cancel")


def names(cluster, name):
    """The tags and branches of each commit."""
    return {it["revision"]: it["tags"] for it in cluster.ask("hub", "list", name)}


def new_token(tab, cluster, **choices):
    tab.open("models")
    tab.click("Create token")
    expect(tab.page.locator("dialog[open]")).to_be_visible()
    for label, is_chosen in choices.items():
        tab.field(label).set_checked(is_chosen)
    tab.submit("Create")
    token = tab.field("HF_TOKEN").input_value()
    tab.submit("Close")
    return HubClient(cluster.endpoints[0], token)


def test_repositories_are_searched_and_a_commit_shows_all_its_files(tab, cluster, push):
    push("shown/model", {"w.bin": WEIGHTS, "sub/config.json": b"{}"})
    commit = push("shown/model", {"README.md": b"Hello"})
    for number in range(26):
        put(cluster, f"datasets/many/d{number}/main", {"a.csv": b"1"})
    tab.open("models")
    tab.sees("the first 25 are shown")
    tab.click("Show more")
    expect(row(tab, "datasets/many/")).to_have_count(26)
    tab.field("Filter").fill("SHOWN/")
    expect(tab.page.locator("tbody tr")).to_have_text([re.compile(r"shown/model.*revisions main68.4 KiB")])
    tab.page.get_by_role("link", name="shown/model").click()
    expect(tab.page.locator(".markdown")).to_have_text("Hello")
    tab.click("Load")
    tab.sees(f'revision="{commit}"')
    expect(tab.page.get_by_label("Image volume", exact=True)).to_have_value(re.compile(f"/shown/model:{commit}-tar$"))
    tab.check_accessibility()
    tab.submit("Close")
    tab.page.get_by_role("link", name="Files").click()
    expect(tab.page.locator("tbody a")).to_have_text(["README.md", "sub/config.json", "w.bin"])
    with tab.page.expect_download() as download:
        tab.page.get_by_role("link", name="w.bin").click()
    assert (download.value.suggested_filename, download.value.path().read_bytes()) == ("w.bin", WEIGHTS)
    tab.open("model", name="datasets/many/d1", tab="files")
    expect(tab.page.locator("tbody a")).to_have_text(["a.csv"])


@costly
def test_a_card_is_rendered(tab, push):
    push("acme/encoder", {"README.md": CARD.encode(), "config.json": b"{}", "loss.gif": PIXEL})
    tab.open("model", name="acme/encoder")
    expect(tab.page.locator("dd")).to_have_text(["apache-2.0", "speech, german"])
    card = tab.page.locator(".markdown")
    for selector, texts in {
        "h2": ["Acme encoder"],
        "h3": ["Usage"],
        "p > :is(strong, em, code)": ["small", "snake_case_names", "one"],
        "ol > li > pre": ["pip install <acme>"],
        "ol > li:last-child p": ["Send <s>text</s>", "nested & short"],
        "blockquote": ["Not for medical use."],
        "tbody td": ["dev", "4.2", "a | b", "https://results.example/dev."],
    }.items():
        expect(card.locator(selector)).to_have_text(texts)
    assert not re.search("hidden|logo|<div", card.inner_text())
    ci, paper, config, results = card.locator("a").evaluate_all("all => all.map(it => it.getAttribute('href'))")
    assert (ci, paper, results) == (
        "https://ci.example/acme",
        "https://papers.example/a_(b)",
        "https://results.example/dev",
    )
    assert re.fullmatch(r"api/object\?.*config\.json", config)
    expect(card.locator("img")).to_have_js_property("naturalWidth", 1)


def test_a_card_runs_and_loads_nothing(tab, cluster):
    """The fixture `tabs` also fails after a violation of the CSP, or a request to another host."""
    lines = [
        "<script>window.ran = 1</script> <img src=x onerror='window.ran = 1'> <iframe src=/></iframe>",
        "<a href='javascript:window.ran = 1'>a</a> <style>body { display: none }</style>",
        "[b](javascript:window.ran=1) [c](JAVASCRIPT:window.ran=1) [d](data:text/html,x) [e](//other.example/)",
        "[f](api/sign-out) [g](../../other/secret) [h](#/users) [i](https://console@other.example/)",
        "![j](api/object?bucket=hub&key=x) ![k](data:image/gif;base64,R0lGODlh) ![l](https://other.example/l.png)",
    ]
    put(cluster, "models/odd/markup/main", {"README.md": "\n\n".join(lines).encode()})
    tab.open("model", name="odd/markup")
    card = tab.page.locator(".markdown")
    expect(card).to_contain_text("<script>window.ran = 1</script>")
    elements = card.locator(":not(p, span)").evaluate_all("all => all.map(it => [it.localName, it.href, it.rel])")
    assert elements == [["a", "https://other.example/l.png", "noopener noreferrer"]]
    assert tab.page.evaluate("window.ran") is None


@costly
def test_a_huge_or_malformed_card_takes_bounded_work(tab, cluster):
    units = ["[", "[](", "![[]", "*", "**a ", "*a ", "_a ", "`", "`` ", "<", "<a ", "<!--", "http://", "- ", "> ", " "]
    units += ["a\n\n", "- a\n", "\n", "|", "|a|\n|-|\n", "#", "# a\n", "&", "\\", "~~a ", "```\n", "1. a\n  ", "[*_`"]
    count = """async unit => {
        const { renderMarkdown } = await import("./markdown.js");
        const text = unit.repeat(1e6 / unit.length) + "x";
        return renderMarkdown(text, () => undefined).content.querySelectorAll("*").length;
    }"""
    for unit in units:
        assert tab.page.evaluate(count, unit) < 40_000, unit
    card = "Start\n\na" + "\u0301" * 100_000 + " word" * 200_000
    put(cluster, "models/odd/huge/main", {"README.md": card.encode()})
    tab.open("model", name="odd/huge")
    tab.sees("Only the start of this card is shown")
    assert len(tab.page.locator(".markdown").text_content()) < 200_000


@costly
def test_history_tags_and_rolls_back_and_removes(tab, cluster, hub, push):
    first = push("web/m", {"w.bin": WEIGHTS, "step": b"1"}, "Train for one epoch")
    second = push("web/m", {"step": b"2"}, "<b>Diverge</b>")
    tab.open("model", name="web/m", tab="history")
    expect(tab.page.locator("tbody tr").first).to_contain_text(f"<b>Diverge</b> main{second[:8]} · ")
    expect(row(tab, first[:8])).to_contain_text(f"Train for one epoch{first[:8]} · {root_keys(cluster)[0]} · ")
    press(tab, first[:8], "Tag")
    tab.field("Tag name").fill("../x")
    tab.click("Create")
    tab.sees("tag is made of")
    tab.field("Tag name").fill("v1")
    tab.submit("Create")
    expect(row(tab, first[:8])).to_contain_text("v1")
    press(tab, first[:8], "Roll back")
    tab.submit("Roll back")
    expect(row(tab, first[:8])).to_contain_text("main")
    assert hub.files("web/m")["step"] == b"1"
    press(tab, second[:8], "Remove")
    tab.submit("Remove")
    expect(row(tab, second[:8])).to_have_count(0)
    refs = HfApi(hub.endpoint, hub.token).list_repo_refs("web/m")
    assert ([it.name for it in refs.branches], [it.name for it in refs.tags]) == (["main"], ["v1"])
    tab.open("model", name="web/m", tab="tags")
    press(tab, "v1 tag", "Remove")
    tab.submit("Remove")
    assert names(cluster, "web/m")[first] == ["main"]
    assert hub.files("web/m") == {"w.bin": WEIGHTS, "step": b"1"}


@costly
@pytest.mark.parametrize("action", ["untag", "roll back", "remove", "remove untagged", "tag", "warm"])
def test_an_action_on_a_page_that_is_out_of_date_is_refused(tab, cluster, push, action):
    name = "stale/" + action.replace(" ", "-")
    old, shown = (push(name, {"step": step}) for step in (b"1", b"2"))
    page, line, button, confirm = {
        "untag": ("tags", "main", "Remove", "Remove"),
        "roll back": ("history", old[:8], "Roll back", "Roll back"),
        "remove": ("history", shown[:8], "Remove", "Remove"),
        "remove untagged": ("history", old[:8], "Remove", "Remove"),
        "tag": ("history", shown[:8], "Tag", "Create"),
        "warm": ("tags", "main", "Warm", "Warm"),
    }[action]
    tab.open("model", name=name, tab=page)
    newest = push(name, {"step": b"3"})
    cluster.adminctl("hub", "tag", f"{name}@{old}", "v1")
    before = names(cluster, name)
    press(tab, line, button)
    if action == "tag":
        tab.field("Tag name").fill("v1")
    refused(tab, confirm, "has changed since this page was loaded")
    assert names(cluster, name) == before
    tab.sees(newest[:8])


def test_the_caches_page_shows_what_each_machine_has_shared(tab, cluster):
    def report(view):
        body = json.dumps({"instance": "1", "is_new": False, "view": view}).encode()
        minio_admin.call(cluster, "POST", "holdfast/v1/cache/report", body)

    machine = {"name": "sharer", "has_cache": True}
    peers = {"address": "192.0.2.1:9002", "received_bytes": 3 << 30, "store_bytes": 2 << 20, "sent_bytes": 5 << 10}
    peers |= {"passed_over": [{"address": "192.0.2.2:9002", "reason": "is unreachable"}], "problem": "no tracker"}
    try:
        report(machine)
        tab.open("caches")
        tab.sees("sharer")
        expect(row(tab, "From peers")).to_have_count(0)
        report(machine | {"peers": peers})
        shown = row(tab, "192.0.2.1:9002")
        expect(shown).to_contain_text(re.compile(r"3\S*\sGiB\s*2\S*\sMiB\s*5\S*\sKiB"))
        expect(shown).to_contain_text("Cannot find peers (no tracker)")
        expect(shown).to_contain_text(re.compile("Passes over 192.0.2.2:9002 .* is unreachable: .* open its port"))
    finally:
        report(None)


def test_what_caches_pin_is_marked_and_not_removed(tab, cluster, push):
    first, second = (push("pinned/m", {"w.bin": WEIGHTS + step}) for step in (b"1", b"2"))

    def requests():
        return {it["target"]: it["pinned"] for it in cluster.ask("cache", "status")["requests"]}

    tab.open("model", name="pinned/m", tab="history")
    cluster.adminctl("cache", "warm", f"pinned/m@{first}", "--pin", check=False)
    press(tab, first[:8], "Remove")
    refused(tab, "Remove", "first withdraw the pin")
    tab.click("Warm")
    tab.field("Pin it").check()
    tab.submit("Warm")
    expect(row(tab, "pinned on caches")).to_have_count(2)
    press(tab, second[:8], "Remove")
    refused(tab, "Remove", "first withdraw the pin")
    tab.open("model", name="pinned/m", tab="tags")
    press(tab, "main", "Remove")
    refused(tab, "Remove", "first withdraw the pin")
    assert names(cluster, "pinned/m").items() >= {first: [], second: ["main"]}.items()
    press(tab, "main", "Unpin")
    tab.submit("Withdraw")
    assert requests() == {f"pinned/m@{first}": True}

    tab.open("caches")
    tab.click("Warm")
    tab.field("Model or prefix").fill(f"s3://hub/models/pinned/m/{second}/")
    tab.field("Machines").fill("gpu-*")
    tab.check_accessibility()
    tab.submit("Warm")
    tab.sees("No machine matches gpu-*")
    tab.submit("Close")
    tab.click("Pin")
    tab.submit("Warm")
    tab.submit("Close")
    assert requests()[f"s3://hub/models/pinned/m/{second}/ on gpu-*"]
    tab.open("model", name="pinned/m", tab="history")
    expect(row(tab, second[:8])).to_contain_text("pinned on caches")
    for target in requests():
        cluster.adminctl("cache", "forget", target)


def test_a_team_with_a_prefix_policy_manages_its_models_and_tokens(tabs, cluster, hub, push):
    first, _ = (push("team/m", {"step": step}) for step in (b"1", b"2"))
    push("rival/m", {"step": b"1"})
    HfApi(hub.endpoint, hub.token).update_repo_settings("team/m", private=True)
    listing = allow("s3:ListBucket", "hub", Condition={"StringLike": {"s3:prefix": "models/team/*"}})
    keys = add_user(cluster, "team", listing, allow("s3:GetObject s3:PutObject s3:DeleteObject", "hub/models/team/*"))
    tab = tabs(console_url(cluster.log(1))).sign_in(*keys)
    tab.open("models")
    expect(tab.page.locator("tbody tr")).to_have_text([re.compile("team/m.*private")])
    tab.open("model", name="team/m", tab="history")
    expect(tab.button("Warm")).to_have_count(0)
    press(tab, first[:8], "Roll back")
    tab.submit("Roll back")

    reader = new_token(tab, cluster)
    assert reader.files("team/m") == {"step": b"1"}
    with pytest.raises(errors.HfHubHTTPError, match="can only read"):
        HfApi(hub.endpoint, reader.token).create_branch("team/m", branch="other")
    writer = new_token(tab, cluster, Push=True)
    push("team/new", {"w.bin": WEIGHTS}, token=writer.token)
    assert reader.files("team/new") == {"w.bin": WEIGHTS}
    with pytest.raises(errors.HfHubHTTPError):
        HfApi(hub.endpoint, writer.token).create_branch("rival/m", branch="other")
    cluster.adminctl("accesskey", "remove", json.loads(reader.get("api/whoami-v2").body)["name"])
    assert reader.get("api/models/team/m").status == 401


def test_a_token_pulls_through_only_if_chosen(tab, cluster, upstream):
    upstream.add("remote/m", {"a": b"1", "README.md": b"Hello"})
    assert new_token(tab, cluster, Fetch=False).get("remote/m/resolve/main/a").status in (403, 404)
    assert new_token(tab, cluster).get("remote/m/resolve/main/a").body == b"1"
    tab.open("model", name="remote/m", tab="files")
    expect(tab.page.locator("tbody td:first-child")).to_have_text(["README.md not fetched", "a"])


def test_a_user_who_may_not_read_gets_no_token_and_no_controls(tabs, cluster, push):
    push("listed/m", {"step": b"1"})
    keys = add_user(cluster, "lister", allow("s3:ListBucket", "hub"), allow("s3:GetObject", "other/*"))
    tab = tabs(console_url(cluster.log(1))).sign_in(*keys)
    tab.open("model", name="listed/m", tab="history")
    tab.sees("not checked")
    expect(tab.button("Remove")).to_have_count(0)
    tab.open("models")
    tab.click("Create token")
    tab.sees("would load nothing")
    expect(tab.button("Create")).to_have_count(0)


def test_damage_is_shown(tab, cluster, push):
    commit = push("damaged/m", {"README.md": b"Hello"})
    damage(cluster, content_key("damaged/m", b"Hello"))
    tab.open("models")
    tab.field("Filter").fill("damaged/m")
    tab.sees("1 damaged")
    tab.open("model", name="damaged/m", tab="history")
    expect(row(tab, commit[:8])).to_contain_text("README.md is missing")
    tab.check_accessibility()


@pytest.mark.parametrize(("width", "scheme"), [(900, "light"), (360, "dark")])
def test_the_pages_are_readable_and_accessible_on_narrow_screens(tabs, cluster, push, width, scheme):
    name = f"research-and-development/multilingual-speech-encoder-large-{width}"
    push(name, {"README.md": CARD.encode(), "loss.gif": PIXEL}, "Describe the training data and its licence")
    commit = push(name, {"checkpoints/step-000100/model-00001-of-00003.safetensors": WEIGHTS})
    cluster.adminctl("hub", "tag", f"{name}@{commit}", "release-candidate-with-a-name-that-is-too-long-for-a-phone")
    tab = tabs(console_url(cluster.log(1)), viewport={"width": width, "height": 740}, color_scheme=scheme)
    tab.sign_in(*root_keys(cluster))
    tab.open("models")
    tab.field("Filter").fill(name)
    tab.sees("release-candidate")
    for page in (None, "card", "files", "history", "tags"):
        if page:
            tab.open("model", name=name, tab=page)
        assert tab.page.get_by_role("alert").count() == 0
        tab.check_accessibility()
        if page != "card":
            assert tab.page.locator("td.grow").first.bounding_box()["width"] > 220, page
