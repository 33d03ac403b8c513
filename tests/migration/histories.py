"""Clients of keys and locks on both sides. They do what jepsen-lite's workloads `kv` and `lock` do, and its checkers judge them."""

import base64
import itertools
import json
import random
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar

from datacenter import SEED
from loops import Loop, now
from peer_cluster import until

if TYPE_CHECKING:
    from datacenter import Answer
    from fleet import Datacenter, Fleet, Machine

type Op = dict[str, Any]
"""An operation as in jepsen-lite/src/ops.rs."""

TIMEOUT_S = 30
PACE_S = 0.1
KEY_LIFE_S = 15
"""Keys are replaced, because short histories are quick to check."""
KEYS = 2
NOT_APPLIED = ("No known Consul servers", "nothing was changed", "rate limit exceeded", "rpc error getting client")
"""With the last, Consul could not connect to its leader. Many writes of unknown outcome would leave a key undecided."""


class History:
    """The calls of one workload."""

    def __init__(self, workload: str) -> None:
        self.workload = workload
        self.calls: list[dict[str, Any]] = []

    def judge(self, fleet: Fleet) -> str:
        # A failed run keeps the files that end in `.log`.
        path = fleet.d.dir / f"{self.workload}-history.log"
        path.write_text("".join(f"{json.dumps(call)}\n" for call in self.calls))
        return str(fleet.d.run(f"jepsen-lite check --workload {self.workload} {path}"))


class Client:
    """Calls the agent of `host` about the data of `dc`, one call at a time."""

    numbers = itertools.count()
    values = itertools.count(1)

    def __init__(self, history: History, host: Machine, dc: Datacenter) -> None:
        self.history, self.host, self.dc = history, host, dc
        self.number = next(self.numbers)
        self.random = random.Random(SEED * 1000 + self.number)

    def key(self, width: int) -> str:
        return f"data/{self.dc.name}/{self.history.workload}/{now() // (KEY_LIFE_S * 10**6)}-{self.random.randrange(width)}"

    def send(self, method: str, path: str, body: object = None) -> Answer:
        path += f"{'&' if '?' in path else '?'}dc={self.dc.name}"
        return self.host.request(method, path, body, TIMEOUT_S, self.dc.fleet.secrets["writer"])

    def record(self, key: str, op: Op, outcome: str, start: int, answer: Answer) -> None:
        note = "" if outcome == "ok" else f"{self.host.name}: {answer.status} {answer.text}"
        call = {"client": self.number, "key": key, "op": op, "outcome": outcome, "start": start, "end": now(), "note": note}
        self.history.calls.append(call | {"server": int(self.host.name.split("-")[1]) - 1, "program": self.host.program})

    def write(self, key: str, op: Op, method: str, path: str, body: object = None) -> bool | None:
        """Records a write that answers `true` or `false`, and returns that if it is known."""
        start, answer = now(), self.send(method, path, body)
        if answer.status == 200 or "invalid session" in answer.text:
            done = answer.status == 200 and answer.text.strip() != "false"
            self.record(key, op | {"done": done}, "ok", start, answer)
            return done
        is_refused = 400 <= answer.status < 500 or any(promise in answer.text for promise in NOT_APPLIED)
        self.record(key, op | {"done": True}, "fail" if is_refused else "info", start, answer)
        return None

    def fetch(self, key: str, mode: str) -> tuple[Answer, str, dict[str, Any]]:
        """The answer, its outcome, and the entry, which is empty if the key is absent."""
        answer = self.send("GET", f"kv/{key}?{mode}")
        return answer, "ok" if answer.status in (200, 404) else "fail", json.loads(answer.text)[0] if answer.status == 200 else {}


