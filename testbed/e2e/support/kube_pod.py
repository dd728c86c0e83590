"""Imitates the kubelet and the container runtime for a pod with one container.

The pod gets its own namespaces, address, user, volumes and read-only root, its readiness probe and
its preStop hook. Its image is this machine's /usr and Python, plus the programs in images/TAG."""

import os
import shlex
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from threading import Event
from typing import Any

import urllib3
from harness import run

from support.kube_api import HOST, Api, Resource

PYTHON = (sys.base_prefix, sys.prefix)
SYSTEM = ("/usr", "/bin", "/lib", "/lib64", "/dev/null", "/dev/urandom", *PYTHON)
PROBE_FAILURES = 3


class Pod:
    def __init__(self, api: Api, cluster: Path, pod: Resource, number: int) -> None:
        self.api = api
        self.name = pod["metadata"]["name"]
        self.namespace = pod["metadata"]["namespace"]
        self.uid = pod["metadata"]["uid"]
        self.spec = pod["spec"]
        [self.container] = self.spec["containers"]
        self.security = self.spec["securityContext"] | self.container["securityContext"]
        self.image = cluster / "images" / self.container["image"].split(":")[-1]
        self.base = f"/api/v1/namespaces/{self.namespace}"
        self.network = f"pod{number}"
        self.address = f"10.99.{1 + number // 250}.{1 + number % 250}"
        self.dir = cluster / "pods" / self.uid
        self.dir.mkdir(parents=True)
        self.log = (cluster / f"{self.namespace}.{self.name}.log").open("a", buffering=1)
        self.deleted = Event()
        self.grace_seconds = 0
        self.reported: tuple[str, bool] | None = None

    def run(self) -> None:
        """Returns when the pod is deleted."""
        name = self.network
        steps = [
            f"ip netns add {name}",
            f"ip link add {name} type veth peer eth0 netns {name}",
            f"ip link set {name} master pods up",
            f"ip -n {name} addr add {self.address}/16 dev eth0",
            f"ip -n {name} link set lo up",
            f"ip -n {name} link set eth0 up",
        ]
        run("sh", "-ec", "\n".join(steps))
        while not self.deleted.is_set():
            try:
                process = self.start()
            except LookupError as error:
                print("kubelet: cannot start:", error, file=self.log)
            else:
                self.supervise(process)
                if self.spec["restartPolicy"] == "Never":
                    self.report("Failed" if process.returncode else "Succeeded", False)
                    self.deleted.wait()
            self.deleted.wait(5)
        run("ip", "netns", "delete", name)
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        with suppress(LookupError):
            self.api.call("DELETE", f"{self.base}/pods/{self.name}", options)

    def start(self) -> subprocess.Popen[bytes]:
        root = self.dir / "root"
        (root / "etc").mkdir(parents=True, exist_ok=True)
        domain = f"{self.namespace}.svc.cluster.local"
        names = f"{self.name}.{self.spec.get('subdomain', 'pod')}.{domain} {self.name}"
        (root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{self.address} {names}\n")
        (root / "etc/nsswitch.conf").write_text("hosts: files dns\n")
        search = f"search {domain} svc.cluster.local cluster.local"
        (root / "etc/resolv.conf").write_text(f"{search}\nnameserver {HOST}\noptions ndots:5\n")
        mounts = [(Path(path), path, "ro") for path in SYSTEM if Path(path).exists()]
        mounts += [(self.image, "/image", "ro"), (Path("/proc"), "/proc", "rw")]
        for mount in self.container.get("volumeMounts", []):
            mode = "ro" if mount.get("readOnly") else "rw"
            mounts.append((self.prepare_volume(mount["name"]), mount["mountPath"], mode))
        steps = [f"hostname {self.name}", f"mount --bind -o ro {root} {root}"]
        for source, path, mode in mounts:
            target = Path(f"{root}{path}")
            (target if source.is_dir() else target.parent).mkdir(parents=True, exist_ok=True)
            target.touch()
            steps.append(f"mount --bind -o {mode} {source} {target}")
        groups = [self.security["fsGroup"], *self.security.get("supplementalGroups", [])]
        command = ["chroot", "--userspec={runAsUser}:{runAsGroup}".format(**self.security)]
        command += ["--groups=" + ",".join(map(str, groups)), str(root), "/usr/bin/env", "-i"]
        command += [f"{name}={value}" for name, value in self.environment().items()]
        command += self.container.get("command", ["holdfastd"]) + self.container.get("args", [])
        script = "\n".join([*steps, f"exec {shlex.join(command)}"])
        return self.spawn("unshare", "-mupf", "--mount-proc", "sh", "-ec", script)

    def spawn(self, *command: str) -> subprocess.Popen[bytes]:
        command = ("nsenter", f"--net=/run/netns/{self.network}", *command)
        return subprocess.Popen(command, stdout=self.log, stderr=self.log, process_group=0)

    def environment(self) -> dict[str, str]:
        env = {"PATH": "/image:/usr/bin:/bin", "HOSTNAME": self.name}
        env |= {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": "443"}
        for source in self.container.get("envFrom", []):
            env |= self.api.data(self.namespace, "secret", source["secretRef"]["name"])
        return env | {item["name"]: self.value_of(item) for item in self.container.get("env", [])}

    def value_of(self, variable: dict[str, Any]) -> str:
        is_node_name = variable.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath") == "spec.nodeName"
        return str(self.spec["nodeName"] if is_node_name else variable["value"])

    def prepare_volume(self, name: str) -> Path:
        [volume] = [volume for volume in self.spec["volumes"] if volume["name"] == name]
        if use := volume.get("persistentVolumeClaim"):
            claim = self.api.call("GET", f"{self.base}/persistentvolumeclaims/{use['claimName']}")
            bound = self.api.call("GET", f"/api/v1/persistentvolumes/{claim['spec']['volumeName']}")
            path = Path(bound["spec"]["hostPath"]["path"])
        else:
            kind = "empty-dir" if "emptyDir" in volume else "projected"
            path = self.dir / f"volumes/kubernetes.io~{kind}" / name
            path.mkdir(parents=True, exist_ok=True)
        if not (use and use.get("readOnly")):
            os.chown(path, -1, self.security["fsGroup"])
            path.chmod(0o2775)
        for source in volume.get("projected", {}).get("sources", []):
            for file, text in self.project(source).items():
                (path / file).write_text(text)
        return path

    def project(self, source: Resource) -> dict[str, str]:
        """The files of one source of a projected volume."""
        [(kind, spec)] = source.items()
        if kind == "serviceAccountToken":
            request = {"spec": {"audiences": [spec["audience"]] if "audience" in spec else []}}
            path = f"{self.base}/serviceaccounts/{self.spec['serviceAccountName']}/token"
            return {spec["path"]: self.api.call("POST", path, request)["status"]["token"]}
        data = self.api.data(self.namespace, kind, spec["name"])
        return {item["path"]: data[item["key"]] for item in spec.get("items", [])} or data

    def supervise(self, process: subprocess.Popen[bytes]) -> None:
        failures = PROBE_FAILURES
        while process.poll() is None:
            failures = 0 if self.probe() else failures + 1
            is_ready = failures < PROBE_FAILURES
            self.report("Running", is_ready)
            if self.deleted.wait(5 if is_ready else 1):
                self.stop(process)
        print("kubelet: exit code", process.returncode, file=self.log)
        self.report("Running", False)

    def probe(self) -> bool:
        if not (probe := self.container.get("readinessProbe")):
            return False
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        url = f"http://{self.address}:{ports[probe['httpGet']['port']]}{probe['httpGet']['path']}"
        try:
            return urllib3.request("GET", url, timeout=probe["timeoutSeconds"]).status == 200
        except urllib3.exceptions.HTTPError:
            return False

    def stop(self, process: subprocess.Popen[bytes]) -> None:
        began = time.monotonic()

        def wait_or_kill(child: subprocess.Popen[bytes]) -> None:
            while child.poll() is None:
                if time.monotonic() > began + self.grace_seconds:
                    os.killpg(child.pid, signal.SIGKILL)
                time.sleep(0.1)

        if hooks := self.container.get("lifecycle"):
            wait_or_kill(self.spawn(*hooks["preStop"]["exec"]["command"]))
        # `unshare` ignores this signal, and ends with its child.
        os.killpg(process.pid, signal.SIGTERM)
        wait_or_kill(process)

    def report(self, phase: str, is_ready: bool) -> None:
        if self.reported == (phase, is_ready):
            return
        self.reported = (phase, is_ready)
        now = time.strftime("%FT%TZ", time.gmtime())
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "podIP": self.address, "conditions": [ready]}
        with suppress(LookupError):
            self.api.call("PATCH", f"{self.base}/pods/{self.name}/status", {"status": status})
