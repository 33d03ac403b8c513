"""configs/kubernetes/secondary: Kubernetes is a secondary datacenter with ACLs, and mesh traffic flows both ways."""

import json
import uuid

from harness import EXAMPLES, Cluster, Release, expect, step, until
from outside import Outside, outside
from traffic import Call, HostCall, PodCall, load, needs_intention, reach
from walk_operations import Page, lose_volumes
from walk_restart import three_voters

FILES = EXAMPLES / "secondary"
APPS = (EXAMPLES / "mesh/api.yaml", FILES / "client.yaml")
# Ports on the VM: the upstream listener of the `billing` service, and the service itself.
UPSTREAM_PORT, BILLING_PORT = 19401, 19402
ANONYMOUS = "00000000-0000-0000-0000-000000000002"


def start_primary(vm: Outside) -> None:
    """Starts the primary's server and gateway."""
    vm.agent(FILES / "dc1.hcl", "-config-file=secrets.json")
    until("billing is registered", lambda: vm.api.get("/v1/catalog/service/billing"))
    vm.mesh_gateway("-expose-servers")


def create_primary(vm: Outside) -> dict[str, str]:
    """Sets up the primary datacenter, and returns the keys of the federation Secret."""
    key, token = vm.praetor("keygen"), str(uuid.uuid4())
    tokens = dict.fromkeys(("initial_management", "agent", "config_file_service_registration"), token)
    (vm.directory / "secrets.json").write_text(json.dumps({"encrypt": key, "acl": {"tokens": tokens}}))
    vm.use_token(token)
    vm.praetor("tls", "ca", "create")
    vm.praetor("tls", "cert", "create", "-server", "-dc", "dc1", "-node", "vm1")
    start_primary(vm)
    for name in ("replication", "anonymous"):
        vm.praetor("acl", "policy", "create", "-name", name, "-rules", f"@{FILES / name}.policy")
    vm.praetor("acl", "token", "update", "-accessor-id", ANONYMOUS, "-policy-name", "anonymous")
    replication = json.loads(vm.praetor("acl", "token", "create", "-policy-name", "replication", "-format", "json"))
    vm.application(BILLING_PORT, "hello from billing")
    vm.envoy("billing", "-sidecar-for", "billing")
    return {
        "caCert": (vm.directory / "consul-agent-ca.pem").read_text(),
        "caKey": (vm.directory / "consul-agent-ca-key.pem").read_text(),
        "gossipEncryptionKey": key,
        "replicationToken": replication["SecretID"],
    }


def restart(cluster: Cluster, namespace: str, *workloads: str) -> None:
    """Replaces all pods of the workloads (`KIND/NAME`), and waits until the old ones are gone."""
    labels = [cluster.get(namespace, *workload.split("/"))["spec"]["selector"]["matchLabels"] for workload in workloads]
    selectors = [",".join(f"{key}={value}" for key, value in one.items()) for one in labels]

    def pods() -> set[str]:
        return {pod["metadata"]["uid"] for selector in selectors for pod in cluster.items(namespace, "pods", selector)}

    old = pods()
    cluster.kubectl("rollout", "restart", "-n", namespace, *workloads)
    cluster.rollout(namespace, *workloads)
    until("the old pods are gone", lambda: not old & pods())


def servers_answer(release: Release, vm: Outside) -> None:
    """Waits until the primary reaches three voters in Kubernetes, and each of them reaches the primary."""

    def probe() -> bool:
        servers = [release.server(number, vm.api.token) for number in range(3)]
        return three_voters(servers[0], {server.host for server in servers}) and all(
            server.get("/v1/catalog/service/billing?dc=dc1") for server in servers
        )

    until("dc2 reads from dc1", probe)
    until("dc1 reads from dc2", lambda: vm.api.get("/v1/catalog/service/api-v1?dc=dc2"))


def operate(release: Release, vm: Outside, calls: tuple[Call, Call]) -> None:
    """The tasks of the page on operations that differ in a secondary datacenter."""
    cluster, page = release.cluster, Page(release)
    page.function = page.function.replace("initial_management", "replication")

    def works() -> None:
        servers_answer(release, vm)
        reach(*calls)
        needs_intention(cluster, *calls)
        restart(cluster, "default", "deployment/client")
        reach(*calls)

    with step("the secondary takes stages of its own"), load(*calls):
        for gossip, stage in (("send", "permissive"), ("enforce", "enforce")):
            stages = f"global.gossipEncryption.stage={gossip},global.tls.stage={stage},global.acls.stage={stage}"
            page.shell(f"helm upgrade consul packaging/chart -n consul --reuse-values --wait --wait-for-jobs --set {stages}")
        servers_answer(release, vm)
    vm.api.put("/v1/kv/kept?dc=dc2", 1)
    page.run("backup")
    with step("the secondary recovers from the loss of two volumes"):
        lose_volumes(release, 0, 2)
        page.run("recover", stdin="yes\n")
        works()
    with step("the secondary loses all data"):
        lose_volumes(release, 0, 1, 2)
        works()
        expect(vm.api.get("/v1/kv/kept?dc=dc2") is None, "the data has survived")
    with step("the secondary restores its backup"):
        page.run("restore")
        works()
        expect(vm.api.get("/v1/kv/kept?dc=dc2"), "the key is missing")
    with step("the primary restores a backup from before the install"):
        vm.praetor("snapshot", "restore", "before.snap")
        works()


def run(release: Release) -> None:
    """Federates, then replaces the servers and gateways of both datacenters, and their data."""
    cluster = release.cluster
    calls = HostCall(UPSTREAM_PORT, "billing", "api-v1"), PodCall(cluster, "client", "billing")
    with outside(cluster) as vm:
        with step("the primary datacenter runs outside"):
            secret = create_primary(vm)
            vm.praetor("snapshot", "save", "before.snap")

        with step("helm install of a secondary datacenter"):
            cluster.kubectl("create", "namespace", release.namespace)
            metadata = {"name": "consul-federation"}
            cluster.apply(release.namespace, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": secret})
            federation = {"primaryGateways": [f"{vm.address}:8443"], "k8sAuthMethodHost": f"https://{cluster.node}:6443"}
            release.install(FILES / "values.yaml", {"global": {"federation": federation}})

        with step("mesh traffic flows both ways"):
            cluster.apply("default", FILES / "entries.yaml")
            cluster.wait("default", "proxydefaults/global", "condition=Synced")
            cluster.apply("default", *APPS)
            cluster.rollout("default", "deployment/api-v1", "deployment/client")
            servers_answer(release, vm)
            reach(*calls)

        with step("replacing the servers in Kubernetes loses no request"), load(*calls):
            restart(cluster, release.namespace, "statefulset/consul-server")
            servers_answer(release, vm)

        with step("replacing the gateways in Kubernetes loses no request"), load(*calls):
            restart(cluster, release.namespace, "deployment/consul-mesh-gateway")
            servers_answer(release, vm)

        with step("traffic returns after the primary's only server and gateway are killed"):
            vm.kill("mesh-gateway")
            vm.kill("agent")
            start_primary(vm)
            servers_answer(release, vm)
            reach(*calls)

        with step("without its intention, each call is denied"):
            needs_intention(cluster, *calls)
            needs_intention(cluster, *reversed(calls))

        operate(release, vm, calls)

        cluster.kubectl("delete", "-n", "default", *(f"--filename={file}" for file in APPS))
        release.uninstall()
