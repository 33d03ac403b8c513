"""Sidecars: intentions, request handling and extensions."""

import contextlib
import select
import socket

from cases import case
from datacenter import (
    PATIENCE,
    Datacenter,
    Json,
    application,
    ask,
    duration,
    free_port,
    upstream,
)


def pair(dc: Datacenter, protocol: str = "tcp", upstreams: Json = None, proxy: Json = None) -> int:
    """Starts `s2`, and `s1` with `s2` as its upstream. Returns the upstream's port."""
    port = free_port()
    if protocol != "tcp":
        dc.entry("proxy-defaults", "global", Config={"protocol": protocol})
    dc.service("s2", proxy=proxy)
    dc.service("s1", upstream("s2", port, **(upstreams or {})))
    return port


def connections_are_limited(dc: Datacenter, port: int, limit: int) -> None:
    """A TCP upstream serves `limit` connections and closes the next."""
    with contextlib.ExitStack() as held:

        def hold() -> bytes:
            connection = held.enter_context(socket.create_connection(("127.0.0.1", port), PATIENCE))
            with contextlib.suppress(ConnectionError):
                connection.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
                return connection.recv(12)
            return b""

        # Earlier connections count against the connection limit until the proxy has seen them close.
        for _ in range(limit):
            dc.until("a connection within the limit works", hold, bool)
        assert hold() == b""


@case()
def basic(dc: Datacenter) -> None:
    port = pair(dc)
    dc.reaches(port, "s2")
    certificates = ask(dc.admins["s1"], "/certs").text
    assert "/svc/s1" in certificates, certificates
    if not dc.built_in["s2"]:
        dump = dc.dump("s2")
        assert dump.count('"name": "envoy.filters.network.rbac"') == 1, "one filter decides who may"
        assert "envoy.filters.http.rbac" not in dump


@case()
def denied_connections(dc: Datacenter) -> None:
    port = pair(dc)
    dc.reaches(port, "s2")
    dc.intention("s1", "s2", "deny")
    dc.ends(port, 0)
    # Connect again: the previous connection may predate the intention, and the counter covers only new connections.
    assert ask(port).status == 0
    dc.counts("s2", "connect_authz.rbac.denied", "denied")
    dc.without_intention("s1", "s2")
    dc.reaches(port, "s2")


@case()
def denied_requests(dc: Datacenter) -> None:
    port = pair(dc, "http", proxy={"Config": {"local_connect_timeout_ms": 1234}})
    dc.reaches(port, "s2")
    dc.shows("s2", "envoy.filters.http.rbac", "1.234s", plan=['"Intentions"', duration("connect_timeout", 1234)])
    dc.intention("s1", "s2", "deny")
    dc.ends(port, 403)


@case()
def central_configuration(dc: Datacenter) -> None:
    metrics, own = free_port(), free_port()
    dc.entry("proxy-defaults", "global", Config={"envoy_prometheus_bind_addr": f"127.0.0.1:{metrics}"})
    dc.entry("service-defaults", "s2", Protocol="http")
    port = free_port()
    dc.service("s2", proxy={"Config": {"envoy_prometheus_bind_addr": f"127.0.0.1:{own}"}})
    dc.service("s1", upstream("s2", port))
    dc.reaches(port, "s2")
    for at, name in ((metrics, "s1"), (own, "s2")):
        dc.says(at, "/metrics", f'local_cluster="{name}"')
    # The upstream uses HTTP because of the destination's service-defaults.
    dc.shows("s1", "upstream.s2.default.default.dc1", "http_connection_manager", plan=["upstream.s2.default.default.dc1", '"Http":'])
    dc.counts("s1", "http.upstream.s2", "downstream_rq_total")


