"""Random configuration entries with awkward values. Every address in them is a loopback address."""

import json
import random
from pathlib import Path
from typing import TYPE_CHECKING

from observing import cluster

if TYPE_CHECKING:
    from collections.abc import Callable

    from datacenter import Json

TABLE = Path(__file__).parents[2] / "crates/service-mesh/envoy/src/operators.txt"
OPERATORS = [line.split() for line in TABLE.read_text().splitlines() if not line.startswith("#")]
TEXTS = ("", " ", "a b", "a\nb", "a\0b", "a\x7f", "é", "*", "%", "50% off", "%C3%A9", "x" * 300, "x" * 1100, "%a" * 8000)
NUMBERS = (-1, 0, 1, 101, 65536, 2**23 + 1, 2**32 - 1, 2**32, 2**63 - 1)
SUITES = ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_RSA_WITH_AES_256_CBC_SHA", "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256")


class Generator:
    """Each method returns a random value. A method named after a config entry kind returns that entry's fields."""

    def __init__(self, seed: int, ports: list[int], certificates: list[Json]) -> None:
        self.random = random.Random(seed)
        self.ports = ports
        self.certificates = certificates

    def pick(self, *choices: Json) -> Json:
        return self.random.choice(choices)

    def mostly(self, ordinary: Json, *awkward: Json) -> Json:
        return self.pick(*awkward) if self.random.random() < 0.3 else ordinary

    def some(self, **fields: Json) -> Json:
        return {key: value for key, value in fields.items() if self.random.random() < 0.5}

    def several(self, make: Callable[[], Json]) -> list[Json]:
        return [make() for _ in range(self.random.randint(1, 2))]

    def text(self, ordinary: str) -> Json:
        return self.mostly(ordinary, *TEXTS)

    def number(self) -> Json:
        return self.mostly(5, *NUMBERS)

    def duration(self) -> Json:
        return self.mostly("3s", "0s", "1ns", "-1.5s", "500ms", "10m", "2562047h47m16.8s")

    def service(self) -> Json:
        return self.mostly(self.pick("a", "b"), "A", "v1.a", "a*b", "a b", "é", "s" * 300, "rpc")

    def host(self, port: int) -> Json:
        return self.pick("a.test", "A.test", "a.test.", "b.test", "*.test", "*", f"a.test:{port}", "a.test:1", "127.0.0.1", "server.test")

    def template(self) -> Json:
        kind = self.pick(*sorted({kind for _, kind in OPERATORS}))
        # Only Envoy can validate the syntax of CEL expressions.
        name = self.pick(*(name for name, its in OPERATORS if its == kind and not name.endswith("CEL")))
        argument = self.pick("", "", "(a)", "(a)", "()", "(:path?a)", "(a:b)", "(a:PLAIN)", "(a b)", "(%n)", "(NQ)", "(ROUTE:a)")
        return self.text(self.pick("plain", f"%{name}{argument}{self.mostly('', ':5')}%"))

    def header(self) -> Json:
        return self.mostly(self.text("x-a"), "Host", ":authority", ":path", "X-A", "content-length")

    def modifiers(self) -> Json:
        return self.pick({"Add": {self.header(): self.template()}}, {"Set": {self.header(): self.template()}}, {"Remove": [self.header()]})

    def headers(self) -> Json:
        return self.some(RequestHeaders=self.modifiers(), ResponseHeaders=self.modifiers())

    def retries(self) -> Json:
        return self.some(NumRetries=self.number(), RetryOn=[self.text("5xx")], RetryOnStatusCodes=[self.number()])

    def limits(self) -> Json:
        return self.some(MaxConnections=self.number(), MaxPendingRequests=self.number())

    def outliers(self) -> Json:
        return self.some(Interval=self.duration(), BaseEjectionTime=self.duration(), MaxEjectionPercent=self.number())

    def versions(self, prefix: str = "TLS") -> Json:
        bounds = {f"{prefix}{end}Version": self.pick("TLS_AUTO", "TLSv1_0", "TLSv1_2", "TLSv1_3") for end in ("Min", "Max")}
        return self.some(**bounds, CipherSuites=self.several(lambda: self.pick(*SUITES)))

    def service_router(self) -> Json:
        def route() -> Json:
            header = {"Name": self.header(), self.pick("Exact", "Prefix", "Suffix", "Regex"): self.text("v")}
            query = {"Name": self.text("q"), self.pick("Exact", "Regex"): self.text("v")}
            path = {self.pick("PathExact", "PathPrefix", "PathRegex"): "/" + self.text("p")}
            match = path | self.some(Header=[header], QueryParam=[query], CaseInsensitive=True, Methods=["GET"])
            to = self.some(Service=self.service(), PrefixRewrite=self.text("/"), RequestTimeout=self.duration(), IdleTimeout=self.duration())
            return {"Match": {"HTTP": match}, "Destination": to | self.retries() | self.headers()}

        return {"Name": self.pick("a", "b"), "Routes": self.several(route)}

    def service_splitter(self) -> Json:
        weights = self.pick([100], [0, 100], [0.01, 99.99], [33.33, 33.33, 33.34])
        splits = [{"Weight": weight} | self.some(Service=self.service()) | self.headers() for weight in weights]
        return {"Name": self.pick("a", "b"), "Splits": splits}

    def service_resolver(self) -> Json:
        cookie = {"Field": "cookie", "CookieConfig": self.some(TTL=self.duration(), Path=self.text("/"))}
        hashes = [self.pick(cookie, {"Field": "header"}, {"Field": "query_parameter"}) | {"FieldValue": self.header()}]
        # Hash rings near the size limit are valid, but take seconds to build.
        ring = self.some(MinimumRingSize=self.pick(-1, 1, 2000, 2**23 + 1), MaximumRingSize=self.number())
        balancer = self.pick(
            {"Policy": "ring_hash", "RingHashConfig": ring, "HashPolicies": hashes},
            {"Policy": "maglev", "HashPolicies": hashes},
            {"Policy": "least_request", "LeastRequestConfig": {"ChoiceCount": self.number()}},
        )
        target = {"Service": self.service()} | self.mostly({}, {"Peer": "far"})
        elsewhere = self.pick({}, {"Redirect": target}, {"Failover": {"*": {"Targets": [target]}}})
        fields = self.some(ConnectTimeout=self.duration(), RequestTimeout=self.duration(), Subsets={"v1": {}}, LoadBalancer=balancer)
        return {"Name": self.pick("a", "b")} | fields | elsewhere

    def extension(self) -> Json:
        target = self.pick({"URI": f"127.0.0.1:{self.mostly(self.ports[6], 70000)}"}, {"Service": {"Name": self.service()}})
        target = {"Target": target | self.some(Timeout=self.duration())}
        pairs = [{"Key": self.header(), "Value": self.template()}]
        grpc = {"GrpcService": target | self.some(Authority=self.text("a"), InitialMetadata=pairs)}
        request = self.some(AllowedHeaders=[{self.pick("Prefix", "SafeRegex"): self.text("x"), "IgnoreCase": True}], HeadersToAdd=pairs)
        http = {"HttpService": target | self.some(AuthorizationRequest=request, PathPrefix=self.text("/check"))}
        authz = self.pick(grpc, http) | self.some(StatusOnError=self.mostly(503, 7), WithRequestBody={"MaxRequestBytes": self.number()})
        otel = grpc | self.some(Body=self.template(), Attributes={"a": self.template()}, BufferSizeBytes=self.number())
        path = self.pick("/connect_timeout/seconds", "/connect_timeout/nanos", "/outlier_detection/max_ejection_percent")
        patch = {"ResourceFilter": {"ResourceType": "cluster"}, "Op": self.mostly("add", "remove"), "Path": path, "Value": self.number()}
        return self.pick(
            {"Name": "builtin/ext-authz", "Arguments": {"Config": authz}},
            {"Name": "builtin/otel-access-logging", "Arguments": {"Config": otel}},
            {"Name": "builtin/property-override", "Arguments": {"Patches": [patch]}},
        )

    def expose(self) -> Json:
        def path() -> Json:
            ports = {"ListenerPort": self.mostly(self.pick(*self.ports[:2]), 0, 70000), "LocalPathPort": self.number()}
            return {"Path": self.text("/health"), **ports} | self.some(Protocol=self.text("http2"))

        return {"Paths": self.several(path)}

    def custom_cluster(self, name: str) -> Json:
        return self.text(json.dumps(json.loads(cluster(name, self.ports[6])) | {"connect_timeout": self.duration()}))

    def service_defaults(self) -> Json:
        override = {"Name": self.pick("a", "plain")} | self.some(
            Protocol=self.pick("tcp", "http2", "udp"),
            ConnectTimeoutMs=self.number(),
            Limits=self.limits(),
            PassiveHealthCheck=self.outliers(),
            EnvoyClusterJSON=self.custom_cluster("mine"),
        )
        own = self.some(MaxInboundConnections=self.number(), LocalRequestTimeoutMs=self.number(), Expose=self.expose())
        own |= {"UpstreamConfig": {"Overrides": [override]}, "EnvoyExtensions": [self.extension() for _ in range(6)]}
        return {"Name": "web", "Protocol": self.pick("tcp", "http", "grpc")} | own

    def external_service(self) -> Json:
        addresses = self.several(lambda: self.pick("localhost", "LOCALHOST", "127.0.0.1", "::1", "0::1"))
        destination = {"Name": self.pick("x", "y"), "Destination": {"Addresses": addresses, "Port": self.ports[6]}}
        return self.mostly(destination, {"Name": "plain", "ExternalSNI": self.text("a.test")}) | {"Protocol": self.pick("tcp", "http")}

    def proxy_defaults(self) -> Json:
        config = {self.pick("protocol", "Protocol"): "http"} | self.some(
            bind_address=self.mostly("127.0.0.1", "localhost"),
            local_idle_timeout_ms=self.number(),
            local_connect_timeout_ms=self.number(),
            connect_timeout_ms=self.number(),
            envoy_local_cluster_json=self.custom_cluster(self.pick("local_app", "other")),
            envoy_listener_tracing_json=json.dumps({"random_sampling": {"value": self.number()}}),
            envoy_stats_flush_interval=self.duration(),
            envoy_stats_tags=self.several(lambda: self.pick("a=b", "a=c", "a=", "=b", "local_cluster=x", "envoy.cluster_name=x")),
        )
        fields = {self.text("a"): self.mostly(self.template(), 1, True, None, [self.template()], {})}
        logs = {"Enabled": True, "Type": "file", "Path": "/dev/null"}
        logs |= self.pick({"TextFormat": self.template()}, {"JSONFormat": json.dumps(fields)})
        return {"Name": "global", "Config": config, "AccessLogs": logs} | self.some(Expose=self.expose())

    def mesh(self) -> Json:
        normalization = self.some(MergeSlashes=True, HeadersWithUnderscoresAction=self.text("DROP_HEADER"))
        return self.some(
            TLS=self.some(Incoming=self.versions(), Outgoing=self.versions()),
            HTTP={"Incoming": {"RequestNormalization": normalization}},
            TransparentProxy={"MeshDestinationsOnly": True},
            ValidateClusters=True,
        )

    def ingress_gateway(self) -> Json:
        port = self.ports[2]

        def sds() -> Json:
            return self.mostly({}, {"SDS": self.some(ClusterName="sds", CertResource="cert")})

        def service() -> Json:
            fields = self.some(Hosts=self.several(lambda: self.host(port)), PassiveHealthCheck=self.outliers())
            return {"Name": self.mostly(self.service(), "*"), "TLS": sds()} | fields | self.mostly({}, self.headers(), self.limits())

        outer, inner = (self.some(Enabled=True) | self.mostly({}, self.versions()) | sds() for _ in range(2))
        listener = {"Port": port, "Protocol": self.mostly("http", "grpc"), "TLS": inner, "Services": self.several(service)}
        return {"Name": "in", "TLS": outer, "Listeners": [listener]}

    def terminating_gateway(self) -> Json:
        names = sorted({"x", "y", self.service(), self.service(), self.service()})
        return {"Name": "out", "Services": [{"Name": name} | self.some(SNI=self.text("a.test"), CAFile="rsa.pem") for name in names]}

    def api_gateway(self) -> Json:
        def listener(name: str) -> Json:
            tls = {"Certificates": self.several(lambda: self.pick(*self.certificates))} | self.versions("")
            fields = {"Name": name, "Port": self.pick(*self.ports[3:6]), "Protocol": self.mostly("http", "tcp")}
            return fields | self.some(TLS=tls) | self.mostly({}, {"Hostname": self.host(1)})

        return {"Name": "api", "Listeners": [listener("one"), listener("two")]}

    def http_route(self) -> Json:
        def filters() -> Json:
            timeouts = self.some(RequestTimeout=self.duration(), IdleTimeout=self.duration())
            fields = self.some(Headers=[self.modifiers()], URLRewrite={"Path": self.text("/")}, RetryFilter=self.retries(), TimeoutFilter=timeouts)
            return self.pick({}, {"Filters": fields}, {"ResponseFilters": {"Headers": [self.modifiers()]}})

        def rule() -> Json:
            how = {"Match": self.pick("exact", "prefix", "regex")}
            named = [how | {"Name": self.header(), "Value": self.text("v")}]
            match = self.some(Path=how | {"Value": "/" + self.text("p")}, Headers=named, Query=named)
            services = self.several(lambda: {"Name": self.service(), "Weight": self.number()} | filters())
            return {"Matches": [match], "Services": services} | filters()

        hosts = self.some(Hostnames=self.several(lambda: self.host(1)))
        return {"Name": self.pick("r1", "r2"), "Parents": [{"Name": "api"}], "Rules": self.several(rule)} | hosts

    def tcp_route(self) -> Json:
        parent = {"Name": "api", "SectionName": self.pick("one", "two")}
        return {"Name": self.pick("t1", "t2"), "Parents": [parent], "Services": [{"Name": self.pick("x", "y", "plain")}]}
