"""Programs that keep running on hosts whose agent is swapped: Nomad with a job, and consul-template."""

import itertools
import json
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from nomad_job import FILES, NOMAD_RULES
from peer_cluster import until

if TYPE_CHECKING:
    from fleet import Datacenter, Machine
    from services import Mesh

JOB = Path(__file__).resolve().parent / "job.hcl"
TEMPLATE = '{{ key "settings/version" }}{{ range service "api" }} {{ .Node }}{{ end }}{{ range service "db@dc2" }} {{ .Node }}{{ end }}'


class Nomad:
    """The job's service and task log in with their workload identities, so their tokens come from logins."""

    def __init__(self, dc: Datacenter) -> None:
        self.token = dc.fleet.policy("nomad", NOMAD_RULES)
        self.host = dc.client("nomad")
        self.releases = itertools.count(1)
        self.release = ""

    def start(self) -> None:
        host = self.host
        # Nomad's files stay in this mount namespace. Plain files stand in for cgroups v1, without which it does not start.
        for directory in ("/run", "/sys/fs/cgroup"):
            host.d.run(f"mount -t tmpfs tmpfs {directory}")
        cpuset = Path("/sys/fs/cgroup/cpuset")
        cpuset.mkdir()
        for name in ("cpuset.mems", "cpuset.cpus"):
            (cpuset / name).write_text("0")
        # The shared file turns off the probes of cloud metadata services.
        (host.root / "nomad.hcl").write_text('addresses { http = "0.0.0.0" }\nclient { network_interface = "eth0" }\n')
        command = f"nomad agent -config '{FILES}/agent.hcl' -config nomad.hcl -data-dir {host.root}/n"
        host.start("nomad", command, CONSUL_HTTP_TOKEN=self.token, CONSUL_CACERT="")
        until("Nomad's client", lambda: host.ask(4646, "/v1/nodes").text, lambda text: '"Status":"ready"' in text)
        host.run(f"nomad setup consul -y -jwks-url http://{host.wan}:4646/.well-known/jwks.json", CONSUL_CACERT="")
        self.deploy()

    def deploy(self) -> None:
        """Runs a new release, and waits until Nomad has seen its checks pass."""
        self.release = f"r{next(self.releases)}"
        self.host.run(f"nomad job run -detach -var 'python={sys.executable}' -var release={self.release} '{JOB}'")

        def deployment() -> str:
            latest = json.loads(self.host.ask(4646, "/v1/job/shop/deployment").text) or {}
            return f"r{latest.get('JobVersion', -1) + 1} {latest.get('Status')}"

        until("Nomad's deployment", deployment, f"{self.release} successful".__eq__)

    def serves(self, caller: Machine, version: str) -> None:
        """Waits until the caller finds the current release and no other, which has rendered this version of the key."""

        def pages() -> list[str]:
            services = [row["Service"] for row in caller.api("GET", "health/service/shop?passing")]
            return [caller.ask(service["Port"], address=service["Address"]).text for service in services]

        until(f"{caller.name} reaches the job", pages, [f"{self.release} {version}"].__eq__)

    def judge(self) -> str:
        allocations = json.loads(self.host.ask(4646, "/v1/job/shop/allocations").text)
        assert len(allocations) == int(self.release[1:]), f"Nomad has replaced an allocation: {allocations}"
        assert not any(one["TaskStates"]["server"]["Restarts"] for one in allocations), f"Nomad has restarted a task: {allocations}"
        return f"Nomad: {len(allocations)} releases, no restart"


class Template:
    """consul-template with its default settings, which renders a key and the instances of both datacenters."""

    def __init__(self, mesh: Mesh) -> None:
        self.host = mesh.web
        self.nodes = [host.name for hosts in mesh.instances.values() for host in sorted(hosts, key=lambda host: host.name)]

    def start(self) -> None:
        (self.host.root / "in.tpl").write_text(TEMPLATE)
        token = self.host.dc.fleet.secrets["reader"]
        self.host.start("template", "consul-template -template in.tpl:rendered", CONSUL_HTTP_TOKEN=token, CONSUL_CACERT="")

    def renders(self, version: str) -> None:
        path = self.host.root / "rendered"
        until("consul-template's file", lambda: path.read_text().split() if path.exists() else [], [version, *self.nodes].__eq__)
