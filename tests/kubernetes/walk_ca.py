"""The agent TLS CA rotates under load without a restart, and events and metrics name the pods that have a problem."""

import dataclasses
import itertools
import json
import re
import ssl
from pathlib import Path

import commands
import gateway_api
import gateway_suite
import walk_restart
from harness import (
    APP_IMAGE,
    EXAMPLES,
    Json,
    Release,
    execute,
    expect,
    request,
    step,
    until,
)

VALUES = walk_restart.FILES / "values.yaml"
GATEWAY = EXAMPLES / "gateway-api.yaml"
NUDGES = itertools.count()


def store(release: Release, secret: str, key: str, text: str) -> None:
    """Changes one key of a Secret of the release."""
    patch = json.dumps({"stringData": {key: text}})
    release.cluster.kubectl("patch", "secret", "-n", release.namespace, f"{release.full_name}-{secret}", "-p", patch)


def nudge(release: Release) -> None:
    """Modifies pods to make the kubelet refresh their volumes now, instead of within 60 to 90 s."""
    release.cluster.kubectl("annotate", "pods", "--all", "-A", "--overwrite", f"nudge={next(NUDGES) // 5}")


def pods(release: Release) -> list[Json]:
    """The running pods of the release and of the applications."""
    found = release.cluster.items(release.namespace, "pods") + release.cluster.items("default", "pods")
    return [pod for pod in found if pod["status"]["phase"] == "Running"]


def lifetimes(release: Release) -> dict[str, int]:
    """The restarts of each pod, by UID."""

    def restarts(status: Json) -> int:
        return sum(c["restartCount"] for c in status["containerStatuses"] + status.get("initContainerStatuses", []))

    return {pod["metadata"]["uid"]: restarts(pod["status"]) for pod in pods(release)}


def trust(release: Release, bundle: str) -> None:
    """Stores a CA bundle, and waits until the servers and, according to `status`, all sidecars have loaded it."""
    store(release, "ca-cert", "tls.crt", bundle)

    def arrived() -> bool:
        nudge(release)
        done = release.cli("status", check=False)
        expect("No problems found" in done.stdout, done.stdout + done.stderr)
        read = "cat /consul/tls/ca/tls.crt"
        return all(release.cluster.exec(release.namespace, f"consul-server-{n}", "consul", read) == bundle for n in range(3))

    until("all pods have the bundle", arrived, timeout=300)


def rotate(release: Release, values: Path = VALUES) -> None:
    """Rotates the agent TLS CA as docs/reference/helm-chart.md describes."""
    cluster = release.cluster
    old = cluster.secret(release.namespace, "consul-ca-cert", "tls.crt")
    execute([cluster.programs.praetor, "tls", "ca", "create", "-days", "3650"], cluster.env, directory=cluster.scratch)
    new, key = ((cluster.scratch / name).read_text() for name in ("consul-agent-ca.pem", "consul-agent-ca-key.pem"))

    with step("all pods trust both CAs"):
        trust(release, old + new)

    with step("the servers get a certificate of the new CA"):
        store(release, "ca-cert", "tls.crt", new + old)
        store(release, "ca-key", "tls.key", key)
        cluster.kubectl("delete", "secret", "-n", release.namespace, "consul-server-cert")
        release.install(values)
        servers = [dataclasses.replace(release.server(n), tls=ssl.create_default_context(cadata=new)) for n in range(3)]

        def served() -> bool:
            nudge(release)
            return all(server.get("/v1/status/leader") for server in servers)

        until("the servers present it", served)

    with step("no pod trusts the old CA"):
        trust(release, new)


def metrics(release: Release) -> set[tuple[str, str]]:
    """The (pod, reason) labels of the `praetor_k8s_pod_problem` metric, from all controller replicas."""
    replicas = release.cluster.items(release.namespace, "pods", "component=connect-injector")
    text = "".join(request(pod["status"]["podIP"], 9445, "/metrics").text for pod in replicas)
    return set(re.findall(r'^praetor_k8s_pod_problem\{namespace="default",pod="(.*)",reason="(.*)"\} 1$', text, re.MULTILINE))


