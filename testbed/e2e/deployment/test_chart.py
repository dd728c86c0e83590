"""The Helm chart: Kubernetes takes what it renders, its parts find each other, and values that it does not know are
refused. No cluster is needed."""

import json
import os
import re
import shutil
from base64 import b64decode
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import pytest
from harness import ROOT, run
from support.single_node import SingleNode
from support.tiers import transitions

kubernetes_validate = pytest.importorskip(
    "kubernetes_validate", reason="packaging/helm/requirements.txt is not installed"
)
yaml = pytest.importorskip("yaml")

CHART = ROOT / "packaging/helm/holdfast"
OLDEST, NEWEST = "1.25", kubernetes_validate.latest_version()
RULES = (ROOT / "packaging/prometheus/alerts.yaml").read_text()
PLAIN = {}
DIGEST = "sha256:" + "0" * 64
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
APP_SECRET = {"existingSecret": "{{ .Release.Name }}-app", "existingSecretKey": "password"}
STATEMENT = {"actions": ["s3:PutObject"], "resources": ["arn:aws:s3:::locked/*"]}
MINIO_VALUES = {
    "buckets": [
        {"name": "locked", "policy": "none", "purge": False, "versioning": False, "objectlocking": True},
        {"name": "site", "policy": "download", "versioning": False, "objectlocking": False, "quota": 10**9},
    ],
    "policies": [
        {"name": "writer", "statements": [STATEMENT | {"conditions": [{"StringEquals": '"aws:username": "app"'}]}]}
    ],
    "users": [
        {"accessKey": "console", "secretKey": "<0&1>\"'{{é}}", "policy": "consoleAdmin"},
        {"accessKey": "app", "policy": "writer"} | APP_SECRET,
    ],
    "svcaccts": [{"accessKey": "app-key", "user": "console", "policy": {"statements": [STATEMENT]}} | APP_SECRET],
}
# Every value that adds something.
FULL = MINIO_VALUES | {
    "nodes": 8,
    "drives": {"count": 2, "size": "15.36T", "storageClass": "local", "allowRootDisk": True},
    "image": {"repository": "registry:5000/holdfast", "tag": "9", "digest": DIGEST},
    "imagePullSecrets": [{"name": "registry"}],
    "existingSecret": "keys",
    "tlsSecret": "certificate",
    "service": {"type": "LoadBalancer", "port": 443, "nodePort": 30900, "annotations": {"balancer": "internal"}},
    "ingress": {
        "enabled": True,
        "className": "nginx",
        "hosts": ["store.example", "*.store.example"],
        "tls": [{"secretName": "public", "hosts": ["store.example"]}],
        "annotations": {"body-size": "0"},
    },
    "metrics": {"serviceMonitor": True, "tokenSecret": "token", "alertRules": RULES},
    "env": {"HOLDFAST_DOMAIN": "store.example", "HOLDFAST_REQUESTS": 100},
    "resources": {"limits": {"memory": "64Gi", "cpu": 16}},
    "extraEnv": [{"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "audit", "key": "token"}}}],
    "rollout": {"maxWaitSeconds": 1_000_000},
    "commonLabels": {"team": "storage", "app.kubernetes.io/name": "other"},
    "commonAnnotations": {"owner": "1"},
    "podLabels": {"tier": "data"},
    "podAnnotations": {"mesh": "off"},
    "securityContext": {"runAsUser": 1000680000},
    "serviceAccountName": "store",
    "priorityClassName": "high",
    "zoneSpread": "required",
    "topologySpreadConstraints": [{"topologyKey": "rack", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}],
    "machineEach": False,
    "lockNodeCount": True,
    "affinity": {"podAntiAffinity": {PREFERRED: [{"weight": 1, "podAffinityTerm": {"topologyKey": "rack"}}]}},
    "console": {"serviceType": "NodePort", "nodePort": 30901, "ingress": {"enabled": True, "hosts": ["ui.example"]}},
    "extraVolumes": [{"name": "audit", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "audit", "mountPath": "/audit"}],
    "serviceAccountAuth": {"policies": {"ml/trainer": "readwrite,diagnostics", "web/*": "readonly"}},
    "gateway": {"enabled": True, "nodeSelector": {"gpu": "yes"}, "env": {"HOLDFAST_REQUESTS": 7}},
    "networkPolicy": {"enabled": True, "from": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]},
    "nodeSelector": {"disks": "nvme"},
    "tolerations": [{"key": "storage", "operator": "Exists", "effect": "NoSchedule"}],
}
CACHE = {"enabled": True, "nodeSelector": {"gpu": "yes"}}
CSI = CACHE | {"disk": {"hostPath": "/mnt/nvme", "size": "2Ti"}, "csi": {"enabled": True}}
PEERS = CACHE | {"disk": CSI["disk"], "keySecret": "cache-key", "peers": {"enabled": True}}
# A slip each, and the word by which it is found.
SLIPS = [
    ({"existingSecret": ""}, "existingSecret is required"),
    ({"fullnameOverride": "a" * 53}, "52 characters"),
    ({"service": {"nodePort": 30900}}, "service.nodePort"),
    ({"console": {"ingress": {"enabled": True}}}, "console.ingress.hosts"),
    ({"gateway": {"enabled": True}}, "gateway.nodeSelector"),
    ({"gateway": FULL["gateway"] | {"cache": {"hostPath": "/mnt/nvme"}}}, "gateway.cache.size"),
    ({"gateway": FULL["gateway"] | {"cache": {"size": "1Ti"}}}, "gateway.cache.hostPath"),
    ({"gateway": FULL["gateway"] | {"cache": {"hostPath": "/a", "volume": {"emptyDir": {}}}}}, "only one of"),
    ({"cache": {"enabled": True}}, "cache.nodeSelector"),
    ({"cache": CACHE | {"disk": {"hostPath": "/mnt/nvme"}}}, "cache.disk.size"),
    ({"cache": {"csi": {"enabled": True}}}, "needs cache.enabled"),
    ({"cache": CSI | {"disk": {"volume": {"emptyDir": {}}, "size": "1Ti"}}}, "needs cache.disk.hostPath"),
    ({"cache": CSI | {"csi": {"enabled": True, "kubeletDir": "kubelet"}}}, "kubeletDir"),
    ({"cache": {"peers": {"enabled": True}}}, "cache.peers needs cache.enabled"),
    ({"cache": PEERS | {"keySecret": ""}}, "cache.peers needs cache.keySecret"),
    ({"cache": PEERS | {"disk": {}}}, "and cache.disk"),
    ({"cache": PEERS | {"peers": {"enabled": True, "port": 9001}}}, "cache.peers.port"),
    ({"cache": CACHE, "tlsSecret": "tls"}, "cache.plainHttp"),
    ({"cache": CACHE | {"plainHttp": True, "caSecret": "tls"}, "tlsSecret": "tls"}, "must not be tlsSecret"),
    ({"importFrom": {"existingClaim": "minio"}}, "nodes: 1"),
    ({"serviceAccountAuth": {"policies": {"trainer": "readwrite"}}}, "trainer"),
    ({"drive": {"count": 4}}, "drive"),
    ({"nodes": "four"}, "nodes"),
    ({"parity": 0}, "parity"),
    ({"nodes": 0}, "no nodes"),
    ({"pools": [{"name": "b"}]}, "nodes"),
    ({"pools": [{"name": "b", "nodes": 4}] * 2}, "two entries"),
    ({"drives": {"size": "1 TB"}}, "size"),
    ({"service": {"type": "Ingress"}}, "type"),
    ({"env": {"HOLDFAST-LOG": "info"}}, "HOLDFAST-LOG"),
    ({"env": {"TOO_LONG": 10**30}}, "TOO_LONG"),
    ({"ingress": {"enabled": True}}, "ingress.hosts"),
    ({"metrics": {"alertRules": "alerts.yaml"}}, "--set-file"),
    ({"existingSecret": "root", "cache": CACHE | {"keySecret": "root"}}, "cache.keySecret must not"),
    ({"buckets": [{"name": "logs", "purge": True}]}, "purge would delete"),
    ({"buckets": [{"name": "logs", "withLock": True}]}, "withLock"),
    ({"users": [{"accessKey": "app", "secretKey": 12345678}]}, "in quotes"),
    ({"users": [{"accessKey": "app", "existingSecret": "app"}]}, "existingSecretKey"),
]


@pytest.fixture(scope="module")
def helm(tmp_path_factory):
    """Runs Helm with given values; what came of it."""
    places = (shutil.which("helm"), ROOT / "target/ci-helm/bin/helm")
    program = next((place for place in places if place and Path(place).exists()), None)
    if not program:
        pytest.skip("Helm is not installed")
    home = tmp_path_factory.mktemp("helm")
    env = os.environ | {f"HELM_{kind}_HOME": str(home) for kind in ("CACHE", "CONFIG", "DATA")}

    def call(*words, values, check=True, chart=CHART):
        given = home / "values.json"
        given.write_text(json.dumps({"existingSecret": "keys"} | values))
        return run(program, *words, chart, "--values", given, env=env, check=check)

    return call


def find_fault(part):
    """What Kubernetes would refuse in a manifest, if anything."""
    for version in (OLDEST, NEWEST):
        try:
            kubernetes_validate.validate(part, version, strict=True)
        except kubernetes_validate.ValidationError as error:
            return f"Kubernetes {version}, {part['kind']}, {list(error.path)}: {error.message}"
    return None


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [({}, {}, None), ({"parity": 2}, {}, "2"), ({}, {"parity": 8}, "default,8"), ({"parity": 2}, {"parity": 4}, "2,4")],
)
def test_all_nodes_get_the_parity_of_each_pool(helm, first, second, expected):
    values = first | {"pools": [{"name": "b", "nodes": 4} | second]}
    parts = filter(None, yaml.safe_load_all(helm("template", "store", values=values).stdout))
    pods = [part["spec"]["template"]["spec"] for part in parts if part["kind"] == "StatefulSet"]
    settings = [{it["name"]: it.get("value") for it in pod["containers"][0]["env"] or []} for pod in pods]
    assert [it.get("HOLDFAST_PARITY") for it in settings] == [expected] * 2


