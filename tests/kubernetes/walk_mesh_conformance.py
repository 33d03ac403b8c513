"""The mesh tests of the Gateway API's conformance suite, on a release with TLS and ACLs that serves the routes of Services."""

import re
from collections.abc import Sequence
from pathlib import Path

import walk_conformance
from gateway_suite import API, ECHO, MODULE, OUT, PLURALS, install_crds, source
from harness import EXAMPLES, LAB, Cluster, Json, Release, expect, step

REPORT = MODULE / "mesh-report.yaml"
NAMESPACE = "gateway-conformance-mesh"

# The features are listed here, because the Gateway API has no stable object in which a mesh declares them.
FEATURES = (
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteResponseHeaderModification",
    "Mesh",
    "MeshClusterIPMatching",
    "MeshConsumerRoute",
    "MeshHTTPRouteBackendRequestHeaderModification",
    "MeshHTTPRouteNamedRouteRule",
    "MeshHTTPRouteQueryParamMatching",
    "MeshHTTPRouteRedirectPath",
    "MeshHTTPRouteRedirectPort",
    "MeshHTTPRouteRewritePath",
    "MeshHTTPRouteSchemeRedirect",
)

POD = re.compile(r"(?m)^        version: (v\d)\n    spec:\n")
MESH_POD = r"""        version: \1
      annotations:
        consul.hashicorp.com/connect-inject: "true"
        consul.hashicorp.com/connect-service-port: "8080"
    spec:
      serviceAccountName: echo-\1
"""


def original() -> str:
    """The suite's base manifests."""
    return (source(f"{API}/conformance") / "mesh/manifests.yaml").read_text()


def manifests(cluster: Cluster) -> Path:
    """Writes the base manifests with what pods need to join the mesh: a sidecar, a declared port, and an identity for each version."""
    text, pods = POD.subn(MESH_POD, original())
    expect(pods == text.count("kind: Deployment"), "the suite's Deployments have changed")
    file = cluster.scratch / "mesh-manifests.yaml"
    file.write_text(text)
    return file


def resource(kind: str, name: str, spec: Json) -> Json:
    """One of our custom resources."""
    return {"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def configure(cluster: Cluster) -> None:
    """Sets the protocol and admits all callers.

    Two tests call addresses that lead to no mesh service: a pod's, and that of a Service for both versions while it has no route.
    Those calls are plaintext, so mTLS is permissive.
    """
    for name in (NAMESPACE, f"{NAMESPACE}-consumer"):
        accounts = [{"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": f"echo-{version}"}} for version in ("v1", "v2")]
        cluster.apply(name, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}, *accounts)
    everyone = {"destination": {"name": "*"}, "sources": [{"name": "*", "namespace": "*", "action": "allow"}]}
    for namespace, item in (
        ("default", resource("Mesh", "mesh", {"allowEnablingPermissiveMutualTLS": True})),
        ("default", resource("ProxyDefaults", "global", {"config": {"protocol": "http"}, "mutualTLSMode": "permissive"})),
        (NAMESPACE, resource("ServiceIntentions", "everyone", everyone)),
    ):
        cluster.apply(namespace, item)
        cluster.wait(namespace, f"{item['kind']}/{item['metadata']['name']}", "condition=Synced")


def install(release: Release) -> None:
    """Installs everything that the suite needs. The pods of an earlier run are replaced, so that they have the new image."""
    cluster = release.cluster
    with step("load the backend and the CRDs"):
        certificates = source("istio.io/istio", ECHO) / "tests/testdata/certs/dns"
        files = (OUT / "echo/server", OUT / "echo/client", f"{certificates}/cert-chain.pem=/cert.crt", f"{certificates}/key.pem=/cert.key")
        for image in set(re.findall(r"image: (\S+)", original())):
            cluster.run(LAB, "image", image, *files)
        install_crds(cluster, *PLURALS)
    with step("helm install"):
        cluster.kubectl("delete", "pods", "-n", release.namespace, "--all")
        routes = {"enabled": True, "consumerRoutes": True}
        release.install(EXAMPLES / "mesh/values.yaml", {"connectInject": {"apiGateway": {"meshRoutes": routes}}})
        cluster.kubectl("delete", "pods", "-A", "-l", "app=echo")
    with step("configure the mesh"):
        configure(cluster)


def run(release: Release, tests: Sequence[str], flags: Sequence[str]) -> None:
    """Runs the named tests. Without names, runs all and writes the report."""
    options = walk_conformance.options(tests, REPORT) | {"conformanceProfiles": ["MESH-HTTP"], "supportedFeatures": FEATURES}
    walk_conformance.run_suite(release, options, tests, [f"-mesh-manifests={manifests(release.cluster)}", *flags])
