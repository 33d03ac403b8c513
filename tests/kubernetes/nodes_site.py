"""A release on three workers with an application, a gateway and callers, for measuring disruption during an operation."""

import base64
import collections
import contextlib
import http.client
import itertools
import ssl
import time
import uuid
from collections.abc import Iterator

from harness import (
    APP_IMAGE,
    EXAMPLES,
    Api,
    Json,
    Release,
    expect,
    request,
    step,
    until,
)
from steady_load import Result, steady_load
from walk_restart import three_voters

WORKERS = ("lab2", "lab3", "lab4")
CALLERS = ("web", "stranger")
GATEWAY = EXAMPLES / "gateway-api.yaml"
PORT = 9091
GREETING = "hello from"


def workload(name: str, command: str, replicas: int, annotations: dict[str, str], placement: Json) -> list[Json]:
    """A Deployment in the mesh that listens on all addresses, with its ServiceAccount and Service."""
    labels = {"app": name}
    container = {
        "name": "app",
        "image": APP_IMAGE,
        "command": ["sh", "-c", f"trap exit TERM; {command} & wait"],
        "ports": [{"containerPort": PORT}],
        "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 2, "timeoutSeconds": 5},
    }
    keys = {f"consul.hashicorp.com/{key}": value for key, value in ({"connect-inject": "true"} | annotations).items()}
    pod = {"metadata": {"labels": labels, "annotations": keys}, "spec": {"serviceAccountName": name, "containers": [container]} | placement}
    deployment = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": pod}
    return [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {"selector": labels, "ports": [{"port": PORT}]}},
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": deployment},
    ]


def workloads() -> list[Json]:
    """Manifests of `api-v1` on each worker, and of callers on the first node that relay host connections into the mesh."""
    spread = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "DoNotSchedule",
        "nodeTaintsPolicy": "Honor",
        "labelSelector": {"matchLabels": {"app": "api-v1"}},
        "matchLabelKeys": ["pod-template-hash"],
    }
    serve = f"echo {GREETING} $HOSTNAME >/tmp/index.html; httpd -f -p {PORT} -h /tmp"
    relay = f"nc -ll -p {PORT} -e nc"
    is_open = {"transparent-proxy-exclude-inbound-ports": str(PORT)}
    first = {"nodeName": "lab"}
    return [
        *workload("api-v1", serve, len(WORKERS), {}, {"topologySpreadConstraints": [spread]}),
        *workload("web", f"{relay} api-v1 {PORT}", 1, is_open, first),
        # This caller has an explicit upstream, so only the destination's sidecar can deny it.
        *workload("stranger", f"{relay} 127.0.0.1 9001", 1, is_open | {"connect-service-upstreams": "api-v1:9001"}, first),
    ]


def call(host: str, port: int, path: str = "/") -> bool:
    """Fails unless `api-v1` answers."""
    response = request(host, port, path)
    expect(response.text.startswith(GREETING), str(response))
    return True


def last_failure(results: list[Result]) -> float:
    """The send time of the last failed request."""
    return max((result.sent for result in results if result.error), default=0.0)


def summary(results: list[Result]) -> str:
    """Formats the number of failed requests and the time of the last failure as a table cell."""
    failed = sum(bool(result.error) for result in results)
    return f"{failed} of {len(results):,}" + (f", until {last_failure(results):.0f} s" if failed else "")


