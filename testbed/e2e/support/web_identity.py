"""Exchanges an identity provider's token for temporary keys."""

import re
from urllib.parse import urlencode

from support.console_api import send


def call_sts(endpoint: str, token: str, **more: str) -> str:
    form = urlencode({"Action": "AssumeRoleWithWebIdentity", "WebIdentityToken": token, **more})
    return str(send(f"{endpoint}/", "POST", form, {"Content-Type": "application/x-www-form-urlencoded"}).data.decode())


def credentials(endpoint: str, token: str) -> list[str]:
    xml = call_sts(endpoint, token)
    assert "<Credentials>" in xml, xml
    return re.findall("<(?:AccessKeyId|SecretAccessKey|SessionToken)>([^<]*)", xml)
