"""Requests for config entries, discovery chains and intentions."""

import re
from pathlib import Path

from area_catalog import deregister, register_valid
from steps import NODES, SERVICES, Dice, Json, Step, read, with_query, write

SUBSETS = ["v1", "v2"]
GATEWAYS = ["in", "out", "out2"]
NAMES_OR_ALL = [*SERVICES, "*"]
EXAMPLE_CERTIFICATE = Path(__file__).parents[2] / "configs/entries/inline-certificate.hcl"
CERTIFICATE, PRIVATE_KEY = re.findall(r"-----BEGIN.*?-----END [A-Z ]+-----\n", EXAMPLE_CERTIFICATE.read_text(), re.DOTALL)


def protocol(r: Dice) -> str:
    return r.weighted((6, "http"), (2, "tcp"), (2, "grpc"), (1, "http2"))


def mesh_gateway(r: Dice) -> Json:
    return {"Mode": r.one("local", "remote", "none")}


def target(r: Dice) -> Json:
    return r.some(0.5, Service=r.choice(SERVICES)) | r.some(0.3, ServiceSubset=r.choice(SUBSETS))


def headers(r: Dice) -> Json:
    return r.some(0.5, Add={"x-a": r.choice("12")}, Set={"x-b": r.choice("12")}, Remove=["x-c"])


def proxy_defaults(r: Dice) -> Json:
    return (
        {"Kind": "proxy-defaults", "Name": "global"}
        | r.some(0.85, Config={"protocol": protocol(r)} | r.some(0.2, local_connect_timeout_ms=7))
        | r.some(0.2, MeshGateway=mesh_gateway(r), Mode=r.one("transparent", "direct"), Expose={"Checks": True})
        | r.some(0.1, TransparentProxy={"DialedDirectly": True}, MutualTLSMode="strict", AccessLogs={"Enabled": True})
    )


def service_defaults(r: Dice) -> Json:
    upstream = r.some(0.4, ConnectTimeoutMs=7, Protocol=protocol(r), MeshGateway=mesh_gateway(r), Limits={"MaxConnections": 3})
    upstreams = r.some(0.6, Defaults=upstream, Overrides=[{"Name": r.choice(SERVICES)} | upstream])
    return (
        {"Kind": "service-defaults", "Name": r.choice(SERVICES)}
        | r.some(0.8, Protocol=protocol(r))
        | r.some(0.15, ExternalSNI="e.example", MeshGateway=mesh_gateway(r), Meta={"a": "b"}, UpstreamConfig=upstreams)
        | r.some(0.05, MaxInboundConnections=9, MutualTLSMode=r.one("strict", "permissive"), Destination={"Addresses": ["d.example"], "Port": 443})
    )


def resolver(r: Dice) -> Json:
    failover = r.one(target(r), {"Datacenters": ["dc2"]}, {"Targets": [target(r), {"Datacenter": "dc3"}]}, {"Targets": [{"Peer": "east"}]})
    balancer = {"Policy": r.one("random", "maglev", "ring_hash")} | r.some(0.3, HashPolicies=[{"SourceIP": True}])
    return (
        {"Kind": "service-resolver", "Name": r.choice(SERVICES)}
        | r.some(0.5, Subsets={name: {"Filter": "Service.Meta.v == 1"} | r.some(0.2, OnlyPassing=True) for name in r.few(SUBSETS)})
        | r.some(0.2, DefaultSubset=r.choice(SUBSETS), ConnectTimeout="7s", RequestTimeout="9s", LoadBalancer=balancer)
        | r.some(0.25, Redirect=target(r) | r.some(0.3, Datacenter="dc2"), Failover={r.one("*", *SUBSETS): failover})
    )


def splitter(r: Dice) -> Json:
    weights: list[float] = r.weighted((2, [100]), (4, [50, 50]), (2, [33.33, 66.67]), (1, [0, 100]), (1, [10, 20]))
    splits = [{"Weight": weight} | target(r) | r.some(0.1, RequestHeaders=headers(r)) for weight in weights]
    return {"Kind": "service-splitter", "Name": r.choice(SERVICES), "Splits": splits}


def router(r: Dice) -> Json:
    def route() -> Json:
        path = r.one({"PathPrefix": "/a"}, {"PathExact": "/b"}, {"PathRegex": "/c.*"}, {})
        match = path | r.some(0.15, Methods=[r.one("GET", "put")], Header=[{"Name": "x", "Present": True}], CaseInsensitive=True)
        options = r.some(0.1, NumRetries=2, PrefixRewrite="/", RequestTimeout="3s", RetryOn=["5xx"], RequestHeaders=headers(r))
        return r.some(0.9, Match={"HTTP": match}, Destination=target(r) | options)

    return {"Kind": "service-router", "Name": r.choice(SERVICES), "Routes": [route() for _ in range(r.randint(0, 2))]}


