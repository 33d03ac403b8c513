"""Malformed, ambiguous and excessive HTTP at the built-in proxy, judged by what the application receives.

Most checks run at three listeners: a caller's upstream, the callee's public listener and an API gateway.
"""

import contextlib
import itertools
import socket
import ssl
import traceback
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import raw_http as raw
from api_gateway import certificate, http_route, listener
from cases import case
from datacenter import Datacenter, Json, ask, free_port, upstream
from gateways import external
from raw_http import (
    Entrance,
    Http2,
    frame,
    head,
    header_frames,
    http2,
    pseudo,
    read_until,
    statuses,
    unverified,
)
from recorder import ENDLESS_BYTES, Fields, Recorder, Request

if TYPE_CHECKING:
    from collections.abc import Callable

XFCC = "x-forwarded-client-cert"
CLOSE = "Connection: close"
CHUNKED = "Transfer-Encoding: chunked"
WEBSOCKET = ("Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==")
LAST = head("/last", CLOSE)
"""Pipelined after a request, so that the proxy closes the connection whether or not it accepts that request."""
SECRET = head("/secret")
"""A request that intentions deny. The application must never receive it."""
PERMISSIONS = [
    {"Action": "deny", "HTTP": {"PathPrefix": "/secret"}},
    {"Action": "deny", "Hosts": ["admin.test"]},
    {"Action": "deny", "RemoteIPs": ["203.0.113.0/24"]},
    {"Action": "deny", "HTTP": {"Header": [{"Name": "x-role", "Exact": "a,b"}]}},
    {"Action": "deny", "HTTP": {"Header": [{"Name": "x-role", "Exact": "admin"}]}},
    {"Action": "deny", "HTTP": {"PathPrefix": "/badge", "Header": [{"Name": "x-badge", "Present": True, "Invert": True}]}},
    {"Action": "allow", "HTTP": {"PathPrefix": "/"}},
]
MAX_REQUESTS = 2


