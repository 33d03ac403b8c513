"""Generated requests and entries get the same treatment from Envoy and from the built-in proxy, as sidecars and as gateways.

`PRAETOR_SEED` chooses the run, and `PRAETOR_ROUNDS` makes it longer.
"""

import os
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial

from access_policy import Caller, provider
from cases import case
from datacenter import SEED, Datacenter, Json, ask, free_port, upstream
from gateways import external
from raw_http import Entrance, head, http2, pseudo, read_until, statuses
from recorder import Fields, Recorder
from traffic_generator import (
    FORGED,
    PROVIDERS,
    Round,
    Sample,
    Traffic,
    presented,
    signed,
)

ROUNDS = 2
REQUESTS = 120
"""Requests per round."""
UPSTREAM, PUBLIC, INGRESS, API = ENTRANCES = ("upstream", "public listener", "ingress gateway", "API gateway")

# The intended differences between Envoy and the built-in proxy.
ENVOY_ONLY = "x-envoy-"
"""The prefix of the headers that only Envoy adds."""
UNIQUE = {"x-request-id", "x-forwarded-client-cert"}
"""Headers whose values always differ between the two meshes. Only their presence is compared."""
FRAMING = {"connection", "content-length", "transfer-encoding"}
"""Framing headers, which each proxy chooses freely. The bodies are compared instead."""


def probe(generation: int, value: object) -> Json:
    """A match for the probe requests that detect whether a generation of entries has been applied."""
    return {"Header": [{"Name": "x-probe", "Exact": f"{generation}-{value}"}]}


def credentials(owner: Json) -> Fields:
    """A header that satisfies the `JWT` requirement of an entry or policy, if it has one."""
    return [presented(wanted["Name"], signed(wanted["Name"])) for wanted in owner.get("JWT", {}).get("Providers", [])[:1]]


