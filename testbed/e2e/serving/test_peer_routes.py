"""The store's part in caches that fill each other: tickets, the tracker and the hashes of blocks."""

import hashlib
import json
import os
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from urllib.parse import urlsplit

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import TIMEOUT, shared, until
from support import model_hub, sse
from support.cache_gateway import Gateway, put_parts
from support.hub_models import push
from support.metrics import metric_value, scrape
from support.model_hub import Reply, hub_client
from support.releases import NEW, restart
from support.releases import make as make
from support.releases import old as old
from support.replication import root_keys
from support.s3_calls import set_versioning
from support.users import add_user

BLOCK = 512 << 10
TICKET = "x-holdfast-ticket"
CONTENT_ID = "x-holdfast-content-id"
WANTS_TICKET = {CONTENT_ID: "none", TICKET: "1", "Range": "bytes=0-0"}
BLAKE3_OF_ABC = bytes.fromhex("6437b3ac38465133ffb63b75273a8db548c558465d79db03fd359c6cd5bd9d85")
NODES = (1, 2, 3)
NUMBERS = count(1)


@pytest.fixture(scope="module")
def nodes():
    with shared(len(NODES), 2, env=model_hub.SETTINGS | sse.SETTINGS) as cluster:
        cluster.s3().create_bucket(Bucket="models")
        yield cluster


def send(method, url, keys, body=None, unsigned=None):
    request = AWSRequest(method, url, data=body)
    if keys:
        S3SigV4Auth(Credentials(*keys), "s3", "us-east-1").add_auth(request)
    sent = urllib.request.Request(url, body, dict(request.headers) | (unsigned or {}), method=method)
    try:
        with urllib.request.urlopen(sent, timeout=TIMEOUT) as response:
            return Reply(response.status, response.headers, response.read())
    except urllib.error.HTTPError as refusal:
        return Reply(refusal.code, refusal.headers, refusal.read())


def get(nodes, path, headers=WANTS_TICKET):
    return send("GET", f"{nodes.endpoints[0]}/{path}", root_keys(nodes), unsigned=headers)


def new_ticket(nodes, body=b"abc", key=None, bucket="models"):
    key = key or f"object-{next(NUMBERS)}"
    nodes.s3().put_object(Bucket=bucket, Key=key, Body=body)
    return get(nodes, f"{bucket}/{key}").headers[TICKET]


def post(nodes, route, body, node=1, keys=None):
    """`node` is a number or a URL."""
    url = nodes.endpoints[node - 1] if isinstance(node, int) else node
    url += f"/minio/admin/holdfast/v1/cache/{route}"
    return send("POST", url, keys or root_keys(nodes), json.dumps(body).encode())


def hashes(nodes, ticket, segment=0, **options):
    return post(nodes, "hashes", {"ticket": ticket, "segment": segment}, **options)


def hashed_bytes(nodes):
    return sum(metric_value(scrape(nodes, node=node)[1], "holdfast_peer_hashed_bytes_total") for node in NODES)


def new_machine():
    """The store only passes the address on, so nothing listens there."""
    number = next(NUMBERS)
    return {"instance": f"{number:x}", "address": f"127.0.0.1:{number}", "secret": os.urandom(32).hex()}


def announce(nodes, machine, ticket=None, held=None, **options):
    return post(nodes, "peers", machine | {"held": held, "join": ticket and {"ticket": ticket}}, **options)


def offered(reply):
    assert reply.status == 200, reply.body
    return [peer["address"] for peer in json.loads(reply.body)["place"]["peers"]]


def tracker_node(nodes):
    return max(
        NODES, key=lambda it: hashlib.sha256(f"{urlsplit(nodes.endpoints[it - 1]).netloc} tracker".encode()).digest()
    )