class Site:
    """`web` and the gateway `api` call `app`. `web` also calls the TCP service `db`, and `limited` and `legacy` behind the gateway `out`."""

    def __init__(self, dc: Datacenter) -> None:
        self.dc = dc
        self.app = Recorder("app")
        self.marks = itertools.count()
        outbound, gateway, self.secure, self.db, self.limited, self.legacy, self.transparent = (free_port() for _ in range(7))
        dc.entry("proxy-defaults", "global", Config={"protocol": "http", "envoy_gateway_request_headers_timeout_ms": 2000})
        incoming = {"MergeSlashes": True, "PathWithEscapedSlashesAction": "UNESCAPE_AND_FORWARD", "HeadersWithUnderscoresAction": "DROP_HEADER"}
        dc.entry("mesh", "mesh", HTTP={"Incoming": {"RequestNormalization": incoming}})
        dc.entry("service-defaults", "db", Protocol="tcp")
        dc.entry("service-defaults", "app", Protocol="http", TrustedHops=1)
        self.intentions(Permissions=PERMISSIONS)
        routes = [
            {"Match": {"HTTP": {"PathPrefix": "/files"}}, "Destination": {"PrefixRewrite": "/static/"}},
            # The idle timeout also covers the TLS handshake with the upstream sidecar.
            {"Match": {"HTTP": {"QueryParam": [{"Name": "impatient", "Present": True}]}}, "Destination": {"IdleTimeout": "3s"}},
            {"Match": {"HTTP": {"PathPrefix": "/tagged"}}, "Destination": {"RequestHeaders": {"Set": {"x-tag": "route"}}}},
        ]
        dc.entry("service-router", "app", Routes=routes)
        limits = {"MaxConcurrentRequests": MAX_REQUESTS}
        dc.entry("service-defaults", "web", Protocol="http", UpstreamConfig={"Overrides": [{"Name": "limited", "Limits": limits}]})
        self.external_services()

        dc.service("app", port=self.app.port)
        dc.service("db", port=Recorder("db").port)
        upstreams = [upstream(name, port) for name, port in (("app", outbound), ("db", self.db), ("limited", self.limited), ("legacy", self.legacy))]
        dc.service("web", *upstreams, proxy={"Mode": "transparent", "TransparentProxy": {"OutboundListenerPort": self.transparent}})
        secure = listener("secure", self.secure, certificates=("a", "b"))
        dc.entry("api-gateway", "api", Listeners=[listener("plain", gateway), secure])
        http_route(dc, "plain", "plain", "app")
        http_route(dc, "secure", "secure", "app", hostnames=("a.test",))
        dc.gateway("api", "api")
        dc.gateway("terminating", "out")

        leaf = dc.get("/v1/agent/connect/ca/leaf/web")
        (dc.dir / "web.pem").write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
        as_web = unverified()
        as_web.load_cert_chain(dc.dir / "web.pem")
        self.outbound, self.gateway = Entrance("upstream", outbound), Entrance("gateway", gateway)
        self.inbound = Entrance("public listener", dc.get("/v1/agent/service/app-sidecar-proxy")["Port"], as_web)
        for port, name in ((outbound, "app"), (gateway, "app"), (self.db, "db"), (self.limited, "app"), (self.legacy, "legacy")):
            dc.reaches(port, name)

    def external_services(self) -> None:
        dc = self.dc
        for name in "ab":
            pem, key = certificate(dc.dir, name, f"{name}.test")
            dc.entry("inline-certificate", name, Certificate=pem, PrivateKey=key)
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.load_cert_chain(dc.dir / "a.pem", dc.dir / "a.key")
        external(dc, "legacy", "legacy", Recorder("legacy", server).port)
        external(dc, "limited", "limited", self.app.port)
        self.trust("a")

    def trust(self, root: str) -> None:
        """Sets the CA with which the terminating gateway verifies the service `legacy`."""
        legacy = {"Name": "legacy", "CAFile": str(self.dc.dir / f"{root}.pem"), "SNI": "a.test"}
        self.dc.entry("terminating-gateway", "out", Services=[legacy, {"Name": "limited"}])

    def intentions(self, **source: Json) -> None:
        self.dc.entry("service-intentions", "app", Sources=[{"Name": "*", **source}])

    def unique(self, path: str = "/") -> str:
        """A request target with a unique query string."""
        return f"{path}{'&' if '?' in path else '?'}mark={next(self.marks)}."

    def received(self, target: str) -> list[Request]:
        return self.app.received(target[target.rindex("mark=") :])

    def arrived(self, target: str) -> Request:
        """Waits until the application has received the headers of the request for `target`."""
        return self.dc.until(f"{target} arrives", lambda: self.received(target), lambda seen: any(one.headers for one in seen))[0]

    def ended(self, request: Request) -> None:
        self.dc.until(f"{request.target} ends at the application", lambda: request.ended, bool)

    def forwards(self, at: Entrance, *fields: str, path: str = "/", body: bytes = b"", host: str = "x") -> Request:
        """Sends an HTTP/1.1 request that must succeed, and returns it as the application received it."""
        target = self.unique(path)
        answer = at.exchange(head(target, *fields, CLOSE, method="POST" if body else "GET", host=host) + body)
        assert statuses(answer) == [200], (path, str(fields)[:200], answer[:300])
        (request,) = self.received(target)
        return request

    def forwards2(self, at: Entrance, fields: Fields, path: str = "/", body: bytes | None = None) -> Request:
        """Like `forwards`, over HTTP/2."""
        target = self.unique(path)
        outcome = http2(at, pseudo(target, "GET" if body is None else "POST") + fields, body)
        assert outcome == raw.Outcome(200, complete=True), (path, str(fields)[:200], outcome)
        (request,) = self.received(target)
        return request

    def refuses(self, at: Entrance, expected: set[int], *fields: str, path: str = "/", body: bytes = b"", **line: Json) -> None:
        """Sends an HTTP/1.1 request that must not reach the application."""
        target = self.unique(path)
        answer = at.exchange(head(target, *fields, **line) + body + LAST)
        assert next(iter(statuses(answer)), 0) in expected, (path, str(fields)[:200], line, answer[:300])
        assert not self.received(target), self.received(target)

    def refuses2(self, at: Entrance, expected: set[int], fields: Fields, path: str = "/", authority: str = "x") -> None:
        """Like `refuses`, over HTTP/2. Status 0 means a reset."""
        target = self.unique(path)
        outcome = http2(at, pseudo(target, authority=authority) + fields)
        assert outcome.status in expected and not self.received(target), (path, authority, str(fields)[:200], outcome)

    def memory(self, at: Entrance) -> int:
        """The anonymous memory of the proxy behind a listener, in bytes."""
        name = {"upstream": "web", "gateway": "api", "public listener": "app"}[at.name]
        status = Path(f"/proc/{self.dc.running[name].pid}/status").read_text()
        return int(status.partition("RssAnon:")[2].split()[0]) << 10


