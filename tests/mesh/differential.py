"""Generated requests and entries get the same treatment from a pair of Envoys and a pair of built-in proxies.

`PRAETOR_SEED` replays a run, and `PRAETOR_ROUNDS` makes it longer.
"""

from __future__ import annotations

import os
import posixpath
import random
import re
from dataclasses import dataclass
from functools import partial
from urllib.parse import unquote

from cases import case
from datacenter import Datacenter, Json, ask, free_port, upstream
from entry_generator import Generator
from raw_http import Entrance, head, http2, pseudo, read_until, statuses
from recorder import Fields, Recorder

ROUNDS = 4
REQUESTS = 100
"""In each round."""

# The intended differences.
ENVOY_ONLY = "x-envoy-"
"""The prefix of headers in which Envoy describes its own work."""
UNIQUE = {"x-request-id", "x-forwarded-client-cert"}
"""Headers whose values differ between any two pairs. Only their presence is compared."""
FRAMING = {"connection", "content-length", "transfer-encoding"}
"""Each proxy frames a message as it likes. The bodies are compared."""

WORDS = ("a", "b", "A", "ab", "admin")
ODD_SEGMENTS = (
    *("", ".", "..", "...", "..a", "%2e", "%2E%2e", ".%2e", "..;", "a;v=1", "%61", "%41", "%7e", "%20", "%25", "%252e", "%C3%A9", "%c3%a9"),
    *("a%2fb", "a%2Fb", "..%2f", "%5c", "..%5Ca", "a\\b", "..\\a", "%", "%2", "%zz", "%%32%65", "%00", "a+b", "a:b", "@", "*", "[a]", "a|b", "{a}", "^"),
)
QUERIES = ("q=a", "q=ab", "q=", "q", "q=b&q=a", "r=1&q=a", "Q=a", "q=%61", "%71=a", "q=a+b", "q=/../", "q=%2f", "q=a;r=1", "&", "", "q=a?b")
HOSTS = ("a.test", "A.Test", "a.test:80", "a.test.", "b.a.test", "b.test", "127.0.0.1", "[::1]:80")
METHODS = ("GET", "POST", "PUT", "DELETE", "HEAD", "OPTIONS", "PATCH")
NAMES = ("x-a", "x-b", "x_a")
VALUES = ("a", "b", "A", "ab", "a,b", "a, b", "")


@dataclass
class Sample:
    """One generated request."""

    method: str
    target: str
    host: str
    fields: Fields
    is_http2: bool

    def may_be_only_slashes(self) -> bool:
        """With `MergeSlashes`, Envoy turns such a path into `//`, and the built-in proxy into `/`."""
        path = re.sub(";[^/]*", "", unquote(self.target.partition("?")[0]).replace("\\", "/"))
        return not posixpath.normpath(path).strip("/")


