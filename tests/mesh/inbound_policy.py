"""The public listener: rate limits, mTLS per port and named ports."""

import socket
import subprocess
import time
from typing import Any

from cases import DNS_PORT, case
from chains import far_gateway
from datacenter import (
    ANY_TTL,
    SYSTEM_PATH,
    Datacenter,
    Json,
    application,
    ask,
    duration,
    free_port,
    upstream,
)
from gateways import external

BURST = 4
SLOW = {"RequestsPerSecond": 1, "RequestsMaxBurst": BURST}
FREE = {"PathExact": "/free", "RequestsPerSecond": 10_000}
XFCC = "x-forwarded-client-cert"
FORGED = {XFCC: "URI=spiffe://x.consul/ns/default/dc/dc1/svc/forged"}
ALL_BUT_SECRET = [{"Action": "deny", "HTTP": {"PathPrefix": "/secret"}}, {"Action": "allow", "HTTP": {"PathPrefix": "/"}}]

CLIENT, POD, CLUSTER_IP, OUTSIDE = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"
"""Addresses in an isolated case. Connections from `CLIENT` are redirected."""


def drain(port: int, path: str, **how: Any) -> None:
    """Drains a full token bucket of the limit `SLOW`, which must admit its burst and then no more than its rate."""
    began, admitted = time.monotonic(), 0
    while (status := ask(port, path, **how).status) == 200:
        admitted += 1
        assert admitted <= BURST + 1 + time.monotonic() - began, f"{path} admitted {admitted} requests"
    assert status == 429, f"{path} ended with {status}"
    assert admitted >= BURST, f"{path} admitted only {admitted} requests"


def defaults(dc: Datacenter, name: str, **fields: Json) -> None:
    """Writes the service-defaults of a service. The protocol defaults to HTTP."""
    dc.entry("service-defaults", name, **{"Protocol": "http", **fields})


def ports(name: str, *others: str) -> list[Json]:
    """Named ports, each with an application that responds with `NAME:PORT`. The default port is `http`."""
    return [{"Name": port, "Port": application(f"{name}:{port}"), "Default": port == "http"} for port in ("http", *others)]


@case()
def rate_limits(dc: Datacenter) -> None:
    first, second, legacy = free_port(), free_port(), free_port()
    dc.entry("proxy-defaults", "global", Config={"protocol": "http", "local_request_timeout_ms": 0})
    paths = [{"PathPrefix": "/a", **SLOW}, {"PathPrefix": "/ab", "RequestsPerSecond": 10_000}, {"PathRegex": "/[0-9]+", **SLOW}]
    defaults(dc, "api", RateLimits={"InstanceLevel": {**SLOW, "Routes": [FREE, *paths]}})
    defaults(dc, "legacy", RateLimits={"InstanceLevel": {"Routes": [{"PathPrefix": "/a", **SLOW}]}})
    dc.entry("service-intentions", "api", Sources=[{"Name": "*", "Permissions": ALL_BUT_SECRET}])
    external(dc, "legacy", "legacy", application("legacy"))
    dc.entry("terminating-gateway", "out", Services=[{"Name": "legacy"}])
    dc.gateway("terminating", "out")
    dc.service("api")
    dc.service("first", upstream("api", first), upstream("legacy", legacy))
    dc.service("second", upstream("api", second))
    for port in (first, second):
        dc.reaches(port, "api", "/free")
    dc.shows("api", '"timeout": "0s"', plan=[duration("timeout", 0)])

    # Denied requests consume no rate limit tokens, the first matching path applies, and each limit has its own bucket.
    assert {ask(first, "/secret").status for _ in range(3 * BURST)} == {403}
    began = time.monotonic()
    for path in ("/other", "/ab", "/123?query"):
        drain(first, path)
    assert {ask(first, "/free").status for _ in range(3 * BURST)} == {200}
    shared = [ask(second, "/other").status for _ in range(BURST)]
    assert shared.count(200) <= 1 + time.monotonic() - began, shared

    defaults(dc, "api", RateLimits={"InstanceLevel": {**SLOW, "PerCaller": True, "Routes": [FREE, *paths]}})
    dc.shows("api", "max_dynamic_descriptors", plan=['"per_caller":true'])
    for path in ("/other", "/a"):
        began = time.monotonic()
        drain(first, path)
        drain(second, path)
        forged = [ask(first, path, headers={XFCC: f"{FORGED[XFCC]}{n}"}).status for n in range(BURST)]
        assert forged.count(200) <= 1 + time.monotonic() - began, forged

    dc.reaches(legacy, "legacy")
    drain(legacy, "/a")
    assert {ask(legacy).status for _ in range(3 * BURST)} == {200}