def chunks(body: bytes, *trailers: str) -> bytes:
    return b"%x\r\n%s\r\n0\r\n" % (len(body), body) + "".join(f"{line}\r\n" for line in trailers).encode() + b"\r\n"


def ambiguous_lengths(site: Site, at: Entrance) -> None:
    for lengths in (["3", "4"], ["3, 4"], ["+3"], ["-3"], ["0x3"], ["3 3"], [""], ["9" * 30]):
        site.refuses(at, {400, 413, 431}, *(f"Content-Length: {length}" for length in lengths), method="POST", body=b"abc")
    for codings in (["gzip, chunked"], ["chunked, gzip"], ["chunked, chunked"], ["gzip", "chunked"], ["identity"], ["xchunked"]):
        site.refuses(at, {400, 501}, *(f"Transfer-Encoding: {coding}" for coding in codings), method="POST", body=chunks(b"abc"))
    for field in ("Transfer-Encoding : chunked", "X-A: 1\r\n Transfer-Encoding: chunked", "X-A: a\0b", "X-A: a\rb", ": a"):
        site.refuses(at, {400}, field, method="POST", body=chunks(b"abc"))

    # With both Content-Length and Transfer-Encoding, the proxy rejects the request or drops Content-Length.
    # Either way, it serves no further request on the connection.
    target = site.unique()
    answer = at.exchange(head(target, "Content-Length: 4", CHUNKED, method="POST") + chunks(SECRET) + LAST)
    assert statuses(answer) in ([200], [400]), answer
    for request in site.received(target):
        assert request.body == SECRET and "4" not in request.values("content-length"), request

    request = site.forwards(at, CHUNKED, body=b"3;name=value\r\nabc\r\n0\r\n\r\n")
    assert (request.body, request.complete) == (b"abc", True), request
    # A GET may have a body too. Listing its framing header in Connection must not turn that body into a request.
    for fields, body in (((CHUNKED,), chunks(SECRET)), ((f"Content-Length: {len(SECRET)}", "Connection: content-length"), SECRET)):
        target = site.unique()
        assert statuses(at.exchange(head(target, *fields) + body + LAST))[0] in (200, 400)
        assert all(request.body == SECRET for request in site.received(target)), site.received(target)
    for path in ("/two-lengths", "/coded", "/unasked-upgrade"):
        assert statuses(at.exchange(head(path, CLOSE))) in ([502], [503]), path


def ambiguous_lengths_in_http2(site: Site, at: Entrance) -> None:
    assert site.forwards2(at, [], body=SECRET).body == SECRET
    for length in ("0", "3", "999"):
        target = site.unique()
        http2(at, [*pseudo(target, "POST"), ("content-length", length)], b"abc" + SECRET)
        assert all(request.body in (b"", b"abc") or not request.complete for request in site.received(target)), length
    for field in (("transfer-encoding", "chunked"), ("connection", "x-a"), ("x-a", "1\r\nx-b: 2"), ("x-a: 1\r\nx-b", "2"), ("X-A", "1")):
        site.refuses2(at, {0, 400}, [field])
    site.refuses2(at, {0, 400}, [], path="/ HTTP/1.1\r\nHost: x\r\n\r\nGET /secret")
    site.refuses2(at, {0, 400, 404}, [], path="secret")


