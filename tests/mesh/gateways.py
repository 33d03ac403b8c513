"""Tests ingress, terminating and mesh gateways."""

import socket
import ssl
from typing import Any

from cases import case
from chains import VERSIONS, far_gateway, http, versions
from datacenter import ANY_TTL, Datacenter, Json, application, free_port, upstream
from sidecars import connections_are_limited


def listener(port: int, protocol: str, *services: Json, **more: Json) -> Json:
    """A listener of an ingress gateway."""
    return {"Port": port, "Protocol": protocol, "Services": list(services), **more}


@case()
def ingress_simple(dc: Datacenter) -> None:
    port = free_port()
    defaults = {"MaxConnections": 10, "MaxPendingRequests": 20, "MaxConcurrentRequests": 30}
    own = {"Name": "s1", "MaxConnections": 12}
    dc.entry("ingress-gateway", "in", Listeners=[listener(port, "tcp", own)], Defaults=defaults)
    dc.service("s1")
    dc.gateway("ingress", "in")
    dc.reaches(port, "s1")
    plan = ['"connections":12', '"pending_requests":20', '"requests":30']
    dc.shows("in", '"max_connections": 12', '"max_pending_requests": 20', '"max_requests": 30', plan=plan)
    connections_are_limited(dc, port, 12)


@case()
def ingress_http(dc: Datacenter) -> None:
    port = free_port()
    http(dc)
    for service in ("s1", "s2"):
        dc.service(service)
    dc.entry("service-resolver", "s2", RequestTimeout="3s")
    routes = [
        {"Match": {"HTTP": {"PathPrefix": "/s1/"}}, "Destination": {"Service": "s1", "PrefixRewrite": "/"}},
        {"Match": {"HTTP": {"PathPrefix": "/s2/"}}, "Destination": {"Service": "s2", "PrefixRewrite": "/"}},
    ]
    dc.entry("service-router", "router", Routes=routes)
    asked = {"Add": {"x-add": "1"}, "Set": {"x-set": "new"}, "Remove": ["x-gone"]}
    answered = {"Add": {"x-answer": "1"}, "Remove": ["x-application"]}
    router = {"Name": "router", "Hosts": ["*"], "RequestHeaders": asked, "ResponseHeaders": answered}
    dc.entry("ingress-gateway", "in", Listeners=[listener(port, "http", router)])
    dc.gateway("ingress", "in")
    for name in ("s1", "s2"):
        answer = dc.reaches(port, name, f"/{name}/x", headers={"x-set": "old", "x-gone": "1"}, has="GET /x\n")
        assert "x-add: 1\n" in answer.text
        assert "x-set: new\n" in answer.text
        assert "x-gone" not in answer.text
        assert answer.headers["x-answer"] == "1"
        assert "x-application" not in answer.headers


@case()
def ingress_to_many_services(dc: Datacenter) -> None:
    every, some = free_port(), free_port()
    http(dc)
    for service in ("s1", "s2"):
        dc.service(service)
    chosen = [{"Name": "s1", "Hosts": ["test.example.com", "*.other.example"]}, {"Name": "s2"}]
    listeners = [listener(every, "http", {"Name": "*"}), listener(some, "http", *chosen)]
    health = {"Interval": "5s", "MaxFailures": 10}
    dc.entry("ingress-gateway", "in", Listeners=listeners, Defaults={"PassiveHealthCheck": health})
    dc.gateway("ingress", "in")
    for service in ("s1", "s2"):
        dc.reaches(every, service, host=f"{service}.ingress.consul")
        dc.reaches(every, service, host=f"{service}.ingress.dc1.example:{every}")
    dc.ends(every, 404, host="test.example.com")
    dc.reaches(some, "s1", host="test.example.com")
    dc.reaches(some, "s1", host="a.other.example")
    dc.reaches(some, "s2", host="s2.ingress.consul")
    dc.ends(some, 404, host="s1.ingress.consul")
    dc.shows("in", '"consecutive_5xx": 10', plan=['"failures":10'])
    # A service that is registered later is exposed automatically.
    dc.service("s3")
    dc.reaches(every, "s3", host="s3.ingress.consul")


@case()
def ingress_tls(dc: Datacenter) -> None:
    plain, named = free_port(), free_port()
    http(dc)
    dc.service("s1")
    services = [{"Name": "s1"}], [{"Name": "s1", "Hosts": ["test.example.com"]}]
    listeners = [listener(plain, "http", *services[0]), listener(named, "http", *services[1])]
    dc.entry("ingress-gateway", "in", TLS={"Enabled": True}, Listeners=listeners)
    dc.gateway("ingress", "in")
    answer = dc.reaches(plain, "s1", sni="s1.ingress.consul", host="s1.ingress.consul")
    assert b"*.ingress.consul" in answer.certificate
    answer = dc.reaches(named, "s1", sni="test.example.com", host=f"test.example.com:{named}")
    assert b"test.example.com" in answer.certificate
    dc.ends(plain, 0, host="s1.ingress.consul")


