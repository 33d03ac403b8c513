"""Three workers under load are upgraded, drained, lost and rebooted. No write is lost, and no denied call succeeds."""

import concurrent.futures
import math
from pathlib import Path

import gateway_suite
import walk_ca
from harness import EXAMPLES, LAB, TIMEOUT, Cluster, Release, expect, step, until
from nodes_site import CALLERS, WORKERS, Site
from walk_upgrade import OLD_IMAGE, images

VALUES = Path(__file__).resolve().with_name("values") / "nodes.yaml"
# Seconds within which mesh traffic must fail over from a dead node.
FAILOVER = 10


def power(cluster: Cluster, state: str, *nodes: str) -> None:
    """Switches workers on or off at the same time."""
    with concurrent.futures.ThreadPoolExecutor(len(nodes)) as pool:
        list(pool.map(lambda node: cluster.run(LAB, f"power-{state}", node), nodes))


def restart(site: Site, *names: str) -> None:
    """Starts a rolling restart of Deployments."""
    site.cluster.kubectl("rollout", "restart", "-n", "default", *(f"deployment/{name}" for name in names))


def upgrade_and_roll_back(site: Site) -> None:
    """Upgrades and rolls back the release, and ends with the current version in all pods."""
    release = site.release

    def replaces_the_gateway(is_old: bool) -> None:
        def is_replaced() -> bool:
            return all((pod["spec"]["containers"][0]["image"] == OLD_IMAGE) == is_old for pod in site.pods("component=api-gateway"))

        until("the gateway's pods are replaced", is_replaced)

    # Writes may fail during the upgrade, because 0.2.0 servers exit while their Service still routes to them.
    with site.measure("`helm upgrade`, and a restart of the application", writes=math.inf):
        release.install(VALUES)
        replaces_the_gateway(is_old=False)
        restart(site, "api-v1")
    with site.measure("`helm rollback`, and a restart of the application"):
        release.helm("rollback")
        replaces_the_gateway(is_old=True)
        restart(site, "api-v1")
    expect(images(release, release.namespace) == images(release, "default") == {OLD_IMAGE}, "a pod runs another image")
    with step("a second upgrade"):
        release.install(VALUES)
        replaces_the_gateway(is_old=False)
        restart(site, "api-v1", *CALLERS)
        site.settle()


def drain_each_node(site: Site) -> None:
    """Drains the nodes as a node upgrade does: relying on the disruption budgets, without waiting between nodes."""
    with site.measure("Each node is drained"):
        for node in WORKERS:
            site.cluster.kubectl("drain", node, "--ignore-daemonsets", "--delete-emptydir-data", f"--timeout={TIMEOUT}s")
            site.cluster.kubectl("uncordon", node)
    # Restart `api-v1` to spread its pods over all workers again.
    restart(site, "api-v1")
    site.settle()


def leader_node(site: Site) -> str:
    """The node of the Raft leader."""
    address = site.api.get("/v1/status/leader").partition(":")[0]
    return str(next(pod["spec"]["nodeName"] for pod in site.pods("component=server") if pod["status"]["podIP"] == address))


def controller_node(site: Site) -> str:
    """The node of the controller that holds the Lease."""
    namespace = site.release.namespace
    [lease] = site.cluster.items(namespace, "leases")
    return str(site.cluster.get(namespace, "pod", lease["spec"]["holderIdentity"].partition("_")[0])["spec"]["nodeName"])


def lose(site: Site, name: str, node: str) -> None:
    """Powers a node off until the catalog reflects its loss."""
    cluster = site.cluster
    lost = {pod["status"]["podIP"] for pod in site.pods("app=api-v1") if pod["spec"]["nodeName"] == node}
    expect(lost, f"{node} has no instance")
    # Use a live pod, as a health-checking load balancer would. The cluster IP routes to a dead pod until Kubernetes notices.
    gateway = next(pod["status"]["podIP"] for pod in site.pods("component=api-gateway") if pod["spec"]["nodeName"] != node)

    def catalog_knows() -> bool:
        return not lost & {row["Service"]["Address"] for row in site.api.get("/v1/health/connect/api-v1?passing")}

    with site.measure(name, calls=FAILOVER, writes=math.inf, gateway=gateway):
        power(cluster, "off", node)
        until("the lost instance is critical", catalog_knows)
        power(cluster, "on", node)


def reboot(site: Site) -> None:
    """Power-cycles all workers, which gives every pod on them a new address."""
    with site.measure("All nodes lose power and boot", calls=math.inf, writes=math.inf):
        power(site.cluster, "off", *WORKERS)
        power(site.cluster, "on", *WORKERS)


def rotate_ca(site: Site) -> None:
    """Rotates the agent TLS CA under load, following the documented procedure."""
    with site.measure("The agent CA is rotated"):
        walk_ca.rotate(site.release, VALUES)


def uninstall_without_a_node(site: Site) -> None:
    """Uninstalls with a node down: its controller pod never reports an exit, and the hook's pod is first scheduled there."""
    cluster = site.cluster
    with step("helm uninstall removes the finalizers while the controller's node is lost"):
        node = controller_node(site)
        others = set(WORKERS) - {node}
        cluster.kubectl("cordon", *others)
        power(cluster, "off", node)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            helm = pool.submit(cluster.run, "helm", "uninstall", site.release.name, "-n", site.release.namespace)
            until("the hook is scheduled", lambda: any(pod["spec"].get("nodeName") == node for pod in site.pods("component=uninstall")))
            cluster.kubectl("uncordon", *others)
            helm.result()
        expect(not cluster.get("default", "serviceintentions", "api-v1")["metadata"].get("finalizers"), "a finalizer is left")


def install(release: Release, old_chart: Path | None) -> Site:
    """Adds the workers. The first node keeps the control plane and the callers."""
    cluster = release.cluster
    with step("helm install on three workers"):
        power(cluster, "on", *WORKERS)
        cluster.kubectl("cordon", "lab")
        gateway_suite.install_crds(cluster, "GatewayClass", "Gateway", "HTTPRoute")
        if old_chart:
            release.install(VALUES, {"global": {"image": OLD_IMAGE}}, chart=old_chart)
        else:
            release.install(VALUES)
        if cluster.programs.envoy:
            cluster.apply("default", EXAMPLES / "envoy-lost-nodes.yaml")
        return Site(release)


def run(release: Release, old_chart: Path | None) -> None:
    """Runs the multi-node test. Other tests cannot use the lab afterwards."""
    site = install(release, old_chart)
    if old_chart:
        upgrade_and_roll_back(site)
    drain_each_node(site)
    rotate_ca(site)
    # Node losses run last. For two minutes afterwards, stale conntrack entries route reused source ports to the dead pod.
    lose(site, "The leader's node loses power", leader_node(site))
    lose(site, "The controller's node loses power", controller_node(site))
    reboot(site)
    print("| Operation | Duration | Mesh | Gateway | KV writes |", "|---|--:|--:|--:|--:|", *site.rows, sep="\n")
    uninstall_without_a_node(site)
    expect(not site.problems, "\n".join(site.problems))