def unread_bodies(site: Site, at: Entrance) -> None:
    # The body of a denied request must not be parsed as a request.
    inner = site.unique()
    at.exchange(head("/secret", f"Content-Length: {len(head(inner))}", method="POST") + head(inner) + LAST)
    assert not site.received(inner)
    # After an early response, the application must not read a later request as the rest of the unfinished body.
    target = site.unique("/early")
    with at.connect() as connection:
        connection.sendall(head(target, "Content-Length: 5000", method="POST") + b"begun")
        assert statuses(read_until(connection, b"i am app\n")) == [200]
        for _ in range(3):
            site.forwards(at)
    request = site.arrived(target)
    site.ended(request)
    assert b"begun".startswith(request.body) and not request.complete, request


def truncated_bodies(site: Site, at: Entrance) -> None:
    for path in ("/truncated-length", "/truncated-chunks"):
        answer = at.exchange(head(path) + LAST)
        assert statuses(answer)[:1] != [200] or (len(statuses(answer)) == 1 and not answer.endswith(b"0\r\n\r\n")), answer
        outcome = http2(at, pseudo(path))
        assert outcome != raw.Outcome(200, complete=True), path

    def is_incomplete(request: Request) -> None:
        site.ended(request)
        assert not request.complete, request

    for field, body, rest in ((CHUNKED, b"3\r\nabc\r\n", b""), (CHUNKED, b"3\r\nabc\r\n", b"zz\r\n"), ("Content-Length: 9", b"abc", b"")):
        target = site.unique()
        with at.connect() as connection:
            connection.sendall(head(target, field, method="POST") + body)
            request = site.arrived(target)
            connection.sendall(rest)
        is_incomplete(request)
    # 0 and 8 are the HTTP/2 error codes NO_ERROR and CANCEL.
    for code in (0, 8):
        target = site.unique()
        with Http2(at) as client:
            client.send(header_frames(1, pseudo(target, "POST"), end=False) + frame(raw.DATA, 0, 1, b"abc"))
            request = site.arrived(target)
            client.send(frame(raw.RST_STREAM, 0, 1, code.to_bytes(4, "big")))
            is_incomplete(request)


def open_websocket(at: Entrance) -> socket.socket:
    connection = at.connect()
    connection.sendall(head("/websocket", *WEBSOCKET))
    answer = read_until(connection, b"\r\n\r\n")
    assert statuses(answer) == [101] and b"upgrade: websocket" in answer.lower(), answer
    return connection


def echoes(connection: socket.socket) -> bool:
    connection.sendall(b"\x81\x05ping\n")
    return read_until(connection, b"\n") == b"\x81\x05ping\n"


def upgrades(site: Site, at: Entrance) -> None:
    with open_websocket(at) as connection:
        assert echoes(connection) and echoes(connection)
    site.refuses(at, {403}, *WEBSOCKET, path="/secret")
    # The application declines the upgrade, so later bytes must not be tunneled, whether they were sent early or late.
    assert 101 not in statuses(at.exchange(head("/", *WEBSOCKET) + SECRET + LAST))
    with at.connect() as connection, contextlib.suppress(*raw.CLOSED):
        connection.sendall(head("/", *WEBSOCKET))
        assert statuses(read_until(connection, b"i am app\n")) == [200]
        connection.sendall(SECRET + LAST)
        assert statuses(read_until(connection))[:1] in ([], [403])
    request = site.forwards(at, "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk", path="/websocket")
    assert not request.values("upgrade") and not request.values("http2-settings"), request
    target = site.unique("/websocket")
    assert statuses(at.exchange(head(target, "Connection: Upgrade, close", "Upgrade: other"))) in ([200], [400], [403])
    assert not any(request.values("upgrade") for request in site.received(target))
    own = f"127.0.0.1:{site.app.port}"
    assert 400 <= statuses(at.exchange(head(own, method="CONNECT", host=own) + SECRET + LAST))[0] < 502
    assert http2(at, [(":method", "CONNECT"), (":authority", own)]).status != 200
    assert all(request.method != "CONNECT" for request in site.app.requests)