class Site:
    """Deploys the workloads on an installed release."""

    def __init__(self, release: Release) -> None:
        self.release = release
        self.cluster = cluster = release.cluster
        cluster.apply("default", GATEWAY, *workloads())
        cluster.wait("default", "deployment/api-gateway", "create")
        services = cluster.items("default", "services") + cluster.items(release.namespace, "services")
        self.addresses: dict[str, str] = {one["metadata"]["name"]: one["spec"]["clusterIP"] for one in services}
        # Skip certificate verification, because the CA changes during the test.
        tls = ssl.create_default_context()
        tls.check_hostname = False
        tls.verify_mode = ssl.CERT_NONE
        self.api = Api(self.addresses["consul-server-api"], 8501, release.api.token, tls)
        self.acknowledged: list[str] = []
        self.rows: list[str] = []
        self.problems: list[str] = []
        self.settle()

    def pods(self, selector: str = "") -> list[Json]:
        """The pods of the release and of the workloads, without finished ones."""
        found = self.cluster.items("default", "pods", selector) + self.cluster.items(self.release.namespace, "pods", selector)
        return [pod for pod in found if pod["status"]["phase"] not in {"Succeeded", "Failed"}]

    def settle(self) -> None:
        """Waits until all pods are ready, three servers vote and each instance gets requests."""

        def is_settled() -> bool:
            pods = self.pods()
            for pod in pods:
                conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
                expect(conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"], f"{pod['metadata']['name']} is not ready")
            servers = {pod["status"]["podIP"] for pod in pods if pod["metadata"]["labels"].get("component") == "server"}
            expect(three_voters(self.api, servers), "a server does not vote")
            instances = {f"{GREETING} {pod['metadata']['name']}" for pod in pods if pod["metadata"]["labels"].get("app") == "api-v1"}
            answers = {request(self.addresses["web"], PORT).text.strip() for _ in range(12)}
            expect(answers == instances, f"answers: {answers}")
            return call(self.addresses["api-gateway"], 80, "/api")

        self.cluster.rollout("default", *(f"deployment/{name}" for name in ("api-v1", "api-gateway", *CALLERS)))
        until("the site has settled", is_settled)
        self.release.reconnect()

    def write(self) -> None:
        """Writes a new key through the servers' Service."""
        key = f"walk/{uuid.uuid4()}"
        expect(self.api.put(f"/v1/kv/{key}", key), "the write was refused")
        self.acknowledged.append(key)

    def holds_all_writes(self, server: int) -> bool:
        """Whether the local state of `server` contains every acknowledged KV write."""
        rows = self.release.server(server).get("/v1/kv/walk/?recurse&stale") or []
        stored = {row["Key"] for row in rows if row["Key"].encode() in base64.b64decode(row["Value"])}
        lost = set(self.acknowledged) - stored
        expect(not lost, f"server {server} lacks {lost}")
        return True

    def intrude(self, host: str, admitted: list[str]) -> None:
        """Makes a call that must be denied, and adds `host` to `admitted` if it succeeds."""
        with contextlib.suppress(OSError, http.client.HTTPException):
            if GREETING in request(host, PORT).text:
                admitted.append(host)

    @contextlib.contextmanager
    def measure(self, name: str, calls: float = 0, writes: float = 0, gateway: str = "") -> Iterator[None]:
        """Runs an operation under load. `calls` and `writes` are the tolerated mesh and KV outages, in seconds."""
        admitted: list[str] = []
        # Callers that must be denied: a service without an intention, and plaintext from outside the mesh.
        intruders = itertools.cycle(self.addresses[service] for service in ("stranger", "api-v1"))
        senders = {
            "mesh": lambda: call(self.addresses["web"], PORT),
            "gateway": lambda: call(gateway or self.addresses["api-gateway"], 80, "/api"),
            "writes": self.write,
            "denied": lambda: self.intrude(next(intruders), admitted),
        }
        with step(name):
            start = time.monotonic()
            with steady_load(senders) as results:
                yield
                self.settle()
                seconds = time.monotonic() - start
            del results["denied"]
            expect(not admitted, f"denied calls succeeded, through {collections.Counter(admitted)}")
            expect(request(self.addresses["stranger"], PORT).status == 403, "the denied calls do not reach the destination")
            until("no acknowledged write is lost", lambda: all(map(self.holds_all_writes, range(3))))
        self.rows.append(f"| {name} | {seconds:.0f} s | {' | '.join(map(summary, results.values()))} |")
        print(self.rows[-1], flush=True)
        for stream, own in results.items():
            late = [result for result in own if result.error and result.sent > (writes if stream == "writes" else calls)]
            if late:
                self.problems.append(f"{name}, {stream}: {len(late)} failed, such as {late[:3]}")
                print(self.problems[-1], flush=True)
