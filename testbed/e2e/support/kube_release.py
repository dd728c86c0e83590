"""A Helm release named `store` in its own namespace of the tests' Kubernetes cluster."""

import json
import subprocess
from pathlib import Path
from typing import Any

import daemon_logs
from harness import BIN, ROOT, client, run, until

from support.kube_api import Api, Resource
from support.kube_cluster import PATH

CHART = ROOT / "packaging/helm/holdfast"
ROLLOUT_SECONDS = 420


class Release:
    def __init__(self, api: Api, directory: Path, namespace: str) -> None:
        self.api = api
        self.dir = directory
        self.namespace = namespace
        self.clients: dict[str, Any] = {}
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        api.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace, "labels": labels}})
        until("the namespace should get its account", lambda: self.get("serviceaccounts"))

    def run(self, command: str, **options: Any) -> subprocess.CompletedProcess[str]:
        """Runs `helm` or `kubectl`."""
        env = {"PATH": PATH, "HOME": str(self.dir), "KUBECONFIG": str(self.dir / "config")}
        return run(*command.split(), "--namespace", self.namespace, env=env, **options)

    def helm(self, command: str, values: Resource, chart: Path = CHART) -> str:
        return self.run(f"helm {command} store {chart} -f -", input=json.dumps(values)).stdout

    def refusal(self, values: Resource) -> str:
        """The error with which the chart refuses `values` before anything is applied."""
        command = f"helm upgrade --install store {CHART} -f -"
        done = self.run(command, input=json.dumps(values), check=False)
        assert done.returncode and "execution error" in done.stderr, done
        return done.stderr

    def path(self, kind: str) -> str:
        groups = {"statefulsets": "apis/apps", "endpointslices": "apis/discovery.k8s.io"}
        return f"/{groups.get(kind, 'api')}/v1/namespaces/{self.namespace}/{kind}"

    def get(self, kind: str) -> dict[str, Resource]:
        return {item["metadata"]["name"]: item for item in self.api.items(self.path(kind))}

    def create(self, kind: str, name: str, **fields: Any) -> None:
        self.api.call("POST", self.path(kind), {"metadata": {"name": name}} | fields)

    def endpoints(self, service: str = "store") -> dict[str, str]:
        """The URLs of a Service's ready pods, by name."""
        return {
            endpoint["targetRef"]["name"]: f"http://{endpoint['addresses'][0]}:9000"
            for part in self.get("endpointslices").values()
            if part["metadata"]["labels"]["kubernetes.io/service-name"] == service
            for endpoint in part["endpoints"] or []
            if endpoint["conditions"]["ready"]
        }

    def wait_for_rollout(self, pods: int) -> None:
        def is_updated(pool: Resource) -> bool:
            status = pool["status"]
            counts = {status.get("updatedReplicas"), status.get("readyReplicas")}
            is_current = status.get("observedGeneration") == pool["metadata"]["generation"]
            return bool(is_current) and counts == {pool["spec"]["replicas"]}

        def is_done() -> bool:
            pools = self.get("statefulsets").values()
            return all(map(is_updated, pools)) and len(self.endpoints()) == pods

        until(f"{pods} pods should be ready", is_done, ROLLOUT_SECONDS, self.endpoints)

    def credentials(self) -> dict[str, str]:
        pool = next(iter(self.get("statefulsets").values()))
        [source] = pool["spec"]["template"]["spec"]["containers"][0]["envFrom"]
        return self.api.data(self.namespace, "secret", source["secretRef"]["name"])

    def s3(self, service: str = "store", turn: int = 0) -> Any:
        """Root's client for one of the Service's ready pods."""
        urls = sorted(self.endpoints(service).values())
        url = urls[turn % len(urls)]
        if url not in self.clients:
            keys = self.credentials()
            login = (keys["HOLDFAST_ROOT_USER"], keys["HOLDFAST_ROOT_PASSWORD"])
            self.clients[url] = client(url, *login, proxies={})
        return self.clients[url]

    def adminctl(self, command: str) -> str:
        env = self.credentials() | {"HOLDFAST_ENDPOINT": max(self.endpoints().items())[1]}
        return run(BIN / "adminctl", *command.split(), env=env).stdout

    def log(self, pod: str) -> str:
        return (self.dir / f"{self.namespace}.{pod}.log").read_text()

    def kill_pods(self) -> None:
        """Ends pods without waiting for their hooks. Their owners must be deleted first."""
        self.api.call("DELETE", self.path("pods"), {"gracePeriodSeconds": 1})
        until("the pods should be gone", lambda: not self.get("pods"))

    def close(self) -> None:
        for log in self.dir.glob(f"{self.namespace}.*.log"):
            daemon_logs.watch(log)
        self.run("kubectl delete statefulsets,daemonsets --all")
        self.kill_pods()
