"""Agents on loopback addresses, with ACLs, TLS and a namespace."""

import http.client
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

TOKEN = "11111111-1111-4111-8111-111111111111"
NAMESPACE = "bench"
PORTS = {"http": 22500, "https": 22501, "dns": -1, "grpc_tls": -1, "server": 22300, "serf_lan": 22301, "serf_wan": 22302}


def wait_until(what: str, condition: Callable[[], object]) -> float:
    """Polls until the condition holds, ignoring failed requests. Returns the elapsed seconds."""
    start = time.monotonic()
    last_error = None
    while time.monotonic() - start < 120:
        try:
            if condition():
                return time.monotonic() - start
        except OSError as error:
            last_error = error
        time.sleep(0.1)
    raise TimeoutError(f"timed out waiting for {what}") from last_error


@dataclass
class Agent:
    """A running agent."""

    address: str
    process: subprocess.Popen[bytes]

    def send(self, method: str, path: str, body: object = None) -> Callable[[], Any]:
        """Sends a request, and returns a function that waits for its response."""
        connection = http.client.HTTPConnection(self.address, PORTS["http"], timeout=60)
        headers = {"X-Consul-Token": TOKEN, "X-Consul-Namespace": NAMESPACE}
        connection.request(method, f"/v1/{path}", None if body is None else json.dumps(body).encode(), headers)

        def receive() -> Any:
            response = connection.getresponse()
            text = response.read().decode()
            connection.close()
            if response.status != 200:
                raise OSError(f"{method} {path}: {response.status} {text}")
            return json.loads(text)

        return receive

    def get(self, path: str) -> Any:
        return self.send("GET", path)()

    def put(self, path: str, body: object = None) -> Any:
        return self.send("PUT", path, body)()

    def cpu_seconds(self) -> float:
        # The clock ID that clock_getcpuclockid(3) returns on Linux.
        return time.clock_gettime((~self.process.pid << 3) | 2)

    def anonymous_mib(self) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("RssAnon:")[1].split()[0]) / 1024


@dataclass
class Cluster:
    """Starts agents and joins each to the first agent."""

    program: Path
    directory: Path
    cleanup: ExitStack
    agents: list[Agent] = field(default_factory=list)

    @property
    def ca_file(self) -> str:
        return str(self.directory / "consul-agent-ca.pem")

    def start(self, datacenter: str = "dc1", **settings: object) -> Agent:
        number = len(self.agents) + 1
        address = f"127.0.20.{number}"
        certificate = self.directory / f"{datacenter}-server-consul-0"
        tokens = {"initial_management": TOKEN, "agent": TOKEN, "replication": TOKEN}
        config = {
            "node_name": f"n{number}",
            "datacenter": datacenter,
            "primary_datacenter": "dc1",
            "data_dir": str(self.directory / f"n{number}"),
            "bind_addr": address,
            "client_addr": address,
            "ports": PORTS,
            "retry_join": [agent.address for agent in self.agents[:1]],
            "retry_interval": "1s",
            "limits": {"http_max_conns_per_client": 15000},
            "acl": {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": tokens},
            "tls": {
                "defaults": {"ca_file": self.ca_file, "cert_file": f"{certificate}.pem", "key_file": f"{certificate}-key.pem"},
                "internal_rpc": {"verify_incoming": True, "verify_outgoing": True, "verify_server_hostname": True},
            },
        }
        file = self.directory / f"n{number}.json"
        file.write_text(json.dumps(config | settings))
        process = subprocess.Popen([self.program, "agent", "-log-level=error", "-config-file", file], stdout=subprocess.DEVNULL)
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)
        self.agents.append(Agent(address, process))
        return self.agents[-1]

    def bootstrap(self, servers: int = 1, **settings: object) -> Agent:
        """Starts the primary datacenter, and returns its first server."""
        for _ in range(servers):
            self.start("dc1", server=True, bootstrap_expect=servers, **settings)
        wait_until("a leader", lambda: self.agents[0].put("namespace", {"Name": NAMESPACE}))
        return self.agents[0]


@contextmanager
def empty_cluster(program: Path) -> Iterator[Cluster]:
    """Creates certificates for two datacenters. On exit, kills the agents and deletes their data."""
    with TemporaryDirectory() as directory, ExitStack() as cleanup:
        for command in ("ca create", "cert create -server -dc=dc1", "cert create -server -dc=dc2"):
            subprocess.run([program, "tls", *command.split()], cwd=directory, check=True, capture_output=True)
        yield Cluster(program, Path(directory), cleanup)
