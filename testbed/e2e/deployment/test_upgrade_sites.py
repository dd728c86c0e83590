"""The steps of docs/upgrade.md for a primary and its standby, with a hub and LDAP users."""

import itertools
import json
import os
import random
import re
import urllib.request
from contextlib import ExitStack
from urllib.parse import urlencode

import boto3
import pytest
from harness import BIN, TIMEOUT, run
from support.ldap_server import PACKAGE, PASSWORD, Slapd
from support.model_hub import SETTINGS, HubClient, hub_client, write_files
from support.releases import LEVEL, NEW, RELEASED_LEVEL, Load, marks, restart
from support.releases import old as old
from support.replication import create_versioned, root_keys, two_clusters, versions, with_keys
from support.s3_calls import read
from support.sites import status, wait_caught_up, wait_role

pytestmark = pytest.mark.skipif(not PACKAGE.exists(), reason="needs slapd")

NODES = (1, 2, 3, 4)
MODEL = {"config.json": b"{}", "weights.bin": os.urandom(600_000)}
KEY_NAMES = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")


@pytest.fixture
def slapd(folder):
    server = Slapd(folder / "slapd")
    yield server
    server.stop()


def sign_in(url, name):
    form = {"Action": "AssumeRoleWithLDAPIdentity", "LDAPUsername": name, "LDAPPassword": PASSWORD}
    with urllib.request.urlopen(url, urlencode(form).encode(), TIMEOUT) as response:
        fields = dict(re.findall(r"<(\w+)>([^<]*)</", response.read().decode()))
    return fields["AccessKeyId"], fields["SecretAccessKey"], fields["SessionToken"]


def s3_with(url, keys):
    return boto3.client("s3", "us-east-1", endpoint_url=url, **dict(zip(KEY_NAMES, keys, strict=False)))


class SiteLoad(Load):
    """Root and the LDAP user alice use S3 and the hub, with credentials from before the upgrade.
    Alice also signs in again and again. A standby gets only reads."""

    STEPS_PER_PHASE = 1

    def __init__(self, cluster, access_key, token):
        self.cluster = cluster
        self.token = token
        self.is_primary = status(cluster)["role"] == "primary"
        identities = [root_keys(cluster), access_key, sign_in(cluster.endpoints[0], "alice")]
        self.users = {url: [s3_with(url, keys) for keys in identities] for url in cluster.endpoints}
        super().__init__(cluster)

    def step(self, writer, reader):
        one, other = writer.meta.endpoint_url, reader.meta.endpoint_url
        if self.is_primary:
            super().step(self.users[one][len(self.objects) % 3], random.choice(self.users[other]))
        self.check_access(other, sign_in(one, "alice"))

    def check_access(self, url, new_session):
        for s3 in [*self.users[url], s3_with(url, new_session)]:
            assert read(s3, "data", "before") == b"the upgrade"
        assert HubClient(url, self.token).files("o/m") == MODEL


def populate(primary, slapd, folder):
    """Returns the group that may read and write, and an access key of its member alice."""
    create_versioned(primary.s3(), "data")
    primary.s3().put_object(Bucket="data", Key="before", Body=b"the upgrade")
    primary.adminctl("hub", "push", write_files(folder / "model", MODEL), "o/m")
    group = slapd.add_group("staff", slapd.add_user("alice"))
    primary.adminctl("policy", "attach", "readwrite", "--to-group", group)
    session = sign_in(primary.endpoints[0], "alice")
    names = ("HOLDFAST_ROOT_USER", "HOLDFAST_ROOT_PASSWORD", "HOLDFAST_SESSION_TOKEN")
    env = os.environ | dict(zip(names, session, strict=True))
    command = [BIN / "adminctl", "--endpoint", primary.endpoints[0], "--json"]
    key = json.loads(run(*command, "accesskey", "create", env=env).stdout)
    return group, (key["access_key"], key["secret_key"])


def check_intact(load, objects, sessions):
    cluster = load.cluster
    assert marks(cluster) == [LEVEL] * len(NODES)
    for key, body in objects.items():
        assert read(random.choice(load.clients), "data", key) == body, key
    for url, session in zip(itertools.cycle(cluster.endpoints), sessions):
        load.check_access(url, session)


@pytest.mark.long("it needs the previous release")
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("first", ["standby", "primary"])
def test_both_sites_are_upgraded_without_a_failed_request(old, slapd, folder, first):
    """The manual leaves the order of the sites open. No client retries."""
    env = SETTINGS | slapd.settings() | {"HOLDFAST_LDAP_REFRESH_INTERVAL": "5s"}
    with two_clusters(len(NODES), holdfastd=old, env=env) as sites, ExitStack() as running:
        primary, standby = sites
        assert set(marks(primary) + marks(standby)) == {RELEASED_LEVEL}
        group, access_key = populate(primary, slapd, folder)
        own_urls = [f"--primary-url={url}" for url in primary.endpoints]
        with_keys(primary, root_keys(standby), "site", "add", *standby.endpoints, *own_urls)
        wait_caught_up(primary)
        token = hub_client(primary, access_key).token
        loads = {}
        for site in sites:
            loads[site] = SiteLoad(site, access_key, token)
            running.callback(loads[site].stop)
        sessions = {site: [] for site in sites}

        def sign_in_new_user(node):
            """A first sign-in rewrites the user directory, which the other release must read."""
            name = f"user{len(sessions[primary])}"
            slapd.change(group, "modify\nadd: member", member=slapd.add_user(name))
            for site in sites:
                sessions[site].append(sign_in(site.endpoints[node - 1], name))
                loads[site].check_access(site.endpoints[-1], sessions[site][-1])

        for site in sites if first == "primary" else reversed(sites):
            for node in NODES:
                loads[site].avoid(node)
                restart(site, node, NEW)
                sign_in_new_user(node)
            loads[site].avoid(None)
            wait_caught_up(primary)
        for site in (standby, primary):
            site.adminctl("level", "raise", "--yes")
            sign_in_new_user(1)
            wait_caught_up(primary)
            for load in loads.values():
                load.avoid(None)
        running.close()
        assert [load.failures for load in loads.values()] == [[], []]
        print(f"steps at the primary and the standby: {[load.steps for load in loads.values()]}")

        wait_caught_up(primary)
        for site in sites:
            check_intact(loads[site], loads[primary].objects, sessions[site])
        for bucket in ("data", "hub"):
            assert versions(standby.s3(), bucket) == versions(primary.s3(), bucket)
        primary.adminctl("replicate", "verify", "--content")
        primary.adminctl("site", "switch")
        wait_role(standby, "primary")
        s3_with(standby.endpoints[0], access_key).put_object(Bucket="data", Key="back", Body=b"b")
        wait_caught_up(standby)
        assert read(primary.s3(), "data", "back") == b"b"
