"""Gateway API: permitted requests from outside the mesh reach a pod through a Gateway, and others do not."""

import base64
import contextlib
import copy
import hmac
import json
import socket
import ssl
import tempfile
from pathlib import Path

import controller
from gateway_suite import GROUP, PLURALS, install_crds
from harness import (
    APP_IMAGE,
    EXAMPLES,
    Json,
    Release,
    execute,
    expect,
    request,
    slow_scenario,
    until,
)
from steady_load import steady_load

GATEWAY = "api-gateway"
# A CIDR range that contains no client, and a header that spoofs an address in it.
ELSEWHERE = "192.0.2.0/24"
FORWARDED = {"X-Forwarded-For": "192.0.2.1"}


def resource(kind: str, name: str, spec: Json) -> Json:
    """The manifest of a Gateway API object or of a `consul.hashicorp.com` custom resource."""
    version = f"{GROUP}/v1" if kind in PLURALS else "consul.hashicorp.com/v1alpha1"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def grant(namespace: str, source: str, target: str) -> Json:
    """A ReferenceGrant that lets objects of kind `source` in `namespace` refer to the core kind `target`."""
    spec = {"from": [{"group": GROUP, "kind": source, "namespace": namespace}], "to": [{"group": "", "kind": target}]}
    return resource("ReferenceGrant", target.lower(), spec)


class Edge:
    """The Gateway of the example, in a namespace of its own."""

    def __init__(self, release: Release, namespace: str) -> None:
        self.release = release
        self.cluster = release.cluster
        self.namespace = namespace
        self.address = until("the Service exists", lambda: self.cluster.get(namespace, "service", GATEWAY))["spec"]["clusterIP"]

    def at_pod(self) -> Edge:
        """The Gateway, reached at its pod IP. Going through the Service would let kube-proxy replace the client's address."""
        selector = f"kubernetes.io/service-name={GATEWAY}"
        path = "jsonpath={.items[*].endpoints[*].addresses[0]}"
        direct = copy.copy(self)
        (direct.address,) = self.cluster.kubectl("get", "-n", self.namespace, "endpointslices", "-l", selector, "-o", path).split()
        return direct

    def listen(self, *listeners: Json) -> None:
        """Replaces the Gateway's listeners, keeping the example's HTTP listener on port 80."""
        first = {"name": "http", "protocol": "HTTP", "port": 80, "allowedRoutes": {"namespaces": {"from": "All"}}}
        self.cluster.apply(self.namespace, resource("Gateway", GATEWAY, {"gatewayClassName": "consul", "listeners": [first, *listeners]}))

    def answers(
        self,
        path: str,
        status: int,
        port: int = 80,
        host: str = "gateway.test",
        tls: ssl.SSLContext | None = None,
        *,
        headers: dict[str, str] | None = None,
        text: str = "hello from api-v1",
    ) -> None:
        """Waits until a request gets the given status. A 200 must come from the backend that responds with `text`."""

        def probe() -> bool:
            response = request(self.address, port, path, headers={"Host": host, **(headers or {})}, tls=tls, server_name=host)
            expect(response.status == status and (status != 200 or text in response.text), str(response))
            return True

        until(f"{host}:{port}{path} answers {status}", probe)

    def reports(self, target: str, place: str, condition: str, reason: str, namespace: str = "") -> None:
        """Waits until a status condition of `target` (`KIND/NAME`) has this reason. `place` is a JSONPath below `.status`."""
        path = f'jsonpath={{.status{place}.conditions[?(@.type=="{condition}")].reason}}'
        command = ("get", "-n", namespace or self.namespace, target, "-o", path)
        until(f"{target}{place} has {condition}: {reason}", lambda: self.cluster.kubectl(*command) == reason)

    def entries(self, kind: str) -> list[Json]:
        """The config entries that were written for the Gateway."""
        found = self.release.api.get(f"/v1/config/{kind}?ns={self.release.consul_namespace(self.namespace)}")
        return [entry for entry in found if entry["Name"].startswith(GATEWAY)]


