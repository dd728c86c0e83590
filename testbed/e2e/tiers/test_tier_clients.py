"""`mc`, the AWS CLI and the commands of docs/tiers.md, with MinIO and with Holdfast as the tier.

Days last ten seconds, and no test starts a lifecycle job.
"""

import json
import os

import pytest
from harness import ROOT, run, shared, until
from minio_server import ACCESS_KEY, SECRET_KEY, running_minio
from support.mc import find_mc, mc_env
from support.recipes import Page, Terminal
from support.replication import root_keys
from support.s3_calls import read
from support.tiers import TierServer, add_tier, storage_classes, tier_view, transitions

pytestmark = pytest.mark.long("it waits for days to pass; CI moves, reads and restores objects with boto3")
# Both clients send and fetch it in parts.
LARGE = os.urandom(20 << 20)


@pytest.fixture
def cluster():
    with shared(2, 2, scale="1/8640") as made:
        yield made


@pytest.fixture(params=["minio", "holdfast"])
def server(request, folder):
    if request.param == "minio":
        with running_minio(folder / "minio") as minio:
            yield TierServer(minio.url, (ACCESS_KEY, SECRET_KEY), minio.s3)
    else:
        with shared(1, 1) as made:
            yield TierServer.of(made)


def wait_moved(cluster, bucket, tier):
    def classes():
        return {name for _, name in storage_classes(cluster.s3(), bucket)}

    until("all versions should move", lambda: classes() == {tier}, details=lambda: cluster.ask("jobs", "list"))


def wait_emptied(server, bucket):
    until("the remote objects should be deleted", lambda: not server.bodies(bucket), 200, lambda: server.bodies(bucket))


def test_mc_manages_a_tier_and_its_objects(cluster, server, folder):
    def mc(*arguments, check=True):
        done = run(find_mc(), *arguments, env=mc_env(cluster, folder), cwd=folder, check=check)
        return done.stdout + done.stderr

    remote_bucket = server.new_bucket()
    keys = ["--access-key", server.keys[0], "--secret-key", server.keys[1]]
    place = ["--endpoint", server.url, "--bucket", remote_bucket, "--prefix", "hot/"]
    mc("ilm", "tier", "add", "minio", "store", "WARM", *place, *keys)
    assert "already exists" in mc("ilm", "tier", "add", "s3", "store", "WARM", *place, *keys, check=False)
    listing = mc("ilm", "tier", "ls", "store", "--json")
    assert remote_bucket in listing and "hot/" in listing and server.keys[1] not in listing
    assert "WARM" in mc("ilm", "tier", "ls", "store")
    mc("ilm", "tier", "check", "store", "WARM")
    assert "there is no tier COLD" in mc("ilm", "tier", "check", "store", "COLD", check=False)
    assert "SignatureDoesNotMatch" in mc(
        "ilm", "tier", "update", "store", "WARM", *keys[:3], "a-wrong-one", check=False
    )
    mc("ilm", "tier", "update", "store", "WARM", *keys)
    cluster.adminctl("tier", "edit", "WARM", "--keep-days", 1)

    (folder / "large").write_bytes(LARGE)
    mc("mb", "--with-versioning", "store/data")
    for _ in range(2):
        mc("cp", "--tags", "a=1", "large", "store/data/")
    noncurrent = ["--noncurrent-transition-days", 1, "--noncurrent-transition-tier", "WARM"]
    mc("ilm", "rule", "add", "--transition-days", 1, "--transition-tier", "WARM", *noncurrent, "store/data")
    assert "WARM" in mc("ilm", "rule", "ls", "store/data")
    wait_moved(cluster, "data", "WARM")
    assert "WARM" in mc("ls", "store/data") and "WARM" in mc("stat", "store/data/large")
    assert '"a":"1"' in mc("tag", "list", "--json", "store/data/large")
    mc("mb", "store/other")
    mc("cp", "store/data/large", "store/other/copy")
    mc("mirror", "store/data", "store/other")
    for source in ("store/data/large", "store/other/copy", "store/other/large"):
        mc("cp", source, "fetched")
        assert (folder / "fetched").read_bytes() == LARGE

    def usage():
        tiers = json.loads(mc("ilm", "tier", "info", "store", "--json")).get("tiers", [])
        return {tier["Name"]: tier["Stats"] for tier in tiers}.get("WARM")

    counted = {"totalSize": 2 * len(LARGE), "numVersions": 2, "numObjects": 1}
    until("the tier should be counted", lambda: usage() == counted, details=usage)
    assert "40 MiB" in mc("ilm", "tier", "info", "store", "WARM")
    assert "1/1 object(s) successfully restored" in mc("ilm", "restore", "--days", 2, "store/data/large")
    assert "Restore" in mc("stat", "store/data/large")
    until("the restored copy should expire", lambda: "Restore" not in mc("stat", "store/data/large"))
    assert read(cluster.s3(2), "data", "large") == LARGE

    mc("ilm", "rule", "rm", "--all", "--force", "store/data")
    assert "recall" in mc("ilm", "tier", "rm", "--force", "--dangerous", "store", "WARM", check=False)
    mc("rm", "--versions", "--force", "store/data/large")
    mc("ilm", "tier", "rm", "store", "WARM")
    assert "WARM" not in mc("ilm", "tier", "ls", "store")
    wait_emptied(server, remote_bucket)
    until("the tier should be forgotten", lambda: not tier_view(cluster, "WARM"))


