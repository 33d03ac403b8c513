"""A cluster in its own network namespace, with ACLs on. Other clusters can reach only its mesh gateways."""

import contextlib
import ctypes
import http.client
import json
import os
import socket
import ssl
import time
import uuid
from pathlib import Path
from typing import TYPE_CHECKING, Any

from datacenter import (
    ANY_TTL,
    PATIENCE,
    Answer,
    Json,
    application,
    ask,
    is_built_in,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from deployment import Deployment

CLONE_NEWNET = 0x40000000
GATEWAY_PORTS = (8443, 8444, 8445)
FIREWALL = f"""table inet wan {{ chain input {{ type filter hook input priority 0; policy drop;
  iif lo accept; ct state established accept; tcp dport {{ {", ".join(map(str, GATEWAY_PORTS))} }} accept; }}; }}"""
READ_ALL = 'service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }'
GATEWAY_RULES = {"mesh": 'mesh = "write" peering = "read" agent_prefix "" { policy = "read" }', "api": 'mesh = "read"', "ingress": ""}
NEW_KEY = "openssl ecparam -name prime256v1 -genkey -noout"


def until[Seen](what: str, look: Callable[[], Seen], holds: Callable[[Seen], object] = bool) -> Seen:
    """Polls until the condition holds, or fails with the last observation."""
    deadline = time.monotonic() + 2 * PATIENCE
    while not holds(seen := look()):
        assert time.monotonic() < deadline, f"timed out: {what}; last seen: {str(seen)[:1500]}"
        time.sleep(0.1)
    return seen


def served_by(answer: Answer) -> str:
    """The application that answered, or the status if none did."""
    return answer.text.split("\n")[0].removeprefix("i am ") if answer.status == 200 else str(answer.status)


def _enter(namespace: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(namespace, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")


class Network:
    """A network namespace with one address on the bridge `wan`."""

    def __init__(self, d: Deployment, name: str, wan: str) -> None:
        self.d, self.name, self.wan = d, name, wan
        d.run(f"touch {name}.net")
        d.run(f"unshare --net={name}.net ip link set lo up")
        self.namespace = os.open(d.dir / f"{name}.net", os.O_RDONLY)
        d.run(f"ip link add {name} master wan up type veth peer name eth0 netns {d.dir}/{name}.net")
        with self.inside():
            d.run(f"ip address add {wan}/24 dev eth0")
            d.run("ip link set eth0 up")

    @contextlib.contextmanager
    def inside(self) -> Iterator[None]:
        """Moves this thread into the cluster's network. Sockets and processes that it creates stay there."""
        with Path("/proc/thread-self/ns/net").open("rb") as before:
            _enter(self.namespace)
            try:
                yield
            finally:
                _enter(before.fileno())

    def ask(self, port: int, path: str = "/", **how: Any) -> Answer:
        with self.inside():
            return ask(port, path, **how)


class Cluster(Network):
    """A one-server cluster with its proxies and applications. Everything but the mesh gateways listens on loopback."""

    def __init__(self, d: Deployment, name: str, program: str, wan: str, proxies: str) -> None:
        super().__init__(d, name, wan)
        self.program = program
        self.proxies = proxies
        self.always_envoy: set[str] = set()
        self.is_praetor = not d.run(f"{program} version").startswith("Consul")
        self.token, cluster_id = str(uuid.uuid4()), str(uuid.uuid4())
        self.trust_domain = f"{cluster_id}.consul"
        self.ports = iter(range(20000, 21000))
        self.agents: dict[str, tuple[int, int]] = {}
        """HTTP and gRPC ports of the agent that serves each partition."""
        self.admins: dict[str, int] = {}
        self.commands: dict[str, tuple[str, dict[str, str]]] = {}
        self.public: dict[str, int] = {}
        """The public listener of each sidecar."""

        with self.inside():
            d.run(f"nft '{FIREWALL}'")

        # Supply our own CA key, so that tests can forge certificates as a compromised peer could.
        key = d.run(NEW_KEY)
        (d.dir / f"{name}-ca.key").write_text(key)
        connect = {"enabled": True, "ca_config": {"private_key": key, "cluster_id": cluster_id, "csr_max_per_second": 0}}
        self.agent("server", {"server": True, "bootstrap": True, "connect": connect, "performance": {"raft_multiplier": 1}})

    def start(self, name: str, command: str, env: dict[str, str] | None = None) -> None:
        self.commands[name] = (command, env or {})
        with self.inside():
            self.d.start(f"{self.name}-{name}", command, env)

    def kill(self, name: str) -> None:
        self.d.kill(f"{self.name}-{name}")

    def log(self, name: str) -> str:
        return (self.d.dir / f"{self.name}-{name}.log").read_text()

    # Agents

    def agent(self, node: str, config: Json, partition: str = "default") -> None:
        """Starts an agent, which serves the partition's proxies from now on."""
        ports = {"http": next(self.ports), "grpc": next(self.ports), "dns": -1, "serf_wan": -1}
        ports |= {"grpc_tls": 8503} if config.get("server") else {"serf_lan": next(self.ports)}
        tokens = {"agent": self.token} | ({"initial_management": self.token} if config.get("server") else {})
        common = {
            "datacenter": self.name,
            "node_name": node,
            "data_dir": f"{self.name}-{node}",
            "bind_addr": "127.0.0.1",
            "disable_update_check": True,
            "ports": ports,
            "acl": {"enabled": True, "default_policy": "deny", "tokens": tokens},
        }
        (self.d.dir / f"{self.name}-{node}.json").write_text(json.dumps(common | config))
        self.start(node, f"{self.program} agent -config-file {self.name}-{node}.json")
        self.agents[partition] = (ports["http"], ports["grpc"])

    def client_agent(self, partition: str = "default") -> None:
        config = {"retry_join": ["127.0.0.1:8301"]} | ({} if partition == "default" else {"partition": partition})
        self.agent(f"client-{partition}", config, partition)
        self.wait_for_agent(f"client-{partition}", partition)

    def wait_for_agent(self, node: str, partition: str = "default") -> None:
        for path, part in [("catalog/nodes", f'"{node}"'), ("connect/ca/roots", "BEGIN CERTIFICATE")]:
            self.shows(path, part, partition)

    def request(self, method: str, path: str, body: Json = None, partition: str = "default") -> Answer:
        if partition != "default":
            path += f"{'&' if '?' in path else '?'}partition={partition}"
        data = None if body is None else json.dumps(body).encode()
        headers = {"X-Consul-Token": self.token}
        return self.ask(self.agents[partition][0], f"/v1/{path}", method=method, body=data, headers=headers, timeout=PATIENCE)

    def api(self, method: str, path: str, body: Json = None, partition: str = "default") -> Json:
        """An API request that must succeed."""
        answer = self.request(method, path, body, partition)
        assert answer.status == 200, f"{self.name}: {method} {path}: {answer.status} {answer.text}"
        return json.loads(answer.text or "null")

    def get(self, path: str) -> Json:
        return self.api("GET", path)

    def imported(self, service: str, peer: str) -> list[Json]:
        """Imported instances of a service, and of its sidecar."""
        return [row for kind in ("service", "connect") for row in self.get(f"health/{kind}/{service}?peer={peer}")]

    def shows(self, path: str, part: str, partition: str = "default") -> None:
        """Waits until a response contains a text."""
        until(f"{self.name}: {path} has {part}", lambda: self.request("GET", path, None, partition).text, lambda t: part in t)

    def entry(self, kind: str, name: str, **fields: Json) -> None:
        body = {"Kind": kind} | ({} if kind == "mesh" else {"Name": name}) | fields
        self.api("PUT", "config", body, fields.get("Partition", "default"))

    def allow(self, destination: str, *sources: Json, **fields: Json) -> None:
        """Replaces the intentions of a service."""
        allowed = [source if "Permissions" in source else {"Action": "allow"} | source for source in sources]
        self.entry("service-intentions", destination, Sources=allowed, **fields)

    def peer_with(self, acceptor: Cluster, partition: str = "default") -> None:
        """Peers with a partition of another cluster. Each side names the peering after the remote cluster or partition."""
        name = acceptor.name if partition == "default" else partition
        request = {"PeerName": self.name} | ({} if partition == "default" else {"Partition": partition})
        token = acceptor.api("POST", "peering/token", request, partition)["PeeringToken"]
        self.api("POST", "peering/establish", {"PeerName": name, "PeeringToken": token})

    # Proxies

    def service(
        self, name: str, *upstreams: Json, partition: str = "default", namespace: str = "", proxy: Json = None, builtin: bool = False
    ) -> None:
        """Runs an application that answers `CLUSTER/NAME`, and its sidecar."""
        with self.inside():
            port = application(f"{self.name}/{name}")
        self.public[name] = public = next(self.ports)
        check = {"Name": "listening", "TCP": f"127.0.0.1:{public}", "Interval": "1s"}
        sidecar = {"Port": public, "Checks": [check], "Proxy": {"Upstreams": list(upstreams)} | (proxy or {})}
        body = {"Name": name, "Address": "127.0.0.1", "Port": port, "Connect": {"SidecarService": sidecar}}
        scope = f"?ns={namespace}" if namespace else ""
        self.api("PUT", f"agent/service/register{scope}", body, partition)
        token = self.api("PUT", f"acl/token{scope}", {"ServiceIdentities": [{"ServiceName": name}]}, partition)["SecretID"]
        flags = f"-proxy-id {name}-sidecar-proxy" + (f" -namespace {namespace}" if namespace else "")
        if builtin:
            self.start(name, f"praetor connect proxy {flags}", self.environment(token, partition))
        else:
            self.envoy(name, flags, token, partition)

    def gateway(self, kind: str, name: str, port: int = 0, *, partition: str = "default", builtin: bool = False) -> None:
        """Runs a gateway. Mesh gateways also listen on the WAN address, and are instances of the service `mesh`."""
        service = "mesh" if kind == "mesh" else name
        body: Json = {"Kind": f"{kind}-gateway", "ID": name, "Name": service, "Address": "127.0.0.1", "Check": ANY_TTL}
        body["Port"] = port or next(self.ports)
        if kind == "mesh":
            body["TaggedAddresses"] = {"lan": {"Address": "127.0.0.1", "Port": port}, "wan": {"Address": self.wan, "Port": port}}
            body["Proxy"] = {"Config": {"envoy_gateway_no_default_bind": True, "envoy_gateway_bind_tagged_addresses": True}}
        rules = f'service "{service}" {{ policy = "write" }} {READ_ALL} {GATEWAY_RULES[kind]}'
        if self.is_praetor:
            rules += ' namespace_prefix "" { service_prefix "" { policy = "read" } }'
        self.api("PUT", "acl/policy", {"Name": name, "Rules": rules}, partition)
        token = self.api("PUT", "acl/token", {"Policies": [{"Name": name}]}, partition)["SecretID"]
        self.api("PUT", "agent/service/register", body, partition)
        if builtin:
            self.admins[name] = admin = next(self.ports)
            self.start(name, f"praetor connect gateway -mesh -admin-bind 127.0.0.1:{admin}", self.environment(token, partition))
        else:
            # Without an address, an ingress gateway's readiness listener would share port 8443.
            self.envoy(name, f"-gateway {kind} -proxy-id {name} -address 127.0.0.1:{body['Port']}", token, partition)

    def environment(self, token: str, partition: str) -> dict[str, str]:
        http_port, grpc_port = self.agents[partition]
        env = {"CONSUL_HTTP_ADDR": f"127.0.0.1:{http_port}", "CONSUL_GRPC_ADDR": f"127.0.0.1:{grpc_port}"}
        return env | {"CONSUL_HTTP_TOKEN": token} | ({} if partition == "default" else {"CONSUL_PARTITION": partition})

    def envoy(self, name: str, flags: str, token: str, partition: str) -> None:
        """Runs `connect envoy`, with Envoy or the built-in proxy as `self.proxies` selects."""
        built_in = self.is_praetor and name not in self.always_envoy and is_built_in(self.proxies, len(self.admins))
        kind = "-built-in" if built_in else "-ignore-envoy-compatibility"
        self.admins[name] = admin = next(self.ports)
        command = f"{self.program} connect envoy {kind} -admin-bind 127.0.0.1:{admin} {flags}"
        options = "--concurrency 1 --log-level warning --drain-time-s 3 --drain-strategy immediate"
        # If given a drain time, Consul leaves Envoy's hot restart on, which allows only one Envoy per network namespace.
        options += "" if self.is_praetor else " --disable-hot-restart"
        self.start(name, f"{command} -- {options}", self.environment(token, partition))

    def wait_for_proxy(self, name: str) -> None:
        until(f"{self.name}/{name} is ready", lambda: self.ask(self.admins[name], "/ready"), lambda answer: answer.status == 200)

    def count(self, proxy: str, pattern: str) -> int:
        """The sum of a proxy's statistics whose names match `pattern`."""
        text = self.ask(self.admins[proxy], f"/stats?usedonly&filter={pattern}").text
        return sum(int(value) for line in text.splitlines() if (value := line.rpartition(": ")[2]).isdigit())

    # Traffic

    def reaches(self, port: int, outcome: str, path: str = "/", **how: Any) -> Answer:
        """Waits until a request has this outcome: an application's name, a status, or "0" for a closed connection."""
        what = f"{self.name}:{port}{path} gives {outcome}"
        return until(what, lambda: self.ask(port, path, **how), lambda answer: served_by(answer) == outcome)

    def spiffe_id(self, service: str) -> str:
        return f"spiffe://{self.trust_domain}/ns/default/dc/{self.name}/svc/{service}"

    def server_name(self, service: str, peer: Cluster) -> str:
        """The SNI of a service that is exported to a peer."""
        return f"{service}.default.default.{peer.name}.external.{self.trust_domain}"

    def issue(self, uri: str) -> ssl.SSLContext:
        """A TLS client with a certificate for any identity, signed by this cluster's first root."""
        roots = sorted(self.get("connect/ca/roots")["Roots"], key=lambda root: root["CreateIndex"])
        (self.d.dir / "root.pem").write_text(next(root["RootCert"] for root in roots if not root.get("IntermediateCerts")))
        key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout leaf.key"
        extensions = f"-addext subjectAltName=URI:{uri} -addext basicConstraints=CA:FALSE -addext keyUsage=digitalSignature"
        self.d.run(f"openssl req -x509 -CA root.pem -CAkey {self.name}-ca.key {key} -subj /CN=leaf {extensions} -out leaf.pem")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(self.d.dir / "leaf.pem", self.d.dir / "leaf.key")
        return context

    def call(self, address: tuple[str, int], sni: str, client: ssl.SSLContext, headers: dict[str, str] | None = None) -> str:
        """The outcome of a request over mTLS that bypasses the sidecars of this cluster."""
        connection = http.client.HTTPConnection(*address)
        with self.inside(), contextlib.closing(connection), socket.create_connection(address, PATIENCE) as tcp:
            try:
                connection.sock = client.wrap_socket(tcp, server_hostname=sni)
                connection.request("GET", "/", headers=headers or {})
                response = connection.getresponse()
                return served_by(Answer(response.status, response.read().decode()))
            except (ssl.SSLError, ConnectionError):
                return "0"
