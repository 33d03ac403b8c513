"""Tests catalog registration of pods. The pods are bound to a node without a kubelet, so the tests set their status."""

import contextlib
import json
from collections.abc import Iterator

import controller
from harness import (
    APP_IMAGE,
    Cluster,
    Json,
    Release,
    expect,
    scenario,
    slow_scenario,
    until,
)

PREFIX = "consul.hashicorp.com/"


@contextlib.contextmanager
def idle_node(cluster: Cluster, name: str) -> Iterator[str]:
    """A node on which nothing runs or is scheduled."""
    labels = {"topology.kubernetes.io/region": "north", "topology.kubernetes.io/zone": "north-1"}
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}, "spec": {"unschedulable": True}}
    cluster.apply("default", node)
    try:
        yield name
    finally:
        cluster.kubectl("delete", "node", name)


def account(name: str) -> Json:
    """A ServiceAccount."""
    return {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}


def pod(name: str, service: str, node: str) -> Json:
    """A mesh pod of `service`."""
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": service, "version": "v1"}, "annotations": {f"{PREFIX}connect-inject": "true"}},
        "spec": {
            "nodeName": node,
            "serviceAccountName": service,
            "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": service, "image": APP_IMAGE, "ports": [{"containerPort": 8080}]}],
        },
    }


def status(number: int, ready: bool = True) -> Json:
    """The status of a running pod. Its address is from the range reserved for benchmarks, and nothing connects to it."""
    ip = f"198.18.{number // 250}.{number % 250 + 1}"
    return {"status": {"phase": "Running", "hostIP": "198.19.0.1", "podIP": ip, "conditions": [{"type": "Ready", "status": str(ready)}]}}


def set_status(cluster: Cluster, namespace: str, name: str, new: Json) -> None:
    """Reports a status as a kubelet would."""
    cluster.kubectl("patch", "pod", "-n", namespace, name, "--subresource=status", "--type=merge", "-p", json.dumps(new))


def remove(cluster: Cluster, namespace: str, name: str) -> None:
    """Deletes a pod without waiting for a kubelet."""
    cluster.kubectl("delete", "pod", "-n", namespace, name, "--force", "--grace-period=0")


def instances(release: Release, namespace: str) -> dict[str, str]:
    """The pods of the service `web`, with the status of their proxies."""
    rows = release.api.get(f"/v1/health/connect/web?ns={release.consul_namespace(namespace)}")
    return {row["Service"]["Meta"]["pod-name"]: row["Checks"][0]["Status"] for row in rows}


@scenario
def health_and_token_follow_the_pod(release: Release) -> None:
    """A pod without a Service is registered. It turns critical when it terminates, and its rows and token are deleted with it."""
    cluster = release.cluster
    with idle_node(cluster, "idle-health") as node, cluster.namespace("registration-health") as ns:
        cluster.apply(ns, account("web"), pod("web-1", "web", node))
        set_status(cluster, ns, "web-1", status(1, ready=False))
        until("the pod is critical", lambda: instances(release, ns) == {"web-1": "critical"})
        set_status(cluster, ns, "web-1", status(1))
        until("the pod is passing", lambda: instances(release, ns) == {"web-1": "passing"})
        scope = f"ns={release.consul_namespace(ns)}"
        service = release.api.get(f"/v1/health/service/web?{scope}")[0]["Service"]
        expect((service["Port"], service["Meta"]["version"], service["Locality"]["Zone"]) == (8080, "v1", "north-1"), str(service))

        login = {
            "AuthMethod": f"{release.full_name}-k8s-auth-method",
            "BearerToken": cluster.kubectl("create", "token", "-n", ns, "web").strip(),
            "Meta": {"pod": f"{ns}/web-1", "pod-uid": service["Meta"]["pod-uid"]},
        }
        token = f"/v1/acl/token/{release.api.call('POST', '/v1/acl/login', login)['AccessorID']}?{scope}"
        cluster.kubectl("delete", "pod", "-n", ns, "web-1", "--wait=false")
        until("the terminating pod is critical", lambda: instances(release, ns) == {"web-1": "critical"})
        expect(release.api.raw("GET", token).status == 200, "a terminating pod lost its token")
        remove(cluster, ns, "web-1")
        until("the pod is deregistered", lambda: instances(release, ns) == {})
        until("its token is deleted", lambda: release.api.raw("GET", token).status in (403, 404))