def ingress_gateway(r: Dice) -> Json:
    def listener() -> Json:
        services = [{"Name": name} | r.some(0.15, Hosts=[r.one("a.example", "*.example")]) for name in r.few(NAMES_OR_ALL, r.one(1, 2))]
        return {"Port": r.one(80, 81, 82), "Services": services} | r.some(0.9, Protocol=protocol(r))

    return {"Kind": "ingress-gateway", "Name": "in", "Listeners": [listener() for _ in range(r.one(1, 1, 2))]} | r.some(0.1, TLS={"Enabled": True})


def terminating_gateway(r: Dice) -> Json:
    services = [{"Name": name} | r.some(0.3, SNI="s.example", CAFile="/ca.pem") for name in r.few(NAMES_OR_ALL)]
    return {"Kind": "terminating-gateway", "Name": r.one("out", "out2"), "Services": services}


def permission(r: Dice) -> Json:
    match = r.one({"PathPrefix": "/"}, {"PathExact": "/a"}, {"Methods": ["GET"]}, {"Header": [{"Name": "x", "Exact": "1"}]}, {})
    return {"Action": r.one("allow", "deny"), "HTTP": match} | r.some(0.1, JWT={"Providers": [{"Name": "idp"}]})


def verdict(r: Dice) -> Json:
    return r.weighted((3, {"Action": "allow"}), (3, {"Action": "deny"}), (2, {"Permissions": [permission(r)]}))


def service_intentions(r: Dice) -> Json:
    sources = [{"Name": name} | verdict(r) | r.some(0.1, Description="d", Peer="east") for name in r.few(NAMES_OR_ALL, 3)]
    return {"Kind": "service-intentions", "Name": r.choice(NAMES_OR_ALL), "Sources": sources} | r.some(0.1, Meta={"a": "b"})


def mesh(r: Dice) -> Json:
    tls = {r.one("Incoming", "Outgoing"): r.some(0.6, TLSMinVersion=r.one("TLSv1_2", "TLSv1_3"), TLSMaxVersion=r.one("TLSv1_2", "TLSv1_3"))}
    return {"Kind": "mesh"} | r.some(
        0.3,
        AllowEnablingPermissiveMutualTLS=True,
        TransparentProxy={"MeshDestinationsOnly": True},
        TLS=tls,
        HTTP={"SanitizeXForwardedClientCert": True},
        Peering={"PeerThroughMeshGateways": True},
    )


def exported_services(r: Dice) -> Json:
    services = [{"Name": name, "Consumers": [{"Peer": peer} for peer in r.few(["east", "west"])]} for name in r.few(NAMES_OR_ALL)]
    return {"Kind": "exported-services", "Name": r.one("default", "default", "web"), "Services": services}


def jwt_provider(r: Dice) -> Json:
    keys = r.one({"Local": {"JWKS": "e30="}}, {"Local": {"Filename": "/k.json"}}, {"Remote": {"URI": "https://idp.example/k"}}, {})
    location = r.one({"Header": {"Name": "x"}}, {"Cookie": {"Name": "c"}}, {"QueryParam": {"Name": "q"}})
    return {"Kind": "jwt-provider", "Name": "idp", "JSONWebKeySet": keys} | r.some(0.3, Issuer="i", Audiences=["a"], Locations=[location])


def api_gateway(r: Dice) -> Json:
    def listener() -> Json:
        tls = {"Certificates": [{"Kind": r.one("file-system-certificate", "inline-certificate"), "Name": "cert"}]}
        fields = {"Name": r.one("l1", "l2"), "Port": r.one(80, 81), "Protocol": r.one("http", "tcp", "HTTP")}
        return fields | r.some(0.2, Hostname="a.example", TLS=tls)

    return {"Kind": "api-gateway", "Name": "edge", "Listeners": [listener() for _ in range(r.one(1, 1, 2))]}


def parents(r: Dice) -> Json:
    return [{"Name": "edge"} | r.some(0.5, Kind="api-gateway", SectionName=r.one("l1", "l2"))]


def http_route(r: Dice) -> Json:
    match = r.some(0.5, Path={"Match": r.one("prefix", "exact"), "Value": r.one("/", "/a", "a")}, Method=r.one("GET", "get"))
    services = [{"Name": name} | r.some(0.4, Weight=r.one(0, 2)) for name in r.few(SERVICES)]
    rule = {"Services": services} | r.some(0.5, Matches=[match]) | r.some(0.2, Filters={"Headers": [headers(r)]})
    return {"Kind": "http-route", "Name": "route", "Parents": parents(r), "Rules": [rule]} | r.some(0.3, Hostnames=[r.one("a.example", "*.example")])


def tcp_route(r: Dice) -> Json:
    return {"Kind": "tcp-route", "Name": "route", "Parents": parents(r), "Services": [{"Name": name} for name in r.few(SERVICES)]}


def file_system_certificate(r: Dice) -> Json:
    return {"Kind": "file-system-certificate", "Name": "cert"} | r.some(0.8, Certificate="/c.pem", PrivateKey="/k.pem")


