"""Goal: no cost grows with anything that docs/internals/costs.md does not allow.

Method: count the work of each probe on a small store, make one size ten times larger, and count again. Workers are
stopped meanwhile. Whatever else the node does only adds to a count, so the lowest of several counts is the true one."""

import json
import time
from collections import Counter
from functools import partial

from harness import costly, until
from support.cost_probes import RULE, SMALL, GrowingStore, Probe
from support.cost_table import (
    HUB_SIZES,
    SIZES,
    matches,
    read_table,
    row_of,
    served_hub_operations,
    served_operations,
    served_routes,
    workers_in_source,
)
from support.hub_cost_probes import GrowingHub
from support.meter import COUNTS, MeteredNode
from support.model_hub import SETTINGS

# A count may rise by a fifth and this much. One entry, request or allocation for each added item is more.
SLACK = {"entries_read": 60, "bytes_read": 16_384, "bytes_written": 32_768, "drive_requests": 24, "allocations": 500}
ATTEMPTS = 5

# The rounds after which a worker has done all its kinds of work: a sweep is every fourth pass, or once an hour.
ROUNDS = 4
HOUR_OF_UPLOAD_CLEANUP = 360
# They do something only when a part of a day has passed, so they get a node whose days are short.
DAILY_WORKERS = ("lifecycle", "upload-expiry")
SCALE = 65_536
DAY = 86_400 / SCALE
EXPIRY = {"HOLDFAST_STALE_UPLOADS_EXPIRY": "1000h"}


def excess(probe, table, size, before, after):
    """The counts that have grown more than the probe's row allows."""
    # Ten times the size may cost somewhat more than ten times as much, because pages are not full at first.
    factor = 15 if size in row_of(table, probe.kind, probe.name).may_grow_with else 1.2
    grown = [name for name in COUNTS if after[name] > factor * (before[name] + SLACK[name] / 1.2)]
    return ", ".join(f"{name} {before[name]} -> {after[name]}" for name in grown)


def find_growth(store, probes, sizes, count_workers=dict):
    """`count_workers` gives the first counts of the probes that are quicker to count together."""
    table, node = read_table(), store.node

    def count_all():
        node.command("stop")
        node.wait_until_idle()
        together = count_workers()
        return {probe: together.get(probe) or probe.count() for probe in probes}

    # The first counts include the filling of caches.
    count_all()
    before = count_all()
    faults = []
    for size in sizes:
        node.command("resume")
        store.grow(size, 10 * SMALL[size])
        after = count_all()
        for probe in probes:
            for _ in range(ATTEMPTS):
                # An allowed growth is counted again too, because it is what the next size is compared with.
                if not excess(probe, table, None, before[probe], after[probe]):
                    break
                node.wait_until_idle()
                lowest = after[probe] & probe.count()
                is_steady, after[probe] = not excess(probe, table, None, lowest, after[probe]), lowest
                if is_steady and not excess(probe, table, size, before[probe], lowest):
                    break
            if grown := excess(probe, table, size, before[probe], after[probe]):
                faults.append(f"{probe.kind} {probe.name} {probe.variant} grows with {size}: {grown}")
        before = after
    return faults


def workers_of(node):
    return json.loads(node.admin("GET", "/_admin/v1/nodes"))["workers"]


