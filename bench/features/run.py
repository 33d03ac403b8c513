"""Measures each feature at a typical size and at 10x that size, and prints a table. Needs Linux, iproute2 and h2."""

import argparse
import os
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from cluster import NAMESPACE, PORTS, TOKEN, Agent, Cluster, empty_cluster, wait_until
from h2.connection import H2Connection
from h2.events import DataReceived

# Pairs of a label and a value with its unit.
type Figures = Iterator[tuple[str, str]]

KEYS = 10_000
INSTANCES = 1_000
JOIN_ADDRESSES = 20
CONNECTIONS = 10
STREAMS_PER_CONNECTION = 100
TARGET = "127.0.20.99"


def write_keys(server: Agent, count: int, letter: str) -> str:
    """Writes values of 102 bytes in transactions of 50. Returns the CPU time and the added memory."""
    cpu, memory = server.cpu_seconds(), server.anonymous_mib()
    for first in range(0, count, 50):
        server.put("txn", [{"KV": {"Verb": "set", "Key": f"app/{n}", "Value": letter * 136}} for n in range(first, first + 50)])
    return f"{server.cpu_seconds() - cpu:.2f} s, {server.anonymous_mib() - memory:.0f} MiB"


def register(server: Agent, number: int, check: dict[str, object]) -> None:
    node = {"Node": f"external-{number}", "Address": TARGET, "NodeMeta": {"external-node": "true"}}
    server.put("catalog/register", {**node, "Service": {"Service": "db"}, "Check": {"Name": "db", "ServiceID": "db", **check}})


def instance_changes(cluster: Cluster, scale: int) -> Figures:
    server = cluster.bootstrap()
    for number in range(INSTANCES * scale):
        register(server, number, {"Status": "passing"})
    changes = server.get("changes/service/db")
    cpu = server.cpu_seconds()
    for number in range(INSTANCES):
        receive = server.send("GET", f"changes/service/db?index={changes['Index']}&epoch={changes['Epoch']}")
        register(server, number * scale, {"Status": "warning"})
        changes = receive()
        if len(changes["Changed"]) != 1:
            raise SystemExit("the change query did not return exactly one instance")
    each = (server.cpu_seconds() - cpu) / INSTANCES
    yield f"{INSTANCES:,} instances: CPU time of one check update and its change query", f"{each * 1e3:.2f} ms"


def history(cluster: Cluster, scale: int) -> Figures:
    server = cluster.bootstrap()
    write_keys(server, KEYS * scale, "A")
    yield f"{KEYS:,} keys: CPU time and memory to overwrite all", write_keys(server, KEYS * scale, "B")
    server.put("kv-history/prefix/app/", {"MaxBytes": 1 << 30})
    yield "The same with a history", write_keys(server, KEYS * scale, "C")
    start = time.monotonic()
    server.send("DELETE", "kv-history/versions/app/?recurse")()
    yield "Purge of that history", f"{time.monotonic() - start:.2f} s"


def replication(cluster: Cluster, scale: int) -> Figures:
    primary = cluster.bootstrap()
    write_keys(primary, KEYS * scale, "A")
    secondary = cluster.start("dc2", server=True, bootstrap_expect=1, retry_join=[], retry_join_wan=[primary.address])
    wait_until("the namespace in the secondary", lambda: secondary.put("kv/ready"))
    cpu = secondary.cpu_seconds()
    secondary.put("kv-replication/prefix/app/")
    took = wait_until("the replica", lambda: secondary.get("kv-replication/prefixes")[0]["Ready"])
    yield f"{KEYS:,} keys: first replication, and CPU time of the secondary", f"{took:.1f} s, {secondary.cpu_seconds() - cpu:.2f} s"
    if len(secondary.get("kv/app/?keys")) != KEYS * scale:
        raise SystemExit("the replica lacks keys")


def accept_until_closed(listener: socket.socket) -> None:
    with suppress(OSError):
        while True:
            listener.accept()[0].close()


def external_checks(cluster: Cluster, scale: int) -> Figures:
    interval = 10
    server = cluster.bootstrap()
    settings = {"enabled": True, "allowed_networks": [f"{TARGET}/32"], "token": TOKEN}
    survivor, victim = (cluster.start(external_checks=settings) for _ in range(2))
    listener = cluster.cleanup.enter_context(socket.create_server((TARGET, 0), backlog=4096))
    threading.Thread(target=accept_until_closed, args=[listener], daemon=True).start()
    for number in range(INSTANCES * scale):
        register(server, number, {"Definition": {"TCP": f"{TARGET}:{listener.getsockname()[1]}", "Interval": f"{interval}s"}})

    def all_are(status: str) -> bool:
        return sum(check["Status"] == status for check in server.get("health/checks/db")) == INSTANCES * scale

    wait_until("passing checks", lambda: all_are("passing"))
    before = [(agent, agent.cpu_seconds()) for agent in (server, survivor)]
    time.sleep(interval)
    shares = ", ".join(f"{(agent.cpu_seconds() - cpu) / interval * 100:.1f} %" for agent, cpu in before)
    yield f"{INSTANCES:,} external TCP checks every {interval} s: share of a core for the server, and for one of two checkers", shares
    yield "Memory of that checker", f"{survivor.anonymous_mib():.0f} MiB"
    victim.process.kill()
    listener.shutdown(socket.SHUT_RDWR)
    took = wait_until("the takeover", lambda: all_are("critical"))
    yield "One checker killed, until the other has reported every check", f"{took:.0f} s"


