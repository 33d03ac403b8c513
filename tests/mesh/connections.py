"""Generated connections must end as direct ones do, through sidecars, a transparent proxy and every kind of gateway.

`PRAETOR_SEED` chooses the run, and `PRAETOR_ROUNDS` makes it longer.
"""

import contextlib
import itertools
import os
import random
import selectors
import socket
import subprocess
import time
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import api_gateway
import gateways
from cases import case
from datacenter import PATIENCE, SEED, SYSTEM_PATH, Datacenter, free_port, upstream
from scripted_http import FAULTS, QUERIES, QUOTED_QUERIES, Application, Exchange
from scripted_streams import STREAM_FAULTS, Streams
from scripted_tcp import ENDINGS, Life, connect

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

ROUNDS = 2
PROTOCOLS = ("tcp", "http", "http2")
"""Each protocol is also the name of a service."""
PATHS = ("sidecars", "ingress gateway", "API gateway", "terminating gateway", "mesh gateway")
TRANSPARENT_PORT = 15001
type Address = tuple[str, int]


def system(*command: str) -> None:
    subprocess.run(command, check=True, env={"PATH": SYSTEM_PATH})


def build(near: Datacenter, far: Datacenter, applications: dict[str, int]) -> dict[tuple[str, str], Address]:
    """Returns the listener to connect to for each path and protocol."""
    ports = {(path, protocol): free_port() for path in PATHS for protocol in PROTOCOLS}
    upstreams, ingress, api = [], [], []
    for name in PROTOCOLS:
        for service in (name, f"external-{name}"):
            near.entry("service-defaults", service, Protocol=name)
        for dc in (near, far):
            dc.service(name, port=applications[name])
        gateways.external(near, f"external-{name}", f"external-{name}", applications[name])
        upstreams += [
            upstream(name, ports["sidecars", name]),
            upstream(f"external-{name}", ports["terminating gateway", name]),
            upstream(name, ports["mesh gateway", name], Datacenter=far.name, MeshGateway={"Mode": "remote"}),
        ]
        ingress.append(gateways.listener(ports["ingress gateway", name], name, {"Name": name, "Hosts": [] if name == "tcp" else ["x"]}))
        api.append(api_gateway.listener(name, ports["API gateway", name], name.rstrip("2")))
        if name == "tcp":
            near.entry("tcp-route", name, Parents=api_gateway.parents(name), Services=[{"Name": name}])
        else:
            api_gateway.http_route(near, name, name, name)
    near.entry("terminating-gateway", "terminating", Services=[{"Name": f"external-{name}"} for name in PROTOCOLS])
    near.entry("ingress-gateway", "ingress", Listeners=ingress)
    near.entry("api-gateway", "api", Listeners=api)
    gateways.far_gateway(far)
    for kind in ("terminating", "ingress", "api"):
        near.gateway(kind, kind)
    near.service("web", *upstreams)
    near.service("clear", proxy={"Mode": "transparent"})
    system("ip", "route", "add", "240.0.0.0/4", "dev", "lo", "src", "127.0.0.1")
    system("nft", f"table ip mesh {{ chain out {{ type nat hook output priority 0; ip daddr 240.0.0.0/4 tcp dport 80 redirect to {TRANSPARENT_PORT}; }}; }}")
    entrances = {key: ("127.0.0.1", port) for key, port in ports.items()}
    for name in PROTOCOLS:
        rows = near.until(f"{name} is in the catalog", partial(near.get, f"/v1/catalog/connect/{name}"), bool)
        entrances["transparent proxy", name] = (rows[0]["ServiceTaggedAddresses"]["consul-virtual"]["Address"], 80)
    return entrances


def tcp_differences(rng: random.Random, address: Address, listener: socket.socket, *, has_envoy: bool) -> Iterator[str]:
    for ending in ENDINGS:
        life = Life.generate(rng, ending)
        # Envoy drops received data if a TCP reset follows it.
        if has_envoy and ending in ("reset behind data", "early answer"):
            continue
        direct, proxied = (life.play(connect(to, listener)) for to in (listener.getsockname(), address))
        if direct != proxied:
            yield f"{life}: {proxied}, directly {direct}"


