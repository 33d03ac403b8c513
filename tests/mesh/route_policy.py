"""Faults, mirrors, retries, redirects, rewrites, CORS and fixed responses on routes."""

import contextlib
import http.client
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from cases import case
from chains import VERSIONS
from datacenter import PATIENCE, Datacenter, Json, ask, duration, free_port, upstream
from gateways import listener

ORIGIN = "https://shop.example"


class Backend:
    """An application that records its requests. It fails `/flaky` if it is `broken`, and never answers `/hang`."""

    def __init__(self, name: str, *, broken: bool = False) -> None:
        self.seen: list[tuple[str, str]] = []
        """The path and the host of each request."""
        seen = self.seen

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def handle(self) -> None:
                # Ignore resets: the proxy resets the connection when it discards a response in order to retry.
                with contextlib.suppress(ConnectionError):
                    super().handle()

            def answer(self) -> None:
                seen.append((self.path, self.headers["Host"]))
                if self.path.endswith("/hang"):
                    # Block until the proxy closes the connection.
                    self.rfile.read(1)
                    return
                body = f"i am {name}\n{self.command} {self.path}\n{str(self.headers).lower()}".encode()
                self.send_response(409 if broken and self.path.endswith("/flaky") else 200)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            do_GET = do_OPTIONS = answer

            def log_message(self, format: str, *args: Any) -> None:
                """Logs nothing, since `seen` records the requests."""

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.port = server.server_port

    def count(self, path: str) -> int:
        """How often a path was requested."""
        return sum(seen == path for seen, _ in self.seen)


def route(prefix: str, callers: Json = None, **destination: Json) -> Json:
    """A route for a path prefix."""
    return {"Match": {"HTTP": {"PathPrefix": prefix}, "Callers": callers}, "Destination": destination}


def respond(body: str) -> Json:
    """A fixed response."""
    return {"Status": 200, "Body": body}


def routes(abort: int = 418) -> list[Json]:
    """The router's routes, one for each route policy under test."""
    cors = {
        "AllowOrigins": [{"Exact": ORIGIN}, {"Regex": r"https://[a-z]+\.test"}],
        "AllowMethods": ["GET", "PUT"],
        "AllowHeaders": ["x-token"],
        "ExposeHeaders": ["x-id"],
        "MaxAge": "1h",
        "AllowCredentials": True,
        "IgnoreUnmatchedPreflights": True,
    }
    shares = [
        {"Weight": 50, "ServiceSubset": "v1"},
        {"Weight": 50, "ServiceSubset": "v2", "ResponseHeaders": {"Set": {"x-share": "2"}}},
    ]
    back_off = {"BaseInterval": "1ms", "MaxInterval": "2ms"}
    # Abort with a 4xx status, so that outlier detection ejects no instance.
    at_callee = {"Abort": {"Status": 429}, "At": "callee"}
    return [
        route("/abort", Fault={"Abort": {"Status": abort}}),
        route("/grpc", Fault={"Abort": {"GRPCStatus": "UNAVAILABLE"}}),
        route("/half", Fault={"Abort": {"Status": 418, "Percent": 50}}),
        route("/never", Fault={"Abort": {"Status": 418, "Percent": 0}}),
        route("/delay", Fault={"Delay": {"Fixed": "100ms"}}),
        route("/callee/abort", Fault=at_callee, PrefixRewrite="/", ServiceSubset="v1", NumRetries=2, RetryOnStatusCodes=[429]),
        route("/callee/delay", Fault={"Delay": {"Fixed": "1h"}, "At": "callee"}, RequestTimeout="100ms"),
        route("/mirror", ServiceSubset="v1", Mirrors=[{"ServiceSubset": "v2"}, {"ServiceSubset": "v1", "Percent": 0}]),
        route("/try", ServiceSubset="v2", PerTryTimeout="100ms", NumRetries=2, RetryOn=["5xx"], RetryBackOff=back_off),
        route("/other", NumRetries=1, RetryOnStatusCodes=[409], RetryOtherHosts=True),
        route("/users/", HostRewrite="users.internal", PathRegexRewrite={"Pattern": r"^/users/(\d+)$", "Substitution": r"/u/\1"}),
        route("/old/", Redirect={"Scheme": "https", "Host": "new.example", "Port": 8443, "PrefixRewrite": "/new/", "Status": 308}),
        route("/moved", Redirect={"Path": "/here", "StripQuery": True}),
        route("/fixed", DirectResponse={"Status": 410, "Body": "100% gone"}, ResponseHeaders={"Set": {"x-why": "retired"}}),
        route("/cors", CORS=cors),
        route("/split", Splits=shares),
        route("/who", [{"Name": "web", "Namespace": "other"}, {"Name": "web", "Subset": "v1"}], DirectResponse=respond("wrong")),
        route("/who", [{"Name": "web", "Subset": "v2"}], DirectResponse=respond("web v2")),
        route("/who", [{"Meta": {"version": "v1"}}], DirectResponse=respond("any v1")),
        route("/who", [{"Name": "in"}], DirectResponse=respond("gateway")),
        route("/plain", ServiceSubset="v1"),
    ]


