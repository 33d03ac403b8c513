"""A rolling upgrade and rollback of the datacenters of `production.py`, with three servers each: `upgrade.py NEW ENVOY OLD`, as root.

Throughout, each client agent is queried over HTTP and DNS for the services of both datacenters. No response may be wrong, and no
query may fail for longer than `GAP_MAX` seconds. It needs the Python packages of `production.py`.
"""

import shutil
import threading
import time
import uuid
from typing import TYPE_CHECKING

import production
from deployment import Deployment, answers, isolated, wait_for
from production import ADDRESS, FILES, TOKEN, WEB_TO_API, at, get

if TYPE_CHECKING:
    from collections.abc import Callable

GAP_MAX = 20.0
EXTRA = {f"dc{dc}-server{n}": f"127.0.{dc}.{n + 1}" for dc in [1, 2] for n in [2, 3]}
SERVICES = [("api", "shop", "dc1"), ("web", "default", "dc2")]


def start(d: Deployment, agent: str) -> None:
    """Starts an agent with the binary that `praetor` links to."""
    if agent not in EXTRA:
        production.start_agent(d, agent)
        return
    files = " ".join(f"-config-file '{FILES / name}.hcl'" for name in ["common", "server", agent[:-1]])
    own = f"-config-file {agent}.hcl -node {agent} -data-dir {agent} -bind {ADDRESS[agent]} -client {ADDRESS[agent]}"
    d.start(agent, f"praetor agent {files} {own}")
    wait_for(f"{agent} reports a leader", lambda: get(d, agent, "status/leader", "anonymous"))


def add_servers(d: Deployment) -> None:
    """Grows each datacenter to three servers."""
    for agent, address in EXTRA.items():
        first, dc = agent[:-1], agent[:3]
        ADDRESS[agent], TOKEN[agent] = address, str(uuid.uuid4())
        d.run(f"praetor acl token create -secret {TOKEN[agent]} -node-identity {agent}:{dc}", at("dc1-server"))
        d.run(f"praetor tls cert create -server -dc {dc} -node {agent} -additional-ipaddress {address}")
        pem = f"{first}-consul-{int(agent[-1]) - 1}"
        text = (d.dir / f"{first}.hcl").read_text().replace(TOKEN[first], TOKEN[agent])
        text += f'bootstrap_expect = 0\nretry_join = ["{ADDRESS[first]}"]\n'
        text += f'tls {{ defaults {{ cert_file = "{pem}.pem" key_file = "{pem}-key.pem" }} }}\n'
        (d.dir / f"{agent}.hcl").write_text(text)
        start(d, agent)
    for dc in ["dc1", "dc2"]:
        wait_healthy(d, dc)


def wait_healthy(d: Deployment, dc: str) -> None:
    """Waits until the datacenter can lose a server."""
    path = "operator/autopilot/health"
    wait_for(f"{dc} tolerates a failure", lambda: get(d, f"{dc}-server", path)["FailureTolerance"] == 1)


class Prober(threading.Thread):
    """Repeats one query, and records wrong responses and the longest time without a correct one."""

    def __init__(self, name: str, question: Callable[[], list[str]], expected: str) -> None:
        super().__init__(name=name, daemon=True)
        self.question, self.expected = question, expected
        self.wrong: list[list[str]] = []
        self.right, self.gap = 0, 0.0
        self.stop = threading.Event()

    def run(self) -> None:
        last = time.monotonic()
        while not self.stop.wait(0.2):
            try:
                answer = self.question()
            except AssertionError:
                answer = None
            self.gap = max(self.gap, time.monotonic() - last)
            if answer == [self.expected]:
                self.right, last = self.right + 1, time.monotonic()
            elif answer is not None:
                self.wrong.append(answer)


def probers(d: Deployment, client: str, name: str, namespace: str, dc: str) -> list[Prober]:
    """The HTTP and DNS probers for one service."""

    def http() -> list[str]:
        return [row["Address"] for row in get(d, client, f"catalog/service/{name}?dc={dc}&ns={namespace}")]

    def dns() -> list[str]:
        text = d.run(f"dig +tries=1 @{ADDRESS[client]} -p 8600 {name}.service.{namespace}.ns.{dc}.dc.consul")
        assert "SERVFAIL" not in text
        return [line.split()[-1] for line in text.splitlines() if "\tA\t" in line.replace(" ", "\t")]

    return [Prober(f"{q.__name__} {client} {dc}", q, ADDRESS[f"{dc}-client"]) for q in [http, dns]]


def install(d: Deployment, program: str) -> None:
    """Points the `praetor` link at the given program."""
    (d.dir / "bin/praetor").unlink(missing_ok=True)
    shutil.copy(d.dir / "bin" / program, d.dir / "bin/praetor", follow_symlinks=False)


def replace(d: Deployment, program: str, agents: list[str]) -> None:
    """Restarts the agents one by one with another binary."""
    install(d, program)
    for agent in agents:
        d.kill(agent)
        start(d, agent)
        wait_healthy(d, agent[:3])
        d.run(f"praetor kv put -datacenter {agent[:3]} {program}/{agent} done", at("dc2-client"))


def wait_for_cluster_id(d: Deployment, dc: str) -> None:
    """Waits until the agents of a datacenter report the same cluster ID."""

    def agreed() -> bool:
        ids = {get(d, a, "agent/self")["Stats"]["serf_lan"]["cluster_id"] for a in ADDRESS if a.startswith(dc)}
        return len(ids) == 1 and all(ids)

    wait_for(f"{dc} has one cluster ID", agreed)


def main(d: Deployment) -> None:
    """Starts on the old binary, upgrades the secondary and then the primary, and rolls both back."""
    install(d, "old")
    for step in [production.create_secrets, production.federate, production.deploy_services, add_servers]:
        step(d)
    production.check_discovery(d)
    d.run("praetor intention create default/web shop/api", at("dc1-client"))
    running = [p for dc in ["dc1", "dc2"] for service in SERVICES for p in probers(d, f"{dc}-client", *service)]
    for prober in running:
        prober.start()
    agents = sorted(ADDRESS, reverse=True)
    replace(d, "new", agents)
    for dc in ["dc1", "dc2"]:
        wait_for_cluster_id(d, dc)
    wait_for("web reaches api", lambda: answers(WEB_TO_API, "api"))
    replace(d, "old", agents)
    for prober in running:
        prober.stop.set()
        prober.join()
        print(f"{prober.name}: {prober.right} right, {len(prober.wrong)} wrong, longest gap {prober.gap:.1f} s")
    for agent in agents:
        assert get(d, agent, f"kv/new/{agent}")
    assert all(not p.wrong and p.gap <= GAP_MAX for p in running), [(p.name, p.wrong[:3]) for p in running]


if __name__ == "__main__":
    with isolated("new", "envoy", "old") as deployment:
        main(deployment)