MATCHERS: list[tuple[Json, str, dict[str, str], str]] = [
    ({"PathExact": "/exact"}, "/exact", {}, "GET"),
    ({"PathPrefix": "/prefix"}, "/prefix/x", {}, "GET"),
    ({"PathRegex": "/re[0-9]"}, "/re5", {}, "GET"),
    ({"PathExact": "/h1", "Header": [{"Name": "x-test", "Present": True}]}, "/h1", {"x-test": "1"}, "GET"),
    ({"PathExact": "/h2", "Header": [{"Name": "x-test", "Exact": "a"}]}, "/h2", {"x-test": "a"}, "GET"),
    ({"PathExact": "/h3", "Header": [{"Name": "x-test", "Prefix": "a"}]}, "/h3", {"x-test": "ab"}, "GET"),
    ({"PathExact": "/h4", "Header": [{"Name": "x-test", "Suffix": "b"}]}, "/h4", {"x-test": "ab"}, "GET"),
    ({"PathExact": "/h5", "Header": [{"Name": "x-test", "Contains": "b"}]}, "/h5", {"x-test": "abc"}, "GET"),
    ({"PathExact": "/h6", "Header": [{"Name": "x-test", "Regex": "a.c"}]}, "/h6", {"x-test": "abc"}, "GET"),
    (
        {"PathExact": "/h7", "Header": [{"Name": "x-test", "Exact": "YES", "IgnoreCase": True}]},
        "/h7",
        {"x-test": "yEs"},
        "GET",
    ),
    (
        {"PathExact": "/h8", "Header": [{"Name": "x-test", "Exact": "no", "Invert": True}]},
        "/h8",
        {"x-test": "yes"},
        "GET",
    ),
    ({"PathExact": "/m", "Methods": ["PUT"]}, "/m", {}, "PUT"),
]
"""Each permission's match, with a matching request."""


@case(more='default_intention_policy = "deny"')
def permissions_by_request(dc: Datacenter) -> None:
    port = pair(dc, "http")
    rules = [{"Action": "allow", "HTTP": match} for match, _, _, _ in MATCHERS]
    dc.entry("service-intentions", "s2", Sources=[{"Name": "s1", "Permissions": rules}])
    for match, path, headers, method in MATCHERS:
        dc.reaches(port, "s2", path, headers=headers, method=method)
        # The request must not match without the rule's other conditions, or with a longer path.
        if headers:
            status = ask(port, path, headers={"x-test": "no"} if "Present" not in str(match) else {}).status
        else:
            status = ask(port, f"{path}/../../other" if method == "GET" else path).status
        assert status == 403, f"{match}: {status}"


DISGUISED = ["/allowed/../secret", "//secret", "/%73ecret", "/secret%2f", "/x/%2e%2e/secret"]
"""Obfuscated spellings of `/secret` that a rule must still match."""


def secretive(dc: Datacenter) -> int:
    """Sets up `s2` with a secret path that intentions deny."""
    port = pair(dc, "http")
    rules = [{"Action": "deny", "HTTP": {"PathPrefix": "/secret"}}, {"Action": "allow", "HTTP": {"PathPrefix": "/"}}]
    dc.entry("service-intentions", "s2", Sources=[{"Name": "s1", "Permissions": rules}])
    dc.ends(port, 403, "/secret")
    return port


@case()
def disguised_paths_are_seen_through(dc: Datacenter) -> None:
    incoming = {
        "MergeSlashes": True,
        "PathWithEscapedSlashesAction": "UNESCAPE_AND_FORWARD",
        "HeadersWithUnderscoresAction": "REJECT_REQUEST",
    }
    dc.entry("mesh", "mesh", HTTP={"Incoming": {"RequestNormalization": incoming}})
    port = secretive(dc)
    for path in DISGUISED:
        dc.ends(port, 403, path)
    dc.ends(port, 400, headers={"x_test": "1"})


@case()
def disguised_paths_pass_where_that_is_asked_for(dc: Datacenter) -> None:
    normal = {"InsecureDisablePathNormalization": True}
    dc.entry("mesh", "mesh", HTTP={"Incoming": {"RequestNormalization": normal}})
    port = secretive(dc)
    for path in ("/allowed/../secret", "//secret"):
        dc.reaches(port, "s2", path)