def automated_upgrade(cluster: Cluster, scale: int) -> Figures:
    autopilot = {"server_stabilization_time": "3s", "upgrade_version_tag": "build"}
    server = cluster.bootstrap(3, autopilot=autopilot, node_meta={"build": "1"})
    write_keys(server, KEYS * scale, "A")
    new = [cluster.start(server=True, autopilot=autopilot, node_meta={"build": "2"}) for _ in range(3)]
    failures = []

    def is_upgraded() -> bool:
        try:
            server.put("kv/during")
        except OSError as error:
            failures.append(error)
        voters = {peer["Address"] for peer in server.get("operator/raft/configuration")["Servers"] if peer["Voter"]}
        return voters == {f"{agent.address}:{PORTS['server']}" for agent in new}

    took = wait_until("the upgrade", is_upgraded)
    yield f"{KEYS:,} keys: automated upgrade of three servers with 3 s of stabilization, and failed writes", f"{took:.0f} s, {len(failures)}"


def exec_join(cluster: Cluster, scale: int) -> Figures:
    server = cluster.bootstrap()
    unused = " ".join(f"127.0.21.{host}" for host in range(1, JOIN_ADDRESSES * scale))
    client = cluster.start(retry_join=[f"exec=echo {unused} {server.address}"])
    wait_until("the join", lambda: client.put("kv/joined"))
    yield f"{JOIN_ADDRESSES} addresses from `exec=`, of which the last responds: CPU time until joined", f"{client.cpu_seconds() * 1e3:.0f} ms"


def receive_bodies(stream: ssl.SSLSocket, connection: H2Connection, body: bytes, count: int) -> None:
    while count > 0:
        if not (data := stream.recv(1 << 16)):
            raise ConnectionError("the server closed an HTTP/2 connection")
        count -= sum(isinstance(event, DataReceived) and event.data == body for event in connection.receive_data(data))
        stream.sendall(connection.data_to_send())


def http2(cluster: Cluster, scale: int) -> Figures:
    server = cluster.bootstrap()
    server.put("kv/watched", 1)
    path = f"/v1/kv/watched?raw&ns={NAMESPACE}&index={server.get('kv/watched')[0]['ModifyIndex']}"
    headers = [(":method", "GET"), (":scheme", "https"), (":authority", "localhost"), (":path", path), ("x-consul-token", TOKEN)]
    context = ssl.create_default_context(cafile=cluster.ca_file)
    context.set_alpn_protocols(["h2"])
    memory = server.anonymous_mib()
    clients = []
    for _ in range(CONNECTIONS * scale):
        stream = context.wrap_socket(socket.create_connection((server.address, PORTS["https"]), 60), server_hostname="localhost")
        connection = H2Connection()
        connection.initiate_connection()
        for _ in range(STREAMS_PER_CONNECTION):
            connection.send_headers(connection.get_next_available_stream_id(), headers, end_stream=True)
        stream.sendall(connection.data_to_send())
        clients.append((cluster.cleanup.enter_context(stream), connection))

    def is_idle() -> bool:
        before = server.cpu_seconds()
        time.sleep(0.4)
        return server.cpu_seconds() - before < 0.02

    wait_until("an idle server", is_idle)
    memory = server.anonymous_mib() - memory
    cpu = server.cpu_seconds()
    server.put("kv/watched", 2)
    for stream, connection in clients:
        receive_bodies(stream, connection, b"2", STREAMS_PER_CONNECTION)
    label = f"{CONNECTIONS * STREAMS_PER_CONNECTION:,} blocking queries over HTTP/2, {STREAMS_PER_CONNECTION} per connection"
    yield f"{label}: memory, and CPU time to wake all", f"{memory:.1f} MiB, {(server.cpu_seconds() - cpu) * 1e3:.0f} ms"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("praetor", type=Path, help="a release build")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.isolated:
        # Run in a separate network namespace, so that the agents cannot join an unrelated agent on this host.
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv, "--isolated"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    program = arguments.praetor.resolve()
    print("| Usual size and measurement | Result | At ten times |\n|---|--:|--:|")
    for scenario in (instance_changes, history, replication, external_checks, automated_upgrade, exec_join, http2):
        runs = []
        for scale in (1, 10):
            with empty_cluster(program) as cluster:
                runs.append(list(scenario(cluster, scale)))
        for (label, usual), (_, large) in zip(*runs, strict=True):
            print(f"| {label} | {usual} | {large} |", flush=True)


if __name__ == "__main__":
    main()
