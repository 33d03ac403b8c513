"""configs/kubernetes/secondary with two clusters: both datacenters run in Kubernetes with ACLs, and call each other."""

import json

from harness import Cluster, Release, expect, step, until
from labs import second_cluster
from traffic import PodCall, load, needs_intention, reach
from walk_restart import three_voters
from walk_secondary import APPS, FILES, restart


def install_secondary(primary: Release, secondary: Release) -> None:
    """Copies the federation Secret, and installs a datacenter of one server and one gateway."""
    secret = primary.cluster.kubectl("get", "secret", "-n", primary.namespace, "consul-federation", "-o", "yaml")
    secondary.cluster.kubectl("create", "namespace", secondary.namespace)
    secondary.cluster.apply(secondary.namespace, secret)
    config = json.loads(secondary.cluster.secret(secondary.namespace, "consul-federation", "serverConfigJSON"))
    federation = {"primaryGateways": config["primary_gateways"], "k8sAuthMethodHost": f"https://{secondary.cluster.node}:6443"}
    small = {"server": {"replicas": 1}, "meshGateway": {"replicas": 1}}
    secondary.install(FILES / "values.yaml", {"global": {"federation": federation}}, small)


def only_nodes_are_reachable(source: Cluster, target: Cluster) -> None:
    """Checks that a server in `source` reaches the Kubernetes node of `target` but not its servers, so gateways are needed."""

    def connects(address: str) -> bool:
        script = f"curl -sko /dev/null --connect-timeout 2 https://{address}; echo $?"
        return source.kubectl("exec", "-n", "consul", "consul-server-0", "--", "sh", "-c", script).strip() == "0"

    expect(connects(f"{target.node}:6443"), f"{source.node} does not reach {target.node}")
    expect(not connects(f"{Release(target).server(0).host}:8501"), f"{source.node} reaches the pods of {target.node}")


def servers_answer(primary: Release, secondary: Release) -> None:
    """Waits until the primary has three voters, and each server reads from the other datacenter."""
    servers = [primary.server(number) for number in range(3)]
    remote = secondary.server(0, servers[0].token)
    until("three servers vote", lambda: three_voters(servers[0], {server.host for server in servers}))
    until("dc1 reads from dc2", lambda: all(server.get("/v1/catalog/service/api-v1?dc=dc2") for server in servers))
    until("dc2 reads from dc1", lambda: remote.get("/v1/catalog/service/billing?dc=dc1"))


def run(primary: Release) -> None:
    """Federates two clusters, then replaces the primary's servers and gateways."""
    dc1 = primary.cluster
    with step("helm install of the primary datacenter"):
        primary.install(FILES / "primary-values.yaml")
        dc1.apply("default", FILES / "entries.yaml", FILES / "billing.yaml")
        dc1.rollout("default", "deployment/billing")

    with second_cluster(dc1) as dc2:
        secondary = Release(dc2)
        calls = PodCall(dc1, "billing", "api-v1"), PodCall(dc2, "client", "billing")

        with step("helm install of the secondary datacenter, with a copy of the federation Secret"):
            install_secondary(primary, secondary)
            only_nodes_are_reachable(dc1, dc2)
            only_nodes_are_reachable(dc2, dc1)

        with step("mesh traffic flows both ways"):
            dc2.apply("default", *APPS)
            dc2.rollout("default", "deployment/api-v1", "deployment/client")
            servers_answer(primary, secondary)
            reach(*calls)

        with step("replacing the primary's servers loses no request"), load(*calls):
            restart(dc1, primary.namespace, "statefulset/consul-server")
            servers_answer(primary, secondary)

        with step("replacing the primary's gateways loses no request"), load(*calls):
            restart(dc1, primary.namespace, "deployment/consul-mesh-gateway")
            servers_answer(primary, secondary)

        # Proxies keep their last configuration, so create new pods to prove that the new servers and gateways federate.
        with step("new pods in the secondary log in, call and are called"):
            restart(dc2, secondary.namespace, "deployment/consul-connect-injector")
            restart(dc2, "default", "deployment/api-v1", "deployment/client")
            reach(*calls)

        with step("without its intention in the primary, each call is denied"):
            needs_intention(dc1, *calls)
            needs_intention(dc1, *reversed(calls))

    dc1.kubectl("delete", "-n", "default", "-f", FILES / "billing.yaml")
    primary.uninstall()
