"""The hosts of the whole rehearsal: two federated datacenters, each with a cluster of Consul and, later, one of Praetor."""

import itertools
import json
import os
import re
import signal
import uuid
from collections import defaultdict
from typing import TYPE_CHECKING, Any

import pair
from loops import on_all
from peer_cluster import READ_ALL, until
from rehearsal_hosts import FUNCTIONS, Host

if TYPE_CHECKING:
    from deployment import Deployment

POLICIES = {
    "server": 'node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }',
    "replication": 'acl = "write" operator = "write" service_prefix "" { policy = "read" intentions = "read" }',
    "reader": f'{READ_ALL} query_prefix "" {{ policy = "read" }} key_prefix "settings/" {{ policy = "read" }}',
    "writer": f'{READ_ALL} key_prefix "data/" {{ policy = "write" }} session_prefix "" {{ policy = "write" }}',
}


class Machine(Host):
    """A host whose agent is `program`: `consul` or `praetor`."""

    def __init__(self, dc: Datacenter, role: str, program: str = "consul") -> None:
        super().__init__(dc.fleet.d, role, next(dc.fleet.numbers), dc.env)
        self.dc, self.program = dc, program

    def bridge_step(self, name: str, **env: str) -> str:
        """Runs a block of the bridge's guide. Its service is left to `Bridge`."""
        return str(self.run(f"systemctl() {{ :; }}\n{pair.STEPS[name]}", **env))

    def start_agent(self) -> None:
        self.run(f"systemctl enable --now {self.program}")

    def kill_agent(self) -> None:
        os.kill(int((self.root / f"{self.program}.pid").read_text()), signal.SIGKILL)
        self.run(f"flock {self.program}.pid true")

    def swap(self) -> None:
        """Moves a client to the other cluster, and waits until both list it as a live member of that one."""
        if self.program == "consul":
            self.step("configure")
            self.step("swap")
            self.program = "praetor"
        else:
            self.step("swap-back")
            self.program = "consul"
        for program, servers in self.dc.servers.items():
            check = "serfHealth" if program == self.program else "mirroredSerfHealth"
            servers[0].shows(f"health/node/{self.name}?filter=Status==passing", f'"{check}"')

    def log(self, name: str) -> str:
        return str((self.d.dir / f"{self.name}-{name}.log").read_text(errors="replace"))


class Bridge:
    """A bridge on a server of Praetor, which uses that agent and one of Consul's."""

    def __init__(self, host: Machine, source: Machine) -> None:
        self.host = host
        (host.root / "bridge.token").write_text(host.dc.fleet.secrets["bridge"])
        host.bridge_step("start", OLD=https(source), NEW=https(host))
        self.start()

    def start(self) -> None:
        """Starts it as its systemd unit does."""
        unit = (pair.REPOSITORY / "packaging/praetor-bridge.service").read_text()
        (command,) = re.findall(r"^ExecStart=/usr/bin/(.*)", unit, re.MULTILINE)
        with (self.host.d.dir / f"{self.host.name}-bridge.log").open("a") as log:
            log.write("Starting\n")
        self.host.start("bridge", f"env -i PATH=\"$PATH\" bash -ec 'set -a; . etc/praetor.d/bridge.env; exec {command}'")

    def state(self) -> str:
        return str(re.findall(r"^(?:Starting|Current|Standing by|Not current|Not bridging).*", self.host.log("bridge"), re.MULTILINE)[-1])

    def exit_status(self) -> int | None:
        status: int | None = self.host.d.processes[f"{self.host.name}-bridge"].poll()
        return status


def https(server: Machine) -> str:
    return f"https://{server.wan}:8501"


def addresses(hosts: list[Machine]) -> str:
    return json.dumps([host.wan for host in hosts])


