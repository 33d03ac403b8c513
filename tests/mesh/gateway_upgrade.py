"""Upgrades and rolls back the datacenters of `configs/federation`, with their gateways: `gateway_upgrade.py NEW OLD`, as root.

Each release's gateway runs beside each release's agents. After each restart, every datacenter writes to every other.
"""

import itertools
import json
import os
import shlex
import signal
from functools import partial
from pathlib import Path

from datacenter import ask
from deployment import Deployment, isolated, wait_for

EXAMPLE = Path(__file__).resolve().parents[2] / "configs/federation/run.sh"
GATEWAYS = ["dc3-g1", "dc2-g1", "dc1-g1", "dc1-g2"]
AGENTS = ["dc3-s1", "dc3-c1", "dc2-s1", "dc2-c1", "dc1-s1", "dc1-s2", "dc1-s3", "dc1-c1"]
PAIRS = list(itertools.permutations((1, 2, 3), 2))
ADMIN = 19000


class Example:
    """The processes that `run.sh` has started."""

    def __init__(self, d: Deployment) -> None:
        self.d = d
        d.run(f"sh {EXAMPLE} up", {"PRAETOR": "old"})
        self.pids = {name: int((d.dir / "federation" / name / "pid").read_text()) for name in GATEWAYS + AGENTS}
        self.arguments = {name: Path(f"/proc/{pid}/cmdline").read_text().split("\0")[1:-1] for name, pid in self.pids.items()}
        for port, name in enumerate(GATEWAYS, ADMIN):
            self.arguments[name] += ["-drain=1s", f"-admin-bind=127.0.0.1:{port}"]
        self.keys: list[str] = []

    def replace(self, program: str, names: list[str]) -> None:
        for name in names:
            os.kill(self.pids[name], signal.SIGTERM)
            # This script is PID 1 of its namespace, so it has adopted the processes that `run.sh` started.
            os.waitpid(self.pids[name], 0)
            self.d.start(name, shlex.join(["env", "-C", f"federation/{name}", program, *self.arguments[name]]))
            self.pids[name] = self.d.processes[name].pid
            self.keys.append(f"step-{len(self.keys)}")
            wait_for(f"writes cross with {program} {name}", partial(cross, "PUT", self.keys[-1]))
        self.check_routes()

    def check_routes(self) -> None:
        """Each gateway still picks up catalog changes."""
        service = {"Name": self.keys[-1], "Port": 1, "Connect": {"Native": True}}
        for dc in (1, 2, 3):
            assert ask(8500, "/v1/agent/service/register", method="PUT", body=json.dumps(service).encode(), address=f"127.0.{dc}.8").status == 200
        wait_for("a new service has routes", lambda: all(f'"{self.keys[-1]}.' in ask(ADMIN + n, "/routes").text for n in range(len(GATEWAYS))))


def cross(method: str, key: str) -> bool:
    return all(ask(8500, f"/v1/kv/{key}/{here}?dc=dc{there}", method=method, address=f"127.0.{here}.8").status == 200 for here, there in PAIRS)


def main(d: Deployment) -> None:
    example = Example(d)
    example.replace("new", GATEWAYS)
    example.replace("new", AGENTS)
    wait_for("the gateways use plans", lambda: all("connected_state: 1" in ask(ADMIN + n, "/stats").text for n in range(len(GATEWAYS))))
    example.replace("old", GATEWAYS)
    example.replace("new", GATEWAYS)
    example.replace("old", AGENTS)
    assert all(cross("GET", key) for key in example.keys)


if __name__ == "__main__":
    with isolated("new", "old") as deployment:
        main(deployment)
