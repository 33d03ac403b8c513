"""Runs a Consul or Praetor datacenter with ACLs: one server and one client agent, each on its own loopback address."""

import contextlib
import http.client
import json
import os
import shutil
import subprocess
import time
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote

import dns.message
import dns.query
from steps import AGENTS, CLIENT, MANAGEMENT_TOKEN, SERVER, Json, fixed_id

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

TIMEOUT = int(os.environ.get("PRAETOR_TEST_TIMEOUT", "120"))
GO_PANIC_STATUS = 2


def wait_for(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not holds():
        if time.monotonic() > deadline:
            message = f"timed out: {what}"
            raise TimeoutError(message)
        time.sleep(0.02)


class Response(NamedTuple):
    status: int
    text: str
    headers: http.client.HTTPMessage

    @property
    def change_index(self) -> int:
        return int(self.headers.get("X-Consul-Index", 0))


class Connection:
    """An HTTP connection to an agent."""

    def __init__(self, node: str, address: str) -> None:
        self.node, self.address = node, address
        self.http = http.client.HTTPConnection(address, 8500, timeout=TIMEOUT)

    def start(self, method: str, path: str, body: bytes | None = None, token: str = "") -> None:
        self.http.request(method, quote(path, safe="/?&=:*%+"), body, {"X-Consul-Token": token or MANAGEMENT_TOKEN})

    def finish(self) -> Response:
        response = self.http.getresponse()
        # Decode non-JSON bodies as Latin-1, which preserves the bytes of a snapshot.
        encoding = "utf-8" if "json" in response.headers.get("Content-Type", "") else "latin-1"
        return Response(response.status, response.read().decode(encoding), response.headers)

    def send(self, method: str, path: str, body: bytes | None = None, token: str = "") -> Response:
        self.start(method, path, body, token)
        return self.finish()

    def require(self, method: str, path: str, body: bytes | None = None) -> str:
        """Sends a request and returns the response body. Raises unless the status is 200."""
        response = self.send(method, path, body)
        if response.status != http.client.OK:
            message = f"{method} {path}: {response.status} {response.text}"
            raise RuntimeError(message)
        return response.text

    def get(self, path: str) -> Json:
        return json.loads(self.require("GET", path))

    def lookup(self, name: str, record: str) -> dns.message.Message:
        """Sends a DNS query over TCP, because a UDP response has only a random subset of the records."""
        return dns.query.tcp(dns.message.make_query(name, record), self.address, port=8600, timeout=TIMEOUT)

    def use_for_dns(self, token: str) -> None:
        self.require("PUT", "/v1/agent/token/dns", json.dumps({"Token": token or MANAGEMENT_TOKEN}).encode())


def configuration(name: str, address: str, server: str) -> Json:
    # Disable the ACL caches, so that a change takes effect on the client agent immediately.
    caches = dict.fromkeys(("token_ttl", "role_ttl", "policy_ttl"), "1ns")
    tokens = {"agent": MANAGEMENT_TOKEN} | ({"initial_management": MANAGEMENT_TOKEN} if name == SERVER else {})
    return {
        "node_name": name,
        "node_id": fixed_id(0x100 + (name == CLIENT)),
        "bind_addr": address,
        "client_addr": address,
        "log_level": "warn",
        "disable_update_check": True,
        "disable_coordinates": True,
        # Disabled because Consul's cache of central service defaults would survive the reset between test episodes.
        "enable_central_service_config": False,
        "performance": {"raft_multiplier": 1},
        "connect": {"enabled": True},
        "acl": {"enabled": True, "default_policy": "deny", "tokens": tokens} | caches,
    } | ({"server": True, "bootstrap": True} if name == SERVER else {"retry_join": [server], "retry_interval": "200ms"})


class Datacenter:
    """A server and a client agent whose IP addresses have the prefix `network`."""

    def __init__(self, binary: Path, directory: Path, network: str) -> None:
        self.binary, self.directory, self.network = binary, directory, network
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.agents = {name: Connection(name, f"{network}.{n}") for n, name in enumerate(AGENTS, 1)}
        self.empty = b""

    def start(self) -> None:
        """Stops any running agents, and starts new agents with empty state."""
        self.stop()
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir()
        self.empty = b""
        for name, agent in self.agents.items():
            file = self.directory / f"{name}.json"
            file.write_text(json.dumps(configuration(name, agent.address, self.agents[SERVER].address)))
            with (self.directory / f"{name}.log").open("w") as log:
                arguments: list[str | Path] = [self.binary, "agent", "-config-file", file, "-data-dir", self.directory / name]
                self.processes[name] = subprocess.Popen(arguments, stdout=log, stderr=log)
        wait_for(f"{self.binary} is ready", self.is_ready)

    def stop(self) -> None:
        for name, process in self.processes.items():
            self.agents[name].http.close()
            process.kill()
            process.wait()

    def has_panicked(self) -> bool:
        return self.processes[SERVER].poll() == GO_PANIC_STATUS

    def is_ready(self) -> bool:
        """Whether there is a CA, and both agents have synced their nodes."""
        try:
            roots, nodes = (self.agents[CLIENT].send("GET", path).text for path in ("/v1/connect/ca/roots", "/v1/catalog/nodes"))
            return "RootCert" in roots and nodes.count("wan_ipv4") == len(self.agents)
        except OSError:
            self.agents[CLIENT].http.close()
            return False

    def empty_agents(self, query: str = "") -> None:
        for agent in self.agents.values():
            for kind in ("service", "check"):
                # List again after each deregistration, because removing a service also removes its sidecar.
                while left := agent.get(f"/v1/agent/{kind}s{query}"):
                    agent.require("PUT", f"/v1/agent/{kind}/deregister/{min(left)}{query}")

    def reset(self) -> None:
        """Restores the state that the datacenter had at the first call of this method."""
        self.empty_agents()
        server = self.agents[SERVER]
        self.empty = self.empty or server.require("GET", "/v1/snapshot").encode("latin-1")
        server.require("PUT", "/v1/snapshot", self.empty)
        wait_for("the datacenter is ready after a restore", self.is_ready)


@contextlib.contextmanager
def running(binary: Path, directory: Path, network: str) -> Iterator[Datacenter]:
    """Starts a datacenter. Its logs are printed if the block raises an error."""
    datacenter = Datacenter(binary, directory, network)
    try:
        datacenter.start()
        yield datacenter
    except Exception:
        for path in directory.glob("*.log"):
            print(f"== {binary}: {path.name}", *path.read_text().splitlines()[-20:], sep="\n")
        raise
    finally:
        datacenter.stop()
