"""The built-in proxy fails closed on a setting that it cannot honour, and `connect status` reports the setting."""

import json
import subprocess

from cases import case
from datacenter import Datacenter, Json, application, ask, free_port, upstream
from gateways import listener
from observing import cluster

REFUSED = {0, 403, 502, 503}
"""The statuses that count as a refusal: 0 for a closed connection, or a proxy's error response."""


def status(dc: Datacenter) -> str:
    command = [str(dc.programs.praetor), "connect", "status", f"-http-addr=127.0.0.1:{dc.http}"]
    return subprocess.run(command, env={}, capture_output=True, text=True, check=False).stdout


def is_reported(dc: Datacenter, setting: str) -> None:
    dc.until(f"connect status names {setting}", lambda: status(dc), lambda text: setting in text)


def is_closed(dc: Datacenter, setting: str, port: int, **how: Json) -> None:
    is_reported(dc, setting)
    dc.until(f"{setting} closes the traffic", lambda: ask(port, **how).status, lambda seen: seen in REFUSED)
    assert {ask(port, **how).status for _ in range(3)} <= REFUSED, setting


def extension(name: str, **arguments: Json) -> Json:
    return {"EnvoyExtensions": [{"Name": f"builtin/{name}", "Arguments": arguments}]}


def lua(direction: str) -> Json:
    return extension("lua", ProxyType="connect-proxy", Listener=direction, Script="function envoy_on_request(r) end")


def override(direction: str, **more: Json) -> Json:
    chosen = {"ResourceType": "listener", "TrafficDirection": direction, **more}
    return extension("property-override", ProxyType="connect-proxy", Patches=[{"ResourceFilter": chosen, "Op": "add", "Path": "/stat_prefix", "Value": "a"}])


def custom_listener(port: int) -> str:
    proxy = {"@type": "type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy", "stat_prefix": "a", "cluster": "local_app"}
    chain = {"filters": [{"name": "envoy.filters.network.tcp_proxy", "typed_config": proxy}]}
    return json.dumps({"name": "custom", "address": {"socket_address": {"address": "127.0.0.1", "port_value": port}}, "filter_chains": [chain]})


class Mesh:
    """The test mesh, in which `web` calls `api` and `db`, and `api` calls `db`."""

    def __init__(self, dc: Datacenter) -> None:
        self.dc = dc
        self.web_to_api, self.web_to_db, self.api_to_db = free_port(), free_port(), free_port()
        self.helper = application("helper")
        dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
        dc.service("db")
        dc.service("api", upstream("db", self.api_to_db))
        dc.service("web", upstream("api", self.web_to_api), upstream("db", self.web_to_db))
        self.works()

    def works(self) -> None:
        for port, name in ((self.web_to_api, "api"), (self.web_to_db, "db"), (self.api_to_db, "db")):
            self.dc.reaches(port, name)

    def closes_api(self, setting: str, service: str, defaults: Json, *, every_upstream: bool = False) -> None:
        """Checks that these service defaults block calls from `web` to `api`, and no other calls."""
        self.dc.entry("service-defaults", service, Protocol="http", **defaults)
        is_closed(self.dc, setting, self.web_to_api)
        self.dc.reaches(self.api_to_db, "db")
        if not every_upstream:
            self.dc.reaches(self.web_to_db, "db")
        self.dc.entry("service-defaults", service, Protocol="http")
        self.works()