@pytest.mark.parametrize("values", [PLAIN, FULL], ids=["plain", "full"])
def test_kubernetes_takes_the_chart(helm, values):
    """Goal: no field is misspelt, misplaced or of another type, and names lead somewhere. Method: Kubernetes' own
    schemas, which know every field; then who is named is looked up."""
    helm("lint", "--strict", values=values)
    rendered = helm("template", "store", values=values).stdout
    parts = {(part["kind"], part["metadata"]["name"]): part for part in yaml.safe_load_all(rendered) if part}
    # The schema of a monitor comes with its operator.
    monitor = parts.pop(("ServiceMonitor", "store"), None)
    parts.pop(("ServiceMonitor", "store-gateway"), None)
    parts.pop(("PrometheusRule", "store"), None)
    assert [fault for part in parts.values() if (fault := find_fault(part))] == []

    nodes = parts["StatefulSet", "store"]["spec"]
    [container] = nodes["template"]["spec"]["containers"]
    labels = nodes["template"]["metadata"]["labels"].items()
    wanted = {"replicas": values.get("nodes", 4), "serviceName": "store-nodes"}
    assert nodes | wanted == nodes
    claims = {claim["metadata"]["name"] for claim in nodes["volumeClaimTemplates"]}
    lent = {volume["name"] for volume in nodes["template"]["spec"].get("volumes", [])}
    assert {mount["name"] for mount in container["volumeMounts"]} == claims | lent
    assert len(claims) == values.get("drives", {}).get("count", 4)
    assert "--console-address=:9001" in container["args"]
    for name in ("store", "store-nodes", "store-console"):
        service = parts["Service", name]["spec"]
        assert service["selector"].items() <= labels
        assert service["ports"][0].get("targetPort", 9000) in [port[key] for port in container["ports"] for key in port]
    assert container["envFrom"] == [{"secretRef": {"name": "keys"}}]
    if monitor:
        asked = parts["Service", "store-nodes"]
        assert monitor["spec"]["selector"]["matchLabels"].items() <= asked["metadata"]["labels"].items()
        assert monitor["spec"]["endpoints"][0]["port"] == asked["spec"]["ports"][0]["name"]


