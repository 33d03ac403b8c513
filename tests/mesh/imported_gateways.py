"""Random Istio gateways, virtual services and policies: the imported gateway must treat each request as a model of Istio does."""

import ipaddress
import itertools
import json
import os
import random
import re
import subprocess
from dataclasses import dataclass

from cases import case
from datacenter import Datacenter, Json, ask, free_port

SEEDS = range(int(os.environ.get("PRAETOR_TEST_SEEDS", "16")))
SELECTOR = {"istio": "ingressgateway"}
HOSTS = ["a.example", "b.example", "*.example", "*.b.example", "*"]
URIS = [{"prefix": path} for path in ("/", "/in", "/in/", "/in/deep")] + [{"exact": "/in"}, {"regex": ".*[.]env"}, {"regex": "/i.*p"}]


@dataclass(frozen=True)
class Request:
    """The request attributes that the generated objects can match on."""

    host: str
    path: str
    method: str
    source: str
    beta: bool


REQUESTS = [
    Request(*values)
    for values in itertools.product(
        ["a.example", "b.example:30080", "x.example", "x.b.example", "other.test"],
        ["/", "/in", "/in/deep", "/in/a.env", "/b.env"],
        ["GET", "DELETE"],
        ["127.0.0.66", "127.0.0.77"],
        [False, True],
    )
]


def some(rng: random.Random, choices: dict[str, list[Json]]) -> Json:
    """Picks one or two of the fields, with a random value for each."""
    return {key: rng.choice(choices[key]) for key in rng.sample(sorted(choices), rng.randint(1, 2))}


def route(rng: random.Random) -> Json:
    """An HTTP route that forwards or blocks."""
    actions: list[Json] = [{"route": [{"destination": {"host": name}}]} for name in ("s1", "s2")]
    actions.append({"directResponse": {"status": 410}})
    made = dict(rng.choice(actions))
    others: list[Json] = [{}, {}, {"method": {"exact": "DELETE"}}, {"headers": {"x-beta": {"exact": "1"}}}]
    if rng.random() < 0.8:
        made["match"] = [{"uri": rng.choice(URIS), **rng.choice(others)} for _ in range(rng.randint(1, 2))]
    return made


def policy(rng: random.Random) -> Json:
    """The spec of an AuthorizationPolicy on the gateway."""
    sources = {key: [["127.0.0.66"], ["127.0.0.72/29"]] for key in ("ipBlocks", "notIpBlocks")}
    operations = {key: [["a.example"], ["*.b.example", "b.example*"]] for key in ("hosts", "notHosts")}
    operations |= {key: [["/in*"], ["/", "*.env"]] for key in ("paths", "notPaths")} | {"methods": [["GET"]]}

    def rule() -> Json:
        return some(rng, {"from": [[{"source": some(rng, sources)}]], "to": [[{"operation": some(rng, operations)}]]})

    return {"selector": {"matchLabels": SELECTOR}, "action": rng.choice(["ALLOW", "DENY"]), "rules": [rule() for _ in range(rng.randint(1, 2))]}


def glob(pattern: str, text: str) -> bool:
    """Whether `text` matches an Istio pattern: exact, `prefix*` or `*suffix`."""
    return text.endswith(pattern[1:]) if pattern[0] == "*" else text.startswith(pattern[:-1]) if pattern[-1] == "*" else text == pattern


def holds(key: str, values: list[str], request: Request) -> bool:
    """Whether the request satisfies one field of an AuthorizationPolicy's source or operation."""
    name = key.removeprefix("not").lower()
    if name == "ipblocks":
        found = any(ipaddress.ip_address(request.source) in ipaddress.ip_network(block) for block in values)
    else:
        found = any(glob(value, {"hosts": request.host, "paths": request.path, "methods": request.method}[name]) for value in values)
    return found != key.startswith("not")


def is_authorized(policies: list[Json], request: Request) -> bool:
    """Whether Istio allows the request: no DENY policy matches and, if there are ALLOW policies, one matches."""

    def applies(spec: Json) -> bool:
        parts = [[fields for (item,) in rule.values() for fields in item.values()] for rule in spec["rules"]]
        return any(all(holds(key, values, request) for fields in rule for key, values in fields.items()) for rule in parts)

    allows, denies = ([applies(spec) for spec in policies if spec["action"] == action] for action in ("ALLOW", "DENY"))
    return not any(denies) and (any(allows) or not allows)


