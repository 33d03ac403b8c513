"""Discovery chains: resolvers, routers and splitters."""

from typing import TYPE_CHECKING, Any

from cases import case
from datacenter import ANY_TTL, Datacenter, Json, ask, duration, free_port, upstream

if TYPE_CHECKING:
    from collections.abc import Iterable

VERSIONS = {"v1": {"Filter": "Service.Meta.version == v1"}, "v2": {"Filter": "Service.Meta.version == v2"}}


def versions(dc: Datacenter, name: str, *wanted: str) -> None:
    """Starts one instance of a service per version, which responds with `NAME-VERSION`."""
    for version in wanted:
        dc.service(name, ident=f"{name}-{version}", Meta={"version": version})


def http(dc: Datacenter) -> None:
    """Sets the protocol of all services to HTTP."""
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})


@case()
def resolver_default_subset(dc: Datacenter) -> None:
    port = free_port()
    dc.entry("service-resolver", "s2", DefaultSubset="v2", Subsets=VERSIONS, ConnectTimeout="7s")
    versions(dc, "s2", "v1", "v2")
    dc.service("s1", upstream("s2", port))
    dc.reaches(port, "s2-v2")
    dc.shows("s1", '"v2.s2.default.dc1.internal.', '"connect_timeout": "7s"', plan=['"v2.s2.default.dc1.internal.', duration("connect_timeout", 7000)])
    assert dc.stats("s1", "cluster.v1") == {}


@case()
def resolver_only_passing(dc: Datacenter) -> None:
    port = free_port()
    dc.service("s2")
    dc.service("s1", upstream("s2", port))
    dc.reaches(port, "s2")
    check = "s2-warned"
    dc.put("/v1/agent/check/register", {**ANY_TTL, "ID": check, "Name": check, "ServiceID": "s2-sidecar-proxy"})
    dc.put(f"/v1/agent/check/warn/{check}")
    subset = {"test": {"OnlyPassing": True}}
    dc.entry("service-resolver", "s2", DefaultSubset="test", Subsets=subset)
    dc.ends(port, 0)
    dc.call("DELETE", "/v1/config/service-resolver/s2")
    dc.reaches(port, "s2")


def redirected(dc: Datacenter) -> None:
    """Redirects `s2` to another service, and then to a subset of it."""
    port = free_port()
    dc.service("s2")
    versions(dc, "s3", "v1", "v2")
    dc.entry("service-resolver", "s3", Subsets=VERSIONS)
    dc.entry("service-resolver", "s2", Redirect={"Service": "s3"})
    dc.service("s1", upstream("s2", port))
    dc.reaches(port, "s3-v1")
    dc.reaches(port, "s3-v2")
    dc.entry("service-resolver", "s2", Redirect={"Service": "s3", "ServiceSubset": "v2"})
    dc.until("v2 alone answers", lambda: {ask(port).text[:10] for _ in range(6)}, lambda seen: seen == {"i am s3-v2"})


@case()
def resolver_redirect_tcp(dc: Datacenter) -> None:
    redirected(dc)


@case()
def resolver_redirect_http(dc: Datacenter) -> None:
    http(dc)
    redirected(dc)


@case()
def resolver_failover_to_another_service(dc: Datacenter) -> None:
    port = free_port()
    dc.service("s2", watched=True)
    versions(dc, "s3", "v1", "v2")
    dc.entry("service-resolver", "s3", Subsets=VERSIONS)
    dc.entry("service-resolver", "s2", Failover={"*": {"Service": "s3", "ServiceSubset": "v1"}})
    dc.service("s1", upstream("s2", port))
    dc.reaches(port, "s2")
    targets = ["failover-target~0~s2.default.dc1", "failover-target~1~s2.default.dc1"]
    dc.shows("s1", *targets, plan=targets)
    dc.stop("s2")
    dc.reaches(port, "s3-v1")


def fails_over(one: Datacenter, two: Datacenter, mode: str) -> None:
    """Traffic fails over to the instances of another datacenter."""
    port = free_port()
    two.service("s2", ident="s2-far")
    two.gateway("mesh", "gateway-two", "-wan-address", f"127.0.0.1:{free_port()}") if mode == "none" else far_gateway(two)
    one.service("s2")
    one.entry("service-defaults", "s2", Protocol="http", MeshGateway={"Mode": mode})
    two.until("settings come", lambda: two.get("/v1/config/service-defaults/s2"), lambda entry: bool(entry))
    one.entry("service-resolver", "s2", ConnectTimeout="3s", Failover={"*": {"Datacenters": ["dc2"]}})
    one.service("s1", upstream("s2", port))
    one.reaches(port, "s2")
    one.put("/v1/agent/service/maintenance/s2-sidecar-proxy?enable=true")
    one.reaches(port, "s2-far")
    through = two.stats("gateway-two", "tcp.mesh_gateway_local")
    assert any(through.values()) == (mode == "remote"), through
    one.put("/v1/agent/service/maintenance/s2-sidecar-proxy?enable=false")
    one.reaches(port, "s2")


