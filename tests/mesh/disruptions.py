"""No request on a kept-alive connection fails while routes, certificates and sidecars are replaced."""

import contextlib
import http.client
import json
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING

import grpc
from cases import case
from datacenter import PATIENCE, Datacenter, Json, ask, free_port, upstream
from recorder import Recorder

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

CALLEES = {"app-1": "app", "app-2": "app", "rpc-1": "rpc", "rpc-2": "rpc"}
"""Maps each instance ID to its service name."""


class Load:
    """Clients that each send one request after another. A request takes 50 ms, so there is nearly always one in flight."""

    def __init__(self, dc: Datacenter, clients: list[Callable[[], str]]) -> None:
        self.dc = dc
        self.outcomes: list[Counter[str]] = [Counter() for _ in clients]
        self.failures: list[str] = []
        self.done = threading.Event()
        self.threads = [threading.Thread(target=self.send, args=pair) for pair in zip(clients, self.outcomes, strict=True)]

    def send(self, client: Callable[[], str], outcomes: Counter[str]) -> None:
        while not self.done.is_set():
            try:
                outcome = client()
            except (OSError, http.client.HTTPException, grpc.RpcError) as error:
                outcome = repr(error)
            if not outcome.startswith("i am "):
                self.failures.append(outcome)
                return
            outcomes[outcome.strip()] += 1

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        for thread in self.threads:
            thread.start()
        try:
            yield
        finally:
            self.done.set()
            for thread in self.threads:
                thread.join()

    def survives(self, what: str) -> None:
        """Waits until every client has finished further requests."""

        def totals() -> list[int]:
            return [sum(list(outcomes.values())) for outcomes in self.outcomes]

        before = totals()
        self.dc.until(what, totals, lambda now: bool(self.failures) or all(new > old + 1 for new, old in zip(now, before, strict=True)))
        assert not self.failures, f"{what}: {self.failures}\n{self.dc.logs()}"

    def reaches(self, instance: str) -> None:
        def served() -> int:
            return sum(outcomes[f"i am {instance}"] for outcomes in self.outcomes)

        before = served()
        self.dc.until(f"{instance} serves requests", served, lambda now: bool(self.failures) or now > before)


def post(connection: http.client.HTTPConnection) -> str:
    connection.request("POST", "/slow", b"body")
    return connection.getresponse().read().decode()


def slow_greeter(stack: contextlib.ExitStack, name: str) -> int:
    def greet(*_: object) -> bytes:
        time.sleep(0.05)
        return f"i am {name}".encode()

    handler = grpc.method_handlers_generic_handler("test.Greeter", {"Greet": grpc.unary_unary_rpc_method_handler(greet)})
    server = grpc.server(ThreadPoolExecutor(4), [handler])
    port: int = server.add_insecure_port("127.0.0.1:0")
    server.start()
    stack.callback(server.stop, 0)
    return port


def route(dc: Datacenter, generation: str, **more: Json) -> None:
    for service in ("app", "rpc"):
        destination = {"RequestHeaders": {"Set": {"x-generation": f"{service}-{generation}"}}, **more}
        dc.entry("service-router", service, Routes=[{"Destination": destination}])
    marks = [f'"{service}-{generation}"' for service in ("app", "rpc")]
    dc.shows("web", *marks, plan=marks)


def serial_numbers(dc: Datacenter, proxy: str) -> set[str]:
    contexts = json.loads(ask(dc.admins[proxy], "/certs").text)["certificates"]
    return {certificate["serial_number"] for context in contexts for certificate in context["cert_chain"]}


def rotate_ca(dc: Datacenter) -> None:
    command = ["openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout"]
    key = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    config = dc.get("/v1/connect/ca/configuration")["Config"] | {"PrivateKey": key}
    dc.put("/v1/connect/ca/configuration", {"Provider": "consul", "Config": config})


def healthy(dc: Datacenter, service: str, count: int) -> None:
    look = partial(dc.stats, "web", f"cluster.{service}.*membership_healthy")
    dc.until(f"{service} has {count} instances", look, lambda seen: sum(seen.values()) == count)


def disrupt(dc: Datacenter, load: Load) -> None:
    # Agents renew leaf certificates within 30 s, so the following changes overlap with the CA rotation.
    old = {proxy: serial_numbers(dc, proxy) for proxy in dc.admins}
    rotate_ca(dc)
    for generation in range(5):
        route(dc, str(generation))
        allowed = [{"Action": "deny", "HTTP": {"PathExact": f"/{generation}"}}, {"Action": "allow", "HTTP": {"PathPrefix": "/"}}]
        for service in ("app", "rpc"):
            dc.entry("service-intentions", service, Sources=[{"Name": "web", "Permissions": allowed}])
        load.survives("routes and intentions change")

    # Put each instance into maintenance before restarting it, so that callers need no retries.
    for instance in ("app-1", "rpc-1"):
        dc.put(f"/v1/agent/service/maintenance/{instance}-sidecar-proxy?enable=true")
        healthy(dc, CALLEES[instance], 1)
        dc.restart(instance)
        dc.put(f"/v1/agent/service/maintenance/{instance}-sidecar-proxy?enable=false")
        load.reaches(instance)
        load.survives(f"{instance} restarts in maintenance")

    # When a sidecar stops without being deregistered, only new connections may fail.
    route(dc, "retrying", RetryOnConnectFailure=True, NumRetries=10)
    for instance in ("app-2", "rpc-2"):
        dc.restart(instance)
        load.survives(f"{instance} restarts without notice")

    for proxy, numbers in old.items():
        dc.until(f"{proxy} has a new leaf", partial(serial_numbers, dc, proxy), numbers.isdisjoint)
    load.survives("the CA rotates")


@case(proxies="built-in")
def disruptions_fail_no_request(dc: Datacenter) -> None:
    with contextlib.ExitStack() as stack:
        app, rpc = free_port(), free_port()
        dc.entry("service-defaults", "app", Protocol="http")
        dc.entry("service-defaults", "rpc", Protocol="grpc")
        for instance, service in CALLEES.items():
            dc.service(service, ident=instance, port=Recorder(instance).port if service == "app" else slow_greeter(stack, instance))
        dc.service("web", upstream("app", app), upstream("rpc", rpc))
        for service in ("app", "rpc"):
            healthy(dc, service, 2)

        channel = stack.enter_context(grpc.insecure_channel(f"127.0.0.1:{rpc}", [("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0)]))
        greet = channel.unary_unary("/test.Greeter/Greet")
        clients: list[Callable[[], str]] = [lambda: greet(b"", timeout=PATIENCE).decode()] * 2
        for _ in range(2):
            connection = stack.enter_context(contextlib.closing(http.client.HTTPConnection("127.0.0.1", app, timeout=PATIENCE)))
            connection.connect()
            connection.auto_open = 0
            clients.append(partial(post, connection))
        load = Load(dc, clients)
        with load.running():
            disrupt(dc, load)
