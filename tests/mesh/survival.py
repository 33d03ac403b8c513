"""The built-in proxy with lost hosts, stalled clients and exhausted descriptors."""

import contextlib
import http.client
import re
import resource
import socket
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from cases import case
from connections import system
from datacenter import PATIENCE, Datacenter, ask, free_port, upstream
from disruptions import healthy
from scripted_tcp import connect, receive

if TYPE_CHECKING:
    from collections.abc import Iterator

STALLED = 10_000
HOLDER = """
import contextlib, resource, socket, sys
port, count, size = map(int, sys.argv[1:])
resource.setrlimit(resource.RLIMIT_NOFILE, (count + 99, count + 99))
held = []
for _ in range(count):
    held.append(socket.create_connection(("127.0.0.1", port)))
    with contextlib.suppress(ConnectionError):
        held[-1].sendall(b"GET / HTTP/1.1\\r\\nCookie: " + b"a" * size)
print(flush=True)
sys.stdin.read()
"""
"""This script runs in a separate process, so that it has enough descriptors."""


def lose(dc: Datacenter, *instances: str) -> None:
    """Drops all packets to and from the sidecars of these instances."""
    ports = ", ".join(str(dc.get(f"/v1/agent/service/{name}-sidecar-proxy")["Port"]) for name in instances)
    system("nft", f"table ip lost {{ chain in {{ type filter hook input priority 0; tcp dport {{ {ports} }} drop; tcp sport {{ {ports} }} drop; }}; }}")


def total(dc: Datacenter, proxy: str, pattern: str) -> int:
    return sum(dc.stats(proxy, pattern).values())


def fill(connection: socket.socket) -> int:
    """Writes until all socket and proxy buffers are full."""
    sent = 0
    connection.settimeout(1)
    with contextlib.suppress(TimeoutError):
        while True:
            sent += connection.send(bytes(1 << 16))
    return sent


@case(isolated=True, proxies="built-in")
def lost_hosts_are_noticed(dc: Datacenter) -> None:
    ports = {name: free_port() for name in ("lost", "alive", "app")}
    dc.entry("service-defaults", "app", Protocol="http")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        for name in ("lost", "alive"):
            dc.service(name, port=listener.getsockname()[1])
        for number in range(3):
            dc.service("app", ident=f"app-{number}")
        dc.service("web", *(upstream(name, port) for name, port in ports.items()))
        for name in ports:
            healthy(dc, name, 3 if name == "app" else 1)
        paused, writer = connect(("127.0.0.1", ports["alive"]), listener)
        sent = fill(writer)
        idle, busy = (connect(("127.0.0.1", ports["lost"]), listener) for _ in range(2))
    lose(dc, "lost", "app-1", "app-2")
    for end in busy:
        end.sendall(b"unacknowledged")

    def ejected() -> int:
        # Use a client timeout shorter than the proxy's connect timeout.
        ask(ports["app"], timeout=0.3)
        return total(dc, "web", "cluster.app.*ejections_active")

    dc.until("both lost instances are ejected", ejected, (2).__eq__)
    for end in (*idle, *busy):
        with end:
            # The kernel's own timeouts would take 15 minutes, or never fire.
            end.settimeout(120)
            assert receive(end) == (b"", "reset")
    with paused:
        writer.close()
        assert receive(paused) == (bytes(sent), "closed"), "a reader that pauses is not dead"


@case(isolated=True, proxies="built-in")
def a_silent_instance_is_ejected_until_it_answers(dc: Datacenter) -> None:
    """One request detects the unresponsive instance. TCP uses a new connection, and HTTP a pooled connection."""
    ports = {protocol: free_port() for protocol in ("tcp", "http")}
    for name in ports:
        dc.entry("service-defaults", name, Protocol=name)
        for number in range(2):
            dc.service(name, ident=f"{name}-{number}")
    dc.service("web", *(upstream(name, port) for name, port in ports.items()))
    for name, port in ports.items():
        healthy(dc, name, 2)
        dc.reaches(port, f"{name}-1")
    ejected = partial(total, dc, "web", "cluster.*ejections_active")

    lose(dc, "tcp-1", "http-1")
    with contextlib.ExitStack() as clients:
        for port in [*ports.values()] * 2:
            clients.enter_context(socket.create_connection(("127.0.0.1", port))).sendall(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        dc.until("both are ejected", ejected, (2).__eq__)
    for name, port in [*ports.items()] * 2:
        assert f"i am {name}-0" in ask(port).text
    system("nft", "delete table ip lost")
    for name, port in ports.items():
        dc.reaches(port, f"{name}-1")


@contextlib.contextmanager
def stalled(port: int, count: int, size: int) -> Iterator[None]:
    """Clients that have each sent a partial request head."""
    with subprocess.Popen([sys.executable, "-c", HOLDER, str(port), str(count), str(size)], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout and holder.stdout.readline()
        yield


def memory(dc: Datacenter, proxy: str) -> int:
    return int(re.findall(r"RssAnon:\s*(\d+)", Path(f"/proc/{dc.running[proxy].pid}/status").read_text())[0]) << 10


@case(isolated=True, proxies="built-in")
def overload_is_bounded_and_passes(dc: Datacenter) -> None:
    port = free_port()
    dc.entry("service-defaults", "app", Protocol="http")
    for number in range(2):
        dc.service("app", ident=f"app-{number}")
    dc.service("web", upstream("app", port))
    healthy(dc, "app", 2)

    pid = dc.running["web"].pid
    limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (100, limits[1]))
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as early:
        early.connect()
        with stalled(port, 200, 1):
            dc.until("the descriptors are used up", dc.logs, lambda logs: "cannot accept a connection" in logs)
            # The proxy may still free a descriptor, such as that of the configuration it is saving. No request must get it.
            resource.prlimit(pid, resource.RLIMIT_NOFILE, (0, limits[1]))
            for _ in range(12):
                early.request("GET", "/")
                assert b"overflow" in early.getresponse().read()
            resource.prlimit(pid, resource.RLIMIT_NOFILE, (100, limits[1]))
    dc.ends(port, 200)
    assert not total(dc, "web", "cluster.app.*ejections"), "the instances are not at fault"
    resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)

    before = memory(dc, "web")
    with stalled(port, STALLED, 20_000):
        assert ask(port, timeout=PATIENCE).status == 200
        assert total(dc, "web", "http.*overload_close") > 0, "the heads exceed their budget"
        assert memory(dc, "web") - before < STALLED * (16 << 10) + (64 << 20)
    dc.until("all connections end", lambda: total(dc, "web", "server.total_connections"), (0).__eq__)
    assert ask(port, headers={"Cookie": "a" * 50_000}).status == 200
