"""Proxy metrics, traces, access logs, external services and extensions."""

import json
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Any

import grpc
from api_gateway import certificate, has, parents, proves
from cases import case
from datacenter import Datacenter, Json, application, ask, free_port, upstream
from gateways import listener
from sidecars import pair
from wire import header_adding_module, message

if TYPE_CHECKING:
    from collections.abc import Iterator


class Datagrams:
    """Records the datagrams sent to a UDP port."""

    def __init__(self) -> None:
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind(("127.0.0.1", 0))
        self.port: int = self.socket.getsockname()[1]
        self.text = ""
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        """Receives datagrams until the case ends."""
        while True:
            self.text += self.socket.recv(65536).decode() + "\n"


def collector() -> tuple[int, list[str]]:
    """Starts an HTTP server that records POST requests."""
    bodies: list[str] = []

    class Taker(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            size = self.headers["Content-Length"]
            if size:
                bodies.append(self.rfile.read(int(size)).decode())
            else:
                while count := int(self.rfile.readline(), 16):
                    bodies.append(self.rfile.read(count).decode())
                    self.rfile.readline()
            self.send_response(202)
            self.end_headers()

        def log_message(self, format: str, *args: Any) -> None:
            """Logs nothing, since the requests are recorded."""

    server = ThreadingHTTPServer(("127.0.0.1", 0), Taker)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port, bodies


def cluster(name: str, port: int, *, http2: bool = False) -> str:
    """A static Envoy cluster, as users write it in `envoy_extra_static_clusters_json`."""
    address = {"socket_address": {"address": "127.0.0.1", "port_value": port}}
    endpoints = [{"lb_endpoints": [{"endpoint": {"address": address}}]}]
    made: Json = {"name": name, "type": "STATIC", "connect_timeout": "5s"}
    made["load_assignment"] = {"cluster_name": name, "endpoints": endpoints}
    if http2:
        kind = "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
        options = {"@type": kind, "explicit_http_config": {"http2_protocol_options": {}}}
        made["typed_extension_protocol_options"] = {"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": options}
    return json.dumps(made)


@case(proxies="envoy")
def statsd(dc: Datacenter) -> None:
    heard = Datagrams()
    config = {"protocol": "http", "envoy_statsd_url": f"udp://127.0.0.1:{heard.port}", "envoy_stats_flush_interval": "1s"}
    dc.entry("proxy-defaults", "global", Config=config)
    port = pair(dc)
    dc.reaches(port, "s2")
    dc.until("counters arrive", lambda: heard.text, lambda text: "envoy.http.upstream.s2.default" in text)


@case(proxies="envoy")
def dogstatsd(dc: Datacenter) -> None:
    heard = Datagrams()
    config = {
        "protocol": "http",
        "envoy_dogstatsd_url": f"udp://127.0.0.1:{heard.port}",
        "envoy_stats_flush_interval": "1s",
        "envoy_stats_tags": ["foo=bar"],
    }
    dc.entry("proxy-defaults", "global", Config=config)
    port = pair(dc)
    dc.reaches(port, "s2")
    wanted = ["local_cluster:s1", "foo:bar", "consul.destination.service:s2", "consul.upstream.service:s2"]
    dc.until("tags arrive", lambda: heard.text, lambda text: all(tag in text for tag in wanted))


@case()
def stats_listener(dc: Datacenter) -> None:
    at = free_port()
    port = pair(dc, proxy={"Config": {"envoy_stats_bind_addr": f"127.0.0.1:{at}"}})
    dc.reaches(port, "s2")
    dc.until("stats are there", lambda: ask(at, "/stats").text, lambda text: "cluster.local_app" in text)
    dc.ends(at, 404, "/quitquitquit", method="POST")


@case(proxies="envoy")
def zipkin(dc: Datacenter) -> None:
    at, spans = collector()
    tracer = {
        "@type": "type.googleapis.com/envoy.config.trace.v3.ZipkinConfig",
        "collector_cluster": "zipkin",
        "collector_endpoint": "/api/v2/spans",
        "collector_endpoint_version": "HTTP_JSON",
        "shared_span_context": False,
    }
    config = {
        "protocol": "http",
        "envoy_tracing_json": json.dumps({"http": {"name": "envoy.tracers.zipkin", "typedConfig": tracer}}),
        "envoy_extra_static_clusters_json": cluster("zipkin", at),
    }
    dc.entry("proxy-defaults", "global", Config=config)
    port = pair(dc)
    dc.reaches(port, "s2", headers={"x-client-trace-id": "known"})
    dc.until("spans arrive", lambda: "".join(spans), lambda text: "known" in text and '"s1"' in text)


@case(envoy=("s2",))
def extensions_with_fields_that_depend_on_the_version(dc: Datacenter) -> None:
    service = {"Target": {"URI": f"127.0.0.1:{application('authz')}"}}
    authz = {"HttpService": {**service, "PathPrefix": "check", "AuthorizationRequest": {"AllowedHeaders": [{"Prefix": "x-"}]}}}
    extensions = [
        {"Name": "builtin/ext-authz", "Required": True, "Arguments": {"Config": authz}},
        {"Name": "builtin/otel-access-logging", "Required": True, "Arguments": {"Config": {"GrpcService": service}}},
    ]
    dc.entry("service-defaults", "s2", Protocol="http", EnvoyExtensions=extensions)
    dc.reaches(pair(dc), "s2")
    dc.shows("s2", '"allowed_headers"')
    dc.counts("s2", "cluster.local_otel_access_logging", "upstream_rq_total")


@case(proxies="envoy")
def typed_escape_hatches_and_keys_in_any_case(dc: Datacenter) -> None:
    kind, stats = "type.googleapis.com/envoy", free_port()
    tracing = f"{kind}.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.Tracing"
    config = {
        "Protocol": "http",
        "local_request_timeout_ms": 7000,
        "Envoy_Listener_Tracing_JSON": json.dumps({"@type": tracing, "randomSampling": {"value": 33}}),
    }
    dc.entry("proxy-defaults", "global", Config=config)
    assert dc.get("/v1/config/proxy-defaults/global")["Config"] == config
    assert dc.get("/v1/discovery-chain/s2")["Chain"]["Protocol"] == "http"
    local = {"@type": f"{kind}.config.cluster.v3.Cluster", **json.loads(cluster("local_app", application("custom")))}
    own = {
        "envoy_local_cluster_json": json.dumps(local),
        "Local_Request_Timeout_Ms": 0,
        "local_idle_timeout_ms": 0,
        "ENVOY_STATS_BIND_ADDR": f"127.0.0.1:{stats}",
    }
    dc.reaches(pair(dc, proxy={"Config": own}), "custom")
    dc.shows("s2", '"timeout": "0s"', '"idle_timeout": "0s"', '"value": 33')
    assert dc.dump("s1").count('"value": 33') == 2, "inbound and outbound requests are sampled"
    dc.ends(stats, 200, "/stats")


@case()
def access_logs(dc: Datacenter) -> None:
    log = dc.dir / "access"
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"}, AccessLogs={"Enabled": True, "Type": "file", "Path": str(log)})
    port = pair(dc)
    dc.reaches(port, "s2", "/logged")

    def lines() -> list[Json]:
        return [json.loads(line) for line in log.read_text().splitlines()] if log.exists() else []

    seen = dc.until("requests are logged", lines, lambda rows: any(row.get("path") == "/logged" for row in rows))
    row = next(row for row in seen if row.get("path") == "/logged")
    assert {row["method"], row["response_code"]} == {"GET", 200}, row


@case(envoy=("s2",))
def wasm(dc: Datacenter) -> None:
    module = dc.dir / "adds.wasm"
    module.write_bytes(header_adding_module("x-wasm", "ran"))
    plugin = {"Name": "adds", "VmConfig": {"Runtime": "v8", "Code": {"Local": {"Filename": str(module)}}}}
    arguments = {"Protocol": "http", "ListenerType": "inbound", "PluginConfig": plugin}
    extension = {"Name": "builtin/wasm", "Required": True, "Arguments": arguments}
    dc.entry("service-defaults", "s2", Protocol="http", EnvoyExtensions=[extension])
    port = pair(dc)
    dc.reaches(port, "s2", has="x-wasm: ran\n")


def greeter() -> int:
    """Starts a gRPC echo service."""
    from concurrent.futures import ThreadPoolExecutor

    server = grpc.server(ThreadPoolExecutor(4))
    same = grpc.unary_unary_rpc_method_handler(lambda request, _: b"i am s2 " + request)
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Greeter", {"Greet": same}),))
    port: int = server.add_insecure_port("127.0.0.1:0")
    server.start()
    _servers.append(server)
    return port


_servers: list[Any] = []
"""Keeps the gRPC servers alive, since they stop when garbage-collected."""


def greets(port: int, authority: str = "x") -> str:
    """Makes one call, and returns the reply or the error."""
    options = [("grpc.default_authority", authority), ("grpc.enable_http_proxy", 0)]
    with grpc.insecure_channel(f"127.0.0.1:{port}", options) as channel:
        try:
            return str(channel.unary_unary("/test.Greeter/Greet")(b"hello", timeout=5).decode())
        except grpc.RpcError as error:
            return str(error)


@case()
def grpc_calls(dc: Datacenter) -> None:
    heard = Datagrams()
    config = {"protocol": "grpc", "envoy_dogstatsd_url": f"udp://127.0.0.1:{heard.port}", "envoy_stats_flush_interval": "1s"}
    dc.entry("proxy-defaults", "global", Config=config)
    port, gate = free_port(), free_port()
    dc.service("s2", port=greeter())
    dc.service("s1", upstream("s2", port))
    dc.until("a call is answered", lambda: greets(port), lambda said: said == "i am s2 hello")
    if not dc.built_in["s1"]:
        dc.until("methods are counted", lambda: heard.text, lambda text: "test.Greeter" in text and "Greet" in text)
    dc.entry("ingress-gateway", "in", Listeners=[listener(gate, "grpc", {"Name": "s2", "Hosts": ["s2.example"]})])
    dc.gateway("ingress", "in")
    dc.until("the gateway lets it in", lambda: greets(gate, "s2.example"), lambda said: said == "i am s2 hello")
    api = free_port()
    dc.entry("service-defaults", "web", Protocol="http")
    dc.service("web")
    dc.entry("api-gateway", "api", Listeners=[{"Name": "one", "Port": api, "Protocol": "http"}])
    page = {"Matches": [{"Path": {"Match": "prefix", "Value": "/page"}}], "Services": [{"Name": "web"}]}
    dc.entry("http-route", "both", Parents=parents("one"), Rules=[page, {"Services": [{"Name": "s2"}]}])
    dc.entry("http-route", "mixed", Parents=parents("one"), Rules=[{"Services": [{"Name": "s2"}, {"Name": "web"}]}])
    dc.gateway("api", "api")
    dc.until("an http-route carries gRPC", lambda: greets(api), lambda said: said == "i am s2 hello")
    dc.reaches(api, "web", "/page")
    has(dc, "http-route", "mixed", "Accepted", "False")
    dc.intention("s1", "s2", "deny")
    dc.until("it is refused", lambda: greets(port), lambda said: "PERMISSION_DENIED" in said)


def secrets(made: dict[str, tuple[str, str]]) -> int:
    """Starts an SDS server that serves certificates to Envoy by name."""
    from concurrent.futures import ThreadPoolExecutor

    kind = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret"

    def answer(requests: Iterator[bytes], _: object) -> Iterator[bytes]:
        sent = set()
        for request in requests:
            for name, (cert, key) in made.items():
                if name.encode() in request and name not in sent:
                    sent.add(name)
                    pair = message((1, message((3, cert))), (2, message((3, key))))
                    secret = message((1, name), (2, pair))
                    yield message((1, "1"), (2, message((1, kind), (2, secret))), (4, kind), (5, name))

    server = grpc.server(ThreadPoolExecutor(32))
    handler = grpc.stream_stream_rpc_method_handler(answer)
    service = "envoy.service.secret.v3.SecretDiscoveryService"
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, {"StreamSecrets": handler}),))
    port: int = server.add_insecure_port("127.0.0.1:0")
    server.start()
    _servers.append(server)
    return port


@case(envoy=("in",))
def ingress_with_certificates_by_sds(dc: Datacenter) -> None:
    port = free_port()
    made = {
        "wildcard": certificate(dc.dir, "wildcard", "*.ingress.consul"),
        "special": certificate(dc.dir, "special", "foo.example.com"),
    }
    config = {"protocol": "http", "envoy_extra_static_clusters_json": cluster("sds", secrets(made), http2=True)}
    dc.entry("proxy-defaults", "global", Config=config)
    for service in ("s1", "s2"):
        dc.service(service)

    def by(name: str) -> Json:
        return {"SDS": {"ClusterName": "sds", "CertResource": name}}

    services = [{"Name": "s1"}, {"Name": "s2", "Hosts": ["foo.example.com"], "TLS": {"SDS": {"CertResource": "special"}}}]
    dc.entry("ingress-gateway", "in", Listeners=[listener(port, "http", *services, TLS=by("wildcard"))])
    dc.gateway("ingress", "in")
    answer = dc.reaches(port, "s1", sni="s1.ingress.consul", host="s1.ingress.consul")
    assert proves(answer, made["wildcard"][0])
    answer = dc.reaches(port, "s2", sni="foo.example.com", host="foo.example.com")
    assert proves(answer, made["special"][0])