@pytest.mark.parametrize(("values", "word"), SLIPS, ids=[word for _, word in SLIPS])
def test_slips_in_values_are_named(helm, values, word):
    refused = helm("template", "store", values=values, check=False)
    assert refused.returncode != 0 and word in refused.stderr, refused


def render(helm, values):
    """The manifests by kind and name."""
    parts = yaml.safe_load_all(helm("template", "store", values=values).stdout)
    return {(part["kind"], part["metadata"]["name"]): part for part in parts if part}


def render_pod(helm, values):
    return render(helm, values)["StatefulSet", "store"]["spec"]["template"]["spec"]


def test_manifests_name_their_namespace_and_the_type_of_claims(helm):
    text = helm("template", "store", "--namespace", "123", values=FULL).stdout
    parts = [part for part in yaml.safe_load_all(text) if part]
    assert {part["metadata"].get("namespace") for part in parts} == {"123"}
    [pool] = [part["spec"] for part in parts if part["kind"] == "StatefulSet"]
    types = {(claim["apiVersion"], claim["kind"]) for claim in pool["volumeClaimTemplates"]}
    assert types == {("v1", "PersistentVolumeClaim")}


def test_env_values_reach_the_container_as_typed(helm):
    """YAML reads `off` as false, Helm reads numbers as floats, and Kubernetes turns $$ into $."""
    cases = {
        "HOLDFAST_MEMORY": (2147483648, "2147483648"),
        "HOLDFAST_PUBLIC_ACCESS": (False, "off"),
        "OTEL_SDK_DISABLED": (True, "true"),
        "OTEL_TRACES_SAMPLER_ARG": (0.01, "0.01"),
        "DOLLARS": ("a$$b$(HOME)", "a$$$$b$$(HOME)"),
        "NO": ('a$b "c": #d\n', 'a$b "c": #d\n'),
    }
    [container] = render_pod(helm, {"env": {name: typed for name, (typed, _) in cases.items()}})["containers"]
    rendered = {variable["name"]: variable["value"] for variable in container["env"]}
    del rendered["HOLDFAST_PROVISION_FILE"]
    assert rendered == {name: expected for name, (_, expected) in cases.items()}


def test_encryption_settings_reach_the_container(helm):
    [container] = render_pod(helm, {"encryption": {"mode": "kms", "existingSecret": "keys"}})["containers"]
    assert {"name": "HOLDFAST_ENCRYPTION", "value": "kms"} in container["env"]
    assert container["envFrom"][-1] == {"secretRef": {"name": "keys"}}