def route(edge: Edge, name: str, path: str, filters: list[Json], backend: tuple[str, int] = ("api-v1", 9091), **spec: Json) -> Json:
    """An HTTPRoute from `path` to the root of the backend."""
    rewrite = {"type": "URLRewrite", "urlRewrite": {"path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/"}}}
    rule = {
        "matches": [{"path": {"type": "PathPrefix", "value": path}}],
        "filters": [rewrite, *filters],
        "backendRefs": [{"name": backend[0], "namespace": edge.namespace, "port": backend[1]}],
    }
    return resource("HTTPRoute", name, {"parentRefs": [{"name": GATEWAY, "namespace": edge.namespace}], "rules": [rule], **spec})


def extension(kind: str, name: str) -> Json:
    """A filter that refers to one of our own resources."""
    return {"type": "ExtensionRef", "extensionRef": {"group": "consul.hashicorp.com", "kind": kind, "name": name}}


def check_example(edge: Edge) -> None:
    """Checks that the example route matches whole path segments, and that the Gateway is Programmed once it has an address."""
    edge.answers("/api", 200)
    edge.answers("/api/index.html", 200)
    edge.answers("/apiindex.html", 404)
    edge.reports("httproute/api", ".parents[0]", "Programmed", "Programmed")
    edge.reports(f"gateway/{GATEWAY}", "", "Programmed", "AddressNotAssigned")
    status = '{"status": {"loadBalancer": {"ingress": [{"hostname": "lb.test"}]}}}'
    edge.cluster.kubectl("patch", "-n", edge.namespace, "service", GATEWAY, "--subresource=status", "-p", status)
    edge.reports(f"gateway/{GATEWAY}", "", "Programmed", "Programmed")


def check_unusable_filter(edge: Edge) -> None:
    """Requests for a route whose auth filter is missing do not fall through to a broader route."""
    edge.answers("/api/index.html", 200)
    auth = extension("RouteAuthFilter", "missing")
    edge.cluster.apply(edge.namespace, route(edge, "guarded", "/api/index.html", [auth]))
    edge.reports("httproute/guarded", ".parents[0]", "Accepted", "UnsupportedValue")
    edge.answers("/api/index.html", 500)
    edge.answers("/api", 200)


