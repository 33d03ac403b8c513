"""A release's lifecycle, under Helm and as rendered manifests: no step loses a config entry, a custom resource or a Secret."""

from harness import CHART, EXAMPLES, TIMEOUT, Json, Release, expect, step, until

VALUES = EXAMPLES / "mesh/values.yaml"
CONTROLLER = "consul-connect-injector"
CRDS = "customresourcedefinitions"

RESOURCES = """
apiVersion: consul.hashicorp.com/v1alpha1
kind: ServiceIntentions
metadata: {name: ledger}
spec:
  destination: {name: ledger}
  sources: [{name: "*", action: deny}]
---
apiVersion: consul.hashicorp.com/v1alpha1
kind: ServiceDefaults
metadata: {name: ledger}
spec: {protocol: http}
"""
KINDS = ("serviceintentions", "servicedefaults")


def create_resources(release: Release) -> None:
    """Applies the custom resources and waits until they are synced to config entries."""
    release.cluster.apply("default", RESOURCES)
    for kind in KINDS:
        release.cluster.wait("default", f"{kind}/ledger", "condition=Synced")


def state(release: Release) -> dict[str, Json]:
    """The state that no step may change. An entry's indexes show whether it was deleted and recreated."""
    cluster = release.cluster
    entries = {kind: release.api.get(f"/v1/config/{kind}/ledger") for kind in ("service-intentions", "service-defaults")}
    resources = {kind: cluster.get("default", kind, "ledger")["metadata"]["uid"] for kind in KINDS}
    secrets = {s["metadata"]["name"]: s["data"] for s in cluster.items(release.namespace, "secrets", "component=secret")}
    expect(all(entries.values()) and secrets, f"entries: {entries}, Secrets: {list(secrets)}")
    return entries | resources | secrets


def unchanged(release: Release, before: dict[str, Json]) -> None:
    """Fails if any item of `before`, an earlier result of `state`, has changed."""
    after = state(release)
    changed = [name for name in before if before[name] != after.get(name)]
    expect(not changed, f"changed: {changed}")


def controller_works(release: Release) -> None:
    """Checks that creating and deleting a resource creates and deletes its config entry."""
    resource = {"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": "ServiceDefaults", "metadata": {"name": "probe"}}
    release.cluster.apply("default", resource | {"spec": {"protocol": "tcp"}})
    until("the controller writes an entry", lambda: release.api.get("/v1/config/service-defaults/probe"))
    release.cluster.kubectl("delete", "-n", "default", "servicedefaults/probe", f"--timeout={TIMEOUT}s")


def helm(release: Release) -> None:
    """Turns features off, rolls back, uninstalls and installs again."""
    cluster = release.cluster
    peering = {"global": {"peering": {"enabled": True}}, "meshGateway": {"enabled": True, "service": {"type": "ClusterIP"}}}
    off = {"connectInject": {"enabled": False}}

    def crds() -> dict[str, str]:
        found = [crd["metadata"] for crd in cluster.items("default", CRDS, f"release={release.name}")]
        return {crd["name"]: crd["uid"] for crd in found if "deletionTimestamp" not in crd}

    def finalizers() -> list[str]:
        return [name for kind in KINDS for name in cluster.get("default", kind, "ledger")["metadata"].get("finalizers", [])]

    with step("helm install with peering"):
        release.install(VALUES, peering)
        create_resources(release)
        before, installed = state(release), crds()

    with step("turning the controller and peering off keeps the CRDs, also those of a chart that did not mark them"):
        cluster.kubectl("annotate", CRDS, "-l", f"release={release.name}", "helm.sh/resource-policy-")
        release.install(VALUES, off)
        until("the controller is gone", lambda: not cluster.items(release.namespace, "pods", "component=connect-injector"))
        expect(crds() == installed, f"the CRDs changed: {crds()}")
        unchanged(release, before)

    with step("they stay in the release through another upgrade"):
        release.install(VALUES, off)
        manifest = cluster.run("helm", "get", "manifest", release.name, "-n", release.namespace).stdout
        expect(manifest.count("\nkind: CustomResourceDefinition\n") == len(installed), "CRDs have left the release")

    with step("helm rollback brings the controller back"):
        release.helm("rollback", "1")
        controller_works(release)
        unchanged(release, before)

    with step("helm uninstall keeps the resources, without their finalizers"):
        expect(len(finalizers()) == len(KINDS), "a resource has no finalizer")
        release.helm("uninstall")
        expect(crds() == installed, f"the CRDs changed: {crds()}")
        expect(not finalizers(), "a finalizer is left")

    with step("a new install adopts the CRDs, the resources and their entries"):
        release.install(VALUES)
        until("the finalizers are back", lambda: len(finalizers()) == len(KINDS))
        controller_works(release)
        unchanged(release, before)

    with step("helm uninstall removes the finalizers although the controller is off"):
        release.install(VALUES, off)
        release.uninstall()