@scenario
def an_event_explains_a_failed_registration(release: Release) -> None:
    """An annotation that becomes invalid after admission is reported in an event."""
    cluster = release.cluster
    with idle_node(cluster, "idle-event") as node, cluster.namespace("registration-event") as ns:
        cluster.apply(ns, account("web"), pod("web-1", "web", node))
        cluster.kubectl("annotate", "pod", "-n", ns, "web-1", f"{PREFIX}connect-service-upstreams=api:none")
        until("the event is posted", lambda: [e for e in cluster.items(ns, "events") if '"api:none"' in e["message"]])
        remove(cluster, ns, "web-1")


def has_event(cluster: Cluster, namespace: str, name: str, reason: str, text: str) -> None:
    """Waits for an event on a pod."""

    def matches(event: Json) -> bool:
        return (event["involvedObject"]["name"], event["reason"]) == (name, reason) and text in event["message"]

    until(f"{name} has the event {reason}: {text}", lambda: any(map(matches, cluster.items(namespace, "events"))))


@scenario
def a_pod_cannot_claim_another_service(release: Release) -> None:
    """A pod cannot change its service name by setting the controller's label without a sidecar, or by editing an annotation later."""
    cluster = release.cluster
    with idle_node(cluster, "idle-claim") as node, cluster.namespace("registration-claim") as ns:
        stranger = pod("stranger", "default", node)
        stranger["metadata"]["labels"][f"{PREFIX}connect-inject-managed-by"] = "consul-k8s-endpoints-controller"
        stranger["metadata"]["annotations"] = {f"{PREFIX}connect-service": "web"}
        alias = account("alias")
        alias["metadata"]["annotations"] = {f"{PREFIX}service-name": "web"}
        cluster.apply(ns, alias, account("other"), stranger, pod("edited", "other", node), pod("aliased", "alias", node))
        cluster.kubectl("annotate", "pod", "-n", ns, "edited", f"{PREFIX}connect-service=web")
        names = ("stranger", "edited", "aliased")
        for number, name in enumerate(names):
            set_status(cluster, ns, name, status(number))
        for name in names[:2]:
            has_event(cluster, ns, name, "MeshRegistrationFailed", 'not as "web"')
        until("only the rightful pod is registered", lambda: instances(release, ns) == {"aliased": "passing"})
        for name in names:
            remove(cluster, ns, name)


@slow_scenario
def health_is_reported_despite_faults(release: Release) -> None:
    """Pods stay registered, with current health, while ServiceAccounts cannot be read or a watch stalls."""
    cluster = release.cluster
    with idle_node(cluster, "idle-faults") as node, cluster.namespace("registration-faults") as ns:
        cluster.apply(ns, account("web"), pod("old", "web", node), pod("new", "web", node))
        set_status(cluster, ns, "old", status(1))
        until("the pod passes", lambda: instances(release, ns) == {"old": "passing"})

        with controller.without_access(release, "serviceaccounts"):
            controller.restart(release)
            set_status(cluster, ns, "old", status(1, ready=False))
            set_status(cluster, ns, "new", status(2))
            has_event(cluster, ns, "new", "MeshRegistrationFailed", "cannot list ServiceAccounts")
            until("the registered pod is critical", lambda: instances(release, ns) == {"old": "critical"})
        until("the new pod is registered", lambda: instances(release, ns) == {"old": "critical", "new": "passing"})

        with controller.silent_watches(release):
            remove(cluster, ns, "old")
            expect("old" in instances(release, ns), "the watch of pods is not silent")
            until("the controller notices the silence", lambda: instances(release, ns) == {"new": "passing"}, timeout=60)
        remove(cluster, ns, "new")