@case(envoy=("s2", "s3"))
def scripts_know_who_calls(dc: Datacenter) -> None:
    text = """
        function envoy_on_request(r)
          local who = r:streamInfo():dynamicMetadata():get('consul')
          r:headers():add('x-caller', who['service'] .. ' ' .. who['namespace'] .. ' ' .. who['datacenter'])
          r:headers():add('x-domain', who['trust-domain'])
        end"""
    script = {"Name": "builtin/lua", "Arguments": {"ProxyType": "connect-proxy", "Listener": "inbound", "Script": text}}
    dc.entry("service-defaults", "s2", Protocol="http", EnvoyExtensions=[script])
    # A TCP proxy cannot run the script, and is unaffected by it.
    dc.entry("service-defaults", "s3", Protocol="tcp", EnvoyExtensions=[script])
    two, three = free_port(), free_port()
    for service in ("s2", "s3"):
        dc.service(service)
    dc.service("s1", upstream("s2", two), upstream("s3", three))
    dc.reaches(two, "s2", has="x-caller: s1 default dc1\n")
    dc.reaches(two, "s2", has=".consul\n")
    dc.reaches(three, "s3")
    assert "envoy.filters.http.lua" not in dc.dump("s3")


@case(envoy=("s1",))
def properties_overridden(dc: Datacenter) -> None:
    def patch(kind: str, way: str, path: str, value: Json, *services: str) -> Json:
        chosen: Json = {"ResourceType": kind, "TrafficDirection": way}
        if services:
            chosen["Services"] = [{"Name": service} for service in services]
        return {"ResourceFilter": chosen, "Op": "add", "Path": path, "Value": value}

    patches = [
        patch("cluster", "outbound", "/upstream_connection_options/tcp_keepalive/keepalive_probes", 12),
        patch("cluster", "outbound", "/outlier_detection/max_ejection_time", {"seconds": 120}, "s2"),
        patch("cluster", "outbound", "/outlier_detection/max_ejection_time_jitter", {"seconds": 1}, "s2"),
        patch("listener", "inbound", "/stat_prefix", "custom.stats"),
    ]
    extension = {"Name": "builtin/property-override", "Arguments": {"ProxyType": "connect-proxy", "Patches": patches}}
    dc.entry("service-defaults", "s1", Protocol="tcp", EnvoyExtensions=[extension])
    two, three = free_port(), free_port()
    for service in ("s2", "s3"):
        dc.service(service)
    dc.service("s1", upstream("s2", two), upstream("s3", three))
    dc.reaches(two, "s2")
    dc.reaches(three, "s3")
    dump = dc.dump("s1")
    assert dump.count('"keepalive_probes": 12') == 2, dump
    assert dump.count('"max_ejection_time": "120s"') == 1
    assert '"stat_prefix": "custom.stats"' in dump


@case()
def limits_of_an_upstream(dc: Datacenter) -> None:
    limits = {"MaxConnections": 3, "MaxPendingRequests": 4, "MaxConcurrentRequests": 5}
    health = {"Interval": "22s", "MaxFailures": 4, "EnforcingConsecutive5xx": 99, "MaxEjectionPercent": 51, "BaseEjectionTime": "11s"}
    defaults = {"Name": "s2", "Limits": limits, "PassiveHealthCheck": health}
    dc.entry("service-defaults", "s1", Protocol="http", UpstreamConfig={"Overrides": [defaults]})
    port = pair(dc, "http")
    dc.reaches(port, "s2")
    wanted = ['"max_connections": 3', '"max_pending_requests": 4', '"max_requests": 5', '"interval": "22s"']
    wanted += ['"consecutive_5xx": 4', '"enforcing_consecutive_5xx": 99', '"max_ejection_percent": 51']
    plan = ['"connections":3', '"pending_requests":4', '"requests":5', duration("interval", 22_000)]
    plan += ['"failures":4', '"enforcing_failures":99', '"max_percent":51', duration("base_time", 11_000)]
    dc.shows("s1", *wanted, '"base_ejection_time": "11s"', plan=plan)
    # Three requests get a connection and four wait for one, so the eighth is refused.
    with contextlib.ExitStack() as held:
        callers = [held.enter_context(socket.create_connection(("127.0.0.1", port), PATIENCE)) for _ in range(8)]
        for caller in callers:
            caller.sendall(b"GET /never HTTP/1.1\r\nHost: x\r\n\r\n")
        answered = select.select(callers, [], [], PATIENCE)[0]
        assert {caller.recv(12) for caller in answered} == {b"HTTP/1.1 503"}