def hop_by_hop_headers(site: Site, at: Entrance) -> None:
    fields = ["Connection: X-Private", "X-Private: 1", "Keep-Alive: timeout=9", "Proxy-Connection: keep-alive", "TE: gzip", "X-Kept: 1"]
    request = site.forwards(at, *fields)
    assert not {name for name, _ in request.headers} & {"x-private", "keep-alive", "proxy-connection", "te"}, request
    assert request.values("x-kept") == ["1"] and "private" not in str(request.values("connection")).lower(), request
    # Hop-by-hop headers are removed before the rules run, and before the proxies add their own headers.
    site.forwards(at, "X-Badge: 1", path="/badge")
    site.refuses(at, {403}, "X-Badge: 1", "Connection: x-badge", path="/badge")
    request = site.forwards(at, f"Connection: {XFCC}, x-tag", path="/tagged")
    assert request.values(XFCC) and (at is not site.outbound or request.values("x-tag") == ["route"]), request
    answer = at.exchange(head("/hop-by-hop", CLOSE)).lower()
    assert b" 200 " in answer and b"x-private" not in answer and b"keep-alive" not in answer, answer


def trusted_headers(site: Site, at: Entrance) -> None:
    forged = [f"{XFCC}: URI=spiffe://forged/ns/default/dc/dc1/svc/admin", "x-envoy-original-path: /forged", "x-praetor-fault: forged"]
    request = site.forwards(at, *forged)
    # A mesh caller may forward XFCC elements of earlier hops. The callee's sidecar always appends the last element.
    elements = ",".join(request.values(XFCC))
    assert f"/svc/{'api' if at is site.gateway else 'web'}" in elements.rpartition("By=")[2], request
    assert "forged" not in elements.rpartition("By=")[2], request
    assert at is site.inbound or "forged" not in elements, request
    if at is site.gateway:
        assert "forged" not in str(request.headers), request
        site.forwards(at, "x-envoy-upstream-rq-timeout-ms: 1", path="/slow")
    declared = f"Trailer: x-sum, {XFCC}, x-envoy-original-path, x-praetor-fault"
    request = site.forwards(at, CHUNKED, declared, body=chunks(b"a", "x-sum: 7", *forged))
    assert XFCC not in dict(request.trailers) and (at is not site.gateway or "forged" not in str(request.trailers)), request


def paths(site: Site, at: Entrance) -> None:
    disguises = ["/a/../secret", "/a/%2e%2E/secret", "/./secret", "//secret", "/%73ecret", "/%2fsecret", "/a/..%2Fsecret"]
    for path in (*disguises, "/a/..%5csecret", "/a\\..\\secret", "/a/..;/secret", "/../secret"):
        site.refuses(at, {400, 403}, path=path)
        site.refuses2(at, {0, 400, 403}, [], path=path)
    site.refuses(at, {403}, path="http://x/a/../secret")
    for target in ("/secret#a", "/a#/../secret"):
        at.exchange(head(target, CLOSE))
        http2(at, pseudo(target))
    for sent, expected in (("/a/./b/../c", "/a/c"), ("/a//b", "/a/b"), ("/%41%20", "/A%20"), ("/%252e%252e/a", "/%252e%252e/a")):
        assert site.forwards(at, path=sent).target.startswith(f"{expected}?"), sent
    assert site.forwards(at, path="/a?up=/../%2f").target.startswith("/a?up=/../%2f&")
    # Percent-decoding a doubly encoded path must not produce a `..` segment that the next hop would resolve.
    assert ".." not in site.forwards(at, path="/a/%%32%65%%32%65/b").target
    if at is site.outbound:
        assert site.forwards(at, path="/filesa").target.startswith("/static/a?")
        site.refuses(at, {400}, path="/files../admin")


