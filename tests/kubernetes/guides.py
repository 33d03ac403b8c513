"""configs/kubernetes/bookshop: the getting-started guides of Istio and App Mesh, with their objects passed through `praetor import`."""

import collections
import contextlib
import json
import re
import shlex
import sys
import sysconfig
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from gateway_suite import install_crds
from harness import (
    APP_IMAGE,
    EXAMPLES,
    LAB,
    TIMEOUT,
    Cluster,
    Json,
    Release,
    Response,
    execute,
    expect,
    request,
    slow_scenario,
    step,
    until,
)

FILES = EXAMPLES / "bookshop"
NAMESPACE = "bookshop"
DEPLOYMENTS = ("frontpage-v1", "details-v1", "reviews-v1", "reviews-v2", "reviews-v3", "ratings-v1")
IMAGE = "python:3.15-slim"
# Consecutive requests that must agree before a routing rule counts as applied.
SAMPLES = 10

BOOK, STARS = "The Time Machine", "★★★★"
NO_DETAILS, NO_REVIEWS, NO_RATINGS = (f"{part} are unavailable" for part in ("Details", "Reviews", "Ratings"))


class Shop:
    """The running bookshop, and the gateway in front of it."""

    def __init__(self, release: Release, gateway: str, port: int, path: str) -> None:
        self.release = release
        self.cluster = release.cluster
        self.gateway, self.port, self.path = gateway, port, path
        self.address = ""
        self.applied: set[str] = set()

    def run_import(self, source: str, names: tuple[str, ...], *flags: str) -> str:
        """Imports the app and the given files of a source. The conversion must be lossless."""
        ca = self.cluster.scratch / "bookshop-ca.pem"
        ca.write_text(self.cluster.secret(self.release.namespace, f"{self.release.full_name}-ca-cert", "tls.crt"))
        api = self.release.api
        env = self.cluster.env | {
            "CONSUL_HTTP_ADDR": f"https://{api.host}:{api.port}",
            "CONSUL_HTTP_TOKEN": api.token,
            "CONSUL_CACERT": str(ca),
            "CONSUL_TLS_SERVER_NAME": "localhost",
        }
        files = [FILES / "app.yaml", *(FILES / source / f"{name}.yaml" for name in names)]
        done = execute([self.cluster.programs.praetor, "import", source, *flags, *files], env, check=False)
        expect(done.returncode in (0, 2) and not re.search("^lost ", done.stderr, re.MULTILINE), done.stderr)
        return done.stdout

    def istio(self, *names: str) -> None:
        """Replaces the cluster's resources with the result of importing these Istio files."""
        manifests = self.run_import("istio", ("gateway", *names), "-format", "crd")
        applied = set(self.cluster.kubectl("apply", "-n", NAMESPACE, "-o", "name", "-f", "-", stdin=manifests).split())
        if stale := self.applied - applied:
            self.cluster.kubectl("delete", "-n", NAMESPACE, *stale, f"--timeout={TIMEOUT}s")
        self.applied = applied

        def synced() -> bool:
            for found in json.loads(self.cluster.kubectl("get", "-n", NAMESPACE, *applied, "-o", "json"))["items"]:
                if re.fullmatch("Service.+|Mesh|ProxyDefaults", found["kind"]):
                    condition = found.get("status", {}).get("conditions", [{}])[0]
                    current = condition.get("observedGeneration") == found["metadata"]["generation"]
                    expect(current and condition["status"] == "True", f"{found['kind']} {found['metadata']['name']}: {condition}")
            return True

        until("the resources are synced", synced)

    def get(self, user: str = "", method: str = "GET") -> Response:
        """Requests the front page from outside the mesh."""
        if not self.address:
            service = until("the gateway has a Service", lambda: self.cluster.get(NAMESPACE, "service", self.gateway))
            self.address = service["spec"]["clusterIP"]
        return request(self.address, self.port, self.path, method=method, headers={"Cookie": f"user={user}"})

    def shows(self, *texts: str, user: str = "", status: int = 200, times: int = 1, method: str = "GET") -> None:
        """Waits until several consecutive responses for the front page contain all the given texts."""

        def probe() -> bool:
            for _ in range(times):
                response = self.get(user, method)
                expect(response.status == status and all(text in response.text for text in texts), str(response))
            return True

        until(f"the page shows {texts} with status {status}", probe)

    def versions(self, requests: int) -> collections.Counter[str]:
        """Requests the front page repeatedly, and counts the responses by version of the `reviews` service."""
        return collections.Counter(v for _ in range(requests) for v in re.findall(r"reviews (v\d)", self.get().text) or ["none"])

    def call(self, caller: str, url: str) -> str:
        """Requests a URL from a pod, and returns the body or the error."""
        return self.cluster.exec(NAMESPACE, caller, "app", f"timeout 10 wget -qO- http://{url} 2>&1 || true")

    def gets(self, caller: str, url: str, pattern: str) -> None:
        """Waits until a request from `caller` to `url` returns a body or error that matches `pattern`."""

        def probe() -> bool:
            got = self.call(caller, url)
            expect(re.search(pattern, got), got)
            return True

        until(f"{caller} gets {pattern!r} from {url}", probe)


