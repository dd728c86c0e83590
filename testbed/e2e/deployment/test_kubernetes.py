"""The chart on a real control plane, with real nodes. kube_cluster.py says what is imitated."""

import itertools
import json
import os
import random
import re
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from threading import Event

import pytest
import yaml
from harness import BIN, ROOT, run, until
from minio_server import ACCESS_KEY, MINIO, SECRET_KEY, running_minio
from support.kube_cluster import PATH, running_kubernetes
from support.kube_release import CHART, ROLLOUT_SECONDS, Release
from support.releases import old as old

HAS_TOOLS = all(shutil.which(it, path=PATH) for it in ("etcd", "kube-apiserver", "kubectl", "helm"))
pytestmark = [
    pytest.mark.long("test_chart.py checks the rendered manifests"),
    pytest.mark.alone,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.skipif(not HAS_TOOLS, reason="run .ci/install-tools --long"),
]

RELEASED_COMMIT = "9336c60f"
SINGLE = {
    "nodes": 1,
    "drives": {"count": 1, "size": "1.5Ti"},
    "image": {"tag": "new"},
    "env": {"HOLDFAST_MEMORY": "1GiB", "MIMALLOC_ALLOW_THP": 0},
    # Objects are then unreadable with any other cluster secret.
    "encryption": {"mode": "s3"},
}
KEYS = {
    "HOLDFAST_ROOT_USER": "admin",
    "HOLDFAST_ROOT_PASSWORD": "a-long-password",
    "HOLDFAST_CLUSTER_SECRET": os.urandom(32).hex(),
}
NAMESPACES = (f"test{number}" for number in itertools.count())


def add_image(directory, tag, *programs):
    image = directory / "images" / tag
    image.mkdir(parents=True, exist_ok=True)
    for program in programs:
        shutil.copy(program, image)


@pytest.fixture(scope="module")
def kubernetes():
    with tempfile.TemporaryDirectory(prefix="holdfast-kube-") as name:
        add_image(Path(name), "new", BIN / "holdfastd", BIN / "adminctl")
        with running_kubernetes(Path(name)) as api:
            yield api, Path(name)


@pytest.fixture
def release(kubernetes):
    with closing(Release(*kubernetes, next(NAMESPACES))) as made:
        yield made


@pytest.fixture
def released_chart(old, release, folder):
    """The previous release's chart. Its image gets the tag `old`."""
    add_image(release.dir, "old", old)
    path = CHART.relative_to(ROOT)
    run("git", "-C", ROOT, "archive", "--output", folder / "chart.tar", RELEASED_COMMIT, path)
    run("tar", "-xf", "chart.tar", cwd=folder)
    return folder / path


class Objects:
    """The acknowledged objects of the bucket `data`."""

    def __init__(self, release):
        self.release = release
        self.bodies = {}
        release.s3().create_bucket(Bucket="data")
        for _ in range(20):
            self.write(release.s3())

    def write(self, s3):
        key = str(len(self.bodies))
        body = os.urandom(300_000 if key.endswith("0") else 1000)
        s3.put_object(Bucket="data", Key=key, Body=body)
        self.bodies[key] = body

    def read(self, s3, key):
        assert s3.get_object(Bucket="data", Key=key)["Body"].read() == self.bodies[key]

    def verify(self, service="store"):
        s3 = self.release.s3(service)
        for key in self.bodies:
            self.read(s3, key)

    @contextmanager
    def under_load(self):
        """Writes and reads through the Service's pods in turn. No request may fail."""
        stop = Event()
        before = len(self.bodies)

        def work():
            while not stop.wait(0.5):
                self.write(self.release.s3(turn=len(self.bodies)))
                self.read(self.release.s3(turn=len(self.bodies)), random.choice(list(self.bodies)))

        with ThreadPoolExecutor() as threads:
            working = threads.submit(work)
            try:
                yield
            finally:
                stop.set()
            working.result()
        assert len(self.bodies) > before
        self.verify()


def uids(release, *kinds):
    return {item["metadata"]["uid"] for kind in kinds for item in release.get(kind).values()}


def wait_for_pools(release, *wanted):
    def states():
        status = json.loads(release.adminctl("pool status --json"))
        return tuple(pool["state"] for pool in status["pools"])

    until(f"the pools should be {wanted}", lambda: states() == wanted, ROLLOUT_SECONDS, states)