@case()
def gateways_without_services(dc: Datacenter) -> None:
    dc.gateway("mesh", "between")
    dc.gateway("terminating", "out")
    # Another service's registration may have an out-of-range port.
    dc.put("/v1/agent/service/register", {"Name": "odd", "Port": 70000})
    port = dc.gateway("ingress", "in")
    # The gateway's registered health check probes this listener.
    dc.ends(port, 200, "/ready")
    dc.ends(port, 404)
    for name in ("between", "out", "in"):
        assert '"error_state"' not in dc.dump(name)


def external(dc: Datacenter, name: str, ident: str, port: int, address: str = "127.0.0.1", **more: Json) -> None:
    """Registers an external service instance in the catalog, on a node without an agent."""
    service = {"Service": name, "ID": ident, "Address": address, "Port": port, **more}
    dc.put("/v1/catalog/register", {"Node": "outside", "Address": "127.0.0.1", "Service": service})


@case()
def terminating_hostnames(dc: Datacenter) -> None:
    port = free_port()
    http(dc)
    external(dc, "s4", "s4", application("s4"), address="localhost")
    dc.entry("terminating-gateway", "out", Services=[{"Name": "s4"}])
    dc.gateway("terminating", "out")
    dc.service("s1", upstream("s4", port))
    dc.reaches(port, "s4", host="s4.mesh", has="host: localhost")


@case()
def terminating_subsets(dc: Datacenter) -> None:
    first, second = free_port(), free_port()
    for version in ("v1", "v2"):
        external(dc, "s2", f"s2-{version}", application(f"s2-{version}"), Meta={"version": version})
    dc.entry("service-resolver", "s2", DefaultSubset="v1", Subsets=VERSIONS)
    dc.entry("service-resolver", "second", Redirect={"Service": "s2", "ServiceSubset": "v2"})
    dc.entry("terminating-gateway", "out", Services=[{"Name": "s2"}])
    dc.gateway("terminating", "out")
    dc.service("s1", upstream("s2", first))
    dc.service("s3", upstream("second", second))
    dc.reaches(first, "s2-v1")
    dc.reaches(second, "s2-v2")


def between(one: Datacenter, two: Datacenter, mode: str) -> None:
    """Checks a call to the other datacenter, and which gateways it passes through."""
    port = free_port()
    for dc in (one, two):
        far_gateway(dc)
    two.service("s2")
    one.service("s1", upstream("s2", port, Datacenter="dc2", MeshGateway={"Mode": mode}))
    one.reaches(port, "s2")
    two.counts("gateway-two", "tcp.mesh_gateway_local", "downstream_cx_total")
    passed = one.stats("gateway-one", "tcp.mesh_gateway_remote")
    assert any(passed.values()) == (mode == "local"), passed


@case(datacenters=2)
def mesh_gateways_local(one: Datacenter, two: Datacenter) -> None:
    between(one, two, "local")


@case(datacenters=2)
def mesh_gateways_remote(one: Datacenter, two: Datacenter) -> None:
    between(one, two, "remote")


@case(datacenters=2)
def mesh_gateways_behind_one_address(one: Datacenter, two: Datacenter) -> None:
    far_gateway(two)
    wan = two.get("/v1/agent/service/gateway-two")["TaggedAddresses"]["wan"]
    # Two more gateways have its WAN address, as behind a load balancer. They are critical, and sort before and after it.
    for name in ("a", "z"):
        twin = {"Kind": "mesh-gateway", "Name": name, "Port": free_port(), "TaggedAddresses": {"wan": wan}, "Check": {"TTL": "1h"}}
        two.put("/v1/agent/service/register", twin)
    two.service("s2")
    one.until(
        "dc1 knows all gateways of dc2",
        lambda: (one.get("/v1/internal/federation-states/mesh-gateways") or {}).get("dc2", []),
        lambda gateways: len(gateways) == 3,
    )
    at = f"127.0.0.1:{free_port()}"
    gateway = [str(one.programs.praetor), "connect", "gateway", "-mesh", "-register", "-address", at, "-wan-address", at]
    one.run("gateway-one", gateway, {"CONSUL_HTTP_ADDR": f"127.0.0.1:{one.http}"})
    ports = {mode: free_port() for mode in ("local", "remote")}
    for mode, port in ports.items():
        one.service(mode, upstream("s2", port, Datacenter="dc2", MeshGateway={"Mode": mode}))
        one.reaches(port, "s2")
    two.put("/v1/agent/service/maintenance/gateway-two?enable=true")
    for port in ports.values():
        one.ends(port, 0)
    two.put("/v1/agent/check/pass/service:z")
    for port in ports.values():
        one.reaches(port, "s2")


