"""Fault injection for the controller, shared by the scenarios of several modules."""

import contextlib
import json
import re
from collections.abc import Iterator
from pathlib import Path

from harness import LAB, TIMEOUT, Cluster, Json, Release, until

SELECTOR = "component=connect-injector"


def log(release: Release) -> str:
    """Everything that the controller's pods have logged."""
    return release.cluster.kubectl("logs", "-n", release.namespace, "-l", SELECTOR, "--tail=-1")


def leader(release: Release) -> str:
    """The name of the controller pod that holds the leader Lease; empty if there is none."""
    lease = release.cluster.get(release.namespace, "lease", f"{release.full_name}-connect-injector")
    return str(lease["spec"].get("holderIdentity", "")).partition("_")[0]


def restart(release: Release) -> None:
    """Replaces the controller's pods."""
    release.cluster.kubectl("delete", "pods", "-n", release.namespace, "-l", SELECTOR)
    release.cluster.rollout(release.namespace, f"deployment/{release.full_name}-connect-injector")


@contextlib.contextmanager
def deleted_crd(cluster: Cluster, name: str) -> Iterator[None]:
    """Deletes a CRD and its objects, and recreates the CRD when the block ends."""
    crd = cluster.get("default", "crd", name)
    crd["metadata"] = {key: value for key, value in crd["metadata"].items() if key in ("name", "labels", "annotations")}
    cluster.kubectl("delete", "crd", name, f"--timeout={TIMEOUT}s")
    try:
        yield
    finally:
        cluster.kubectl("create", "-f-", stdin=json.dumps(crd))
        cluster.wait("default", f"crd/{name}", "condition=Established")


@contextlib.contextmanager
def without_access(release: Release, resource: str) -> Iterator[None]:
    """Removes a resource from the controller's ClusterRole for the duration of the block."""
    cluster, name = release.cluster, f"{release.full_name}-connect-injector"
    rules = cluster.get("default", "clusterrole", name)["rules"]

    def write(new: Json) -> None:
        cluster.kubectl("patch", "clusterrole", name, "--type=merge", "--field-manager=helm", "-p", json.dumps({"rules": new}))

    left = [rule | {"resources": [one for one in rule["resources"] if one != resource]} for rule in rules]
    write([rule for rule in left if rule["resources"]])
    try:
        yield
    finally:
        write(rules)


@contextlib.contextmanager
def silent_watches(release: Release) -> Iterator[None]:
    """Drops all packets of the leader's idle connections to the API server. New ones work.

    Pooled connections are among them, so the leader may recover by losing its Lease before a watch times out.
    """
    cluster = release.cluster
    address = cluster.get(release.namespace, "pod", leader(release))["status"]["podIP"]
    port = cluster.get("default", "service", "kubernetes")["spec"]["ports"][0]["targetPort"]
    node = (Path(cluster.env["K8S_LAB"]) / "run/pid").read_text().strip()

    def idle_ports() -> list[str]:
        listing = cluster.run("nsenter", "-t", node, "-n", "ss", "-HOtni", "state", "established", f"sport = :{port}").stdout
        found = re.findall(rf"{re.escape(address)}]?:(\d+) .*lastrcv:(\d+)", listing)
        idle = [source for source, milliseconds in found if int(milliseconds) > 3000]
        return idle if len(found) - len(idle) <= 1 else []

    ports = until("only the Lease's connection is busy", idle_ports)

    def rules(action: str) -> None:
        lines = (f"iptables {action} INPUT -p tcp -s {address} --sport {source} -j DROP" for source in ports)
        replies = (f"iptables {action} OUTPUT -p tcp -d {address} --dport {source} -j DROP" for source in ports)
        cluster.run(LAB, "node", "sh", "-ec", "\n".join([*lines, *replies]))

    rules("-I")
    try:
        yield
    finally:
        rules("-D")
