"""API gateways, whose listeners, routes and certificates come from separate config entries."""

import ssl
import subprocess
from typing import TYPE_CHECKING

from cases import case
from datacenter import Answer, Datacenter, Json, ask, free_port

if TYPE_CHECKING:
    from pathlib import Path


def listener(name: str, port: int, protocol: str = "http", hostname: str = "", certificates: tuple[str, ...] = ()) -> Json:
    """A listener of a gateway."""
    made: Json = {"Name": name, "Port": port, "Protocol": protocol, "Hostname": hostname}
    if certificates:
        made["TLS"] = {"Certificates": [{"Kind": "inline-certificate", "Name": name} for name in certificates]}
    return made


def parents(section: str) -> Json:
    """A route's `Parents`, which refer to a listener of the gateway `api`."""
    return [{"Kind": "api-gateway", "Name": "api", "SectionName": section}]


def http_route(dc: Datacenter, name: str, section: str, *services: str, hostnames: tuple[str, ...] = ()) -> None:
    """A route that matches all requests for the given hosts."""
    rules = [{"Services": [{"Name": service} for service in services]}]
    dc.entry("http-route", name, Parents=parents(section), Rules=rules, Hostnames=list(hostnames))


def condition(dc: Datacenter, kind: str, name: str, of: str, section: str = "") -> str:
    """Reads one condition of an entry's status."""
    entry = dc.get(f"/v1/config/{kind}/{name}") or {}
    for row in (entry.get("Status") or {}).get("Conditions") or []:
        if row["Type"] == of and (not section or (row.get("Resource") or {}).get("SectionName") == section):
            return str(row["Status"])
    return ""


def has(dc: Datacenter, kind: str, name: str, of: str, status: str, section: str = "") -> None:
    """Waits until an entry's status has the given condition."""
    what = f"{kind} {name}: {of} is {status}"
    dc.until(what, lambda: condition(dc, kind, name, of, section), lambda seen: seen == status)


def certificate(directory: Path, name: str, *hosts: str, san: bool = True) -> tuple[str, str]:
    """A certificate for hosts, and its key."""
    cert, key = directory / f"{name}.pem", directory / f"{name}.key"
    names = ",".join(f"DNS:{host}" for host in hosts)
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", f"/CN={hosts[0]}"]
    command += ["-addext", f"subjectAltName={names}"] if san else []
    command += ["-keyout", str(key), "-out", str(cert)]
    subprocess.run(command, check=True, capture_output=True)
    return cert.read_text(), key.read_text()


def proves(answer: Answer, pem: str) -> bool:
    """Whether the server presented this certificate."""
    return bool(answer.certificate == ssl.PEM_cert_to_DER_cert(pem))


@case()
def api_gateway_http_simple(dc: Datacenter) -> None:
    one, two = free_port(), free_port()
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    dc.entry("api-gateway", "api", Listeners=[listener("one", one), listener("two", two)])
    for service in ("s1", "s2"):
        dc.service(service)
    dc.intention("api", "s2", "deny")
    http_route(dc, "first", "one", "s1")
    http_route(dc, "second", "two", "s2")
    dc.gateway("api", "api")
    has(dc, "api-gateway", "api", "Accepted", "True")
    has(dc, "api-gateway", "api", "Conflicted", "False", "one")
    has(dc, "http-route", "first", "Bound", "True")
    dc.reaches(one, "s1")
    dc.ends(two, 403)


@case()
def api_gateway_http_hostnames(dc: Datacenter) -> None:
    ports = [free_port() for _ in range(5)]
    hosts = ["*.consul.example", "foo.bar.baz", "*.consul.example", "*.consul.example", "foo.bar.baz"]
    names = ["one", "two", "three", "four", "five"]
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    listeners = [listener(name, port, hostname=host) for name, port, host in zip(names, ports, hosts, strict=True)]
    dc.entry("api-gateway", "api", Listeners=listeners)
    dc.service("s1")
    asked = [("test.consul.example",), ("foo.bar.baz",), ("foo.bar.baz",), ("test.consul.example", "foo.bar.baz"), ()]
    for name, wanted in zip(names, asked, strict=True):
        http_route(dc, f"to-{name}", name, "s1", hostnames=wanted)
    dc.gateway("api", "api")
    for name, bound in zip(names, ["True", "True", "False", "True", "True"], strict=True):
        has(dc, "http-route", f"to-{name}", "Bound", bound)
    dc.reaches(ports[0], "s1", host="test.consul.example")
    dc.ends(ports[0], 404, host="foo.bar.baz")
    dc.reaches(ports[1], "s1", host="foo.bar.baz")
    dc.ends(ports[2], 0, host="foo.bar.baz")
    dc.reaches(ports[3], "s1", host=f"test.consul.example:{ports[3]}")
    dc.ends(ports[3], 404, host="foo.bar.baz")
    dc.reaches(ports[4], "s1", host="foo.bar.baz")
    dc.ends(ports[4], 404, host="test.consul.example")