def hosts(site: Site, at: Entrance) -> None:
    for host in (None, "", "a b", "a/b", "user@x", "x:port", "x,admin.test:1:2", "[::1"):
        site.refuses(at, {400}, host=host)
    site.refuses(at, {400}, "Host: admin.test")
    site.refuses(at, {403}, path="http://admin.test/")
    assert site.forwards(at, path="http://x/", host="admin.test").values("host") == ["x"]
    site.refuses2(at, {0, 400}, [("host", "admin.test")])
    site.refuses2(at, {0, 400}, [], authority="user@x")
    for host in ("admin.test", "ADMIN.test", "admin.test:80", "admin.test.", "admin.test.:80"):
        site.refuses(at, {403}, host=host)
        site.refuses2(at, {403}, [], authority=host)
    request = site.forwards(at, path="http://x/absolute")
    assert request.target.startswith("/absolute?") and request.values("host") == ["x"], request
    assert site.forwards2(at, [("host", "x")]).values("host") == ["x"]


def repeated_headers(site: Site, at: Entrance) -> None:
    for values in (("a", "b"), ("admin", "b"), ("a", "admin")):
        site.refuses(at, {403}, *(f"X-Role: {value}" for value in values))
        site.refuses2(at, {403}, [("x-role", value) for value in values])
    assert ",".join(site.forwards(at, "X-Role: b", "X-Role: a").values("x-role")) == "b,a"
    assert site.forwards2(at, [("cookie", "a=1"), ("cookie", "b=2")]).values("cookie") == ["a=1; b=2"]
    assert not site.forwards(at, "x_role: a").values("x_role")


def repeated_forwarded_for(site: Site) -> None:
    """The client IP is the last entry across all `X-Forwarded-For` fields. If unparsable, it matches every `RemoteIPs` denial."""
    for at in (site.inbound, site.outbound, site.gateway):
        for values in (("198.51.100.1", "203.0.113.7"), ("198.51.100.1", "203.0.113.7:5"), ("198.51.100.1", "unknown"), ("203.0.113.7", "")):
            site.refuses(at, {403}, *(f"X-Forwarded-For: {value}" for value in values))
            site.refuses2(at, {403}, [("x-forwarded-for", value) for value in values])
        request = site.forwards(at, "X-Forwarded-For: 203.0.113.7", "X-Forwarded-For: 198.51.100.1")
        assert request.values("x-forwarded-for") == ["203.0.113.7,198.51.100.1"], request


def header_sizes(site: Site, at: Entrance) -> None:
    large, oversized = "a" * (50 << 10), "a" * (70 << 10)
    assert site.forwards(at, f"X-Large: {large}").values("x-large") == [large]
    assert site.forwards2(at, [("x-large", large)]).values("x-large") == [large]
    site.forwards(at, *(f"X-{number}: 1" for number in range(80)))
    site.refuses(at, {431}, f"X-Large: {oversized}")
    site.refuses(at, {414, 431}, path=f"/{oversized}")
    site.refuses(at, {431}, *(f"X-{number}: 1" for number in range(120)))
    for fields in ([("x-large", oversized)], [(f"x-{number}", "1") for number in range(120)], [("cookie", "a=1")] * 2000):
        site.refuses2(at, {0, 431}, fields)
    assert large.encode() in at.exchange(head("/large-head", CLOSE))
    for path in ("/oversized-head", "/many-fields"):
        assert statuses(at.exchange(head(path, CLOSE))) in ([502], [503]), path


