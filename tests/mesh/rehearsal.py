"""Rehearses both paths of docs/how-to/from-consul.md: `rehearsal.py PRAETOR ENVOY CONSUL`, as root.

The migration runs the guide's own code blocks. CONSUL may be Praetor too. The last lines of the output are the guide's table.
"""

import contextlib
import difflib
import json
import re
import time
from typing import TYPE_CHECKING

from deployment import isolated
from peer_cluster import served_by, until
from rehearsal_hosts import STEPS, Host, on_all
from rehearsal_site import API_SOURCES, PORT, SERVICES, Site
from rehearsal_traffic import Probe, Writer, resolve, settle, table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from datacenter import Json

STORED = [
    *("kv/settings/?recurse", "kv/locks/?recurse", "session/list", "query", "acl/tokens", "acl/policies", "acl/roles"),
    *(f"config/{kind}" for kind in ("proxy-defaults", "service-defaults", "service-intentions")),
    *("connect/ca/roots", "health/service/mail"),
]
"""API paths whose responses a cutover must not change at all."""
LIVE = [f"health/{kind}/{name}?merge-central-config" for kind in ("service", "connect") for name in SERVICES]
"""API paths for data that agents rewrite, with new indexes and check output."""
ALLOWED = {"web": "api", "api": "db"}
DENIED = {"web": [("db", "/"), ("api", "/admin")], "api": [], "db": [("api", "/")]}
WRITES, READS, DNS, MESH = "KV writes", "HTTP reads", "DNS queries", "Mesh requests"


@contextlib.contextmanager
def stage(name: str) -> Iterator[None]:
    started = time.monotonic()
    yield
    print(f"{time.strftime('%T')} ok: {name} ({time.monotonic() - started:.1f} s)", flush=True)


def answers(host: Host) -> list[str]:
    """The normalized API responses, as lines. Rows have no defined order, `Hash` is internal, and a restore rounds times."""

    def read(path: str, *ignored: str) -> Json:
        text = re.sub(r"(T\d\d:\d\d:\d\d)\.\d+", r"\1", json.dumps(host.api("GET", path)))
        found = json.loads(text, object_hook=lambda row: {key: row[key] for key in row if key not in ignored})
        return sorted(found, key=lambda row: row.get("CreateIndex", 0)) if isinstance(found, list) else found

    found = {path: read(path, "Hash") for path in STORED} | {path: read(path, "ModifyIndex", "Output") for path in LIVE}
    return json.dumps(found, indent=1, sort_keys=True).splitlines()


def call(host: Host, service: str) -> str:
    """Calls `service` from `host`. Returns the responding instance, or the error with its host and time for searching logs."""
    answer = host.ask(PORT[service])
    return served_by(answer) if answer.status == 200 else f"{answer.status} {answer.text!r} on {host.name} at {time.strftime('%T')}"


class Traffic:
    """Constant requests to an agent and through the mesh, including requests that intentions deny."""

    def __init__(self, site: Site, prefix: str, timeout: float) -> None:
        web = site.clients["web"]
        self.writer = Writer(web, prefix, timeout)
        self.probes = {
            WRITES: [Probe(self.writer, "200".__eq__)],
            READS: [Probe(lambda: str(web.request("GET", "kv/settings/text", None, timeout).status), "200".__eq__)],
            DNS: [Probe(lambda: resolve(web, "api.query.consul", timeout), lambda address: address.startswith("192."))],
            MESH: [],
        }
        self.allowed: dict[Host, Probe] = {}
        self.denied: dict[Host, Probe] = {}
        for host in site.clients.values():
            self.send_from(host)
        self.settles()

    def send_from(self, host: Host) -> None:
        if to := ALLOWED.get(host.role):
            self.allowed[host] = Probe(lambda: call(host, to), lambda seen: seen.startswith(to))
            self.probes[MESH].append(self.allowed[host])
        if denied := DENIED[host.role]:
            self.denied[host] = Probe(
                lambda: " ".join(str(host.ask(PORT[to], path).status) for to, path in denied), lambda seen: "200" not in seen
            )

    def stop_from(self, host: Host) -> None:
        if host in self.allowed:
            self.allowed.pop(host).stop()
        if host in self.denied:
            probe = self.denied.pop(host)
            probe.stop()
            assert not probe.failures(), f"{host.name}: denied requests got through: {probe.failures()}"

    def settles(self) -> None:
        settle([*self.probes[WRITES], *self.probes[READS], *self.probes[DNS], *self.allowed.values(), *self.denied.values()])

    def finish(self, *lossless: str) -> None:
        """Waits until every probe is succeeding, then stops the probes. Fails if a probe named in `lossless` ever failed."""
        self.settles()
        for host in {*self.allowed, *self.denied}:
            self.stop_from(host)
        for kind, probes in self.probes.items():
            for probe in probes:
                probe.stop()
                assert kind not in lossless or not probe.failures(), f"{kind} failed: {probe.failures()}"


