"""The table in docs/internals/costs.md, and the operations, routes and workers in the source that it must cover."""

import re
from dataclasses import dataclass
from fnmatch import fnmatchcase

from harness import ROOT

SIZES = ("objects", "folder keys", "versions", "parts", "finished uploads", "buckets", "users")
HUB_SIZES = ("commits", "files")

# The start of the paths of each API in the route table.
PREFIXES = {
    "Query": "/_admin/v1/",
    "Body": "/minio/admin/holdfast/v1/",
    "Minio": "/minio/admin/v3/",
    "MinioExact": "/minio/admin/v3/",
    "Bucket": "/data?",
}


@dataclass(frozen=True)
class Row:
    kind: str
    patterns: tuple[str, ...]
    may_grow_with: frozenset[str]


def read_table() -> list[Row]:
    rows = []
    text = (ROOT / "docs/internals/costs.md").read_text()
    for kind, names, rule in re.findall(r"^\| (S3|Admin|Hub|Worker) \| (.+) \| (.+) \|$", text, re.M):
        sizes = {"nothing": (), "everything": SIZES}.get(rule, tuple(rule.split(", ")))
        known = HUB_SIZES if kind == "Hub" else SIZES
        assert set(sizes) <= set(known), f"costs.md: `{rule}` is not a list of {known}"
        rows.append(Row(kind, tuple(re.findall(r"`(.+?)`", names)), frozenset(sizes)))
    return rows


def matches(pattern: str, name: str) -> bool:
    """The name of a route is its method and path. A pattern without a method covers all methods."""
    return fnmatchcase(name if " " in pattern else name.split()[-1], pattern)


def row_of(table: list[Row], kind: str, name: str) -> Row | None:
    """The row with the longest pattern that matches."""
    found = [(it, row) for row in table if row.kind == kind for it in row.patterns if matches(it, name)]
    return max(found, key=lambda it: len(it[0].replace("*", "")))[1] if found else None


def served_operations() -> set[str]:
    source = (ROOT / "s3-gateway/src/ops/mod.rs").read_text()
    return set(re.findall(r": (\w+)Input =>", source.split("\noperations! {")[1]))


def served_hub_operations() -> set[str]:
    """The variants of the enums into which the hub parses a path."""
    source = "".join(path.read_text() for path in (ROOT / "crates/features/hub/src").rglob("route.rs"))
    bodies = re.findall(r"enum (?:\w+Operation|PushRoute) \{$(.*?)^\}", source, re.M | re.S)
    return set(re.findall(r"^    (\w+)(?:,| \{)", "".join(bodies), re.M))


def served_routes() -> set[tuple[str, str, str]]:
    """The method, prefix and path of each route that does more than refuse."""
    source = (ROOT / "crates/operations/admin/src/route_table.rs").read_text()
    table = re.sub(r"//.*", "", source.split("routes! {\n")[-1].split("\n};")[0])
    routes: set[tuple[str, str, str]] = set()
    shared = (ROOT / "crates/operations/admin-api/src/routes.rs").read_text().split("[accepts_body: true]")
    for api, rows in zip(("Query", "Body"), shared, strict=True):
        found = re.findall(r'^    (GET|POST) \w+ "(.+?)"', rows, re.M)
        routes |= {(method, PREFIXES[api], name) for method, name in found}
    for api, rows in re.findall(r"^    \[(\w+)\]$(.*?)(?=^    \[|\Z)", table, re.M | re.S):
        for methods, paths, rest in re.findall(r'^    ([A-Z |]+) ("[^,]+"),(.*?);$', rows, re.M | re.S):
            if "refuse(" not in rest and "reject_action(" not in rest:
                names = [path.strip('"') for path in paths.split(" | ")]
                routes |= {(method, PREFIXES[api], name) for method in methods.split(" | ") for name in names}
    return routes


def workers_in_source() -> set[str]:
    """The workers whose `name` gives a string, or a constant of its own file. A running node lists the others."""
    names: set[str] = set()
    for top in ("crates", "daemon/src", "s3-gateway/src"):
        for path in (ROOT / top).rglob("*.rs"):
            source = "" if "test" in str(path.relative_to(ROOT)) else path.read_text().split("\nmod tests {")[0]
            named = r"^impl (?:Worker|RepairJob) for .*?fn name\(.*?\{(.*?)^    \}"
            for body in re.findall(named, source, re.M | re.S):
                names.update(re.findall(r'"([a-z-]+)"', body))
                for constant in re.findall(r"\b[A-Z_]{2,}\b", body):
                    names.update(re.findall(rf'const {constant}: &str = "(.+)"', source))
    return names