def gitops(release: Release) -> None:
    """Tests deployment by `helm template | kubectl apply`, which applies Helm hooks like any other object."""
    cluster, namespace = release.cluster, release.namespace
    selector = f"app=consul,release={release.name}"
    primary = {
        "global": {"federation": {"enabled": True, "createFederationSecret": True}, "acls": {"createReplicationToken": True}},
        "meshGateway": {"enabled": True, "service": {"type": "ClusterIP"}},
    }
    newer = {"global": {"logLevel": "warn"}, "syncCatalog": {"enabled": True, "default": False, "toK8S": False}}

    def render(*overrides: Json, flags: tuple[str, ...] = ()) -> str:
        values = release.value_flags(VALUES, primary, *overrides)
        return cluster.run("helm", "template", release.name, CHART, "-n", namespace, *flags, *values).stdout

    def apply(manifests: str, *flags: str) -> None:
        cluster.kubectl("apply", "-n", namespace, "-f", "-", *flags, stdin=manifests)
        cluster.kubectl("wait", "-n", namespace, "jobs", "--all", "--for=condition=Complete", f"--timeout={TIMEOUT}s")
        workloads = cluster.kubectl("get", "-n", namespace, "statefulsets,deployments", "-o", "name").split()
        cluster.rollout(namespace, *workloads)
        release.reconnect()
        expect(cluster.get(namespace, "deployment", CONTROLLER)["spec"]["replicas"] == 2, "the controller was scaled")

    def no_diff(manifests: str) -> None:
        cluster.kubectl("diff", "-n", namespace, "-f", "-", stdin=manifests)

    def pods() -> set[str]:
        return {pod["metadata"]["name"] for pod in cluster.items(namespace, "pods")}

    def sync_may_log_in() -> bool:
        return any("sync-catalog" in rule["BindName"] for rule in release.api.get("/v1/acl/binding-rules"))

    with step("rendered manifests install, and no job fails"):
        cluster.kubectl("create", "namespace", namespace)
        apply(render())
        failed = [job["metadata"]["name"] for job in cluster.items(namespace, "jobs") if job["status"].get("failed")]
        expect(not failed, f"pods of {failed} failed")
        expect(cluster.secret(namespace, "consul-federation", "serverConfigJSON"), "there is no federation Secret")
        create_resources(release)
        before = state(release)

    with step("applying them again changes nothing"):
        running = pods()
        no_diff(render())
        apply(render())
        expect(pods() == running, f"pods changed: {pods() ^ running}")

    with step("new values upgrade the release with the same Secrets"):
        apply(render(newer), "--prune", "-l", selector)
        no_diff(render(newer))
        expect(sync_may_log_in(), "the ACL job did not run again")
        controller_works(release)
        unchanged(release, before)

    with step("the earlier values run their jobs again"):
        apply(render(), "--prune", "-l", selector)
        expect(not sync_may_log_in(), "the ACL job did not run again")
        unchanged(release, before)

    with step("the uninstall job does nothing beside a controller"):
        hook = render(flags=("--dry-run=server", "--is-upgrade", "--take-ownership", "--show-only=templates/job-uninstall.yaml"))
        apply(hook)
        log = cluster.kubectl("logs", "-n", namespace, "job/consul-uninstall")
        expect("the finalizers stay" in log, log)
        controller_works(release)

    with step("without the uninstall job, kubectl removes the finalizers"):
        cluster.kubectl("delete", "-n", namespace, "deployment", CONTROLLER, "--cascade=foreground", f"--timeout={TIMEOUT}s")
        kinds = ",".join(crd["metadata"]["name"] for crd in cluster.items("default", CRDS, selector))
        resources = cluster.kubectl("get", kinds, "-A", "-o", "yaml")
        cluster.kubectl("patch", "-f", "-", "--type=merge", "-p", '{"metadata": {"finalizers": null}}', stdin=resources)
        manifests = f"{render()}\n{hook}"
        cluster.kubectl("delete", "-n", namespace, "-f", "-", "--ignore-not-found", f"--timeout={TIMEOUT}s", stdin=manifests)
    cluster.kubectl("delete", "clusterroles,clusterrolebindings", "-l", selector)