def check_own_kinds(edge: Edge) -> None:
    """Covers MeshService backends, retry and timeout filters, and a JWT policy that stays enforced after its CRD is deleted."""
    extended = route(edge, "extended", "/mesh", [extension("RouteRetryFilter", "f"), extension("RouteTimeoutFilter", "f")])
    extended["spec"]["rules"][0]["backendRefs"] = [{"group": "consul.hashicorp.com", "kind": "MeshService", "name": "alias"}]
    edge.cluster.apply(
        edge.namespace,
        resource("MeshService", "alias", {"name": "api-v1"}),
        resource("RouteRetryFilter", "f", {"numRetries": 2, "retryOnStatusCodes": [503]}),
        resource("RouteTimeoutFilter", "f", {"requestTimeout": "20s"}),
        extended,
    )
    edge.listen({"name": "guarded", "protocol": "HTTP", "port": 8080})
    edge.answers("/mesh", 200, 8080)
    target = {"kind": "Gateway", "name": GATEWAY, "sectionName": "guarded"}
    policy = {"targetRef": target, "default": {"jwt": {"providers": [{"name": "okta"}]}}}
    edge.cluster.apply(edge.namespace, resource("GatewayPolicy", "jwt", policy))
    edge.reports("gatewaypolicy/jwt", "", "Accepted", "Accepted")
    edge.answers("/mesh", 403, 8080)

    def encode(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    secret = b"a key for this test and no other"
    keys = json.dumps({"keys": [{"kty": "oct", "alg": "HS256", "k": encode(secret)}]})
    provider = {"issuer": "okta", "jsonWebKeySet": {"local": {"jwks": base64.b64encode(keys.encode()).decode()}}}
    edge.cluster.apply(edge.namespace, resource("JWTProvider", "okta", provider))
    signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256"}, {"iss": "okta"}))
    headers = {"Authorization": f"Bearer {signed}.{encode(hmac.digest(secret, signed.encode(), 'sha256'))}"}
    until("a token is accepted", lambda: request(edge.address, 8080, "/mesh", headers=headers).status == 200)
    edge.answers("/mesh", 403, 8080)
    edge.answers("/mesh", 200)

    def keeps_requirement() -> None:
        until("the Gateway says why", lambda: "deleted with its CRD" in str(edge.cluster.get(edge.namespace, "gateway", GATEWAY)["status"]))
        expect("okta" in str(edge.entries("api-gateway")), "the JWT requirement was dropped with its CRD")
        edge.answers("/mesh", 403, 8080)

    with controller.deleted_crd(edge.cluster, "gatewaypolicies.consul.hashicorp.com"):
        keeps_requirement()
    controller.restart(edge.release)
    edge.cluster.kubectl("patch", "-n", edge.namespace, f"gateway/{GATEWAY}", "--subresource=status", "--type=merge", "-p", '{"status": {"conditions": null, "listeners": null}}')
    keeps_requirement()
    edge.cluster.apply(edge.namespace, resource("GatewayPolicy", "jwt", policy))
    edge.reports(f"gateway/{GATEWAY}", "", "Programmed", "Programmed")

    edge.cluster.apply(edge.namespace, resource("RouteAuthFilter", "missing", policy["default"]))
    edge.answers("/api/index.html", 403)
    expect(request(edge.address, 80, "/api/index.html", headers=headers).status == 200, "the route refuses a valid token")


def check_misnamed_backend(edge: Edge) -> None:
    """A route's status reports a backend whose pods are registered under another name, with or without a configured protocol."""
    cluster, namespace = edge.cluster, edge.namespace
    spec = {"selector": cluster.get(namespace, "service", "api-v1")["spec"]["selector"], "ports": [{"port": 9091}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "renamed"}, "spec": spec}
    cluster.apply(namespace, service, route(edge, "renamed", "/renamed", [], backend=("renamed", 9091)))
    until("the route names the mesh service", lambda: "mesh service api-v1, not renamed" in str(cluster.get(namespace, "httproute", "renamed")))
    cluster.apply(namespace, resource("ServiceDefaults", "renamed", {"protocol": "http"}))
    edge.answers("/renamed", 503)
    edge.reports("httproute/renamed", ".parents[0]", "ResolvedRefs", "BackendNotFound")
    cluster.kubectl("delete", "-n", namespace, "httproute/renamed", "service/renamed", "servicedefaults/renamed")


def check_filters(edge: Edge) -> None:
    """The gateway answers redirects, CORS preflights and injected faults itself, and mirrors requests."""
    redirect = route(edge, "redirect", "/old", [])
    moved = {"type": "RequestRedirect", "requestRedirect": {"scheme": "https"}}
    redirect["spec"]["rules"][0] |= {"filters": [moved], "backendRefs": []}
    cors = {"type": "CORS", "cors": {"allowOrigins": ["https://*.shop.test"], "allowMethods": ["PUT"]}}
    mirror = {"type": "RequestMirror", "requestMirror": {"backendRef": {"name": "api-v1", "port": 9091}, "percent": 50}}
    standard = route(edge, "standard", "/standard", [cors, mirror])
    standard["spec"]["rules"][0] |= {"retry": {"attempts": 2, "backoff": "10ms"}, "timeouts": {"backendRequest": "20s"}}
    fault = route(edge, "fault", "/fault", [extension("RoutePolicyFilter", "fault")])
    policy = resource("RoutePolicyFilter", "fault", {"fault": {"abort": {"status": 418}}, "caseInsensitive": True})
    edge.cluster.apply(edge.namespace, redirect, standard, fault, policy)
    edge.answers("/old/page", 302)
    edge.answers("/FAULT", 418)
    edge.answers("/standard", 200)
    preflight = {"Origin": "https://www.shop.test", "Access-Control-Request-Method": "PUT"}
    response = request(edge.address, 80, "/standard", method="OPTIONS", headers=preflight)
    expect((response.status, response.text) == (200, ""), f"the preflight got {response}")
    edge.reports("httproute/standard", ".parents[0]", "Programmed", "Programmed")


def check_named_ports(edge: Edge) -> None:
    """A backend's port selects a named port of a mesh service, with and without a transparent proxy, and intentions apply to it."""

    def intentions(name: str, source: str) -> Json:
        return resource("ServiceIntentions", name, {"destination": {"name": name}, "sources": [{"name": source, "action": "allow"}]})

    names = {"transparent": "true", "explicit": "false"}
    for name, transparent in names.items():
        # The HTTP servers listen on loopback, so they are reachable only through the sidecar.
        script = f"for port in 8080 9300; do mkdir /tmp/$port; echo {name} $port >/tmp/$port/index.html; httpd -p 127.0.0.1:$port -h /tmp/$port; done"
        app = {
            "name": "app",
            "image": APP_IMAGE,
            "command": ["sh", "-c", f"{script}; trap exit TERM; sleep 3600 & wait"],
            "ports": [{"name": "http", "containerPort": 8080}, {"name": "admin", "containerPort": 9300}],
        }
        settings = {"connect-inject": "true", "connect-service-port": "http,admin", "transparent-proxy": transparent}
        annotations = {f"consul.hashicorp.com/{key}": value for key, value in settings.items()}
        metadata = {"name": name, "labels": {"app": name}}
        ports = [{"name": "web", "port": 80, "targetPort": 8080}, {"name": "ops", "port": 81, "targetPort": "admin"}]
        pod = {"serviceAccountName": name, "terminationGracePeriodSeconds": 2, "containers": [app]}
        edge.cluster.apply(
            edge.namespace,
            resource("ServiceDefaults", name, {"protocol": "http"}),
            intentions(name, GATEWAY),
            {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata},
            {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"selector": {"app": name}, "ports": ports}},
            {"apiVersion": "v1", "kind": "Pod", "metadata": metadata | {"annotations": annotations}, "spec": pod},
            *(route(edge, f"{name}-{port}", f"/{name}/{port}", [], backend=(name, port)) for port in (80, 81)),
        )
    for name in names:
        edge.answers(f"/{name}/81", 200, text=f"{name} 9300")
        edge.answers(f"/{name}/80", 200, text=f"{name} 8080")
    edge.cluster.apply(edge.namespace, *(intentions(name, "web") for name in names))
    for name in names:
        edge.answers(f"/{name}/81", 403)


