"""configs/kubernetes/peering: Kubernetes, with TLS and ACLs, peers with a server outside in both roles."""

from harness import EXAMPLES, Release, answers, expect, step, until
from outside import Outside, outside
from resources import Space, resource

FILES = EXAMPLES / "peering"
GREETING = "hello from counting"


def run(release: Release) -> None:
    """Runs the unmodified example, then swaps the acceptor and dialer roles."""
    cluster = release.cluster
    here = Space(release, "default")
    with outside(cluster) as vm:
        with step("helm install with peering"):
            release.install(FILES / "values.yaml")
            vm.agent(FILES / "west.hcl")
            cluster.apply("default", FILES / "mesh.yaml", FILES / "app.yaml")
            here.reaches("mesh", "mesh")
        accept(here, vm)
        dial(here, vm)
    cluster.kubectl("delete", "-n", "default", "-f", FILES / "app.yaml")
    release.uninstall()


def is_active(here: Space, kind: str, name: str) -> None:
    """Waits until a peering resource reports the state ACTIVE."""
    cluster = here.release.cluster
    until(f"{kind}/{name} is ACTIVE", lambda: cluster.get(here.name, kind, name).get("status", {}).get("state") == "ACTIVE")


def accept(here: Space, vm: Outside) -> None:
    """Peers with Kubernetes as the acceptor, which generates the peering token."""
    cluster = here.release.cluster
    with step("a PeeringAcceptor writes a token, and the peer dials the mesh gateway"):
        cluster.apply(here.name, FILES / "peering.yaml")
        token = until("the Secret exists", lambda: cluster.secret(here.name, "west-token", "data"))
        vm.praetor("peering", "establish", "-name", "k8s", "-peering-token", token)
        is_active(here, "peeringacceptor", "west")

    with step("a service that is exported to a SamenessGroup is reached"):
        vm.envoy("dashboard", "-sidecar-for", "dashboard")
        answers("127.0.0.1", 19401, GREETING)

    with step("a higher version renews the token"):
        cluster.kubectl("annotate", "-n", here.name, "peeringacceptor/west", "consul.hashicorp.com/peering-version=1")
        until("the token is new", lambda: cluster.secret(here.name, "west-token", "data") != token)
        answers("127.0.0.1", 19401, GREETING)

    with step("deleting the resource ends the peering"):
        here.delete("peeringacceptor/west")
        until("the peer is told", lambda: vm.api.get("/v1/peering/k8s")["State"] == "TERMINATED")
        until("the Secret is gone", lambda: not cluster.get(here.name, "secret", "west-token"))
        vm.praetor("peering", "delete", "-name", "k8s")
        until("no peering is left", lambda: not vm.api.get("/v1/peerings") and not here.release.api.get("/v1/peerings"))


def dial(here: Space, vm: Outside) -> None:
    """Peers with Kubernetes as the dialer, which uses the peer's token."""
    with step("a PeeringDialer waits for its Secret, then dials"):
        spec = {"peer": {"secret": {"name": "given", "key": "data", "backend": "kubernetes"}}}
        here.apply(resource("PeeringDialer", "west", spec))
        message = here.reaches("peeringdialer", "west", "InvalidSpecError")
        expect("Secret given does not exist" in message, message)
        token = vm.praetor("peering", "generate-token", "-name", "k8s")
        here.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "given"}, "stringData": {"data": token + "\n"}})
        is_active(here, "peeringdialer", "west")
        answers("127.0.0.1", 19401, GREETING)
        here.delete("peeringdialer/west", "secret/given")
