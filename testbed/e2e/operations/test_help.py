"""The help texts of the programs."""

import re
import subprocess

import pytest
from harness import BIN, ROOT, TIMEOUT

PAGE = (ROOT / "docs/settings.md").read_text()
DAEMON_SETTINGS = re.findall(r"(?m)^\| `([A-Z_]+)`", PAGE.split("## adminctl")[0])


def output(program, *arguments, env):
    return subprocess.check_output([BIN / program, *arguments], env=env, text=True, timeout=TIMEOUT)


@pytest.mark.parametrize("role", [[], ["server"], ["gateway"]])
def test_long_help_lists_every_setting_without_its_value(role):
    assert "HOLDFAST_KMS_VAULT_URL" in DAEMON_SETTINGS
    text = output("holdfastd", *role, "--help", env=dict.fromkeys(DAEMON_SETTINGS, "sesame"))
    assert re.findall(r"(?m)^  ([A-Z_]+)(?:,|$)", text) == DAEMON_SETTINGS
    assert "sesame" not in text
    assert max(map(len, text.splitlines())) <= 80


def test_short_help_points_to_the_long_help():
    text = output("holdfastd", "-h", env={})
    assert len(text.splitlines()) < 45
    assert "--help also lists the environment variables" in text


def test_adminctl_help_hides_secrets():
    secrets = dict.fromkeys(["HOLDFAST_ROOT_PASSWORD", "HOLDFAST_SESSION_TOKEN"], "sesame")
    text = output("adminctl", "--help", env=secrets)
    assert all(name in text for name in secrets)
    assert "sesame" not in text