def test_upgrade_expansion_and_rollback_under_load(release, released_chart):
    values = SINGLE | {"nodes": 4}
    release.helm("install", values | {"image": {"tag": "old"}}, released_chart)
    release.wait_for_rollout(4)
    objects = Objects(release)
    lasting = ("statefulsets", "services", "persistentvolumeclaims")
    before = uids(release, *lasting)
    with objects.under_load():
        release.helm("upgrade --reuse-values", {"image": {"tag": "new"}})
        release.wait_for_rollout(4)
        assert uids(release, *lasting) == before

        release.helm("upgrade", values | {"pools": [{"name": "b", "nodes": 4}]})
        release.wait_for_rollout(8)
        wait_for_pools(release, "active", "active")

        release.run("helm rollback store 1")
        assert "store-b" in release.get("statefulsets")
        release.wait_for_rollout(8)
        assert release.get("pods")["store-0"]["spec"]["containers"][0]["image"] == "holdfast:old"
    assert "leave out the pool store-b (nodes: 4" in release.refusal(values)


def test_a_drive_is_replaced_by_deleting_its_claim(release):
    release.helm("install", SINGLE | {"nodes": 2, "drives": {"count": 2}})
    release.wait_for_rollout(2)
    objects = Objects(release)

    def healthy_drives():
        drives = json.loads(release.adminctl("drive list --json"))
        return {drive["drive"] for drive in drives if drive["state"] == "healthy"}

    until("all drives should be healthy", lambda: len(healthy_drives()) == 4)
    before = healthy_drives()
    release.run("kubectl delete pvc drive2-store-0 --wait=false")
    release.run("kubectl delete pod store-0")
    release.wait_for_rollout(2)
    until("a new drive should be rebuilt", lambda: len(healthy_drives() - before) == 1)
    objects.verify()


def test_pools_survive_rollback_and_reinstallation_until_they_are_retired(release):
    grown = SINGLE | {"pools": [{"name": "b", "nodes": 1}]}
    release.helm("install", SINGLE)
    release.wait_for_rollout(1)
    objects = Objects(release)
    release.helm("upgrade", grown)
    until("the old pod should wait", lambda: "are not in use" in release.log("store-0"), ROLLOUT_SECONDS)
    until("the old pod should be ready", release.endpoints, ROLLOUT_SECONDS)
    until("the new pod should wait", lambda: "is not a member" in release.log("store-b-0"), ROLLOUT_SECONDS)
    argument = release.get("statefulsets")["store-b"]["spec"]["template"]["spec"]["containers"][0]["args"][-1]
    release.adminctl(f"pool add {argument} --force --yes")
    release.wait_for_rollout(2)
    wait_for_pools(release, "active", "active")
    release.run("helm rollback store 1")
    release.wait_for_rollout(2)
    objects.verify()
    release.helm("upgrade", grown)

    release.run("helm uninstall store")
    assert not release.get("statefulsets")
    release.kill_pods()
    assert "leave out the pool store-b" in release.refusal(SINGLE)
    assert "has nodes: 1 and" in release.refusal(grown | {"nodes": 2})
    release.helm("install", grown)
    release.wait_for_rollout(2)

    release.adminctl("pool decommission 0 --yes")
    wait_for_pools(release, "retired", "active")
    release.run("kubectl delete statefulset store")
    release.helm("upgrade --history-max 1", grown | {"nodes": 0})
    release.wait_for_rollout(1)
    objects.verify()


def test_a_pool_gets_more_nodes_by_being_replaced(release):
    """The steps of "Add nodes or drives" in docs/kubernetes.md, to which the chart's refusal leads."""
    values = SINGLE | {"nodes": 2, "drives": {"count": 2}}
    release.helm("install", values)
    release.wait_for_rollout(2)
    objects = Objects(release)
    [heading] = re.findall(r'see "(.+)" in docs/kubernetes.md', release.refusal(values | {"nodes": 3}))
    assert f"\n## {heading}\n" in (ROOT / "docs/kubernetes.md").read_text()

    values |= {"pools": [{"name": "b", "nodes": 3}]}
    release.helm("upgrade", values)
    release.wait_for_rollout(5)
    wait_for_pools(release, "active", "active")
    release.adminctl("pool decommission 0 --yes")
    wait_for_pools(release, "retired", "active")
    release.run("kubectl delete statefulset store")
    release.helm("upgrade --history-max 1", values | {"nodes": 0})
    release.wait_for_rollout(3)
    old_claims = [name for name in release.get("persistentvolumeclaims") if "-store-b-" not in name]
    release.run(f"kubectl delete pvc --wait=false {' '.join(old_claims)}")
    objects.verify()