def test_only_an_allowed_get_of_a_plain_object_gets_a_ticket(nodes):
    nodes.s3().put_object(Bucket="models", Key="plain", Body=b"abc")
    first = get(nodes, "models/plain")
    whole = get(nodes, "models/plain", {CONTENT_ID: "none", TICKET: "1"})
    known = get(nodes, "models/plain", WANTS_TICKET | {CONTENT_ID: first.headers[CONTENT_ID]})
    assert [first.status, whole.status, known.status] == [206, 200, 304]
    assert {hashes(nodes, it.headers[TICKET]).body for it in (first, whole, known)} == {BLAKE3_OF_ABC}

    without = [get(nodes, "models/plain", {CONTENT_ID: "none"}), get(nodes, "models/plain", {TICKET: "1"})]
    without.append(get(nodes, "models/plain?partNumber=1", {CONTENT_ID: "none", TICKET: "1"}))
    for mode in ("s3", "kms"):
        nodes.s3().put_object(Bucket="models", Key=mode, Body=b"abc", **sse.MODES[mode])
        without.append(get(nodes, f"models/{mode}"))
    presign = partial(nodes.s3(signature_version="s3v4").generate_presigned_url, "get_object")
    assert send("GET", presign({"Bucket": "models", "Key": "plain"}), None, None, WANTS_TICKET).headers[TICKET]
    one_byte = presign({"Bucket": "models", "Key": "plain", "Range": "bytes=0-0"})
    without.append(send("GET", one_byte, None, None, WANTS_TICKET))
    assert [(it.status in (200, 206), it.headers[TICKET]) for it in without] == [(True, None)] * 6

    for keys in (None, add_user(nodes, "writer", "writeonly")):
        for cached in ("none", first.headers[CONTENT_ID]):
            refused = send("GET", f"{nodes.endpoints[0]}/models/plain", keys, None, WANTS_TICKET | {CONTENT_ID: cached})
            assert (refused.status, refused.headers[TICKET]) == (403, None)


def test_the_hub_and_s3_give_tickets_for_the_same_content(nodes, folder):
    commit = push(nodes, folder, "acme/shared", {"model.bin": b"abc"})
    path = f"acme/shared/resolve/{commit}/model.bin"
    hub = hub_client(nodes)
    assert hub.request("GET", path, {CONTENT_ID: "none"}).headers[TICKET] is None
    replies = [hub.request("GET", path, WANTS_TICKET), get(nodes, f"hub/models/acme/shared/{commit}/model.bin")]
    tickets = [reply.headers[TICKET] for reply in replies]
    assert [hashes(nodes, ticket).body for ticket in tickets] == [BLAKE3_OF_ABC] * 2
    places = [json.loads(announce(nodes, new_machine(), ticket).body)["place"] for ticket in tickets]
    assert places[0]["content"] == places[1]["content"]


def test_the_routes_need_the_permission_and_a_valid_ticket(nodes):
    ticket = new_ticket(nodes)
    reader = add_user(nodes, "reader", "readonly")
    assert hashes(nodes, ticket, keys=reader).status == 403
    assert announce(nodes, new_machine(), ticket, keys=reader).status == 403

    changed = ticket[:80] + ("B" if ticket[80] == "A" else "A") + ticket[81:]
    for wrong in (changed, ticket[:-4], "1", "ü"):
        for reply in (hashes(nodes, wrong), announce(nodes, new_machine(), wrong)):
            assert (reply.status, b"InvalidTicket" in reply.body) == (400, True), reply.body
    assert [hashes(nodes, ticket, segment).status for segment in (0, 1, 2**64 - 1)] == [200, 400, 400]
    for node in NODES:
        refused = announce(nodes, new_machine() | {"address": "127.0.0.1:0"}, node=node)
        assert (refused.status, b"is not an address" in refused.body) == (400, True)


def test_announcements_through_any_node_or_gateway_meet_in_one_chain(nodes, start, folder):
    entries = [*NODES, Gateway(nodes, start, folder / "disk", "1GiB").url]
    machines = [new_machine() for _ in entries]
    longest = [{"id": os.urandom(32).hex(), "rank": 2**64 - 1} for _ in range(2048)]

    other = add_user(nodes, "other", "consoleAdmin")
    twin = new_machine() | {"instance": machines[0]["instance"]}

    def meet():
        """A busy tracker is passed over, so one attempt can fail."""
        ticket = new_ticket(nodes)
        replies = [
            announce(nodes, machine, ticket, longest, node=node)
            for machine, node in zip(machines, entries, strict=True)
        ]
        if offered(replies[-1]) != [machine["address"] for machine in machines[-2::-1]]:
            return None
        # Another key that uses the same instance is another machine, and displaces nobody.
        return len(offered(announce(nodes, twin, ticket, keys=other))) == len(machines) and ticket

    ticket = until("each machine should follow the one before it", meet)
    assert hashes(nodes, ticket, node=entries[-1]).body == BLAKE3_OF_ABC

    logs = "".join(map(nodes.log, NODES))
    assert not any(secret in logs for secret in [ticket, *(machine["secret"] for machine in machines)])