@case(datacenters=2)
def ingress_through_mesh_gateways(one: Datacenter, two: Datacenter) -> None:
    ports = free_port(), free_port()
    for dc in (one, two):
        far_gateway(dc)
    one.entry("proxy-defaults", "global", MeshGateway={"Mode": "local"})
    one.entry("service-defaults", "s3", MeshGateway={"Mode": "remote"})
    listeners = []
    for name, service, port in zip(("relayed", "direct"), ("s2", "s3"), ports, strict=True):
        two.service(service)
        one.entry("service-resolver", name, Redirect={"Service": service, "Datacenter": "dc2"})
        listeners.append(listener(port, "tcp", {"Name": name}))
    one.entry("ingress-gateway", "in", Listeners=listeners)
    one.gateway("ingress", "in")
    one.reaches(ports[1], "s3")
    assert not any(one.stats("gateway-one", "tcp.mesh_gateway_remote").values())
    one.reaches(ports[0], "s2")
    one.counts("gateway-one", "tcp.mesh_gateway_remote", "downstream_cx_total")


def rsa() -> dict[str, Any]:
    """Case options for a CA with an RSA key."""
    return {"more": 'connect { enabled = true ca_config { private_key_type = "rsa" private_key_bits = 2048 } }'}


@case(datacenters=2, **rsa())
def authority_with_rsa_keys(one: Datacenter, two: Datacenter) -> None:
    port = free_port()
    two.service("s2")
    one.service("s1", upstream("s2", port, Datacenter="dc2"))
    one.reaches(port, "s2")
    roots = one.get("/v1/connect/ca/roots")["Roots"]
    assert [(root["PrivateKeyType"], root["PrivateKeyBits"]) for root in roots] == [("rsa", 2048)], roots


@case()
def subsets_behind_a_gateway(dc: Datacenter) -> None:
    """A router behind an ingress gateway selects between two versions by path and query parameter, as in the guides."""
    port = free_port()
    http(dc)
    versions(dc, "api", "v1", "v2")
    dc.entry("service-resolver", "api", DefaultSubset="v1", Subsets=VERSIONS)
    rule = {"PathPrefix": "/", "QueryParam": [{"Name": "version", "Exact": "2"}]}
    dc.entry("service-router", "api", Routes=[{"Match": {"HTTP": rule}, "Destination": {"ServiceSubset": "v2"}}])
    dc.entry("ingress-gateway", "in", Listeners=[listener(port, "http", {"Name": "api", "Hosts": ["*"]})])
    dc.gateway("ingress", "in")
    dc.reaches(port, "api-v1", "/?version=1")
    dc.reaches(port, "api-v2", "/?version=2")


@case(datacenters=2)
def mesh_gateways_to_other_namespaces(one: Datacenter, two: Datacenter) -> None:
    port = free_port()
    for dc in (one, two):
        far_gateway(dc)
        dc.put("/v1/namespace", {"Name": "shop"})
    sidecar = {"Port": free_port(), "Address": "127.0.0.1", "Checks": [ANY_TTL]}
    body = {"Name": "cart", "Port": application("cart"), "Connect": {"SidecarService": sidecar}}
    two.put("/v1/agent/service/register?ns=shop", body)
    two.proxy("cart", "-namespace", "shop", "-sidecar-for", "cart")
    far = upstream("cart", port, DestinationNamespace="shop", Datacenter="dc2", MeshGateway={"Mode": "local"})
    one.service("s1", far)
    one.reaches(port, "cart")


@case()
def ingress_with_many_hosts_ports_and_alpn(dc: Datacenter) -> None:
    port, rpc = free_port(), free_port()
    http(dc)
    dc.entry("service-defaults", "rpc", Protocol="grpc")
    dc.service("s1")
    hosts = [f"host-{number:03}.a-rather-long-domain.example" for number in range(999)]
    service = {"Name": "s1", "Hosts": [*hosts, f"{hosts[0]}:{port}", "shop.example:443"]}
    listeners = [listener(port, "http", service), listener(rpc, "grpc", {"Name": "rpc"})]
    dc.entry("ingress-gateway", "in", TLS={"Enabled": True}, Listeners=listeners)
    dc.gateway("ingress", "in")
    answer = dc.reaches(port, "s1", sni="shop.example", host="shop.example:443")
    assert all(host.encode() in answer.certificate for host in [*hosts, "shop.example"])
    assert hosts[0] not in answer.text, "the hosts are not forwarded with the client certificate"
    dc.shows("in", '"h2"', plan=['"h2"'])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2", "http/1.1"])
    with context.wrap_socket(socket.create_connection(("127.0.0.1", rpc), 10)) as connection:
        assert connection.selected_alpn_protocol() == "h2"


@case()
def terminating_services_of_one_name_in_two_namespaces(dc: Datacenter) -> None:
    ports = {"default": free_port(), "shop": free_port()}
    dc.put("/v1/namespace", {"Name": "shop"})
    for namespace in ports:
        dc.service("db", ident=f"db-{namespace}", sidecar=False, Namespace=namespace)
    dc.entry("terminating-gateway", "out", Services=[{"Name": "db", "Namespace": namespace} for namespace in ports])
    dc.gateway("terminating", "out")
    dc.service("web", *(upstream("db", port, DestinationNamespace=namespace) for namespace, port in ports.items()))
    for namespace, port in ports.items():
        dc.reaches(port, f"db-{namespace}")
