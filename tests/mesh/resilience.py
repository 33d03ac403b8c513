"""Generated retry, ejection, hashing and limit policies have the same effect with Envoy and the built-in proxy, as sidecars and as gateways.

Both must match one prediction, so a policy that neither applies fails too. `PRAETOR_SEED` chooses the run, and `PRAETOR_ROUNDS` makes it longer.
"""

import itertools
import os
import random
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from cases import case
from datacenter import SEED
from resilience_mesh import INSTANCES, Caller, Mesh
from scripted_tcp import pattern

if TYPE_CHECKING:
    from collections.abc import Sequence

    from datacenter import Answer, Datacenter, Json

ROUNDS = 1
LOCAL_FAILURES = {"reset": 503, "close": 503, "timeout": 504}
"""Maps each kind of upstream failure without a response to the status that the client gets."""
OUTCOMES = ("200", "404", "409", "429", "500", "502", "503", "504", "reset", "close")
GATEWAY_ERRORS = ("502", "503", "504", *LOCAL_FAILURES)
SERVER_ERRORS = ("500", *GATEWAY_ERRORS)
CONDITIONS = {"5xx": SERVER_ERRORS, "gateway-error": GATEWAY_ERRORS, "reset": tuple(LOCAL_FAILURES), "retriable-4xx": ("409",), "connect-failure": ()}
"""Maps each retry condition to the upstream outcomes that trigger a retry under it."""
NO_EJECTION = {"OutlierDetection": {"Disabled": True}}
HASH_FIELDS = ("header", "cookie", "query_parameter")
KEYS = 48
"""With this many hash keys, the chance that one of three instances gets no key is 1 in 10^8."""


def status(outcome: str) -> int:
    return LOCAL_FAILURES.get(outcome) or int(outcome)


def expect(what: str, seen: object, expected: object) -> None:
    assert seen == expected, f"{what}: {seen}, expected {expected}"


@dataclass
class Retries:
    conditions: list[str]
    statuses: list[int]
    retries: int
    has_timeout: bool

    @classmethod
    def generate(cls, rng: random.Random, condition: str, *, has_timeout: bool = False) -> Retries:
        conditions = sorted({condition, *rng.sample(list(CONDITIONS), rng.choice((0, 0, 1)))})
        return cls(conditions, rng.sample((404, 429, 500, 503, 504), rng.randrange(3)), rng.randint(1, 3), has_timeout)

    def is_retried(self, outcome: str) -> bool:
        return outcome in map(str, self.statuses) or any(outcome in CONDITIONS[name] for name in self.conditions)

    def check(self, mesh: Mesh, rng: random.Random) -> None:
        retry = {"RetryOn": self.conditions, "RetryOnStatusCodes": self.statuses, "NumRetries": self.retries}
        timeout: Json = {"PerTryTimeout": "2s"} if self.has_timeout else {}
        mesh.deploy(NO_EJECTION, retry=retry, RetryBackOff={"BaseInterval": "1ms"}, **timeout)
        retried = list(filter(self.is_retried, OUTCOMES))
        for outcome in ("timeout",) if self.has_timeout else OUTCOMES:
            before = rng.choices(retried, k=rng.randint(0, self.retries)) if retried else []
            script = [*before, outcome, *rng.choices(OUTCOMES, k=self.retries)]
            size = rng.choice((0, 900, 40_000))
            mesh.each(f"{self}, {size} bytes, {script}", partial(self.play, script, pattern(size)))

    def play(self, script: Sequence[str], body: bytes, caller: Caller) -> None:
        retries = len(list(itertools.takewhile(self.is_retried, script[: self.retries])))
        caller.script(script)
        answer = caller.post(body=body)
        expect("tries and status", (len(caller.tries), answer.status), (retries + 1, status(script[retries])))
        expect("the response is an instance's", answer.text in INSTANCES, script[retries] not in LOCAL_FAILURES)
        expect("sizes of changed bodies", [len(request.body) for request in caller.tries if request.body != body], [])