def far_gateway(dc: Datacenter) -> None:
    """Starts a mesh gateway whose WAN address equals its LAN address."""
    port = free_port()
    at = f"127.0.0.1:{port}"
    name = f"gateway-{'one' if dc.name == 'dc1' else 'two'}"
    dc.proxy(name, "-gateway", "mesh", "-register", "-service", name, "-address", at, "-wan-address", at)


@case(datacenters=2)
def resolver_failover_to_a_datacenter_directly(one: Datacenter, two: Datacenter) -> None:
    fails_over(one, two, "none")


@case(datacenters=2)
def resolver_failover_to_a_datacenter_by_its_gateway(one: Datacenter, two: Datacenter) -> None:
    fails_over(one, two, "remote")


def told(word: str) -> Json:
    """A route destination that tells the application which route matched."""
    return {"Service": "s2", "RequestHeaders": {"Set": {"x-route": word}}}


def headers(**how: Json) -> Json:
    """A match on the header `x-test`."""
    return {"Header": [{"Name": "x-test", **how}]}


def parameter(**how: Json) -> Json:
    """A match on the query parameter `test`."""
    return {"QueryParam": [{"Name": "test", **how}]}


ROUTES: list[tuple[str, Json, str, dict[str, Any]]] = [
    ("path-exact", {"PathExact": "/exact"}, "/exact", {}),
    ("path-exact-case", {"PathExact": "/exact-CASE", "CaseInsensitive": True}, "/EXACT-case", {}),
    ("path-prefix", {"PathPrefix": "/prefix"}, "/prefix/more", {}),
    ("path-regex", {"PathRegex": "/r[0-9]+/x"}, "/r42/x", {}),
    ("header-exact", {"PathPrefix": "/h1/", **headers(Exact="a")}, "/h1/", {"headers": {"x-test": "a"}}),
    ("header-prefix", {"PathPrefix": "/h2/", **headers(Prefix="ab")}, "/h2/", {"headers": {"x-test": "abc"}}),
    ("header-suffix", {"PathPrefix": "/h3/", **headers(Suffix="bc")}, "/h3/", {"headers": {"x-test": "abc"}}),
    ("header-regex", {"PathPrefix": "/h4/", **headers(Regex="a[0-9]c")}, "/h4/", {"headers": {"x-test": "a1c"}}),
    ("header-present", {"PathPrefix": "/h5/", **headers(Present=True)}, "/h5/", {"headers": {"x-test": "1"}}),
    ("header-absent", {"PathPrefix": "/h6/", **headers(Present=True, Invert=True)}, "/h6/", {}),
    ("header-not", {"PathPrefix": "/h7/", **headers(Exact="a", Invert=True)}, "/h7/", {"headers": {"x-test": "b"}}),
    ("query-exact", {"PathPrefix": "/q1/", **parameter(Exact="a")}, "/q1/?test=a", {}),
    ("query-regex", {"PathPrefix": "/q2/", **parameter(Regex="a[0-9]")}, "/q2/?test=a7", {}),
    ("query-present", {"PathPrefix": "/q3/", **parameter(Present=True)}, "/q3/?test=", {}),
    ("methods", {"PathPrefix": "/m/", "Methods": ["PUT", "DELETE"]}, "/m/", {"method": "DELETE"}),
]
"""Each route's name, its match, and a matching request."""

MISSES: list[tuple[str, dict[str, Any]]] = [
    ("/exact/more", {}),
    ("/R42/x", {}),
    ("/h1/", {"headers": {"x-test": "ab"}}),
    ("/h2/", {"headers": {"x-test": "cab"}}),
    ("/h3/", {}),
    ("/h4/", {"headers": {"x-test": "a11c"}}),
    ("/h5/", {}),
    ("/h6/", {"headers": {"x-test": "1"}}),
    ("/h7/", {"headers": {"x-test": "a"}}),
    ("/q1/?test=ab", {}),
    ("/q2/?test=a", {}),
    ("/q3/?other=1", {}),
    ("/m/", {"method": "POST"}),
]
"""Requests that match no route."""