def test_openshift_can_assign_the_ids(helm):
    ids = dict.fromkeys(["runAsUser", "runAsGroup", "fsGroup"])
    assert render_pod(helm, {})["securityContext"].keys() >= ids.keys()
    context = render_pod(helm, {"podSecurityContext": ids})["securityContext"]
    assert context["runAsNonRoot"] and not context.keys() & ids.keys()


def test_labels_and_annotations_are_added_but_selectors_stay(helm):
    parts = render(helm, FULL)
    pod = parts["StatefulSet", "store"]["spec"]["template"]
    for part in [*parts.values(), pod]:
        assert part["metadata"]["labels"]["team"] == "storage"
        assert part["metadata"]["labels"]["app.kubernetes.io/name"] == "holdfast"
        assert part["metadata"]["annotations"]["owner"] == "1"
    assert (pod["metadata"]["labels"]["tier"], pod["metadata"]["annotations"]["mesh"]) == ("data", "off")
    for kind, values in [("Service", FULL["service"]), ("Ingress", FULL["ingress"])]:
        assert values["annotations"].items() <= parts[kind, "store"]["metadata"]["annotations"].items()
    rules = parts["Ingress", "store"]["spec"]["rules"]
    assert [rule["host"] for rule in rules] == FULL["ingress"]["hosts"]


def test_pods_are_spread_over_zones(helm):
    def spread(values):
        constraints = render_pod(helm, values).get("topologySpreadConstraints", [])
        assert all(it["labelSelector"]["matchLabels"]["app.kubernetes.io/instance"] == "store" for it in constraints)
        return [(it["topologyKey"], it["maxSkew"], it["whenUnsatisfiable"]) for it in constraints]

    zone = "topology.kubernetes.io/zone"
    assert spread({}) == [(zone, 1, "ScheduleAnyway")]
    assert spread({"zoneSpread": "none"}) == []
    assert spread(FULL) == [("rack", 1, "DoNotSchedule"), (zone, 1, "DoNotSchedule")]
    own = {"topologyKey": zone, "maxSkew": 2, "whenUnsatisfiable": "ScheduleAnyway"}
    assert spread({"topologySpreadConstraints": [own]}) == [(zone, 2, "ScheduleAnyway")]


def test_the_alert_rules_match_the_scraped_job(helm):
    parts = render(helm, FULL)
    [relabeling] = parts["ServiceMonitor", "store"]["spec"]["endpoints"][0]["relabelings"]
    patterns = set(re.findall(r'job=~"(.*?)"', RULES))
    assert relabeling["targetLabel"] == "job" and patterns
    assert all(re.fullmatch(pattern, relabeling["replacement"]) for pattern in patterns)
    assert parts["PrometheusRule", "store"]["spec"] == yaml.safe_load(RULES)


@pytest.mark.skipif(not shutil.which("curl"), reason="needs curl")
def test_a_pod_waits_until_it_may_stop(helm):
    """The hook's own command, against a server that refuses twice. Its pauses are left out."""
    pod = render_pod(helm, {})
    [container] = pod["containers"]
    assert container["readinessProbe"]["httpGet"]["path"] == "/_health/serving"
    *shell, script = container["lifecycle"]["preStop"]["exec"]["command"]
    assert pod["terminationGracePeriodSeconds"] >= int(re.search(r"SECONDS < (\d+)", script)[1]) + 30
    paths = []

    class Node(BaseHTTPRequestHandler):
        def do_GET(self):
            paths.append(self.path)
            self.send_response(412 if len(paths) < 3 else 200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Node) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        script = "sleep() { :; }\n" + script.replace(":9000", f":{server.server_port}")
        run(*shell, script)
        server.shutdown()
    assert paths == ["/_health/may-stop"] * 3


def test_each_pool_is_a_stateful_set_and_all_nodes_list_all_pools(helm):
    def stateful_sets(values):
        parts = yaml.safe_load_all(helm("template", "store", values=values).stdout)
        found = {part["metadata"]["name"]: part for part in parts if part and part["kind"] == "StatefulSet"}
        assert [fault for part in found.values() if (fault := find_fault(part))] == []
        return {name: part["spec"] for name, part in found.items()}

    def volumes(spec):
        return [arg for arg in spec["template"]["spec"]["containers"][0]["args"] if "://" in arg]

    second = {"name": "b", "nodes": 8, "drives": {"count": 2}, "nodeSelector": {"rack": "2"}}
    alone = stateful_sets({"nodeSelector": {"old": "yes"}})["store"]
    grown = stateful_sets({"nodeSelector": {"old": "yes"}, "pools": [second]})
    first, added = grown["store"], grown["store-b"]
    for immutable in ("selector", "serviceName", "volumeClaimTemplates"):
        assert first[immutable] == alone[immutable]
    argument = "http://store-b-{0...7}.store-nodes.default.svc.cluster.local:9000/mnt/holdfast{1...2}"
    assert volumes(first) == volumes(added) == [*volumes(alone), argument]
    assert (added["replicas"], added["template"]["spec"]["nodeSelector"]) == (8, {"rack": "2"})
    assert [claim["spec"]["resources"]["requests"]["storage"] for claim in added["volumeClaimTemplates"]] == ["1Ti"] * 2
    selector = added["selector"]["matchLabels"].items()
    assert selector <= added["template"]["metadata"]["labels"].items()
    assert not selector <= first["template"]["metadata"]["labels"].items()
    retired = stateful_sets({"nodes": 0, "pools": [second]})
    assert {name: volumes(spec) for name, spec in retired.items()} == {"store-b": [argument]}


