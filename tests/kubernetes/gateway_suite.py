"""The Gateway API's CRDs and conformance suite, from the Go modules that `conformance/go.mod` pins.

Both are downloaded on first use, which must happen before a lab isolates this process from the network.
"""

import functools
import json
import os
import subprocess
from pathlib import Path

from harness import ROOT, Cluster, execute, expect

MODULE = Path(__file__).resolve().with_name("conformance")
# The mesh tests use Istio's echo server. It is a separate Go module, to keep its dependencies out of the suite's module.
ECHO = MODULE / "echo"
OUT = ROOT / "target/conformance"
API = "sigs.k8s.io/gateway-api"
GROUP = "gateway.networking.k8s.io"
PLURALS = {
    "BackendTLSPolicy": "backendtlspolicies",
    "GatewayClass": "gatewayclasses",
    "Gateway": "gateways",
    "GRPCRoute": "grpcroutes",
    "HTTPRoute": "httproutes",
    "ListenerSet": "listenersets",
    "ReferenceGrant": "referencegrants",
    "TCPRoute": "tcproutes",
    "TLSRoute": "tlsroutes",
}


@functools.cache
def source(module: str = API, pinned_in: Path = MODULE) -> Path:
    """The directory of a Go module."""
    return Path(json.loads(execute(["go", "mod", "download", "-json", module], os.environ, directory=pinned_in).stdout)["Dir"])


def install_crds(cluster: Cluster, *kinds: str) -> None:
    """Installs Gateway API CRDs from the experimental channel, which has HTTPRoute's `retry` field."""
    files = [f"--filename={source()}/config/crd/experimental/{GROUP}_{PLURALS[kind]}.yaml" for kind in kinds]
    # Apply server-side: the CRDs are too large for the last-applied-configuration annotation.
    cluster.kubectl("apply", "--server-side", "--force-conflicts", *files)
    for kind in kinds:
        cluster.wait("default", f"crd/{PLURALS[kind]}.{GROUP}", "condition=Established")


def build(mesh: bool) -> None:
    """Compiles the conformance suite and its backend into `OUT`. Optimizing would take longer than it saves."""
    source(f"{API}/conformance")
    flags = ("-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w")
    module, output, packages = (ECHO, "echo/", "tool") if mesh else (MODULE, "echo-basic", f"{API}/conformance/echo-basic")
    for directory, command in (
        (MODULE, ("test", "-c", "-vet=off", *flags, "-o", f"{OUT}/suite", ".")),
        (module, ("build", *flags, "-o", f"{OUT}/{output}", packages)),
    ):
        # The first build exceeds the timeout of `execute`.
        done = subprocess.run(["go", *command], cwd=directory, env=os.environ | {"CGO_ENABLED": "0"}, check=False)
        expect(done.returncode == 0, f"go {command[0]} exited with {done.returncode}")
