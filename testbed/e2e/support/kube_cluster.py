"""A Kubernetes cluster in its own network, mount and process namespaces. It needs root.

etcd, the API server, the controllers and the scheduler are real. This file imitates cluster DNS and
a volume provisioner, and kube_pod.py imitates the kubelet."""

import ctypes
import json
import os
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

from harness import ROOT, run, until

from support.kube_api import HOST, TOKEN, Api, Resource
from support.kube_pod import Pod

TOOLS = [str(ROOT / "target" / name / "bin") for name in ("ci-kubernetes", "ci-helm")]
PATH = os.pathsep.join([*TOOLS, os.environ["PATH"]])
MACHINES = 8
NEW_CERTIFICATE = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
SETUP = f"""
mount -t tmpfs tmpfs /run
ip link set lo up
ip link add pods type bridge
ip link set pods address 02:00:00:00:00:01 up
ip addr add {HOST}/16 dev pods
{NEW_CERTIFICATE} -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign
{NEW_CERTIFICATE} -subj /CN=api -keyout api.key -out api.crt -CA ca.crt -CAkey ca.key \
    -extensions usr_cert -addext subjectAltName=IP:{HOST},DNS:kubernetes.default.svc
openssl genrsa -out accounts.key 2048
echo {TOKEN},admin,1,system:masters >tokens
"""
API_SERVER = f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {HOST}
    --secure-port 443 --tls-cert-file api.crt --tls-private-key-file api.key
    --token-auth-file tokens --authorization-mode RBAC --service-cluster-ip-range 10.98.0.0/24
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key
    --service-account-issuer https://kubernetes.default.svc.cluster.local
    --disable-admission-plugins TaintNodesByCondition"""
CLIENT_FLAGS = "--kubeconfig config --leader-elect=false --secure-port 0"
CONTROLLERS = f"""kube-controller-manager {CLIENT_FLAGS} --root-ca-file ca.crt
    --pvclaimbinder-sync-period 2s --flex-volume-plugin-dir plugins
    --controllers statefulset,daemonset,disruption,endpointslice,serviceaccount,garbagecollector
    --controllers persistentvolume-binder,pvc-protection,root-ca-cert-publisher"""


@contextmanager
def running_kubernetes(directory: Path) -> Iterator[Api]:
    """Meanwhile, this thread and all that it starts are in the cluster's network."""
    command = ["unshare", "-nmpf", "--kill-child", "--mount-proc", sys.executable, "-m", __name__]
    env = os.environ | {"PATH": PATH, "PYTHONPATH": str(ROOT / "testbed/e2e")}
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=directory, env=env, stdin=pipe, stdout=pipe) as process:
        assert process.stdout and process.stdout.readline(), "the control plane did not start"
        with (
            Path("/proc/thread-self/ns/net").open() as outside,
            Path(f"/proc/{process.pid}/ns/net").open() as inside,
        ):
            setns = ctypes.CDLL(None).setns
            assert setns(inside.fileno(), 0) == 0
            try:
                yield Api(directory)
            finally:
                assert setns(outside.fileno(), 0) == 0