@case(datacenters=2)
def named_ports(one: Datacenter, two: Datacenter) -> None:
    plain, default, admin, unknown, far, far_unknown, simple = (free_port() for _ in range(7))
    for dc in (one, two):
        far_gateway(dc)
    one.entry("proxy-defaults", "global", Config={"protocol": "http"})
    own = ports("api", "Admin")
    one.service("api", port=own[0]["Port"], Ports=own)
    # An instance that lacks a named port gets no requests for it.
    one.service("api", ident="old")
    remote = ports("far", "admin")
    two.service("api", port=remote[0]["Port"], Ports=remote)
    through = {"Datacenter": "dc2", "MeshGateway": {"Mode": "local"}}
    one.service(
        "web",
        upstream("api", plain),
        upstream("api", admin, DestinationPort="admin"),
        upstream("api", default, DestinationPort="http"),
        upstream("api", unknown, DestinationPort="nope"),
        upstream("api", far, DestinationPort="admin", **through),
        upstream("api", far_unknown, DestinationPort="nope", **through),
    )
    shown = one.get("/v1/agent/service/api-sidecar-proxy")["Proxy"]
    assert (shown["LocalServicePorts"], shown["Config"]) == (own, {"protocol": "http"}), shown
    one.reaches(plain, "old")
    one.reaches(plain, "api:http")
    for port, who in ((admin, "api:Admin"), (default, "api:http"), (far, "far:admin")):
        one.reaches(port, who)
        assert {ask(port).headers.get("x-application") for _ in range(4)} == {who}
    for port in (unknown, far_unknown):
        one.ends(port, 503)

    # The built-in proxy can call a named port.
    registration = {"Port": free_port(), "Checks": [ANY_TTL], "Proxy": {"Upstreams": [upstream("api", simple, DestinationPort="admin")]}}
    one.put("/v1/agent/service/register", {"Name": "simple", "Port": 1, "Connect": {"SidecarService": registration}})
    command = [str(one.programs.praetor), "connect", "proxy", "-sidecar-for", "simple"]
    one.run("simple", command, {"CONSUL_HTTP_ADDR": f"127.0.0.1:{one.http}"})
    one.reaches(simple, "api:Admin")

    # Routes apply only to the default port, and intentions to all ports.
    one.entry("service-router", "api", Routes=[{"Destination": {"PrefixRewrite": "/routed/"}, "Match": {"HTTP": {"PathPrefix": "/"}}}])
    one.reaches(plain, "api:http", has="GET /routed/")
    one.reaches(admin, "api:Admin", has="GET /\n")
    only_default = [{"Action": "deny", "Ports": [own[1]["Port"]]}, {"Action": "allow", "HTTP": {"PathPrefix": "/"}}]
    one.entry("service-intentions", "api", Sources=[{"Name": "web", "Permissions": only_default}])
    one.ends(admin, 403)
    one.reaches(default, "api:http")
    one.entry("service-intentions", "api", Sources=[{"Name": "web", "Action": "deny"}])
    one.ends(default, 403)

    # `connect proxy` serves named ports too.
    one.entry("service-intentions", "api", Sources=[{"Name": "web", "Action": "allow"}])
    one.reaches(admin, "api:Admin")
    one.stop("api")
    one.run("api-built-in", [*command[:-1], "api"], {"CONSUL_HTTP_ADDR": f"127.0.0.1:{one.http}"})
    one.reaches(plain, "api:http")
    one.reaches(admin, "api:Admin")


