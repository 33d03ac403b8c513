"""configs/kubernetes/mesh: with TLS and ACLs, `web` calls `api-v1` only when an intention allows it."""

import dataclasses
import http.client
import json
import re

from harness import (
    APP_IMAGE,
    EXAMPLES,
    TIMEOUT,
    Cluster,
    Json,
    Release,
    expect,
    request,
    step,
    until,
)

FILES = EXAMPLES / "mesh"
GREETING = "hello from api-v1"

# Catalog sync is on for the scenarios that share this release. Their Services opt in.
OVERRIDES = {"syncCatalog": {"enabled": True, "default": False, "toK8S": False}}


def call(cluster: Cluster) -> str:
    """Calls the upstream of `web`, and returns the body or the error."""
    return cluster.exec("default", "deployment/web", "web", "timeout 10 wget -qO- http://localhost:9091 2>&1 || true").strip()


def allowed(cluster: Cluster) -> None:
    """Waits until `web` reaches `api-v1`."""

    def probe() -> bool:
        got = call(cluster)
        expect(got == GREETING, got)
        return True

    until("web reaches api-v1", probe)


def denials(cluster: Cluster) -> int:
    """How many connections the sidecar of `api-v1` has denied. This distinguishes a denial from a broken path."""
    stats = cluster.exec("default", "deployment/api-v1", "api", "wget -qO- 'http://127.0.0.1:19000/stats?filter=rbac.denied'")
    return sum(int(count) for count in re.findall(r": (\d+)$", stats, re.MULTILINE))


def denied_again(cluster: Cluster) -> None:
    """Waits until the removal of an intention takes effect."""
    before = denials(cluster)
    until("web is denied again", lambda: call(cluster) != GREETING and denials(cluster) > before)


def tokens_of(release: Release, namespace: str, pod: str) -> list[Json]:
    """The login tokens of a pod."""
    return [t for t in release.api.get(f"/v1/acl/tokens?ns={namespace}") if f'"{namespace}/{pod}"' in t["Description"]]


def install(release: Release) -> None:
    """Installs the chart."""
    with step("helm install with TLS and ACLs"):
        release.install(FILES / "values.yaml", OVERRIDES)
        anonymous = dataclasses.replace(release.api, token="")
        expect(anonymous.raw("PUT", "/v1/kv/anonymous", 1).status == 403, "ACLs allow an anonymous write")
        expect("<html" in anonymous.raw("GET", "/ui/").text.lower(), "the UI is not served")


def intentions(release: Release) -> None:
    """Calls are denied by default, then allowed from the UI and by a resource."""
    cluster = release.cluster
    with step("pods join the mesh"):
        cluster.apply("default", FILES / "api.yaml", FILES / "web.yaml")
        cluster.apply("shop", FILES / "report.yaml")
        [instance] = until("api-v1 is healthy", lambda: release.api.get("/v1/health/service/api-v1?passing"))
        expect(instance["Service"]["Port"] == 9091, f"wrong port: {instance}")
        expect(instance["Service"]["Meta"].get("version") == "v1", f"the version label is not in the metadata: {instance}")
        until("web is healthy", lambda: release.api.get("/v1/health/service/web?passing"))

    with step("calls are denied by default"):
        until("api-v1 denies a connection", lambda: expect_denied(cluster))

    with step("an intention from the UI allows the call"):
        path = "/v1/connect/intentions/exact?source=web&destination=api-v1"
        release.api.put(path, {"Action": "allow"})
        allowed(cluster)
        release.api.delete(path)
        denied_again(cluster)

    with step("a ServiceIntentions resource allows the call"):
        cluster.apply("default", FILES / "allow-web.yaml")
        cluster.wait("default", "serviceintentions/api-v1", "condition=Synced")
        allowed(cluster)


def expect_denied(cluster: Cluster) -> bool:
    """Whether a call was denied by the sidecar. A successful call fails the test."""
    before = denials(cluster)
    if call(cluster) == GREETING:
        raise AssertionError("web reached api-v1 without an intention")
    return denials(cluster) > before


def redirection(release: Release) -> None:
    """Checks calls that need the transparent proxy: `api-v1` has no upstreams, and `web` accepts only mutual TLS."""
    cluster = release.cluster

    def reaches(host: str) -> None:
        script = f"timeout 10 wget -qO- http://{host}"
        until(f"api-v1 reaches {host}", lambda: "hello from web" in cluster.exec("default", "deployment/api-v1", "api", script))

    with step("transparent proxy"):
        release.api.put("/v1/connect/intentions/exact?source=api-v1&destination=web", {"Action": "allow"})
        reaches("web:9090")
        [web] = cluster.items("default", "pods", "app=web")
        try:
            bypassed = request(web["status"]["podIP"], 9090).status == 200
        except (ConnectionError, http.client.HTTPException):
            bypassed = False
        expect(not bypassed, "plain HTTP from outside the mesh reaches web")

    with step("Consul DNS"):
        reaches("web.virtual.consul")
        [pod] = cluster.items("default", "pods", "app=api-v1")
        answer = cluster.exec("default", "deployment/web", "web", "nslookup -type=a api-v1.service.consul")
        expect(pod["status"]["podIP"] in answer.split(), f"the pod's address is missing: {answer}")


