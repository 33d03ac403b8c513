"""`builtin/ext-authz` behaves the same in Envoy and the built-in proxy, as seen by the client, authorizer and application."""

import contextlib
import itertools
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import IO, TYPE_CHECKING

import grpc
from api_gateway import listener
from cases import case
from datacenter import Datacenter, Json, ask, free_port, upstream
from differential import difference
from recorder import Recorder, Request, read_body
from wire import fields, message

if TYPE_CHECKING:
    import socket

KINDS = ("envoy", "built-in")
COMPARED = ("x-user", "x-list", "x-secret", "x-other", "x-added", "x-envoy-auth-partial-body", "authorization", "location", "content-type")
SENT = {"X-User": "forged", "X-List": "a", "X-Secret": "1", "Authorization": "Bearer t", "X-Other": "1"}
VERDICTS = {"allow": 200, "anonymous": 200, "empty": 200, "deny": 401, "error": 502}
"""The status that the client must get, by the keyword in its request path."""
HTTP_ANSWERS = {
    "allow": "200 OK\r\nX-User: ada\r\nX-List: b\r\nX-Other: 2\r\nX-Envoy-Auth-Headers-To-Remove: x-secret, host",
    "anonymous": "200 OK",
    "empty": "200 OK\r\nX-User: ",
    "deny": "401 Unauthorized\r\nLocation: /login\r\nX-User: none\r\nX-Other: 2\r\nContent-Type: text/html",
    "error": "500 Internal Server Error",
}


def header(name: str, value: str, *more: tuple[int, bytes]) -> bytes:
    return message((1, message((1, name), (2, value))), *more)


CHANGES = [(2, header("x-user", "ada")), (2, header("x-list", "b", (2, message((1, 1))))), (5, b"x-secret"), (6, header("x-other", "2"))]
GRPC_ANSWERS = {
    "allow": message((1, b""), (3, message(*CHANGES, (7, message((1, "a"), (2, "set"))), (8, "key")))),
    "anonymous": message((1, b"")),
    "empty": b"",
    "deny": message((1, message((1, 7))), (2, message((1, message((1, 401))), (2, header("location", "/login")), (3, "no")))),
}


def word(target: str) -> str:
    return target.partition("?")[0].rpartition("/")[2]


def shown(request: Request) -> Json:
    return {"line": (request.method, request.target), "body": request.body} | {name: ",".join(request.values(name)) for name in COMPARED}