@case()
def api_gateway_http_splitter_targets(dc: Datacenter) -> None:
    port = free_port()
    for service in ("s1", "s2", "s3"):
        dc.entry("service-defaults", service, Protocol="http")
        dc.service(service)
    # These services do not set a protocol themselves.
    for name, first, second in (("inner", "s2", "s3"), ("outer", "s1", "inner")):
        shares = [{"Weight": 50, "Service": first}, {"Weight": 50, "Service": second}]
        dc.entry("service-splitter", name, Splits=shares)
    dc.entry("api-gateway", "api", Listeners=[listener("one", port)])
    http_route(dc, "all", "one", "outer")
    dc.gateway("api", "api")
    for service in ("s1", "s2", "s3"):
        dc.reaches(port, service)


@case()
def api_gateway_tcp_simple(dc: Datacenter) -> None:
    one, two = free_port(), free_port()
    dc.entry("api-gateway", "api", Listeners=[listener("one", one, "tcp"), listener("two", two, "tcp")])
    for service, section in (("s1", "one"), ("s2", "two")):
        dc.service(service)
        dc.entry("tcp-route", f"to-{service}", Parents=parents(section), Services=[{"Name": service}])
    dc.intention("api", "s2", "deny")
    dc.gateway("api", "api")
    dc.reaches(one, "s1")
    dc.ends(two, 0)


@case()
def api_gateway_tcp_conflicted(dc: Datacenter) -> None:
    port = free_port()
    dc.entry("api-gateway", "api", Listeners=[listener("one", port, "tcp")])
    for service in ("s1", "s2"):
        dc.service(service)
        dc.entry("tcp-route", f"to-{service}", Parents=parents("one"), Services=[{"Name": service}])
    dc.gateway("api", "api")
    has(dc, "api-gateway", "api", "Conflicted", "True", "one")
    dc.ends(port, 0)
    dc.call("DELETE", "/v1/config/tcp-route/to-s2")
    has(dc, "api-gateway", "api", "Conflicted", "False", "one")
    dc.reaches(port, "s1")


def overlapping(dc: Datacenter, protocol: str) -> None:
    """A listener with two certificates that share a name, and one with a single certificate."""
    both, single = free_port(), free_port()
    made = {
        "first": certificate(dc.dir, "first", "one.example", "both.example"),
        "second": certificate(dc.dir, "second", "two.example", "both.example"),
    }
    for name, (cert, key) in made.items():
        dc.entry("inline-certificate", name, Certificate=cert, PrivateKey=key)
    listeners = [
        listener("both", both, protocol, certificates=("first", "second")),
        listener("single", single, protocol, certificates=("first",)),
    ]
    dc.entry("api-gateway", "api", Listeners=listeners)
    dc.service("s1")
    for section in ("both", "single"):
        if protocol == "http":
            http_route(dc, f"to-{section}", section, "s1")
        else:
            dc.entry("tcp-route", f"to-{section}", Parents=parents(section), Services=[{"Name": "s1"}])
    dc.gateway("api", "api")
    assert proves(dc.reaches(both, "s1", sni="one.example", host="one.example"), made["first"][0])
    assert proves(dc.reaches(both, "s1", sni="two.example", host="two.example"), made["second"][0])
    shared = dc.reaches(both, "s1", sni="both.example", host="both.example")
    assert b"/svc/api" in shared.certificate, "a name that two certificates have is served with that of the mesh"
    assert proves(dc.reaches(single, "s1", sni="other.example", host="other.example"), made["first"][0])


@case()
def api_gateway_http_tls_overlapping_hosts(dc: Datacenter) -> None:
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    overlapping(dc, "http")


@case()
def api_gateway_tcp_tls_overlapping_hosts(dc: Datacenter) -> None:
    overlapping(dc, "tcp")


@case(proxies="envoy")
def api_gateway_lua(dc: Datacenter) -> None:
    port = free_port()

    def script(kind: str, way: str, word: str) -> Json:
        text = f"""
            function envoy_on_request(r) r:headers():add('x-asked-{word}', 'yes') end
            function envoy_on_response(r) r:headers():add('x-answered-{word}', 'yes') end"""
        return {"Name": "builtin/lua", "Arguments": {"ProxyType": kind, "Listener": way, "Script": text}}

    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    dc.entry("service-defaults", "api", Protocol="http", EnvoyExtensions=[script("api-gateway", "outbound", "gateway")])
    dc.entry("service-defaults", "s1", Protocol="http", EnvoyExtensions=[script("connect-proxy", "inbound", "sidecar")])
    dc.entry("api-gateway", "api", Listeners=[listener("one", port)])
    dc.service("s1")
    http_route(dc, "all", "one", "s1")
    dc.gateway("api", "api")
    answer = dc.reaches(port, "s1", has="x-asked-gateway: yes")
    assert "x-asked-sidecar: yes" in answer.text
    assert {"x-answered-gateway", "x-answered-sidecar"} <= answer.headers.keys(), answer