def inline_certificate(r: Dice) -> Json:
    certificate = r.weighted((6, CERTIFICATE), (1, CERTIFICATE * 2), (1, PRIVATE_KEY), (1, "text"))
    key = r.weighted((6, PRIVATE_KEY), (1, CERTIFICATE), (1, "text"))
    return {"Kind": "inline-certificate", "Name": "cert"} | r.some(0.9, Certificate=certificate, PrivateKey=key)


def entry_step(r: Dice, entry: Json) -> Step:
    """Generates a request that writes, deletes or reads the config entry."""
    kind = entry["Kind"]
    path = f"config/{kind}/{entry.get('Name', 'mesh')}"
    # Consul writes the status of these kinds in the background, which can change their index at any time.
    stable = kind not in ("api-gateway", "http-route", "tcp-route")
    return r.weighted(
        (10, write("write " + kind, "PUT", "config", entry)),
        (int(stable), write("cas " + kind, "PUT", "config?cas=" + r.index(path), entry)),
        (2, write("delete " + kind, "DELETE", path)),
        (int(stable), write("delete cas " + kind, "DELETE", f"{path}?cas={r.index(path)}")),
        (2, read(path)),
        (1, read("config/" + kind)),
    )


def chain_entry(r: Dice) -> Step:
    return entry_step(r, r.weighted((2, proxy_defaults), (3, service_defaults), (4, resolver), (3, splitter), (2, router))(r))


def chain_read(r: Dice) -> Step:
    name = r.choice(SERVICES)
    overrides = r.some(0.5, OverrideProtocol=protocol(r), OverrideConnectTimeout="3s", OverrideMeshGateway=mesh_gateway(r))
    return r.weighted(
        (6, read("discovery-chain/" + name, "discovery-chain")),
        (1, read(f"discovery-chain/{name}?compile-dc=dc2", "discovery-chain")),
        (1, write("POST discovery-chain", "POST", "discovery-chain/" + name, overrides)),
        (2, read(f"catalog/service/{name}-proxy?merge-central-config", "merge-central-config")),
    )


def gateway_entry(r: Dice) -> Step:
    rare = (mesh, exported_services, jwt_provider, api_gateway, http_route, tcp_route, file_system_certificate, inline_certificate)
    return entry_step(r, r.weighted((4, ingress_gateway), (4, terminating_gateway), *((1, kind) for kind in rare))(r))


def register_gateway(r: Dice) -> Step:
    name, node = r.choice(GATEWAYS), r.choice(NODES)
    service = {"Kind": "ingress-gateway" if name == "in" else "terminating-gateway", "Service": name, "Port": 8443}
    return write("register", "PUT", "catalog/register", {"Node": node, "Address": f"10.0.0.{node[1]}", "Service": service})


def gateway_read(r: Dice) -> Step:
    name = r.choice(SERVICES)
    return read(r.one(*(f"catalog/gateway-services/{g}" for g in GATEWAYS), f"health/ingress/{name}", f"health/connect/{name}", "exported-services"))


def intention_step(r: Dice) -> Step:
    source, destination, name = r.choice(NAMES_OR_ALL), r.choice(NAMES_OR_ALL), r.choice(SERVICES)
    exact = with_query("connect/intentions/exact", {"source": source, "destination": destination})
    legacy = {"SourceName": source, "DestinationName": destination, "Action": r.one("allow", "deny")} | r.some(0.3, Description="d", Meta={"a": "b"})
    by_id = "connect/intentions/" + r.created("X")
    return r.weighted(
        (4, write("intention put", "PUT", exact, verdict(r) | r.some(0.3, Description="d"))),
        (2, write("intention delete", "DELETE", exact)),
        (2, write("intention create", "POST", "connect/intentions", legacy)),
        (1, write("intention update by ID", "PUT", by_id, legacy)),
        (1, write("intention delete by ID", "DELETE", by_id)),
        (1, read(by_id, "intention by ID")),
        (2, read("connect/intentions")),
        (2, read(exact, "intentions/exact")),
        (3, read(f"connect/intentions/match?by={r.one('source', 'destination')}&name={r.one(name, name, '*')}", "intentions/match")),
        (3, read(f"connect/intentions/check?source={r.choice(SERVICES)}&destination={name}", "intentions/check")),
    )


def intention_entry(r: Dice) -> Step:
    return entry_step(r, r.weighted((6, service_intentions), (2, proxy_defaults), (2, service_defaults), (1, jwt_provider))(r))


def chains(r: Dice) -> Step:
    return r.weighted((12, chain_entry), (1, register_valid), (6, chain_read))(r)


def gateways(r: Dice) -> Step:
    return r.weighted((10, gateway_entry), (3, chain_entry), (3, register_valid), (1, register_gateway), (1, deregister), (7, gateway_read))(r)


def intentions(r: Dice) -> Step:
    return r.weighted((1, intention_entry), (3, intention_step))(r)


STATE = [
    *(read("discovery-chain/" + name, "discovery-chain") for name in SERVICES),
    *(read("catalog/gateway-services/" + name) for name in GATEWAYS),
    read("config/service-intentions"),
    read("connect/intentions"),
]