def test_impossible_changes_are_refused_before_they_are_applied(release):
    values = SINGLE | {"nodes": 2, "nodeSelector": {"runs": "nowhere"}}
    release.helm("install", values)
    release.create("secrets", "other", stringData=KEYS)
    for change, message in [
        ({"nodes": 1}, "has nodes: 2 and drives.count: 1"),
        ({"nodes": 3}, "has nodes: 2 and drives.count: 1"),
        ({"drives": SINGLE["drives"] | {"count": 2}}, "has nodes: 2 and drives.count: 1"),
        ({"drives": SINGLE["drives"] | {"size": "1.5T"}}, "drives.size 1536Gi"),
        ({"drives": SINGLE["drives"] | {"storageClass": "fast"}}, 'drives.storageClass ""'),
        ({"nodes": 0, "pools": [{"name": "b", "nodes": 2}]}, "leave out the pool store"),
        ({"fullnameOverride": "other"}, "leave out the pool store"),
        ({"nameOverride": "other"}, "leave out the pool store"),
        ({"persistence": {"enabled": False}}, "persistence.enabled cannot change"),
        ({"existingSecret": "other"}, "another cluster secret"),
        ({"existingSecret": "misspelt"}, "the Secret misspelt is missing"),
        ({"lockNodeCount": True}, "lockNodeCount cannot change"),
    ]:
        assert message in release.refusal(values | change)
    secret = release.get("secrets")["store"]
    assert secret["immutable"]
    assert secret["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"

    previous = {"HOLDFAST_CLUSTER_SECRET_OLD": release.credentials()["HOLDFAST_CLUSTER_SECRET"]}
    release.create("secrets", "rotated", stringData=KEYS | previous)
    release.run("kubectl delete statefulset store --cascade=orphan")
    values |= {"drives": {"count": 1, "size": "2Ti"}}
    release.helm("upgrade", values)
    release.helm("upgrade", values | {"existingSecret": "rotated"})
    release.run("kubectl delete secret store")
    assert "the Secret store does not" in release.refusal(values)


def test_rendered_manifests_can_be_applied_again(release):
    """What Argo CD does. The chart cannot look anything up."""
    release.create("secrets", "keys", stringData=KEYS)
    values = SINGLE | {"existingSecret": "keys"}
    release.run("kubectl apply -f -", input=release.helm("template", values))
    release.wait_for_rollout(1)
    objects = Objects(release)
    before = uids(release, "pods")
    restarting = values | {"podLabels": {"restarted": "yes"}}
    release.run("kubectl apply -f -", input=release.helm("template", restarting))
    release.wait_for_rollout(1)
    assert uids(release, "pods") != before
    objects.verify()
    resized = release.helm("template", values | {"nodes": 2})
    done = release.run("kubectl apply --dry-run=server -f -", input=resized, check=False)
    assert done.returncode and "store-fixed-pool-size" in done.stderr

    locked = restarting | {"lockNodeCount": True}
    before = uids(release, "pods", "persistentvolumeclaims")
    release.run("kubectl delete statefulset store --cascade=orphan")
    release.run("kubectl apply -f -", input=release.helm("template", locked))
    resized = release.helm("template", locked | {"nodes": 2})
    assert release.run("kubectl apply -f -", input=resized, check=False).returncode
    assert release.get("statefulsets")["store"]["spec"]["replicas"] == 1
    release.wait_for_rollout(1)
    assert uids(release, "pods", "persistentvolumeclaims") == before


def test_manifests_of_the_previous_release_are_upgraded(release, released_chart):
    values = SINGLE | {"existingSecret": "keys", "nodeSelector": {"runs": "nowhere"}}
    release.run("kubectl apply -f -", input=release.helm("template", values, released_chart))
    before = uids(release, "statefulsets")
    release.run("kubectl apply -f -", input=release.helm("template", values))
    assert uids(release, "statefulsets") == before


def test_a_pool_added_through_nodes_survives_rollback(release):
    values = SINGLE | {"pools": [{"name": "b", "nodes": 1}], "nodeSelector": {"runs": "nowhere"}}
    release.helm("install", values | {"nodes": 0})
    release.helm("upgrade", values)
    release.run("helm rollback store 1")
    assert release.get("statefulsets").keys() == {"store", "store-b"}


def test_the_cluster_secret_is_rotated_by_restarting_all_pods(release):
    values = SINGLE | {"nodes": 2, "drives": {"count": 2}}
    release.helm("install", values)
    release.wait_for_rollout(2)
    objects = Objects(release)
    keys = release.credentials()
    keys["HOLDFAST_CLUSTER_SECRET_OLD"] = keys["HOLDFAST_CLUSTER_SECRET"]
    keys["HOLDFAST_CLUSTER_SECRET"] = KEYS["HOLDFAST_CLUSTER_SECRET"]
    release.create("secrets", "rotated", stringData=keys)

    def pods():
        return {pod["metadata"]["uid"] for pod in release.get("pods").values()}

    old = pods()
    release.helm("upgrade", values | {"existingSecret": "rotated"})
    # The new pods have the same names, so only their UIDs show that the old ones have ended.
    release.run("kubectl delete pod --wait=false --grace-period=10 -l app.kubernetes.io/instance=store")
    until("the old pods should end", lambda: not old & pods(), 120, lambda: release.get("pods"))
    release.wait_for_rollout(2)
    objects.verify()


def manual_example(word):
    blocks = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/kubernetes.md").read_text(), re.DOTALL)
    [block] = [block for block in blocks if word in block]
    return block


def restricted(spec):
    """Adds what the namespace's security standard requires to a pod's spec."""
    defaults = yaml.safe_load((CHART / "values.yaml").read_text())
    spec["containers"][0] |= {"image": "app:new", "securityContext": defaults["securityContext"]}
    context = {"securityContext": defaults["podSecurityContext"]}
    return spec | context | {"restartPolicy": "Never", "automountServiceAccountToken": False}


def upload_from_pod(release, account, service):
    """Runs boto3 in the manual's pod, and returns its output."""
    name = f"{account}-{service}"
    text = manual_example("AWS_ROLE_ARN").replace("holdfast.storage", service)
    spec = restricted(yaml.safe_load(text)["spec"]) | {"serviceAccountName": account}
    script = f"import boto3; boto3.client('s3').put_object(Bucket='data', Key='{name}')"
    spec["containers"][0]["command"] = [sys.executable, "-c", script]
    release.create("pods", name, spec=spec)
    ended = ("Succeeded", "Failed")
    until("the pod should end", lambda: release.get("pods")[name]["status"]["phase"] in ended)
    return release.log(name)


def test_pods_sign_in_with_their_tokens_at_nodes_and_gateways(release):
    values = SINGLE | {
        "persistence": {"enabled": False},
        "networkPolicy": {"enabled": True},
        "gateway": {"enabled": True, "nodeSelector": {"kubernetes.io/hostname": "machine3"}},
    }
    example = manual_example("serviceAccountAuth").replace("ml/", f"{release.namespace}/")
    release.helm("install", values | yaml.safe_load(example))
    release.wait_for_rollout(1)
    assert not release.get("persistentvolumeclaims")
    [gateway] = until("a gateway should be ready", lambda: release.endpoints("store-gateway"))
    assert release.get("pods")[gateway]["spec"]["nodeName"] == "machine3"
    assert list(release.endpoints()) == ["store-0"]
    Objects(release).verify("store-gateway")

    release.create("serviceaccounts", "trainer")
    for service in ("store", "store-gateway"):
        assert "exit code 0" in upload_from_pod(release, "trainer", service)
        release.s3().head_object(Bucket="data", Key=f"trainer-{service}")
    *_, error, end = upload_from_pod(release, "default", "store").splitlines()
    assert "exit code 1" in end
    assert "AssumeRoleWithWebIdentity" in error and f"{release.namespace}:default" in error


@pytest.mark.skipif(not MINIO, reason="needs MinIO")
def test_the_volume_of_a_standalone_minio_is_imported(release, folder):
    body = os.urandom(300_000)
    with running_minio(folder, MINIO_KMS_SECRET_KEY="") as minio:
        minio.s3.create_bucket(Bucket="photos")
        minio.s3.put_object(Bucket="photos", Key="cat", Body=body)
        minio.mc("admin", "user", "add", "old", "alice", "a-long-password")
    run("chown", "-R", "1000:1000", folder / "data")
    run("chmod", "-R", "o=", folder / "data")
    values = SINGLE | yaml.safe_load(manual_example("importFrom"))
    root = {"rootUser": ACCESS_KEY, "rootPassword": SECRET_KEY}
    release.create("secrets", "minio", stringData=root)
    assert "has no claim minio" in release.refusal(values)

    size = {"storage": "1Gi"}
    access = {"accessModes": ["ReadWriteOnce"], "storageClassName": "minio"}
    spec = access | {"capacity": size, "hostPath": {"path": str(folder / "data")}}
    volume = {"metadata": {"name": "minio"}, "spec": spec}
    release.api.call("POST", "/api/v1/persistentvolumes", volume)
    claim = access | {"resources": {"requests": size}, "volumeName": "minio"}
    release.create("persistentvolumeclaims", "minio", spec=claim)
    release.run("kubectl annotate pvc minio meta.helm.sh/release-name=store")
    assert "would delete MinIO's volume" in release.refusal(values)
    release.run("kubectl annotate pvc minio helm.sh/resource-policy=keep")
    writer = {
        "containers": [{"name": "minio"}],
        "volumes": [{"name": "export", "persistentVolumeClaim": {"claimName": "minio"}}],
        "nodeSelector": {"runs": "nowhere"},
    }
    release.create("pods", "minio", spec=restricted(writer))
    assert "can still write" in release.refusal(values)
    release.kill_pods()

    for step in (values, values | {"importFrom": {}}):
        release.helm("upgrade --install", step)
        release.wait_for_rollout(1)
        assert release.credentials()["HOLDFAST_ROOT_PASSWORD"] == SECRET_KEY
        assert release.s3().get_object(Bucket="photos", Key="cat")["Body"].read() == body
        assert "alice" in release.adminctl("user list")
