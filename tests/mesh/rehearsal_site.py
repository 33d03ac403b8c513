"""The Consul datacenter that the rehearsal migrates: `web` calls `api` over HTTP, and `api` calls `db` over TCP."""

import itertools
import json
import uuid
from collections import defaultdict
from typing import TYPE_CHECKING

from datacenter import Json, application
from peer_cluster import GATEWAY_RULES, READ_ALL
from rehearsal_hosts import FUNCTIONS, Host, on_all

if TYPE_CHECKING:
    from deployment import Deployment

SERVICES = ("web", "api", "db")
PORT = {"api": 5001, "db": 5002}
"""The local port of each upstream."""
UPSTREAMS = {"web": ["api", "db"], "api": ["db"], "db": ["api"]}
"""Intentions deny `web` to `db` by default, and `db` to `api` explicitly."""
POLICIES = {
    "server": 'node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }',
    "dns": f'{READ_ALL} query_prefix "" {{ policy = "read" }}',
    "gateway": f'service "gateway" {{ policy = "write" }} {READ_ALL} {GATEWAY_RULES["mesh"]}',
    "settings": 'key_prefix "settings/" { policy = "read" }',
}
NOT_ADMIN = [{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}, {"Action": "allow", "HTTP": {"PathPrefix": "/"}}]
API_SOURCES = [
    {"Name": "web", "Permissions": NOT_ADMIN},
    {"Name": "db", "Action": "deny"},
    {"Name": "*", "Action": "allow"},
]