@dataclass
class Ejection:
    RULES = ("MaxFailures", "ConsecutiveGatewayErrors", "ConsecutiveLocalFailures")

    thresholds: dict[str, int]
    failing: str

    @classmethod
    def generate(cls, rng: random.Random, rule: str) -> Ejection:
        threshold = rng.randint(1, 4)
        thresholds = {rng.choice(cls.RULES): threshold + 1} | {rule: threshold}
        # Envoy clears its local failure count whenever a request gets a connection, so resets add up only in the built-in proxy.
        if "ConsecutiveLocalFailures" in thresholds:
            thresholds["ConsecutiveLocalFailures"] = 1 if rule == "ConsecutiveLocalFailures" else 1000
        return cls(thresholds, rng.choice(INSTANCES))

    def is_ejected(self, script: Sequence[str]) -> bool:
        """Whether the last outcome reaches a consecutive-failure threshold."""
        counts_apart = "ConsecutiveLocalFailures" in self.thresholds
        responses = [outcome for outcome in script if not (counts_apart and outcome in LOCAL_FAILURES)]
        streaks = {
            "MaxFailures": itertools.takewhile(SERVER_ERRORS.__contains__, reversed(responses)),
            "ConsecutiveGatewayErrors": itertools.takewhile(GATEWAY_ERRORS.__contains__, reversed(responses)),
            "ConsecutiveLocalFailures": itertools.takewhile(LOCAL_FAILURES.__contains__, reversed(script)),
        }
        return any(len(list(streaks[rule])) >= threshold for rule, threshold in self.thresholds.items())

    def check(self, mesh: Mesh, rng: random.Random) -> None:
        mesh.deploy({"OutlierDetection": {"MaxFailures": 0, "MaxEjectionPercent": 50, "BaseEjectionTime": "1h"} | self.thresholds})
        script: list[str] = []
        while not self.is_ejected(script):
            script.append(rng.choice(OUTCOMES))
        mesh.each(f"{self}, {script}", partial(self.play, mesh.dc, script))

    def play(self, dc: Datacenter, script: Sequence[str], caller: Caller) -> None:
        # Allow two full turns, since a proxy may restart its round-robin rotation.
        turns = range(2 * len(INSTANCES))
        others = set(INSTANCES) - {self.failing}
        for number, outcome in enumerate(script):
            caller.script([outcome], [self.failing])
            answer = next((one for _ in turns if (one := caller.post()).text not in others), None)
            assert answer, f"ejected after only {number} requests"
            expect(f"status of request {number}", answer.status, status(outcome))
        # Poll, because Envoy ejects asynchronously. The instance now returns 200, so polling cannot cause the ejection.
        dc.until(f"{self.failing} is ejected", lambda: {caller.post().text for _ in turns}, others.__eq__)


@dataclass
class Hashing:
    algorithm: str
    field: str
    has_fallback: bool
    """Whether a second hash policy follows, which `Terminal` must skip."""
    leaving: str

    @classmethod
    def generate(cls, rng: random.Random, field: str) -> Hashing:
        return cls(rng.choice(("ring_hash", "maglev")), field, rng.random() < 0.5, rng.choice(INSTANCES))

    def owner(self, caller: Caller, key: str) -> str:
        """Sends `key` in the hashed field, varies the other fields, and returns the instance that responds."""
        noise = str(len(caller.tries))
        header, cookie, parameter = (key if field == self.field else noise for field in HASH_FIELDS)
        return caller.post(f"other={noise}&user={parameter}", {"user": header, "other": noise, "cookie": f"other={noise}; user={cookie}"}).text

    def check(self, mesh: Mesh, rng: random.Random) -> None:
        fallback = [{"Field": rng.choice(HASH_FIELDS), "FieldValue": "other"}] if self.has_fallback else []
        policies = [{"Field": self.field, "FieldValue": "user", "Terminal": self.has_fallback}, *fallback]
        mesh.deploy({"LoadBalancer": {"Policy": self.algorithm, "HashPolicies": policies}})
        keys = [rng.randbytes(6).hex() for _ in range(KEYS)]
        owners = mesh.each(str(self), partial(self.spread, keys))
        mesh.deregister(self.leaving)
        mesh.each(f"{self}, without the instance", lambda caller: self.after_leave(mesh.dc, caller, owners[caller.name]))
        mesh.register(self.leaving)
        mesh.each(f"{self}, after its return", lambda caller: self.after_return(mesh.dc, caller, owners[caller.name]))

    def spread(self, keys: Sequence[str], caller: Caller) -> dict[str, str]:
        owners = {key: self.owner(caller, key) for key in keys}
        expect("instances in use", set(owners.values()), set(INSTANCES))
        return owners

    def displaced(self, owners: dict[str, str]) -> list[str]:
        return [key for key, owner in owners.items() if owner == self.leaving]

    def after_leave(self, dc: Datacenter, caller: Caller, owners: dict[str, str]) -> None:
        dc.until("the instance leaves", partial(self.owner, caller, self.displaced(owners)[0]), self.leaving.__ne__)
        now = {key: self.owner(caller, key) for key in owners}
        expect("instances in use", set(now.values()), set(INSTANCES) - {self.leaving})
        # Envoy rebuilds its hash ring or Maglev table, which also remaps some keys of the other instances.
        if dc.built_in[caller.name]:
            expect("moved keys", [key for key in owners if now[key] != owners[key]], self.displaced(owners))

    def after_return(self, dc: Datacenter, caller: Caller, owners: dict[str, str]) -> None:
        dc.until("the instance returns", partial(self.owner, caller, self.displaced(owners)[0]), self.leaving.__eq__)
        expect("moved keys", [key for key in owners if self.owner(caller, key) != owners[key]], [])


