"""Destination policies, locality and direct destinations."""

import socket
from collections import Counter
from typing import Any

from api_gateway import http_route, listener
from cases import case
from datacenter import Datacenter, Json, application, ask, duration, free_port, upstream
from gateways import external
from inbound_policy import OUTSIDE, redirect, resolve, to

PLACES = {"near": "eu/a", "region": "eu/b", "us": "us/a", "ap": "ap/a"}
"""The localities of the instances of `api`. Callers are in `eu/a`."""


def locality(place: str) -> Json:
    """Converts `REGION/ZONE` to a registration's locality."""
    region, zone = place.split("/")
    return {"Region": region, "Zone": zone}


def answers(port: int, count: int = 12, **how: Any) -> Counter[str]:
    """The instances that respond to several requests."""
    return Counter(ask(port, **how).headers.get("x-application", "") for _ in range(count))


def only(dc: Datacenter, port: int, *who: str) -> None:
    """Waits until the requests to `port` are served by exactly the instances in `who`."""
    dc.until(f"only {who} answer", lambda: answers(port), lambda seen: seen.keys() == set(who))


def health(dc: Datacenter, status: str, *instances: str) -> None:
    """Sets the checks of sidecars to `pass` or `fail`."""
    for instance in instances:
        dc.put(f"/v1/agent/check/{status}/service:{instance}-sidecar-proxy")


def subsets(**members: str) -> Json:
    """Resolver subsets of `api`, each selecting the instances whose ID matches its regular expression."""
    return {name: {"Filter": f'Service.ID matches "^({pattern})-sidecar"'} for name, pattern in members.items()}


def by_locality(dc: Datacenter, port: int) -> None:
    """Traffic goes to the nearest healthy instances, or follows the configured shares."""
    nearest = {"Mode": "failover", "RegionFailover": [{"From": "eu", "To": "ap"}]}
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"}, PrioritizeByLocality=nearest)
    for instance in ("near", "region", "ap", "us"):
        only(dc, port, instance)
        health(dc, "fail", instance)
    dc.ends(port, 503)
    health(dc, "pass", *PLACES)
    only(dc, port, "near")
    dc.entry("service-resolver", "api", PrioritizeByLocality={"Mode": "none"})
    only(dc, port, *PLACES)

    dc.entry("service-resolver", "api", PrioritizeByLocality={"Distribute": [{"From": "eu/*", "To": {"eu/*": 20, "us/a": 80}}]})
    dc.until("the shares apply", lambda: answers(port, 50), lambda seen: seen == {"us": 40, "near": 5, "region": 5})
    health(dc, "fail", "near", "region", "us")
    only(dc, port, "ap")
    health(dc, "pass", *PLACES)


def by_failover_policy(dc: Datacenter, port: int) -> None:
    """Failover targets are tried in the listed order, by distance, or by region."""

    def failover(**policy: Json) -> None:
        targets = [{"ServiceSubset": name} for name in ("us", "ap", "region")]
        each = subsets(none="none", us="us", ap="ap", region="region")
        dc.entry("service-resolver", "api", DefaultSubset="none", Subsets=each, Failover={"none": {"Targets": targets, **policy}})

    dc.entry("proxy-defaults", "global", Config={"protocol": "http"}, FailoverPolicy={"Mode": "order-by-locality"})
    failover(Policy={"Mode": "sequential"})
    only(dc, port, "us")
    failover()
    only(dc, port, "region")
    health(dc, "fail", "region")
    only(dc, port, "us")
    failover(Policy={"Mode": "order-by-locality", "Regions": ["ap", "us"]})
    only(dc, port, "ap")
    health(dc, "pass", "region")


