"""The manual's commands that save a secret, a key or a CA replace none when they are run twice."""

import os
import re

import pytest
from harness import ROOT, run
from support.recipes import Page

PAGES = sorted(page.name for page in (ROOT / "docs").glob("*.md"))
SAVES_A_SECRET = re.compile(
    r"(openssl rand|get secret|app add)[^|\n]*>|-keyout|> values\.yaml|_PASSWORD=\$\(openssl",
)
RECIPES = {
    f"{name}: {heading}": block
    for name in PAGES
    for heading, block in Page(name).all_blocks()
    if SAVES_A_SECRET.search(block)
}
DEPLOY = "deploy.md: 5. Create credentials and certificates"
# Only openssl and the shell are real. The directory `node` stands for the root directory of the nodes.
STAND_INS = """
all() { bash -c "${1//\\/etc/../node/etc}"; }
adminctl() { openssl rand -hex 8; }
chown() { :; }
systemctl() { :; }
skopeo() { :; }
kubectl() { openssl rand -hex 8; }
helm() { openssl rand -hex 8; }
date() { echo today; }
"""


def type_in(directory, block):
    """Goes on after a failed command, as an interactive shell does. Returns the files and the secret variables."""
    directory.mkdir(exist_ok=True)
    if "all " not in block:
        # It is typed on the node itself, whose settings must not be those of this machine.
        block = block.replace("/etc/default/", "./")
    script = f"{STAND_INS}\n{{\n{block}\n}} >&2\nenv | grep _PASSWORD="
    done = run("bash", "-c", script, cwd=directory, env={"PATH": os.environ["PATH"]}, check=False)
    files = {path.relative_to(directory).as_posix(): path for path in directory.rglob("*") if path.is_file()}
    return {name: path.read_bytes() for name, path in files.items()}, done.stdout


def test_the_known_recipes_are_found():
    assert DEPLOY in RECIPES
    assert {name.partition(".md")[0] for name in RECIPES} >= {
        "kubernetes",
        "one-machine",
        "provisioning",
        "quickstart",
    }


@pytest.mark.parametrize("name", RECIPES)
def test_a_second_run_changes_no_secret(tmp_path, name):
    files, variables = type_in(tmp_path / "admin", RECIPES[name])
    assert files and all(files.values())
    assert type_in(tmp_path / "admin", RECIPES[name]) == (files, variables)


@pytest.mark.parametrize("kept", ["ca.key", "certs/private.key"])
def test_deploy_keeps_a_key_whose_settings_are_gone(tmp_path, kept):
    key = tmp_path / "admin" / kept
    key.parent.mkdir(parents=True)
    key.write_text("the only copy")
    type_in(tmp_path / "admin", RECIPES[DEPLOY])
    assert key.read_text() == "the only copy"


def test_deploy_creates_no_secret_for_nodes_that_have_one(tmp_path):
    settings = tmp_path / "node/etc/default/holdfast"
    settings.parent.mkdir(parents=True)
    settings.write_bytes((ROOT / "packaging/systemd/holdfast.default").read_bytes())
    files, _ = type_in(tmp_path / "admin", RECIPES[DEPLOY])
    assert {"holdfast.default", "ca.key", "certs/CAs/ca.crt", "certs/private.key", "certs/public.crt"} == set(files)
    settings.write_bytes(files["holdfast.default"])
    assert type_in(tmp_path / "second-admin", RECIPES[DEPLOY])[0] == {}
