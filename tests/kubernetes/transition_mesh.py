"""Two mesh workloads that call each other without pause, and whose sidecars can be shown to enforce a new deny."""

import collections
import contextlib
import json
import subprocess
from collections.abc import Iterable
from pathlib import Path

from harness import APP_IMAGE, Cluster, Failure, Json, expect, until
from transitions import Values

NAMESPACE = "shop"
PEERS = {"cart": "price", "price": "cart"}

# The application listens on loopback, so only its sidecar reaches it. It logs the body or the error of each call.
APP = """
echo ok >/tmp/index.html; trap exit TERM; httpd -p 127.0.0.1:8080 -h /tmp
while :; do result=$(wget -qO- "$PEER" 2>&1) || result="$(date +%T) $result"; echo $result; sleep 0.2; done
"""


def resource(kind: str, name: str, spec: Json) -> Json:
    """A custom resource."""
    return {"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def deployment(name: str, by_service: bool, generation: int) -> Json:
    """A workload that calls its peer through the Service, or else through an upstream."""
    annotations = {"consul.hashicorp.com/connect-inject": "true", "generation": str(generation)}
    if not by_service:
        annotations["consul.hashicorp.com/connect-service-upstreams"] = f"{PEERS[name]}:9001"
    container = {
        "name": "app",
        "image": APP_IMAGE,
        "command": ["sh", "-c", APP],
        "env": [{"name": "PEER", "value": f"http://{PEERS[name]}:8080" if by_service else "http://127.0.0.1:9001"}],
        "ports": [{"containerPort": 8080}],
        "startupProbe": {"exec": {"command": ["wget", "-qO-", "http://127.0.0.1:8080"]}, "periodSeconds": 1, "failureThreshold": 60},
    }
    template = {"metadata": {"labels": {"app": name}, "annotations": annotations}, "spec": {"serviceAccountName": name, "containers": [container]}}
    spec = {"selector": {"matchLabels": {"app": name}}, "strategy": {"rollingUpdate": {"maxUnavailable": 0}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


class Mesh:
    """The workloads. Each has one pod."""

    def __init__(self, cluster: Cluster, stack: contextlib.ExitStack) -> None:
        self.cluster = cluster
        self.stack = stack
        self.pods: dict[str, Json] = {}
        # The log of each pod that has ever run, and how many of its lines are counted.
        self.counted: dict[Path, int] = {}
        # The workloads whose pods have the transparent proxy, and those that rely on it for their calls.
        self.transparent: set[str] = set()
        self.by_service: set[str] = set()
        # Whether new pods may rely on it.
        self.may_use_services = True
        self.generation = 0
        self.denies = 0

    def start(self, values: Values) -> None:
        """Creates the workloads, and waits until they reach each other."""
        self.cluster.apply(NAMESPACE, resource("ProxyDefaults", "global", {"config": {"protocol": "http"}}))
        self.cluster.wait(NAMESPACE, "proxydefaults/global", "condition=Synced")
        self.deny()
        for name in PEERS:
            service = {"selector": {"app": name}, "ports": [{"port": 8080}]}
            self.cluster.apply(
                NAMESPACE,
                {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}},
                {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": service},
            )
        self.transparent = set(PEERS) if values["transparent"] == "on" else set()
        self.recreate(PEERS, values)

    def pod_name(self, name: str) -> str:
        """The name of a workload's pod."""
        return str(self.pods[name]["metadata"]["name"])

    def workloads(self, pods: Iterable[str]) -> set[str]:
        """The workloads of the current pods among `pods`, which are given as NAMESPACE/POD."""
        return {name for pod in pods for name in PEERS if pod == f"{NAMESPACE}/{self.pod_name(name)}"}

    def recreate(self, names: Iterable[str], values: Values) -> None:
        """Replaces the pods by a rolling restart, and checks that the new ones have the release's `values`."""
        self.generation += 1
        names, transparent = set(names), values["transparent"] == "on"
        # A Service leads into the mesh only if its pods have the transparent proxy too.
        by_service = {name for name in names if transparent and self.may_use_services and PEERS[name] in self.transparent}
        self.by_service = self.by_service - names | by_service
        self.transparent = self.transparent | names if transparent else self.transparent - names
        self.cluster.apply(NAMESPACE, *(deployment(name, name in by_service, self.generation) for name in names))
        self.cluster.rollout(NAMESPACE, *(f"deployment/{name}" for name in names))
        until("the old pods are gone", lambda: len(self.cluster.items(NAMESPACE, "pods")) == len(PEERS))
        self.pods = {pod["metadata"]["labels"]["app"]: pod for pod in self.cluster.items(NAMESPACE, "pods")}
        for name in names:
            self.follow(self.pod_name(name))
            sidecar = next(one for one in self.pods[name]["spec"]["initContainers"] if one["name"] == "consul-dataplane")
            settings = json.loads(next(one["value"] for one in sidecar["env"] if one["name"] == "PRAETOR_SIDECAR"))
            found = (settings.get("meshProxy"), bool(settings.get("redirect")), settings.get("cni", False) and transparent)
            expect(found == (values["proxy"], transparent, values["cni"] == "on" and transparent), f"{name} has the settings {settings}")

    def follow(self, pod: str) -> None:
        """Copies a pod's log into a file, from its first line to the end of the pod."""
        log = self.cluster.scratch / f"{pod}.log"
        with log.open("w") as file:
            command = ["kubectl", "logs", "--follow", "-n", NAMESPACE, pod, "-c", "app"]
            process = self.stack.enter_context(subprocess.Popen(command, env=self.cluster.env, stdout=file))
        self.stack.callback(process.kill)
        self.counted[log] = 0

    def lines(self, log: Path) -> list[str]:
        """The complete lines of a log that are not yet counted."""
        return log.read_text().split("\n")[self.counted[log] : -1]

    def results(self) -> collections.Counter[str]:
        """Waits until each workload's calls succeed, and returns the results since the previous call of this method."""
        for name, peer in PEERS.items():
            log = self.cluster.scratch / f"{self.pod_name(name)}.log"
            seen = len(self.lines(log))

            def succeeds(log: Path = log, seen: int = seen) -> bool:
                latest = self.lines(log)[seen:][-3:]
                expect(latest == ["ok"] * 3, str(latest))
                return True

            until(f"{name} reaches {peer}", succeeds)
        results = collections.Counter[str]()
        for log in self.counted:
            lines = self.lines(log)
            self.counted[log] += len(lines)
            results.update(line if line == "ok" else f"{log.stem}: {line}" for line in lines)
        return results

    def deny(self) -> None:
        """Denies a new path. The other calls go on, and only the destination's sidecar can answer 403."""
        self.denies += 1
        permissions = [{"action": "deny", "http": {"pathExact": f"/denied-{self.denies}"}}, {"action": "allow", "http": {"pathPrefix": "/"}}]
        specs = {name: {"destination": {"name": name}, "sources": [{"name": peer, "permissions": permissions}]} for name, peer in PEERS.items()}
        self.cluster.apply(NAMESPACE, *(resource("ServiceIntentions", name, spec) for name, spec in specs.items()))

    def enforces(self, name: str) -> bool:
        """Fails unless the workload's sidecar refuses the latest denied path and no other."""
        script = f'for path in denied-{self.denies} ""; do timeout 5 wget -qO- "$PEER/$path" 2>&1; done; true'
        answers = self.cluster.exec(NAMESPACE, self.pod_name(PEERS[name]), "app", script).splitlines()
        if len(answers) != 2 or " 403 " not in answers[0] or answers[1] != "ok":
            raise Failure(f"{self.pod_name(name)} answers the denied and the allowed call with {answers}")
        return True
