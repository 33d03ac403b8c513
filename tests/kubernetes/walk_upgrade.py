"""`helm upgrade` from the chart and image of an earlier release, under load, loses no request, entry, write or Secret."""

import base64
import concurrent.futures
import contextlib
import http.client
import itertools
import threading
from collections.abc import Iterator
from pathlib import Path

import walk_cni
import walk_lifecycle
from harness import Api, Failure, Json, Release, expect, step, until
from walk_restart import APPS, FILES, load, restart_api, three_voters

OLD_IMAGE = "praetor:old"
WORKLOADS = ("deployment/api-v1", "deployment/web", "deployment/client")


@contextlib.contextmanager
def writes(release: Release) -> Iterator[None]:
    """Writes keys through the servers' Service throughout the block, then reads the acknowledged ones back."""
    address = release.cluster.get(release.namespace, "service", "consul-server-api")["spec"]["clusterIP"]
    api = Api(address, 8501, release.api.token, release.api.tls)
    acknowledged: list[int] = []
    stop = threading.Event()

    def write() -> None:
        for number in itertools.count():
            if stop.wait(0.1):
                return
            with contextlib.suppress(Failure, OSError, http.client.HTTPException):
                if api.put(f"/v1/kv/walk/{number}", number):
                    acknowledged.append(number)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            until("writes succeed", lambda: acknowledged)
            yield
            count = len(acknowledged)
            until("writes still succeed", lambda: len(acknowledged) > count)
        finally:
            stop.set()
        writer.result()
    stored = {row["Key"]: base64.b64decode(row["Value"]).decode() for row in api.get("/v1/kv/walk/?recurse&consistent")}
    lost = [number for number in acknowledged if stored.get(f"walk/{number}") != str(number)]
    expect(not lost, f"lost the writes {lost}")
    print(f"   {len(acknowledged)} acknowledged writes, none lost")


def state(release: Release) -> dict[str, Json]:
    """The state that an upgrade must not change, keyed by name."""
    paths = ("/v1/config/service-intentions/api-v1", "/v1/config/service-resolver/ledger")
    entries = {path: release.api.get(path) for path in paths}
    expect(all(entries.values()), f"an entry is missing: {entries}")
    return walk_lifecycle.state(release) | entries | {"mesh CA": release.api.get("/v1/connect/ca/roots")["ActiveRootID"]}


def images(release: Release, namespace: str) -> set[str]:
    """Our images in the running pods of a namespace."""
    specs = [pod["spec"] for pod in release.cluster.items(namespace, "pods") if pod["status"]["phase"] == "Running"]
    containers = [container for spec in specs for container in spec["containers"] + spec.get("initContainers", [])]
    return {container["image"] for container in containers if container["image"].startswith("praetor:")}


def pinned_sidecar(release: Release) -> None:
    """In a pod with the old sidecar, the HTTP probe reflects the application's state, and the TCP probe passes."""
    cluster = release.cluster
    release.install(FILES / "values.yaml", {"global": {"imageConsulDataplane": OLD_IMAGE}})
    until("one controller is left", lambda: not any(pod["metadata"].get("deletionTimestamp") for pod in cluster.items(release.namespace, "pods")))
    *others, pod = walk_cni.workload("pinned")
    pod["spec"]["containers"][0] |= {
        "startupProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1, "failureThreshold": 30},
        "readinessProbe": {"httpGet": {"port": 8080, "path": "/index.html?a=b"}, "periodSeconds": 1},
    }
    with cluster.namespace("pinned") as namespace:
        cluster.apply(namespace, *others, pod)
        cluster.wait(namespace, "pod/pinned")
        expect(images(release, namespace) == {OLD_IMAGE}, "the pod runs another image")
        cluster.exec(namespace, "pinned", "app", "rm /tmp/index.html")
        cluster.wait(namespace, "pod/pinned", "condition=Ready=false")


def run(release: Release, old_chart: Path) -> None:
    """Upgrades the release, then the callee's sidecars, then the callers' sidecars."""
    cluster = release.cluster

    def voters() -> None:
        until("three servers vote", lambda: three_voters(release.api, {release.server(number).host for number in range(3)}))

    with step("helm install of the earlier release"):
        release.install(FILES / "values.yaml", {"global": {"image": OLD_IMAGE}}, chart=old_chart)
        cluster.apply("default", *APPS)
        cluster.rollout("default", *WORKLOADS)
        cluster.wait("default", "serviceintentions/api-v1", "condition=Synced")
        walk_lifecycle.create_resources(release)
        release.api.put("/v1/config", {"Kind": "service-resolver", "Name": "ledger", "ConnectTimeout": "7s"})
        expect(images(release, release.namespace) == images(release, "default") == {OLD_IMAGE}, "a pod runs another image")
        voters()
        before = state(release)

    with step("helm upgrade loses no request and no write"), load(cluster), writes(release):
        release.install(FILES / "values.yaml")
        until("the old components are gone", lambda: OLD_IMAGE not in images(release, release.namespace))
        voters()
        walk_lifecycle.controller_works(release)

    with step("old sidecars follow a rolling restart onto new ones"), load(cluster):
        restart_api(cluster)

    with step("new sidecars call each other"):
        cluster.kubectl("rollout", "restart", "-n", "default", "deployment/web", "deployment/client")
        cluster.rollout("default", *WORKLOADS)
        until("the old sidecars are gone", lambda: OLD_IMAGE not in images(release, "default"))
        with load(cluster):
            after = state(release)

    with step("entries, resources and Secrets are unchanged"):
        changed = [name for name in before if before[name] != after.get(name)]
        expect(not changed, f"changed: {changed}")

    with step("a pod with probes runs with the earlier sidecar image"):
        pinned_sidecar(release)

    cluster.kubectl("delete", "-n", "default", *(f"--filename={file}" for file in APPS))
    release.uninstall()