def build_image(cluster: Cluster) -> None:
    """Builds the app's image from this Python. Its files keep their paths, by which it finds its libraries."""
    python = Path(sys.executable).resolve()
    library = Path(sysconfig.get_path("stdlib")).resolve()
    with tempfile.TemporaryDirectory() as directory:
        launcher = Path(directory, "python3")
        launcher.write_text(f'#!/bin/sh\nexec {shlex.quote(str(python))} "$@"\n')
        launcher.chmod(0o755)
        cluster.run(LAB, "image", IMAGE, launcher, f"{python}={python}", f"{library}={library}")


@contextlib.contextmanager
def bookshop(release: Release, gateway: str, port: int, path: str) -> Iterator[Shop]:
    """Deploys the app, and the pod `outsider`, which has no sidecar."""
    cluster = release.cluster
    install_crds(cluster, "GatewayClass", "Gateway", "HTTPRoute")
    with cluster.namespace(NAMESPACE):
        with step("deploy the bookshop"):
            build_image(cluster)
            cluster.kubectl("create", "configmap", "-n", NAMESPACE, "bookshop", f"--from-file={FILES}/bookshop.py")
            outsider: Json = {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {"name": "outsider", "annotations": {"consul.hashicorp.com/connect-inject": "false"}},
                "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "app", "image": APP_IMAGE, "command": ["sleep", "inf"]}]},
            }
            cluster.apply(NAMESPACE, FILES / "app.yaml", outsider)
            cluster.rollout(NAMESPACE, *(f"deployment/{name}" for name in DEPLOYMENTS))
            cluster.wait(NAMESPACE, "pod/outsider")
        yield Shop(release, gateway, port, path)
    cluster.wait(NAMESPACE, f"namespace/{NAMESPACE}", "delete")


def delete_entries(release: Release) -> None:
    """Deletes the config entries that `import -apply` wrote, in reverse dependency order."""
    query = f"ns={release.consul_namespace(NAMESPACE)}"
    services = (f"service-{kind}" for kind in ("intentions", "router", "splitter", "resolver", "defaults"))
    for kind in ("http-route", "api-gateway", *services):
        for entry in release.api.get(f"/v1/config/{kind}?{query}"):
            release.api.delete(f"/v1/config/{kind}/{entry['Name']}?{query}")
    release.api.delete("/v1/config/mesh/mesh")