def resolve(name: str) -> str | None:
    """The address of a name in the agent's DNS."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.settimeout(10)
        udp.sendto(b"\0\1\0\0\0\1\0\0\0\0\0\0" + labels + b"\0\0\1\0\1", ("127.0.0.1", DNS_PORT))
        answer = udp.recv(512)
    return socket.inet_ntoa(answer[-4:]) if answer[6:8] == b"\0\1" else None


def redirect(public_port: int) -> None:
    """Redirects traffic from `CLIENT`: to the public listener if addressed to `POD`, otherwise to the outbound listener."""
    env = {"PATH": SYSTEM_PATH}
    for network in ("192.0.2.0/24", "240.0.0.0/4"):
        subprocess.run(["ip", "route", "add", "local", network, "dev", "lo"], check=True, env=env)
    rules = f"""table ip redirected {{
      chain output {{
        type nat hook output priority -100
        ip saddr {CLIENT} ip daddr {POD} meta l4proto tcp redirect to :{public_port}
        ip saddr {CLIENT} meta l4proto tcp redirect to :15001
      }}
    }}"""
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True, env=env)


def to(address: str | None) -> dict[str, Any]:
    """The request options with which `CLIENT` calls an address."""
    assert address
    return {"address": address, "source": CLIENT}


def transparent_callers(dc: Datacenter, admin: int) -> None:
    """Checks that transparent proxy callers reach named ports through virtual IPs and the cluster IP."""
    dc.put("/v1/internal/service-virtual-ip", {"Service": "api", "ManualVIPs": [CLUSTER_IP]})
    dc.until("api has its ports", lambda: resolve("admin.api.virtual.consul"), bool)
    dc.reaches(80, "api:admin", **to(resolve("ADMIN.api.virtual.consul")))
    dc.reaches(80, "api:http", **to(resolve("http.api.virtual.consul")))
    dc.reaches(admin, "api:http", **to(resolve("api.virtual.consul")))
    assert resolve("nope.api.virtual.consul") is None
    dc.reaches(admin, "api:admin", **to(CLUSTER_IP))
    dc.reaches(80, "api:http", **to(CLUSTER_IP))
    # Another service is still reachable on the same port number, with any DNS label before its name.
    dc.reaches(admin, "db", **to(resolve("any.db.virtual.consul")))

    outside = application("outside", OUTSIDE)
    dc.reaches(outside, "outside", **to(OUTSIDE))
    dc.entry("service-defaults", "web", MeshDestinationsOnly=True)
    dc.ends(outside, 0, **to(OUTSIDE))
    dc.entry("mesh", "", TransparentProxy={"MeshDestinationsOnly": True})
    dc.entry("service-defaults", "web", MeshDestinationsOnly=False)
    dc.reaches(outside, "outside", **to(OUTSIDE))


def plaintext_callers(dc: Datacenter, http: int, admin: int) -> None:
    """Each port has its own mTLS mode, and intentions apply accordingly."""
    pod, metrics = to(POD), application("metrics")
    permissive = [{"Port": metrics, "MutualTLSMode": "permissive"}]
    refused = dc.call("PUT", "/v1/config", {"Kind": "service-defaults", "Name": "api", "Ports": permissive})
    assert "Ports[0].MutualTLSMode=permissive because AllowEnablingPermissiveMutualTLS" in refused.text, refused
    dc.entry("mesh", "", AllowEnablingPermissiveMutualTLS=True)
    sources = [{"Name": "web", "Action": "allow"}, {"Name": "forged", "Action": "allow"}]
    dc.entry("service-intentions", "api", Sources=[*sources, {"Name": "*", "Permissions": ALL_BUT_SECRET}])

    limits = {"InstanceLevel": {"PerCaller": True, "Routes": [{"PathPrefix": "/limited", **SLOW}]}}
    defaults(dc, "api", Ports=permissive, RateLimits=limits)
    assert XFCC not in dc.reaches(metrics, "metrics", headers=FORGED, **pod).text
    assert [ask(metrics, path, headers=FORGED, **pod).status for path in ("/secret", "/x/../secret")] == [403, 403]
    drain(metrics, "/limited", **pod)
    assert [ask(port, **pod).status for port in (http, admin)] == [0, 0]

    # A service-level permissive mode opens only the default port, and intentions apply there only if the service opts in.
    defaults(dc, "api", MutualTLSMode="permissive")
    dc.reaches(http, "api:http", "/secret", **pod)
    dc.ends(metrics, 0, **pod)
    assert ask(admin, **pod).status == 0
    defaults(dc, "api", MutualTLSMode="permissive", PlaintextIntentions=True)
    dc.ends(http, 403, "/secret", **pod)
    dc.reaches(http, "api:http", **pod)

    listed = [{"Port": http, "MutualTLSMode": "strict"}, {"Port": admin}, *permissive]
    defaults(dc, "api", MutualTLSMode="permissive", Ports=listed, TrustedHops=1)
    dc.ends(http, 0, **pod)
    dc.reaches(admin, "api:admin", **pod)
    dc.reaches(80, "api:admin", "/secret", has="svc/web", **to(resolve("admin.api.virtual.consul")))
    office = [{"Action": "allow", "RemoteIPs": ["198.51.100.0/24"]}, {"Action": "deny", "HTTP": {"PathPrefix": "/"}}]
    dc.entry("service-intentions", "api", Sources=[{"Name": "*", "Permissions": office}])
    dc.ends(admin, 403, headers={"X-Forwarded-For": "198.51.100.1, 203.0.113.1"}, **pod)
    dc.reaches(admin, "api:admin", headers={"X-Forwarded-For": "203.0.113.1, 198.51.100.1"}, **pod)

    # Repeat over TCP, and with permissive mode disallowed in the `mesh` entry.
    dc.entry("service-intentions", "api", Sources=[{"Name": "*", "Action": "deny"}])
    defaults(dc, "api", Protocol="tcp", Ports=permissive)
    dc.ends(metrics, 0, **pod)
    dc.entry("service-intentions", "api", Sources=[{"Name": "*", "Action": "allow"}])
    dc.reaches(metrics, "metrics", **pod)
    dc.reaches(admin, "api:admin", **to(CLUSTER_IP))
    dc.entry("mesh", "")
    dc.ends(metrics, 0, **pod)


@case(isolated=True)
def redirected_ports(dc: Datacenter) -> None:
    own = ports("api", "admin")
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    dc.service("db")
    dc.service("api", port=own[0]["Port"], Ports=own, proxy={"Mode": "transparent", "TransparentProxy": {"OutboundListenerPort": 15002}})
    dc.service("web", proxy={"Mode": "transparent"})
    redirect(dc.get("/v1/agent/service/api-sidecar-proxy")["Port"])
    transparent_callers(dc, own[1]["Port"])
    plaintext_callers(dc, own[0]["Port"], own[1]["Port"])