def check_listener_access(edge: Edge) -> None:
    """Checks that a GatewayPolicy's access rules match on address, path and host, and affect only the targeted listener."""

    def restrict(*access: Json, **fields: Json) -> None:
        target = {"kind": "Gateway", "name": GATEWAY, "sectionName": "private"}
        edge.cluster.apply(edge.namespace, resource("GatewayPolicy", "access", {"targetRef": target, "access": access, **fields}))

    edge.listen({"name": "private", "protocol": "HTTP", "port": 8081})
    edge.answers("/api", 200, 8081)
    restrict({"action": "allow", "ips": [ELSEWHERE]})
    edge.reports("gatewaypolicy/access", "", "Accepted", "Accepted")
    edge.answers("/api", 403, 8081)
    edge.answers("/api", 403, 8081, headers=FORWARDED)
    edge.answers("/api", 200)

    restrict(
        {"action": "deny", "http": {"pathPrefix": "/standard"}},
        {"action": "deny", "hosts": ["staff.test"]},
        {"action": "allow", "ips": [f"{edge.cluster.host}/32"]},
    )
    edge.answers("/api", 200, 8081)
    edge.answers("/standard", 403, 8081)
    edge.answers("/api", 403, 8081, "staff.test")
    edge.answers("/standard", 200)

    restrict({"action": "allow", "remoteIPs": [ELSEWHERE]}, trustedHops=1)
    edge.answers("/api", 403, 8081)
    edge.answers("/api", 200, 8081, headers=FORWARDED)
    edge.cluster.kubectl("delete", "-n", edge.namespace, "gatewaypolicy/access")
    edge.answers("/api", 200, 8081)