@case()
def router_features(dc: Datacenter) -> None:
    port = free_port()
    http(dc)
    for service in ("s2", "s3"):
        dc.service(service)
    routes = [{"Match": {"HTTP": match}, "Destination": told(name)} for name, match, _, _ in ROUTES]
    rewrite = {
        "Service": "s3",
        "PrefixRewrite": "/",
        "RequestHeaders": {"Add": {"x-added": "1"}, "Set": {"x-set": "new"}, "Remove": ["x-gone"]},
        "ResponseHeaders": {"Add": {"x-answer": "2"}, "Set": {"x-application": "hidden"}, "Remove": ["x-extra"]},
        "NumRetries": 2,
        "RetryOnConnectFailure": True,
        "RetryOnStatusCodes": [503],
        "RequestTimeout": "9s",
        "IdleTimeout": "8s",
    }
    routes.append({"Match": {"HTTP": {"PathPrefix": "/three/"}}, "Destination": rewrite})
    dc.entry("service-router", "s2", Routes=routes)
    dc.service("s1", upstream("s2", port))
    for name, _, path, how in ROUTES:
        dc.reaches(port, "s2", path, has=f"x-route: {name}\n", **how)
    for path, how in MISSES:
        answer = dc.reaches(port, "s2", path, **how)
        assert "x-route" not in answer.text, f"{path} {how}: {answer.text}"
    sent = {"x-set": "old", "x-gone": "1", "x-added": "0"}
    answer = dc.reaches(port, "s3", "/three/x/y", headers=sent, has="GET /x/y\n")
    assert "x-set: new\n" in answer.text
    assert "x-gone" not in answer.text
    assert "x-added: 0" in answer.text, "what is added leaves what was there"
    assert answer.headers["x-answer"] == "2"
    assert answer.headers["x-application"] == "hidden"
    assert "x-extra" not in answer.headers, answer.headers
    before = dc.stats("s1", "cluster.s3.default.dc1.*upstream_rq_retry$")
    dc.ends(port, 503, "/three/status/503")
    after = dc.stats("s1", "cluster.s3.default.dc1.*upstream_rq_retry$")
    assert sum(after.values()) == sum(before.values()) + 2, (before, after)


def shares(port: int, count: int, **how: Any) -> dict[str, int]:
    """Counts the responses of each instance."""
    seen: dict[str, int] = {}
    for _ in range(count):
        name = ask(port, **how).text.partition("\n")[0].removeprefix("i am ")
        seen[name] = seen.get(name, 0) + 1
    return seen


def between(seen: Iterable[int], least: int, most: int) -> bool:
    """Whether all numbers are in a range."""
    return all(least <= number <= most for number in seen)


@case()
def splitter_features(dc: Datacenter) -> None:
    port = free_port()
    http(dc)
    versions(dc, "s2", "v1", "v2")
    dc.entry("service-resolver", "s2", Subsets=VERSIONS)

    def part(version: str) -> Json:
        asked, answered = {"Set": {"x-split": version}}, {"Set": {"x-split": version}}
        return {"Weight": 50, "ServiceSubset": version, "RequestHeaders": asked, "ResponseHeaders": answered}

    dc.entry("service-splitter", "s2", Splits=[part("v1"), part("v2")])
    dc.service("s1", upstream("s2", port))
    for version in ("v1", "v2"):
        answer = dc.reaches(port, f"s2-{version}", has=f"x-split: {version}\n")
        assert answer.headers["x-split"] == version
    # The bounds allow six standard deviations.
    seen = shares(port, 400)
    assert between(seen.values(), 140, 260), seen


@case()
def resolver_balances_by_hash(dc: Datacenter) -> None:
    port = free_port()
    http(dc)
    versions(dc, "s2", "v1", "v2", "v3")
    policy = [{"Field": "header", "FieldValue": "x-user"}]
    balance = {"Policy": "ring_hash", "RingHashConfig": {"MinimumRingSize": 1024}, "HashPolicies": policy}
    dc.entry("service-resolver", "s2", LoadBalancer=balance)
    dc.service("s1", upstream("s2", port))
    dc.reaches(port, "s2-v1")
    dc.shows("s1", "RING_HASH", '"x-user"', plan=["RingHash", '"x-user"'])
    served = [shares(port, 5, headers={"x-user": str(user)}) for user in range(20)]
    assert all(len(seen) == 1 for seen in served), served
    assert len({next(iter(seen)) for seen in served}) > 1, served