@slow_scenario
def the_istio_guide(release: Release) -> None:
    """Follows Istio's guide, importing its objects as custom resources that kubectl applies."""
    with bookshop(release, "ingressgateway", 8080, "/") as shop:
        with step("the gateway serves the page from all versions"):
            shop.istio("allow-all", "permissive")
            shop.shows(BOOK, "Served by")
            until("all versions serve", lambda: set(shop.versions(SAMPLES)) == {"v1", "v2", "v3"})
            shop.gets("deployment/ratings-v1", "frontpage:9080", "<title>Bookshop</title>")
            expect(request(shop.address, shop.port, "/health").status == 404, "the gateway serves a path without a route")
        base = ("allow-all", "permissive", "subsets")
        with step("all to v1"):
            shop.istio(*base, "reviews-v1")
            shop.shows("reviews v1", times=SAMPLES)
        with step("one user to v2"):
            shop.istio(*base, "reviews-tester")
            shop.shows("reviews v2", STARS, user="tester", times=SAMPLES)
            shop.shows("reviews v3", STARS, user="other", times=SAMPLES)
        with step("a delay of 7 s"):
            shop.istio(*base, "reviews-tester", "ratings-delay")
            shop.shows(BOOK, NO_REVIEWS, user="tester")
            shop.shows("reviews v3", STARS)
            began = time.monotonic()
            shop.gets("deployment/reviews-v2", "ratings:9080 --header end-user:tester", "stars")
            expect(time.monotonic() - began >= 7, "ratings answers the tester without the delay")
        routes = ("subsets", "reviews-tester")
        with step("a plaintext caller, then strict mTLS"):
            shop.gets("outsider", "ratings:9080/health", "ratings is healthy")
            shop.istio(*routes, "allow-all", "strict")
            shop.gets("outsider", "ratings:9080/health", "reset by peer|error getting response")
            shop.shows(BOOK, STARS)
        policies = (*routes, "strict", "deny-all")
        with step("deny all"):
            shop.istio(*policies)
            shop.shows("RBAC: access denied", status=403)
        with step("allow GET, one service at a time"):
            shop.istio(*policies, "allow-frontpage")
            shop.shows(NO_DETAILS, NO_REVIEWS)
            shop.shows("RBAC: access denied", status=403, method="POST")
            shop.istio(*policies, "allow-frontpage", "allow-backends")
            shop.shows(BOOK, NO_RATINGS)
            allowed = (*policies, "allow-frontpage", "allow-backends", "allow-ratings")
            shop.istio(*allowed)
            shop.shows(BOOK, STARS)
            expect(BOOK not in shop.call("deployment/ratings-v1", "details:9080"), "ratings may call details")
        with step("one port in plaintext"):
            shop.istio(*allowed, "plaintext-port")
            shop.gets("outsider", "details:9090/health", "details is healthy")
            # ratings may call only the named port, so success shows that the call did not go to the default port.
            shop.gets("deployment/ratings-v1", "details:9090/health", "details is healthy")
            shop.gets("outsider", "details:9080/health", "reset by peer|error getting response")
            shop.shows(BOOK, STARS)


@slow_scenario
def the_app_mesh_guide(release: Release) -> None:
    """Follows App Mesh's guide, importing its objects straight into the servers with `-apply`."""
    with bookshop(release, "ingress", 8088, "/shop") as shop:
        with step("nodes, a router and backends"):
            shop.run_import("appmesh", ("mesh", "router-v1"), "-apply")
            shop.gets("deployment/frontpage-v1", "details:9080", BOOK)
            shop.gets("deployment/frontpage-v1", "reviews:9080", '"v1"')
            shop.gets("deployment/reviews-v2", "ratings:9080", "stars")
            expect("stars" not in shop.call("deployment/frontpage-v1", "ratings:9080"), "frontpage may call what is not its backend")
        with step("a gateway"):
            shop.run_import("appmesh", ("mesh", "router-v1", "gateway"), "-apply")
            shop.cluster.apply(NAMESPACE, FILES / "gateway-pods.yaml")
            shop.shows(BOOK, "reviews v1", times=SAMPLES)
        with step("weights"):
            shop.run_import("appmesh", ("mesh", "router-weights", "gateway"), "-apply")
            shop.shows(STARS, times=SAMPLES)
            # For a 3:1 split, these bounds are more than six standard deviations from the mean.
            served = shop.versions(200)
            expect(set(served) == {"v2", "v3"} and 110 < served["v2"] < 190, f"the versions served {served}")
    delete_entries(release)