def check_route_access(edge: Edge) -> None:
    """A RoutePolicyFilter's access rules apply only to its rule, and denied requests do not fall through to a broader route."""

    def restrict(*access: Json) -> None:
        edge.cluster.apply(edge.namespace, resource("RoutePolicyFilter", "access", {"access": access}))

    restrict({"action": "allow", "ips": [ELSEWHERE]})
    edge.answers("/standard/index.html", 200)
    edge.cluster.apply(edge.namespace, route(edge, "private", "/standard/index.html", [extension("RoutePolicyFilter", "access")]))
    edge.answers("/standard/index.html", 403)
    edge.answers("/standard/index.html", 403, headers=FORWARDED)
    edge.answers("/standard", 200)

    restrict({"action": "deny", "http": {"header": [{"name": "x-guest", "present": True}]}}, {"action": "allow", "ips": [f"{edge.cluster.host}/32"]})
    edge.answers("/standard/index.html", 200)
    edge.answers("/standard/index.html", 403, headers={"X-Guest": "1"})

    restrict({"action": "allow", "ips": ["not an address"]})
    edge.reports("httproute/private", ".parents[0]", "Accepted", "UnsupportedValue")
    edge.answers("/standard/index.html", 500)


def check_backend_grant(edge: Edge, other: str) -> None:
    """Checks that a wildcard-host route in another namespace reaches the backend only while a ReferenceGrant exists."""
    edge.listen()
    edge.cluster.apply(other, route(edge, "shop", "/shop", [], hostnames=["*.shop.test", "shop.test"]))
    edge.reports("httproute/shop", ".parents[0]", "ResolvedRefs", "RefNotPermitted", other)
    edge.answers("/shop", 500, host="www.shop.test")
    install_crds(edge.cluster, "ReferenceGrant", "TCPRoute", "TLSRoute")
    edge.cluster.apply(edge.namespace, grant(other, "HTTPRoute", "Service"))
    edge.answers("/shop", 200, host="www.shop.test")
    edge.answers("/shop", 200, host="shop.test:30080")
    edge.answers("/shop", 404, host="www.other.test")
    edge.cluster.kubectl("delete", "-n", edge.namespace, "referencegrant/service")
    edge.answers("/shop", 500, host="www.shop.test")


def check_added_certificate(edge: Edge, other: str, context: ssl.SSLContext) -> None:
    """A port's first host stays available while a second host's certificate is rolled out, and during a listener rename."""
    cluster, deployment = edge.cluster, f"deployment/{GATEWAY}"

    def call() -> None:
        response = request(edge.address, 443, "/api", headers={"Host": "local.test"}, tls=context, server_name="local.test")
        expect(response.status == 200, str(response))

    edge.reports(f"gateway/{GATEWAY}", ".listeners[1]", "Programmed", "Programmed")
    until("the old pod is gone", lambda: len(cluster.items(edge.namespace, "pods", "component=api-gateway")) == 1)
    edge.answers("/api", 200, 443, "local.test", context)
    with steady_load({"local": call}) as results:
        cluster.kubectl("rollout", "pause", "-n", edge.namespace, deployment)
        cluster.apply(other, grant(edge.namespace, "Gateway", "Secret"))
        edge.reports(f"gateway/{GATEWAY}", ".listeners[2]", "Programmed", "Pending")
        cluster.kubectl("rollout", "resume", "-n", edge.namespace, deployment)
        edge.answers("/api", 200, 443, "granted.test", context)
        template = cluster.get(edge.namespace, "deployment", GATEWAY)["spec"]["template"]
        for name in ("renamed", "local"):
            patch = [{"op": "replace", "path": "/spec/listeners/1/name", "value": name}]
            cluster.kubectl("patch", "-n", edge.namespace, "gateway", GATEWAY, "--type=json", "-p", json.dumps(patch))
            edge.reports(f"gateway/{GATEWAY}", f'.listeners[?(@.name=="{name}")]', "Programmed", "Programmed")
            expect(cluster.get(edge.namespace, "deployment", GATEWAY)["spec"]["template"] == template, "a new name replaces the pods")
            call()
    failed = [result for result in results["local"] if result.error]
    expect(not failed, f"failed during the rollout: {failed}")