class Mesh:
    """A caller, an ingress gateway, an API gateway and two callees, on one kind of proxy. The second callee is behind a terminating gateway."""

    def __init__(self, dc: Datacenter, kind: str) -> None:
        self.dc = dc
        self.proxies = [f"{kind}-{name}" for name in ("web", "ingress", "api", "first", "terminating")]
        caller, self.ingress, self.api, first, terminating = self.proxies
        self.callees = [first, f"{kind}-second"]
        self.entrances = {name: Entrance(name, free_port()) for name in (UPSTREAM, INGRESS, API)}
        self.applications = [Recorder("first"), Recorder("second")]
        dc.built_in |= dict.fromkeys(self.proxies, kind == "built-in")
        dc.service(first, port=self.applications[0].port)
        external(dc, self.callees[1], self.callees[1], self.applications[1].port)
        dc.entry("terminating-gateway", terminating, Services=[{"Name": self.callees[1]}])
        for gateway, name in (("terminating", terminating), ("ingress", self.ingress), ("api", self.api)):
            dc.gateway(gateway, name)
        dc.service(caller, upstream(first, self.entrances[UPSTREAM].port))

    def connect_as(self, caller: Caller) -> None:
        """Adds the first callee's public listener, which sees the client's own address."""
        self.entrances[PUBLIC] = Entrance(PUBLIC, self.dc.get(f"/v1/agent/service/{self.callees[0]}-sidecar-proxy")["Port"], caller.context)

    def configure(self, generation: int, entries: Round) -> None:
        """Writes the entries, and waits until all proxies apply them."""
        self.configure_services(generation, entries)
        # Configure the gateways last: the agent shares watches among proxies, so they get the entries the sidecars already have.
        self.configure_gateways(generation, entries)
        for name in self.proxies:
            self.dc.until(f"{name} drains", partial(self.dc.is_drained, name), bool)

    def configure_services(self, generation: int, entries: Round) -> None:
        dc, normalization = self.dc, entries.normalization
        probes = [(second, {"HTTP": probe(generation, second)}, {"ResponseHeaders": {"Set": {"x-probe": "seen"}}}) for second in (0, 1)]
        routes = [{"Match": match, "Destination": to | {"Service": self.callees[second]}} for second, match, to in probes + entries.routes]
        dc.entry("service-router", self.callees[0], Routes=routes)
        client = f"198.51.100.{entries.trusted_hops}" if entries.trusted_hops else "127.0.0.1"
        for second, name in enumerate(self.callees):
            permissions = [
                {"Action": "deny", "HTTP": probe(generation, second) | {"PathExact": "/denied"}, "RemoteIPs": [client]},
                {"Action": "allow", "HTTP": probe(generation, second)},
                *entries.permissions,
                {"Action": "allow", "HTTP": {"PathPrefix": "/"}},
            ]
            dc.entry("service-defaults", name, Protocol="http", TrustedHops=entries.trusted_hops)
            dc.entry("service-intentions", name, Sources=[{"Name": "*", "Permissions": permissions}], **entries.intentions)

        def observe(second: int) -> list[Json]:
            fields = [("x-probe", f"{generation}-{second}"), ("x-forwarded-for", "198.51.100.2,198.51.100.1"), *credentials(entries.intentions)]
            denied = ask(self.entrances[UPSTREAM].port, "/denied", headers=dict(fields))
            seen: list[Json] = [denied.status, denied.headers.get("x-probe")]
            for target, more in (("/a/./b", []), ("/a//b", []), ("/a%2Fb", []), ("/", [("x_a", "1")])):
                outcome = self.send(UPSTREAM, Sample("GET", target, "x", fields + more))
                seen.append((outcome.get("target", outcome["status"]), "x_a" in outcome.get("headers", {})))
            return seen

        slashes = {"KEEP_UNCHANGED": "/a%2Fb", "REJECT_REQUEST": 400, "UNESCAPE_AND_REDIRECT": 307, "UNESCAPE_AND_FORWARD": "/a/b"}
        underscores = {"ALLOW": ("/", True), "REJECT_REQUEST": (400, False), "DROP_HEADER": ("/", False)}
        expected = [
            403,
            "seen",
            ("/a/./b" if normalization["InsecureDisablePathNormalization"] else "/a/b", False),
            ("/a/b" if normalization["MergeSlashes"] else "/a//b", False),
            (slashes[normalization["PathWithEscapedSlashesAction"]], False),
            underscores[normalization["HeadersWithUnderscoresAction"]],
        ]
        for second, name in enumerate(self.callees):
            dc.until(f"{name} shows {expected}", partial(observe, second), expected.__eq__)

    def configure_gateways(self, generation: int, entries: Round) -> None:
        dc, ingress, api = self.dc, self.entrances[INGRESS].port, self.entrances[API].port
        service = {"Name": self.callees[0], "ResponseHeaders": {"Set": {"x-generation": str(generation)}}} | entries.ingress
        dc.entry("ingress-gateway", self.ingress, Listeners=[{"Port": ingress, "Protocol": "http", "Services": [service]}])
        access = [{"Action": "deny", "HTTP": probe(generation, "denied")}, {"Action": "allow", "HTTP": probe(generation, 0)}]
        listener = {"Name": "http", "Port": api, "Protocol": "http"} | entries.listener
        listener["Access"] = access + listener.get("Access", [{"Action": "allow"}])
        dc.entry("api-gateway", self.api, Listeners=[listener])
        marker = {"Matches": [{"Path": {"Match": "exact", "Value": f"/{generation}"}}], "Filters": {"DirectResponse": {"Status": 204}}}
        rules = [rule | {"Services": [{"Name": self.callees[second]}]} for second, rule in entries.rules]
        dc.entry("http-route", self.api, Parents=[{"Name": self.api}], Rules=[marker, *rules])

        def observe() -> list[Json]:
            marked = {"x-probe": f"{generation}-0"}
            answer = ask(ingress, host="a.test", headers=marked | dict(credentials(entries.intentions)))
            token = dict(credentials(listener.get("Override") or listener.get("Default", {})))
            at_api = [ask(api, f"/{generation}", headers=token | {"x-probe": f"{generation}-{value}"}).status for value in (0, "denied")]
            return [answer.status, answer.headers.get("x-probe"), answer.headers.get("x-generation"), *at_api]

        dc.until("the gateways have their entries", observe, [200, "seen", str(generation), 204, 403].__eq__)

    def send(self, at: str, sample: Sample) -> dict[str, Json]:
        """Sends a request. Returns the status, the application that received it, and the request as received."""
        for application in self.applications:
            application.requests.clear()
        entrance = replace(self.entrances[at], source=sample.source)
        body = b"body" if sample.method in ("POST", "PUT", "PATCH") else None
        if sample.is_http2:
            status = http2(entrance, pseudo(sample.target, sample.method, sample.host) + sample.fields, body).status
        else:
            lines = [f"{name}: {value}" for name, value in sample.fields] + (["Content-Length: 4"] if body else [])
            with entrance.connect() as connection:
                connection.sendall(head(sample.target, *lines, method=sample.method, host=sample.host) + (body or b""))
                status = next(iter(statuses(read_until(connection, b"\r\n\r\n"))), 0)
        # A malformed HTTP/2 request may get a reset instead of 400.
        outcome: dict[str, Json] = {"status": status or (400 if sample.is_http2 else 0)}
        for application in self.applications:
            for request in application.requests:
                # Repeated header fields are equivalent to one comma-separated field.
                headers = {
                    name: "" if name in UNIQUE else ("; " if name == "cookie" else ",").join(filter(None, request.values(name)))
                    for name, value in request.headers
                    if name not in FRAMING and (value == FORGED or not name.startswith(ENVOY_ONLY))
                }
                outcome |= {"application": application.name, "method": request.method, "target": request.target, "headers": headers, "body": request.body}
        return outcome