def count_rounds(node, workers):
    """Takes the workers in turn, because some of them pause for a second between rounds."""
    counts = {worker: Counter() for worker in workers}
    for _ in range(ROUNDS):
        for worker in workers:
            for _ in range(HOUR_OF_UPLOAD_CLEANUP // ROUNDS if worker == "upload-cleanup" else 1):
                counts[worker] += node.count_round(worker)
    return counts


def count_busiest_round(node, worker):
    """The round of a whole day that sends the most requests. The others only look at the clock.

    After two days without a round, the worker pauses for a day."""
    rounds = []
    began = last = time.monotonic()

    def has_covered_a_whole_day():
        nonlocal began, last
        rounds.append(node.count_round(worker, has_tasks=True))
        if time.monotonic() - last > 2 * DAY:
            began = time.monotonic()
        last = time.monotonic()
        return last - began > 2.5 * DAY

    until(f"{worker} should run for some days", has_covered_a_whole_day)
    # At this scale, the drives' own maintenance often reads entries too, and allocates more than a round does.
    busiest = max(rounds, key=lambda counts: (counts["drive_requests"], -counts["entries_read"]))
    del busiest["allocations"]
    return busiest


def compare_drives(node):
    """As in any cluster that has run for an hour, a comparison has shown that no drive lacks anything."""
    node.admin("POST", "/_admin/v1/heal/start")
    until(
        "the drives should be compared",
        lambda: json.loads(node.admin("GET", "/_admin/v1/cluster"))["sets"][0]["redundancy"].get("last"),
    )


def test_every_operation_route_and_worker_has_a_row(start, folder):
    table = read_table()
    served = {
        "S3": served_operations(),
        "Admin": {f"{method} {path}" for method, _, path in served_routes()},
        "Hub": served_hub_operations(),
        "Worker": workers_in_source() | {worker["name"] for worker in workers_of(MeteredNode(start, folder, **EXPIRY))},
    }
    assert [(kind, it) for kind, names in served.items() for it in sorted(names) if not row_of(table, kind, it)] == []
    assert [it for row in table for it in row.patterns if not any(map(partial(matches, it), served[row.kind]))] == []


def test_costs_grow_only_with_what_their_rows_allow(start, folder):
    node = MeteredNode(start, folder, HOLDFAST_WEBSITE_DOMAIN="web.localhost")
    store = GrowingStore(node)
    for size in SIZES:
        store.grow(size, SMALL[size])
    compare_drives(node)
    names = [it["name"] for it in workers_of(node) if it["name"] not in DAILY_WORKERS]
    workers = {name: Probe("Worker", name, lambda name=name: count_rounds(node, [name])[name]) for name in names}
    probes = [*store.s3_probes(), *store.admin_probes(), *workers.values()]

    def count_workers():
        return {workers[name]: counts for name, counts in count_rounds(node, names).items()}

    table = read_table()
    probed = {row_of(table, probe.kind, probe.name) for probe in probes}
    assert [it for it in table if it not in probed and it.kind != "Hub" and it.may_grow_with != set(SIZES)] == []
    faults = find_growth(store, probes, SIZES, count_workers)
    assert not faults, "\n".join(faults)


@costly
def test_the_hubs_costs_grow_only_with_what_their_rows_allow(start, folder):
    hub = GrowingHub(MeteredNode(start, folder, **SETTINGS))
    for size in HUB_SIZES:
        hub.grow(size, SMALL[size])
    probes = list(hub.probes())
    table = read_table()
    unprobed = served_hub_operations() - {probe.name for probe in probes}
    assert [it for it in unprobed if row_of(table, "Hub", it).may_grow_with != set(HUB_SIZES)] == []
    faults = find_growth(hub, probes, HUB_SIZES)
    assert not faults, "\n".join(faults)


@costly
def test_daily_rounds_with_nothing_due_grow_only_with_what_their_rows_allow(start, folder):
    node = MeteredNode(start, folder, HOLDFAST_SCALE=f"1/{SCALE}", **EXPIRY)
    store = GrowingStore(node)
    sizes = ("objects", "versions", "finished uploads")
    for size in (*sizes, "buckets"):
        store.grow(size, SMALL[size])
    node.admin("POST", "/_admin/v1/scrub/pause")
    for bucket in ("data", "history"):
        rule = RULE | {"NoncurrentVersionExpiration": {"NoncurrentDays": 30_000}}
        node.s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    for worker in DAILY_WORKERS:
        node.admin("POST", "/_admin/v1/jobs/pace", kind=worker, percent=100)

    probes = [Probe("Worker", worker, partial(count_busiest_round, node, worker)) for worker in DAILY_WORKERS]
    faults = find_growth(store, probes, sizes)
    assert not faults, "\n".join(faults)
