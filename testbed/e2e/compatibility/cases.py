"""Generates requests: each operation with the headers and parameters of the others, from each caller."""

import base64
import itertools
import random
import re
import zlib
from collections import ChainMap
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass, field, replace
from typing import Literal, get_args

from compatibility.operations import EVERYDAY, MODEL, OCCASIONAL, SETTINGS, Operation, content, prepare, stored
from compatibility.stores import CALLERS, Connection, Request, Store, Way, md5

CONNECTIONS = 5

Spelling = Literal["usual", "empty", "other case"]
SPELLINGS: tuple[Spelling, ...] = ("usual", "empty", "other case")
INDIRECT_WAYS: tuple[Way, ...] = ("through nginx", "in a Version 2 URL", "in a Version 4 URL")


@dataclass(frozen=True)
class Extra:
    """Headers or parameters that a client adds together."""

    name: str
    headers: dict[str, str] = field(default_factory=dict)
    query: dict[str, str] = field(default_factory=dict)


def header(line: str) -> Extra:
    name, value = line.split(": ")
    return Extra(line, headers={name: value})


def parameter(pair: str) -> Extra:
    name, _, value = pair.partition("=")
    return Extra(f"?{pair}", query={name: value})


def customer_key(name: str, prefix: str) -> Extra:
    key = b"k" * 32
    values = {"algorithm": "AES256", "key": base64.b64encode(key).decode(), "key-md5": md5(key)}
    return Extra(name, {f"{prefix}-server-side-encryption-customer-{part}": it for part, it in values.items()})


NOTHING = Extra("nothing")
NULL_VERSION = parameter("versionId=null")
SSE_C = customer_key("SSE-C", "x-amz")
# These can need a further permission, so every kind of caller sends them.
PRIVILEGED = [
    header("x-amz-acl: public-read"),
    header("x-amz-acl: bucket-owner-full-control"),
    header('x-amz-grant-read: uri="http://acs.amazonaws.com/groups/global/AllUsers"'),
    header("x-amz-tagging: colour=red"),
    header("x-amz-bypass-governance-retention: true"),
    header("if-match: *"),
]
EXTRAS = [
    *PRIVILEGED,
    NULL_VERSION,
    SSE_C,
    customer_key("SSE-C of a source", "x-amz-copy-source"),
    Extra(
        "retention",
        {"x-amz-object-lock-mode": "GOVERNANCE", "x-amz-object-lock-retain-until-date": "2099-01-01T00:00:00Z"},
    ),
    header("x-amz-object-lock-legal-hold: ON"),
    header("x-amz-server-side-encryption: AES256"),
    header("x-amz-acl: private"),
    header("x-amz-storage-class: STANDARD"),
    header("x-amz-storage-class: STANDARD_IA"),
    header("x-amz-meta-colour: red"),
    header("x-amz-metadata-directive: REPLACE"),
    header("x-amz-tagging-directive: REPLACE"),
    header("x-amz-checksum-mode: ENABLED"),
    header("x-amz-checksum-algorithm: CRC32"),
    header("x-amz-request-payer: requester"),
    header("x-amz-expected-bucket-owner: 111122223333"),
    header("x-amz-bucket-object-lock-enabled: false"),
    header("x-amz-object-ownership: BucketOwnerPreferred"),
    header("x-amz-copy-source-if-none-match: other"),
    header("x-amz-copy-source-range: bytes=0-1"),
    header("cache-control: no-cache"),
    header("content-type: text/plain"),
    header("range: bytes=0-1"),
    header("if-none-match: *"),
    header("if-unmodified-since: Sat, 01 Jan 2000 00:00:00 GMT"),
    *map(parameter, ["delimiter=/", "prefix=dir/", "max-keys=1", "marker=dir/a", "encoding-type=url"]),
    *map(parameter, ["start-after=dir/a", "fetch-owner=true", "max-uploads=1", "max-parts=1", "key-marker=dir/a"]),
    *map(parameter, ["partNumber=1", "response-content-type=text/plain", "cache-buster=1"]),
]
# SDKs repeat what they know about a file in each request of its upload. A part of the cases is the whole file.
FILE = b"new"
CRC32 = {"x-amz-checksum-crc32": base64.b64encode(zlib.crc32(FILE).to_bytes(4)).decode()}
OF_FILES = [
    Extra("the file's MD5", {"content-md5": md5(FILE)}),
    Extra("the file's CRC32", CRC32),
    Extra("the file's CRC32 from an SDK", CRC32 | {"x-amz-sdk-checksum-algorithm": "CRC32"}),
    *(
        Extra(f"a {kind} CRC32", {"x-amz-checksum-algorithm": "CRC32", "x-amz-checksum-type": kind})
        for kind in ("FULL_OBJECT", "COMPOSITE")
    ),
    header("x-amz-sdk-checksum-algorithm: CRC32"),
    header(f"x-amz-mp-object-size: {len(FILE)}"),
    header(f"x-amz-decoded-content-length: {len(FILE)}"),
    header("content-encoding: gzip"),
    header("expires: 0"),
]
# An environment variable that is set but empty.
EMPTY_TOKEN = header("x-amz-security-token: ")
# On a bucket, this would select another operation.
BUCKET_SUBRESOURCE = parameter("policy")


