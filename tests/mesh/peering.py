"""Traffic between peered clusters: `peering.py PRAETOR ENVOY ACCEPTOR DIALER`, as root.

ACCEPTOR and DIALER are paths of Praetor or Consul. `west` dials `east`; a server configures the proxies of `east`, and a client
agent those of `west`. A third cluster, `edge`, runs `connect proxy` and `connect gateway`. It dials `east` and accepts `west`.

`PRAETOR_PROXIES` chooses the proxies of `east` and `west` as `run.py --proxies` does; without it, they are `mixed`. Consul always gets Envoy.
"""

import json
import os
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import grpc
from datacenter import Json, upstream
from deployment import Deployment, isolated
from peer_cluster import NEW_KEY, Cluster, served_by, until

if TYPE_CHECKING:
    from collections.abc import Callable
    from ssl import SSLContext

# Upstream ports of `web`, and listeners of the gateways.
DB, API, ALIAS, SHOP, REDIRECT, SPLIT, LOCAL_DB, EDGE_DB, NAMESPACED, PARTITIONED, INGRESS, API_GATEWAY = range(5000, 5012)
# Disable stats tags: matching statistics against their regular expressions takes most of Envoy's startup time.
NO_STATS_TAGS = {"envoy_stats_config_json": '{"use_all_default_tags": false}'}
XFCC = "x-forwarded-client-cert"
LUA = """function envoy_on_request(handle)
  local source = handle:streamInfo():dynamicMetadata():get("consul") or {}
  handle:headers():add("x-source", (source["datacenter"] or "") .. "/" .. (source["service"] or ""))
end"""


def source(name: str, peer: Cluster | None = None, **more: Json) -> Json:
    return {"Name": name} | ({"Peer": peer.name} if peer else {}) | more


def export(name: str, *peers: Cluster, **more: Json) -> Json:
    return {"Name": name, "Consumers": [{"Peer": peer.name} for peer in peers]} | more


