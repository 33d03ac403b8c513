"""Rehearses docs/how-to/migration-bridge.md from the first check to the end of Consul, under load and with kills. It needs root.

    PYTHONPATH=tests/mesh whole.py PRAETOR ENVOY CONSUL JEPSEN-LITE NOMAD PATRONI CONSUL-TEMPLATE

CONSUL may be Praetor too. It runs in network, mount and PID namespaces of its own, without a route out.
"""

import contextlib
import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING

from consumers import Nomad, Template
from database import Database
from deployment import isolated
from fleet import Fleet, Machine, https
from histories import Clients, Watcher
from loops import Loop, now, on_all
from pair import during_reload
from peer_cluster import until
from services import Mesh

if TYPE_CHECKING:
    from collections.abc import Iterator

    from deployment import Deployment
    from fleet import Datacenter

WATCHERS = 360
IDLE_S = 5
"""How long an idle catalog is observed. The bridge renews its lock twice in that time."""


class Rehearsal:
    def __init__(self, d: Deployment) -> None:
        self.fleet = fleet = Fleet(d)
        fleet.start_consul()
        self.mesh = Mesh(fleet)
        self.database, self.nomad, self.template = Database(fleet.primary), Nomad(fleet.primary), Template(self.mesh)
        self.versions = itertools.count(1)
        fleet.api("PUT", "kv/settings/version", 0)
        fleet.start_clients()
        on_all([self.mesh.start, self.database.start, self.nomad.start, self.template.start], lambda start: start())
        self.clients = Clients(fleet, self.mesh.hosts)
        watching = [self.mesh.web, self.mesh.instances["db"][0]]
        self.quiet = [Watcher(host, "quiet") for host in watching]
        """Their keys change only between the stages, so that one query spans each of those."""
        self.busy = [Loop(f"writer for a watcher on {host.name}", Watcher(host, "busy").sees_a_change, 0.2) for host in watching]

    @contextlib.contextmanager
    def stage(self, name: str) -> Iterator[None]:
        began = time.monotonic()
        print(f"{time.strftime('%T')} {name}", flush=True)
        try:
            yield
            self.all_works()
        finally:
            # These are the cause if a wait has timed out.
            Loop.raise_failures()
            self.mesh.check()
            self.database.check()
        print(f"{time.strftime('%T')}   ok after {time.monotonic() - began:.0f} s", flush=True)

    def all_works(self) -> None:
        version = str(next(self.versions))
        self.mesh.everyone_is_reached()
        self.mesh.web.api("PUT", "kv/settings/version", version.encode())
        self.mesh.external_service_resolves()
        self.clients.progress()
        for watcher in self.quiet:
            watcher.sees_a_change()
        self.database.is_whole()
        self.template.renders(version)
        self.nomad.serves(self.mesh.web, version)
        for dc in self.fleet.datacenters:
            if dc.bridges:
                dc.current_bridge()
                dc.catalogs_agree()

    def swap(self, host: Machine) -> None:
        """Only this host's own probes and clients pause."""
        with self.stage(f"swap {host.name} of {host.dc.name}{' back' * (host.program == 'praetor')}"):
            if host not in self.mesh.hosts:
                host.swap()
                return
            self.mesh.unwatch(host)
            self.clients.stop(host)
            host.swap()
            self.mesh.everyone_is_reached()
            self.mesh.watch(host)
            self.clients.start(host)

    def stays_idle(self) -> None:
        def indexes() -> list[str]:
            servers = [servers[0] for dc in self.fleet.datacenters for servers in dc.servers.values()]
            paths = ("catalog/nodes", "catalog/services", "health/state/any")
            return [server.request("GET", path).headers["x-consul-index"] for server in servers for path in paths]

        def is_idle() -> bool:
            before = indexes()
            time.sleep(IDLE_S)
            return indexes() == before

        until("idle catalogs", is_idle)

    def writes_from_afar(self, host: Machine) -> None:
        """`host` has moved, and is in the secondary datacenter. Its server gets more watchers than the primary's Consul allows connections."""
        consul = self.fleet.primary.servers["consul"][0]
        path = f"acl/policy/{host.api('PUT', 'acl/policy', {'Name': 'afar'})['ID']}"
        host.shows(path, "afar")
        host.api("PUT", path, host.api("GET", path) | {"Description": "changed"})
        assert consul.api("GET", path)["Description"] == "changed"
        host.api("PUT", "catalog/register", {"Datacenter": "dc1", "Node": "afar", "Address": "127.0.0.1"})
        assert consul.api("GET", "catalog/node/afar")
        host.shows("catalog/node/afar?dc=dc1", "praetor-mirror-of")
        host.api("PUT", "catalog/deregister", {"Datacenter": "dc1", "Node": "afar"})
        assert consul.api("GET", "catalog/node/afar") is None
        host.api("PUT", "kv/afar?dc=dc1", 0)
        index = host.request("GET", "kv/afar?dc=dc1").headers["x-consul-index"]
        with ThreadPoolExecutor(WATCHERS) as pool:
            watchers = [pool.submit(host.dc.servers["praetor"][0].api, "GET", f"kv/afar?dc=dc1&raw&index={index}") for _ in range(WATCHERS)]
            try:
                until("polling", lambda: any("poll Consul" in one.log("praetor") for one in self.fleet.primary.servers["praetor"]))
            finally:
                consul.api("PUT", "kv/afar", 1)
            assert {watcher.result() for watcher in watchers} == {1}

    def kill_bridge(self) -> None:
        """An instance on each side goes while no bridge runs. The stage ends only when their mirrors have gone too."""
        dc, hosts = self.fleet.primary, self.mesh.instances["api"]
        assert {host.program for host in hosts} == {"consul", "praetor"}
        for host in hosts:
            host.api("PUT", "agent/service/register", {"Name": "brief"})
        for host, other in itertools.permutations(hosts):
            host.shows("catalog/service/brief", other.name)
        bridge = dc.current_bridge()
        bridge.host.kill("bridge")
        for host in hosts:
            host.api("PUT", "agent/service/deregister/brief")
        dc.bridges.remove(bridge)
        dc.current_bridge()
        for host in hosts:
            host.shows("catalog/service/brief", "[]")
        bridge.start()
        dc.bridges.append(bridge)

    def kill_leader(self, program: str) -> None:
        dc = self.fleet.primary
        dc.wait_healthy(program)
        leader = dc.leader(program)
        self.mesh.consul_lacks_a_server = program == "consul"
        leader.kill_agent()
        dc.leader(program)
        self.clients.progress()
        leader.start_agent()
        dc.wait_healthy(program)
        self.mesh.consul_lacks_a_server = False

    def is_too_early(self, dc: Datacenter) -> None:
        """While a client of Consul is alive, `finish` refuses, and freezes nothing."""
        (left,) = [host for dc in self.fleet.datacenters for host in dc.clients if host.program == "consul"]
        refusal = dc.admin.run('! praetor migrate finish -http-addr="$NEW" 2>&1')
        assert left.name in refusal, refusal

    def finish(self, dc: Datacenter, *, kills_leader: bool) -> None:
        old = dc.servers["consul"]
        for program in dc.servers:
            dc.wait_healthy(program)
        leader = dc.leader("praetor")
        asked = next((host for host in dc.servers["praetor"] if host is not leader), leader)
        self.clients.start_straggler(old[-1])
        began = now()
        until("a write to Consul", lambda: any(call["outcome"] == "ok" for call in self.clients.since(began, self.clients.kv, old)))
        on_all(old, lambda host: host.bridge_step("freeze"))
        command = partial(dc.admin.bridge_step, "finish", NEW=https(asked))
        if kills_leader:
            during_reload(old[-1].root / "etc/consul.d", command, leader.kill_agent)
        else:
            command()
        ended = now()
        assert asked.api("GET", "operator/migration")["Phase"] == "finished"
        self.clients.progress()
        if kills_leader:
            leader.start_agent()
            dc.wait_healthy("praetor")
        dc.admin.bridge_step("finish")
        for bridge in dc.bridges:
            assert until("the bridge's exit", bridge.exit_status, lambda status: status is not None) == 0, bridge.state()
        dc.bridges.clear()
        self.clients.stop(old[-1])
        late = self.clients.since(ended, self.clients.kv, old)
        assert late and all(call["outcome"] == "fail" for call in late), f"Consul is not frozen: {late}"
        calls = [call for history in (self.clients.kv, self.clients.locks) for call in self.clients.since(began, history, dc.clients)]
        failed = [call for call in calls if call["outcome"] != "ok"]
        assert kills_leader or not failed, f"calls have failed instead of being held: {failed}"
        longest = max(call["end"] - call["start"] for call in calls) / 1e6
        print(f"  {len(failed)} of {len(calls)} calls failed, and the longest took {longest:.1f} s")

    def stop_consul(self) -> None:
        for dc in self.fleet.datacenters:
            on_all(dc.servers["consul"], Machine.kill_agent)
            expected = {host.name for host in [*dc.servers["praetor"], *dc.clients]} | ({"mail"} if dc is self.fleet.primary else set())
            nodes = dc.servers["praetor"][0].api("GET", "catalog/nodes")
            assert {node["Node"] for node in nodes} == expected, nodes
            assert not (mirrors := [node for node in nodes if "praetor-mirror-of" in (node["Meta"] or {})]), mirrors

    def run(self) -> None:
        fleet, mesh, database = self.fleet, self.mesh, self.database
        api, db, pg = mesh.instances["api"], mesh.instances["db"], database.hosts
        with self.stage("run on Consul alone"):
            self.clients.progress()
        for dc in fleet.datacenters:
            with self.stage(f"start Praetor's servers and the bridges in {dc.name}"):
                dc.start_praetor()
                dc.start_bridges()
        for host in (api[0], db[0], pg[1], pg[2], self.nomad.host):
            self.swap(host)
        with self.stage("change an intention and the job through Praetor"):
            self.clients.hold(db[0])
            mesh.intentions_apply(through=db[0])
            self.nomad.deploy()
        with self.stage("write and watch from the other datacenter"):
            self.writes_from_afar(db[0])
        with self.stage("observe the idle bridges"):
            self.stays_idle()
        with self.stage("switch PostgreSQL over to a moved replica"):
            database.switch_over(pg[1])
        with self.stage("kill the bridge"):
            self.kill_bridge()
        for program in ("consul", "praetor"):
            with self.stage(f"kill the leader of {program}"):
                self.kill_leader(program)
        for host in (api[0], mesh.web, api[1], db[1], pg[0]):
            self.swap(host)
        with self.stage("finish too early"):
            self.clients.hold(api[1])
            self.is_too_early(fleet.secondary)
        self.swap(api[0])
        with self.stage("finish dc2"):
            self.finish(fleet.secondary, kills_leader=False)
        with self.stage("finish dc1, and kill Praetor's leader meanwhile"):
            self.finish(fleet.primary, kills_leader=True)
        with self.stage("stop Consul, and change an intention and the job"):
            self.stop_consul()
            mesh.intentions_apply(through=db[0])
            self.nomad.deploy()

    def judge(self) -> None:
        for loop in self.busy:
            loop.stop()
        self.mesh.stop()
        verdicts = [*self.clients.judge(), self.database.judge(), self.nomad.judge()]
        Loop.raise_failures()
        self.mesh.check()
        print(*verdicts, sep="\n")
        print(f"Probes: {dict(self.mesh.sent)}; Consul failed {self.mesh.excused} of them while its leader was dead")


def main() -> None:
    with isolated("praetor", "envoy", "consul", "jepsen-lite", "nomad", "patroni", "consul-template") as d:
        rehearsal = Rehearsal(d)
        rehearsal.run()
        rehearsal.judge()


if __name__ == "__main__":
    main()