def faults(dc: Datacenter, port: int, v1: Backend) -> None:
    """Checks injected delays and aborts, in the caller's and in the callee's sidecar."""
    assert ask(port, "/abort").status == 418
    assert ask(port, "/grpc", headers={"content-type": "application/grpc"}).headers["grpc-status"] == "14"
    assert {ask(port, "/half").status for _ in range(32)} == {200, 418}
    assert ask(port, "/never").status == 200
    began = time.monotonic()
    assert ask(port, "/delay").status == 200
    assert time.monotonic() - began >= 0.09

    def injected() -> int:
        return sum(dc.stats("api-v1", "http.public_listener.fault.aborts_injected").values())

    dc.ends(port, 429, "/callee/abort")
    before, reached = injected(), len(v1.seen)
    assert ask(port, "/callee/abort").status == 429
    assert (injected() - before, len(v1.seen)) == (3, reached), "the caller retries, and the application sees nothing"
    assert ask(port, "/callee/delay").status == 504
    # The header can select only faults that the router defines, and the sidecar strips it.
    answer = ask(port, "/plain", headers={"x-praetor-fault": "http=500/1000000ppm", "x-envoy-fault-abort-request": "500"})
    assert (answer.status, "x-praetor-fault" in answer.text) == (200, False)


def responses(port: int) -> None:
    """Redirects, fixed responses and CORS."""
    answer = ask(port, "/old/a?b=1")
    assert (answer.status, answer.headers["location"]) == (308, "https://new.example:8443/new/a?b=1")
    answer = ask(port, "/moved?b=1")
    assert (answer.status, answer.headers["location"]) == (301, "http://x/here")
    answer = ask(port, "/fixed")
    assert (answer.status, answer.text, answer.headers["x-why"]) == (410, "100% gone", "retired")
    assert ask(port, "/unknown").status == 404

    def preflight(origin: str) -> Json:
        answer = ask(port, "/cors", method="OPTIONS", headers={"Origin": origin, "Access-Control-Request-Method": "PUT"})
        assert (answer.status, answer.text) == (200, "")
        return {name.removeprefix("access-control-"): value for name, value in answer.headers.items() if "control" in name}

    assert preflight(ORIGIN) == {
        "allow-origin": ORIGIN,
        "allow-methods": "GET,PUT",
        "allow-headers": "x-token",
        "expose-headers": "x-id",
        "max-age": "3600",
        "allow-credentials": "true",
    }
    assert "allow-origin" not in preflight("https://a.test.example")
    assert ask(port, "/cors", headers={"Origin": "https://a.test"}).headers["access-control-allow-origin"] == "https://a.test"


def forwarding(dc: Datacenter, port: int, v1: Backend, v2: Backend) -> None:
    """Mirrors, retries, rewrites and splits."""
    dc.reaches(port, "v1", "/mirror")
    dc.until("the copy arrives", lambda: v2.seen, lambda seen: ("/mirror", "x-shadow") in seen)
    assert v1.count("/mirror") == 1
    # Envoy reselects up to six times to find another instance, so 1 in 128 requests fails, instead of 1 in 4.
    assert sum(ask(port, "/other/flaky").status != 200 for _ in range(80)) <= 7
    assert ask(port, "/try/hang").status == 504
    assert dc.counts("web", r"cluster\.v2\.", "upstream_rq_per_try_timeout") == 3
    assert "GET /u/7?a=b\nhost: users.internal\n" in ask(port, "/users/7?a=b").text
    answers = [ask(port, "/split") for _ in range(32)]
    assert {(answer.text[:7], answer.headers.get("x-share")) for answer in answers} == {("i am v1", None), ("i am v2", "2")}