class Peers:
    """The three peered clusters, and the test cases in execution order."""

    def __init__(self, d: Deployment, proxies: str) -> None:
        self.d = d
        d.run("ip link add wan up type bridge")
        self.east = Cluster(d, "east", "acceptor", "192.0.2.1", proxies)
        # In a mixed run, one cluster's mesh gateway is Envoy and the other's is the built-in proxy.
        opposite = {"mixed": "mixed-reverse", "mixed-reverse": "mixed"}.get(proxies, proxies)
        self.west = Cluster(d, "west", "dialer", "192.0.2.2", opposite)
        self.edge = Cluster(d, "edge", "praetor", "192.0.2.3", proxies)
        self.east.always_envoy.add("admin")  # It runs a Lua script.
        self.directions = [(self.west, self.east), (self.east, self.west)]
        self.east_exports: list[Json] = []
        self.grpc_servers: list[grpc.Server] = []
        self.outcomes: Counter[str] = Counter()
        self.stop_traffic = threading.Event()
        self.traffic = threading.Thread(target=self.send_traffic, daemon=True)
        self.old_leaves: dict[tuple[Cluster, str], set[str]] = {}

    def set_up(self) -> None:
        east, west, edge = self.east, self.west, self.edge
        for cluster in (east, west, edge):
            cluster.wait_for_agent("server")
            cluster.entry("mesh", "mesh", Peering={"PeerThroughMeshGateways": True})
            cluster.entry("proxy-defaults", "global", MeshGateway={"Mode": "local"}, Config=NO_STATS_TAGS)
            for name in ("api", "admin", "shop", "redirect", "split", "remote-shop"):
                cluster.entry("service-defaults", name, Protocol="http")
            # With the protocol "grpc", Consul's sidecars deny callers from a peer even if an intention names that peer.
            cluster.entry("service-defaults", "greeter", Protocol="grpc" if cluster.is_praetor else "http2")
        west.client_agent()
        for cluster in (east, west, edge):
            cluster.gateway("mesh", "gateway", 8443, builtin=cluster is edge)
        for cluster in (east, west, edge):
            cluster.wait_for_proxy("gateway")
            cluster.shows("health/service/mesh?passing", cluster.wan)
        west.peer_with(east)

        for here, there in self.directions:
            self.start_services(here, there)
        east.service("admin")
        east.service("vault")
        if not (east.is_praetor and west.is_praetor):
            # Register a dummy `alias` instance: Consul's gateways, on either side, route only exports that have an instance.
            east.api("PUT", "agent/service/register", {"Name": "alias", "Port": 1, "Connect": {"Native": True}})
        east.entry("service-resolver", "alias", Redirect={"Service": "vault"})
        route = {"Match": {"HTTP": {"PathPrefix": "/admin/"}}, "Destination": {"Service": "admin", "PrefixRewrite": "/"}}
        east.entry("service-router", "api", Routes=[route])
        east.allow("admin", source("web", west))
        east.allow("vault", source("web", west), source("web", edge))
        east.allow("shop", source("*", west), source("web", edge))
        west.allow("shop", source("*"))
        self.east_exports = [export("db", west, edge), export("api", west, edge)]
        self.east_exports += [export(name, west) for name in ("greeter", "shop", "alias")]
        east.entry("exported-services", "default", Services=self.east_exports)
        west.entry("exported-services", "default", Services=[export(name, east) for name in ("db", "api", "greeter")])

        west.entry("service-resolver", "shop", Failover={"*": {"Targets": [{"Peer": "east"}]}})
        west.entry("service-resolver", "redirect", Redirect={"Service": "api", "Peer": "east"})
        west.entry("service-resolver", "remote-shop", Redirect={"Service": "shop", "Peer": "east"})
        west.entry("service-splitter", "split", Splits=[{"Weight": 50, "Service": name} for name in ("shop", "remote-shop")])
        services = [{"Name": name} for name in ("shop", "redirect", "split")]
        west.entry("ingress-gateway", "ingress", Listeners=[{"Port": INGRESS, "Protocol": "http", "Services": services}])
        west.entry("api-gateway", "public", Listeners=[{"Name": "http", "Port": API_GATEWAY, "Protocol": "http"}])
        parents = [{"Kind": "api-gateway", "Name": "public"}]
        west.entry("http-route", "shop", Parents=parents, Rules=[{"Services": [{"Name": "remote-shop"}]}])
        west.gateway("ingress", "ingress")
        west.gateway("api", "public")

        edge.service("web", upstream("db", DB, DestinationPeer="east"), builtin=edge.is_praetor)
        edge.service("db", builtin=edge.is_praetor)
        edge.allow("db", source("web"), source("web", west))
        edge.entry("exported-services", "default", Services=[export("db", east, west), export("api", west)])
        for cluster in (east, west):
            for proxy in cluster.admins:
                cluster.wait_for_proxy(proxy)

    def start_services(self, here: Cluster, there: Cluster) -> None:
        """Starts the services common to `east` and `west`. gRPC uses Unix sockets, since its threads are not tied to a namespace."""
        upstreams = [upstream(name, port, DestinationPeer=there.name) for name, port in [("db", DB), ("api", API)]]
        upstreams += [upstream("db", LOCAL_DB), upstream("db", EDGE_DB, DestinationPeer="edge")]
        socket = {"LocalBindSocketPath": f"{self.d.dir}/{here.name}-web.sock", "MeshGateway": {"Mode": "remote"}}
        upstreams += [{"DestinationName": "greeter", "DestinationPeer": there.name} | socket]
        if here is self.west:
            upstreams += [upstream("shop", SHOP), upstream("redirect", REDIRECT), upstream("split", SPLIT)]
            upstreams += [upstream("alias", ALIAS, DestinationPeer="east")]
        here.service("web", *upstreams)
        for name in ("db", "api", "shop"):
            here.service(name)

        path = f"{self.d.dir}/{here.name}-greeter.sock"
        greet = grpc.unary_unary_rpc_method_handler(lambda request, _: request + here.name.encode())
        server = grpc.server(ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("Greeter", {"Greet": greet})])
        server.add_insecure_port(f"unix:{path}")
        server.start()
        self.grpc_servers.append(server)
        here.service("greeter", proxy={"LocalServiceSocketPath": path})

        here.allow("db", source("web"), source("web", there), source("web", self.edge))
        here.allow("api", source("web", there), source("ingress", there), source("probe", self.edge), source("local"))
        here.allow("greeter", source("web", there))

    def control_plane_uses_both_gateways(self) -> None:
        for here, there in self.directions:
            here.shows(f"peering/{there.name}", "ACTIVE")
            assert here.count("gateway", r"^cluster\.server\.east\.peering\..*upstream_cx_total$"), here.name
        assert self.west.get("peering/east")["PeerServerAddresses"] == [f"{self.east.wan}:8443"]

    def tcp_in_both_directions(self) -> None:
        for here, there in self.directions:
            here.reaches(DB, f"{there.name}/db")
            assert here.count("gateway", rf"^cluster\.db\..*external\.{there.trust_domain}\.upstream_cx_total$"), here.name
            assert there.count("gateway", r"^cluster\.exported~db\..*upstream_cx_total$"), there.name

    def http_in_both_directions(self) -> None:
        for here, there in self.directions:
            answer = here.reaches(API, f"{there.name}/api", headers={XFCC: "URI=spiffe://forged"})
            first = answer.text.partition(f"{XFCC}: ")[2].split(",")[0]
            assert f"URI={here.spiffe_id('web')}" in first, answer.text
            assert "forged" not in answer.text

    def grpc_in_both_directions(self) -> None:
        def greet(cluster: Cluster) -> str:
            options = [("grpc.default_authority", "greeter"), ("grpc.use_local_subchannel_pool", 1)]
            with grpc.insecure_channel(f"unix:{self.d.dir}/{cluster.name}-web.sock", options) as channel:
                try:
                    return str(channel.unary_unary("/Greeter/Greet")(b"hello from ", timeout=10).decode())
                except grpc.RpcError as error:
                    return str(error)

        until("west calls east", lambda: greet(self.west), lambda reply: reply == "hello from east")
        until("east calls west", lambda: greet(self.east), lambda reply: reply == "hello from west")

    def ca_rotation_begins(self) -> None:
        """Agents renew leaf certificates within 30 s, so the next cases run during the CA rotation."""
        self.traffic.start()
        for cluster in (self.east, self.west):
            self.old_leaves |= {(cluster, proxy): leaves(cluster, proxy) for proxy in ("web", "db", "api", "gateway")}
            config = cluster.get("connect/ca/configuration")["Config"] | {"PrivateKey": self.d.run(NEW_KEY)}
            cluster.api("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": config})
        for here, there in self.directions:
            self.has_both_roots(here, there)

    def has_both_roots(self, here: Cluster, there: Cluster) -> None:
        until(f"{here.name} has both roots", lambda: here.get(f"peering/{there.name}")["PeerCAPems"], lambda pems: len(pems) == 2)

    def send_traffic(self) -> None:
        while not self.stop_traffic.wait(0.2):
            for here, _ in self.directions:
                self.outcomes.update(served_by(here.ask(port)) for port in (DB, API))

    def exporter_routes_to_an_unexported_service(self) -> None:
        assert "GET /users\n" in self.west.reaches(API, "east/admin", "/admin/users").text

    def exporter_redirects_tcp(self) -> None:
        self.west.reaches(ALIAS, "east/vault")

    def lua_sees_the_peer_identity(self) -> None:
        arguments = {"ProxyType": "connect-proxy", "Listener": "inbound", "Script": LUA}
        self.east.entry("service-defaults", "admin", Protocol="http", EnvoyExtensions=[{"Name": "builtin/lua", "Arguments": arguments}])
        until("Lua adds a header", lambda: self.west.ask(API, "/admin/").text, lambda text: "x-source: west/web\n" in text)

    def resolver_redirects_to_a_peer(self) -> None:
        self.west.reaches(REDIRECT, "east/api")

    def splitter_includes_a_peer(self) -> None:
        for outcome in ("west/shop", "east/shop"):
            self.west.reaches(SPLIT, outcome)

    def ingress_gateway_redirects_and_splits(self) -> None:
        self.west.reaches(INGRESS, "east/api", host="redirect.ingress.consul")
        for outcome in ("west/shop", "east/shop"):
            self.west.reaches(INGRESS, outcome, host="split.ingress.consul")

    def api_gateway_reaches_a_peer(self) -> None:
        self.west.reaches(API_GATEWAY, "east/shop")

    def sidecar_and_ingress_fail_over_to_a_peer(self) -> None:
        def both_reach(outcome: str) -> None:
            for port in (SHOP, INGRESS):
                self.west.reaches(port, outcome, host="shop.ingress.consul")

        both_reach("west/shop")
        self.west.kill("shop")
        both_reach("east/shop")
        self.west.start("shop", *self.west.commands["shop"])
        both_reach("west/shop")

    def sameness_group_fails_over_and_names_sources(self) -> None:
        west = self.west
        west.entry("sameness-group", "everywhere", IncludeLocal=True, Members=[{"Peer": "east"}])
        # `redirect` has no instances of its own.
        west.entry("service-resolver", "redirect", Failover={"*": {"Service": "shop", "SamenessGroup": "everywhere"}})
        west.reaches(REDIRECT, "west/shop")
        west.api("PUT", "agent/service/maintenance/shop-sidecar-proxy?enable=true")
        west.reaches(REDIRECT, "east/shop")
        west.api("PUT", "agent/service/maintenance/shop-sidecar-proxy?enable=false")

        consumers = [{"SamenessGroup": "everywhere"}]
        west.entry("exported-services", "default", Services=[{"Name": name, "Consumers": consumers} for name in ("db", "api", "greeter")])
        client = self.east.issue(self.east.spiffe_id("member"))
        assert self.call(self.east, west, "db", client) == "0"
        west.allow("db", source("web"), source("web", self.east), source("member", SamenessGroup="everywhere"))
        until("a member is allowed", lambda: self.call(self.east, west, "db", client), lambda seen: seen == "west/db")

    def intentions_name_the_peer(self) -> None:
        east, west = self.east, self.west
        # An intention for a local service, or for another peer's service of the same name, does not match this caller.
        for service, port, path, denied in [("vault", ALIAS, "/", "0"), ("admin", API, "/admin/", "403")]:
            east.allow(service, source("web"), source("web", self.edge))
            west.reaches(port, denied, path)
        east.allow("vault", source("*", west), source("web", self.edge))
        west.reaches(ALIAS, "east/vault")
        east.allow("admin", source("web", west, Permissions=[{"Action": "allow", "HTTP": {"PathExact": "/open"}}]))
        west.reaches(API, "east/admin", "/admin/open")
        assert west.ask(API, "/admin/closed").status == 403

    def builtin_gateway_carries_the_control_plane(self) -> None:
        self.edge.peer_with(self.east)
        self.west.peer_with(self.edge)
        for peer in ("east", "west"):
            self.edge.shows(f"peering/{peer}", "ACTIVE")
        metrics = self.edge.ask(self.edge.admins["gateway"], "/metrics").text.splitlines()
        for route in ("peer_server", "local_server"):
            assert any(f'route="{route}"' in line and not line.endswith(" 0") for line in metrics), route

    def builtin_proxy_and_gateway_carry_tcp(self) -> None:
        self.edge.reaches(DB, "east/db")
        self.west.reaches(EDGE_DB, "edge/db")

    def builtin_proxy_checks_peer_and_trust_domain(self) -> None:
        east, west, edge = self.east, self.west, self.edge
        edge.allow("db", source("web"), source("web", west), source("probe", east))
        client = east.issue(east.spiffe_id("probe"))
        until("east is trusted", lambda: self.call(east, edge, "db", client), lambda seen: seen == "edge/db")
        for uri in (east.spiffe_id("web"), edge.spiffe_id("web"), west.spiffe_id("web")):
            assert self.call(east, edge, "db", east.issue(uri)) == "0", uri

    def builtin_gateway_exports_http(self) -> None:
        west, edge = self.west, self.edge
        edge.service("api", builtin=edge.is_praetor)
        edge.allow("api", source("web", west))
        web, stranger = (west.issue(west.spiffe_id(name)) for name in ("web", "stranger"))
        until("the export is reachable", lambda: self.call(west, edge, "api", web), lambda seen: seen == "edge/api")
        assert self.call(west, edge, "api", stranger) == "403"

    def call(self, here: Cluster, there: Cluster, service: str, client: SSLContext, headers: dict[str, str] | None = None) -> str:
        """Calls a service that `there` exports, by connecting from `here` directly to the mesh gateway of `there`."""
        return here.call((there.wan, 8443), there.server_name(service, here), client, headers)

    def unexported_service_and_wrong_peer_are_refused(self) -> None:
        east, edge = self.east, self.edge
        client = edge.issue(edge.spiffe_id("web"))
        until("an export is reachable", lambda: self.call(edge, east, "db", client), lambda seen: seen == "east/db")
        # Only exports, not intentions, restrict these calls: `vault` is not exported, `alias` and `shop` only to `west`.
        names = [east.server_name(name, peer) for name in ("vault", "alias", "shop") for peer in (edge, self.west)]
        names += [f"{name}.default.east.internal.{east.trust_domain}" for name in ("vault", "shop")]
        for name in names:
            assert edge.call((east.wan, 8443), name, client) in ("0", "403"), name
        imported = {name for name in ("db", "api", "vault", "alias", "shop") if edge.imported(name, "east")}
        assert imported == {"db", "api"}, imported

    def peer_ca_vouches_only_for_its_trust_domain(self) -> None:
        east, edge = self.east, self.edge
        client = edge.issue(edge.spiffe_id("probe"))
        until("its own identity is accepted", lambda: self.call(edge, east, "api", client), lambda seen: seen == "east/api")
        gateway = f"spiffe://{east.trust_domain}/gateway/mesh/dc/east"
        for uri in (east.spiffe_id("web"), east.spiffe_id("local"), self.west.spiffe_id("web"), gateway):
            forged = edge.issue(uri)
            for service in ("db", "api"):
                assert self.call(edge, east, service, forged) == "0", (service, uri)
            assert edge.call((east.wan, 8443), f"api.default.east.internal.{east.trust_domain}", forged) == "0", uri

    def second_identity_in_a_certificate_is_ignored(self) -> None:
        """Consul's sidecars verify only a certificate's first URI SAN, but match intentions against any of its URI SANs."""
        east, edge = self.east, self.edge
        for uri in (east.spiffe_id("web"), self.west.spiffe_id("web"), f"spiffe://{east.trust_domain}/gateway/mesh/dc/east"):
            forged = edge.issue(f"{edge.spiffe_id('stranger')},URI:{uri}")
            for service in ("db", "api"):
                assert self.call(edge, east, service, forged) in ("0", "403"), (service, uri)

    def forged_xfcc_header_is_ignored(self) -> None:
        east, edge = self.east, self.edge
        forged = {XFCC: f"By=x;Hash=0;URI={self.west.spiffe_id('web')}"}
        stranger = edge.issue(edge.spiffe_id("stranger"))
        assert self.call(edge, east, "api", stranger, forged) == "403"
        # The gateway forwards connections with an `internal` SNI without inspecting the request.
        assert edge.call((east.wan, 8443), f"api.default.east.internal.{east.trust_domain}", stranger, forged) in ("0", "403")
        sidecar = ("127.0.0.1", east.public["api"])
        assert east.call(sidecar, "api", east.issue(east.spiffe_id("local"))) == "east/api"
        assert east.call(sidecar, "api", east.issue(east.spiffe_id("stranger")), forged) == "403"

    def namespace_and_partition_are_exported(self) -> None:
        east, west = self.east, self.west
        east.api("PUT", "namespace", {"Name": "sales"})
        east.entry("service-defaults", "cart", Namespace="sales", Protocol="http")
        east.service("cart", namespace="sales")
        east.allow("cart", source("buyer", west, Namespace="default"), Namespace="sales")
        east.entry("exported-services", "default", Services=[*self.east_exports, export("cart", west, Namespace="sales")])

        east.api("PUT", "partition", {"Name": "team"})
        east.client_agent("team")
        east.entry("mesh", "mesh", Partition="team", Peering={"PeerThroughMeshGateways": True})
        east.gateway("mesh", "team-gateway", 8444, partition="team")
        east.service("ledger", upstream("shop", SHOP, DestinationPeer="west"), partition="team")
        east.allow("ledger", source("buyer", west), Partition="team")
        east.entry("exported-services", "team", Partition="team", Services=[export("ledger", west)])
        west.peer_with(east, "team")

        exports = west.get("config/exported-services/default")["Services"]
        west.entry("exported-services", "default", Services=[*exports, {"Name": "shop", "Consumers": [{"Peer": "team"}]}])
        west.allow("shop", source("*"), {"Name": "ledger", "Peer": "team"})
        cart = upstream("cart", NAMESPACED, DestinationPeer="east", DestinationNamespace="sales")
        west.service("buyer", cart, upstream("ledger", PARTITIONED, DestinationPeer="team"))
        west.reaches(NAMESPACED, "east/cart")
        west.reaches(PARTITIONED, "east/ledger")
        east.reaches(SHOP, "west/shop")
        assert not west.imported("ledger", "east")

    def ca_rotation_loses_no_request(self) -> None:
        def unchanged() -> list[str]:
            return [f"{c.name}/{proxy}" for (c, proxy), old in self.old_leaves.items() if leaves(c, proxy) <= old]

        until("all proxies have new leaves", unchanged, lambda proxies: not proxies)
        sent = self.outcomes.total()
        until("more requests are sent", lambda: self.outcomes.total() >= sent + 8)
        self.stop_traffic.set()
        self.traffic.join()
        assert set(self.outcomes) == {"east/db", "east/api", "west/db", "west/api"}, self.outcomes

    def gateways_are_replaced(self) -> None:
        east, west = self.east, self.west
        for cluster in (east, west):
            cluster.gateway("mesh", "new-gateway", 8445)
        for cluster in (east, west):
            cluster.wait_for_proxy("new-gateway")
        west.shows("peering/east", f"{east.wan}:8445")
        for cluster in (east, west):
            cluster.api("PUT", "agent/service/deregister/gateway")
            cluster.kill("gateway")
        for here, there in self.directions:
            # This change can only replicate over a newly established peering stream.
            there.api("PUT", "agent/service/register", {"Name": "db", "ID": "db-after-replacement"})
            here.shows(f"catalog/service/db?peer={there.name}", "db-after-replacement")
            here.reaches(DB, f"{there.name}/db")
            here.reaches(API, f"{there.name}/api")

    def deletion_ends_traffic(self) -> None:
        east, west = self.east, self.west
        client = west.issue(west.spiffe_id("web"))

        def direct() -> set[str]:
            return {west.call((east.wan, 8445), east.server_name(name, west), client) for name in ("db", "api")}

        assert direct() == {"east/db", "east/api"}
        east.api("DELETE", "peering/west")
        until("the peering is gone", lambda: east.request("GET", "peering/west").status == 404)
        west.shows("peering/east", "TERMINATED")
        until("a deleted peer is refused", direct, lambda outcomes: outcomes <= {"0", "403"})
        for here, there in self.directions:
            self.has_no_imports(here, there)
        east.reaches(LOCAL_DB, "east/db")

    def has_no_imports(self, here: Cluster, there: Cluster) -> None:
        until(f"{here.name} has no imports", lambda: here.imported("db", there.name), lambda rows: not rows)
        until(f"{here.name} reaches nothing", lambda: [here.ask(port).status for port in (DB, API)], lambda seen: 200 not in seen)

    def cases(self) -> list[tuple[Callable[[], None], bool]]:
        """The test cases, each with whether the binaries under test support it."""
        return [
            (self.control_plane_uses_both_gateways, True),
            (self.tcp_in_both_directions, True),
            (self.http_in_both_directions, True),
            (self.ca_rotation_begins, True),
            (self.grpc_in_both_directions, True),
            (self.exporter_routes_to_an_unexported_service, True),
            (self.exporter_redirects_tcp, True),
            (self.lua_sees_the_peer_identity, True),
            (self.resolver_redirects_to_a_peer, True),
            (self.splitter_includes_a_peer, True),
            (self.ingress_gateway_redirects_and_splits, True),
            (self.api_gateway_reaches_a_peer, True),
            (self.sidecar_and_ingress_fail_over_to_a_peer, True),
            (self.sameness_group_fails_over_and_names_sources, self.west.is_praetor),
            (self.intentions_name_the_peer, True),
            (self.builtin_gateway_carries_the_control_plane, True),
            (self.builtin_proxy_and_gateway_carry_tcp, True),
            (self.builtin_proxy_checks_peer_and_trust_domain, True),
            (self.builtin_gateway_exports_http, True),
            (self.unexported_service_and_wrong_peer_are_refused, True),
            (self.peer_ca_vouches_only_for_its_trust_domain, True),
            (self.second_identity_in_a_certificate_is_ignored, self.east.is_praetor),
            (self.forged_xfcc_header_is_ignored, True),
            (self.namespace_and_partition_are_exported, self.east.is_praetor and self.west.is_praetor),
            (self.ca_rotation_loses_no_request, True),
            (self.gateways_are_replaced, True),
            (self.deletion_ends_traffic, True),
        ]


def leaves(cluster: Cluster, proxy: str) -> set[str]:
    """Serial numbers of a proxy's certificates."""
    contexts = json.loads(cluster.ask(cluster.admins[proxy], "/certs").text)["certificates"]
    return {certificate["serial_number"] for context in contexts for certificate in context["cert_chain"]}


def main() -> None:
    with isolated("praetor", "envoy", "acceptor", "dialer") as d:
        proxies = os.environ.get("PRAETOR_PROXIES", "mixed")
        print(f"PRAETOR_PROXIES={proxies}", flush=True)
        peers = Peers(d, proxies)
        peers.set_up()
        for case, supported in peers.cases():
            started = time.monotonic()
            if supported:
                case()
            print(f"{'ok' if supported else 'not in Consul'}: {case.__name__} ({time.monotonic() - started:.1f} s)", flush=True)


if __name__ == "__main__":
    main()
