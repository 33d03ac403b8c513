"""configs/kubernetes/federation: Kubernetes is the primary datacenter, and a server outside federates through its mesh gateway."""

import json

from harness import EXAMPLES, Json, Release, answers, expect, request, step, until
from outside import Outside, outside

FILES = EXAMPLES / "federation"
GREETING = "hello from counting"


def run(release: Release) -> None:
    """Runs the unmodified example."""
    cluster = release.cluster
    with outside(cluster) as vm:
        key = install(release, vm)
        with step("bare Pods join the mesh, and the dashboard answers on its node port"):
            cluster.apply("default", FILES / "entries.yaml", FILES / "apps.yaml")
            [counting] = until("counting is healthy", lambda: release.api.get("/v1/health/service/counting?passing"))
            expect(counting["Service"]["Tags"] == ["servicemesh", "consul", "counting", "v1"], f"wrong tags: {counting}")
            cluster.wait("default", "serviceintentions/counting", "condition=Synced")
            cluster.wait("default", "pod/dashboard")
            port = cluster.get("default", "service", "dashboard-service-nodeport")["spec"]["ports"][0]["nodePort"]
            answers(cluster.node, port, GREETING)
        federate(release, vm, key)
        call_from_outside(release, vm)
    cluster.kubectl("delete", "-n", "default", "-f", FILES / "apps.yaml")
    release.uninstall()


def run_with_acls(release: Release) -> None:
    """Runs the example with ACLs, which the outside server replicates."""
    cluster = release.cluster
    with outside(cluster) as vm:
        key = install(release, vm, {"global": {"acls": {"manageSystemACLs": True, "createReplicationToken": True}}})
        with step("counting joins the mesh"):
            pod = json.loads(
                cluster.kubectl(
                    "create", "--dry-run=client", "-f", FILES / "apps.yaml", "-o", "jsonpath={@}{'\\n'}"
                ).splitlines()[0]
            )
            pod["spec"]["serviceAccountName"] = "counting"
            account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "counting"}}
            cluster.apply("default", FILES / "entries.yaml", account, pod)
            until("counting is healthy", lambda: release.api.get("/v1/health/service/counting?passing"))
        replication = cluster.secret(release.namespace, "consul-federation", "replicationToken")
        tokens = {"replication": replication, "agent": replication, "config_file_service_registration": release.api.token}
        acl = {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": tokens}
        (vm.directory / "acl.json").write_text(json.dumps({"acl": acl}))
        vm.use_token(release.api.token)
        federate(release, vm, key, "-config-file=acl.json")
        call_from_outside(release, vm)
    cluster.kubectl("delete", "-n", "default", "pod/counting", "serviceaccount/counting")
    release.uninstall()


def install(release: Release, vm: Outside, *overrides: Json) -> str:
    """Installs the primary datacenter and returns its gossip key."""
    with step("helm install of an old values file"):
        key = vm.praetor("keygen")
        release.create_secret("consul-gossip-encryption-key", "key", key)
        release.install(FILES / "values.yaml", *overrides)
    return key


def federate(release: Release, vm: Outside, key: str, *agent_args: str) -> None:
    """Starts the secondary datacenter."""
    cluster = release.cluster
    with step("a server outside federates through the gateway's node port"):
        gateway = f"{cluster.node}:31001"
        script = "curl -sk https://localhost:8501/v1/catalog/service/mesh-gateway | jq -r '.[].ServiceTaggedAddresses.wan | \"\\(.Address):\\(.Port)\"'"
        listed = cluster.kubectl("exec", "-n", release.namespace, "statefulset/consul-server", "--", "sh", "-c", script)
        expect(listed.split() == [gateway], f"the gateway's WAN address is {listed}")
        config = until(
            "the federation Secret exists", lambda: cluster.secret(release.namespace, "consul-federation", "serverConfigJSON")
        )
        expect(json.loads(config) == {"primary_datacenter": "dc1", "primary_gateways": [gateway]}, f"wrong Secret: {config}")
        (vm.directory / "primary.json").write_text(config)
        (vm.directory / "consul-agent-ca.pem").write_text(cluster.secret(release.namespace, "consul-ca-cert", "tls.crt"))
        (vm.directory / "consul-agent-ca-key.pem").write_text(cluster.secret(release.namespace, "consul-ca-key", "tls.key"))
        vm.praetor("tls", "cert", "create", "-server", "-dc", "dc2", "-node", "vm1")
        vm.agent(FILES / "dc2.hcl", "-encrypt", key, "-config-file=primary.json", *agent_args)
        until("dc2 reads from dc1", lambda: vm.api.get("/v1/catalog/service/counting?dc=dc1"))
        vm.mesh_gateway("-expose-servers")
        until("dc1 reads from dc2", lambda: release.api.get("/v1/catalog/service/dashboard?dc=dc2"))


def call_from_outside(release: Release, vm: Outside) -> None:
    """The dashboard's sidecar reaches `counting`, subject to intentions from Kubernetes."""
    with step("the dashboard outside reaches counting inside"):
        vm.envoy("dashboard", "-sidecar-for", "dashboard")
        answers("127.0.0.1", 19401, GREETING)

    with step("an intention in Kubernetes denies it"):
        patch = '[{"op": "replace", "path": "/spec/sources/0/action", "value": "deny"}]'
        release.cluster.kubectl("patch", "-n", "default", "serviceintentions/counting", "--type=json", "-p", patch)

        def refused() -> bool:
            try:
                return GREETING not in request("127.0.0.1", 19401).text
            except ConnectionResetError:
                return True

        until("the dashboard is denied", refused)