class Authorizer(Recorder):
    """An authorizer that speaks HTTP and gRPC, and records the last request."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        super().__init__("authorizer")
        self.asked: Json = {}
        self.for_connections = "deny"
        methods = {"Check": grpc.unary_unary_rpc_method_handler(self.check)}
        server = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("envoy.service.auth.v3.Authorization", methods)])
        self.grpc_port: int = server.add_insecure_port("127.0.0.1:0")
        server.start()
        stack.callback(server.stop, 0)

    def answer(self, request: Request, stream: IO[bytes], connection: socket.socket) -> bool:
        read_body(stream, request)
        self.asked = shown(request)
        if answer := HTTP_ANSWERS.get(word(request.target)):
            connection.sendall(f"HTTP/1.1 {answer}\r\nContent-Length: 2\r\n\r\nno".encode())
        return True

    def check(self, request: bytes, context: Json) -> bytes:
        attributes = fields(fields(request)[1][0])
        source, http = fields(attributes[1][0]), fields(b"".join(fields(b"".join(attributes[4]))[2]))
        headers = {pair[1][0].decode(): pair[2] for pair in map(fields, http[3])}
        metadata = [sorted(fields(entry[2][0])[1]) for entry in map(fields, fields(b"".join(attributes[11]))[1])]
        # Skip field 9, `size`, which Envoy sets to the number of bytes received so far.
        self.asked = {f"field {number}": http[number] for number in (2, 4, 5, 6, 10, 11, 12)}
        self.asked |= {name: headers.get(name) for name in (*COMPARED, ":authority", ":method", ":path", ":scheme")}
        self.asked |= {"source": (source[4], source[5]), "metadata": metadata, "x-added": dict(context.invocation_metadata()).get("x-added")}
        verdict = word(http[4][0].decode()) if http[4] else self.for_connections
        if verdict not in GRPC_ANSWERS:
            context.abort(grpc.StatusCode.INTERNAL, verdict)
        return GRPC_ANSWERS[verdict]

    def config(self, protocol: str, mark: str) -> Json:
        """Configures the extension to send `mark` to the authorizer in the header `x-added`."""
        added = [{"Key": "x-added", "Value": mark}]
        if protocol == "grpc":
            service = {"Target": {"URI": f"127.0.0.1:{self.grpc_port}", "Timeout": "8s"}, "InitialMetadata": added}
            return {"GrpcService": service, "IncludePeerCertificate": True}
        names = {
            "UpstreamHeaders": {"SafeRegex": "X-User.*"},
            "UpstreamHeadersToAppend": {"Exact": "X-List"},
            "ClientHeaders": {"Exact": "Content-Type"},
            "ClientHeadersOnSuccess": {"Exact": "x-other"},
        }
        return {
            "HttpService": {
                "Target": {"URI": f"127.0.0.1:{self.port}", "Timeout": "8s"},
                "PathPrefix": "/check",
                "AuthorizationRequest": {"AllowedHeaders": [{"Prefix": "X-S"}], "HeadersToAdd": added},
                "AuthorizationResponse": {f"Allowed{key}": [matcher] for key, matcher in names.items()},
            }
        }


class Site:
    """A service and an API gateway for each kind of proxy, named after that kind."""

    def __init__(self, dc: Datacenter, authorizer: Authorizer) -> None:
        self.dc, self.authorizer, self.app = dc, authorizer, Recorder("app")
        self.ports = {name: free_port() for kind in KINDS for name in (kind, f"{kind}-gateway")}
        dc.built_in |= {name: name.startswith("built-in") for name in self.ports}
        dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
        for kind in KINDS:
            gateway = f"{kind}-gateway"
            dc.service(kind, port=self.app.port)
            dc.entry("api-gateway", gateway, Listeners=[listener("http", self.ports[gateway])])
            dc.entry("http-route", gateway, Parents=[{"Name": gateway}], Rules=[{"Services": [{"Name": "web"}]}])
            dc.gateway("api", gateway)
        dc.service("web", *(upstream(kind, self.ports[kind]) for kind in KINDS), port=self.app.port)

    def protect(self, name: str, config: Json, protocol: str = "http", *, required: bool = True) -> None:
        arguments = {"ProxyType": "api-gateway" if name.endswith("gateway") else "connect-proxy", "Config": {"StatusOnError": 502} | config}
        extension = {"Name": "builtin/ext-authz", "Required": required, "Arguments": arguments}
        self.dc.entry("service-defaults", name, Protocol=protocol, EnvoyExtensions=[extension])

    def applies(self, name: str, mark: str, status: int = 200) -> None:
        def is_marked(seen: Json) -> bool:
            return bool(seen["status"] == status and seen["authorizer"].get("x-added") == mark and self.dc.is_drained(name))

        self.dc.until(f"{name} has {mark}", partial(self.call, name, "allow"), is_marked)

    def call(self, name: str, verdict: str, body: bytes | None = None) -> Json:
        self.app.requests.clear()
        self.authorizer.asked = {}
        answer = ask(self.ports[name], f"/{verdict}?z=1&key=k", method="POST" if body else "GET", headers=SENT, body=body)
        return {
            "status": answer.status,
            "client": {"text": answer.text} | {key: answer.headers.get(key) for key in COMPARED},
            "authorizer": self.authorizer.asked,
            "application": shown(self.app.requests[0]) if self.app.requests else {},
        }


def requests_agree(site: Site, protocol: str, body_settings: Json) -> list[str]:
    mark, differences = f"{protocol}-{len(body_settings)}", []
    for name in site.ports:
        site.protect(name, site.authorizer.config(protocol, mark) | ({"WithRequestBody": body_settings} if body_settings else {}))
    for name in site.ports:
        site.applies(name, mark)
    for suffix, verdict, body in itertools.product(("", "-gateway"), HTTP_ANSWERS, (None, b"short", b"longer than the limit")):
        envoy, built_in = (site.call(kind + suffix, verdict, body) for kind in KINDS)
        is_too_large = len(body_settings) == 1 and len(body or b"") > body_settings["MaxRequestBytes"]
        assert built_in["status"] == (413 if is_too_large else VERDICTS[verdict]), built_in
        if (protocol, verdict) == ("http", "anonymous") and envoy["application"]:
            # Known difference: Envoy forwards the client's `x-user` header.
            envoy["application"]["x-user"] = ""
        if envoy != built_in:
            differences.append(f"{mark}{suffix} {verdict} {body!r}: {difference(envoy, built_in)}")
    return differences


def failures_deny(site: Site) -> None:
    """The built-in proxy denies requests if the authorizer fails. Envoy allows them unless the extension is `Required`."""
    targets = [{"URI": f"127.0.0.1:{site.authorizer.port}", "Timeout": "50ms"}, {"URI": f"127.0.0.1:{free_port()}"}, {"Service": {"Name": "missing"}}]
    for status, target in enumerate(targets, 505):
        site.protect("built-in", {"HttpService": {"Target": target}, "StatusOnError": status}, required=False)
        site.dc.ends(site.ports["built-in"], status, "/silence")
    assert not site.app.received("/silence")
    site.dc.counts("built-in", "http.public_listener.ext_authz.response", "error")


def gateways_call_a_service_without_a_route(site: Site) -> None:
    site.dc.service("opa", port=site.authorizer.port)
    site.dc.entry("service-router", "opa", Routes=[{"Match": {"HTTP": {"PathPrefix": "/ui"}}, "Destination": {"Service": "web"}}])
    config = site.authorizer.config("http", "service")
    config["HttpService"]["Target"] = {"Service": {"Name": "opa"}, "Timeout": "8s"}
    for name in (f"{kind}-gateway" for kind in KINDS):
        site.protect(name, config)
        site.applies(name, "service")
        assert site.call(name, "deny")["status"] == VERDICTS["deny"]
    site.dc.entry("service-resolver", "alias", Redirect={"Service": "opa"})
    config = site.authorizer.config("http", "redirected")
    config["HttpService"]["Target"] = {"Service": {"Name": "alias"}, "Timeout": "8s"}
    for name in site.ports:
        site.protect(name, config)
        site.applies(name, "redirected")
        assert site.call(name, "deny")["status"] == VERDICTS["deny"]


def silent_instances_are_ejected(site: Site) -> None:
    dc, port = site.dc, free_port()
    dc.service("checker", ident="silent", port=site.authorizer.port)
    dc.service("checker", ident="allowing")
    site.protect("guarded", {"HttpService": {"Target": {"Service": {"Name": "checker"}, "Timeout": "200ms"}}})
    dc.service("guarded", upstream("checker", free_port()), upstream("guarded", port))

    def ejections() -> int:
        ask(port, "/silence")
        return sum(dc.stats("guarded", "cluster.checker.*ejections_active").values())

    dc.until("timeouts eject an authorizer", ejections, bool)


def connections_agree(site: Site) -> None:
    for kind in KINDS:
        site.authorizer.for_connections = "anonymous"
        site.protect(kind, site.authorizer.config("grpc", "tcp"), "tcp")
        site.applies(kind, "tcp")
        site.dc.counts(kind, "ext_authz.response", "ok")
        for site.authorizer.for_connections in ("deny", "error"):
            site.applies(kind, "tcp", status=0)
            assert not site.app.requests


@case(proxies="built-in")
def external_authorizers_agree(dc: Datacenter) -> None:
    with contextlib.ExitStack() as stack:
        site = Site(dc, Authorizer(stack))
        bodies = [{}, {"MaxRequestBytes": 9}, {"MaxRequestBytes": 9, "AllowPartialMessage": True, "PackAsBytes": True}]
        differences = [line for protocol in ("http", "grpc") for body in bodies for line in requests_agree(site, protocol, body)]
        assert not differences, "\n".join(["as (Envoy, built-in):", *differences])
        gateways_call_a_service_without_a_route(site)
        failures_deny(site)
        silent_instances_are_ejected(site)
        connections_agree(site)