def start_with_values(helm, node, folder, values):
    """Restarts the node with the provisioning file and the variables that its pod would have."""
    parts = render(helm, values)
    pod = parts["StatefulSet", "store"]["spec"]["template"]
    own = parts.get(("Secret", "store-provision"), {"data": {}})
    secrets = {
        "store-provision": {key: b64decode(text) for key, text in own["data"].items()},
        "store-app": {"password": b"from-a-secret\n"},
    }
    [container] = pod["spec"]["containers"]
    shutil.rmtree(folder / "etc", ignore_errors=True)
    for volume in pod["spec"].get("volumes", []):
        [mount] = [mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == volume["name"]]
        for source in volume["projected"]["sources"]:
            data = secrets[source["secret"]["name"]]
            for item in source["secret"].get("items", [{"key": key, "path": key} for key in data]):
                path = Path(f"{folder}{mount}", item["path"])
                assert not path.exists(), "Kubernetes refuses duplicate paths"
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(data[item["key"]])
    node.restart(**{variable["name"]: f"{folder}{variable['value']}" for variable in container["env"] or []})
    return pod


def test_values_that_drop_every_user_withdraw_their_access_until_a_rollback(helm, start, folder):
    node = SingleNode(start, folder)
    pods = []
    for values, error, status in [(MINIO_VALUES, None, 200), (PLAIN, "InvalidAccessKeyId", 403)] * 2:
        pods.append(start_with_values(helm, node, folder, values))
        assert [node.put(key, "from-a-secret", "locked") for key in ("app", "app-key")] == [error] * 2
        assert node.anonymous("GET", "site") == status
    assert pods[0] != pods[1], "new values restart the pods"
    assert node.buckets() == ["locked", "site"]


def test_a_provisioning_file_from_env_is_the_only_one(helm):
    own = {"name": "HOLDFAST_PROVISION_FILE", "value": "/own.yaml"}
    for values in ({"env": {own["name"]: own["value"]}}, {"extraEnv": [own]}):
        assert render_pod(helm, values)["containers"][0]["env"] == [own]


def test_a_node_starts_with_the_buckets_and_users_of_minio_values(helm, start, folder):
    node = SingleNode(start, folder)
    pod = start_with_values(helm, node, folder, MINIO_VALUES)

    assert node.s3.get_object_lock_configuration(Bucket="locked")["ObjectLockConfiguration"]
    assert "Status" not in node.s3.get_bucket_versioning(Bucket="site")
    assert (node.anonymous("GET", "site"), node.anonymous("GET", "locked")) == (200, 403)
    assert node.put("console", "<0&1>\"'{{é}}", "site") is None
    for key in ("app", "app-key"):
        assert [node.put(key, "from-a-secret", bucket) for bucket in ("locked", "site")] == [None, "AccessDenied"]
    changed = render(helm, MINIO_VALUES | {"buckets": None})["StatefulSet", "store"]["spec"]["template"]
    assert changed["metadata"]["annotations"] != pod["metadata"]["annotations"], "new values restart the pods"


@pytest.mark.long("CI starts a node with the chart's buckets and users")
def test_a_node_starts_with_the_tiers_of_the_values_and_keeps_later_edits(helm, start, folder, pair):
    remote = pair.destination
    user = {"accessKey": "hot", "secretKey": "from-a-secret", "policy": "readwrite"}
    (folder / "remote.json").write_text(json.dumps({"users": [user], "buckets": [{"name": "warm"}]}))
    remote.adminctl("apply", folder / "remote.json")
    tier = {"name": "WARM", "url": f"{remote.endpoints[0]}/warm", "accessKey": "hot", "keepDays": 14} | APP_SECRET
    values = {"tiers": [tier], "buckets": [{"name": "data", "lifecycle": transitions("WARM")}]}
    node = SingleNode(start, folder)

    def keep_days_after_start(values):
        start_with_values(helm, node, folder, values)
        [view] = json.loads(node.adminctl("--json", "tier", "list").stdout)
        return view["settings"]["keep_days"]

    assert keep_days_after_start(values) == 14
    assert node.s3.get_bucket_lifecycle_configuration(Bucket="data")["Rules"] == transitions("WARM")["Rules"]
    node.adminctl("tier", "edit", "WARM", "--keep-days", 20)
    assert keep_days_after_start(values | {"buckets": [{"name": "other"}]}) == 20
    assert keep_days_after_start(values | {"tiers": [tier | {"keepDays": 30}]}) == 30