class Site:
    """The hosts and secrets of both clusters."""

    def __init__(self, d: Deployment) -> None:
        self.d = d
        self.numbers = itertools.count(1)
        self.secrets: dict[str, str] = defaultdict(lambda: str(uuid.uuid4()))
        self.key = d.run("consul keygen")
        self.env = {"CONSUL_HTTP_TOKEN": self.secrets["management"], "CONSUL_CACERT": f"{d.dir}/consul-agent-ca.pem"}
        self.env |= {side + name: value for side in ("SOURCE_", "DEST_") for name, value in self.env.items()}
        (d.dir / "functions.sh").write_text(FUNCTIONS)
        d.run("ip link add wan up type bridge")
        d.run("consul tls ca create")
        self.admin = self.host("admin")
        self.servers = [self.host("consul") for _ in range(3)]
        self.env["OLD"] = f"https://{self.servers[0].wan}:8501"
        self.clients = {name: self.host(name) for name in SERVICES}
        self.session = ""

    def host(self, role: str) -> Host:
        return Host(self.d, role, next(self.numbers), self.env)

    def configure(self, host: Host, token: str) -> None:
        host.configure(
            "consul",
            f"""
            datacenter = "dc1"
            node_name = "{host.name}"
            data_dir = "{host.root}/opt/consul"
            bind_addr = "{host.wan}"
            retry_join = {json.dumps([server.wan for server in self.servers])}
            retry_interval = "1s"
            encrypt = "{self.key}"
            disable_update_check = true
            ports {{ grpc = 8502 }}
            acl {{
              enabled = true
              default_policy = "deny"
              enable_token_persistence = true
              tokens {{ agent = "{token}" }}
            }}
            tls {{
              defaults {{ ca_file = "{self.env["CONSUL_CACERT"]}" verify_outgoing = true }}
              internal_rpc {{ verify_server_hostname = true }}
            }}
            """,
        )

    def configure_server(self, host: Host) -> None:
        self.configure(host, self.secrets["server"])
        ca = f"-ca {self.d.dir}/consul-agent-ca.pem -key {self.d.dir}/consul-agent-ca-key.pem"
        host.run(f"praetor tls cert create -server {ca} -additional-ipaddress {host.wan}")
        files = f"{host.root}/dc1-server-consul-0"
        host.configure(
            "server",
            f"""
            server = true
            bootstrap_expect = 3
            performance {{ raft_multiplier = 2 }}
            addresses {{ https = "{host.wan}" grpc_tls = "{host.wan}" }}
            ports {{ https = 8501 grpc_tls = 8503 }}
            connect {{ enabled = true }}
            auto_encrypt {{ allow_tls = true }}
            tls {{
              defaults {{ cert_file = "{files}.pem" key_file = "{files}-key.pem" }}
              internal_rpc {{ verify_incoming = true }}
            }}
            """,
        )

    def configure_client(self, host: Host) -> None:
        """Configures a client agent, and creates its token in Consul."""
        self.token(host.name, NodeIdentities=[{"NodeName": host.name, "Datacenter": "dc1"}])
        self.configure(host, self.secrets[host.name])
        host.configure("client", "auto_encrypt { tls = true }\n")

    def token(self, name: str, **grants: Json) -> None:
        self.servers[0].api("PUT", "acl/token", {"SecretID": self.secrets[name], "Description": name} | grants)

    def entry(self, kind: str, name: str, **fields: Json) -> None:
        self.servers[0].api("PUT", "config", {"Kind": kind, "Name": name} | fields)

    def start(self) -> None:
        first = self.servers[0]
        on_all(self.servers, self.configure_server)
        on_all(self.servers, lambda host: host.step("restart"))
        first.shows("status/leader", "8300")
        (first.root / "secret").write_text(self.secrets["management"])
        first.run("consul acl bootstrap secret", CONSUL_HTTP_TOKEN="")
        self.write_data()
        for name, host in self.clients.items():
            self.configure_client(host)
            self.define(host, name)
        on_all(self.clients.values(), lambda host: host.step("restart"))
        on_all(self.clients.values(), lambda host: self.run_service(host, "consul"))
        holder = self.clients["db"]
        self.session = holder.api("PUT", "session/create", {"Name": "primary", "TTL": "10m"})["ID"]
        assert holder.api("PUT", f"kv/locks/primary?acquire={self.session}", b"db")

    def write_data(self) -> None:
        api = self.servers[0].api
        for name, rules in POLICIES.items():
            api("PUT", "acl/policy", {"Name": name, "Rules": rules})
            self.token(name, Policies=[{"Name": name}])
        api("PUT", "acl/role", {"Name": "application", "Policies": [{"Name": "settings"}]})
        for name in SERVICES:
            self.token(name, ServiceIdentities=[{"ServiceName": name}], Roles=[{"Name": "application"}])
        for key, value in [("text?flags=42", "größe".encode()), ("binary", bytes(range(256))), ("empty", b"")]:
            api("PUT", f"kv/settings/{key}", value)
        # Disable stats tags: matching statistics against their regular expressions takes most of Envoy's startup time.
        self.entry("proxy-defaults", "global", Config={"envoy_stats_config_json": '{"use_all_default_tags": false}'})
        self.entry("service-defaults", "api", Protocol="http")
        self.entry("service-intentions", "api", Sources=API_SOURCES)
        self.entry("service-intentions", "db", Sources=[{"Name": "api", "Action": "allow"}])
        api("POST", "query", {"Name": "api", "Service": {"Service": "api", "Failover": {"Targets": [{"Peer": "other"}]}}})
        external = {"Node": "mail", "Address": "198.51.100.1", "Service": {"Service": "mail", "Port": 25}}
        api("PUT", "catalog/register", external | {"Check": {"Name": "smtp", "Status": "passing", "ServiceID": "mail"}})

    def define(self, host: Host, name: str) -> None:
        """Starts an application. `api` will register through the API, and the others are in configuration files."""
        with host.inside():
            port = application(host.name)
        upstreams = ", ".join(f'{{ destination_name = "{to}" local_bind_port = {PORT[to]} }}' for to in UPSTREAMS[name])
        definition = f"""
            service {{
              name = "{name}"
              port = {port}
              token = "{self.secrets[name]}"
              check {{ tcp = "127.0.0.1:{port}" interval = "1s" }}
              connect {{
                sidecar_service {{
                  checks = [
                    {{ name = "listening" tcp = "127.0.0.1:21000" interval = "1s" }},
                    {{ name = "alias" alias_service = "{name}" }},
                  ]
                  proxy {{ upstreams = [{upstreams}] }}
                }}
              }}
            }}
            """
        (host.root / ("service.hcl" if name == "api" else "etc/consul.d/service.hcl")).write_text(definition)

    def run_service(self, host: Host, program: str) -> None:
        """Sets the DNS token through the API, and runs the host's service until it is healthy."""
        name = host.role
        host.shows("catalog/nodes", f'"{host.name}"')
        host.api("PUT", "agent/token/dns", {"Token": self.secrets["dns"]})
        if name == "api":
            host.run(f"{program} services register service.hcl", CONSUL_HTTP_TOKEN=self.secrets[name])
        host.envoy(program, f"-sidecar-for {name}", self.secrets[name])
        host.shows(f"health/connect/{name}?passing", f'"{host.name}"')

    def run_gateway(self, host: Host, program: str) -> None:
        # Register the gateway through the API, because the health check of `-register` runs only every 10 s.
        gateway = {"Kind": "mesh-gateway", "Name": "gateway", "Address": host.wan, "Port": 8443}
        host.api("PUT", "agent/service/register", gateway | {"Check": {"TCP": f"{host.wan}:8443", "Interval": "1s"}})
        host.envoy(program, f"-gateway mesh -proxy-id gateway -address {host.wan}:8443", self.secrets["gateway"])

    def start_praetor_servers(self) -> list[Host]:
        """Runs the migration guide's preparation steps on three new Praetor server hosts."""
        servers = [self.host("praetor") for _ in range(3)]
        self.env["NEW"] = f"https://{servers[0].wan}:8501"
        self.env["SERVERS"] = json.dumps([server.wan for server in servers])
        self.env["KEY"] = self.d.run("praetor keygen")
        on_all(servers, self.configure_server)
        on_all(servers, lambda host: host.step("configure"))
        on_all(servers, lambda host: host.step("start"))
        self.admin.step_when_possible("bootstrap")
        return servers