class Traffic(Generator):
    """Entries and requests from one small vocabulary, so that rules often match."""

    def prefix(self) -> str:
        return "/" + "/".join(self.several(lambda: self.pick(*WORDS))[: self.pick(1, 1, 2)]) + self.pick("", "", "/")

    def path_match(self) -> Json:
        regex = self.pick("/a.*", "/[ab]+", ".*/b", "/(a|admin)/[^/]*", ".*%2[fF].*")
        return self.pick({"PathPrefix": self.prefix()}, {"PathPrefix": self.prefix()}, {"PathExact": self.prefix()}, {"PathRegex": regex})

    def header_match(self, *more: Json) -> Json:
        # No value has a comma, because only the built-in proxy also matches the joined values of a repeated header.
        value = self.pick("a", "b")
        how = self.pick({"Present": True}, {"Exact": value}, {"Prefix": value}, {"Suffix": value}, {"Regex": "a.*"}, *more)
        return {"Name": self.pick(*NAMES), **how} | self.mostly({}, {"Invert": True})

    def router(self) -> list[Json]:
        """For each route, whether it leads to the second callee, its match, and its destination without the service."""

        def changes() -> Json:
            return self.pick({"Add": {"x-a": "added"}}, {"Set": {"x-a": "set"}}, {"Remove": ["x-b"]}, {"Set": {"x-c": "%REQ(x-a)%"}})

        def route() -> Json:
            query = {"Name": "q"} | self.pick({"Present": True}, {"Exact": "a"}, {"Regex": "a.+"})
            extra = self.pick({}, {}, {"Header": [self.header_match()]}, {"QueryParam": [query]}, {"Methods": ["GET", "PUT"]}, {"CaseInsensitive": True})
            match = (self.path_match() if self.random.random() < 0.7 else {"PathPrefix": "/"}) | extra
            rewrite = {} if "PathRegex" in match else self.some(PrefixRewrite=self.pick("/", "/b", "/new/"))
            return self.pick(False, True), {"HTTP": match}, rewrite | self.some(RequestHeaders=changes())

        return [route() for _ in range(6)]

    def permissions(self) -> list[Json]:
        def permission() -> Json:
            header = self.header_match({"Contains": "b"}, {"Exact": "A", "IgnoreCase": True})
            http = self.pick(self.path_match(), self.path_match(), {"Header": [header]}, self.path_match() | {"Methods": ["POST", "GET"]})
            return {"Action": self.pick("deny", "deny", "allow"), "HTTP": http} | self.mostly({}, {"Hosts": [self.pick("a.test", "*.test")]})

        return [permission() for _ in range(4)]

    def normalization(self) -> Json:
        return {
            "InsecureDisablePathNormalization": self.mostly(False, True),
            "MergeSlashes": self.pick(False, True),
            "PathWithEscapedSlashesAction": self.pick("KEEP_UNCHANGED", "REJECT_REQUEST", "UNESCAPE_AND_REDIRECT", "UNESCAPE_AND_FORWARD"),
            "HeadersWithUnderscoresAction": self.pick("ALLOW", "REJECT_REQUEST", "DROP_HEADER"),
        }

    def request(self) -> Sample:
        path = "/" + "/".join(self.mostly(self.pick(*WORDS), *ODD_SEGMENTS) for _ in range(self.random.randint(1, 4)))
        query = self.pick("", "?" + self.pick(*QUERIES))
        fields = [(self.mostly(self.pick("x-a", "x-b"), "x_a", "x-forwarded-for", "accept"), self.pick(*VALUES)) for _ in range(self.random.randint(0, 3))]
        fields += self.mostly([], [("cookie", "a=1"), ("cookie", "b=2")], [("x-forwarded-proto", "https")], [("te", "trailers")])
        return Sample(self.pick(*METHODS), path + query, self.pick(*HOSTS), fields, self.mostly(False, True))