def by_subset(dc: Datacenter, port: int, gateway: int) -> None:
    """A subset's policy blocks override the resolver's, at sidecars and gateways."""
    each = subsets(eu="near|region", far="us|ap")
    sticky = {"Policy": "maglev", "HashPolicies": [{"Field": "header", "FieldValue": "x-user"}]}
    each["far"]["Policy"] = {"LoadBalancer": sticky, "OutlierDetection": {"Disabled": True}}
    policy = {
        "OutlierDetection": {"MaxFailures": 0, "ConsecutiveGatewayErrors": 1, "ConsecutiveLocalFailures": 3, "BaseEjectionTime": "1h"},
        "Limits": {"MaxRequestsPerConnection": 1},
        "RetryBudget": {"Percent": 0, "MinConcurrency": 0},
        "WarmUp": {"Duration": "1ms", "MinPercent": 100, "Aggression": 1.5},
        "TCPKeepalive": {"Time": "61s", "Interval": "7s", "Probes": 3},
        "ConnectTimeout": "9s",
    }
    dc.entry("service-resolver", "api", DefaultSubset="eu", Subsets=each, Policy=policy)
    for proxy, at in (("web", port), ("api", gateway)):
        only(dc, at, "near", "region")
        plan = [duration("connect_timeout", 9000), '"time_seconds":61', duration("duration", 1)]
        dc.shows(proxy, '"connect_timeout": "9s"', '"keepalive_time": 61', '"slow_start_window": "0.001s"', plan=plan)
        assert {ask(at, "/status/500").status for _ in range(12)} == {500}
        assert answers(at).keys() == {"near", "region"}
        failed = ask(at, "/status/503").headers["x-application"]
        only(dc, at, *({"near", "region"} - {failed}))
    counted = dc.stats("web", "cluster.eu.api.*upstream_(cx|rq)_total")
    assert len(counted) == 2 and len(set(counted.values())) == 1, counted

    retried = {"Match": {"HTTP": {"PathPrefix": "/status/"}}, "Destination": {"NumRetries": 2, "RetryOn": ["5xx"]}}
    far = {"Match": {"HTTP": {"Header": [{"Name": "x-user", "Present": True}]}}, "Destination": {"ServiceSubset": "far"}}
    dc.entry("service-router", "api", Routes=[far, retried])
    dc.until("the router applies", lambda: answers(port, headers={"x-user": "a"}), lambda seen: seen.keys() <= {"us", "ap"})
    users = [answers(port, 3, headers={"x-user": str(user)}) for user in range(24)]
    assert {tuple(seen) for seen in users} == {("us",), ("ap",)}, users
    assert {ask(port, "/status/503", headers={"x-user": "a"}).status for _ in range(8)} == {503}
    assert answers(port, headers={"x-user": "a"}).keys() <= {"us", "ap"}
    assert ask(port, "/status/500").status == 500
    dc.counts("web", "cluster.eu.api", "upstream_rq_retry_overflow")


def hold(dc: Datacenter, port: int, silent: socket.socket) -> list[socket.socket]:
    """Sends a request to an application that never responds. Returns the client and server ends once it arrives."""
    caller = socket.create_connection(("127.0.0.1", port))
    caller.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
    try:
        return [caller, silent.accept()[0]]
    except TimeoutError:
        raise AssertionError(f"the request did not arrive\n{dc.logs()}") from None


def by_limits(dc: Datacenter, port: int, tcp: int, silent: socket.socket) -> None:
    """Limits apply at the caller, whose own settings take precedence, and at a terminating gateway."""
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"}, DestinationDefaults={"Limits": {"MaxConcurrentRequests": 1}})
    for proxy in ("web", "out"):
        dc.shows(proxy, '"max_requests": 1', plan=['"requests":1'])
    dc.until("the gateway is known", lambda: dc.stats("web", "cluster.slow.*membership_healthy"), lambda seen: any(seen.values()))
    held = hold(dc, port, silent)
    assert ask(port).status == 503
    dc.counts("web", "cluster.slow", "overflow")
    own = {"Overrides": [{"Name": "slow", "Limits": {"MaxConcurrentRequests": 77}}]}
    dc.entry("service-defaults", "web", Protocol="http", UpstreamConfig=own)
    dc.until(
        "the gateway refuses what the caller admits",
        lambda: (ask(port).status, dc.stats("out", "cluster.slow.*overflow")),
        lambda seen: seen[0] == 503 and any(seen[1].values()),
    )
    for end in held:
        end.close()

    dc.entry("service-resolver", "db", Policy={"Limits": {"IdleTimeout": "200ms"}})
    dc.shows("web", '"idle_timeout": "0.200s"', plan=[duration("idle", 200)])
    dc.reaches(tcp, "db")
    with socket.create_connection(("127.0.0.1", tcp), 10) as idle:
        assert idle.recv(1) == b""
    # The sidecar and the gateway have the same idle timeout, and only the one that fires first increments its counter.
    dc.until("an idle timeout is counted", lambda: sum(sum(dc.stats(proxy, "tcp.*idle_timeout").values()) for proxy in ("web", "out")), bool)