@case()
def limits_on_incoming_connections(dc: Datacenter) -> None:
    port = pair(dc, proxy={"Config": {"max_inbound_connections": 17, "balance_inbound_connections": "exact_balance"}})
    dc.reaches(port, "s2")
    dc.shows("s2", '"max_connections": 17', '"max_connections": "17"', "exact_balance", plan=['"max_connections":17'])
    connections_are_limited(dc, port, 17)


@case()
def exposed_paths(dc: Datacenter) -> None:
    port = application("s2")
    metrics, checks = free_port(), free_port()
    paths = [{"ListenerPort": metrics, "Path": "/metrics", "LocalPathPort": port}]
    paths.append({"ListenerPort": checks, "Path": "/health", "LocalPathPort": application("other")})
    dc.service("s2", port=port, proxy={"Expose": {"Paths": paths}})
    dc.reaches(metrics, "s2", "/metrics")
    dc.reaches(checks, "other", "/health")
    dc.ends(metrics, 404, "/health")


@case()
def retries_and_timeouts_of_a_service(dc: Datacenter) -> None:
    settings = {"local_request_timeout_ms": 4321, "local_idle_timeout_ms": 8765}
    port = pair(dc, "http", proxy={"Config": settings})
    dc.reaches(port, "s2")
    dc.shows("s2", '"timeout": "4.321s"', '"idle_timeout": "8.765s"', plan=[duration("timeout", 4321), duration("idle_timeout", 8765)])
    dc.entry("service-resolver", "s2", RequestTimeout="6s")
    dc.shows("s1", '"timeout": "6s"', plan=[duration("timeout", 6000)])
    assert ask(port, "/never").status == 504


# The API refuses this entry, but an earlier release or the bootstrap may have stored it.
NO_FUNCTION = """config_entries { bootstrap = [{
  Kind = "service-defaults", Name = "s2", Protocol = "http"
  EnvoyExtensions = [{ Name = "builtin/aws/lambda", Arguments = { ARN = "no function" } }]
}] }"""


@case(more=NO_FUNCTION, envoy=("s1", "s2"))
def an_extension_that_cannot_work_is_left_out(dc: Datacenter) -> None:
    port = free_port()
    dc.service("s2")
    dc.service("s1", upstream("s2", port))
    dc.reaches(port, "s2")
    assert "names no function" in str(dc.get("/v1/agent/connect/proxies"))


@case()
def host_header_percent_signs_and_splits_by_header(dc: Datacenter) -> None:
    port = pair(dc, "http")
    dc.entry("service-splitter", "s2", Splits=[{"Weight": 50, "RequestHeaders": {"Set": {"x-variant": v}}} for v in "ab"])
    changes = {"Set": {"Host": "s2.example", "x-price": "50% off by %PROTOCOL%"}}
    dc.entry("service-router", "s2", Routes=[{"Destination": {"RequestHeaders": changes}}])
    for line in ("host: s2.example", "x-price: 50% off by HTTP/1.1", "x-variant: a", "x-variant: b"):
        dc.reaches(port, "s2", has=f"\n{line}\n")