@dataclass
class Limits:
    connections: int
    pending: int
    requests: int

    @classmethod
    def generate(cls, rng: random.Random, lowest: str) -> Limits:
        low = rng.randint(1, 3)
        high = low + rng.randint(1, 3)
        connections, requests = {"connections": (low, high), "requests": (high, low), "both": (low, low)}[lowest]
        return cls(connections, rng.randint(1, 3), requests)

    def check(self, mesh: Mesh, rng: random.Random) -> None:
        limits = {"MaxConnections": self.connections, "MaxPendingRequests": self.pending, "MaxConcurrentRequests": self.requests}
        # Use a single instance, because Envoy exceeds the connection limit to give each instance one connection.
        mesh.deploy({"Limits": limits} | NO_EJECTION, INSTANCES[:1])
        mesh.each(str(self), partial(self.play, mesh, []))
        failures = rng.choices(("reset", "close", "503"), k=3)
        mesh.each(f"{self}, after an overflow and {failures}", partial(self.play, mesh, failures))

    def play(self, mesh: Mesh, failures: Sequence[str], caller: Caller) -> None:
        caller.script(failures)
        expect("statuses", [caller.post().status for _ in failures], list(map(status, failures)))
        active = min(self.connections, self.requests)
        admitted = active + (self.pending if self.connections <= self.requests else 0)
        caller.script(["hold"] * admitted)
        calls: list[Future[Answer]] = []

        def settle(arrived: int, answered: int) -> None:
            expected = (arrived, len(calls) - arrived, answered)
            what = f"{expected} requests have arrived, are pending and are answered"
            mesh.dc.until(what, lambda: (len(caller.tries), mesh.pending(caller), sum(call.done() for call in calls)), expected.__eq__)

        with ThreadPoolExecutor(admitted) as pool:
            for number in range(admitted):
                calls.append(pool.submit(caller.post, body=bytes([number])))
                settle(min(len(calls), active), 0)
            expect("status past the limits", caller.post().status, 503)
            for released in range(1, admitted + 1):
                caller.releases.put(None)
                settle(min(active + released, admitted), released)
        expect("statuses within the limits", {call.result().status for call in calls}, {200})
        expect("order of arrival", [request.body[0] for request in caller.tries], list(range(admitted)))


def generate(rng: random.Random) -> list[Retries | Ejection | Hashing | Limits]:
    """Generates the random resilience policies for one test round."""
    return [
        *(Retries.generate(rng, condition) for condition in CONDITIONS),
        Retries.generate(rng, rng.choice(list(CONDITIONS)), has_timeout=True),
        *(Ejection.generate(rng, rule) for rule in Ejection.RULES),
        *(Hashing.generate(rng, field) for field in HASH_FIELDS),
        *(Limits.generate(rng, lowest) for lowest in ("connections", "requests", "both")),
    ]


@case(proxies="mixed")
def resilience_policies_agree(dc: Datacenter) -> None:
    print(f"resilience: PRAETOR_SEED={SEED}", flush=True)
    rng = random.Random(SEED)
    mesh = Mesh(dc)
    for _ in range(int(os.environ.get("PRAETOR_ROUNDS") or ROUNDS)):
        for policy in generate(rng):
            policy.check(mesh, rng)