def start_control_plane(directory: Path) -> Api:
    def spawn(command: str) -> None:
        with (directory / f"{command.split()[0]}.log").open("w") as log:
            subprocess.Popen(command.split(), stdout=log, stderr=log)

    run("sh", "-ec", SETUP)
    server = {"server": f"https://{HOST}", "certificate-authority": "ca.crt"}
    config = {
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
    }
    (directory / "config").write_text(json.dumps(config))
    api = Api(directory)
    spawn("etcd --data-dir etcd --unsafe-no-fsync")
    spawn(API_SERVER)
    log = directory / "kube-apiserver.log"
    until("the API server should be ready", api.is_ready, 300, lambda: log.read_text()[-2000:])
    spawn(CONTROLLERS)
    spawn(f"kube-scheduler {CLIENT_FLAGS}")
    status = {"capacity": {"cpu": "8", "memory": "64Gi", "pods": "50"}}
    for name in (f"machine{number}" for number in range(MACHINES)):
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
        api.call("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})
    return api


class Machines:
    """Gives claims their volumes, pods their processes, and endpoints their names."""

    def __init__(self, api: Api, directory: Path) -> None:
        self.api = api
        self.dir = directory
        self.addresses: dict[str, str] = {}
        self.pods: dict[str, Pod] = {}

    def follow(self) -> None:
        while True:
            self.addresses = dict(self.list_addresses())
            for claim in self.api.items("/api/v1/persistentvolumeclaims"):
                self.provision(claim)
            for pod in self.api.items("/api/v1/pods?fieldSelector=spec.nodeName!="):
                uid = pod["metadata"]["uid"]
                if uid not in self.pods:
                    self.pods[uid] = Pod(self.api, self.dir, pod, len(self.pods))
                    Thread(target=self.pods[uid].run, daemon=True).start()
                if "deletionTimestamp" in pod["metadata"]:
                    self.pods[uid].grace_seconds = pod["metadata"]["deletionGracePeriodSeconds"]
                    self.pods[uid].deleted.set()
            time.sleep(1)

    def provision(self, claim: Resource) -> None:
        """Each claim gets a tmpfs, unless it names a volume."""
        owner = {key: claim["metadata"][key] for key in ("name", "namespace", "uid")}
        path = self.dir / "disks" / owner["uid"]
        if "volumeName" in claim["spec"] or path.exists():
            return
        path.mkdir(parents=True)
        run("mount", "-t", "tmpfs", "-o", "size=4g,mode=755", "tmpfs", path)
        spec = {
            "capacity": claim["spec"]["resources"]["requests"],
            "accessModes": claim["spec"]["accessModes"],
            "hostPath": {"path": str(path)},
            "claimRef": owner,
        }
        volume = {"metadata": {"name": path.name}, "spec": spec}
        self.api.call("POST", "/api/v1/persistentvolumes", volume)

    def list_addresses(self) -> Iterator[tuple[str, str]]:
        """Cluster IPs are not routed, so a Service's name leads to one of its ready pods."""
        for part in self.api.items("/apis/discovery.k8s.io/v1/endpointslices"):
            service = part["metadata"]["labels"]["kubernetes.io/service-name"]
            name = f"{service}.{part['metadata']['namespace']}.svc.cluster.local"
            for endpoint in part["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    yield name, endpoint["addresses"][0]
                    if "hostname" in endpoint:
                        yield f"{endpoint['hostname']}.{name}", endpoint["addresses"][0]

    def serve_dns(self) -> None:
        with socket.socket(type=socket.SOCK_DGRAM) as server:
            server.bind((HOST, 53))
            while True:
                query, peer = server.recvfrom(512)
                server.sendto(self.resolve(query), peer)

    def resolve(self, query: bytes) -> bytes:
        """An A record, an empty response for other types, or NXDOMAIN (RFC 1035, section 4.1)."""
        end = 12
        labels = []
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length].decode())
            end += 1 + length
        address = self.addresses.get(".".join(labels).lower())
        record = b""
        if address and query[end + 2] == 1:
            record = struct.pack("!HHHIH", 0xC00C, 1, 1, 5, 4) + socket.inet_aton(address)
        header = struct.pack("!5H", 0x8580 if address else 0x8583, 1, bool(record), 0, 0)
        return query[:2] + header + query[12 : end + 5] + record


def main() -> None:
    """Runs until standard input is closed. All processes and mounts end with the namespaces."""
    assert os.getpid() == 1, "start this through running_kubernetes"
    machines = Machines(start_control_plane(Path.cwd()), Path.cwd())
    for loop in (machines.follow, machines.serve_dns):
        Thread(target=loop, daemon=True).start()
    print("ready", flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    main()