def test_two_aliases_in_a_parent_chart_share_no_names_or_pods(helm, folder):
    shutil.copytree(CHART, folder / "charts/holdfast")
    values = {
        "hot": FULL | {"enabled": True, "nameOverride": "hot"},
        "cold": FULL | {"enabled": True, "fullnameOverride": "archive"},
        "unused": {"enabled": False},
    }
    dependency = {"name": "holdfast", "version": "*"}
    aliases = [dependency | {"alias": it, "condition": f"{it}.enabled"} for it in values]
    parent = {"apiVersion": "v2", "name": "app", "version": "1.0.0", "dependencies": aliases}
    (folder / "Chart.yaml").write_text(json.dumps(parent))
    text = helm("template", "shop", values=values, chart=folder).stdout
    assert not re.search(r"shop-(nodes|console|provision|gateway|0)|name: shop$", text, re.MULTILINE)
    parts = [part for part in yaml.safe_load_all(text) if part]
    pods = {
        part["metadata"]["name"]: part["spec"]["template"]["metadata"]["labels"].items()
        for part in parts
        if part["kind"] in ("StatefulSet", "DaemonSet")
    }
    assert pods.keys() == {"shop-hot", "shop-hot-gateway", "archive", "archive-gateway"}
    for service in (part for part in parts if part["kind"] == "Service"):
        selected = [name for name in pods if service["spec"]["selector"].items() <= pods[name]]
        assert selected == [re.sub("-(nodes|console)$", "", service["metadata"]["name"])]


def test_pod_values_reach_nodes_and_gateways(helm):
    parts = render(helm, FULL)
    node = parts["StatefulSet", "store"]["spec"]["template"]["spec"]
    gateway = parts["DaemonSet", "store-gateway"]["spec"]["template"]["spec"]
    for pod, requests in [(node, "100"), (gateway, "7")]:
        [container] = pod["containers"]
        env = {variable["name"]: variable.get("value") for variable in container["env"]}
        assert container["image"] == f"registry:5000/holdfast:9@{DIGEST}"
        assert FULL["extraVolumes"][0] in pod["volumes"]
        assert FULL["extraVolumeMounts"][0] in container["volumeMounts"]
        assert env["HOLDFAST_REQUESTS"] == requests
        assert env["HOLDFAST_OPENID_SUBJECT_POLICIES_KUBERNETES"].split() == [
            "system:serviceaccount:ml:trainer=readwrite,diagnostics",
            "system:serviceaccount:web:*=readonly",
        ]
    terms = [term["podAffinityTerm"] for term in node["affinity"]["podAntiAffinity"][PREFERRED]]
    assert [term["topologyKey"] for term in terms] == ["rack", "kubernetes.io/hostname"]


@pytest.mark.parametrize(
    ("values", "scheme", "secret", "keys"),
    [
        ({}, "HTTPS", "certificate", ["tls.crt", "tls.key", "ca.crt"]),
        ({"plainHttp": True}, "HTTP", "certificate", ["ca.crt"]),
        ({"plainHttp": True, "caSecret": "ca"}, "HTTP", "ca", ["ca.crt"]),
    ],
)
def test_gateways_with_plain_http_get_no_private_key(helm, values, scheme, secret, keys):
    parts = render(helm, FULL | {"gateway": FULL["gateway"] | values})
    pod = parts["DaemonSet", "store-gateway"]["spec"]["template"]["spec"]
    [container] = pod["containers"]
    [certs] = [volume["secret"] for volume in pod["volumes"] if volume["name"] == "certs"]
    assert (certs["secretName"], [item["key"] for item in certs["items"]]) == (secret, keys)
    assert {container[f"{probe}Probe"]["httpGet"]["scheme"] for probe in ("startup", "liveness", "readiness")} == {
        scheme
    }
    assert ({"name": "HOLDFAST_ALLOW_PLAIN_HTTP", "value": "on"} in container["env"]) == (scheme == "HTTP")
    assert container["args"][-1].startswith("https://")
    assert parts["StatefulSet", "store"] == render(helm, FULL)["StatefulSet", "store"]


@pytest.mark.parametrize("plain", [False, True])
def test_gateways_are_scraped_but_not_as_nodes(helm, plain):
    parts = render(helm, FULL | {"gateway": FULL["gateway"] | {"plainHttp": plain}})
    monitor = parts["ServiceMonitor", "store-gateway"]["spec"]
    wanted = monitor["selector"]["matchLabels"].items()
    services = [
        it for (kind, _), it in parts.items() if kind == "Service" and wanted <= it["metadata"]["labels"].items()
    ]
    assert services == [parts["Service", "store-gateway"]]
    [endpoint] = monitor["endpoints"]
    assert endpoint["port"] == services[0]["spec"]["ports"][0]["name"]
    assert (endpoint["scheme"], "tlsConfig" in endpoint) == (("http", False) if plain else ("https", True))
    assert endpoint["authorization"]["credentials"]["name"] == "token"
    job = endpoint["relabelings"][0]["replacement"]
    assert not any(re.fullmatch(pattern, job) for pattern in re.findall(r'job=~"(.*?)"', RULES))
    [kept] = endpoint["metricRelabelings"]
    names = ["disk_cache_healthy", "background_failing_seconds", "build_info", "set_drives"]
    assert [name for name in names if re.fullmatch(kept["regex"], f"holdfast_{name}")] == names[:2]


