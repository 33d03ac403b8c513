"""The settings of Consul 1.22 to 2.1 at an API gateway and a sidecar that run Envoy."""

import subprocess

import dns.message
import dns.query
from api_gateway import certificate, http_route, listener, parents, proves
from cases import DNS_PORT, case
from datacenter import Datacenter, Json, ask, free_port
from observing import cluster, greeter, greets, secrets

LARGE = {"x-large-1": "a" * 40_000, "x-large-2": "a" * 40_000}
"""Headers that exceed Envoy's default limit of 60 KiB."""


def http2(port: int) -> str:
    """Sends a request with HTTP/2 and no TLS, and returns the response."""
    command = ["curl", "-s", "-m", "10", "--noproxy", "*", "--http2-prior-knowledge", f"http://127.0.0.1:{port}/"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def records(name: str, kind: str) -> list[str]:
    """Asks the server's DNS interface."""
    response = dns.query.udp(dns.message.make_query(name, kind), "127.0.0.1", timeout=10, port=DNS_PORT)
    return sorted(record.to_text() for group in response.answer for record in group)


def plaintext(dc: Datacenter, ports: dict[str, int]) -> None:
    """Protocols, header limits, header matches, the gateway's own headers and the curves of the mesh."""
    dc.until("HTTP/2 is served", lambda: http2(ports["http2"]), lambda text: text.startswith("i am s1\n"))
    dc.until("gRPC is served", lambda: greets(ports["grpc"]), lambda said: said == "i am s2 hello")
    answer = dc.reaches(ports["http"], "s1")
    assert answer.headers["server"] == "edge", answer.headers
    dc.ends(ports["http"], 404, headers={"x-blocked": "yes"})
    dc.reaches(ports["http"], "s1", headers=LARGE)
    dc.ends(ports["http2"], 431, headers=LARGE)
    dc.counts("api", "cluster.s1", "ssl.curves.P-384")
    dc.counts("s1", "listener.", "ssl.curves.P-384")


def limits(dc: Datacenter, port: int) -> None:
    """The route's limit, the gateway's default and the ejection after errors."""
    text = ask(dc.admins["api"], "/clusters").text
    seen = {line.partition("::")[2] for line in text.splitlines() if line.startswith("s1.")}
    assert {"default_priority::max_connections::7", "default_priority::max_pending_requests::33"} <= seen, text
    for _ in range(2):
        assert ask(port, "/status/503").status == 503
    dc.counts("api", "cluster.s1", "outlier_detection.ejections_enforced_consecutive_gateway_failure")


def discovery(dc: Datacenter, ports: dict[str, int]) -> None:
    """The gateway in DNS and in the catalog."""
    expected = sorted(ports[name] for name in ("http", "http2", "sds"))
    dc.until("DNS has the gateway", lambda: records("s1.api-gateway.consul", "A"), lambda found: found == ["127.0.0.1"])
    assert sorted(int(record.split()[2]) for record in records("s1.api-gateway.dc1.consul", "SRV")) == expected
    rows = [row for row in dc.get("/v1/catalog/gateway-services/api") if row["Service"]["Name"] == "s1"]
    assert [(row["GatewayKind"], row["Port"]) for row in rows] == [("api-gateway", port) for port in expected], rows


def mesh_certificate(dc: Datacenter) -> None:
    """`TLS.Enabled` without a certificate of the user's."""
    port = free_port()
    dc.entry("api-gateway", "api", TLS={"Enabled": True, "TLSMinVersion": "TLSv1_3"}, Listeners=[listener("http", port)])
    answer = dc.until("TLS is served", lambda: ask(port, sni="s1.api-gateway.consul"), lambda answer: answer.status != 0)
    assert b"*.api-gateway.dc1.consul" in answer.certificate


@case(more="telemetry { certificate { enabled = true } }", isolated=True, proxies="envoy")
def settings_of_newer_consul(dc: Datacenter) -> None:
    made = {"wildcard": certificate(dc.dir, "wildcard", "*.example"), "special": certificate(dc.dir, "special", "own.example")}
    config: Json = {"protocol": "http", "envoy_server_header_name": "edge", "envoy_suppress_envoy_headers": True}
    dc.entry("proxy-defaults", "global", Config=config | {"envoy_extra_static_clusters_json": cluster("sds", secrets(made), http2=True)})
    dc.entry("mesh", "mesh", TLS={side: {"ECDHCurves": ["P-384"]} for side in ("Incoming", "Outgoing")})
    dc.entry("service-defaults", "s1", Protocol="http", MaxRequestHeadersKB=96)
    dc.entry("service-defaults", "s2", Protocol="grpc")
    dc.service("s1")
    dc.service("s2", port=greeter())

    ports = {name: free_port() for name in ("http", "http2", "grpc", "sds")}
    listeners = [
        listener("http", ports["http"]) | {"MaxRequestHeadersKB": 96},
        listener("http2", ports["http2"], "http2"),
        listener("grpc", ports["grpc"], "grpc"),
        listener("sds", ports["sds"]) | {"TLS": {"SDS": {"ClusterName": "sds", "CertResource": "wildcard"}}},
    ]
    check = {"Consecutive5xx": 50, "ConsecutiveGatewayFailure": 2, "EnforcingConsecutiveGatewayFailure": 100, "MaxEjectionPercent": 100}
    defaults = {"MaxConnections": 100, "MaxPendingRequests": 33, "PassiveHealthCheck": check}
    dc.entry("api-gateway", "api", Listeners=listeners, Defaults=defaults)
    unless_blocked = {"Headers": [{"Match": "present", "Name": "x-blocked", "Invert": True}]}
    rule = {"Matches": [unless_blocked], "Services": [{"Name": "s1", "Limits": {"MaxConnections": 7}}]}
    dc.entry("http-route", "http", Parents=parents("http"), Rules=[rule])
    for section, service in (("http2", "s1"), ("grpc", "s2"), ("sds", "s1")):
        http_route(dc, section, section, service)
    rule = {"Services": [{"Name": "s1", "TLS": {"SDS": {"CertResource": "special"}}}]}
    dc.entry("http-route", "own", Parents=parents("sds"), Hostnames=["own.example"], Rules=[rule])
    dc.gateway("api", "api")

    plaintext(dc, ports)
    discovery(dc, ports)
    for host, name in (("own.example", "special"), ("other.example", "wildcard")):
        assert proves(dc.reaches(ports["sds"], "s1", sni=host, host=host), made[name][0]), host
    limits(dc, ports["http"])
    mesh_certificate(dc)
    for proxy in ("api", "s1", "s2"):
        rejected = {name: count for name, count in dc.stats(proxy, "").items() if name.endswith("update_rejected") and count}
        assert not rejected, f"{proxy}: {rejected}\n{dc.logs()}"
    assert dc.get("/v1/agent/connect/ca/roots")["Roots"][0]["DaysRemaining"] in (3649, 3650)