class Datacenter:
    def __init__(self, fleet: Fleet, name: str, servers: int) -> None:
        self.fleet, self.name, self.env = fleet, name, dict(fleet.env)
        self.admin = Machine(self, "admin")
        self.servers = {program: [Machine(self, program, program) for _ in range(servers)] for program in ("consul", "praetor")}
        self.clients: list[Machine] = []
        self.bridges: list[Bridge] = []
        old, new = self.servers.values()
        self.env |= {"OLD": https(old[0]), "NEW": https(new[0]), "SERVERS": addresses(new)}

    def configure(self, host: Machine, token: str) -> None:
        host.configure(
            "consul",
            f"""
            datacenter = "{self.name}"
            primary_datacenter = "dc1"
            node_name = "{host.name}"
            data_dir = "{host.root}/opt/consul"
            bind_addr = "{host.wan}"
            retry_join = {addresses(self.servers["consul"])}
            retry_interval = "1s"
            encrypt = "{self.fleet.consul_key}"
            disable_update_check = true
            ports {{ grpc = 8502 }}
            acl {{
              enabled = true
              default_policy = "deny"
              tokens {{ agent = "{token}" dns = "{self.fleet.secrets["reader"]}" }}
            }}
            tls {{
              defaults {{ ca_file = "{self.env["CONSUL_CACERT"]}" verify_outgoing = true }}
              internal_rpc {{ verify_server_hostname = true }}
            }}
            """,
        )

    def configure_server(self, host: Machine) -> None:
        fleet = self.fleet
        self.configure(host, fleet.secrets["server"])
        ca = f"-ca {fleet.d.dir}/consul-agent-ca.pem -key {fleet.d.dir}/consul-agent-ca-key.pem"
        host.run(f"praetor tls cert create -server -dc {self.name} {ca} -additional-ipaddress {host.wan}")
        files = f"{host.root}/{self.name}-server-consul-0"
        host.configure(
            "server",
            f"""
            server = true
            bootstrap_expect = {len(self.servers[host.program])}
            performance {{ raft_multiplier = 2 }}
            limits {{ http_max_conns_per_client = 400 }}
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
        if self is not fleet.primary:
            host.configure(
                "secondary",
                f"""
                retry_join_wan = {addresses(fleet.primary.servers[host.program])}
                retry_interval_wan = "1s"
                acl {{ enable_token_replication = true tokens {{ replication = "{fleet.secrets["replication"]}" }} }}
                """,
            )

    def client(self, role: str) -> Machine:
        """Configures a client agent, and creates its token."""
        host = Machine(self, role)
        self.configure(host, self.fleet.token(host.name, NodeIdentities=[{"NodeName": host.name, "Datacenter": self.name}]))
        host.configure("client", "auto_encrypt { tls = true }\n")
        self.clients.append(host)
        return host

    def start_consul(self) -> None:
        on_all(self.servers["consul"], self.configure_server)
        on_all(self.servers["consul"], Machine.start_agent)
        self.leader("consul")

    def leader(self, program: str) -> Machine:
        """Waits until a server says that it leads."""
        servers = self.servers[program]

        def leaders() -> list[Machine]:
            return [host for host in servers if f"{host.wan}:" in host.ask(8500, "/v1/status/leader").text]

        found: Machine = until(f"a leader of {program} in {self.name}", leaders, lambda hosts: len(hosts) == 1)[0]
        return found

    def wait_healthy(self, program: str) -> None:
        """Waits until all servers vote and have caught up."""
        servers = self.servers[program]

        def voters() -> int:
            answer = servers[0].request("GET", "operator/autopilot/health")
            return sum(one["Voter"] and one["Healthy"] for one in json.loads(answer.text)["Servers"]) if answer.status == 200 else 0

        until(f"healthy servers of {program} in {self.name}", voters, len(servers).__eq__)

    def start_praetor(self) -> None:
        """Follows the guide up to the restore."""
        fleet, servers = self.fleet, self.servers["praetor"]
        assert "needs this policy" in self.admin.bridge_step("check")
        if self is fleet.primary:
            self.admin.bridge_step("pair")
            fleet.secrets["bridge"] = (self.admin.root / "bridge.token").read_text().strip()
        else:
            self.admin.run('consul kv put -http-addr="$OLD" praetor-migrate/bridge/id "$(praetor keygen)"')
        on_all(servers, self.configure_praetor)
        on_all(servers, lambda host: host.step("start"))
        self.leader("praetor")
        if self is fleet.primary:
            self.admin.step_when_possible("bootstrap")
        else:
            (self.admin.root / "praetor.token").write_text(fleet.secrets["management"])
            servers[0].shows("catalog/nodes", servers[0].name)
        self.admin.bridge_step("restore")

    def configure_praetor(self, host: Machine) -> None:
        self.configure_server(host)
        host.step("configure")
        path = host.root / "etc/praetor.d/zz-migration.hcl"
        settings = f"""
            acl {{ tokens {{ migration_bridge = "{self.fleet.secrets["bridge"]}" }} }}
            migration {{
              consul_addresses = {json.dumps([https(server) for server in self.servers["consul"]])}
              ca_file = "{self.env["CONSUL_CACERT"]}"
            }}
            """
        path.write_text(re.sub("unknown_node_grace_period.*", settings, path.read_text()))

    def start_bridges(self) -> None:
        self.bridges = [Bridge(host, source) for host, source in zip(self.servers["praetor"][:2], self.servers["consul"], strict=False)]
        self.current_bridge()

    def current_bridge(self) -> Bridge:
        def states() -> dict[str, Bridge]:
            return {bridge.state(): bridge for bridge in self.bridges}

        found: Bridge = until(f"a current bridge in {self.name}", states, lambda seen: "Current" in seen)["Current"]
        return found

    def catalog(self, program: str) -> set[tuple[str, str, str]]:
        """A cluster's nodes and instances with their health, without the service `consul`."""
        api = self.servers[program][0].api
        rows = {(node["Node"], "", node["Address"]) for node in api("GET", "catalog/nodes")}
        for name in api("GET", "catalog/services").keys() - {"consul"}:
            for row in api("GET", f"health/service/{name}"):
                statuses = " ".join(sorted({check["Status"] for check in row["Checks"]}))
                rows.add((row["Node"]["Node"], row["Service"]["ID"], statuses))
        return rows

    def catalogs_agree(self) -> None:
        until(f"equal catalogs in {self.name}", lambda: self.catalog("consul") ^ self.catalog("praetor"), lambda rows: not rows)


class Fleet:
    def __init__(self, d: Deployment) -> None:
        self.d = d
        self.numbers = itertools.count(1)
        self.secrets: dict[str, str] = defaultdict(lambda: str(uuid.uuid4()))
        (d.dir / "functions.sh").write_text(FUNCTIONS)
        # A link named `consul` would make Praetor report as Consul.
        link = d.dir / "bin/consul"
        program = link.resolve()
        link.unlink()
        link.write_text(f'#!/bin/sh\nexec "{program}" "$@"\n')
        link.chmod(0o755)
        d.run("ip link add wan up type bridge")
        d.run("consul tls ca create")
        self.consul_key = d.run("consul keygen")
        self.env = {
            "CONSUL_HTTP_TOKEN": self.secrets["management"],
            "CONSUL_CACERT": f"{d.dir}/consul-agent-ca.pem",
            "KEY": d.run("praetor keygen"),
        }
        self.primary = Datacenter(self, "dc1", servers=3)
        self.secondary = Datacenter(self, "dc2", servers=1)
        self.datacenters = [self.primary, self.secondary]

    def api(self, method: str, path: str, body: object = None) -> Any:
        """A request to the primary's cluster of Consul."""
        return self.primary.servers["consul"][0].api(method, path, body)

    def token(self, name: str, **grants: object) -> str:
        self.api("PUT", "acl/token", {"SecretID": self.secrets[name], "Description": name} | grants)
        return self.secrets[name]

    def policy(self, name: str, rules: str) -> str:
        """Creates a policy, and returns a token that has it."""
        self.api("PUT", "acl/policy", {"Name": name, "Rules": rules})
        return self.token(name, Policies=[{"Name": name}])

    def start_consul(self) -> None:
        self.primary.start_consul()
        first = self.primary.servers["consul"][0]
        (first.root / "secret").write_text(self.secrets["management"])
        first.run("consul acl bootstrap secret", CONSUL_HTTP_TOKEN="")
        for name, rules in POLICIES.items():
            self.policy(name, rules)
        self.secondary.start_consul()

    def start_clients(self) -> None:
        # Tokens are replicated in order, so the others have arrived with this one.
        self.token("last token")
        for dc in self.datacenters:
            server = dc.servers["consul"][0]
            server.shows("acl/tokens", "last token")
            server.shows("connect/ca/roots", "BEGIN CERTIFICATE")
            on_all(dc.clients, Machine.start_agent)
        for dc in self.datacenters:
            for host in dc.clients:
                host.shows(f"health/node/{host.name}", "serfHealth")