def inbound(mesh: Mesh) -> None:
    """Unsupported inbound settings fail closed, even for extensions that are not `Required`."""
    dc = mesh.dc
    authz = {"HttpService": {"Target": {"URI": f"127.0.0.1:{mesh.helper}"}}, "MetadataContextNamespaces": ["envoy.filters.http.jwt_authn"]}
    plugin = {"VmConfig": {"Code": {"Local": {"Filename": str(dc.dir / "plugin.wasm")}}}}
    mesh.closes_api("builtin/ext-authz", "api", extension("ext-authz", Config=authz))
    mesh.closes_api("builtin/lua", "api", lua("inbound"))
    mesh.closes_api("builtin/wasm", "api", extension("wasm", Protocol="http", ListenerType="inbound", PluginConfig=plugin))
    mesh.closes_api("builtin/property-override", "api", override("inbound"))

    sidecar = dc.get("/v1/agent/service/api-sidecar-proxy")
    registration = {key: sidecar[key] for key in ("Kind", "ID", "Address", "Port")} | {"Name": sidecar["Service"]}
    hatches = {"envoy_public_listener_json": custom_listener(sidecar["Port"]), "envoy_local_cluster_json": cluster("local_app", mesh.helper)}
    for key, value in hatches.items():
        dc.put("/v1/agent/service/register", registration | {"Proxy": sidecar["Proxy"] | {"Config": {key: value}}})
        is_closed(dc, key, mesh.web_to_api)
        dc.reaches(mesh.api_to_db, "db")
        dc.put("/v1/agent/service/register", registration | {"Proxy": sidecar["Proxy"]})
        mesh.works()


def outbound(mesh: Mesh) -> None:
    mesh.closes_api("builtin/lua", "web", lua("outbound"), every_upstream=True)
    mesh.closes_api("builtin/property-override", "web", override("outbound", Services=[{"Name": "api"}]))
    mesh.closes_api("builtin/aws/lambda", "api", extension("aws/lambda", ARN="arn:aws:lambda:us-east-1:111111111111:function:api"))
    for key, field, value in (
        ("envoy_listener_json", "EnvoyListenerJSON", custom_listener(mesh.web_to_api)),
        ("envoy_cluster_json", "EnvoyClusterJSON", cluster("custom", mesh.helper)),
    ):
        mesh.closes_api(key, "web", {"UpstreamConfig": {"Overrides": [{"Name": "api", field: value}]}})


def gateway_listeners(dc: Datacenter) -> None:
    affected, other = free_port(), free_port()
    service = {"Name": "db", "Hosts": ["x"]}

    def configure(**tls: Json) -> None:
        listeners = [listener(affected, "http", service, TLS={"Enabled": True, **tls}), listener(other, "http", service)]
        dc.entry("ingress-gateway", "in", Listeners=listeners)

    configure()
    dc.gateway("ingress", "in")
    settings: dict[str, Json] = {
        "SDS": {"Enabled": False, "SDS": {"ClusterName": "sds", "CertResource": "certificate"}},
        "TLS versions": {"TLSMinVersion": "TLSv1_0", "TLSMaxVersion": "TLSv1_1"},
        "cipher suites": {"TLSMinVersion": "TLSv1_2", "TLSMaxVersion": "TLSv1_2", "CipherSuites": ["TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA"]},
    }
    for setting, tls in settings.items():
        dc.reaches(affected, "db", sni="x")
        configure(**tls)
        is_closed(dc, setting, affected, sni="x")
        assert ask(affected).status in REFUSED, "the listener does not fall back to plaintext"
        dc.reaches(other, "db")
        configure()


def ignored(mesh: Mesh) -> None:
    """Unsupported settings that do not restrict access are reported, but block no traffic."""
    dc = mesh.dc
    config = {
        "envoy_listener_tracing_json": '{"random_sampling": {"value": 100}}',
        "envoy_statsd_url": f"udp://127.0.0.1:{free_port()}",
        "envoy_extra_static_clusters_json": cluster("extra", mesh.helper),
    }
    dc.entry("proxy-defaults", "global", Config={"protocol": "http", **config})
    collector = {"GrpcService": {"Target": {"URI": f"127.0.0.1:{mesh.helper}"}}}
    dc.entry("service-defaults", "api", Protocol="http", **extension("otel-access-logging", Config=collector))
    for setting in (*config, "builtin/otel-access-logging"):
        is_reported(dc, setting)
    dc.until("the proxies are current", lambda: dc.get("/v1/agent/connect/proxies"), lambda rows: all(row["Current"] for row in rows))
    mesh.works()


# The network namespace has no route, so a bug cannot make a proxy call AWS.
@case(proxies="built-in", isolated=True)
def unsupported_settings_fail_closed(dc: Datacenter) -> None:
    mesh = Mesh(dc)
    inbound(mesh)
    outbound(mesh)
    gateway_listeners(dc)
    ignored(mesh)