@case()
def gateways_route_on_the_normalized_path(dc: Datacenter) -> None:
    api, ingress = free_port(), free_port()
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    dc.service("s1")
    dc.entry("api-gateway", "api", Listeners=[listener("one", api)])
    rules = [
        {"Matches": [{"Path": {"Match": "prefix", "Value": prefix}}], "Filters": filters, "Services": [{"Name": "s1"}]}
        for prefix, filters in (("/public/", {}), ("/files", {"URLRewrite": {"Path": "/static/"}}))
    ]
    dc.entry("http-route", "some", Parents=parents("one"), Rules=rules)
    routes = [
        {"Match": {"HTTP": {"PathPrefix": prefix}}, "Destination": {"Service": "s1", "PrefixRewrite": rewrite}}
        for prefix, rewrite in (("/public/", ""), ("/files", "/static/"))
    ]
    dc.entry("service-router", "site", Routes=routes, Unmatched=404)
    services = [{"Name": "site", "Hosts": ["x"]}]
    dc.entry("ingress-gateway", "in", Listeners=[{"Port": ingress, "Protocol": "http", "Services": services}])
    dc.gateway("api", "api")
    dc.gateway("ingress", "in")
    for port in (api, ingress):
        dc.reaches(port, "s1", "/admin/../public/a%2Fb//c?up=/../", has="GET /public/a%2Fb//c?up=/../")
        dc.reaches(port, "s1", "/files..a", has="GET /static/..a")
        for path in ("/public/../admin", "/public/%2e%2E/admin", "/public/..\\admin"):
            dc.ends(port, 404, path)
        for path in ("/public/..%2fadmin", "/public/%2e%2e%5Cadmin"):
            dc.ends(port, 403, path)
        # Recent Envoy versions normalize the `..;` segment themselves.
        assert ask(port, "/public/..;/admin").status in {403, 404}
        dc.ends(port, 400, "/files../admin")


@case()
def api_gateway_header_filters_and_flattened_routes(dc: Datacenter) -> None:
    port = free_port()
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    for service in ("s1", "s2"):
        dc.service(service)
    dc.entry("api-gateway", "api", Listeners=[listener("one", port)])

    def rule(path: str, service: str) -> Json:
        return {
            "Matches": [{"Path": {"Match": "prefix", "Value": path}}],
            "Filters": {"Headers": [{"Set": {"x-to": service}, "Remove": ["x-secret"]}]},
            "ResponseFilters": {"Headers": [{"Add": {"x-from": service}}]},
            "Services": [{"Name": service}],
        }

    # Two routes for one host are merged into one table, in which the longer path takes precedence.
    dc.entry("http-route", "a", Parents=parents("one"), Hostnames=["www.example"], Rules=[rule("/", "s1")])
    dc.entry("http-route", "b", Parents=parents("one"), Hostnames=["www.example"], Rules=[rule("/deep", "s2")])
    dc.gateway("api", "api")
    for path, service in (("/", "s1"), ("/deep/er", "s2")):
        headers = {"x-secret": "1"}
        answer = dc.reaches(port, service, path, host="www.example", headers=headers, has=f"x-to: {service}\n")
        assert "x-secret" not in answer.text
        assert answer.headers["x-from"] == service
    # Changing a route's parent to another gateway detaches it from the gateway under test.
    elsewhere = [{"Kind": "api-gateway", "Name": "other"}]
    dc.entry("http-route", "b", Parents=elsewhere, Hostnames=["www.example"], Rules=[rule("/deep", "s2")])
    has(dc, "http-route", "b", "Bound", "False")
    dc.reaches(port, "s1", "/deep/er", host="www.example")


@case()
def api_gateway_chooses_certificates_and_answers_404(dc: Datacenter) -> None:
    inline, mixed = free_port(), free_port()
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    made = {name: certificate(dc.dir, name, f"{name}.example", san=name != "cn") for name in ("cn", "san", "f1", "f2")}
    for name in ("cn", "san"):
        dc.entry("inline-certificate", name, Certificate=made[name][0], PrivateKey=made[name][1])
    listeners = [listener(name, port, certificates=("san", "cn")) for name, port in (("inline", inline), ("mixed", mixed))]
    for name in ("f1", "f2"):
        dc.entry("file-system-certificate", name, Certificate=f"{dc.dir}/{name}.pem", PrivateKey=f"{dc.dir}/{name}.key")
        listeners[1]["TLS"]["Certificates"].append({"Kind": "file-system-certificate", "Name": name})
    dc.entry("api-gateway", "api", Listeners=listeners)
    rule = {"Matches": [{"Path": {"Match": "prefix", "Value": "/shop"}}], "Services": [{"Name": "s1"}]}
    dc.entry("http-route", "shop", Parents=parents(""), Rules=[rule])
    dc.service("s1")
    dc.gateway("api", "api")
    for port, names in ((inline, ["cn", "san"]), (mixed, list(made))):
        for name in names:
            assert proves(dc.reaches(port, "s1", "/shop", sni=f"{name}.example"), made[name][0]), name
    dc.ends(inline, 404, "/other", sni="san.example")