def misleads_envoy(exchange: Exchange) -> bool:
    """Whether Envoy would mistake a reset for the end of a close-delimited body."""
    return (exchange.fault, exchange.download_framing) == ("response", "close")


def http_differences(rng: random.Random, address: Address, application: Application, queries: Sequence[str], *, has_envoy: bool) -> Iterator[str]:
    client = None
    for fault in rng.sample(FAULTS, len(FAULTS)):
        exchange = application.exchange = Exchange.generate(rng, fault, queries)
        if has_envoy and misleads_envoy(exchange):
            continue
        client = client or socket.create_connection(address, PATIENCE)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if wrong := exchange.play(client):
            yield f"{exchange}: {wrong}"
        if fault or wrong:
            client.close()
            client = None
    if client:
        client.close()


def stream_differences(rng: random.Random, address: Address, application: Application, protocol: str, *, has_envoy: bool) -> Iterator[str]:
    for fault in STREAM_FAULTS:
        streams = Streams.generate(rng, fault, protocol)
        if not (has_envoy and misleads_envoy(streams.inner)) and (wrong := streams.play(address, application)):
            yield f"{streams}: {wrong}"


def idle_close_differences(rng: random.Random, address: Address, application: Application, protocol: str) -> Iterator[str]:
    """Sends POSTs until one uses a pooled connection. That POST must fail, and no POST may reach the application twice."""
    model = replace(Exchange.generate(rng, "idle close", QUERIES), upload=rng.choice((0, 900)), download_framing="length", is_last=False)
    # Test connection resets only with HTTP/1.1; in HTTP/2, a reset would end only the stream.
    model.is_reset &= protocol == "http"
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        exchange = application.exchange = replace(model, arrivals=[])
        with socket.create_connection(address, PATIENCE) as client:
            if wrong := exchange.play(client):
                yield f"{exchange}: {wrong}"
        if wrong or any(exchange.arrivals):
            return
    yield "no connection to the application is reused"


def compare(near: Datacenter, far: Datacenter) -> None:
    print(f"connections: PRAETOR_SEED={SEED}", flush=True)
    rng, application = random.Random(SEED), Application()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        entrances = build(near, far, {"tcp": listener.getsockname()[1], "http": application.port, "http2": application.port})
        for (path, protocol), (host, port) in entrances.items():
            if protocol == "tcp":
                near.until(f"TCP passes the {path}", partial(is_forwarded, (host, port), listener), bool)
            else:
                near.ends(port, 200, address=host)
        has_envoy, differences = near.programs.proxies != "built-in", []
        for (path, protocol), address in list(entrances.items()) * int(os.environ.get("PRAETOR_ROUNDS") or ROUNDS):
            if protocol == "tcp":
                found = tcp_differences(rng, address, listener, has_envoy=has_envoy)
            else:
                # A documented limit: over HTTP/2, Envoy forwards quotes as they are, and the built-in proxy refuses them.
                refuses_quotes = protocol == "http2" and near.programs.proxies.startswith("mixed")
                found = itertools.chain(
                    http_differences(rng, address, application, QUERIES + (() if refuses_quotes else QUOTED_QUERIES), has_envoy=has_envoy),
                    stream_differences(rng, address, application, protocol, has_envoy=has_envoy),
                    idle_close_differences(rng, address, application, protocol),
                )
            differences += [f"{path}, {protocol}: {difference}" for difference in found]
    assert not differences, "\n".join([f"seed {SEED}: {len(differences)} differences", *differences[:20]])


def is_forwarded(address: Address, listener: socket.socket) -> bool:
    with contextlib.suppress(ConnectionError), socket.create_connection(address, PATIENCE) as client, selectors.DefaultSelector() as selector:
        for one in (client, listener):
            selector.register(one, selectors.EVENT_READ)
        if any(key.fileobj is listener for key, _ in selector.select(PATIENCE)):
            listener.accept()[0].close()
            return True
    return False


@case(datacenters=2, isolated=True, proxies="built-in")
def connections_end_as_without_proxies(near: Datacenter, far: Datacenter) -> None:
    compare(near, far)


@case(datacenters=2, isolated=True)
def connections_end_alike_with_any_proxies(near: Datacenter, far: Datacenter) -> None:
    compare(near, far)
