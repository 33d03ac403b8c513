"""OpenTelemetry tracing, turned on by `Tracing` in proxy-defaults."""

import re
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import grpc
from cases import case
from datacenter import Datacenter, ask, free_port, upstream
from gateways import listener


def fields(data: bytes, *path: int) -> list[bytes]:
    """The length-delimited protobuf fields at a path of field numbers."""
    found, at = [], 0

    def varint() -> int:
        nonlocal at
        size = next(i for i, byte in enumerate(data[at : at + 10], 1) if byte < 0x80)
        at += size
        return sum((byte & 0x7F) << 7 * i for i, byte in enumerate(data[at - size : at]))

    while at < len(data):
        number, kind = divmod(varint(), 8)
        size = {1: 8, 5: 4}.get(kind) or varint()
        if kind == 2 and number == path[0]:
            found += fields(data[at : at + size], *path[1:]) if path[1:] else [data[at : at + size]]
        at += size if kind else 0
    return found


def attributes(pairs: list[bytes]) -> dict[str, str]:
    """OTLP attributes with text values."""
    return {fields(pair, 1)[0].decode(): b"".join(fields(pair, 2, 1)).decode() for pair in pairs}


@dataclass
class Span:
    """One exported span."""

    service: str
    trace: bytes
    ident: bytes
    parent: bytes
    tags: dict[str, str]


class Collector:
    """Receives spans by OTLP/HTTP."""

    def __init__(self) -> None:
        self.spans: list[Span] = []
        export = self.export

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                assert self.path == "/v1/traces"
                body = self.rfile.read(int(self.headers["Content-Length"] or 0))
                while self.headers["Transfer-Encoding"] and (size := int(self.rfile.readline(), 16)):
                    body += self.rfile.read(size + 2)[:size]
                export(body)
                self.send_response(200)
                self.end_headers()

            def log_message(self, format: str, *args: Any) -> None:
                """Logs nothing, since the spans are recorded."""

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.url = f"http://127.0.0.1:{server.server_port}"

    def export(self, request: bytes, _context: object = None) -> bytes:
        """Handles an `ExportTraceServiceRequest`."""
        for resource in fields(request, 1):
            service = attributes(fields(resource, 1, 1))["service.name"]
            for span in fields(resource, 2, 2):
                trace, ident, parent = (b"".join(fields(span, number)) for number in (1, 2, 4))
                self.spans.append(Span(service, trace, ident, parent, attributes(fields(span, 9))))
        return b""

    def traces(self, env: str) -> list[list[str]]:
        """For each span with this `env` tag, the chain of services from the trace's root span to that span."""
        spans = {span.ident: span for span in list(self.spans) if span.tags.get("env") == env}

        def lineage(span: Span) -> list[str]:
            parent = spans.get(span.parent)
            return [*(lineage(parent) if parent and parent.trace == span.trace else []), span.service]

        return [lineage(span) for span in spans.values()]


@case(proxies="envoy")
def an_sni_cannot_name_the_collector(dc: Datacenter) -> None:
    dc.entry("proxy-defaults", "global", Tracing={"Address": Collector().url})
    for kind in ("mesh", "terminating"):
        assert ask(dc.gateway(kind, kind), sni="local_otel_tracing").status == 0
        counters = ask(dc.admins[kind], "/stats?filter=local_otel_tracing.upstream_cx_total").text
        assert counters.endswith(": 0\n"), counters


@case()
def tracing_starts_without_a_restart(dc: Datacenter) -> None:
    entrance, to_s2, collector = free_port(), free_port(), Collector()
    config = {"protocol": "http"}
    dc.entry("proxy-defaults", "global", Config=config)
    dc.service("s2")
    dc.service("s1", upstream("s2", to_s2))
    dc.entry("ingress-gateway", "in", Listeners=[listener(entrance, "http", {"Name": "s1", "Hosts": ["x"]})])
    dc.gateway("ingress", "in")
    assert "traceparent" not in dc.reaches(entrance, "s1").text

    def two_hops(env: str) -> list[list[str]]:
        # Propagate the `traceparent` header, as the application of s1 would.
        ask(to_s2, headers=dict(re.findall(r"(traceparent): (.*)", ask(entrance).text)))
        return collector.traces(env)

    def traced(address: str, env: str) -> None:
        dc.entry("proxy-defaults", "global", Config=config, Tracing={"Address": address, "Tags": {"env": env}})
        dc.until(f"one trace by {env}", lambda: two_hops(env), lambda found: ["in", "s1", "s1", "s2"] in found)

    traced(collector.url, "http")
    server = grpc.server(ThreadPoolExecutor(8))
    methods = {"Export": grpc.unary_unary_rpc_method_handler(collector.export)}
    service = "opentelemetry.proto.collector.trace.v1.TraceService"
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, methods),))
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    traced(f"localhost:{port}", "grpc")
    server.stop(0)

    def sampled(flag: str) -> None:
        dc.until(f"the trace flags are {flag}", lambda: ask(entrance).text, lambda text: bool(re.search(f"traceparent: .*-{flag}\n", text)))

    never = {"Address": collector.url, "Sampling": 0}
    dc.entry("proxy-defaults", "global", Config=config, Tracing=never)
    sampled("00")
    if not dc.built_in["in"]:
        hatch = {"envoy_listener_tracing_json": '{"random_sampling": {"value": 100}}'}
        dc.entry("proxy-defaults", "global", Config=config | hatch, Tracing=never)
        sampled("01")
    dc.entry("proxy-defaults", "global", Config=config)
    dc.until("tracing ends", lambda: ask(entrance).text, lambda text: text.startswith("i am s1") and "traceparent" not in text)
    refused = dc.call("PUT", "/v1/config", {"Kind": "proxy-defaults", "Name": "global", "Tracing": {"Address": "collector"}})
    assert refused.status != 200 and "Tracing.Address" in refused.text, refused