def test_a_machine_has_one_gateway_at_a_time_which_has_its_name(helm):
    gateways = render(helm, FULL)["DaemonSet", "store-gateway"]["spec"]
    assert gateways["updateStrategy"]["rollingUpdate"] == {"maxSurge": 0, "maxUnavailable": 2}
    name = {"name": "HOLDFAST_CACHE_NAME", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}
    assert name in gateways["template"]["spec"]["containers"][0]["env"]


CACHE_CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "3Ti"}}}


@pytest.mark.parametrize(
    ("values", "disk"),
    [
        (PLAIN, {"hostPath": "/mnt/nvme/cache"}),
        (FULL, {"hostPath": "/mnt/nvme/cache"}),
        (PLAIN, {"volume": {"emptyDir": {}}}),
        (FULL, {"volume": {"ephemeral": {"volumeClaimTemplate": {"spec": CACHE_CLAIM}}}}),
    ],
    ids=["plain", "full", "emptyDir", "ephemeral"],
)
def test_gateways_can_cache_on_a_local_disk(helm, values, disk):
    cache = disk | {"size": "2Ti"}
    gateways = render(helm, values | {"gateway": FULL["gateway"] | {"cache": cache}})["DaemonSet", "store-gateway"]
    assert find_fault(gateways) is None
    pod = gateways["spec"]["template"]["spec"]
    [container] = pod["containers"]
    env = {variable["name"]: variable.get("value") for variable in container["env"]}
    [mount] = [mount for mount in container["volumeMounts"] if mount["mountPath"] == env["HOLDFAST_CACHE_DIR"]]
    [volume] = [volume for volume in pod["volumes"] if volume["name"] == mount["name"]]
    source = disk.get("volume") or {"hostPath": {"path": disk["hostPath"], "type": "DirectoryOrCreate"}}
    assert volume == {"name": mount["name"], **source}
    assert env["HOLDFAST_CACHE_SIZE"] == "2Ti"


@pytest.mark.parametrize(
    ("values", "own", "secrets"),
    [
        (PLAIN, {}, []),
        (FULL, {"plainHttp": True, "caSecret": "ca", "disk": {"hostPath": "/mnt/nvme", "size": "2Ti"}}, ["ca"]),
    ],
    ids=["plain", "full"],
)
def test_caches_get_no_secret_of_the_nodes(helm, values, own, secrets):
    parts = render(helm, values | {"cache": CACHE | own})
    caches, service = parts["DaemonSet", "store-cache"], parts["Service", "store-cache"]
    assert (find_fault(caches), find_fault(service)) == (None, None)
    template = caches["spec"]["template"]
    assert service["spec"]["selector"].items() <= template["metadata"]["labels"].items()
    assert not parts["Service", "store"]["spec"]["selector"].items() <= template["metadata"]["labels"].items()
    assert (("ServiceMonitor", "store-cache") in parts) == (values is FULL)
    text = json.dumps(template["spec"])
    assert re.findall(r'"secretName": "(\w+)"', text) == secrets
    assert not re.search("secretRef|secretKeyRef|projected", text)
    assert template["spec"]["serviceAccountName"] == "store-cache"
    assert find_fault(parts["ServiceAccount", "store-cache"]) is None
    [container] = template["spec"]["containers"]
    assert container["args"][:3] == ["cache", "--address=:9000", "--upstream"]
    assert ({"name": "HOLDFAST_CACHE_SIZE", "value": "2Ti"} in (container["env"] or [])) == ("disk" in own)


def test_caches_get_their_own_key_and_their_machines_name_and_are_updated_in_place(helm):
    caches = render(helm, PLAIN | {"cache": CACHE | {"keySecret": "cache-key"}})["DaemonSet", "store-cache"]
    assert find_fault(caches) is None
    assert caches["spec"]["updateStrategy"] == {"rollingUpdate": {"maxUnavailable": 2}}
    [container] = caches["spec"]["template"]["spec"]["containers"]
    assert {variable["name"]: variable["valueFrom"] for variable in container["env"]} == {
        "HOLDFAST_CACHE_NAME": {"fieldRef": {"fieldPath": "spec.nodeName"}},
        "HOLDFAST_CACHE_ACCESS_KEY": {"secretKeyRef": {"name": "cache-key", "key": "accessKey"}},
        "HOLDFAST_CACHE_SECRET_KEY": {"secretKeyRef": {"name": "cache-key", "key": "secretKey"}},
    }


