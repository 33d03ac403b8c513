"""A Patroni cluster of three PostgreSQL servers, and a client that tries to write to each of them all the time."""

import itertools
import json
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psycopg
from loops import Loop
from peer_cluster import until
from rehearsal_traffic import resolve

if TYPE_CHECKING:
    from fleet import Datacenter, Machine

RULES = """service "pg" { policy = "write" } node_prefix "" { policy = "read" }
    key_prefix "service/pg/" { policy = "write" } session_prefix "" { policy = "write" }"""
PACE_S = 0.3


class Database:
    def __init__(self, dc: Datacenter) -> None:
        self.dc = dc
        self.token = dc.fleet.policy("patroni", RULES)
        self.hosts = [dc.client("pg") for _ in range(3)]
        self.primaries = [self.hosts[0]]
        """Those that were planned, in order."""
        self.is_switching = False
        self.rows = itertools.count()
        self.commits: list[tuple[Machine, int]] = []
        self.connections: dict[Machine, psycopg.Connection[Any]] = {}
        self.loops: list[Loop] = []

    def start_member(self, host: Machine) -> None:
        programs = max(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: int(path.parent.name))
        parameters = {"unix_socket_directories": "", "dynamic_shared_memory_type": "mmap", "shared_buffers": "16MB"}
        settings = {
            "scope": "pg",
            "name": host.name,
            "consul": {"host": "127.0.0.1:8500", "token": self.token, "register_service": True},
            "restapi": {"listen": "0.0.0.0:8008", "connect_address": f"{host.wan}:8008"},
            # `ttl` and `retry_timeout` have their defaults. A short loop notices a lost lock sooner.
            "bootstrap": {"dcs": {"loop_wait": 2}, "initdb": ["no-sync"]},
            "postgresql": {
                "listen": "0.0.0.0:5432",
                "connect_address": f"{host.wan}:5432",
                "data_dir": f"{host.root}/pg",
                "bin_dir": str(programs),
                "pgpass": f"{host.root}/pgpass",
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "pg_hba": ["host all all all trust", "host replication all all trust"],
                "basebackup": {"checkpoint": "fast"},
                "parameters": parameters,
            },
            "watchdog": {"mode": "off"},
        }
        (host.root / "patroni.yml").write_text(json.dumps(settings))
        # PostgreSQL refuses to run as root, and its shared memory ends with the IPC namespace. As process 1, Patroni reaps it.
        unshare = "unshare --map-user=nobody --map-group=nogroup --ipc --pid --mount-proc --kill-child"
        host.start("patroni", f"{unshare} patroni patroni.yml", CONSUL_HTTP_TOKEN="", CONSUL_CACERT="")

    def start(self) -> None:
        first, *replicas = self.hosts
        self.start_member(first)
        until("the first primary", lambda: first.ask(8008, "/primary").status, (200).__eq__)
        self.sql(first, "CREATE TABLE rows (id int)")
        for host in replicas:
            self.start_member(host)
        self.is_whole()
        self.loops = [Loop(f"SQL client of {host.name}", partial(self.insert, host), PACE_S) for host in self.hosts]

    def sql(self, host: Machine, query: str) -> psycopg.Cursor[Any]:
        if host not in self.connections or self.connections[host].closed:
            with host.inside():
                self.connections[host] = psycopg.connect(host="127.0.0.1", user="postgres", autocommit=True)
        return self.connections[host].execute(query.encode())

    def insert(self, host: Machine) -> None:
        row, must_accept = next(self.rows), host is self.primaries[-1] and not self.is_switching
        try:
            self.sql(host, f"INSERT INTO rows VALUES ({row})")
        except (psycopg.OperationalError, psycopg.errors.ReadOnlySqlTransaction) as error:
            assert not must_accept or self.is_switching, f"the primary {host.name} refuses a write: {error}"
        else:
            self.commits.append((host, row))

    def is_whole(self) -> None:
        """Waits until every member lists the planned primary and two streaming replicas, and resolves that primary."""
        primary = self.primaries[-1]
        planned = {host.name: "leader running" if host is primary else "replica streaming" for host in self.hosts}

        def members(host: Machine) -> dict[str, str]:
            answer = host.ask(8008, "/cluster")
            return {one["name"]: f"{one['role']} {one['state']}" for one in json.loads(answer.text)["members"]} if answer.status == 200 else {}

        for host in self.hosts:
            until(f"Patroni's members on {host.name}", partial(members, host), planned.__eq__)
            until(f"the primary's address on {host.name}", partial(resolve, host, "primary.pg.service.consul", 5), primary.wan.__eq__)

    def switch_over(self, to: Machine) -> None:
        old, self.is_switching = self.primaries[-1], True
        self.primaries.append(to)
        body = json.dumps({"leader": old.name, "candidate": to.name}).encode()
        answer = old.ask(8008, "/switchover", method="POST", body=body, timeout=120)
        assert answer.status == 200, f"{time.strftime('%T')} switchover: {answer.status} {answer.text}"
        until(f"a commit on {to.name}", lambda: self.commits[-1][0] is to)
        self.is_switching = False
        self.is_whole()

    def check(self) -> None:
        """Two primaries at once would take turns in the commits."""
        writers = [host.name for host, _ in itertools.groupby(host for host, _ in self.commits)]
        assert writers == [host.name for host in self.primaries][: len(writers)], f"commits were accepted by {writers}"

    def judge(self) -> str:
        self.is_whole()
        for loop in self.loops:
            loop.stop()
        self.check()
        primary = self.primaries[-1]
        timeline = json.loads(primary.ask(8008, "/patroni").text)["timeline"]
        assert timeline == len(self.primaries), f"an unplanned promotion: the timeline is {timeline}"
        stored = {row for (row,) in self.sql(primary, "SELECT id FROM rows")}
        assert not (lost := {row for _, row in self.commits} - stored), f"lost rows: {lost}"
        return f"Patroni: {len(self.commits)} commits, on {' and then '.join(host.name for host in self.primaries)}"
