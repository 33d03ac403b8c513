"""Tokens, client certificates, TLS passthrough and route policies at API gateways."""

import socket
import ssl
import threading
from http.server import ThreadingHTTPServer

from access_policy import bearer, provider, token
from api_gateway import certificate, has, listener, parents, proves
from cases import case
from datacenter import Datacenter, Json, _Application, application, ask, free_port


def rule(path: str, *services: str, match: Json = None, **filters: Json) -> Json:
    """An `http-route` rule that matches a path prefix."""
    matches = [{"Path": {"Match": "prefix", "Value": path}, **(match or {})}]
    return {"Matches": matches, "Filters": filters, "Services": [{"Name": name} for name in services]}


def claim(name: str, value: str) -> Json:
    """A requirement that the JWT claim `name` has `value`."""
    return {"Path": [name], "Value": value}


def tokens(dc: Datacenter, port: int) -> None:
    """JWT precedence is override, then route, then default. Requests that cannot be verified are denied."""

    def gateway(**policies: Json) -> None:
        dc.entry("api-gateway", "api", Listeners=[{**listener("one", port), **policies}])

    def statuses(path: str, *expected: int) -> None:
        callers = [{}, bearer("idp", b"another key of the same length...."), *(bearer("idp", role=role) for role in ("user", "admin"))]
        dc.until(
            f"{path} answers {expected}",
            lambda: tuple(ask(port, path, headers=headers).status for headers in callers),
            lambda seen: seen == expected,
        )

    gateway()
    cors = {"AllowOrigins": [{"Exact": "https://shop.example"}]}
    admin = rule("/admin", "s1", JWT=token("idp", claim("role", "admin")), CORS=cors)
    dc.entry("http-route", "open", Parents=parents("one"), Rules=[rule("/", "s1")])
    dc.entry("http-route", "admin", Parents=parents("one"), Rules=[admin])
    statuses("/admin", 403, 403, 403, 403)
    has(dc, "http-route", "admin", "ResolvedRefs", "False")
    provider(dc, "idp")
    statuses("/admin", 403, 403, 403, 200)
    statuses("/", 200, 200, 200, 200)
    has(dc, "http-route", "admin", "ResolvedRefs", "")
    assert "authorization: Bearer" in ask(port, headers=bearer("idp")).text
    assert [ask(port, path).status for path in ("/x/../admin", "//admin", "/%61dmin", "/x%2F..%2Fadmin")] == [403, 403, 403, 307]
    preflight = {"Origin": "https://shop.example", "Access-Control-Request-Method": "GET"}
    assert ask(port, "/admin", method="OPTIONS", headers=preflight).status == 200
    assert "referenced by an http-route" in dc.call("DELETE", "/v1/config/jwt-provider/idp").text

    # When a route stops being accepted, requests for its path are still denied.
    dc.entry("http-route", "admin", Parents=parents("one"), Rules=[admin, rule("/db", "tls-a")])
    statuses("/admin", 403, 403, 403, 503)
    dc.entry("http-route", "admin", Parents=parents("one"), Rules=[admin])

    user = {"JWT": token("idp", claim("role", "user"))}
    gateway(Default=user)
    statuses("/", 403, 403, 200, 403)
    statuses("/admin", 403, 403, 403, 200)
    gateway(Override=user)
    statuses("/admin", 403, 403, 200, 403)
    gateway(Override={"JWT": token("idp")})
    statuses("/", 403, 403, 200, 200)
    statuses("/admin", 403, 403, 403, 200)
    gateway(Override={"JWT": token("lost")})
    statuses("/", 403, 403, 403, 403)
    has(dc, "api-gateway", "api", "Accepted", "False")
    has(dc, "api-gateway", "api", "ResolvedRefs", "False", "one")
    dc.call("DELETE", "/v1/config/http-route/admin")

    # A JWT provider cannot be deleted while a route references it, even a route in another namespace.
    dc.put("/v1/namespace", {"Name": "shop"})
    answer = rule("/shop", JWT=token("idp"), DirectResponse={"Status": 204})
    dc.entry("http-route", "shop", Namespace="shop", Parents=[{"Name": "api", "Namespace": "default"}], Rules=[answer])
    gateway()
    statuses("/shop", 403, 403, 204, 204)
    assert "referenced by an http-route" in dc.call("DELETE", "/v1/config/jwt-provider/idp").text
    dc.call("DELETE", "/v1/config/http-route/shop?ns=shop")


