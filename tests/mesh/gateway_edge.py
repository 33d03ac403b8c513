"""API gateways at the edge: access rules, priorities, backends outside the mesh, and limits."""

import socket
import ssl
import threading
from http.server import ThreadingHTTPServer

from access_policy import bearer, provider, token
from api_gateway import certificate, has, listener, parents
from cases import case
from datacenter import (
    Datacenter,
    Json,
    _Application,
    application,
    ask,
    duration,
    free_port,
)
from gateway_policy import claim, rule, with_certificate

ALLOW = {"Action": "allow"}
OFFICE, OUTSIDE = "127.0.0.66", "127.0.0.77"


def statuses(dc: Datacenter, port: int, expected: dict[int, list[Json]]) -> None:
    """Waits until each request gets its status. `expected` maps a status to requests, given as arguments of `ask`."""
    wanted = [(status, how) for status, requests in expected.items() for how in requests]
    dc.until(
        "every request gets its status",
        lambda: [(how, status, seen) for status, how in wanted if (seen := ask(port, **how).status) != status],
        lambda wrong: not wrong,
    )


def forwarded(value: str) -> Json:
    """Arguments for `ask` that set X-Forwarded-For, as a load balancer would."""
    return {"headers": {"X-Forwarded-For": value}}


def access(dc: Datacenter, port: int) -> None:
    """A request must pass the access lists of both its listener and its rule."""

    def gateway(*items: Json, **more: Json) -> None:
        dc.entry("api-gateway", "api", Listeners=[{**listener("one", port), "Access": list(items), **more}])

    provider(dc, "idp", Forwarding={"HeaderName": "x-user"})
    gateway({"Action": "deny", "Hosts": ["staff.example"], "Not": [{"IPs": [OFFICE]}]}, ALLOW)
    admins = [{**ALLOW, "JWT": token("idp", claim("role", "admin"))}, {**ALLOW, "HTTP": {"Methods": ["get"]}}]
    # A client cannot select a route by forging a JWT claim header.
    by_claim = rule("/", "s2", match={"Headers": [{"Name": "x-user", "Match": "present"}]})
    dc.entry("http-route", "all", Parents=parents("one"), Rules=[rule("/", "s1"), rule("/admin", "s1", Access=admins), by_claim])
    admin, user = ({"path": "/admin", "method": "PUT", "headers": bearer("idp", role=role)} for role in ("admin", "user"))
    staff = [{"host": host, "source": OUTSIDE} for host in ("staff.example", "STAFF.example.:8080")]
    statuses(
        dc,
        port,
        {
            200: [{}, {"host": "staff.example", "source": OFFICE}, admin, {"path": "/admin"}],
            403: [*staff, user, {**user, "path": "//admin"}, {**admin, **staff[0]}, {**staff[0], **forwarded(OFFICE)}],
        },
    )
    untrusted = ("x-user", "x-praetor-fault", "x-envoy-original-path", "x-envoy-original-host", "x-envoy-external-address")
    assert "forged" not in dc.reaches(port, "s1", headers=dict.fromkeys(untrusted, "forged")).text

    gateway({**ALLOW, "RemoteIPs": ["::/0"]}, {"Action": "deny", "RemoteIPs": ["203.0.113.0/24"]}, ALLOW, TrustedHops=1)
    unreadable = ["203.0.113.7:5", "198.51.100.1:5", "[2001:db8::7]:5", "unknown", "192.0.2.01", "1::2::3", "\xff, 203.0.113.7:5"]
    denied = ["203.0.113.7", "10.0.0.1, 203.0.113.7", "::ffff:203.0.113.7", *unreadable]
    allowed = ["198.51.100.1", "2001:db8::7", "::1", "2001:db8:0:0:0:0:0:7", "203.0.113.7:5, 198.51.100.1"]
    statuses(dc, port, {200: [{}, *map(forwarded, allowed)], 403: list(map(forwarded, denied))})

    # A deny rule applies to all requests while its JWT provider cannot verify tokens.
    gateway({"Action": "deny", "HTTP": {"PathPrefix": "/a"}, "JWT": token("lost")}, ALLOW)
    statuses(dc, port, {200: [{}], 403: [{"path": "/a"}]})
    has(dc, "api-gateway", "api", "ResolvedRefs", "False")


