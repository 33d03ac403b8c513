"""A datacenter with TLS, gossip encryption and ACLs, and the steps that an agent must pass in it on every platform."""

import json
import socket
import ssl
import struct
import tarfile
import urllib.request
from dataclasses import dataclass
from typing import TYPE_CHECKING

from datacenter import Json, application, ask, upstream
from deployment import TIMEOUT, Deployment, answers, wait_for

if TYPE_CHECKING:
    from pathlib import Path

BULK_BYTES = 4 << 20


def generate(deployment: Deployment, program: str, servers: list[Node], clients: list[Node]) -> None:
    """Writes the agents' files to dc1/."""
    roles = {"server": servers, "client": clients}
    flags = " ".join(f"-{role} {node.name}={node.address}" for role, nodes in roles.items() for node in nodes)
    deployment.run(f"{program} secure -grpc {flags} dc1")
    deployment.env |= {"CONSUL_CACERT": "dc1/ca.pem", "CONSUL_HTTP_TOKEN": (deployment.dir / "dc1/management.token").read_text().strip()}


@dataclass
class Node:
    """An agent, together with the CLI built for the same platform."""

    deployment: Deployment
    name: str
    address: str
    program: str

    @property
    def dir(self) -> Path:
        return self.deployment.dir / "dc1" / self.name

    @property
    def env(self) -> dict[str, str]:
        return {"CONSUL_HTTP_ADDR": f"https://{self.address}:8501", "CONSUL_GRPC_ADDR": f"https://{self.address}:8503"}

    def configure(self, **settings: Json) -> None:
        (self.dir / "test.json").write_text(json.dumps({"enable_script_checks": True, "check_update_interval": "0s"} | settings))

    def start(self) -> None:
        self.deployment.start(self.name, f"env -C {self.dir} {self.program} agent -config-dir=.")

    def run(self, command: str, *, fails: bool = False) -> str:
        return self.deployment.run(f"{self.program} {command}", self.env, fails=fails)

    def spawn(self, name: str, command: str) -> None:
        self.deployment.start(name, f"{self.program} {command}", self.env)

    def api(self, path: str, body: Json = None) -> Json:
        """Sends a GET to the agent's HTTPS API, or a PUT if there is a `body`."""
        request = urllib.request.Request(
            f"https://{self.address}:8501/v1/{path}",
            None if body is None else json.dumps(body).encode(),
            {"X-Consul-Token": self.deployment.env["CONSUL_HTTP_TOKEN"]},
            method="GET" if body is None else "PUT",
        )
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.deployment.dir / "dc1/ca.pem"))
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({}), tls).open(request, timeout=TIMEOUT) as response:
                return json.loads(response.read() or "null")
        except OSError as error:
            raise AssertionError(f"{self.name}: {path}: {error}") from error

    def sees(self, other: Node, status: str) -> None:
        wait_for(f"{self.name} sees {other.name} as {status}", lambda: f"{other.address}:" in self.run(f"members -status {status}"))

    def reports(self, check: str, status: str, output: str = "") -> None:
        """Waits until the catalog shows this node's `check` with `status` and an output that contains `output`."""

        def arrived() -> bool:
            rows = [(row["Status"], row["Output"]) for row in self.api(f"health/node/{self.name}") if row["CheckID"] == check]
            assert rows and rows[0][0] == status and output in rows[0][1], rows
            return True

        wait_for(f"the check {check} is {status}", arrived)

    def checks(self, name: str, status: str, output: str = "", **definition: Json) -> None:
        self.api("agent/check/register", {"Name": name, "Interval": "1s"} | definition)
        self.reports(name, status, output)
        self.api(f"agent/check/deregister/{name}", {})


def network_checks(node: Node) -> None:
    port = application("checked")
    node.checks("http", "passing", "i am checked", HTTP=f"http://localhost:{port}/")
    node.checks("tcp", "critical", "connection refused", TCP="127.0.0.1:1")
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 5000))
        server.settimeout(TIMEOUT)
        node.api("agent/check/register", {"Name": "udp", "Interval": "2s", "UDP": "127.0.0.1:5000"})
        # Windows fails a receive if the buffer is too small. Await two probes, so that the first one's result is known.
        for _ in range(2):
            server.sendto(bytes(1000), server.recvfrom(100)[1])
        assert node.api("agent/checks")["udp"]["Status"] == "passing"
    node.api("agent/check/deregister/udp", {})