@slow_scenario
def several_services_select_a_pod(release: Release) -> None:
    """Alias Services get virtual IPs, up to the servers' limit. Events report Services that get none or miss the mesh port."""
    cluster = release.cluster

    def service(name: str, app: str, port: int = 8080, **labels: str) -> Json:
        spec = {"selector": {"app": app, **labels}, "ports": [{"port": 80, "targetPort": port}]}
        return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}

    def running(name: str) -> Json:
        manifest = pod(name, name, "")
        manifest["spec"]["terminationGracePeriodSeconds"] = 1
        manifest["spec"]["containers"][0]["command"] = ["sh", "-c", "hostname >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
        return manifest

    def reaches(host: str) -> None:
        until(f"{host} answers", lambda: cluster.exec(ns, "reader", "reader", f"timeout 5 wget -qO- {host}").strip() == "web")

    with cluster.namespace("registration-services") as ns:
        scope = f"ns={release.consul_namespace(ns)}"
        cluster.apply(ns, account("web"), account("reader"), running("web"), running("reader"), service("web", "web"))
        cluster.apply(ns, service("reader", "reader", 9000))
        has_event(cluster, ns, "reader", "MeshServicePort", "targets port 9000")
        release.api.put(f"/v1/connect/intentions/exact?source=reader&destination=web&{scope}", {"Action": "allow"})
        reaches("web")
        cluster.apply(ns, service("web-read", "web"), service("web-v1", "web", version="v1"))
        reaches("web-read")
        has_event(cluster, ns, "web", "MeshServiceUnreachable", "Service web-v1 ")

        cluster.apply(ns, *(service(f"web-{number}", "web") for number in range(9)))
        chain = f"/v1/discovery-chain/web?{scope}"
        until("eight addresses are assigned", lambda: sum("." in ip for ip in release.api.get(chain)["Chain"]["ManualVirtualIPs"]) == 8)
        reaches("web")
        release.api.delete(f"/v1/config/service-intentions/web?{scope}")


@slow_scenario
def the_catalog_is_repaired(release: Release) -> None:
    """The controller removes stale instances after downtime, reverts catalog edits, and fails over to a standby replica."""
    cluster, injector = release.cluster, f"{release.full_name}-connect-injector"

    def scale(replicas: int) -> None:
        cluster.kubectl("scale", "-n", release.namespace, f"deployment/{injector}", f"--replicas={replicas}")

    with idle_node(cluster, "idle-repair") as node, cluster.namespace("registration-repair") as ns:
        cluster.apply(ns, account("web"), *(pod(name, "web", node) for name in ("gone", "failing", "late")))
        set_status(cluster, ns, "gone", status(1))
        set_status(cluster, ns, "failing", status(2))
        until("two pods pass", lambda: instances(release, ns) == {"gone": "passing", "failing": "passing"})

        replicas = cluster.get(release.namespace, "deployment", injector)["spec"]["replicas"]
        scale(0)
        until("the controller is down", lambda: not cluster.items(release.namespace, "pods", "component=connect-injector"))
        remove(cluster, ns, "gone")
        set_status(cluster, ns, "failing", status(2, ready=False))
        set_status(cluster, ns, "late", status(3))
        scale(2)
        expected = {"failing": "critical", "late": "passing"}
        until("the catalog has caught up", lambda: instances(release, ns) == expected)

        release.api.put("/v1/catalog/deregister", {"Node": f"{node}-virtual"})
        until("the deleted rows are back", lambda: instances(release, ns) == expected)

        cluster.rollout(release.namespace, f"deployment/{injector}")
        first = controller.leader(release)
        cluster.kubectl("delete", "pod", "-n", release.namespace, first)
        until("another replica leads", lambda: controller.leader(release) not in ("", first))
        remove(cluster, ns, "failing")
        remove(cluster, ns, "late")
        until("the empty node is deleted", lambda: release.api.get(f"/v1/catalog/node/{node}-virtual") is None)
        scale(replicas)
        cluster.rollout(release.namespace, f"deployment/{injector}")
