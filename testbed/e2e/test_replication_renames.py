"""INV-FEED-7: a new object under an old name does not replace the only copy of a renamed one."""

import pytest
from destination_proxy import proxy_to
from harness import until
from replication import root_keys, wait_replicated, with_keys
from test_pools import stored
from test_replication_last_copy import mirror, refuse

OLD = {"a": b"old a", "b": b"old b", "plain": b"old"}


@pytest.fixture(params=["standby", pytest.param("mirror", marks=pytest.mark.long)])
def proxy(request, own_pair):
    source, destination = own_pair
    source.s3().create_bucket(Bucket="data")
    for key, body in OLD.items():
        source.s3().put_object(Bucket="data", Key=key, Body=body)
    with proxy_to(destination.endpoints[0]) as server:
        if request.param == "standby":
            with_keys(source, root_keys(destination), "site", "add", server.url)
        else:
            destination.s3().create_bucket(Bucket="data")
            mirror(own_pair, "data", f"{server.url}/data", "--delete")
        wait_replicated(source)
        yield server


def rename(s3, *steps):
    for old, new in steps:
        s3.copy_object(Bucket="data", Key=new, CopySource=f"data/{old}")
        s3.delete_object(Bucket="data", Key=old)


def wait_retried(proxy, key):
    """An attempt takes up to two requests."""
    goal = len(proxy.requests_for(key)) + 3
    until(f"{key} should be retried", lambda: len(proxy.requests_for(key)) >= goal)


def test_a_new_object_under_the_old_name_waits_for_the_new_name(own_pair, proxy):
    source, destination = (cluster.s3() for cluster in own_pair)
    refuse(proxy, "c")
    rename(source, ("a", "c"))
    proxy.requests.clear()
    source.put_object(Bucket="data", Key="a", Body=b"new")
    until("the write should be tried", lambda: len(proxy.requests_for("a")) > 1 or stored(destination) != OLD)
    assert "PUT" not in {request.method for request in proxy.requests_for("a")}
    assert stored(destination) == OLD


@pytest.mark.long
def test_rotated_logs_arrive_oldest_first_and_other_overwrites_do_not_wait(own_pair, proxy):
    source, destination = (cluster.s3() for cluster in own_pair)
    refuse(proxy, "c")
    rename(source, ("b", "c"), ("a", "b"))
    for key in ("a", "plain"):
        source.put_object(Bucket="data", Key=key, Body=b"new")
    until("the overwrite should arrive", lambda: stored(destination)["plain"] == b"new")
    wait_retried(proxy, "c")
    assert stored(destination) == OLD | {"plain": b"new"}
    refuse(proxy, "b")
    until("the oldest log should arrive", lambda: "c" in stored(destination))
    wait_retried(proxy, "b")
    assert stored(destination)["a"] == OLD["a"]
    refuse(proxy)
    wait_replicated(own_pair.source)
    assert stored(destination) == stored(source)


@pytest.mark.long
def test_a_swap_through_a_temporary_name_does_not_deadlock(own_pair, proxy):
    source, destination = (cluster.s3() for cluster in own_pair)
    refuse(proxy, "a", "b", "temporary")
    rename(source, ("a", "temporary"), ("b", "a"), ("temporary", "b"))
    refuse(proxy)
    wait_replicated(own_pair.source)
    assert stored(destination) == OLD | {"a": OLD["b"], "b": OLD["a"]}