@case()
def destination_policies(dc: Datacenter) -> None:
    port, gateway, slow, tcp = (free_port() for _ in range(4))
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    dc.entry("service-defaults", "db", Protocol="tcp")
    for instance, place in PLACES.items():
        dc.service("api", ident=instance, Locality=locality(place))
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(30)
        external(dc, "slow", "slow", silent.getsockname()[1])
        external(dc, "db", "db", application("db"))
        dc.entry("terminating-gateway", "out", Services=[{"Name": "slow"}, {"Name": "db"}])
        dc.gateway("terminating", "out")
        dc.entry("api-gateway", "api", Listeners=[listener("one", gateway)])
        http_route(dc, "all", "one", "api")
        dc.gateway("api", "api")
        dc.service("web", upstream("api", port), upstream("slow", slow), upstream("db", tcp), Locality=locality("eu/a"))
        by_locality(dc, port)
        by_failover_policy(dc, port)
        by_subset(dc, port, gateway)
        by_limits(dc, slow, tcp, silent)


@case(isolated=True)
def direct_destinations(dc: Datacenter) -> None:
    redirect(free_port())
    named, plain, numbered = application("named"), application("plain", OUTSIDE), application("numbered", OUTSIDE)

    def direct(name: str, protocol: str, address: str, port: int) -> None:
        dc.entry("service-defaults", name, Protocol=protocol, Destination={"Addresses": [address], "Port": port, "Direct": True})

    direct("named", "http", "localhost", named)
    direct("numbered", "http", OUTSIDE, numbered)
    direct("plain", "tcp", OUTSIDE, plain)
    direct("secure", "tcp", "secure.example", 443)
    dc.service("db")
    dc.service("web", proxy={"Mode": "transparent"})
    # Nothing listens on the dialed address: the proxy resolves the name itself.
    calls: list[tuple[int, str, dict[str, Any]]] = [
        (named, "named", {"host": "localhost", **to(OUTSIDE)}),
        (numbered, "numbered", {"host": f"{OUTSIDE}:{numbered}", **to(OUTSIDE)}),
        (plain, "plain", to(OUTSIDE)),
    ]
    for mesh_only in (True, False):
        dc.entry("mesh", "", TransparentProxy={"MeshDestinationsOnly": mesh_only})
        for port, who, how in calls:
            dc.reaches(port, who, **how)
            dc.counts("web", f"cluster.direct~{who}", "upstream_cx_total")
        dc.ends(numbered, 404 if mesh_only else 200, host="other.example", **to(OUTSIDE))
    # Mesh services stay reachable on port numbers that external destinations also use.
    for port in (named, plain, 443):
        dc.reaches(port, "db", **to(resolve("db.virtual.consul")))

    # Intentions apply even though other addresses are open. L7 permissions cannot be enforced here, so they deny.
    permissions = [{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]
    dc.entry("service-intentions", "named", Sources=[{"Name": "web", "Permissions": permissions}])
    dc.ends(named, 403, host="localhost", **to(OUTSIDE))
    dc.intention("web", "*", "deny")
    for port, _, how in calls[1:]:
        dc.ends(port, 0, **how)
    dc.intention("web", "plain", "allow")
    dc.reaches(plain, "plain", **to(OUTSIDE))