class KvClient(Client):
    def read(self, key: str, mode: str = "linear") -> Op | None:
        start = now()
        answer, outcome, row = self.fetch(key, "consistent" if mode == "linear" else "stale")
        value = int(base64.b64decode(row["Value"])) if row else None
        index = int(answer.headers.get("x-consul-index", 0))
        op = {"f": "read", "value": value, "version": row.get("ModifyIndex", 0), "index": index, "mode": mode, "epoch": None}
        self.record(key, op, outcome, start, answer)
        return op if outcome == "ok" else None

    def put(self, key: str) -> None:
        value = next(self.values)
        self.write(key, {"f": "write", "value": value}, "PUT", f"kv/{key}", value)

    def step(self) -> None:
        key, choice = self.key(KEYS), self.random.randrange(100)
        if choice < 30:
            self.read(key)
        elif choice < 40:
            self.read(key, "stale")
        elif choice < 65:
            self.put(key)
        elif choice < 70:
            self.write(key, {"f": "delete"}, "DELETE", f"kv/{key}")
        elif seen := self.read(key):
            new = next(self.values)
            self.write(key, {"f": "cas", "old": seen["value"], "new": new}, "PUT", f"kv/{key}?cas={seen['version']}", new)

    def add(self) -> None:
        """Writes a key of its own, so that no later write can hide the loss of this one."""
        self.put(f"data/{self.dc.name}/once/{next(self.values)}")


class LockClient(Client):
    """Its sessions have the default check of their node, so a false failure of a mirror would take its lock."""

    sessions: ClassVar[dict[str, int]] = {}

    def holder(self, key: str) -> Op | None:
        start = now()
        answer, outcome, row = self.fetch(key, "consistent")
        op = {"f": "holder", "session": self.sessions[row["Session"]] if row.get("Session") else None, "token": row.get("LockIndex", 0)}
        self.record(key, op, outcome, start, answer)
        return op if outcome == "ok" else None

    def lock(self, verb: str, key: str, session: str) -> bool | None:
        return self.write(key, {"f": verb, "session": self.sessions[session]}, "PUT", f"kv/{key}?{verb}={session}", b"x")

    def guarded(self, key: str, session: str) -> None:
        body = [{"KV": {"Verb": "check-session", "Key": key, "Session": session}}, {"KV": {"Verb": "set", "Key": f"{key}-guarded"}}]
        start, answer = now(), self.send("PUT", "txn", body)
        op = {"f": "guarded", "session": self.sessions[session], "done": answer.status == 200}
        # It does not change the lock, so an unknown outcome can count as a failure.
        self.record(key, op, "ok" if answer.status in (200, 409) else "fail", start, answer)

    def create(self) -> str | None:
        start, answer = now(), self.send("PUT", "session/create", {"LockDelay": "0s"})
        if answer.status != 200:
            self.record(self.key(1), {"f": "destroy", "session": 0}, "fail", start, answer)
            return None
        session = str(json.loads(answer.text)["ID"])
        self.sessions[session] = next(self.values)
        return session

    def destroy(self, key: str, session: str) -> None:
        """Repeats until it is acknowledged, because the lock would otherwise end with the next swap of this host."""
        op = {"f": "destroy", "session": self.sessions[session]}
        until(f"the end of {session}", lambda: self.write(key, op, "PUT", f"session/destroy/{session}"))

    def step(self) -> None:
        if not (session := self.create()):
            return
        key = self.key(1)
        is_held = self.lock("acquire", key, session)
        self.holder(key)
        self.guarded(key, session)
        if is_held and self.random.randrange(2):
            self.lock("release", key, session)
        self.destroy(key, session)
        self.guarded(key, session)


