"""The upgrade and rollback of a cluster that runs the previous release, and whose level was never raised."""

from contextlib import ExitStack

import pytest
from containers import own_network
from harness import client, shared, until
from support.release_data import DataCluster, compare, complete_uploads, serving, unpack
from support.releases import NEW, RELEASED_LEVEL, Load, marks, may_stop, restart
from support.releases import old as old
from support.replication import create_versioned, root_keys, versions, with_keys
from support.s3_calls import read
from support.sites import add_user, can_sign_in, wait_caught_up

# The lowest level at which a cluster can have a standby.
OLD_LEVEL = 4


class StandbyReads(Load):
    """Reads as root and as a user who was copied from the primary."""

    STEPS_PER_PHASE = 2

    def __init__(self, standby, user):
        self.users = [client(url, *user) for url in standby.endpoints]
        super().__init__(standby)

    def step(self, one, other):
        user = self.users[self.clients.index(other)]
        assert [read(s3, "data", "before") for s3 in (one, user)] == [b"the upgrade"] * 2


def replace_program(site, node, holdfastd):
    if not isinstance(site, DataCluster):
        return restart(site, node, holdfastd)
    site.wait_healthy()
    until(f"node {node} should be safe to stop", lambda: may_stop(site, node))
    site.daemons[node].stop()
    site.launch(node, holdfastd)
    return site.wait_ready()


def check_sites(primary, standby, record, objects):
    wait_caught_up(primary)
    assert compare(primary, record, node=2, unrecorded="data") == []
    for bucket in ("data", *record["buckets"]):
        assert versions(standby.s3(), bucket) == versions(primary.s3(), bucket)
    for site in (primary, standby):
        assert [key for key, body in objects.items() if read(site.s3(2), "data", key) != body] == []


@pytest.mark.long("it needs the previous release; CI opens the same data with this build")
@pytest.mark.timeout(1800)
def test_a_cluster_at_an_old_level_and_its_standby_are_upgraded_and_rolled_back(old, folder):
    """No client retries. Each restart adds a user, and both releases at both sites must know all of them."""
    record = unpack("0.2.0/cluster", folder)
    with own_network(), serving(folder, record, old) as primary, ExitStack() as running:
        standby = running.enter_context(shared(3, 1, holdfastd=old))
        create_versioned(primary.s3(), "data")
        primary.s3().put_object(Bucket="data", Key="before", Body=b"the upgrade")
        users = [add_user(primary, "first")]
        own_urls = [f"--primary-url={url}" for url in primary.endpoints]
        with_keys(primary, root_keys(standby), "site", "add", *standby.endpoints, *own_urls)
        wait_caught_up(primary)
        assert set(marks(primary)) == {OLD_LEVEL}
        loads = {primary: Load(primary), standby: StandbyReads(standby, users[0])}
        for load in loads.values():
            running.callback(load.stop)

        for holdfastd, sites in [(NEW, (primary, standby)), (old, (standby, primary))]:
            for site in sites:
                for node in range(1, len(site.endpoints) + 1):
                    loads[site].avoid(node)
                    replace_program(site, node, holdfastd)
                    users.append(add_user(primary, f"user{len(users)}"))
                loads[site].avoid(None)
            with loads[primary].busy:
                check_sites(primary, standby, record, loads[primary].objects)
            assert all(can_sign_in(site, user) for site in sites for user in users)
            assert set(marks(primary) + marks(standby)) == {RELEASED_LEVEL}
        for load in loads.values():
            load.stop()
            assert load.failures == []
        complete_uploads(primary.s3(), record)