def test_the_aws_cli_moves_reads_restores_and_deletes(cluster, server, folder):
    access_key, secret_key = root_keys(cluster)
    env = {"HOME": str(folder), "PATH": f"{ROOT}/target/ci-aws/bin:{os.environ['PATH']}"}
    env |= {"AWS_ACCESS_KEY_ID": access_key, "AWS_SECRET_ACCESS_KEY": secret_key, "AWS_DEFAULT_REGION": "us-east-1"}

    def aws(*arguments):
        return run("aws", "--endpoint-url", cluster.endpoints[1], *arguments, env=env, cwd=folder).stdout

    _, remote_bucket = add_tier(cluster, server, "--keep-days", 1, name="WARM")
    (folder / "large").write_bytes(LARGE)
    at = ["--bucket", "data", "--key", "large"]
    aws("s3", "mb", "s3://data")
    aws("s3", "cp", "--sse", "AES256", "large", "s3://data/")
    before = json.loads(aws("s3api", "head-object", *at))
    rules = json.dumps(transitions("WARM"))
    aws("s3api", "put-bucket-lifecycle-configuration", *at[:2], "--lifecycle-configuration", rules)
    wait_moved(cluster, "data", "WARM")
    assert json.loads(aws("s3api", "head-object", *at)) == before | {"StorageClass": "WARM"}
    aws("s3", "cp", "s3://data/large", "s3://data/copy")
    aws("s3", "sync", "s3://data", "fetched")
    assert (folder / "fetched/large").read_bytes() == (folder / "fetched/copy").read_bytes() == LARGE
    aws("s3api", "get-object", *at, "--range", "bytes=8388600-8388620", "range")
    assert (folder / "range").read_bytes() == LARGE[8_388_600:8_388_621]
    aws("s3api", "restore-object", *at, "--restore-request", "Days=9,GlacierJobParameters={Tier=Bulk}")
    until("it should be restored", lambda: "expiry-date" in aws("s3api", "head-object", *at))
    aws("s3", "rm", "--recursive", "s3://data")
    assert server.bodies(remote_bucket), "a restored backup would still find it"
    wait_emptied(server, remote_bucket)


@pytest.mark.parametrize("server", ["holdfast"], indirect=True)
def test_the_commands_of_the_manual_work(cluster, server, folder):
    page = Page("tiers.md")
    assert page.count_blocks() == {"Tiers": 1, "Bring the data back": 1}
    server.s3.create_bucket(Bucket="warm")
    cluster.s3().create_bucket(Bucket="checkpoints")
    cluster.s3().put_object(Bucket="checkpoints", Key="a", Body=LARGE[:200_000])
    values = {"https://cold.example": server.url, "=KEY": f"={server.keys[0]}", "=SECRET": f"={server.keys[1]}"}
    terminal = Terminal(folder / "home", values | {"-days 30": "-days 1"})
    login = cluster.login | {"HOLDFAST_ENDPOINT": cluster.endpoints[0]}
    login["MC_HOST_store"] = mc_env(cluster, folder)["MC_HOST_store"]
    terminal.run("".join(f"export {name}={value}\n" for name, value in login.items()))
    terminal.run(*page.blocks("Tiers"))
    wait_moved(cluster, "checkpoints", "WARM")
    terminal.values["--id ID"] = "--all --force"
    terminal.run(*page.blocks("Bring the data back"))
    assert storage_classes(cluster.s3(), "checkpoints") == [("a", "STANDARD")]