def matches(match: Json, request: Request) -> bool:
    """Whether the request satisfies one `match` of a VirtualService route."""
    ((how, value),) = match["uri"].items()
    pattern = {"prefix": re.escape(value) + ".*", "exact": re.escape(value), "regex": value}[how]
    method = match.get("method", {}).get("exact", request.method)
    return bool(re.fullmatch(pattern, request.path)) and method == request.method and (request.beta or "headers" not in match)


def destination(services: list[Json], request: Request) -> str:
    """The service that Istio forwards to, if any. Only the most specific host counts, and routes that match everything come last."""
    everything = {"uri": {"prefix": "/"}}
    hosts = [host for spec in services for host in spec["hosts"] if glob(host, request.host.split(":")[0])]
    chosen = max(hosts, key=lambda host: (host[0] != "*", len(host)), default="")
    routes: list[tuple[Json, Json]] = []
    for spec in services:
        own = [(match, rule) for rule in spec["http"] for match in rule.get("match", [everything])]
        last = next((i for i, (match, _) in enumerate(own) if match == everything), len(own))
        routes += own[: last + 1] if chosen in spec["hosts"] else []
    routes.sort(key=lambda found: found[0] == everything)
    first: Json = next((rule for match, rule in routes if matches(match, request)), {})
    return str(first["route"][0]["destination"]["host"]) if "route" in first else ""


def reached(port: int, request: Request) -> str:
    """Sends the request through the gateway and returns the service that responded, if any."""
    headers = {"x-beta": "1"} if request.beta else {}
    answer = ask(port, request.path, host=request.host, method=request.method, source=request.source, headers=headers)
    return answer.headers.get("x-application", "" if answer.status in (403, 404, 410) else f"status {answer.status}")


def manifests(port: int, services: list[Json], policies: list[Json]) -> str:
    """The Istio objects. Name order is the reverse of age order, so that confusing the two fails the test."""

    def made(group: str, kind: str, spec: Json, **metadata: str) -> str:
        return json.dumps({"apiVersion": f"{group}.istio.io/v1", "kind": kind, "metadata": metadata, "spec": spec})

    server = {"port": {"number": port, "name": "http", "protocol": "HTTP"}, "hosts": ["*"]}
    objects = [made("networking", "Gateway", {"selector": SELECTOR, "servers": [server]}, name="edge")]
    for i, spec in enumerate(services):
        objects.append(made("networking", "VirtualService", spec, name=f"v{9 - i}", creationTimestamp=f"202{i}-01-01T00:00:00Z"))
    objects += [made("security", "AuthorizationPolicy", spec, name=f"p{i}", namespace="istio-system") for i, spec in enumerate(policies)]
    return "\n---\n".join(objects)


def compare(dc: Datacenter, seed: int) -> int:
    """Imports random Istio objects and compares the gateway with the model. Returns the number of forwarded requests."""
    rng, port = random.Random(seed), free_port()
    services = [
        {"hosts": rng.sample(HOSTS, rng.randint(1, 2)), "gateways": ["edge"], "http": [route(rng) for _ in range(rng.randint(1, 4))]}
        for _ in range(rng.randint(1, 4))
    ]
    policies = [policy(rng) for _ in range(rng.randint(0, 2))]
    for kind in ("http-route", "api-gateway"):
        for entry in dc.get(f"/v1/config/{kind}"):
            dc.call("DELETE", f"/v1/config/{kind}/{entry['Name']}")
    file = dc.dir / "istio.yaml"
    file.write_text(manifests(port, services, policies))
    command = [str(dc.programs.praetor), "import", "istio", "-apply", f"-http-addr=127.0.0.1:{dc.http}", str(file)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode in (0, 2), done.stderr
    expected = {
        request: destination(services, request) if is_authorized(policies, request) else "" for request in rng.sample(REQUESTS, 120)
    }
    dc.until(
        f"seed {seed}: requests end as in Istio with\n{file.read_text()}\n",
        lambda: [(request, wanted, seen) for request, wanted in expected.items() if (seen := reached(port, request)) != wanted][:5],
        lambda wrong: not wrong,
    )
    return sum(map(bool, expected.values()))


@case()
def imported_gateways_follow_istio(dc: Datacenter) -> None:
    for service in ("s1", "s2"):
        dc.entry("service-defaults", service, Protocol="http")
        dc.service(service)
    dc.gateway("api", "ingressgateway")
    assert sum(compare(dc, seed) for seed in SEEDS) > 10 * len(SEEDS)