class Clients:
    """Each given host uses the keys and locks of its datacenter. Those of the secondary also use the primary's keys."""

    def __init__(self, fleet: Fleet, hosts: list[Machine]) -> None:
        self.fleet = fleet
        self.kv, self.locks = History("kv"), History("lock")
        self.loops: dict[Machine, list[Loop]] = {}
        self.held: list[tuple[LockClient, str, str]] = []
        for host in hosts:
            self.start(host)

    def start(self, host: Machine) -> None:
        steps = [KvClient(self.kv, host, dc).step for dc in {host.dc, self.fleet.primary}]
        self.loops[host] = [Loop(f"kv client on {host.name}", step, 2 * PACE_S) for step in [*steps, KvClient(self.kv, host, host.dc).add]]
        self.loops[host].append(Loop(f"lock client on {host.name}", LockClient(self.locks, host, host.dc).step, 3 * PACE_S))

    def start_straggler(self, server: Machine) -> None:
        """A forgotten writer on a server of Consul. It does not read, because Consul goes on answering with its last state."""
        self.loops[server] = [Loop(f"writer on {server.name}", KvClient(self.kv, server, server.dc).add, PACE_S / 2)]

    def stop(self, host: Machine) -> None:
        for loop in self.loops.pop(host):
            loop.stop()

    def hold(self, host: Machine) -> None:
        """Takes a lock until the end."""
        client, key = LockClient(self.locks, host, host.dc), f"data/{host.dc.name}/lock/{host.name}"
        session = client.create()
        assert session and client.lock("acquire", key, session), self.locks.calls[-5:]
        self.held.append((client, key, session))

    def since(self, start: int, history: History, hosts: list[Machine]) -> list[dict[str, Any]]:
        """The calls of these hosts that began after `start`."""
        numbers = {int(host.name.split("-")[1]) - 1 for host in hosts}
        return [call for call in history.calls if call["start"] > start and call["server"] in numbers]

    def progress(self) -> None:
        """Waits until each client host has had a new write acknowledged, and has held a lock."""
        start = now()

        def has(history: History, host: Machine, verb: str) -> bool:
            return any(c["outcome"] == "ok" and c["op"]["f"] == verb and c["op"]["done"] for c in self.since(start, history, [host]))

        for host in self.loops.keys() & {host for dc in self.fleet.datacenters for host in dc.clients}:
            until(f"a write on {host.name}", partial(has, self.kv, host, "write"))
            until(f"a lock on {host.name}", partial(has, self.locks, host, "acquire"))

    def read_everything(self, host: Machine) -> None:
        """Reads the final state of each key of the host's datacenter."""
        kv, locks, prefix = KvClient(self.kv, host, host.dc), LockClient(self.locks, host, host.dc), f"data/{host.dc.name}/"
        for history, read in [(self.kv, kv.read), (self.locks, locks.holder)]:
            for key in {call["key"] for call in history.calls if call["key"].startswith(prefix) and "/once/" not in call["key"]}:
                assert read(key), history.calls[-1]
        stored = set(host.api("GET", f"kv/{prefix}once/?keys&consistent"))
        added = {call["key"]: call["outcome"] for call in self.kv.calls if call["key"].startswith(f"{prefix}once/")}
        assert not (lost := [key for key, outcome in added.items() if outcome == "ok" and key not in stored]), f"lost: {lost}"
        assert not (kept := [key for key in stored if added[key] == "fail"]), f"refused, but stored: {kept}"

    def judge(self) -> list[str]:
        for host in list(self.loops):
            self.stop(host)
        for client, key, session in self.held:
            assert client.holder(key) == {"f": "holder", "session": client.sessions[session], "token": 1}, f"{key} has changed hands"
            assert client.host.api("GET", f"session/info/{session}")[0]["NodeChecks"] == ["serfHealth"]
        for dc in self.fleet.datacenters:
            self.read_everything(dc.clients[0])
        verdicts = []
        for history in (self.kv, self.locks):
            sides = Counter(call["program"] for call in history.calls if call["outcome"] == "ok")
            verdicts.append(f"{history.judge(self.fleet)}; completed by {dict(sides)}")
        return verdicts


class Watcher:
    """Follows a prefix with blocking queries, which wait for longer than the rehearsal does. So only a change can end one."""

    def __init__(self, host: Machine, name: str) -> None:
        self.host, self.prefix = host, f"data/watched/{host.name}-{name}/"
        self.index, self.seen = 0, b""
        self.values = itertools.count()
        Loop(f"watcher on {host.name}", self.query, PACE_S)

    def query(self) -> None:
        answer = self.host.request("GET", f"kv/{self.prefix}?recurse&index={self.index}&wait=10m", None, 700, self.token())
        if answer.status in (200, 404):
            index = int(answer.headers["x-consul-index"])
            assert index >= self.index, f"the index of {self.prefix} went back from {self.index} to {index}"
            self.index, self.seen = index, base64.b64decode(json.loads(answer.text)[0]["Value"]) if answer.status == 200 else b""

    def token(self) -> str:
        return self.host.dc.fleet.secrets["writer"]

    def sees_a_change(self) -> None:
        """Makes one write, or every third time a deletion, and no other until the watcher has its value."""
        number = next(self.values)
        method, value = ("DELETE", b"") if number % 3 == 2 else ("PUT", str(number).encode())

        def write() -> Answer:
            return self.host.request(method, f"kv/{self.prefix}key", value, TIMEOUT_S, self.token())

        # The host may be in the middle of a swap.
        until(f"a write of {self.prefix}", write, lambda answer: answer.status == 200)
        until(f"the watcher of {self.prefix} has {value!r}", lambda: self.seen, value.__eq__)