def report_problems(release: Release) -> None:
    """Creates four kinds of problem together, because the controller's audit runs only once a minute."""
    cluster = release.cluster
    [web] = (pod["metadata"]["name"] for pod in cluster.items("default", "pods", "app=web"))
    container = {"name": "app", "image": APP_IMAGE, "command": ["sleep", "3600"]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0}
    cluster.apply("default", {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "early"}, "spec": spec})
    cluster.kubectl("annotate", "pod", "early", "consul.hashicorp.com/connect-inject=true")
    cluster.kubectl("patch", "service", "web", "-p", '{"spec": {"type": "NodePort"}}')
    [client, *_] = (pod["metadata"]["name"] for pod in cluster.items("default", "pods", "app=client"))
    cluster.kubectl("annotate", "pod", client, "--overwrite", "consul.hashicorp.com/connect-service=other")
    commands.wait_for_finding(release, [client, "-n", "default"], f"Pod default/{client}", "Cannot register the pod")
    cluster.kubectl("scale", "-n", release.namespace, "statefulset/consul-server", "--replicas=0")
    expected = {("early", "MeshSidecarMissing"), (web, "MeshPortsOutdated"), (web, "MeshDisconnected"), (client, "MeshRegistrationFailed")}

    def events() -> set[tuple[str, str]]:
        return {(event["involvedObject"]["name"], event["reason"]) for event in cluster.items("default", "events")}

    until("the metrics name the pods", lambda: expected <= metrics(release), timeout=300)
    until("events name the pods", lambda: expected <= events())
    cluster.kubectl("scale", "-n", release.namespace, "statefulset/consul-server", "--replicas=3")
    cluster.kubectl("delete", "pod", "early")
    cluster.kubectl("annotate", "pod", client, "consul.hashicorp.com/connect-service-")
    cluster.kubectl("patch", "service", "web", "-p", '{"spec": {"type": "ClusterIP"}}')
    cluster.rollout(release.namespace, "statefulset/consul-server")


def run(release: Release) -> None:
    """Runs the CA rotation test."""
    cluster = release.cluster
    with step("helm install with three servers"):
        gateway_suite.install_crds(cluster, "GatewayClass", "Gateway", "HTTPRoute")
        release.install(VALUES)
        cluster.apply("default", GATEWAY)
        cluster.apply("default", *walk_restart.APPS)
        sources = [{"name": name, "action": "allow"} for name in ("web", "client", "api-gateway")]
        cluster.kubectl("patch", "serviceintentions", "api-v1", "--type=merge", "-p", json.dumps({"spec": {"sources": sources}}))
        cluster.wait("default", "deployment/api-gateway", "create")
        cluster.rollout("default", "deployment/api-v1", "deployment/web", "deployment/client", "deployment/api-gateway")

    with step("the rotation loses no request and restarts nothing"), walk_restart.load(cluster):
        before = lifetimes(release)
        rotate(release)
        expect(lifetimes(release) == before, "a pod was replaced, or a container restarted")

    with step("events and metrics name the pods with problems"):
        report_problems(release)

    # The servers were replaced, so every connection to them is new.
    with step("sidecars reconnect with the new CA"):
        walk_restart.restart_api(cluster)
        web = walk_restart.Caller(cluster, "web", "http://localhost:9091")
        until("web reaches the new pods", lambda: web.run("wget -qO- $url").strip() in walk_restart.greetings(cluster))
        gateway_api.Edge(release, "default").answers("/api", 200)
        until("the metrics name no pod", lambda: not metrics(release))
        until("status finds no problem", lambda: not commands.problems(release, "default"))

    cluster.kubectl("delete", "-n", "default", "--ignore-not-found", *(f"--filename={file}" for file in (GATEWAY, *walk_restart.APPS)))
    expect(cluster.get("default", "configmap", "consul-ca-bundle"), "there is no ConfigMap")
    release.uninstall()
    until("the ConfigMap is deleted with the release", lambda: not cluster.get("default", "configmap", "consul-ca-bundle"))
