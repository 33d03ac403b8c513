#!/usr/bin/env python3
"""Measures the chart's install time, admission latency, registration time and controller memory on a cluster of its own."""

import argparse
import base64
import concurrent.futures
import http.client
import json
import re
import socket
import ssl
import tempfile
import threading
import time
from collections.abc import Callable, Iterable
from datetime import datetime
from pathlib import Path

from harness import EXAMPLES, ROOT, Cluster, Json, Programs, Release, expect, until
from registration import account, idle_node, pod, status
from run import build_image, load_images, own_lab

NAMESPACE = "load"
SERVICES = 100
ADMISSIONS = 1000
REPLICA_SET = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "app-0", "uid": "1", "controller": True}


class Kubernetes:
    """A client of the API server with one connection per thread. kubectl is too slow for thousands of pods."""

    def __init__(self, cluster: Cluster) -> None:
        config = json.loads(cluster.kubectl("config", "view", "--raw", "-o", "json"))
        user, ca = config["users"][0]["user"], config["clusters"][0]["cluster"]["certificate-authority-data"]
        identity = cluster.scratch / "admin.pem"
        identity.write_bytes(base64.b64decode(user["client-certificate-data"]) + base64.b64decode(user["client-key-data"]))
        self.tls = ssl.create_default_context(cadata=base64.b64decode(ca).decode())
        self.tls.load_cert_chain(identity)
        self.node = cluster.node
        self.local = threading.local()

    def send(self, method: str, path: str, body: Json) -> None:
        """Reads, creates or patches an object in the benchmark's namespace."""
        if not hasattr(self.local, "connection"):
            self.local.connection = http.client.HTTPSConnection(self.node, 6443, context=self.tls, timeout=60)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        payload = None if body is None else json.dumps(body)
        self.local.connection.request(method, f"/api/v1/namespaces/{NAMESPACE}/{path}", payload, {"Content-Type": kind})
        response = self.local.connection.getresponse()
        text = response.read()
        expect(response.status < 300, f"{method} {path}: {response.status} {text!r}")


def for_each(numbers: Iterable[int], action: Callable[[int], None]) -> None:
    """Runs the action on eight threads."""
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(action, numbers))


def controller_pods(release: Release) -> list[Json]:
    return release.cluster.items(release.namespace, "pods", "component=connect-injector")


def admission_latencies(release: Release, owners: list[Json]) -> list[float]:
    """Sorted latencies in ms of sequential admission reviews on one TLS connection to the webhook."""
    name = f"{release.full_name}-connect-injector"
    bundle = release.cluster.get("default", "mutatingwebhookconfiguration", name)["webhooks"][0]["clientConfig"]["caBundle"]
    tls = ssl.create_default_context(cadata=base64.b64decode(bundle).decode())
    connection = http.client.HTTPConnection(controller_pods(release)[0]["status"]["podIP"], 8080)
    connection.connect()
    connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.sock = tls.wrap_socket(connection.sock, server_hostname=f"{name}.{release.namespace}.svc")
    admitted = json.loads(
        release.cluster.kubectl("create", "-n", NAMESPACE, "--dry-run=server", "-o", "json", "-f", "-", stdin=json.dumps(plain_pod()))
    )
    admitted["metadata"]["annotations"] = pod("", "", "")["metadata"]["annotations"]
    admitted["metadata"]["ownerReferences"] = owners
    kind = {"group": "", "version": "v1", "kind": "Pod"}
    request = {"uid": "1", "kind": kind, "namespace": NAMESPACE, "operation": "CREATE", "object": admitted}
    body = json.dumps({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}).encode()
    latencies = []
    for _ in range(ADMISSIONS):
        began = time.perf_counter()
        connection.request("POST", "/mutate", body, {"Content-Type": "application/json"})
        text = connection.getresponse().read()
        latencies.append((time.perf_counter() - began) * 1000)
        expect(json.loads(text)["response"].get("patch"), f"the pod was not injected: {text!r}")
    return sorted(latencies)


def lookup_latencies(api: Kubernetes) -> list[float]:
    """Sorted latencies in ms of the two sequential, uncached API server reads that an admission needs."""
    latencies = []
    for _ in range(ADMISSIONS):
        began = time.perf_counter()
        for path in ("", "serviceaccounts/app-0"):
            api.send("GET", path, None)
        latencies.append((time.perf_counter() - began) * 1000)
    return sorted(latencies)


def plain_pod() -> Json:
    """A pod that the webhook does not inject."""
    plain = pod("plain", "app-0", "none")
    plain["metadata"]["annotations"] = {}
    return plain


def wait_for_pods(release: Release, count: int) -> None:
    """Waits until the given number of pods have a registered service and proxy."""
    until(f"{count} pods are registered", lambda: release.api.get("/v1/operator/usage")["Usage"]["dc1"]["ServiceInstances"] > 2 * count)