def filters(dc: Datacenter, port: int) -> None:
    """Checks `http-route` filters such as faults and mirrors, inverted and case-insensitive matches, and `TrustedHops`."""
    dc.entry("api-gateway", "api", Listeners=[{**listener("one", port), "TrustedHops": 1}])
    not_beta = {"Headers": [{"Name": "x-group", "Match": "exact", "Value": "beta", "Invert": True}]}
    rules = [
        rule("/", "s1", Headers=[{"Set": {"x-client": "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"}}]),
        rule("/invert", "s2", match=not_beta),
        rule("", "s2", match={"Path": {"Match": "exact", "Value": "/Case", "CaseInsensitive": True}}),
        rule("/fault", "s1", Fault={"Abort": {"Status": 418}}),
        rule("/mirror", "s1", Mirrors=[{"Service": "shadow"}]),
        rule("/lost", "s2", Mirrors=[{"Service": "s1", "ServiceSubset": "lost"}]),
        rule("/v1", "s1", "s2", HostRewrite="inner", PathRegexRewrite={"Pattern": "^/v1/(.*)", "Substitution": r"/\1"}),
    ]
    dc.entry("http-route", "open", Parents=parents("one"), Rules=rules)
    answers = [rule("/old", Redirect={"Path": "/new", "Status": 308}), rule("/ping", DirectResponse={"Status": 200, "Body": "pong"})]
    dc.entry("http-route", "answers", Parents=parents("one"), Rules=answers)
    dc.says(port, "/ping", "pong")
    has(dc, "http-route", "answers", "Bound", "True")
    assert dc.ends(port, 308, "/old").headers["location"] == "http://x/new"
    dc.ends(port, 418, "/fault")
    dc.reaches(port, "s2", "/invert", headers={"x-group": "all"})
    dc.reaches(port, "s1", "/invert", headers={"x-group": "beta"})
    dc.reaches(port, "s2", "/cASE")
    dc.reaches(port, "s2", "/lost")
    for service in ("s1", "s2"):
        assert "host: inner\n" in dc.reaches(port, service, "/v1/x", has="GET /x\n").text
    dc.reaches(port, "s1", has="x-client: 192.0.2.7\n", headers={"X-Forwarded-For": "198.51.100.1, 192.0.2.7"})
    before = dc.stats("s2", "cluster.local_app.upstream_rq_total")
    dc.reaches(port, "s1", "/mirror")
    dc.until("the mirror gets a copy", lambda: dc.stats("s2", "cluster.local_app.upstream_rq_total"), lambda now: now != before)
    assert "shadow" in dc.get("/v1/config/bound-api-gateway/api")["Services"]


def with_certificate(dc: Datacenter, port: int, sni: str, name: str) -> int:
    """The status of a request with a client certificate, or with none; 0 if the connection is refused."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if name:
        context.load_cert_chain(dc.dir / f"{name}.pem", dc.dir / f"{name}.key")
    try:
        with socket.create_connection(("127.0.0.1", port), 10) as plain, context.wrap_socket(plain, server_hostname=sni) as secured:
            secured.sendall(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            return int(secured.recv(12)[9:] or 0)
    except OSError:
        return 0


def client_certificates(dc: Datacenter, pems: dict[str, str]) -> None:
    """Checks that a listener verifies client certificates for every SNI name, and that the plaintext port redirects."""
    port, plain = free_port(), free_port()
    for optional in (False, True):
        secure = listener("one", port, certificates=("a", "b"))
        secure["TLS"] |= {"ClientCA": "\ufeff" + pems["a"].replace("\n", "\r\n"), "ClientCertificateOptional": optional, "RedirectFrom": plain}
        dc.entry("api-gateway", "api", Listeners=[secure])
        dc.until(
            f"clients are verified (optional: {optional})",
            lambda: {tuple(with_certificate(dc, port, sni, name) for name in ("a", "b", "")) for sni in ("a.example", "c.example")},
            {(200, 0, 200 if optional else 0)}.__eq__,
        )
    for host in ("a.example", f"a.example:{plain}"):
        assert dc.ends(plain, 301, "/x?y", host=host).headers["location"] == f"https://a.example:{port}/x?y"


def tls_application(dc: Datacenter, name: str) -> int:
    """Starts an HTTPS application with the certificate `NAME.pem`, and returns its port."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(dc.dir / f"{name}.pem", dc.dir / f"{name}.key")
    server = ThreadingHTTPServer(("127.0.0.1", 0), type("Named", (_Application,), {"name": name}))
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def passthrough(dc: Datacenter, pems: dict[str, str]) -> None:
    """The SNI selects the route, and the client sees the application's own certificate."""
    port = free_port()
    dc.entry("api-gateway", "api", Listeners=[{**listener("sni", port, "tcp"), "TLS": {"Passthrough": True}}])

    def route(name: str, service: str, *names: str) -> None:
        dc.entry("tcp-route", name, Parents=parents("sni"), Services=[{"Name": service}], ServerNames=list(names))

    route("exact", "tls-a", "A.example")
    route("wildcard", "tls-b", "*.example")
    for name in ("a", "b"):
        assert proves(dc.reaches(port, name, sni=f"{name}.example"), pems[name])
    has(dc, "api-gateway", "api", "Conflicted", "False", "sni")
    assert [ask(port, sni="other.test").status, ask(port).status] == [0, 0]
    route("rest", "tls-a")
    dc.reaches(port, "a", sni="other.test")
    route("twice", "tls-b", "a.example")
    has(dc, "api-gateway", "api", "Conflicted", "True", "sni")
    dc.ends(port, 0, sni="a.example")
    dc.reaches(port, "b", sni="b.example")