def check_https(edge: Edge, other: str) -> None:
    """Checks two HTTPS listeners on port 443: one with a same-namespace certificate, one that needs a ReferenceGrant."""
    cluster, directory = edge.cluster, Path(tempfile.mkdtemp(dir=edge.cluster.scratch))
    execute([cluster.programs.praetor, "tls", "ca", "create"], cluster.env, directory=directory)
    listeners = []
    for number, (name, namespace) in enumerate([("local", edge.namespace), ("granted", other)]):
        create = ("tls", "cert", "create", "-server", f"-additional-dnsname={name}.test")
        execute([cluster.programs.praetor, *create], cluster.env, directory=directory)
        files = directory / f"dc1-server-consul-{number}"
        cluster.kubectl("create", "secret", "tls", name, "-n", namespace, f"--cert={files}.pem", f"--key={files}-key.pem")
        tls = {"certificateRefs": [{"name": name, "namespace": namespace}]}
        listeners.append({"name": name, "protocol": "HTTPS", "port": 443, "hostname": f"{name}.test", "tls": tls})
    edge.listen(*listeners)
    edge.reports(f"gateway/{GATEWAY}", ".listeners[2]", "ResolvedRefs", "RefNotPermitted")
    context = ssl.create_default_context(cafile=directory / "consul-agent-ca.pem")
    check_added_certificate(edge, other, context)
    expect(not edge.entries("inline-certificate"), "a private key is in a config entry")

    validation = {"caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "clients"}]}
    patch = {"spec": {"tls": {"frontend": {"default": {"validation": validation}}}}}
    cluster.kubectl("patch", "-n", edge.namespace, f"gateway/{GATEWAY}", "--type=merge", "-p", json.dumps(patch))
    edge.reports(f"gateway/{GATEWAY}", ".listeners[1]", "ResolvedRefs", "InvalidCACertificateRef")
    cluster.kubectl("create", "configmap", "clients", "-n", edge.namespace, f"--from-file=ca.crt={directory}/consul-agent-ca.pem")
    client = ssl.create_default_context(cafile=directory / "consul-agent-ca.pem")
    client.load_cert_chain(f"{files}.pem", f"{files}-key.pem")
    edge.reports(f"gateway/{GATEWAY}", ".listeners[1]", "Programmed", "Programmed")
    cluster.rollout(edge.namespace, f"deployment/{GATEWAY}")
    edge.answers("/api", 200, 443, "local.test", client)
    with contextlib.suppress(ssl.SSLError, ConnectionResetError):
        response = request(edge.address, 443, "/api", headers={"Host": "local.test"}, tls=context, server_name="local.test")
        expect(False, f"a client without a certificate got {response}")


def check_tcp(edge: Edge) -> None:
    """A TCPRoute reports that its backend has the wrong protocol, and forwards connections once that is fixed."""
    edge.listen({"name": "raw", "protocol": "TCP", "port": 9000})
    spec = {"parentRefs": [{"name": GATEWAY}], "rules": [{"backendRefs": [{"name": "api-v1", "port": 9091}]}]}
    edge.cluster.apply(edge.namespace, resource("TCPRoute", "raw", spec))
    edge.reports("tcproute/raw", ".parents[0]", "ResolvedRefs", "UnsupportedProtocol")
    edge.cluster.apply(edge.namespace, resource("ServiceDefaults", "api-v1", {"protocol": "tcp"}))
    edge.reports("tcproute/raw", ".parents[0]", "Programmed", "Programmed")
    edge.answers("/", 200, 9000)


def check_passthrough(edge: Edge) -> None:
    """A TLSRoute forwards TLS handshakes for its hostname. The plain HTTP backend answers them with an error."""
    edge.listen({"name": "tls", "protocol": "TLS", "port": 9443, "tls": {"mode": "Passthrough"}})
    spec = {"parentRefs": [{"name": GATEWAY}], "hostnames": ["db.test"], "rules": [{"backendRefs": [{"name": "api-v1", "port": 9091}]}]}
    edge.cluster.apply(edge.namespace, resource("TLSRoute", "db", spec))
    edge.reports("tlsroute/db", ".parents[0]", "Programmed", "Programmed")

    def reaches_backend(name: str) -> bool:
        hello = ssl.MemoryBIO()
        with contextlib.suppress(ssl.SSLWantReadError):
            ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname=name).do_handshake()
        with socket.create_connection((edge.address, 9443), timeout=30) as connection, contextlib.suppress(ConnectionResetError):
            connection.sendall(hello.read() + b"\r\n\r\n")
            return connection.recv(5) == b"HTTP/"
        return False

    until("a handshake for db.test reaches the backend", lambda: reaches_backend("db.test"))
    expect(not reaches_backend("other.test"), "a handshake for another name reaches the backend")