def changes_keep_connections(dc: Datacenter, port: int) -> None:
    """Checks that a changed fault injection applies to open connections without replacing an Envoy listener."""
    modified = dc.stats("web", "listener_manager.listener_modified")
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    connection.connect()
    connection.auto_open = 0

    def status() -> int:
        connection.request("GET", "/abort")
        answer = connection.getresponse()
        answer.read()
        return answer.status

    assert status() == 418
    dc.entry("service-router", "api", Routes=routes(abort=451), Unmatched=404)
    dc.until("the new fault applies", status, lambda seen: seen == 451)
    connection.close()
    assert dc.built_in["web"] or dc.stats("web", "listener_manager.listener_modified") == modified


def delete_router(dc: Datacenter) -> None:
    """Deletes the router, and waits until the callees have drained the filter chains with its faults. Draining ends in-flight requests."""

    def listeners(proxy: str) -> dict[str, int]:
        return {name.removeprefix("listener_manager."): value for name, value in dc.stats(proxy, "listener_manager").items()}

    before = {proxy: listeners(proxy).get("listener_modified", 0) for proxy in ("api-v1", "api-v2")}
    dc.call("DELETE", "/v1/config/service-router/api")

    def is_drained(proxy: str) -> bool:
        if dc.built_in[proxy]:
            return "CalleeFault" not in dc.dump(proxy)
        now = listeners(proxy)
        pending = now.get("total_listeners_warming") or now.get("total_filter_chains_draining")
        return now.get("listener_modified", 0) > before[proxy] and not pending

    dc.until("the callees drain", lambda: [proxy for proxy in before if not is_drained(proxy)], lambda draining: not draining)


def defaults(dc: Datacenter, port: int, v1: Backend) -> None:
    """Checks `RouteDefaults` with and without a service-router, and the `praetor/fault` extension."""
    given = {"NumRetries": 3, "RetryOnStatusCodes": [409]}
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"}, RouteDefaults=given)
    dc.shows("web", '"num_retries": 3', plan=['"retries":3'])
    before = v1.count("/plain/flaky")
    assert ask(port, "/plain/flaky").status == 409
    assert v1.count("/plain/flaky") - before == 4
    delete_router(dc)
    dc.ends(port, 200, "/abort")
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"}, RouteDefaults={"RequestTimeout": "0.3s"})
    dc.shows("web", '"timeout": "0.300s"', plan=[duration("timeout", 300)])
    assert ask(port, "/hang").status == 504
    dc.shows("api-v1", '"timeout": "0s"', plan=[duration("timeout", 0)])

    fault = {"Name": "praetor/fault", "Arguments": {"Abort": {"Status": 402}}}
    dc.entry("service-defaults", "api", Protocol="http", EnvoyExtensions=[fault])
    dc.ends(port, 402)


@case()
def route_policy(dc: Datacenter) -> None:
    port, ingress, transparent = free_port(), free_port(), free_port()
    v1, v2 = Backend("v1", broken=True), Backend("v2")
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    # Use random load balancing, so that a plain retry would often pick the same instance again.
    dc.entry("service-resolver", "api", Subsets=VERSIONS, LoadBalancer={"Policy": "random"})
    dc.entry("service-resolver", "web", Subsets=VERSIONS)
    dc.entry("service-router", "api", Routes=routes(), Unmatched=404)
    exposed = {"Name": "api", "Hosts": ["*"], "RequestHeaders": {"Set": {"Host": "api.internal"}}}
    dc.entry("ingress-gateway", "in", Listeners=[listener(ingress, "http", exposed)])
    dc.service("api", ident="api-v1", port=v1.port, Meta={"version": "v1"})
    dc.service("api", ident="api-v2", port=v2.port, Meta={"version": "v2"})
    dc.service("web", upstream("api", port), Meta={"version": "v2"})
    # Without iptables redirection, the original destination is the listener's own address, so use that as the virtual IP.
    dc.put("/v1/internal/service-virtual-ip", {"Service": "api", "ManualVIPs": ["127.0.0.1"]})
    redirected = {"Mode": "transparent", "TransparentProxy": {"OutboundListenerPort": transparent}}
    dc.service("job", proxy=redirected, Meta={"version": "v1"})
    dc.gateway("ingress", "in")

    for entrance, caller in [(port, "web v2"), (transparent, "any v1"), (ingress, "gateway")]:
        dc.says(entrance, "/who", caller)
        dc.reaches(entrance, "v1", "/plain")
        faults(dc, entrance, v1)
        responses(entrance)
    forwarding(dc, port, v1, v2)
    changes_keep_connections(dc, port)
    defaults(dc, port, v1)