def difference(envoy: dict[str, Json], built_in: dict[str, Json]) -> dict[str, Json]:
    """The values that differ between the proxies, as (Envoy, built-in) pairs."""
    pairs = {key: (envoy.get(key), built_in.get(key)) for key in envoy | built_in if envoy.get(key) != built_in.get(key)}
    return {key: difference(a, b) if isinstance(a, dict) and isinstance(b, dict) else (a, b) for key, (a, b) in pairs.items()}


@case(proxies="mixed")
def both_proxies_agree(dc: Datacenter) -> None:
    print(f"differential: PRAETOR_SEED={SEED}", flush=True)
    make = Traffic(SEED, [], [])
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    for name, settings in PROVIDERS.items():
        provider(dc, name, **settings)
    rounds, outcomes = int(os.environ.get("PRAETOR_ROUNDS") or ROUNDS), Counter[tuple[str, int]]()
    with ThreadPoolExecutor(2) as pool:
        meshes, caller = list(pool.map(partial(Mesh, dc), ("envoy", "built-in"))), Caller(dc)
        for mesh in meshes:
            mesh.connect_as(caller)
        for generation in range(rounds):
            entries = make.round()
            dc.entry("mesh", "mesh", HTTP={"Incoming": {"RequestNormalization": entries.normalization}})
            list(pool.map(partial(Mesh.configure, generation=generation, entries=entries), meshes))
            differences = []
            for at in ENTRANCES * (REQUESTS // len(ENTRANCES)):
                sample = make.request()
                if (entries.normalization["MergeSlashes"] or at == API) and sample.may_be_only_slashes():
                    continue
                envoy, built_in = (mesh.send(at, sample) for mesh in meshes)
                outcomes[at, envoy["status"]] += 1
                if envoy != built_in:
                    differences.append(f"{at}: {sample}\n  {difference(envoy, built_in)}")
            where = f"seed {SEED}, round {generation}: {len(differences)} requests differ as (Envoy, built-in)"
            assert not differences, "\n".join(map(str, [where, *differences[:20], entries]))
    # In a short run, the generated rules may deny everything.
    assert rounds < 10 or all(outcomes[at, 200] > rounds for at in ENTRANCES), f"too few requests reach an application: {outcomes}"