def mixed_termination(dc: Datacenter, pems: dict[str, str]) -> None:
    """On one port, TLS is terminated for routes of the terminating listener, and passed through for other routes."""
    port = free_port()
    through = {**listener("through", port, "tcp"), "TLS": {"Passthrough": True}}
    dc.entry("api-gateway", "api", Listeners=[through, listener("ends", port, "tcp", certificates=("a",))])
    plain = {"Name": "plain", "Addresses": [f"127.0.0.1:{application('plain')}"]}
    dc.entry("tcp-route", "ends", Parents=parents("ends"), Services=[{"Name": "plain"}], ServerNames=["a.example"], ExternalServices=[plain])
    dc.entry("tcp-route", "through", Parents=parents(""), Services=[{"Name": "tls-b"}], ServerNames=["b.example"])
    assert proves(dc.reaches(port, "plain", sni="a.example"), pems["a"])
    assert proves(dc.reaches(port, "b", sni="b.example"), pems["b"])
    assert [ask(port, sni="other.test").status, ask(port).status] == [0, 0]
    dc.entry("tcp-route", "through", Parents=parents(""), Services=[{"Name": "tls-b"}], ServerNames=["a.example"])
    has(dc, "api-gateway", "api", "Conflicted", "True", "ends")
    dc.ends(port, 0, sni="a.example")


def misdirected_requests(dc: Datacenter, pems: dict[str, str]) -> None:
    """The SNI selects among a port's HTTPS listeners. Each listener serves only its hosts and has its own access checks."""
    port = free_port()
    listeners = [listener("a", port, "http", "a.example", ("a",)), listener("b", port, "http", "*.example", ("b",))]
    access = [{"Action": "deny", "HTTP": {"PathPrefix": "/private"}}, {"Action": "allow"}]
    dc.entry("api-gateway", "api", Listeners=[{**one, "Access": access} for one in listeners])
    for name, service in (("a", "s1"), ("b", "s2")):
        dc.entry("http-route", name, Parents=parents(name), Rules=[rule("/", service), rule("/admin", service, JWT=token("idp"))])
        host = f"{name}.example"
        assert proves(dc.reaches(port, service, sni=host, host=host), pems[name])
        assert [ask(port, path, sni=host, host=host).status for path in ("/private", "/admin")] == [403, 403]
    for sni, expected in (("a.example", [200, 421, 404]), ("b.example", [421, 200, 404])):
        assert [ask(port, sni=sni, host=host).status for host in ("a.example", "c.example", "other.test")] == expected


@case()
def api_gateway_policies(dc: Datacenter) -> None:
    port, pems = free_port(), {}
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    for name in ("a", "b"):
        pems[name], key = certificate(dc.dir, name, f"{name}.example")
        dc.entry("inline-certificate", name, Certificate=pems[name], PrivateKey=key)
        dc.entry("service-defaults", f"tls-{name}", Protocol="tcp")
        dc.service(f"tls-{name}", port=tls_application(dc, name))
    for service in ("s1", "s2"):
        dc.service(service)
    dc.entry("service-resolver", "shadow", Redirect={"Service": "s2"})
    dc.gateway("api", "api")
    tokens(dc, port)
    filters(dc, port)
    client_certificates(dc, pems)
    passthrough(dc, pems)
    mixed_termination(dc, pems)
    misdirected_requests(dc, pems)