class Pair:
    """A caller and two callees with the same kind of proxy."""

    def __init__(self, dc: Datacenter, kind: str) -> None:
        self.dc = dc
        self.caller, self.callees = f"{kind}-web", [f"{kind}-first", f"{kind}-second"]
        self.entrance = Entrance(kind, free_port())
        self.applications = [Recorder("first"), Recorder("second")]
        dc.built_in |= dict.fromkeys([self.caller, *self.callees], kind == "built-in")
        for name, application in zip(self.callees, self.applications, strict=True):
            dc.service(name, port=application.port)
        dc.service(self.caller, upstream(self.callees[0], self.entrance.port))

    def configure(self, generation: int, routes: list[Json], permissions: list[Json]) -> None:
        """Requests with the header `x-probe` show whether the entries of this generation apply."""

        def probe(value: str) -> Json:
            return {"Header": [{"Name": "x-probe", "Exact": f"{generation}-{value}"}]}

        probes = [(second, {"HTTP": probe(str(second))}, {"ResponseHeaders": {"Set": {"x-probe": "seen"}}}) for second in (0, 1)]
        written = [{"Match": match, "Destination": to | {"Service": self.callees[second]}} for second, match, to in probes + routes]
        self.dc.entry("service-router", self.callees[0], Routes=written)
        for second, name in enumerate(self.callees):
            rules = [
                {"Action": "deny", "HTTP": probe(str(second)) | {"PathExact": "/denied"}},
                {"Action": "allow", "HTTP": probe(str(second))},
                *permissions,
                {"Action": "allow", "HTTP": {"PathPrefix": "/"}},
            ]
            self.dc.entry("service-intentions", name, Sources=[{"Name": self.caller, "Permissions": rules}])

    def probe(self, generation: int, second: int) -> list[Json]:
        marked = {"x-probe": f"{generation}-{second}"}
        denied = ask(self.entrance.port, "/denied", headers=marked)
        seen: list[Json] = [denied.status, denied.headers.get("x-probe")]
        for target, more in (("/a/./b", []), ("/a//b", []), ("/a%2Fb", []), ("/", [("x_a", "1")])):
            outcome = self.send(Sample("GET", target, "x", [*marked.items(), *more], is_http2=False))
            seen.append((outcome.get("target", outcome["status"]), "x_a" in outcome.get("headers", {})))
        return seen

    def wait(self, generation: int, normalization: Json) -> None:
        """Waits until the pair behaves as the entries say."""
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
            self.dc.until(f"{name} shows {expected}", partial(self.probe, generation, second), lambda seen: seen == expected)
        for name in (self.caller, *self.callees):
            self.dc.until(f"{name} drains", partial(self.dc.is_drained, name), bool)

    def send(self, sample: Sample) -> dict[str, Json]:
        """The status, and what which application received."""
        for application in self.applications:
            application.requests.clear()
        body = b"body" if sample.method in ("POST", "PUT", "PATCH") else None
        if sample.is_http2:
            status = http2(self.entrance, pseudo(sample.target, sample.method, sample.host) + sample.fields, body).status
        else:
            lines = [f"{name}: {value}" for name, value in sample.fields] + (["Content-Length: 4"] if body else [])
            with self.entrance.connect() as connection:
                connection.sendall(head(sample.target, *lines, method=sample.method, host=sample.host) + (body or b""))
                status = next(iter(statuses(read_until(connection, b"\r\n\r\n"))), 0)
        # A malformed HTTP/2 request may get a reset instead of 400.
        outcome: dict[str, Json] = {"status": status or (400 if sample.is_http2 else 0)}
        for application in self.applications:
            for request in application.requests:
                # Repeated fields and a list in one field mean the same.
                headers = {
                    name: "" if name in UNIQUE else ("; " if name == "cookie" else ",").join(filter(None, request.values(name)))
                    for name, _ in request.headers
                    if name not in FRAMING and not name.startswith(ENVOY_ONLY)
                }
                outcome |= {"application": application.name, "method": request.method, "target": request.target, "headers": headers, "body": request.body}
        return outcome


def difference(envoy: dict[str, Json], built_in: dict[str, Json]) -> dict[str, Json]:
    """The values that differ, Envoy's first."""
    pairs = {key: (envoy.get(key), built_in.get(key)) for key in envoy | built_in if envoy.get(key) != built_in.get(key)}
    return {key: difference(a, b) if isinstance(a, dict) and isinstance(b, dict) else (a, b) for key, (a, b) in pairs.items()}


@case(proxies="mixed")
def both_proxies_agree(dc: Datacenter) -> None:
    seed = int(os.environ.get("PRAETOR_SEED") or os.environ.get("PRAETOR_SIM_FIRST_SEED") or random.randrange(2**32))
    print(f"differential: PRAETOR_SEED={seed}", flush=True)
    make = Traffic(seed, [], [])
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    pairs = [Pair(dc, "envoy"), Pair(dc, "built-in")]
    forwarded = 0
    rounds = int(os.environ.get("PRAETOR_ROUNDS") or ROUNDS)
    for generation in range(rounds):
        normalization, routes, permissions = make.normalization(), make.router(), make.permissions()
        dc.entry("mesh", "mesh", HTTP={"Incoming": {"RequestNormalization": normalization}})
        for pair in pairs:
            pair.configure(generation, routes, permissions)
        for pair in pairs:
            pair.wait(generation, normalization)
        differences = []
        for _ in range(REQUESTS):
            sample = make.request()
            if normalization["MergeSlashes"] and sample.may_be_only_slashes():
                continue
            envoy, built_in = (pair.send(sample) for pair in pairs)
            forwarded += "application" in envoy
            if envoy != built_in:
                differences.append(f"{sample}\n  {difference(envoy, built_in)}")
        where = f"seed {seed}, round {generation}: {len(differences)} requests differ as (Envoy, built-in)"
        assert not differences, "\n".join(map(str, [where, *differences[:20], normalization, *routes, *permissions]))
    assert forwarded > rounds * REQUESTS // 20, "too few requests reach an application"
