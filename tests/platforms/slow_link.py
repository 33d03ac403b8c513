"""A client agent that reaches its server, and through it a second datacenter, over a slow link."""

import collections
import fcntl
import json
import os
import select
import struct
import threading
import time

from deployment import Deployment, wait_for

DELAY = 0.1
"""The one-way delay in seconds."""

BOUND, ADVERTISED = "10.9.0.1", "10.9.0.2"
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


def _reflect(device: int) -> None:
    """Echoes each IPv4 packet after a delay, swapping source and destination, which leaves the checksums valid."""
    queue: collections.deque[tuple[float, bytes]] = collections.deque(maxlen=10_000)
    while True:
        if select.select([device], [], [], max(queue[0][0] - time.monotonic(), 0) if queue else None)[0]:
            packet = os.read(device, 2000)
            if packet[0] >> 4 == 4:
                queue.append((time.monotonic() + DELAY, packet[:12] + packet[16:20] + packet[12:16] + packet[20:]))
        while queue and queue[0][0] <= time.monotonic():
            os.write(device, queue.popleft()[1])


def run(deployment: Deployment, program: str) -> None:
    """Runs the test with `program` as the client agent. The agents share one address and have ten ports each."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"slow", IFF_TUN | IFF_NO_PI))
    deployment.run(f"ip address add {BOUND}/30 dev slow")
    deployment.run("ip link set slow up")
    threading.Thread(target=_reflect, args=[device], daemon=True).start()

    server = "praetor agent -server -bootstrap -datacenter"
    agents = {
        "near": (6000, f"{server} near"),
        "far": (6010, f"{server} far -retry-join-wan {ADVERTISED}:6001 -retry-interval-wan 1s"),
        "edge": (6020, f"{program} agent -datacenter near -retry-join {ADVERTISED}:6000 -retry-interval 1s"),
    }
    for name, (first, command) in agents.items():
        ports = {key: port for port, key in enumerate(("serf_lan", "serf_wan", "server", "http", "dns", "grpc_tls"), first)}
        (deployment.dir / f"{name}.json").write_text(json.dumps({"ports": ports, "bind_addr": BOUND, "advertise_addr": ADVERTISED}))
        deployment.start(name, f"{command} -node {name} -data-dir {name} -config-file {name}.json")

    def on_client(command: str) -> str:
        return deployment.run(f"{program} {command}", {"CONSUL_HTTP_ADDR": "127.0.0.1:6023"})

    value = os.urandom(200_000).hex()
    (deployment.dir / "value").write_text(value)
    wait_for("the client writes to the other datacenter", lambda: on_client("kv put -datacenter far large @value"))
    assert on_client("kv get -datacenter far large") == value
    assert "No key exists" in deployment.run("praetor kv get -http-addr 127.0.0.1:6003 large", fails=True)
    assert deployment.run("dig +short @127.0.0.1 -p 6024 far.node.far.consul") == ADVERTISED
    assert "edge" in deployment.run("praetor members -http-addr 127.0.0.1:6003 -status alive")
    for name in agents:
        deployment.kill(name)