def proxies_follow_intentions(site: Site) -> None:
    """Checks that the running Envoys receive configuration updates from the current agents."""
    db = site.clients["db"]
    for sources, outcome in [([{"Name": "*", "Action": "allow"}], site.clients["api"].name), (API_SOURCES, "403")]:
        db.api("PUT", "config", {"Kind": "service-intentions", "Name": "api", "Sources": sources})
        reaches(db, "api", outcome)


def proxies_reconnect(site: Site) -> None:
    for host in site.clients.values():
        host.envoy_shows("/stats?filter=connected_state", "connected_state: 1")


def reaches(host: Host, service: str, outcome: str) -> None:
    until(f"{host.name} gets {outcome} from {service}", lambda: served_by(host.ask(PORT[service])), outcome.__eq__)


def start_consul(site: Site) -> None:
    site.start()
    for name, to in ALLOWED.items():
        reaches(site.clients[name], to, site.clients[to].name)


def cut_over(site: Site, servers: list[Host]) -> Traffic:
    clients, web, db = site.clients.values(), site.clients["web"], site.clients["db"]
    on_all(clients, lambda host: host.step("configure"))
    before = answers(web)
    index = int(web.request("GET", "kv/settings/?keys").headers["x-consul-index"])
    traffic = Traffic(site, "cut-over", timeout=1)
    with stage("freeze writes"):
        on_all(site.servers, lambda host: host.step("freeze", AGENT="consul"))
    with stage("restore a snapshot"):
        site.admin.step("restore")
    with stage("stop two servers"):
        on_all(site.servers[1:], lambda host: host.step("stop"))
    with stage("swap the clients"):
        on_all(clients, lambda host: host.step("swap"))
        traffic.settles()
    with stage("Envoy reconnects"):
        site.admin.step_when_possible("status")
        proxies_reconnect(site)
        traffic.finish(MESH)
    with stage("nothing was lost"):
        assert not traffic.writer.missing_at(web), traffic.writer.missing_at(web)
        assert not (changes := list(difflib.unified_diff(before, answers(web), n=8, lineterm=""))), "\n".join(changes)
        assert int(web.request("GET", "kv/settings/?keys").headers["x-consul-index"]) >= index
        assert db.api("PUT", f"session/renew/{site.session}")
        assert not web.api("PUT", f"kv/locks/primary?acquire={web.api('PUT', 'session/create')['ID']}", b"web")
        assert web.request("GET", "kv/settings/text", token=site.secrets["web"]).status == 200
        assert web.request("PUT", "kv/settings/text", token=site.secrets["web"]).status == 403
        assert servers[0].request("PUT", "acl/bootstrap").status == 403
        proxies_follow_intentions(site)
    return traffic


def roll_back(site: Site, servers: list[Host], earlier: Writer) -> Traffic:
    web = site.clients["web"]
    traffic = Traffic(site, "rollback", timeout=1)
    revoked = site.secrets["settings"]
    web.api("DELETE", f"acl/token/{json.loads(web.request('GET', 'acl/token/self', token=revoked).text)['AccessorID']}")
    web.api("DELETE", "kv/settings/empty")
    with stage("roll back"):
        on_all(servers, lambda host: host.step("freeze", AGENT="praetor"))
        on_all(site.servers[1:], lambda host: host.step("restart"))
        on_all(site.servers, lambda host: host.shows("catalog/nodes", "consul"))
        on_all(site.servers, lambda host: host.step("unfreeze"))
        site.admin.step("copy-back")
        on_all(site.clients.values(), lambda host: host.step("swap-back"))
        on_all(servers, lambda host: host.run("systemctl disable --now praetor"))
        proxies_reconnect(site)
        for name in SERVICES:
            web.shows(f"health/connect/{name}?passing", name)
        traffic.finish()
        assert not (missing := earlier.missing_at(web) | traffic.writer.missing_at(web)), missing
        assert web.request("GET", "kv/settings/text", token=revoked).status == 403
        assert web.request("GET", "kv/settings/empty").status == 404
        proxies_follow_intentions(site)
    return traffic


