"""Pods that a change of their release leaves behind are named by `status`, `doctor`, an event and the metric."""

import contextlib
import json
from pathlib import Path

import walk_ca
from harness import Json, Release, expect, request, step, until
from nodes_site import PORT, workload

VALUES = Path(__file__).resolve().with_name("values") / "outdated.yaml"
GREETING = "hello from price"


def apps() -> list[Json]:
    """`shop` relays the host's connections to `price`."""
    is_open = {"transparent-proxy-exclude-inbound-ports": str(PORT), "connect-service-upstreams": "price:9001"}
    serve = f"echo {GREETING} >/tmp/index.html; httpd -f -p {PORT} -h /tmp"
    return [*workload("price", serve, 1, {}, {}), *workload("shop", f"nc -ll -p {PORT} -e nc 127.0.0.1 9001", 1, is_open, {})]


def pods(release: Release) -> dict[str, Json]:
    """The running pod of each application."""
    found = release.cluster.items("default", "pods", "app in (price,shop)")
    return {pod["metadata"]["labels"]["app"]: pod for pod in found if "deletionTimestamp" not in pod["metadata"]}


def is_allowed(release: Release) -> bool:
    """Whether `shop` reaches `price`."""
    with contextlib.suppress(OSError):
        return GREETING in request(pods(release)["shop"]["status"]["podIP"], PORT).text
    return False


def follows(release: Release) -> None:
    """Requires a deny and then an allow to take effect."""
    for action in ("deny", "allow"):
        spec = {"destination": {"name": "price"}, "sources": [{"name": "shop", "action": action}]}
        release.cluster.apply("default", {"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": "ServiceIntentions", "metadata": {"name": "price"}, "spec": spec})
        until(f"the {action} takes effect", lambda: is_allowed(release) == (action == "allow"))  # noqa: B023


def status(release: Release) -> Json:
    """The output of `praetor k8s status`."""
    done = release.cli("status", "-output", "json", check=False)
    expect(done.stdout, done.stderr)
    return json.loads(done.stdout)


def are_named(release: Release, severity: str, words: str, reason: str, kind: str) -> None:
    """Waits until all four places name both pods."""
    names = {pod["metadata"]["name"] for pod in pods(release).values()}
    expected = {(name, reason) for name in names}

    def in_status() -> bool:
        findings = status(release)["findings"]
        found = {one["object"] for one in findings if one["severity"] == severity and words in one["problem"] + one["remedy"]}
        expect(found == {f"Pod default/{name}" for name in names}, str(findings))
        return True

    def in_doctor() -> bool:
        report = release.api.get("/v1/operator/doctor")
        said = str([group["Occurrences"] for group in report["Findings"] if group["Kind"] == kind])
        expect(words in said and all(f"Pod default/{name}:" in said for name in names), str(report))
        return True

    def events() -> set[tuple[str, str]]:
        return {(event["involvedObject"]["name"], event["reason"]) for event in release.cluster.items("default", "events")}

    until("status names the pods", in_status)
    until("the metric names the pods", lambda: expected <= walk_ca.metrics(release))
    until("events name the pods", lambda: expected <= events())
    until("doctor names the pods", in_doctor)


def recreate(release: Release) -> None:
    """Applies the remedy, after which nothing is reported."""
    release.cluster.kubectl("delete", "pods", "-n", "default", "-l", "app in (price,shop)", "--grace-period=1")
    release.cluster.rollout("default", "deployment/price", "deployment/shop")
    follows(release)

    def is_clean() -> bool:
        report = status(release)
        expect(not report["findings"] and report["datacenterExamined"] == "yes", str(report))
        return True

    until("status finds no problem", is_clean)


def share_findings(release: Release) -> None:
    """`status` shows a finding of `doctor`, and `doctor` misses a controller that does not run."""
    check = {"Name": "port", "Status": "passing", "Definition": {"TCP": "127.0.0.1:1", "Interval": "10s"}}
    release.api.put("/v1/catalog/register", {"Node": "database", "Address": "127.0.0.1", "Check": check})
    until("status has the finding", lambda: "unchecked-nodes" in str(status(release)["findings"]))
    release.api.put("/v1/catalog/deregister", {"Node": "database"})
    until("doctor passes", lambda: release.api.get("/v1/operator/doctor?skip-config")["Status"] == "passing")
    scale = ("scale", "-n", release.namespace, "deployment/consul-connect-injector")
    release.cluster.kubectl(*scale, "--replicas=0")
    until("the pods are unknown", lambda: "has not reported" in str(release.api.get("/v1/operator/doctor")["Unknown"]))
    expect(status(release)["datacenterExamined"] == "no", "status claims to have examined the datacenter")
    release.cluster.kubectl(*scale, "--replicas=1")


def run(release: Release) -> None:
    """Turns ACLs, TLS and mirroring on and off under running pods."""

    def change(**values: Json) -> None:
        release.install(VALUES, {"global": values})

    acls = {"manageSystemACLs": True}
    with step("helm install without ACLs or TLS"):
        change()
        release.cluster.apply("default", *apps())
        release.cluster.rollout("default", "deployment/price", "deployment/shop")
    with step("in a permissive stage, pods follow and are told to be recreated"):
        change(acls=acls | {"stage": "permissive"}, tls={"enabled": True, "stage": "permissive"})
        follows(release)
        are_named(release, "warning", "before enforcing", "MeshRecreationDue", "pod-problem")
    with step("once ACLs are enforced, they keep serving and are named"):
        change(acls=acls, tls={"enabled": True, "stage": "permissive"})
        are_named(release, "error", "does not log in", "MeshSettingsOutdated", "pod-stale")
        until("the sidecars notice it too", lambda: str(status(release)["findings"]).count("has not found its registration") == 2)
        expect(is_allowed(release), "a stale proxy has stopped serving")
        recreate(release)
    with step("without ACLs, pods that log in follow and are warned"):
        change(tls={"enabled": True, "stage": "permissive"})
        follows(release)
        are_named(release, "warning", "ACLs, which are now off", "MeshRecreationDue", "pod-problem")
    with step("without TLS, pods that use it are named"):
        change()
        are_named(release, "error", "TLS, which is now off", "MeshSettingsOutdated", "pod-stale")
        recreate(release)
    with step("pods of another Consul namespace are named"):
        mirroring = {"consulNamespaces": {"mirroringK8S": True, "mirroringK8SPrefix": "k8s-"}}
        release.install(VALUES, {"global": {"enableConsulNamespaces": True}, "connectInject": mirroring})
        are_named(release, "error", "now uses k8s-default", "MeshSettingsOutdated", "pod-stale")
        recreate(release)
    with step("status and doctor share their findings"):
        share_findings(release)
    remove(release)


def remove(release: Release) -> None:
    """Removes the applications and the release."""
    release.cluster.kubectl("delete", "-n", "default", "-f", "-", stdin="".join(f"---\n{json.dumps(one)}\n" for one in apps()))
    release.cluster.kubectl("delete", "-n", "default", "serviceintentions/price")
    release.uninstall()