def check_deleted_crd(edge: Edge) -> None:
    """Checks that the config entries of routes survive the deletion of the routes' CRD."""
    before = [entry["Name"] for entry in edge.entries("tcp-route")]
    with controller.deleted_crd(edge.cluster, f"tlsroutes.{GROUP}"):
        until("the entry is reported", lambda: any(before[0] in line and "stay in effect" in line for line in controller.log(edge.release).splitlines()))
    expect([entry["Name"] for entry in edge.entries("tcp-route")] == before, "the entry was deleted with its CRD")


def check_ownership(edge: Edge) -> None:
    """A Gateway does not take over a ServiceAccount, and a deleted Gateway leaves nothing behind."""
    cluster, namespace = edge.cluster, edge.namespace
    spec = {"gatewayClassName": "consul", "listeners": [{"name": "http", "protocol": "HTTP", "port": 80}]}
    cluster.apply(namespace, resource("Gateway", "default", spec))
    edge.reports("gateway/default", "", "Accepted", "Invalid")
    expect(not cluster.get(namespace, "deployment", "default"), "a gateway runs with somebody else's ServiceAccount")

    cluster.kubectl("delete", "-n", namespace, f"gateway/{GATEWAY}")
    kinds = ("api-gateway", "http-route", "tcp-route", "file-system-certificate", "service-defaults")
    until("the entries are gone", lambda: not any(edge.entries(kind) for kind in kinds))
    until("the Deployment is gone", lambda: not cluster.get(namespace, "deployment", GATEWAY))


@slow_scenario
def traffic_passes_a_gateway(release: Release) -> None:
    """The CRDs are installed while the controller is running, the optional ones last."""
    cluster = release.cluster
    install_crds(cluster, "GatewayClass", "Gateway", "HTTPRoute")
    with cluster.namespace("gateway-edge") as namespace, cluster.namespace("gateway-other") as other:
        cluster.apply(namespace, EXAMPLES / "mesh/api.yaml", EXAMPLES / "gateway-api.yaml")
        edge = Edge(release, namespace)
        check_example(edge)
        check_unusable_filter(edge)
        check_own_kinds(edge)
        check_misnamed_backend(edge)
        check_filters(edge)
        check_listener_access(edge.at_pod())
        check_route_access(edge.at_pod())
        check_named_ports(edge)
        check_backend_grant(edge, other)
        check_https(edge, other)
        check_tcp(edge)
        check_passthrough(edge)
        check_deleted_crd(edge)
        check_ownership(edge)
