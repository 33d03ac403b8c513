"""configs/kubernetes/federation: Kubernetes is the primary datacenter, and a server outside federates through its mesh gateway."""

import json
import re
from collections.abc import Sequence
from pathlib import Path

from harness import (
    EXAMPLES,
    ROOT,
    Api,
    Release,
    answers,
    execute,
    expect,
    request,
    step,
    until,
)
from outside import Outside, outside
from steady_load import steady_load

FILES = EXAMPLES / "federation"
GUIDE = ROOT / "docs/how-to/kubernetes-setups.md"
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
    """Runs the example with ACLs. The programs outside have only the tokens and flags that the guide gives them."""
    cluster, guide = release.cluster, GUIDE.read_text()
    [script] = re.findall(r"^```sh tokens\n(.*?)^```", guide, re.MULTILINE | re.DOTALL)
    agent, gateway, sidecar = re.findall(r"^\| .* \| `(-\w+-file=.*)` \|$", guide, re.MULTILINE)
    with outside(cluster) as vm:
        key = install(release, vm, FILES / "values-acls.yaml")
        with step("counting joins the mesh"):
            cluster.apply("default", FILES / "entries.yaml", FILES / "apps-acls.yaml")
            until("counting is healthy", lambda: release.api.get("/v1/health/service/counting?passing"))
        with step("the guide creates the tokens"):
            env = cluster.env | {"PATH": f"{cluster.programs.praetor.parent}:{cluster.env['PATH']}"}
            execute(["bash", "-e", "-o", "pipefail", "-c", script], env, directory=vm.directory)
        vm.api = Api(vm.address, 8500, release.api.token)
        federate(release, vm, key, [agent], [gateway])
        call_from_outside(release, vm, sidecar)
    cluster.kubectl("delete", "-n", "default", "-f", FILES / "apps-acls.yaml")
    release.uninstall()


def install(release: Release, vm: Outside, *overrides: Path) -> str:
    """Installs the primary datacenter and returns its gossip key."""
    with step("helm install of an old values file"):
        key = vm.praetor("keygen")
        release.create_secret("consul-gossip-encryption-key", "key", key)
        release.install(FILES / "values.yaml", *overrides)
    return key


def federate(release: Release, vm: Outside, key: str, agent_args: Sequence[str] = (), gateway_args: Sequence[str] = ()) -> None:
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
        if gateway_args:
            until("the gateway's token is known", lambda: vm.praetor("acl", "token", "read", "-self", *gateway_args))
        vm.mesh_gateway("-expose-servers", *gateway_args)
        until("dc1 reads from dc2", lambda: release.api.get("/v1/catalog/service/dashboard?dc=dc2"))


def lose_gateway_pods(release: Release, vm: Outside) -> None:
    """The gateway's pods share a WAN address, which must stay in use while the first of them is unready or is deleted."""
    cluster, deployment = release.cluster, "consul-mesh-gateway"

    def statuses() -> list[bool]:
        rows = sorted(vm.api.get("/v1/health/service/mesh-gateway?dc=dc1"), key=lambda row: row["Service"]["ID"])
        return [all(check["Status"] == "passing" for check in row["Checks"]) for row in rows]

    def call() -> None:
        response = request("127.0.0.1", 19401)
        expect(GREETING in response.text, str(response))

    cluster.kubectl("scale", "-n", release.namespace, f"deployment/{deployment}", "--replicas=2")
    until("two gateways are healthy", lambda: statuses() == [True, True])
    first = min(pod["metadata"]["name"] for pod in cluster.items(release.namespace, "pods", "component=mesh-gateway"))
    pod = cluster.get(release.namespace, "deployment", deployment)["spec"]["template"] | {"apiVersion": "v1", "kind": "Pod"}
    pod["metadata"]["name"] = f"{deployment}-0"
    pod["spec"]["containers"][0] |= {"image": "praetor:absent", "imagePullPolicy": "Never"}
    with steady_load({"calls": call}) as results:
        cluster.kubectl("delete", "pod", "-n", release.namespace, first)
        until("two gateways are healthy again", lambda: statuses() == [True, True])
        cluster.apply(release.namespace, pod)
        until("the first gateway is unhealthy", lambda: statuses() == [False, True, True])
        known = len(results["calls"])
        until("50 more calls are made", lambda: len(results["calls"]) > known + 50)
    failed = [result for result in results["calls"] if result.error]
    expect(not failed, f"{len(failed)} of {len(results['calls'])} calls failed: {failed[:3]}")
    cluster.kubectl("delete", "pod", "-n", release.namespace, pod["metadata"]["name"])


def call_from_outside(release: Release, vm: Outside, *sidecar_args: str) -> None:
    """The dashboard's sidecar reaches `counting`, subject to intentions from Kubernetes."""
    with step("the dashboard outside reaches counting inside"):
        vm.envoy("dashboard", "-sidecar-for", "dashboard", *sidecar_args)
        answers("127.0.0.1", 19401, GREETING)

    with step("an unready or deleted gateway pod fails no call"):
        lose_gateway_pods(release, vm)

    with step("an intention in Kubernetes denies it"):
        patch = '[{"op": "replace", "path": "/spec/sources/0/action", "value": "deny"}]'
        release.cluster.kubectl("patch", "-n", "default", "serviceintentions/counting", "--type=json", "-p", patch)

        def refused() -> bool:
            try:
                return GREETING not in request("127.0.0.1", 19401).text
            except ConnectionResetError:
                return True

        until("the dashboard is denied", refused)
