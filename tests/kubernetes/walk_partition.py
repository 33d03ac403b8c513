"""configs/kubernetes/partition: Kubernetes is partition `k8s` of a server outside, and calls a split service in partition `default`."""

import collections
import json
import uuid

from harness import EXAMPLES, Json, Release, answers, expect, request, step, until
from outside import Outside, outside

FILES = EXAMPLES / "partition"
INGRESS_PORT = 30500


def run(release: Release) -> None:
    """Runs the unmodified example."""
    with outside(release.cluster) as vm:
        walk(release, vm, {}, {})


def run_with_acls(release: Release) -> None:
    """Runs the example with ACLs: the outside server verifies logins with the Kubernetes API."""
    token = str(uuid.uuid4())
    tokens = dict.fromkeys(("initial_management", "agent", "config_file_service_registration"), token)
    values = {"global": {"acls": {"manageSystemACLs": True, "bootstrapToken": {"secretName": "bootstrap", "secretKey": "token"}}}}
    release.create_secret("bootstrap", "token", token)
    with outside(release.cluster) as vm:
        vm.use_token(token)
        walk(release, vm, {"acl": {"enabled": True, "default_policy": "deny", "tokens": tokens}}, values)


def walk(release: Release, vm: Outside, server_config: Json, values: Json) -> None:
    """Runs the example with additional server configuration and chart values."""
    cluster = release.cluster
    with step("a server and two versions of api run outside"):
        key = vm.praetor("keygen")
        (vm.directory / "extra.json").write_text(json.dumps(server_config))
        vm.agent(FILES / "server.hcl", "-encrypt", key, "-config-file=extra.json")
        until("api is registered", lambda: len(vm.api.get("/v1/catalog/service/api")) == 2)
        for version, port in (("v1", 19411), ("v2", 19412)):
            vm.application(port, version)
            vm.envoy(f"api-{version}", "-sidecar-for", f"api-{version}")
        vm.mesh_gateway()

    with step("helm install of an old values file creates the partition"):
        release.create_secret("consul-gossip-encryption-key", "key", key)
        servers = {"hosts": [vm.address], "k8sAuthMethodHost": f"https://{cluster.node}:6443"}
        release.install(FILES / "values.yaml", {"externalServers": servers, "client": {"join": [vm.address]}}, values)
        nodes = "/v1/catalog/nodes?partition=k8s&node-meta=platform:kubernetes"
        until("the client agent is in the partition", lambda: vm.api.get(nodes))

    with step("a pod of a labelled namespace joins the partition"):
        cluster.kubectl("label", "namespace", release.namespace, "connect-inject=enabled")
        cluster.apply(release.namespace, FILES / "web.yaml", FILES / "entries.yaml")
        until("web is healthy", lambda: vm.api.get("/v1/health/service/web?partition=k8s&ns=default&passing"))

    with step("a request enters at the ingress gateway and reaches both versions of api"):
        for entry in sorted((FILES / "entries").iterdir()):
            vm.praetor("config", "write", entry)
        answers(cluster.node, INGRESS_PORT, "v1")
        answers(cluster.node, INGRESS_PORT, "v2")
        counts = collections.Counter(request(cluster.node, INGRESS_PORT).text for _ in range(400))
        # Expect a quarter of 400 requests, with a tolerance of more than five standard deviations.
        expect(set(counts) == {"v1", "v2"} and 50 <= counts["v2"] <= 150, f"not split 75 to 25: {counts}")

    with step("without its intention, api denies web"):
        vm.praetor("config", "delete", "-kind", "service-intentions", "-name", "api")
        answers(cluster.node, INGRESS_PORT, "wget: server returned error: HTTP/1.1 403 Forbidden")

    with step("the servers know the partition's audit, and status names no pod"):
        until("the controller has reported", lambda: "has not reported" not in str(vm.api.get("/v1/operator/doctor")["Unknown"]))
        printed = release.cli("status", check=False).stdout
        expect("Datacenter examined" in printed and "The pod was created" not in printed and "The pod dials" not in printed, printed)

    cluster.kubectl("delete", "-n", release.namespace, "-f", FILES / "web.yaml")
    with step("helm uninstall"):
        release.uninstall()