def test_the_cluster_hashes_a_segment_once(nodes):
    a, b = os.urandom(BLOCK), os.urandom(BLOCK)
    # The first part ends within a block, and the object is read in two pieces.
    body = a * 31 + b * 2 + a + b"abc"
    put_parts(nodes.s3(), "parts", [body[: 11 * BLOCK + 7], body[11 * BLOCK + 7 :]])
    tickets = [get(nodes, "models/parts").headers[TICKET] for _ in range(8)]
    of_a, of_b = (hashes(nodes, new_ticket(nodes, block)).body for block in (a, b))
    assert of_a != of_b
    before = hashed_bytes(nodes)
    for _ in range(2):
        with ThreadPoolExecutor(8) as pool:
            replies = pool.map(lambda it: hashes(nodes, tickets[it], node=NODES[it % 3]).body, range(8))
            assert set(replies) == {of_a * 31 + of_b * 2 + of_a + BLAKE3_OF_ABC}
    assert hashed_bytes(nodes) - before == len(body)


def test_a_ticket_never_gets_the_hashes_of_other_bytes(nodes):
    s3 = nodes.s3()
    for replacement in (b"xyz", b""):
        ticket = new_ticket(nodes, key="replaced")
        s3.put_object(Bucket="models", Key="replaced", Body=replacement)
        assert [hashes(nodes, ticket, node=node).status for node in NODES] == [412] * 3
    ticket = new_ticket(nodes, key="replaced")
    s3.delete_object(Bucket="models", Key="replaced")
    assert hashes(nodes, ticket).status == 412

    s3.create_bucket(Bucket="history")
    set_versioning(s3, "history", "Enabled")
    ticket = new_ticket(nodes, key="kept", bucket="history")
    s3.put_object(Bucket="history", Key="kept", Body=b"xyz")
    assert hashes(nodes, ticket).body == BLAKE3_OF_ABC


@pytest.mark.long
def test_the_second_segment_has_its_own_hashes(nodes):
    ticket = new_ticket(nodes, bytes(512 * BLOCK) + b"abc")
    of_zeros = hashes(nodes, new_ticket(nodes, bytes(BLOCK))).body
    assert [hashes(nodes, ticket, segment).body for segment in (0, 1)] == [of_zeros * 512, BLAKE3_OF_ABC]


@pytest.mark.parametrize("fault", ["kill-node", pytest.param("pause-node", marks=pytest.mark.long)])
def test_the_next_node_takes_over_from_the_tracker(make, fault):
    cluster = make(len(NODES), 2)
    cluster.s3().create_bucket(Bucket="models")
    ticket, *more = (new_ticket(cluster) for _ in range(6))
    first, second = new_machine(), new_machine()
    place = json.loads(announce(cluster, first, ticket).body)["place"]
    lost = tracker_node(cluster)
    left = [node for node in NODES if node != lost]
    cluster.fault(fault, lost)

    assert json.loads(announce(cluster, first, node=left[0]).body)["needs_held"]

    def is_restored():
        announce(cluster, first, held=[{"id": place["content"]["id"], "rank": place["rank"]}], node=left[0])
        return offered(announce(cluster, second, ticket, node=left[1])) == [first["address"]]

    until("the list should restore the chain", is_restored)
    for other in more:
        until("a node should hash", lambda it=other: hashes(cluster, it, node=left[0]).body == BLAKE3_OF_ABC)


@pytest.mark.long
def test_nodes_of_the_previous_release_are_passed_over(make, old):
    cluster = make(len(NODES), 2, holdfastd=old)
    cluster.s3().create_bucket(Bucket="models")
    assert new_ticket(cluster) is None
    restart(cluster, 1, NEW)
    tickets = [new_ticket(cluster) for _ in range(6)]
    assert {hashes(cluster, ticket).body for ticket in tickets} == {BLAKE3_OF_ABC}
    first = new_machine()
    announce(cluster, first, tickets[0])
    assert offered(announce(cluster, new_machine(), tickets[0])) == [first["address"]]
    assert hashes(cluster, tickets[0], node=2).status == 501
