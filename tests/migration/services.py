"""The rehearsal's mesh, and the probes that its hosts send.

`web` calls `api` in the primary, and `api` and `db` call each other across the datacenters. Intentions deny `web` to `db`.
Whatever is called has two instances, so that no probe has a reason to fail while one host is swapped.
"""

import json
import time
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING

from datacenter import application
from loops import Loop, on_all
from peer_cluster import served_by, until
from rehearsal_traffic import resolve

if TYPE_CHECKING:
    from collections.abc import Callable

    from fleet import Fleet, Machine

HOME = {"web": "dc1", "api": "dc1", "db": "dc2"}
PORT = {"api": 5001, "db": 5002}
"""The local port of each upstream."""
CALLS = {"web": "api", "api": "db", "db": "api"}
EXTERNAL = "198.51.100.1"
TIMEOUT_S = 15
PACE_S = 0.3
RPC_ERRORS = ("500 ", "no answer, code 2")
"""How Consul's agents answer health and DNS queries that reach a killed server, also without a bridge."""


class Mesh:
    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.web = fleet.primary.client("web")
        self.instances = {"api": [fleet.primary.client("api") for _ in range(2)], "db": [fleet.secondary.client("db") for _ in range(2)]}
        self.hosts = [self.web, *self.instances["api"], *self.instances["db"]]
        self.probes: dict[Machine, list[Loop]] = {}
        self.denied: Loop | None = None
        self.sent: Counter[str] = Counter()
        self.failures: list[str] = []
        self.consul_lacks_a_server = False
        self.excused = 0
        for name in HOME:
            fleet.token(name, ServiceIdentities=[{"ServiceName": name}])
        # Matching statistics against the default tags takes most of Envoy's startup time.
        stats = {"envoy_stats_config_json": '{"use_all_default_tags": false}'}
        fleet.api("PUT", "config", {"Kind": "proxy-defaults", "Name": "global", "Config": stats})
        for caller, called in CALLS.items():
            fleet.api("PUT", f"connect/intentions/exact?source={caller}&destination={called}", {"Action": "allow"})
        fleet.api("POST", "query", {"Name": "mail", "Service": {"Service": "mail"}})
        fleet.api("PUT", "catalog/register", {"Node": "mail", "Address": EXTERNAL, "Service": {"Service": "mail", "Port": 25}})
        for host in self.hosts:
            self.define(host)

    def define(self, host: Machine) -> None:
        with host.inside():
            port = application(host.name)
        called = ["api", "db"] if host is self.web else [CALLS[host.role]]
        upstreams = ", ".join(f'{{ destination_name = "{to}" datacenter = "{HOME[to]}" local_bind_port = {PORT[to]} }}' for to in called)
        host.configure(
            "service",
            f"""
            service {{
              name = "{host.role}"
              port = {port}
              token = "{self.fleet.secrets[host.role]}"
              check {{ tcp = "127.0.0.1:{port}" interval = "2s" }}
              connect {{
                sidecar_service {{
                  checks = [{{ name = "listening" tcp = "127.0.0.1:21000" interval = "2s" }}]
                  proxy {{ upstreams = [{upstreams}] }}
                }}
              }}
            }}
            """,
        )

    def start(self) -> None:
        on_all(self.hosts, lambda host: host.envoy("consul", f"-sidecar-for {host.role}", self.fleet.secrets[host.role]))
        self.everyone_is_reached()
        for host in self.hosts:
            self.watch(host)
        self.watch_denied()

    def everyone_is_reached(self) -> None:
        """Waits until each host has a sidecar that its agent configures, and finds and reaches every instance of its upstream."""

        def reaches_all(host: Machine) -> None:
            to = CALLS[host.role]
            host.envoy_shows("/stats?filter=connected_state", "connected_state: 1")
            for instance in self.instances[to]:
                host.shows(f"health/service/{to}?passing&dc={HOME[to]}", f'"{instance.name}"')
                until(f"{host.name} resolves {instance.name}", partial(self.address, host), instance.wan.__eq__)
                until(f"{host.name} reaches {instance.name}", partial(self.call, host, to), instance.name.__eq__)

        on_all(self.hosts, reaches_all)

    def call(self, host: Machine, to: str) -> str:
        return str(served_by(host.ask(PORT[to], timeout=TIMEOUT_S)))

    def address(self, host: Machine) -> str:
        to = CALLS[host.role]
        return str(resolve(host, f"{to}.service.{HOME[to]}.consul", TIMEOUT_S))

    def healthy(self, host: Machine) -> str:
        to = CALLS[host.role]
        answer = host.request("GET", f"health/service/{to}?passing&dc={HOME[to]}", None, TIMEOUT_S, self.fleet.secrets["reader"])
        rows = json.loads(answer.text) if answer.status == 200 else []
        return str(rows[0]["Node"]["Node"] if rows else f"{answer.status} {answer.text}")

    def probe(self, kind: str, host: Machine, look: Callable[[], str], good: set[str]) -> Loop:
        def once() -> None:
            self.sent[kind] += 1
            was_lacking, seen = self.consul_lacks_a_server, look()
            if (was_lacking or self.consul_lacks_a_server) and host.program == "consul" and seen.startswith(RPC_ERRORS):
                self.excused += 1
            elif seen not in good:
                self.failures.append(f"{time.strftime('%T')} {kind} on {host.name}, which runs {host.program}: {seen}")

        return Loop(f"{kind} probe on {host.name}", once, PACE_S)

    def watch(self, host: Machine) -> None:
        to = CALLS[host.role]
        names = {instance.name for instance in self.instances[to]}
        self.probes[host] = [
            self.probe("DNS", host, partial(self.address, host), {instance.wan for instance in self.instances[to]}),
            self.probe("health", host, partial(self.healthy, host), names),
            self.probe("mesh", host, partial(self.call, host, to), names),
        ]

    def unwatch(self, host: Machine) -> None:
        for probe in self.probes.pop(host):
            probe.stop()

    def watch_denied(self) -> None:
        """This probe also runs while its host is swapped."""
        self.denied = self.probe("denied", self.web, partial(self.call, self.web, "db"), {"0"})

    def intentions_apply(self, through: Machine) -> None:
        """Allows the denied call for a moment, which shows that nothing but the intention has stopped it."""
        assert self.denied
        self.denied.stop()
        path = "connect/intentions/exact?source=web&destination=db"
        through.api("PUT", path, {"Action": "allow"})
        for instance in self.instances["db"]:
            until(f"web reaches {instance.name}", partial(self.call, self.web, "db"), instance.name.__eq__)
        through.api("DELETE", path)
        # Envoy takes the instances in turn.
        until("db denies web", lambda: {self.call(self.web, "db") for _ in range(10)}, {"0"}.__eq__)
        self.watch_denied()

    def external_service_resolves(self) -> None:
        for name in ("mail.service.consul", "mail.query.consul"):
            assert (seen := resolve(self.web, name, TIMEOUT_S)) == EXTERNAL, f"{name}: {seen}"

    def stop(self) -> None:
        for host in list(self.probes):
            self.unwatch(host)
        assert self.denied
        self.denied.stop()

    def check(self) -> None:
        assert not self.failures, "probes have failed:\n" + "\n".join(self.failures)
