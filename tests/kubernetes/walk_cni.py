"""Tests the CNI plugin: restricted pods use the transparent proxy, and none starts before its traffic is redirected."""

import contextlib
import http.client
import json
from collections.abc import Iterator

from harness import (
    APP_IMAGE,
    EXAMPLES,
    LAB,
    Cluster,
    Json,
    Release,
    expect,
    request,
    step,
    until,
)

NAMESPACE = "restricted"
CONFIGURATION = "/etc/cni/net.d/10-lab.conflist"
INIT = "consul-connect-inject-init"
RESTRICTED = {
    "runAsNonRoot": True,
    "runAsUser": 1000,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


def workload(name: str, mesh: bool = True, service_type: str = "ClusterIP") -> list[Json]:
    """Manifests of a pod that serves its name over HTTP on all addresses, and of its ServiceAccount and Service."""
    serve = f"echo {name} >/tmp/index.html; trap exit TERM; httpd -f -p 8080 -h /tmp & wait"
    container = {"name": "app", "image": APP_IMAGE, "command": ["sh", "-c", serve], "ports": [{"containerPort": 8080}]}
    annotations = {"consul.hashicorp.com/connect-inject": str(mesh).lower(), "consul.hashicorp.com/app-shutdown-delay-seconds": "0"}
    service = {"type": service_type, "selector": {"app": name}, "ports": [{"port": 8080}]}
    return [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": service},
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name, "labels": {"app": name}, "annotations": annotations},
            "spec": {"serviceAccountName": name, "containers": [container | {"securityContext": RESTRICTED}]},
        },
    ]


def on_node(cluster: Cluster, *command: str, stdin: str = "") -> str:
    """Runs a command on the node."""
    return cluster.run(LAB, "node", *command, stdin=stdin).stdout


def network(cluster: Cluster) -> Json:
    """Reads the node's CNI configuration."""
    return json.loads(on_node(cluster, "cat", CONFIGURATION))


def chained(cluster: Cluster) -> None:
    """Waits until `praetor-cni` is the last plugin in the node's CNI chain."""
    until("the plugin is chained", lambda: network(cluster)["plugins"][-1] == {"type": "praetor-cni"})


def containers(cluster: Cluster, pod: Json, kind: str) -> list[str]:
    """The containerd IDs of a pod's sandbox or containers. `kind` is `sandbox` or `container`."""
    labels = f'labels."io.kubernetes.pod.uid"=={pod["metadata"]["uid"]},labels."io.cri-containerd.kind"=={kind}'
    return on_node(cluster, "ctr", "-n", "k8s.io", "containers", "list", "-q", labels).split()


def kill(cluster: Cluster, pod: Json, signal: str, *kinds: str) -> None:
    """Signals the running processes of a pod without the kubelet's knowledge."""
    for kind in kinds:
        for container in containers(cluster, pod, kind):
            cluster.run(LAB, "node", "ctr", "-n", "k8s.io", "tasks", "kill", "-s", signal, container, check=False)


def is_open(cluster: Cluster, name: str) -> bool:
    """Whether plain HTTP from outside the mesh reaches a pod's application."""
    try:
        return request(cluster.get(NAMESPACE, "pod", name)["status"]["podIP"], 8080).status == 200
    except (ConnectionError, http.client.HTTPException):
        return False


def call(cluster: Cluster, source: str, destination: str) -> bool:
    """Whether a call to a Service succeeds."""
    script = f"timeout 10 wget -qO- http://{destination}:8080 || true"
    return cluster.exec(NAMESPACE, source, "app", script).strip() == destination


def redirected(cluster: Cluster, name: str) -> None:
    """Checks that a pod's traffic is redirected both ways: it reaches the mTLS-only `api`, and refuses plain HTTP."""
    until(f"{name} reaches api", lambda: call(cluster, name, "api"))
    expect(not is_open(cluster, name), f"plain HTTP reaches {name}")


def waits(cluster: Cluster, name: str) -> None:
    """Checks that the pod's init container is waiting for the CNI agent and that its application is not running."""
    until(f"{name} waits", lambda: "waiting for the CNI agent" in cluster.kubectl("logs", "-n", NAMESPACE, name, "-c", INIT))
    statuses = cluster.get(NAMESPACE, "pod", name)["status"]["containerStatuses"]
    expect(not [status for status in statuses if "running" in status["state"]], f"{name} runs: {statuses}")


def agent(release: Release) -> Json:
    """The pod of the CNI node agent."""
    [pod] = release.cluster.items(release.namespace, "pods", "component=cni")
    return pod


def netns(cluster: Cluster, name: str) -> str:
    """The path of a pod's network namespace on the node."""
    [sandbox] = containers(cluster, cluster.get(NAMESPACE, "pod", name), "sandbox")
    spec = json.loads(on_node(cluster, "ctr", "-n", "k8s.io", "containers", "info", sandbox))["Spec"]
    return next(str(one["path"]) for one in spec["linux"]["namespaces"] if one["type"] == "network")


