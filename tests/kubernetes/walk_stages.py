"""A release with gateways and a client agent is secured under load, as the page on operations says, and back."""

import contextlib
import http.client
import json
from collections.abc import Callable, Iterator
from pathlib import Path

import gateway_suite
from harness import Api, Failure, Json, Release, expect, step, until
from nodes_site import GATEWAY, GREETING, PORT, call, workload
from outside import outside
from steady_load import steady_load
from walk_operations import Page

VALUES = Path(__file__).resolve().with_name("values") / "stages.yaml"
EXTERNAL_PORT = 19402


def resource(kind: str, name: str, spec: Json) -> Json:
    """A custom resource."""
    return {"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def intentions(destination: str, action: str, *sources: str) -> Json:
    """The intentions of a destination."""
    return resource("ServiceIntentions", destination, {"destination": {"name": destination}, "sources": [{"name": name, "action": action} for name in sources]})


def manifests(host: str) -> list[Json]:
    """`api-v1` is behind an API gateway and an ingress gateway. `web` relays the host's connections to `legacy`, which runs on the host."""
    relays = {"transparent-proxy-exclude-inbound-ports": str(PORT), "connect-service-upstreams": "legacy:9001"}
    listener = {"port": 5000, "protocol": "http", "services": [{"name": "api-v1", "hosts": ["*"]}]}
    api = workload("api-v1", f"echo {GREETING} api-v1 >/tmp/index.html; httpd -f -p {PORT} -h /tmp", 1, {}, {})
    web = workload("web", f"nc -ll -p {PORT} -e nc 127.0.0.1 9001", 1, relays, {})
    for *_, deployment in (api, web):
        deployment["spec"]["template"]["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "100m"}}
    return [
        *api,
        *web,
        resource("Registration", "legacy", {"node": "host", "address": host, "service": {"name": "legacy", "port": EXTERNAL_PORT}}),
        resource("TerminatingGateway", "terminating-gateway", {"services": [{"name": "legacy"}]}),
        resource("IngressGateway", "ingress-gateway", {"listeners": [listener]}),
    ]


class Paths:
    """The way through each gateway."""

    def __init__(self, release: Release) -> None:
        self.release = release
        cluster = release.cluster
        cluster.wait("default", "service/api-gateway", "create")
        services = cluster.items("default", "services") + cluster.items(release.namespace, "services")
        addresses = {one["metadata"]["name"]: one["spec"]["clusterIP"] for one in services}
        self.senders = {
            "API gateway": lambda: call(addresses["api-gateway"], 80, "/api"),
            "ingress gateway": lambda: call(addresses["consul-ingress-gateway"], 5000),
            "terminating gateway": lambda: call(addresses["web"], PORT),
        }

    def follow(self) -> None:
        """Requires a deny and then an allow to take effect on each."""
        for action in ("deny", "allow"):
            self.release.cluster.apply("default", intentions("api-v1", action, "api-gateway", "ingress-gateway"), intentions("legacy", action, "web"))
            for name, send in self.senders.items():
                until(f"the {name} follows the {action}", lambda: succeeds(send) == (action == "allow"))  # noqa: B023

    @contextlib.contextmanager
    def no_failed_request(self) -> Iterator[None]:
        """Sends requests through each throughout the block."""
        with steady_load(self.senders) as results:
            yield
        failed = {name: errors for name, own in results.items() if (errors := [one for one in own if one.error])}
        expect(not failed, "\n".join(f"{name}: {len(errors)} of {len(results[name])} failed: {errors[:3]} to {errors[-1]}" for name, errors in failed.items()))
        print(f"   {sum(map(len, results.values()))} requests, none failed")


def succeeds(send: Callable[[], bool]) -> bool:
    """Whether a request is answered by its destination."""
    try:
        return send()
    except Failure, OSError, http.client.HTTPException:
        return False


def works(release: Release, paths: Paths) -> None:
    """All proxies follow, the client agent accepts a write, and `status` finds nothing."""
    paths.follow()
    server = release.server(0)
    until("the client agent writes", lambda: Api(release.cluster.node, server.port, server.token, server.tls).put("/v1/kv/stages", 1))
    until("the mesh gateway is healthy", lambda: server.get("/v1/health/service/mesh-gateway?passing"))
    until("status finds no problem", lambda: release.cli("status"))


def run(release: Release) -> None:
    """Takes all stages in both directions."""
    cluster, page = release.cluster, Page(release)

    def upgrade(values: str) -> None:
        page.shell(f"helm upgrade consul packaging/chart -n consul --reuse-values --wait --wait-for-jobs --set {values}")

    with outside(cluster) as vm:
        with step("helm install with gateways and a client agent"):
            vm.application(EXTERNAL_PORT, f"{GREETING} legacy", vm.address)
            gateway_suite.install_crds(cluster, "GatewayClass", "Gateway", "HTTPRoute")
            release.install(VALUES)
            cluster.apply("default", GATEWAY, *manifests(vm.address))
            paths = Paths(release)
            works(release, paths)
        with step("secure the release"):
            with paths.no_failed_request():
                page.follow("Secure a running release")
            works(release, paths)
        with step("relax the stages"), paths.no_failed_request():
            upgrade("global.gossipEncryption.stage=send,global.tls.stage=permissive,global.acls.stage=permissive")
            upgrade("global.gossipEncryption.stage=accept,global.acls.manageSystemACLs=false")
        with step("turn the features off"):
            upgrade("global.gossipEncryption.autoGenerate=false,global.tls.enabled=false")
            page.run("secure-pods")
            works(release, paths)
        cluster.kubectl("delete", "-n", "default", "-f", "-", stdin="".join(f"---\n{json.dumps(one)}\n" for one in manifests(vm.address)))
        cluster.kubectl("delete", "-n", "default", "serviceintentions/legacy")
        cluster.kubectl("delete", "-n", "default", "-f", GATEWAY)
        release.uninstall()