def http2_floods(site: Site, at: Entrance) -> None:
    cancel = (8).to_bytes(4, "big")
    target = site.unique("/never")
    with Http2(at) as client:
        assert 0 < client.settings[raw.MAX_CONCURRENT_STREAMS] <= 1024, client.settings
        client.send(header_frames(1, pseudo(target)))
        request = site.arrived(target)
        client.send(frame(raw.RST_STREAM, 0, 1, cancel))
        site.ended(request)

    before = site.memory(at)
    opened = header_frames(1, pseudo("/secret", "POST"), end=False)
    floods = {
        "resets": b"".join(header_frames(n, pseudo("/secret")) + frame(raw.RST_STREAM, 0, n, cancel) for n in range(1, 4000, 2)),
        "continuations": frame(raw.HEADERS, 0, 1, b"\x82") + frame(raw.CONTINUATION, 0, 1, b"\0\x01a\x01b" * 3000) * 100,
        "empty continuations": frame(raw.HEADERS, 0, 1, b"\x82") + frame(raw.CONTINUATION, 0, 1) * 20_000,
        "empty data": opened + frame(raw.DATA, 0, 1) * 20_000,
    }
    for name, flood in floods.items():
        with Http2(at) as client:
            # The proxy either closes the connection, or has processed the flood when it answers the ping.
            client.send(flood + frame(raw.PING, 0, 0, bytes(8)))
            next((kind for kind, *_ in client.frames() if kind in (raw.PING, raw.GOAWAY)), None)
            assert site.memory(at) - before < 32 << 20, name
    site.forwards2(at, [])


def buffering(site: Site, at: Entrance) -> None:
    """Backpressure from a client that reads nothing stalls the application's response long before its end."""
    target, before = site.unique("/endless"), site.memory(at)
    with at.connect() as connection:
        connection.sendall(head(target))
        request = site.arrived(target)
        samples: list[int] = []

        def sample() -> list[int]:
            samples.append(request.sent)
            return samples[-8:]

        site.dc.until("the response stalls", sample, lambda last: len(last) == 8 and last[0] == last[-1] > 0)
        assert request.sent < ENDLESS_BYTES // 4 and site.memory(at) - before < 16 << 20, request.sent
    site.ended(request)


def trailers_and_interim_responses(site: Site, at: Entrance) -> None:
    # HTTP/1.1 trailers are dropped, as in Envoy, and the message stays whole.
    request = site.forwards(at, CHUNKED, "Trailer: x-sum", body=chunks(b"a", "x-sum: 7"))
    assert (request.body, request.trailers, request.complete) == (b"a", [], True), request
    assert at.exchange(head("/trailers", "TE: trailers", "Connection: TE, close")).endswith(b"\r\n0\r\n\r\n")
    assert statuses(at.exchange(head("/early-hints", CLOSE)))[-1] == 200
    assert statuses(at.exchange(head("/", method="HEAD") + LAST)) == [200, 200]
    target = site.unique()
    with at.connect() as connection:
        connection.sendall(head(target, "Expect: 100-continue", "Content-Length: 3", CLOSE, method="POST"))
        assert statuses(read_until(connection, b"\r\n\r\n")) == [100]
        connection.sendall(b"abc")
        assert statuses(read_until(connection)) == [200]
    assert site.arrived(target).body == b"abc"


def limits_of_a_gateway(site: Site) -> None:
    target = site.unique("/never")
    with Http2(site.gateway) as client:
        assert client.settings[raw.MAX_CONCURRENT_STREAMS] == 100 and client.settings[raw.INITIAL_WINDOW_SIZE] == 256 << 10, client.settings
        client.send(b"".join(header_frames(stream, pseudo(target)) for stream in range(1, 202, 2)))
        assert client.outcome(201) == raw.Outcome()
    assert len(site.received(target)) <= 100


def slow_clients(site: Site) -> None:
    """The gateway's timeout ends unfinished handshakes and request headers. The route's timeout ends stalled streams."""
    with contextlib.ExitStack() as stack:
        begun = [(site.secure, b""), (site.secure, b"\x16\x03\x01"), (site.gateway.port, b"GET / HTTP/1.1\r\nHo"), (site.gateway.port, b"PRI * HT")]
        connections = [stack.enter_context(Entrance("", port).connect()) for port, _ in begun]
        for connection, (_, data) in zip(connections, begun, strict=True):
            connection.sendall(data)

        target = site.unique("/endless?impatient")
        with Http2(site.outbound, window=0) as client:
            client.send(header_frames(1, pseudo(target)))
            assert not client.outcome(1).complete
            site.ended(site.arrived(target))
        target = site.unique("/?impatient")
        assert statuses(site.outbound.exchange(head(target, "Content-Length: 9", CLOSE, method="POST") + b"abc")) in ([], [408], [504])
        site.ended(site.arrived(target))

        for connection in connections:
            assert statuses(read_until(connection)) in ([], [408])