def job(release: Release) -> None:
    """A Job without a Service calls across namespaces, completes, and leaves nothing behind."""
    cluster = release.cluster

    def log() -> str:
        return cluster.kubectl("logs", "-n", "shop", "job/report", "-c", "report")

    with step("a call from another namespace is denied, then allowed"):
        until("report is healthy", lambda: release.api.get("/v1/health/service/report?ns=shop&passing"))
        before = denials(cluster)
        until("report is denied", lambda: denials(cluster) > before)
        expect(GREETING not in log(), "report reached api-v1 without an intention")
        [pod] = (pod["metadata"]["name"] for pod in cluster.items("shop", "pods"))
        expect(tokens_of(release, "shop", pod), "report has no login token")
        cluster.apply("default", FILES / "allow-shop.yaml")
        until("report reaches api-v1", lambda: GREETING in log())

    with step("the Job completes, and its registration and tokens are removed"):
        cluster.wait("shop", "job/report", "condition=Complete")
        until("report is deregistered", lambda: release.api.get("/v1/catalog/service/report?ns=shop") == [])
        cluster.kubectl("delete", "namespace", "shop", "--wait=false")
        until("the tokens of report are deleted", lambda: not tokens_of(release, "shop", pod))


def bad_annotation(release: Release) -> None:
    """The webhook rejects the pod and names the invalid annotation item."""
    with step("a bad annotation refuses the pod"):
        annotations = {
            "consul.hashicorp.com/connect-inject": "true",
            "consul.hashicorp.com/connect-service-upstreams": "api-v1:9091, db:fivethousand",
        }
        pod = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "bad", "annotations": annotations},
            "spec": {"serviceAccountName": "web", "containers": [{"name": "web", "image": APP_IMAGE}]},
        }
        done = release.cluster.run("kubectl", "create", "-n", "default", "-f", "-", stdin=json.dumps(pod), check=False)
        expect(done.returncode != 0 and "db:fivethousand" in done.stderr, f"not refused by name: {done.stdout}{done.stderr}")


def use(release: Release) -> None:
    """Runs all steps that do not modify the release."""
    intentions(release)
    redirection(release)
    job(release)
    bad_annotation(release)


def upgrade(release: Release) -> None:
    """An upgrade that replaces the server keeps keys and data."""
    cluster = release.cluster

    def state() -> Json:
        names = ("ca-cert", "ca-key", "bootstrap-acl-token", "gossip-encryption-key")
        secrets = json.loads(
            cluster.kubectl("get", "secrets", "-n", release.namespace, "-o", "json", *(f"consul-{n}" for n in names))
        )
        return {
            **{secret["metadata"]["name"]: secret["data"] for secret in secrets["items"]},
            "mesh CA": release.api.get("/v1/connect/ca/roots")["ActiveRootID"],
            "key": release.api.get("/v1/kv/kept?raw"),
        }

    with step("helm upgrade keeps keys and data"):
        release.api.put("/v1/kv/kept", "value")
        before = state()
        release.install(FILES / "values.yaml", OVERRIDES, {"server": {"extraConfig": '{"node_meta": {"upgraded": "yes"}}'}})
        expect(release.api.get("/v1/agent/self")["Meta"].get("upgraded") == "yes", "the server still has its old configuration")
        after = state()
        expect(after == before, f"changed: {[name for name in before if after[name] != before[name]]}")

    with step("the sidecars and the controller find the new server"):
        allowed(cluster)
        cluster.kubectl("delete", "-n", "default", "-f", FILES / "allow-shop.yaml", f"--timeout={TIMEOUT}s")
        denied_again(cluster)


def uninstall(release: Release) -> None:
    """Uninstalling finishes although a custom resource has a finalizer."""
    cluster = release.cluster
    with step("helm uninstall with custom resources present"):
        cluster.apply("default", FILES / "allow-web.yaml")
        cluster.wait("default", "serviceintentions/api-v1", "condition=Synced")
        expect(cluster.get("default", "serviceintentions", "api-v1")["metadata"].get("finalizers"), "there is no finalizer")
        cluster.kubectl("delete", "-n", "default", "-f", FILES / "api.yaml", "-f", FILES / "web.yaml", "--wait=false")
        release.uninstall()
        kinds = "customresourcedefinitions,mutatingwebhookconfigurations,clusterroles"
        until("the cluster-wide objects are gone", lambda: not cluster.items("default", kinds, f"release={release.name}"))
