"""Scrapes and parses a node's metrics."""

import base64
import hashlib
import hmac
import json
import re
import urllib.error
import urllib.request
from typing import Any

from harness import ROOT, TIMEOUT, Cluster

SAMPLE = re.compile(r'(\w+)(\{(?:\w+="(?:[^"\\]|\\.)*",?)*\})? (\S+)')


def token(cluster: Cluster, **claims: Any) -> str:
    """As scrape configurations for MinIO have it."""

    def encode(part: bytes) -> bytes:
        return base64.urlsafe_b64encode(part).rstrip(b"=")

    claims = {"iss": "prometheus", "sub": cluster.facts["access_key"], "exp": 4951612270} | claims
    parts = [encode(json.dumps(part).encode()) for part in ({"alg": "HS512", "typ": "JWT"}, claims)]
    seal = hmac.new(cluster.facts["secret_key"].encode(), b".".join(parts), hashlib.sha512).digest()
    return b".".join([*parts, encode(seal)]).decode()


def scrape(cluster: Cluster, path: str = "/_metrics", node: int = 1, **headers: str) -> tuple[int, str]:
    """Status and text."""
    headers = headers or {"Authorization": f"Bearer {token(cluster)}"}
    request = urllib.request.Request(cluster.endpoints[node - 1] + path, headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as refused:
        return refused.code, refused.read().decode()


def samples(text: str) -> dict[str, float]:
    """Values by name and labels, as they stand. A line that is no sample fails."""
    lines = [line for line in text.splitlines() if not line.startswith("#")]
    read = {line: SAMPLE.fullmatch(line) for line in lines}
    assert all(read.values()), [line for line, match in read.items() if not match]
    found = {match[1] + (match[2] or ""): float(match[3]) for match in read.values() if match}
    assert len(found) == len(lines), "a series is there twice"
    return found


def metric_sum(cluster: Cluster, prefix: str) -> float:
    return sum(value for name, value in samples(scrape(cluster)[1]).items() if name.startswith(prefix))


def metric_value(text: str, name: str) -> float:
    found = re.search(rf"^{name}(?:{{.*}})? (\S+)$", text, re.MULTILINE)
    assert found, name
    return float(found[1])


def documented(prefix: str) -> list[str]:
    """The names in the table of docs/metrics.md for this prefix."""
    table = (ROOT / "docs/metrics.md").read_text().split(f"| `{prefix}` |")[1].split("\n\n")[0]
    return [prefix + name for row in table.splitlines()[2:] for name in re.findall(r"`(\w+)`", row.split(" | ")[0])]
