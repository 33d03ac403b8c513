"""Sidecars and gateways of both kinds that call the same scripted instances.

The instances are native to the mesh, because a sidecar of their own would turn each reset into a 503.
"""

import queue
import ssl
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import IO, TYPE_CHECKING

import api_gateway
import gateways
from datacenter import (
    PATIENCE,
    Answer,
    Datacenter,
    Json,
    ask,
    free_port,
    upstream,
)
from recorder import Recorder, Request, read_body
from scripted_tcp import reset

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Sequence

KINDS = ("envoy", "built-in")
INSTANCES = ("a", "b", "c")


@dataclass
class Caller:
    """A calling proxy, and the instances' scripted responses to it."""

    name: str
    port: int = field(default_factory=free_port)
    service: str = ""
    scripts: dict[str, list[str]] = field(default_factory=dict)
    """Each instance's queue of outcomes: a status, `reset`, `close`, `timeout` or `hold`. An empty queue means 200."""
    tries: list[Request] = field(default_factory=list)
    releases: queue.Queue[None] = field(default_factory=queue.Queue)
    """Each item put here releases one request that an instance is holding, with status 200."""

    def script(self, outcomes: Sequence[str], instances: Sequence[str] = INSTANCES) -> list[str]:
        """Scripts the outcomes of the next requests to `instances`. Returns the shared list of outcomes not yet used."""
        remaining = list(outcomes)
        self.scripts = dict.fromkeys(instances, remaining)
        self.tries = []
        return remaining

    def post(self, query: str = "", headers: dict[str, str] | None = None, body: bytes = b"") -> Answer:
        """Sends a POST. Unlike a GET, the built-in proxy never resends it without a retry policy."""
        headers = {"x-caller": self.name, **(headers or {})}
        return ask(self.port, f"/{self.service}?{query}", method="POST", headers=headers, body=body, timeout=2 * PATIENCE)


class Instance(Recorder):
    """An instance that follows each caller's script, and responds with its own name."""

    def __init__(self, name: str, callers: Sequence[Caller]) -> None:
        self.callers = {caller.name: caller for caller in callers}
        super().__init__(name)

    def answer(self, request: Request, stream: IO[bytes], connection: socket.socket) -> bool:
        read_body(stream, request)
        caller = self.callers[request.values("x-caller")[0]]
        outcome = (caller.scripts.get(self.name) or ["200"]).pop(0)
        caller.tries.append(request)
        if outcome == "hold":
            caller.releases.get()
            outcome = "200"
        if outcome == "reset":
            reset(connection)
        elif outcome == "timeout":
            stream.read()
        elif outcome != "close":
            connection.sendall(f"HTTP/1.1 {outcome} Scripted\r\nContent-Length: {len(self.name)}\r\n\r\n{self.name}".encode())
        return outcome.isdigit()


class Mesh:
    """Routes all callers to one service at a time."""

    def __init__(self, dc: Datacenter) -> None:
        self.dc = dc
        self.service = ""
        self.generation = 0
        self.callers = [Caller(f"{kind}-{role}") for kind in KINDS for role in ("sidecar", "ingress", "api")]
        self.instances = {name: Instance(name, self.callers) for name in INSTANCES}
        dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
        self.each("start", self.start)

    def each[Seen](self, what: str, action: Callable[[Caller], Seen]) -> dict[str, Seen]:
        """Runs `action` for all callers concurrently. The error names every caller for which it failed."""
        with ThreadPoolExecutor(len(self.callers)) as pool:
            runs = {caller.name: pool.submit(action, caller) for caller in self.callers}
        errors = {name: error for name, run in runs.items() if (error := run.exception())}
        if errors:
            lines = [f"{name}: {error}".splitlines()[0] for name, error in errors.items()]
            raise AssertionError("\n".join([what, *lines])) from next(iter(errors.values()))
        return {name: run.result() for name, run in runs.items()}

    def start(self, caller: Caller) -> None:
        kind, _, role = caller.name.rpartition("-")
        self.dc.built_in[caller.name] = kind == "built-in"
        if role == "sidecar":
            self.dc.service(caller.name, upstream("front", caller.port))
            return
        ingress = gateways.listener(caller.port, "http", {"Name": "front", "Hosts": ["x"]})
        self.dc.entry(f"{role}-gateway", caller.name, Listeners=[ingress if role == "ingress" else api_gateway.listener("http", caller.port)])
        self.dc.gateway(role, caller.name)

    def deploy(self, policy: Json, instances: Sequence[str] = INSTANCES, retry: Json = None, **route: Json) -> None:
        """Routes to a new service. A proxy that reaches that service has the new policy, and no state from earlier requests."""
        self.generation += 1
        self.service = f"service-{self.generation}"
        context = self.server_context()
        for name in instances:
            self.instances[name].tls = context
            self.instances[name].requests.clear()
            self.register(name)
        self.dc.entry("service-resolver", self.service, Policy=policy)
        self.route(retry or {}, route)
        self.each(f"deploy {policy}", self.reach)

    def server_context(self) -> ssl.SSLContext:
        leaf = self.dc.get(f"/v1/agent/connect/ca/leaf/{self.service}")
        file = self.dc.dir / "leaf.pem"
        file.write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(file)
        return context

    def route(self, retry: Json, more: Json) -> None:
        path = f"/{self.service}"
        self.dc.entry("service-router", "front", Routes=[{"Match": {"HTTP": {"PathExact": path}}, "Destination": {"Service": self.service} | retry | more}])
        filters = more | ({"RetryFilter": retry} if retry else {})
        rule = {"Matches": [{"Path": {"Match": "exact", "Value": path}}], "Filters": filters, "Services": [{"Name": self.service}]}
        self.dc.entry("http-route", "front", Parents=[{"Name": f"{kind}-api"} for kind in KINDS], Rules=[rule])

    def reach(self, caller: Caller) -> None:
        caller.service = self.service
        caller.script([])
        self.dc.until(f"{self.service} answers", caller.post, lambda answer: answer.status == 200)

    def register(self, instance: str) -> None:
        gateways.external(self.dc, self.service, f"{self.service}-{instance}", self.instances[instance].port, Connect={"Native": True})

    def deregister(self, instance: str) -> None:
        self.dc.put("/v1/catalog/deregister", {"Node": "outside", "ServiceID": f"{self.service}-{instance}"})

    def pending(self, caller: Caller) -> int:
        """Counts the requests queued in the proxy for a connection, which neither client nor instance can observe."""
        return sum(self.dc.stats(caller.name, f"cluster.{self.service}.default.*upstream_rq_pending_active").values())