def move(traffic: Traffic, old: Host, new: Host, gateway: Host) -> None:
    """Shifts a service to a running instance in the cluster of `gateway`, and stops the old instance's sidecar."""
    new.step_when_possible("ready", SERVICE=new.role)
    traffic.send_from(new)
    if new.role in ALLOWED.values():
        old.step_when_possible("imported", SERVICE=old.role)
        gateway.envoy_shows("/clusters", f"{new.wan}:21000::health_flags::healthy")
    old.step("drain", SERVICE=old.role)
    settle([probe for host, probe in traffic.allowed.items() if ALLOWED[host.role] == new.role], new.name)
    traffic.stop_from(old)
    traffic.settles()
    old.kill("envoy")


def side_by_side(site: Site) -> Traffic:
    admin, old = site.admin, site.clients
    with stage("start another cluster and copy the data"):
        servers = site.start_praetor_servers()
        traffic = Traffic(site, "side-by-side", timeout=10)
        admin.start("follow", STEPS["follow"])
        until("the first copy", (site.d.dir / f"{admin.name}-follow.log").read_text, lambda log: "In sync:" in log)
        new = {name: site.host(name) for name in SERVICES}
        for name, host in new.items():
            site.configure_client(host)
            site.define(host, name)
        for host in new.values():
            servers[0].shows("acl/tokens", host.name)
    with stage("peer and share the services"):
        admin.step("peer")
        for name in ALLOWED.values():
            admin.step("prepare-share", SERVICE=name)
        on_all([site.servers[0], servers[0]], lambda host: site.run_gateway(host, host.role))
        # Skip the guide's wait for Envoy to drain the listeners that `prepare-share` replaced: probes reuse no connections.
        old["web"].envoy_shows("/config_dump?resource=dynamic_route_configs", "api.default.dc1")
        for name in ALLOWED.values():
            admin.step("share", SERVICE=name)
        for host in (site.servers[0], servers[0]):
            host.shows("config/service-resolver/db", "other")
        for name in ALLOWED.values():
            servers[0].shows(f"health/connect/{name}?peer=other&passing", name)
    # Migrate `api`, the middle of the call chain, first, so that each request crosses between the clusters twice.
    for name in ("api", "web", "db"):
        with stage(f"move {name}"):
            new[name].step("configure")
            new[name].step("start")
            site.run_service(new[name], "praetor")
            move(traffic, old[name], new[name], servers[0])
    with stage("move api back"):
        old["api"].step("undrain", SERVICE="api")
        site.run_service(old["api"], "consul")
        move(traffic, new["api"], old["api"], site.servers[0])
    with stage("finish"):
        traffic.finish(WRITES, READS, DNS, MESH)
        until("the copy follows", lambda: traffic.writer.missing_at(servers[0]), lambda missing: not missing)
        on_all(site.servers, lambda host: host.step("freeze", AGENT="consul"))
        admin.kill("follow")
        admin.step("copy")
        assert not traffic.writer.missing_at(servers[0])
        assert resolve(new["web"], "mail.service.consul", 10) == "198.51.100.1"
        domains = {host.api("GET", "connect/ca/roots")["TrustDomain"] for host in (old["web"], new["web"])}
        assert len(domains) == 2, domains
    return traffic


def main() -> None:
    with isolated("praetor", "envoy", "consul") as d:
        site = Site(d)
        with stage("start Consul"):
            start_consul(site)
        with stage("prepare"):
            for host in (site.servers[0], site.clients["web"]):
                host.step("check")
            servers = site.start_praetor_servers()
        paths = {"Cut over": cut_over(site, servers)}
        paths["Its rollback"] = roll_back(site, servers, paths["Cut over"].writer)
        paths["Side by side"] = side_by_side(site)
        print(f"\n{table({name: traffic.probes for name, traffic in paths.items()})}")


if __name__ == "__main__":
    main()