def requests_past_a_limit(site: Site) -> None:
    at = Entrance("", site.limited)
    with contextlib.ExitStack() as stack:
        for _ in range(MAX_REQUESTS):
            target = site.unique("/never")
            stack.enter_context(at.connect()).sendall(head(target))
            site.arrived(target)
        site.refuses(at, {503})
    site.dc.reaches(site.limited, "app")


def misdirected_requests(site: Site) -> None:
    at = Entrance("", site.secure, unverified(), "a.test")
    site.forwards(at, host="A.test:443")
    site.refuses(at, {421}, host="b.test")
    site.refuses(at, {404}, host="c.test")


def removed_roots(site: Site) -> None:
    """Removing a root CA invalidates the pooled connections and TLS sessions that it verified."""
    site.dc.reaches(site.legacy, "legacy")
    site.trust("b")
    site.dc.ends(site.legacy, 503)
    assert {ask(site.legacy).status for _ in range(3)} == {503}


def loops(site: Site) -> None:
    """Checks that dialing the transparent listener directly, which makes it the original destination, causes no loop."""

    def opened() -> int:
        return sum(site.dc.stats("web", "cluster.*upstream_cx_total").values())

    before = opened()
    assert Entrance("", site.transparent).exchange(LAST) == b""
    assert opened() == before


def later_denials(site: Site) -> None:
    """Checks that open TCP and WebSocket connections are closed when an intention denies them, and only then."""
    with Entrance("", site.db).connect() as tcp, open_websocket(site.outbound) as websocket, open_websocket(site.gateway) as other:
        tcp.sendall(head("/"))
        assert statuses(read_until(tcp, b"i am db\n")) == [200]
        site.dc.intention("web", "db", "deny")
        assert read_until(tcp) == b""
        assert echoes(websocket)
        site.dc.entry("service-intentions", "app", Sources=[{"Name": "web", "Action": "deny"}, {"Name": "*", "Permissions": PERMISSIONS}])
        assert read_until(websocket) == b""
        assert echoes(other)


def nothing_denied_arrived(site: Site) -> None:
    assert not site.app.received("secret"), site.app.received("secret")
    assert not site.app.received("#"), site.app.received("#")
    assert {request.method for request in site.app.requests} <= {"GET", "HEAD", "POST"}


AT_EVERY_LISTENER = [
    ambiguous_lengths,
    ambiguous_lengths_in_http2,
    unread_bodies,
    truncated_bodies,
    upgrades,
    hop_by_hop_headers,
    trusted_headers,
    paths,
    hosts,
    repeated_headers,
    header_sizes,
    http2_floods,
    buffering,
    trailers_and_interim_responses,
]
ONCE = [
    repeated_forwarded_for,
    limits_of_a_gateway,
    slow_clients,
    requests_past_a_limit,
    misdirected_requests,
    removed_roots,
    loops,
    later_denials,
    nothing_denied_arrived,
]


@case(proxies="built-in")
def http_hazards(dc: Datacenter) -> None:
    site = Site(dc)
    checks: dict[str, Callable[[], None]] = {
        f"{check.__name__} at the {at.name}": partial(check, site, at)
        for check in AT_EVERY_LISTENER
        for at in (site.inbound, site.outbound, site.gateway)
    }
    checks |= {check.__name__: partial(check, site) for check in ONCE}
    failures = []
    for name, check in checks.items():
        try:
            check()
        except (AssertionError, OSError, LookupError, ValueError):
            failures.append(f"-- {name}\n{traceback.format_exc(-2)[:1500]}")
    assert not failures, "\n".join([f"{len(failures)} of {len(checks)} checks failed", *failures, dc.logs()])