def priorities(dc: Datacenter, port: int) -> None:
    """With `RoutePriorities`, a higher priority beats a longer path. The port in `Host` does not affect routing."""
    dc.entry("api-gateway", "api", Listeners=[listener("one", port)])
    blocks = {**rule("/internal", DirectResponse={"Status": 403}), "Priority": 1}
    dc.entry("http-route", "all", Parents=parents("one"), Rules=[blocks, rule("/internal/metrics", "s1")])
    dc.entry("http-route", "shop", Parents=parents("one"), Hostnames=["shop.example"], Rules=[rule("/", "s2")])
    dc.reaches(port, "s1", "/internal/metrics")
    has(dc, "http-route", "all", "Prioritized", "False")
    dc.entry("api-gateway", "api", Listeners=[{**listener("one", port), "RoutePriorities": True}])
    dc.ends(port, 403, "/internal/metrics")
    has(dc, "http-route", "all", "Prioritized", "")
    for host in ("shop.example:30080", "shop.example.", "SHOP.example.:80"):
        dc.reaches(port, "s2", host=host)
    malformed = 400 if dc.built_in["api"] else 403
    statuses(dc, port, {malformed: [{"path": "/internal/x", "host": f"shop.example{end}"} for end in (":x", ":80.a", ":80:80")]})
    statuses(dc, port, {403: [{"path": "/internal/x", "host": "shop.example:"}]})
    dc.entry("http-route", "all", Parents=parents("one"), Rules=[rule("/", "s1")])
    statuses(dc, port, {200: [{"host": "[::1]:80"}], 403: [{"host": host} for host in ("shop.example..", "shop.example;.a", "%73hop.example")]})


