"""Failed requests during restarts and after the loss of a host, and the time to start: `benchmark.py PRAETOR ENVOY failures|start`, as root.

It prints the tables of `docs/reference/benchmarks.md`, which has the method.
"""

import argparse
import contextlib
import http.client
import itertools
import sys
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import datacenter
from cases import Case
from datacenter import Datacenter, Programs, ask, free_port, upstream
from disruptions import healthy
from survival import lose

if TYPE_CHECKING:
    from collections.abc import Callable

INSTANCES = [f"app-{number}" for number in range(3)]
CLIENTS = 8
PAUSE = 0.05
"""Seconds between the requests of a client."""
CLIENT_TIMEOUT = 2
DOWNTIME = 1
LOSS_SECONDS = 40
type Rows = dict[str, list[str]]


class Service:
    """A service with three instances, and a caller. Health checks always pass, so only the proxies react to failures."""

    def __init__(self, dc: Datacenter, protocol: str) -> None:
        self.dc, self.port = dc, free_port()
        self.ports = {name: free_port() for name in INSTANCES}
        dc.entry("service-defaults", "app", Protocol=protocol)
        for name, port in self.ports.items():
            self.start_application(name)
            dc.service("app", ident=name, port=port)
        dc.service("web", upstream("app", self.port))
        healthy(dc, "app", len(INSTANCES))

    def start_application(self, name: str) -> None:
        program = f"import datacenter, signal; datacenter.application('app', port={self.ports[name]}); signal.pause()"
        self.dc.run(f"{name}-application", [sys.executable, "-Bc", program], {"PYTHONPATH": str(Path(__file__).resolve().parent)})
        self.dc.reaches(self.ports[name], "app")

    def restart_applications(self) -> None:
        for name in INSTANCES:
            self.dc.stop(f"{name}-application")
            time.sleep(DOWNTIME)
            self.start_application(name)
            time.sleep(DOWNTIME)

    def restart_proxies(self, *names: str) -> None:
        for name in names:
            self.dc.restart(name)
            time.sleep(DOWNTIME)

    def lose_host(self) -> None:
        lose(self.dc, INSTANCES[0])
        time.sleep(LOSS_SECONDS)

    def send(self, done: threading.Event) -> list[bool]:
        outcomes = []
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=CLIENT_TIMEOUT)) as connection:
            while not done.wait(PAUSE):
                try:
                    connection.request("POST", "/", b"body")
                    outcomes.append(connection.getresponse().read().startswith(b"i am app"))
                except (OSError, http.client.HTTPException):
                    outcomes.append(False)
                    connection.close()
        return outcomes


EVENTS: dict[str, Callable[[Service], None]] = {
    "Each application restarts": Service.restart_applications,
    "Each sidecar of the service restarts": lambda service: service.restart_proxies(*INSTANCES),
    "The caller's sidecar restarts": lambda service: service.restart_proxies("web"),
    "A host is lost": Service.lose_host,
}


def count_failures(rows: Rows, event: str, protocol: str, dc: Datacenter) -> None:
    service, done = Service(dc, protocol), threading.Event()
    with ThreadPoolExecutor(CLIENTS) as pool, contextlib.ExitStack() as stack:
        stack.callback(done.set)
        clients = pool.map(service.send, [done] * CLIENTS)
        time.sleep(DOWNTIME)
        EVENTS[event](service)
    outcomes = [outcome for client in clients for outcome in client]
    rows[f"{event}, {protocol.upper()}"].append(f"{outcomes.count(False):,} of {len(outcomes):,}")


def time_start(rows: Rows, count: int, flags: tuple[str, ...], dc: Datacenter) -> None:
    dc.entry("proxy-defaults", "global", Config={"protocol": "http", "xds_fetch_timeout_ms": 0})
    upstreams = [upstream(f"service-{number}", 10_000 + number) for number in range(count)]
    dc.put("/v1/agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Proxy": {"Upstreams": upstreams}}}})
    began = time.monotonic()
    dc.proxy("web", "-sidecar-for", "web", *flags)
    rows[str(count)].append(f"{time.monotonic() - began:.2f} s")
    assert len(ask(dc.admins["web"], "/listeners").text.splitlines()) > count


def print_table(columns: list[str], rows: Rows) -> None:
    for cells in (columns, ["---"] + ["--:"] * (len(columns) - 1), *([name, *row] for name, row in rows.items())):
        print("|", " | ".join(cells), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("praetor", type=Path)
    parser.add_argument("envoy", type=Path)
    parser.add_argument("part", choices=["failures", "start"])
    args = parser.parse_args()
    programs = Programs(args.praetor.resolve(), args.envoy.resolve())
    rows: Rows = defaultdict(list)
    datacenter.PATIENCE = 600

    def run(proxies: str, body: Callable[[Datacenter], None]) -> None:
        Case(body, 1, "", isolated=True, proxies=proxies, envoy=()).run(programs, client=False)

    if args.part == "failures":
        for event, protocol, proxies in itertools.product(EVENTS, ("http", "tcp"), ("built-in", "envoy")):
            run(proxies, partial(count_failures, rows, event, protocol))
        print_table(["Event", "Built-in", "Envoy"], rows)
    else:
        for count in (50, 500):
            for proxies, flags in (("built-in", ()), ("envoy", ()), ("envoy", ("-omit-deprecated-tags",))):
                run(proxies, partial(time_start, rows, count, flags))
        print_table(["Upstreams", "Built-in", "Envoy", "Envoy with `-omit-deprecated-tags`"], rows)


if __name__ == "__main__":
    main()