def measure(release: Release, pods: int) -> dict[str, str]:
    """Installs the chart and loads it with pod objects that have no containers."""
    cluster, figures = release.cluster, {}
    began = time.monotonic()
    release.install(EXAMPLES / "mesh/values.yaml")
    figures["`helm install --wait` with ACLs and TLS"] = f"{time.monotonic() - began:.1f} s"

    def scale(replicas: int) -> None:
        deployment = f"deployment/{release.full_name}-connect-injector"
        cluster.kubectl("scale", "-n", release.namespace, deployment, f"--replicas={replicas}")
        if replicas == 0:
            until("the controller is down", lambda: not controller_pods(release))

    api = Kubernetes(cluster)
    with cluster.namespace(NAMESPACE), idle_node(cluster, "idle") as node:
        for number in range(SERVICES):
            name = f"app-{number}"
            api.send("POST", "serviceaccounts", account(name))
            api.send("POST", "services", {"metadata": {"name": name}, "spec": {"selector": {"app": name}, "ports": [{"port": 8080}]}})
        for name, latencies in [
            ("Admission of a Deployment's pod", admission_latencies(release, [REPLICA_SET])),
            ("Its two reads from the API server", lookup_latencies(api)),
            ("Admission of a bare pod", admission_latencies(release, [])),
        ]:
            figures[f"{name}, median and p99"] = f"{latencies[ADMISSIONS // 2]:.1f} ms, {latencies[ADMISSIONS * 99 // 100]:.1f} ms"

        def create(number: int) -> None:
            api.send("POST", "pods", pod(f"pod-{number}", f"app-{number % SERVICES}", node))

        def start(number: int) -> None:
            api.send("PATCH", f"pods/pod-{number}/status", status(number))

        # Make the pods ready while the controller is down, or the API server's update rate would limit the measurement.
        for_each(range(1000), create)
        scale(0)
        for_each(range(1000), start)
        scale(1)
        wait_for_pods(release, 1000)
        finished = time.time()
        lease = cluster.get(release.namespace, "lease", f"{release.full_name}-connect-injector")
        elected = datetime.fromisoformat(lease["spec"]["acquireTime"]).timestamp()
        figures["1,000 pods registered, from the controller's election"] = f"{finished - elected:.1f} s"

        # A ready pod is not enough: kube-proxy must also route the webhook's Service to it.
        trial = json.dumps(pod("trial", "app-0", node))
        until("the webhook is reachable", lambda: cluster.kubectl("create", "-n", NAMESPACE, "--dry-run=server", "-f", "-", stdin=trial))
        for_each(range(1000, pods), create)
        for_each(range(1000, pods), start)
        began = time.monotonic()
        wait_for_pods(release, pods)
        figures[f"{pods:,} pods registered, after the last one is ready"] = f"{time.monotonic() - began:.1f} s"

        # Delete a catalog row, which only a full resync restores, so that the peak memory includes a resync.
        row = {"Node": f"{node}-virtual", "ServiceID": "pod-0-app-0", "Namespace": release.consul_namespace(NAMESPACE)}
        release.api.put("/v1/catalog/deregister", row)
        wait_for_pods(release, pods)
        name = controller_pods(release)[0]["metadata"]["name"]
        memory = dict(re.findall(r"(\w+):\s+(\d+) kB", cluster.kubectl("exec", "-n", release.namespace, name, "--", "cat", "/proc/1/status")))
        resident, peak = (int(memory[key]) / 1024 for key in ("VmRSS", "VmHWM"))
        figures[f"Controller memory with {pods:,} pods, resident and peak"] = f"{resident:.0f} MiB, {peak:.0f} MiB"
    return figures


def main() -> None:
    """Prints the figures as a Markdown table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binaries", type=Path, default=ROOT / "target/release", help="directory of praetor and praetor-k8s")
    parser.add_argument("--pods", type=int, default=5000, help="pods for the memory figure, at least 1000")
    args = parser.parse_args()
    programs = Programs(args.binaries.resolve() / "praetor", args.binaries.resolve() / "praetor-k8s", None)
    with tempfile.TemporaryDirectory(prefix="praetor-k8s-") as scratch:
        # Build before the lab isolates this process, because cargo may need the network.
        image = build_image(programs, Path(scratch))
        with own_lab() as lab:
            cluster = Cluster(lab, programs, Path(scratch))
            load_images(cluster, image)
            figures = measure(Release(cluster), max(args.pods, 1000))
    print("| Measurement | Result |\n|---|--:|")
    print("\n".join(f"| {name} | {value} |" for name, value in figures.items()))


if __name__ == "__main__":
    main()
