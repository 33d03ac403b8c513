"""The leader's node loses power while applications write through each address of the servers."""

import functools
import re
import time
from pathlib import Path

from harness import Api, Release, expect, step, until
from nodes_site import last_failure, summary
from steady_load import steady_load
from walk_nodes import FAILOVER, power
from walk_operations import lose_volumes, refuses, voters
from walk_restart import three_voters

VALUES = Path(__file__).resolve().with_name("values") / "lost-server.yaml"
WORKER = "lab2"


def install(release: Release) -> None:
    """Runs two servers on the first node, and the leader on the worker."""
    cluster = release.cluster
    power(cluster, "on", WORKER)
    cluster.kubectl("cordon", WORKER)
    release.install(VALUES)
    cluster.kubectl("uncordon", WORKER)
    cluster.kubectl("cordon", "lab")
    cluster.kubectl("delete", "pod", "-n", release.namespace, "consul-server-2")
    cluster.rollout(release.namespace, "statefulset/consul-server", "daemonset/consul-client")
    cluster.kubectl("uncordon", "lab")
    addresses = [release.server(number).host for number in range(3)]
    until("three servers vote", lambda: three_voters(release.api, set(addresses)))

    def worker_leads() -> bool:
        [last] = (one for one in release.api.get("/v1/operator/raft/configuration")["Servers"] if one["Node"] == "consul-server-2")
        if not last["Leader"]:
            release.api.call("POST", f"/v1/operator/raft/transfer-leader?id={last['ID']}")
        return bool(last["Leader"])

    until("the server on the worker leads", worker_leads)


def recover(release: Release) -> None:
    """The server on the worker does not answer, and Kubernetes cannot delete its pod."""
    lose_volumes(release, 1)
    refuses(release, "add -lost=consul-server-2")
    printed = release.cli("recover", "-lost=consul-server-2", "-yes").stdout
    expect(release.server(0).get("/v1/kv/lost-server?consistent"), "the key is missing")
    release.cluster.run("sh", "-ec", "\n".join(re.findall(r"kubectl delete .*", printed)))
    expect("delete that Node" in printed, printed)
    release.cluster.kubectl("delete", "node", WORKER)
    voters(release, 3)


def run(release: Release) -> None:
    """Measures the failed writes. Those through the node's client agent must end within `FAILOVER` seconds."""
    cluster = release.cluster
    with step("helm install with client agents and a server on a worker"):
        install(release)
    service = cluster.get(release.namespace, "service", "consul-server-api")["spec"]["clusterIP"]
    [agent] = (pod for pod in cluster.items(release.namespace, "pods", "component=client") if pod["spec"]["nodeName"] == "lab")
    apis = {"The client agent at HOST_IP": Api(agent["status"]["hostIP"], 8500), "The cluster IP": Api(service, 8500)}
    senders = {name: functools.partial(api.put, "/v1/kv/lost-server", 1) for name, api in apis.items()}
    until("both addresses work", lambda: all(send() for send in senders.values()))

    def is_noticed() -> bool:
        pod = cluster.get(release.namespace, "pod", "consul-server-2")
        return any(one["type"] == "Ready" and one["status"] != "True" for one in pod["status"]["conditions"])

    with step("the worker loses power"), steady_load(senders) as results:
        began = time.monotonic()
        power(cluster, "off", WORKER)
        print(f"the power was off after {time.monotonic() - began:.1f} s")
        until("Kubernetes notices", is_noticed)
    print("| Address | Failed writes |", "|---|--:|", *(f"| {name} | {summary(own)} |" for name, own in results.items()), sep="\n")
    print(*(f"{name}: {[one for one in own if one.error][-1:]}" for name, own in results.items()), sep="\n")
    through_agent, through_service = map(last_failure, results.values())
    expect(through_service > 0, "no write has noticed the loss")
    expect(through_agent <= FAILOVER, f"writes through the client agent failed until {through_agent:.0f} s")
    with step("another server loses its volume, and the last one recovers"):
        recover(release)