@pytest.mark.parametrize("own", [{}, {"port": 7000, "upload": "500MiB"}])
def test_caches_share_at_their_pods_address_and_only_with_each_other(helm, own):
    port = own.get("port", 9002)
    cache = PEERS | {"peers": PEERS["peers"] | own}
    parts = render(helm, PLAIN | {"cache": cache, "networkPolicy": {"enabled": True}})
    caches, policy = parts["DaemonSet", "store-cache"], parts["NetworkPolicy", "store"]
    assert (find_fault(caches), find_fault(policy)) == (None, None)
    [container] = caches["spec"]["template"]["spec"]["containers"]
    env = {variable["name"]: variable.get("value") or variable["valueFrom"] for variable in container["env"]}
    assert env["POD_IP"] == {"fieldRef": {"fieldPath": "status.podIP"}}
    assert env["HOLDFAST_CACHE_PEER_ADDRESS"] == f"[$(POD_IP)]:{port}"
    # Kubernetes expands only the variables that come earlier.
    assert [*env].index("POD_IP") < [*env].index("HOLDFAST_CACHE_PEER_ADDRESS")
    assert env.get("HOLDFAST_CACHE_PEER_UPLOAD") == own.get("upload")
    assert {"name": "peers", "containerPort": port} in container["ports"]
    [admitted] = [rule["from"] for rule in policy["spec"]["ingress"] if rule["ports"] == [{"port": port}]]
    assert admitted == [{"podSelector": caches["spec"]["selector"]}]


@pytest.mark.parametrize("own", [{}, {"driverName": "models.example", "kubeletDir": "/var/lib/k0s/kubelet"}])
def test_only_the_csi_plugin_is_privileged_and_sees_the_kubelet(helm, own):
    name = own.get("driverName", "holdfast")
    kubelet = own.get("kubeletDir", "/var/lib/kubelet")
    parts = render(helm, PLAIN | {"cache": CSI | {"csi": CSI["csi"] | own}})
    driver, caches = parts["CSIDriver", name], parts["DaemonSet", "store-cache"]
    assert (find_fault(driver), find_fault(caches)) == (None, None)
    assert "namespace" not in driver["metadata"]
    assert driver["spec"] == {"attachRequired": False, "volumeLifecycleModes": ["Ephemeral"], "fsGroupPolicy": "None"}
    pod = caches["spec"]["template"]["spec"]
    cache, plugin = pod["containers"]
    without = render(helm, PLAIN | {"cache": CSI | {"csi": {"enabled": False}}})
    assert [cache] == without["DaemonSet", "store-cache"]["spec"]["template"]["spec"]["containers"]
    assert ("CSIDriver", "holdfast") not in without
    assert plugin["securityContext"]["privileged"]
    assert {f"--kubelet-dir={kubelet}", f"--driver-name={name}", "--cache-dir=/var/cache/holdfast"} < {*plugin["args"]}
    hosts = {volume["name"]: volume["hostPath"]["path"] for volume in pod["volumes"]}
    assert [(hosts[it["name"]], it["mountPath"], it.get("mountPropagation")) for it in plugin["volumeMounts"]] == [
        ("/mnt/nvme", "/var/cache/holdfast", None),
        (f"{kubelet}/pods", f"{kubelet}/pods", "Bidirectional"),
        (f"{kubelet}/plugins_registry", f"{kubelet}/plugins_registry", None),
    ]


def test_the_daemonsets_take_the_operators_limit_and_account(helm):
    cache = CACHE | {"maxUnavailable": "25%", "serviceAccountName": "own"}
    parts = render(helm, PLAIN | {"cache": cache, "gateway": FULL["gateway"] | {"maxUnavailable": 5}})
    specs = [parts["DaemonSet", f"store-{name}"]["spec"] for name in ("cache", "gateway")]
    assert [spec["updateStrategy"]["rollingUpdate"]["maxUnavailable"] for spec in specs] == ["25%", 5]
    assert specs[0]["template"]["spec"]["serviceAccountName"] == "own"
    assert ("ServiceAccount", "store-cache") not in parts


def test_exposed_services_keep_the_clients_address(helm):
    def policies(values):
        parts = render(helm, values)
        return [parts["Service", name]["spec"].get("externalTrafficPolicy") for name in ("store", "store-console")]

    assert policies(PLAIN) == [None, None]
    assert policies(FULL) == ["Local", "Local"]
    assert policies(FULL | {"service": FULL["service"] | {"externalTrafficPolicy": "Cluster"}}) == ["Cluster"] * 2


def test_s3_and_the_console_are_exposed_separately(helm):
    parts = render(helm, FULL)
    for name, number in [("store", 30900), ("store-console", 30901)]:
        [port] = parts["Service", name]["spec"]["ports"]
        [path] = parts["Ingress", name]["spec"]["rules"][0]["http"]["paths"]
        assert port["nodePort"] == number
        assert path["backend"]["service"] == {"name": name, "port": {"name": port["name"]}}
    assert parts["Service", "store-gateway"]["spec"]["internalTrafficPolicy"] == "Local"
    policy = parts["NetworkPolicy", "store"]["spec"]
    own = policy["podSelector"]
    assert own["matchExpressions"][0]["values"] == ["holdfast", "holdfast-gateway", "holdfast-cache"]
    assert {rule["ports"][0]["port"]: rule["from"] for rule in policy["ingress"]} == {
        9000: [{"podSelector": own}, *FULL["networkPolicy"]["from"]],
        9001: [{"podSelector": {}}],
    }