@dataclass(frozen=True)
class Case:
    operation: Operation
    caller: str = "root"
    extra: Extra = NOTHING
    spelling: Spelling = "usual"
    way: Way = "directly"

    def __str__(self) -> str:
        return f"{self.operation.name} by {self.caller} with {self.extra.name} ({self.spelling}) {self.way}"

    def request(self, values: dict[str, str]) -> Request:
        """The operation's own headers and parameters take precedence over the extra ones."""

        def fill(text: str) -> str:
            return re.sub(r"\{(\w+)\}", lambda found: values[found[1]], text)

        own = self.operation.request
        headers = {name: value for name, value in self.extra.headers.items() if name not in own.headers}
        query = {name: value for name, value in self.extra.query.items() if name not in own.query}
        if self.spelling == "empty":
            headers = dict.fromkeys(headers, "")
            query = dict.fromkeys(query, "")
        if self.spelling == "other case":
            # A header's value can be a keyword. Keys, dates and the like keep their spelling.
            is_keyword = re.compile(r"[A-Za-z][\w-]{1,25}").fullmatch
            headers = {name.title(): it.swapcase() if is_keyword(it) else it for name, it in headers.items()}
            query = {name.title(): value for name, value in query.items()}
        headers |= {name: fill(value) for name, value in own.headers.items()}
        query |= {name: fill(value) for name, value in own.query.items()}
        return Request(own.method, fill(own.path), query, headers, fill(own.body))


@dataclass(frozen=True)
class Outcome:
    result: str
    content: str
    stored: str

    @property
    def is_success(self) -> bool:
        return self.result.startswith("2")

    def __str__(self) -> str:
        return "; ".join(filter(None, [self.result, self.content, self.stored]))


def empty_options(operation: Operation) -> list[Extra]:
    """Each header that botocore knows for an operation, as SDKs send an option that is set to ""."""
    shape = MODEL.operation_model(operation.name.split()[0]).input_shape
    places = [member.serialization for member in shape.members.values()]
    names = {it["name"].lower() for it in places if it.get("location") == "header"} - {"content-length"}
    return [Extra(f"an empty {name}", {name: ""}) for name in sorted(names)]


def generate(seed: int, samples: int) -> list[Case]:
    """The combinations that applications are likely to send, and `samples` of all the others."""
    operations = EVERYDAY + OCCASIONAL + SETTINGS
    uploads = [it for it in EVERYDAY if it.name in ("PutObject", "CopyObject", "CreateMultipartUpload")]
    downloads = [it for it in EVERYDAY if it.name == "GetObject"]
    multipart = [it for it in EVERYDAY + OCCASIONAL if it.subject == "upload"]
    likely = [
        *itertools.starmap(Case, itertools.product(uploads + multipart, ["root"], OF_FILES, SPELLINGS)),
        *(Case(it, extra=extra) for it in EVERYDAY + multipart for extra in empty_options(it)),
        *(Case(it, extra=EMPTY_TOKEN) for it in EVERYDAY),
        *itertools.starmap(Case, itertools.product(operations, CALLERS)),
        *itertools.starmap(Case, itertools.product(EVERYDAY, ["root"], EXTRAS)),
        *itertools.starmap(Case, itertools.product(uploads, CALLERS[1:], PRIVILEGED)),
        *itertools.starmap(Case, itertools.product(OCCASIONAL, ["root"], PRIVILEGED)),
        *itertools.starmap(Case, itertools.product(uploads, ["root"], EXTRAS, SPELLINGS[1:])),
        *itertools.starmap(Case, itertools.product(downloads, ["anonymous-reader"], EXTRAS)),
        *(Case(it, "lister", NULL_VERSION) for it in OCCASIONAL if it.subject == "version"),
        *(Case(it, extra=BUCKET_SUBRESOURCE) for it in EVERYDAY if "{key}" in it.request.path),
    ]
    indirect = [
        *itertools.starmap(Case, itertools.product(operations, ["root", "app"])),
        *itertools.starmap(Case, itertools.product(uploads + downloads, ["root"], [*EXTRAS, EMPTY_TOKEN])),
    ]
    likely += [replace(case, way=way) for case in indirect for way in INDIRECT_WAYS]
    likely += [
        Case(it, "root", extra, way="through nginx without TLS") for it in EVERYDAY for extra in (NOTHING, SSE_C)
    ]
    generator = random.Random(seed)
    sampled = [
        Case(
            generator.choice(generator.choice([EVERYDAY, EVERYDAY, OCCASIONAL, SETTINGS])),
            generator.choice(["root", generator.choice(CALLERS)]),
            generator.choice(EXTRAS),
            generator.choice(SPELLINGS),
        )
        for _ in range(samples)
    ]
    resent = [replace(case, way=generator.choice(INDIRECT_WAYS)) for case in sampled[: samples // 10]]
    return likely + sampled + resent


def run_all(store: Store, cases: list[Case]) -> list[Outcome]:
    """The outcome of each case. Cases of bucket settings share a bucket, so they share a connection too."""

    def lane_of(number: int) -> int:
        return 0 if cases[number].operation.subject == "setting" else 1 + number % (CONNECTIONS - 1)

    def run_lane(lane: int) -> dict[int, Outcome]:
        with ExitStack() as stack:
            connections = {way: stack.enter_context(closing(Connection(store, way))) for way in get_args(Way)}
            return {at: run(connections, case, at) for at, case in enumerate(cases) if lane_of(at) == lane}

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        outcomes = ChainMap(*pool.map(run_lane, range(CONNECTIONS)))
    return [outcomes[number] for number in range(len(cases))]


def run(connections: dict[Way, Connection], case: Case, number: int) -> Outcome:
    """Sends a case to one store. `number` must be new, because it names the case's key or bucket."""
    operation = case.operation
    connection = connections["directly"]
    values = prepare(connection, operation, case.caller, number)
    response = connections[case.way].send(case.request(values), case.caller)
    return Outcome(
        response.result,
        content(operation, response) if response.status < 300 else "",
        stored(connection, operation, values) if operation.writes else "",
    )