def check(cluster: Cluster, name: str) -> str:
    """The plugin's output for CHECK, which containerd does not call."""
    variables = ("CNI_COMMAND=CHECK", "CNI_CONTAINERID=1", "CNI_IFNAME=eth0", f"CNI_NETNS={netns(cluster, name)}")
    configuration = json.dumps({"cniVersion": "1.0.0", "name": "lab", "prevResult": {}})
    done = cluster.run(LAB, "node", "env", *variables, "/opt/cni/bin/praetor-cni", stdin=configuration, check=False)
    expect(bool(done.returncode) == bool(done.stdout), f"the status does not fit the output: {done}")
    return done.stdout + done.stderr


@contextlib.contextmanager
def without_agent(release: Release) -> Iterator[None]:
    """Removes the CNI agent from the node for the duration of the block, as an upgrade does."""

    def select(value: str | None) -> None:
        patch = json.dumps({"spec": {"template": {"spec": {"nodeSelector": {"absent": value}}}}})
        release.cluster.kubectl("patch", "-n", release.namespace, f"daemonset/{release.full_name}-cni", "-p", patch)

    select("true")
    until("the agent is gone", lambda: not release.cluster.items(release.namespace, "pods", "component=cni"))
    yield
    select(None)


def run(release: Release) -> None:
    """Runs the CNI test."""
    cluster = release.cluster
    original = network(cluster)
    with step("helm install chains the plugin"):
        release.install(EXAMPLES / "mesh/values.yaml", {"connectInject": {"cni": {"enabled": True}}})
        chained(cluster)

    with cluster.namespace(NAMESPACE, {"pod-security.kubernetes.io/enforce": "restricted"}):
        with step("restricted pods use the transparent proxy"):
            cluster.apply(NAMESPACE, *workload("api"), *workload("web"), *workload("front", service_type="NodePort"))
            for name in ("api", "web", "front"):
                cluster.wait(NAMESPACE, f"pod/{name}")
            expect(not call(cluster, "web", "api") and not is_open(cluster, "api"), "api is reached without an intention")
            release.api.put(f"/v1/connect/intentions/exact?source={NAMESPACE}/*&destination={NAMESPACE}/api", {"Action": "allow"})
            redirected(cluster, "web")
            until("the port of a NodePort Service is excluded", lambda: is_open(cluster, "front"))
            expect("waiting for the CNI agent" not in cluster.kubectl("logs", "-n", NAMESPACE, "web", "-c", INIT), "the plugin was late")

        with step("a replaced network configuration is chained again, and keeps its owner and mode"):
            replace = f"cat >{CONFIGURATION}.new && chown 7:8 {CONFIGURATION}.new && chmod 640 {CONFIGURATION}.new"
            on_node(cluster, "sh", "-c", f"{replace} && mv {CONFIGURATION}.new {CONFIGURATION}", stdin=json.dumps(original))
            chained(cluster)
            expect((found := on_node(cluster, "stat", "-c", "%u:%g %a", CONFIGURATION).strip()) == "7:8 640", found)

        with step("a stuck agent holds up no pod outside the mesh, and is not ready"):
            kill(cluster, agent(release), "STOP", "container")
            cluster.apply(NAMESPACE, *workload("plain", mesh=False))
            cluster.wait(NAMESPACE, "pod/plain")
            until("the agent is not ready", lambda: not agent(release)["status"]["containerStatuses"][0]["ready"])
            kill(cluster, agent(release), "CONT", "container")
            cluster.wait(release.namespace, f"pod/{agent(release)['metadata']['name']}")

        with step("CHECK fails only for a mesh pod that has lost its rules"):
            for name in ("plain", "front"):
                expect(not (output := check(cluster, name)), output)
            for flag in ("--flush", "--delete-chain"):
                on_node(cluster, "nsenter", f"--net={netns(cluster, 'front')}", "iptables-nft", "-t", "nat", flag)
                expect('"code":100' in (output := check(cluster, "front")), f"after {flag}: {output}")

        with step("without the agent, running pods work and new ones wait"), without_agent(release):
            expect(network(cluster) == original, "the plugin is still chained")
            expect((output := check(cluster, "plain")).startswith("the CNI agent did not check"), output)
            redirected(cluster, "web")
            cluster.apply(NAMESPACE, *workload("late"))
            # Kill the sandbox, so that the kubelet gives the pod a new network namespace as after a reboot.
            kill(cluster, cluster.get(NAMESPACE, "pod", "web"), "KILL", "sandbox", "container")
            waits(cluster, "late")
            waits(cluster, "web")

        with step("the returning agent redirects the pods that wait"):
            redirected(cluster, "late")
            redirected(cluster, "web")
            chained(cluster)
            expect("[WARN]" not in (log := cluster.kubectl("logs", "-n", release.namespace, agent(release)["metadata"]["name"])), log)

        cluster.kubectl("delete", "pods", "--all", "-n", NAMESPACE)

    with step("helm uninstall restores the network configuration"):
        release.uninstall()
        until("the plugin is out of the chain", lambda: network(cluster) == original)