def dns(node: Node) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        for port in (8301, 8600):
            client.sendto(bytes(9000), (node.address, port))
    for transport in ("+notcp", "+tcp"):
        assert node.deployment.run(f"dig +short {transport} @{node.address} -p 8600 {node.name}.node.consul") == node.address


def commands(node: Node) -> None:
    node.run("namespace create -name team")
    node.run("kv put -namespace team größe 'a \"b\" ü'")
    assert node.api("kv/gr%C3%B6%C3%9Fe?ns=team")[0]["Value"] == "YSAiYiIgw7w="
    assert "403" in node.run("kv get -token anonymous a", fails=True)
    for _ in range(2):
        node.run("snapshot save saved.snap")
    assert "KVS" in node.run("snapshot inspect saved.snap")
    node.run("snapshot agent -interval 0 -local-path backups")
    node.run("debug -duration 10s -interval 5s -capture host -capture metrics -output bundle")
    with tarfile.open(node.deployment.dir / "bundle.tar.gz") as bundle:
        assert "bundle/host.json" in bundle.getnames()
        assert not set("".join(bundle.getnames())) & set(":\\")
    assert node.api("agent/host")["Memory"]["total"] > 0
    for secret in (node.deployment.dir / "saved.snap", node.dir / "data/serf/local.keyring", next(node.deployment.dir.glob("backups/*"))):
        assert secret.stat().st_mode & 0o007 == 0, secret


def full_disk(node: Node) -> None:
    deployment, services = node.deployment, node.dir / "data/services"
    services.mkdir(mode=0o700, exist_ok=True)
    deployment.run(f"mount -t tmpfs -o size=64k,mode=700 tmpfs {services}")
    deployment.run(f"fallocate --length 64k {services}/filler")
    assert "500" in node.run("services register -name saved", fails=True)
    assert "saved" not in node.api("agent/services")
    (services / "filler").unlink()
    wait_for("a registration succeeds once there is space", lambda: node.run("services register -name saved"))
    node.run("services deregister -id saved")
    deployment.run(f"umount --lazy {services}")


def mesh(one: Node, other: Node) -> None:
    """Each node runs a service with a built-in sidecar, and calls the other node's service."""
    calls = [(one, other, 9001), (other, one, 9002)]
    for own, peer, port in calls:
        upstreams = [upstream(peer.name, port)]
        sidecar = {"Port": port + 100, "Proxy": {"Upstreams": upstreams, "Config": {"bind_address": "0.0.0.0"}}}
        own.api("agent/service/register", {"Name": own.name, "Port": application(own.name), "Connect": {"SidecarService": sidecar}})
        own.spawn(f"{own.name}-proxy", f"connect proxy -sidecar-for {own.name} -admin-bind {own.address}:19000")
    for protocol in ("tcp", "http"):
        one.api("config", {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": protocol}})
        for own, peer, port in calls:
            _call(own, peer, port, protocol)


def _call(own: Node, peer: Node, port: int, protocol: str) -> None:
    if protocol == "http":
        wait_for("a denial is a 403", lambda: ask(port).status == 403)
    own.run(f"intention create -allow {own.name} {peer.name}")
    wait_for(f"{own.name} calls {peer.name} over {protocol}", lambda: answers(port, peer.name))
    assert ask(port, method="POST", body=bytes(BULK_BYTES), timeout=TIMEOUT).status == 200
    with socket.create_connection(("127.0.0.1", port), TIMEOUT) as aborted:
        aborted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    with socket.create_connection(("127.0.0.1", port), TIMEOUT) as client, client.makefile("rb") as response:
        client.sendall(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        # `read` raises an error if the connection is reset instead of closed cleanly.
        assert f"i am {peer.name}".encode() in response.read()
    own.run(f"intention delete {own.name} {peer.name}")
    wait_for("the call is denied again", lambda: not answers(port, peer.name))