def mutual_tls_application(dc: Datacenter) -> int:
    """Starts a TLS application that serves certificate `a` and requires client certificate `b`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(dc.dir / "a.pem", dc.dir / "a.key")
    context.load_verify_locations(dc.dir / "b.pem")
    context.verify_mode = ssl.CERT_REQUIRED
    server = ThreadingHTTPServer(("127.0.0.1", 0), type("Named", (_Application,), {"name": "secure"}))
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def backends(dc: Datacenter, port: int, pems: dict[str, str]) -> None:
    """Covers external services, the traffic share of invalid backends, and named ports."""
    tcp, admin = free_port(), application("admin")
    own: list[Json] = [{"Name": "http", "Port": application("two"), "Default": True}, {"Name": "admin", "Port": admin}]
    dc.service("two", port=own[0]["Port"], proxy={"LocalServicePorts": own})
    only_office = {**listener("tcp", tcp, "tcp"), "Access": [{**ALLOW, "IPs": [OFFICE]}]}
    dc.entry("api-gateway", "api", Listeners=[listener("one", port), only_office], BackendCertificate={"Name": "b"})
    plain = {"Name": "plain", "Addresses": [f"127.0.0.1:{application('plain')}"]}
    secure = [f"localhost:{mutual_tls_application(dc)}"]
    external: list[Json] = [
        plain,
        {"Name": "secure", "Addresses": secure, "TLS": {"CA": pems["b"].strip() + "\ufeff" + pems["a"], "SNI": "a.example"}},
        {"Name": "other-name", "Addresses": secure, "TLS": {"CA": pems["a"], "SNI": "a.example", "SubjectAltNames": ["b.example"]}},
        {"Name": "other-ca", "Addresses": secure, "TLS": {"CA": pems["b"], "SNI": "a.example"}},
        {"Name": "empty"},
        {"Name": "invalid", "Unresolved": True},
    ]
    rules = [rule(f"/{service['Name']}", service["Name"]) for service in external]
    rules += [rule("/shares", "s1", "plain", "invalid"), rule("/mirror", "s1", Mirrors=[{"Service": "plain"}])]
    rules += [{**rule(f"/{to['Name']}"), "Services": [{"Name": "two", "Port": to["Port"]}]} for to in own]
    dc.entry("http-route", "all", Parents=parents("one"), Rules=rules, ExternalServices=external)
    dc.entry("tcp-route", "tcp", Parents=parents("tcp"), Services=[{"Name": "plain"}], ExternalServices=[plain])
    for path, who in {"/plain": "plain", "/secure": "secure", "/admin": "admin", "/http": "two"}.items():
        dc.reaches(port, who, path)
    statuses(dc, port, {500: [{"path": "/invalid"}], 503: [{"path": f"/{name}"} for name in ("other-name", "other-ca", "empty")]})
    dc.reaches(port, "s1", "/shares")
    dc.reaches(port, "plain", "/shares")
    dc.ends(port, 500, "/shares")
    cluster = "cluster.external~plain~http-route~default~all.upstream_rq_total"
    before = dc.stats("api", cluster)
    dc.reaches(port, "s1", "/mirror")
    dc.until("the mirror gets the request", lambda: dc.stats("api", cluster), lambda now: now != before)
    assert sorted(dc.get("/v1/config/bound-api-gateway/api")["Services"]) == ["s1", "s2", "two"]
    dc.reaches(tcp, "plain", source=OFFICE)
    assert ask(tcp, source=OUTSIDE).status == 0


def untrusted_clients(dc: Datacenter, pems: dict[str, str]) -> None:
    """A client certificate from another CA is accepted only if the configuration opts in."""
    port = free_port()
    secure = listener("one", port, certificates=("a",))
    secure["TLS"] |= {"ClientCA": pems["a"], "ClientCertificateOptional": True, "AcceptUntrusted": True}
    dc.entry("api-gateway", "api", Listeners=[secure])
    dc.entry("http-route", "all", Parents=parents("one"), Rules=[rule("/", "s1")])
    dc.until("all are accepted", lambda: {with_certificate(dc, port, "a.example", name) for name in ("a", "b", "")}, {200}.__eq__)


def limits(dc: Datacenter, port: int) -> None:
    """A client that never finishes its headers is cut off, and connections are limited."""
    dc.entry("api-gateway", "api", Listeners=[listener("one", port)])
    dc.entry("proxy-defaults", "global", Config={"protocol": "http", "envoy_gateway_request_headers_timeout_ms": 200})
    dc.shows("api", '"request_headers_timeout": "0.200s"', plan=[duration("headers_timeout", 200)])
    dc.reaches(port, "s1")
    with socket.create_connection(("127.0.0.1", port), 30) as slow:
        slow.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n")
        assert slow.recv(12) == b"HTTP/1.1 408"
    dc.entry("proxy-defaults", "global", Config={"protocol": "http", "envoy_gateway_max_connections": 1})
    dc.shows("api", '"max_connections": "1"', plan=['"edge":{"connections":1'])
    with socket.create_connection(("127.0.0.1", port), 30), socket.create_connection(("127.0.0.1", port), 30):
        dc.ends(port, 0)
    dc.reaches(port, "s1")


@case()
def api_gateway_edge(dc: Datacenter) -> None:
    port, pems = free_port(), {}
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    for name in ("a", "b"):
        pems[name], key = certificate(dc.dir, name, f"{name}.example")
        dc.entry("inline-certificate", name, Certificate=pems[name], PrivateKey=key)
    for service in ("s1", "s2"):
        dc.service(service)
    dc.gateway("api", "api")
    access(dc, port)
    priorities(dc, port)
    backends(dc, port, pems)
    untrusted_clients(dc, pems)
    limits(dc, port)
    dc.uses_nothing_deprecated()
